//! Requests for locks: tried at once, and then again as often as one is released, until their client stops waiting.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use mfs::clock;
use mfs::lease::Touch;
use mfs::types::op::{LockFamily, LockKind, Operation, Outcome, SetLock};
use mfs::types::{DataVersion, Errno, FileKind, InodeNo, Leases};
use mfs::wire::{Failure, features};

use super::super::lock_waiters::Waiter;
use super::super::run::{Answer, Granted};
use super::super::session::Session;
use super::super::sink::Executed;
use super::super::tree::Tree;
use super::super::write_back::Baseline;
use super::{Dispatch, Job};

// === impl Dispatch ===

impl<T: Tree> Dispatch<T> {
    /// Who has locked a file that nobody else has open may lock it by himself from now on, and keep back what he writes.
    fn leave_alone(self: &Arc<Self>, session: &Session<T>, lock: &SetLock) -> Option<Granted> {
        let remembers = session.remembers.load(Ordering::Acquire);
        if !remembers || !session.has(features::WRITE_BEHIND) || !self.settling.is_over() {
            return None;
        }
        // There is no delegation of what is open for writing.
        if self.tree.is_strict() {
            return None;
        }
        let open = session.opens.lock().find(lock.open)?;
        let (file, ino) = T::file_of(&open);
        let writes = T::opened_for(&open).0.writes() && !T::appends(&open);
        if !writes || self.is_used_past(session, file) {
            return None;
        }
        if !self.coherence.may_keep_back(ino, session.id) {
            // He asks again soon. Else one ls(1) elsewhere would make each of his readings a message.
            if lock.taking.reads_on {
                self.coherence.make_way(ino, session.id);
            }
            return None;
        }
        // Under `mfs-only` no local process opens the file.
        let needs_porter = lock.taking.reads_on && !session.has(features::DEFERS);
        let reading = self.coherence.begin_reading();
        let watched = self.tree.watch(&[(file, Some(FileKind::Regular))]);
        let attr = T::attr_of_open(&open).ok().filter(|_| T::covers(&watched, ino))?;
        let guard = self.guard_writer(session, &open, DataVersion::of(&attr), needs_porter)?;
        self.notice();
        let wishes = [(ino, Leases::ATTRIBUTES), (ino, Leases::WRITE_BEHIND)];
        let granted = reading.grant_guarded(session.id, None, &wishes, Some(guard));
        let leases = granted.iter().fold(Leases::empty(), |all, granted| all | *granted);
        if leases.contains(Leases::WRITE_BEHIND) {
            let (version, place) = (DataVersion::of(&attr), T::path_of(&open));
            self.note_writer(session, Baseline::of::<T>(&open, version, place));
        }
        let changed = if leases.contains(Leases::ATTRIBUTES) { vec![attr] } else { Vec::new() };
        Some(Granted { leases, changed })
    }
}

// === impl Job ===

impl<T: Tree> Job<T> {
    pub(super) fn run_lock(self, lock: SetLock) {
        let ino = self.session.opens.lock().ino(lock.open);
        if let Some(ino) = ino {
            // If this daemon ends, the mount of this node then waits for the next before it locks the file by itself.
            self.session.opens.lock().claim(lock.open, || self.dispatch.coherence.claim(ino));
        }
        let answer = self.attempt_lock(&lock);
        let held = matches!(answer, Err(Failure::File(Errno::Again)));
        match (held && lock.wait, ino) {
            (true, Some(ino)) => self.wait(lock, ino),
            _ => {
                let dispatch = Arc::clone(&self.dispatch);
                let freed = ino.filter(|_| answer.is_ok() && lock.kind != LockKind::Exclusive);
                // Who takes a lock again after a restart waits for it, and does not look for a lease.
                let may_go_on = answer.is_ok() && lock.family == LockFamily::Range && !lock.wait;
                let alone = may_go_on.then(|| dispatch.leave_alone(&self.session, &lock));
                let granted = alone.flatten().unwrap_or(Granted::NOTHING);
                self.finish_with(answer, granted, Executed::Yes);
                // A shared lock in place of an exclusive one lets others in, too.
                dispatch.released(freed);
            }
        }
    }

    /// What is to be returned before a lock is told of that may be held over: it goes before the lease to open its file.
    pub(super) fn found_held_over(&self, answer: &Answer) -> Option<Touch> {
        let (Operation::GetLock(get), Ok(Outcome::Lock(found))) = (&self.operation, answer) else {
            return None;
        };
        let is_doubtful = found.may_be_held_over() && self.change.is_none();
        let ino = self.session.opens.lock().ino(get.open).filter(|_| is_doubtful)?;
        let coherence = &self.dispatch.coherence;
        coherence.do_others_hold_handle(self.session.id, ino).then_some((ino, Leases::HANDLE))
    }

    fn attempt_lock(&self, lock: &SetLock) -> Answer {
        let is_held = lock.kind != LockKind::Unlock && !lock.taking.is_new;
        let ino = is_held.then(|| self.session.opens.lock().ino(lock.open)).flatten();
        if ino.is_some_and(|ino| self.dispatch.lapsed.has_lost(&self.session.owner, ino)) {
            return Err(Failure::File(Errno::NoLck));
        }
        let answer = self.dispatch.attempt_lock(&self.session, &self.caller, lock, &self.opens()?);
        if let (Some(ino), Err(Failure::File(Errno::Again))) = (ino, &answer) {
            self.dispatch.lapsed.contested(&self.session.owner, ino);
        }
        answer
    }

    /// Queues for a lock that is held.
    fn wait(self, lock: SetLock, ino: InodeNo) {
        let longest = clock::now() + self.dispatch.limits.lock_wait;
        let deadline = self.until.map_or(longest, |until| until.min(longest));
        let flag = self.given_up.as_ref().map(|(_, flag)| Arc::clone(flag));
        let dispatch = Arc::clone(&self.dispatch);
        let job = Arc::new(self);
        let trying = Arc::clone(&job);
        let attempt = move || {
            if trying.session.ended.is_cancelled() {
                return Err(Failure::File(Errno::NoLck));
            }
            trying.attempt_lock(&lock).map(|_| ())
        };
        let answer = move |result: Result<(), Failure>| {
            if let Some(job) = Arc::into_inner(job) {
                job.finish(result.map(Outcome::Done), Executed::Yes);
            }
        };
        let waiter = Waiter::new(deadline, flag.unwrap_or_default(), attempt, answer);
        dispatch.locks.add(ino, waiter);
        // It may have been released between the attempt and now.
        dispatch.locks.sweep(ino, clock::now());
    }
}

/// Whether the answer to an operation depends on locks that clients have yet to take again after a restart.
pub(super) fn comes_after_reclaims(operation: &Operation) -> bool {
    match operation {
        Operation::SetLock(lock) => lock.taking.is_new && lock.kind != LockKind::Unlock,
        other => matches!(other, Operation::GetLock(_)),
    }
}
