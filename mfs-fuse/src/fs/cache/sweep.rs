//! `Sweep`: whether somebody reads his way through many files or directories that are not remembered, as tar(1), grep(1) and
//! du(1) do, and how many may be fetched ahead of him (`fs::prefetch`).
//!
//! Nothing is fetched that has not been earned: by what was missed, and more by what was fetched ahead and then used. So what is
//! fetched in vain is a small multiple of what is used, whatever programs do: four times, and for who reads at random up to 16 (`coverage`).

use std::sync::Arc;
use std::time::Duration;

use foldhash::{HashMap, HashSet};
use mfs::clock;
use mfs::telemetry::metrics::{MOUNT_PREFETCHES, MOUNT_PREFETCHES_USED};
use mfs::types::op::DirEntry;
use mfs::types::{Attr, FileId, FileKind, InodeNo};

use super::coverage::{Coverage, FOR_EACH_MISS};
use super::medium::Lead;
use super::names::NamedAt;
use super::node::{NodeCache, Reached};
use super::order::{Entries, Guess, Order};
use super::passed::Passed;
use super::squashed::Permission;
use super::streamed::{Streamed, Stretch};

/// So many are missed before it is a sweep; a program that starts opens fewer.
const BEGINS_AFTER: u32 = 64;

/// What a miss earns, and the use of what was fetched ahead. One of a batch costs about a quarter of a miss.
const EARNED: (usize, usize) = (2, 4);

/// So many are asked for together at most; and at least, as long as nobody misses any. Nothing is urgent for who reads at
/// random, so his batches are full.
const BATCH: (usize, usize) = (16, 8);

/// Most that is saved up.
const MOST_CREDIT: usize = 64;

/// Most that are fetched and not used yet, for a [`PAUSE`] after the home has recalled such a one: it may have no room for more.
const SHORT_LEAD: usize = 64;

/// The same while their reader misses none. A home that is short of leases spares only the newest
/// (`rpc::coherence::guards::order` of mfsd: so many if it has room for 16,384).
const LONG_LEAD: usize = 1_024;

/// A sweep is over when nothing has shown it for so long.
const PAUSE: Duration = Duration::from_secs(1);

/// Of so many files it is remembered that they are unused, and of so many directories how far they were fetched.
const MANY: usize = 16_384;

/// What was seen of a sweep through one node's tree.
#[derive(Debug, Default)]
pub(super) struct Sweep {
    misses: u32,
    /// How many were used that had been fetched ahead.
    hits: u32,
    credit: usize,
    seen: Duration,
    /// Until when the lead is short.
    short_until: Duration,
    /// What was missed, and has not been used yet.
    missed: HashSet<InodeNo>,
    /// The same of files that were fetched ahead.
    files: HashSet<InodeNo>,
    /// And of directories, which have a lead of their own: files are found by their listings.
    directories: HashSet<InodeNo>,
    /// Those of the files that are not small.
    pub(super) medium: Lead,
    /// By directory and by the kind of what is fetched there, with when they were moved last.
    places: HashMap<(InodeNo, FileKind), (Cursor, Duration)>,
    /// By that kind.
    trails: HashMap<FileKind, Trail>,
    /// By directory and kind, the first directory in it in which something was used.
    firsts: HashMap<(InodeNo, FileKind), InodeNo>,
    guess: Guess,
    coverage: Coverage,
    streamed: Streamed,
    pub(super) passed: Passed,
}

/// Where fetching is to go on beyond the reader's directory.
#[derive(Debug, Default)]
pub(in crate::fs) struct Trail {
    /// In and below these directories; the last one first.
    pub visits: Vec<Visit>,
    /// How many more entries may be looked at there that turn out not to be worth fetching.
    pub patience: usize,
}

/// A directory of a trail.
#[derive(Debug)]
pub(in crate::fs) struct Visit {
    /// The id by which it was reached.
    pub file: FileId,
    /// Its number at its home.
    pub home: InodeNo,
    /// The index of the entry from which on directories in it have not been entered.
    pub next: usize,
}

/// How far the entries of a directory were considered: once round, from the first file that was used there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::fs) struct Cursor {
    /// The index of the next one, perhaps beyond the last.
    pub next: usize,
    /// How many are left.
    pub left: usize,
}

