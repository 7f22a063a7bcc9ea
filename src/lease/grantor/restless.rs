//! `Restless`: the files that are changed so often that leases on them would cost more than they spare.
//!
//! That depends on the reader, too. The kernel asks for the attributes of a directory with each path through it, so `ls -l` may
//! ask thousands of times between two changes. Who was refused several times since the last change is leased names and attributes
//! again: the recall that this takes is a small part of what he has sent.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Touch;
use crate::types::{InodeNo, Leases, SessionId};

/// Files on which more recalls than this are sent within [`QUIET`] are not leased for as long.
pub(super) const RESTLESS: u32 = 3;

/// See [`RESTLESS`].
const QUIET: Duration = Duration::from_secs(1);

/// How often a session is refused between two changes: more often than one system call asks.
pub(super) const REFUSALS: u8 = 8;

/// What it is granted after that. Leases on data would hold up programs at the file's home.
const EARNED: Leases = Leases::ATTRIBUTES.union(Leases::DIRECTORY).union(Leases::PLACE);

/// The files on which recalls were sent a moment ago.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Restless(BTreeMap<InodeNo, Unrest>);

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Unrest {
    since: Duration,
    recalls: u32,
    /// Since its last change.
    refusals: BTreeMap<SessionId, u8>,
}

// === impl Restless ===

impl Restless {
    /// A recall on the file was sent.
    pub(super) fn stir(&mut self, now: Duration, ino: InodeNo) {
        let new = || Unrest { since: now, ..Unrest::default() };
        let unrest = self.0.entry(ino).or_insert_with(new);
        if unrest.is_over(now) {
            *unrest = new();
        }
        unrest.recalls += 1;
    }

    /// Files were changed.
    pub(super) fn change(&mut self, files: impl IntoIterator<Item = InodeNo>) {
        for ino in files {
            self.0.entry(ino).and_modify(|unrest| unrest.refusals.clear());
        }
    }

    /// Whether a lease that nothing else is in the way of is refused, which is counted.
    pub(super) fn refuses(
        &mut self,
        now: Duration,
        session: SessionId,
        (ino, wish): Touch,
    ) -> bool {
        let Some(unrest) = self.0.get_mut(&ino) else { return false };
        // What keeps a directory restless are the names in it, which leave its place alone.
        if wish == Leases::PLACE || unrest.recalls <= RESTLESS || unrest.is_over(now) {
            return false;
        }
        let refusals = unrest.refusals.entry(session).or_default();
        *refusals = refusals.saturating_add(1);
        *refusals <= REFUSALS || !EARNED.contains(wish)
    }

    /// Forgets those that have come to rest.
    pub(super) fn tick(&mut self, now: Duration) {
        self.0.retain(|_, unrest| !unrest.is_over(now));
    }
}

// === impl Unrest ===

impl Unrest {
    fn is_over(&self, now: Duration) -> bool {
        now.saturating_sub(self.since) >= QUIET
    }
}
