//! What can be said of a file at once: for a thread that must not wait, since it reads the requests of all.
//!
//! The kernel is asked for what it has in memory, and only of file systems that ask nobody else for it.
//! Whether the caller may look is not asked: who calls this knows.

use std::os::fd::AsFd;
use std::sync::Arc;

use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags, StatxFlags};
use rustix::io::Errno as Failed;

use super::Export;
use super::attr::figures_of;
use super::execute::Opens;
use super::file_id::FileRef;
use super::hidden::Reached;
use super::mounts::{reopen, with_stat};
use super::open_file::{OpenFile, Opening, kernel_flags};
use super::sys;
use super::tree::{BY_HANDLE, CONFINED, Found, Node, Tree};
use super::xattr::lacks;
use crate::types::op::{Entry, Open, Operation, Outcome, SetLock};
use crate::types::{Access, Caller, Errno, FileId, FileKind, FileName, OpenFlags, OpenId, Xattrs};

// === impl Export ===

impl Export {
    /// Executes a `Lookup`, a `GetAttr`, a `ReadLink`, a `StatFsOf`, or a `GetXattr` of what is not there, whoever asks; the last two
    /// may wait for a local disk. `None` where anything else might be waited for or it takes a closer look, and for all other operations.
    pub fn glance(
        &self,
        operation: &Operation,
        opens: &dyn Opens,
    ) -> Option<Result<Outcome, Errno>> {
        let tree = &self.tree;
        Some(match operation {
            Operation::Lookup(lookup) if !lookup.keep => {
                tree.glance_at(&lookup.parent, &lookup.name)?.map(Outcome::Entry)
            }
            Operation::GetAttr(get) => Ok(Outcome::Attr(match get.open {
                Some(open) => opens.find(open).filter(|_| tree.is_near(&get.file))?.attr().ok()?,
                None => tree.attr(&Node::File(tree.glance(&get.file)?)).ok()?,
            })),
            Operation::ReadLink(read) => {
                let found = tree.glance(&read.file)?;
                let is_link = found.kind() == Ok(FileKind::Symlink);
                let target = is_link.then(|| rustix::fs::readlinkat(&found.fd, "", Vec::new()))?;
                Ok(Outcome::Target(target.ok()?.into_bytes().into()))
            }
            Operation::StatFsOf(asked) => {
                Ok(Outcome::StatFs(figures_of(tree.glance(&asked.file)?.as_fd()).ok()?))
            }
            Operation::GetXattr(get) => {
                let is_missing = lacks(tree.glance(&get.file)?.as_fd(), get.name.as_bytes());
                Err(is_missing.then_some(Errno::NoData)?)
            }
            _ => return None,
        })
    }

    /// Opens a regular file for reading, as a caller who need not be waited for. `false` where the caller may not, where
    /// that might have to wait, and for all other opens: [`Self::execute`] says more.
    pub fn open_at_once(&self, caller: &Caller, open: &Open, opens: &dyn Opens) -> bool {
        // Who may leave the time of last access alone, the mode does not say.
        let harmless = OpenFlags::HARMLESS - OpenFlags::NOATIME;
        if open.access != Access::Read || !harmless.contains(open.flags) {
            return false;
        }
        let (tree, tenant) = (&self.tree, opens.tenant());
        // Who holds a lease on the file is not waited for, either.
        let (access, flags) = (open.access, open.flags | OpenFlags::NONBLOCK);
        let opening = Opening { tree, tenant, caller, access, flags, proof: None };
        tree.glance(&open.file)
            .filter(|found| found.kind() == Ok(FileKind::Regular))
            .and_then(|found| opening.open_to_read(found).ok())
            .is_some_and(|file| opens.keep(open.open, file).is_ok())
    }

    /// Takes, changes or releases a lock that nobody is in the way of. `false` where somebody is, and where that might have to wait:
    /// [`Self::execute`] says more.
    pub fn lock_at_once(&self, caller: &Caller, lock: &SetLock, opens: &dyn Opens) -> bool {
        let file = opens.find(lock.open).filter(|open| self.tree.is_near(open.file()));
        file.is_some_and(|file| file.set_lock(lock, caller.pid).is_ok())
    }

    /// Closes what was open for reading alone. `false`, and it stays open, where that might have to wait: with the last
    /// open of a removed file all its blocks go.
    pub fn release_at_once(&self, open: OpenId, opens: &dyn Opens) -> bool {
        let Some(file) = opens.find(open) else { return true };
        let is_brief =
            file.access() == Access::Read && file.attr().is_ok_and(|attr| attr.nlink > 0);
        if is_brief {
            opens.forget(open);
        }
        is_brief
    }
}

