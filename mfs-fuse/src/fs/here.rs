//! Files and directories that are opened here alone, without a message, while their home has promised to say
//! before anything happens that such an open would have to be known for.
//!
//! When the home wants that promise back, each of these opens is told to it first. So a file that is removed
//! then stays there as long as it is open, and one whose mode changes is open as it was. Those that are alike are told as one (`untold`).

use std::sync::Arc;

use bytes::Bytes;
use mfs::client::Returns;
use mfs::clock::since_boot;
use mfs::types::op;
use mfs::types::{Access, Attr, Errno, FileKind, InodeNo, Leases, NodeId, OpenFlags, SetAttr};
use mfs::wire::features;
use tokio::task::{JoinHandle, JoinSet};

use super::backing::Backing;
use super::cache::{NodeCache, Openings, fits_opening, may_end_medium};
use super::flights::Flight;
use super::growing::Following;
use super::handle_map::{Fh, Handle, HandleMap, Leaving, OpenFile, OpenedHere, Opener};
use super::inode_map::Subject;
use super::io::{Keeps, Opened};
use super::known::{Ask, counted};
use super::pages::Key;
use super::process::Asker;
use super::rights::{is_allowed, is_entitled, plain_caller};
use super::untold::Need;
use super::{MountedFs, Place, Request};

/// Of how many opens a home is told at a time.
const AT_A_TIME: usize = 64;

// === impl MountedFs ===

impl MountedFs {
    /// [`Self::open`] of a file that may be opened for reading, or to run it, without asking its home; what it has given up again
    /// if that was asked back just then.
    pub fn known_open(
        &self,
        asker: Asker,
        ino: InodeNo,
        access: Access,
        flags: OpenFlags,
    ) -> Option<Result<Opened, Leaving>> {
        let runs = flags.contains(OpenFlags::EXECUTE);
        if access != Access::Read || !OpenFlags::HARMLESS.contains(flags - OpenFlags::EXECUTE) {
            return None;
        }
        let Subject::File { node, file, home } = self.inodes.find(ino)? else { return None };
        if !self.handles.has_room(node, home) {
            return None;
        }
        let cache = self.cache.node(node);
        let look = |cache: &NodeCache, now| cache.openable(now, asker.uid, home, runs);
        let (attr, proven) = counted(Ask::Open, &cache, look)?;
        if attr.kind != FileKind::Regular {
            return None;
        }
        // What is read at home after all is read as it was opened first.
        if !proven.flags.contains(flags & OpenFlags::NOATIME) {
            return None;
        }
        let caller = if is_allowed(&attr, asker, runs) {
            plain_caller(asker)
        } else {
            // An export may squash whom its node trusts: so he must have been let open the file as it is now.
            let caller = (proven.ctime == attr.ctime).then(|| asker.caller())?;
            is_entitled(&attr, &caller, runs, cache.trusts(0)).then_some(caller)?
        };
        if fits_opening(&attr) {
            cache.note_reader(since_boot(), asker.tid, home);
        }
        let mut here = OpenedHere::new(file, asker, Some(attr)).with_proof(caller, proven);
        here.keeps_atime = flags.contains(OpenFlags::NOATIME);
        let (fh, keeps) = self.open_here((node, home), ino, here)?;
        // What is asked back from now on concerns this open, too; what was before, it came too late for.
        let is_old = keeps == Keeps::Reads && !self.reads_unasked((node, home));
        if is_old || cache.openable(since_boot(), asker.uid, home, runs).is_none() {
            return self.let_go(fh).map(Err);
        }
        Some(Ok(Opened { fh, ino, file: None, keeps }))
    }

