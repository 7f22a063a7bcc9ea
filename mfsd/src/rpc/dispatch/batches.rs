//! `Batches`: changes of one directory that a client has kept back are made by one thread, and answered together.
//!
//! They come several at a time, and no program waits for a single one. They are admitted one after the other anyway
//! (`lease::grantor`); by itself each would take the waking of a thread and a write to the socket.
//!
//! Only what is admitted joins a batch, so nothing in it waits for a recall. Nor does a batch wait for more to come.
//!
//! Lock order: `Batches::open` is a leaf.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};

use mfs::eager;
use mfs::sync::Mutex;
use mfs::telemetry::metrics::SERVER_CHANGES_BATCHED;
use mfs::types::op::{Create, Operation, Unlink};
use mfs::types::{FileId, SessionId};
use mfs::wire::features;

use super::Job;
use crate::rpc::tree::Tree;

/// Most changes of one batch: so many answers are held up by one that takes long.
const MOST: usize = 8;

/// Who changes which directory.
type Key = (SessionId, FileId);

/// The batches that may still be joined.
pub(in crate::rpc) struct Batches<J> {
    open: Arc<Mutex<HashMap<Key, Entrance<J>>>>,
}

struct Entrance<J> {
    jobs: Sender<Box<J>>,
    /// How many more may join.
    room: usize,
}

/// One of them: gives its jobs in the order in which they came, and is over when it finds none.
#[must_use = "its jobs are done by who has begun it"]
pub(super) struct Batch<J> {
    batches: Batches<J>,
    key: Key,
    first: Option<J>,
    others: Receiver<Box<J>>,
}

// === impl Batches ===

impl<J> Default for Batches<J> {
    fn default() -> Self {
        Self { open: Arc::default() }
    }
}

impl<J> Batches<J> {
    /// Adds a job to its batch, or begins one with it.
    pub(super) fn join(&self, key: Key, mut job: J) -> Option<Batch<J>> {
        let mut open = self.open.lock();
        if let Some(entrance) = open.get_mut(&key).filter(|entrance| entrance.room > 0) {
            let Err(refused) = entrance.jobs.send(Box::new(job)) else {
                entrance.room -= 1;
                SERVER_CHANGES_BATCHED.add_one();
                return None;
            };
            job = *refused.0; // there was no thread for that batch
        }
        let (jobs, others) = mpsc::channel();
        open.insert(key.clone(), Entrance { jobs, room: MOST - 1 });
        Some(Batch {
            batches: Self { open: Arc::clone(&self.open) },
            key,
            first: Some(job),
            others,
        })
    }
}

// === impl Batch ===

impl<J> Iterator for Batch<J> {
    type Item = J;

    fn next(&mut self) -> Option<J> {
        self.first.take().or_else(|| {
            let mut open = self.batches.open.lock();
            let next = self.others.try_recv();
            // If it is disconnected, the entrance is that of a later batch.
            if matches!(next, Err(TryRecvError::Empty)) {
                open.remove(&self.key);
            }
            next.ok().map(|job| *job)
        })
    }
}

impl<J> Batch<J> {
    /// Executes all its jobs, and then does what is left of each: answering it.
    pub(super) fn work<F: FnOnce()>(self, execute: impl Fn(J) -> Option<F>) {
        // A panic concerns its request alone; the hook has told of it.
        let execute = |job| catch_unwind(AssertUnwindSafe(|| execute(job))).ok()?;
        let answers: Vec<_> = self.filter_map(execute).collect();
        eager::at_once(|| answers.into_iter().for_each(|answer| answer()));
    }
}

// === impl Job ===

impl<T: Tree> Job<T> {
    /// Which batches it may join. Neither operation opens a file of others, which could wait for their leases.
    pub(super) fn batch_key(&self) -> Option<Key> {
        let (Operation::Unlink(Unlink { parent, .. })
        | Operation::Create(Create { parent, contents: Some(_), .. })) = &self.operation
        else {
            return None;
        };
        self.session.has(features::DEFERS).then(|| (self.session.id, parent.clone()))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use bytes::Bytes;

    use super::*;

    fn key(directory: &'static [u8]) -> Key {
        (SessionId::new(1).unwrap(), FileId::from_bytes(Bytes::from_static(directory)).unwrap())
    }

    #[test]
    fn a_batch_is_of_one_directory_and_ends_when_it_is_full_or_empty() {
        let batches = Batches::default();
        let mut begun: Vec<_> = (0..=MOST).filter_map(|job| batches.join(key(b"d"), job)).collect();
        assert!(batches.join(key(b"other"), 50).unwrap().eq([50]));
        assert!(begun.remove(0).eq(0..MOST));
        assert!(batches.join(key(b"d"), 60).is_none(), "the second one is open still");
        assert!(begun.remove(0).eq([MOST, 60]));
        assert!(batches.open.lock().is_empty());
    }

    #[test]
    fn nothing_joins_a_batch_that_nobody_works_on() {
        let batches = Batches::default();
        drop(batches.join(key(b"d"), 1));
        assert!(batches.join(key(b"d"), 2).unwrap().eq([2]));
    }

    #[test]
    fn all_are_executed_before_any_is_answered_whichever_panics() {
        let (batches, steps) = (Batches::default(), &RefCell::new(Vec::new()));
        let mut begun: Vec<_> = (1..=3).filter_map(|job| batches.join(key(b"d"), job)).collect();
        begun.remove(0).work(|job| {
            assert_ne!(job, 2, "on purpose");
            steps.borrow_mut().push(job);
            Some(move || steps.borrow_mut().push(10 * job))
        });
        assert_eq!(steps.take(), [1, 3, 10, 30]);
    }
}
