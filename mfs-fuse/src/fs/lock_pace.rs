//! `LockPace`: which processes lock a file again and again, be it through a new open each time (`held_over`).
//!
//! Lock order: its lock is a leaf.

use std::time::Duration;

use foldhash::HashMap;
use mfs::sync::Mutex;
use mfs::types::LockOwner;

use super::pages::Key;

/// What counts as a pause between two calls, and for how long after the last a lock is held over.
pub(super) const IDLE: Duration = Duration::from_millis(100);

/// After how many calls without one: two queries of sqlite.
const BUSY: u32 = 8;

/// Of how many owners and files that is known at most; then all begin anew.
const MOST: usize = 4_096;

/// How many calls have followed each other, and when the last was answered.
#[derive(Debug, Default)]
pub(super) struct LockPace(Mutex<HashMap<(Key, LockOwner), (u32, Duration)>>);

// === impl LockPace ===

impl LockPace {
    /// A call begins. Whether many came right before it.
    pub(super) fn begin(&self, now: Duration, key: Key, owner: LockOwner) -> bool {
        let mut all = self.0.lock();
        if all.len() >= MOST {
            all.clear();
        }
        let (calls, last) = all.entry((key, owner)).or_default();
        *calls = if now.saturating_sub(*last) < IDLE { calls.saturating_add(1) } else { 1 };
        *calls > BUSY
    }

    /// One was answered at this time.
    pub(super) fn end(&self, time: Duration, key: Key, owner: LockOwner) {
        if let Some((_, last)) = self.0.lock().get_mut(&(key, owner)) {
            *last = time.max(*last);
        }
    }
}

#[cfg(test)]
mod tests {
    use mfs::types::{InodeNo, NodeId};

    use super::*;

    fn key() -> Key {
        (NodeId::from_digest([1; 32]), InodeNo::FIRST)
    }

    #[test]
    fn a_pause_begins_the_count_anew_and_a_slow_answer_does_not() {
        let (pace, owner) = (LockPace::default(), LockOwner(1));
        let call = |step| {
            let is_busy = pace.begin(IDLE * 2 * step, key(), owner);
            pace.end(IDLE * 2 * (step + 1), key(), owner);
            is_busy
        };
        assert!((1..=BUSY).all(|step| !call(step)));
        assert!(call(BUSY + 1));
        assert!(!call(BUSY + 3));
    }

    #[test]
    fn processes_that_come_and_go_take_bounded_room() {
        let pace = LockPace::default();
        assert!((0..3 * MOST as u64).all(|owner| !pace.begin(IDLE, key(), LockOwner(owner))));
        assert!(pace.0.lock().len() <= MOST);
    }
}
