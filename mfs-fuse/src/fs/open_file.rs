//! `OpenFile`: an open file or directory of a node, and whether its home knows of it.
//!
//! A directory whose names are all remembered is opened here alone, as is a file that may be; its home is told
//! when something is wanted of the open that only the home can do (`untold`).
//!
//! Lock order: `OpenFile::listing` is held across the one request that fills it, since a directory is read by one reader at a
//! time.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

use bytes::Bytes;
use mfs::sync::Mutex;
use mfs::types::op::{LockFamily, LockHolder, OpenLock};
use mfs::types::{
    Access, Attr, Caller, Capabilities, DataVersion, Errno, FileId, FileKind, InodeNo, LockOwner,
    NodeId, OpenFlags, OpenId, Timestamp, op,
};

use super::backing::{Backing, Origin};
use super::cache::Proven;
use super::growing::Following;
use super::handle_map::{Fh, Listed};
use super::home_open::{HomeOpen, is_same_user};
use super::pages::Kept;
use super::process::Asker;
use super::rights::plain_caller;
use super::traffic::UserJob;
use super::untold::{Need, Untold};

/// An open file or directory of a node.
///
/// Reads, writes and what else the kernel may ask after the opening process is gone carry the opener's
/// identity, kept here.
#[derive(Debug)]
pub struct OpenFile {
    /// Its number in this mount.
    pub ino: InodeNo,
    /// Its number at its home.
    pub home: InodeNo,
    /// Its home.
    pub node: NodeId,
    /// The way it was opened; it stays that way until it is released.
    pub backing: Backing,
    /// What it may be used for.
    pub access: Access,
    /// Who opened it.
    pub opener: Opener,
    /// Of a directory: what was fetched and not yet given to the kernel.
    pub listing: tokio::sync::Mutex<Listed>,
    /// Of a file: that it was read to be kept.
    pub kept: OnceLock<Kept>,
    /// Of a file: that the kernel sees when it becomes longer.
    pub following: Option<Following>,
    /// What the file was when the kernel was last found to know its length.
    pub(super) checked: Mutex<Option<DataVersion>>,
    /// The thread that has written through it last.
    pub writer: AtomicU32,
    /// What is written is on the disk when that is answered: its home has opened it so.
    pub syncs: bool,
    /// It is to be, but its home has not: each change is followed by a sync ([`OpenFlags::sync`]).
    pub asks_for_sync: Option<bool>,
    /// For which job it is read and written.
    pub job: UserJob,
    /// Whether what is written through it may be kept back.
    pub writes_behind: bool,
    /// It was opened for reading alone, and nothing of it was leased: to ask for its attributes would hardly bring a lease.
    pub was_unleased: bool,
    /// How often it was read without a lease, if it is such that it could have one.
    pub unleased_reads: Option<AtomicU32>,
    /// Held while the mount has the file open itself, to read beside a mapping of this.
    pub beside: tokio::sync::Mutex<()>,
    /// Its home may have been asked for a lock of flock(2) through it, and decides all later ones (`write_behind::locks`).
    pub(super) flocks_at_home: AtomicBool,
    /// The times of the file when it was read last and that could have changed the first of them: of the last access,
    /// of data and of attributes.
    read_at: Mutex<Option<[Timestamp; 3]>>,
    /// It has asked for a lock of flock(2).
    has_flocked: AtomicBool,
    /// What the kernel calls it as the owner of ranges, once it has locked one.
    described: OnceLock<LockOwner>,
    /// What it calls the process that has last asked for a lock through it.
    locker: Mutex<Option<LockOwner>>,
    /// The conflict copy that the log has named last for it.
    copy: Mutex<Option<Bytes>>,
    /// Why nothing can be done through it any more.
    lost: OnceLock<Errno>,
    /// Its opener without CAP_FSETID, once somebody has written through it who lacks that.
    demoted: OnceLock<Box<Caller>>,
}

/// Who opened a file, and whether its home knows.
#[derive(Debug)]
pub enum Opener {
    /// The home does.
    AtHome(Caller, HomeOpen),
    /// Not yet: a directory that was opened because all of its names are remembered, or a file because its home
    /// lets this mount open it, or beside a writer.
    Here(Box<OpenedHere>),
}

