//! `Marks`: which file systems and files are watched, since when, and for which readings. Makes no system
//! calls; whoever does holds its lock meanwhile, so that this is what the kernel has.
//!
//! Changes of names and attributes are reported for whole file systems. What a write changes is reported for
//! single files only, those that somebody wants to hear of: else each write to whatever file of the file
//! system would pay for the report.
//!
//! Moments are counted, not measured: one begins with each mark and each reading.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use foldhash::{HashMap, HashSet};

use super::visits::Visits;
use crate::clock;
use crate::export::mounts::FsKey;
use crate::types::{FileId, InodeNo};

/// What is watched.
#[derive(Debug)]
pub(super) struct Marks {
    /// The moment.
    now: u64,
    /// How many readings are under way, by when they began.
    readings: BTreeMap<u64, usize>,
    last_reading: Instant,
    /// Since when; `None`: this one cannot be watched.
    file_systems: HashMap<FsKey, Option<u64>>,
    /// The kernel has a mark on one of them, or on one that was forgotten.
    is_any_marked: bool,
    /// Those that have a mark or had one, by the `f_fsid` in events.
    by_fsid: HashMap<u64, FsKey>,
    /// Those in which something was read, by their numbers.
    subvolumes: HashSet<(FsKey, u64)>,
    /// Those that were deleted. What is open there lives on, but a mark on it could not be taken away.
    deleted: HashSet<(FsKey, u64)>,
    files: HashMap<InodeNo, FileMark>,
    /// Most files.
    most: usize,
    leaving: Leaving,
    /// The files that make room next, the oldest last, with their `used` when they were chosen.
    candidates: Vec<(u64, InodeNo)>,
    /// How many shares of the files were given.
    turn: u64,
    pub(super) visits: Visits,
}

/// The files that were told last to make room.
#[derive(Debug, Default)]
struct Leaving {
    /// Those that may be watched still.
    files: Vec<InodeNo>,
    /// How many they were.
    count: usize,
    /// What they have as `used`, unless they are asked for again.
    used: u64,
    /// Until when others wait for them.
    until: Option<Instant>,
}

/// A file of which writes are noticed.
#[derive(Debug)]
struct FileMark {
    file: FileId,
    since: u64,
    /// The beginning of the youngest reading that relies on it.
    used: u64,
}

/// A file on which no reading under way relies.
#[derive(Debug)]
pub(super) struct Idle {
    pub(super) ino: InodeNo,
    pub(super) file: FileId,
    used: u64,
}

/// About so many files are looked through at a time, to find those that nobody wants.
const SHARE: usize = 4_096;

/// Room is made when less than one in so many marks is left.
const RESERVE: usize = 8;

/// Most files that make room at a time: whoever remembers them has seconds to forget them all.
const MOST_EVICTED: usize = 2_048;

/// How long they are waited for before the next ones are told. Files that are written stay.
const PATIENCE: Duration = Duration::from_secs(5);

// === impl Marks ===

impl Marks {
    /// Nothing is watched; at most so many files will be.
    pub(super) fn new(most: usize) -> Self {
        Self {
            now: 0,
            readings: BTreeMap::new(),
            last_reading: clock::now(),
            file_systems: HashMap::default(),
            is_any_marked: false,
            by_fsid: HashMap::default(),
            subvolumes: HashSet::default(),
            deleted: HashSet::default(),
            files: HashMap::default(),
            most,
            leaving: Leaving::default(),
            candidates: Vec::new(),
            turn: 0,
            visits: Visits::default(),
        }
    }

    /// The moment.
    pub(super) const fn now(&self) -> u64 {
        self.now
    }

    /// A reading begins; until it ends, no mark goes that it uses.
    pub(super) fn begin(&mut self) -> u64 {
        self.now += 1;
        self.last_reading = clock::now();
        *self.readings.entry(self.now).or_default() += 1;
        self.now
    }

    /// A reading ends.
    pub(super) fn end(&mut self, began: u64) {
        self.last_reading = clock::now();
        if let Some(count) = self.readings.get_mut(&began) {
            *count -= 1;
            if *count == 0 {
                self.readings.remove(&began);
            }
        }
    }

