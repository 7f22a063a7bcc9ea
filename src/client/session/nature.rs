//! What the session must know of an operation: how it travels, what it leaves behind, whether it may be
//! done again. Pure facts, one exhaustive `match` each where a new operation must be thought about.

use crate::types::op::{Flush, LockKind, Operation, Read, Release, SetLock, Write};
use crate::types::{FallocateMode, OpenFlags, OpenId, SetTime, SetXattrMode};

/// One page. For more a server may wait for room, and the returns of leases would wait behind that.
const SMALL_READ: u32 = 4 << 10;

/// How an operation queues. Each class has its own limit, so that none can starve another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Class {
    /// Opening again and taking locks again in a new session; before everything else.
    Reclaim,
    /// Opening again what has taken too long for that; beside everything else, and for as long as it takes.
    LateOpen,
    /// Opens and locks that programs have already. They are told before a lease is returned, so they may not queue behind what
    /// waits for that.
    Telling,
    /// Changes of directories that programs were answered already; likewise. A removal may wait for an open to be told.
    Deferred,
    /// Attributes of open files. A kernel needs them before it lets go of a page that it is filling, or knows a new length.
    OpenAttr,
    /// Small requests that are answered soon.
    Control,
    /// Locks that may be waited for: unlocking must not queue behind them.
    LockWait,
    /// Readings of [`SMALL_READ`] bytes at most: they go with small requests, and so overtake the mebibytes that are under way.
    SmallRead,
    /// File data.
    Bulk,
    /// File data of the kernel's page cache, or that was kept back. Of its own, since what another session waits for may not queue
    /// behind what waits for that session.
    Pages,
}

// === impl Class ===

impl Class {
    pub(super) const ALL: [Self; 10] = [
        Self::Reclaim,
        Self::LateOpen,
        Self::Telling,
        Self::Deferred,
        Self::OpenAttr,
        Self::Control,
        Self::LockWait,
        Self::SmallRead,
        Self::Pages,
        Self::Bulk,
    ];

    /// How many of so many slots it leaves to the classes that it may be waiting for, if only by way of another session.
    pub(super) const fn spares(self, slots: usize) -> usize {
        match self {
            Self::Control | Self::LockWait | Self::SmallRead | Self::Bulk => slots / 16,
            Self::Deferred => slots / 32,
            Self::Reclaim | Self::LateOpen | Self::Telling | Self::OpenAttr | Self::Pages => 0,
        }
    }

    /// The class in which callers' operations of this kind queue.
    pub(super) fn of(operation: &Operation) -> Self {
        match operation {
            Operation::SetLock(lock) if !lock.wait && !lock.taking.is_new => Self::Telling,
            Operation::Open(open) if open.flags.contains(OpenFlags::LEASED) => Self::Telling,
            Operation::Create(create) if create.contents.is_some() => Self::Deferred,
            Operation::Unlink(unlink) if unlink.seen.is_some() => Self::Deferred,
            Operation::RemoveDir(remove) if remove.late => Self::Deferred,
            Operation::SetAttributes(set) if set.seen.is_some() => Self::Deferred,
            Operation::GetAttr(get) if get.open.is_some() => Self::OpenAttr,
            // F_SETLKW and flock(2) say that they would wait for this, too.
            Operation::SetLock(SetLock { kind: LockKind::Unlock, .. }) => Self::Control,
            Operation::SetLock(SetLock { wait: true, .. }) => Self::LockWait,
            Operation::Read(Read { pages: true, .. })
            | Operation::Write(Write { pages: true, .. } | Write { known: Some(_), .. }) => {
                Self::Pages
            }
            Operation::Read(Read { size: ..=SMALL_READ, .. }) => Self::SmallRead,
            _ if operation.is_bulk() => Self::Bulk,
            _ => Self::Control,
        }
    }
}

/// The opens that an operation needs, so that it must wait while they are opened again.
pub(crate) fn opens_of(operation: &Operation) -> impl Iterator<Item = OpenId> + use<> {
    let (first, second) = match operation {
        Operation::GetAttr(o) => (o.open, None),
        Operation::SetAttributes(o) => (o.open, None),
        Operation::Read(o) => (Some(o.open), None),
        Operation::Write(o) => (Some(o.open), None),
        Operation::Flush(o) => (Some(o.open), None),
        Operation::Release(o) => (Some(o.open), None),
        Operation::Sync(o) => (Some(o.open), None),
        Operation::ReadDir(o) => (o.directory.open(), None),
        Operation::Fallocate(o) => (Some(o.open), None),
        Operation::Seek(o) => (Some(o.open), None),
        Operation::CopyRange(o) => (Some(o.source), Some(o.target)),
        Operation::GetLock(o) => (Some(o.open), None),
        Operation::SetLock(o) => (Some(o.open), None),
        Operation::Lookup(_)
        | Operation::ReadLink(_)
        | Operation::MakeNode(_)
        | Operation::MakeDir(_)
        | Operation::MakeSymlink(_)
        | Operation::Link(_)
        | Operation::Unlink(_)
        | Operation::RemoveDir(_)
        | Operation::Rename(_)
        | Operation::Open(_)
        | Operation::Create(_)
        | Operation::SyncDir(_)
        | Operation::NoteAccess(_)
        | Operation::StatFsOf(_)
        | Operation::CheckAccess(_)
        | Operation::GetXattr(_)
        | Operation::SetXattr(_)
        | Operation::ListXattr(_)
        | Operation::RemoveXattr(_) => (None, None),
    };
    first.into_iter().chain(second)
}

