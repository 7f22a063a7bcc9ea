//! Listings that the kernel keeps (FOPEN_CACHE_DIR): an unchanged directory is listed again without a request.
//!
//! The kernel takes what it keeps for true as long as the time of the directory's last modification is the same
//! (fs/fuse/readdir.c, `fuse_readdir_cached`). That is not enough: times can be set back, and two changes can have the same.
//! Nor can it be told when a lease is recalled, since a program can keep such a page locked for as long as it likes. So:
//!
//! * It is decided with each opening whether what is kept may be used: if it was made of the very listing that is remembered now.
//! * One open of a directory at a time uses or fills it. No reader meets what another has half written.
//! * Who goes back to the beginning of that open (rewinddir(3)) has the kernel ask for the attributes, unless they are lent. While
//!   what is kept may be old it is dropped before he is answered, and they are lent only if their time tells the kernel so.
//!
//! Lock order: `KeptListings` before `InodeMap::inner` and the locks of `cache`; it may be taken under `OpenFile::listing`.

use std::sync::{Arc, Weak};

use foldhash::HashMap;
use mfs::clock::since_boot;
use mfs::sync::Mutex;
use mfs::types::op::DirEntry;
use mfs::types::{FileKind, InodeNo, Timestamp};

use super::MountedFs;
use super::cache::Reached;
use super::handle_map::{Fetched, Fh, Listed, Opener};
use super::inode_map::Subject;
use super::listing::SMALL_DIRECTORY;

/// Bytes of `struct fuse_dirent` before the name; each begins at a multiple of eight.
const ENTRY_HEAD: usize = 24;

/// What opendir(3) brings.
#[derive(Debug, Clone, Copy)]
pub struct OpenedDirectory {
    /// The open's number.
    pub fh: Fh,
    /// The kernel keeps what is listed through it, and lists what it keeps.
    pub is_kept: bool,
}

/// By the kernel's numbers of the directories.
#[derive(Debug, Default)]
pub(super) struct KeptListings(Mutex<HashMap<InodeNo, Directory>>);

#[derive(Debug, Default, Clone)]
struct Directory {
    user: Option<User>,
    kept: Kept,
    /// It was listed to its end. Only then does the kernel look whether it is old.
    is_whole: bool,
}

/// The open that uses what is kept.
#[derive(Debug, Clone, Copy)]
struct User {
    fh: Fh,
    uid: u32,
    /// Of the directory, when it was opened.
    mtime: Timestamp,
}

/// What the kernel may have of a directory.
#[derive(Debug, Default, Clone)]
enum Kept {
    #[default]
    Nothing,
    /// This listing or its beginning, with this time of modification. A remembered listing is never changed, but replaced.
    Listing(Weak<Vec<DirEntry>>, Timestamp),
    /// One that it knows to be old, since it has changed the directory itself (`fuse_dir_changed`).
    Void,
    Anything,
}

/// A directory as it is remembered now.
struct Remembered {
    mtime: Timestamp,
    listing: Option<Arc<Vec<DirEntry>>>,
}

/// A directory is being listed from its beginning, for the kernel to keep. Dropped without an end, nobody knows what it keeps.
#[derive(Debug)]
pub(super) struct Keeping {
    user: User,
    before: Kept,
}

// === impl Kept ===

impl Kept {
    fn is_true(&self, now: &Remembered) -> bool {
        match (self, &now.listing) {
            (Self::Nothing, _) => true,
            (Self::Listing(kept, mtime), Some(listing)) => {
                kept.as_ptr() == Arc::as_ptr(listing) && *mtime == now.mtime
            }
            (Self::Listing(..), None) | (Self::Void | Self::Anything, _) => false,
        }
    }

