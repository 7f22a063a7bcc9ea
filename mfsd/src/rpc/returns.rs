//! Leases that a client gives back with a request that they would be in the way of: to ask for them takes a round trip more.

use mfs::types::op::{Operation, Unlink, Write};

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

    /// A client may say with a removal that it does not open the file by itself any more: that need not be asked for then. Only
    /// of a request that is about to be executed: one that comes twice would take what was granted after it.
    pub(super) fn take_back_handles(&self, session: &Session<T>, operation: &Operation) {
        if let Operation::Unlink(Unlink { known, returns: true, .. }) = operation {
            let files = known.iter().filter_map(|file| self.tree.number_of(file));
            files.for_each(|ino| self.coherence.has_returned_handle(session.id, ino));
        }
    }
}
