//! `Recent`: the directories that were last reached by their ids, kept open for a few seconds.
//!
//! Programs work in one directory for a while, and to open it by its handle and close it again takes a third of the time of a rename in
//! it. Only the descriptor is kept: its attributes are read, and it is judged, each time. No files: those that are removed would keep
//! their blocks.
//!
//! Lock order: `Recent::open` is a leaf.

use std::collections::VecDeque;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use rustix::fs::Statx;

use super::mounts::{Mount, stat, with_stat};
use crate::sync::Mutex;
use crate::types::{Errno, FileId, FileKind};

/// Of how many directories; they are open beside the budget (`fd_budget`).
const MOST: usize = 8;

/// O_PATH descriptors, the newest last.
#[derive(Debug, Default)]
pub(super) struct Recent {
    open: Mutex<VecDeque<(FileId, Arc<OwnedFd>)>>,
}

// === impl Recent ===

impl Recent {
    /// The file with this id and its attributes of now.
    ///
    /// # Errors
    /// Those of `open`, which is called unless it is a recent directory that still has its name; those of statx(2).
    pub(super) fn find_or(
        &self,
        id: &FileId,
        mount: &Mount,
        open: impl FnOnce() -> Result<OwnedFd, Errno>,
    ) -> Result<(Arc<OwnedFd>, Statx), Errno> {
        if let Some(found) = self.find(id) {
            return Ok(found);
        }
        self.forget(id);
        let (fd, stat) = with_stat(open()?)?;
        let is_directory = FileKind::from_mode(stat.stx_mode.into()) == Some(FileKind::Directory);
        if is_directory && stat.stx_nlink > 0 && mount.shows_removal {
            self.keep(id, &fd);
        }
        Ok((fd, stat))
    }

    /// The same of a recent one alone. Closes nothing, and so does not wait: a removed directory is freed with its last descriptor.
    pub(super) fn find(&self, id: &FileId) -> Option<(Arc<OwnedFd>, Statx)> {
        let fd = Arc::clone(&self.open.lock().iter().rfind(|(other, _)| other == id)?.1);
        let stat = stat(fd.as_fd()).ok().filter(|stat| stat.stx_nlink > 0)?;
        Some((fd, stat))
    }

    fn forget(&self, id: &FileId) {
        let mut open = self.open.lock();
        let removed = open.iter().position(|(other, _)| other == id).and_then(|at| open.remove(at));
        drop(open);
        drop(removed); // closed without the lock
    }

    fn keep(&self, id: &FileId, fd: &Arc<OwnedFd>) {
        let mut open = self.open.lock();
        open.push_back((id.clone(), Arc::clone(fd)));
        let oldest = if open.len() > MOST { open.pop_front() } else { None };
        drop(open);
        drop(oldest); // closed without the lock
    }

    /// Closes all: they are in the way of umount(8), and one that was removed is freed only then.
    pub(super) fn clear(&self) {
        let all = std::mem::take(&mut *self.open.lock());
        drop(all); // closed without the lock
    }
}
