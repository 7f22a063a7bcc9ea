//! Replies: what they mean for the session, and what the caller is told.

use std::time::Instant;

use super::nature::{self, Class};
use super::requests::Role;
use super::{Action, Ask, Lane, Note, Session};
use crate::client::Answered;
use crate::types::op::{Operation, Outcome, Release};
use crate::types::{Errno, RequestId};
use crate::wire::{Failure, ProtocolCode, Refusal, Reply};

// === impl Session ===

impl Session {
    pub(super) fn reply(&mut self, now: Instant, reply: Reply, out: &mut Vec<Action>) {
        self.last_heard = self.boot;
        self.check_verifier(reply.verifier, out);
        // Unknown: the request was settled when its connection broke. Queued: likewise.
        let Some(sent) = self.requests.get(reply.id).and_then(|item| item.sent) else {
            if reply.result.is_ok()
                && let Some(sent) = self.renewals.remove(&reply.id)
            {
                out.push(Action::Extended(sent));
            }
            return;
        };
        // A server that refuses may not know the session any more.
        if !matches!(reply.result, Err(Failure::Protocol(_))) {
            out.push(Action::Extended(sent.at));
        }
        let Reply { id, leases, changed, result, .. } = reply;
        let result = match result {
            Ok(outcome) => Ok(outcome),
            Err(Failure::File(errno)) => Err(errno),
            Err(Failure::Protocol(refusal)) => return self.refused(id, refusal, out),
        };
        if result.is_ok() {
            self.move_up(now, id);
        }
        let answered = Answered { leases, changed, ..Answered::without(result) };
        self.settle(id, answered, out);
    }

    /// The request is over, and its slot free.
    pub(super) fn settle(
        &mut self,
        id: RequestId,
        mut answered: Answered<Outcome>,
        out: &mut Vec<Action>,
    ) {
        let Some(item) = self.requests.remove(id) else { return };
        self.give_back_slot(&item);
        let Ask::Operation(operation) = &item.ask else { return };
        if let (Operation::SetLock(lock), Err(Errno::Again | Errno::Intr)) =
            (operation, &answered.result)
        {
            self.opens.note_refusal(lock);
        }
        match item.role {
            Role::Call { .. } => {
                let sent_at = item.sent.map_or(0, |sent| sent.clock);
                if let Ok(outcome) = &answered.result {
                    self.opens.note(&item.caller, operation, outcome, sent_at);
                }
                if answered.result.is_ok() && self.must_report_loss(operation) {
                    answered.result = Err(Errno::Io);
                }
                out.push(Action::Answer(id, answered));
            }
            Role::GivenUp if answered.result.is_ok() => {
                if let Operation::SetLock(lock) = operation {
                    self.undo_lock(item.caller, lock.clone());
                } else if let Some(undo) = nature::undo_of(operation) {
                    self.clean_up(item.caller, undo);
                }
            }
            // It was made a shared one for a moment, and another has come in.
            Role::Undo if answered.result == Err(Errno::Again) => {
                nature::opens_of(operation).for_each(|open| self.lose(open, Errno::Io, out));
            }
            Role::GivenUp | Role::Cleanup | Role::Undo => {}
            // Its Release may have overtaken it.
            Role::Reclaim(open)
                if item.class == Class::LateOpen && self.opens.state(open).is_none() =>
            {
                self.clean_up(item.caller, Release { open }.into());
            }
            Role::Reclaim(open) => self.reclaimed(open, operation, answered.result.map(drop), out),
        }
    }

    /// The protocol refused a request: nothing of it was done.
    pub(super) fn refused(&mut self, id: RequestId, refusal: Refusal, out: &mut Vec<Action>) {
        let Some(item) = self.requests.get_mut(id) else { return };
        let Ask::Operation(operation) = &item.ask else { return };
        let name = operation.name();
        match refusal.code {
            ProtocolCode::UnknownOpen if nature::must_happen(operation) => {
                self.settle(id, Answered::without(Ok(Outcome::Done(()))), out);
            }
            ProtocolCode::UnknownOpen => {
                let first = !std::mem::replace(&mut item.reopened, true);
                let opens: Vec<_> = nature::opens_of(operation).collect();
                let known = opens.iter().any(|open| self.opens.state(*open).is_some());
                if first && known {
                    self.back_to_the_queue(id);
                    opens.into_iter().for_each(|open| self.reopen(open));
                } else {
                    self.settle(id, Answered::without(Err(Errno::BadF)), out);
                }
            }
            ProtocolCode::UnknownSession | ProtocolCode::StaleEpoch | ProtocolCode::Stopping => {
                self.back_to_the_queue(id);
                // The next greeting tells what session there is.
                for lane in [Lane::Bulk, Lane::Control] {
                    if self.is_up(lane) {
                        out.push(Action::Close(lane));
                        self.down(lane);
                    }
                }
            }
            ProtocolCode::OutcomeUnknown => {
                out.push(Action::Note(Note::Unknown(name)));
                self.settle(id, Answered::without(Err(Errno::Io)), out);
            }
            code => {
                out.push(Action::Note(Note::Refused(name, refusal)));
                self.settle(id, Answered::without(Err(errno_of(code))), out);
            }
        }
    }

    /// A request that was sent and not executed queues again, or ends if nobody waits for it.
    pub(super) fn back_to_the_queue(&mut self, id: RequestId) {
        self.release_again(id);
        let Some(item) = self.requests.get(id) else { return };
        if item.role == Role::GivenUp {
            if let Some(item) = self.requests.remove(id) {
                self.give_back_slot(&item);
            }
            return;
        }
        if let Some((slot, _)) = item.sent.and_then(|sent| sent.once) {
            self.slots.give_back(slot);
        }
        // What was never executed under this name has none; of an earlier one that is not known.
        let session = self.welcome().map(|welcome| welcome.session);
        if let Some(item) = self.requests.get_mut(id) {
            item.first = item.first.filter(|first| Some(first.session) != session);
        }
        self.requests.requeue(id);
    }

    /// Whether the answer to a sync or a close must say that writes were lost.
    pub(super) fn must_report_loss(&mut self, operation: &Operation) -> bool {
        match operation {
            Operation::Sync(o) => self.opens.take_writes_lost(o.open),
            Operation::Flush(o) => self.opens.take_writes_lost(o.open),
            Operation::Write(o) if o.sync.is_some() => self.opens.take_writes_lost(o.open),
            _ => false,
        }
    }
}

/// What a caller is told of a refusal that nothing can be done about.
const fn errno_of(code: ProtocolCode) -> Errno {
    match code {
        ProtocolCode::UnknownOperation => Errno::OpNotSupp,
        ProtocolCode::UnsupportedVersion => Errno::Proto,
        ProtocolCode::NotAuthorised => Errno::Perm,
        ProtocolCode::Limit => Errno::NFile,
        ProtocolCode::UnknownExport => Errno::NoDev,
        ProtocolCode::UnknownOpen => Errno::BadF,
        ProtocolCode::Malformed
        | ProtocolCode::BadSequence
        | ProtocolCode::UnknownSession
        | ProtocolCode::StaleEpoch
        | ProtocolCode::Stopping
        | ProtocolCode::OutcomeUnknown => Errno::Io,
    }
}
