//! `Delegated`: delegations of the kernel that are being given back (`local = "strict"`). Whoever waits for one goes on
//! when no session remembers names or attributes of its file any more.

use std::collections::HashMap;

use mfs::lease::{Event, Grantor};
use mfs::types::{InodeNo, Leases};

use super::Coherence;
use crate::rpc::tree::Guard;

/// What is granted under a delegation only.
const DELEGATED: Leases = Leases::ATTRIBUTES.union(Leases::DIRECTORY).union(Leases::PLACE);

/// Those that sessions still rely on; a file has one for each place that it is shown at.
#[derive(Default)]
pub(super) struct Delegated(HashMap<InodeNo, Vec<Guard>>);

// === impl Coherence ===

impl Coherence {
    /// Recalls what was granted under these delegations, and drops each when that is returned. Readings under way are
    /// granted nothing of their files.
    pub(in crate::rpc) fn end_delegations(&self, delegations: Vec<(InodeNo, Guard)>) {
        self.step_with(|inner| {
            let touches = delegations.iter().map(|(ino, _)| (*ino, DELEGATED)).collect();
            for (ino, guard) in delegations {
                inner.delegated.0.entry(ino).or_default().push(guard);
                inner.stalls.urgent.insert(ino);
            }
            Event::Noticed(touches)
        });
    }
}

// === impl Delegated ===

impl Delegated {
    /// Takes out those of the files that nobody relies on.
    pub(super) fn free(&mut self, files: &[InodeNo], grantor: &Grantor) -> Vec<Guard> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let free = files.iter().copied().filter(|ino| !grantor.is_held(*ino, DELEGATED));
        free.filter_map(|ino| self.0.remove(&ino)).flatten().collect()
    }
}
