//! `Former`: the last writers that have given their leases back.
//!
//! The write that closes a file returns its lease. If the answer is lost and the home given up, the client writes the same
//! again later, and knows only the version from before. What it finds then is its own work, and no reason for a conflict copy.

use std::collections::VecDeque;

use mfs::types::{DataVersion, InodeNo};

use super::super::session::Owner;
use super::writer::{Known, Others};

/// Most that are remembered, of all clients together. One that is forgotten may get a conflict copy without need.
const MOST: usize = 16_384;

/// The oldest first. Searched seldom: for a write of somebody who is no writer.
#[derive(Debug, Default)]
pub(super) struct Former(VecDeque<Work>);

/// What one client alone has made of a file under one lease.
#[derive(Debug)]
struct Work {
    ino: InodeNo,
    owner: Owner,
    since: DataVersion,
    latest: DataVersion,
}

// === impl Former ===

impl Former {
    /// A writer has given its lease back.
    pub(super) fn add(&mut self, ino: InodeNo, known: &Known) {
        if known.others != Others::Nothing {
            return;
        }
        if self.0.len() == MOST {
            self.0.pop_front();
        }
        self.0.push_back(Work {
            ino,
            owner: known.owner,
            since: known.since,
            latest: known.latest,
        });
    }

    /// The version that a client has left the file with, under the lease in which it knew `known`.
    pub(super) fn left(
        &self,
        owner: &Owner,
        ino: InodeNo,
        known: DataVersion,
    ) -> Option<DataVersion> {
        let work = self.0.iter().rfind(|work| work.ino == ino && work.owner == *owner)?;
        (work.since.ctime..=work.latest.ctime).contains(&known.ctime).then_some(work.latest)
    }
}
