//! `Locked`: the directories that the kernel keeps locked until their home has changed a name there.
//!
//! A home makes the changes of one directory one after the other. So while it waits for this mount on behalf of another, the lock
//! is not freed, and it is no use to wait for that (`expiry`).
//!
//! Lock order: `Locked::directories` before what the argument of [`Locked::wait_for`] takes.

use std::collections::hash_map::Entry;
use std::sync::Arc;

use foldhash::HashMap;
use mfs::types::InodeNo;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// Most threads that are left waiting for such locks at once: a quarter of those that the runtime has for all that blocks.
const MOST_LEFT: usize = 128;

/// Those of one mount. Clones are the same.
#[derive(Debug, Clone)]
pub struct Locked {
    /// How many changes are under way, by the kernel's numbers.
    directories: watch::Sender<HashMap<InodeNo, usize>>,
    left: Arc<Semaphore>,
}

/// A directory is locked until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct LockedHold<'a>(&'a Locked, InodeNo);

// === impl Locked ===

impl Default for Locked {
    fn default() -> Self {
        Self { directories: watch::Sender::default(), left: Arc::new(Semaphore::new(MOST_LEFT)) }
    }
}

impl Locked {
    /// The home of a directory is about to be asked to change a name there.
    pub fn hold(&self, directory: InodeNo) -> LockedHold<'_> {
        self.directories.send_if_modified(|directories| {
            *directories.entry(directory).or_default() += 1;
            self.directories.receiver_count() > 0
        });
        LockedHold(self, directory)
    }

    /// Whether a directory is.
    pub fn has(&self, directory: InodeNo) -> bool {
        self.directories.borrow().contains_key(&directory)
    }

    /// The room for one more thread to be left waiting, if there is any.
    pub(super) fn room(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.left).try_acquire_owned().ok()
    }

    /// Waits until the directory that `wanted` names is locked, or it names none. Who has it name another calls [`Self::wants`].
    pub(super) async fn wait_for(&self, wanted: impl Fn() -> Option<InodeNo>) {
        let is_over = |all: &HashMap<_, _>| wanted().is_none_or(|wanted| all.contains_key(&wanted));
        drop(self.directories.subscribe().wait_for(is_over).await); // its sender is here
    }

    /// See [`Self::wait_for`].
    pub(super) fn wants(&self, directory: InodeNo) {
        self.directories.send_if_modified(|directories| directories.contains_key(&directory));
    }
}

// === impl LockedHold ===

impl Drop for LockedHold<'_> {
    fn drop(&mut self) {
        self.0.directories.send_if_modified(|directories| {
            if let Entry::Occupied(left) = directories.entry(self.1).and_modify(|count| *count -= 1)
                && *left.get() == 0
            {
                left.remove();
            }
            false
        });
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_directory_is_locked_from_its_first_change_to_the_end_of_its_last() {
        let (locked, directory) = (Locked::default(), InodeNo::FIRST);
        let wait = || Box::pin(locked.wait_for(|| Some(directory)));
        let (mut early, _other) = (wait(), locked.hold(directory.next()));
        assert_eq!(early.as_mut().now_or_never(), None);
        let first = locked.hold(directory);
        drop(locked.hold(directory));
        assert_eq!(early.now_or_never(), Some(()));
        drop(first);
        assert_eq!(wait().now_or_never(), None);
    }
}
