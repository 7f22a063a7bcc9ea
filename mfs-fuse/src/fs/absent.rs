//! Names that the kernel misses without asking (`cache::absences`), as compilers, linkers and shells do along their search paths.
//!
//! When they may be there by now, the first question for the attributes of their directory is answered after the kernel was told
//! of each. For that it locks the directory (fs/fuse/dir.c, `fuse_reverse_inval_entry`), which who asks may have done himself. He
//! waits as long as it is known that he has not. Else he is answered ESTALE after a moment, lets go of it, and looks his path up
//! once more (fs/namei.c, LOOKUP_REVAL).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use mfs::clock::{self, since_boot};
use mfs::failpoint::{self, Point};
use mfs::types::{Attr, Errno, FileName, InodeNo};

use super::cache::{OldAbsences, Reached};
use super::found::PATIENCE;
use super::inode_map::Subject;
use super::process::Asker;
use super::{Believed, MountedFs};

/// A name at the top that no node can have, and for how long the kernel may miss it.
const PROBE: (&[u8], Duration) = (b"is this missing?", Duration::from_secs(10));

/// How long it is waited for when another has waited in vain: each who has queued for the directory's lock is likely to be the same.
const OVERDUE: Duration = Duration::from_millis(2);

/// What the kernel is told of a name.
#[derive(Debug)]
pub enum Named {
    /// It leads to this.
    Found(Attr, Believed),
    /// It is missing, and for so long the kernel need not ask again.
    Absent(Duration),
}

// === impl MountedFs ===

impl MountedFs {
    /// Finds out whether the kernel may miss names at all. `expires` has it look for this one at the top, and says whether it can
    /// then be told of it. Linux 6.19 to 7.1 answer ENOENT and go on missing it, unless they have commit c12bbaf7c2d1.
    pub fn probe_absences(&self, expires: impl FnOnce(&FileName) -> bool) {
        let expires = FileName::parse(PROBE.0).is_ok_and(|name| expires(&name));
        if !expires {
            tracing::info!(
                "the kernel cannot take back missing names; it asks for each every time"
            );
        }
        self.expires_absences.store(expires, Relaxed);
    }

    /// What the kernel is about to be told of a name, by what was found.
    ///
    /// # Errors
    /// That of `found`, unless the kernel may remember it.
    pub fn named(
        &self,
        parent: InodeNo,
        name: &FileName,
        found: Result<(Attr, Believed), Errno>,
    ) -> Result<Named, Errno> {
        if matches!(found, Ok(_) | Err(Errno::NoEnt)) {
            self.inodes.displace(parent, name, found.as_ref().ok().map(|(attr, _)| attr.ino));
        }
        match found {
            Ok((attr, believed)) => Ok(Named::Found(attr, believed)),
            Err(Errno::NoEnt) => self.let_miss(parent, name).map(Named::Absent).ok_or(Errno::NoEnt),
            Err(errno) => Err(errno),
        }
    }

    /// Not in the root of a node, whose attributes are told without waiting for it.
    fn let_miss(&self, parent: InodeNo, name: &FileName) -> Option<Duration> {
        if !self.expires_absences.load(Relaxed) {
            return (parent == InodeNo::ROOT && name.as_bytes() == PROBE.0).then_some(PROBE.1);
        }
        let Subject::File { node, file, home } = self.inodes.find(parent)? else { return None };
        let (now, directory) = ((since_boot(), Self::now()), Reached { home, file: &file });
        let time = self.cache.node(node).let_miss(now, (parent, directory), name);
        (!time.is_zero()).then_some(time)
    }

    /// Whether the kernel may miss a name in a directory that is there.
    pub fn has_old_absences(&self, ino: InodeNo) -> bool {
        let Some(Subject::File { node, .. }) = self.inodes.find(ino) else { return false };
        self.cache.node(node).has_old_absences(since_boot(), ino)
    }

    /// Sees to it that it does not for who asks for the attributes of the directory.
    ///
    /// # Errors
    /// ESTALE if he is to look his path up once more; EINTR if he is killed.
    pub async fn end_absences(&self, asker: Asker, ino: InodeNo) -> Result<(), Errno> {
        let Some(Subject::File { node, .. }) = self.inodes.find(ino) else { return Ok(()) };
        let cache = self.cache.node(node);
        let Some(OldAbsences { task, began, mut done, until }) =
            cache.old_absences(since_boot(), ino)
        else {
            return Ok(());
        };
        if let Some((names, doing)) = task {
            let pages = Arc::clone(&self.cache.pages);
            tokio::task::spawn_blocking(move || {
                failpoint::reach(Point::Expire, || "");
                pages.expire(&names.into_iter().map(|name| (ino, name)).collect::<Vec<_>>());
                cache.end_absences(ino);
                drop(doing);
            });
        }
        // These use no names, and the directory is locked for them.
        if asker.is_listing() || asker.is_own() {
            return Ok(());
        }
        let may_hold = || !self.cache.pages.locked.has(ino) && !asker.shares_directory();
        // A second ESTALE would go to the program.
        let tries_again = || asker.goes_by_path() && !self.has_missed(asker);
        if clock::now() >= began + PATIENCE
            && tokio::time::timeout(OVERDUE, done.changed()).await.is_err()
            && may_hold()
            && tries_again()
        {
            return self.unless_missed(asker, ino, Err(Errno::Stale));
        }
        while tokio::time::timeout(PATIENCE, done.changed()).await.is_err() && clock::now() < until
        {
            if asker.is_killed() {
                return Err(Errno::Intr);
            }
            if may_hold() {
                let answer = if tries_again() { Err(Errno::Stale) } else { Ok(()) };
                return self.unless_missed(asker, ino, answer);
            }
        }
        Ok(())
    }
}
