//! `Seen`: what is in a file that nobody else has open, as far as it was written or read here. Who reads on what he has
//! just written, as databases, linkers and archivers do, is answered from this; and so is who reads on in sequence, or all over a
//! file that there is room for (`reserve`), as more is fetched than he asks for.
//!
//! Not here: files that are only read (`fs::cache`), and what the kernel keeps (`fs::pages`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::{Bytes, BytesMut};
use mfs::ebb::give_back_memory;
use mfs::types::op::MAX_BEGINNING;

use super::reserve::Reserved;
use crate::fs::pages::apart;

/// Most bytes of one file.
const MOST: usize = 256 << 10;

/// The same once it was read at home: that shows them to be of use.
const MOST_IF_READ: usize = 8 << 20;

/// Most pieces of one file, unless they are larger than a page: tiny ones take more than their bytes.
const MOST_PIECES: usize = 8_192;

/// Most bytes of all files that have no room of their own.
const MOST_OF_ALL: usize = 32 << 20;

/// Most room of its own for a file that is read while others have taken all of that.
const MOST_IF_CROWDED: usize = 2 * MOST_FETCHED as usize;

/// Larger writes are copied away, not read again, unless they replace what is known. Nor is a piece larger, so that cutting it costs little.
const LARGE: usize = 32 << 10;

/// Most bytes that are fetched for one reading.
const MOST_FETCHED: u64 = 512 << 10;

/// A reading of more bytes is left to itself.
pub(super) const MOST_ASKED: u32 = MOST_FETCHED as u32 / 4;

/// The least that is: a message takes no less time for fewer bytes.
const PAGE: u64 = 4 << 10;

/// So many bytes are fetched around a reading if so many places among them are known: over a gigabit that takes about as long as those did.
const AROUND: (u64, usize) = (256 << 10, 4);

/// Gives a file room of its own for so many bytes, if there is that.
pub(super) type Reserving<'a> = &'a (dyn Fn(u64) -> Option<Reserved> + Sync);

/// What is known of one file.
#[derive(Debug)]
pub(super) struct Seen {
    /// Where the file ends.
    end: u64,
    /// From here on all that was written is in `pieces`; what lies between them is a hole, and reads as zeros.
    whole_from: u64,
    /// Pieces by where they begin; none overlap.
    pieces: BTreeMap<u64, Vec<u8>>,
    bytes: usize,
    /// How many there may be.
    room: usize,
    /// In place of that, and of its part of `of_all`.
    reserved: Option<Reserved>,
    /// Changes whenever something is forgotten: what was read before that may be older than what was written since.
    age: u64,
    of_all: Arc<AtomicUsize>,
}

/// What is to be read at home, and then given to [`Seen::add_read`].
#[derive(Debug)]
pub(super) struct Wanted {
    pub(super) offset: u64,
    pub(super) size: u32,
    pub(super) age: u64,
}

// === impl Seen ===

impl Seen {
    /// Of a file of so many bytes.
    pub(super) fn new(end: u64, of_all: Arc<AtomicUsize>) -> Self {
        Self {
            end,
            whole_from: end,
            pieces: BTreeMap::new(),
            bytes: 0,
            room: MOST,
            reserved: None,
            age: next_age(),
            of_all,
        }
    }

    /// It is another one whenever something that was written may not be known any more.
    pub(super) const fn age(&self) -> u64 {
        self.age
    }

