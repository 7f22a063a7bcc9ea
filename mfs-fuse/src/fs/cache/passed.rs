//! `Passed`: the files that the readers of a sweep have behind them (`sweep`), of which a home that is short of leases is to recall first.
//!
//! Only the mount knows them: it opens them without a message. A home that had to guess would recall what was fetched ahead and not read
//! yet, or what a shuffled reader has yet to come to. So each opening at the home names one (`op::Open::passed`).
//!
//! Not here: what the home makes of that (`rpc::coherence::guards::order` of mfsd).

use std::collections::VecDeque;
use std::time::Duration;

use foldhash::{HashMap, HashSet};
use mfs::lease::Touch;
use mfs::types::{InodeNo, Leases};

/// A thread takes part in the sweep when so many files were opened at the home for it. What others read they may well want again.
const TAKES_PART: u32 = 16;

/// So many threads are told apart.
const READERS: usize = 1_024;

/// So many files are looked back on: more than are fetched ahead at a time. One that comes twice among them is in steady use.
const RECENT: usize = 128;

/// Of so many files it is remembered that they were named.
const NAMED: usize = 16_384;

/// A home that wants no more than to make room recalls at least so many named files together; one of whose files is written, singly.
const TOGETHER: usize = 8;

/// For how long it is taken to be short of leases then.
const SHORTAGE: Duration = Duration::from_secs(1);

/// So many named files are missed in a row when their reader begins anew. Who draws his files by lot comes to them one by one.
const IN_A_ROW: u32 = 4;

/// For so many misses nothing is fetched ahead for him: it would push out what he is as likely to draw. Among 100,000 files that find
/// no room he comes to another named one by then, on average (the birthday problem).
const BY_LOT: u32 = 512;

/// Those of one sweep.
#[derive(Debug, Default)]
pub(super) struct Passed {
    /// By their threads.
    readers: HashMap<u32, Reader>,
    /// Each file once, the latest last, with whether it may be named: it was not, and has not come twice.
    recent: VecDeque<(InodeNo, bool)>,
    /// And not opened since. All are forgotten when one is wanted again.
    named: HashSet<InodeNo>,
    /// How many of the latest misses were of those.
    missed: u32,
    /// For how many more misses the files are taken to be drawn by lot.
    by_lot: u32,
    /// Until when the home is taken to have no room for more than it is named.
    short_until: Duration,
}

#[derive(Debug, Default)]
struct Reader {
    /// How many were opened at the home for it.
    asked: u32,
    /// What it may still be reading.
    last: Option<InodeNo>,
}

// === impl Passed ===

impl Passed {
    /// A thread has opened a file to read it.
    pub(super) fn note(&mut self, thread: u32, file: InodeNo) {
        self.named.remove(&file);
        let reader = self.readers.get_mut(&thread).filter(|reader| reader.asked >= TAKES_PART);
        let Some(passed) = reader.and_then(|reader| reader.last.replace(file)) else { return };
        let before = self.recent.iter().rposition(|(other, _)| *other == passed);
        let is_new = before.and_then(|at| self.recent.remove(at)).is_none();
        if self.recent.len() >= RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back((passed, is_new));
    }

    /// A file is opened at the home for a thread. The latest that any has passed, and that was not named yet.
    pub(super) fn name(&mut self, thread: u32) -> Option<InodeNo> {
        if self.readers.len() >= READERS {
            self.readers.clear();
        }
        let reader = self.readers.entry(thread).or_default();
        reader.asked = reader.asked.saturating_add(1);
        let (file, may_be_named) = self.recent.iter_mut().rfind(|(_, may)| *may)?;
        *may_be_named = false;
        if self.named.len() >= NAMED {
            self.named.clear();
        }
        self.named.insert(*file);
        Some(*file)
    }

    /// Whether it was named: to fetch it again would be in vain.
    pub(super) fn was_named(&self, file: InodeNo) -> bool {
        self.named.contains(&file)
    }

    /// These leases are recalled together.
    pub(super) fn recall(&mut self, now: Duration, files: &[Touch]) {
        let is_for_room =
            |(file, leases): &&Touch| *leases == Leases::HANDLE && self.was_named(*file);
        if files.iter().filter(is_for_room).count() >= TOGETHER {
            self.short_until = now + SHORTAGE;
        }
    }

    /// How many may be fetched without pushing out what may yet be read; so many the home has `spared` anyway.
    pub(super) fn room(&self, now: Duration, spared: usize) -> usize {
        if now >= self.short_until {
            usize::MAX
        } else if self.by_lot > 0 {
            0
        } else {
            self.recent.iter().filter(|(_, may_be_named)| *may_be_named).count().max(spared)
        }
    }

