//! `KeptBack`: the files of which a session keeps back what is written there (`WRITE_BEHIND`).
//!
//! Nobody of this machine has such a file open: a guard keeps it so. It is taken with the lease, and given back
//! when the lease is.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use foldhash::{HashMap, HashSet};
use mfs::clock::since_boot;
use mfs::lease::{Event, Grantor};
use mfs::types::{InodeNo, Leases, SessionId};
use mfs::unwritten::Unwritten;

use super::{Coherence, Inner};
use crate::rpc::tree::Guard;

/// The files, and their guards.
pub(super) struct KeptBack {
    files: HashMap<InodeNo, Guard>,
    /// The directories in which a session keeps back changes of names: local processes look there through mounts alone.
    directories: HashSet<InodeNo>,
    /// For mounts of this node, which do not ask.
    told: Unwritten,
    /// How many files those are, for who asks without the lock.
    pub(super) count: Arc<AtomicUsize>,
}

// === impl Coherence ===

impl Coherence {
    /// Whether any session keeps back what is written to any file.
    pub(in crate::rpc) fn is_any_kept_back(&self) -> bool {
        self.kept_back.load(Ordering::Acquire) > 0
    }

    /// Whether a session but `but` may keep back what is written to a file.
    pub(in crate::rpc) fn is_kept_back(&self, ino: InodeNo, but: Option<SessionId>) -> bool {
        let keeps =
            |holder, held: Leases| Some(holder) != but && held.contains(Leases::WRITE_BEHIND);
        self.is_any_kept_back() && self.has_holder(ino, keeps)
    }

    /// Whether the kernel lets everybody wait who opens a file, since a session keeps back what is written there.
    pub(in crate::rpc) fn is_guarded_alone(&self, ino: InodeNo) -> bool {
        self.inner.lock().kept_back.files.contains_key(&ino)
    }

    /// Has sessions return what they keep back of a file, or with `None` of all, and tell which locks they hold there. The
    /// files of which somebody does.
    pub(in crate::rpc) fn ask_back(&self, file: Option<InodeNo>) -> Vec<InodeNo> {
        if !self.is_any_kept_back() {
            return Vec::new();
        }
        let kept: Vec<InodeNo> = self.inner.lock().kept_back.files.keys().copied().collect();
        let asked: Vec<_> =
            kept.into_iter().filter(|ino| file.is_none_or(|file| file == *ino)).collect();
        if !asked.is_empty() {
            let files = asked.iter().map(|ino| (*ino, Leases::WRITE_BEHIND)).collect();
            self.step(Event::Noticed(files));
        }
        asked
    }

    /// What clients had kept back when the daemon before this one ended is written, or lost.
    pub(in crate::rpc) fn settled(&self) {
        let mut inner = self.inner.lock();
        inner.kept_back.told.settled();
        if inner.grantor.grace_until().is_none() {
            self.consent.permit();
        }
        self.consent.look_after_mount();
    }

    /// Whether a session that changes a file, or names in a directory, may be let keep that back now, as far as others are
    /// concerned.
    pub(in crate::rpc) fn may_keep_back(&self, ino: InodeNo, session: SessionId) -> bool {
        !self.has_holder(ino, |holder, held| {
            let in_the_way = if holder == session { Leases::empty() } else { Leases::TELLING };
            held.intersects(in_the_way | Leases::WRITE_BEHIND)
        })
    }

    /// Has others than `session` forget the attributes of a file, if only that is why it may not keep anything back. Does not wait.
    pub(in crate::rpc) fn make_way(&self, ino: InodeNo, session: SessionId) {
        let uses = |holder, held: Leases| {
            let in_use =
                if holder == session { Leases::empty() } else { Leases::DATA | Leases::HANDLE };
            held.intersects(in_use | Leases::WRITE_BEHIND)
        };
        if !self.has_holder(ino, uses) {
            self.step(Event::Told(session, vec![(ino, Leases::ATTRIBUTES)]));
        }
    }

    /// A session has closed a file that it wrote: it keeps nothing of it back, unless it still `writes` it.
    pub(in crate::rpc) fn closed(
        &self,
        session: SessionId,
        ino: InodeNo,
        writes: impl FnOnce() -> bool,
    ) {
        if !self.is_any_kept_back() {
            return;
        }
        let mut inner = self.inner.lock();
        // Asked under the lock: an open for writing is counted before it is granted the lease.
        if !inner.kept_back.files.contains_key(&ino) || writes() {
            return;
        }
        let now = since_boot();
        let stepped = inner.step(Event::Closed(session, (ino, Leases::WRITE_BEHIND)), None);
        drop(inner);
        stepped.go_on();
        if !self.may_store(session, ino) {
            self.writers.returned(session, ino, now);
        }
    }
}

// === impl Inner ===

impl Inner {
    /// A lease was granted whose file is guarded so. Gives back a guard that there was already.
    pub(super) fn keep_back(&mut self, ino: InodeNo, guard: Guard) -> Option<Guard> {
        let kept = &mut self.kept_back;
        let before = kept.files.insert(ino, guard);
        if before.is_none() {
            kept.told.add(ino);
        }
        kept.recount();
        before
    }

    /// The same of a directory.
    pub(super) fn keep_back_names(&mut self, ino: InodeNo) {
        let kept = &mut self.kept_back;
        if kept.directories.insert(ino) {
            kept.told.add(ino);
        }
        kept.recount();
    }
}

// === impl KeptBack ===

impl KeptBack {
    pub(super) fn new(told: Unwritten) -> Self {
        Self {
            files: HashMap::default(),
            directories: HashSet::default(),
            told,
            count: Arc::default(),
        }
    }

    fn recount(&self) {
        self.count.store(self.files.len() + self.directories.len(), Ordering::Release);
    }

    /// Takes out the guards of those of the files that nobody holds the lease on any more.
    pub(super) fn free(&mut self, files: &[InodeNo], grantor: &Grantor) -> Vec<Guard> {
        if self.files.is_empty() && self.directories.is_empty() {
            return Vec::new();
        }
        let is_free = |ino: &InodeNo| !grantor.is_held(*ino, Leases::WRITE_BEHIND);
        let mut guards = Vec::new();
        for ino in files.iter().copied().filter(is_free) {
            let guard = self.files.remove(&ino);
            if guard.is_some() || self.directories.remove(&ino) {
                self.told.remove(ino);
            }
            guards.extend(guard);
        }
        self.recount();
        guards
    }
}