    /// What to fetch for a reading that is not known: the more, the more is known right before or after it, so that several readers in
    /// sequence need no state each (as mm/readahead.c). `None`: it is not to be remembered.
    pub(super) fn plan(
        &mut self,
        offset: u64,
        size: u32,
        reserve: Reserving<'_>,
    ) -> Option<Wanted> {
        if size > MOST_ASKED || offset >= self.end {
            return None;
        }
        let start = offset - offset % PAGE;
        let asked = offset.checked_add(size.into())?.checked_next_multiple_of(PAGE)? - start;
        let bet = if start == 0 { MAX_BEGINNING.into() } else { 2 * self.known_before(start) };
        let in_sequence = if bet > 0 { (start, bet) } else { self.backwards(start, asked) };
        let around = (in_sequence.1 < AROUND.0).then(|| self.around(start, asked, reserve));
        let (start, bet) = around.flatten().unwrap_or(in_sequence);
        let length = bet.clamp(asked, MOST_FETCHED).min(self.end - start);
        self.room = MOST_IF_READ;
        if !self.has_room(length as usize) {
            self.ask_for_room(length as usize, reserve);
        }
        if !self.has_room(length as usize) {
            self.forget();
        }
        self.has_room(length as usize).then_some(Wanted {
            offset: start,
            size: length as u32,
            age: self.age,
        })
    }

    /// Where to begin, and how many bytes to fetch, for who wants these whole pages and seems to read all over the file.
    fn around(&mut self, start: u64, length: u64, reserve: Reserving<'_>) -> Option<(u64, u64)> {
        let from = start - start % AROUND.0;
        let stop = from.checked_add(AROUND.0)?.max(start + length);
        let mut last = None;
        let is_apart =
            |(at, piece): &(&u64, &Vec<u8>)| last.replace(*at + piece.len() as u64) != Some(**at);
        self.pieces.range(from..stop).filter(is_apart).nth(AROUND.1 - 1)?;
        let had = self.reserved.as_ref().map_or(0, |reserved| reserved.bytes as u64);
        if had < self.end {
            // When it has outgrown that all is forgotten, and fetched anew.
            let growth = (self.end / 4).max(MOST_IF_READ as u64);
            self.add_room(reserve(self.end.saturating_add(growth) - had)?);
        }
        Some((from, stop - from))
    }

    /// Takes room of its own for so many bytes more and some writes, if it has few: else each reading of the files that came last
    /// would take a message, and have what was written to them sent first.
    fn ask_for_room(&mut self, more: usize, reserve: Reserving<'_>) {
        let needed = self.bytes + more;
        if needed > MOST_IF_CROWDED || self.pieces.len() >= MOST_PIECES {
            return;
        }
        let wanted = (needed + LARGE).next_power_of_two().min(MOST_IF_CROWDED);
        let had = self.reserved.as_ref().map_or(0, |reserved| reserved.bytes);
        if let Some(room) = reserve(wanted.saturating_sub(had) as u64) {
            self.add_room(room);
        }
    }

    fn add_room(&mut self, more: Reserved) {
        if let Some(reserved) = &mut self.reserved {
            return reserved.add(more);
        }
        self.of_all.fetch_sub(self.bytes, Ordering::Relaxed);
        (self.reserved, self.of_all) = (Some(more), Arc::new(self.bytes.into()));
    }

    /// How many bytes are known without a gap up to an offset, as far as that matters.
    fn known_before(&self, offset: u64) -> u64 {
        let mut start = offset;
        for (from, piece) in self.pieces.range(..offset).rev() {
            if from + (piece.len() as u64) < start || offset - start >= MOST_FETCHED {
                break;
            }
            start = *from;
        }
        offset - start
    }

    /// Where to begin, and how many bytes to fetch, for who wants these whole pages and may be reading backwards.
    fn backwards(&self, start: u64, length: u64) -> (u64, u64) {
        let stop = start + length;
        let first = self.pieces.range(..=stop).next_back().map_or(stop, |(from, _)| *from);
        let mut known = stop;
        for (from, piece) in self.pieces.range(first..) {
            if *from > known || known - stop >= MOST_FETCHED {
                break;
            }
            known = known.max(from + piece.len() as u64);
        }
        let bet = (2 * (known - stop) / PAGE * PAGE).clamp(length, MOST_FETCHED).min(stop);
        (stop - bet, bet)
    }