// === impl Sweep ===

impl Sweep {
    pub(super) fn miss(&mut self, now: Duration, file: InodeNo) {
        if now.saturating_sub(self.seen) >= PAUSE {
            *self = Self::default();
        }
        if self.passed.comes_round(file, self.guess.is_shuffled()) {
            self.places.clear();
            self.trails.clear();
        }
        (self.misses, self.seen) = (self.misses.saturating_add(1), now);
        if self.misses > BEGINS_AFTER {
            add(&mut self.missed, file);
        }
    }

    /// A file is used by this name; before [`Self::earn`].
    fn note_order(&mut self, at: &NamedAt, file: InodeNo, kind: FileKind) {
        if self.guess.note((at.home, kind), (&at.name, file), self.missed.contains(&file)) {
            // They count in the order of before.
            self.places.clear();
            self.trails.clear();
            // He may not come to these for long, and they would take up the lead.
            self.files.retain(|other| *other == file);
            self.directories.retain(|other| *other == file);
            self.medium = Lead::default();
        }
    }

    /// A regular file of so many bytes is used in a directory, whose rest may take `room`; between [`Self::note_order`] and [`Self::earn`].
    fn note_coverage(&mut self, directory: InodeNo, file: InodeNo, bytes: u64, room: u64) {
        let place = self.places.get(&(directory, FileKind::Regular));
        let left = place.map_or(0, |(cursor, _)| cursor.left);
        if self.missed.contains(&file)
            && self.coverage.miss(directory, bytes, left, room)
            && self.guess.is_shuffled()
        {
            self.credit += FOR_EACH_MISS - EARNED.0;
        }
    }

    /// A file is used. How many may be fetched now.
    fn earn(&mut self, now: Duration, file: InodeNo) -> usize {
        let [was_missed, is_file, is_directory] = self.unused().map(|set| set.remove(&file));
        if !(was_missed || is_file || is_directory) {
            return 0;
        }
        if !was_missed {
            MOUNT_PREFETCHES_USED.add_one();
            self.hits = self.hits.saturating_add(1);
        }
        let earned = if was_missed { EARNED.0 } else { EARNED.1 };
        (self.credit, self.seen) = (MOST_CREDIT.min(self.credit + earned), now);
        let lead = if now < self.short_until && !is_directory {
            SHORT_LEAD
        } else if is_file && self.guess.serves() {
            LONG_LEAD
        } else {
            // Who reads in an order that is not known finds the more, the more of his directory is there.
            usize::MAX
        };
        let mut most = self.credit.min(lead.saturating_sub(self.files.len()));
        if !is_directory {
            let spared = SHORT_LEAD.saturating_sub(self.files.len());
            most = most.min(self.passed.room(now, spared));
        }
        let least = match (self.guess.is_shuffled(), was_missed) {
            (true, _) => BATCH.0,
            (false, true) => 0,
            (false, false) => BATCH.1,
        };
        if most >= least { most.min(BATCH.0) } else { 0 }
    }

    /// The contents of a file are not remembered any more.
    pub(super) fn lose(&mut self, now: Duration, file: InodeNo) {
        if self.files.contains(&file) {
            // Some of them will never be used, and would take the place of those that are.
            self.files.clear();
            (self.medium, self.short_until) = (Lead::default(), now + PAUSE);
            // Back to the reader: else each loss would add a short lead to the long one, and all be pushed out before he comes.
            // Not in the directory of who has missed most, counted over the whole sweep: any place is as good for him.
            let is_at_random = self.hits < self.misses.saturating_sub(BEGINS_AFTER);
            self.places.retain(|directory, _| is_at_random && self.guess.has_seen(*directory));
            self.trails.remove(&FileKind::Regular);
        }
    }

    fn spend(&mut self, kind: FileKind, file: InodeNo) {
        MOUNT_PREFETCHES.add_one();
        self.credit = self.credit.saturating_sub(1);
        add(self.fetched(kind), file);
    }

    fn fetched(&mut self, kind: FileKind) -> &mut HashSet<InodeNo> {
        if kind == FileKind::Directory { &mut self.directories } else { &mut self.files }
    }

