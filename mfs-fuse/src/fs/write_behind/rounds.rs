//! `Rounds`: how long the leases of a thread stay that writes many files in turn, as one that sorts records by a key does.
//!
//! A write without the lease waits for its home. If those of one round take longer than [`IDLE`], each lease has ended before its file
//! is written again, and no later round is faster. So the time that a thread has waited for its other leases does not count as idle.
//!
//! That holds while any of them is used: a second after the last, no process at the home is refused on their account.

use std::time::Duration;

use foldhash::HashMap;

use super::IDLE;

/// Most that counts of one file: a longer wait was for something else than a few round trips.
const DEAREST: Duration = Duration::from_millis(200);

/// Most that is added to [`IDLE`]. It bounds how many files go home at once; a recall may wait behind all of them.
const MOST_ADDED: Duration = Duration::from_secs(4);

/// Who has waited for a lease, and how long.
#[derive(Debug, Clone, Copy)]
pub(super) struct Price {
    thread: u32,
    waited: Duration,
}

/// Of each thread, what the leases that are held have cost it.
#[derive(Debug, Default)]
pub(super) struct Rounds(HashMap<u32, Round>);

#[derive(Debug, Default)]
struct Round {
    waited: Duration,
    /// When any of them was used last.
    used: Duration,
}

// === impl Price ===

impl Price {
    /// `None` for thread 0, which stands for all that have no number here.
    pub(super) fn new(thread: u32, waited: Duration) -> Option<Self> {
        (thread != 0).then(|| Self { thread, waited: waited.min(DEAREST) })
    }

    /// A thread has waited for what is in the file. That would be forgotten with the lease, and waited for again.
    pub(super) fn add(&mut self, thread: u32, waited: Duration) {
        if thread == self.thread {
            self.waited = (self.waited + waited).min(DEAREST);
        }
    }
}

// === impl Rounds ===

impl Rounds {
    /// Of leases with their prices, and when each was used last.
    pub(super) fn of(leases: impl Iterator<Item = (Price, Duration)>) -> Self {
        let mut rounds = Self::default();
        for (price, used) in leases {
            let round = rounds.0.entry(price.thread).or_default();
            round.waited += price.waited;
            round.used = round.used.max(used);
        }
        rounds
    }

    /// Whether one of these leases is held in vain.
    pub(super) fn is_idle(&self, now: Duration, price: Option<Price>, used: Duration) -> bool {
        let added = price.and_then(|own| {
            let round = self.0.get(&own.thread).filter(|round| now < round.used + IDLE)?;
            Some(round.waited.saturating_sub(own.waited).min(MOST_ADDED))
        });
        now >= used + IDLE + added.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Leases by their files' numbers: the price of each, and when it was used last.
    #[derive(Default)]
    struct Mount {
        now: Duration,
        leases: HashMap<u32, (Price, Duration)>,
    }

    impl Mount {
        /// A thread writes a file, which takes so long without its lease. Whether it had to wait.
        fn write(&mut self, thread: u32, file: u32, wait: Duration) -> bool {
            let held = self.leases.get(&file).map(|(price, _)| *price);
            self.pass(if held.is_some() { MS / 50 } else { wait });
            self.leases.insert(file, (held.or(Price::new(thread, wait)).unwrap(), self.now));
            held.is_none()
        }

        /// How many writes of a round have to wait.
        fn round(&mut self, files: u32, wait: Duration) -> usize {
            (0..files).filter(|file| self.write(1, *file, wait)).count()
        }

        /// It looks four times a second.
        fn pass(&mut self, time: Duration) {
            let quarter = self.now.as_millis() / 250;
            self.now += time;
            if self.now.as_millis() / 250 != quarter {
                let rounds = Rounds::of(self.leases.values().copied());
                self.leases
                    .retain(|_, (price, used)| !rounds.is_idle(self.now, Some(*price), *used));
            }
        }
    }

    #[test]
    fn only_the_first_round_waits_unless_it_is_too_long() {
        for (files, wait, again) in [(4_000, MS, 0), (200, 20 * MS, 0), (6_000, MS, 6_000)] {
            let mut mount = Mount::default();
            assert_eq!(mount.round(files, wait), files as usize);
            assert_eq!(mount.round(files, wait), again, "{files} files");
        }
    }

    #[test]
    fn all_end_a_second_after_the_last_write() {
        let mut mount = Mount::default();
        mount.round(3_000, MS);
        mount.pass(IDLE);
        assert!(mount.leases.is_empty());
    }

    #[test]
    fn the_files_of_other_threads_gain_nothing() {
        let mut mount = Mount::default();
        mount.write(2, u32::MAX, MS);
        mount.round(1_250, MS);
        assert!(!mount.leases.contains_key(&u32::MAX) && mount.leases.contains_key(&0));
    }

    #[test]
    fn what_is_written_no_more_ends_though_its_thread_goes_on() {
        let mut mount = Mount::default();
        mount.round(3_000, MS);
        while mount.now < 3_250 * MS + IDLE + MOST_ADDED {
            mount.write(1, 0, MS);
        }
        assert_eq!(mount.leases.len(), 1);
    }

    #[test]
    fn readings_of_one_file_add_little_and_those_of_other_threads_nothing() {
        let mut price = Price::new(1, MS).unwrap();
        [1, 2].into_iter().for_each(|thread| price.add(thread, MS));
        assert_eq!(price.waited, 2 * MS);
        (0..1_000).for_each(|_| price.add(1, MS));
        assert_eq!(price.waited, DEAREST);
    }

    #[test]
    fn one_long_wait_adds_little() {
        let prices = [MS, 9 * IDLE].map(|waited| Price::new(1, waited).unwrap());
        let rounds = Rounds::of(prices.into_iter().zip([Duration::ZERO, IDLE]));
        assert!(!rounds.is_idle(IDLE, Some(prices[0]), Duration::ZERO));
        assert!(rounds.is_idle(IDLE + DEAREST, Some(prices[0]), Duration::ZERO));
        assert!(Price::new(0, MS).is_none());
    }
}
