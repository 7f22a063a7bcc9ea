//! `Medium`: whether files of some hundred kibibytes or a few mebibytes are read to their ends, as pictures are.
//!
//! Then the smaller ones come with their opening (`WHOLE`), by one message instead of two to four, and who reads many has them fetched
//! ahead like small ones (`sweep`), with a short lead. Who looks at their first bytes alone, as file(1) does, would wait for the rest
//! in vain.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use mfs::types::{Attr, FileKind, InodeNo};
use mfs::wire::{MAX_OPENED, MAX_WHOLE};

use super::node::NodeCache;

/// Most bytes of such a file. In a larger one the kernel reads ahead for most of the time.
const LARGEST: u64 = 4 << 20;

/// An opening costs one of credit, and a reading of the end earns two, also that of tail(1).
const EARNED: u8 = 2;

/// From so much credit on files come whole; twice as much is saved up at most.
const ENOUGH: u8 = 8;

/// Credit is gone when none was earned for so long.
const PAUSE: Duration = Duration::from_secs(1);

/// Most files, and most bytes, that are fetched ahead and not used yet. Who picks his files at random seldom makes room for more.
const LEAD: (usize, u64) = (16, 2 * LARGEST);

/// After so long a file that was read counts half. The lead is no larger than what counts, so that on a slow link recalls do not wait
/// for seconds behind it.
const HALF_LIFE: Duration = Duration::from_millis(250);

/// How such files of one node were read lately.
#[derive(Debug, Default)]
pub(super) struct Medium {
    credit: u8,
    until: Duration,
    /// The bytes that count, and when they were halved last.
    read: (u64, Duration),
}

/// Those that were fetched ahead and are not used yet, with their sizes; in the order in which they are expected to be.
#[derive(Debug, Default)]
pub(super) struct Lead(VecDeque<(InodeNo, u64)>);

/// How much more of them may be fetched ahead.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::fs) struct Allowance {
    /// So many.
    pub files: usize,
    /// Of so many bytes together.
    pub bytes: u64,
}

// === impl Medium ===

impl Medium {
    fn credit(&self, now: Duration) -> u8 {
        if now < self.until { self.credit } else { 0 }
    }

    fn read(&self, now: Duration) -> (u64, Duration) {
        let (bytes, since) = self.read;
        match now.saturating_sub(since).as_millis() / HALF_LIFE.as_millis() {
            0 => self.read,
            halvings => (bytes >> halvings.min(63), now),
        }
    }

    /// The end of one of so many bytes is read.
    fn earn(&mut self, now: Duration, size: u64) {
        let (credit, (bytes, since)) = (self.credit(now) + EARNED, self.read(now));
        let read = (bytes.saturating_add(size), since);
        *self = Self { credit: credit.min(2 * ENOUGH), until: now + PAUSE, read };
    }

    /// One is opened. Whether it is likely to be read to its end.
    fn spend(&mut self, now: Duration) -> bool {
        self.credit = self.credit(now).saturating_sub(1);
        self.credit >= ENOUGH
    }

    fn allowance(&self, now: Duration, Lead(lead): &Lead) -> Allowance {
        if self.credit(now) < ENOUGH {
            return Allowance::default();
        }
        let bytes = self.read(now).0.min(LEAD.1);
        Allowance {
            files: LEAD.0.saturating_sub(lead.len()),
            bytes: bytes.saturating_sub(lead.iter().map(|(_, size)| size).sum()),
        }
    }
}

// === impl Lead ===

impl Lead {
    /// A file of any size is fetched ahead.
    pub(super) fn add(&mut self, attr: &Attr) {
        if is_medium(attr) {
            self.0.push_back((attr.ino, attr.size));
        }
    }

    /// A file is used. If it is one of them, its bytes and those of all that were passed over: they count no more.
    fn reach(&mut self, file: InodeNo) -> Option<u64> {
        let at = self.0.iter().position(|(other, _)| *other == file)?;
        Some(self.0.drain(..=at).map(|(_, size)| size).sum())
    }
}

