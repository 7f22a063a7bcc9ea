//! `Released`: opens that are closed here and open at the server, which is told of them with the next request.
//!
//! A file that has just been closed is mostly followed by another request to the same node; told with that, its closing
//! costs no message of its own. If none follows it is told of by itself after a moment. An open is told of at once if
//! somebody may wait for it: for a lock of it, or to execute what was written.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Ask, Lane, Session, State};
use crate::client::Answered;
use crate::types::op::{Operation, Outcome, Release};
use crate::types::{Caller, OpenId, RequestId};
use crate::wire::{MAX_RELEASED, features};

/// How long the server is not told of a closed open at most.
pub(super) const LINGER: Duration = Duration::from_millis(5);

/// The opens.
#[derive(Debug, Default)]
pub(super) struct Released {
    opens: Vec<OpenId>,
    /// By when a request of its own tells of them, and for whom; `None` if one that queues will.
    due: Option<(Instant, Arc<Caller>)>,
}

// === impl Released ===

impl Released {
    /// Those that go with a request.
    pub(super) fn take(&mut self) -> Vec<OpenId> {
        let rest = self.opens.split_off(self.opens.len().min(MAX_RELEASED));
        if rest.is_empty() {
            self.due = None;
        }
        std::mem::replace(&mut self.opens, rest)
    }

    /// When they are to be told of, with or without another request.
    pub(super) fn due(&self) -> Option<Instant> {
        self.due.as_ref().map(|(at, _)| *at)
    }

    /// The session is over, and they with it.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

// === impl Session ===

impl Session {
    /// An open is closed that nobody waits for: the server is told later. `None`: it is told by this request.
    pub(super) fn release_later(
        &mut self,
        now: Instant,
        ask: &Ask,
        caller: &Arc<Caller>,
    ) -> Option<Answered<Outcome>> {
        let Ask::Operation(operation @ Operation::Release(Release { open })) = ask else {
            return None;
        };
        let State::Ready(welcome) = &self.state else { return None };
        let may_wait = welcome.features & features::RELEASES != 0
            && self.is_up(Lane::Control)
            && self.opens.may_linger(*open)
            // A lock that was given up may be had by now.
            && !self.requests.concern(*open);
        if !may_wait {
            return None;
        }
        self.opens.note_request(operation);
        self.released.opens.push(*open);
        self.released.due.get_or_insert_with(|| (now + LINGER, Arc::clone(caller)));
        Some(Answered::without(Ok(Outcome::Done(()))))
    }

    /// Tells of what was closed, if no other request did in time: by as few requests as can take the others along.
    pub(super) fn release_overdue(&mut self, now: Instant) {
        let Some((_, caller)) = self.released.due.take_if(|(at, _)| *at <= now) else { return };
        let count = self.released.opens.len();
        for open in self.released.opens.split_off(count - count.div_ceil(1 + MAX_RELEASED)) {
            self.clean_up(Arc::clone(&caller), Release { open }.into());
        }
    }

    /// It is not known whether the server has heard what this request was to tell of: others tell of it.
    pub(super) fn release_again(&mut self, id: RequestId) {
        let Some(item) = self.requests.get_mut(id) else { return };
        let (caller, untold) = (Arc::clone(&item.caller), std::mem::take(&mut item.released));
        for open in untold {
            self.clean_up(Arc::clone(&caller), Release { open }.into());
        }
    }
}
