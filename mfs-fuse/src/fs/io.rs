//! Open files: opening, reading, closing.
//!
//! Not here: opening for writing (`write_opens`), and write(2) (`writing`).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use mfs::client::Answered;
use mfs::clock::since_boot;
use mfs::types::op::{self, Call};
use mfs::types::{
    Access, Attr, Caller, Errno, FallocateMode, FileKind, InodeNo, Leases, LockOwner, OpenFlags,
};
use mfs::wire::MAX_OPENED;

use super::backing::Backing;
use super::handle_map::{Fh, Handle, Leaving, OpenFile, Opener};
use super::home_open::HomeOpen;
use super::pages::Filling;
use super::process::Asker;
use super::stretches::READ_AHEAD;
use super::write_back::is_away;
use super::write_behind::unless_killed;
use super::{MountedFs, Place, Request};

/// How often pages are read again that came without a lease: some seconds.
const MOST_FILLS: u32 = 2_000;

/// What open(2) and creat(2) bring.
#[derive(Debug)]
pub struct Opened {
    /// The open's number.
    pub fh: Fh,
    /// Its file.
    pub ino: InodeNo,
    /// The local file itself, where the kernel may be given it (direct access).
    pub file: Option<super::local::LocalOpen>,
    /// What the kernel keeps of it.
    pub keeps: Keeps,
}

/// What the kernel may do with the pages that it keeps of a file, as one more open of it is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keeps {
    /// Nothing: they are not leased, and go.
    Nothing,
    /// The same, and writes within the file need not wait for each other: the open has O_DIRECT, the mount `parallel_dio`.
    Parallel,
    /// They are leased and stay. What is read and written through this open passes them by.
    Pages,
    /// They are leased and stay, and are read, too: who only reads finds in them what it would be answered.
    Reads,
    /// They stay as they are, and more are read: the open is the mount's own (`preloads`).
    Preloads,
}

// === impl MountedFs ===

impl MountedFs {
    /// Opens a file.
    pub async fn open(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
        access: Access,
        flags: OpenFlags,
    ) -> Result<Opened, Errno> {
        let origin = request.origin();
        let place = self.place(&origin, ino, Errno::IsDir).await?;
        let open = place.backing.new_open();
        let call = op::Open::new(place.file.clone(), open, access, flags);
        if access.writes() || flags.contains(OpenFlags::TRUNCATE) {
            return self.open_to_write(request, ino, place, call).await;
        }
        if let Some(opened) = self.open_beside_writer(request, ino, &place, flags).await {
            return Ok(opened);
        }
        let _flight = match self.open_after_other(request.asker, ino, &place, flags).await {
            Ok(here) => return Ok(here),
            Err(flight) => flight,
        };
        let cache = self.cache.node(place.node);
        let stamp = cache.stamp();
        let asked = flags | self.hints(request, &place, flags);
        let passed = cache.name_passed(request.asker.tid);
        let first = op::Open { flags: asked, passed, ..call.clone() };
        let answer = place.backing.call_leased(&origin, first).await;
        cache.note_open(since_boot(), stamp, (request.caller.uid, flags), &answer);
        self.cache.trim();
        let opened = answer.result?;
        let kind = if !opened.closed {
            opened.entry.attr.kind
        } else if let Some(here) = self.open_closed(request.asker, ino, flags).await {
            if asked.contains(OpenFlags::WHOLE) {
                self.came_with(here.fh, request.asker, &opened.data);
            }
            return Ok(here);
        } else {
            // What allowed it was asked back meanwhile.
            let answer = place.backing.call_leased(&origin, call).await;
            answer.result?.entry.attr.kind
        };
        let key = (place.node, place.home);
        let opened = self.opened(request.caller.clone(), (ino, kind), place, open, (access, flags));
        if opened.keeps == Keeps::Reads && !self.reads_unasked(key) {
            self.cache.pages.ask_again_now(&[ino]);
        }
        Ok(opened)
    }

    /// Counts what has come with an opening as read through it.
    pub(super) fn came_with(&self, fh: Fh, asker: Asker, data: &Bytes) {
        let handle = if data.is_empty() { None } else { self.handles.find(fh) };
        if let Some(Handle::Open(open)) = handle.as_deref() {
            self.carried(open, asker, data.len());
        }
    }

