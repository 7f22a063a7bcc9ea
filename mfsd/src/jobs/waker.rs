//! `Waker`: continues a command that has stopped itself with its job, which has gone on or ended without it.
//!
//! Lock order: a leaf.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use mfs::procfs;
use mfs::sync::Mutex;
use mfs::types::Caller;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::local::asker;

/// The command may not have stopped yet: then SIGCONT has no effect, and is sent again after so long.
const AGAIN: Duration = Duration::from_millis(100);

/// The process of a command, and no other that gets its number (pidfd_open(2)).
#[derive(Debug, Clone)]
pub(super) struct Process(Arc<OwnedFd>);

/// Sends SIGCONT until it is dropped, and never after that.
#[derive(Debug)]
pub(super) struct Waker(Arc<Mutex<bool>>);

// === impl Process ===

impl Process {
    /// `None`: it is gone, cannot be seen from here, or is not the caller's any more.
    pub(super) fn of(command: &Caller) -> Option<Self> {
        let number = Pid::from_raw(i32::try_from(command.pid).ok()?)?;
        let process = pidfd_open(number, PidfdFlags::empty()).ok()?;
        // Who has passed his socket on and ended may have left his number to another user.
        let status = procfs::read(format!("/proc/{}/status", command.pid)).ok()?;
        (command.uid == 0 || asker::is_of(&status, command.uid)).then(|| Self(Arc::new(process)))
    }

    /// What no other process has until the machine ends (fs/pidfs.c); before Linux 6.9 all have the same.
    pub(super) fn inode(&self) -> Option<u64> {
        rustix::fs::fstat(&self.0).ok().map(|status| status.st_ino)
    }

    /// Also if nobody has waited for it yet.
    pub(super) fn has_ended(&self) -> bool {
        poll(&mut [PollFd::new(&self.0, PollFlags::IN)], Some(&Timespec::default())) == Ok(1)
    }
}

// === impl Waker ===

impl Waker {
    /// Begins.
    pub(super) fn of(Process(process): Process) -> Self {
        let is_due = Arc::new(Mutex::new(true));
        let waker = Self(Arc::clone(&is_due));
        let wake = move || {
            let is_due = is_due.lock();
            *is_due && pidfd_send_signal(&process, Signal::CONT).is_ok()
        };
        tokio::spawn(async move {
            while wake() {
                tokio::time::sleep(AGAIN).await;
            }
        });
        waker
    }
}

impl Drop for Waker {
    fn drop(&mut self) {
        *self.0.lock() = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_process_of_the_caller_is_woken() {
        let own = rustix::process::getuid().as_raw();
        let of = |uid, pid| Process::of(&Caller { pid, ..Caller::user(uid, uid, &[]) }).is_some();
        assert!(of(own, std::process::id()));
        assert!(!of(own + 1, std::process::id()));
        assert!(!of(own, 0), "it is in another namespace");
    }
}