    const fn unused(&mut self) -> [&mut HashSet<InodeNo>; 3] {
        [&mut self.missed, &mut self.files, &mut self.directories]
    }
}

fn add(unused: &mut HashSet<InodeNo>, file: InodeNo) {
    if unused.len() >= MANY {
        unused.clear();
    }
    unused.insert(file);
}

// === impl NodeCache ===

impl NodeCache {
    /// A file is opened to be read, or a directory listed, for which its home has to be asked.
    pub(in crate::fs) fn note_miss(&self, now: Duration, file: InodeNo) {
        self.inner.lock().sweep.miss(now, file);
    }

    /// A thread has opened a file that takes one message to be fetched again.
    pub(in crate::fs) fn note_reader(&self, now: Duration, thread: u32, file: InodeNo) {
        let sweep = &mut self.inner.lock().sweep;
        if now.saturating_sub(sweep.seen) < PAUSE {
            sweep.passed.note(thread, file);
        }
    }

    /// A file is about to be opened at the home for a thread: one that is to be named with that.
    pub(in crate::fs) fn name_passed(&self, thread: u32) -> Option<InodeNo> {
        self.inner.lock().sweep.passed.name(thread)
    }

    /// Whether it was named so, and is not known to be wanted again.
    pub(in crate::fs) fn was_passed(&self, file: InodeNo) -> bool {
        self.inner.lock().sweep.passed.was_named(file)
    }

    /// Whether [`Self::note_use`] may allow anything.
    pub(in crate::fs) fn is_unused(&self, file: InodeNo) -> bool {
        self.inner.lock().sweep.unused().iter().any(|set| set.contains(&file))
    }

    /// A file or directory is used. How many may be fetched ahead now.
    pub(in crate::fs) fn note_use(&self, now: Duration, file: InodeNo) -> usize {
        let inner = &mut *self.inner.lock();
        if let Some((at, Attr { kind, size, .. })) =
            inner.names.of(clock::now(), file).next().zip(inner.memory.attr(file))
        {
            inner.sweep.note_order(at, file, kind);
            if kind == FileKind::Regular {
                inner.sweep.note_coverage(at.home, file, size, self.largest_whole());
            }
        }
        inner.sweep.earn(now, file)
    }

    /// The entries of a directory in the order in which they are used. Those that were given before, unless it is entered `anew` or
    /// they were [gathered](Self::gathered) or [streamed](Self::streamed); then the cursor of its files is lost.
    pub(in crate::fs) fn in_order(
        &self,
        directory: InodeNo,
        listed: Arc<Vec<DirEntry>>,
        anew: bool,
    ) -> Entries {
        let order = {
            let Sweep { guess, places, streamed, .. } = &mut self.inner.lock().sweep;
            if streamed.leave(directory) {
                places.remove(&(directory, FileKind::Regular));
            }
            match guess.sorted(directory) {
                Some(sorted) if sorted.are_gathered => {
                    places.remove(&(directory, FileKind::Regular));
                    guess.order()
                }
                Some(sorted) if !anew || sorted.are_of(&listed) => return sorted.clone(),
                Some(_) | None => guess.order(),
            }
        };
        let entries = Entries::new(listed, order);
        self.inner.lock().sweep.guess.keep(directory, order, &entries);
        entries
    }

    /// The same without a listing, which a new name ends: for who reads what he has written, or writes beside what he reads. They
    /// are gathered once for a sweep. Only for a user who may list it.
    pub(in crate::fs) fn gathered(
        &self,
        now: Duration,
        uid: u32,
        directory: Reached<'_>,
    ) -> Option<Entries> {
        if !self.permits(now, uid, directory.home, Permission::Read) {
            return None;
        }
        let order = {
            let guess = &self.inner.lock().sweep.guess;
            match guess.sorted(directory.home) {
                Some(sorted) => return Some(sorted.clone()),
                None => guess.order(),
            }
        };
        let entries = Entries::gathered(self.unlisted(now, directory)?, order);
        self.inner.lock().sweep.guess.keep(directory.home, order, &entries);
        Some(entries)
    }

