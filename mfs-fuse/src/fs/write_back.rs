//! Writing back what programs have stored through mappings.
//!
//! What was stored under a lease goes out with the latest version of the file that is known, and its home decides
//! whether others have changed the file since: then the bytes are in a conflict copy there, and each open for
//! writing that the file has here is told EIO by fsync(2) or close(2) (`conflicts`).
//!
//! While the home is out of reach it is kept here (`backlog`, `early`), and fsync(2) and close(2) say so.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, maybe_done, select};
use mfs::clock::since_boot;
use mfs::telemetry::metrics::MOUNT_WRITES_APART;
use mfs::types::op;
use mfs::types::{DataVersion, Errno, NodeId};
use mfs::wire::features;

use super::MountedFs;
use super::backlog::{Full, Key, Piece};
use super::early::wait_for;
use super::gathering::MOST_GATHERED;
use super::handle_map::{Fh, Handle, OpenFile};
use super::home_open::HomeOpen;
use super::pages::{PAGE, Stored};
use super::process::Asker;
use super::write_behind::unless_killed;

/// How long it is waited before a node that is out of reach is asked again.
pub(super) const RETRY: Duration = Duration::from_millis(500);

/// Why a write-back is answered before it is done.
#[derive(Debug, PartialEq, Eq)]
enum Late {
    /// Its home does not answer.
    Overdue,
    /// Another of its file is overdue.
    Following,
}

// === impl MountedFs ===

impl MountedFs {
    /// Writes back of a piece of a file what programs have stored here.
    pub(super) async fn write_back(
        self: &Arc<Self>,
        asker: Asker,
        (fh, handle): (Fh, &Arc<Handle>),
        offset: u64,
        data: &Bytes,
    ) -> Result<u32, Errno> {
        let open = handle.as_open().ok_or(Errno::IsDir)?;
        let key = (open.node, open.home);
        if self.terms().hard {
            Box::pin(self.write_back_hard(asker, (fh, handle), key, offset, data)).await?;
        } else {
            self.write_kept_for(asker, key, None).await?;
            let stored = self.cache.pages.stored(key, offset, data);
            self.write_runs(asker, (fh, handle), offset, data, &stored).await?;
        }
        // The kernel is told of no error: what it has written is kept, and whom it would tell is not known.
        u32::try_from(data.len()).map_err(|_| Errno::Inval)
    }

    /// Never gives up, but lets the kernel go on when the home is overdue, as long as there is room (`early`).
    async fn write_back_hard(
        self: &Arc<Self>,
        asker: Asker,
        (fh, handle): (Fh, &Arc<Handle>),
        key: Key,
        offset: u64,
        data: &Bytes,
    ) -> Result<(), Errno> {
        let bytes = offset..offset.saturating_add(data.len() as u64);
        let (fs, before) = (Arc::clone(self), self.backlog.early.before(key, &bytes));
        let turn = async move {
            wait_for(before).await;
            fs.write_kept(key).await;
        };
        let mut turn = Box::pin(maybe_done(turn));
        let mut late = pin!(maybe_done(self.wait_until_late(key)));
        select(&mut turn, &mut late).await;
        // While the kernel waits: afterwards the pages may be dropped, and with them what is known of them.
        let stored = self.cache.pages.stored(key, offset, data);
        let (fs, own, data) = (Arc::clone(self), Arc::clone(handle), data.clone());
        let mut writing = Box::pin(async move {
            turn.await;
            fs.write_runs(asker, (fh, &own), offset, &data, &stored).await
        });
        if let Either::Left((written, _)) = select(&mut writing, &mut late).await {
            return written;
        }
        let is_overdue = late.take_output() == Some(Late::Overdue);
        let Ok(ticket) = self.backlog.early.add(key, &bytes, is_overdue) else {
            return writing.await;
        };
        let fs = Arc::clone(self);
        tokio::spawn(async move {
            if let Err(errno) = writing.await {
                fs.conflicts.owe(key, fs.handles.writers_of(key.0, key.1), errno);
            }
            fs.backlog.end_early(key, ticket);
        });
        Ok(())
    }

