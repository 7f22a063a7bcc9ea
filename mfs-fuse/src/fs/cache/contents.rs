//! `Contents`: what was read of a file that nobody can write while it is remembered.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use mfs::types::Errno;

use super::heard::Heard;
use super::pattern::{Extent, Pattern, Plan, STRETCH};
use super::scatter::Tally;

/// About what a piece takes beside its bytes.
const PIECE_BYTES: usize = 96;

/// What takes a message of its own.
const LARGE: usize = 256 << 10;

/// The least that a file system leaves unallocated.
const SECTOR: usize = 512;

/// Bytes of a file.
#[derive(Debug)]
pub(super) struct Contents {
    /// Where the file ends.
    end: u64,
    /// By where they begin in the file. They may overlap: all of them say the same.
    pieces: BTreeMap<u64, Bytes>,
    /// Where pieces began, in the order in which they came; some may be gone.
    order: VecDeque<u64>,
    bytes: usize,
    pattern: Pattern,
    /// So many bytes from the beginning on the kernel was given to keep, without a gap.
    given: u64,
    /// Bytes without a hole, up to the next one (`holes`).
    pub(super) dense: Range<u64>,
    /// `None`: they have come without a change of the time of access.
    pub(super) heard: Option<Heard>,
}

// === impl Contents ===

impl Contents {
    /// Of a file of so many bytes, of which nothing was read yet.
    pub(super) fn new(end: u64) -> Self {
        let (pieces, order, pattern) = Default::default();
        Self { end, pieces, order, bytes: 0, pattern, given: 0, dense: 0..0, heard: None }
    }

    /// About how many bytes they take.
    pub(super) fn weight(&self) -> usize {
        self.bytes + self.pieces.len() * PIECE_BYTES
    }

    /// What a reading gives; `None` if not all of it is known, or it is time to fetch what comes behind.
    pub(super) fn read(&self, offset: u64, size: usize) -> Option<Bytes> {
        let is_due = self.pattern.is_due(offset.saturating_add(size as u64));
        if is_due { None } else { self.find(offset, size) }
    }

    /// Where the next hole begins, or the file ends, if there is known to be data at this offset; ENXIO beyond the end. A small file
    /// that is known whole has no hole unless a sector of it is all zeros.
    pub(super) fn hole_after(&mut self, offset: u64) -> Option<Result<u64, Errno>> {
        if offset >= self.end {
            return Some(Err(Errno::NxIo));
        }
        let is_dense = |all: Bytes| all.chunks(SECTOR).all(|sector| sector.iter().any(|b| *b != 0));
        if self.dense.is_empty()
            && self.end <= LARGE as u64
            && self.find(0, LARGE).is_some_and(is_dense)
        {
            self.dense = 0..self.end;
        }
        self.dense.contains(&offset).then_some(Ok(self.dense.end))
    }

    /// What is to be fetched before a reading is answered, and besides; contents have `room` bytes. `pages`: the kernel keeps what
    /// it gets.
    pub(super) fn plan(
        &mut self,
        now: Duration,
        (offset, size): (u64, usize),
        (room, pages): (usize, bool),
        tally: &mut Tally,
    ) -> Plan {
        let stop = self.end.min(offset.saturating_add(size as u64));
        let mut at = offset;
        while at < stop {
            let next = stop.min((at / STRETCH + 1) * STRETCH);
            if self.find(at, (next - at) as usize).is_none() {
                let room = super::room::largest_whole(room, pages);
                let (run, file) = (self.run_before(at), Extent { end: self.end, room, pages, now });
                return self.pattern.missed(at..next, run, file, tally, |at| self.pieces.has(at));
            }
            at = next;
        }
        self.pattern.found(stop, self.end, |at| self.pieces.has(at))
    }

    /// Adds what was read, unless it is known. Of more than `room` bytes those go that came first.
    pub(super) fn add(&mut self, offset: u64, data: &Bytes, room: usize) {
        let stop = offset.saturating_add(data.len() as u64);
        let is_whole = stop <= self.end && !data.is_empty() && data.len() <= room;
        if !is_whole || self.find(offset, data.len()).is_some() {
            return;
        }
        let within = self.pieces.range(offset..stop);
        let within = within.filter(|(from, piece)| **from + piece.len() as u64 <= stop);
        for from in within.map(|(from, _)| *from).collect::<Vec<_>>() {
            self.remove(from);
        }
        // A piece of a message keeps all of it: that is copied which is not most of one.
        let is_large = data.len() >= LARGE;
        let piece = if is_large { data.clone() } else { Bytes::copy_from_slice(data) };
        let replaced = self.pieces.insert(offset, piece);
        self.bytes = self.bytes + data.len() - replaced.map_or(0, |piece| piece.len());
        self.order.push_back(offset);
        if self.order.len() > 2 * self.pieces.len() + 16 {
            let pieces = &self.pieces;
            self.order.retain(|from| pieces.contains_key(from));
        }
        while self.bytes > room
            && let Some(oldest) = self.order.pop_front()
        {
            self.remove(oldest);
        }
    }

