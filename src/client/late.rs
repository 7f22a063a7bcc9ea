//! `Late`: the answer to a request whose caller has given up, since he was killed or his time is over.
//!
//! Until that comes the server may yet do what he has asked for. So nothing that it touches can be remembered, and what is done
//! with the same file meanwhile may be done before it.

use tokio::sync::watch;

use crate::types::RequestId;

/// Most requests that are cut off. Of further ones nobody learns the end.
const MOST_CUT_OFF: usize = 1_024;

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
pub struct Late(Vec<watch::Receiver<Stage>>);

/// Who tells that; dropped, none will come.
#[derive(Debug)]
pub(super) struct LateTeller(watch::Sender<Stage>);

/// The requests that were given up and then cut with their connections: only `Drain` tells that they are over.
#[derive(Debug, Default)]
pub(super) struct CutOff {
    /// The oldest first.
    tellers: Vec<LateTeller>,
    /// The `Drain` that was sent last, and how many were cut off before it.
    drain: Option<(RequestId, usize)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    InFlight,
    Cut,
    Done,
}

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
        let (teller, told) = watch::channel(Stage::InFlight);
        (LateTeller(teller), Self(vec![told]))
    }

    /// Waits until the request is over. Whether the server is known to be done with it: not if its connection was cut.
    pub async fn is_answered(&self) -> bool {
        self.is_done_at(Stage::Cut).await
    }

    /// The same, but waits beyond a cut, for as long as the server may yet say so.
    pub async fn is_done(&self) -> bool {
        self.is_done_at(Stage::Done).await
    }

    async fn is_done_at(&self, awaited: Stage) -> bool {
        let mut all = true;
        for mut told in self.0.clone() {
            let stage = told.wait_for(|stage| *stage >= awaited).await;
            all &= stage.is_ok_and(|stage| *stage == Stage::Done);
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
        self.0.send_replace(Stage::Done);
    }

    fn is_heard(&self) -> bool {
        !self.0.is_closed()
    }
}

// === impl CutOff ===

impl CutOff {
    pub(super) fn add(&mut self, teller: LateTeller) {
        teller.0.send_replace(Stage::Cut);
        // A `Drain` that is awaited has counted them.
        if self.drain.is_none() {
            self.tellers.retain(LateTeller::is_heard);
        }
        if self.tellers.len() < MOST_CUT_OFF {
            self.tellers.push(teller);
        }
    }

    /// The number of the `Drain` to be sent over a new control connection, if anybody wants to know.
    pub(super) fn begin_drain(&mut self, draw: impl FnOnce() -> RequestId) -> Option<RequestId> {
        self.tellers.retain(LateTeller::is_heard);
        self.drain = (!self.tellers.is_empty()).then(|| (draw(), self.tellers.len()));
        self.drain.map(|(id, _)| id)
    }

    /// Whether anybody wants to know of one that no `Drain` has counted.
    pub(super) fn needs_drain(&self) -> bool {
        let counted = self.drain.map_or(0, |(_, before)| before);
        self.tellers.iter().skip(counted).any(LateTeller::is_heard)
    }

    pub(super) fn awaits(&self, reply: RequestId) -> bool {
        self.drain.is_some_and(|(id, _)| id == reply)
    }

    /// That `Drain` is answered.
    pub(super) fn drained(&mut self) {
        let before = self.drain.take().map_or(0, |(_, before)| before);
        self.tellers.drain(..before).for_each(LateTeller::tell);
    }

    /// Their session is over.
    pub(super) fn tell_all(&mut self) {
        std::mem::take(self).tellers.into_iter().for_each(LateTeller::tell);
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn is_answered(finality: &Finality) -> Poll<bool> {
        let Finality::Late(late) = finality else { panic!("{finality:?} is not late") };
        poll(late.is_answered())
    }

    fn poll(future: impl Future<Output = bool>) -> Poll<bool> {
        std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop()))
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

    #[test]
    fn a_drain_says_nothing_of_what_was_cut_off_after_it() {
        let ((first, one), (second, other)) = (Late::new(), Late::new());
        let mut cut_off = CutOff::default();
        cut_off.add(first);
        assert_eq!(poll(one.is_answered()), Poll::Ready(false));
        assert!(cut_off.begin_drain(|| RequestId::FIRST).is_some());
        cut_off.add(second);
        assert_eq!(poll(one.is_done()), Poll::Pending);
        cut_off.drained();
        assert_eq!(poll(one.is_done()), Poll::Ready(true));
        assert_eq!(poll(other.is_done()), Poll::Pending);
        drop(other);
        assert_eq!(cut_off.begin_drain(|| RequestId::FIRST), None, "nobody wants to know");
    }
}
