//! `Unused`: pages of files that nobody has open, on their way out. To drop them waits for no READ, so one thread does it for
//! many files in turn; to wake a thread for each would cost more than the dropping.

use std::sync::Arc;

use tokio::sync::oneshot::{self, error::TryRecvError};

use super::{Key, Pages, apart};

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
            for &Unused { key, .. } in &unused {
                if pages.is_open(key) {
                    pages.work(key); // it may wait for a READ now, and the others must not
                } else {
                    while pages.take_step(key) {}
                }
            }
            then(unused);
        });
    }
}