    /// The same while the listing is unfinished: the stretch of a file that is used. If that is a new one, the cursor of the directory's
    /// files is lost. Only for a user who may list it.
    pub(in crate::fs) fn streamed(
        &self,
        now: Duration,
        uid: u32,
        (directory, file): (InodeNo, InodeNo),
    ) -> Option<Entries> {
        if !self.permits(now, uid, directory, Permission::Read) {
            return None;
        }
        let Sweep { places, streamed, .. } = &mut self.inner.lock().sweep;
        let (stretch, is_new) = streamed.enter(directory, file)?;
        if is_new {
            places.remove(&(directory, FileKind::Regular));
        }
        Some(Entries::new(stretch, Order::Listed))
    }

    /// A program is given a stretch of a directory that has several.
    pub(in crate::fs) fn note_stretch(&self, directory: InodeNo, stretch: &Stretch) {
        self.inner.lock().sweep.streamed.add(directory, stretch);
    }

    /// Frees what a sweep needs no more after a pause; to be called at intervals.
    pub(super) fn look_at_sweep(&self, now: Duration) {
        let sweep = &mut self.inner.lock().sweep;
        if now.saturating_sub(sweep.seen) >= PAUSE {
            sweep.guess.forget_sorted();
            sweep.streamed = Streamed::default();
        }
    }

