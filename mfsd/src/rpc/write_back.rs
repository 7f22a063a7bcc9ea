//! Writing what a client has stored into pages under a lease: into the file, unless others have changed it since
//! and the client had lost the lease by then; then into a conflict copy, so that neither is lost.
//!
//! Looking and writing are one step for all sessions. What a local process writes between the two is not seen; nor
//! is it, if this daemon is killed between the two, until its caretaker has looked.
//!
//! Not here: what is known of who has changed a file (`writers`), where a copy is made (`mfs::export`).

use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use bytes::Bytes;
use mfs::clock::since_boot;
use mfs::telemetry::metrics as m;
use mfs::types::op::{Operation, Outcome, Write, Written};
use mfs::types::{DataVersion, Errno, InodeNo, Leases, SessionId};
use mfs::wire::{Failure, ReturnLease};

use super::dispatch::Dispatch;
use super::effects::Effects;
use super::open_table::Held;
use super::run::Answer;
use super::session::{Owner, Session};
use super::tree::{Guard, Tree};
use super::writers::{Judgement, Turn};

/// A write through an open file.
struct Target<'a, T: Tree> {
    session: &'a Session<T>,
    open: T::Open,
    ino: InodeNo,
}

/// A file as it is when a session is let write it unseen: others can only have changed or removed it after that.
pub(super) struct Baseline {
    ino: InodeNo,
    version: DataVersion,
    place: Option<PathBuf>,
    /// As is one of tmpfile(3).
    is_removed: bool,
}

// === impl Baseline ===

impl Baseline {
    /// That of a file of this version, at `place` if that was looked for; after [`Dispatch::settle_writer`].
    pub(super) fn of<T: Tree>(
        open: &T::Open,
        version: DataVersion,
        place: Option<PathBuf>,
    ) -> Self {
        let is_removed = place.is_none() && T::is_removed(open);
        Self { ino: T::file_of(open).1, version, place, is_removed }
    }
}

// === impl Dispatch ===

impl<T: Tree> Dispatch<T> {
    /// Executes an operation, as far as it concerns what clients have stored into pages and not written.
    pub(super) fn execute_for_writers(
        &self,
        session: &Session<T>,
        effects: &Effects<'_>,
        operation: Operation,
        execute: impl FnOnce(Operation) -> Answer,
    ) -> Answer {
        let writers = &self.coherence.writers;
        match &operation {
            Operation::Write(write) if self.has_lost_locks(session, write) => {
                Err(Failure::File(Errno::NoLck))
            }
            Operation::Write(write) if write.known.is_some() || !writers.is_empty() => {
                let open = session.opens.lock().find(write.open);
                // Without one it is refused.
                let Some(open) = open else { return execute(operation) };
                let target = Target { session, ino: T::file_of(&open).1, open };
                match write.known {
                    Some(known) if only_asks(write) => {
                        let vouch = |operation| Self::vouch(&target, execute(operation));
                        self.write_back(&target, known, operation, vouch)
                    }
                    Some(known) => self.write_back(&target, known, operation, execute),
                    None => {
                        writers.change_by(Some(&session.owner), target.ino);
                        self.write(&target, operation, execute)
                    }
                }
            }
            _ if writers.is_empty() => execute(operation),
            _ => self.change(session, effects, operation, execute),
        }
    }

    /// Whether a write counts on locks that only its client knows, and the lease that stood for them has not lasted. By now it may hold
    /// a later one.
    fn has_lost_locks(&self, session: &Session<T>, write: &Write) -> bool {
        let Some(&known) = write.locked.as_deref() else { return false };
        let Some(open) = session.opens.lock().find(write.open) else { return false };
        let target = Target { session, ino: T::file_of(&open).1, open };
        !self.coherence.may_store(session.id, target.ino)
            || self.judge(&target, known) == Judgement::Changed
    }

    /// To be called before a session may be granted a lease to write a file unseen ([`Writers::settle`]). May block.
    ///
    /// [`Writers::settle`]: super::writers::Writers::settle
    pub(super) fn settle_writer(&self, session: &Session<T>, open: &T::Open) {
        if let Some(turn) = self.unsettled(session, open) {
            let _alone = turn.write();
            self.settle_in_turn(session, open);
        }
    }

