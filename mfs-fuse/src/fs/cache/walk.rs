//! `Walk`: whether somebody goes through a tree by names that he knows, as git(1) by its index and make(1) by its rules.
//!
//! He looks up a few names in each of many small directories, too few for any of them to be listed (`fs::ahead`). While that
//! goes on, a small directory is listed for its first name. Whether it does go on shows only in those that are not listed, so
//! each of them in which several names are missed pays for some that are. Who wants one file of each directory pays for none.

use std::time::Duration;

use mfs::types::InodeNo;

use super::node::NodeCache;
use crate::fs::ahead::Missed;

/// The size of a small directory, bytes: one block of ext4, which holds some hundred entries at most.
const SMALL: u64 = 4_096;

/// So many names of one directory take more messages than its listing.
const SEVERAL: u32 = 3;

/// In so many directories several names are missed before it is a walk; a program that starts does that in a few.
const BEGINS_AFTER: u32 = 8;

/// How many are listed for the next one. As many more for each further one: the longer a walk was, the longer it lasts.
const LISTINGS: u32 = 16;

/// The most for one, and so the most that are listed in vain.
const MOST_LISTINGS: u32 = 128;

/// A walk is over when nothing has shown it for so long.
const PAUSE: Duration = Duration::from_secs(1);

/// What was seen of a walk through one node's tree.
#[derive(Debug, Default)]
pub(super) struct Walk {
    /// Small directories in which several names were missed.
    directories: u32,
    /// How many more may be listed.
    listings: u32,
    seen: Duration,
}

// === impl Walk ===

impl Walk {
    /// The `nth` name of a small directory is missed. Whether that is to be listed.
    fn lists(&mut self, now: Duration, nth: u32) -> bool {
        if now.saturating_sub(self.seen) >= PAUSE {
            *self = Self::default();
        }
        if nth == SEVERAL {
            (self.directories, self.seen) = (self.directories.saturating_add(1), now);
            if let Some(further) = self.directories.checked_sub(BEGINS_AFTER + 1) {
                self.listings = MOST_LISTINGS.min(LISTINGS.saturating_mul(further + 1));
            }
        }
        let lists = nth == 1 && self.listings > 0;
        if lists {
            (self.listings, self.seen) = (self.listings - 1, now);
        }
        lists
    }
}

// === impl NodeCache ===

impl NodeCache {
    /// A name of a directory is missed, and not counted yet. Whether the others there are likely to be wanted, too.
    pub(in crate::fs) fn is_walked(&self, now: Duration, directory: InodeNo) -> bool {
        if self.attr_if_held(now, directory).is_none_or(|attr| attr.size > SMALL) {
            return false;
        }
        let mut inner = self.inner.lock();
        let before = inner.missed.get(&directory).map_or(0, Missed::names);
        let lists = inner.walk.lists(now, before.saturating_add(1));
        if lists {
            inner.sweep.miss(now, directory);
        }
        lists
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of so many directories are listed, if so many names of each are wanted.
    fn listed(walk: &mut Walk, now: Duration, (directories, names): (u32, u32)) -> usize {
        (0..directories).filter(|_| (1..=names).any(|nth| walk.lists(now, nth))).count()
    }

    #[test]
    fn nearly_all_directories_of_a_walk_are_listed() {
        let mut walk = Walk::default();
        assert_eq!(listed(&mut walk, PAUSE, (8, 5)), 0);
        assert_eq!(listed(&mut walk, PAUSE, (170, 5)), 165);
    }

    #[test]
    fn who_wants_little_of_each_directory_lists_few_in_vain() {
        let mut walk = Walk::default();
        assert_eq!(listed(&mut walk, PAUSE, (1_000, 2)), 0);
        listed(&mut walk, PAUSE, (9, 5));
        assert_eq!(listed(&mut walk, PAUSE, (1_000, 1)), 16, "just after a walk");
        listed(&mut walk, PAUSE, (100_000, 5));
        assert!(listed(&mut walk, PAUSE, (1_000, 1)) <= 128, "after a long one");
    }

    #[test]
    fn a_pause_ends_a_walk() {
        let mut walk = Walk::default();
        assert_eq!(listed(&mut walk, PAUSE, (10, 5)), 1);
        assert_eq!(listed(&mut walk, 2 * PAUSE, (9, 5)), 0);
    }
}
