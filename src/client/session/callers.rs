//! Callers come, and give up; the node goes away.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::nature::{self, Class};
use super::opens::OpenState;
use super::requests::{Item, Role};
use super::{Action, Ask, Lane, Session, State, Submission};
use crate::client::Answered;
use crate::net::Deadline;
use crate::types::op::{Flush, Operation, Outcome};
use crate::types::{Caller, Errno, RequestId};

/// Requests that are made within this time may be answered in any order; and one that is answered in it has kept nobody waiting.
const TOGETHER: Duration = Duration::from_secs(1);

// === impl Session ===

impl Session {
    pub(super) fn submit(&mut self, now: Instant, submission: Submission, out: &mut Vec<Action>) {
        let Submission { id, caller, ask, patience, may_insist } = submission;
        let known = self.close_unasked(&ask);
        if let Some(answer) = known.or_else(|| self.release_later(now, &ask, &caller)) {
            out.push(Action::Answer(id, answer));
            return;
        }
        let class = match &ask {
            Ask::Operation(operation) => {
                self.opens.note_request(operation);
                Class::of(operation)
            }
            Ask::Root => Class::Control,
        };
        let mut item = Item::new(ask, caller, class, Role::Call { patience });
        (item.may_insist, item.asked) = (may_insist, self.boot);
        self.requests.queue(id, item);
        // A lock may be waited for as long as its caller likes: its time runs from the sending on.
        if let (Some(patience), false) = (patience, class == Class::LockWait) {
            self.requests.set_deadline(id, Deadline::after(now, patience));
        }
        if let (Some(errno), Some(_)) = (self.away, patience) {
            self.give_up(id, out);
            out.push(Action::Answer(id, Answered::without(Err(errno))));
        }
    }

    /// A descriptor without locks was closed: all that close(2) says beyond what was answered to each write is
    /// whether a reboot of the server has lost any, and while its connection lasts that is known here.
    fn close_unasked(&mut self, ask: &Ask) -> Option<Answered<Outcome>> {
        let Ask::Operation(operation @ Operation::Flush(Flush { open, owner: None })) = ask else {
            return None;
        };
        let is_ready = matches!(self.state, State::Ready(_)) && self.is_up(Lane::Control);
        if !is_ready || self.opens.state(*open) != Some(OpenState::Live) {
            return None;
        }
        let is_lost = self.must_report_loss(operation);
        Some(Answered::without(if is_lost { Err(Errno::Io) } else { Ok(Outcome::Done(())) }))
    }

    /// Whoever waits for this request has said whether that is for ever.
    pub(super) fn decide(&mut self, id: RequestId, insists: bool, out: &mut Vec<Action>) {
        let Some(item) = self.requests.get_mut(id) else { return };
        item.may_insist = false;
        if insists && let Role::Call { patience } = &mut item.role {
            *patience = None;
            self.requests.set_deadline(id, Deadline::NEVER);
        }
        self.tell_if_away(id, out);
    }

    /// Nobody waits for this request any more.
    pub(super) fn give_up(&mut self, id: RequestId, out: &mut Vec<Action>) {
        self.requests.set_deadline(id, Deadline::NEVER);
        let Some(item) = self.requests.get_mut(id) else { return };
        if !matches!(item.role, Role::Call { .. }) {
            return;
        }
        let Ask::Operation(operation) = &item.ask else {
            self.requests.remove(id);
            return;
        };
        let lane = item.class.lane();
        if nature::must_happen(operation) {
            item.role = Role::Cleanup;
        } else if item.sent.is_none() {
            self.requests.remove(id);
        } else {
            item.role = Role::GivenUp;
            if matches!(operation, Operation::SetLock(_)) {
                self.requests.doubt(id);
            }
            if self.is_up(lane) {
                self.cancel_wait(id, out);
            } else {
                self.settle_given_up(id);
            }
        }
    }

    /// A request has succeeded. If it carried data, the time of those behind it begins anew: on a slow link the mebibytes that
    /// are asked for together take longer than anybody would wait for one. What is asked later prolongs nothing.
    pub(super) fn move_up(&mut self, now: Instant, id: RequestId) {
        let is_bulk = |item: &&Item| item.class.lane() == Lane::Bulk;
        let asked = self.requests.get(id).filter(is_bulk).map(|item| item.asked);
        // Not for each answer: thousands of pages may queue.
        let is_due = |asked: &Duration| self.moved_up.max(*asked) + TOGETHER <= self.boot;
        let Some(asked) = asked.filter(is_due) else { return };
        self.moved_up = self.boot;
        for id in self.requests.ids() {
            if let Some(item) = self.requests.get(id).filter(is_bulk)
                && let Role::Call { patience: Some(patience) } = item.role
                && asked <= item.asked + TOGETHER
            {
                self.requests.set_deadline(id, Deadline::after(now, patience));
            }
        }
    }

