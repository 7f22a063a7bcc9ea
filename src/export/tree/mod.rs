//! The tree itself: from a file id to a file, from a file to an entry, one component at a time.
//!
//! The one place that creates entries, and so the one place that decides what a peer may know of. A
//! file is held by an O_PATH descriptor, which gives no access to its data and wakes no FIFO, socket
//! or device.

mod found;

use std::ffi::CString;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags, StatxAttributes, StatxFlags};

pub(super) use self::found::{Found, Node, attr_of};
use super::abilities::Abilities;
use super::awaited::Awaited;
use super::btrfs;
use super::delegation::Delegations;
use super::fd_budget::FdBudget;
use super::file_id::{FileRef, Seal};
use super::hidden::{Hidden, Reached, inode_key};
use super::impersonate::Impersonation;
use super::inherited::Inherited;
use super::kernel_lease::KernelLeases;
use super::mounts::{Crossing, Mount, Mounts, stat, with_stat};
use super::numbers::{Identity, Numbers};
use super::one_go::{self, Opened};
use super::open_index::OpenIndex;
use super::pinned::Pinned;
use super::programs::Programs;
use super::recent::Recent;
use super::sys::{self, HandleUse, KernelHandle};
use super::watch::Watch;
use super::xattr::summarise;
use crate::types::op::Entry;
use crate::types::{Attr, Caller, Errno, FileId, FileKind, FileName, InodeNo, Timestamp, Xattrs};

/// What all operations of one export share.
#[derive(Debug)]
pub(super) struct Tree {
    pub(super) seal: Arc<Seal>,
    pub(super) numbers: Numbers,
    pub(super) mounts: Mounts,
    pub(super) hidden: Hidden,
    pub(super) pinned: Pinned,
    pub(super) opens: OpenIndex,
    /// What is kept there, though it may be removed.
    pub(super) anchored: OpenIndex,
    pub(super) inherited: Inherited,
    pub(super) kernel_leases: KernelLeases,
    pub(super) delegations: OnceLock<Delegations>,
    pub(super) awaited: Awaited,
    pub(super) programs: Arc<Programs>,
    pub(super) recent: Recent,
    pub(super) watch: Watch,
    pub(super) budget: FdBudget,
    pub(super) abilities: Abilities,
    pub(super) root: OwnedFd,
}

// === impl Tree ===

impl Tree {
    /// The file that an id names.
    ///
    /// # Errors
    /// ESTALE if it is gone, or the id is not this export's; ENOENT if it is hidden.
    pub(super) fn find(&self, id: &FileId) -> Result<Node, Errno> {
        if let Some(Opened { fd, mount, handle, .. }) = one_go::opened(id) {
            let stat = stat(fd.as_fd())?;
            if stat.stx_nlink > 0 && !self.hidden.refuses(&stat, Reached::Id) {
                return Ok(Node::File(Found::known(id, fd, mount, stat, Some(handle))));
            }
            one_go::forget(id);
        }
        let ((fd, stat), mount, handle) = match self.seal.unseal(id)? {
            FileRef::Barred(place) => return Ok(Node::Barred(place)),
            FileRef::Root => {
                let fd = rustix::io::fcntl_dupfd_cloexec(&self.root, 0)?;
                (with_stat(fd)?, Arc::clone(self.mounts.root()), None)
            }
            FileRef::Pinned { life, index } => {
                let (fd, mount) = self.find_pinned(id, life, index)?;
                (with_stat(fd)?, mount, None)
            }
            FileRef::Handle(key, handle) => {
                let mount = self.mounts.find(key)?;
                let door = mount.handles().ok_or(Errno::Stale)?;
                let open = || {
                    open_by_handle(door, &handle, BY_HANDLE).or_else(|error| {
                        // A file that was unlinked has no handle any more, but lives on while it is open.
                        let inherited = || self.inherited.find(&mount, &handle);
                        self.without_name(id).or_else(inherited).ok_or(error.into())
                    })
                };
                (self.recent.find_or(id, &mount, open)?, mount, Some(handle))
            }
        };
        if self.hidden.refuses(&stat, Reached::Id) {
            return Err(Errno::NoEnt);
        }
        let found = Found::known(id, fd, mount, stat, handle);
        self.keep_at_hand(id, &found);
        Ok(Node::File(found))
    }

