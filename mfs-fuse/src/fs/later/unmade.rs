//! `Unmade`: a new file that a program has open, and of which its home has not heard.
//!
//! What is written to it in order, and what is set of it, is kept here. It is made when it is closed, when anything else is
//! wanted of it or of its directory, or after a moment. From then on it is a file like all others.
//!
//! Only its home knows the number that programs will see of it. Until then the kernel has it under one that is made up, and
//! believes nothing of it, so that stat(2) comes here (`inode_map`).
//!
//! Lock order: `UnmadeFiles::by_open` is a leaf. `Unmade::state` is held while the file is entered into the tables of the mount,
//! and before all of their locks.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use mfs::clock::since_boot;
use mfs::sync::Mutex;
use mfs::types::op::{self, Contents, MAX_OPENED};
use mfs::types::{Access, Attr, Errno, FileKind, FileName, InodeNo, OpenFlags, SetAttr, Xattrs};
use tokio::sync::Notify;

use super::habit::Habit;
use super::making::Making;
use super::{Awaited, Change, Part};
use crate::fs::backing::Backing;
use crate::fs::cache::{Deferred, Reached};
use crate::fs::handle_map::Fh;
use crate::fs::inode_map::Subject;
use crate::fs::process::Asker;
use crate::fs::write_behind::{foreseen, may_wait};
use crate::fs::{Keeps, MountedFs, Opened, Request};

/// The bits of a mode that say who may do what, and nothing else.
const PERMISSIONS: u16 = 0o777;

/// The bit of a directory's mode by which new files get its group.
const SET_GROUP: u16 = 0o2000;

/// The files that are not made yet, or were refused and are still open.
#[derive(Debug, Default)]
pub(in crate::fs) struct UnmadeFiles {
    by_open: Mutex<HashMap<Fh, Arc<Unmade>>>,
    /// How many those are.
    count: AtomicUsize,
}

/// One of them.
#[derive(Debug)]
pub(super) struct Unmade {
    /// Its number in the kernel.
    pub(super) ino: InodeNo,
    pub(super) fh: Fh,
    /// Who has made it.
    pub(super) maker: Asker,
    change: Arc<Change>,
    /// Nothing more is to be kept for it.
    pub(super) closed: Notify,
    pub(super) state: Mutex<State>,
}

/// What has become of it.
#[derive(Debug)]
pub(super) struct State {
    pub(super) stage: Stage,
    /// The kernel has released its open.
    pub(super) is_closed: bool,
    /// What it is expected to be like when it is new.
    attr: Attr,
    data: BytesMut,
    /// When the last of that was written.
    written: Duration,
    set: SetAttr,
}

/// How far it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// More may be kept.
    Gathering,
    /// Its home is being asked.
    Sent,
    /// It is in the tables of the mount.
    Made,
    /// It will never be.
    Refused(Errno),
}

// === impl UnmadeFiles ===

impl UnmadeFiles {
    fn insert(&self, unmade: &Arc<Unmade>) {
        let mut by_open = self.by_open.lock();
        by_open.insert(unmade.fh, Arc::clone(unmade));
        self.count.store(by_open.len(), Ordering::Release);
    }

    pub(super) fn remove(&self, fh: Fh) {
        let mut by_open = self.by_open.lock();
        by_open.remove(&fh);
        self.count.store(by_open.len(), Ordering::Release);
    }

    fn of_open(&self, fh: Fh) -> Option<Arc<Unmade>> {
        self.is_any().then(|| self.by_open.lock().get(&fh).cloned())?
    }

    fn of_file(&self, ino: InodeNo) -> Option<Arc<Unmade>> {
        self.find(|file| file.ino == ino)
    }

    fn find(&self, is_it: impl Fn(&Unmade) -> bool) -> Option<Arc<Unmade>> {
        self.is_any().then(|| self.by_open.lock().values().find(|file| is_it(file)).cloned())?
    }

    fn is_any(&self) -> bool {
        self.count.load(Ordering::Acquire) > 0
    }
}

// === impl Unmade ===

impl Unmade {
    /// Takes out what is kept: nothing more is.
    pub(super) fn take(&self, now: Duration) -> Contents {
        let mut state = self.state.lock();
        state.stage = Stage::Sent;
        Contents {
            data: std::mem::take(&mut state.data).freeze(),
            delay: now.saturating_sub(state.written),
            set: std::mem::take(&mut state.set),
            closes: state.is_closed,
        }
    }

