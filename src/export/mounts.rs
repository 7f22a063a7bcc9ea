//! The mounts that a tree spans: found when a lookup crosses into one, or by their key after a
//! restart.
//!
//! Not here: what is mounted (`mount_table`). A mount that is not the export's own is held only while it
//! is in use, since a descriptor in it makes `umount(8)` fail.
//!
//! Lock order: `Mounts::known` is a leaf.

use std::cell::Cell;
use std::collections::HashMap;
use std::ffi::OsString;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use aws_lc_rs::digest;
use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags, Statx, StatxFlags};

use super::abilities::Abilities;
use super::btrfs;
use super::clones;
use super::fd_budget::{FdBudget, FdSlot};
use super::fstab;
use super::hidden::stamp_of;
use super::mount_table::{Above, MountTable};
use super::mountinfo::{self, Device, MountLine, PlaceKey};
use super::noatime::NoAtime;
use super::sys::{self, HandleUse};
use crate::sync::Mutex;
use crate::types::{Errno, FileKind, FileName};

/// Tells apart file systems, also after a restart: type and `f_fsid`, or the device number where a
/// file system has no id or is a clone (`clones`). All subvolumes of a Btrfs have one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct FsKey(pub(super) u64);

/// Tells apart mounts. The place belongs to it: the same file system mounted read-only elsewhere must
/// not be reached through a mount that is writable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct MountKey {
    pub(super) fs: FsKey,
    pub(super) place: PlaceKey,
}

/// A mount that is in use.
#[derive(Debug)]
pub(super) struct Mount {
    pub(super) key: MountKey,
    /// The kernel's id of it, as `statx(2)` shows it.
    id: u64,
    device: Device,
    /// For `open_by_handle_at(2)`, and so not O_PATH; `None` where files have no handles to open.
    handles: Option<OwnedFd>,
    /// Its file system has all it says of files in this machine.
    at_once: bool,
    /// A directory that is open shows by its link count whether it was removed.
    pub(super) shows_removal: bool,
    /// Nobody is expected to unmount it while the tree is served.
    pub(super) stays: bool,
    /// Its file system may have the `f_fsid` of another, so that events do not say which is meant.
    pub(super) is_clone: bool,
    pub(super) noatime: NoAtime,
    /// When it was last needed, seconds since [`Mounts::began`].
    used: AtomicU64,
    _slot: Option<FdSlot>,
}

/// File systems of this machine's own disks and memory, by their numbers in the kernel's include/uapi/linux/magic.h (f2fs:
/// its own header; ZFS: its own source): btrfs, ext2 to ext4, f2fs, overlayfs, tmpfs, xfs, zfs.
const AT_ONCE: [u64; 7] = [btrfs::MAGIC, EXT, F2FS, 0x794c_7630, TMPFS, XFS, 0x2fc1_2fc1];

/// Not overlays, whose merged directories have one link for ever, nor those with subvolumes that go with all in them.
const SHOW_REMOVAL: [u64; 4] = [EXT, F2FS, TMPFS, XFS];

const EXT: u64 = 0xef53;
const F2FS: u64 = 0xf2f5_2010;
const TMPFS: u64 = 0x0102_1994;
const XFS: u64 = 0x5846_5342;

/// All mounts of a tree.
#[derive(Debug)]
pub(super) struct Mounts {
    root: Arc<Mount>,
    /// Path of the export's root in this process's view.
    place: PathBuf,
    abilities: Abilities,
    budget: FdBudget,
    began: Instant,
    table: MountTable,
    known: Mutex<Known>,
}

/// The mounts below the root that are in use.
#[derive(Debug, Default)]
struct Known {
    by_key: HashMap<MountKey, Arc<Mount>>,
    /// The latest key of each: a mount gets another when a directory above it is renamed.
    keys: HashMap<u64, MountKey>,
}

/// Where a lookup came out that crossed a mount.
pub(super) enum Crossing {
    /// In the root of a mount.
    Into(OwnedFd, Arc<Mount>),
    /// Before a mount that is not entered.
    Barred(PlaceKey),
}

// === impl Mount ===