    /// Since when a file system is watched; `None` within: it cannot be. Without: not decided.
    pub(super) fn file_system(&self, fs: FsKey) -> Option<Option<u64>> {
        self.file_systems.get(&fs).copied()
    }

    /// A file system that is going to get a mark: an event that comes at once must be understood.
    pub(super) fn expect(&mut self, fsid: u64, fs: FsKey) {
        self.by_fsid.insert(fsid, fs);
    }

    /// A file system got a mark. Since when it has one: another may have been faster.
    pub(super) fn add_file_system(&mut self, fs: FsKey) -> u64 {
        self.now += 1;
        self.is_any_marked = true;
        *self.file_systems.entry(fs).or_default().get_or_insert(self.now)
    }

    /// A file system cannot be watched.
    pub(super) fn refuse(&mut self, fs: FsKey) {
        self.file_systems.insert(fs, None);
    }

    /// The file system that an event names.
    pub(super) fn named(&self, fsid: u64) -> Option<FsKey> {
        self.by_fsid.get(&fsid).copied()
    }

    /// Something is read in a subvolume. Whether that can be watched.
    pub(super) fn use_subvolume(&mut self, fs: FsKey, subvolume: u64) -> bool {
        self.subvolumes.insert((fs, subvolume));
        !self.deleted.contains(&(fs, subvolume))
    }

    /// An event says that one was deleted. Whether something was read in it.
    pub(super) fn remove_subvolume(&mut self, fsid: u64, subvolume: u64) -> bool {
        let Some(fs) = self.named(fsid) else { return false };
        self.deleted.insert((fs, subvolume));
        self.subvolumes.remove(&(fs, subvolume))
    }

    /// A file system that is mounted anew may give their numbers to others.
    pub(super) fn forget_deleted(&mut self) {
        self.deleted.clear();
    }

    /// Since when writes to a file are noticed, for a reading that relies on it from now on.
    pub(super) fn use_file(&mut self, ino: InodeNo, began: u64) -> Option<u64> {
        let mark = self.files.get_mut(&ino)?;
        mark.used = mark.used.max(began);
        Some(mark.since)
    }

    /// No more than so many files are to be watched from now on. Whether that is fewer than before.
    pub(super) fn narrow(&mut self, most: usize) -> bool {
        let before = self.most;
        self.most = before.min(most);
        most < before
    }

    /// Whether no more files can be watched.
    pub(super) fn is_full(&self) -> bool {
        self.files.len() >= self.most
    }

    /// A file got a mark, for a reading that began then. Since when.
    pub(super) fn add_file(&mut self, ino: InodeNo, file: FileId, began: u64) -> u64 {
        self.now += 1;
        self.files.insert(ino, FileMark { file, since: self.now, used: began });
        self.now
    }

    /// How many files are watched.
    pub(super) fn len(&self) -> usize {
        self.files.len()
    }

    /// The files on which no reading under way relies.
    pub(super) fn idle_files(&self) -> Vec<Idle> {
        self.idle_of(self.files.iter())
    }

    /// A share of them, each time another.
    pub(super) fn idle_share(&mut self) -> Vec<Idle> {
        let shares = self.files.len().div_ceil(SHARE).max(1) as u64;
        self.turn += 1;
        self.idle_of(self.files.iter().filter(|(ino, _)| ino.get() % shares == self.turn % shares))
    }

    /// Those of them that were told last to make room.
    pub(super) fn idle_leaving(&self) -> Vec<Idle> {
        self.idle_of(self.leaving.files.iter().filter_map(|ino| self.files.get_key_value(ino)))
    }