    /// How much longer a request is waited for whose time is over. That of a sync runs from the node's last word: a disk may need
    /// minutes for what its kernel has gathered, and programs take a failed fsync(2) for lost data.
    pub(super) fn reprieve(&self, id: RequestId) -> Option<Duration> {
        let item = self.requests.get(id)?;
        let Role::Call { patience: Some(patience) } = item.role else { return None };
        let syncs = matches!(&item.ask, Ask::Operation(operation) if operation.syncs());
        let left = (self.last_heard + patience).saturating_sub(self.boot);
        (syncs && self.is_up(item.class.lane()) && !left.is_zero()).then_some(left)
    }

    /// A request was not answered in time.
    pub(super) fn time_out(&mut self, id: RequestId, out: &mut Vec<Action>) {
        match self.requests.get(id).map(|item| item.role) {
            // Its slot, if it has one, stays taken until the session ends: nobody knows what becomes of it.
            Some(Role::Reclaim(open)) => {
                let item = self.requests.remove(id);
                if let Some(Ask::Operation(operation)) = item.map(|item| item.ask) {
                    self.reclaimed(open, &operation, Err(Errno::TimedOut), out);
                }
            }
            Some(Role::Call { .. }) => {
                let answer = self.unanswered(id, Errno::TimedOut);
                self.give_up(id, out);
                out.push(Action::Answer(id, answer));
            }
            Some(Role::GivenUp | Role::Cleanup | Role::Undo) | None => {}
        }
    }

    /// Tells the server that nobody waits for this lock any more.
    pub(super) fn cancel_wait(&self, id: RequestId, out: &mut Vec<Action>) {
        let Some(item) = self.requests.get(id) else { return };
        if item.class == Class::LockWait && item.role == Role::GivenUp {
            out.push(Action::Cancel(item.class.lane(), id));
        }
    }

    /// A request that was given up was cut with its connection. One that does no harm is sent again, since
    /// only its answer tells what is to be undone. Any other is not: what its caller was told is an error,
    /// and it must not be done some time later; what it may have left is undone.
    fn settle_given_up(&mut self, id: RequestId) {
        let harmless = |ask: &Ask| match ask {
            Ask::Operation(operation) => nature::ends_harmlessly(operation),
            Ask::Root => false,
        };
        if self.requests.get(id).is_none_or(|item| harmless(&item.ask)) {
            return;
        }
        let Some(item) = self.requests.remove(id) else { return };
        self.give_back_slot(&item);
        let Ask::Operation(operation) = &item.ask else { return };
        if let Some(undo) = nature::undo_of(operation) {
            self.clean_up(item.caller, undo);
        }
    }

    /// Queues what nobody waits for.
    pub(super) fn clean_up(&mut self, caller: Arc<Caller>, operation: Operation) {
        let item = Item::new(Ask::Operation(operation), caller, Class::Control, Role::Cleanup);
        self.requests.queue(self.ids.draw(), item);
    }

    pub(super) fn give_back_slot(&mut self, item: &Item) {
        if let Some((slot, _)) = item.sent.and_then(|sent| sent.once) {
            self.slots.give_back(slot);
        }
    }

    pub(super) fn down(&mut self, lane: Lane) {
        self.set_up(lane, false);
        if lane == Lane::Control {
            self.renewals.clear();
        }
        for id in self.requests.flying_on(lane) {
            self.release_again(id);
            match self.requests.get(id).map(|item| item.role) {
                Some(Role::GivenUp) => self.settle_given_up(id),
                // The server's time to open again runs only while it could answer.
                Some(Role::Reclaim(_)) => self.requests.set_deadline(id, Deadline::NEVER),
                Some(Role::Call { .. } | Role::Cleanup | Role::Undo) | None => {}
            }
        }
    }

    pub(super) fn go_away(&mut self, errno: Errno, out: &mut Vec<Action>) {
        self.away = Some(errno);
        for id in self.requests.ids() {
            self.tell_if_away(id, out);
        }
    }

    /// Ends the wait for a node that is away, of a caller that is known not to wait for ever.
    fn tell_if_away(&mut self, id: RequestId, out: &mut Vec<Action>) {
        let role = self.requests.get(id).filter(|item| !item.may_insist).map(|item| item.role);
        if let (Some(errno), Some(Role::Call { patience: Some(_) })) = (self.away, role) {
            let answer = self.unanswered(id, errno);
            self.give_up(id, out);
            out.push(Action::Answer(id, answer));
        }
    }

    /// What the caller of a request is told that has no reply.
    fn unanswered(&self, id: RequestId, errno: Errno) -> Answered<Outcome> {
        match self.requests.get(id).and_then(|item| item.sent) {
            Some(_) => Answered::unknown(errno),
            None => Answered::without(Err(errno)),
        }
    }
}
