//! A process with the same table of descriptors, and taking over what is in it.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::{FromRawFd, OwnedFd, RawFd};

/// Which of the two processes this is.
pub(super) enum Split {
    /// The one that has called.
    Own,
    /// The new one.
    Beside,
}

/// Splits off a process that shares the table of descriptors: what either opens or closes, both have open or closed.
///
/// # Errors
/// No process is to be had; this one has several threads, whose locks the new one would find taken for ever.
pub(super) fn split() -> io::Result<Split> {
    if std::fs::read_dir("/proc/self/task")?.count() != 1 {
        return Err(io::Error::other("there are several threads already"));
    }
    let flags = libc::c_long::from(libc::CLONE_FILES | libc::SIGCHLD);
    // SAFETY: a fork(2) but for the shared table. The new process goes on with a copy of the memory, on the same
    // stack (0); no other thread exists that could have been in the middle of something.
    match unsafe { libc::syscall(libc::SYS_clone, flags, 0, 0, 0, 0) } {
        -1 => Err(io::Error::last_os_error()),
        0 => Ok(Split::Beside),
        _ => Ok(Split::Own),
    }
}

/// What a terminal or a service manager sends to all processes of a group.
const ENDING: [libc::c_int; 4] = [libc::SIGTERM, libc::SIGINT, libc::SIGQUIT, libc::SIGHUP];

/// Lives through them.
pub(super) fn ignore_signals() {
    for signal in ENDING {
        // SAFETY: no handler is installed.
        unsafe { libc::signal(signal, libc::SIG_IGN) };
    }
}

/// Ends by them again.
pub(super) fn heed_signals() {
    for signal in ENDING {
        // SAFETY: as above.
        unsafe { libc::signal(signal, libc::SIG_DFL) };
    }
}

/// Takes over descriptors by their numbers. Only for numbers that nobody else uses any more: the process that had them
/// open has ended, and this one has no owner for them.
pub(super) fn take(numbers: Vec<RawFd>) -> impl Iterator<Item = OwnedFd> {
    // SAFETY: as the caller guarantees; each number comes once.
    numbers.into_iter().map(|number| unsafe { OwnedFd::from_raw_fd(number) })
}
