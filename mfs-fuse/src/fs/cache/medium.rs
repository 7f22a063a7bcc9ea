//! `Medium`: whether files that are somewhat too large to come with their opening are read to their ends, as pictures are.
//!
//! Then they come so all the same (`WHOLE`), by one message instead of two to four. Who looks at their first bytes alone, as file(1)
//! does, would wait for the rest in vain. Who reads many has them fetched ahead like small ones (`sweep`), but with a short lead.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use mfs::types::{Attr, FileKind, InodeNo};
use mfs::wire::{MAX_OPENED, MAX_WHOLE, features};

use super::node::NodeCache;

/// An opening costs one of credit, and a reading of the end earns two, also that of tail(1).
const EARNED: u8 = 2;

/// From so much credit on files come whole; twice as much is saved up at most.
const ENOUGH: u8 = 8;

/// Credit is gone when none was earned for so long.
const PAUSE: Duration = Duration::from_secs(1);

/// Most bytes that are fetched ahead and not used yet: as many as may be under way of small files. Other messages wait behind them,
/// and who picks his files at random has no more fetched in vain.
const LEAD: u64 = 2 << 20;

/// How such files of one node were read lately.
#[derive(Debug, Default)]
pub(super) struct Medium {
    credit: u8,
    until: Duration,
}

/// Those that were fetched ahead and are not used yet, with their sizes; in the order in which they are expected to be.
#[derive(Debug, Default)]
pub(super) struct Lead(VecDeque<(InodeNo, u64)>);

// === impl Medium ===

impl Medium {
    fn credit(&self, now: Duration) -> u8 {
        if now < self.until { self.credit } else { 0 }
    }

    fn earn(&mut self, now: Duration) {
        *self = Self { credit: (self.credit(now) + EARNED).min(2 * ENOUGH), until: now + PAUSE };
    }

    /// One is opened. Whether it is to come whole.
    fn spend(&mut self, now: Duration) -> bool {
        self.credit = self.credit(now).saturating_sub(1);
        self.credit >= ENOUGH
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

    fn room(&self) -> u64 {
        LEAD.saturating_sub(self.0.iter().map(|(_, size)| size).sum())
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
        let is_its_end = |attr: Attr| is_medium(&attr) && wanted.contains(&(attr.size - 1));
        if self.attr_if_held(now, ino).is_some_and(is_its_end) {
            self.inner.lock().medium.earn(now);
        }
    }

    /// A file is about to be opened at its home, to be read. Whether with `WHOLE`.
    pub(in crate::fs) fn opens_whole(&self, now: Duration, attr: &Attr) -> bool {
        self.has(features::WHOLE) && is_medium(attr) && self.inner.lock().medium.spend(now)
    }

    /// How many bytes of such files may be fetched ahead now.
    pub(in crate::fs) fn room_for_whole(&self, now: Duration) -> u64 {
        let inner = self.inner.lock();
        let are_read = self.has(features::WHOLE) && inner.medium.credit(now) >= ENOUGH;
        if are_read { inner.sweep.whole.room() } else { 0 }
    }

    /// A file is opened. If it is such a one and was fetched ahead, how many bytes have come for its reader since the last.
    pub(in crate::fs) fn opens_fetched(&self, now: Duration, file: InodeNo) -> Option<u64> {
        let mut inner = self.inner.lock();
        let bytes = inner.sweep.whole.reach(file)?;
        inner.medium.spend(now);
        Some(bytes)
    }
}

/// Whether these bytes can have the end of such a file.
pub(in crate::fs) fn may_end_medium(wanted: &Range<u64>) -> bool {
    wanted.start < MAX_WHOLE.into() && wanted.end > MAX_OPENED.into()
}

/// Whether it is such a file.
pub(in crate::fs) fn is_medium(attr: &Attr) -> bool {
    attr.kind == FileKind::Regular && attr.size > MAX_OPENED.into() && attr.size <= MAX_WHOLE.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of a hundred files come whole, of which each so manyth is read to its end.
    fn whole(medium: &mut Medium, now: Duration, each: u32) -> usize {
        let open = |number: &u32| {
            let is_whole = medium.spend(now);
            if number.is_multiple_of(each) {
                medium.earn(now);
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
}