/// A file or directory that is open here alone, for now.
#[derive(Debug)]
pub struct OpenedHere {
    /// Its id at its home.
    pub file: FileId,
    /// Who opened it.
    pub asker: Asker,
    /// Its attributes at that time, if they were known.
    pub attr: Option<Attr>,
    /// It was opened with O_NOATIME.
    pub keeps_atime: bool,
    /// The open for writing that it was opened beside (`beside_writer`), in place of a lease.
    pub(super) writer: Option<Fh>,
    /// Of a file: that its opener was let open it before.
    proven: Option<Proven>,
    /// Found out while he waits for an answer: later his thread may be another's.
    caller: OnceLock<Caller>,
    /// In its place until then: the mode has let him open it without groups and privileges.
    plain: Caller,
    pub(super) untold: Untold,
}

// === impl OpenedHere ===

impl OpenedHere {
    /// Opened just now.
    pub fn new(file: FileId, asker: Asker, attr: Option<Attr>) -> Self {
        let (caller, plain, untold) = (OnceLock::new(), plain_caller(asker), Untold::default());
        Self {
            file,
            asker,
            attr,
            keeps_atime: false,
            writer: None,
            proven: None,
            caller,
            plain,
            untold,
        }
    }

    /// The same for this caller, who need not be asked for.
    #[must_use]
    pub fn by(self, caller: Caller) -> Self {
        Self { caller: OnceLock::from(caller), ..self }
    }

    /// The same for one who was let open it before.
    #[must_use]
    pub fn with_proof(self, caller: Caller, proven: Proven) -> Self {
        Self { proven: Some(proven), ..self.by(caller) }
    }

    /// Whether it is a directory.
    pub fn is_directory(&self) -> bool {
        self.attr.as_ref().is_none_or(|attr| attr.kind == FileKind::Directory)
    }

    /// Whether its home would be asked to open both in the same way: files alone, since a directory has a position there.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let (Some(mine), Some(theirs)) = (&self.proven, &other.proven) else { return false };
        let callers = self.caller.get().zip(other.caller.get());
        (&self.file, mine.flags) == (&other.file, theirs.flags)
            && callers.is_some_and(|(one, other)| is_same_user(one, other))
    }

    /// How its home is asked to open it. A file, in any case: while the lease is held that it was opened under,
    /// and when it is lost, since then it can be shown that its opener was let open it.
    fn telling(&self, open: OpenId) -> op::Open {
        let plain = OpenFlags::empty();
        // Beside a writer it waits for his lease, and must not take the room of what is told before that is returned.
        let is_leased = !self.is_directory() && self.writer.is_none();
        let flags = if is_leased { OpenFlags::LEASED } else { plain };
        let (flags, proof) = match &self.proven {
            Some(Proven { flags: first, proof, .. }) => (flags | *first, Some(proof.clone())),
            None => (flags, None),
        };
        op::Open { proof, ..op::Open::new(self.file.clone(), open, Access::Read, flags) }
    }
}

// === impl OpenFile ===

impl OpenFile {
    /// An open of the file with the number `home` at `node`, by this way; its number in this mount is `ino`.
    pub fn new(
        (node, home, ino): (NodeId, InodeNo, InodeNo),
        backing: Backing,
        access: Access,
        opener: Opener,
        following: Option<Following>,
    ) -> Self {
        let (listing, kept, job, read_at, described, copy, lost) = Default::default();
        Self {
            ino,
            home,
            node,
            backing,
            access,
            opener,
            listing,
            kept,
            following,
            job,
            checked: Mutex::default(),
            writer: AtomicU32::new(0),
            syncs: false,
            asks_for_sync: None,
            writes_behind: false,
            was_unleased: false,
            unleased_reads: None,
            beside: tokio::sync::Mutex::default(),
            flocks_at_home: AtomicBool::new(false),
            read_at,
            has_flocked: AtomicBool::new(false),
            described,
            locker: Mutex::default(),
            copy,
            lost,
            demoted: OnceLock::new(),
        }
    }

    /// Whether a reading of the file, which is due to change its time of access, may have: it has not if it did not
    /// the last time. Not all file systems keep that time (`noatime`, mount(8)).
    pub fn may_change_access(&self, attr: &Attr) -> bool {
        let times = [attr.atime, attr.mtime, attr.ctime];
        // Of what is used directly nobody tells when it was read.
        matches!(self.backing, Backing::Local(_))
            || self.read_at.lock().replace(times) != Some(times)
    }

    /// Bytes that were written through it are in this conflict copy. Whether they are the first.
    pub fn note_copy(&self, copy: &Bytes) -> bool {
        self.copy.lock().replace(copy.clone()).as_ref() != Some(copy)
    }

