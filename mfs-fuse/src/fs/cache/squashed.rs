//! What may be answered from memory where the home takes this node's root for nobody.
//!
//! The kernel checks permissions before it asks, and for other users it finds what the home would, but for root's group. Root it
//! lets do anything. So root is answered what needs no permission (attributes, links, what it has open) and what the mode
//! allows to anybody; for the rest its home is asked. The same goes for names that the kernel follows by itself, since
//! it does so whoever asks.
//!
//! This keeps nothing from root, who can become any user of this node. It keeps answers from depending on what others
//! have looked at.

use std::sync::LazyLock;
use std::time::Duration;

use mfs::types::{Attr, InodeNo, Leases, XattrName, Xattrs};

use super::node::{Inner, NodeCache};

/// The user that the kernel refuses nothing.
pub(super) const ROOT: u32 = 0;

/// Where the access control list of a file is kept (acl(5)); it may refuse somebody what the mode allows.
static ACL: LazyLock<XattrName> =
    LazyLock::new(|| XattrName::parse(Xattrs::ACL).expect("it is a name"));

/// A permission, as its bits in the mode for owner, group and others.
#[derive(Debug, Clone, Copy)]
#[repr(u16)]
pub(in crate::fs) enum Permission {
    /// To look up names in a directory.
    Search = 0o111,
    /// To list a directory, or to read the extended attributes that users set (xattr(7)).
    Read = 0o444,
}

// === impl NodeCache ===

impl NodeCache {
    /// Whether the home is known to permit a user what the kernel has permitted.
    pub(in crate::fs) fn permits(
        &self,
        now: Duration,
        uid: u32,
        ino: InodeNo,
        to: Permission,
    ) -> bool {
        let mut inner = self.inner.lock();
        if uid == ROOT {
            inner.permits_root(now, ino, to)
        } else {
            inner.trusts_root || !inner.needs_roots_group(uid, ino, to)
        }
    }

    /// The extended attribute that must be read before it is known whether root may search a directory. The kernel does
    /// not read it for the owner.
    pub(in crate::fs) fn missing_acl(&self, now: Duration, ino: InodeNo) -> Option<XattrName> {
        let mut inner = self.inner.lock();
        let matters = !inner.trusts_root && inner.mode_permits_all(now, ino, Permission::Search);
        (matters && inner.memory.xattr(ino, &ACL).is_none()).then(|| ACL.clone())
    }
}

// === impl Inner ===

impl Inner {
    /// Whether the home is known to permit it to this node's root.
    pub(super) fn permits_root(&mut self, now: Duration, ino: InodeNo, to: Permission) -> bool {
        self.trusts_root
            || (self.mode_permits_all(now, ino, to) && self.memory.xattr(ino, &ACL) == Some(None))
    }

    /// Whether nothing else can have permitted it to a user.
    fn needs_roots_group(&mut self, uid: u32, ino: InodeNo, to: Permission) -> bool {
        let is_closed =
            |attr: &Attr| attr.gid == 0 && attr.uid != uid && attr.mode & to as u16 & 0o7 == 0;
        self.memory.attr(ino).is_some_and(|attr| is_closed(&attr))
            && self.memory.xattr(ino, &ACL).flatten().is_none()
    }

    fn mode_permits_all(&mut self, now: Duration, ino: InodeNo, to: Permission) -> bool {
        let bits = to as u16;
        self.holder.holds(now, ino, Leases::ATTRIBUTES)
            && self.memory.attr(ino).is_some_and(|attr| attr.mode & bits == bits)
    }
}
