//! Locks on this node's own files that this process takes, or asks about, by itself, without a message to mfsd.
//!
//! The file tells the truth about the locks of other mounts but in two cases, which concern only what mfsd has claimed
//! (`mfs::consent`). While it is away they are missing, and then it is waited for. And shared ones may be held over (`held_over`),
//! which only mfsd can ask back.

use std::time::Duration;

use mfs::export::Opens;
use mfs::telemetry::metrics::MOUNT_DIRECT_OPERATIONS;
use mfs::types::op::{GetLock, LockFamily, LockKind, Operation, Outcome, SetLock};
use mfs::types::{Errno, Held, OpenId};

use super::MountedFs;
use super::backing::{Backing, Origin};
use super::handle_map::Fh;
use super::home_open::HomeOpen;
use super::local::Local;
use super::lock::AskedLock;
use super::process::Asker;
use super::remote::Remote;

/// Between two looks whether mfsd is back.
const PAUSE: Duration = Duration::from_millis(20);

// === impl MountedFs ===

impl MountedFs {
    /// [`Self::set_lock`] of an own file that nobody has claimed, if it is granted; does not wait. `false`: it takes the
    /// usual way.
    pub fn lock_own_at_once(
        &self,
        asker: Asker,
        fh: Fh,
        AskedLock { named, pid, family, kind, range }: AskedLock,
    ) -> bool {
        let Some(handle) = self.handles.find(fh) else { return false };
        let Some(open) = handle.as_open().filter(|open| open.check().is_ok()) else { return false };
        let Backing::Local(local) = &open.backing else { return false };
        let Some(number) = open.home_open().and_then(HomeOpen::unshared) else { return false };
        if !local.is_unclaimed(open.home) || self.unlockings.is_taken((open.node, open.home)) {
            return false;
        }
        let (owner, by) = open.holder((asker, fh), family, named);
        let taking = asker.taking(pid, by);
        let set = SetLock { open: number, owner, family, kind, range, wait: false, taking };
        let is_at_server =
            local.opens.find(number).is_none_or(|it| local.locks.has_like(it.file(), &set));
        if is_at_server || asker.is_apart() {
            return false;
        }
        let lock = || local.export().lock_at_once(open.caller(), &set, &*local.opens);
        let is_done = match family {
            LockFamily::Flock => lock(),
            LockFamily::Range => {
                self.handles.locks(open.ino, owner);
                let granted = lock().then_some(Held { owner, family, kind, range, taking });
                self.handles.has_locked(open.ino, owner, granted);
                granted.is_some()
            }
        };
        if !is_done {
            return false;
        }
        MOUNT_DIRECT_OPERATIONS.count(&set.into());
        if kind != LockKind::Exclusive {
            self.lock_waiters.wake(open.ino);
        }
        true
    }
}

// === impl Local ===

impl Local {
    /// Executes an operation about the locks of an open.
    pub(super) async fn lock_directly(
        &self,
        server: &Remote,
        origin: &Origin<'_>,
        (open, operation): (OpenId, Operation),
    ) -> Result<Outcome, Errno> {
        let asked = match &operation {
            Operation::SetLock(set) if set.kind == LockKind::Unlock => {
                return self.execute(origin.caller, operation).await;
            }
            Operation::GetLock(get) => Some(get.clone()),
            _ => None,
        };
        self.await_reclaims(origin, open).await?;
        let outcome = self.execute(origin.caller, operation).await?;
        if let (Some(get), Outcome::Lock(found)) = (asked, &outcome)
            && found.may_be_held_over()
            && self.ask_back(server, origin, &get).await
        {
            return self.execute(origin.caller, get.into()).await;
        }
        // If mfsd has ended just now, who held the lock hears of it before this program goes on. It is taken in any case.
        let _ = self.await_reclaims(origin, open).await;
        Ok(outcome)
    }

    /// Waits until the locks that other mounts may hold of an open file are on it.
    async fn await_reclaims(&self, origin: &Origin<'_>, open: OpenId) -> Result<(), Errno> {
        let are_missing = || self.may_be_claimed(open) && self.locks.are_being_reclaimed();
        if !are_missing() {
            return Ok(());
        }
        let waiting = async {
            while are_missing() {
                if origin.gives_up_lock() {
                    return Err(Errno::Intr);
                }
                tokio::time::sleep(PAUSE).await;
            }
            Ok(())
        };
        self.in_time(waiting).await
    }

    /// Has the shared locks released that are held over on a file. Whether mfsd has seen to it; its answer may name a lock of who asks.
    async fn ask_back(&self, server: &Remote, origin: &Origin<'_>, get: &GetLock) -> bool {
        // An open for writing has done that.
        let only_reads = self.opens.find(get.open).is_some_and(|open| !open.access().writes());
        if !only_reads || !self.may_be_claimed(get.open) {
            return false;
        }
        let Ok(open) = self.open_there(server, origin, get.open).await else { return false };
        server.call(origin, GetLock { open, ..get.clone() }).await.is_ok()
    }

    fn may_be_claimed(&self, open: OpenId) -> bool {
        self.opens.find(open).is_some_and(|open| !self.is_unclaimed(open.number()))
    }
}
