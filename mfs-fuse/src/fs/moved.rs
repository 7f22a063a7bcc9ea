//! Directories that were moved behind the kernel's back, and are found at their new place.
//!
//! A directory has one place in the kernel. When a LOOKUP finds it elsewhere, the kernel moves it there, and
//! may not wait for a lock while it does: if another rename between directories is under way in the mount, or
//! a change in the directory where it was, the LOOKUP ends with ESTALE (fs/dcache.c, `__d_unalias`). Two
//! ways out:
//!
//! * The thread tries again after ESTALE, once. When it comes back for the beginning of the path, the mount
//!   looks the directory up by itself, as often as it takes, and only then goes on. Meanwhile who has renamed
//!   something begins nothing new: else, of several who rename without pause, one always has the lock.
//! * A LOOKUP within rename(2) has the lock that the kernel would need, and would never succeed. It gets the
//!   directory under a second number, which nobody sees and the kernel soon forgets.
//!
//! What was just moved or replaced may be again, while a thread tries again that has no third try (`missed`). So the kernel is not to believe
//! its new name at once.
//!
//! Lock order: `Moves::found`, `Moves::renamed` and `Moves::latest` are leaves.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use mfs::clock::since_boot;
use mfs::failpoint::{self, Point};
use mfs::sync::Mutex;
use mfs::types::op::Entry;
use mfs::types::{Attr, FileKind, FileName, InodeNo, NodeId};
use tokio::sync::watch;

use super::MountedFs;
use super::inode_map::Subject;
use super::process::Asker;

/// How long a thread takes at most to come back after ESTALE.
const SOON: Duration = Duration::from_secs(1);

/// How long a thread waits at most for what the mount does for it without getting on: if its request holds a directory
/// that is needed for that, it would be for ever.
const PATIENCE: Duration = Duration::from_secs(1);

/// How long who renames is held up at most.
const PAUSE: Duration = Duration::from_secs(1);

/// How long a name that has led to another directory is looked up each time.
const UNSETTLED: Duration = Duration::from_secs(1);

/// Most names of which that is known.
const MOST_UNSETTLED: usize = 32;

/// The kernel's names.
pub trait NameCache: Send + Sync + std::fmt::Debug {
    /// Has the kernel look up a name in a directory until that does not fail with ESTALE, but not for ever.
    /// Blocks until it is answered; counts how often it was not.
    fn find(&self, parent: InodeNo, name: &FileName, tries: &AtomicU32);
}

/// Which threads have found a directory at a new place just now.
#[derive(Debug, Default)]
pub(super) struct Moves {
    /// Most threads have not.
    any: AtomicBool,
    found: Mutex<HashMap<u32, Found>>,
    kernel: OnceLock<Arc<dyn NameCache>>,
    /// How many directories the mount looks up by itself.
    looking: watch::Sender<usize>,
    /// The threads that have renamed something since, and the directories that this was in.
    renamed: Mutex<HashMap<u32, [InodeNo; 2]>>,
    /// The names that were found to lead to another directory last, and when; the latest first.
    latest: Mutex<VecDeque<(InodeNo, FileName, Duration)>>,
}

/// One more directory that is looked up.
struct Looking<'a>(&'a watch::Sender<usize>);

/// A directory that was found, and where.
#[derive(Debug)]
struct Found {
    ino: InodeNo,
    parent: InodeNo,
    name: FileName,
    at: Duration,
}

// === impl Moves ===

impl Moves {
    fn note(&self, thread: u32, ino: InodeNo, parent: InodeNo, name: FileName) {
        let at = since_boot();
        let mut found = self.found.lock();
        found.retain(|_, other| at < other.at + SOON);
        found.insert(thread, Found { ino, parent, name, at });
        self.any.store(true, Ordering::Relaxed);
    }

