//! `Choice`: which files, or which directories, are fetched ahead for one that was used.
//!
//! First those beside the file, or in the directory. Then those of the directories below and after it, depth first, which is how
//! find(1), du(1) and tar(1) go (fts(3)). Else the reader would wait for two round trips in each directory. All of them in the order
//! that he has been seen to take (`cache::order`).

use std::sync::Arc;
use std::time::Duration;

use mfs::types::op::DirEntry;
use mfs::types::{Attr, FileId, FileKind, InodeNo};
use mfs::wire::features;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::fs::Request;
use crate::fs::cache::{
    Allowance, Cursor, Entries, NodeCache, Reached, Trail, Visit, fits_opening, is_medium,
};
use crate::fs::io::is_due;
use crate::fs::listing::SMALL_DIRECTORY;
use crate::fs::rights::{is_allowed, is_entitled};

/// Most directories that one choice enters or leaves: a thread that reads requests makes it.
const MOST_STEPS: usize = 16;

/// Most directories of a trail. Who jumps about adds one each time, and never comes back to the first.
const LONGEST_TRAIL: usize = 64;

/// How much patience a trail gains by each choice, and has at most. Else a tree of which nothing may be fetched, as one of large files,
/// would be searched again and again.
const PATIENCE: (usize, usize) = (8, 256);

/// While so many of a kind are fetched and not used yet, none are in directories that the reader has not come to: he may never.
const FAR_LEAD: usize = 128;

/// The same for the directories beside his.
const WIDE_LEAD: usize = 384;

/// Most bytes of a directory that is fetched though it is not in his own: one block of ext4. A whole lead of larger ones has more
/// files than are remembered, and would push out itself.
const FAR_DIRECTORY: u64 = 4_096;

/// One that is being made.
pub(super) struct Choice<'a> {
    pub(super) reader: &'a Request,
    pub(super) cache: &'a NodeCache,
    /// The room for what is under way.
    pub(super) room: &'a Arc<Semaphore>,
    pub(super) now: Duration,
    /// What is chosen is of its kind.
    pub(super) used: &'a Attr,
    /// How many are earned.
    pub(super) most: usize,
    /// How much of those may be files that are not small (`cache::medium`).
    pub(super) medium: Allowance,
}

/// A file or directory that is to be fetched.
pub(super) struct Wanted {
    pub(super) file: FileId,
    pub(super) attr: Attr,
    _room: OwnedSemaphorePermit,
}

// === impl Choice ===

