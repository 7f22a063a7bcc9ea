//! The threads on which file operations run: they wait for disks and for other processes, which the
//! threads of a runtime must not.
//!
//! Each has its own umask and only the capabilities that serving files takes. The one that has worked last gets the next job: its
//! stack and its heap are in the processor's caches still.
//!
//! Lock order: `Shared::queue` is a leaf.

use std::cell::Cell;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;

use tokio::sync::oneshot;

use super::impersonate::keep_only_file_capabilities;
use super::mounts::stand_among_descriptors;
use crate::scheduling::{Thread, start_afresh};
use crate::sync::{Mutex, MutexGuard};
use crate::types::Errno;

/// Threads for file operations. They end when the last clone is dropped and the work is done.
#[derive(Debug, Clone)]
pub struct Pool(Arc<Owner>);

/// Ends the threads when dropped.
#[derive(Debug)]
struct Owner(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    most_threads: usize,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    threads: usize,
    /// Those that sleep, in the order in which they began to. Who wakes one takes it out.
    idle: Vec<(Thread, thread::Thread)>,
    /// Who is pinned until it has woken.
    pinned: Option<Thread>,
    closed: bool,
}

type Job = Box<dyn FnOnce() + Send>;

thread_local! {
    static IS_BRIEF: Cell<bool> = const { Cell::new(false) };
    /// One with real-time priority would keep the processor from the job for as long as it has work.
    static IS_ORDINARY: bool = Thread::current().is_ordinary();
}

/// Submits a job that is brief, for a thread that has nothing to do after it. If no other job runs, it begins on this processor:
/// to wake an idle one may take longer than the job (docs/OPTIMISATIONS.md).
pub fn nearby<T>(submit: impl FnOnce() -> T) -> T {
    IS_BRIEF.set(IS_ORDINARY.with(|is| *is));
    let submitted = submit();
    IS_BRIEF.set(false);
    submitted
}

// === impl Pool ===

impl Pool {
    /// Enough threads that some may wait for a slow disk or for another's lease while others work.
    pub const USUAL_THREADS: usize = 64;

    /// A pool of at most so many threads, begun as they are needed.
    pub fn new(most_threads: usize) -> Self {
        let queue = Mutex::default();
        let shared = Shared { most_threads: most_threads.max(1), queue };
        Self(Arc::new(Owner(Arc::new(shared))))
    }

    /// Runs `job` on a thread of the pool and answers what it answers. If the future is dropped, the
    /// job still runs to its end.
    ///
    /// # Errors
    /// The job's own; EIO if it panicked or no thread could be begun.
    pub async fn run<T, F>(&self, job: F) -> Result<T, Errno>
    where
        T: Send + 'static,
        F: FnOnce() -> Result<T, Errno> + Send + 'static,
    {
        let (answer, answered) = oneshot::channel();
        self.submit(move || {
            // Nobody waits any more if the session has ended.
            let _ = answer.send(job());
        });
        // A job that panicked, or could not be run, drops its end.
        answered.await.unwrap_or(Err(Errno::Io))
    }

    /// As [`Self::submit`], as the last thing that a job of this pool does. Nobody is woken: its thread is about to be free.
    pub fn requeue(&self, job: impl FnOnce() + Send + 'static) {
        self.0.0.queue.lock().jobs.push_back(Box::new(job));
    }

    /// Runs `job` on a thread of the pool some time.
    pub fn submit(&self, job: impl FnOnce() + Send + 'static) {
        let shared = &self.0.0;
        let mut queue = shared.queue.lock();
        queue.jobs.push_back(Box::new(job));
        if let Some((thread, last)) = queue.idle.pop() {
            let is_alone = queue.idle.len() + 1 == queue.threads;
            if IS_BRIEF.take() && is_alone && thread.pin(rustix::thread::sched_getcpu()).is_ok() {
                queue.pinned = Some(thread);
            }
            drop(queue); // it may run at once, in place of this thread
            return last.unpark();
        }
        if queue.threads >= shared.most_threads {
            return;
        }
        let of_thread = Arc::clone(shared);
        let begun =
            thread::Builder::new().name("mfs-export".to_owned()).spawn(move || of_thread.work());
        match begun {
            Ok(_) => queue.threads += 1,
            Err(error) if queue.threads == 0 => {
                tracing::error!("cannot begin a thread for file operations: {error}");
                queue.jobs.clear();
            }
            Err(_) => {} // one of the others comes to it
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        let mut queue = self.0.queue.lock();
        queue.closed = true;
        queue.idle.drain(..).for_each(|(_, idle)| idle.unpark());
    }
}

// === impl Shared ===

impl Shared {
    fn work(&self) {
        start_afresh();
        if let Err(errno) = keep_only_file_capabilities() {
            // It would serve with more rights than it needs: not a reason to stop, but to be known.
            tracing::warn!("a thread for file operations keeps all capabilities: {errno}");
        }
        stand_among_descriptors();
        let this = Thread::current();
        while let Some(job) = self.next(this) {
            if catch_unwind(AssertUnwindSafe(job)).is_err() {
                tracing::error!("a file operation panicked; its caller gets an input/output error");
            }
        }
    }

