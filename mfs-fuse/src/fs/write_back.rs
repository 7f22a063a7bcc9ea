//! Writing back what programs have stored through mappings.
//!
//! What was stored under a lease goes out with the latest version of the file that is known, and its home decides
//! whether others have changed the file since: then the bytes are in a conflict copy there, and each open for
//! writing that the file has here is told EIO by fsync(2) or close(2) (`conflicts`).
//!
//! While the home is out of reach it is kept here (`backlog`), and fsync(2) and close(2) say so.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mfs::clock::since_boot;
use mfs::telemetry::metrics::MOUNT_WRITES_APART;
use mfs::types::op;
use mfs::types::{DataVersion, Errno, NodeId};

use super::MountedFs;
use super::backlog::{Full, Key, Piece};
use super::handle_map::{Handle, OpenFile};
use super::pages::Stored;
use super::process::Asker;
use super::write_behind::unless_killed;

/// How long it is waited before a node that is out of reach is asked again.
pub(super) const RETRY: Duration = Duration::from_millis(500);

// === impl MountedFs ===

impl MountedFs {
    /// Writes back of a piece of a file what programs have stored here.
    pub(super) async fn write_back(
        self: &Arc<Self>,
        asker: Asker,
        handle: &Arc<Handle>,
        offset: u64,
        data: &Bytes,
    ) -> Result<u32, Errno> {
        let open = handle.as_open().ok_or(Errno::IsDir)?;
        let key = (open.node, open.home);
        self.write_kept_for(asker, key, None).await?;
        for Stored { piece, known } in self.cache.pages.stored(key, offset, data) {
            let (offset, data) = (offset + piece.start as u64, data.slice(piece));
            let later = known.map(|known| Piece {
                handle: handle.clone(),
                offset,
                data: data.clone(),
                known,
            });
            let error = match &later {
                // After what waits, or that would undo it.
                Some(_) if self.backlog.has(key) => Errno::HostDown,
                _ => match self.write_stored(asker, open, offset, data, known).await {
                    Ok(()) => continue,
                    Err(errno) => errno,
                },
            };
            match later.filter(|_| is_away(error)).map(|piece| self.backlog.push(key, piece)) {
                Some(Ok(true)) => {
                    let fs = Arc::clone(self);
                    tokio::spawn(async move { fs.write_backlog(key).await });
                }
                Some(Ok(false)) => {}
                Some(Err(Full)) | None => {
                    note_loss(open, offset, error);
                    return Err(error);
                }
            }
        }
        // The kernel is told of no error: what it has written is kept, and whom it would tell is not known.
        u32::try_from(data.len()).map_err(|_| Errno::Inval)
    }

    /// Waits until what of the file could not be written is.
    ///
    /// # Errors
    /// Its home is still out of reach.
    pub(super) async fn settle_backlog(
        self: &Arc<Self>,
        asker: Asker,
        open: &OpenFile,
    ) -> Result<(), Errno> {
        let key = (open.node, open.home);
        self.write_kept_for(asker, key, None).await?;
        if !self.backlog.has(key) {
            return Ok(());
        }
        // Nobody's locks: it asks for nothing but an answer.
        let flush = op::Flush { open: open.bring_home(asker).await?, owner: None };
        if let Err(errno) = open.backing.call(&open.origin(asker), flush).await {
            if !is_away(errno) {
                // It is said once, and whom it concerns may not be who asks here.
                self.conflicts.owe(key, self.handles.writers_of(open.node, open.home), errno);
            }
            return Err(errno);
        }
        unless_killed(asker, self.settle_file(key)).await?
    }

    /// The same for a file that is not open here, perhaps: what could not be written must not come after what is done now.
    pub(super) async fn settle_closed(
        self: &Arc<Self>,
        asker: Asker,
        key: Key,
    ) -> Result<(), Errno> {
        self.write_kept_for(asker, key, None).await?;
        match self.backlog.has(key) {
            true => unless_killed(asker, self.settle_file(key)).await?,
            false => Ok(()),
        }
    }

    pub(super) async fn settle_file(&self, key: Key) -> Result<(), Errno> {
        let settled = self.backlog.settle(key);
        if self.terms().hard {
            settled.await;
            return Ok(());
        }
        tokio::time::timeout(self.terms().timeo, settled).await.map_err(|_| Errno::TimedOut)
    }