    pub(super) fn opened(
        &self,
        caller: Caller,
        (ino, kind): (InodeNo, FileKind),
        place: Place,
        open: impl Into<HomeOpen>,
        (access, flags): (Access, OpenFlags),
    ) -> Opened {
        let open = open.into();
        let file = match &place.backing {
            Backing::Local(local) => local.find(open.number(), caller.uid),
            Backing::Remote(_) => None,
        };
        let carries = kind == FileKind::Regular && file.is_none();
        let open = self.open_file(caller, (ino, carries), place, open, (access, flags));
        let keeps = self.begin_reads(&open, access, flags);
        let fh = self.handles.insert(Handle::Open(Box::new(open)));
        Opened { fh, ino, file, keeps }
    }

    /// An open that its home has made. `carries`: the mount reads and writes for it, and not the kernel.
    pub(super) fn open_file(
        &self,
        caller: Caller,
        (ino, carries): (InodeNo, bool),
        place: Place,
        open: HomeOpen,
        (access, flags): (Access, OpenFlags),
    ) -> OpenFile {
        let Place { node, home, backing, .. } = place;
        let following = (carries && access.reads()).then(|| self.follow(node, home, ino));
        let at_home = if open.is_plain() { OpenFlags::empty() } else { flags };
        let opener = Opener::AtHome(caller, open);
        let mut open = OpenFile::new((node, home, ino), backing, access, opener, following);
        open.writes_behind = matches!(open.backing, Backing::Remote(_))
            && access.writes()
            && !at_home.intersects(OpenFlags::AT_ONCE);
        open.was_unleased = access == Access::Read
            && matches!(open.backing, Backing::Remote(_))
            && self.cache.node(node).is_unleased(since_boot(), home);
        let is_plain = access == Access::Read && (flags - OpenFlags::NONBLOCK).is_empty();
        open.unleased_reads =
            (is_plain && matches!(open.backing, Backing::Remote(_))).then(Default::default);
        open.syncs = at_home.intersects(OpenFlags::SYNCS);
        open.asks_for_sync = (flags - at_home).sync();
        open
    }

    /// Reads; fewer bytes than asked for only at the end. `pages`: the kernel keeps what it gets.
    pub async fn read(
        self: &Arc<Self>,
        asker: Asker,
        fh: Fh,
        (offset, size): (u64, u32),
        pages: bool,
    ) -> Result<Bytes, Errno> {
        let (through, reader) = (fh, self.preloaded_for(fh));
        // The thread that has asked for a preload is gone.
        let (fh, asker) = reader.map_or((fh, asker), |fh| (fh, asker.detached()));
        let handle = self.handle(asker, fh).await?;
        let open = file_of(&handle)?;
        if !pages && let Some(read) = self.read_beside_writer(open, asker, (offset, size)).await {
            return read;
        }
        if !pages && let Some(data) = self.read_written(open, asker, (offset, size)).await? {
            return Ok(data);
        }
        self.settle_backlog(asker, open).await?;
        if !pages {
            self.ask_to_read_on(open, asker).await;
        }
        if reader.is_none()
            && self.fetch_around((fh, &handle), asker, (offset, size), pages).await
            && let Some(known) = self.known_read(fh, (offset, size), pages)
        {
            return Ok(known);
        }
        if reader.is_some()
            && let Some(piece) = self.read_piece((through, open), asker, (offset, size)).await
        {
            return Ok(piece);
        }
        // What is used directly the kernel keeps once, for everybody.
        let pages = pages && matches!(open.backing, Backing::Remote(_));
        let read = op::Read { open: open.bring_home(asker).await?, offset, size, pages };
        let result = if pages && reader.is_none() && open.access.writes() {
            let beside = self.read_beside((fh, open), (offset, size));
            tokio::join!(self.fill(open, asker, read), beside).0
        } else if pages {
            self.fill(open, asker, read).await
        } else {
            self.pass_pages(open);
            self.read_once(open, asker, read).await
        };
        self.note_access(open);
        if pages {
            // A mapping may be read on when the file is closed, which is when others are looked at again.
            self.refresh(open, asker).await;
        }
        let data = result?.data;
        if pages && data.len() < size as usize {
            self.inodes.may_end_at(open.ino, offset.saturating_add(data.len() as u64));
        }
        self.carried(open, asker, data.len());
        Ok(data)
    }