    /// The same for who needs to know only which file it is, and of what kind: its attributes may be those of when the
    /// operation began.
    ///
    /// # Errors
    /// As [`Self::find`].
    pub(super) fn reach(&self, id: &FileId) -> Result<Node, Errno> {
        match one_go::opened(id).filter(|opened| opened.stat.stx_nlink > 0) {
            Some(Opened { fd, mount, handle, stat }) => {
                Ok(Node::File(Found::known(id, fd, mount, stat, Some(handle))))
            }
            None => self.find(id),
        }
    }

    fn find_pinned(
        &self,
        id: &FileId,
        life: u64,
        index: u64,
    ) -> Result<(OwnedFd, Arc<Mount>), Errno> {
        let (fd, mount) = self.pinned.find(life, index)?;
        let own = stat(fd.as_fd())?;
        if own.stx_nlink == 0 && self.without_name(id).is_none() {
            self.pinned.forget(index);
            return Err(Errno::Stale);
        }
        if FileKind::from_mode(u32::from(own.stx_mode)) == Some(FileKind::Directory) {
            // Above a mount lies another file system, which might not answer.
            let is_within = !own.stx_attributes.contains(StatxAttributes::MOUNT_ROOT);
            let flags = AtFlags::STATX_DONT_SYNC | AtFlags::NO_AUTOMOUNT;
            let parent = is_within.then(|| rustix::fs::statx(&fd, c"..", flags, StatxFlags::INO));
            self.pinned.enter(index, parent.and_then(Result::ok).as_ref().map(inode_key));
        }
        Ok((fd, mount))
    }

    /// Lets go of pinned files that were removed and are not open.
    pub(super) fn unpin_removed(&self) {
        self.pinned
            .sweep(|file| self.seal.seal(file).is_ok_and(|id| self.without_name(&id).is_some()));
    }

    /// Whether it is the file system that would say ESTALE of an id, and so that its file was removed.
    pub(super) fn has_handle(&self, id: &FileId) -> bool {
        let Ok(FileRef::Handle(key, _)) = self.seal.unseal(id) else { return false };
        self.mounts.find(key).is_ok_and(|mount| mount.handles().is_some())
    }

    /// A file that may have no name any more: what is open, or is about to be.
    fn without_name(&self, id: &FileId) -> Option<OwnedFd> {
        let awaited = || self.awaited.find(id).or_else(|| self.anchored.find(id));
        self.opens.find(id).or_else(awaited)
    }

    /// The directory that an id names, for an operation that changes something in it.
    ///
    /// # Errors
    /// As [`Self::find`]; ENOTDIR; EROFS for a mount that is not entered.
    pub(super) fn find_dir(&self, id: &FileId) -> Result<Found, Errno> {
        let found = self.reach(id)?.for_change()?;
        if found.kind()? == FileKind::Directory { Ok(found) } else { Err(Errno::NotDir) }
    }

    /// One component further, with the caller's right to search the directory. No link is followed.
    ///
    /// # Errors
    /// Those of open(2) with O_PATH; ENOENT for what is hidden.
    pub(super) fn step(
        &self,
        caller: &Caller,
        parent: &Found,
        name: &FileName,
    ) -> Result<Node, Errno> {
        let opened = {
            let _as_caller = Impersonation::begin(caller)?;
            self.open_child(parent, name)
        };
        self.admit_child(parent, name, opened)
    }