    /// Whether the kernel drops it by itself when it has all of it, and knows this time.
    fn goes_by(&self, mtime: Timestamp) -> bool {
        matches!(self, Self::Listing(_, then) if *then != mtime)
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// Decides whether the kernel keeps the listing of a directory that was just opened. Does not wait.
    pub fn opened_directory(&self, ino: InodeNo, fh: Fh) -> OpenedDirectory {
        OpenedDirectory { fh, is_kept: self.let_keep(ino, fh).is_some() }
    }

    fn let_keep(&self, ino: InodeNo, fh: Fh) -> Option<()> {
        let handle = self.handles.find(fh)?;
        let open = handle.as_open()?;
        let Opener::Here(here) = &open.opener else { return None };
        let (uid, is_small) = (here.asker.uid, here.attr.as_ref()?.size <= SMALL_DIRECTORY);
        let mut listed = open.listing.try_lock().ok()?;
        let mut directories = self.kept_listings.0.lock();
        // Under the lock: who lends attributes after a later change knows of this open.
        let now = self.directory_now(uid, ino)?;
        // Else a listing with attributes spares more than it costs (`attributed`).
        let are_found = now.listing.as_ref().is_some_and(|listing| {
            let first = listing
                .iter()
                .find(|entry| matches!(entry.kind, FileKind::Regular | FileKind::Directory));
            let cache = self.cache.node(open.node);
            let files = listing.iter().map(|entry| (entry.ino, entry.kind));
            // Of a large one the kernel would take the beginning alone with attributes.
            first.is_none_or(|first| cache.is_found((ino, open.home), &first.name))
                && !(is_small && cache.has_several_to_lend(since_boot(), files))
        });
        let directory = directories.entry(ino).or_default();
        let is_worth = match directory.kept {
            Kept::Nothing => is_small || now.listing.is_some(),
            Kept::Listing(..) | Kept::Void | Kept::Anything => are_found,
        };
        if !is_worth || directory.user.is_some() {
            return None;
        }
        directory.user = Some(User { fh, uid, mtime: now.mtime });
        if !directory.kept.is_true(&now) {
            directory.kept = Kept::Nothing;
            drop(directories);
            self.cache.pages.drop_listing(ino); // nobody reads it, so no page is locked
        } else if matches!(directory.kept, Kept::Listing(..)) {
            // Its pages may go half way: the rest is of the same listing then.
            let all = |entries| Fetched { after: 0, entries, end: true, next: 0 };
            listed.fetched = now.listing.map(all);
        }
        Some(())
    }

    /// To be called before a directory is listed from an offset on.
    pub(super) fn begin_keeping(&self, ino: InodeNo, fh: Fh, offset: u64) -> Option<Keeping> {
        // What comes after `.` and `..` is looked up anew, too.
        if offset > 2 {
            return None;
        }
        let mut directories = self.kept_listings.0.lock();
        let directory = directories.get_mut(&ino)?;
        let user = directory.user.filter(|user| user.fh == fh)?;
        directory.is_whole = false;
        Some(Keeping { user, before: std::mem::replace(&mut directory.kept, Kept::Anything) })
    }

    /// The kernel is about to be given the beginning of what is `listed`; `None`: nothing.
    pub(super) fn end_keeping(
        &self,
        ino: InodeNo,
        keeping: Option<Keeping>,
        listed: Option<&Listed>,
    ) {
        let Some(Keeping { user, before }) = keeping else { return };
        let known = |listed: &Listed| {
            let given = &listed.fetched.as_ref().filter(|all| all.after == 0 && all.end)?.entries;
            let now = self.directory_now(user.uid, ino)?;
            let listing = now.listing.as_ref()?;
            let is_known =
                before.is_true(&now) && user.mtime == now.mtime && is_same(given, listing);
            let names = listing.iter().map(|entry| entry.name.as_bytes().len());
            (is_known && !ends_with_a_page(names, rustix::param::page_size()))
                .then(|| Kept::Listing(Arc::downgrade(listing), now.mtime))
        };
        let kept = match listed {
            Some(listed) => known(listed).unwrap_or(Kept::Anything),
            None => before,
        };
        self.kept_listings.0.lock().entry(ino).and_modify(|directory| directory.kept = kept);
    }

    /// The kernel is about to be told that a listing has ended.
    pub(super) fn has_listed_all(&self, ino: InodeNo, fh: Fh) {
        if let Some(directory) = self.kept_listings.0.lock().get_mut(&ino) {
            directory.is_whole |= directory.user.is_some_and(|user| user.fh == fh);
        }
    }

    /// It is about to be told that a name in a directory is removed. rm(1) keeps the directory open meanwhile, and the kernel asks
    /// for its attributes before each name: it need not be looked then whether that is for a listing.
    pub fn has_removed_in(&self, ino: InodeNo) {
        if let Some(directory) = self.kept_listings.0.lock().get_mut(&ino)
            && directory.is_whole
            && matches!(directory.kept, Kept::Listing(..))
        {
            directory.kept = Kept::Void;
        }
    }

    /// Whether the kernel could list what is old through an open of this directory. `mtime`: when it has taken that in, which it
    /// need not do with an answer that crosses a recall.
    pub fn lists_old(&self, ino: InodeNo, mtime: Option<Timestamp>) -> bool {
        let directory = self.kept_listings.0.lock().get(&ino).cloned();
        let Some(Directory { user: Some(user), kept, is_whole }) = directory else { return false };
        let is_harmless = matches!(kept, Kept::Nothing | Kept::Void)
            || (is_whole && mtime.is_some_and(|mtime| kept.goes_by(mtime)))
            || self.directory_now(user.uid, ino).is_some_and(|now| kept.is_true(&now));
        !is_harmless
    }

    /// Has the kernel drop a listing, for who is about to read it from its beginning. Which time goes with the next one is not
    /// known: the kernel ignores the answer that it is waiting for.
    pub async fn drop_listing(&self, ino: InodeNo) {
        self.kept_listings
            .0
            .lock()
            .entry(ino)
            .and_modify(|directory| directory.kept = Kept::Anything);
        let pages = Arc::clone(&self.cache.pages);
        let _ = tokio::task::spawn_blocking(move || pages.drop_listing(ino)).await; // it does not panic
    }

    /// An open of a directory is released.
    pub fn has_closed_directory(&self, ino: InodeNo, fh: Fh) {
        self.end_priming(fh);
        if let Some(directory) = self.kept_listings.0.lock().get_mut(&ino) {
            directory.user.take_if(|user| user.fh == fh);
        }
    }

    /// The kernel has forgotten a number, and what it kept under it.
    pub(super) fn forget_listing(&self, ino: InodeNo) {
        let mut directories = self.kept_listings.0.lock();
        // It may have been looked up and listed again by now.
        if directories.contains_key(&ino) && self.inodes.find(ino).is_none() {
            directories.remove(&ino);
        }
    }

    /// `None` also for the root of a node, whose attributes are told without waiting for it.
    fn directory_now(&self, uid: u32, ino: InodeNo) -> Option<Remembered> {
        let Subject::File { node, file, home } = self.inodes.find(ino)? else { return None };
        let (cache, now) = (self.cache.node(node), since_boot());
        let mtime = cache.attr_if_held(now, home)?.mtime;
        Some(Remembered { mtime, listing: cache.listing(now, uid, Reached { home, file: &file }) })
    }
}

/// Whether programs see the same in two listings.
fn is_same(one: &[DirEntry], other: &[DirEntry]) -> bool {
    let is_alike = |(one, other): (&DirEntry, &DirEntry)| {
        (one.ino, one.cookie, &one.name) == (other.ino, other.cookie, &other.name)
    };
    one.len() == other.len() && one.iter().zip(other).all(is_alike)
}

/// Whether names of these lengths fill their last page in the kernel to its last byte. Then it takes a position that it does not
/// find for the end, instead of asking; and a job that has moved goes on from a position whose name may be gone.
fn ends_with_a_page(names: impl Iterator<Item = usize>, page: usize) -> bool {
    let entries = [".".len(), "..".len()]
        .into_iter()
        .chain(names)
        .map(|name| (ENTRY_HEAD + name).next_multiple_of(8));
    entries.fold(0, |used, entry| if used + entry > page { entry } else { used + entry }) == page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_is_true_while_the_same_listing_is_remembered() {
        let [then, later] = [1, 2].map(|seconds| Timestamp { seconds, nanos: 0 });
        let (listing, other) = (Arc::new(Vec::new()), Arc::new(Vec::new()));
        let kept = Kept::Listing(Arc::downgrade(&listing), then);
        let is_true = |mtime, listing: Option<&Arc<_>>| {
            kept.is_true(&Remembered { mtime, listing: listing.cloned() })
        };
        assert!(is_true(then, Some(&listing)));
        assert!(
            !is_true(later, Some(&listing)) && !is_true(then, Some(&other)) && !is_true(then, None)
        );
        assert!(kept.goes_by(later) && !kept.goes_by(then) && !Kept::Anything.goes_by(later));
    }

    #[test]
    fn short_names_fill_a_page_by_128() {
        let full = (0..300).filter(|count| ends_with_a_page(std::iter::repeat_n(8, *count), 4_096));
        assert_eq!(full.collect::<Vec<_>>(), [126, 254]);
    }
}
