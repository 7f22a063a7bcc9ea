//! Leases that a client gives back with a request that they would be in the way of: to ask for them takes a round trip more.

use mfs::types::OpenFlags;
use mfs::types::op::{Open, Operation, Rename, Unlink, Write};

use super::dispatch::Dispatch;
use super::effects::Subject;
use super::session::Session;
use super::tree::Tree;

// === impl Dispatch ===

impl<T: Tree> Dispatch<T> {
    /// A client may say with a write that nothing is kept back from now on. To be called before it is answered.
    pub(super) fn end_keeping_back(&self, session: &Session<T>, operation: &Operation) {
        if let Operation::Write(Write { open, returns: true, .. }) = operation
            && let Some(ino) = self.number(session, Subject::Open(*open))
        {
            self.coherence.closed(session.id, ino, || false);
        }
    }

    /// A client may say that it does not open a file by itself any more which it removes, replaces or opens for writing. Only of
    /// a request that is about to be executed: one that comes twice would take what was granted after it.
    pub(super) fn take_back_handles(
        &self,
        session: &Session<T>,
        operation: &Operation,
        hints: OpenFlags,
    ) {
        let files = match operation {
            Operation::Unlink(Unlink { known, returns: true, .. }) => known,
            Operation::Rename(Rename { known, returns: true, .. }) => {
                &known[known.len().saturating_sub(1)..]
            }
            Operation::Open(open) if hints.contains(OpenFlags::RETURNS) => {
                std::slice::from_ref(&open.file)
            }
            _ => return,
        };
        let files = files.iter().filter_map(|file| self.tree.number_of(file));
        files.for_each(|ino| self.coherence.has_returned_handle(session.id, ino));
    }
}

// === impl Session ===

impl<T: Tree> Session<T> {
    /// Takes the hints out of a request to open. That may be repeated freely, so it returns nothing unless it is sure to be new.
    pub(super) fn take_hints(&self, open: &mut Open) -> OpenFlags {
        let hints = open.flags & OpenFlags::HINTS;
        open.flags -= hints;
        let returns = hints.contains(OpenFlags::RETURNS) && self.opens.lock().advance(open.open);
        if returns { hints } else { hints - OpenFlags::RETURNS }
    }
}
