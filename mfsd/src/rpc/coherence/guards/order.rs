//! `Order`: which guarded files give way to others.
//!
//! First those that were asked for longest ago, if that is long ago. Where all are young somebody reads more files than there is
//! room for, and to evict the oldest would leave him none when he comes round again. Then those give way that he has just passed
//! (Chou and DeWitt, "An Evaluation of Buffer Management Strategies", VLDB 1985: looping sequential references). His mount names
//! them; without that they are taken to be the newest but some.
//!
//! Room is made before it is used up: a file that finds none takes three messages instead of one, and none is fetched ahead.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use foldhash::HashMap;
use mfs::types::InodeNo;

/// How many give way together.
const BATCH: usize = 64;

/// For how long a file is young: longer than it takes to read a large tree.
const YOUNG: Duration = Duration::from_secs(60);

/// Of the room one part in so many, and so many files at most, are kept free for what comes while others are being returned.
/// Twice as many of the newest never give way for being young: they may not have been read yet.
const RESERVE: (usize, usize) = (32, 512);

/// Of so many files it is remembered that they were passed. For a shuffled reader many are fetched for each that he reads.
const PASSED: usize = 1_024;

/// Fewer than so many are not worth a recall of their own.
const FEW: usize = BATCH / 4;

/// The guarded files, in the order in which they came or were considered last.
#[derive(Debug, Default)]
pub(super) struct Order {
    queue: BTreeMap<u64, Queued>,
    places: HashMap<InodeNo, u64>,
    /// The latest last; some may have been asked for again since, or be gone.
    passed: VecDeque<InodeNo>,
    /// How many more may come for those that were evicted last, before the next are.
    credit: usize,
}

#[derive(Debug, Clone, Copy)]
struct Queued {
    ino: InodeNo,
    since: Duration,
    news: Option<News>,
}

/// What was heard last of a file since it was queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum News {
    /// It was asked for again, and is left out once.
    Used,
    /// Its reader has it behind him.
    Passed,
}

// === impl Order ===

impl Order {
    /// A file is the newest.
    pub(super) fn enter(&mut self, now: Duration, ino: InodeNo) {
        self.remove(ino);
        let place = self.queue.last_key_value().map_or(0, |(last, _)| last + 1);
        self.queue.insert(place, Queued { ino, since: now, news: None });
        self.places.insert(ino, place);
    }

    /// A file is asked for again.
    pub(super) fn use_again(&mut self, ino: InodeNo) {
        if let Some(queued) = self.find(ino) {
            queued.news = Some(News::Used);
        }
    }

    /// Its only reader has a file behind him.
    pub(super) fn pass(&mut self, ino: InodeNo) {
        let Some(queued) = self.find(ino) else { return };
        queued.news = Some(News::Passed);
        if self.passed.len() >= PASSED {
            self.passed.pop_front();
        }
        self.passed.push_back(ino);
    }

    /// A file is not guarded any more.
    pub(super) fn remove(&mut self, ino: InodeNo) {
        if let Some(place) = self.places.remove(&ino) {
            self.queue.remove(&place);
        }
    }

    /// One more wants to come where there is room for `most`. Those that are to give way; they count until they are removed.
    pub(super) fn evict(&mut self, now: Duration, most: usize) -> Vec<InodeNo> {
        let reserve = (most / RESERVE.0).min(RESERVE.1);
        self.credit = self.credit.saturating_sub(1);
        if self.queue.len() + reserve < most || self.credit > 0 {
            return Vec::new();
        }
        let considered = self.next_batch(now, 2 * reserve);
        // Should they stay, others are next.
        considered.iter().for_each(|queued| self.enter(now, queued.ino));
        let evicted = considered.iter().filter(|queued| queued.news != Some(News::Used));
        let evicted: Vec<_> = evicted.map(|queued| queued.ino).collect();
        // Fewer than go, since some may stay.
        self.credit = evicted.len() / 2;
        evicted
    }

