//! Leases on files that lose their names. This daemon has a file open for as long as anybody may read it unasked (`guards`), and
//! the blocks of a removed one would stay in use: so those leases are asked back, though nobody waits for them.

use mfs::lease::Event;
use mfs::types::{InodeNo, Leases, SessionId};

use super::{Coherence, Inner};

/// What a file is kept open for.
const READING: Leases = Leases::HANDLE.union(Leases::DATA_READ);

// === impl Coherence ===

impl Coherence {
    /// Whether a file may be kept open for a session.
    pub(in crate::rpc) fn is_read_by(&self, session: SessionId, ino: InodeNo) -> bool {
        self.held(session, ino).intersects(READING)
    }

    /// Whether other sessions may have stored into pages of a file, of which its version tells nothing yet.
    pub(in crate::rpc) fn may_others_store(&self, session: SessionId, ino: InodeNo) -> bool {
        self.has_holder(ino, |holder, held| holder != session && held.contains(Leases::DATA_WRITE))
    }

    /// A session has closed a removed file, which it may have been leased anew while it read on.
    pub(in crate::rpc) fn ask_reader(&self, session: SessionId, ino: InodeNo) {
        self.step(Event::Returned(session, 0, vec![(ino, READING)]));
    }

    /// A session is about to take a name from a file. Its own kernel forgets the file then; those of others keep its pages.
    pub(in crate::rpc) fn ask_other_readers(&self, session: SessionId, ino: InodeNo) {
        let keeps = |holder, held: Leases| holder != session && held.contains(Leases::DATA_READ);
        if self.has_holder(ino, keeps) {
            self.step(Event::Told(session, vec![(ino, Leases::DATA_READ)]));
        }
        let Inner { grantor, unnamed, .. } = &mut *self.inner.lock();
        for (holder, held) in grantor.holders(ino) {
            if holder != session && held.contains(Leases::PLACE) {
                // Under another name its attributes may be leased anew meanwhile, and are never held without the place.
                unnamed.entry(holder).or_default().push((ino, Leases::ATTRIBUTES | Leases::PLACE));
            }
        }
    }

    /// Asks back the places of such files, many in one message. A removal need not wait for them, but they would stay until
    /// those kernels forget the files, and count against what is leased and watched.
    pub(super) fn ask_for_places(&self) {
        let unnamed = std::mem::take(&mut self.inner.lock().unnamed);
        for (holder, places) in unnamed {
            self.step(Event::Returned(holder, 0, places));
        }
    }

    /// Whether a file is kept open for the mount that changes files by itself, and has just changed this one.
    pub(super) fn is_read_by_own(&self, ino: InodeNo) -> bool {
        let own = self.inner.lock().claims.own_session();
        own.is_some_and(|own| self.is_read_by(own, ino))
    }
}
