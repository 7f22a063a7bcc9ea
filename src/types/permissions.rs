//! Which operations change who may use a file. Server and mounts must agree on it: others go by what they remember of that.

use super::op::{Operation, RemoveXattr, SetAttributes, SetXattr};

// === impl Operation ===

impl Operation {
    /// Whether it sets the mode, the owner, the group or an access control list (acl(5)) of the file that it names by its id.
    pub fn changes_permissions(&self) -> bool {
        match self {
            Self::SetAttributes(SetAttributes { set, .. }) => {
                set.mode.is_some() || set.uid.is_some() || set.gid.is_some()
            }
            Self::SetXattr(SetXattr { name, .. }) | Self::RemoveXattr(RemoveXattr { name, .. }) => {
                name.as_bytes().starts_with(b"system.posix_acl")
            }
            _ => false,
        }
    }
}
