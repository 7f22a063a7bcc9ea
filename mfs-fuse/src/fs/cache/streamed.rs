//! `Streamed`: the last stretches of large directories that are being listed.
//!
//! Who opens each file as readdir(3) gives it, as rg(1) and a loop over Python's `os.scandir` do, has no whole listing before he is
//! nearly done. So the files of the stretch that he is in are fetched ahead (`sweep`). These entries are hints, and given to nobody.

use std::collections::VecDeque;
use std::sync::Arc;

use foldhash::HashMap;
use mfs::types::InodeNo;
use mfs::types::op::DirEntry;

/// Of one directory: the C library takes up to 1,365 entries at a time, and the kernel some more.
const STRETCHES: usize = 3;

/// Of so many directories.
const DIRECTORIES: usize = 16;

/// Some entries that follow each other.
pub(super) type Stretch = Arc<Vec<DirEntry>>;

/// By the directories' numbers at their home.
#[derive(Debug, Default)]
pub(super) struct Streamed(HashMap<InodeNo, Directory>);

#[derive(Debug, Default)]
struct Directory {
    stretches: VecDeque<Stretch>,
    /// The one in which a file was used last.
    entered: Option<Stretch>,
}

// === impl Streamed ===

impl Streamed {
    /// One more has come.
    pub(super) fn add(&mut self, directory: InodeNo, stretch: &Stretch) {
        if self.0.len() >= DIRECTORIES && !self.0.contains_key(&directory) {
            self.0.clear();
        }
        let stretches = &mut self.0.entry(directory).or_default().stretches;
        stretches.truncate(STRETCHES - 1);
        stretches.push_front(Arc::clone(stretch));
    }

    /// The stretch of a file that is used, and whether the one before was in another.
    pub(super) fn enter(&mut self, directory: InodeNo, file: InodeNo) -> Option<(Stretch, bool)> {
        let Directory { stretches, entered } = self.0.get_mut(&directory)?;
        let stretch = stretches.iter().find(|it| it.iter().any(|entry| entry.ino == file))?;
        let before = entered.replace(Arc::clone(stretch));
        Some((Arc::clone(stretch), before.is_none_or(|before| !Arc::ptr_eq(&before, stretch))))
    }

    /// Forgets those of a directory. Whether one was entered.
    pub(super) fn leave(&mut self, directory: InodeNo) -> bool {
        self.0.remove(&directory).is_some_and(|directory| directory.entered.is_some())
    }
}

#[cfg(test)]
mod tests {
    use mfs::types::{FileKind, FileName};

    use super::*;

    fn file(number: u64) -> InodeNo {
        InodeNo::new(number).unwrap()
    }

    fn stretch(numbers: [u64; 2]) -> Stretch {
        let entry = |number: u64| DirEntry {
            name: FileName::parse(number.to_string().into_bytes()).unwrap(),
            kind: FileKind::Regular,
            ino: file(number),
            cookie: number,
            entry: None,
            unleased: false,
            target: None,
        };
        Arc::new(numbers.map(entry).to_vec())
    }

    #[test]
    fn the_reader_is_followed_through_the_last_stretches() {
        let (mut streamed, directory) = (Streamed::default(), file(9));
        for first in [10, 20, 30, 40] {
            streamed.add(directory, &stretch([first, first + 1]));
        }
        let steps = [10, 20, 21, 40].map(|used| {
            streamed.enter(directory, file(used)).map(|(it, is_new)| (it[0].cookie, is_new))
        });
        assert_eq!(steps, [None, Some((20, true)), Some((20, false)), Some((40, true))]);
        assert_eq!([streamed.leave(directory), streamed.leave(directory)], [true, false]);
    }
}
