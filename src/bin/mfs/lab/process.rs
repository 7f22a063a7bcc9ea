//! Processes of a lab, found and ended without mistaking one for another whose id was used again.

use std::ffi::OsString;
use std::fs;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal};
use serde::{Deserialize, Serialize};

/// How often a process that is to stop is looked at: only its parent is told.
const LOOK: Duration = Duration::from_millis(2);

/// A process that runs, held by a descriptor that never means another one.
#[derive(Debug)]
pub(super) struct Process {
    pid: Pid,
    fd: OwnedFd,
}

/// A process as a file can name it: ids are used again, but not with the same time of start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    /// Its id in the machine's namespace.
    pub pid: i32,
    /// Its start, clock ticks since boot (field 22 of /proc/PID/stat).
    pub started: u64,
}

// === impl Process ===

impl Process {
    /// The process with this id; `None` when there is none, or only the remains of one.
    pub(super) fn open(pid: i32) -> Option<Self> {
        let pid = Pid::from_raw(pid)?;
        let fd = rustix::process::pidfd_open(pid, PidfdFlags::empty()).ok()?;
        let process = Self { pid, fd };
        (!process.gone_within(Duration::ZERO)).then_some(process)
    }

    /// The process with this id, which may have ended: a child that was not waited for.
    pub(super) fn child(id: u32) -> std::io::Result<Self> {
        let pid = i32::try_from(id).ok().and_then(Pid::from_raw).ok_or(rustix::io::Errno::SRCH)?;
        let fd = rustix::process::pidfd_open(pid, PidfdFlags::empty())?;
        Ok(Self { pid, fd })
    }

    /// The process of this stamp, if it still runs.
    pub(super) fn of(stamp: Stamp) -> Option<Self> {
        // The descriptor comes first: what is read afterwards is said of the process it holds.
        let process = Self::open(stamp.pid)?;
        (process.stamp()? == stamp).then_some(process)
    }

    /// All processes whose arguments, after the name of the program, begin with `words`.
    pub(super) fn called(words: &[OsString]) -> Vec<Self> {
        let is_called = |process: &Self| {
            let Ok(line) = fs::read(format!("/proc/{}/cmdline", process.id())) else {
                return false;
            };
            // Each argument ends with a zero byte, so an empty piece follows the last.
            let mut arguments = line.split(|&byte| byte == 0).skip(1);
            words
                .iter()
                .all(|word| arguments.next().is_some_and(|found| found == word.as_encoded_bytes()))
                && arguments.next().is_some()
        };
        every_id().filter_map(Self::open).filter(is_called).collect()
    }

    /// The processes in the process namespace whose first process this is that have one of these names.
    pub(super) fn named(&self, names: &[&str]) -> Vec<Self> {
        let namespace = |pid: i32| fs::read_link(format!("/proc/{pid}/ns/pid")).ok();
        let Some(own) = namespace(self.id()) else { return Vec::new() };
        // The name first: the link of a process is locked while execve(2) closes its files, which may wait for a stopped node.
        let is_one = |pid: &i32| is_named(*pid, names) && namespace(*pid).as_ref() == Some(&own);
        // Asked again once it is held: the id may have gone to another process in between.
        let held = every_id().filter(is_one).filter_map(Self::open);
        held.filter(|process| is_one(&process.id())).collect()
    }

    /// Whether this is its name.
    pub(super) fn has_name(&self, name: &str) -> bool {
        is_named(self.id(), &[name])
    }

    /// Its id in the machine's namespace.
    pub(super) fn id(&self) -> i32 {
        self.pid.as_raw_nonzero().get()
    }

    /// Its stamp; `None` when it has just ended.
    pub(super) fn stamp(&self) -> Option<Stamp> {
        let text = mfs::procfs::read(format!("/proc/{}/stat", self.id())).ok()?;
        let started = mfs::proc_stat::Stat::parse(&text)?.started()?;
        Some(Stamp { pid: self.id(), started })
    }

    /// Whether it is stopped by a signal: a thread has taken that, and no other is still on its way there. One that
    /// waits in the kernel stops before it returns.
    pub(super) fn is_stopped(&self) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.id())).into_iter().flatten();
        let state = |thread: fs::DirEntry| {
            let text = mfs::procfs::read(thread.path().join("stat")).ok()?;
            mfs::proc_stat::Stat::parse(&text)?.state()
        };
        let states: Vec<_> = threads.flatten().filter_map(state).collect();
        states.contains(&'T') && !states.contains(&'R')
    }

    /// Waits until it is stopped or has ended, at most this long. The kernel gives a signal to one thread, and the
    /// others work on until that one gets a processor.
    pub(super) fn still_within(&self, patience: Duration) -> bool {
        let looks = patience.as_millis() / LOOK.as_millis();
        (0..=looks).any(|_| self.is_stopped() || self.gone_within(LOOK))
    }

    /// Sends a signal; says nothing when it has ended meanwhile.
    pub(super) fn signal(&self, signal: Signal) -> std::io::Result<()> {
        match rustix::process::pidfd_send_signal(&self.fd, signal) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits until it has ended, at most this long; for the first process of a namespace this means that
    /// all processes in it have.
    pub(super) fn gone_within(&self, patience: Duration) -> bool {
        let mut fds = [PollFd::new(&self.fd, PollFlags::IN)];
        let timeout = Timespec::try_from(patience).ok();
        rustix::io::retry_on_intr(|| poll(&mut fds, timeout.as_ref())).is_ok_and(|ready| ready > 0)
    }
}

impl AsFd for Process {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

/// Whether a process has one of these names, as the kernel keeps them (15 bytes).
fn is_named(pid: i32, names: &[&str]) -> bool {
    let name = mfs::procfs::read(format!("/proc/{pid}/comm"));
    name.is_ok_and(|name| names.contains(&name.trim_end_matches('\n')))
}

/// The ids of all processes that this one can see.
fn every_id() -> impl Iterator<Item = i32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_process_is_found_by_its_words_and_ended_once() {
        // Unlike any other process of this machine, by the id of this test's own process.
        let seconds = format!("10{}", std::process::id());
        let mut child = Command::new("sleep").arg(&seconds).stdin(Stdio::null()).spawn().unwrap();
        let id = i32::try_from(child.id()).unwrap();
        let stamp = Process::open(id).unwrap().stamp().unwrap();

        // Until the fork has become `sleep` it has this test's own arguments.
        let found = std::iter::repeat_with(|| Process::called(&[OsString::from(&seconds)]))
            .find(|found| !found.is_empty())
            .unwrap();
        assert_eq!(found.iter().map(Process::id).collect::<Vec<_>>(), [id]);
        assert!(Process::called(&[OsString::from(&seconds), OsString::from("1")]).is_empty());
        assert!(Process::of(Stamp { started: stamp.started + 1, ..stamp }).is_none());

        let process = Process::of(stamp).unwrap();
        assert!(!process.gone_within(Duration::ZERO));
        process.signal(Signal::KILL).unwrap();
        assert!(process.gone_within(Duration::from_secs(10)));
        assert!(Process::of(stamp).is_none(), "what is left of a process is no process");
        child.wait().unwrap();
        process.signal(Signal::KILL).unwrap();
    }
}