    /// The kernel is given these bytes to keep. A file that is not small is forgotten when it has had all, one after the other: else
    /// it would be in memory twice. Whether it is.
    pub(super) fn note_given(&mut self, given: Range<u64>) -> bool {
        if given.start <= self.given {
            self.given = self.given.max(given.end);
        }
        let is_over = self.end > LARGE as u64 && self.given >= self.end;
        if is_over {
            self.clear();
        }
        is_over
    }

    /// Forgets all of it.
    pub(super) fn clear(&mut self) {
        *self = Self { heard: self.heard, ..Self::new(self.end) };
    }

    /// How long the piece is that ends where this byte begins, or has it; 0 if there is none.
    fn run_before(&self, at: u64) -> u64 {
        let before = self.pieces.range(..at).rev().take(4);
        let reaching = before.filter(|(from, piece)| **from + piece.len() as u64 >= at);
        reaching.map(|(_, piece)| piece.len() as u64).max().unwrap_or(0)
    }

    fn remove(&mut self, from: u64) {
        self.bytes -= self.pieces.remove(&from).map_or(0, |piece| piece.len());
    }

    fn find(&self, offset: u64, size: usize) -> Option<Bytes> {
        let end = self.end.min(offset.saturating_add(size as u64));
        if offset >= end {
            return Some(Bytes::new());
        }
        let first = self.pieces.part(offset, end)?;
        let mut at = offset + first.len() as u64;
        if at == end {
            return Some(first);
        }
        let mut whole = BytesMut::with_capacity(usize::try_from(end - offset).ok()?);
        whole.extend_from_slice(&first);
        while at < end {
            let part = self.pieces.part(at, end)?;
            at += part.len() as u64;
            whole.extend_from_slice(&part);
        }
        Some(whole.freeze())
    }
}

/// Pieces of a file by where they begin.
trait Pieces {
    /// Whether this byte is known.
    fn has(&self, at: u64) -> bool;

    /// What is known from `at` on without a break, up to `end` at most. Of pieces that overlap the one that
    /// begins last is taken, so that what comes next begins in it or behind it.
    fn part(&self, at: u64, end: u64) -> Option<Bytes>;
}

impl Pieces for BTreeMap<u64, Bytes> {
    fn has(&self, at: u64) -> bool {
        self.part(at, at + 1).is_some()
    }

    fn part(&self, at: u64, end: u64) -> Option<Bytes> {
        let reaching = |(from, piece): &(&u64, &Bytes)| **from + piece.len() as u64 > at;
        let (from, piece) = self.range(..=at).rev().take(4).find(reaching)?;
        let start = usize::try_from(at - from).ok()?;
        let stop = usize::try_from(end - from).map_or(piece.len(), |stop| stop.min(piece.len()));
        Some(piece.slice(start..stop))
    }
}

#[cfg(test)]
mod tests {
    use super::super::pattern::{Fetch, First};
    use super::*;

    const ROOM: usize = 8 << 20;

    fn bytes(data: &[u8]) -> Bytes {
        Bytes::copy_from_slice(data)
    }

    /// A page is missed, and no miss is ever too old to count.
    fn miss(contents: &mut Contents, at: u64, room: (usize, bool)) -> Plan {
        contents.plan(Duration::ZERO, (at, 4_096), room, &mut Tally::default())
    }

    #[test]
    fn what_the_kernel_has_had_from_beginning_to_end_is_forgotten() {
        let (half, end) = (LARGE as u64, 2 * LARGE as u64);
        let mut contents = Contents::new(end);
        contents.add(0, &vec![7; 2 * LARGE].into(), ROOM);
        let given = [half..end, 0..half, half..end].map(|given| contents.note_given(given));
        assert_eq!((given, contents.weight()), ([false, false, true], 0));
        assert!(!Contents::new(half).note_given(0..half), "it would come by a message of its own");
    }