    /// Whose a lock is that is asked for through this open, `fh`. Where that cannot be read one of byte ranges is the process's.
    pub fn holder(
        &self,
        (asker, fh): (Asker, Fh),
        family: LockFamily,
        named: LockOwner,
    ) -> (LockOwner, LockHolder) {
        if family == LockFamily::Flock {
            self.has_flocked.store(true, Relaxed);
        } else if !self.is_description(asker, named) {
            return (named, LockHolder::Process);
        }
        (fh.as_owner(), LockHolder::Description)
    }

    /// Whether it is what the kernel names so as the owner of a range.
    ///
    /// Each owner is looked at once. The kernel names a process by the address of its table of descriptors, and this description by
    /// its own (fs/locks.c): as both were there together, they never have the same name.
    fn is_description(&self, asker: Asker, named: LockOwner) -> bool {
        if self.described.get() != Some(&named) && *self.locker.lock() != Some(named) {
            match asker.locks_by() {
                Some(LockHolder::Process) => *self.locker.lock() = Some(named),
                Some(LockHolder::Description) => _ = self.described.get_or_init(|| named),
                None => {}
            }
        }
        self.described.get() == Some(&named)
    }

    /// The owner of ranges that the kernel names so. It names a description by its address, which the next one has before the home
    /// has heard that this one, `fh`, is closed.
    pub fn owner(&self, fh: Fh, named: LockOwner) -> LockOwner {
        if self.described.get() == Some(&named) { fh.as_owner() } else { named }
    }

    /// Whether it has ever asked for a lock that is its own, as by flock(2).
    pub fn has_own_locks(&self) -> bool {
        self.has_flocked.load(Relaxed) || self.described.get().is_some()
    }

    /// Whether it is a directory that was opened here alone.
    pub fn is_directory_here(&self) -> bool {
        matches!(&self.opener, Opener::Here(here) if here.is_directory())
    }

    /// What is known of it, if it was opened here alone.
    pub fn as_here(&self) -> Option<&OpenedHere> {
        match &self.opener {
            Opener::AtHome(..) => None,
            Opener::Here(here) => Some(here),
        }
    }

    /// The open for writing that it was opened beside, if it was (`beside_writer`).
    pub(super) fn writer_at_opening(&self) -> Option<Fh> {
        self.as_here()?.writer
    }

    /// Whether it is a program that was started without a message.
    pub fn is_run_here(&self) -> bool {
        let Opener::Here(here) = &self.opener else { return false };
        here.proven.as_ref().is_some_and(Proven::runs)
    }

    /// Whether its home knows of the open.
    pub fn is_at_home(&self) -> bool {
        self.number().is_some()
    }

    /// By which number its home knows it, if it does.
    pub fn number(&self) -> Option<OpenId> {
        match &self.opener {
            Opener::AtHome(_, home) => Some(home.number()),
            Opener::Here(here) => here.untold.numbers().next(),
        }
    }

    /// From now on all that is done through it fails with this.
    pub fn lose(&self, errno: Errno) {
        let _ = self.lost.set(errno); // the first reason stands
        self.home_open().into_iter().for_each(|home| home.lose(errno));
    }

    /// Which version is to go with what was written through it over `known`: none that the file can have if it has lost its locks, so that
    /// the bytes go into a conflict copy.
    pub fn version_for(&self, known: DataVersion) -> DataVersion {
        if self.is_lost() { DataVersion::UNKNOWN } else { known }
    }

    /// Whether [`Self::lose`] was called, for this open or for one whose locks are its own, too.
    pub fn is_lost(&self) -> bool {
        self.why_lost().is_some()
    }

    fn why_lost(&self) -> Option<Errno> {
        self.lost.get().copied().or_else(|| self.home_open()?.lost())
    }

    /// Whether it can be used still.
    ///
    /// # Errors
    /// Why not.
    pub fn check(&self) -> Result<(), Errno> {
        self.why_lost().map_or(Ok(()), Err)?;
        let Backing::Remote(remote) = &self.backing else { return Ok(()) };
        // Its locks may be on another open of the home than the one that it reads and writes through.
        let other = match &self.opener {
            Opener::AtHome(_, home) => home.apart(),
            Opener::Here(here) => here.untold.numbers().nth(1),
        };
        self.number().into_iter().chain(other).try_for_each(|open| remote.check(open))
    }

    /// Makes sure that its home knows of the open, and says by which number.
    ///
    /// # Errors
    /// That of [`Self::check`]; those of opening; ENOENT for a directory that was removed, as reading it says on one machine.
    pub async fn bring_home(&self, asker: Asker) -> Result<OpenId, Errno> {
        self.check()?;
        self.tell_home(asker, Need::Any).await
    }