    /// A file is missed. Whether that shows that its reader has come round, and will want all again. Who `is_shuffled` may draw by
    /// lot; any other has only gone back to a file.
    pub(super) fn comes_round(&mut self, file: InodeNo, is_shuffled: bool) -> bool {
        let was_named = self.was_named(file);
        self.missed += u32::from(was_named);
        let has_come_round = self.missed == IN_A_ROW;
        let was_alone = self.missed > 0 && !was_named;
        self.by_lot = if was_alone && is_shuffled { BY_LOT } else { self.by_lot.saturating_sub(1) };
        if has_come_round || was_alone {
            self.named.clear();
            self.missed = 0;
        }
        has_come_round
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const NOW: Duration = Duration::from_secs(9);

    fn file(number: u64) -> InodeNo {
        InodeNo::new(number).expect("not 0")
    }

    /// After these openings by threads of which 7 and 8 take part.
    fn after(openings: impl IntoIterator<Item = (u32, u64)>) -> Passed {
        let mut passed = Passed::default();
        (0..TAKES_PART).for_each(|_| assert_eq!([passed.name(7), passed.name(8)], [None; 2]));
        openings.into_iter().for_each(|(thread, number)| passed.note(thread, file(number)));
        passed
    }

    fn all_named(passed: &mut Passed) -> Vec<u64> {
        std::iter::from_fn(|| passed.name(9)).map(InodeNo::get).collect()
    }

    /// Files 1 to 20 are named.
    fn with_named() -> Passed {
        let mut passed = after((1..=21).map(|number| (7, number)));
        all_named(&mut passed);
        passed
    }

    fn recall(passed: &mut Passed, files: Range<u64>, leases: Leases) {
        passed.recall(NOW, &files.map(|number| (file(number), leases)).collect::<Vec<_>>());
    }

    #[test]
    fn what_those_who_take_part_have_behind_them_is_named_once() {
        let mut passed = after([(7, 1), (8, 2), (9, 3), (7, 4), (8, 5), (9, 6), (7, 7)]);
        assert_eq!(all_named(&mut passed), [4, 2, 1]);
        passed.note(8, file(8));
        assert_eq!(all_named(&mut passed), [5]);
    }

    #[test]
    fn what_is_in_steady_use_is_named_only_until_that_shows() {
        let (mut passed, mut named) = (after([]), Vec::new());
        for number in (2..=1_000).flat_map(|number| [1, number]) {
            passed.note(7, file(number));
            named.extend(all_named(&mut passed));
        }
        assert_eq!(named, (1..1_000).collect::<Vec<_>>());
        assert!(passed.was_named(file(2)) && !passed.was_named(file(1)));
    }

    #[test]
    fn a_reader_has_come_round_if_the_first_named_files_that_he_misses_come_in_a_row() {
        let comes_round_at = |misses: &[u64]| {
            let mut passed = with_named();
            let at = misses.iter().position(|number| passed.comes_round(file(*number), false));
            (at, passed.was_named(file(8)))
        };
        assert_eq!(comes_round_at(&[30, 31, 1, 2, 3]), (None, true));
        assert_eq!(comes_round_at(&[30, 1, 2, 3, 4]), (Some(4), false));
        assert_eq!(comes_round_at(&[1, 30, 2, 3, 4, 5]), (None, false));
    }

    #[test]
    fn while_the_home_makes_room_there_is_as_much_as_can_be_named() {
        let mut passed = with_named();
        (22..27).for_each(|number| passed.note(7, file(number)));
        recall(&mut passed, 1..2, Leases::HANDLE);
        recall(&mut passed, 1..21, Leases::HANDLE | Leases::ATTRIBUTES);
        recall(&mut passed, 30..50, Leases::HANDLE);
        assert_eq!(passed.room(NOW, 3), usize::MAX, "these were for other reasons");
        recall(&mut passed, 1..21, Leases::HANDLE);
        assert_eq!([passed.room(NOW, 3), passed.room(NOW, 9)], [5, 9]);
        assert_eq!(passed.room(NOW + SHORTAGE, 3), usize::MAX);
    }

    #[test]
    fn then_there_is_none_for_a_while_when_a_shuffled_reader_has_come_back_to_one() {
        let cases = [(false, NOW, 0), (true, NOW + SHORTAGE, 0), (true, NOW, BY_LOT as usize)];
        for (is_shuffled, now, without) in cases {
            let mut passed = with_named();
            recall(&mut passed, 1..21, Leases::HANDLE);
            let rooms = [1].into_iter().chain(100..1_000).map(|number| {
                passed.comes_round(file(number), is_shuffled);
                passed.room(now, 3)
            });
            assert_eq!(rooms.filter(|room| *room == 0).count(), without);
        }
    }
}