    /// As [`Self::step`], where the right to search the directory has been established.
    pub(super) fn step_permitted(&self, parent: &Found, name: &FileName) -> Result<Node, Errno> {
        self.admit_child(parent, name, self.open_child(parent, name))
    }

    /// The same for a listing, which on one machine does not wait for what is mounted in its directory.
    ///
    /// # Errors
    /// EXDEV where that is served by another machine or process.
    pub(super) fn step_listed(&self, parent: &Found, name: &FileName) -> Result<Node, Errno> {
        match self.open_child(parent, name) {
            Err(Errno::XDev) if !self.hides(parent, name) => self.cross(parent, name, false),
            opened => self.admit_child(parent, name, opened),
        }
    }

    fn admit_child(
        &self,
        parent: &Found,
        name: &FileName,
        opened: Result<OwnedFd, Errno>,
    ) -> Result<Node, Errno> {
        // Judged after the caller's right to look at all, so that hidden looks like absent to everybody.
        match opened {
            Ok(_) | Err(Errno::XDev) if self.hides(parent, name) => Err(Errno::NoEnt),
            // Without openat2 the kernel could not be asked to stop before a mount.
            Ok(fd) if !self.abilities.openat2 && !parent.mount.holds(fd.as_fd())? => {
                self.cross(parent, name, true)
            }
            Ok(fd) => match self.admit(fd, &parent.mount, Reached::Name)? {
                found if found.is_placeholder() => Ok(Node::Barred(btrfs::place_of(
                    parent.mount.key,
                    parent.handle.as_ref(),
                    name,
                ))),
                found => Ok(Node::File(found)),
            },
            Err(Errno::XDev) => self.cross(parent, name, true),
            Err(errno) => Err(errno),
        }
    }

    fn cross(&self, parent: &Found, name: &FileName, may_wait: bool) -> Result<Node, Errno> {
        match self.mounts.cross(parent.as_fd(), &parent.stat, name, may_wait)? {
            Crossing::Barred(place) => Ok(Node::Barred(place)),
            Crossing::Into(fd, mount) => Ok(Node::File(self.admit(fd, &mount, Reached::Mount)?)),
        }
    }

    /// Whether a name in a directory is hidden.
    pub(super) fn hides(&self, parent: &Found, name: &FileName) -> bool {
        self.hidden.refuses_name(&parent.stat, name.as_os())
    }

    /// Whether a name in a directory is hidden or leads to something hidden. For changes, which do not
    /// look the name up: in a directory that folds case, another name leads there too.
    pub(super) fn protects(&self, parent: &Found, name: &FileName) -> bool {
        self.hides(parent, name)
            || (self.hidden.is_beside_hidden(&parent.stat)
                && self
                    .open_child(parent, name)
                    .and_then(|fd| stat(fd.as_fd()))
                    .is_ok_and(|stat| self.hidden.refuses(&stat, Reached::Mount)))
    }

