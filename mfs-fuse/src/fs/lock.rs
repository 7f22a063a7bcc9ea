//! Locks, taken on the real file at its home node.

use std::sync::Arc;
use std::time::Duration;

use mfs::clock::since_boot;
use mfs::types::op::{self, HeldLock, LockFamily, LockKind, LockRange, OpenLock, Taking};
use mfs::types::{Errno, Held, InodeNo, LockOwner};
use tokio_util::sync::CancellationToken;

use super::MountedFs;
use super::backing::Origin;
use super::handle_map::{Fh, Handle, OpenFile};
use super::pages::Key;
use super::process::Asker;
use super::write_behind::{attr_in, unless_killed};

/// Between two attempts: a lock that was not given back through this mount is found free so late at most. In a crowd a caller
/// waits for several (`lock_waiters`).
const SLICE: Duration = Duration::from_millis(20);

/// How long a lock that was refused is given for the opens that were closed before: the kernel hands them
/// in first, but to another thread perhaps.
const OVERTAKEN: Duration = Duration::from_millis(1);

/// Longest wait for closed opens to be gone at their home.
const SETTLED: Duration = Duration::from_secs(2);

/// A lock as the kernel asks for it.
#[derive(Debug, Clone, Copy)]
pub struct AskedLock {
    /// What the kernel calls its owner.
    pub named: LockOwner,
    /// See [`Asker::taking`].
    pub pid: u32,
    /// By which system call.
    pub family: LockFamily,
    /// What it excludes.
    pub kind: LockKind,
    /// Its bytes; all with flock(2).
    pub range: LockRange,
}

// === impl MountedFs ===

impl MountedFs {
    /// Which lock would stand in the way.
    pub async fn get_lock(
        self: &Arc<Self>,
        asker: Asker,
        fh: Fh,
        owner: LockOwner,
        kind: LockKind,
        range: LockRange,
    ) -> Result<HeldLock, Errno> {
        let handle = self.handle(asker, fh).await?;
        let open = handle.as_open().ok_or(Errno::BadF)?;
        let key = (open.node, open.home);
        unless_killed(asker, self.release_held_over(key, None)).await?;
        self.bring_locks_home(asker, key, kind).await?;
        let owner = open.owner(fh, owner);
        let ask = op::GetLock { open: open.bring_home(asker).await?, owner, kind, range };
        open.backing.call(&open.origin(asker), ask).await
    }

    /// Takes, changes or releases a lock. `waiting`: whether until it is granted, and what interrupts that or the wait for its home.
    pub async fn set_lock(
        self: &Arc<Self>,
        asker: Asker,
        fh: Fh,
        AskedLock { named, pid, family, kind, range }: AskedLock,
        waiting: (bool, &CancellationToken),
    ) -> Result<(), Errno> {
        let handle = self.handle(asker, fh).await?;
        let open = handle.as_open().ok_or(Errno::BadF)?;
        let (owner, by) = open.holder((asker, fh), family, named);
        let lock = Held { owner, family, kind, range, taking: asker.taking(pid, by) };
        if family == LockFamily::Range || open.writes_behind {
            Self::know_job(open, asker);
        }
        if self.lock_here(&handle, lock) {
            return Ok(());
        }
        if family == LockFamily::Flock {
            return self.flock_there(asker, open, lock, waiting).await;
        }
        if self.hold_over(&handle, lock) {
            return Ok(());
        }
        let key = (open.node, open.home);
        self.handles.locks(open.ino, owner);
        let done = async {
            let whose = (kind != LockKind::Exclusive).then_some(owner);
            unless_killed(asker, self.release_held_over(key, whose)).await?;
            self.bring_locks_home(asker, key, kind).await?;
            self.set_lock_there(asker, open, lock, waiting).await
        };
        let done = done.await;
        self.held_over.pace.end(since_boot(), key, owner);
        // An unlocking is done though nobody waits for it any more.
        if kind == LockKind::Unlock && done.is_err() {
            self.handles.begin_telling_locks(open.ino, owner);
        }
        self.handles.has_locked(open.ino, owner, done.is_ok().then_some(lock));
        done
    }

    /// See [`OpenFile::has_own_locks`].
    pub(crate) fn has_own_locks(&self, fh: Fh) -> bool {
        let handle = self.handles.find(fh);
        handle.as_deref().and_then(Handle::as_open).is_some_and(OpenFile::has_own_locks)
    }

    /// Releases the range locks of an owner whose close(2) has failed, when what was written under them is at home.
    pub(super) async fn unlock_later(self: Arc<Self>, key: Key, ino: InodeNo, owner: LockOwner) {
        self.write_kept(key).await;
        self.backlog.settle(key).await;
        let _turn = self.unlockings.turn(key).await;
        // Without an open they have gone with the last. Of who has locked anew all go with his next close(2).
        let any = self.handles.any_of(ino, false).filter(|_| !self.handles.may_lock(ino, owner));
        let Some(open) = any.as_deref().and_then(Handle::as_open) else { return };
        let Some(number) = open.number() else { return };
        let origin = open.origin(Asker::on_behalf_of(open.caller()));
        let flush = op::Flush { open: number, owner: Some(owner) };
        if open.backing.call(&origin, flush).await == Err(Errno::Io) {
            // That writes were lost is said once.
            self.conflicts.owe(key, self.handles.writers_of(open.node, open.home), Errno::Io);
        }
        self.lock_waiters.wake(ino);
    }