    /// A name does not lead to the directory that it did.
    pub(super) fn unsettle(&self, now: Duration, (parent, name): (InodeNo, &FileName)) {
        let mut latest = self.latest.lock();
        latest.retain(|(directory, called, _)| (*directory, called) != (parent, name));
        latest.push_front((parent, name.clone(), now));
        latest.truncate(MOST_UNSETTLED);
    }

    /// Whether that was a moment ago.
    pub(super) fn is_unsettled(&self, now: Duration, at: (InodeNo, &FileName)) -> bool {
        let latest = self.latest.lock();
        let mut recent = latest.iter().take_while(|(.., since)| now < *since + UNSETTLED);
        recent.any(|(directory, called, _)| (*directory, called) == at)
    }

    /// What the thread has found and may have been refused: it looks up something that is not below it.
    fn take(&self, thread: u32, parent: InodeNo, name: Option<&FileName>) -> Option<Found> {
        if !self.any.load(Ordering::Relaxed) {
            return None;
        }
        let mut all = self.found.lock();
        let found = all.get(&thread)?;
        // The name itself is being looked up: another look would wait for that. The kernel does so twice if
        // it knew something else by that name.
        if parent == found.parent && name == Some(&found.name) {
            return None;
        }
        let found = all.remove(&thread);
        self.any.store(!all.is_empty(), Ordering::Relaxed);
        found.filter(|found| parent != found.ino && since_boot() < found.at + SOON)
    }

    /// Whether a thread that has renamed something begins something new with this lookup. In a directory in which it has
    /// renamed something it may have the lock for the next time already, and would be in the way of what it waits for.
    fn renames_next(&self, thread: u32, parent: InodeNo) -> bool {
        let mut renamed = self.renamed.lock();
        let begins = renamed.get(&thread).is_some_and(|in_which| !in_which.contains(&parent));
        if begins {
            renamed.remove(&thread);
        }
        begins
    }
}

// === impl Looking ===

impl<'a> Looking<'a> {
    fn begin(moves: &'a Moves) -> Self {
        moves.looking.send_modify(|count| *count += 1);
        Self(&moves.looking)
    }
}