    /// Opens a name with O_PATH, without crossing a mount where the kernel can be asked not to.
    fn open_child(&self, parent: &Found, name: &FileName) -> Result<OwnedFd, Errno> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(if self.abilities.openat2 {
            rustix::fs::openat2(&parent.fd, name.as_os(), flags, Mode::empty(), CONFINED)?
        } else {
            rustix::fs::openat(&parent.fd, name.as_os(), flags, Mode::empty())?
        })
    }

    /// Takes a file just reached into the tree, unless it is hidden.
    ///
    /// # Errors
    /// ENOENT if it is hidden.
    pub(super) fn admit(
        &self,
        fd: OwnedFd,
        mount: &Arc<Mount>,
        reached: Reached,
    ) -> Result<Found, Errno> {
        let stat = stat(fd.as_fd())?;
        if self.hidden.refuses(&stat, reached) {
            return Err(Errno::NoEnt);
        }
        let handle = match mount.handles() {
            None => None,
            Some(_) => match sys::name_to_handle(fd.as_fd(), c"", HandleUse::Open) {
                Ok((handle, _)) => Some(handle),
                // Some file systems have handles for some of their files.
                Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => None,
                Err(error) => return Err(error.into()),
            },
        };
        Ok(Found::new(fd, Arc::clone(mount), stat, handle))
    }

    /// Id and attributes of what was found.
    pub(super) fn entry(&self, node: &Node) -> Result<Entry, Errno> {
        Ok(Entry { file: self.file_id(node)?, attr: self.whole_attr(node)? })
    }

    /// Id and attributes for something that was made in a directory and removed at once by somebody else. Like any id of a removed
    /// file it is stale.
    pub(super) fn entry_of_gone(&self, parent: &Found, kind: FileKind) -> Result<Entry, Errno> {
        let index = rand::random();
        let ino = self.numbers.of(&Identity::Inode(parent.mount.key.fs, index, (0, 0)));
        let like = attr_of(&parent.stat, ino, &parent.mount.noatime)?;
        let attr = Attr { kind, mode: 0, nlink: 0, size: 0, blocks: 0, ..like };
        Ok(Entry { file: self.seal.seal(&FileRef::Pinned { life: 0, index })?, attr })
    }

    /// [`Self::attr`], with a summary of the extended ones.
    pub(super) fn whole_attr(&self, node: &Node) -> Result<Attr, Errno> {
        let xattrs =
            if let Node::File(found) = node { summarise(found.as_fd()) } else { Xattrs::Unknown };
        Ok(Attr { xattrs, ..self.attr(node)? })
    }

    /// Has the operation under way find a file by its id that it has reached or made.
    pub(super) fn keep_at_hand(&self, id: &FileId, found: &Found) {
        if let Some(handle) = found.handle.clone() {
            let (fd, mount) = (Arc::clone(&found.fd), Arc::clone(&found.mount));
            one_go::keep(id, Opened { fd, mount, handle, stat: found.stat });
        }
    }

    /// The id of what was found.
    pub(super) fn file_id(&self, node: &Node) -> Result<FileId, Errno> {
        if let Node::File(Found { id, .. }) = node
            && let Some(id) = id.get()
        {
            return Ok(id.clone());
        }
        let file = match node {
            Node::Barred(place) => FileRef::Barred(*place),
            Node::File(Found { handle: Some(handle), mount, .. }) => {
                FileRef::Handle(mount.key, handle.clone())
            }
            Node::File(found) if self.is_root(found)? => FileRef::Root,
            Node::File(found) => {
                self.pinned.pin(&found.fd, &found.mount, inode_key(&found.stat))?
            }
        };
        let sealed = self.seal.seal(&file)?;
        if let Node::File(Found { id, .. }) = node {
            let _ = id.set(sealed.clone()); // nobody else has, in one thread
        }
        Ok(sealed)
    }

    fn is_root(&self, found: &Found) -> Result<bool, Errno> {
        Ok(found.mount.key == self.mounts.root().key
            && inode_key(&found.stat) == inode_key(&stat(self.root.as_fd())?))
    }

    /// The attributes of what was found.
    pub(super) fn attr(&self, node: &Node) -> Result<Attr, Errno> {
        match node {
            Node::File(found) => attr_of(&found.stat, self.number(node), &found.mount.noatime),
            Node::Barred(_) => Ok(Attr {
                ino: self.number(node),
                kind: FileKind::Directory,
                mode: 0o555,
                nlink: 2,
                uid: 0,
                gid: 0,
                size: 0,
                blocks: 0,
                block_size: 4096,
                rdev: (0, 0),
                atime: Timestamp::default(),
                mtime: Timestamp::default(),
                ctime: Timestamp::default(),
                btime: None,
                xattrs: Xattrs::Unknown,
                noatime: true,
                owns_name: false,
            }),
        }
    }

    /// The number of what was found.
    pub(super) fn number(&self, node: &Node) -> InodeNo {
        match node {
            Node::Barred(place) => self.numbers.of(&Identity::Barred(*place)),
            Node::File(Found { handle: Some(handle), mount, number, .. }) => {
                *number.get_or_init(|| self.numbers.of(&Identity::Handle(mount.key.fs, handle)))
            }
            Node::File(found) => {
                // A handle that cannot be opened still tells the file from a later one of its number.
                let fs = found.mount.key.fs;
                match sys::name_to_handle(found.as_fd(), c"", HandleUse::Identify) {
                    Ok((handle, _)) => self.numbers.of(&Identity::Handle(fs, &handle)),
                    Err(_) => {
                        let birth = (found.stat.stx_btime.tv_sec, found.stat.stx_btime.tv_nsec);
                        self.numbers.of(&Identity::Inode(fs, found.stat.stx_ino, birth))
                    }
                }
            }
        }
    }

    /// The number of a name in a directory; where that takes a closer look, of what `step` finds.
    ///
    /// # Errors
    /// ENOENT if it vanished; those of `step`.
    pub(super) fn number_of_name(
        &self,
        parent: &Found,
        name: &FileName,
        step: fn(&Self, &Found, &FileName) -> Result<Node, Errno>,
    ) -> Result<InodeNo, Errno> {
        let has_handles = parent.mount.handles().is_some();
        let purpose = if has_handles { HandleUse::Open } else { HandleUse::Identify };
        let path = CString::new(name.as_bytes().to_vec()).map_err(|_| Errno::Inval)?;
        match sys::name_to_handle(parent.as_fd(), &path, purpose) {
            Ok((handle, id))
                if u64::try_from(id) == Ok(parent.mount.id())
                    && !btrfs::is_placeholder(&handle) =>
            {
                Ok(self.numbers.of(&Identity::Handle(parent.mount.key.fs, &handle)))
            }
            Err(error) if error.raw_os_error() == Some(libc::ENOENT) => Err(Errno::NoEnt),
            // A mount, or a file system without any handles.
            _ => step(self, parent, name).map(|node| self.number(&node)),
        }
    }
}

