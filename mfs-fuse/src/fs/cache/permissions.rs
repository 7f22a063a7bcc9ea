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

/// Of one directory.
#[derive(Debug)]
pub(super) struct Permissions {
    /// Its times, size and number of links may be others by now.
    attr: Attr,
    checks_left: u8,
}

// === impl Permissions ===

impl Permissions {
    pub(super) fn new(attr: &Attr) -> Self {
        Self { attr: attr.clone(), checks_left: CHECKS }
    }

    /// For one more check, if any is left.
    pub(super) fn for_check(&mut self) -> Option<Attr> {
        self.checks_left = self.checks_left.checked_sub(1)?;
        Some(self.attr.clone())
    }
}

// === impl NodeCache ===

impl NodeCache {
    /// Attributes that are good for one check of permissions, and for nothing else.
    pub(in crate::fs) fn attr_to_check(&self, now: Duration, ino: InodeNo) -> Option<Attr> {
        self.known(now, (ino, Leases::PLACE), |memory| memory.permissions(ino)?.for_check())
    }

    /// Whether such a directory is known to have no access control lists.
    pub(in crate::fs) fn lacks_acls(&self, now: Duration, ino: InodeNo) -> bool {
        self.known(now, (ino, Leases::PLACE), |memory| {
            Some(memory.permissions(ino)?.attr.xattrs.lacks_acls())
        }) == Some(true)
    }
}
