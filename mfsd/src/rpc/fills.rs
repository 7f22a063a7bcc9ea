//! Fills: readings of data that the kernel of a mount keeps, and the leases that go with them.
//!
//! Not here: those on names and attributes (`leasing`).

use std::sync::atomic::Ordering;

use mfs::lease::ChangeId;
use mfs::types::op::Outcome;
use mfs::types::{DataVersion, FileKind, InodeNo, Leases, OpenId};
use mfs::wire::features;

use super::coherence::{GuardHold, ReadingHold};
use super::dispatch::Dispatch;
use super::effects::{Effects, Keeping, Subject};
use super::run::Answer;
use super::session::Session;
use super::tree::Tree;
use super::write_back::Baseline;

/// A reading of data that is to be kept.
pub(super) struct Filling<'a, T: Tree> {
    reading: ReadingHold<'a>,
    ino: InodeNo,
    /// What it is, or was before the session changed it itself.
    version: Option<DataVersion>,
    open: Option<T::Open>,
    /// Local changes of it are noticed as long as this is kept, or it is leased.
    watched: T::Watched,
    /// It is guarded as long as this is kept, or it is leased.
    guarding: Option<GuardHold<'a>>,
}

// === impl Dispatch ===

impl<T: Tree> Dispatch<T> {
    /// The number of the file whose data an operation reads to keep it, for a session that remembers.
    pub(super) fn filled(&self, session: &Session<T>, effects: &Effects<'_>) -> Option<InodeNo> {
        let (open, keeping) = effects.looks?;
        let keeps = keeping == Keeping::Pages && session.remembers.load(Ordering::Acquire);
        keeps.then(|| self.number(session, Subject::Open(open))).flatten()
    }

    /// Begins a fill; before the tree is looked at.
    pub(super) fn begin_filling(
        &self,
        session: &Session<T>,
        effects: &Effects<'_>,
        ino: InodeNo,
    ) -> Option<Filling<'_, T>> {
        let (open, _) = effects.looks?;
        let file = self.file(session, Subject::Open(open))?;
        // Before the tree is looked at: what is longer than what is read now its kernel must be told.
        self.keep_length(session, open);
        let reading = self.coherence.begin_reading();
        let watched = self.tree.watch(&[(&file, Some(FileKind::Regular))]);
        // After that: who opens it from now on is noticed.
        self.look_beside(ino, &file);
        let open = session.opens.lock().find(open);
        let open = open.inspect(|open| self.settle_writer(session, open));
        let version = open.as_ref().and_then(|open| T::version_of(open).ok());
        // Before it is read: who writes it from now on waits until what is kept of it is returned.
        let guarding = open.as_ref().and_then(|open| self.guard_pages(session, &watched, open));
        Some(Filling { reading, ino, version, open, watched, guarding })
    }

    /// Ends a fill with its answer: what of the data may be kept.
    pub(super) fn end_filling(
        &self,
        filling: Filling<'_, T>,
        session: &Session<T>,
        fill: ChangeId,
        answer: &mut Answer,
    ) -> Leases {
        let Filling { reading, ino, version, open, watched, guarding } = filling;
        let Ok(Outcome::Data(read)) = answer else { return Leases::empty() };
        let granted =
            reading.grant_data(session.id, fill, ino, || session.opens.lock().writes(ino));
        if let Some((open, version)) = open.zip(version)
            && granted.contains(Leases::DATA_WRITE)
        {
            // Of a writer it is known already.
            let is_known = self.coherence.writers.has(&session.owner, ino);
            let place = if is_known { None } else { T::path_of(&open) };
            self.note_writer(session, Baseline::of::<T>(&open, version, place));
            read.version = Some(version);
        }
        // After that: its local changes are noticed as those of a file that has a writer.
        drop((watched, guarding));
        granted
    }

    /// Pages that are read through an open are kept from now on.
    pub(super) fn keep_length(&self, session: &Session<T>, open: OpenId) {
        if session.has(features::LENGTHS) {
            self.coherence.keep_length(session.id, || session.opens.lock().fill(open));
        }
    }

    /// Guards what is read to be kept, if that is possible.
    fn guard_pages(
        &self,
        session: &Session<T>,
        watched: &T::Watched,
        open: &T::Open,
    ) -> Option<GuardHold<'_>> {
        let (file, ino) = T::file_of(open);
        if session.opens.lock().writes(ino) || !T::covers(watched, ino) {
            return None;
        }
        let take = || {
            let (guard, used) = self.tree.guard(open)?;
            self.note_beside(ino, file, used);
            Some(guard)
        };
        let guarding = self.coherence.guard_pages(ino, take);
        if guarding.is_none() {
            self.look_now(ino, file);
        }
        guarding
    }
}
