//! `HeldLocks`: the locks that an open file holds. A client remembers them to take them again in a new session, or at their
//! home; a home to know how many are left.

use std::collections::BTreeMap;

use crate::types::LockOwner;
use crate::types::op::{LockFamily, LockKind, LockRange, Taking};

/// One lock that is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Held {
    /// Whose it is.
    pub owner: LockOwner,
    /// By which call it was taken.
    pub family: LockFamily,
    /// Shared or exclusive.
    pub kind: LockKind,
    /// The bytes.
    pub range: LockRange,
    /// Who took it, and how.
    pub taking: Taking,
}

/// The locks of one open. As in the kernel, an owner has at most one lock on a byte: a new one takes the
/// place of what it covers, splits what it covers in part, and joins its like on either side.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HeldLocks {
    /// That of flock(2) belongs to the open and covers the file, whatever owner and range say.
    flock: Option<Held>,
    /// By owner and first byte.
    ranges: BTreeMap<(LockOwner, u64), Held>,
}

// === impl HeldLocks ===

impl HeldLocks {
    /// Notes that a lock was granted, or with `Unlock` that it ended.
    pub fn apply(&mut self, mut lock: Held) {
        self.cut(&lock);
        if lock.kind == LockKind::Unlock {
            return;
        }
        if lock.family == LockFamily::Flock {
            self.flock = Some(lock);
            return;
        }
        let beside = [lock.range.start.checked_sub(1), lock.range.end.checked_add(1)];
        for byte in beside.into_iter().flatten() {
            if let Some(other) = self.last_in(lock.owner, LockRange { start: byte, end: byte })
                && (other.kind, other.taking) == (lock.kind, lock.taking)
            {
                self.ranges.remove(&(other.owner, other.range.start));
                lock.range.start = lock.range.start.min(other.range.start);
                lock.range.end = lock.range.end.max(other.range.end);
            }
        }
        self.ranges.insert((lock.owner, lock.range.start), lock);
    }

    /// Takes the range of `lock` out of what its owner holds.
    pub fn cut(&mut self, lock: &Held) {
        if lock.family == LockFamily::Flock {
            self.flock = None;
            return;
        }
        while let Some(held) = self.last_in(lock.owner, lock.range) {
            self.ranges.remove(&(held.owner, held.range.start));
            for range in without(held.range, lock.range) {
                self.ranges.insert((held.owner, range.start), Held { range, ..held });
            }
        }
    }

    /// Forgets the range locks of `owner`, as close(2) does.
    pub fn release_owner(&mut self, owner: LockOwner) {
        self.ranges.retain(|_, held| held.owner != owner);
    }

    /// Whether this range lies in the middle of one that the owner holds.
    pub(crate) fn surrounds(&self, owner: LockOwner, range: LockRange) -> bool {
        let last = self.last_in(owner, range);
        last.is_some_and(|held| held.range.start < range.start && held.range.end > range.end)
    }

    /// The first lock of an owner that covers a byte of this range.
    pub(crate) fn first_in(&self, owner: LockOwner, range: LockRange) -> Option<Held> {
        let later = || self.ranges.range((owner, range.start)..=(owner, range.end)).next();
        let at_start = self.last_in(owner, LockRange { end: range.start, ..range });
        at_start.or_else(|| later().map(|(_, held)| *held))
    }

    /// That of flock(2).
    pub const fn flock(&self) -> Option<Held> {
        self.flock
    }

    /// How many are held.
    pub fn len(&self) -> usize {
        self.ranges.len() + usize::from(self.flock.is_some())
    }

    /// Whether none is held.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// All that are held.
    pub fn iter(&self) -> impl Iterator<Item = Held> {
        self.flock.iter().chain(self.ranges.values()).copied()
    }

    /// The last lock of an owner that covers a byte of this range.
    fn last_in(&self, owner: LockOwner, range: LockRange) -> Option<Held> {
        let (_, last) = self.ranges.range((owner, 0)..=(owner, range.end)).next_back()?;
        (last.range.end >= range.start).then_some(*last)
    }
}

/// What is left of `range` without `hole`: nothing, one piece or two.
fn without(range: LockRange, hole: LockRange) -> impl Iterator<Item = LockRange> {
    let before = (range.start < hole.start)
        .then(|| LockRange { start: range.start, end: range.end.min(hole.start - 1) });
    let after = (range.end > hole.end)
        .then(|| LockRange { start: range.start.max(hole.end + 1), end: range.end });
    before.into_iter().chain(after)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn held(owner: u64, kind: LockKind, start: u64, end: u64) -> Held {
        let range = LockRange { start, end };
        let taking = Taking::default();
        Held { owner: LockOwner(owner), family: LockFamily::Range, kind, range, taking }
    }

    #[test]
    fn unlocking_the_middle_leaves_both_ends() {
        let mut locks = HeldLocks::default();
        locks.apply(held(1, LockKind::Exclusive, 0, u64::MAX));
        locks.apply(held(1, LockKind::Unlock, 10, 19));
        let left: Vec<_> = locks.iter().map(|l| (l.range.start, l.range.end)).collect();
        assert_eq!(left, [(0, 9), (20, u64::MAX)]);
        locks.release_owner(LockOwner(2));
        assert_eq!(locks.iter().count(), 2);
        locks.release_owner(LockOwner(1));
        assert_eq!(locks.iter().count(), 0);
    }

    #[test]
    fn an_open_has_one_flock_and_the_families_do_not_see_each_other() {
        let mut locks = HeldLocks::default();
        let flock = |owner, kind| Held { family: LockFamily::Flock, ..held(owner, kind, 0, 9) };
        locks.apply(held(1, LockKind::Shared, 0, 9));
        locks.apply(flock(1, LockKind::Shared));
        locks.apply(flock(2, LockKind::Exclusive));
        assert_eq!(locks.iter().count(), 2);
        locks.apply(flock(3, LockKind::Unlock));
        assert_eq!(locks.iter().collect::<Vec<_>>(), [held(1, LockKind::Shared, 0, 9)]);
    }

    fn kind() -> impl Strategy<Value = LockKind> {
        prop_oneof![Just(LockKind::Shared), Just(LockKind::Exclusive), Just(LockKind::Unlock)]
    }

    proptest! {
        /// Against the plainest model: for each owner and byte, what was said last.
        #[test]
        fn every_byte_is_held_as_was_said_last(
            calls in prop::collection::vec((0..2_u64, kind(), 0..12_u64, 0..12_u64), 0..24)
        ) {
            let mut locks = HeldLocks::default();
            let mut model = [[LockKind::Unlock; 24]; 2];
            for (owner, kind, start, length) in calls {
                locks.apply(held(owner, kind, start, start + length));
                model[owner as usize][start as usize..=(start + length) as usize].fill(kind);
            }
            let runs = model.iter().flat_map(|bytes| bytes.chunk_by(PartialEq::eq));
            prop_assert_eq!(locks.len(), runs.filter(|run| run[0] != LockKind::Unlock).count());
            for (owner, bytes) in model.iter().enumerate() {
                for (at, kind) in bytes.iter().enumerate() {
                    let holding: Vec<_> = locks
                        .iter()
                        .filter(|l| l.owner == LockOwner(owner as u64))
                        .filter(|l| (l.range.start..=l.range.end).contains(&(at as u64)))
                        .map(|l| l.kind)
                        .collect();
                    let wanted = if *kind == LockKind::Unlock { vec![] } else { vec![*kind] };
                    prop_assert_eq!(holding, wanted);
                }
            }
        }
    }
}
