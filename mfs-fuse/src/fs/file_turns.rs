//! `FileTurns`: one at a time for each file.
//!
//! Lock order: `FileTurns::files` is a leaf.

use std::sync::Arc;

use foldhash::HashMap;
use mfs::sync::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::pages::Key;

/// The files of which somebody has the turn.
#[derive(Debug, Default)]
pub(super) struct FileTurns {
    files: Mutex<HashMap<Key, Arc<tokio::sync::Mutex<()>>>>,
}

/// The turn of one of them.
#[derive(Debug)]
#[must_use = "the next one waits until this is dropped"]
pub(super) struct Turn<'t> {
    turns: &'t FileTurns,
    key: Key,
    _held: OwnedMutexGuard<()>,
}

// === impl FileTurns ===

impl FileTurns {
    /// Whether somebody has that of the file.
    pub(super) fn is_taken(&self, key: Key) -> bool {
        self.files.lock().contains_key(&key)
    }

    /// Waits until nobody else has that of the file.
    pub(super) async fn turn(&self, key: Key) -> Turn<'_> {
        let turn = Arc::clone(self.files.lock().entry(key).or_default());
        Turn { turns: self, key, _held: turn.lock_owned().await }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut files = self.turns.files.lock();
        // One is here, one in the table; who waits has another.
        if files.get(&self.key).is_some_and(|turn| Arc::strong_count(turn) == 2) {
            files.remove(&self.key);
        }
    }
}
