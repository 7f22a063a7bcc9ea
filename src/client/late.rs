//! `Late`: the answer to a request whose caller has given up, since he was killed or his time is over.
//!
//! Until that comes the server may yet do what he has asked for. So nothing that it touches can be remembered, and what is done
//! with the same file meanwhile may be done before it.

use tokio::sync::watch;

/// Who wants to know when it has come.
#[derive(Debug, Clone)]
pub struct Late(watch::Receiver<bool>);

/// Who tells that; dropped, none will come.
#[derive(Debug)]
pub(super) struct LateTeller(watch::Sender<bool>);

// === impl Late ===

impl Late {
    pub(super) fn new() -> (LateTeller, Self) {
        let (teller, told) = watch::channel(false);
        (LateTeller(teller), Self(told))
    }

    /// Waits until the request is over. Whether the server is known to be done with it: not if its connection was cut.
    pub async fn is_answered(mut self) -> bool {
        self.0.wait_for(|is_answered| *is_answered).await.is_ok()
    }
}

impl PartialEq for Late {
    fn eq(&self, other: &Self) -> bool {
        self.0.same_channel(&other.0)
    }
}

impl Eq for Late {}

// === impl LateTeller ===

impl LateTeller {
    /// The server is done with the request, or has never heard of it.
    pub(super) fn tell(self) {
        self.0.send_replace(true);
    }
}
