//! Where and when threads of this process run: their affinity and their policy (sched(7)).
//!
//! The first thread of the process is never changed, so it shows what an administrator has chosen for all.

mod sys;

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use libc::c_long;
use rustix::process::{Pid, getpid, getpriority_process};
use rustix::thread::{CpuSet, gettid, sched_getaffinity, sched_setaffinity};

use crate::proc_stat::Stat;

/// Where a priority at disks has its class, and the usual class (ioprio_set(2)). Without one it follows from policy and nice value.
const CLASS_SHIFT: u32 = 13;
const BEST_EFFORT: c_long = 2 << CLASS_SHIFT;

/// A thread of this process, for as long as it lives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Thread(Pid);

/// Tells on which processor a thread of any process runs, or has run last.
#[derive(Debug)]
pub struct Whereabouts(File);

/// To be called first by a thread whose maker may be pinned or lowered: both are inherited.
pub fn start_afresh() {
    Thread::current().set_free();
}

/// Lets no thread be pinned or lowered.
pub fn set_all_free() {
    let threads = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let numbers = threads.filter_map(|thread| thread.file_name().to_str()?.parse().ok());
    numbers.filter_map(Pid::from_raw).map(Thread).for_each(Thread::set_free);
}

// === impl Thread ===

impl Thread {
    /// The one that calls.
    pub fn current() -> Self {
        Self(gettid())
    }

    /// Those on which it may run.
    ///
    /// # Errors
    /// The machine has more than 1,024.
    pub fn processors(self) -> io::Result<CpuSet> {
        Ok(sched_getaffinity(Some(self.0))?)
    }

    /// Keeps it on one processor.
    ///
    /// # Errors
    /// EINVAL if the process is not to run there.
    pub fn pin(self, processor: usize) -> io::Result<()> {
        if processor >= CpuSet::MAX_CPU || !Self(getpid()).processors()?.is_set(processor) {
            return Err(rustix::io::Errno::INVAL.into());
        }
        let mut one = CpuSet::new();
        one.set(processor);
        Ok(sched_setaffinity(Some(self.0), &one)?)
    }

    /// Lets it run wherever the process may.
    pub fn unpin(self) {
        // It fails only where it could not be pinned.
        let _ = Self(getpid()).processors().map(|all| sched_setaffinity(Some(self.0), &all));
    }

    /// Whether its policy is the usual one, SCHED_OTHER.
    pub fn is_ordinary(self) -> bool {
        sys::policy(self.0) == libc::SCHED_OTHER
    }

    /// Whether it is SCHED_IDLE.
    pub fn is_lowered(self) -> bool {
        sys::policy(self.0) == libc::SCHED_IDLE
    }

    /// Lets every other thread come first. On a busy processor it may then wait for a second.
    ///
    /// # Errors
    /// Those of sched_setscheduler(2).
    pub fn lower(self) -> io::Result<()> {
        sys::set_policy(self.0, libc::SCHED_IDLE)
    }

    /// Makes it ordinary, with the nice value that it had.
    ///
    /// # Errors
    /// EPERM unless the caller could give it that value, as by CAP_SYS_NICE outside of all user namespaces.
    pub fn raise(self) -> io::Result<()> {
        sys::set_policy(self.0, libc::SCHED_OTHER)
    }

    /// Lets it keep its present priority at disks. Else a busy one would put off for seconds what it reads while it is lowered.
    ///
    /// # Errors
    /// Those of ioprio_set(2).
    pub fn keep_disk_priority(self) -> io::Result<()> {
        let priority = match sys::disk_priority(self.0)? {
            chosen if chosen >> CLASS_SHIFT != 0 => chosen,
            _ => BEST_EFFORT | c_long::from((getpriority_process(Some(self.0))? + 20) / 5),
        };
        sys::set_disk_priority(self.0, priority)
    }

    fn set_free(self) {
        let first = Self(getpid());
        if self.is_lowered() && !first.is_lowered() {
            let _ = self.raise(); // nobody is lowered where that fails
        }
        if self.processors().ok() != first.processors().ok() {
            self.unpin();
        }
    }
}

// === impl Whereabouts ===

impl Whereabouts {
    /// Of the thread with this number.
    ///
    /// # Errors
    /// There is none.
    pub fn of(thread: u32) -> io::Result<Self> {
        // That of a process adds up all its threads.
        File::open(format!("/proc/{thread}/task/{thread}/stat")).map(Self)
    }

    /// Of the thread that calls.
    ///
    /// # Errors
    /// /proc does not show it.
    pub fn here() -> io::Result<Self> {
        File::open("/proc/thread-self/stat").map(Self)
    }

    /// `None` if it has ended. Waits while its process is in execve(2), which may itself wait for a file system.
    pub fn processor(&self) -> Option<usize> {
        self.look(|stat| stat.processor())
    }

    /// Whether it runs, or waits for a processor.
    pub fn is_runnable(&self) -> bool {
        self.look(|stat| stat.state()) == Some('R')
    }

    fn look<T>(&self, field: impl FnOnce(Stat<'_>) -> Option<T>) -> Option<T> {
        let mut line = [0; 1_024];
        let length = self.0.read_at(&mut line, 0).ok()?;
        field(Stat::parse(&String::from_utf8_lossy(line.get(..length)?))?)
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn a_thread_is_found_where_it_is_pinned_whatever_its_name() {
        let pinned = thread::Builder::new().name("a) 1 2 (b".to_owned()).spawn(|| {
            let (this, number) = (Thread::current(), gettid().as_raw_pid().cast_unsigned());
            let (all, whereabouts) = (this.processors().unwrap(), Whereabouts::of(number).unwrap());
            for processor in 0..CpuSet::MAX_CPU + 1 {
                let is_allowed = processor < CpuSet::MAX_CPU && all.is_set(processor);
                assert_eq!(this.pin(processor).is_ok(), is_allowed);
                assert!(!is_allowed || whereabouts.processor() == Some(processor));
            }
            this.unpin();
            assert_eq!(this.processors().unwrap(), all);
        });
        pinned.unwrap().join().unwrap();
    }

    #[test]
    fn a_priority_at_disks_is_kept_whether_it_was_chosen_or_follows_from_the_nice_value() {
        let kept = |chosen| {
            let nice = thread::spawn(move || {
                rustix::process::setpriority_process(Some(gettid()), 19).unwrap();
                sys::set_disk_priority(gettid(), chosen).unwrap();
                Thread::current().keep_disk_priority().unwrap();
                Thread::current().lower().unwrap();
                sys::disk_priority(gettid()).unwrap()
            });
            nice.join().unwrap()
        };
        assert_eq!([0, BEST_EFFORT | 1].map(kept), [BEST_EFFORT | 7, BEST_EFFORT | 1]);
    }

    #[test]
    fn who_starts_afresh_is_neither_pinned_nor_lowered_with_his_maker() {
        let maker = thread::spawn(|| {
            let all = Thread::current().processors().unwrap();
            Thread::current().pin(rustix::thread::sched_getcpu()).unwrap();
            Thread::current().lower().unwrap();
            let made = thread::spawn(|| {
                start_afresh();
                assert!(Thread::current().is_ordinary());
                Thread::current().processors().unwrap()
            });
            assert_eq!(made.join().unwrap(), all);
        });
        maker.join().unwrap();
    }
}
