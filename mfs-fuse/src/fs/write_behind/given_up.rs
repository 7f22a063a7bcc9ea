//! `GivenUp`: changes of data whose programs were killed, or whose time was over, and that their homes may yet make.
//!
//! On one machine a process that has ended changes nothing any more. So what is written after it waits for these, and is not
//! kept back: that would be asked for by a truncation, and be cut off.
//!
//! Lock order: its lock is a leaf.

use std::sync::{Arc, Weak};

use futures_util::future::join_all;
use mfs::client::Late;
use mfs::sync::RwLock;
use mfs::types::Errno;

use super::{Key, MountedFs, WriteBehind, unless_killed};
use crate::fs::process::Asker;

/// Those of all files: as many as sessions have under way at most, and mostly none.
#[derive(Debug, Default)]
pub(super) struct GivenUp(RwLock<Vec<(Key, Late)>>);

// === impl GivenUp ===

impl GivenUp {
    /// Those of one file.
    pub(super) fn of(&self, key: Key) -> Vec<Late> {
        self.0
            .read()
            .iter()
            .filter(|(file, _)| *file == key)
            .map(|(_, late)| late.clone())
            .collect()
    }
}

// === impl WriteBehind ===

impl WriteBehind {
    /// Nobody waits for a change of a file any more.
    pub(in crate::fs) fn gave_up(self: &Arc<Self>, key: Key, late: Late) {
        self.given_up.0.write().push((key, late.clone()));
        let behind = Arc::clone(self);
        tokio::spawn(async move {
            let is_answered = late.is_answered().await;
            behind.end_given_up(key, &late).await;
            // After a cut it may be made later still.
            if !is_answered && late.is_done().await {
                behind.end_given_up(key, &late).await;
            }
        });
    }

    async fn end_given_up(&self, key: Key, late: &Late) {
        self.changes(key);
        self.given_up.0.write().retain(|(_, other)| other != late);
        // The kernel has heard of an error, and keeps the pages of before.
        if let Some(fs) = self.fs.get().and_then(Weak::upgrade) {
            fs.cache.pages.empty(key).await;
        }
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// To be called before the data of a file is changed. Does not wait if the kernel keeps pages of it: who asks may have one locked, which the
    /// home waits for.
    ///
    /// # Errors
    /// ETIMEDOUT as for any request; EINTR if who waits is killed.
    pub(in crate::fs) async fn follow_given_up(&self, asker: Asker, key: Key) -> Result<(), Errno> {
        let before = self.cache.behind.given_up.of(key);
        if before.is_empty() || self.cache.pages.is_known(key) {
            return Ok(());
        }
        let too_long = async {
            tokio::time::sleep(self.terms().timeo).await;
            // A job waits for its home as with `hard`.
            let is_job = tokio::task::spawn_blocking(move || asker.home().is_some());
            !is_job.await.unwrap_or(false)
        };
        let over = async {
            tokio::select! {
                _ = join_all(before.iter().map(Late::is_answered)) => Ok(()),
                true = too_long, if !self.terms().hard => Err(Errno::TimedOut),
            }
        };
        unless_killed(asker, over).await?
    }
}
