//! `LockWaiters`: who waits for a lock on a file of this node, to be woken when one is given back through this mount.
//!
//! It only shortens waits. Who is not woken, as when a local process or another node had the lock, tries again soon anyway.
//!
//! Lock order: `LockWaiters::files` is a leaf.

use std::sync::Arc;

use foldhash::HashMap;
use mfs::sync::Mutex;
use mfs::types::InodeNo;
use tokio::sync::Notify;

/// So many who wait for one file try by themselves in each slice. Hundreds would take a processor for it.
const TRYING: usize = 50;

/// Most slices for which one of them sleeps, and so does not find a lock that others have given back.
const MOST_SLICES: u32 = 10;

/// The files that are waited for, by the kernel's numbers.
#[derive(Debug, Default)]
pub(super) struct LockWaiters {
    /// How many wait, and what wakes them.
    files: Mutex<HashMap<InodeNo, (usize, Arc<Notify>)>>,
}

/// One who waits. To be made before his first attempt: a release between that and his sleep is not missed then.
#[derive(Debug)]
pub(super) struct LockWaiter<'w> {
    waiters: &'w LockWaiters,
    ino: InodeNo,
    released: Arc<Notify>,
}

// === impl LockWaiters ===

impl LockWaiters {
    pub(super) fn add(&self, ino: InodeNo) -> LockWaiter<'_> {
        let mut files = self.files.lock();
        let (count, released) = files.entry(ino).or_default();
        *count += 1;
        LockWaiter { waiters: self, ino, released: Arc::clone(released) }
    }

    /// A lock of the file may have become free. Wakes one: all would try for what one gets.
    pub(super) fn wake(&self, ino: InodeNo) {
        let released = self.files.lock().get(&ino).map(|(_, released)| Arc::clone(released));
        if let Some(released) = released {
            released.notify_one();
        }
    }
}

// === impl LockWaiter ===

impl LockWaiter<'_> {
    /// For how many slices he sleeps unless he is woken.
    pub(super) fn slices(&self) -> u32 {
        let count = self.waiters.files.lock().get(&self.ino).map_or(1, |(count, _)| *count);
        u32::try_from(count.div_ceil(TRYING)).unwrap_or(u32::MAX).min(MOST_SLICES)
    }

    /// Until it is his turn to try.
    pub(super) async fn woken(&self) {
        self.released.notified().await;
    }
}

impl Drop for LockWaiter<'_> {
    fn drop(&mut self) {
        let mut files = self.waiters.files.lock();
        match files.get_mut(&self.ino) {
            Some((count @ 2.., _)) => *count -= 1,
            Some(_) | None => drop(files.remove(&self.ino)),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_release_wakes_one_who_waits_for_that_file_also_before_he_sleeps() {
        let (waiters, file) = (LockWaiters::default(), InodeNo::FIRST);
        let is_woken = |waiter: &LockWaiter<'_>| waiter.woken().now_or_never().is_some();
        let [other, first, second] = [file.next(), file, file].map(|ino| waiters.add(ino));
        waiters.wake(file);
        assert_eq!([&other, &first, &second].map(is_woken), [false, true, false]);
        drop(first);
        waiters.wake(file);
        assert!(is_woken(&second));
        drop((other, second));
        assert!(waiters.files.lock().is_empty());
    }

    #[test]
    fn the_more_wait_for_a_file_the_less_often_each_tries() {
        let waiters = LockWaiters::default();
        let among = |count| {
            let all: Vec<_> = (0..count).map(|_| waiters.add(InodeNo::FIRST)).collect();
            all[0].slices()
        };
        assert_eq!([5_000, 400, 50, 1].map(among), [10, 8, 1, 1]);
    }
}