impl Mount {
    /// A mount whose root (or any directory) is `fd`, an O_PATH descriptor.
    fn new(
        fd: BorrowedFd<'_>,
        id: u64,
        place: PlaceKey,
        (stays, is_clone): (bool, bool),
        abilities: Abilities,
        slot: Option<FdSlot>,
    ) -> Result<Self, Errno> {
        let stat = stat(fd)?;
        let handles = if abilities.handles { handle_door(fd, &stat) } else { None };
        let whole = handles.as_ref().map_or(Ok(None), |door| btrfs::top_level(door.as_fd()))?;
        let fs = FsKey::of(whole.as_ref().map_or(fd, AsFd::as_fd), &stat, is_clone)?;
        let key = MountKey { fs, place };
        let kind = rustix::fs::fstatfs(fd)?.f_type as u64;
        let (at_once, shows_removal) = (AT_ONCE.contains(&kind), SHOW_REMOVAL.contains(&kind));
        let device = (stat.stx_dev_major, stat.stx_dev_minor);
        let (noatime, used) = Default::default();
        let mount = Self {
            key,
            id,
            device,
            handles,
            at_once,
            shows_removal,
            stays,
            is_clone,
            noatime,
            used,
            _slot: slot,
        };
        mount.look_at_options();
        Ok(mount)
    }

    /// Not where that might have to wait, or another machine keeps the times.
    fn look_at_options(&self) {
        if let Some(door) = self.handles().filter(|_| self.at_once) {
            self.noatime.look(door);
        }
    }

    /// Whether what the kernel has in memory of its files is had without waiting for another machine or process.
    pub(super) const fn answers_at_once(&self) -> bool {
        self.at_once
    }

    /// The descriptor to open handles by; `None` where this file system has none.
    pub(super) fn handles(&self) -> Option<BorrowedFd<'_>> {
        self.handles.as_ref().map(AsFd::as_fd)
    }

    /// The kernel's id of the mount.
    pub(super) const fn id(&self) -> u64 {
        self.id
    }

    /// Whether what the descriptor is open on lies in this mount, and not in one on top of it.
    pub(super) fn holds(&self, fd: BorrowedFd<'_>) -> Result<bool, Errno> {
        Ok(stat(fd)?.stx_mnt_id == self.id)
    }
}

/// Opens the root of a mount in a way that `open_by_handle_at(2)` takes, if handles work there.
/// Neither FIFO nor device is opened: one may be the root of a bind mount.
fn handle_door(fd: BorrowedFd<'_>, stat: &Statx) -> Option<OwnedFd> {
    let kind = FileKind::from_mode(u32::from(stat.stx_mode))?;
    if !matches!(kind, FileKind::Directory | FileKind::Regular) {
        return None;
    }
    let (handle, _) = sys::name_to_handle(fd, c"", HandleUse::Open).ok()?;
    let door = reopen(fd, OFlags::RDONLY | OFlags::NONBLOCK).ok()?;
    sys::open_by_handle(door.as_fd(), &handle, OFlags::PATH | OFlags::CLOEXEC).ok()?;
    Some(door)
}

// === impl Mounts ===

impl Mounts {
    /// The mounts of the tree whose root is `root` (O_PATH).
    ///
    /// # Errors
    /// Those of looking at the root.
    pub(super) fn new(
        root: BorrowedFd<'_>,
        abilities: Abilities,
        budget: FdBudget,
    ) -> Result<Self, Errno> {
        let place = path_of(root)?;
        let id = stat(root)?.stx_mnt_id;
        let lines = mountinfo::read()?;
        // In a chroot that is not itself a mount, the kernel does not list what holds it.
        let key = lines.iter().find(|line| line.id == id).map_or(PlaceKey(0), MountLine::key);
        let root = Arc::new(Mount::new(root, id, key, (true, false), abilities, None)?);
        let (table, known) = (MountTable::new()?, Mutex::default());
        Ok(Self { root, place, abilities, budget, began: crate::clock::now(), table, known })
    }

    /// The mount of the export's root.
    pub(super) const fn root(&self) -> &Arc<Mount> {
        &self.root
    }