    /// These are fetched ahead.
    pub(in crate::fs) fn note_prefetched<'a>(&self, files: impl IntoIterator<Item = &'a Attr>) {
        let sweep = &mut self.inner.lock().sweep;
        for attr in files {
            sweep.spend(attr.kind, attr.ino);
            sweep.medium.add(attr);
        }
    }

    /// How many of a kind were fetched ahead and are not used yet.
    pub(in crate::fs) fn lead(&self, kind: FileKind) -> usize {
        self.inner.lock().sweep.fetched(kind).len()
    }

    /// Something is used in a directory. Whether that began in another one of its parent.
    pub(in crate::fs) fn has_sibling(
        &self,
        parent: (InodeNo, FileKind),
        directory: InodeNo,
    ) -> bool {
        let firsts = &mut self.inner.lock().sweep.firsts;
        if firsts.len() >= MANY {
            firsts.clear();
        }
        *firsts.entry(parent).or_insert(directory) != directory
    }

    /// Where fetching is to go on, until [`Self::set_trail`]. Of two who take it at once one finds none, which costs some misses.
    pub(in crate::fs) fn take_trail(&self, kind: FileKind) -> Trail {
        self.inner.lock().sweep.trails.remove(&kind).unwrap_or_default()
    }

    /// Puts it back.
    pub(in crate::fs) fn set_trail(&self, kind: FileKind, trail: Trail) {
        self.inner.lock().sweep.trails.insert(kind, trail);
    }

    /// How far a directory's entries of one kind were considered just now. Who comes back to it later and misses one begins anew: they were
    /// recalled or pushed out.
    pub(in crate::fs) fn cursor(
        &self,
        now: Duration,
        directory: (InodeNo, FileKind),
    ) -> Option<Cursor> {
        let (cursor, moved) = *self.inner.lock().sweep.places.get(&directory)?;
        (now.saturating_sub(moved) < PAUSE).then_some(cursor)
    }

    /// Notes that.
    pub(in crate::fs) fn set_cursor(
        &self,
        now: Duration,
        directory: (InodeNo, FileKind),
        cursor: Cursor,
    ) {
        let places = &mut self.inner.lock().sweep.places;
        if places.len() >= MANY {
            places.clear();
        }
        places.insert(directory, (cursor, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses these files, of which those are fetched ahead that follow the last that was. How many were missed, and how
    /// many fetched ahead.
    fn read(sweep: &mut Sweep, now: Duration, files: impl Iterator<Item = u64>) -> (usize, usize) {
        let (mut missed, mut fetched, mut last) = (0, Vec::new(), 0);
        for number in files {
            let file = InodeNo::new(number).unwrap();
            if !fetched.contains(&file) {
                missed += 1;
                sweep.miss(now, file);
            }
            let next = (last.max(number) + 1..).take(sweep.earn(now, file));
            let next: Vec<_> = next.filter_map(InodeNo::new).collect();
            last = next.last().map_or(last, |file| file.get());
            next.iter().for_each(|file| sweep.spend(FileKind::Regular, *file));
            fetched.extend(next);
        }
        (missed, fetched.len())
    }

    #[test]
    fn who_reads_on_misses_nothing_after_a_while() {
        let mut sweep = Sweep::default();
        assert_eq!(read(&mut sweep, PAUSE, 1..=64), (64, 0), "as a program that starts");
        assert_eq!(read(&mut sweep, PAUSE, 65..=1_000).0, 1);
        assert_eq!(read(&mut sweep, 2 * PAUSE, 10_001..=10_064), (64, 0), "after a pause");
    }

    #[test]
    fn the_lead_stops_growing_while_nothing_is_missed() {
        let mut sweep = Sweep::default();
        assert_eq!(read(&mut sweep, PAUSE, 1..=4_000).0, 65);
        assert!((LONG_LEAD / 2..=LONG_LEAD).contains(&sweep.files.len()), "{}", sweep.files.len());
    }

    #[test]
    fn the_lead_is_short_once_something_was_recalled_unused() {
        let mut sweep = Sweep::default();
        read(&mut sweep, PAUSE, 1..=200);
        assert!(sweep.files.len() > SHORT_LEAD);
        sweep.lose(PAUSE, InodeNo::new(201).unwrap());
        assert_eq!(read(&mut sweep, PAUSE, 1_001..=2_000).0, 1);
        assert!(sweep.files.len() <= SHORT_LEAD, "{}", sweep.files.len());
    }

    #[test]
    fn after_a_loss_fetching_goes_back_to_the_reader_as_far_as_his_place_is_known() {
        let [own, ahead] = [7, 8].map(|number| (InodeNo::new(number).unwrap(), FileKind::Regular));
        for (misses, kept) in [(90, &[][..]), (900, &[&own])] {
            let (mut sweep, file) =
                (Sweep { misses, hits: 100, ..Sweep::default() }, InodeNo::FIRST);
            let name = mfs::types::FileName::parse(&b"f"[..]).unwrap();
            sweep.missed.insert(file);
            sweep.note_order(&NamedAt { parent: own.0, home: own.0, name }, file, own.1);
            let at_its_end = (Cursor { next: 9, left: 0 }, PAUSE);
            sweep.places.extend([own, ahead].map(|place| (place, at_its_end)));
            sweep.spend(FileKind::Regular, file);
            sweep.lose(PAUSE, file);
            assert_eq!(sweep.places.keys().collect::<Vec<_>>(), kept);
        }
    }

    #[test]
    fn who_reads_at_random_gets_full_batches_unless_he_comes_to_new_directories() {
        for (files_each, expected) in [(1_000, &[16; 4][..]), (10, &[2; 32])] {
            let mut sweep = Sweep::default();
            let sizes = (1..=232).map(|number| {
                let [file, home] = [number * 5_003 % 10_007, 1 + number / files_each]
                    .map(|n| InodeNo::new(n).unwrap());
                let name = mfs::types::FileName::parse(file.to_string()).unwrap();
                sweep.miss(PAUSE, file);
                sweep.note_order(&NamedAt { parent: home, home, name }, file, FileKind::Regular);
                let most = sweep.earn(PAUSE, file);
                (0..most).for_each(|_| sweep.spend(FileKind::Regular, InodeNo::FIRST));
                most
            });
            assert_eq!(sizes.skip(200).filter(|size| *size > 0).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn a_directory_that_was_left_is_considered_anew() {
        let (node, directory) = (NodeCache::default(), (InodeNo::FIRST, FileKind::Regular));
        let at_its_end = Cursor { next: 9, left: 0 };
        node.set_cursor(PAUSE, directory, at_its_end);
        assert_eq!(node.cursor(PAUSE + PAUSE / 2, directory), Some(at_its_end));
        assert_eq!(node.cursor(2 * PAUSE, directory), None);
    }

    #[test]
    fn what_is_fetched_in_vain_is_bounded_by_what_is_used() {
        let scattered = (1..=1_064).map(|number| 100 * number);
        assert_eq!(read(&mut Sweep::default(), PAUSE, scattered), (1_064, 2_000));
    }
}
