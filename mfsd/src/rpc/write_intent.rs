//! `WriteIntent`: an open for writing from its request to its answer, during which its file is not guarded for readers.

use std::sync::Arc;

use mfs::lease::Touch;
use mfs::types::op::Operation;
use mfs::types::{InodeNo, Leases};

use super::coherence::Coherence;
use super::dispatch::Dispatch;
use super::session::Session;
use super::tree::Tree;

/// An open for writing that is under way; dropped, it is over.
pub(super) struct WriteIntent<T: Tree> {
    coherence: Arc<Coherence>,
    session: Arc<Session<T>>,
    ino: InodeNo,
}

// === impl Dispatch ===

impl<T: Tree> Dispatch<T> {
    /// Begins an open for writing: from now on its session keeps no data for reading alone, and nobody opens it unasked.
    pub(super) fn intend(
        &self,
        session: &Arc<Session<T>>,
        operation: &Operation,
    ) -> Option<WriteIntent<T>> {
        let Operation::Open(open) = operation else { return None };
        if !open.access.writes() {
            return None;
        }
        let ino = self.tree.number_of(&open.file)?;
        self.coherence.intend(ino);
        session.opens.lock().intend(ino);
        let coherence = Arc::clone(&self.coherence);
        Some(WriteIntent { coherence, session: Arc::clone(session), ino })
    }
}

// === impl WriteIntent ===

impl<T: Tree> WriteIntent<T> {
    /// What nobody may keep of the file then, if anybody keeps it: its session no pages for reading alone, and
    /// nobody an open.
    pub(super) fn kept(&self, coherence: &Coherence) -> Option<Touch> {
        let filled = coherence.is_data_leased(self.ino).then_some(Leases::DATA_READ);
        let held = coherence.guarded_for(self.ino).map(|(_, held)| held);
        let kept = filled.into_iter().chain(held).collect::<Leases>();
        (!kept.is_empty()).then_some((self.ino, kept))
    }
}

impl<T: Tree> Drop for WriteIntent<T> {
    fn drop(&mut self) {
        self.session.opens.lock().forgo(self.ino);
        self.coherence.forgo(self.ino);
    }
}
