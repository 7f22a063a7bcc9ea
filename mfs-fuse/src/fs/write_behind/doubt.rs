//! `Doubt`: whether locks that their home did not know (`locks`) have excluded anybody while the lease was lost.
//!
//! Meanwhile another may have had them, and changed the file: who has read it under his lock would write over that. So when they are taken at
//! home it is asked whether the data is as this mount has left it, as for what was kept back. If not, they are lost.
//!
//! A message may be under way when the lease is lost. So a write says that it counts on such locks (`locked`), and is refused then. So does a cut
//! (`cutting`). Other changes of data are rare, and wait until the locks are told.
//!
//! Invariant: while they are doubted no lease is taken, and nothing of the data is changed through their open.

use std::sync::Arc;

use bytes::Bytes;
use mfs::clock::since_boot;
use mfs::types::{DataVersion, Errno, op};

use super::{File, Key, MountedFs, PATIENCE, WriteBehind, unless_killed};
use crate::fs::cache::NodeCache;
use crate::fs::handle_map::OpenFile;
use crate::fs::process::Asker;

/// Of the locks of one file.
#[derive(Debug, Default)]
pub(super) struct Doubt {
    /// They are on their way home.
    pub(super) is_telling: bool,
    /// The latest version that was known when the lease was lost.
    pub(super) since: Option<DataVersion>,
}

// === impl File ===

impl File {
    /// Its lease is lost.
    pub(super) fn doubt_locks(&mut self) {
        if self.locks.is_some() || self.doubt.is_telling {
            self.doubt.since.get_or_insert(self.known);
            (self.leased, self.seen) = (false, None);
        }
    }
}

// === impl WriteBehind ===

impl WriteBehind {
    /// Since which version the locks of a file are doubted. That a lease has run out is otherwise noticed with the next answer.
    pub(super) fn doubted(&self, key: Key, cache: &NodeCache) -> Option<DataVersion> {
        let mut files = self.files.lock();
        let file = files.get_mut(&key)?;
        if !cache.is_valid(since_boot()) {
            file.doubt_locks();
        }
        file.doubt.since
    }

    /// Whether this result of a write that said `locked` means that the lease is lost. The locks are doubted then.
    pub(in crate::fs) fn is_refused(
        &self,
        key: Key,
        locked: Option<DataVersion>,
        result: &Result<op::Written, Errno>,
    ) -> bool {
        let is_refused = locked.is_some() && matches!(result, Err(Errno::NoLck));
        if is_refused && let Some(file) = self.files.lock().get_mut(&key) {
            file.doubt_locks();
        }
        is_refused
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// To be called before a home is asked to change data through an open otherwise than by a write, which it does however late that comes.
    ///
    /// # Errors
    /// EIO if its locks are lost; those of [`Self::bring_locks_home`].
    pub(in crate::fs) async fn confirm_locks(
        self: &Arc<Self>,
        asker: Asker,
        open: &OpenFile,
    ) -> Result<(), Errno> {
        let key = (open.node, open.home);
        if open.writes_behind && self.cache.behind.locked(key).is_some() {
            unless_killed(asker, self.tell_locks(key)).await??;
        }
        open.check()
    }

    /// What a write through an open is to say as `locked`. Doubted locks are told first.
    ///
    /// # Errors
    /// Those of [`Self::confirm_locks`].
    pub(in crate::fs) async fn locks_to_write(
        self: &Arc<Self>,
        asker: Asker,
        open: &OpenFile,
    ) -> Result<Option<DataVersion>, Errno> {
        let (behind, key) = (&self.cache.behind, (open.node, open.home));
        if !open.writes_behind {
            return Ok(None);
        }
        if behind.doubted(key, &self.cache.node(open.node)).is_some() {
            unless_killed(asker, self.tell_locks(key)).await??;
        }
        Ok(behind.locked(key))
    }

    /// To be called before the backlog of a file is written. Who has its turn may be waiting for that, and tells them himself.
    ///
    /// # Errors
    /// The home knows nothing yet.
    pub(in crate::fs) async fn tell_locks_soon(self: &Arc<Self>, key: Key) -> Result<(), Errno> {
        if self.cache.behind.locked(key).is_none() {
            return Ok(());
        }
        tokio::time::timeout(PATIENCE, self.tell_locks(key)).await.unwrap_or(Err(Errno::TimedOut))
    }

    /// Makes sure that locks which were just taken at home have been worth something all the time.
    ///
    /// # Errors
    /// ENOLCK if others have changed the file; those of writing.
    pub(super) async fn dispel_doubt(&self, open: &OpenFile) -> Result<(), Errno> {
        let known = self.cache.behind.doubted((open.node, open.home), &self.cache.node(open.node));
        if known.is_none() {
            return Ok(());
        }
        let nobody = Asker::on_behalf_of(open.caller());
        let nothing =
            op::Write { known, ..op::Write::new(open.bring_home(nobody).await?, 0, Bytes::new()) };
        let written = open.backing.call(&open.origin(nobody), nothing).await?;
        written.version.map(drop).ok_or(Errno::NoLck)
    }
}
