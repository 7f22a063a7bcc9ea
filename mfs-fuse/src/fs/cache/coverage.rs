//! `Coverage`: whether who reads small files at random has come to so many of a directory that the rest is fetched quickly (`sweep`).
//!
//! No file is likelier than another to be his next, so he misses until most are there, and the sooner that is the less he misses. But he may
//! want only a few. As who rents skis until he has paid their price (Karlin et al., "Competitive Snoopy Caching", 1988), the mount waits until
//! his misses have cost a good part of what the rest would.

use foldhash::HashMap;
use mfs::types::InodeNo;

/// The rest is worth it when there are no more than so many for each file that was missed. What that gains, and what it
/// costs who stops soon after, is in docs/OPTIMISATIONS.md ("Files in no order").
pub(super) const FOR_EACH_MISS: usize = 16;

/// Most bytes of a file that counts: of larger ones it is the bytes that cost, and those cost as much when they are fetched ahead.
const LARGEST: u64 = 16 << 10;

/// Of so many directories the misses are counted.
const DIRECTORIES: usize = 4_096;

/// How many were missed, by directory.
#[derive(Debug, Default)]
pub(super) struct Coverage(HashMap<InodeNo, usize>);

// === impl Coverage ===

impl Coverage {
    /// A file of so many bytes was missed in a directory of whose entries `left` were not considered for fetching. Whether they are worth it,
    /// and would fit into `room` bytes if they are like this one.
    pub(super) fn miss(&mut self, directory: InodeNo, bytes: u64, left: usize, room: u64) -> bool {
        if bytes > LARGEST {
            return false;
        }
        if self.0.len() >= DIRECTORIES {
            self.0.clear();
        }
        let missed = self.0.entry(directory).or_default();
        *missed = missed.saturating_add(1);
        (1..=missed.saturating_mul(FOR_EACH_MISS)).contains(&left)
            && bytes.saturating_mul(left as u64) <= room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOM: u64 = 2_000 * LARGEST;

    /// Which of 1,000 misses is the first after which the rest is worth it.
    fn first(directories: u64, bytes: u64, left: usize) -> Option<u64> {
        let mut coverage = Coverage::default();
        (1..=1_000).find(|miss| {
            coverage.miss(InodeNo::new(1 + miss % directories).expect("not 0"), bytes, left, ROOM)
        })
    }

    #[test]
    fn each_directory_must_be_earned_by_its_own_small_files() {
        assert_eq!(first(1, LARGEST, 1_600), Some(100));
        assert_eq!(first(4, LARGEST, 1_600), Some(397));
        assert_eq!(first(1, 1, 100_000), None);
        assert_eq!(first(1, LARGEST + 1, 1_600), None);
    }

    #[test]
    fn what_would_push_out_itself_is_not_worth_it() {
        assert_eq!([2_000, 2_001].map(|left| first(1, LARGEST, left)), [Some(125), None]);
    }

    #[test]
    fn a_directory_that_is_through_earns_nothing_for_the_next() {
        assert_eq!(first(1, 1, 0), None);
    }
}
