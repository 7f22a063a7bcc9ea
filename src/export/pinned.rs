//! Files that have no kernel handle are pinned by an O_PATH descriptor while peers may know them.
//!
//! Bounded: the file that was not asked for longest is forgotten first, and is stale from then on. A path finds it again,
//! but a working directory does not. So directories that were used by their ids have half of the table for themselves,
//! and the use of one counts for those above it, to which a walk comes back.
//!
//! Lock order: `Pinned::swept` is never waited for; `Pinned::table` is a leaf.

use std::collections::{BTreeMap, HashMap};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use rustix::fs::{AtFlags, StatxFlags, statx};

use super::fd_budget::{FdBudget, FdSlot};
use super::file_id::FileRef;
use super::mounts::{Mount, MountKey};
use crate::sync::Mutex;
use crate::types::Errno;

/// How many pins one sweep looks at, by a system call each.
const SWEEP: usize = 4_096;

/// The table of one lifetime of an export.
#[derive(Debug)]
pub(super) struct Pinned {
    life: u64,
    budget: FdBudget,
    table: Mutex<Table>,
    /// The index with which the next sweep begins.
    swept: Mutex<u64>,
}

#[derive(Debug, Default)]
struct Table {
    by_index: BTreeMap<u64, Pin>,
    /// The mount belongs to it: one file may be reached through one that is read-only and one that is not.
    by_inode: HashMap<(MountKey, InodeKey), u64>,
    /// Last use to index, the oldest first, of directories that were used by their ids.
    entered: BTreeMap<u64, u64>,
    /// The same of all other files.
    others: BTreeMap<u64, u64>,
    last_index: u64,
    last_use: u64,
}

/// Device (major, minor) and number: no other file has them while this one is pinned or open.
pub type InodeKey = ((u32, u32), u64);

#[derive(Debug)]
struct Pin {
    fd: Arc<OwnedFd>,
    mount: Arc<Mount>,
    inode: (MountKey, InodeKey),
    used: u64,
    /// The index of the directory that this one was in when it was last entered.
    parent: Option<u64>,
    _slot: FdSlot,
}

// === impl Pinned ===

impl Pinned {
    /// An empty table, which may use a quarter of the budget.
    pub(super) fn new(budget: &FdBudget) -> Self {
        let budget = budget.part((budget.limit() / 4).max(1));
        Self { life: rand::random(), budget, table: Mutex::default(), swept: Mutex::default() }
    }

    /// Pins a file, and answers what names it from now on: the same as before if it is pinned already.
    ///
    /// # Errors
    /// ENFILE or EMFILE if there is no descriptor left even after forgetting others.
    pub(super) fn pin(
        &self,
        fd: impl AsFd,
        mount: &Arc<Mount>,
        inode: InodeKey,
    ) -> Result<FileRef, Errno> {
        let inode = (mount.key, inode);
        let mut table = self.table.lock();
        let index = match table.by_inode.get(&inode).copied() {
            Some(index) => index,
            None => {
                let slot = loop {
                    match self.budget.take() {
                        Ok(slot) => break slot,
                        Err(errno) if !table.forget_oldest() => return Err(errno),
                        Err(_) => {}
                    }
                };
                let fd = Arc::new(rustix::io::fcntl_dupfd_cloexec(fd, 0)?);
                let mount = Arc::clone(mount);
                table.insert(Pin { fd, mount, inode, used: 0, parent: None, _slot: slot })
            }
        };
        table.touch(index);
        Ok(FileRef::Pinned { life: self.life, index })
    }

    /// The pinned file: a descriptor of its own, and its mount.
    ///
    /// # Errors
    /// ESTALE if it was forgotten, or belongs to another lifetime.
    pub(super) fn find(&self, life: u64, index: u64) -> Result<(OwnedFd, Arc<Mount>), Errno> {
        if life != self.life {
            return Err(Errno::Stale);
        }
        let mut table = self.table.lock();
        table.touch(index);
        let pin = table.by_index.get(&index).ok_or(Errno::Stale)?;
        Ok((rustix::io::fcntl_dupfd_cloexec(&pin.fd, 0)?, Arc::clone(&pin.mount)))
    }

    /// A directory is used by its id. `parent` is the one that it is in, unless it is the root of its mount.
    pub(super) fn enter(&self, index: u64, parent: Option<InodeKey>) {
        self.table.lock().enter(index, parent);
    }

    /// Lets a file go that has no name any more: the pin alone would keep its space.
    pub(super) fn forget(&self, index: u64) {
        self.table.lock().forget(index);
    }

    /// The same for those that nobody asks for any more, as is usual after a removal: some of them with each call.
    pub(super) fn sweep(&self, is_needed: impl Fn(&FileRef) -> bool) {
        // A file system that hangs holds up one thread, not one more with each call.
        let Some(mut swept) = self.swept.try_lock() else { return };
        let table = self.table.lock();
        let mut rest = table.by_index.range(*swept..).map(|(index, _)| *index);
        let indices: Vec<_> = rest.by_ref().take(SWEEP).collect();
        *swept = rest.next().unwrap_or(0);
        drop(table);
        let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC | AtFlags::NO_AUTOMOUNT;
        for index in indices {
            // It is closed without the lock: to free a large file takes long.
            let fd = self.table.lock().by_index.get(&index).map(|pin| Arc::clone(&pin.fd));
            let stat = fd.as_ref().and_then(|fd| statx(fd, c"", flags, StatxFlags::NLINK).ok());
            if stat.is_some_and(|stat| stat.stx_nlink == 0)
                && !is_needed(&FileRef::Pinned { life: self.life, index })
            {
                self.forget(index);
            }
        }
    }
}

// === impl Table ===

impl Table {
    fn insert(&mut self, pin: Pin) -> u64 {
        self.last_index += 1;
        self.by_inode.insert(pin.inode, self.last_index);
        self.by_index.insert(self.last_index, pin);
        self.last_index
    }

    fn touch(&mut self, index: u64) {
        if let Some(pin) = self.by_index.get_mut(&index) {
            let is_entered = self.entered.contains_key(&pin.used);
            let queue = if is_entered { &mut self.entered } else { &mut self.others };
            queue.remove(&pin.used);
            self.last_use += 1;
            pin.used = self.last_use;
            queue.insert(self.last_use, index);
        }
    }

    fn enter(&mut self, index: u64, parent: Option<InodeKey>) {
        let Some(pin) = self.by_index.get_mut(&index) else { return };
        pin.parent = parent.and_then(|parent| self.by_inode.get(&(pin.mount.key, parent)).copied());
        self.others.remove(&pin.used);
        self.entered.insert(pin.used, index);
        // Each once: after renames, directories may seem to lie in each other.
        let (before, mut above) = (self.last_use, pin.parent);
        while let Some(index) = above
            && let Some(pin) = self.by_index.get(&index).filter(|pin| pin.used <= before)
        {
            above = pin.parent;
            self.touch(index);
        }
    }

    fn forget_oldest(&mut self) -> bool {
        let longer =
            if self.entered.len() > self.others.len() { &self.entered } else { &self.others };
        let Some(index) = longer.first_key_value().map(|(_, index)| *index) else {
            return false;
        };
        self.forget(index);
        true
    }

    fn forget(&mut self, index: u64) {
        if let Some(pin) = self.by_index.remove(&index) {
            self.by_inode.remove(&pin.inode);
            self.entered.remove(&pin.used);
            self.others.remove(&pin.used);
        }
    }
}