    /// The same, and guards the file for a session that is `told` this version and may then keep back what it writes.
    /// `lasts`: see [`Tree::guard_alone`].
    pub(super) fn guard_writer(
        &self,
        session: &Session<T>,
        open: &T::Open,
        told: DataVersion,
        lasts: bool,
    ) -> Option<Guard> {
        let guard = || self.tree.guard_alone(open, lasts);
        let Some(turn) = self.unsettled(session, open) else { return guard() };
        // First: who has the turn may open the file again, and would wait for a guard that nobody can be asked for.
        let _alone = turn.write();
        let guard = guard()?;
        self.settle_in_turn(session, open);
        // If it was changed since, the new bytes would be taken for those of the lost lease.
        let new = self.coherence.writers.judge(&session.owner, T::file_of(open).1, told, |_| true);
        (new != Judgement::Changed).then_some(guard)
    }

    /// The session was granted the lease.
    pub(super) fn note_writer(&self, session: &Session<T>, baseline: Baseline) {
        let (writers, Baseline { ino, version, place, is_removed }) =
            (&self.coherence.writers, baseline);
        writers.granted(since_boot(), (session.owner, session.id), ino, version, place);
        if is_removed {
            writers.knows_removal(&session.owner, ino);
        }
    }

    /// The turn of a file, if the session is a writer of it that has lost its lease.
    fn unsettled(&self, session: &Session<T>, open: &T::Open) -> Option<Turn> {
        let (writers, ino) = (&self.coherence.writers, T::file_of(open).1);
        let is_lost =
            writers.has(&session.owner, ino) && !self.coherence.may_store(session.id, ino);
        is_lost.then(|| writers.turn(ino))
    }

    fn settle_in_turn(&self, session: &Session<T>, open: &T::Open) {
        if let Ok(version) = T::version_of(open) {
            let ino = T::file_of(open).1;
            self.coherence.writers.settle(&session.owner, ino, version, T::is_removed(open));
        }
    }

    /// Keeps the files there that a session had open, and had stored into when it was lost.
    pub(super) fn anchor(&self, owner: &Owner, opens: &[Held<T::Open>]) {
        let writers = &self.coherence.writers;
        for (ino, file) in opens.iter().filter_map(|held| Some((held.ino?, &held.file))) {
            if writers.has(owner, ino)
                && let Some(anchor) = self.tree.anchor(file)
            {
                writers.anchor(owner, ino, anchor);
            }
        }
    }

    /// What was open before a restart cannot be opened any more: nobody can say what its client had stored.
    pub(super) fn note_removed(
        &self,
        session: &Session<T>,
        operation: &Operation,
        answer: &Answer,
    ) {
        let (Operation::Open(open), Err(Failure::File(Errno::Stale))) = (operation, answer) else {
            return;
        };
        let ino = self.tree.number_of(&open.file).filter(|_| open.proof.is_some());
        let lost = ino.and_then(|ino| self.coherence.writers.lost(&session.owner, ino));
        if let Some(place) = lost {
            let (by, place) = (self.name_of(session.owner.node), place.unwrap_or_default());
            tracing::error!(
                "{}: what {by} had stored in it and not written, if anything, is lost: it was removed, and mfsd was \
                 restarted or does not hold its file system (x-mfs.hold in /etc/fstab)",
                place.display()
            );
        }
    }

    /// A session gives leases back: what it had stored is written.
    pub(super) fn returned(&self, session: SessionId, lease: ReturnLease) {
        let may_store = |ino: &InodeNo| self.coherence.may_store(session, *ino);
        let unseen = Leases::DATA_WRITE | Leases::WRITE_BEHIND;
        let given = lease.files.iter().filter(|(_, given)| given.intersects(unseen));
        let held: Vec<_> = given.map(|(ino, _)| *ino).filter(|ino| may_store(ino)).collect();
        let now = since_boot();
        self.coherence.returned(session, lease);
        // One that answers no recall gives nothing back.
        for ino in held.into_iter().filter(|ino| !may_store(ino)) {
            self.coherence.writers.returned(session, ino, now);
        }
    }

    /// Forgets who will write nothing back any more; to be called at intervals.
    pub(super) fn review_writers(&self) {
        let holds = |ino, session| self.coherence.may_store(session, ino);
        self.coherence.writers.rest(since_boot(), holds);
    }

