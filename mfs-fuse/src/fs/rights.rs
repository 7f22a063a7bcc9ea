//! Whether a file's home would let somebody read it, by what is remembered of it.
//!
//! The kernel has decided the same before it asks, but knows nothing of what a home withholds from this node's users, nor of files
//! that are fetched ahead. Where in doubt the answer is no, and the home is asked.

use mfs::types::{Attr, Caller, Capabilities, FileKind, Xattrs};

use super::acl;
use super::process::{Asker, USUAL_UMASK};

/// Whether the asker may read a file, or run it, for what its mode says alone: without its groups, which would have
/// to be looked up, and without privileges. What else is in the way the kernel has found out before it asks.
pub(super) fn is_allowed(attr: &Attr, asker: Asker, runs: bool) -> bool {
    let (all, own) = if runs { (0o111, 0o100) } else { (0o444, 0o400) };
    attr.mode & all == all || (asker.uid == attr.uid && attr.mode & own != 0)
}

/// The opener of a file that [`is_allowed`] for it.
pub(super) fn plain_caller(asker: Asker) -> Caller {
    Caller { pid: asker.tid, umask: USUAL_UMASK, ..Caller::user(asker.uid, asker.gid, &[]) }
}

/// Whether a caller may read a file, or run or search it, for his groups, its access control list or root's privileges
/// (fs/namei.c, `generic_permission`). `trusts_root`: its home does.
pub(super) fn is_entitled(attr: &Attr, caller: &Caller, runs: bool, trusts_root: bool) -> bool {
    if caller.uid == 0 && (!trusts_root || overrides(attr, caller.capabilities, runs)) {
        return trusts_root;
    }
    let wanted = if runs { 1 } else { 4 };
    let is_member =
        |gid| (gid != 0 || trusts_root) && (caller.gid == gid || caller.groups.contains(&gid));
    // With a list, the bits of the group are its mask.
    let is_unmasked = caller.uid != attr.uid && (attr.mode >> 3) & wanted != 0;
    is_unmasked
        && match attr.xattrs.value(Xattrs::ACL) {
            Some(list) => acl::granted(list, attr.gid, caller.uid, is_member) & wanted != 0,
            None => attr.xattrs.lacks(Xattrs::ACL) && is_member(attr.gid),
        }
}

fn overrides(attr: &Attr, capabilities: Capabilities, runs: bool) -> bool {
    if runs && attr.kind != FileKind::Directory {
        return capabilities.contains(Capabilities::DAC_OVERRIDE) && attr.mode & 0o111 != 0;
    }
    capabilities.intersects(Capabilities::DAC_OVERRIDE | Capabilities::DAC_READ_SEARCH)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::cache::tests::entry;

    fn file(mode: u16, gid: u32) -> Attr {
        Attr { mode, uid: 7, gid, xattrs: Xattrs::None, ..entry(2, 0).attr }
    }

    #[test]
    fn a_group_entitles_its_members_but_for_the_owner() {
        let reads =
            |attr, uid, group| is_entitled(&attr, &Caller::user(uid, 1, &[group]), false, false);
        assert!(reads(file(0o640, 50), 8, 50));
        assert!(!reads(file(0o640, 50), 8, 51));
        assert!(!reads(file(0o630, 50), 8, 50));
        assert!(!reads(file(0o040, 50), 7, 50));
        assert!(!reads(file(0o640, 0), 8, 0), "root's group is not trusted");
        assert!(!reads(Attr { xattrs: Xattrs::Unknown, ..file(0o640, 50) }, 8, 50));
    }

    #[test]
    fn privileges_count_for_a_trusted_root_alone() {
        let (private, root) = (file(0o600, 50), Caller::root());
        assert!(is_entitled(&private, &root, false, true));
        assert!(!is_entitled(&private, &root, false, false));
        assert!(!is_entitled(&private, &root, true, true), "it is no program");
        assert!(!is_entitled(&private, &Caller::user(0, 0, &[]), false, true));
        assert!(!is_entitled(&private, &Caller { uid: 8, ..root }, false, true));
    }
}
