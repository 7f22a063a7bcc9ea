//! How fast a processor of this machine is: a short loop, measured against a fixed yardstick.

use std::hint::black_box;
use std::time::Duration;

use mfs::clock;
use mfs::load::Speed;
use rustix::time::{ClockId, clock_gettime};

/// The yardstick: a processor that does so many rounds of the loop in a second has [`Speed::YARDSTICK`]. A
/// processor of 3 GHz of the 2020s does three to four times as many in a build with optimisation; in one
/// without, all nodes seem slower alike.
const ROUNDS_PER_SECOND: u64 = 100_000_000;

/// Rounds of one try: some 50 µs, so that most tries are not interrupted. What a hypervisor takes from a longer one no
/// clock of this machine leaves out.
const ROUNDS: u32 = 10_000;

/// For how long it is tried. Short enough for a start, long enough for a processor to reach its speed.
const TRYING: Duration = Duration::from_millis(30);

/// Words of the table that the loop walks: so few that the other thread of a core does not push them out of its cache.
const WORDS: usize = 64;

/// Measures; takes some 30 ms of this thread. Waiting for a processor does not count, so a busy node
/// measures itself as fast as an idle one.
pub(super) fn measure() -> Speed {
    let mut table = vec![0_u64; WORDS];
    let mut state = 1;
    for word in &mut table {
        state = turn(state, 0);
        *word = state;
    }
    let (end, mut best) = (processor_time() + TRYING, 0);
    while processor_time() < end {
        // Everything that disturbs a try makes it slower.
        best = best.max(one_try(&table));
    }
    let yardstick = u64::from(Speed::YARDSTICK.units());
    Speed::nearest(best.saturating_mul(yardstick) / ROUNDS_PER_SECOND)
}

/// Rounds per second.
fn one_try(table: &[u64]) -> u64 {
    let (began, mut rounds) = (clock::now(), 0_u64);
    loop {
        let mut state = black_box(rounds);
        for _ in 0..ROUNDS {
            let at = (state >> 33) as usize % WORDS;
            state = turn(state, table.get(at).copied().unwrap_or(0));
        }
        black_box(state);
        rounds += u64::from(ROUNDS);
        // A coarse clock has not moved yet.
        let taken = clock::now().saturating_duration_since(began);
        if !taken.is_zero() {
            return (rounds as f64 / taken.as_secs_f64()) as u64;
        }
    }
}

/// One round: a multiplication, an addition and a shift, each waiting for the one before, as in most programs.
const fn turn(state: u64, word: u64) -> u64 {
    let state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(word | 1);
    state ^ (state >> 29)
}

/// The time that this thread has run.
fn processor_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_speed_comes_out() {
        let speed = measure();
        assert!(speed > Speed::nearest(0) && speed.units() < *Speed::RANGE.end(), "{speed}");
    }
}
