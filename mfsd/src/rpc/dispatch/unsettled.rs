//! Which requests wait after a restart, until the mounts of before have brought what they had kept.
//!
//! Not here: who those are (`settling`).

use std::sync::Arc;

use mfs::types::op::{GetAttr, Operation, Read};
use mfs::types::{Leases, OpenFlags};

use super::super::effects::{Keeping, Subject, Told};
use super::super::ledger;
use super::super::session::Owner;
use super::super::tree::Tree;
use super::{Job, locking};

// === impl Job ===

impl<T: Tree> Job<T> {
    /// Begins it, as soon as no other session remembers what it changes, and what it reads is known. Whether that is
    /// at once.
    pub(super) fn announce(self) -> bool {
        if self.dispatch.settling.is_over() {
            return self.announce_settled();
        }
        if !begins_to_write_or_run(&self.operation) {
            return self.announce_after_writer();
        }
        let later = |job: Self| {
            let _ = job.announce_after_writer(); // it was not begun at once
        };
        let dispatch = Arc::clone(&self.dispatch);
        dispatch.settling.after_opens(self, later).is_some_and(Self::announce_after_writer)
    }

    fn announce_after_writer(self) -> bool {
        let Some(writer) = self.last_writer() else { return self.announce_unsettled() };
        let (dispatch, client) = (Arc::clone(&self.dispatch), ledger::name_of(&self.session.owner));
        let later = |job: Self| {
            let _ = job.announce_unsettled(); // it was not begun at once
        };
        // While others are unanswered a kernel may have pages locked, or write none back.
        let holds_up = !matches!(
            self.operation,
            Operation::Write(_) | Operation::Sync(_) | Operation::Read(Read { pages: false, .. })
        );
        let job = dispatch.settling.follow(client, ledger::name_of(&writer), holds_up, self, later);
        job.is_some_and(Self::announce_unsettled)
    }

    /// Lets it wait for the last writer of a file that it removes, or finds in place of making it; on a thread that may block.
    /// `None` if it comes again.
    pub(super) fn follow_victim(mut self) -> Option<Self> {
        if self.has_followed || self.dispatch.settling.is_over() {
            return Some(self);
        }
        let (dispatch, client) = (Arc::clone(&self.dispatch), ledger::name_of(&self.session.owner));
        let victims = dispatch.victims(&self.effects()).into_iter();
        // What is only moved keeps the right to be open.
        let writer = victims
            .filter(|(_, leases)| leases.contains(Leases::HANDLE))
            .filter_map(|(ino, _)| Some(ledger::name_of(&dispatch.coherence.writers.last(ino)?)))
            .find(|writer| *writer != client);
        let Some(writer) = writer else { return Some(self) };
        // The writer may need the directory before it has settled.
        drop((self.change.take(), self.intent.take()));
        (self.has_followed, self.extended) = (true, false);
        let again = |job: Self| {
            let _ = job.announce_settled(); // it was not begun at once
        };
        again(dispatch.settling.follow(client, writer, true, self, again)?);
        None
    }

    /// Who may have stored into the file whose data it changes or reads.
    fn last_writer(&self) -> Option<Owner> {
        // By these its own client settles.
        match &self.operation {
            Operation::Write(write) if write.pages || write.known.is_some() => return None,
            Operation::Open(open) if open.proof.is_some() => return None,
            _ => {}
        }
        let effects = self.effects();
        let changed =
            effects.changes.iter().find(|(_, leases)| leases.contains(Leases::DATA_WRITE));
        let read = effects.looks.map(|(open, _)| Subject::Open(open));
        let file = changed.map(|(file, _)| *file).or(read).or(effects.follows)?;
        self.dispatch.coherence.writers.last(self.dispatch.number(&self.session, file)?)
    }

    fn announce_unsettled(self) -> bool {
        let (dispatch, effects) = (&self.dispatch, self.effects());
        let is_look = matches!(
            self.operation,
            Operation::Lookup(_) | Operation::GetAttr(_) | Operation::ReadDir(_)
        );
        let is_of_open =
            matches!(self.operation, Operation::GetAttr(GetAttr { open: Some(_), .. }));
        let fills = match effects.looks {
            Some((_, keeping)) => keeping == Keeping::Pages,
            // The mounts of before have locks to take again.
            None if locking::comes_after_reclaims(&self.operation) => false,
            // What programs were answered by the mounts of before may not be done yet; none needs to look for that. But
            // the attributes of an open file are part of a fill, which its mount waits for before it has settled.
            None if is_look && dispatch.tree.may_be_told_later() => is_of_open,
            // What was kept back changes sizes and times, too.
            None if effects.attributes.is_some() && !dispatch.coherence.writers.is_empty() => true,
            None => {
                drop(effects);
                return self.announce_settled();
            }
        };
        let subject = match (effects.looks, effects.attributes) {
            (Some((open, _)), _) => Some(Subject::Open(open)),
            (None, Some(Told::Of(subject))) => Some(subject),
            (None, _) => None,
        };
        let ino = subject.and_then(|subject| dispatch.number(&self.session, subject));
        let file = ino.map(|ino| (self.session.id, ino));
        drop(effects);
        let (dispatch, client) = (Arc::clone(&self.dispatch), ledger::name_of(&self.session.owner));
        let later = |job: Self| {
            let _ = job.announce_settled(); // it was not begun at once
        };
        let job = dispatch.settling.delay(client, (fills, file), self, later);
        job.is_some_and(Self::announce_settled)
    }
}

/// Whether an open that a mount of before has yet to bring may make it fail (ETXTBSY). What comes with a proof is such an open.
fn begins_to_write_or_run(operation: &Operation) -> bool {
    let uses = OpenFlags::TRUNCATE | OpenFlags::EXECUTE;
    match operation {
        Operation::Open(open) => {
            open.proof.is_none() && (open.access.writes() || open.flags.intersects(uses))
        }
        Operation::Create(create) => {
            !create.flags.contains(OpenFlags::EXCLUSIVE)
                && (create.access.writes() || create.flags.intersects(uses))
        }
        Operation::SetAttributes(set) => set.set.size.is_some() && set.open.is_none(),
        _ => false,
    }
}
