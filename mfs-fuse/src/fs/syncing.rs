//! fsync(2) of files and directories.
//!
//! Who wants a new name to last opens its directory, syncs it and closes it, as databases and mail servers do for each
//! transaction. That takes one message: the home need not know of the open.

use std::sync::Arc;

use mfs::types::{Errno, FileId, op};
use mfs::wire::features;

use super::MountedFs;
use super::backing::Backing;
use super::handle_map::{Fh, OpenFile, Opener};
use super::process::Asker;
use super::untold::Need;
use super::write_back::is_away;
use super::write_behind::unless_killed;

// === impl MountedFs ===

impl MountedFs {
    /// What was written reaches the disk.
    pub async fn fsync(
        self: &Arc<Self>,
        asker: Asker,
        fh: Fh,
        data_only: bool,
    ) -> Result<(), Errno> {
        let handle = self.handle(asker, fh).await?;
        // A synthetic directory has nothing to write.
        let Some(open) = handle.as_open() else { return Ok(()) };
        self.settle_later(asker, (open.node, open.home)).await?;
        if let Some(file) = self.unopened_directory(open) {
            sync(open, asker, op::SyncDir { file, data_only }).await?;
            return self.conflicts.tell(fh, (open.node, open.home));
        }
        // The home's kernel tells of an error once for each open. Writers that share one hear of it below.
        open.check()?;
        let number = open.tell_home(asker, Need::Own).await?;
        let is_soon = open.home_open().is_some_and(|home| home.used().is_soon_synced())
            && !self.backlog.has((open.node, open.home));
        if !(is_soon && self.write_kept_for(asker, (open.node, open.home), Some(data_only)).await?)
        {
            self.settle_backlog(asker, open).await?;
            if let Err(errno) = sync(open, asker, op::Sync { open: number, data_only }).await {
                if !is_away(errno) {
                    self.tell_others(fh, &handle, errno);
                    self.conflicts.settle((open.node, open.home));
                }
                return Err(errno);
            }
        }
        if let Some(home) = open.home_open() {
            home.used().has_synced();
        }
        self.conflicts.tell(fh, (open.node, open.home))
    }

    /// Data was changed otherwise than by write(2): syncs that if its open asks for it.
    pub(super) async fn sync_as_opened(
        self: &Arc<Self>,
        asker: Asker,
        fh: Fh,
        open: &OpenFile,
    ) -> Result<(), Errno> {
        let Some(data_only) = open.asks_for_sync else { return Ok(()) };
        self.fsync(asker, fh, data_only).await
    }

    /// The id of a directory that its home does not know to be open, and need not.
    fn unopened_directory(&self, open: &OpenFile) -> Option<FileId> {
        let Opener::Here(here) = &open.opener else { return None };
        let is_possible = matches!(open.backing, Backing::Local(_))
            || self.cache.node(open.node).has(features::SYNCS);
        (is_possible && here.is_directory() && !open.is_at_home()).then(|| here.file.clone())
    }
}

/// Waits for a disk, however long that takes, unless the asker is killed or its node silent.
async fn sync(
    open: &OpenFile,
    asker: Asker,
    call: impl op::Call<Output = ()>,
) -> Result<(), Errno> {
    let origin = open.origin(asker);
    let syncing = open.backing.call(&origin, call);
    match open.backing {
        Backing::Local(_) => unless_killed(asker, syncing).await?,
        Backing::Remote(_) => syncing.await,
    }
}
