//! The values of access control lists (acl(5)).

use mfs::types::{XattrName, Xattrs};

/// How the value of one begins (linux/posix_acl_xattr.h). Entries follow: tag, permissions and id, of 2, 2 and 4 bytes, little-endian.
const VERSION: [u8; 4] = 2_u32.to_le_bytes();

/// The tags of entries (linux/posix_acl.h).
const OWNER: u8 = 0x01;
const USER: u8 = 0x02;
const OWNING_GROUP: u8 = 0x04;
const GROUP: u8 = 0x08;
const OTHERS: u8 = 0x20;

/// Those that a mode has, too.
const CLASSES: [u8; 3] = [OWNER, OWNING_GROUP, OTHERS];

/// The permissions that a list gives to a user by his number or his groups, before its mask. He does not own the file, whose group is
/// `owning`.
pub(super) fn granted(list: &[u8], owning: u32, uid: u32, is_member: impl Fn(u32) -> bool) -> u16 {
    let (entries, _) = list.strip_prefix(&VERSION).unwrap_or_default().as_chunks::<8>();
    let mut by_groups = 0;
    for &[tag, _, permissions, _, id @ ..] in entries {
        let id = u32::from_le_bytes(id);
        match tag {
            USER if id == uid => return permissions.into(),
            OWNING_GROUP if is_member(owning) => by_groups |= permissions,
            GROUP if is_member(id) => by_groups |= permissions,
            _ => {}
        }
    }
    by_groups.into()
}

/// The nine bits of a mode that an extended attribute stands for, if it is a list that says no more ("minimal").
///
/// `cp -a`, `mv`, `install` and `sed -i` give a file its mode by one. Where the file has no list that is chmod(2), which may go home
/// together with what was written.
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
    fn who_is_named_has_nothing_of_his_groups() {
        let entries =
            [(OWNER, 7, 0), (USER, 0, 8), (OWNING_GROUP, 1, 0), (GROUP, 4, 60), (OTHERS, 2, 0)];
        let entries = entries.iter().flat_map(|&(tag, may, id)| [tag, 0, may, 0, id, 0, 0, 0]);
        let list: Vec<_> = VERSION.into_iter().chain(entries).collect();
        let of = |uid, groups: &[u32]| granted(&list, 50, uid, |gid| groups.contains(&gid));
        assert_eq!([of(8, &[50, 60]), of(9, &[50, 60]), of(9, &[60]), of(9, &[0])], [0, 5, 4, 0]);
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
