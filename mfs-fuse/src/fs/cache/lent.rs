//! `Lent`: of which files the kernel was given attributes to believe for a while, and under which of its numbers.
//!
//! It is told to ask again before what they rest on is given back, and before this mount changes them itself. It
//! believes them no longer than the leases last, so it needs to be told nothing when those run out.
//!
//! Only what the kernel has in memory it can be told to ask for again: a file that it is just taking in it is told of
//! until it has it (`PageCache::ask_again`). Of one that it has, what is answered while it is being told does no harm: the
//! kernel does not take the answer to a question of before (fs/fuse/inode.c, `attr_version`).

use std::sync::Arc;
use std::time::Duration;

use foldhash::HashMap;
use mfs::types::{FileKind, InodeNo, Leases};

use super::node::{Inner, NodeCache};

/// By so many entries of a listing it is guessed what the kernel has of the others.
const SAMPLE: usize = 16;

/// To be asked for so many files takes longer than to list their directory once more.
const SEVERAL: usize = 4;

/// The kernel's numbers of one file: as a rule one.
pub(super) type Numbers = Vec<InodeNo>;

/// The files of one node, by their numbers there.
#[derive(Debug, Default)]
pub(super) struct Lent {
    files: HashMap<InodeNo, Loan>,
}

#[derive(Debug)]
struct Loan {
    numbers: Numbers,
    /// The kernel has read the file since. Then it asks again before a stat(2), whether its home keeps times of access or not
    /// (fs/fuse/dir.c, `fuse_invalidate_atime`). A hint: nothing is made to ask, or not, by this.
    is_read: bool,
}

// === impl Lent ===

impl Lent {
    /// The kernel is about to be given the attributes of a file, which it knows by this number.
    pub(super) fn add(&mut self, file: InodeNo, number: InodeNo) {
        let new = || Loan { numbers: vec![number], is_read: false };
        let loan = self.files.entry(file).or_insert_with(new);
        loan.is_read = false;
        if !loan.numbers.contains(&number) {
            loan.numbers.push(number);
        }
    }

    /// The numbers under which it believes those of a file.
    pub(super) fn of(&self, file: InodeNo) -> impl Iterator<Item = InodeNo> {
        self.files.get(&file).into_iter().flat_map(|loan| &loan.numbers).copied()
    }

    /// The numbers of a file that the kernel is to be told of now.
    pub(super) fn take(&mut self, file: InodeNo) -> Numbers {
        if self.files.is_empty() {
            Numbers::new()
        } else {
            self.files.remove(&file).map(|loan| loan.numbers).unwrap_or_default()
        }
    }

    /// Frees the room of those that were taken.
    pub(super) fn shrink(&mut self) {
        self.files.shrink_to_fit();
    }

    /// The numbers of all files.
    pub(super) fn take_all(&mut self) -> Vec<InodeNo> {
        self.files.drain().flat_map(|(_, loan)| loan.numbers).collect()
    }
}

// === impl NodeCache ===

impl NodeCache {
    /// Has the kernel ask again for the attributes of these files. Does not wait.
    pub(super) fn take_back(&self, numbers: Vec<InodeNo>) {
        let telling = Arc::clone(&self.telling);
        self.kernel.ask_again(numbers, move || drop(telling));
    }

    /// Whether the kernel may still use attributes that were taken back, or follow a name unasked.
    pub(super) fn is_forgetting(&self, now: Duration) -> bool {
        Arc::strong_count(&self.telling) > 1 || self.inner.lock().followed.is_any(now)
    }

    /// The kernel reads a file other than from the pages that it keeps, or may have.
    pub(in crate::fs) fn note_read(&self, file: InodeNo) {
        if let Some(loan) = self.inner.lock().lent.files.get_mut(&file) {
            loan.is_read = true;
        }
    }

    /// Whether the kernel seems to lack the attributes of several files of a listing, which are remembered: they were read or changed.
    pub(in crate::fs) fn has_several_to_lend(
        &self,
        now: Duration,
        entries: impl Iterator<Item = (InodeNo, FileKind)>,
    ) -> bool {
        let Inner { holder, lent, .. } = &*self.inner.lock();
        let is_lacking = |(file, kind): &(InodeNo, FileKind)| {
            *kind == FileKind::Regular
                && lent.files.get(file).is_none_or(|loan| loan.is_read)
                && holder.holds(now, *file, Leases::ATTRIBUTES)
        };
        entries.take(SAMPLE).filter(is_lacking).count() >= SEVERAL
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_number_is_told_once() {
        let ino = |number| InodeNo::new(number).unwrap();
        let mut lent = Lent::default();
        lent.add(ino(1), ino(11));
        lent.add(ino(1), ino(11));
        lent.add(ino(1), ino(12));
        lent.add(ino(2), ino(13));
        assert_eq!(lent.take(ino(1))[..], [ino(11), ino(12)]);
        assert!(lent.take(ino(1)).is_empty());
        assert_eq!(lent.take_all(), [ino(13)]);
        assert!(lent.take_all().is_empty());
    }
}
