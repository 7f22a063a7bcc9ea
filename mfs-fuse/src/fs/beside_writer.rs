//! Opening a file for reading that the same user has open here for reading and writing: its home is not told, and what is read goes
//! through the writer's open. So the file stays open once there, and leased (`write_behind`).
//!
//! git(1) reads each object of a pack that it has fetched so, and programs read by its name what they hold from mkstemp(3). Whether the
//! reader may, the kernel has found out, as for a second writer (`write_opens`).
//!
//! The home is told of such an open when anything else is wanted of it (`untold`), and before the writer's is closed there. By then the
//! file may have lost its name or its permissions, so the writer's proof goes with that.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use mfs::clock::since_boot;
use mfs::types::{Access, Errno, InodeNo, OpenFlags, op};
use mfs::wire::features;

use super::cache::Proven;
use super::handle_map::{Fh, Handle, OpenFile, OpenedHere, Opener};
use super::home_open::is_same_user;
use super::io::{Keeps, Opened};
use super::process::Asker;
use super::untold::Need;
use super::write_back::is_away;
use super::write_opens::CANDIDATES;
use super::{MountedFs, Place, Request};

/// Between two attempts to tell a home that is away.
const AGAIN: Duration = Duration::from_millis(200);

// === impl MountedFs ===

impl MountedFs {
    /// Opens a file for reading beside a writer. `None`: there is none who serves.
    pub(super) async fn open_beside_writer(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
        place: &Place,
        flags: OpenFlags,
    ) -> Option<Opened> {
        let writers = self.handles.latest_writers(ino, CANDIDATES);
        let (writer, proof) = writers.into_iter().find_map(|(fh, handle)| {
            let open = handle.as_open().filter(|open| can_be_read(open))?;
            let proof = open.home_open()?.proof()?;
            (is_same_user(open.caller(), &request.caller) && is_same_job(open, request))
                .then(|| (fh, proof.clone()))
        })?;
        let (key, cache) = ((place.node, place.home), self.cache.node(place.node));
        let is_possible = OpenFlags::NONBLOCK.contains(flags)
            && cache.has(features::NARROWS)
            && cache.trusts(request.caller.uid)
            && self.handles.has_room(place.node, place.home)
            // Pages are read through an open of one's own.
            && !self.cache.pages.is_known(key);
        let attr = cache.attr_if_held(since_boot(), place.home).filter(|_| is_possible)?;
        let proven = Proven { flags: OpenFlags::empty(), proof, ctime: attr.ctime };
        let here = OpenedHere::new(place.file.clone(), request.asker, Some(attr));
        let mut here = here.with_proof(request.caller.clone(), proven);
        here.writer = Some(writer);
        let following = Some(self.follow(place.node, place.home, ino));
        let (backing, opener) = (place.backing.clone(), Opener::Here(Box::new(here)));
        let mut open = OpenFile::new((key.0, key.1, ino), backing, Access::Read, opener, following);
        open.unleased_reads = Some(0.into());
        let fh = self.handles.insert(Handle::Open(Box::new(open)));
        // If the writer is released from now on, this open is found.
        if self.handles.find(writer).is_some() {
            return Some(Opened { fh, ino, file: None, keeps: Keeps::Nothing });
        }
        self.release(self.let_go(fh)?).await;
        None
    }

    /// The writer's open that is read in place of this one, if any.
    pub(super) fn writer_beside(&self, open: &OpenFile) -> Option<(Fh, Arc<Handle>)> {
        let writer = open.writer_at_opening().filter(|_| !open.is_at_home())?;
        let handle = self.handles.find(writer)?;
        handle.as_open().is_some_and(can_be_read).then_some((writer, handle))
    }

    /// Reads through the writer's open, past the kernel's pages. `None`: the reader needs his own.
    pub(super) async fn read_beside_writer(
        self: &Arc<Self>,
        open: &OpenFile,
        asker: Asker,
        (offset, size): (u64, u32),
    ) -> Option<Result<Bytes, Errno>> {
        let (fh, handle) = self.writer_beside(open)?;
        let writer = handle.as_open()?;
        let home = writer.home_open()?;
        let _kept_open = home.readers().try_read().ok()?;
        // Once more: who has released it until now did not wait.
        self.handles.find(fh)?;
        let reading = async {
            if let Some(data) = self.read_written(writer, asker, (offset, size)).await? {
                return Ok(data);
            }
            self.settle_backlog(asker, writer).await?;
            let read = op::Read { open: home.number(), offset, size, pages: false };
            let data = self.read_once(writer, asker, read).await?.data;
            self.note_access(writer);
            self.carried(open, asker, data.len());
            Ok(data)
        };
        // That the writer has lost a lock is nothing to the reader.
        Some(reading.await).filter(|read| read.is_ok() || writer.check().is_ok())
    }

    /// An open for writing is about to be closed at its home: those beside it get their own. Until then it keeps a file that has no name.
    pub(super) async fn part_from_readers(&self, writer: &OpenFile) {
        let Some(home) = writer.home_open() else { return };
        drop(home.readers().write().await);
        // No async closure: over one here rustc 1.95 has panicked in an incremental build.
        let tell = |handle: Arc<Handle>| async move {
            let open = handle.as_open().filter(|open| open.writer_at_opening().is_some())?;
            open.tell_home(Asker::on_behalf_of(open.caller()), Need::All).await.err()
        };
        loop {
            let readers = self.handles.here(writer.node, Some(writer.home));
            let failed = join_all(readers.into_iter().map(tell)).await;
            if !failed.into_iter().flatten().any(is_away) {
                return;
            }
            tokio::time::sleep(AGAIN).await;
        }
    }
}

/// Whether others may read through an open for writing.
fn can_be_read(writer: &OpenFile) -> bool {
    writer.access == Access::ReadWrite && writer.writes_behind && writer.check().is_ok()
}

/// Whether a reader is of the same job as a writer, or of none as he: what is read for him is counted for that open.
fn is_same_job(writer: &OpenFile, request: &Request) -> bool {
    if writer.caller().pid == request.caller.pid {
        MountedFs::know_job(writer, request.asker);
    }
    writer.job.is_of(request.asker)
}
