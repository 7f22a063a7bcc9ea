//! When a peer's process stands still, although its kernel acknowledges.
//!
//! Both sides send pings (RFC 9113 section 6.7), but the time of the answer says little: on a slow link it queues behind
//! mebibytes. So any byte that comes counts, as does a queue to the peer that moves.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::Fate;
use crate::failpoint::{self, Point};

/// After so long without a frame a ping is sent. After as long again without a sign of life the peer is given up.
pub const INTERVAL: Duration = Duration::from_secs(2);

/// How long the answer to a ping may take while there are other signs of life: a full socket at 128 kbit/s.
pub const PING_TIMEOUT: Duration = Duration::from_secs(300);

/// The kernel tells times in ticks of up to 10 ms: signs that are no further apart than two may be the same.
const TICK: Duration = Duration::from_millis(20);

/// Cuts a connection when its peer is given up, unless what this returns is dropped before. `queue_moved` says when that last
/// happened. A task of its own, so that no message pays for it.
#[must_use]
pub fn watch(
    fate: Fate,
    queue_moved: impl Fn() -> Option<Instant> + Send + Sync + 'static,
) -> JoinSet<()> {
    JoinSet::from_iter([async move {
        standstill(|| fate.heard().max(queue_moved())).await;
        if failpoint::skips(Point::GiveUp) {
            return;
        }
        tracing::debug!("a connection is cut: its peer answers no ping");
        fate.cut();
    }])
}

/// Ends when the peer is to be given up. `last_sign` says when it was last known to live.
async fn standstill(last_sign: impl Fn() -> Option<Instant>) {
    let mut alive = Instant::now();
    loop {
        let later = || last_sign().filter(|sign| *sign > alive + TICK);
        sleep_until(alive + INTERVAL).await;
        let mut sign = later();
        if sign.is_none() {
            // From now, since this process may have stood still itself, and sent no ping.
            sleep(INTERVAL).await;
            sign = later();
        }
        let Some(sign) = sign else { return };
        alive = sign;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_peer_is_given_up_two_intervals_after_its_last_sign() {
        for lives in [0, 500, 2_000, 61_300].map(Duration::from_millis) {
            let began = Instant::now();
            standstill(|| Some(Instant::now().min(began + lives))).await;
            assert_eq!(began.elapsed(), lives + 2 * INTERVAL);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn who_has_stood_still_himself_leaves_time_for_an_answer() {
        let (began, pause) = (Instant::now(), 10 * INTERVAL);
        tokio::join!(biased; standstill(|| None), tokio::time::advance(pause));
        assert_eq!(began.elapsed(), pause + INTERVAL);
    }
}
