//! `Window`: how much may gather for a home behind what is under way there.
//!
//! The wire rests for a round trip after each batch, so on a fast and long link batches must be large. But a recall waits for
//! them, so on a slow one they must be small. It grows and shrinks by the time that they take, as TCP's does by losses (RFC 5681).
//!
//! Lock order: `Window::grown` is a leaf.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use mfs::sync::Mutex;

use super::parts::{MOST, PART};

/// One part under way and one that waits; two batches.
const SMALLEST: usize = 2 * PART;
const LARGEST: usize = 2 * MOST * PART;

/// While nothing is known of the link: a file of a few mebibytes is not held up.
const INITIAL: usize = 5 * PART;

/// It grows by each batch that takes less than the first, and is halved by one that takes more than the second.
const QUICK: Duration = Duration::from_millis(400);
const SLOW: Duration = Duration::from_secs(1);

/// After so long without a large batch that has arrived it begins anew: the link may be another one by now (RFC 2861).
const FORGOTTEN: Duration = Duration::from_secs(10);

/// Of one home. Times are those since the machine was booted.
#[derive(Debug, Default)]
pub(in crate::fs) struct Window {
    /// How many bytes that programs have written there are yet to go home.
    pub(super) kept: AtomicUsize,
    /// By how many it is larger than [`SMALLEST`], and until when.
    grown: Mutex<(usize, Duration)>,
}

impl Window {
    /// Whether one more part may wait behind another.
    pub(super) fn is_open(&self, now: Duration) -> bool {
        self.kept.load(Relaxed) + PART <= SMALLEST + self.grown(now)
    }

    /// A batch has arrived. Of two that do at once, one may not count.
    pub(super) fn note(&self, now: Duration, bytes: usize, took: Duration) {
        let grown = match self.grown(now) {
            grown if took > SLOW => grown / 2,
            // One that is far smaller than it may be is quick on a slow link, too.
            grown if bytes < (PART / 2).max(grown / 4) => return,
            grown if took < QUICK => (grown + bytes).min(LARGEST - SMALLEST),
            grown => grown,
        };
        *self.grown.lock() = (grown, now + FORGOTTEN);
    }

    fn grown(&self, now: Duration) -> usize {
        let (grown, until) = *self.grown.lock();
        if now < until { grown } else { INITIAL - SMALLEST }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    /// How many parts may be kept.
    fn parts(window: &Window, now: Duration) -> usize {
        window.kept.store(0, Relaxed);
        while window.is_open(now) {
            window.kept.fetch_add(PART, Relaxed);
        }
        window.kept.load(Relaxed) / PART
    }

    /// The same after a long stream over a link that takes so many milliseconds for a part.
    fn after_stream(window: &Window, milliseconds: u64) -> usize {
        for _ in 0..20 {
            let batch = parts(window, NOW) / 2;
            window.note(NOW, batch * PART, Duration::from_millis(batch as u64 * milliseconds));
        }
        parts(window, NOW)
    }

    #[test]
    fn it_follows_the_link() {
        let window = Window::default();
        let sizes = [1_100, 8, 200, 1_100].map(|milliseconds| after_stream(&window, milliseconds));
        assert_eq!(sizes, [2, 2 * MOST, 7, 2]);
        assert_eq!(parts(&window, NOW + FORGOTTEN), 5);
    }

    #[test]
    fn small_writes_say_nothing_of_the_link() {
        let window = Window::default();
        (0..10_000).for_each(|_| window.note(NOW, 4_096, Duration::from_millis(5)));
        assert_eq!(parts(&window, NOW), 5);
    }
}
