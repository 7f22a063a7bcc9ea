//! `Threads`: those that ask again and again, each with what was found out about it once.
//!
//! To render `/proc/TID/status` takes the kernel as long as to rename a file. A pidfd says in a tenth of that whether a number still
//! means the same thread, and which user that is now. Before Linux 6.13 it does not, and no thread is known.

mod sys;

use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, LazyLock};

use rustix::process::{Pid, PidfdFlags, pidfd_open};

use super::by_thread::ByThread;

/// Of how many threads: those that are busy at a time. Each takes a descriptor.
const MOST: usize = 64;

/// `PID_FS_MAGIC` of linux/magic.h: where pidfds lie since Linux 6.9.
const PIDFS: u64 = 0x5049_4446;

/// One of this process, by which it is found out what the kernel can do.
static OWN: LazyLock<Option<OwnedFd>> = LazyLock::new(|| open(rustix::process::getpid()));

/// Whether this kernel tells of threads.
static IS_TOLD: LazyLock<bool> =
    LazyLock::new(|| OWN.as_ref().is_some_and(|own| sys::pidfd_info(own.as_fd()).is_ok()));

/// Threads by their numbers.
#[derive(Debug)]
pub(super) struct Threads<T> {
    known: ByThread<Arc<Known<T>>, MOST>,
}

#[derive(Debug)]
struct Known<T> {
    pidfd: OwnedFd,
    lasting: Arc<T>,
}

/// A thread that lives.
#[derive(Debug)]
pub(super) struct Thread<T> {
    /// Its process.
    pub(super) pid: u32,
    /// Its real user id at this moment.
    pub(super) real: u32,
    /// Its own file-system user id at this moment.
    pub(super) fsuid: u32,
    /// What was found out when it was first met.
    pub(super) lasting: Arc<T>,
}

/// Whether [`serial_of`] tells processes apart.
pub(super) fn has_serials() -> bool {
    let is_in_pidfs = |own| rustix::fs::fstatfs(own).is_ok_and(|fs| fs.f_type as u64 == PIDFS);
    OWN.as_ref().is_some_and(is_in_pidfs)
}

/// The inode number of a process, which no other gets while the machine runs (fs/pidfs.c). Takes none of its locks.
pub(super) fn serial_of(pid: u32) -> Option<u64> {
    let pidfd = open(Pid::from_raw(pid.try_into().ok()?)?)?;
    Some(rustix::fs::fstat(pidfd).ok()?.st_ino)
}

// === impl Threads ===

impl<T> Threads<T> {
    /// None is known yet.
    pub(super) const fn new() -> Self {
        Self { known: ByThread::new() }
    }

    /// The thread that has this number now; `find_out` is asked about one that is new. `None` if there is none, the kernel does not tell,
    /// or no descriptor is free.
    pub(super) fn find(&self, tid: u32, find_out: impl FnOnce() -> Option<T>) -> Option<Thread<T>> {
        if let Some(thread) =
            self.known.renew(tid, |known| known.clone()).and_then(|known| known.look())
        {
            return Some(thread);
        }
        let pid = Pid::from_raw(tid.try_into().ok()?).filter(|_| *IS_TOLD)?;
        // In this order: if it still lives after `find_out`, that has looked at no other of its number.
        let known = Known { pidfd: open(pid)?, lasting: Arc::new(find_out()?) };
        let thread = known.look()?;
        self.known.renew(tid, |ended| ended.replace(Arc::new(known)));
        Some(thread)
    }
}

// === impl Known ===

impl<T> Known<T> {
    fn look(&self) -> Option<Thread<T>> {
        let info = sys::pidfd_info(self.pidfd.as_fd()).ok()?;
        let lasting = Arc::clone(&self.lasting);
        Some(Thread { pid: info.tgid, real: info.ruid, fsuid: info.fsuid, lasting })
    }
}

fn open(thread: Pid) -> Option<OwnedFd> {
    pidfd_open(thread, PidfdFlags::from_bits_retain(libc::PIDFD_THREAD)).ok()
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command, Stdio};

    use super::*;

    fn child() -> Child {
        Command::new("cat").stdin(Stdio::piped()).spawn().expect("there is cat")
    }

    fn end(mut child: Child) {
        child.kill().and_then(|()| child.wait()).expect("it is ours");
    }

    /// What is said of a thread that is found; an older kernel finds none.
    fn if_told<T>(said: T) -> Option<T> {
        IS_TOLD.then_some(said)
    }

    #[test]
    fn a_thread_is_looked_at_once_and_known_until_it_ends() {
        let (threads, child) = (Threads::new(), child());
        let find = |tid, said| threads.find(tid, || Some(said)).map(|it| (it.pid, *it.lasting));
        let tid = child.id();
        assert_eq!(find(tid, "first"), if_told((tid, "first")));
        assert_eq!(find(tid, "second"), if_told((tid, "first")));
        end(child);
        assert_eq!(find(tid, "third"), None);
        assert_eq!(find(0, "unseen"), None);
    }

    #[test]
    fn who_gets_the_number_of_another_is_looked_at_anew() {
        let (threads, [ended, next]) = (Threads::new(), [child(), child()]);
        threads.find(ended.id(), || Some("ended"));
        let old = threads.known.renew(ended.id(), Option::take);
        end(ended);
        threads.known.renew(next.id(), |known| *known = old);
        let find = |said| threads.find(next.id(), || Some(said)).map(|it| *it.lasting);
        assert_eq!(["next", "again"].map(find), [if_told("next"); 2]);
        end(next);
    }

    #[test]
    fn only_the_latest_are_kept() {
        let threads = Threads::new();
        let tids = [(); MOST + 1].map(|()| {
            let child = child();
            let tid = child.id();
            threads.find(tid, || Some(()));
            end(child);
            tid
        });
        let kept = tids.map(|tid| threads.known.with(tid, |_| ()));
        assert_eq!((kept[0], &kept[1..]), (None, &[if_told(()); MOST][..]));
    }
}
