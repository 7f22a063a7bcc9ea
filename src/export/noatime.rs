//! `NoAtime`: whether readings leave the times of access of a mount's files as they are.
//!
//! Who remembers attributes must ask for them again after a reading, unless he knows that. The times alone do not tell
//! him: those of a file that is never given a new one look for ever as if it were due.

use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{StatVfsMountFlags as Flags, fstatvfs};

/// What was seen last; not set before that. Clones share it, and do not keep the mount busy.
#[derive(Debug, Clone, Default)]
pub(super) struct NoAtime(Arc<AtomicBool>);

impl NoAtime {
    /// Looks at the options of the mount that `fd` is open in (statvfs(3)).
    pub(super) fn look(&self, fd: BorrowedFd<'_>) {
        let never = Flags::NOATIME | Flags::RDONLY;
        let is_set = fstatvfs(fd).is_ok_and(|figures| figures.f_flag.intersects(never));
        self.0.store(is_set, Ordering::Release);
    }

    /// Whether they are left.
    pub(super) fn is_set(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}
