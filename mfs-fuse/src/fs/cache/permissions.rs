//! `Permissions`: who may use a directory whose attributes are not leased, since others change names there all the time.
//!
//! The kernel asks for the attributes of a directory before each name that it looks up, makes or removes, but looks at mode,
//! owner and access control list alone (fs/fuse/dir.c, `fuse_permission`). Those stay true while a PLACE is held that the home has
//! granted by itself.

use std::time::Duration;

use mfs::types::{Attr, InodeNo, Leases};

use super::node::NodeCache;

/// After so many checks the home is asked again. The directory may have come to rest, and under a lease on its attributes the
/// kernel would not ask at all.
const CHECKS: u8 = 16;

/// Who looks at files there asks the home each time at first: nine times between two changes earn him that lease (`mfs::lease`,
/// `Restless`). After so many in vain the changes are too many for that, and his stat(2) passes as other calls do.
const IN_VAIN: u8 = 18;

/// After so many answers in all he tries again.
const ROUND: u8 = 48;

/// Of one directory.
#[derive(Debug)]
pub(super) struct Permissions {
    /// Its times, size and number of links may be others by now.
    attr: Attr,
    checks_left: u8,
    /// Answers without the lease, of this round.
    refusals: u8,
}

// === impl Permissions ===

impl Permissions {
    pub(super) fn new(attr: &Attr) -> Self {
        Self { attr: attr.clone(), checks_left: CHECKS, refusals: 1 }
    }

    /// One more answer has come without the lease.
    pub(super) fn note_refused(&mut self, attr: &Attr) {
        *self = Self { refusals: (self.refusals + 1) % ROUND, ..Self::new(attr) };
    }

    /// An answer has brought it.
    pub(super) const fn note_leased(&mut self) {
        self.refusals = 0;
    }

    /// This mount has changed a name there. Had the directory come to rest, the answer would have brought its attributes.
    pub(super) const fn renew(&mut self) {
        self.checks_left = CHECKS;
    }

    /// For one more check, if any is left.
    pub(super) fn for_check(&mut self) -> Option<Attr> {
        self.checks_left = self.checks_left.checked_sub(1)?;
        Some(self.attr.clone())
    }

    /// The same, and whether that may be for a call which tells attributes.
    fn for_any_check(&mut self) -> Option<(Attr, bool)> {
        Some((self.for_check()?, self.refusals >= IN_VAIN))
    }
}

// === impl NodeCache ===

impl NodeCache {
    /// Attributes that are good for one check of permissions, and for nothing else; and whether a stat(2) is to pass by them.
    pub(in crate::fs) fn attr_to_check(&self, now: Duration, ino: InodeNo) -> Option<(Attr, bool)> {
        self.known(now, (ino, Leases::PLACE), |memory| memory.permissions(ino)?.for_any_check())
    }

    /// Attributes that are good for the answer to a lookup, if the kernel is not to believe them: it asks before it uses any.
    pub(in crate::fs) fn attr_to_find(&self, now: Duration, ino: InodeNo) -> Option<Attr> {
        self.known(now, (ino, Leases::PLACE), |memory| Some(memory.permissions(ino)?.attr.clone()))
    }

    /// Whether neither the attributes of a file are leased nor its permissions.
    pub(in crate::fs) fn is_unleased(&self, now: Duration, ino: InodeNo) -> bool {
        self.attr_if_held(now, ino).or_else(|| self.attr_to_find(now, ino)).is_none()
    }

    /// Whether such a directory is known to have no access control lists.
    pub(in crate::fs) fn lacks_acls(&self, now: Duration, ino: InodeNo) -> bool {
        self.known(now, (ino, Leases::PLACE), |memory| {
            Some(memory.permissions(ino)?.attr.xattrs.lacks_acls())
        }) == Some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::entry;
    use super::*;

    /// Which of so many calls of stat(2) ask the home, none of whose answers brings the lease.
    fn asking(calls: usize) -> Vec<usize> {
        let attr = entry(2, 0).attr;
        let mut known = Permissions::new(&attr);
        let asks = |_: &usize| {
            let passes = known.for_any_check().is_some_and(|(_, may_pass)| may_pass);
            if !passes {
                known.note_refused(&attr);
            }
            !passes
        };
        (1..calls).filter(asks).collect()
    }

    #[test]
    fn who_earns_no_lease_asks_seldom_but_tries_again() {
        let asking = asking(5_000);
        assert!(asking.len() < 500, "{}", asking.len());
        let rounds = asking.chunk_by(|one, next| one + 1 == *next).filter(|run| run.len() >= 17);
        assert_eq!(rounds.count(), 10);
    }
}