impl Choice<'_> {
    /// Chooses, beginning with this directory, which lies in `parent`.
    pub(super) fn make(
        &self,
        (file, home): (FileId, InodeNo),
        parent: Option<(FileId, InodeNo)>,
    ) -> Vec<Wanted> {
        let (mut wanted, kind) = (Vec::new(), self.used.kind);
        let mut trail = self.cache.take_trail(kind);
        trail.patience = PATIENCE.1.min(trail.patience + PATIENCE.0);
        // Who uses one directory alone wants nothing of those beside it.
        let parent = parent.filter(|(_, parent)| self.cache.has_sibling((*parent, kind), home));
        // Without a listing nothing shows that he walks it; and what is fetched in vain refuses an open with O_NONBLOCK at its home.
        if let Some((file, parent)) = &parent
            && self.cursor(home).is_none()
            && self.listing(file, *parent).is_some()
        {
            self.enter(&mut trail.visits, (file.clone(), *parent), Some(home));
        }
        let own = self.enter(&mut trail.visits, (file, home), Some(self.used.ino));
        if own.is_none_or(|entries| self.consider(home, &entries, &mut wanted, &mut entries.len()))
        {
            let lead = self.cache.lead(kind);
            if lead < FAR_LEAD {
                self.follow(&mut trail, &mut wanted);
            } else if let (Some((file, parent)), FileKind::Directory) = (parent, kind)
                && lead < WIDE_LEAD
                && let Some(entries) = self.entries(&file, parent, false)
            {
                // He takes them in another order than they are listed in.
                self.consider(parent, &entries, &mut wanted, &mut trail.patience);
            }
        }
        self.cache.set_trail(kind, trail);
        wanted
    }

    /// Goes on along a trail until enough is chosen.
    fn follow(&self, Trail { visits: trail, patience }: &mut Trail, wanted: &mut Vec<Wanted>) {
        let mut postponed = Vec::new();
        for _ in 0..MOST_STEPS {
            let Some(visit) = trail.last_mut() else { break };
            let entries = self.entries(&visit.file, visit.home, false).unwrap_or_default();
            if !self.consider(visit.home, &entries, wanted, patience) {
                break;
            }
            let Some((at, entry)) =
                entries.find(visit.next, |entry| entry.kind == FileKind::Directory)
            else {
                trail.pop();
                continue;
            };
            visit.next = at + 1;
            let below = self.find(visit.home, entry).filter(|(_, attr)| self.may_read(attr));
            let Some((file, Attr { ino, .. })) = below else { continue };
            let is_asked_for =
                self.cache.is_unused(ino) || wanted.iter().any(|other| other.attr.ino == ino);
            if is_asked_for && self.listing(&file, ino).is_none() {
                visit.next = at;
                postponed.extend(trail.pop());
            } else {
                self.enter(trail, (file, ino), None);
            }
        }
        trail.extend(postponed.into_iter().rev());
    }

    /// The entries of a directory, if they are remembered. Unless they were considered just now that begins, with the one that
    /// leads to `first`.
    fn enter(
        &self,
        trail: &mut Vec<Visit>,
        (file, home): (FileId, InodeNo),
        first: Option<InodeNo>,
    ) -> Option<Entries> {
        let entries = self.entries(&file, home, self.cursor(home).is_none())?;
        // Asked again: a listing that replaces gathered names ends the cursor.
        if self.cursor(home).is_none() {
            let find = |first| entries.find(0, |entry| entry.ino == first);
            let next = first.and_then(find).map_or(0, |(at, _)| at);
            let cursor = Cursor { next, left: entries.len() };
            self.cache.set_cursor(self.now, (home, self.used.kind), cursor);
            trail.retain(|other| other.home != home);
            trail.push(Visit { file, home, next });
            trail.drain(..trail.len().saturating_sub(LONGEST_TRAIL));
        }
        Some(entries)
    }

    /// Adds what is worth it of a directory's own entries, until `patience` of them were not. Whether it is through with them.
    fn consider(
        &self,
        home: InodeNo,
        entries: &Entries,
        wanted: &mut Vec<Wanted>,
        patience: &mut usize,
    ) -> bool {
        let Some(mut cursor) = self.cursor(home).filter(|_| entries.len() > 0) else {
            return true;
        };
        while wanted.len() < self.most
            && cursor.left > 0
            && *patience > 0
            && let Ok(room) = Arc::clone(self.room).try_acquire_owned()
            && let Some(entry) = entries.get(cursor.next % entries.len())
        {
            if entry.kind == self.used.kind {
                let found = self.find(home, entry);
                match found.filter(|(file, attr)| self.is_worth_fetching(home, file, attr)) {
                    Some((file, attr)) if self.fits(&attr, wanted) => {
                        wanted.push(Wanted { file, attr, _room: room });
                    }
                    // Who reads such files makes room for it. Who reads small ones is not held up by it.
                    Some(_) if is_medium(self.used) => break,
                    Some(_) | None => *patience -= 1,
                }
            }
            cursor = Cursor { next: cursor.next + 1, left: cursor.left - 1 };
        }
        self.cache.set_cursor(self.now, (home, self.used.kind), cursor);
        cursor.left == 0
    }

    fn is_worth_fetching(&self, parent: InodeNo, file: &FileId, attr: &Attr) -> bool {
        let cache = self.cache;
        if !self.may_read(attr) {
            return false;
        }
        if attr.kind == FileKind::Directory {
            let largest = if parent == self.used.ino { SMALL_DIRECTORY } else { FAR_DIRECTORY };
            return cache.has(features::LISTS)
                && attr.size <= largest
                && attr.ino != self.used.ino
                && self.listing(file, attr.ino).is_none();
        }
        // What the home needs to send it all, and to leave its time of access alone.
        let (comes, keeps_atime) = match (is_medium(attr), fits_opening(attr)) {
            (false, _) => (cache.opens_briefly(attr), features::ACCESSES),
            (true, true) => (cache.has(features::WHOLE), features::ACCESSES),
            (true, false) => (cache.has(features::BRIEF), features::READS_AHEAD),
        };
        let keeps_atime = cache.has(keeps_atime) || !is_due(attr);
        comes
            && keeps_atime
            && cache.reading(self.now, attr.ino).is_none()
            && !cache.was_passed(attr.ino)
    }

    fn fits(&self, attr: &Attr, wanted: &[Wanted]) -> bool {
        let others = wanted.iter().map(|wanted| &wanted.attr).filter(|other| is_medium(other));
        !is_medium(attr)
            || (others.clone().count() < self.medium.files
                && others.map(|other| other.size).sum::<u64>() + attr.size <= self.medium.bytes)
    }

    /// A directory he must be allowed to search, too.
    fn may_read(&self, attr: &Attr) -> bool {
        let Request { asker, caller } = self.reader;
        let may = |runs| {
            is_allowed(attr, *asker, runs) || is_entitled(attr, caller, runs, self.cache.trusts(0))
        };
        may(false) && (attr.kind != FileKind::Directory || may(true))
    }

    fn find(&self, directory: InodeNo, entry: &DirEntry) -> Option<(FileId, Attr)> {
        let (file, home) = self.cache.file_of(directory, &entry.name)?;
        Some((file, self.cache.attr_if_held(self.now, home)?))
    }

    fn entries(&self, file: &FileId, home: InodeNo, anew: bool) -> Option<Entries> {
        match self.listing(file, home) {
            Some(listed) => Some(self.cache.in_order(home, listed, anew)),
            // Who lists directories has listed this one, or is about to.
            None if self.used.kind == FileKind::Directory => None,
            None => {
                let (cache, uid) = (self.cache, self.reader.asker.uid);
                let gathered = cache.gathered(self.now, uid, Reached { home, file });
                gathered.or_else(|| cache.streamed(self.now, uid, (home, self.used.ino)))
            }
        }
    }

    fn listing(&self, file: &FileId, home: InodeNo) -> Option<Arc<Vec<DirEntry>>> {
        self.cache.listing(self.now, self.reader.asker.uid, Reached { home, file })
    }

    fn cursor(&self, directory: InodeNo) -> Option<Cursor> {
        self.cache.cursor(self.now, (directory, self.used.kind))
    }
}

#[cfg(test)]
mod tests;
