//! `PIDFD_GET_INFO`, of Linux 6.13 (include/uapi/linux/pidfd.h).
#![allow(unsafe_code)]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// Numbers and ids of the thread that a pidfd stands for, as they are now. Takes none of its locks.
///
/// # Errors
/// ESRCH once it has ended; ENOTTY or EINVAL of an older kernel.
pub(super) fn pidfd_info(pidfd: BorrowedFd<'_>) -> io::Result<libc::pidfd_info> {
    // SAFETY: it consists of integers. A mask of 0 asks for what is always told.
    let mut info: libc::pidfd_info = unsafe { std::mem::zeroed() };
    // SAFETY: the size of `info` is part of the request's number, and the kernel writes no more.
    if unsafe { libc::ioctl(pidfd.as_raw_fd(), libc::PIDFD_GET_INFO, &raw mut info) } != 0 {
        return Err(io::Error::last_os_error());
    }
    let has_ids = info.mask & u64::from(libc::PIDFD_INFO_CREDS) != 0;
    if has_ids { Ok(info) } else { Err(io::Error::from_raw_os_error(libc::ESRCH)) }
}