    /// What changes the data of files, or takes their names away, otherwise than by a write.
    fn change(
        &self,
        session: &Session<T>,
        effects: &Effects<'_>,
        operation: Operation,
        execute: impl FnOnce(Operation) -> Answer,
    ) -> Answer {
        let (writers, owner) = (&self.coherence.writers, &session.owner);
        let victims = self.victims(effects);
        let changed = self.touches(session, effects).into_iter().chain(victims.iter().copied());
        let dates = matches!(&operation, Operation::SetAttributes(op) if op.set.mtime.is_some());
        let mut own = None;
        for (ino, touched) in changed {
            // Who only opens to write takes the right to read alone.
            let writes = touched.contains(Leases::DATA_WRITE);
            if writes {
                writers.change_by(Some(owner), ino);
            }
            if (writes || dates) && writers.has(owner, ino) {
                own = session.opens.lock().of_file(ino).map(|open| Target { session, open, ino });
            }
        }
        let removes = matches!(operation, Operation::Unlink(_) | Operation::Rename(_));
        // Not in the file's turn: an open may wait for what is written back.
        let answer = match own.filter(|own| self.is_as_left(own)) {
            Some(own) => self.as_own(&own, || execute(operation)),
            None => execute(operation),
        };
        if removes && answer.is_ok() {
            // What is only moved keeps the right to be open.
            let removed = victims.iter().filter(|(_, leases)| leases.contains(Leases::HANDLE));
            for (ino, _) in removed.filter(|(ino, _)| writers.has(owner, *ino)) {
                let open = session.opens.lock().of_file(*ino);
                if open.is_none_or(|open| T::is_removed(&open)) {
                    writers.knows_removal(owner, *ino);
                }
            }
        }
        answer
    }

    /// A write by which a program or an old client changes the file in any case.
    fn write(
        &self,
        target: &Target<'_, T>,
        operation: Operation,
        execute: impl FnOnce(Operation) -> Answer,
    ) -> Answer {
        let writers = &self.coherence.writers;
        let Some(latest) = writers.latest(&target.session.owner, target.ino) else {
            return execute(operation);
        };
        let turn = writers.turn(target.ino);
        {
            let _shared = turn.read();
            if self.judge(target, latest) == Judgement::Unchanged {
                return self.as_own(target, || execute(operation));
            }
        }
        // Alone, so that what it has written itself by now is known.
        let _alone = turn.write();
        if self.is_as_left(target) {
            self.as_own(target, || execute(operation))
        } else {
            execute(operation)
        }
    }

    /// Whether the file has the data that this writer has left it with. If not, what it makes of it is not its own: that
    /// would hide the change of others from what it writes back later.
    fn is_as_left(&self, target: &Target<'_, T>) -> bool {
        let latest = self.coherence.writers.latest(&target.session.owner, target.ino);
        latest.is_some_and(|latest| match self.judge(target, latest) {
            Judgement::Unchanged => true,
            Judgement::Changed => false,
            Judgement::Look(_) => {
                T::version_of(&target.open).is_ok_and(|is| is.is_same_data(&latest))
            }
        })
    }

    fn write_back(
        &self,
        target: &Target<'_, T>,
        known: DataVersion,
        operation: Operation,
        execute: impl FnOnce(Operation) -> Answer,
    ) -> Answer {
        let (writers, owner, ino) = (&self.coherence.writers, target.session.owner, target.ino);
        let holds = |session| self.coherence.may_store(session, ino);
        if known == DataVersion::UNKNOWN
            || T::is_removed(&target.open) && writers.removed_by_others(&owner, ino, holds)
        {
            return self.keep_apart(target, known, &operation);
        }
        // Asked before it is told: what is kept apart is no change.
        let told = self.judge(target, known) == Judgement::Unchanged;
        if told {
            writers.change_by(Some(&owner), ino);
        }
        let turn = writers.turn(ino);
        {
            let _shared = turn.read();
            match self.judge(target, known) {
                Judgement::Unchanged if told => {
                    return self.as_own(target, || execute(operation));
                }
                Judgement::Changed => return self.keep_apart(target, known, &operation),
                Judgement::Unchanged | Judgement::Look(_) => {}
            }
        }
        // Alone, so that what it has written itself by now is known.
        let _alone = turn.write();
        match self.judge(target, known) {
            Judgement::Changed => return self.keep_apart(target, known, &operation),
            Judgement::Look(versions) => {
                let version = T::version_of(&target.open).map_err(Failure::File)?;
                if !versions.iter().any(|known| known.is_same_data(&version)) {
                    tracing::debug!(?version, ?versions, "not what its writer has left");
                    return self.keep_apart(target, known, &operation);
                }
                let writer = (owner, target.session.id);
                writers.found_unchanged(since_boot(), writer, ino, known);
            }
            Judgement::Unchanged => {}
        }
        writers.mark(Some(&owner), ino);
        self.as_own(target, || execute(operation))
    }

