//! `Copies`: pages of a file that the mount has itself, under the lease to store, for when the kernel has dropped them.
//!
//! It drops those that write(2) touches (`writes`). And it drops all for each new length, and for each mmap(2) through an open for
//! writing (fs/fuse/dir.c, `fuse_do_setattr`; fs/fuse/file.c, `fuse_file_mmap`): a database that grows by small steps would be fetched
//! whole at each. So once a file has been fetched twice over, what comes of it is copied, too.
//!
//! A copy is what the home has of a whole page once all has arrived that the kernel was answered for. The kernel may have stored into
//! its own page since. It does not read that again before it has written it back, and what it writes back replaces the copy.

use std::collections::BTreeMap;

use bytes::Bytes;
use mfs::types::{DataVersion, InodeNo, Timestamp};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{FilePages, Fill, FillNo, PAGE, Range, Widening};

/// Most pages of a file of which only what is written is copied: 8 MiB.
const MOST_WRITTEN: usize = 2_048;

/// Most pages of any file: 64 MiB.
const MOST: usize = 8 * MOST_WRITTEN;

/// A permit for each page that may be copied, of all files.
static ROOM: Semaphore = Semaphore::const_new(2 * MOST);

/// Those of one file.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// By their offsets.
    pages: BTreeMap<u64, (Bytes, SemaphorePermit<'static>)>,
    /// The last READ that may have brought what the file has no more.
    outdated: FillNo,
    /// Bytes that were fetched since.
    fetched: u64,
    /// Where the farthest of them ends.
    end: u64,
    /// The file was fetched twice over: copies stay when the kernel is given them.
    stay: bool,
    /// The time of change that this mount has left with the last new length.
    resized: Option<Timestamp>,
}

// === impl Copies ===

impl Copies {
    /// Whether the file was fetched twice over.
    pub(super) const fn stay(&self) -> bool {
        self.stay
    }

    /// Forgets the pages that have any of these bytes.
    pub(super) fn forget(&mut self, range: &Range) {
        let first = range.start - range.start % PAGE as u64;
        self.pages.extract_if(first..range.end, |_, _| true).for_each(drop);
    }

    /// The kernel is given these bytes.
    pub(super) fn give(&mut self, range: &Range) {
        if !self.stay {
            self.forget(range);
        }
    }

    /// These bytes are about to be written. Says the first and the last of their pages as they were, with their offsets.
    pub(super) fn take(&mut self, range: &Range) -> Vec<(u64, Bytes)> {
        let ends =
            [range.start, range.end].into_iter().filter(|at| !at.is_multiple_of(PAGE as u64));
        let starts = ends.map(|at| at - at % PAGE as u64);
        let edges = starts.filter_map(|at| Some((at, self.pages.get(&at)?.0.clone()))).collect();
        self.forget(range);
        edges
    }

    /// Copies the whole pages of what was written, and those that [`Self::take`] has said with their new bytes.
    pub(super) fn add_written(&mut self, offset: u64, data: &[u8], edges: &[(u64, Bytes)]) {
        // Nobody has wanted the others so far.
        if !self.stay && self.pages.len() + data.len() / PAGE > MOST_WRITTEN {
            self.pages.clear();
        }
        self.add(offset, data);
        for (at, page) in edges {
            let mut page = page.to_vec();
            let old = page.iter_mut().skip(offset.saturating_sub(*at) as usize);
            old.zip(data.iter().skip(at.saturating_sub(offset) as usize))
                .for_each(|(old, new)| *old = *new);
            self.add(*at, &page);
        }
    }

    /// Copies those whole pages of which there is no copy, as far as there is room.
    fn add(&mut self, offset: u64, data: &[u8]) {
        let Some(first) = offset.checked_next_multiple_of(PAGE as u64) else { return };
        let pages = data.get((first - offset) as usize..).unwrap_or_default().chunks_exact(PAGE);
        for (at, page) in (first..u64::MAX).step_by(PAGE).zip(pages) {
            if !self.pages.contains_key(&at) {
                let room = ROOM.try_acquire().ok().filter(|_| self.pages.len() < MOST);
                let Some(room) = room else { return };
                self.pages.insert(at, (Bytes::copy_from_slice(page), room));
            }
        }
    }

    /// The pages that these bytes are, if there is a copy of each.
    fn all_of(&self, range: Range) -> Option<Vec<Bytes>> {
        let length = range.end.checked_sub(range.start)?;
        let is_aligned = length == 0 || self.pages.contains_key(&range.start);
        let pages: Vec<_> = self.pages.range(range).map(|(_, (page, _))| page.clone()).collect();
        (is_aligned && (pages.len() * PAGE) as u64 == length).then_some(pages)
    }
}

// === impl FilePages ===