    /// Path of the export's root in this process's view.
    pub(super) fn place(&self) -> &Path {
        &self.place
    }

    /// Where `name` in the directory `parent` leads, on which the kernel says that something is
    /// mounted; `seen` are the directory's attributes. Decided from the kernel's list, before anything mounted is touched.
    ///
    /// # Errors
    /// ENOENT if nothing is mounted there any more; EXDEV if another machine or process serves it, unless one `may_wait`.
    pub(super) fn cross(
        &self,
        parent: BorrowedFd<'_>,
        seen: &Statx,
        name: &FileName,
        may_wait: bool,
    ) -> Result<Crossing, Errno> {
        let above = Above { path: path_of(parent)?, mount: seen.stx_mnt_id, stamp: stamp_of(seen) };
        let enter = |line: Option<MountLine>| {
            self.enter(parent, name, &line.ok_or(Errno::NoEnt)?, may_wait)
        };
        match enter(self.table.kept_at(&above, name.as_os())) {
            Err(Errno::NoEnt) => enter(self.table.read_at(above, name.as_os())?),
            crossed => crossed,
        }
    }

    /// ENOENT if what is mounted there is not what the line says.
    fn enter(
        &self,
        parent: BorrowedFd<'_>,
        name: &FileName,
        line: &MountLine,
        may_wait: bool,
    ) -> Result<Crossing, Errno> {
        if !line.may_be_entered() {
            return Ok(Crossing::Barred(line.key()));
        }
        if !may_wait && line.is_served() {
            return Err(Errno::XDev);
        }
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = rustix::fs::openat(parent, name.as_os(), flags, Mode::empty())?;
        if mount_id_of(fd.as_fd())? != line.id {
            return Err(Errno::NoEnt); // mounts changed meanwhile: as if the lookup came in between
        }
        let mount = self.take_in(fd.as_fd(), line)?;
        Ok(Crossing::Into(fd, mount))
    }

    /// The mount with this key, as a file id names it.
    ///
    /// # Errors
    /// ESTALE if there is none below the export.
    pub(super) fn find(&self, key: MountKey) -> Result<Arc<Mount>, Errno> {
        if key == self.root.key {
            return Ok(Arc::clone(&self.root));
        }
        if let Some(mount) = self.known.lock().by_key.get(&key) {
            mount.used.store(self.now(), Ordering::Relaxed);
            return Ok(Arc::clone(mount));
        }
        // A path that is old may lead through any other mount, which must not be asked.
        let kept = self.table.kept_by(key.place).filter(|_| self.abilities.openat2);
        match self.find_at(key, kept, ResolveFlags::CACHED) {
            Err(Errno::Stale) => {
                self.find_at(key, self.table.read_by(key.place)?, ResolveFlags::empty())
            }
            found => found,
        }
    }

    fn find_at(
        &self,
        key: MountKey,
        line: Option<MountLine>,
        resolve: ResolveFlags,
    ) -> Result<Arc<Mount>, Errno> {
        let line = line
            .filter(|line| line.may_be_entered() && line.place.starts_with(&self.place))
            .ok_or(Errno::Stale)?;
        let fd = self.open_place(&line.place, resolve).map_err(|_| Errno::Stale)?;
        if mount_id_of(fd.as_fd())? != line.id {
            return Err(Errno::Stale);
        }
        let mount = self.take_in(fd.as_fd(), &line)?;
        if mount.key == key { Ok(mount) } else { Err(Errno::Stale) }
    }

    /// The mount with this key, if it is in use.
    pub(super) fn at_hand(&self, key: MountKey) -> Option<Arc<Mount>> {
        if key == self.root.key {
            return Some(Arc::clone(&self.root));
        }
        let mount = self.known.lock().by_key.get(&key).cloned()?;
        mount.used.store(self.now(), Ordering::Relaxed);
        Some(mount)
    }

