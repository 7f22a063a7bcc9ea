//! The numbers of files that the kernel is given before their home has made them (`fs::later`).
//!
//! Such a number is made up, and no program sees it. While the file is open it stays the one that the kernel has, as if the file
//! were seen at a second place. That costs a question for its attributes after each lookup. So if nobody has come to it by its
//! name until it is closed, the next lookup gets the number that the file has everywhere, and the kernel forgets the other.

use bytes::Bytes;
use mfs::types::{FileId, InodeNo, NodeId};

use super::{InodeMap, Known, Subject, hashed};

// === impl InodeMap ===

impl InodeMap {
    /// Counts the first lookup of a file that is not made yet, and is told from all others by `serial`. No home knows its id.
    pub fn admit_unmade(&self, node: NodeId, serial: u64) -> Option<InodeNo> {
        let serial = serial.to_ne_bytes();
        let (file, home) =
            (FileId::from_bytes(Bytes::copy_from_slice(&serial))?, hashed(&[b"unmade", &serial]));
        let mut inner = self.inner.lock();
        let number = inner.insert(&Subject::File { node, file, home }.into(), home);
        let known = inner.by_number.get_mut(&number)?;
        (known.is_made_up, known.least_length) = (true, 0);
        Some(number)
    }

    /// Counts a lookup of it that only serves to set attributes, and so leaves nobody with the file. `None` if the kernel has
    /// forgotten the number, or there were too many.
    pub fn admit_to_set(&self, number: InodeNo) -> Option<()> {
        let mut inner = self.inner.lock();
        let known = inner.by_number.get_mut(&number)?;
        known.lookups_to_set = known.lookups_to_set.checked_add(1)?;
        known.lookups += 1;
        Some(())
    }

    /// Its home has made it.
    pub fn made(&self, number: InodeNo, subject: &Subject) {
        let Subject::File { home, .. } = subject else { return };
        let mut inner = self.inner.lock();
        inner.renew(number, subject);
        if let Some(known) = inner.by_number.get_mut(&number) {
            known.shown = *home;
        }
    }

    /// A file is closed, and the kernel keeps no pages of it. If its number is made up and was never looked up but to be set, it will not be.
    pub fn retire(&self, number: InodeNo) {
        let inner = &mut *self.inner.lock();
        let is_unused = |known: &&Known| {
            known.is_made_up && known.lookups == 1 + u64::from(known.lookups_to_set)
        };
        if let Some(known) = inner.by_number.get(&number).filter(is_unused)
            && inner.by_subject.get(&known.subject) == Some(&number)
        {
            inner.by_subject.remove(&known.subject);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A table with a file that was made later, its made-up number, and the number at its home.
    fn made() -> (InodeMap, Subject, InodeNo, InodeNo) {
        let (map, node) = (InodeMap::new(), NodeId::from_digest([1; 32]));
        let (file, home) =
            (FileId::from_bytes(Bytes::from_static(b"id")), InodeNo::new(7).unwrap());
        let subject = Subject::File { node, file: file.unwrap(), home };
        let first = map.admit_unmade(node, 1).unwrap();
        map.made(first, &subject);
        assert_eq!((map.shown(first), map.find(first)), (home, Some(subject.clone())));
        (map, subject, first, home)
    }

    #[test]
    fn a_file_that_was_closed_unseen_gets_its_own_number() {
        let (map, subject, first, home) = made();
        map.retire(first);
        assert_eq!((map.admit(&subject, home), map.shown(home)), (home, home));
        assert_eq!(map.forget(first, 1), None, "the kernel has the file still");
        assert_eq!(map.forget(home, 1), Some(subject));
        assert_eq!(map.count(), 0);
    }

    #[test]
    fn so_does_one_that_was_only_set_by_its_name() {
        let (map, subject, first, home) = made();
        map.admit_to_set(first).unwrap();
        map.retire(first);
        assert_eq!(map.admit(&subject, home), home);
        map.forget(first, 2);
        assert_eq!((map.admit_to_set(first), map.count()), (None, 1));
    }

    #[test]
    fn a_file_that_was_looked_up_meanwhile_stays_one_for_the_kernel() {
        let (map, subject, first, home) = made();
        assert_eq!(map.admit(&subject, home), first);
        map.retire(first);
        assert_eq!(map.admit(&subject, home), first);
        assert_eq!(map.forget(first, 3), Some(subject));
    }
}
