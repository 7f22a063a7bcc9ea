//! `HeldOver`: shared locks that a process has released, and that stay at their home for a moment, since it takes them again and again.
//!
//! sqlite locks and unlocks twice for each query. A shared lock stands in the way of exclusive ones alone, and those take an open for
//! writing (fcntl(2), EBADF), which waits for the lease on the file's contents: so what is held over goes before that lease does. Whatever
//! a program holds is held at home all the time, and is kept through restarts and cuts like any other lock.
//!
//! Lock order: `HeldOver::files`, then `HandleMap` and `NodeCache`.

use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use foldhash::HashMap;
use futures_util::future::join_all;
use mfs::clock::since_boot;
use mfs::sync::Mutex;
use mfs::types::op::{self, LockHolder, LockKind, LockRange};
use mfs::types::{Held, HeldLocks, LockOwner};

use super::MountedFs;
use super::backing::Backing;
use super::handle_map::{Handle, OpenFile};
use super::lock_pace::{IDLE, LockPace};
use super::lockers::MOST_RANGES;
use super::pages::Key;
use super::process::Asker;

/// Those of all files.
#[derive(Debug, Default)]
pub(super) struct HeldOver {
    files: Mutex<HashMap<Key, HashMap<LockOwner, Locks>>>,
    pub(super) pace: LockPace,
}

/// Those of one owner on one file.
#[derive(Debug, Clone)]
struct Locks {
    handle: Arc<Handle>,
    /// What the program holds.
    held: HeldLocks,
    /// What its home has for it: that, and more.
    there: HeldLocks,
    since: Duration,
    used: Duration,
    /// The home is being told to release the rest.
    is_going: bool,
}

// === impl Locks ===

impl Locks {
    /// Takes or releases a lock, unless its home would have to know.
    fn apply(&mut self, now: Duration, lock: Held) -> bool {
        let covers = |there: Held| {
            there.range.start <= lock.range.start && lock.range.end <= there.range.end
        };
        let is_there = match lock.kind {
            LockKind::Unlock => true,
            LockKind::Shared => self.there.iter().any(covers),
            LockKind::Exclusive => false,
        };
        let applies = is_there && !self.is_going && self.held.len() < MOST_RANGES;
        if applies {
            self.held.apply(lock);
            self.used = now;
        }
        applies
    }

    /// What has the home hold no more than the program does.
    fn unlockings(&self) -> Vec<Held> {
        let mut over = self.there.clone();
        self.held.iter().for_each(|lock| over.cut(&lock));
        let over = over.iter().map(|lock| Held { kind: LockKind::Unlock, ..lock });
        if !self.held.is_empty() {
            return over.collect();
        }
        let join = |all: Held, next: Held| Held {
            range: LockRange { end: next.range.end, ..all.range },
            ..all
        };
        over.reduce(join).into_iter().collect()
    }
}

// === impl HeldOver ===

impl HeldOver {
    /// Whether any is held over on a file: of this owner, or of anybody.
    pub(super) fn has(&self, key: Key, owner: Option<LockOwner>) -> bool {
        let files = self.files.lock();
        files.get(&key).is_some_and(|all| owner.is_none_or(|owner| all.contains_key(&owner)))
    }

    /// All that an owner has at home goes.
    pub(super) fn forget(&self, key: Key, owner: LockOwner) {
        self.end(key, owner, || ());
    }

    /// The same; `first` is called before nobody finds it here.
    fn end(&self, key: Key, owner: LockOwner, first: impl FnOnce()) {
        let mut files = self.files.lock();
        let Entry::Occupied(mut file) = files.entry(key) else { return };
        if file.get_mut().remove(&owner).is_some() {
            first();
        }
        if file.get().is_empty() {
            file.remove();
        }
    }

    /// From now on these are not used any more; to be called in the file's turn.
    fn begin_going(&self, key: Key, owner: Option<LockOwner>) -> Vec<(LockOwner, Locks)> {
        let mut files = self.files.lock();
        let all = files.get_mut(&key).into_iter().flatten();
        all.filter(|(other, _)| owner.is_none_or(|owner| owner == **other))
            .map(|(owner, locks)| {
                locks.is_going = true;
                (*owner, locks.clone())
            })
            .collect()
    }