    /// Something is written.
    pub(super) fn write(&mut self, offset: u64, data: &[u8]) {
        let stop = offset.saturating_add(data.len() as u64);
        self.end = self.end.max(stop);
        if let Some((from, piece)) = self.pieces.range_mut(..=offset).next_back()
            && stop <= from + piece.len() as u64
        {
            return piece[(offset - from) as usize..][..data.len()].copy_from_slice(data);
        }
        // Who changes a file in place, block by block, would lose what was fetched for him with each.
        let is_known = || self.known_before(stop) >= data.len() as u64;
        if (LARGE + 1..=MOST_ASKED as usize).contains(&data.len()) && is_known() {
            let pieces = data.chunks(LARGE).zip((offset..stop).step_by(LARGE));
            return pieces.for_each(|(piece, at)| self.write(at, piece));
        }
        self.cut(offset, stop);
        if data.len() <= LARGE {
            self.insert(offset, data);
        } else {
            self.whole_from = self.whole_from.max(stop);
            self.age = next_age();
        }
    }

    /// Something was read at home when this was of `age`; what was written since is newer.
    pub(super) fn add_read(&mut self, age: u64, offset: u64, data: &[u8]) {
        let stop = offset.saturating_add(data.len() as u64);
        if age != self.age || stop > self.end {
            return;
        }
        let mut at = offset;
        while at < stop {
            let known = self.pieces.range(..=at).next_back();
            let known = known.map(|(from, piece)| from + piece.len() as u64).filter(|to| *to > at);
            if let Some(to) = known {
                at = to;
                continue;
            }
            let next = self.pieces.range(at..stop).next().map_or(stop, |(from, _)| *from);
            let next = next.min(at + LARGE as u64);
            let gap = (at - offset) as usize..(next - offset) as usize;
            self.insert(at, &data[gap]);
            if age != self.age {
                return; // there was no room: what was written since is forgotten, and the rest may be older
            }
            at = next;
        }
    }

    /// What a reading gives, if all of it is known.
    pub(super) fn read(&self, offset: u64, size: usize) -> Option<Bytes> {
        let stop = self.end.min(offset.saturating_add(size as u64));
        let mut at = offset;
        let mut found = BytesMut::new();
        while at < stop {
            let before = self.pieces.range(..=at).next_back();
            let known =
                before.and_then(|(from, piece)| piece.get(usize::try_from(at - from).ok()?..));
            match known.filter(|known| !known.is_empty()) {
                Some(known) => {
                    found.extend_from_slice(&known[..known.len().min((stop - at) as usize)])
                }
                None if at >= self.whole_from => {
                    let next = self.pieces.range(at..stop).next().map_or(stop, |(from, _)| *from);
                    found.resize((next - offset) as usize, 0);
                }
                None => return None,
            }
            at = offset + found.len() as u64;
        }
        Some(found.freeze())
    }

    fn insert(&mut self, offset: u64, data: &[u8]) {
        if data.is_empty() {
            return;
        }
        if !self.has_room(data.len()) {
            return self.forget();
        }
        self.count(self.bytes + data.len());
        let before = self.pieces.range_mut(..offset).next_back();
        let before = before.filter(|(_, piece)| piece.len() + data.len() <= LARGE);
        match before.filter(|(from, piece)| **from + piece.len() as u64 == offset) {
            Some((_, piece)) => piece.extend_from_slice(data),
            None => drop(self.pieces.insert(offset, data.to_vec())),
        }
    }

    fn has_room(&self, more: usize) -> bool {
        if let Some(reserved) = &self.reserved {
            let most_pieces = MOST_PIECES.max(self.bytes / PAGE as usize);
            return self.bytes + more <= reserved.bytes && self.pieces.len() < most_pieces;
        }
        // A few large ones leave room for many small ones.
        let of_all = if self.bytes + more > MOST { MOST_OF_ALL / 4 * 3 } else { MOST_OF_ALL };
        let all = self.of_all.load(Ordering::Relaxed) + more;
        // Scattered records would take a message and a page each to come back. They may have what nobody else needs.
        let is_scattered = self.pieces.len() > self.bytes / PAGE as usize;
        (self.bytes + more <= self.room || (is_scattered && all <= MOST_IF_READ))
            && self.pieces.len() < MOST_PIECES
            && all <= of_all
    }

