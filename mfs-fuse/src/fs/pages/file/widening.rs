//! `Widening`: when more is to be read of a file that is mapped through an open for writing than the kernel asks for.
//!
//! For such an open that is [`NARROW`] at a time (`read_ahead`), which is a round trip for each where most of the file is wanted.

use foldhash::HashSet;

use super::{FilePages, Range};

/// Bytes that the kernel reads at a time for opens that only read. Its default of 128 KiB is an eighth of one request.
pub const WIDE: u64 = 4 << 20;

/// The same for opens that write, too.
pub const NARROW: u64 = 256 << 10;

/// So many bytes are read as the kernel asks, and then so many at a time.
const SPAN: u64 = WIDE;

/// Bytes that are read ahead of who reads in sequence. The wire rests for a round trip after each time.
const AHEAD: u64 = 4 * SPAN;

/// Readings that are no farther apart follow each other: the threads that take them overtake each other.
const NEAR: u64 = 3 * NARROW;

/// Most spans that are remembered.
const MOST_SPANS: usize = 4_096;

/// What was read of one file.
#[derive(Debug, Default)]
pub(super) struct Widening {
    /// Bytes in all.
    fetched: u64,
    /// Bytes that have followed each other up to the last.
    run: u64,
    /// What was read ahead of the last; empty at its end if nothing was.
    ahead: Range,
    /// The spans of which a part was read, by their offsets.
    begun: HashSet<u64>,
}

// === impl Widening ===

impl Widening {
    /// What is to be read beside these bytes. `is_dropped`: the kernel does not keep pages for long.
    fn beside(&mut self, read: &Range, is_dropped: bool) -> Option<Range> {
        // The kernel had begun with it by itself.
        if !self.ahead.is_empty()
            && read.start.saturating_add(NEAR) >= self.ahead.start
            && read.end < self.ahead.end
        {
            return None;
        }
        let length = read.end - read.start;
        let follows = read.start.abs_diff(self.ahead.end) <= NEAR;
        self.run = if follows { self.run + length } else { 0 };
        self.fetched += length;
        self.ahead = read.end..read.end;
        if self.run >= SPAN {
            self.ahead.end = read.end.saturating_add(AHEAD);
            return Some(self.ahead.clone());
        }
        if self.begun.len() >= MOST_SPANS {
            self.begun.clear();
        }
        let span = read.start - read.start % SPAN;
        if self.begun.insert(span) || self.fetched <= SPAN || is_dropped {
            return None;
        }
        self.begun.remove(&span);
        Some(span..span.saturating_add(SPAN))
    }
}

// === impl FilePages ===

impl FilePages {
    /// Its home is asked for these bytes for such a mapping. What the kernel is to read beside them.
    pub(in crate::fs::pages) fn widen(&mut self, read: &Range) -> Option<Range> {
        let is_kept = self.is_leased() && self.is_settled();
        if !is_kept || read.end - read.start > NARROW {
            return None;
        }
        self.widening.beside(read, self.copies.stay())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is read beside readings at these offsets.
    fn beside(offsets: impl IntoIterator<Item = u64>, is_dropped: bool) -> Vec<Range> {
        let mut widening = Widening::default();
        let beside = |at| widening.beside(&(at..at + NARROW), is_dropped);
        offsets.into_iter().filter_map(beside).collect()
    }

    #[test]
    fn who_reads_in_sequence_is_read_ahead_for_once_for_each_stretch() {
        let offsets = (0..18).map(|n| n * NARROW).chain([SPAN + AHEAD]);
        let second = SPAN + AHEAD + NARROW;
        assert_eq!(beside(offsets, true), [SPAN..SPAN + AHEAD, second..second + AHEAD]);
    }

    #[test]
    fn readings_that_overtake_each_other_are_in_sequence() {
        let swapped = (0..9).flat_map(|pair| [2 * pair + 2, 2 * pair + 1]);
        let wider = beside([0].into_iter().chain(swapped).map(|n| n * NARROW), false);
        assert!(matches!(&wider[..], [ahead] if ahead.end - ahead.start == AHEAD), "{wider:?}");
    }

    #[test]
    fn a_span_is_read_whole_at_its_second_reading_once_many_were_read() {
        let apart = || (1..=20).map(|n| n * SPAN);
        assert_eq!(beside(apart(), false), []);
        assert_eq!(beside([SPAN, SPAN + SPAN / 2], false), []);
        let again = || apart().chain([SPAN + SPAN / 2]);
        assert_eq!(beside(again(), false).first(), Some(&(SPAN..2 * SPAN)));
        assert_eq!(beside(again(), true), []);
    }
}