    /// With which flags more the home is to open a file for reading: it closes it again if what follows needs it no more.
    pub(super) fn hints(&self, request: &Request, place: &Place, flags: OpenFlags) -> OpenFlags {
        let (runs, cache, now) =
            (flags.contains(OpenFlags::EXECUTE), self.cache.node(place.node), since_boot());
        let opens_here = |attr: &Attr| {
            matches!(place.backing, Backing::Remote(_))
                && OpenFlags::HARMLESS.contains(flags - OpenFlags::EXECUTE)
                && self.handles.has_room(place.node, place.home)
                && (is_allowed(attr, request.asker, runs)
                    || is_entitled(attr, &request.caller, runs, cache.trusts(0)))
        };
        match cache.attr_if_held(now, place.home).filter(opens_here) {
            Some(attr) if cache.opens_briefly(&attr) => {
                cache.note_miss(now, place.home);
                OpenFlags::BRIEF
            }
            Some(attr) if cache.opens_medium(now, &attr) => {
                cache.note_miss(now, place.home);
                let is_whole = fits_opening(&attr) && cache.has(features::WHOLE);
                if is_whole { OpenFlags::BRIEF | OpenFlags::WHOLE } else { OpenFlags::empty() }
            }
            Some(_) | None => OpenFlags::empty(),
        }
    }

    /// The kernel asks for these bytes of an open file.
    pub fn note_wanted(&self, fh: Fh, (offset, size): (u64, u32)) {
        let wanted = offset..offset.saturating_add(size.into());
        let (begins, may_end) = (offset == 0, may_end_medium(&wanted));
        let handle = (begins || may_end).then(|| self.handles.find(fh)).flatten();
        let Some(open) = handle.as_deref().and_then(Handle::as_open) else { return };
        let cache = self.cache.node(open.node);
        if begins {
            cache.note_read(open.home);
        }
        if may_end {
            cache.note_wanted(since_boot(), open.home, wanted);
        }
    }