    #[test]
    fn what_was_read_is_read_again_in_any_pieces() {
        let file: Vec<u8> = (0..=255).collect();
        let mut contents = Contents::new(256);
        assert_eq!(contents.read(0, 1), None);
        assert_eq!(contents.read(256, 10).as_deref(), Some(&[][..]), "the end is known");
        for (from, to) in [(0, 100), (90, 200), (200, 256)] {
            contents.add(from as u64, &bytes(&file[from..to]), ROOM);
        }
        for (from, size) in [(0, 256), (0, 4096), (95, 10), (99, 150), (255, 1), (250, 99)] {
            let expected = &file[from..256.min(from + size)];
            assert_eq!(contents.read(from as u64, size).as_deref(), Some(expected));
        }
        assert_eq!(contents.bytes, 266);
        contents.add(50, &bytes(&file[50..150]), ROOM);
        assert_eq!(contents.bytes, 266, "it is known");
    }

    #[test]
    fn a_large_piece_takes_the_place_of_what_lies_in_it() {
        let mut contents = Contents::new(1_000);
        for from in (0..900).step_by(10) {
            contents.add(from, &bytes(&[1; 5]), ROOM);
        }
        contents.add(0, &bytes(&[1; 900]), ROOM);
        assert_eq!((contents.pieces.len(), contents.bytes), (1, 900));
        assert_eq!(contents.read(890, 10).as_deref(), Some(&[1; 10][..]));
    }

    #[test]
    fn what_is_missing_is_not_made_up_and_what_came_first_goes_first() {
        let mut contents = Contents::new(u64::MAX);
        contents.add(0, &bytes(&[1; 10]), 25);
        contents.add(20, &bytes(&[2; 10]), 25);
        assert_eq!(contents.read(5, 10), None);
        contents.add(10, &bytes(&[3; 26]), 25);
        assert_eq!(contents.read(10, 1), None, "it has no room");
        contents.add(40, &bytes(&[3; 10]), 25);
        assert_eq!(contents.bytes, 20);
        assert!(contents.read(0, 1).is_none() && contents.read(20, 10).is_some());
        let mut short = Contents::new(5);
        short.add(0, &bytes(b"longer than it is"), ROOM);
        assert_eq!(short.read(0, 5), None, "it was another file then");
    }

    /// Reads like a program: what is not known takes a message, and what is to be fetched is. How many messages.
    fn read(contents: &mut Contents, readings: impl Iterator<Item = u64>, size: usize) -> usize {
        read_within(contents, readings, size, ROOM)
    }

    fn read_within(
        contents: &mut Contents,
        readings: impl Iterator<Item = u64>,
        size: usize,
        room: usize,
    ) -> usize {
        let (mut messages, tally) = (0, &mut Tally::default());
        for at in readings {
            if contents.read(at, size).is_some() {
                continue;
            }
            let plan = contents.plan(Duration::ZERO, (at, size), (room, false), tally);
            for fetch in plan.first.into_fetch().into_iter().chain(plan.ahead) {
                let zeros = vec![0; (fetch.range.end - fetch.range.start) as usize];
                contents.add(fetch.range.start, &zeros.into(), usize::MAX);
                messages += 1;
            }
            if contents.find(at, size).is_none() {
                contents.add(at, &vec![0; size].into(), usize::MAX);
                messages += 1;
            }
        }
        messages
    }

    #[test]
    fn a_file_that_is_read_in_order_is_fetched_ahead() {
        let length = 16 * STRETCH;
        let mut contents = Contents::new(length);
        let messages = read(&mut contents, (0..length).step_by(4 << 10), 4 << 10);
        assert!((16..20).contains(&messages), "{messages}");
        let mut contents = Contents::new(length);
        let messages = read(&mut contents, (0..length).step_by(1 << 20), 1 << 20);
        assert_eq!(messages, 16);
    }

    #[test]
    fn who_reads_on_from_the_middle_gets_more_the_longer_he_does() {
        for (pages, most_messages) in [(2, 2), (4, 2), (16, 3), (64, 4), (4_096, 24)] {
            let mut contents = Contents::new(1 << 40);
            let messages = read(&mut contents, (0..pages).map(|n| (1 << 30) + (n << 12)), 4_096);
            assert!(messages <= most_messages, "{messages} for {pages}");
            assert!(contents.bytes as u64 <= 3 * (pages << 12), "{} for {pages}", contents.bytes);
        }
    }

