//! `Unused`: pages of files that nobody has open, on their way out. To drop them waits for no READ, so one thread does it for
//! many files in turn; to wake a thread for each would cost more than the dropping.
//!
//! Those of a file that is removed need no thread at all, as a rule: the kernel forgets it.

use std::sync::Arc;

use mfs::types::InodeNo;
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::{FilePages, Key, Pages, apart};

/// The pages of one file, which no open is let use any more.
#[derive(Debug)]
#[must_use = "nobody else works on the file until this was given to `Pages::drop_unused`"]
pub struct Unused {
    /// Their file.
    pub key: Key,
    /// Ends when they are gone.
    pub gone: oneshot::Receiver<()>,
}

// === impl Unused ===

impl Unused {
    /// Whether they are gone; `gone` is not to be waited for then.
    pub fn is_gone(&mut self) -> bool {
        self.gone.try_recv() != Err(TryRecvError::Empty)
    }
}

// === impl Pages ===

impl Pages {
    /// Begins [`Self::forgo`] of a file whose pages nobody uses and no other lease protects. `None`: it is no such file.
    pub fn forgo_unused(&self, key: Key) -> Option<Unused> {
        let gone = self.files.lock().get_mut(&key)?.forgo_unused()?;
        Some(Unused { key, gone })
    }

    /// Drops them, and hands them to `then` on a thread that may block. Those that were opened meanwhile may not be gone yet.
    pub fn drop_unused(
        self: &Arc<Self>,
        unused: Vec<Unused>,
        then: impl FnOnce(Vec<Unused>) + Send + 'static,
    ) {
        let pages = Arc::clone(self);
        apart(move || {
            unused.iter().for_each(|unused| pages.drop_in_turn(unused.key));
            then(unused);
        });
    }

    /// [`Self::forgo`] of a file that the kernel is about to forget. Else its pages go when it is opened, or with
    /// [`Self::drop_abandoned`]. `is_open` tells of the kernel's numbers: any open may map pages that another has read.
    pub fn abandon(self: &Arc<Self>, key: Key, is_open: impl Fn(InodeNo) -> bool) {
        let Some(numbers) = self.files.lock().get(&key).map(FilePages::numbers) else { return };
        if !numbers.into_iter().any(is_open)
            && self.files.lock().get_mut(&key).is_some_and(FilePages::abandon)
        {
            self.abandoned.lock().push(key);
        } else {
            drop(self.forgo(key));
        }
    }

    /// Drops what the kernel has not forgotten of those, as of a file with another name; to be called at intervals.
    pub fn drop_abandoned(self: &Arc<Self>) {
        let mut left = std::mem::take(&mut *self.abandoned.lock());
        left.retain(|key| self.files.lock().get_mut(key).is_some_and(FilePages::take_up));
        if !left.is_empty() {
            let pages = Arc::clone(self);
            apart(move || left.into_iter().for_each(|key| pages.drop_in_turn(key)));
        }
    }

    /// A program reads or writes a file past its pages. Whether their lease is to be given back now.
    pub fn pass(&self, key: Key) -> bool {
        self.files.lock().get_mut(&key).is_some_and(FilePages::pass)
    }

    fn drop_in_turn(self: &Arc<Self>, key: Key) {
        if self.is_open(key) {
            self.work(key); // it may wait for a READ now, and the others must not
        } else {
            while self.take_step(key) {}
        }
    }
}