    /// Has it made at once, and waits for that.
    async fn made(&self, fs: &MountedFs, asker: Asker) -> Result<(), Errno> {
        fs.await_later(asker, Awaited(vec![self.change.hurry()])).await?;
        match self.state.lock().stage {
            Stage::Made => Ok(()),
            Stage::Refused(errno) => Err(errno),
            Stage::Gathering | Stage::Sent => Err(Errno::Io), // who was to make it has met a fault
        }
    }
}

// === impl State ===

impl State {
    /// What the file will be like.
    fn foreseen(&self) -> Attr {
        foreseen(&self.attr, &self.set, self.data.len() as u64)
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// [`Self::create`] of what may be made later: also gives what is to be waited for by nobody. `None`: it takes the usual way.
    ///
    /// Not for jobs, whose images name files by the numbers that the kernel has of them.
    pub fn create_later(
        self: &Arc<Self>,
        (asker, umask): (Asker, u32),
        (parent, name): (InodeNo, &FileName),
        mode: u16,
        (access, flags): (Access, OpenFlags),
    ) -> Option<(Attr, Opened, impl Future<Output = ()> + Send + use<>)> {
        let Subject::File { node, file: directory, home } = self.inodes.find(parent)? else {
            return None;
        };
        let at = Reached { home, file: &directory };
        let (cache, now) = (self.cache.node(node), since_boot());
        let is_plain =
            access.writes() && !flags.intersects(OpenFlags::AT_ONCE) && mode & !PERMISSIONS == 0;
        if !is_plain || !cache.makes_later(now, asker.uid, at) || asker.job().is_some() {
            return None;
        }
        self.cache.later.habits.with(asker.tid, Habit::defers).unwrap_or(true).then_some(())?;
        let Ok(Backing::Remote(remote)) = self.nodes.backing_of(node, &directory) else {
            return None;
        };
        let under_way = self.begin_later((node, home), Part::Name(name.clone()), None)?;
        // A default access control list would decide its mode.
        let before =
            under_way.change.before.as_ref().filter(|before| before.xattrs.lacks_acls())?;
        if !cache.agrees(asker.uid, before) {
            return None;
        }
        // The lease is looked at once more: a home that has asked for it meanwhile was not told to wait for this.
        let deferred = Deferred::creation(&cache, since_boot(), at, name)?;
        let fh = self.handles.reserve();
        let ino = self.inodes.admit_unmade(node, fh.0)?;
        let permitted = mode & !(u16::try_from(umask).unwrap_or(PERMISSIONS));
        let attr = Attr { ino, ..new_in(before, asker, permitted) };
        let (data, set) = Default::default();
        let stage = Stage::Gathering;
        let state = State { stage, is_closed: false, attr: attr.clone(), data, written: now, set };
        let (change, state) = (Arc::clone(&under_way.change), Mutex::new(state));
        let unmade =
            Arc::new(Unmade { ino, fh, maker: asker, change, closed: Notify::new(), state });
        self.unmade.insert(&unmade);
        let (name, open) = (name.clone(), remote.new_open());
        let create =
            op::Create { parent: directory, name, open, mode, access, flags, contents: None };
        let caller = Request::of(asker).with_umask(umask).caller;
        let making = Making { fs: Arc::clone(self), unmade, under_way, remote, caller, create };
        Some((attr, Opened { fh, ino, file: None, keeps: Keeps::Nothing }, making.run(deferred)))
    }

    /// [`Self::write`] to a file that is not made yet; does not wait. `None`: it takes the usual way.
    pub(in crate::fs) fn write_unmade(&self, fh: Fh, offset: u64, data: &[u8]) -> Option<u32> {
        let unmade = self.unmade.of_open(fh)?;
        let mut state = unmade.state.lock();
        let follows = offset == state.data.len() as u64;
        let fits = state.data.len() + data.len() <= MAX_OPENED as usize;
        if state.stage != Stage::Gathering || !follows || !fits {
            return None;
        }
        state.data.extend_from_slice(data);
        self.inodes.reaches(unmade.ino, state.data.len() as u64);
        (state.written, state.set.mtime) = (since_boot(), None);
        u32::try_from(data.len()).ok()
    }

    /// [`Self::cut_later`] of such a file.
    pub(in crate::fs) fn cut_unmade(&self, fh: Fh, size: u64) -> Option<Attr> {
        let unmade = self.unmade.of_open(fh)?;
        let mut state = unmade.state.lock();
        if state.stage != Stage::Gathering || size != state.data.len() as u64 {
            return None;
        }
        (state.written, state.set.mtime) = (since_boot(), None);
        Some(state.foreseen())
    }

    /// [`Self::setattr`] of such a file by who has made it, with whose rights it will be set. What it is like then.
    pub(in crate::fs) fn set_unmade(
        &self,
        asker: Asker,
        ino: InodeNo,
        set: &SetAttr,
    ) -> Option<Attr> {
        // Another of the same user may have other groups or capabilities.
        let keeps_owner = set.uid.is_none() && set.gid.is_none();
        let is_his = |file: &Arc<Unmade>| {
            (file.maker.uid, file.maker.gid) == (asker.uid, asker.gid)
                && (keeps_owner || file.maker.tid == asker.tid)
        };
        let unmade = self.unmade.of_file(ino).filter(is_his)?;
        let mut state = unmade.state.lock();
        if state.stage != Stage::Gathering || !may_wait(set, &state.attr, true) {
            return None;
        }
        state.set = state.set.followed_by(set);
        Some(state.foreseen())
    }

    /// What such a file is like, for the kernel alone: it looks whether who has just made it may open it (fs/namei.c, `may_open`).
    pub(in crate::fs) fn attr_unmade(
        &self,
        asker: Asker,
        ino: InodeNo,
    ) -> Option<(Attr, Duration)> {
        let unmade = self.unmade.of_file(ino).filter(|file| file.maker == asker)?;
        let is_opening = asker.is_in_open();
        let state = unmade.state.lock();
        (is_opening && state.stage == Stage::Gathering).then(|| (state.foreseen(), Duration::ZERO))
    }

    /// [`Self::lookup`] of such a file by who has made it and gives it its times or mode by its name, as unzip(1) does.
    pub(in crate::fs) fn entry_unmade(
        &self,
        asker: Asker,
        parent: InodeNo,
        name: &FileName,
    ) -> Option<Attr> {
        let directory = self.unmade.is_any().then(|| self.home_of(parent))??;
        let unmade = self.unmade.find(|Unmade { maker, change, .. }| {
            (*maker, change.directory) == (asker, directory)
                && matches!(&change.part, Part::Name(own) if own == name)
        })?;
        asker.only_sets().then_some(())?;
        let state = unmade.state.lock();
        (state.stage == Stage::Gathering).then(|| self.inodes.admit_to_set(unmade.ino))??;
        Some(state.foreseen())
    }

    /// Whether a file is one that is not made yet; nothing has given it extended attributes.
    pub(in crate::fs) fn is_unmade(&self, ino: InodeNo) -> bool {
        self.unmade.of_file(ino).is_some_and(|file| file.state.lock().stage == Stage::Gathering)
    }

    /// Whether a descriptor is of such a file, or of one that is just being made: nothing is to be done when it is closed.
    pub(in crate::fs) fn is_open_unmade(&self, fh: Fh) -> bool {
        let is_unmade = |stage| matches!(stage, Stage::Gathering | Stage::Sent);
        self.unmade.of_open(fh).is_some_and(|file| is_unmade(file.state.lock().stage))
    }

    /// The kernel releases an open. Whether it was of a file that is not made: then that is woken, and sees to the rest.
    pub fn release_unmade(&self, fh: Fh) -> bool {
        let Some(unmade) = self.unmade.of_open(fh) else { return false };
        let mut state = unmade.state.lock();
        state.is_closed = true;
        let stage = state.stage;
        drop(state);
        match stage {
            Stage::Gathering => unmade.closed.notify_one(),
            Stage::Refused(_) => self.unmade.remove(fh),
            Stage::Sent | Stage::Made => {}
        }
        stage != Stage::Made
    }

    /// Sees to it that the home has the file of this number. Whether it had not.
    ///
    /// # Errors
    /// Why it could not be made; the home is out of reach; EINTR if who waits is killed.
    pub(in crate::fs) async fn make_file(&self, asker: Asker, ino: InodeNo) -> Result<bool, Errno> {
        match self.unmade.of_file(ino) {
            Some(unmade) => unmade.made(self, asker).await.map(|()| true),
            None => Ok(false),
        }
    }

    /// The same for the file of an open.
    pub(in crate::fs) async fn make_open(&self, asker: Asker, fh: Fh) -> Result<(), Errno> {
        match self.unmade.of_open(fh) {
            Some(unmade) => unmade.made(self, asker).await,
            None => Ok(()),
        }
    }
}

/// What a file is like that is made in such a directory (open(2), O_CREAT). The kernel decides by this what may be set of it.
fn new_in(directory: &Attr, maker: Asker, mode: u16) -> Attr {
    let now = MountedFs::now();
    Attr {
        kind: FileKind::Regular,
        mode,
        nlink: 1,
        uid: maker.uid,
        gid: if directory.mode & SET_GROUP == 0 { maker.gid } else { directory.gid },
        size: 0,
        blocks: 0,
        atime: now,
        mtime: now,
        ctime: now,
        btime: None,
        xattrs: Xattrs::Unknown,
        ..directory.clone()
    }
}