    #[test]
    fn a_file_that_is_read_here_and_there_is_fetched_where_that_is_often() {
        let length = 16 * STRETCH;
        let mut contents = Contents::new(length);
        // Each block once, in no order.
        let blocks = (0..length / 4_096).map(|n| n * 2_654_435_761 % (length / 4_096) * 4_096);
        let messages = read_within(&mut contents, blocks, 4 << 10, 3 * ROOM);
        assert!(messages < 16 * 10, "{messages}");
        let mut sparse = Contents::new(1 << 40);
        let seldom = (0..1_000).map(|n| n * 7_777_777_777 % (1 << 40));
        assert_eq!(read(&mut sparse, seldom, 4 << 10), 1_000);
        assert!(sparse.bytes <= 1_000 * (4 << 10), "nothing is fetched in vain");
    }

    #[test]
    fn a_file_that_is_read_all_over_is_fetched_soon_and_once_if_there_is_room() {
        let length = 16 * STRETCH;
        let blocks = || (0..length / 4_096).map(|n| n * 2_654_435_761 % (length / 4_096) * 4_096);
        let messages = read_within(&mut Contents::new(length), blocks(), 4 << 10, 4 * ROOM);
        assert!(messages <= 16 * 3 + 2, "{messages}");
        let messages = read_within(&mut Contents::new(length), blocks(), 4 << 10, 3 * ROOM);
        assert!(messages > 16 * 6, "{messages}");
        let mut few = Contents::new(length);
        assert_eq!(read_within(&mut few, blocks().take(30), 4 << 10, 4 * ROOM), 30);
        assert_eq!(few.bytes, 30 * (4 << 10), "nothing is fetched in vain");
    }

    #[test]
    fn the_kernel_has_room_for_larger_files_than_the_mount() {
        let is_fetched_whole = |length, pages| {
            let mut contents = Contents::new(length);
            // Too few misses of any stretch for that to be fetched by itself.
            let mut misses = (0..48).map(|n| n % 16 * STRETCH + 4_096);
            misses.any(|at| !miss(&mut contents, at, (ROOM, pages)).ahead.is_empty())
        };
        assert!(is_fetched_whole(2 * ROOM as u64, true));
        assert!(!is_fetched_whole(2 * ROOM as u64 + 1, true));
        assert!(!is_fetched_whole(2 * ROOM as u64, false));
    }

    #[test]
    fn the_kernel_is_to_preload_each_stretch_once_and_no_reading_waits_for_that() {
        let mut contents = Contents::new(16 * STRETCH);
        let mut miss = |stretch| {
            let plan = miss(&mut contents, stretch * STRETCH + 4_096, (4 * ROOM, true));
            match plan.first {
                First::Preload => assert!(!plan.ahead.is_empty()),
                First::Itself => assert!(plan.ahead.is_empty()),
                first => panic!("{first:?}"),
            }
            plan.ahead
        };
        let stretches = |fetches: Vec<Fetch>| -> Vec<_> {
            fetches.iter().map(|fetch| fetch.range.start / STRETCH).collect()
        };
        let under_way = (1..16).chain(0..16).chain(0..16).flat_map(&mut miss).collect();
        assert_eq!(stretches(under_way), [0, 1]);
        assert_eq!(stretches(miss(2)), [2, 3, 4, 5]);
        assert_eq!(stretches(miss(12)), [12, 13, 14, 15, 6, 7, 8, 9]);
        assert_eq!(stretches(miss(10)), [10, 11]);
        assert!(miss(3).is_empty(), "a page that the kernel has let go comes by itself");
    }

    #[test]
    fn who_reads_all_over_is_answered_while_few_stretches_are_under_way() {
        let mut contents = Contents::new(16 * STRETCH);
        let mut under_way = Vec::new();
        // The 32nd reading is of the first stretch; the second is under way then.
        for stretch in (1..16).chain(0..16).chain([0]).chain(2..16) {
            let plan = miss(&mut contents, stretch * STRETCH + 4_096, (4 * ROOM, false));
            assert!(matches!(plan.first, First::Itself), "{:?}", plan.first);
            under_way.extend(plan.ahead);
        }
        let begins: Vec<_> = under_way.iter().map(|fetch| fetch.range.start).collect();
        assert_eq!(begins, [0, STRETCH]);
    }
}