    fn idle_of<'a>(&self, files: impl Iterator<Item = (&'a InodeNo, &'a FileMark)>) -> Vec<Idle> {
        let oldest = self.oldest_reading();
        let idle = files.filter(|(_, mark)| mark.used < oldest);
        idle.map(|(ino, mark)| Idle { ino: *ino, file: mark.file.clone(), used: mark.used })
            .collect()
    }

    /// How many files are to make room for others.
    pub(super) fn surplus(&self) -> usize {
        self.files.len().saturating_sub(self.most - self.most / RESERVE)
    }

    /// The files that are to make room for others, if that is scarce: those that were asked for longest ago. They are the
    /// youngest from now on, should they have to stay. None before nearly all of the last ones have gone: so it goes as
    /// fast as those who remember them forget, and no faster.
    pub(super) fn evict(&mut self, now: Instant) -> Vec<InodeNo> {
        let count = self.surplus().min(MOST_EVICTED);
        let Self { files, leaving, .. } = self;
        leaving.files.retain(|ino| files.get(ino).is_some_and(|mark| mark.used == leaving.used));
        let is_awaited = leaving.files.len() > leaving.count / RESERVE
            && leaving.until.is_some_and(|until| now < until);
        if count == 0 || is_awaited {
            return Vec::new();
        }
        let mut files = self.renew_candidates(count);
        if files.is_empty() {
            self.choose_candidates(count);
            files = self.renew_candidates(count);
        }
        let (count, until) = (files.len(), Some(now + PATIENCE));
        self.leaving = Leaving { files: files.clone(), count, used: self.now, until };
        files
    }

    /// Makes up to so many candidates the youngest files. Those that were asked for since they were chosen are passed over.
    fn renew_candidates(&mut self, count: usize) -> Vec<InodeNo> {
        let renew = |(used, ino)| {
            self.files.get_mut(&ino).filter(|mark| mark.used == used)?.used = self.now;
            Some(ino)
        };
        std::iter::from_fn(|| self.candidates.pop()).filter_map(renew).take(count).collect()
    }

    /// Looks through all files for the oldest, at least so many. Every reading waits meanwhile, so it takes a fixed part of
    /// them: then an eviction costs the same however many files there are.
    fn choose_candidates(&mut self, least: usize) {
        let mut all: Vec<_> = self.files.iter().map(|(ino, mark)| (mark.used, *ino)).collect();
        let count = least.max(all.len() / RESERVE);
        if count < all.len() {
            all.select_nth_unstable_by_key(count, |(used, _)| *used);
        }
        self.candidates.extend(all.into_iter().take(count));
        self.candidates.sort_unstable_by_key(|(used, _)| Reverse(*used));
    }

    /// Forgets the mark of a file, unless a reading has used it since it was idle.
    pub(super) fn remove_idle(&mut self, idle: &Idle) -> bool {
        let unused = self.files.get(&idle.ino).is_some_and(|mark| mark.used == idle.used);
        if unused {
            self.files.remove(&idle.ino);
        }
        unused
    }

    /// Whether something is watched and no reading was under way for so long.
    pub(super) fn is_idle(&self, time: Duration) -> bool {
        self.is_any_marked
            && self.readings.is_empty()
            && clock::now().duration_since(self.last_reading) >= time
    }

    /// Forgets all marks, and what cannot be watched.
    pub(super) fn forget(&mut self) {
        self.file_systems.clear();
        self.subvolumes.clear();
        self.files.clear();
        self.candidates.clear();
        self.visits = Visits::default();
    }

    /// The marks of all file systems are taken away.
    pub(super) const fn note_unmarked(&mut self) {
        self.is_any_marked = false;
    }

    /// Frees the room of the marks that are gone.
    pub(super) fn shrink(&mut self) {
        self.files.shrink_to_fit();
        self.candidates = Vec::new();
    }

    fn oldest_reading(&self) -> u64 {
        self.readings.keys().next().copied().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn ino(number: u64) -> InodeNo {
        InodeNo::new(number).unwrap()
    }

    fn file() -> FileId {
        FileId::from_bytes(Bytes::from_static(b"file")).unwrap()
    }

    fn idle(marks: &Marks) -> Vec<u64> {
        let mut idle: Vec<_> = marks.idle_files().iter().map(|idle| idle.ino.get()).collect();
        idle.sort_unstable();
        idle
    }

    #[test]
    fn each_of_many_files_is_in_one_of_the_shares() {
        let (mut marks, files) = (Marks::new(usize::MAX), 3 * SHARE as u64);
        for number in 1..=files {
            marks.add_file(ino(number), file(), 0);
        }
        let mut seen: Vec<_> =
            (0..3).flat_map(|_| marks.idle_share()).map(|idle| idle.ino.get()).collect();
        seen.sort_unstable();
        assert!(seen.into_iter().eq(1..=files));
    }

    #[test]
    fn the_oldest_make_room_when_it_is_scarce() {
        let (mut marks, now) = (Marks::new(8), clock::now());
        for number in 1..=8 {
            assert_eq!(marks.evict(now), []);
            let began = marks.begin();
            marks.add_file(ino(number), file(), began);
            marks.use_file(ino(1), began);
            marks.end(began);
        }
        assert_eq!(marks.evict(now), [ino(2)]);
        assert_eq!(marks.evict(now), [], "it is waited for");
        let later = now + PATIENCE;
        assert_eq!(marks.evict(later), [ino(3)], "that one has had to stay");
        let leaving = marks.idle_leaving();
        assert!(leaving.len() == 1 && marks.remove_idle(&leaving[0]));
        assert_eq!(marks.evict(later), [], "there is room");
        marks.add_file(ino(9), file(), marks.now());
        assert_eq!(marks.evict(later), [ino(4)], "at once, since the one before has gone");
    }

    #[test]
    fn one_search_finds_the_files_for_many_evictions() {
        let (mut marks, now) = (Marks::new(800), clock::now());
        let (mut evicted, mut searches) = (Vec::new(), 0);
        for number in 1..=1_000 {
            let began = marks.begin();
            marks.add_file(ino(number), file(), began);
            if number == 705 {
                // It is a candidate by now.
                marks.use_file(ino(10), began);
            }
            marks.end(began);
            let before = marks.candidates.len();
            evicted.extend(marks.evict(now));
            searches += usize::from(number > 700 && marks.candidates.len() >= before);
            assert!(marks.idle_leaving().iter().all(|idle| marks.remove_idle(idle)));
        }
        assert!(evicted.into_iter().eq((1..=301).filter(|number| *number != 10).map(ino)));
        assert_eq!(searches, 4);
    }

    #[test]
    fn a_file_stays_watched_while_a_reading_relies_on_it() {
        let mut marks = Marks::new(2);
        let old = marks.begin();
        marks.add_file(ino(1), file(), old);
        assert!(idle(&marks).is_empty());
        let young = marks.begin();
        assert_eq!(marks.use_file(ino(1), young), Some(2), "since before it began");
        marks.end(young);
        assert!(idle(&marks).is_empty(), "the old one may be using it");
        marks.add_file(ino(2), file(), old);
        assert!(marks.is_full());
        marks.end(old);
        assert_eq!(idle(&marks), [1, 2]);
        let later = marks.begin();
        assert_eq!(idle(&marks), [1, 2], "who began later has not used them");
        let all = marks.idle_files();
        marks.use_file(ino(1), later);
        let removed = all.iter().filter(|idle| marks.remove_idle(idle)).map(|idle| idle.ino.get());
        assert_eq!(removed.collect::<Vec<_>>(), [2]);
        assert_eq!(marks.len(), 1);
    }

    #[test]
    fn what_was_marked_again_is_watched_from_then_on_only() {
        let mut marks = Marks::new(2);
        let began = marks.begin();
        let fs = FsKey(1);
        assert_eq!(marks.file_system(fs), None);
        let since = marks.add_file_system(fs);
        assert_eq!(marks.add_file_system(fs), since, "another was faster");
        let read_from = marks.now();
        assert!(since <= read_from);
        marks.forget();
        assert!(marks.add_file_system(fs) > read_from);
        marks.refuse(FsKey(2));
        assert_eq!(marks.file_system(FsKey(2)), Some(None));
        marks.end(began);
    }

    #[test]
    fn it_is_idle_when_something_is_watched_for_nobody() {
        let mut marks = Marks::new(2);
        assert!(!marks.is_idle(Duration::ZERO), "nothing is watched");
        marks.add_file_system(FsKey(1));
        assert!(marks.is_idle(Duration::ZERO) && !marks.is_idle(Duration::from_secs(3600)));
        let began = marks.begin();
        assert!(!marks.is_idle(Duration::ZERO));
        marks.end(began);
        assert!(marks.is_idle(Duration::ZERO));
    }
}