    /// The file was found unchanged. Whatever has happened beside this daemon, who [`only_asks`] is told so by its version.
    fn vouch(target: &Target<'_, T>, mut answer: Answer) -> Answer {
        if let Ok(Outcome::Written(written)) = &mut answer {
            written.version = T::version_of(&target.open).ok();
        }
        answer
    }

    fn judge(&self, target: &Target<'_, T>, known: DataVersion) -> Judgement {
        let holds = |session: SessionId| self.coherence.may_store(session, target.ino);
        if !holds(target.session.id) {
            self.coherence.writers.doubt(&target.session.owner, target.ino);
        }
        self.coherence.writers.judge(&target.session.owner, target.ino, known, holds)
    }

    /// Executes what a writer does with its file, and notes what that makes of it: also what fails may have changed
    /// it. The answer to a write tells the version, if that is the client's own.
    fn as_own(&self, target: &Target<'_, T>, execute: impl FnOnce() -> Answer) -> Answer {
        let (writers, owner) = (&self.coherence.writers, &target.session.owner);
        writers.writes(owner, target.ino, T::inode_of(&target.open));
        let mut answer = execute();
        let made = T::version_of(&target.open).ok();
        if writers.wrote(owner, target.ino, made)
            && let Ok(Outcome::Written(written)) = &mut answer
        {
            written.version = made;
        }
        answer
    }

    /// Writes into the conflict copy in place of the file.
    fn keep_apart(
        &self,
        target: &Target<'_, T>,
        known: DataVersion,
        operation: &Operation,
    ) -> Answer {
        let Operation::Write(write @ Write { offset, data, more, set, .. }) = operation else {
            return Err(Failure::File(Errno::Proto));
        };
        let more = more.iter().map(|piece| (piece.offset, &piece.data[..]));
        let pieces: Vec<_> = [(*offset, &data[..])].into_iter().chain(more).collect();
        let size = pieces.iter().map(|(_, data)| data.len()).sum::<usize>();
        // It only gives the lease back, or has a program that waits to hear of its cut.
        if size == 0 && (set.is_none() || write.cuts()) {
            let unset = write.cuts().then_some(Errno::Io);
            return Ok(Outcome::Written(Written { offset: *offset, unset, ..Written::default() }));
        }
        let (writers, owner, ino) = (&self.coherence.writers, target.session.owner, target.ino);
        let by = self.name_of(owner.node);
        // One at a time, or each would make a copy.
        let _alone = self.parting.lock();
        let before = writers.copy(since_boot(), &owner, ino, known);
        let copied = T::write_apart(&target.open, &by, before.as_deref(), &pieces);
        let file = T::path_of(&target.open).unwrap_or_else(|| "(a file without a name)".into());
        let copy = copied.map_err(|errno| {
            tracing::error!(
                "{}: what {by} had stored is lost, {} bytes from {offset} on: others had changed the file \
                 while {by} was away, and no conflict copy can be made: {errno}",
                file.display(),
                size
            );
            Failure::File(Errno::Io)
        })?;
        if before.as_ref() != Some(&copy) {
            m::SERVER_CONFLICT_COPIES.add_one();
            tracing::warn!(
                "{}: others have changed it while {by} was away; what {by} had stored is in {}: compare \
                 them, then remove it",
                file.display(),
                copy.display()
            );
            let versions = [known, T::version_of(&target.open).unwrap_or(known)];
            writers.copied(since_boot(), (owner, target.session.id), ino, versions, copy.clone());
        }
        let size = u32::try_from(size).unwrap_or(u32::MAX);
        let apart = Some(Bytes::copy_from_slice(copy.as_os_str().as_bytes()));
        Ok(Outcome::Written(Written { size, offset: *offset, apart, ..Written::default() }))
    }
}

/// Whether a write does nothing. Its client has lost a lease under which it has locked the file, and asks whether others have changed that.
fn only_asks(write: &Write) -> bool {
    let Write { data, more, set, sync, returns, .. } = write;
    data.is_empty() && more.is_empty() && set.is_none() && sync.is_none() && !returns
}