    /// When an owner has used last what is held over since this time.
    fn used(&self, key: Key, owner: LockOwner, since: Duration) -> Option<Duration> {
        let files = self.files.lock();
        let locks = files.get(&key)?.get(&owner)?;
        (locks.since == since).then_some(locks.used)
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// Takes or releases a range lock within what is held over for its owner. Whether it did.
    pub(super) fn lock_held_over(&self, handle: &Arc<Handle>, lock: Held) -> bool {
        let Some(open) = handle.as_open() else { return false };
        let (now, mut files) = (since_boot(), self.held_over.files.lock());
        let owners = files.get_mut(&(open.node, open.home));
        owners.and_then(|owners| owners.get_mut(&lock.owner)).is_some_and(|locks| {
            Arc::ptr_eq(&locks.handle, handle)
                && self.has_no_writer(now, open)
                && locks.apply(now, lock)
        })
    }

    /// To be called for each range lock that its home would be asked for. Releases one here alone, if it may be held over. Whether it did.
    pub(super) fn hold_over(self: &Arc<Self>, handle: &Arc<Handle>, lock: Held) -> bool {
        // Those of a job leave the node with it; those of a description go after its close(2) has returned.
        let may = |open: &&OpenFile| {
            matches!(open.backing, Backing::Remote(_))
                && !open.access.writes()
                && open.job.is_none()
                && lock.taking.by == LockHolder::Process
        };
        let Some(open) = handle.as_open().filter(may) else { return false };
        let (now, key, owner) = (since_boot(), (open.node, open.home), lock.owner);
        if !self.held_over.pace.begin(now, key, owner) || lock.kind != LockKind::Unlock {
            return false;
        }
        let mut files = self.held_over.files.lock();
        // Under the lock: who asks for the lease or goes home for this owner has said so, or finds it here.
        if files.get(&key).is_some_and(|all| all.contains_key(&owner))
            || !self.has_no_writer(now, open)
        {
            return false;
        }
        let Some(there) = self.handles.shared_locks(open.ino, owner) else { return false };
        let (held, handle) = (there.clone(), Arc::clone(handle));
        let mut locks = Locks { handle, held, there, since: now, used: now, is_going: false };
        if !locks.apply(now, lock) {
            return false;
        }
        files.entry(key).or_default().insert(owner, locks);
        drop(files);
        let fs = Arc::clone(self);
        tokio::spawn(async move {
            while let Some(used) = fs.held_over.used(key, owner, now) {
                match (used + IDLE).checked_sub(since_boot()) {
                    Some(left) => tokio::time::sleep(left).await,
                    None => return fs.release_held_over(key, Some(owner)).await,
                }
            }
        });
        true
    }

    fn has_no_writer(&self, now: Duration, open: &OpenFile) -> bool {
        open.check().is_ok() && self.cache.node(open.node).reading(now, open.home).is_some()
    }

    /// Has the home of a file release what is held over: for this owner, or for all. That goes on if nobody waits for it any more.
    pub(super) async fn release_held_over(self: &Arc<Self>, key: Key, owner: Option<LockOwner>) {
        if !self.held_over.has(key, owner) {
            return;
        }
        let fs = Arc::clone(self);
        let releasing = tokio::spawn(async move {
            let _turn = fs.unlockings.turn(key).await;
            let all = fs.held_over.begin_going(key, owner).into_iter();
            join_all(all.map(|(owner, locks)| fs.release_of(key, owner, locks))).await;
        });
        drop(releasing.await); // the mount is at its end
    }

    async fn release_of(&self, key: Key, owner: LockOwner, locks: Locks) {
        let Some(open) = locks.handle.as_open() else { return };
        self.held_over.pace.end(locks.used, key, owner);
        let nobody = Asker::on_behalf_of(open.caller());
        let unlock = async |Held { family, kind, range, taking, .. }| {
            let number = open.bring_home_alone(nobody, taking.by).await?;
            let ask = op::SetLock { open: number, owner, family, kind, range, wait: false, taking };
            open.backing.call(&open.origin(nobody), ask).await
        };
        let answers = join_all(locks.unlockings().into_iter().map(unlock)).await;
        self.held_over.end(key, owner, || {
            if answers.iter().all(Result::is_ok) {
                self.handles.has_told_locks(open.ino, owner, locks.held.clone());
            } else {
                self.handles.begin_telling_locks(open.ino, owner);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use mfs::types::op::{LockFamily, Taking};

    use super::*;

    fn lock(kind: LockKind, start: u64, end: u64) -> Held {
        let (range, taking) = (LockRange { start, end }, Taking::default());
        Held { owner: LockOwner(1), family: LockFamily::Range, kind, range, taking }
    }

    fn two_ranges() -> Locks {
        let mut there = HeldLocks::default();
        there.apply(lock(LockKind::Shared, 0, 0));
        there.apply(lock(LockKind::Shared, 2, 9));
        let handle = Arc::new(Handle::Synthetic(Vec::new()));
        let since = Duration::ZERO;
        Locks { handle, held: there.clone(), there, since, used: since, is_going: false }
    }

    #[test]
    fn nothing_is_granted_that_the_home_does_not_hold() {
        let mut locks = two_ranges();
        let mut apply = |kind, start, end| locks.apply(IDLE, lock(kind, start, end));
        assert!(apply(LockKind::Unlock, 0, u64::MAX) && apply(LockKind::Shared, 3, 9));
        assert!(!apply(LockKind::Shared, 0, 2) && !apply(LockKind::Shared, 9, 10));
        assert!(!apply(LockKind::Exclusive, 3, 3));
        locks.is_going = true;
        assert!(!locks.apply(IDLE, lock(LockKind::Shared, 0, 0)));
    }

    #[test]
    fn what_the_program_holds_is_not_released() {
        let mut locks = two_ranges();
        assert_eq!(locks.unlockings(), []);
        locks.apply(IDLE, lock(LockKind::Unlock, 0, 4));
        assert_eq!(
            locks.unlockings(),
            [lock(LockKind::Unlock, 0, 0), lock(LockKind::Unlock, 2, 4)]
        );
        locks.apply(IDLE, lock(LockKind::Unlock, 5, 9));
        assert_eq!(locks.unlockings(), [lock(LockKind::Unlock, 0, 9)]);
    }
}