impl FilePages {
    /// A READ has brought this under a lease, and no write came between.
    pub(super) fn copy_fetched(&mut self, fill: &Fill, data: &[u8]) {
        if !self.is_copied() || !self.is_calm() || fill.number <= self.copies.outdated {
            return;
        }
        let copies = &mut self.copies;
        copies.fetched += data.len() as u64;
        copies.end = copies.end.max(fill.range.start.saturating_add(data.len() as u64));
        copies.stay |= copies.fetched / 2 > copies.end;
        if copies.stay {
            copies.add(fill.range.start, data);
        }
    }

    /// The kernel writes back a page, or of the last one what belongs to the file. `is_leased`: all of it is what the file is to be.
    pub(super) fn copy_stored(&mut self, at: u64, page: &[u8], is_leased: bool) {
        self.writes.disturb();
        let is_true = is_leased && page.len() == PAGE && self.is_copied();
        match self.copies.pages.get_mut(&at) {
            Some((copy, _)) if is_true => *copy = Bytes::copy_from_slice(page),
            _ => {
                self.copies.forget(&(at..at.saturating_add(page.len() as u64)));
                self.copies.outdated = self.last_fill;
            }
        }
    }

    /// Whether what the kernel reads and writes back may be copied. By two numbers it has two pages for the same bytes, and may do both
    /// at a time.
    const fn is_copied(&self) -> bool {
        self.numbers.len() == 1
    }

    /// The pages of a whole READ for the kernel's file `ino`, if there is a copy of each.
    pub(in crate::fs::pages) fn refill(
        &mut self,
        ino: InodeNo,
        range: &Range,
    ) -> Option<Vec<Bytes>> {
        if range.is_empty() || !self.is_calm() || !self.numbers.contains(&ino) {
            return None;
        }
        let pages = self.copies.all_of(range.clone())?;
        self.copies.give(range);
        self.is_resized = false;
        self.last_fill += 1;
        Some(pages)
    }

    /// What of a READ its home is to be asked for: from the first page without a copy to the last.
    pub(in crate::fs::pages) fn missing(&self, fill: &Fill) -> Range {
        let has_none = |at: &u64| !self.copies.pages.contains_key(at);
        let mut missing = fill.range.clone().step_by(PAGE).filter(has_none);
        let Some(first) = missing.next() else { return fill.range.clone() };
        let last = missing.last().unwrap_or(first);
        first..last.saturating_add(PAGE as u64).min(fill.range.end)
    }

    /// The pieces of a READ of which the home was asked for `asked`, and gave `data`. `None`: a copy has gone meanwhile.
    pub(in crate::fs::pages) fn complete(
        &self,
        fill: &Fill,
        asked: &Range,
        data: &Bytes,
    ) -> Option<Vec<Bytes>> {
        let mut pieces = self.copies.all_of(fill.range.start..asked.start)?;
        pieces.push(data.clone());
        // Else the file ends there.
        if data.len() as u64 == asked.end - asked.start {
            pieces.extend(self.copies.all_of(asked.end..fill.range.end)?);
        }
        Some(pieces)
    }

    /// The kernel is about to hear that this mount has given it another length (fs/fuse/dir.c, `fuse_do_setattr`).
    pub(in crate::fs::pages) fn resize(&mut self, size: u64, changed: Timestamp) {
        (self.is_resized, self.laundered) = (true, 0);
        self.writes.disturb();
        self.copies.forget(&(size..u64::MAX));
        (self.copies.outdated, self.copies.resized) = (self.last_fill, Some(changed));
    }

    /// The kernel is about to hear of this version. One that this mount has not made a local process of the home may have, before the
    /// lease is asked back: who sees its time is to load its bytes.
    pub(in crate::fs::pages) fn doubt(&mut self, version: DataVersion) {
        let own = self.version.map(|own| own.ctime).max(self.copies.resized);
        if self.copies.stay && own < Some(version.ctime) {
            self.outdate();
        }
    }

