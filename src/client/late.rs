//! `Late`: the answer to a request whose caller has given up, since he was killed or his time is over.
//!
//! Until that comes the server may yet do what he has asked for. So nothing that it touches can be remembered, and what is done
//! with the same file meanwhile may be done before it.

use tokio::sync::watch;

/// Whether the server is done with a request when its caller goes on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finality {
    /// It is: nothing will be done after the answer.
    Final,
    /// Not yet, but it will say so.
    Late(Late),
    /// It may be executed until the session is over.
    Unknown,
}

/// Who wants to know when it has come; for a change of several requests, when all have.
#[derive(Debug, Clone)]
pub struct Late(Vec<watch::Receiver<bool>>);

/// Who tells that; dropped, none will come.
#[derive(Debug)]
pub(super) struct LateTeller(watch::Sender<bool>);

// === impl Finality ===

impl Finality {
    /// That of a change which consists of two requests.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Final, either) | (either, Self::Final) => either,
            (Self::Late(one), Self::Late(other)) => Self::Late(Late([one.0, other.0].concat())),
            (Self::Unknown, _) | (_, Self::Unknown) => Self::Unknown,
        }
    }
}

// === impl Late ===

impl Late {
    pub(super) fn new() -> (LateTeller, Self) {
        let (teller, told) = watch::channel(false);
        (LateTeller(teller), Self(vec![told]))
    }

    /// Waits until the request is over. Whether the server is known to be done with it: not if its connection was cut.
    pub async fn is_answered(self) -> bool {
        let mut all = true;
        for mut told in self.0 {
            all &= told.wait_for(|is_answered| *is_answered).await.is_ok();
        }
        all
    }
}

impl PartialEq for Late {
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len()
            && self.0.iter().zip(&other.0).all(|(one, other)| one.same_channel(other))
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

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn is_answered(finality: &Finality) -> Poll<bool> {
        let Finality::Late(late) = finality.clone() else { panic!("{finality:?} is not late") };
        std::pin::pin!(late.is_answered()).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn two_requests_are_over_with_the_last_and_answered_if_both_are() {
        for (end, both) in [(LateTeller::tell as fn(_), true), (drop, false)] {
            let ((first, one), (second, other)) = (Late::new(), Late::new());
            let finality = Finality::Late(one).and(Finality::Final).and(Finality::Late(other));
            end(first);
            assert_eq!(is_answered(&finality), Poll::Pending);
            second.tell();
            assert_eq!(is_answered(&finality), Poll::Ready(both));
            assert_eq!(finality.and(Finality::Unknown), Finality::Unknown);
        }
    }
}
