//! Leases that turn out to be in the way of a request only when it is about to be executed, or by its answer.

use std::sync::Arc;

use mfs::lease::Touch;
use mfs::types::Leases;

use super::Job;
use crate::rpc::coherence::ChangeHold;
use crate::rpc::tree::Tree;

// === impl Job ===

impl<T: Tree> Job<T> {
    /// Announces the files that it changes by their names. `None` if they have to be waited for: it then
    /// comes again.
    pub(super) fn extend(mut self) -> Option<Self> {
        let Some(id) = self.change.as_ref().map(ChangeHold::id) else { return Some(self) };
        if std::mem::replace(&mut self.extended, true) {
            return Some(self);
        }
        self.dispatch.take_back_handles(&self.session, &self.operation, self.hints);
        let effects = self.effects();
        let mut victims = self.dispatch.victims(&effects);
        let unnamed = victims.iter().filter(|(_, leases)| leases.contains(Leases::HANDLE));
        unnamed
            .for_each(|(ino, _)| self.dispatch.coherence.ask_other_readers(self.session.id, *ino));
        victims.extend(self.dispatch.opened_unasked(&effects));
        let alone = self.dispatch.opened_alone(&effects);
        let alone = alone.filter(|(ino, _)| self.dispatch.coherence.is_guarded_alone(*ino));
        drop(effects);
        victims.extend(alone);
        self.is_recalled = alone.is_some();
        let intent = self.intent.as_ref();
        victims.extend(intent.and_then(|intent| intent.kept(&self.dispatch.coherence)));
        if victims.is_empty() {
            return Some(self);
        }
        let coherence = Arc::clone(&self.dispatch.coherence);
        coherence.extend(id, victims, self, Self::resume)
    }

    /// Looks again when these have been returned.
    pub(super) fn look_again(mut self, kept_back: Vec<Touch>) {
        let (coherence, session) = (Arc::clone(&self.dispatch.coherence), self.session.id);
        let is_new = self.change.is_none();
        let change = self.change.take().unwrap_or_else(|| coherence.change());
        let id = change.id();
        (self.change, self.extended) = (Some(change), true);
        let announced = match is_new {
            true => coherence.announce(id, session, Vec::new(), self, Self::submit),
            false => Some(self),
        };
        let job = announced.and_then(|job| coherence.extend(id, kept_back, job, Self::submit));
        if let Some(job) = job {
            job.submit();
        }
    }
}
