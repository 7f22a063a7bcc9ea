//! `ByThread`: what the threads that are busy at a time have done last, from which it is guessed what each does next.
//!
//! A new thread may inherit that with the number of one that has ended, so nothing but speed may rest on it.
//!
//! Lock order: `ByThread::known` is a leaf.

use std::collections::VecDeque;

use mfs::sync::Mutex;

/// Of how many threads.
const MOST: usize = 128;

/// Threads by their numbers, those that were noted last at the end.
#[derive(Debug)]
pub(super) struct ByThread<T> {
    known: Mutex<VecDeque<(u32, T)>>,
}

// === impl ByThread ===

impl<T> Default for ByThread<T> {
    fn default() -> Self {
        Self { known: Mutex::default() }
    }
}

impl<T> ByThread<T> {
    /// Uses what is known of a thread, if anything is. `work` takes no lock.
    pub(super) fn with<R>(&self, thread: u32, work: impl FnOnce(&mut T) -> R) -> Option<R> {
        let mut known = self.known.lock();
        known.iter_mut().rfind(|(other, _)| *other == thread).map(|(_, noted)| work(noted))
    }
}

impl<T: Default> ByThread<T> {
    /// Takes note of something, for which the thread that was noted longest ago may be forgotten. Not of the number 0, which the
    /// kernel gives to all that the mount cannot see. `work` takes no lock.
    pub(super) fn note(&self, thread: u32, work: impl FnOnce(&mut T)) {
        if thread == 0 {
            return;
        }
        let mut known = self.known.lock();
        let place = known.iter().rposition(|(other, _)| *other == thread);
        let before = place.and_then(|place| known.remove(place));
        let mut noted = before.map(|(_, noted)| noted).unwrap_or_default();
        work(&mut noted);
        if known.len() == MOST {
            known.pop_front();
        }
        known.push_back((thread, noted));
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
        assert_eq!(counts.known.lock().len(), MOST);
    }
}