    /// Takes out what lies from `start` to `stop`.
    fn cut(&mut self, start: u64, stop: u64) {
        let mut bytes = self.bytes;
        let touched = self.pieces.range(..stop).rev();
        let touched = touched.take_while(|(from, piece)| **from + piece.len() as u64 > start);
        for from in touched.map(|(from, _)| *from).collect::<Vec<_>>() {
            let Some(mut piece) = self.pieces.remove(&from) else { continue };
            bytes -= piece.len();
            let length = piece.len() as u64;
            if from + length > stop {
                let after = piece.split_off((stop - from) as usize);
                bytes += after.len();
                self.pieces.insert(stop, after);
            }
            if from < start {
                piece.truncate((start - from) as usize);
                piece.shrink_to_fit();
                bytes += piece.len();
                self.pieces.insert(from, piece);
            }
        }
        self.count(bytes);
    }

    /// Forgets all but where the file ends.
    fn forget(&mut self) {
        let pieces = std::mem::take(&mut self.pieces);
        if self.bytes > MOST_OF_ALL {
            // That takes a while, and all files are locked.
            apart(move || {
                drop(pieces);
                give_back_memory();
            });
        }
        self.whole_from = self.end;
        self.count(0);
        self.age = next_age();
    }

    fn count(&mut self, bytes: usize) {
        self.of_all.fetch_add(bytes, Ordering::Relaxed);
        self.of_all.fetch_sub(self.bytes, Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for Seen {
    fn drop(&mut self) {
        self.forget();
    }
}

fn next_age() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::reserve::Reserve;
    use super::*;

    #[test]
    fn a_large_piece_is_not_taken_for_what_was_there_before() {
        let mut seen = Seen::new(10, Arc::default());
        let age = seen.age();
        seen.write(0, &vec![1; LARGE + 1]);
        seen.add_read(age, 0, b"old");
        assert_eq!(seen.read(0, 3), None);
    }

    #[test]
    fn what_is_forgotten_is_not_filled_with_what_was_read_before() {
        let mut seen = Seen::new(0, Arc::default());
        let age = seen.age();
        seen.write(0, b"new");
        for from in 0..=(MOST / LARGE) as u64 {
            seen.write(100 + from * LARGE as u64, &[1; LARGE]);
        }
        assert_eq!(seen.read(0, 3), None);
        seen.add_read(age, 0, b"old");
        assert_eq!(seen.read(0, 3), None);
        seen.add_read(seen.age(), 0, b"new");
        assert_eq!(seen.read(0, 3).as_deref(), Some(&b"new"[..]));
        let all = Arc::clone(&seen.of_all);
        drop(seen);
        assert_eq!(all.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_reading_that_uses_up_the_room_does_not_undo_a_later_write() {
        let mut seen = Seen::new(10, Arc::default());
        let age = seen.age();
        seen.write(5, b"new");
        for from in 0..(MOST / 4 - 1) as u64 {
            seen.write(100 + 4 * from, b"full");
        }
        seen.add_read(age, 0, b".....old..");
        assert_eq!(seen.read(5, 3), None);
    }

    #[test]
    fn what_is_not_remembered_is_not_taken_for_a_hole() {
        let mut seen = Seen::new(0, Arc::default());
        seen.write(1 << 20, b"x");
        seen.write(0, &vec![1; LARGE + 1]);
        assert_eq!(seen.read(LARGE as u64, 2), None);
        assert_eq!(seen.read((1 << 20) - 2, 9).as_deref(), Some(&b"\0\0x"[..]));
    }

    #[test]
    fn more_is_remembered_of_scattered_records_than_of_a_stream() {
        let known = |stride: u64, of_others: usize| {
            let mut seen = Seen::new(0, Arc::new(of_others.into()));
            let offsets = (0..4_000).map(|record| record * stride);
            offsets.clone().for_each(|offset| seen.write(offset, &[1; 100]));
            offsets.filter(|offset| seen.read(*offset, 100).is_some()).count()
        };
        assert_eq!(known(2 * PAGE, 0), 4_000);
        assert!(known(100, 0).max(known(2 * PAGE, MOST_IF_READ)) <= MOST / 100);
    }

    /// How often, and how many bytes, a file of 1 GiB is fetched when these pages are read.
    fn fetched(pages: impl Iterator<Item = u64>) -> (u64, u64) {
        let (mut seen, mut times, mut all) = (Seen::new(1 << 30, Arc::default()), 0, 0);
        for offset in pages.map(|page| page * PAGE) {
            if seen.read(offset, PAGE as usize).is_none() {
                let Wanted { offset, size, age } =
                    seen.plan(offset, PAGE as u32, &|_| None).unwrap();
                seen.add_read(age, offset, &vec![0; size as usize]);
                (times, all) = (times + 1, all + u64::from(size));
            }
            assert!(seen.read(offset, PAGE as usize).is_some() && seen.bytes <= MOST_IF_READ);
        }
        (times, all)
    }

    #[test]
    fn only_who_reads_in_sequence_has_more_fetched() {
        assert!(fetched(0..10_000).0 < 100);
        assert!(fetched((0..10_000).rev()).0 < 120);
        assert!(fetched((0..5_000).flat_map(|page| [page, 100_000 + page])).0 < 150);
        assert_eq!(fetched((1..=10_000).map(|page| page * 7)), (10_000, 10_000 * PAGE));
    }

    #[test]
    fn so_has_who_changes_each_block_that_he_has_read() {
        for block in [LARGE + 1, 2 * LARGE, MOST_ASKED as usize] {
            let (mut seen, mut times) = (Seen::new(1 << 30, Arc::default()), 0);
            let new: Vec<u8> = (0..251).cycle().take(block).collect();
            for offset in (0..20 << 20).step_by(block) {
                if seen.read(offset, block).is_none() {
                    let Wanted { offset, size, age } =
                        seen.plan(offset, block as u32, &|_| None).unwrap();
                    seen.add_read(age, offset, &vec![0; size as usize]);
                    times += 1;
                }
                seen.write(offset, &new);
                assert!(seen.read(offset, block).is_some_and(|read| read == new));
            }
            assert!(times < 60, "{times} times for blocks of {block}");
        }
    }

    /// How often a file is fetched for 50,000 of its pages in no order, where so many bytes may be reserved.
    fn fetched_at_random(seen: &mut Seen, (reserve, most): (&Reserve, u64)) -> u64 {
        let (mut times, pages) = (0, seen.end / PAGE);
        for offset in (0..50_000_u64).map(|step| step.pow(3) % 1_000_003 % pages * PAGE) {
            if seen.read(offset, PAGE as usize).is_none() {
                let wanted = seen.plan(offset, PAGE as u32, &|bytes| reserve.take(bytes, most));
                let Wanted { offset, size, age } = wanted.unwrap();
                seen.add_read(age, offset, &vec![0; size as usize]);
                times += 1;
            }
            assert!(seen.read(offset, PAGE as usize).is_some());
        }
        times
    }

    #[test]
    fn who_reads_all_over_a_file_gets_it_whole_if_there_is_room_for_that() {
        for (most, expected) in [(1 << 30, 0..12_000), (400 << 20, 45_000..50_001)] {
            let all = Arc::default();
            let mut seen = Seen::new(400 << 20, Arc::clone(&all));
            let times = fetched_at_random(&mut seen, (&Reserve::default(), most));
            assert!(expected.contains(&times), "{times}");
            assert!(all.load(Ordering::Relaxed) <= MOST_IF_READ, "other files have their room");
            drop(seen);
            assert_eq!(all.load(Ordering::Relaxed), 0);
        }
    }

    #[test]
    fn its_room_grows_with_it_or_nothing_more_is_fetched_around() {
        for (most, expected) in [(1 << 30, 0..2_000), (30 << 20, 35_000..50_001)] {
            let (mut seen, reserve) = (Seen::new(10 << 20, Arc::default()), Reserve::default());
            assert!(fetched_at_random(&mut seen, (&reserve, most)) < 300);
            seen.write(80 << 20, &[1; LARGE + 1]);
            let times = fetched_at_random(&mut seen, (&reserve, most));
            assert!(expected.contains(&times), "{times}");
        }
    }

    /// Reads a page, where so many bytes may be reserved. Whether that takes a message.
    fn misses(seen: &mut Seen, page: u64, (reserve, most): (&Reserve, u64)) -> bool {
        let is_missed = seen.read(page * PAGE, PAGE as usize).is_none();
        let plan = || seen.plan(page * PAGE, PAGE as u32, &|bytes| reserve.take(bytes, most));
        if let Some(Wanted { offset, size, age }) = is_missed.then(plan).flatten() {
            seen.add_read(age, offset, &vec![0; size as usize]);
        }
        is_missed
    }

    #[test]
    fn many_files_that_are_read_and_written_in_turn_get_room_while_there_is_any() {
        for (most, again) in [(1 << 30, 0), (64 << 20, 952), (0, 1_976)] {
            let (all, reserve) = (Arc::default(), Reserve::default());
            let mut files: Vec<_> =
                (0..3_000).map(|_| Seen::new(1 << 20, Arc::clone(&all))).collect();
            let mut round = || {
                let missed = files.iter_mut().map(|seen| {
                    let is_missed = misses(seen, 0, (&reserve, most));
                    seen.write(0, b"new");
                    is_missed
                });
                missed.filter(|is_missed| *is_missed).count()
            };
            assert_eq!([round(), round()], [3_000, again]);
            drop(files);
            assert!(all.load(Ordering::Relaxed) == 0 && reserve.take(most, most).is_some());
        }
    }

    #[test]
    fn a_stream_beside_them_is_fetched_ahead_in_little_room() {
        let (mut seen, reserve) =
            (Seen::new(1 << 30, Arc::new(MOST_OF_ALL.into())), Reserve::default());
        let times =
            (0..10_000).filter(|page| misses(&mut seen, *page, (&reserve, 1 << 30))).count();
        assert!(times < 100 && reserve.take(0, MOST_IF_CROWDED as u64).is_some(), "{times}");
    }

    #[test]
    fn nothing_is_fetched_that_other_files_leave_no_room_for() {
        assert!(Seen::new(10, Arc::new(MOST_OF_ALL.into())).plan(0, 1, &|_| None).is_none());
    }

    proptest! {
        /// Against a file: what is known is what is in it, and it ends where that does.
        #[test]
        fn what_is_read_is_what_was_written(
            steps in prop::collection::vec((0..3_u8, 0..40_usize, 0..20_usize, any::<u8>()), 0..40)
        ) {
            let (mut file, mut seen) = (vec![7_u8; 10], Seen::new(10, Arc::default()));
            for (step, offset, length, byte) in steps {
                let start = offset as u64;
                if step == 0 && length > 0 {
                    file.resize(file.len().max(offset + length), 0);
                    file[offset..offset + length].fill(byte);
                    seen.write(start, &vec![byte; length]);
                }
                let end = file.len();
                let read = &file[offset.min(end)..(offset + length).min(end)];
                if step == 1 {
                    seen.add_read(seen.age(), start, read);
                }
                let known = seen.read(start, length);
                prop_assert!(known.is_some() || (step == 2 && offset < 10));
                prop_assert!(known.is_none_or(|known| known == read));
                let bytes: usize = seen.pieces.values().map(|piece| piece.len()).sum();
                prop_assert_eq!(seen.bytes, bytes);
            }
        }
    }
}