    /// Waits for as long as a write-back is waited for without `hard`: `timeo`, unless the home has fallen silent.
    async fn wait_until_late(&self, key: Key) -> Late {
        let (home, began) = (self.cache.node(key.0), since_boot());
        loop {
            let now = since_boot();
            // Leases also run out in a session that has had nothing to say.
            let is_silent = home.has(features::LEASES)
                && !home.is_valid(now)
                && (now >= began + RETRY || self.backlog.has_of(key.0));
            if is_silent || now >= began + self.terms().timeo {
                return Late::Overdue;
            }
            if self.backlog.early.is_overdue(key) {
                return Late::Following;
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Writes what was `stored` of a piece of a file, or has it wait in the backlog.
    async fn write_runs(
        self: &Arc<Self>,
        asker: Asker,
        (fh, handle): (Fh, &Arc<Handle>),
        offset: u64,
        data: &Bytes,
        stored: &[Stored],
    ) -> Result<(), Errno> {
        let open = handle.as_open().ok_or(Errno::IsDir)?;
        let key = (open.node, open.home);
        // Up to where it has gone into the backlog.
        let mut kept = 0;
        // Of pages without a lease each changed number is a piece.
        let most = self.most_pieces(open.node);
        let runs = stored.chunk_by(|a, b| a.known.is_none() && b.known.is_none());
        for run in runs.flat_map(|run| run.chunks(most)) {
            let Some((first, others)) = run.split_first() else { continue };
            let bytes = |Stored { piece, .. }: &Stored| op::Piece {
                offset: offset + piece.start as u64,
                data: data.slice(piece.clone()),
            };
            // After what waits, or that would undo it; nor is the home waited for twice.
            let waits = if first.known.is_some() { self.backlog.has_pieces(key) } else { kept > 0 };
            let written = if waits {
                Err(Errno::HostDown)
            } else if let Some(known) = first.known.filter(|_| first.piece.len() <= MOST_GATHERED) {
                self.write_gathered(asker, (fh, handle), bytes(first), known).await
            } else {
                let pieces = (bytes(first), others.iter().map(bytes).collect());
                self.write_stored(asker, open, pieces, first.known).await
            };
            let Err(errno) = written else { continue };
            // The copies of its pages have it already.
            self.cache.pages.changed(key);
            for Stored { piece, known } in run {
                if piece.end <= kept {
                    continue;
                }
                // Whole pages: in a conflict copy a byte that has become zero would look like a hole.
                let from = kept.max(piece.start / PAGE * PAGE);
                kept = data.len().min(piece.end.next_multiple_of(PAGE));
                // Of a page that was not leased nobody can tell later whether others have changed it.
                let known = known.unwrap_or(DataVersion::UNKNOWN);
                let (offset, data) = (offset + from as u64, data.slice(from..kept));
                self.put_off(
                    open,
                    errno,
                    Piece { handle: Arc::clone(handle), offset, data, known },
                )?;
            }
        }
        Ok(())
    }

    /// Has the kernel write back the pages of a file that programs have stored into. Its home asks only other mounts for that.
    ///
    /// # Errors
    /// EINTR if who waits is killed.
    pub(super) async fn write_pages(&self, asker: Asker, key: Key) -> Result<(), Errno> {
        let pages = &self.cache.pages;
        if pages.may_be_stored_into(key) {
            unless_killed(asker, pages.empty(key)).await?;
        }
        unless_killed(asker, pages.settle(key)).await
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

    async fn settle_file(&self, key: Key) -> Result<(), Errno> {
        self.within_terms(self.backlog.settle(key)).await
    }

    /// Waits as long as the mount says.
    pub(super) async fn within_terms<T>(
        &self,
        settled: impl Future<Output = T>,
    ) -> Result<T, Errno> {
        if self.terms().hard {
            return Ok(settled.await);
        }
        tokio::time::timeout(self.terms().timeo, settled).await.map_err(|_| Errno::TimedOut)
    }

    /// Writes what of a file could not be written, as often as it takes.
    async fn write_backlog(self: &Arc<Self>, key: Key) {
        let node = key.0;
        tracing::info!(node = %node.short(), "stored bytes are kept here until the node is back");
        let mut logged = None;
        loop {
            let mut next = self.backlog.next(key, self.most_pieces(node)).into_iter();
            let count = next.len();
            let Some(Piece { handle, offset, data, known }) = next.next() else { return };
            let more = next.map(|Piece { offset, data, .. }| op::Piece { offset, data });
            let Some(open) = handle.as_open() else { return };
            let nobody = Asker::on_behalf_of(open.caller());
            let pieces = (op::Piece { offset, data }, more.collect());
            let written = async {
                self.tell_locks_soon(key).await?;
                self.write_stored(nobody, open, pieces, Some(open.version_for(known))).await
            };
            match written.await {
                Err(errno) if is_away(errno) && self.is_member(node) => {
                    tokio::time::sleep(RETRY).await;
                    continue;
                }
                Err(errno) => {
                    self.cache.pages.changed(key);
                    if logged.replace(errno) != Some(errno) {
                        note_loss(open, offset, errno);
                    }
                    self.conflicts.owe(key, self.handles.writers_of(open.node, open.home), errno);
                }
                Ok(()) => {}
            }
            if !self.backlog.done(key, count) {
                return;
            }
        }
    }

    /// How many pieces a node is known to take with one write.
    pub(super) fn most_pieces(&self, node: NodeId) -> usize {
        if self.cache.node(node).has(features::WRITE_BEHIND) { op::MAX_PIECES } else { 1 }
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.nodes.view().is_none_or(|view| view.by_id(node).is_some())
    }

    pub(super) async fn write_stored(
        &self,
        asker: Asker,
        open: &OpenFile,
        (op::Piece { offset, data }, more): (op::Piece, Vec<op::Piece>),
        known: Option<DataVersion>,
    ) -> Result<(), Errno> {
        // The kernel writes back through any open. What is compared at the home does no harm, though that one has lost its locks.
        let outlives = |home: &&HomeOpen| home.apart().is_some() || open.is_lost();
        let number = match open.home_open().filter(|home| known.is_some() && outlives(home)) {
            Some(shared) => shared.number(),
            None => open.bring_home(asker).await?,
        };
        let write = op::Write { pages: true, known, more, ..op::Write::new(number, offset, data) };
        let written = self.change_at_home(open, asker, write).await?;
        self.carried(open, asker, usize::try_from(written.size).unwrap_or(0));
        self.cache.pages.wrote((open.node, open.home), known, written.version);
        if let Some(version) = written.version {
            self.cache.behind.knows((open.node, open.home), version);
        }
        if let Some(copy) = written.apart {
            self.cache.pages.changed((open.node, open.home));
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
            "the times, mode or owner that a file was given are not set: {errno}; who has it open is told"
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
            if self.put_off(open, errno, piece).is_err() {
                self.cache.node(open.node).has_refused(since_boot());
                let opens = self.handles.writers_of(open.node, open.home);
                return self.conflicts.owe(key, opens, errno);
            }
        }
    }

    /// Has what could not be written wait for its home.
    ///
    /// # Errors
    /// Why it could not, if that is final or there is no room: it is lost.
    fn put_off(self: &Arc<Self>, open: &OpenFile, errno: Errno, piece: Piece) -> Result<(), Errno> {
        let (key, offset) = ((open.node, open.home), piece.offset);
        match is_away(errno).then(|| self.backlog.push(key, piece)) {
            Some(Ok(true)) => {
                let fs = Arc::clone(self);
                tokio::spawn(async move { fs.write_backlog(key).await });
            }
            Some(Ok(false)) => {}
            Some(Err(Full)) | None => {
                note_loss(open, offset, errno);
                return Err(errno);
            }
        }
        Ok(())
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
