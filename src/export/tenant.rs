//! `Tenant`: what one session owns in an export, as a value whose end gives everything back.
//!
//! Lock order: `Tenant::owners`, then `RangeCarrier::held` or `Description::through`, which are leaves.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use super::fd_budget::{FdBudget, FdSlot};
use super::pinned::InodeKey;
use super::sys;
use crate::sync::Mutex;
use crate::types::op::{LockFamily, LockKind, LockRange, Taking};
use crate::types::{Errno, Held, HeldLocks, InodeNo, LockOwner, MAX_RANGES, NodeId};

/// A session's share of the descriptors, and its lock owners: the same number of another session is
/// another owner. When it is dropped, all its range locks are released.
#[derive(Debug)]
pub struct Tenant {
    /// The peer whose session it is; `None` for the node itself.
    pub(super) holder: Option<NodeId>,
    pub(super) budget: FdBudget,
    pub(super) owners: Mutex<BTreeMap<(InodeKey, LockOwner), Arc<Description>>>,
}

/// The open description that carries all range locks of one owner on one file.
#[derive(Debug)]
pub(super) struct Description {
    /// Shared with a session to which its owner moves.
    pub(super) carrier: Arc<RangeCarrier>,
    /// Whether it is open for writing too, so that it can carry exclusive locks.
    pub(super) writes: bool,
    /// The serials of the opens that its owner has locked through, and that are not closed.
    pub(super) through: Mutex<BTreeSet<u64>>,
    /// The number of the file.
    pub(super) number: InodeNo,
    /// How something was locked last.
    pub(super) taken: Mutex<Taken>,
    /// Its share of the descriptors, unless it is that of an open.
    pub(super) _slot: Option<FdSlot>,
}

/// What has the range locks of one owner in the kernel; with the last holder they are released.
///
/// It is the description of the open that the owner locks through, if no other owner has locks on that: one of its own
/// would look like another process that uses the file (`local_use`).
#[derive(Debug)]
pub(super) struct RangeCarrier {
    fd: Arc<OwnedFd>,
    /// Set as long as locks are on the open's own description.
    lent: Option<Arc<AtomicBool>>,
    /// What is locked on it, all as of one owner.
    held: Mutex<HeldLocks>,
}

/// Who took a lock, and when.
#[derive(Debug, Clone, Copy)]
pub(super) struct Taken {
    pub(super) taking: Taking,
    pub(super) at: Instant,
}

// === impl RangeCarrier ===

impl RangeCarrier {
    /// A description that was made for this.
    pub(super) fn new(fd: OwnedFd) -> Self {
        Self { fd: Arc::new(fd), lent: None, held: Mutex::default() }
    }

    /// That of an open, unless it is `lent` to another owner.
    pub(super) fn of_open(fd: &Arc<OwnedFd>, lent: &Arc<AtomicBool>) -> Option<Self> {
        let is_free = !lent.swap(true, Ordering::AcqRel);
        is_free.then(|| Self {
            fd: Arc::clone(fd),
            lent: Some(Arc::clone(lent)),
            held: Mutex::default(),
        })
    }

    /// Takes, changes or releases a lock.
    ///
    /// # Errors
    /// ENOLCK if there would be more than [`MAX_RANGES`]; those of fcntl(2) with F_OFD_SETLK.
    pub(super) fn set(&self, kind: LockKind, range: LockRange) -> Result<(), Errno> {
        // The last byte that a file can have stands for its end (fs/locks.c, `OFFSET_MAX`).
        let end = if range.end >= i64::MAX.cast_unsigned() { u64::MAX } else { range.end };
        let (range, taking) = (LockRange { end, ..range }, Taking::default());
        let lock = Held { owner: LockOwner(0), family: LockFamily::Range, kind, range, taking };
        let mut held = self.held.lock();
        // It adds itself at most, and one more if it lies in the middle of another.
        if held.len() + 2 > MAX_RANGES && range.start <= range.end {
            let mut after = held.clone();
            after.apply(lock);
            if after.len() > MAX_RANGES {
                return Err(Errno::NoLck);
            }
        }
        sys::set_range_lock(&self.fd, kind, range)?;
        held.apply(lock);
        Ok(())
    }

    /// The ranges that are locked on it, in the order of their bytes.
    pub(super) fn ranges(&self) -> Vec<(LockKind, LockRange)> {
        self.held.lock().iter().map(|lock| (lock.kind, lock.range)).collect()
    }

    /// Whether there are none.
    pub(super) fn is_empty(&self) -> bool {
        self.held.lock().is_empty()
    }
}

impl AsFd for RangeCarrier {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl Drop for RangeCarrier {
    fn drop(&mut self) {
        // Closing releases those of a description that has no other use.
        let Some(lent) = &self.lent else { return };
        if let Err(error) = sys::set_range_lock(&self.fd, LockKind::Unlock, LockRange::ALL) {
            return tracing::debug!("descriptor {} stays locked: {error}", self.fd.as_raw_fd());
        }
        lent.store(false, Ordering::Release);
    }
}

// === impl Tenant ===

impl Tenant {
    /// A holder of at most `descriptors` of the budget: this peer, or the node itself.
    pub fn new(budget: &FdBudget, descriptors: usize, holder: Option<NodeId>) -> Arc<Self> {
        Arc::new(Self { holder, budget: budget.part(descriptors), owners: Mutex::default() })
    }

    /// Releases the range locks of owners that have locked through this open, which is closed for good, and through none that is left.
    ///
    /// An owner is a process or, with F_OFD_SETLK, an open description. The kernel does not say which, nor
    /// does it say that a description's locks end (locks_remove_posix leaves that to the file system). A
    /// process has lost its locks before, when it closed its descriptor (`OpenFile::release_owner`),
    /// unless that has failed.
    pub(super) fn release_through(&self, inode: InodeKey, serial: u64) {
        let of_file = (inode, LockOwner(0))..=(inode, LockOwner(u64::MAX));
        let ends = |held: &Description| {
            let mut through = held.through.lock();
            through.remove(&serial) && through.is_empty()
        };
        let ended: Vec<_> = self.owners.lock().extract_if(of_file, |_, held| ends(held)).collect();
        drop(ended); // closes them outside of the lock
    }

    /// How many descriptors it holds.
    pub fn descriptors(&self) -> usize {
        self.budget.taken()
    }
}