    /// Opens a file here, for reading, that another is just opening at its home. Else its home is to be asked, for which
    /// others wait if there is a flight.
    pub(super) async fn open_after_other(
        self: &Arc<Self>,
        asker: Asker,
        ino: InodeNo,
        place: &Place,
        flags: OpenFlags,
    ) -> Result<Opened, Option<Flight<'_>>> {
        let attr = self.cache.node(place.node).attr_if_held(since_boot(), place.home);
        let is_leased = attr.is_some_and(|attr| attr.kind == FileKind::Regular);
        if !is_leased || matches!(place.backing, Backing::Local(_)) {
            return Err(None);
        }
        match self.flights.begin((place.node, place.home)).await {
            None => self.open_closed(asker, ino, flags).await.ok_or(None),
            flight => Err(flight),
        }
    }

    /// Opens a file here that its home has closed again; `None` if that is not allowed any more.
    pub(super) async fn open_closed(
        self: &Arc<Self>,
        asker: Asker,
        ino: InodeNo,
        flags: OpenFlags,
    ) -> Option<Opened> {
        match self.known_open(asker, ino, Access::Read, flags)? {
            Ok(opened) => Some(opened),
            Err(leaving) => {
                self.release(leaving).await;
                None
            }
        }
    }

    /// [`Self::read`] of what is remembered.
    pub fn known_read(&self, fh: Fh, (offset, size): (u64, u32), pages: bool) -> Option<Bytes> {
        if !pages {
            let handle = self.handles.find(fh)?;
            let writer = self.writer_beside(handle.as_open()?);
            return self.known_data(writer.map_or(fh, |(writer, _)| writer), offset, size);
        }
        self.known_pages(fh, (offset, size), || self.known_data(fh, offset, size))
            .inspect(|given| self.note_given(fh, offset, given))
            .or_else(|| self.copied_pages(fh, (offset, size)))
    }

    fn note_given(&self, fh: Fh, offset: u64, data: &Bytes) {
        let given = offset..offset.saturating_add(data.len() as u64);
        if let Some(open) = self.handles.find(fh).as_deref().and_then(Handle::as_open) {
            self.cache.node(open.node).note_given(open.home, given);
        }
    }

    /// Pages that the kernel has dropped, and the mount has copies of.
    fn copied_pages(&self, fh: Fh, read: (u64, u32)) -> Option<Bytes> {
        let handle = self.handles.find(fh)?;
        let open =
            handle.as_open().filter(|open| open.kept.get().is_some() && open.check().is_ok())?;
        let refill = || self.cache.pages.refill((open.node, open.home), open.ino, read);
        self.cache.node(open.node).is_valid(since_boot()).then(refill).flatten()
    }

    fn known_data(&self, fh: Fh, offset: u64, size: u32) -> Option<Bytes> {
        let handle = self.handles.find(fh)?;
        let open = handle.as_open().filter(|open| open.check().is_ok())?;
        if open.access.writes() {
            return self.known_written(open, offset, size);
        }
        let size = usize::try_from(size).ok()?;
        counted(Ask::Read, &self.cache.node(open.node), |cache, now| {
            cache.data(now, open.home, offset, size)
        })
    }

    /// What the kernel keeps: it may, as it keeps others of the file's pages already. `data` gives the bytes while they are leased.
    pub(super) fn known_pages(
        &self,
        fh: Fh,
        (offset, size): (u64, u32),
        data: impl Fn() -> Option<Bytes>,
    ) -> Option<Bytes> {
        let handle = self.handles.find(fh)?;
        let open = handle.as_open()?;
        let (pages, key) = (&self.cache.pages, (open.node, open.home));
        // Its home tells how long a file is to those alone who read pages of it there, or have opened it here first.
        if open.access.writes() || (open.home_open().is_some() && !pages.is_leased(key)) {
            return None;
        }
        data()?;
        open.kept.get_or_init(|| pages.keep(key, open.ino));
        let filling = pages.begin_at_once(key, open.ino, offset, size)?;
        // Once more: who asked for it back until now did not know of this reading.
        let read = op::ReadData { data: data()?, version: None };
        filling.end(Leases::HANDLE, Some(&read)).ok()?;
        Some(read.data)
    }

    /// Numbers an open that its home is not told of.
    pub(super) fn open_here(
        &self,
        (node, home): (NodeId, InodeNo),
        ino: InodeNo,
        mut here: OpenedHere,
    ) -> Option<(Fh, Keeps)> {
        let backing = self.nodes.backing_of(node, &here.file).ok()?;
        if matches!(backing, Backing::Remote(_))
            && let Some(joined) = self.handles.join((node, home), &here)
        {
            here.untold = joined;
        }
        // Its attributes are known, which is looked at again when it is numbered; so nobody need look at how
        // long it is now, and this thread, one that reads requests, could not have it done.
        let follow = || Following::begin(&self.cache, (node, home), ino);
        let is_file = !here.is_directory();
        let following = is_file.then(follow);
        let opener = Opener::Here(Box::new(here));
        let open = OpenFile::new((node, home, ino), backing, Access::Read, opener, following);
        let reads = || self.begin_reads(&open, Access::Read, OpenFlags::empty());
        let keeps = if is_file { reads() } else { Keeps::Nothing };
        Some((self.handles.insert(Handle::Open(Box::new(open))), keeps))
    }

    /// Reads what the kernel does not keep; it is remembered if the home has promised to say when it changes.
    pub(super) async fn read_once(
        &self,
        open: &OpenFile,
        asker: Asker,
        read: op::Read,
    ) -> Result<op::ReadData, Errno> {
        let cache = self.cache.node(open.node);
        let stamp =
            if open.access.writes() { None } else { cache.reading(since_boot(), open.home) };
        let offset = read.offset;
        let result = open.backing.call(&open.origin(asker), read).await;
        if let (Some(stamp), Ok(read)) = (stamp, &result) {
            cache.note_data(since_boot(), stamp, open.home, offset, &read.data);
            self.cache.trim();
        }
        result
    }

    /// What the reading of a file or directory has changed of its attributes, the time of access, is looked at
    /// anew, for who asks next.
    pub(super) async fn refresh(&self, open: &OpenFile, asker: Asker) {
        if !self.is_refresh_due(open) {
            return;
        }
        let cache = self.cache.node(open.node);
        // That of a node's root is looked at often enough.
        let Some(Subject::File { file, .. }) = self.inodes.find(open.ino) else { return };
        let stamp = cache.stamp();
        let get = op::GetAttr { file, open: open.number() };
        let answer = open.backing.call_leased(&open.origin(asker), get).await;
        cache.note_attr(since_boot(), stamp, &answer);
    }

    /// Whether the attributes of an open file that its home knows are not remembered any more, but could be.
    pub(super) fn is_refresh_due(&self, open: &OpenFile) -> bool {
        let cache = self.cache.node(open.node);
        let is_known = || cache.attr_if_held(since_boot(), open.home).is_some();
        let is_remote = matches!(open.backing, Backing::Remote(_));
        is_remote && !open.was_unleased && open.is_at_home() && cache.is_granting() && !is_known()
    }

    /// The home learns of all opens of a file that it does not know, before this mount changes who may open it.
    pub(super) async fn bring_home(&self, node: NodeId, home: InodeNo) {
        bring_all(self.handles.here(node, Some(home))).await;
    }

    /// The same unless this is set of it, after which they can be told as well: rsync(1) opens each file to give it its mode.
    /// The home asks for them as before, since it takes no lease from a session for its own change.
    pub(super) async fn bring_home_before(&self, (node, home): Key, set: &SetAttr) {
        let opens = self.handles.here(node, Some(home));
        let attr = || self.cache.node(node).attr_if_held(since_boot(), home);
        if !opens.is_empty() && !attr().is_some_and(|attr| only_widens(set, &attr)) {
            bring_all(opens).await;
        }
    }
}

