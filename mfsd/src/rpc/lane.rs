//! A peer's part of the threads that file operations run on.
//!
//! The threads are few, and operations may take long: a slow disk, another's kernel lease. A peer that
//! has many under way must not keep the others' from beginning; its own wait their turn here.
//!
//! Changes and syncs have lanes of their own, which lead into one for all peers that is narrower than the pool. They all stand still
//! while a file system is frozen or its disk is behind, and those who only look or read go on.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use mfs::sync::Mutex;

/// A piece of work.
pub(super) type Job = Box<dyn FnOnce() + Send>;

/// The threads that all lanes share.
pub(super) trait Threads: Send + Sync + 'static {
    /// Runs a job after those that wait already.
    fn spawn(&self, job: Job);

    /// The same as the last thing that a job does.
    fn requeue(&self, job: Job);
}

/// The jobs of one peer, at most so many of them on threads at a time.
#[derive(Clone)]
pub(super) struct Lane(Arc<Mutex<Inner>>);

struct Inner {
    free: usize,
    waiting: VecDeque<Job>,
}

/// Those of the threads that a lane leads to.
pub(super) struct Narrowed<T>(pub(super) Lane, pub(super) Arc<T>);

// === impl Narrowed ===

impl<T: Threads> Threads for Narrowed<T> {
    fn spawn(&self, job: Job) {
        self.0.submit(job, &self.1);
    }

    /// The calling job has a place in the lane, and is about to hand it on.
    fn requeue(&self, job: Job) {
        self.0.0.lock().waiting.push_back(job);
    }
}

// === impl Lane ===

impl Lane {
    /// A lane with room for so many jobs at a time.
    pub(super) fn new(width: usize) -> Self {
        Self(Arc::new(Mutex::new(Inner { free: width.max(1), waiting: VecDeque::new() })))
    }

    /// Runs `job` on one of `threads`, now or when one of those before it is done. Does not wait.
    pub(super) fn submit(&self, job: Job, threads: &Arc<impl Threads>) {
        let mut inner = self.0.lock();
        if inner.free == 0 {
            return inner.waiting.push_back(job);
        }
        inner.free -= 1;
        drop(inner);
        threads.spawn(self.turn(job, threads));
    }

    /// Runs a job, and hands its place to the next. That one queues behind those of other peers: a few lanes are wider than the
    /// pool, and would keep its threads for as long as they have work.
    fn turn(&self, job: Job, threads: &Arc<impl Threads>) -> Job {
        let (lane, threads) = (self.clone(), Arc::clone(threads));
        Box::new(move || {
            // A panic must not take the place in the lane with it.
            if catch_unwind(AssertUnwindSafe(job)).is_err() {
                tracing::error!("a request failed inside mfsd, which is a bug; it is not answered");
            }
            let mut inner = lane.0.lock();
            let Some(next) = inner.waiting.pop_front() else { return inner.free += 1 };
            drop(inner);
            threads.requeue(lane.turn(next, &threads));
        })
    }
}

impl std::fmt::Debug for Lane {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let inner = self.0.lock();
        f.debug_struct("Lane")
            .field("free", &inner.free)
            .field("waiting", &inner.waiting.len())
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use mfs::export::Pool;

    use super::*;

    impl Threads for Pool {
        fn spawn(&self, job: Job) {
            self.submit(job);
        }

        fn requeue(&self, job: Job) {
            Self::requeue(self, job);
        }
    }

    #[test]
    fn a_peer_waits_for_no_more_jobs_of_another_than_its_lane_is_wide() {
        let (pool, busy, other) = (Arc::new(Pool::new(1)), Lane::new(2), Lane::new(2));
        // Twice: all places are free again.
        for _ in 0..2 {
            let ((open, gate), (done, order)) = (mpsc::channel::<()>(), mpsc::channel());
            let (reached, at_gate) = mpsc::channel();
            pool.submit(move || _ = (reached.send(()), gate.recv()));
            at_gate.recv().unwrap();
            for name in "abcdeX".chars() {
                let (lane, done) = (if name == 'X' { &other } else { &busy }, done.clone());
                lane.submit(Box::new(move || done.send(name).unwrap()), &pool);
            }
            drop((open, done));
            assert_eq!(order.iter().collect::<String>(), "abXcde");
        }
    }

    #[test]
    fn lanes_that_lead_into_a_narrow_one_leave_threads_and_get_through() {
        let pool = Arc::new(Pool::new(2));
        let narrowed = Arc::new(Narrowed(Lane::new(1), Arc::clone(&pool)));
        let (done, ended) = mpsc::sync_channel(0);
        for lane in [Lane::new(2), Lane::new(2)] {
            for done in vec![done.clone(); 5] {
                lane.submit(Box::new(move || done.send(()).unwrap()), &narrowed);
            }
        }
        let (looked, look) = mpsc::channel();
        pool.submit(move || looked.send(()).unwrap());
        look.recv_timeout(std::time::Duration::from_secs(60)).unwrap();
        drop(done);
        assert_eq!(ended.iter().count(), 10);
    }
}
