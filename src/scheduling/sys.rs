//! The policy of one thread and its priority at disks, by the system calls themselves: not every C library passes them on.
#![allow(unsafe_code)]

use std::io;

use libc::{c_int, c_long};
use rustix::process::Pid;

/// sched_getscheduler(2); -1 if there is no such thread.
pub(super) fn policy(thread: Pid) -> c_int {
    // SAFETY: it takes no pointer.
    let policy =
        unsafe { libc::syscall(libc::SYS_sched_getscheduler, c_long::from(thread.as_raw_pid())) };
    c_int::try_from(policy).unwrap_or(-1)
}

/// sched_setscheduler(2), for a policy without priorities.
pub(super) fn set_policy(thread: Pid, policy: c_int) -> io::Result<()> {
    let ([thread, policy], priority) =
        ([thread.as_raw_pid(), policy].map(c_long::from), 0 as c_int);
    // SAFETY: the kernel's `sched_param` is one int, which it only reads, during the call.
    match unsafe {
        libc::syscall(libc::SYS_sched_setscheduler, thread, policy, &raw const priority)
    } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// That ioprio_get(2) and ioprio_set(2) are about one thread.
const IOPRIO_WHO_PROCESS: c_long = 1;

/// ioprio_get(2): a class and a level.
pub(super) fn disk_priority(thread: Pid) -> io::Result<c_long> {
    let thread = c_long::from(thread.as_raw_pid());
    // SAFETY: it takes no pointer.
    match unsafe { libc::syscall(libc::SYS_ioprio_get, IOPRIO_WHO_PROCESS, thread) } {
        -1 => Err(io::Error::last_os_error()),
        priority => Ok(priority),
    }
}

/// ioprio_set(2).
pub(super) fn set_disk_priority(thread: Pid, priority: c_long) -> io::Result<()> {
    let thread = c_long::from(thread.as_raw_pid());
    // SAFETY: it takes no pointer.
    match unsafe { libc::syscall(libc::SYS_ioprio_set, IOPRIO_WHO_PROCESS, thread, priority) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
