//! Times of access of files that clients read from their own memory.
//!
//! No time is set here: utimensat(2) would change that of the status, too, and is for the owner alone. A byte is read, and the kernel
//! decides as for any reader (`relatime`, mount(8)).

use std::sync::Arc;

use super::Export;
use super::open_file::{OpenFile, Opening, kernel_flags};
use super::tenant::Tenant;
use crate::types::op::Accessed;
use crate::types::{Access, Caller, Errno, OpenFlags, Timestamp};

// === impl Export ===

impl Export {
    /// Reads in each file as the caller. Their times of access afterwards; of one that was left alone, 0.
    pub(super) fn note_access(
        &self,
        caller: &Caller,
        files: &[Accessed],
        tenant: &Arc<Tenant>,
    ) -> Vec<Timestamp> {
        let (tree, access, flags) = (&self.tree, Access::Read, OpenFlags::NONBLOCK);
        let opening = Opening { tree, tenant, caller, access, flags, proof: None };
        let read = |accessed: &Accessed| -> Result<Timestamp, Errno> {
            let node = tree.find(&accessed.file)?;
            // What was written or set since has come after the reading, and must look so.
            if tree.attr(&node)?.ctime != accessed.ctime {
                return Err(Errno::Stale);
            }
            let open = opening.open(&node)?;
            rustix::io::pread(open.descriptor()?, &mut [0_u8; 1][..], 0)?;
            Ok(open.attr()?.atime)
        };
        files.iter().map(|accessed| read(accessed).unwrap_or_default()).collect()
    }
}

// === impl OpenFile ===

impl OpenFile {
    /// Readings through it leave the time of access as it is from now on, whoever has opened it.
    ///
    /// # Errors
    /// Those of fcntl(2): EPERM if this process lacks CAP_FOWNER.
    pub fn keep_atime(&self) -> Result<(), Errno> {
        let flags = kernel_flags(self.access(), self.flags() | OpenFlags::NOATIME);
        Ok(rustix::fs::fcntl_setfl(self.descriptor()?, flags)?)
    }
}