    /// The mount below the root that the kernel has this number for, if it is in use and answers at once: while its
    /// files can be opened by handles it is held, and the number is no other's.
    pub(super) fn at_hand_by_id(&self, id: u64) -> Option<Arc<Mount>> {
        let known = self.known.lock();
        let mount = known.by_id(id)?;
        if mount.handles.is_none() || !mount.at_once {
            return None;
        }
        mount.used.store(self.now(), Ordering::Relaxed);
        Some(Arc::clone(mount))
    }

    /// Something may have been mounted anew with other options.
    pub(super) fn look_at_options(&self) {
        let known: Vec<_> = self.known.lock().by_key.values().cloned().collect();
        known.iter().chain([&self.root]).for_each(|mount| mount.look_at_options());
    }

    /// Lets go of the mounts that nothing used for so long.
    pub(super) fn release_idle(&self, idle: Duration) {
        let now = self.now();
        let Known { by_key, keys } = &mut *self.known.lock();
        by_key.retain(|_, mount| {
            Arc::strong_count(mount) > 1
                || mount.used.load(Ordering::Relaxed) + idle.as_secs() > now
        });
        keys.retain(|_, key| by_key.contains_key(key));
    }

    fn take_in(&self, fd: BorrowedFd<'_>, line: &MountLine) -> Result<Arc<Mount>, Errno> {
        let place = line.key();
        let known = self.known.lock().by_id(line.id).cloned();
        if let Some(mount) = known.filter(|mount| mount.key.place == place) {
            mount.used.store(self.now(), Ordering::Relaxed);
            return Ok(mount);
        }
        let slot = Some(self.budget.take()?);
        let nature = (fstab::holds(&line.place), self.is_clone(fd, line)?);
        let mount = Arc::new(Mount::new(fd, line.id, place, nature, self.abilities, slot)?);
        mount.used.store(self.now(), Ordering::Relaxed);
        let mut known = self.known.lock();
        known.keys.insert(line.id, mount.key);
        known.by_key.insert(mount.key, Arc::clone(&mount));
        Ok(mount)
    }

    /// Whether the mount that `fd` lies in may have the `f_fsid` of another file system of the tree.
    fn is_clone(&self, fd: BorrowedFd<'_>, line: &MountLine) -> Result<bool, Errno> {
        if line.device == self.root.device {
            return Ok(false);
        }
        if !clones::is_possible(line) {
            return Ok(clones::has_borrowed_id(line));
        }
        let key_of = |fd: BorrowedFd<'_>| FsKey::of(fd, &stat(fd)?, false);
        // What is in use may be in the list no more.
        let fs = key_of(fd)?;
        let is_other = |used: &Arc<Mount>| used.key.fs == fs && used.device != line.device;
        if self.known.lock().by_key.values().any(is_other) {
            return Ok(true);
        }
        let id_of = |line: &MountLine| match self.open_place(&line.place, ResolveFlags::empty()) {
            Ok(fd) if mount_id_of(fd.as_fd())? == line.id => Ok(Some(key_of(fd.as_fd())?.0)),
            // Another process would find it.
            Err(errno @ (Errno::MFile | Errno::NFile | Errno::NoMem)) => Err(errno),
            Ok(_) | Err(_) => Ok(None),
        };
        let own = (self.root.key.fs.0, self.root.device);
        let find = |lines: &[MountLine]| clones::originals(lines, (&self.place, own), id_of);
        Ok(!self.table.is_original(line.device, find)?)
    }

    fn open_place(&self, place: &Path, resolve: ResolveFlags) -> Result<OwnedFd, Errno> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = if self.abilities.openat2 {
            let resolve = resolve | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_MAGICLINKS;
            rustix::fs::openat2(rustix::fs::CWD, place, flags, Mode::empty(), resolve)?
        } else {
            rustix::fs::open(place, flags, Mode::empty())?
        };
        Ok(fd)
    }

    fn now(&self) -> u64 {
        crate::clock::now().duration_since(self.began).as_secs()
    }
}