    /// The next batch, to be queued anew: old ones, then passed ones, and if those are few the newest but the `unread`.
    fn next_batch(&mut self, now: Duration, unread: usize) -> Vec<Queued> {
        let is_old = |queued: &&Queued| now.saturating_sub(queued.since) >= YOUNG;
        let mut next: Vec<_> =
            self.queue.values().take_while(is_old).take(BATCH).copied().collect();
        next.iter().for_each(|queued| self.remove(queued.ino));
        while next.len() < BATCH
            && let Some(ino) = self.passed.pop_back()
        {
            if let Some(queued) = self.find(ino).filter(|it| it.news == Some(News::Passed)) {
                next.push(*queued);
                self.remove(ino);
            }
        }
        if next.len() < FEW {
            next.extend(self.queue.values().rev().skip(unread).take(BATCH - next.len()));
        }
        next
    }

    fn find(&mut self, ino: InodeNo) -> Option<&mut Queued> {
        self.queue.get_mut(self.places.get(&ino)?)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const MOST: usize = 4_096;

    fn file(number: u64) -> InodeNo {
        InodeNo::new(number).expect("not 0")
    }

    /// Reads these files as a mount that returns what it is asked for after each sixteenth. How many were still guarded.
    fn read(order: &mut Order, now: Duration, files: Range<u64>) -> usize {
        let (mut found, mut asked) = (0, Vec::new());
        for number in files {
            if order.places.contains_key(&file(number)) {
                found += 1;
            } else {
                asked.extend(order.evict(now, MOST));
                assert!(order.queue.len() < MOST, "there is no room for {number}");
                order.enter(now, file(number));
            }
            if number % 16 == 0 {
                asked.drain(..).for_each(|ino| order.remove(ino));
            }
        }
        found
    }

    #[test]
    fn what_fits_stays_however_old_it_is() {
        let mut order = Order::default();
        read(&mut order, YOUNG, 1..3_001);
        assert_eq!(read(&mut order, 9 * YOUNG, 1..3_901), 3_000);
        assert_eq!(read(&mut order, 9 * YOUNG, 1..3_901), 3_900);
    }

    #[test]
    fn who_reads_too_many_again_and_again_finds_room_for_each_and_most_of_it_in_use() {
        let mut order = Order::default();
        read(&mut order, YOUNG, 1..10_001);
        for round in 0..5 {
            let found = read(&mut order, YOUNG, 1..10_001);
            assert!(found >= MOST * 7 / 8, "{found} in round {round}");
        }
        assert_eq!(read(&mut order, YOUNG, 9_801..10_001), 200, "the newest");
    }

    /// An order in which the next one makes others give way.
    fn nearly_full() -> Order {
        let mut order = Order::default();
        (1..=4_000).for_each(|number| order.enter(YOUNG, file(number)));
        order
    }

    fn evicted(order: &mut Order) -> Vec<u64> {
        order.evict(YOUNG, MOST).into_iter().map(InodeNo::get).collect()
    }

    #[test]
    fn those_that_were_passed_give_way_unless_they_were_wanted_since() {
        let mut order = nearly_full();
        (1..=40).chain([40]).for_each(|number| order.pass(file(number)));
        order.use_again(file(1));
        order.remove(file(2));
        order.enter(YOUNG, file(3));
        assert_eq!(evicted(&mut order), (4..=40).rev().collect::<Vec<_>>());
    }

    #[test]
    fn where_few_were_passed_others_go_with_them() {
        let mut order = nearly_full();
        order.pass(file(1));
        let evicted = evicted(&mut order);
        assert_eq!((evicted.len(), &evicted[..2]), (BATCH, &[1, 4_000 - 256][..]));
    }

    #[test]
    fn the_oldest_give_way_first_unless_they_were_asked_for_again() {
        let mut order = Order::default();
        read(&mut order, YOUNG, 1..3_901);
        order.use_again(file(1));
        read(&mut order, 2 * YOUNG, 5_001..7_001);
        assert_eq!(read(&mut order, 2 * YOUNG, 5_001..7_001), 2_000);
        let is_guarded = |number| order.places.contains_key(&file(number));
        assert_eq!([1, 2, 3_900].map(is_guarded), [true, false, true]);
    }
}