    fn next(&self, this: Thread) -> Option<Job> {
        let mut queue = self.queue.lock();
        loop {
            if let Some(job) = queue.jobs.pop_front() {
                return Some(job);
            }
            if queue.closed {
                queue.threads -= 1;
                return None;
            }
            queue.idle.push((this, thread::current()));
            // It may wake without a reason.
            while queue.idle.iter().any(|(idle, _)| *idle == this) {
                MutexGuard::unlocked(&mut queue, thread::park);
            }
            // Before the job: what that begins would inherit it.
            if queue.pinned.take_if(|pinned| *pinned == this).is_some() {
                MutexGuard::unlocked(&mut queue, || this.unpin());
            }
        }
    }
}

// === impl Queue ===

impl std::fmt::Debug for Queue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Queue")
            .field("jobs", &self.jobs.len())
            .field("threads", &self.threads)
            .field("idle", &self.idle.len())
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block_on<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
    }

    #[test]
    fn jobs_are_answered_and_a_panic_is_an_error() {
        let pool = Pool::new(2);
        assert_eq!(block_on(pool.run(|| Ok(7))), Ok(7));
        assert_eq!(block_on(pool.run(|| Err::<(), _>(Errno::Stale))), Err(Errno::Stale));
        let panicked = block_on(pool.run(|| -> Result<(), Errno> { panic!("on purpose") }));
        assert_eq!(panicked, Err(Errno::Io));
        assert_eq!(block_on(pool.run(|| Ok(8))), Ok(8));
    }

    #[test]
    fn one_job_after_the_other_is_done_by_the_same_thread() {
        let (pool, meeting) = (Pool::new(3), Arc::new(std::sync::Barrier::new(3)));
        for meeting in std::iter::repeat_n(meeting, 3) {
            pool.submit(move || _ = meeting.wait());
        }
        let worker = || {
            while pool.0.0.queue.lock().idle.len() < 3 {
                thread::yield_now();
            }
            block_on(pool.run(|| Ok(thread::current().id()))).unwrap()
        };
        assert_eq!([worker(), worker(), worker()], [worker(); 3]);
    }

    #[test]
    fn a_brief_job_begins_nearby_unless_another_runs() {
        let this = Thread::current();
        let all = this.processors().unwrap().count();
        for (threads, is_brief, processors) in [(1, false, all), (2, true, all), (1, true, 1)] {
            let pool = Pool::new(threads);
            // This thread stands for one that sleeps.
            let idle = vec![(this, thread::current())];
            *pool.0.0.queue.lock() = Queue { threads, idle, ..Queue::default() };
            let submit = || pool.submit(|| {});
            if is_brief {
                nearby(submit)
            } else {
                submit()
            }
            assert_eq!(this.processors().unwrap().count(), processors);
        }
        this.unpin();
    }

    #[test]
    fn a_job_that_begins_nearby_may_run_anywhere() {
        let (pool, (tell, told)) = (Pool::new(1), std::sync::mpsc::channel());
        pool.submit(|| {});
        while pool.0.0.queue.lock().idle.is_empty() {
            thread::yield_now();
        }
        nearby(|| pool.submit(move || tell.send(Thread::current().processors().unwrap()).unwrap()));
        assert_eq!(told.recv().unwrap(), Thread::current().processors().unwrap());
    }

    #[test]
    fn as_many_jobs_wait_at_once_as_there_are_threads() {
        let pool = Pool::new(3);
        let meeting = Arc::new(std::sync::Barrier::new(3));
        let all: Vec<_> = (0..3)
            .map(|_| {
                let (pool, meeting) = (pool.clone(), Arc::clone(&meeting));
                std::thread::spawn(move || {
                    block_on(pool.run(move || {
                        meeting.wait();
                        Ok(())
                    }))
                })
            })
            .collect();
        for one in all {
            assert_eq!(one.join().unwrap(), Ok(()));
        }
    }
}
