//! `ByThread`: something of each of the threads that are busy at a time, such as what it has done last.
//!
//! A new thread may inherit that with the number of one that has ended, so nothing but speed may rest on it unchecked (`threads`).
//!
//! Lock order: `ByThread::known` is a leaf.

use std::collections::VecDeque;

use mfs::sync::Mutex;

/// Of how many threads, as a rule.
const BUSY: usize = 128;

/// Up to `MOST` threads by their numbers, those that were renewed last at the end.
#[derive(Debug)]
pub(super) struct ByThread<T, const MOST: usize = BUSY> {
    known: Mutex<VecDeque<(u32, T)>>,
}

// === impl ByThread ===

impl<T> Default for ByThread<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T, const MOST: usize> ByThread<T, MOST> {
    /// None is known yet.
    pub(super) const fn new() -> Self {
        Self { known: Mutex::new(VecDeque::new()) }
    }

    /// Uses what is known of a thread, if anything is. `work` takes no lock.
    pub(super) fn with<R>(&self, thread: u32, work: impl FnOnce(&mut T) -> R) -> Option<R> {
        let mut known = self.known.lock();
        known.iter_mut().rfind(|(other, _)| *other == thread).map(|(_, noted)| work(noted))
    }

    /// The same of all threads; those of which it says `false` are forgotten.
    pub(super) fn retain(&self, mut work: impl FnMut(&mut T) -> bool) {
        self.known.lock().retain_mut(|(_, noted)| work(noted));
    }

    /// Lets `work`, which takes no lock, change whether and what is known of a thread. For a new one the thread may be forgotten that
    /// was renewed longest ago.
    pub(super) fn renew<R>(&self, thread: u32, work: impl FnOnce(&mut Option<T>) -> R) -> R {
        let mut known = self.known.lock();
        let place = known.iter().rposition(|(other, _)| *other == thread);
        let mut noted = place.and_then(|place| known.remove(place)).map(|(_, noted)| noted);
        let result = work(&mut noted);
        let leaving = (noted.is_some() && known.len() == MOST).then(|| known.pop_front());
        known.extend(noted.map(|noted| (thread, noted)));
        drop(known);
        drop(leaving); // without the lock
        result
    }
}

impl<T: Default> ByThread<T> {
    /// Takes note of something, as [`Self::renew`] does. Not of the number 0, which the kernel gives to all that the mount cannot see.
    pub(super) fn note(&self, thread: u32, work: impl FnOnce(&mut T)) {
        if thread != 0 {
            self.renew(thread, |noted| work(noted.get_or_insert_default()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_thread_outlasts_those_that_come_and_go() {
        let counts = ByThread::<u32>::default();
        for passing in 2..1_000 {
            counts.note(1, |count| *count += 1);
            counts.note(passing, |count| *count += 1);
        }
        counts.note(0, |count| *count += 1);
        let of = |thread| counts.with(thread, |count| *count);
        assert_eq!([0, 1, 2, 999].map(of), [None, Some(998), None, Some(1)]);
        assert_eq!((0..1_000).filter_map(of).count(), BUSY);
    }
}
