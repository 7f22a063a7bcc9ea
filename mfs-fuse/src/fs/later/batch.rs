//! `Batch`: changes that are ready to be sent wait a moment for others, so that one write to the socket takes them all, and
//! their home wakes once.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use mfs::eager;
use tokio::sync::Notify;

/// How many leave together. With more the home would be idle for longer while a program works, and then be waited for.
const MOST: usize = 8;

/// How long the first waits for the others.
const LONGEST: Duration = Duration::from_millis(5);

/// The changes that wait.
#[derive(Debug, Default)]
pub(super) struct Batch {
    /// How many have joined; some of them may have been wanted since, and have left.
    joined: AtomicUsize,
    leaving: Notify,
}

// === impl Batch ===

impl Batch {
    /// Waits until the batch leaves. A full one is sent off by who comes next: he would overtake it if he went along.
    pub(super) async fn join(&self) {
        if self.joined.load(Ordering::Relaxed) >= MOST {
            eager::at_once(|| self.leave());
        }
        self.joined.fetch_add(1, Ordering::Relaxed);
        if tokio::time::timeout(LONGEST, self.leaving.notified()).await.is_err() {
            self.leave();
        }
    }

    fn leave(&self) {
        self.joined.store(0, Ordering::Relaxed);
        self.leaving.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_full_batch_leaves_at_once_and_the_rest_when_its_first_has_waited() {
        let (batch, began) = (Batch::default(), Instant::now());
        let left = async |after| {
            tokio::time::sleep(after).await;
            batch.join().await;
            began.elapsed()
        };
        let times =
            join_all([Duration::ZERO; MOST + 1].into_iter().chain([LONGEST / 2]).map(&left));
        assert_eq!(times.await, [&[Duration::ZERO; MOST][..], &[LONGEST; 2]].concat());
    }
}
