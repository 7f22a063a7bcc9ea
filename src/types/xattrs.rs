//! `Xattrs`: what goes with the attributes of a file of its extended ones (xattr(7)).
//!
//! The kernel wants a file's access control list before anybody but its owner uses it, and `ls -l` wants that, the label and the
//! names; where SELinux or default lists are in use, every file has some. Only what takes no permission on the file is told.

use std::sync::Arc;

use bytes::Bytes;

/// What is known of a file's extended attributes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Xattrs {
    /// Nothing.
    #[default]
    Unknown,
    /// It has none.
    None,
    /// It has some.
    Some(Arc<XattrSummary>),
}

/// Of a file that has some. Each field has [`XattrSummary::MAX_LEN`] bytes at most.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct XattrSummary {
    /// Their names but for those that begin with [`Xattrs::TRUSTED`], each ended by a NUL (listxattr(2)).
    pub names: Bytes,
    /// There are such others, which only the administrator sees.
    pub has_trusted: bool,
    /// The values of [`XattrSummary::TOLD`], where the file has them and they are short enough.
    pub values: [Option<Bytes>; 3],
}

// === impl Xattrs ===

impl Xattrs {
    /// Where the access control list of a file is kept (acl(5)).
    pub const ACL: &[u8] = b"system.posix_acl_access";
    /// The list that a directory gives to new files.
    pub const DEFAULT_ACL: &[u8] = b"system.posix_acl_default";
    /// The label of SELinux.
    pub const LABEL: &[u8] = b"security.selinux";
    /// How the names begin that take CAP_SYS_ADMIN to be seen.
    pub const TRUSTED: &[u8] = b"trusted.";

    /// Whether the file is known not to have this one.
    pub fn lacks(&self, name: &[u8]) -> bool {
        match self {
            Self::Unknown => false,
            Self::None => true,
            Self::Some(summary) => summary.would_list(name) && !summary.has(name),
        }
    }

    /// Whether it is known to have no access control list, and no default one.
    pub fn lacks_acls(&self) -> bool {
        self.lacks(Self::ACL) && self.lacks(Self::DEFAULT_ACL)
    }

    /// The value of this one, if the file has it and that was told.
    pub fn value(&self, name: &[u8]) -> Option<&Bytes> {
        let Self::Some(summary) = self else { return None };
        summary.values[XattrSummary::TOLD.iter().position(|told| *told == name)?].as_ref()
    }

    /// What listxattr(2) gives, if that is known. `is_privileged`: who asks may have CAP_SYS_ADMIN at the home.
    pub fn names(&self, is_privileged: bool) -> Option<Bytes> {
        match self {
            Self::Unknown => None,
            Self::None => Some(Bytes::new()),
            Self::Some(summary) => {
                (!is_privileged || !summary.has_trusted).then(|| summary.names.clone())
            }
        }
    }

    /// About how many bytes they take beside the attributes; in a message no more.
    pub fn weight(&self) -> usize {
        let Self::Some(summary) = self else { return 0 };
        let values: usize = summary.values.iter().flatten().map(Bytes::len).sum();
        size_of::<XattrSummary>() + summary.names.len() + values
    }

    /// Of a file with these names, as listxattr(2) gives them to root. `read` gives a value.
    pub fn summarise(names: &[u8], mut read: impl FnMut(&[u8]) -> Option<Bytes>) -> Self {
        if names.is_empty() {
            return Self::None;
        }
        let each = names.split_inclusive(|byte| *byte == 0);
        let public: Bytes =
            each.filter(|name| !name.starts_with(Self::TRUSTED)).flatten().copied().collect();
        let has_trusted = public.len() < names.len();
        let named = XattrSummary { names: public, has_trusted, values: Default::default() };
        let values = XattrSummary::TOLD.map(|name| named.has(name).then(|| read(name))?);
        Self::Some(Arc::new(XattrSummary { values, ..named }))
    }
}

// === impl XattrSummary ===

impl XattrSummary {
    /// Those whose values are told.
    pub const TOLD: [&[u8]; 3] = [Xattrs::ACL, Xattrs::DEFAULT_ACL, Xattrs::LABEL];

    /// Most bytes of the names together, and of a value: an access control list of 31 entries fits.
    pub const MAX_LEN: usize = 256;

    /// File systems answer to other names without listing them, or refuse them. A list of another kind (NFSv4) may stand for POSIX's.
    fn would_list(&self, name: &[u8]) -> bool {
        let is_acl = |name: &[u8]| name == Xattrs::ACL || name == Xattrs::DEFAULT_ACL;
        let is_other_kind = |own: &[u8]| own.starts_with(b"system.") && !is_acl(own);
        name.starts_with(b"user.")
            || name.starts_with(b"security.")
            || (is_acl(name) && !self.names.split(|byte| *byte == 0).any(is_other_kind))
    }

    fn has(&self, name: &[u8]) -> bool {
        self.names.split(|byte| *byte == 0).any(|own| own == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_told_that_takes_a_permission() {
        let names = b"user.secret\0trusted.more\0security.selinux\0";
        let xattrs = Xattrs::summarise(names, |name| Some(Bytes::copy_from_slice(name)));
        assert_eq!(xattrs.value(Xattrs::LABEL).unwrap(), Xattrs::LABEL);
        assert_eq!(xattrs.names(false).unwrap(), &b"user.secret\0security.selinux\0"[..]);
        assert_eq!(xattrs.names(true), None);
        for name in [&b"user.secret"[..], b"trusted.more", b"trusted.other", b"system.nfs4_acl"] {
            assert!(xattrs.value(name).is_none() && !xattrs.lacks(name));
        }
        assert!(xattrs.lacks_acls() && xattrs.lacks(b"user.sec"));
    }

    #[test]
    fn a_list_that_is_not_told_is_not_missing() {
        let xattrs = Xattrs::summarise(b"system.posix_acl_access\0", |_| None);
        assert!(xattrs.value(Xattrs::ACL).is_none() && !xattrs.lacks(Xattrs::ACL));
        assert!(!Xattrs::summarise(b"system.nfs4_acl\0", |_| None).lacks_acls());
        assert!(!Xattrs::Unknown.lacks_acls());
    }
}
