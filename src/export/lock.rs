//! Locks of applications, taken on the real file, so that they exclude local processes too.
//!
//! A range lock belongs to an owner: it is taken on an open description that no other owner locks through (OFD),
//! since a lock of the process (F_SETLK) would be the daemon's, one for all callers. flock(2) belongs to
//! the open, and is taken on the open's description. Nothing here waits for a lock.

use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustix::fs::{FlockOperation, OFlags, flock};

use super::held::Flocked;
use super::hidden::inode_key;
use super::mounts::{reopen, stat};
use super::open_file::{Body, OpenFile};
use super::pinned::InodeKey;
use super::sys;
use super::tenant::{Description, RangeCarrier, Taken};
use crate::clock;
use crate::sync::Mutex;
use crate::types::op::{HeldLock, LockFamily, LockKind, LockRange, SetLock, Taking};
use crate::types::{Errno, LockOwner};

impl OpenFile {
    /// Which range lock stands in the way of this one.
    ///
    /// # Errors
    /// Those of fcntl(2) with F_OFD_GETLK.
    pub fn get_lock(
        &self,
        owner: LockOwner,
        kind: LockKind,
        range: LockRange,
    ) -> Result<HeldLock, Errno> {
        let free = HeldLock { kind: LockKind::Unlock, range, pid: 0 };
        if kind == LockKind::Unlock {
            return Err(Errno::Inval);
        }
        let description = self.0.tenant.owners.lock().get(&(self.inode()?, owner)).cloned();
        let conflict = match description {
            // Its own description, or it would be told of its own locks.
            Some(description) => sys::get_range_lock(&description.carrier, kind, range)?,
            None if self.0.lent.load(Ordering::Acquire) => {
                // Nor of those of another owner that are on this one.
                let _slot = self.0.tenant.budget.take()?;
                let apart = reopen(self.descriptor()?, OFlags::RDONLY)?;
                sys::get_range_lock(&apart, kind, range)?
            }
            None => sys::get_range_lock(self.descriptor()?, kind, range)?,
        };
        Ok(conflict.map_or(free, |found| HeldLock {
            kind: found.kind,
            range: found.range,
            pid: found.pid,
        }))
    }

    /// Takes, changes or releases a lock for a process: the one that is named, or `opener`.
    ///
    /// # Errors
    /// EAGAIN if another holds one in its way; EBADF if the open does not permit it.
    pub fn set_lock(&self, lock: &SetLock, opener: u32) -> Result<(), Errno> {
        let SetLock { owner, family, kind, range, .. } = *lock;
        let pid = if lock.taking.pid == 0 { opener } else { lock.taking.pid };
        let taking = Taking { pid, parked: None, is_new: false, ..lock.taking };
        match family {
            LockFamily::Flock => self.flock(kind, taking),
            LockFamily::Range => self.set_range_lock(owner, kind, range, taking),
        }
    }

    /// Releases all range locks of an owner on this file: close(2) of any of its descriptors does.
    ///
    /// # Errors
    /// Those of looking at the file.
    pub fn release_owner(&self, owner: LockOwner) -> Result<(), Errno> {
        if matches!(self.0.body, Body::File(_)) {
            let description = self.0.tenant.owners.lock().remove(&(self.inode()?, owner));
            drop(description); // closes it, and with it go its locks
        }
        Ok(())
    }

    fn flock(&self, kind: LockKind, taking: Taking) -> Result<(), Errno> {
        // Held over the system call, which does not wait, so that what is noted is what is held.
        let mut held = self.0.flocked.lock();
        let (before, operation) = (
            held.take(),
            match kind {
                LockKind::Shared => FlockOperation::NonBlockingLockShared,
                LockKind::Exclusive => FlockOperation::NonBlockingLockExclusive,
                LockKind::Unlock => FlockOperation::NonBlockingUnlock,
            },
        );
        let carrier = match &before {
            Some(before) => Arc::clone(&before.carrier),
            None => self.flock_carrier()?,
        };
        // If it fails, the lock that was held is gone: the kernel gives it up before it tries for the new one
        // (flock(2)).
        flock(carrier.as_fd(), operation)?;
        *held = match before {
            _ if kind == LockKind::Unlock => None,
            Some(before) if before.kind == kind => Some(before),
            _ => Some(Flocked { kind, taking, since: clock::now(), carrier }),
        };
        Ok(())
    }