// === impl HandleMap ===

impl Openings for HandleMap {
    fn give_back(&self, node: NodeId, home: InodeNo, recall: u64, returns: &Returns) -> bool {
        let here = self.here(node, Some(home));
        if here.is_empty() {
            return true;
        }
        let returns = returns.clone();
        tokio::spawn(async move {
            bring_all(here).await;
            returns.give_back(recall, vec![(home, Leases::HANDLE)]);
        });
        false
    }

    fn bring_home(&self, node: NodeId) -> Option<JoinHandle<()>> {
        // Directories are told in line with requests that may be waiting for the programs.
        let runs = |handle: &Arc<Handle>| handle.as_open().is_some_and(OpenFile::is_run_here);
        let (programs, others) = self.here(node, None).into_iter().partition(runs);
        let bring = |here: Vec<_>| (!here.is_empty()).then(|| tokio::spawn(bring_all(here)));
        let programs = bring(programs);
        bring(others);
        programs
    }

    fn has_files(&self, node: NodeId) -> bool {
        self.has_files_here(node, None)
    }
}

/// Whether all who may open a file that is like this may do so after that is set of it, and read the same. With an access control
/// list more bits may mean fewer rights: it counts only while the group has any (fs/namei.c, `acl_permission_check`).
fn only_widens(set: &SetAttr, attr: &Attr) -> bool {
    (set.size, set.uid, set.gid) == (None, None, None)
        && set.mode.is_none_or(|mode| attr.mode & !mode == 0 && attr.xattrs.lacks_acls())
}

/// Tells a home of opens, of many at a time: who waits for it does so for a round trip, not for each of them.
async fn bring_all(handles: Vec<Arc<Handle>>) {
    let mut handles = handles.into_iter();
    let mut under_way = JoinSet::new();
    loop {
        while under_way.len() < AT_A_TIME
            && let Some(handle) = handles.next()
        {
            under_way.spawn(async move { bring(&handle).await });
        }
        if under_way.join_next().await.is_none() {
            return;
        }
    }
}

/// Tells a home of an open, and so of those that are one with it. If it does not want it any more, who uses it is told so.
async fn bring(handle: &Handle) {
    let Some(open) = handle.as_open() else { return };
    let nobody = Asker::on_behalf_of(open.caller());
    if let Err(error) = open.tell_home(nobody, Need::All).await {
        tracing::debug!(%error, node = %open.node.short(), "an open is not known at its home");
    }
}