/// The kernel's id of the mount that a descriptor lies in, which is not waited for. The id comes unasked; who asks for
/// anything is refused by a FUSE file system of another user (fs/fuse/dir.c, `fuse_getattr`).
fn mount_id_of(fd: BorrowedFd<'_>) -> Result<u64, Errno> {
    let flags = AtFlags::EMPTY_PATH | AtFlags::NO_AUTOMOUNT | AtFlags::STATX_DONT_SYNC;
    Ok(rustix::fs::statx(fd, "", flags, StatxFlags::empty())?.stx_mnt_id)
}

// === impl Known ===

impl Known {
    fn by_id(&self, id: u64) -> Option<&Arc<Mount>> {
        self.by_key.get(self.keys.get(&id)?).filter(|mount| mount.id == id)
    }
}

// === impl FsKey ===

impl FsKey {
    fn of(fd: BorrowedFd<'_>, stat: &Statx, is_clone: bool) -> Result<Self, Errno> {
        let figures = rustix::fs::fstatfs(fd)?;
        let mut digest = digest::Context::new(&digest::SHA256);
        digest.update(&(figures.f_type as u64).to_le_bytes());
        let id = rustix::fs::fstatvfs(fd)?.f_fsid;
        if id != 0 {
            digest.update(&id.to_le_bytes());
        }
        if id == 0 || is_clone {
            digest.update(b"device");
            digest.update(&stat.stx_dev_major.to_le_bytes());
            digest.update(&stat.stx_dev_minor.to_le_bytes());
        }
        Ok(Self(mountinfo::first_u64(digest.finish().as_ref())))
    }
}

/// The attributes of what a descriptor is open on. No automount is triggered.
pub(super) fn stat(fd: BorrowedFd<'_>) -> Result<Statx, Errno> {
    let flags = AtFlags::EMPTY_PATH | AtFlags::NO_AUTOMOUNT;
    let wanted = StatxFlags::BASIC_STATS | StatxFlags::BTIME | StatxFlags::MNT_ID;
    Ok(rustix::fs::statx(fd, "", flags, wanted)?)
}

/// A descriptor, to be shared, with [`stat`] of it.
pub(super) fn with_stat(fd: OwnedFd) -> Result<(Arc<OwnedFd>, Statx), Errno> {
    let stat = stat(fd.as_fd())?;
    Ok((Arc::new(fd), stat))
}

/// Opens again what an O_PATH descriptor is open on, with the thread's present identity. The caller
/// has made sure that it is a regular file or a directory.
pub(super) fn reopen(fd: BorrowedFd<'_>, flags: OFlags) -> Result<OwnedFd, Errno> {
    let flags = flags | OFlags::CLOEXEC | OFlags::NOCTTY;
    Ok(rustix::fs::open(proc_path(fd), flags, Mode::empty())?)
}

/// Where a process finds what its descriptors are open on, by their numbers (proc_pid_fd(5)).
const DESCRIPTORS: &str = "/proc/self/fd";

thread_local! {
    /// Whether the thread's working directory is [`DESCRIPTORS`].
    static STANDS_THERE: Cell<bool> = const { Cell::new(false) };
}

/// Makes the paths to descriptors short for the calling thread, which from then on must use no relative path of its own:
/// on the way from the root the kernel would look at four directories each time.
pub fn stand_among_descriptors() {
    let stands = sys::unshare_fs().is_ok() && rustix::process::chdir(DESCRIPTORS).is_ok();
    STANDS_THERE.set(stands);
}

/// A path to what the descriptor is open on, for system calls that take only paths. It leads there
/// directly, whatever the file's own path is now, and is for following; by the calling thread alone.
pub(super) fn proc_path(fd: BorrowedFd<'_>) -> String {
    if STANDS_THERE.get() { fd.as_raw_fd().to_string() } else { process_path(fd) }
}

/// The same for any thread of this process.
pub(super) fn process_path(fd: BorrowedFd<'_>) -> String {
    format!("{DESCRIPTORS}/{}", fd.as_raw_fd())
}

/// Where the descriptor leads to, as a path in this process's view.
pub(super) fn path_of(fd: BorrowedFd<'_>) -> Result<PathBuf, Errno> {
    let path = rustix::fs::readlink(proc_path(fd), Vec::new())?;
    Ok(PathBuf::from(OsString::from_vec(path.into_bytes())))
}
