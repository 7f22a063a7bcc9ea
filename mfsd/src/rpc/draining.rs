//! Draining: a stream is drained when nothing more is read from it and all that was read is done.
//!
//! A client whose connection was cut cannot know whether what it gave up is still to be executed, and remembers nothing
//! that this touches. `Drain` ends the doubt.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::watch;

/// The streams of a session that are not drained, numbered in the order of their coming.
#[derive(Debug, Clone, Default)]
pub(super) struct Undrained(watch::Sender<BTreeSet<u64>>);

/// One of them, as long as anybody holds this: who reads the stream does, and its requests.
#[derive(Debug)]
pub(super) struct StreamHold {
    all: Undrained,
    number: u64,
}

// === impl Undrained ===

impl Undrained {
    /// Adds a stream; before it is welcomed, so that it is earlier than any that its client begins in its place.
    pub(super) fn add(&self) -> Arc<StreamHold> {
        let mut number = 0;
        self.0.send_modify(|streams| {
            number = streams.last().map_or(0, |last| last + 1);
            streams.insert(number);
        });
        Arc::new(StreamHold { all: self.clone(), number })
    }
}

// === impl StreamHold ===

impl StreamHold {
    /// Waits until the streams that were added before this one are drained.
    pub(super) async fn earlier_drained(&self) {
        let mut streams = self.all.0.subscribe();
        // It cannot fail, since this holds a sender.
        drop(streams.wait_for(|streams| streams.first() == Some(&self.number)).await);
    }
}

impl Drop for StreamHold {
    fn drop(&mut self) {
        self.all.0.send_if_modified(|streams| streams.remove(&self.number));
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    fn waits(stream: &StreamHold) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        std::pin::pin!(stream.earlier_drained()).poll(&mut context).is_pending()
    }

    #[test]
    fn a_stream_waits_for_the_requests_of_all_earlier_ones_and_for_no_later_one() {
        let streams = Undrained::default();
        let [first, second, third, _later] = std::array::from_fn(|_| streams.add());
        let request = Arc::clone(&first);
        drop((first, second));
        assert!(waits(&third));
        drop(request);
        assert!(!waits(&third));
    }
}