// === impl Opening ===

impl Opening<'_> {
    /// Opens a regular file for reading. To take on an identity and give it up again takes a dozen system calls, which are spared where the
    /// mode alone lets the caller read (fs/namei.c, `acl_permission_check`).
    fn open_to_read(&self, found: Found) -> Result<OpenFile, Errno> {
        let mode = found.stat.stx_mode;
        let may_read = if found.stat.stx_uid == self.caller.uid {
            mode & 0o400 != 0
        } else {
            mode & 0o044 == 0o044 && lacks(found.as_fd(), Xattrs::ACL)
        };
        if !may_read {
            return self.open(&Node::File(found));
        }
        let slot = self.tenant.budget.take()?;
        let fd = reopen(found.as_fd(), kernel_flags(self.access, self.flags))?;
        self.take(&Node::File(found), Arc::new(fd), slot)
    }
}

// === impl Tree ===

impl Tree {
    /// Whether a file is of a mount that answers at once.
    fn is_near(&self, id: &FileId) -> bool {
        match self.seal.unseal(id) {
            Ok(FileRef::Handle(key, _)) => self.mounts.at_hand(key),
            Ok(FileRef::Root) => Some(Arc::clone(self.mounts.root())),
            Ok(FileRef::Pinned { .. } | FileRef::Barred(_)) | Err(_) => None,
        }
        .is_some_and(|mount| mount.answers_at_once())
    }

    fn glance(&self, id: &FileId) -> Option<Found> {
        let ((fd, stat), mount, handle) = match self.seal.unseal(id).ok()? {
            FileRef::Handle(key, handle) => {
                let mount = self.mounts.at_hand(key).filter(|mount| mount.answers_at_once())?;
                let door = mount.handles()?;
                let open = || with_stat(sys::open_by_handle(door, &handle, BY_HANDLE).ok()?).ok();
                (self.recent.find(id).or_else(open)?, mount, Some(handle))
            }
            FileRef::Root if self.mounts.root().answers_at_once() => {
                let fd = rustix::io::fcntl_dupfd_cloexec(&self.root, 0).ok()?;
                (with_stat(fd).ok()?, Arc::clone(self.mounts.root()), None)
            }
            FileRef::Root | FileRef::Pinned { .. } | FileRef::Barred(_) => return None,
        };
        (!self.hidden.refuses(&stat, Reached::Id)).then(|| Found::new(fd, mount, stat, handle))
    }

    fn glance_at(&self, parent: &FileId, name: &FileName) -> Option<Result<Entry, Errno>> {
        let parent = self.glance(parent)?;
        let is_directory = parent.kind() == Ok(FileKind::Directory);
        if !is_directory || !self.abilities.openat2 || self.hides(&parent, name) {
            return None;
        }
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let open = |confined: ResolveFlags| {
            let at_once = confined | ResolveFlags::CACHED;
            rustix::fs::openat2(&parent.fd, name.as_os(), flags, Mode::empty(), at_once)
        };
        let child = match open(CONFINED) {
            Ok(fd) => self.admit(fd, &parent.mount, Reached::Name).ok()?,
            // What is not in memory, or a mount: one that is in use need not be looked for in the kernel's list.
            Err(Failed::XDEV | Failed::AGAIN) => {
                let fd = open(CONFINED - ResolveFlags::NO_XDEV).ok()?;
                // Without asking its file system, which may be one that does not answer.
                let unasked =
                    AtFlags::EMPTY_PATH | AtFlags::NO_AUTOMOUNT | AtFlags::STATX_DONT_SYNC;
                let found = rustix::fs::statx(&fd, c"", unasked, StatxFlags::MNT_ID).ok()?;
                let mount = self.mounts.at_hand_by_id(found.stx_mnt_id)?;
                self.admit(fd, &mount, Reached::Mount).ok()?
            }
            Err(Failed::NOENT) => return Some(Err(Errno::NoEnt)),
            Err(_) => return None,
        };
        // One without a handle is pinned, which takes a closer look.
        (child.has_handle() && !child.is_placeholder()).then(|| {
            let child = Node::File(child);
            Ok(Entry { file: self.file_id(&child)?, attr: self.attr(&child)? })
        })
    }
}
