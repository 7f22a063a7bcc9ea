//! `Flights`: of many who want the same of a file at the same moment one asks its home ("single flight").
//!
//! The processes of a parallel program begin together, and open the same libraries and list the same directories. Who comes
//! second waits for the first, and then looks into what is remembered, as if he had come later. No answer is handed on, so
//! nobody gets one that is older than his question or meant for another user.
//!
//! Lock order: `Flights::under_way` is a leaf.

use std::collections::hash_map::Entry;
use std::time::Duration;

use foldhash::HashMap;
use mfs::sync::Mutex;
use tokio::sync::watch;

use super::pages::Key;

/// Longest wait for another's answer: he may wait for what does not concern the second, or for the second himself.
const LONGEST: Duration = Duration::from_millis(250);

/// The files that somebody is asking for.
#[derive(Debug, Default)]
pub(super) struct Flights {
    under_way: Mutex<HashMap<Key, watch::Sender<()>>>,
}

/// A question that others wait for; to be dropped when its answer is remembered.
#[derive(Debug)]
pub(super) struct Flight<'f> {
    flights: &'f Flights,
    key: Key,
}

// === impl Flights ===

impl Flights {
    /// Begins to ask for a file. `None`, later, if another was asking: what is wanted may be remembered now.
    pub(super) async fn begin(&self, key: Key) -> Option<Flight<'_>> {
        match self.try_begin(key) {
            Ok(flight) => return Some(flight),
            Err(other) => wait_for(other).await,
        }
        None
    }

    /// The same without waiting.
    ///
    /// # Errors
    /// Another is asking, until that is closed.
    pub(super) fn try_begin(&self, key: Key) -> Result<Flight<'_>, watch::Receiver<()>> {
        match self.under_way.lock().entry(key) {
            Entry::Occupied(other) => Err(other.get().subscribe()),
            Entry::Vacant(free) => {
                free.insert(watch::Sender::new(()));
                Ok(Flight { flights: self, key })
            }
        }
    }

    /// Waits for who is asking for a file, and begins nothing. Whether somebody was.
    pub(super) async fn wait(&self, key: Key) -> bool {
        let other = self.under_way.lock().get(&key).map(watch::Sender::subscribe);
        let Some(other) = other else { return false };
        wait_for(other).await;
        true
    }
}

impl Drop for Flight<'_> {
    fn drop(&mut self) {
        self.flights.under_way.lock().remove(&self.key);
    }
}

async fn wait_for(mut other: watch::Receiver<()>) {
    let _ = tokio::time::timeout(LONGEST, other.changed()).await; // either way it is time to look
}

#[cfg(test)]
mod tests {
    use mfs::types::{InodeNo, NodeId};
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_second_waits_for_the_first_but_not_for_ever() {
        let (flights, node) = (Flights::default(), NodeId::from_digest([1; 32]));
        let (file, began) = ((node, InodeNo::FIRST), Instant::now());
        let first = flights.begin(file).await.expect("nobody else asks");
        assert!(flights.begin((node, InodeNo::FIRST.next())).await.is_some());
        assert!(flights.begin(file).await.is_none());
        assert_eq!(began.elapsed(), LONGEST);
        let answered = async {
            sleep(LONGEST / 10).await;
            drop(first);
        };
        let (second, ()) = tokio::join!(flights.begin(file), answered);
        assert!(second.is_none());
        assert_eq!(began.elapsed(), LONGEST + LONGEST / 10);
        assert!(flights.begin(file).await.is_some());
    }
}
