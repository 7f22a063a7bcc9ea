//! Access control lists that say no more than a mode does (acl(5), "minimal").
//!
//! `cp -a`, `mv`, `install` and `sed -i` give a file its mode by one. Where the file has no list that is chmod(2), which may go home
//! together with what was written.

use mfs::types::{XattrName, Xattrs};

/// How the value of one begins (linux/posix_acl_xattr.h). Entries follow: tag, permissions and id, of 2, 2 and 4 bytes, little-endian.
const VERSION: [u8; 4] = 2_u32.to_le_bytes();

/// The tags of owner, group and others (linux/posix_acl.h).
const CLASSES: [u8; 3] = [0x01, 0x04, 0x20];

/// The nine bits of a mode that an extended attribute stands for, if it is such a list.
pub(super) fn as_mode(name: &XattrName, value: &[u8]) -> Option<u16> {
    let (entries, rest) = value.strip_prefix(&VERSION)?.as_chunks::<8>();
    if &name.as_bytes()[..] != Xattrs::ACL || entries.len() != CLASSES.len() || !rest.is_empty() {
        return None;
    }
    entries.iter().zip(CLASSES).try_fold(0, |mode, (entry, class)| match *entry {
        [tag, 0, permissions @ 0..8, 0, ..] if tag == class => {
            Some(mode << 3 | u16::from(permissions))
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(name: &'static [u8], entries: &[(u8, u8)]) -> Option<u16> {
        let entries = entries.iter().flat_map(|&(tag, may)| [tag, 0, may, 0, 255, 255, 255, 255]);
        let value: Vec<_> = VERSION.into_iter().chain(entries).collect();
        as_mode(&XattrName::parse(name).unwrap(), &value)
    }

    #[test]
    fn only_owner_group_and_others_make_a_mode() {
        let minimal = [(1, 7), (4, 5), (32, 1)];
        assert_eq!(mode(Xattrs::ACL, &minimal), Some(0o751));
        assert_eq!(mode(b"system.posix_acl_default", &minimal), None);
        assert_eq!(mode(Xattrs::ACL, &minimal[..2]), None);
        assert_eq!(mode(Xattrs::ACL, &[(1, 7), (4, 5), (16, 5), (32, 1)]), None);
        assert_eq!(mode(Xattrs::ACL, &[(1, 7), (2, 5), (32, 1)]), None);
        assert_eq!(mode(Xattrs::ACL, &[(1, 8), (4, 5), (32, 1)]), None);
    }
}
