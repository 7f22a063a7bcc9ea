//! `Lent`: of which files the kernel was given attributes to believe for a while, and under which of its numbers.
//!
//! It is told to ask again before what they rest on is given back, and before this mount changes them itself. It
//! believes them no longer than the leases last, so it needs to be told nothing when those run out.
//!
//! Only what the kernel has in memory it can be told to ask for again: a file that it is just taking in it is told of
//! until it has it (`PageCache::ask_again`). Of one that it has, what is answered while it is being told does no harm: the
//! kernel does not take the answer to a question of before (fs/fuse/inode.c, `attr_version`).

use foldhash::HashMap;
use mfs::types::InodeNo;

/// The kernel's numbers of one file: as a rule one.
pub(super) type Numbers = Vec<InodeNo>;

/// The files of one node, by their numbers there.
#[derive(Debug, Default)]
pub(super) struct Lent {
    files: HashMap<InodeNo, Numbers>,
}

// === impl Lent ===

impl Lent {
    /// The kernel is about to be given the attributes of a file, which it knows by this number.
    pub(super) fn add(&mut self, file: InodeNo, number: InodeNo) {
        let numbers = self.files.entry(file).or_insert_with(|| vec![number]);
        if !numbers.contains(&number) {
            numbers.push(number);
        }
    }

    /// The numbers under which it believes those of a file.
    pub(super) fn of(&self, file: InodeNo) -> impl Iterator<Item = InodeNo> {
        self.files.get(&file).into_iter().flatten().copied()
    }

    /// The numbers of a file that the kernel is to be told of now.
    pub(super) fn take(&mut self, file: InodeNo) -> Numbers {
        if self.files.is_empty() {
            Numbers::new()
        } else {
            self.files.remove(&file).unwrap_or_default()
        }
    }

    /// Frees the room of those that were taken.
    pub(super) fn shrink(&mut self) {
        self.files.shrink_to_fit();
    }

    /// The numbers of all files.
    pub(super) fn take_all(&mut self) -> Vec<InodeNo> {
        self.files.drain().flat_map(|(_, numbers)| numbers).collect()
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
