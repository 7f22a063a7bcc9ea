//! `Scatter`: whether readings here and there, each of which took a message, are reason to fetch more than they want.
//!
//! A stretch is 256 pages. To fetch it is a bet that many of them are read before it is evicted, and that the link has room for
//! it. Who reads at random in more than memory holds loses that bet each time. So misses count only while they are among the
//! latest of all files of their home, and a file that has come twice without an end to its misses has no more credit.

use std::collections::HashMap;
use std::time::Duration;

use super::node::NodeCache;
use super::pattern::{Extent, STRETCH};

/// A stretch is fetched when its misses weigh so much.
const WORTH: u32 = 64;

/// What a miss weighs that begins where a reading has ended.
const FOLLOWING: u32 = 32;

/// What any other does; 1 without credit.
const SCATTERED: u32 = 8;

/// A file is read all over when it was missed so often for each of its stretches: that has cost about an eighth of what the
/// file does.
const ALL_OVER: u64 = 2;

/// How many of the latest misses count for a stretch, for each stretch that there is room for. Of who reads evenly in eight times
/// that room, which is twice the memory, two fall into each stretch then. A quarter as many count for a file.
const LATEST: u64 = 16;

/// How often a file may come while misses go on.
const CREDIT: u64 = 2;

/// They have ended when there was none for so long.
const QUIET: Duration = Duration::from_secs(2);

/// A stretch that takes longer is too slow to bet on: who wants a page of it waits for all.
const SLOW: Duration = Duration::from_secs(2);

/// For so long no file of its home has credit then.
const WARY: Duration = Duration::from_secs(60);

/// Of so many stretches anything is remembered; then it begins anew.
pub(super) const MANY: usize = 65_536;

/// Of all files of one home. Times are those since the machine was booted.
#[derive(Debug, Default)]
pub(super) struct Tally {
    misses: u64,
    wary_until: Duration,
}

/// Of one file.
#[derive(Debug, Default)]
pub(super) struct Scatter {
    /// By stretch, what its misses weigh.
    weights: Lately<HashMap<u64, u32>>,
    misses: Lately<u64>,
    /// When it was last missed.
    last: Duration,
    /// How many stretches were fetched since its misses began.
    spent: u64,
    /// How many more are to come as it is read all over: the file once, also if what comes is forgotten again.
    earned: u64,
}

/// What was counted since [`Tally::misses`] was `since`.
#[derive(Debug, Default)]
struct Lately<T> {
    counted: T,
    since: u64,
}

/// What is to be fetched for a miss.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Bet {
    /// No more than is wanted.
    Nothing,
    /// Its stretch.
    Stretch,
    /// The file, whatever has come of it before.
    File,
    /// More of the file.
    Rest,
}

// === impl NodeCache ===

impl NodeCache {
    /// So many bytes have come that were asked for at `began`.
    pub(in crate::fs) fn note_fetched(&self, now: Duration, bytes: usize, began: Duration) {
        if bytes as u64 > STRETCH / 2 && now > began + SLOW {
            self.inner.lock().memory.tally.wary_until = now + WARY;
        }
    }
}

// === impl Lately ===

impl<T: Default> Lately<T> {
    fn forget_before(&mut self, latest: u64, tally: &Tally) {
        if tally.misses.wrapping_sub(self.since) > latest {
            *self = Self { counted: T::default(), since: tally.misses };
        }
    }
}

// === impl Scatter ===

impl Scatter {
    /// A stretch is missed by who reads on. Whether the rest of it is to be fetched.
    pub(super) fn follows(&mut self, stretch: u64) -> bool {
        self.weigh(stretch, FOLLOWING)
    }

    /// A stretch is missed by who reads here and there.
    pub(super) fn missed(&mut self, stretch: u64, file: Extent, tally: &mut Tally) -> Bet {
        let (stretches, room) = (file.end.div_ceil(STRETCH), file.room.div_ceil(STRETCH));
        tally.misses += 1;
        self.weights.forget_before(room * LATEST, tally);
        self.misses.forget_before(room * LATEST / 4, tally);
        if std::mem::replace(&mut self.last, file.now) + QUIET <= file.now {
            self.spent = 0;
        }
        let has_credit = self.spent < CREDIT * stretches && file.now >= tally.wary_until;
        if has_credit && file.end <= file.room {
            if self.earned > 0 {
                return Bet::Rest;
            }
            self.misses.counted += 1;
            if self.misses.counted >= (ALL_OVER * stretches).max((WORTH / SCATTERED).into()) {
                (self.misses.counted, self.earned) = (0, stretches);
                return Bet::File;
            }
        }
        let is_worth = self.weigh(stretch, if has_credit { SCATTERED } else { 1 });
        if is_worth { Bet::Stretch } else { Bet::Nothing }
    }

    /// So many stretches are fetched for that.
    pub(super) const fn spend(&mut self, stretches: usize) {
        self.spent += stretches as u64;
        self.earned = self.earned.saturating_sub(stretches as u64);
    }

    /// How many were, since its misses began.
    pub(super) fn spent(&self) -> usize {
        usize::try_from(self.spent).unwrap_or(usize::MAX)
    }

    fn weigh(&mut self, stretch: u64, more: u32) -> bool {
        let weights = &mut self.weights.counted;
        if weights.len() >= MANY {
            weights.clear();
        }
        let weight = weights.entry(stretch).or_default();
        *weight += more;
        *weight >= WORTH && weights.remove(&stretch).is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

    use super::*;

    /// Room for so many stretches.
    const ROOM: u64 = 64;
    const MISSES: u64 = 50_000;

    /// How many stretches are fetched of files of so many each, which are missed at random whatever comes.
    fn fetched(files: &mut [Scatter], stretches: u64, now: Duration, tally: &mut Tally) -> u64 {
        let extent = Extent { end: stretches * STRETCH, room: ROOM * STRETCH, pages: true, now };
        let bets = |number: &u64| {
            let drawn = BuildHasherDefault::<DefaultHasher>::default().hash_one(number);
            let file = &mut files[(drawn >> 32) as usize % files.len()];
            let bets = file.missed(drawn % stretches, extent, tally) != Bet::Nothing;
            file.spend(bets.into());
            bets
        };
        (0..MISSES).filter(bets).count() as u64
    }

    #[test]
    fn who_reads_in_far_more_than_there_is_room_for_gets_little_beside_his_pages() {
        for (files, stretches) in [(1, 12 * ROOM), (24, ROOM / 2), (384, 2)] {
            let mut files: Vec<_> = (0..files).map(|_| Scatter::default()).collect();
            let fetched = fetched(&mut files, stretches, QUIET, &mut Tally::default());
            assert!(fetched * 256 < MISSES / 4, "{fetched} of files of {stretches}");
        }
    }

    #[test]
    fn a_file_that_does_not_stay_comes_twice_until_it_is_left_alone() {
        let (file, tally) = (&mut [Scatter::default()], &mut Tally::default());
        let rounds = [QUIET, QUIET, 2 * QUIET].map(|now| fetched(file, ROOM, now, tally) / ROOM);
        assert_eq!(rounds, [2, 0, 2]);
    }

    #[test]
    fn over_a_slow_link_only_that_comes_which_is_read_densely() {
        let tally = &mut Tally { misses: 0, wary_until: WARY };
        let mut of = |stretches, now| fetched(&mut [Scatter::default()], stretches, now, tally);
        assert_eq!([of(ROOM, QUIET), of(ROOM, WARY) / ROOM], [0, 2]);
        assert!(of(1, QUIET) > MISSES / 100);
    }
}
