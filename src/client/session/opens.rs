//! The opens of a session as they are remembered for a new one: by which file id, for whom, with which
//! locks, and whether writes were acknowledged that a reboot of the server may have lost.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use smallvec::SmallVec;

use crate::types::op::{
    LockFamily, LockKind, LockRange, Open, Opened, Operation, Outcome, SetLock, Taking,
};
use crate::types::{
    Access, Caller, Errno, FileId, Held, HeldLocks, LockOwner, MAX_RANGES, OpenFlags, OpenId,
    OpenProof,
};

/// The deadline of a reopening passes once here and once at the server. Any further ETIMEDOUT is the file system's own.
const MOST_TIMEOUTS: u8 = 2;

/// Whether an open can be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OpenState {
    /// The server knows it.
    Live,
    /// The server has been, or will be, asked to open it again; nothing is sent for it meanwhile.
    Reopening,
    /// It could not be opened again, or lost a lock: everything on it fails with this.
    Lost(Errno),
}

/// One open.
#[derive(Debug)]
struct Remembered {
    file: FileId,
    /// Opens it again, whatever its permissions are then.
    proof: Option<OpenProof>,
    caller: Arc<Caller>,
    access: Access,
    flags: OpenFlags,
    state: OpenState,
    /// How often its reopening has timed out.
    timeouts: u8,
    /// It is written and may be executed, which its home refuses as long as it is open (ETXTBSY).
    is_program: bool,
    locks: HeldLocks,
    /// The server may have lost writes, and nobody was told yet.
    writes_lost: bool,
}

/// One file that is open.
#[derive(Debug, Default)]
struct File {
    opens: SmallVec<[OpenId; 2]>,
    /// Those of them that may hold range locks.
    locking: SmallVec<[OpenId; 2]>,
    /// When the last write was acknowledged, through whichever open, by [`Opens::clock`]; 0 if all are on the disk.
    last_write: u64,
}

/// All opens of a session.
#[derive(Debug, Default)]
pub(super) struct Opens {
    table: HashMap<OpenId, Remembered>,
    files: HashMap<FileId, File>,
    clock: u64,
}

// === impl Opens ===

impl Opens {
    /// The order of writes and syncs: what was acknowledged up to now.
    pub(super) const fn clock(&self) -> u64 {
        self.clock
    }

    /// Whether nothing is open.
    pub(super) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// How many are open.
    pub(super) fn len(&self) -> usize {
        self.table.len()
    }