/// Whether an operation of which nobody knows if it was done may be done (again): its second execution
/// brings the state, and the answer, that its only one would have brought. `appends` says whether an
/// open has O_APPEND.
pub(crate) fn may_repeat(operation: &Operation, appends: impl Fn(OpenId) -> bool) -> bool {
    match operation {
        // Positions are absolute, unless the end of the file decides.
        Operation::Write(o) => !o.is_append(appends(o.open)),
        Operation::CopyRange(o) => !appends(o.target),
        // The new session holds exactly the locks that were acknowledged.
        Operation::SetLock(_) => true,
        // A size set again would cut off what others wrote behind it meanwhile; `Now` would be later.
        Operation::SetAttributes(o) => {
            o.set.size.is_none()
                && o.set.atime != Some(SetTime::Now)
                && o.set.mtime != Some(SetTime::Now)
        }
        // Finds the file that the first execution made.
        Operation::Create(o) => !o.flags.contains(OpenFlags::EXCLUSIVE),
        Operation::SetXattr(o) => o.mode == SetXattrMode::Any,
        // Only to allocate is the same twice; the other modes would destroy what came between.
        Operation::Fallocate(o) => FallocateMode::KEEP_SIZE.contains(o.mode),
        _ => !operation.is_once_only(),
    }
}

/// What must be done when the operation has succeeded for a caller who gave it up, so that the server
/// keeps nothing that nobody knows of. For locks see `undoing`.
pub(super) fn undo_of(operation: &Operation) -> Option<Operation> {
    match operation {
        Operation::Open(o) => Some(Release { open: o.open }.into()),
        Operation::Create(o) => Some(Release { open: o.open }.into()),
        _ => None,
    }
}

/// Whether it does no harm when the operation is done although its caller was told that it failed, as
/// long as it is undone then.
pub(super) fn ends_harmlessly(operation: &Operation) -> bool {
    match operation {
        Operation::SetLock(_) => true,
        Operation::Open(o) => !o.flags.contains(OpenFlags::TRUNCATE),
        _ => false,
    }
}

/// Whether the operation must reach the server even when its caller has given up: it ends something that
/// the server holds for the session.
pub(super) fn must_happen(operation: &Operation) -> bool {
    matches!(
        operation,
        Operation::Release(_)
            | Operation::Flush(Flush { owner: Some(_), .. })
            | Operation::SetLock(SetLock { kind: LockKind::Unlock, .. })
    )
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::types::op::{LockFamily, LockRange, SetAttributes, Taking};
    use crate::types::{FileId, LockOwner, SetAttr};

    fn lock(kind: LockKind, wait: bool) -> Operation {
        SetLock {
            open: OpenId::FIRST,
            owner: LockOwner(1),
            family: LockFamily::Range,
            kind,
            range: LockRange::ALL,
            wait,
            taking: Taking { is_new: true, ..Taking::default() },
        }
        .into()
    }

    #[test]
    fn only_locks_that_are_waited_for_queue_apart() {
        assert_eq!(Class::of(&lock(LockKind::Exclusive, true)), Class::LockWait);
        assert_eq!(Class::of(&lock(LockKind::Exclusive, false)), Class::Control);
        assert_eq!(Class::of(&lock(LockKind::Unlock, false)), Class::Control);
        assert_eq!(Class::of(&lock(LockKind::Unlock, true)), Class::Control);
    }

    #[test]
    fn a_write_may_be_repeated_unless_it_appends() {
        let write = Write::new(OpenId::FIRST, 0, Bytes::from_static(b"x")).into();
        assert!(may_repeat(&write, |_| false));
        assert!(!may_repeat(&write, |_| true));
    }

    #[test]
    fn attributes_may_be_set_again_unless_size_or_the_clock_is_among_them() {
        let file = FileId::from_bytes(Bytes::from_static(b"f")).unwrap();
        let set = |set| SetAttributes { file: file.clone(), open: None, set, seen: None }.into();
        let again = |set: Operation| may_repeat(&set, |_| false);
        assert!(again(set(SetAttr { mode: Some(0o600), ..SetAttr::default() })));
        assert!(!again(set(SetAttr { size: Some(0), ..SetAttr::default() })));
        assert!(!again(set(SetAttr { mtime: Some(SetTime::Now), ..SetAttr::default() })));
    }

    #[test]
    fn an_unlock_is_done_though_nobody_waits_for_it() {
        assert!(must_happen(&lock(LockKind::Unlock, false)));
    }
}