    /// Writes what of a file could not be written, as often as it takes.
    async fn write_backlog(&self, key: Key) {
        let node = key.0;
        tracing::info!(node = %node.short(), "stored bytes are kept here until the node is back");
        let mut logged = None;
        while let Some(Piece { handle, offset, data, known }) = self.backlog.first(key) {
            let Some(open) = handle.as_open() else { return };
            let nobody = Asker::on_behalf_of(open.caller());
            match self.write_stored(nobody, open, offset, data, Some(known)).await {
                Err(errno) if is_away(errno) && self.is_member(node) => {
                    tokio::time::sleep(RETRY).await;
                    continue;
                }
                Err(errno) => {
                    if logged.replace(errno) != Some(errno) {
                        note_loss(open, offset, errno);
                    }
                    self.conflicts.owe(key, self.handles.writers_of(open.node, open.home), errno);
                }
                Ok(()) => {}
            }
            if !self.backlog.done(key) {
                return;
            }
        }
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.nodes.view().is_none_or(|view| view.by_id(node).is_some())
    }

    async fn write_stored(
        &self,
        asker: Asker,
        open: &OpenFile,
        offset: u64,
        data: Bytes,
        known: Option<DataVersion>,
    ) -> Result<(), Errno> {
        let number = open.bring_home(asker).await?;
        let write = op::Write { pages: true, known, ..op::Write::new(number, offset, data) };
        let written = self.change_data(open, asker, write).await?;
        self.carried(open, asker, usize::try_from(written.size).unwrap_or(0));
        self.cache.pages.wrote((open.node, open.home), known, written.version);
        if let Some(copy) = written.apart {
            self.note_conflict(open, &copy);
        }
        Ok(())
    }

    fn note_conflict(&self, open: &OpenFile, copy: &Bytes) {
        MOUNT_WRITES_APART.add_one();
        let opens = self.handles.writers_of(open.node, open.home);
        if open.note_copy(copy) {
            tracing::warn!(
                node = %open.node.short(),
                "{} there holds what was written here: others had changed the file while this \
                 mount was away; who has it open is told EIO",
                String::from_utf8_lossy(copy)
            );
        }
        self.conflicts.owe((open.node, open.home), opens, Errno::Io);
    }

    /// What was set of a file, without waiting for its home, could not be.
    pub(super) fn has_not_set(&self, open: &OpenFile, errno: Errno) {
        tracing::warn!(
            node = %open.node.short(),
            file = %open.home.get(),
            "the times that were given to a file are not set: {errno}; who has it open is told"
        );
        let opens = self.handles.writers_of(open.node, open.home);
        self.conflicts.owe((open.node, open.home), opens, errno);
    }

    /// What had been kept back was sent home: what did not get there waits here, or is told to who has the file open.
    pub(super) fn has_sent(
        self: &Arc<Self>,
        handle: &Arc<Handle>,
        result: Result<op::Written, Errno>,
        pieces: Vec<op::Piece>,
        known: DataVersion,
    ) {
        let Some(open) = handle.as_open() else { return };
        let key = (open.node, open.home);
        let errno = match result {
            Ok(written) => {
                return written.apart.into_iter().for_each(|copy| self.note_conflict(open, &copy));
            }
            Err(errno) => errno,
        };
        for op::Piece { offset, data } in pieces {
            let piece = Piece { handle: Arc::clone(handle), offset, data, known };
            match is_away(errno).then(|| self.backlog.push(key, piece)) {
                Some(Ok(true)) => {
                    let fs = Arc::clone(self);
                    tokio::spawn(async move { fs.write_backlog(key).await });
                }
                Some(Ok(false)) => {}
                Some(Err(Full)) | None => {
                    note_loss(open, offset, errno);
                    self.cache.node(open.node).has_refused(since_boot());
                    let opens = self.handles.writers_of(open.node, open.home);
                    return self.conflicts.owe(key, opens, errno);
                }
            }
        }
    }
}

/// Whether the home may yet do it: it is out of reach, or who waited for it is being killed.
pub(super) fn is_away(errno: Errno) -> bool {
    matches!(errno, Errno::HostDown | Errno::TimedOut | Errno::Intr)
}

fn note_loss(open: &OpenFile, offset: u64, errno: Errno) {
    tracing::error!(
        node = %open.node.short(),
        file = %open.home.get(),
        "what was written here is lost, or a part of it, from byte {offset} on: {errno}"
    );
}