    /// What was read or written, or is being so, may not be what the file has any more.
    pub(in crate::fs::pages) fn outdate(&mut self) {
        self.writes.disturb();
        self.copies = Copies { outdated: self.last_fill, ..Copies::default() };
        self.widening = Widening::default();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mfs::types::Leases;

    use super::super::Start;
    use super::*;

    const INO: InodeNo = InodeNo::FIRST;
    const ALL: Range = 0..4 * PAGE as u64;

    fn open_by_another_number(file: &mut FilePages) {
        file.open(InodeNo::new(99).unwrap());
    }

    const fn page(number: u64) -> Range {
        number * PAGE as u64..(number + 1) * PAGE as u64
    }

    fn version(seconds: i64) -> DataVersion {
        let time = Timestamp { seconds, nanos: 0 };
        DataVersion { ctime: time, mtime: time, size: ALL.end }
    }

    fn begun(file: &mut FilePages) -> Fill {
        let Start::Now(fill) = file.begin(INO, &ALL) else { panic!("it waits") };
        fill
    }

    /// A file of four pages of ones that was fetched so often; `meanwhile` happens during the last time.
    fn fetched(times: u32, leases: Leases, meanwhile: fn(&mut FilePages)) -> FilePages {
        let mut file = FilePages::default();
        file.open(INO);
        for left in (0..times).rev() {
            let fill = begun(&mut file);
            if left == 0 {
                meanwhile(&mut file);
            }
            file.end(Duration::ZERO, &fill, leases, &vec![1; 4 * PAGE].into());
            file.knows(Some(version(1)));
        }
        file
    }

    fn copied() -> FilePages {
        fetched(3, Leases::DATA, |_| {})
    }

    /// The first byte of each page's copy; 0 for one without.
    fn firsts(file: &mut FilePages) -> [u8; 4] {
        [0, 1, 2, 3].map(|at| file.refill(INO, &page(at)).map_or(0, |pages| pages[0][0]))
    }

    fn store(file: &mut FilePages, number: u64, bytes: usize) {
        file.stored(page(number).start, &vec![2; bytes].into());
    }

    #[test]
    fn what_is_fetched_a_third_time_under_the_lease_to_store_is_copied_and_stays() {
        assert_eq!(firsts(&mut fetched(2, Leases::DATA, |_| {})), [0; 4]);
        assert!(fetched(3, Leases::DATA_READ, |_| {}).copies.pages.is_empty());
        let mut file = copied();
        assert_eq!([firsts(&mut file), firsts(&mut file)], [[1; 4]; 2]);
    }

    #[test]
    fn what_may_have_changed_on_its_way_is_not_copied() {
        let events: [fn(&mut FilePages); 5] = [
            |file| file.resize(ALL.end, version(2).ctime),
            |file| store(file, 1, PAGE),
            |file| _ = file.begin_write(&page(1)),
            |file| _ = file.lost(),
            open_by_another_number,
        ];
        for (number, event) in events.into_iter().enumerate() {
            assert!(fetched(3, Leases::DATA, event).copies.pages.is_empty(), "{number}");
        }
    }

    #[test]
    fn what_is_written_back_replaces_its_copy_if_it_is_the_whole_and_only_page() {
        let mut file = copied();
        store(&mut file, 0, PAGE);
        store(&mut file, 1, 9);
        open_by_another_number(&mut file);
        store(&mut file, 2, PAGE);
        assert_eq!(firsts(&mut file), [2, 0, 0, 1]);
    }

    #[test]
    fn a_write_changes_the_pages_that_it_has_a_part_of_unless_one_is_written_back_meanwhile() {
        let (range, mut all) = (9..page(2).start + 9, vec![1; 4 * PAGE]);
        all[9..2 * PAGE + 9].fill(3);
        for is_stored in [false, true] {
            let mut file = copied();
            let (write, _) = file.begin_write(&range);
            if is_stored {
                store(&mut file, 0, PAGE);
            }
            file.has_written(&write, &[3; 2 * PAGE]);
            file.end_write();
            let copy = file.refill(INO, &ALL).map(|pages| pages.concat());
            assert_eq!(copy.as_ref(), (!is_stored).then_some(&all));
        }
    }

    #[test]
    fn a_new_length_takes_only_what_it_cuts_and_a_time_of_others_all() {
        let mut file = copied();
        file.resize(page(2).start + 9, version(2).ctime);
        file.doubt(version(2));
        assert_eq!(firsts(&mut file), [1, 1, 0, 0]);
        file.doubt(version(3));
        assert_eq!(firsts(&mut file), [0; 4]);
    }

    #[test]
    fn no_more_of_a_file_is_copied_than_64_mebibytes() {
        let mut copies = Copies::default();
        copies.add(0, &vec![0; 65 << 20]);
        assert_eq!(copies.pages.len() * PAGE, 64 << 20);
    }

    #[test]
    fn the_home_is_asked_for_what_is_missing() {
        let mut file = copied();
        file.copies.forget(&page(1));
        let fill = begun(&mut file);
        assert_eq!(file.missing(&fill), page(1));
        let length = |file: &FilePages, came| {
            Some(file.complete(&fill, &page(1), &vec![2; came].into())?.concat().len())
        };
        assert_eq!([length(&file, PAGE), length(&file, 9)], [Some(4 * PAGE), Some(PAGE + 9)]);
        file.copies.forget(&page(3));
        assert_eq!((length(&file, PAGE), file.missing(&fill)), (None, page(1).start..ALL.end));
    }
}
