//! Locks of jobs on files that are used directly: they are taken by mfsd, whose sessions they can leave when
//! the job moves to another node. A lock that this process took could not: its description is its own.
//!
//! Locks of other processes are taken here (`direct_locks`); both are on the real file and exclude each other.
//!
//! Lock order: `ServerLocks::inner` is a leaf.

use std::collections::{HashMap, HashSet};

use mfs::consent::Reclaims;
use mfs::export::Opens;
use mfs::sync::Mutex;
use mfs::types::op::{self, LockFamily, LockKind, Operation, Outcome};
use mfs::types::{Caller, Errno, FileId, LockOwner, OpenFlags, OpenId};

use super::backing::Origin;
use super::local::{Local, Whole};
use super::remote::Remote;

/// What is locked at mfsd.
#[derive(Debug)]
pub(super) struct ServerLocks {
    reclaims: Option<Reclaims>,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// Who may hold range locks, and the open of mfsd through which it took the last.
    owners: HashMap<(FileId, LockOwner), OpenId>,
    /// Which opens may hold a lock of flock(2).
    flocked: HashSet<OpenId>,
}

/// The lock that a request is about, and whose it is.
enum Whose {
    Owner(LockOwner),
    Open,
}

// === impl Whose ===

impl Whose {
    const fn of(set: &op::SetLock) -> Self {
        match set.family {
            LockFamily::Flock => Self::Open,
            LockFamily::Range => Self::Owner(set.owner),
        }
    }
}

// === impl Local ===

impl Local {
    /// Executes what is about a lock: at mfsd if it is held there, or is to be, and else here. Gives all else back.
    pub(super) async fn execute_lock(
        &self,
        server: &Remote,
        origin: &Origin<'_>,
        operation: Operation,
    ) -> Result<Result<Outcome, Errno>, Operation> {
        let (open, whose) = match &operation {
            Operation::SetLock(set) => (set.open, Whose::of(set)),
            Operation::GetLock(get) => (get.open, Whose::Owner(get.owner)),
            _ => return Err(operation),
        };
        let Some(file) = self.opens.find(open).map(|open| open.file().clone()) else {
            return Err(operation);
        };
        if !self.locks.has(&file, open, &whose) && !origin.asker.is_apart() {
            return Ok(self.lock_directly(server, origin, (open, operation)).await);
        }
        let theirs = match self.open_there(server, origin, open).await {
            Ok(theirs) => theirs,
            Err(errno) => return Ok(Err(errno)),
        };
        Ok(match operation {
            Operation::SetLock(set) => {
                if set.kind != LockKind::Unlock {
                    self.locks.note(file, open, &whose, theirs);
                }
                let set = op::SetLock { open: theirs, ..set };
                server.call(origin, Whole(set.into())).await
            }
            Operation::GetLock(get) => {
                server.call(origin, Whole(op::GetLock { open: theirs, ..get }.into())).await
            }
            other => return Err(other),
        })
    }

    /// A process closes a descriptor, and its locks on the file go.
    pub(super) async fn unlock_there(
        &self,
        server: &Remote,
        origin: &Origin<'_>,
        open: OpenId,
        owner: LockOwner,
    ) -> Result<(), Errno> {
        let Some(file) = self.opens.find(open).map(|open| open.file().clone()) else {
            return Ok(());
        };
        match self.locks.forget_owner(file, owner) {
            Some(open) => server.call(origin, op::Flush { open, owner: Some(owner) }).await,
            None => Ok(()),
        }
    }

    /// The open of mfsd beside this one.
    pub(super) async fn open_there(
        &self,
        server: &Remote,
        origin: &Origin<'_>,
        ours: OpenId,
    ) -> Result<OpenId, Errno> {
        if let Some(theirs) = self.noted.lock().get(&ours) {
            return Ok(*theirs);
        }
        let file = self.opens.find(ours).ok_or(Errno::BadF)?;
        let (open, access) = (server.new_open(), file.access());
        let flags = file.flags() - OpenFlags::DONE_AT_FIRST;
        let file = file.file().clone();
        let again = op::Open::new(file, open, access, flags);
        let mut opened = server.call(origin, again.clone()).await;
        if opened == Err(Errno::Access) {
            // The rights to the file have changed since he was let open it here.
            opened = server.call(&Origin { caller: &Caller::root(), ..*origin }, again).await;
        }
        opened.map_err(|_| Errno::NoLck)?;
        let kept = *self.noted.lock().entry(ours).or_insert(open);
        if kept != open {
            self.release(server, origin, open).await;
        }
        Ok(kept)
    }
}

// === impl ServerLocks ===

impl ServerLocks {
    /// `reclaims`: those of mfsd, if the tree has one.
    pub(super) fn new(reclaims: Option<Reclaims>) -> Self {
        Self { reclaims, inner: Mutex::default() }
    }

    /// Whether some that mfsd had taken, for whichever mount, may be missing.
    pub(super) fn are_being_reclaimed(&self) -> bool {
        self.reclaims.as_ref().is_some_and(Reclaims::are_pending)
    }

    /// Whether who asks for this may hold a lock of its family there.
    pub(super) fn has_like(&self, file: &FileId, set: &op::SetLock) -> bool {
        self.has(file, set.open, &Whose::of(set))
    }

    fn has(&self, file: &FileId, open: OpenId, whose: &Whose) -> bool {
        match whose {
            Whose::Owner(owner) => self.inner.lock().owners.contains_key(&(file.clone(), *owner)),
            Whose::Open => self.inner.lock().flocked.contains(&open),
        }
    }

    /// Before it is taken, so that it is given back whatever becomes of the answer.
    fn note(&self, file: FileId, open: OpenId, whose: &Whose, theirs: OpenId) {
        let mut inner = self.inner.lock();
        match whose {
            Whose::Owner(owner) => {
                inner.owners.insert((file, *owner), theirs);
            }
            Whose::Open => {
                inner.flocked.insert(open);
            }
        }
    }

    fn forget_owner(&self, file: FileId, owner: LockOwner) -> Option<OpenId> {
        self.inner.lock().owners.remove(&(file, owner))
    }

    /// An open has ended, and its part at mfsd.
    pub(super) fn forget(&self, open: OpenId, theirs: OpenId) {
        let mut inner = self.inner.lock();
        inner.flocked.remove(&open);
        inner.owners.retain(|_, through| *through != theirs);
    }
}