    /// The same for who has looked whether it can be used still, or need not.
    pub(super) async fn tell_home(&self, asker: Asker, need: Need) -> Result<OpenId, Errno> {
        match &self.opener {
            Opener::AtHome(_, home) => Ok(home.number()),
            Opener::Here(here) => Ok(self.tell(here, asker, need, None).await?.0),
        }
    }

    /// Tells another node of an open that it does not know, together with its first lock. Whether it has that now.
    ///
    /// # Errors
    /// Those of [`Self::bring_home`].
    pub(super) async fn bring_home_locked(
        &self,
        asker: Asker,
        lock: OpenLock,
    ) -> Result<bool, Errno> {
        let (Opener::Here(here), Backing::Remote(_)) = (&self.opener, &self.backing) else {
            return Ok(false);
        };
        self.check()?;
        Ok(self.tell(here, asker, Need::Own, Some(lock)).await?.1)
    }

    /// By which number its home knows it, and whether that has just taken the lock.
    async fn tell(
        &self,
        here: &OpenedHere,
        asker: Asker,
        need: Need,
        lock: Option<OpenLock>,
    ) -> Result<(OpenId, bool), Errno> {
        let mut is_locked = false;
        let telling = here.untold.tell(need, async || {
            let number = self.backing.new_open();
            let call = op::Open { lock, ..here.telling(number) };
            is_locked = self.backing.call(&self.origin(asker), call).await?.locked;
            Ok(number)
        });
        match telling.await {
            Err(Errno::Stale) if here.is_directory() => Err(Errno::NoEnt),
            told => Ok((told?, is_locked)),
        }
    }

    /// What its home is to close, now that it was released. Waits if it is just being told.
    pub async fn left_at_home(&self) -> Vec<OpenId> {
        match &self.opener {
            Opener::AtHome(_, home) => home.left().await,
            Opener::Here(here) => here.untold.left().await,
        }
    }

    /// As [`Self::bring_home`], for a lock of this holder: no other has a part in that open.
    ///
    /// # Errors
    /// The same.
    pub async fn bring_home_alone(&self, asker: Asker, by: LockHolder) -> Result<OpenId, Errno> {
        self.check()?;
        match &self.opener {
            Opener::AtHome(_, home) if self.locks_in_common(by) => Ok(home.number()),
            Opener::AtHome(_, home) => home.alone(self, asker).await,
            Opener::Here(_) => self.tell_home(asker, Need::Own).await,
        }
    }

    /// Whether a lock of this holder is taken through what it shares with the other opens of its process. Those of a job move with it.
    pub(super) fn locks_in_common(&self, by: LockHolder) -> bool {
        by == LockHolder::Process
            && self.job.is_none()
            && self.home_open().is_some_and(HomeOpen::is_of_one_process)
    }

    /// What its home has open for it, if that was opened there.
    pub const fn home_open(&self) -> Option<&HomeOpen> {
        match &self.opener {
            Opener::AtHome(_, home) => Some(home),
            Opener::Here(_) => None,
        }
    }

    /// The opener's identity, and the signals of who waits now.
    pub fn origin(&self, asker: Asker) -> Origin<'_> {
        Origin::of(asker, self.caller())
    }

    /// Whether what is written through it leaves the set-id bits of the file.
    pub fn keeps_set_id(&self) -> bool {
        self.caller().capabilities.contains(Capabilities::FSETID)
    }

    /// From now on it does not, whoever writes: what several have written may go home together.
    pub fn demote(&self) {
        if self.keeps_set_id() {
            let demoted = Box::new(self.caller().without(Capabilities::FSETID));
            let _ = self.demoted.set(demoted); // another writer has done the same
        }
    }

    /// The same if this thread, which is about to change the data, may not leave them.
    pub fn demote_to(&self, asker: Asker) {
        if self.keeps_set_id() && !asker.caller().capabilities.contains(Capabilities::FSETID) {
            self.demote();
        }
    }

    /// A thread waits for what is read through it. If that is of its opener, his groups and privileges count from now on.
    pub fn meet(&self, asker: Asker) {
        if let Opener::Here(here) = &self.opener
            && (asker.uid, asker.gid) == (here.asker.uid, here.asker.gid)
        {
            here.caller.get_or_init(|| asker.caller());
        }
    }

    /// Who opened it.
    pub fn caller(&self) -> &Caller {
        if let Some(demoted) = self.demoted.get() {
            return demoted;
        }
        match &self.opener {
            Opener::AtHome(caller, _) => caller,
            Opener::Here(here) => here.caller.get().unwrap_or(&here.plain),
        }
    }
}
