//! `Groups`: the queues of fanotify(7), and which of them has the mark of a file.
//!
//! One has nearly all. But a file in a subvolume of Btrfs can be marked only in a group that has no marks elsewhere, and only
//! since Linux 6.8 (fs/notify/fanotify/fanotify_user.c, `fanotify_set_mark_fsid`). Such groups are made as they are needed, and
//! one whose marks have all gone serves the next subvolume.
//!
//! Lock order: `Groups::subvolumes` is a leaf.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::OnceLock;

use super::sys;
use crate::sync::Mutex;

/// Most subvolumes whose files are marked at a time: a quarter of the groups that all programs of root may have together
/// (`fs.fanotify.max_user_groups`).
const MOST: usize = 32;

/// All groups of one watcher.
#[derive(Debug)]
pub(super) struct Groups {
    common: OwnedFd,
    /// Filled from the front, and read without a lock: each request looks at them.
    others: [OnceLock<OwnedFd>; MOST],
    /// For each of those that has had a mark, the `f_fsid` of its last.
    subvolumes: Mutex<Vec<u64>>,
}

/// Where a file has got its mark.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Marked {
    /// Where its subvolume has had others.
    AsBefore,
    /// In a group that may be new, whose events say this `f_fsid` from now on.
    FirstOf(u64),
}

// === impl Groups ===

impl Groups {
    /// With this one for nearly all, in which nothing is marked yet.
    pub(super) fn new(common: OwnedFd) -> Self {
        let (others, subvolumes) = Default::default();
        Self { common, others, subvolumes }
    }

    /// The one for the marks of file systems.
    pub(super) fn common(&self) -> BorrowedFd<'_> {
        self.common.as_fd()
    }

    /// All that there are.
    pub(super) fn all(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let others = self.others.iter().map_while(OnceLock::get);
        [&self.common].into_iter().chain(others).map(AsFd::as_fd)
    }

    /// Marks the file that `fd` is open on, whose file system has its mark.
    ///
    /// # Errors
    /// Those of [`sys::mark_file`]; EXDEV if no group takes it.
    pub(super) fn mark_file(&self, fd: BorrowedFd<'_>) -> io::Result<Marked> {
        if takes(self.common(), fd)? {
            return Ok(Marked::AsBefore);
        }
        let fsid = rustix::fs::fstatvfs(fd)?.f_fsid;
        let mut subvolumes = self.subvolumes.lock();
        if let Some(group) = self.of_subvolume(&subvolumes, fsid) {
            return sys::mark_file(group, fd).map(|()| Marked::AsBefore);
        }
        // Marks go with their files: which group is empty, only the kernel knows.
        for (subvolume, group) in subvolumes.iter_mut().zip(self.all().skip(1)) {
            if takes(group, fd)? {
                *subvolume = fsid;
                return Ok(Marked::FirstOf(fsid));
            }
        }
        let next = self.others.get(subvolumes.len()).ok_or(rustix::io::Errno::XDEV)?;
        let group = match next.get() {
            Some(unused) => unused,
            None => sys::group().map(|new| next.get_or_init(|| new))?,
        };
        sys::mark_file(group.as_fd(), fd)?;
        subvolumes.push(fsid);
        Ok(Marked::FirstOf(fsid))
    }

    /// Takes that mark away.
    ///
    /// # Errors
    /// ENOENT if there is none.
    pub(super) fn unmark_file(&self, fd: BorrowedFd<'_>) -> io::Result<()> {
        sys::unmark_file(self.common(), fd).or_else(|error| {
            let fsid = rustix::fs::fstatvfs(fd)?.f_fsid;
            let group = self.of_subvolume(&self.subvolumes.lock(), fsid);
            sys::unmark_file(group.ok_or(error)?, fd)
        })
    }

    fn of_subvolume(&self, subvolumes: &[u64], fsid: u64) -> Option<BorrowedFd<'_>> {
        self.all().nth(1 + subvolumes.iter().position(|subvolume| *subvolume == fsid)?)
    }
}

/// Marks a file in a group, unless that has marks beside which it cannot be.
fn takes(group: BorrowedFd<'_>, fd: BorrowedFd<'_>) -> io::Result<bool> {
    match sys::mark_file(group, fd) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => Ok(false),
        marked => marked.map(|()| true),
    }
}