    /// All opens, in the order in which they were opened.
    pub(super) fn ids(&self) -> Vec<OpenId> {
        let mut ids: Vec<_> = self.table.keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    /// The state of an open; `None` for one that this session does not know.
    pub(super) fn state(&self, open: OpenId) -> Option<OpenState> {
        self.table.get(&open).map(|o| o.state)
    }

    /// Sets the state of an open that is still open.
    pub(super) fn set_state(&mut self, open: OpenId, state: OpenState) {
        if let Some(remembered) = self.table.get_mut(&open) {
            remembered.state = state;
            if state == OpenState::Live {
                remembered.timeouts = 0;
            }
        }
    }

    /// Whether the open appends.
    pub(super) fn appends(&self, open: OpenId) -> bool {
        self.table.get(&open).is_some_and(|o| o.flags.contains(OpenFlags::APPEND))
    }

    /// Notes what a success means. `sent_at` is the clock when the request was sent.
    pub(super) fn note(
        &mut self,
        caller: &Arc<Caller>,
        operation: &Operation,
        outcome: &Outcome,
        sent_at: u64,
    ) {
        match (operation, outcome) {
            (Operation::Open(o), Outcome::Opened(opened)) if !opened.closed => {
                self.remember(o.open, opened, caller, o.access, o.flags);
                if let Some(lock) = o.locking().filter(|_| opened.locked) {
                    self.note_lock(&lock);
                }
            }
            (Operation::Create(o), Outcome::Opened(opened)) if !opened.closed => {
                self.remember(o.open, opened, caller, o.access, o.flags);
                if opened.filled && opened.entry.attr.size > 0 {
                    self.note_write(o.open);
                }
            }
            // That it was written is over by then.
            (Operation::Write(o), _) if o.sync.is_some() => self.note_sync(o.open, sent_at),
            (Operation::Write(o), _) => self.note_write(o.open),
            (Operation::Fallocate(o), _) => self.note_write(o.open),
            (Operation::CopyRange(o), _) => self.note_write(o.target),
            (Operation::Sync(o), _) => self.note_sync(o.open, sent_at),
            (Operation::SetLock(o), _) => self.note_lock(o),
            (Operation::SetAttributes(o), _) if o.set.mode.is_some_and(may_be_executed) => {
                for open in self.files.get(&o.file).into_iter().flat_map(|file| &file.opens) {
                    self.table
                        .entry(*open)
                        .and_modify(|open| open.is_program = open.access.writes());
                }
            }
            _ => {}
        }
    }

    /// Whether nobody waits for the closing of an open: for its locks, or to execute the file.
    pub(super) fn may_linger(&self, open: OpenId) -> bool {
        let open = self.table.get(&open);
        open.is_some_and(|open| !open.is_program && open.locks.is_empty())
    }

    /// An open was not opened again in time. Whether that is to be asked for once more. Not if it may have locks: one that
    /// reads and writes may have some under a lease, of which nothing is known here.
    pub(super) fn be_late(&mut self, open: OpenId) -> bool {
        self.table.get_mut(&open).is_some_and(|open| {
            open.timeouts = open.timeouts.saturating_add(1);
            open.state == OpenState::Reopening
                && open.locks.is_empty()
                && open.access != Access::ReadWrite
                && open.timeouts <= MOST_TIMEOUTS
        })
    }

    /// Notes what a request means by being made, whatever becomes of it: what it ends is not to be
    /// established again.
    pub(super) fn note_request(&mut self, operation: &Operation) {
        match operation {
            Operation::Release(o) => self.forget(o.open),
            Operation::Flush(o) => {
                if let Some(owner) = o.owner {
                    self.release_owner(o.open, owner);
                }
            }
            Operation::SetLock(o) if o.kind == LockKind::Unlock && !self.may_be_refused(o) => {
                self.note_lock(o);
            }
            _ => {}
        }
    }

    /// A lock was not granted. The kernel gives that of flock(2) up before it tries for one of the other kind.
    pub(super) fn note_refusal(&mut self, set: &SetLock) {
        let flock = self.table.get(&set.open).and_then(|o| o.locks.flock());
        if set.family == LockFamily::Flock && flock.is_some_and(|held| held.kind != set.kind) {
            self.note_lock(&SetLock { kind: LockKind::Unlock, ..set.clone() });
        }
    }

    /// Whether two opens are of one file.
    pub(super) fn is_same_file(&self, one: OpenId, other: OpenId) -> bool {
        let file = |open| self.table.get(&open).map(|o| &o.file);
        one == other || file(one).is_some_and(|one| Some(one) == file(other))
    }

    /// The request that makes the first bytes of a lock what its owner is known to hold there, as far as that is alike.
    pub(super) fn as_held(&self, lock: &SetLock) -> SetLock {
        let SetLock { open, owner, range, .. } = *lock;
        let nothing = SetLock { kind: LockKind::Unlock, ..lock.clone() };
        let again = |open, Held { kind, taking, .. }| SetLock { open, kind, taking, ..nothing };
        if lock.family == LockFamily::Flock {
            let held = self.table.get(&open).and_then(|o| o.locks.flock());
            return held.map_or(nothing.clone(), |held| again(open, held));
        }
        let first = |open| Some((open, self.table.get(&open)?.locks.first_in(owner, range)?));
        let firsts = self.locking_its_file(open).into_iter().filter_map(first);
        match firsts.min_by_key(|(_, held)| held.range.start) {
            Some((_, held)) if held.range.start > range.start => {
                SetLock { range: LockRange { end: held.range.start - 1, ..range }, ..nothing }
            }
            Some((open, held)) => {
                let range = LockRange { end: held.range.end.min(range.end), ..range };
                SetLock { range, ..again(open, held) }
            }
            None => nothing,
        }
    }

    /// The server may have lost what it had acknowledged: every open for writing of a file with writes that were not synced
    /// must say so once, as fsync(2) is about all of the file.
    pub(super) fn lose_writes(&mut self) {
        for open in self.table.values_mut().filter(|o| o.access.writes()) {
            open.writes_lost |= self.files.get(&open.file).is_some_and(|file| file.last_write > 0);
        }
        self.files.values_mut().for_each(|file| file.last_write = 0);
    }

    /// Takes the news that writes through the open were lost; true at most once for each loss.
    pub(super) fn take_writes_lost(&mut self, open: OpenId) -> bool {
        self.table.get_mut(&open).is_some_and(|o| std::mem::take(&mut o.writes_lost))
    }

    /// The request that opens `open` again, and for whom; `None` if it is closed.
    ///
    /// Without TRUNCATE and EXCLUSIVE, what they did is done, nor hints: it is in use.
    pub(super) fn reopening(&self, open: OpenId) -> Option<(Arc<Caller>, Operation)> {
        let o = self.table.get(&open)?;
        let once = OpenFlags::DONE_AT_FIRST | OpenFlags::HINTS;
        let flags = o.flags - once;
        let (file, proof) = (o.file.clone(), o.proof.clone());
        let again = Open { proof, ..Open::new(file, open, o.access, flags) };
        Some((Arc::clone(&o.caller), again.into()))
    }

    /// The requests that take the locks of `open` again; they wait for `RELOCK_WAIT` (see there).
    pub(super) fn relocking(&self, open: OpenId) -> Vec<(Arc<Caller>, SetLock)> {
        let Some(o) = self.table.get(&open) else { return Vec::new() };
        o.locks
            .iter()
            .map(|Held { owner, family, kind, range, taking }| {
                let again = SetLock { open, owner, family, kind, range, wait: true, taking };
                (Arc::clone(&o.caller), again)
            })
            .collect()
    }

    /// The same, and they are forgotten.
    pub(super) fn take_locks(&mut self, open: OpenId) -> Vec<(Arc<Caller>, SetLock)> {
        let all = self.relocking(open);
        if let Some(open) = self.table.get_mut(&open) {
            open.locks = HeldLocks::default();
        }
        all
    }

    fn remember(
        &mut self,
        open: OpenId,
        opened: &Opened,
        caller: &Arc<Caller>,
        access: Access,
        flags: OpenFlags,
    ) {
        let remembered = Remembered {
            file: opened.entry.file.clone(),
            proof: opened.proof.clone(),
            caller: Arc::clone(caller),
            access,
            flags,
            state: OpenState::Live,
            timeouts: 0,
            is_program: access.writes() && may_be_executed(opened.entry.attr.mode),
            locks: HeldLocks::default(),
            writes_lost: false,
        };
        self.forget(open);
        self.files.entry(remembered.file.clone()).or_default().opens.push(open);
        self.table.insert(open, remembered);
    }

    fn forget(&mut self, open: OpenId) {
        let Some(Remembered { file, .. }) = self.table.remove(&open) else { return };
        let Entry::Occupied(mut file) = self.files.entry(file) else { return };
        file.get_mut().opens.retain(|other| *other != open);
        file.get_mut().locking.retain(|other| *other != open);
        if file.get().opens.is_empty() {
            file.remove();
        }
    }

    fn file_of(&mut self, open: OpenId) -> Option<&mut File> {
        self.files.get_mut(&self.table.get(&open)?.file)
    }

    /// The opens of the file of this one that may hold range locks.
    fn locking_its_file(&self, open: OpenId) -> SmallVec<[OpenId; 2]> {
        let file = self.table.get(&open).and_then(|o| self.files.get(&o.file));
        file.map(|file| file.locking.clone()).unwrap_or_default()
    }

    fn note_write(&mut self, open: OpenId) {
        self.clock += 1;
        let clock = self.clock;
        if let Some(file) = self.file_of(open) {
            file.last_write = clock;
        }
    }

    /// A sync brings to the disk what was acknowledged before it was sent, through whichever open of the
    /// file it was written.
    fn note_sync(&mut self, open: OpenId, sent_at: u64) {
        if let Some(file) = self.file_of(open).filter(|file| file.last_write <= sent_at) {
            file.last_write = 0;
        }
    }

    /// Whether an unlock may make more ranges than the server takes: then only its answer says what is held.
    fn may_be_refused(&self, unlock: &SetLock) -> bool {
        let opens = self.locking_its_file(unlock.open);
        let locks = || opens.iter().filter_map(|open| self.table.get(open)).map(|o| &o.locks);
        locks().map(HeldLocks::len).sum::<usize>() >= MAX_RANGES
            && locks().any(|locks| locks.surrounds(unlock.owner, unlock.range))
    }

    fn note_lock(&mut self, set: &SetLock) {
        let SetLock { open, owner, family, kind, range, wait: _, taking } = *set;
        let lock = Held { owner, family, kind, range, taking: Taking { is_new: false, ..taking } };
        if family == LockFamily::Range {
            // Range locks belong to the owner and the file, through whichever open they were taken.
            self.change_locks(open, |locks| locks.cut(&lock));
        }
        let Some(Remembered { locks, file, .. }) = self.table.get_mut(&open) else { return };
        locks.apply(lock);
        if let Some(file) = self.files.get_mut(file).filter(|_| family == LockFamily::Range) {
            file.locking.retain(|other| *other != open);
            file.locking.extend((!locks.is_empty()).then_some(open));
        }
    }

    fn release_owner(&mut self, open: OpenId, owner: LockOwner) {
        self.change_locks(open, |locks| locks.release_owner(owner));
    }

    /// Changes the range locks of all opens of the file of this one.
    fn change_locks(&mut self, open: OpenId, change: impl Fn(&mut HeldLocks)) {
        for open in self.locking_its_file(open) {
            self.table.get_mut(&open).into_iter().for_each(|open| change(&mut open.locks));
        }
    }
}

const fn may_be_executed(mode: u16) -> bool {
    mode & 0o111 != 0
}
