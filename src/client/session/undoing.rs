//! Locks that are granted to a caller who has given up: he was told of an error, so he holds what he held before.
//!
//! The server executes requests side by side. So nothing else is asked about these bytes of his until that is so again, or the
//! undoing might take away what he was granted since.

use std::sync::Arc;
use std::time::Instant;

use super::nature::Class;
use super::requests::{Item, Role};
use super::{Ask, Session};
use crate::net::Deadline;
use crate::types::op::{Flush, LockFamily, LockRange, Operation, Release, SetLock};
use crate::types::{Caller, RequestId};

// === impl Session ===

impl Session {
    /// Has the bytes of `lock` set back. To what is decided when it is sent.
    pub(super) fn undo_lock(&mut self, caller: Arc<Caller>, lock: SetLock) {
        let ask = Ask::Operation(SetLock { wait: false, ..lock }.into());
        let id = self.ids.draw();
        self.requests.queue(id, Item::new(ask, caller, Class::Control, Role::Undo));
        self.requests.doubt(id);
    }

    /// Whether a request that queues may be sent, as far as that is concerned. An undoing is made ready for it.
    pub(super) fn takes_its_turn(&mut self, now: Instant, id: RequestId) -> bool {
        if self.requests.doubted().next().is_none() {
            return true;
        }
        let Some(item) = self.requests.get(id) else { return true };
        let Ask::Operation(operation) = &item.ask else { return true };
        let meets = |other| self.lock_of(other).is_some_and(|lock| self.meets(operation, lock));
        if item.role == Role::Undo {
            let is_free = !self.requests.flying_on(Class::Control.lane()).into_iter().any(meets);
            if is_free {
                self.undo_first_piece(id);
            }
            return is_free;
        }
        if !self.requests.doubted().any(meets) {
            return true;
        }
        // A lock that is waited for has no deadline before it is sent.
        if let (Role::Call { patience: Some(patience) }, None) = (item.role, item.deadline().at()) {
            self.requests.set_deadline(id, Deadline::after(now, super::LOCK_WAIT + patience));
        }
        false
    }

    /// Makes of an undoing the request for its first bytes that are held alike, and queues another for the rest.
    fn undo_first_piece(&mut self, id: RequestId) {
        let Some(lock) = self.lock_of(id).cloned() else { return };
        let piece = self.opens.as_held(&lock);
        let is_all = lock.family == LockFamily::Flock || piece.range.end >= lock.range.end;
        let rest = LockRange { start: piece.range.end.saturating_add(1), ..lock.range };
        let Some(item) = self.requests.get_mut(id) else { return };
        item.ask = Ask::Operation(piece.into());
        if !is_all {
            let caller = Arc::clone(&item.caller);
            self.undo_lock(caller, SetLock { range: rest, ..lock });
        }
    }

    fn lock_of(&self, id: RequestId) -> Option<&SetLock> {
        match &self.requests.get(id)?.ask {
            Ask::Operation(Operation::SetLock(lock)) => Some(lock),
            _ => None,
        }
    }

    /// Whether it matters if an operation is executed before a lock or after it.
    fn meets(&self, operation: &Operation, lock: &SetLock) -> bool {
        let is_of = |open, owner| {
            lock.family == LockFamily::Range
                && owner == lock.owner
                && self.opens.is_same_file(open, lock.open)
        };
        match operation {
            Operation::SetLock(other) if other.family == LockFamily::Flock => {
                lock.family == LockFamily::Flock && other.open == lock.open
            }
            Operation::SetLock(SetLock { open, owner, range, .. }) => {
                is_of(*open, *owner)
                    && range.start <= lock.range.end
                    && lock.range.start <= range.end
            }
            Operation::Flush(Flush { open, owner: Some(owner) }) => is_of(*open, *owner),
            // Nothing could be set back or released through it afterwards.
            Operation::Release(Release { open }) => *open == lock.open,
            _ => false,
        }
    }
}