/// How often a handle is asked for at once, and then with pauses. The window that says ENOMEM lasts for microseconds,
/// but for as long as it takes if who gives the number away has to wait for a processor just then; a machine that is out
/// of memory says it every time.
const HANDLE_ATTEMPTS: (usize, usize) = (64, 100);

/// Between two of the later attempts.
const HANDLE_PAUSE: Duration = Duration::from_millis(1);

/// Opens a file by its handle. Asks again after ENOMEM, which is also what ext4 says while the number of
/// a file that is gone is just being given to a new one (`iget_locked` meets I_CREATING, Linux 6.18).
fn open_by_handle(
    door: BorrowedFd<'_>,
    handle: &KernelHandle,
    flags: OFlags,
) -> std::io::Result<OwnedFd> {
    let no_memory = |error: &std::io::Error| error.raw_os_error() == Some(libc::ENOMEM);
    let (at_once, later) = HANDLE_ATTEMPTS;
    for attempt in 0..at_once + later {
        match sys::open_by_handle(door, handle, flags) {
            Err(error) if !no_memory(&error) => return Err(error),
            Err(_) if attempt < at_once => std::thread::yield_now(),
            #[allow(clippy::disallowed_methods)] // on a thread that may block
            Err(_) => std::thread::sleep(HANDLE_PAUSE),
            opened => return opened,
        }
    }
    sys::open_by_handle(door, handle, flags)
}

/// How a handle is opened: whatever it names is not touched by that.
pub(super) const BY_HANDLE: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Confines the resolution of one component to the directory it is in.
pub(super) const CONFINED: ResolveFlags = ResolveFlags::BENEATH
    .union(ResolveFlags::NO_XDEV)
    .union(ResolveFlags::NO_SYMLINKS)
    .union(ResolveFlags::NO_MAGICLINKS);
