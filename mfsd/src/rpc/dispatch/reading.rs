//! Small readings of what is in memory, answered by the thread that has taken the request: to wake another one for them
//! takes longer than they do.
//!
//! Not those that fill pages, or that somebody must be asked about: leases take locks and system calls that may wait.

use mfs::eager;
use mfs::telemetry::metrics::SERVER_READS_IN_PLACE;
use mfs::types::op::{Operation, Outcome, Read, ReadData};

use super::Job;
use crate::rpc::sink::Executed;
use crate::rpc::tree::Tree;

/// Most bytes: what cat(1) asks for. More is copied and encrypted by a thread of the pool, beside the next request.
const MOST: u32 = 128 << 10;

// === impl Job ===

impl<T: Tree> Job<T> {
    /// Answers it if it is such a reading; else gives it back. To be called without locks.
    pub(super) fn unless_read_in_place(self) -> Option<Self> {
        let Some(read) = self.read_in_place() else { return Some(self) };
        SERVER_READS_IN_PLACE.add_one();
        eager::at_once(|| self.finish(Ok(Outcome::Data(read)), Executed::Yes));
        None
    }

    fn read_in_place(&self) -> Option<ReadData> {
        let Operation::Read(Read { open, offset, size: size @ ..=MOST, pages: false }) =
            self.operation
        else {
            return None;
        };
        let (dispatch, session) = (&self.dispatch, &self.session);
        // Nobody has written what its client may read unasked.
        let is_guarded = |(ino, _)| dispatch.coherence.holds_handle(session.id, ino);
        let is_known = dispatch.looked_at(session, &self.effects()).is_none_or(is_guarded);
        if !is_known || !dispatch.settling.is_over() {
            return None;
        }
        // Held, so that the file is not closed by this thread: that may take minutes.
        let opens = session.opens.lock();
        let file = opens.find(open)?;
        T::read_at_once(&file, offset, size)
    }
}
