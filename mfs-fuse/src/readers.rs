//! `Readers`: how many of the threads that read the kernel's requests do so at the moment.
//!
//! The kernel gives a request to the thread that has waited longest, whose stack and heap have left the processor's caches. A
//! program that works alone asks one thing after the other, and is served sooner by one thread (docs/OPTIMISATIONS.md). So the others
//! rest meanwhile. All read again as soon as another program asks, or nothing was read for a moment: the one may be waiting for a disk.
//!
//! Lock order: `Readers::rest` is a leaf.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use mfs::export::stand_among_descriptors;
use mfs::sync::{Condvar, Mutex, MutexGuard};

use crate::escort::Escort;

/// A program works alone when it has asked so often in a row: to wake the others costs what is saved of some tens of requests.
const ALONE: u64 = 32;

/// How often it is looked whether requests are still read. One that nobody reads waits twice as long at most.
const LOOK: Duration = Duration::from_millis(2);

/// The threads of one mount.
#[derive(Debug)]
pub(crate) struct Readers {
    threads: usize,
    look: Duration,
    /// The thread of a program that has asked last.
    asker: AtomicU32,
    /// How often in a row. Not exact while several ask; that it stands still is all that must be relied on.
    in_a_row: AtomicU64,
    rest: Mutex<Rest>,
    over: Condvar,
    escort: Arc<Escort>,
}

#[derive(Debug, Default)]
struct Rest {
    /// How many rest.
    threads: usize,
    /// How many rests have ended.
    ended: u64,
}

thread_local! {
    static HAS_SERVED: Cell<bool> = const { Cell::new(false) };
}

// === impl Readers ===

impl Readers {
    /// So many threads, which all read.
    pub(crate) fn new(threads: usize, escort: Arc<Escort>) -> Self {
        let (asker, in_a_row, rest, over) = Default::default();
        Self { threads, look: LOOK, asker, in_a_row, rest, over, escort }
    }

    /// Does the work for a request of the thread `asker`, and returns when this thread is to read the next.
    pub(crate) fn serve(&self, asker: u32, work: impl FnOnce()) {
        if !HAS_SERVED.replace(true) {
            stand_among_descriptors(); // it works on the own node's files, as those of a pool do
        }
        // What the kernel says by itself is nobody's, and may be the first part of a message (BATCH_FORGET).
        if asker == 0 {
            self.escort.serve(None, work);
        } else if self.count(asker) {
            self.escort.serve(Some(asker), work);
            self.rest();
        } else {
            work();
        }
    }

    /// Takes note of a request. Whether its program works alone.
    fn count(&self, asker: u32) -> bool {
        if self.asker.swap(asker, Relaxed) == asker {
            return self.in_a_row.fetch_add(1, Relaxed) >= ALONE;
        }
        if self.in_a_row.swap(0, Relaxed) >= ALONE {
            self.escort.rise();
            self.wake(self.rest.lock());
        }
        false
    }

    /// Sleeps until all are needed again, unless this is the last that reads.
    fn rest(&self) {
        // Without the lock: who keeps watch needs that, and a pinned thread may lose its processor.
        if self.escort.needs_reader() {
            return;
        }
        let mut rest = self.rest.lock();
        if rest.threads + 1 >= self.threads || self.in_a_row.load(Relaxed) < ALONE {
            return;
        }
        rest.threads += 1;
        if rest.threads + 1 == self.threads {
            self.escort.allow();
        }
        let (ended, keeps_watch) = (rest.ended, rest.threads == 1);
        while rest.ended == ended {
            let before = self.in_a_row.load(Relaxed);
            if !keeps_watch {
                self.over.wait(&mut rest);
            } else if self.over.wait_for(&mut rest, self.look).timed_out()
                && self.in_a_row.compare_exchange(before, 0, Relaxed, Relaxed).is_ok()
            {
                return self.wake(rest);
            }
        }
    }

    fn wake(&self, mut rest: MutexGuard<'_, Rest>) {
        let was_escorting = self.escort.forbid();
        *rest = Rest { threads: 0, ended: rest.ended + 1 };
        self.over.notify_all();
        drop(rest);
        if was_escorting {
            self.escort.end();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    /// Three readers of which a program has asked often enough.
    fn asked_by(asker: u32, look: Duration) -> Readers {
        let readers = Readers { look, ..Readers::new(3, Escort::new(false)) };
        assert!((0..=ALONE).all(|_| !readers.count(asker)));
        readers
    }

    #[test]
    fn all_but_one_rest_until_another_program_asks() {
        let readers = asked_by(7, Duration::from_secs(3_600));
        let resting = || readers.rest.lock().threads;
        thread::scope(|scope| {
            scope.spawn(|| readers.serve(7, || {}));
            scope.spawn(|| readers.serve(7, || {}));
            while resting() < 2 {
                thread::yield_now();
            }
            let last = scope.spawn(|| {
                [7, 0, 7, 8].map(|asker| {
                    let mut meanwhile = 0;
                    readers.serve(asker, || meanwhile = resting());
                    meanwhile
                })
            });
            assert_eq!(last.join().unwrap(), [2, 2, 2, 0]);
        });
    }

    #[test]
    fn the_others_read_again_when_the_one_reads_nothing() {
        let readers = asked_by(7, LOOK);
        thread::scope(|scope| {
            scope.spawn(|| readers.serve(7, || {}));
            scope.spawn(|| readers.serve(7, || {}));
        });
        assert_eq!(readers.rest.lock().ended, 1);
        assert!(!readers.count(7), "it must be alone for a while again");
    }

    #[test]
    fn programs_that_take_turns_keep_all_at_work() {
        let readers = Readers::new(3, Escort::new(false));
        assert!((0..1_000).all(|request| !readers.count(1 + request / 10 % 2)));
    }
}
