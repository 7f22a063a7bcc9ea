//! Leases of no more use: on files that were removed, or pushed out of memory. They are given back, since a home grants
//! only so many; a mount that kept them would sooner or later remember nothing new.
//!
//! The home asks for them first (`lease`, rule 6), so giving back too much costs a message and is never wrong.

use std::time::Duration;

use mfs::lease::Touch;
use mfs::types::{InodeNo, Leases};

use super::node::{Inner, NodeCache};

/// What is given back. Those of data go with the pages (`fs::forgotten`), and the home makes room for handles by itself.
const SPARE: Leases = Leases::ATTRIBUTES.union(Leases::DIRECTORY).union(Leases::PLACE);

// === impl NodeCache ===

impl NodeCache {
    /// This mount has removed a file. If that is a directory, it is of no use to know that it is empty.
    pub(in crate::fs) fn has_removed(&self, now: Duration, ino: InodeNo) {
        self.with(|inner| {
            if inner.holder.holds(now, ino, Leases::DIRECTORY) {
                inner.holder.release(ino, Leases::DIRECTORY);
                inner.memory.drop_under(ino, Leases::DIRECTORY);
            }
        });
    }

    /// The kernel has forgotten a file, as it does with one that was removed.
    pub(in crate::fs) fn forgotten(&self, ino: InodeNo) {
        if self.is_granting() {
            self.inner.lock().spare.push(ino);
        }
    }

    /// The leases on those files that were forgotten or pushed out since the last call, and of which nothing is remembered,
    /// or that were used after their removal.
    pub(super) fn take_spare(&self, now: Duration) -> Vec<Touch> {
        let mut inner = self.inner.lock();
        let Inner { holder, memory, spare, .. } = &mut *inner;
        let is_used = |ino| {
            holder.holds(now, ino, Leases::ATTRIBUTES) || holder.holds(now, ino, Leases::DIRECTORY)
        };
        let files = std::mem::take(spare).into_iter();
        files
            .filter(|ino| !is_used(*ino) || memory.is_removed(*ino))
            .map(|ino| (ino, SPARE))
            .collect()
    }
}