// === impl NodeCache ===

impl NodeCache {
    /// These bytes of a file are wanted.
    pub(in crate::fs) fn note_wanted(&self, now: Duration, ino: InodeNo, wanted: Range<u64>) {
        let is_its_end = |attr: &Attr| is_medium(attr) && wanted.contains(&(attr.size - 1));
        if let Some(attr) = self.attr_if_held(now, ino).filter(is_its_end) {
            self.inner.lock().medium.earn(now, attr.size);
        }
    }

    /// A file is about to be opened at its home, to be read. Whether it is such a one, and likely to be read to its end.
    pub(in crate::fs) fn opens_medium(&self, now: Duration, attr: &Attr) -> bool {
        is_medium(attr) && self.inner.lock().medium.spend(now)
    }

    /// A file is opened. If it is such a one and was fetched ahead, how many bytes have come for its reader since the last.
    pub(in crate::fs) fn opens_fetched(&self, now: Duration, file: InodeNo) -> Option<u64> {
        let mut inner = self.inner.lock();
        let bytes = inner.sweep.medium.reach(file)?;
        inner.medium.spend(now);
        Some(bytes)
    }

    /// How much of such files may be fetched ahead now.
    pub(in crate::fs) fn allowance(&self, now: Duration) -> Allowance {
        let inner = self.inner.lock();
        inner.medium.allowance(now, &inner.sweep.medium)
    }

    /// The kernel is given these bytes of a file to keep. Once it has all of one that does not fit into an opening, that is enough.
    pub(in crate::fs) fn note_given(&self, ino: InodeNo, given: Range<u64>) {
        self.with(|inner| inner.memory.note_given(ino, given));
    }
}

/// Whether these bytes can have the end of such a file.
pub(in crate::fs) fn may_end_medium(wanted: &Range<u64>) -> bool {
    wanted.start < LARGEST && wanted.end > MAX_OPENED.into()
}

/// Whether it is such a file.
pub(in crate::fs) fn is_medium(attr: &Attr) -> bool {
    attr.kind == FileKind::Regular && attr.size > MAX_OPENED.into() && attr.size <= LARGEST
}

/// Whether one comes with an opening that says `WHOLE`.
pub(in crate::fs) fn fits_opening(attr: &Attr) -> bool {
    attr.size <= MAX_WHOLE.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of a hundred files come whole, of which each so manyth is read to its end.
    fn whole(medium: &mut Medium, now: Duration, each: u32) -> usize {
        let open = |number: &u32| {
            let is_whole = medium.spend(now);
            if number.is_multiple_of(each) {
                medium.earn(now, LARGEST);
            }
            is_whole
        };
        (1..=100).filter(open).count()
    }

    #[test]
    fn files_come_whole_while_most_are_read_so() {
        let medium = &mut Medium::default();
        assert_eq!([3, 1, 1_000, 1].map(|each| whole(medium, PAUSE, each)), [0, 92, 8, 92]);
        assert_eq!(whole(medium, 2 * PAUSE, 1_000), 0);
    }

    #[test]
    fn the_lead_follows_how_fast_files_are_read() {
        let lead = |milliseconds_each: u32| {
            let (mut medium, each) =
                (Medium::default(), Duration::from_millis(1) * milliseconds_each);
            (1..=1_000).for_each(|number| medium.earn(number * each, 100_000));
            medium.allowance(1_000 * each, &Lead::default()).bytes
        };
        assert_eq!(lead(1), LEAD.1);
        assert!((500_000..=1_000_000).contains(&lead(50)), "{}", lead(50));
        assert!(lead(900) < 200_000, "{}", lead(900));
    }

    #[test]
    fn what_is_passed_over_takes_up_the_lead_no_more() {
        let [first, second, third] = [1, 2, 3].map(|number| InodeNo::new(number).unwrap());
        let mut lead = Lead([(first, 10), (second, 20), (third, 40)].into());
        let reached = [second, first, third].map(|file| lead.reach(file));
        assert_eq!(reached, [Some(30), None, Some(40)]);
    }
}
