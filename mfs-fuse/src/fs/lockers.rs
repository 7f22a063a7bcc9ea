//! `Lockers`: who holds byte-range locks on a file at its home, so that nobody else's close concerns that, and who is alone
//! with a file can lock it by himself.

use std::collections::HashMap;

use mfs::types::op::LockKind;
use mfs::types::{Held, HeldLocks, LockOwner};

/// Who holds so many ranges of a file locks and unlocks at its home: that is told of one after the other while somebody waits.
pub(super) const MOST_RANGES: usize = 32;

/// The owners of locks on one file.
#[derive(Debug, Default)]
pub(super) struct Lockers(HashMap<LockOwner, Locker>);

#[derive(Debug, Default)]
struct Locker {
    held: HeldLocks,
    /// Nobody knows what it holds: of two requests at a time the home may have done either first, or it is just being told.
    is_vague: bool,
    /// How many requests its home is being asked.
    under_way: usize,
}

// === impl Lockers ===

impl Lockers {
    /// An owner asks for a lock, or to give one back.
    pub(super) fn begin(&mut self, owner: LockOwner) {
        let locker = self.0.entry(owner).or_default();
        locker.is_vague |= locker.under_way > 0;
        locker.under_way += 1;
    }

    /// It is answered; `granted` if by that what its owner holds.
    pub(super) fn end(&mut self, owner: LockOwner, granted: Option<Held>) {
        let Some(locker) = self.0.get_mut(&owner) else { return };
        locker.under_way = locker.under_way.saturating_sub(1);
        if let Some(lock) = granted {
            locker.held.apply(lock);
        }
        self.tidy(owner);
    }

    /// The home is about to be told what an owner holds; until it is, nobody knows that of it.
    pub(super) fn begin_telling(&mut self, owner: LockOwner) {
        self.0.entry(owner).or_default().is_vague = true;
    }

    /// The home knows what an owner holds, who has not closed the file meanwhile.
    pub(super) fn told(&mut self, owner: LockOwner, held: HeldLocks) {
        let Some(locker) = self.0.get_mut(&owner) else { return };
        (locker.is_vague, locker.held) = (locker.under_way > 1, held);
        self.tidy(owner);
    }

    fn tidy(&mut self, owner: LockOwner) {
        let holds_nothing = |locker: &Locker| locker.is_known() && locker.held.is_empty();
        if self.0.get(&owner).is_some_and(holds_nothing) {
            self.0.remove(&owner);
        }
    }

    /// What an owner holds, if that is known, less than [`MOST_RANGES`], and nobody else may hold anything.
    pub(super) fn only(&self, owner: LockOwner) -> Option<HeldLocks> {
        let is_other = |(other, _): (&LockOwner, &Locker)| *other != owner;
        if self.0.iter().any(is_other) {
            return None;
        }
        let Some(locker) = self.0.get(&owner) else { return Some(HeldLocks::default()) };
        (locker.is_known() && locker.held.len() < MOST_RANGES).then(|| locker.held.clone())
    }

    /// What an owner holds, if that is known, and all of it is shared.
    pub(super) fn shared(&self, owner: LockOwner) -> Option<HeldLocks> {
        let held = &self.0.get(&owner).filter(|locker| locker.is_known())?.held;
        let is_shared = |lock: Held| lock.kind == LockKind::Shared;
        (held.len() < MOST_RANGES && held.iter().all(is_shared)).then(|| held.clone())
    }

    /// Whether an owner may hold some.
    pub(super) fn contains(&self, owner: LockOwner) -> bool {
        self.0.contains_key(&owner)
    }

    /// An owner closes the file, whereby its locks go. Whether it may have held some.
    pub(super) fn remove(&mut self, owner: LockOwner) -> bool {
        // Another thread of it may yet be granted one.
        if let Some(locker) = self.0.get_mut(&owner).filter(|locker| locker.under_way > 0) {
            (locker.held, locker.is_vague) = (HeldLocks::default(), true);
            return true;
        }
        self.0.remove(&owner).is_some()
    }
}

// === impl Locker ===

impl Locker {
    const fn is_known(&self) -> bool {
        !self.is_vague && self.under_way == 0
    }
}

#[cfg(test)]
mod tests {
    use mfs::types::op::{LockFamily, LockRange, Taking};

    use super::*;

    const OWNER: LockOwner = LockOwner(1);
    const OTHER: LockOwner = LockOwner(2);

    fn lock(kind: LockKind, start: u64, end: u64) -> Held {
        let (range, taking) = (LockRange { start, end }, Taking::default());
        Held { owner: OWNER, family: LockFamily::Range, kind, range, taking }
    }

    #[test]
    fn who_has_given_back_all_holds_nothing() {
        let mut lockers = Lockers::default();
        let mut ask = |lock: Option<Held>| {
            lockers.begin(OWNER);
            lockers.end(OWNER, lock);
            (lockers.contains(OWNER), lockers.only(OTHER).is_some())
        };
        assert_eq!(ask(None), (false, true), "it was refused");
        assert_eq!(ask(Some(lock(LockKind::Shared, 0, 9))), (true, false));
        assert_eq!(ask(Some(lock(LockKind::Unlock, 0, 4))), (true, false));
        assert_eq!(ask(Some(lock(LockKind::Unlock, 5, 20))), (false, true));
    }

    #[test]
    fn of_two_requests_at_a_time_nobody_knows_what_is_held() {
        let answers = [lock(LockKind::Shared, 0, 9), lock(LockKind::Unlock, 0, u64::MAX)];
        for order in [[0, 1], [1, 0]] {
            let mut lockers = Lockers::default();
            lockers.begin(OWNER);
            lockers.begin(OWNER);
            for which in order {
                assert!(lockers.only(OWNER).is_none());
                lockers.end(OWNER, Some(answers[which]));
            }
            assert!(lockers.only(OWNER).is_none(), "it may hold a lock");
            assert!(lockers.remove(OWNER) && !lockers.remove(OWNER));
        }
    }

    #[test]
    fn what_the_home_was_told_is_held_there() {
        let mut lockers = Lockers::default();
        lockers.begin_telling(OWNER);
        assert!(lockers.contains(OWNER), "who closes the file now must say so");
        assert_eq!(lockers.only(OWNER), None);
        let mut held = HeldLocks::default();
        held.apply(lock(LockKind::Shared, 0, 9));
        lockers.told(OWNER, held.clone());
        assert_eq!(lockers.only(OWNER), Some(held.clone()));
        lockers.told(OWNER, HeldLocks::default());
        assert!(!lockers.contains(OWNER));
        lockers.told(OWNER, held);
        assert!(!lockers.contains(OWNER), "it has closed the file");
    }
}
