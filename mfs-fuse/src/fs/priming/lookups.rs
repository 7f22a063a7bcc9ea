//! `Lookups`: in which directories so many files are looked up, and so fast, that the others are likely to follow.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use mfs::types::InodeNo;

/// Lookups between two batches.
const TURN: usize = 32;

/// Most entries of a batch: a lookup waits for them.
const BATCH: usize = 2_048;

/// A directory of fewer entries is not worth a thread and its requests.
const FEWEST: usize = 4 * TURN;

/// One in so many entries is looked up before the first batch.
const SHARE: usize = 16;

/// Within this time: the kernel believes names for a few seconds, and who is slower would use few of them.
pub(in crate::fs) const SPAN: Duration = Duration::from_secs(1);

/// How many directories are followed.
const DIRECTORIES: usize = 8;

/// The directories that were begun last, by the kernel's numbers.
#[derive(Debug, Default)]
pub(super) struct Lookups(VecDeque<Directory>);

#[derive(Debug)]
struct Directory {
    ino: InodeNo,
    /// When it is counted anew.
    until: Duration,
    lookups: usize,
    /// At how many it is looked again whether a batch is due.
    turn: usize,
    /// Entries that batches have covered.
    covered: usize,
    is_under_way: bool,
}

impl Lookups {
    /// A file was looked up.
    pub(super) fn add(&mut self, now: Duration, ino: InodeNo) {
        self.0.retain(|directory| directory.until > now);
        if let Some(directory) = self.find(ino) {
            directory.lookups += 1;
            if directory.covered > 0 && directory.lookups == directory.turn {
                directory.until = now + SPAN;
            }
            return;
        }
        let (until, turn) = (now + SPAN, TURN);
        self.0.truncate(DIRECTORIES - 1);
        self.0.push_front(Directory {
            ino,
            until,
            lookups: 1,
            turn,
            covered: 0,
            is_under_way: false,
        });
    }

    /// Whether [`Self::begin`] is worth asking; once for each turn.
    pub(super) fn take_turn(&mut self, ino: InodeNo) -> bool {
        let due = self.find(ino).filter(|due| due.lookups >= due.turn && !due.is_under_way);
        due.map(|due| due.turn = due.lookups + TURN).is_some()
    }

    /// Which of a directory's so many entries are due. No others are until [`Self::end`].
    pub(super) fn begin(&mut self, ino: InodeNo, entries: usize) -> Option<Range<usize>> {
        let directory = self.find(ino)?;
        if entries < FEWEST || directory.covered >= entries {
            directory.turn = usize::MAX;
            return None;
        }
        if directory.is_under_way || directory.lookups < entries / SHARE {
            return None;
        }
        let batch = directory.covered..entries.min(directory.covered + BATCH);
        (directory.covered, directory.is_under_way) = (batch.end, true);
        Some(batch)
    }

    /// The kernel has the batch.
    pub(super) fn end(&mut self, ino: InodeNo) {
        if let Some(directory) = self.find(ino) {
            directory.is_under_way = false;
        }
    }

    fn find(&mut self, ino: InodeNo) -> Option<&mut Directory> {
        self.0.iter_mut().find(|directory| directory.ino == ino)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After how many of 1,000 lookups, so many microseconds apart, which batches are begun.
    fn batches(entries: usize, pause: u64, ends: bool) -> Vec<(u64, Range<usize>)> {
        let (mut lookups, ino) = (Lookups::default(), crate::fs::root::PARENT);
        let batch = |count| {
            lookups.add(Duration::from_micros(count * pause), ino);
            let batch = lookups.take_turn(ino).then(|| lookups.begin(ino, entries))??;
            if ends {
                lookups.end(ino);
            }
            Some((count, batch))
        };
        (1..=1_000).filter_map(batch).collect()
    }

    #[test]
    fn who_has_looked_up_a_share_gets_all_once_batch_by_batch() {
        let all = [(320, 0..2_048), (352, 2_048..4_096), (384, 4_096..5_000)];
        assert_eq!(batches(5_000, 50, true), all);
        assert_eq!(batches(5_000, 50, false), all[..1]);
    }

    #[test]
    fn nothing_is_due_for_few_files_a_small_share_or_a_slow_program() {
        for (entries, pause) in [(100, 50), (100_000, 50), (5_000, 10_000)] {
            assert_eq!(batches(entries, pause, true), []);
        }
    }
}