impl Drop for Looking<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// Says which kernel to ask.
    pub fn serve_names(&self, kernel: Arc<dyn NameCache>) {
        let _ = self.moves.kernel.set(kernel); // a mount has one
    }

    /// What is to be waited for before a thread's LOOKUP: if it was refused a directory, that this is found, and
    /// if it renames, that others have found theirs.
    pub(crate) fn before_lookup(
        self: &Arc<Self>,
        asker: Asker,
        parent: InodeNo,
        name: Option<&FileName>,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let found = self.moves.take(asker.tid, parent, name);
        if let Some(found) = &found {
            self.is_sent_back(asker, found.ino);
        }
        let renames = self.is_looking() && self.moves.renames_next(asker.tid, parent);
        if found.is_none() && !renames {
            return None;
        }
        let fs = Arc::clone(self);
        Some(async move {
            if let (Some(found), Some(kernel)) = (found, fs.moves.kernel.get().cloned()) {
                let _looking = Looking::begin(&fs.moves);
                let (tries, mut seen) = (Arc::new(AtomicU32::new(0)), 0);
                let counted = Arc::clone(&tries);
                let find = move || kernel.find(found.parent, &found.name, &counted);
                let mut finding = tokio::task::spawn_blocking(find);
                while tokio::time::timeout(PATIENCE, &mut finding).await.is_err() {
                    let before = std::mem::replace(&mut seen, tries.load(Ordering::Relaxed));
                    if seen == before {
                        return; // without it the thread takes its chance
                    }
                }
            } else {
                let mut looking = fs.moves.looking.subscribe();
                let _ = tokio::time::timeout(PAUSE, looking.wait_for(|count| *count == 0)).await;
            }
        })
    }

    /// A thread's RENAME between two directories is about to be answered.
    pub(super) async fn has_renamed(&self, asker: Asker, directories: [InodeNo; 2]) {
        {
            let mut renamed = self.moves.renamed.lock();
            if !self.is_looking() {
                renamed.clear();
                return;
            }
            renamed.insert(asker.tid, directories);
        }
        // With a path that the kernel knows the next one would begin with the lock.
        for directory in directories {
            self.unname(directory).await;
        }
    }

    /// Whether directories are looked up that have moved.
    pub(super) fn is_looking(&self) -> bool {
        *self.moves.looking.borrow() > 0
    }

    /// Counts a lookup of what a name leads to and gives it its number here.
    pub(super) fn admit_at(
        &self,
        asker: Asker,
        (parent, name): (InodeNo, &FileName),
        node: NodeId,
        entry: Entry,
    ) -> Attr {
        failpoint::reach(Point::Found, || "Lookup");
        if entry.attr.kind == FileKind::Socket {
            self.bound.saw(parent, name);
        }
        let home = entry.attr.ino;
        let subject = || Subject::File { node, file: entry.file.clone(), home };
        let beside =
            || Attr { ino: self.inodes.admit_beside(&subject(), home), ..entry.attr.clone() };
        if entry.attr.kind != FileKind::Directory {
            let is_known = || self.inodes.number_of(&subject()).is_some();
            if entry.attr.nlink == 1
                && self.is_found_twice(asker, (parent, name), (node, home), is_known)
            {
                return beside();
            }
            let attr = self.admit(node, entry);
            self.has_found_file(asker, attr.ino);
            return attr;
        }
        let before = self.inodes.place_of(&subject());
        let is_moved = before.as_ref().is_some_and(|(directory, _)| *directory != parent);
        // Within one directory the kernel could move it, and might take it for both names then (`last_found`).
        let is_elsewhere = is_moved || before.is_some_and(|(_, called)| called != *name);
        if is_elsewhere && asker.is_in_rename() {
            return beside();
        }
        let attr = self.admit(node, entry);
        if is_elsewhere {
            self.moves.unsettle(since_boot(), (parent, name));
        }
        self.has_found(asker, attr.ino);
        // rename(2) looks up both names before it asks for either, and would be sent back once more for each.
        if self.has_missed(asker) {
            self.has_passed(asker, attr.ino);
        }
        self.inodes.place(attr.ino, parent, name);
        if is_moved {
            self.moves.note(asker.tid, attr.ino, parent, name.clone());
        }
        attr
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_settles_a_while_after_its_last_change() {
        let (moves, parent) = (Moves::default(), InodeNo::new(5).unwrap());
        let [a, b, c] = [b"a", b"b", b"c"].map(|name| FileName::parse(&name[..]).unwrap());
        moves.unsettle(Duration::ZERO, (parent, &a));
        moves.unsettle(Duration::ZERO, (parent, &b));
        moves.unsettle(UNSETTLED / 2, (parent, &a));
        let are = |now| [&a, &b, &c].map(|name| moves.is_unsettled(now, (parent, name)));
        assert_eq!(are(UNSETTLED / 2), [true, true, false]);
        assert_eq!(are(UNSETTLED), [true, false, false]);
    }

    #[test]
    fn who_comes_back_for_another_name_may_have_been_refused() {
        let moves = Moves::default();
        let ino = |number| InodeNo::new(number).unwrap();
        let name = |name: &'static str| FileName::parse(name.as_bytes()).unwrap();
        let find = || moves.note(7, ino(10), ino(20), name("d"));
        assert!(moves.take(7, ino(5), None).is_none());
        find();
        assert!(moves.take(8, ino(5), None).is_none(), "another thread");
        assert!(moves.take(7, ino(5), Some(&name("e"))).is_some());
        assert!(moves.take(7, ino(5), Some(&name("e"))).is_none(), "once");
        find();
        assert!(moves.take(7, ino(10), Some(&name("below"))).is_none());
        find();
        assert!(moves.take(7, ino(20), Some(&name("d"))).is_none(), "on the way");
        assert!(moves.take(7, ino(5), Some(&name("e"))).is_some(), "and back again");
    }
}
