//! `LastFound`: by which name each thread has found a file last, so that rename(2) does not find one file under both of its names.
//!
//! The kernel looks up the old name and then the new one. If another node has made the same renaming in between, it takes them for two
//! links of one file, and reports success without a request (fs/namei.c, `vfs_rename`): of two workers who claim a job by moving it,
//! both would have it. So the second lookup gets the file under a second number (`moved`), and the home says ENOENT.
//!
//! Lock order: its lock is a leaf.

use mfs::types::{FileName, InodeNo};

use super::MountedFs;
use super::by_thread::ByThread;
use super::pages::Key;
use super::process::Asker;

/// The file, the kernel's number of its directory, and its name there. What a thread inherits with its number is checked by its system call.
#[derive(Debug, Default)]
pub(super) struct LastFound(ByThread<(Key, InodeNo, FileName)>);

// === impl LastFound ===

impl LastFound {
    /// Takes note of a lookup. Whether the thread has found the same file by another name last; that stays so, since the kernel may ask twice.
    fn differs(&self, thread: u32, file: Key, (parent, name): (InodeNo, &FileName)) -> bool {
        self.0.renew(thread, |last| match last {
            Some((same, directory, called)) if *same == file => {
                (*directory, &*called) != (parent, name)
            }
            _ => {
                *last = Some((file, parent, name.clone()));
                false
            }
        })
    }

    /// This mount has renamed something: who looks up the new name to rename it again must get the file that the kernel has there.
    pub(super) fn renamed(
        &self,
        from: (InodeNo, &FileName),
        to: (InodeNo, &FileName),
        exchange: bool,
    ) {
        self.0.retain(|(_, directory, called)| {
            let was = (*directory, &*called);
            let now = if was == from { Some(to) } else { (exchange && was == to).then_some(from) };
            if let Some((parent, name)) = now {
                (*directory, *called) = (parent, name.clone());
            }
            true
        });
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// This mount is asked to remove a name. Its file may have another, which the kernel has as well.
    pub(crate) fn unlinks(&self, at: (InodeNo, &FileName)) {
        self.last_found.0.retain(|(_, directory, called)| (*directory, &*called) != at);
    }

    /// Takes note of the lookup of a file with one name. Whether it is within a rename(2) that may have found it by another already, be it
    /// without asking. `is_known`: whether the kernel has the file at all.
    pub(super) fn is_found_twice(
        &self,
        asker: Asker,
        at: (InodeNo, &FileName),
        file: Key,
        is_known: impl FnOnce() -> bool,
    ) -> bool {
        let differs = self.last_found.differs(asker.tid, file, at);
        if !differs && !self.cache.node(file.0).is_believed_otherwise(file.1, at) {
            return false;
        }
        let is_twice = is_known() && asker.is_in_rename();
        if !is_twice {
            self.last_found.0.renew(asker.tid, |last| *last = Some((file, at.0, at.1.clone())));
        }
        is_twice
    }
}
