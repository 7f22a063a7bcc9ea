//! Numbers whose files have other ids by now, since their home has other settings (`fs::renamed`).
//!
//! The direct access needs no mfsd: what it has found just before, or finds through a directory that is still open, comes
//! here after the others were marked. Its seal tells such an id, which is old from the start.

use std::sync::Arc;

use mfs::export::Seal;
use mfs::types::{FileId, FileName, InodeNo, NodeId};

use super::{Inner, InodeMap, Subject, near};

// === impl InodeMap ===

impl InodeMap {
    /// A node names all of its files by other ids from now on. `former`: the seal of those that it had, if this mount
    /// can still come by them.
    pub fn outdate(&self, node: NodeId, former: Option<Arc<Seal>>) {
        let mut inner = self.inner.lock();
        inner.outdated.insert(node, former);
        for known in inner.by_number.values_mut() {
            known.is_old |=
                matches!(&*known.subject, Subject::File { node: home, .. } if *home == node);
        }
    }

    /// Whether a file has another id by now, which is not known.
    pub fn is_old(&self, number: InodeNo) -> bool {
        self.inner.lock().by_number.get(&number).is_some_and(|known| known.is_old)
    }

    /// Where the kernel has a directory whose id is old.
    pub fn old_place(&self, number: InodeNo) -> Option<(InodeNo, FileName)> {
        let inner = self.inner.lock();
        inner.by_number.get(&number).filter(|known| known.is_old)?.place.as_deref().cloned()
    }

    /// The home of a file names it so by now.
    pub fn renew(&self, number: InodeNo, file: FileId) {
        let mut inner = self.inner.lock();
        let subject = inner.by_number.get(&number).map(|known| &*known.subject);
        if let Some(&Subject::File { node, home, .. }) = subject {
            inner.renew(number, &Subject::File { node, file, home });
        }
    }

    /// Whether the kernel has a file that its home names so; always, of a node that has never named its files otherwise.
    pub fn is_current(&self, subject: &Subject) -> bool {
        let inner = self.inner.lock();
        if let Subject::File { node, .. } = subject
            && !inner.outdated.contains_key(node)
        {
            return true;
        }
        let known = inner.by_subject.get(subject).and_then(|number| inner.by_number.get(number));
        known.is_some_and(|known| !known.is_old)
    }
}

// === impl Inner ===

impl Inner {
    /// Whether a file is named by an id that its home is known not to take any more.
    pub(super) fn is_former(&self, subject: &Subject) -> bool {
        let Subject::File { node, file, .. } = subject else { return false };
        self.outdated.get(node).and_then(Option::as_ref).is_some_and(|seal| seal.has_sealed(file))
    }

    /// The number of a file that has another id by now. None, if its home shows it at several places: which of them this is
    /// cannot be said.
    pub(super) fn old_number(&self, subject: &Subject, wanted: InodeNo) -> Option<InodeNo> {
        let is_old = |number: &InodeNo| {
            let known = self.by_number.get(number);
            known.is_some_and(|known| known.is_old && known.subject.is_same_file(subject))
        };
        let mut old = near(wanted).filter(is_old);
        let first = old.next()?;
        old.next().is_none().then_some(first)
    }
}
