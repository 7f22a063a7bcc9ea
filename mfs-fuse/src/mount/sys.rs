//! The system calls of a daemon that Rust has no safe form of: fork(2), and closing what others opened.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// Which side of a fork this is.
pub(super) enum Side {
    /// The caller.
    Parent,
    /// The new process.
    Child,
}

/// Forks.
///
/// # Preconditions
/// * The process has a single thread: in a child of several, locks that other threads held stay held.
///
/// # Errors
/// No memory, or a limit on processes.
pub(super) fn fork() -> io::Result<Side> {
    // SAFETY: the callers are in `daemonize`, before any thread was started (checked there), so the child
    // may go on to use everything that the parent could.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        0 => Ok(Side::Child),
        _ => Ok(Side::Parent),
    }
}

/// Keeps of all descriptors the standard streams and `kept`.
///
/// # Preconditions
/// * No object but those of `kept` owns a descriptor above 2.
///
/// # Errors
/// The kernel is older than 5.9 (no close_range(2)).
pub(super) fn keep_only<'a>(kept: impl Iterator<Item = BorrowedFd<'a>>) -> io::Result<()> {
    let mut kept: Vec<u32> = kept.map(|kept| kept.as_raw_fd().cast_unsigned()).collect();
    kept.sort_unstable();
    let mut first = 3;
    for end in kept.into_iter().chain([u32::MAX]) {
        // SAFETY: no object owns a descriptor between the kept ones (precondition), so nobody will use or close it again.
        if first < end && unsafe { libc::syscall(libc::SYS_close_range, first, end - 1, 0) } != 0 {
            return Err(io::Error::last_os_error());
        }
        first = first.max(end.saturating_add(1));
    }
    Ok(())
}