    fn set_range_lock(
        &self,
        owner: LockOwner,
        kind: LockKind,
        range: LockRange,
        taking: Taking,
    ) -> Result<(), Errno> {
        let permitted = match kind {
            LockKind::Shared => self.access().reads(),
            LockKind::Exclusive => self.access().writes(),
            LockKind::Unlock => true,
        };
        if !permitted {
            return Err(Errno::BadF);
        }
        let key = (self.inode()?, owner);
        let mut new: Option<Arc<Description>> = None;
        // Held over the system call, which does not wait, so that two requests of one owner do not make
        // two descriptions that exclude each other.
        let mut owners = self.0.tenant.owners.lock();
        let description = loop {
            match (owners.get(&key), new.take()) {
                (Some(held), _) if held.writes || kind != LockKind::Exclusive => {
                    held.through.lock().insert(self.0.serial);
                    break Arc::clone(held);
                }
                (None, _) if kind == LockKind::Unlock => return Ok(()),
                (None, Some(first)) => break first,
                (Some(held), Some(wider)) => {
                    // A description locks through itself alone, and this open permits what that one did not.
                    held.move_locks_to(&wider)?;
                    owners.insert(key, Arc::clone(&wider));
                    break wider;
                }
                (_, None) => {
                    // That may wait for the session to return a lease, and it closes files on the way.
                    drop(owners);
                    new = Some(self.describe()?);
                    owners = self.0.tenant.owners.lock();
                }
            }
        };
        description.carrier.set(kind, range)?;
        if kind != LockKind::Unlock {
            *description.taken.lock() = Taken { taking, at: clock::now() };
        }
        // A client forgets an owner that holds nothing, and will not say when that closes the file.
        if description.carrier.is_empty() {
            owners.remove(&key);
        } else {
            owners.entry(key).or_insert(description);
        }
        Ok(())
    }

    /// A description without locks that can carry what this open may lock.
    fn describe(&self) -> Result<Arc<Description>, Errno> {
        let writes = self.access().writes();
        let own = match &self.0.body {
            Body::File(fd) if self.access().reads() => RangeCarrier::of_open(fd, &self.0.lent),
            _ => None,
        };
        let (carrier, slot) = match own {
            Some(own) => (own, None),
            None => {
                let slot = self.0.tenant.budget.take()?;
                // With the server's own rights: the open has established the caller's. For reading too, since
                // the owner may have a second open for reading and lock through that.
                // It writes nothing, and a file that is append-only is opened in no other way (chattr(1)).
                let flags = if writes { OFlags::RDWR | OFlags::APPEND } else { OFlags::RDONLY };
                (RangeCarrier::new(reopen(self.descriptor()?, flags)?), Some(slot))
            }
        };
        Ok(Arc::new(Description {
            carrier: Arc::new(carrier),
            writes,
            through: Mutex::new([self.0.serial].into()),
            number: self.0.number,
            taken: Mutex::new(Taken { taking: Taking::default(), at: clock::now() }),
            _slot: slot,
        }))
    }

    /// What the kernel calls the file.
    ///
    /// # Errors
    /// Those of statx(2).
    pub fn inode(&self) -> Result<InodeKey, Errno> {
        if let Some(known) = self.0.inode.get() {
            return Ok(*known);
        }
        let inode = inode_key(&stat(self.descriptor()?.as_fd())?);
        Ok(*self.0.inode.get_or_init(|| inode))
    }
}

// === impl Description ===

impl Description {
    /// Takes on another description the locks that this one has and that one has not: shared ones, where this
    /// one is not open for writing; these do not exclude each other, so at no moment are they given up.
    pub(super) fn move_locks_to(&self, other: &Self) -> Result<(), Errno> {
        let through = self.through.lock().clone();
        other.through.lock().extend(through);
        self.carrier
            .ranges()
            .into_iter()
            .try_for_each(|(kind, range)| other.carrier.set(kind, range))
    }
}