    /// Reads what the kernel keeps, under a lease.
    async fn fill(
        self: &Arc<Self>,
        open: &OpenFile,
        asker: Asker,
        read: op::Read,
    ) -> Result<op::ReadData, Errno> {
        let (pages, key) = (&self.cache.pages, (open.node, open.home));
        open.kept.get_or_init(|| pages.keep(key, open.ino));
        let cache = self.cache.node(open.node);
        let opens = || cache.reading(since_boot(), open.home).is_some();
        let mut filling = pages.begin(key, open.ino, (read.offset, read.size), opens()).await;
        // Once more: only who keeps something back from now on knows of this reading.
        self.settle_backlog(asker, open).await?;
        let mut again = 0;
        loop {
            let stamp = cache.reading(since_boot(), open.home);
            let answer = self.read_missing(open, asker, &filling, &read).await;
            let leases = match &answer.result {
                // A node that grants no leases, or has none to grant any more.
                _ if again > MOST_FILLS || !cache.is_granting() => Leases::DATA_ONCE,
                Ok(_) => answer.leases,
                Err(_) => Leases::DATA_ONCE,
            };
            // Only one that was held when they were read vouches for them.
            let is_kept = stamp.is_some_and(|stamp| cache.is_still(since_boot(), stamp, open.home));
            let leases = if is_kept { leases | Leases::HANDLE } else { leases };
            let came = answer.result.as_ref().ok();
            match filling.end(leases, came) {
                Ok(()) => {
                    // What the kernel has read ahead it has in memory, and that once is enough.
                    let stamp = stamp.filter(|_| read.size < READ_AHEAD);
                    if let (Some(stamp), Some(came)) = (stamp, came) {
                        cache.note_data(since_boot(), stamp, open.home, read.offset, &came.data);
                        self.cache.trim();
                    }
                    return answer.result;
                }
                Err(same) => filling = same,
            }
            // What was returned is on its way.
            again += 1;
            if again == MOST_FILLS {
                tracing::warn!(file = %open.home, "pages came {again} times without a lease: they are used once");
            }
            if again > 4 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
    }

    /// Reads pages, and asks their home only for those of which there is no copy here.
    async fn read_missing(
        &self,
        open: &OpenFile,
        asker: Asker,
        filling: &Filling,
        read: &op::Read,
    ) -> Answered<op::ReadData> {
        let origin = open.origin(asker);
        if let Some(asked) = filling.missing()
            && let Ok(size) = u32::try_from(asked.end - asked.start)
            && size < read.size
        {
            let part = op::Read { offset: asked.start, size, ..read.clone() };
            let mut answer = open.backing.call_leased(&origin, part).await;
            let Ok(came) = &mut answer.result else { return answer };
            if let Some(whole) = filling.complete(&asked, &came.data)
                && self.cache.node(open.node).is_valid(since_boot())
            {
                came.data = whole;
                return answer;
            }
        }
        open.backing.call_leased(&origin, read.clone()).await
    }

    /// One descriptor of an open was closed.
    pub async fn flush(
        self: &Arc<Self>,
        asker: Asker,
        fh: Fh,
        owner: LockOwner,
    ) -> Result<(), Errno> {
        let handle = self.handle(asker, fh).await?;
        let open = file_of(&handle)?;
        drop(open.beside.lock().await);
        if self.keeps_locks(asker, open.ino, owner).await {
            return Ok(());
        }
        let key = (open.node, open.home);
        // Who is killed meanwhile closes all the same.
        let _ = unless_killed(asker, self.release_held_over(key, Some(owner))).await;
        let unlocks = self.handles.unlocks(open.ino, owner);
        self.held_over.forget(key, owner);
        if !unlocks && !open.access.writes() {
            // Its home need not know.
            self.refresh(open, asker).await;
            return Ok(());
        }
        let written = async {
            self.return_kept(asker, &handle).await?;
            self.settle_backlog(asker, open).await?;
            open.check()
        };
        let written = written.await;
        // Its home could not be told of them, perhaps.
        self.cache.behind.unlock(key, owner);
        if written.is_err() && unlocks {
            tokio::spawn(Arc::clone(self).unlock_later(key, open.ino, owner));
        }
        written?;
        if open.writer_at_opening().is_some() {
            // Else the writer's must do, and news of lost writes that is meant for him comes here.
            let _ = open.bring_home(asker).await;
        }
        // Its locks go by any open of the file.
        let any = if open.is_at_home() { None } else { self.handles.any_of(open.ino, false) };
        let open = any.as_deref().and_then(Handle::as_open).unwrap_or(open);
        // Without locks it is for news of lost writes, which an own file has none of.
        if unlocks || matches!(open.backing, Backing::Remote(_)) {
            let owner = unlocks.then_some(owner);
            let flush = op::Flush { open: open.bring_home(asker).await?, owner };
            if let Err(errno) = open.backing.call(&open.origin(asker), flush).await {
                if is_away(errno) {
                    // His locks go some time: until then nobody knows what he holds.
                    owner.inspect(|owner| self.handles.begin_telling_locks(open.ino, *owner));
                    return Err(errno);
                }
                self.tell_others(fh, &handle, errno);
                self.conflicts.owe(key, vec![fh], errno);
            }
            self.lock_waiters.wake(open.ino);
        }
        self.conflicts.say(fh, key, open.writer.load(Relaxed) == asker.tid)
    }

    /// The last descriptor was closed: the open is no more, though its home is told only by `release`. At
    /// once, since close(2) does not wait for it and the next request may depend on it.
    pub fn let_go(&self, fh: Fh) -> Option<Leaving> {
        self.end_preload(fh);
        self.conflicts.forget(fh);
        if let Some(handle) = self.handles.find(fh)
            && let Some(open) = handle.as_open()
        {
            self.cache.behind.unlock_open((open.node, open.home), &handle);
        }
        let leaving = self.handles.remove(fh)?;
        if let Some(open) = leaving.as_open().filter(|open| open.writes_behind)
            && !self.cache.pages.is_known((open.node, open.home))
            && !self.handles.is_open(open.ino)
        {
            self.inodes.retire(open.ino);
        }
        Some(leaving)
    }

    /// Tells the home of a closed open. Nobody hears of an error: what could fail was reported by `flush`.
    pub async fn release(self: &Arc<Self>, leaving: Leaving) {
        let Some(open) = leaving.as_open() else { return };
        if !leaving.end() {
            return;
        }
        self.linger(open).await;
        let left = open.left_at_home().await;
        if left.is_empty() {
            return;
        }
        let nobody = Asker::on_behalf_of(open.caller());
        let key = (open.node, open.home);
        self.bring_all_home(key).await;
        self.backlog.settle(key).await;
        if open.access.writes() && open.home_open().is_none_or(HomeOpen::was_last) {
            self.part_from_readers(open).await;
            self.forgo_write_behind(key);
        }
        for number in left {
            let release = op::Release { open: number };
            if let Err(error) = open.backing.call(&open.origin(nobody), release).await {
                tracing::debug!(%error, node = %open.node.short(), "an open could not be released");
            }
        }
        self.lock_waiters.wake(open.ino);
    }

    /// Allocates or frees space.
    pub async fn fallocate(
        self: &Arc<Self>,
        asker: Asker,
        fh: Fh,
        mode: FallocateMode,
        offset: u64,
        length: u64,
    ) -> Result<(), Errno> {
        let handle = self.handle(asker, fh).await?;
        let open = file_of(&handle)?;
        open.demote_to(asker);
        self.settle_backlog(asker, open).await?;
        self.follow_given_up(asker, (open.node, open.home)).await?;
        self.confirm_locks(asker, open).await?;
        let call = op::Fallocate { open: open.bring_home(asker).await?, mode, offset, length };
        self.change_data(open, asker, call).await?;
        self.sync_as_opened(asker, fh, open).await
    }

    /// Copies at the home node. Between two ways to files EXDEV, whereupon the kernel copies by itself.
    pub async fn copy_range(
        self: &Arc<Self>,
        asker: Asker,
        (source, source_offset): (Fh, u64),
        (target, target_offset): (Fh, u64),
        length: u64,
    ) -> Result<u64, Errno> {
        let handles = (self.handle(asker, source).await?, self.handle(asker, target).await?);
        let (from, to) = (file_of(&handles.0)?, file_of(&handles.1)?);
        if from.node != to.node || !from.backing.is_same_way(&to.backing) {
            return Err(Errno::XDev);
        }
        // The kernel would drop the pages around what is copied, with what was stored there meanwhile (`fuse_copy_file_range`).
        let (pages, key) = (&self.cache.pages, (to.node, to.home));
        let is_mapped = || pages.is_open(key) || pages.may_be_stored_into(key);
        if is_mapped() {
            return Err(Errno::XDev);
        }
        to.demote_to(asker);
        // A small file came with its opening, and goes back with the closing of its copy: copying it there takes two messages more.
        if let Ok(size @ ..=MAX_OPENED) = u32::try_from(length)
            && !from.is_at_home()
            && self
                .cache
                .node(from.node)
                .attr_if_held(since_boot(), from.home)
                .is_some_and(|attr| attr.size == length)
            && let Some(data) = self.known_read(source, (source_offset, size), false)
            && !data.is_empty()
            && let Some(copied) = self.write_later(asker, target, target_offset, &data)
        {
            return Ok(copied.into());
        }
        for open in [from, to] {
            self.settle_backlog(asker, open).await?;
        }
        self.follow_given_up(asker, key).await?;
        self.confirm_locks(asker, to).await?;
        let call = op::CopyRange {
            source: from.bring_home(asker).await?,
            source_offset,
            target: to.bring_home(asker).await?,
            target_offset,
            length,
        };
        let copied = self.change_data(to, asker, call).await;
        self.note_access(from);
        // If it is by now, the kernel copies the same once more by itself, and drops nothing.
        if copied.is_ok() && is_mapped() {
            unless_killed(asker, pages.empty(key)).await?;
            return Err(Errno::XDev);
        }
        // The kernel has checked both descriptors. The home has not heard yet that O_APPEND was cleared, and does with a write.
        let copied =
            copied.map_err(|errno| if errno == Errno::BadF { Errno::XDev } else { errno })?;
        self.sync_as_opened(asker, target, to).await?;
        Ok(copied)
    }

    /// Does what changes the data of an open file.
    async fn change_data<C: Call>(
        &self,
        open: &OpenFile,
        asker: Asker,
        call: C,
    ) -> Result<C::Output, Errno> {
        let result = self.change_at_home(open, asker, call).await;
        self.cache.pages.changed((open.node, open.home));
        result
    }

    /// The same for a caller who sees to the copies of its pages.
    pub(super) async fn change_at_home<C: Call>(
        &self,
        open: &OpenFile,
        asker: Asker,
        call: C,
    ) -> Result<C::Output, Errno> {
        let own = self.change(open.node, open.home);
        let answer = open.backing.call_leased(&open.origin(asker), call).await;
        own.end(since_boot(), &answer);
        answer.result
    }

    /// A file was read: its time of access may be another one, unless it is one that relatime(8) leaves as
    /// it is.
    pub(super) fn note_access(&self, open: &OpenFile) {
        let cache = self.cache.node(open.node);
        if !cache.is_granting() {
            return;
        }
        let known = cache.attr_if_held(since_boot(), open.home);
        if known.is_some_and(|attr| is_due(&attr) && open.may_change_access(&attr)) {
            cache.drop_attr(open.home);
        }
    }

    /// An open, of a file that its home has.
    pub(super) async fn handle(&self, asker: Asker, fh: Fh) -> Result<Arc<Handle>, Errno> {
        self.make_open(asker, fh).await?;
        self.handles.find(fh).ok_or(Errno::BadF)
    }
}

/// Whether a reading now changes the time of access.
pub(super) fn is_due(attr: &Attr) -> bool {
    attr.is_access_due(mfs::clock::unix_seconds())
}

pub(super) fn attr_of(opened: op::Opened) -> Attr {
    opened.entry.attr
}

pub(super) fn file_of(handle: &Handle) -> Result<&OpenFile, Errno> {
    handle.as_open().ok_or(Errno::IsDir)
}