    /// HDF5 and its like lock each file that they read as soon as they have opened it: that goes with the opening.
    async fn flock_there(
        self: &Arc<Self>,
        asker: Asker,
        open: &OpenFile,
        lock: Held,
        waiting: (bool, &CancellationToken),
    ) -> Result<(), Errno> {
        self.bring_flock_home(asker, open, lock).await?;
        let Taking { pid, namespace, .. } = lock.taking;
        if lock.kind == LockKind::Shared
            && open.bring_home_locked(asker, OpenLock { pid, namespace }).await?
        {
            return self.settle_pages(asker, open).await;
        }
        self.set_lock_there(asker, open, lock, waiting).await
    }

    async fn set_lock_there(
        &self,
        asker: Asker,
        open: &OpenFile,
        lock: Held,
        (wait, interruption): (bool, &CancellationToken),
    ) -> Result<(), Errno> {
        let Held { owner, family, kind, range, taking } = lock;
        let number = open.bring_home_alone(asker, taking.by).await?;
        // An unlocking is not given up: made again, it could be overtaken by its first copy, which would release a later lock.
        let heeded = (kind != LockKind::Unlock).then_some(interruption);
        let origin = Origin { interruption: heeded, ..open.origin(asker) };
        if kind != LockKind::Exclusive {
            // Whoever has it next sees what was stored under it.
            self.settle_pages(asker, open).await?;
        }
        let mut settled = false;
        // Who may be about to be restored does not wait before that is known.
        let (mut waits, mut taking) = (wait && !asker.is_apart(), taking);
        taking.is_new = true;
        // A server waits by itself, the export never does.
        let waiter = self.lock_waiters.add(open.ino);
        loop {
            let ask = op::SetLock { open: number, owner, family, kind, range, wait: waits, taking };
            let answer = self.ask_for_lock(open, &origin, ask).await;
            if answer.is_ok() && kind != LockKind::Exclusive {
                // Beside a shared one the next may get his, too.
                self.lock_waiters.wake(open.ino);
            }
            if answer == Err(Errno::Again) && kind != LockKind::Unlock {
                if taking.parked.is_some() {
                    return Err(Errno::NoLck);
                }
                taking.parked = self.parked(asker).await;
                taking.is_new = taking.parked.is_none();
                let knew = std::mem::replace(&mut waits, wait && taking.parked.is_none());
                if taking.parked.is_some() || waits && !knew {
                    continue;
                }
            }
            match answer {
                Err(Errno::Again) if !wait && !settled => {
                    settled = true;
                    self.settle(open.ino).await;
                }
                Err(Errno::Again) if wait && kind != LockKind::Unlock => {
                    if interruption.is_cancelled() {
                        return Err(Errno::Intr);
                    }
                    let pause = SLICE * waiter.slices();
                    let woken = interruption.run_until_cancelled(waiter.woken());
                    let _ = tokio::time::timeout(pause, woken).await; // either way it is time to try
                }
                Ok(()) if kind != LockKind::Unlock => {
                    // What was read before is not what the last holder has left.
                    return self.settle_pages(asker, open).await;
                }
                answer => return answer,
            }
        }
    }

    /// Asks the home once. If nobody else has the file open it is locked here from then on.
    pub(super) async fn ask_for_lock(
        &self,
        open: &OpenFile,
        origin: &Origin<'_>,
        ask: op::SetLock,
    ) -> Result<(), Errno> {
        let cache = self.cache.node(open.node);
        let (stamp, is_lasting) = (cache.stamp(), ask.taking.reads_on);
        let answer = open.backing.call_leased(origin, ask).await;
        if let Some(attr) = attr_in(&answer.changed, open.home) {
            self.cache.behind.granted(&cache, stamp, open.node, answer.leases, attr, is_lasting);
            self.cache.behind.doubt_attr((open.node, open.home));
            cache.note_attr(since_boot(), stamp, &answer.clone().map(|()| attr.clone()));
        }
        answer.result
    }

    /// Waits until the kernel keeps nothing of the file that it may not keep: where programs of the home
    /// use the file directly and nothing is leased, locks are what orders stores and loads.
    async fn settle_pages(&self, asker: Asker, open: &OpenFile) -> Result<(), Errno> {
        let mut settled = std::pin::pin!(self.cache.pages.settle((open.node, open.home)));
        while tokio::time::timeout(SLICE, &mut settled).await.is_err() {
            if asker.is_killed() {
                return Err(Errno::Intr);
            }
        }
        Ok(())
    }

    /// Waits until opens of the file that are closed already are gone at their home, with their locks: on
    /// one machine close(2) has released them when it returns, here the kernel does not wait for that.
    async fn settle(&self, ino: InodeNo) {
        let gone = async {
            tokio::time::sleep(OVERTAKEN).await;
            while self.handles.is_any_leaving(ino) {
                tokio::time::sleep(OVERTAKEN).await;
            }
        };
        // If the home does not answer, its refusal stands.
        let _ = tokio::time::timeout(SETTLED, gone).await;
    }
}
