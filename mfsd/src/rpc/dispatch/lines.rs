//! `Lines`: what a client has kept back of a file is written in the order in which it comes.
//!
//! Several such writes of one open are under way together. Executed side by side they would wait for each other in the
//! kernel all the same, and a kill of this daemon could leave a hole before what was written later.
//!
//! Lock order: `Lines::waiting` is a leaf.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use mfs::sync::Mutex;
use mfs::types::op::{Operation, Write};
use mfs::types::{OpenId, SessionId};

use super::{Dispatch, Job};
use crate::rpc::tree::Tree;

type Key = (SessionId, OpenId);

/// For each open of which such a write has begun, those that have come since: as many as streams may have in flight.
pub(in crate::rpc) struct Lines<T: Tree> {
    waiting: Mutex<HashMap<Key, VecDeque<Job<T>>>>,
}

/// Held by the write that has begun; dropped, however that ends, the next begins.
pub(super) struct Head<T: Tree> {
    dispatch: Arc<Dispatch<T>>,
    key: Key,
}

// === impl Lines ===

impl<T: Tree> Default for Lines<T> {
    fn default() -> Self {
        Self { waiting: Mutex::default() }
    }
}

// === impl Job ===

impl<T: Tree> Job<T> {
    /// [`Self::announce`], after those that must come before it.
    pub(super) fn line_up(self) -> bool {
        let Operation::Write(Write { open, known: Some(_), pages: false, .. }) = self.operation
        else {
            return self.announce();
        };
        let (dispatch, key) = (Arc::clone(&self.dispatch), (self.session.id, open));
        match dispatch.lines.waiting.lock().entry(key) {
            Entry::Occupied(line) => {
                line.into_mut().push_back(self);
                return false;
            }
            Entry::Vacant(line) => drop(line.insert_entry(VecDeque::new())),
        }
        self.lead(Head { dispatch, key })
    }

    fn lead(mut self, head: Head<T>) -> bool {
        self.head = Some(head);
        self.announce()
    }
}

// === impl Head ===

impl<T: Tree> Drop for Head<T> {
    fn drop(&mut self) {
        let mut waiting = self.dispatch.lines.waiting.lock();
        let Some(next) = waiting.get_mut(&self.key).and_then(VecDeque::pop_front) else {
            waiting.remove(&self.key);
            return;
        };
        drop(waiting);
        let (dispatch, key) = (Arc::clone(&self.dispatch), self.key);
        // Not on this thread, which may hold any lock.
        self.dispatch.tree.spawn(Box::new(move || {
            let _ = next.lead(Self { dispatch, key }); // what it says is closed was seen to when it came
        }));
    }
}
