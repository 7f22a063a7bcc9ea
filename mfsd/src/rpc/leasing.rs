//! Leases around one execution: from what an operation says it changes and tells (`effects`) to the
//! numbers of files, and from an answer to the leases that go with it.
//!
//! Not here: those on pages (`fills`).

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use mfs::clock::unix_seconds;
use mfs::lease::{ChangeId, Touch};
use mfs::types::op::{Entry, Listing, MAX_BEGINNING, Open, Operation, Outcome};
use mfs::types::{Access, Attr, Caller, DataVersion, FileId, FileKind, InodeNo, Leases, OpenFlags};
use mfs::wire::{MAX_OPENED, MAX_WHOLE, features};

use super::coherence::{ChangeHold, GuardHold, ReadingHold};
use super::dispatch::Dispatch;
use super::effects::{Effects, Subject, Told, bits};
use super::run::{Answer, Granted};
use super::session::Session;
use super::tree::{Guard, Tree};
use super::write_back::Baseline;

/// What is not granted on a file that is written past this daemon.
const PAST: Leases = Leases::CONTENTS;

/// A lease that is to go with an answer beside those of names and attributes.
pub(super) struct Wish {
    touch: Touch,
    /// What keeps others from the file as long as it is held, unless that is known to be there.
    guard: Option<Guard>,
    /// What the file is that its client writes then, and where.
    written: Option<Baseline>,
}

/// A reading whose answer may be remembered.
pub(super) struct Telling<'a, T: Tree> {
    reading: ReadingHold<'a>,
    /// What is watched for it.
    watched: T::Watched,
    /// The files that only the answer names, as far as they are watched.
    found: Vec<InodeNo>,
    /// The directory that was made, if it is empty.
    empty: Option<InodeNo>,
    /// Attributes of what was changed beside what the answer tells.
    changed: Vec<Attr>,
}

// === impl Dispatch ===

impl<T: Tree> Dispatch<T> {
    /// The files that an operation is known to change before it is looked for names.
    pub(super) fn touches(&self, session: &Session<T>, effects: &Effects<'_>) -> Vec<Touch> {
        let touch = |(subject, leases): &(Subject<'_>, Leases)| {
            Some((self.number(session, *subject)?, *leases))
        };
        effects.changes.iter().chain(&effects.known).filter_map(touch).collect()
    }

    /// What an operation looks at of a file, if somebody may keep that to himself: its data, or what he has written.
    pub(super) fn looked_at(&self, session: &Session<T>, effects: &Effects<'_>) -> Option<Touch> {
        let coherence = &self.coherence;
        if let Some((open, _)) = effects.looks {
            let ino = self.number(session, Subject::Open(open))?;
            let is_kept =
                coherence.is_data_leased(ino) || coherence.is_kept_back(ino, Some(session.id));
            return is_kept.then_some((ino, Leases::DATA_WRITE));
        }
        if let Some(ino) = effects.follows.and_then(|file| self.number(session, file))
            && coherence.may_others_store(session.id, ino)
        {
            return Some((ino, Leases::DATA_WRITE));
        }
        if !coherence.is_any_kept_back() {
            return None;
        }
        let directory = effects.directories.first().filter(|_| effects.changes.is_empty());
        let directory = directory.or(effects.follows.as_ref());
        if let Some(ino) = directory.and_then(|directory| self.number(session, *directory))
            && coherence.is_kept_back(ino, Some(session.id))
        {
            return Some((ino, Leases::WRITE_BEHIND));
        }
        if let Some(opened) = self.opened_alone(effects) {
            return Some(opened);
        }
        let Some(Told::Of(subject)) = effects.attributes else { return None };
        let ino = self.number(session, subject)?;
        coherence.is_kept_back(ino, Some(session.id)).then_some((ino, Leases::WRITE_BEHIND))
    }

    /// The file that it opens, if somebody keeps back what he writes there: the kernel lets it wait, and with it the
    /// thread that it is done on, until that is written; also that of its own session.
    pub(super) fn opened_alone(&self, effects: &Effects<'_>) -> Option<Touch> {
        let ino = effects.opens.and_then(|file| self.tree.number_of(file))?;
        self.coherence.is_kept_back(ino, None).then_some((ino, Leases::WRITE_BEHIND))
    }

    /// The files that only the answer names of which somebody, be it its own session, keeps back what he writes: it
    /// tells what they were before.
    pub(super) fn found_kept_back(&self, operation: &Operation, answer: &mut Answer) -> Vec<Touch> {
        let looks = matches!(operation, Operation::Lookup(_) | Operation::ReadDir(_));
        let Ok(outcome) = answer else { return Vec::new() };
        if !looks || !self.coherence.is_any_kept_back() {
            return Vec::new();
        }
        let found = Effects::of(operation, false).found(outcome);
        let found = found.into_iter().map(|entry| entry.attr.ino);
        let kept_back = found.filter(|ino| self.coherence.is_kept_back(*ino, None));
        kept_back.map(|ino| (ino, Leases::WRITE_BEHIND)).collect()
    }

    /// What a session has opened for reading by itself, while it was allowed to and until it returns the lease, is opened
    /// as what it had open before: the permissions of today do not count.
    pub(super) fn admit_leased(&self, session: &Session<T>, caller: &Caller, open: &mut Open) {
        if !open.flags.contains(OpenFlags::LEASED) {
            return;
        }
        open.flags -= OpenFlags::LEASED;
        let ino = self.tree.number_of(&open.file);
        let is_leased = |ino| self.coherence.holds_handle(session.id, ino);
        let plain = open.access == Access::Read && OpenFlags::HARMLESS.contains(open.flags);
        if plain && ino.is_some_and(is_leased) {
            open.proof = self.tree.prove(session.owner.node, caller, open);
        }
    }

    /// The files that it changes by their names; on a thread that may block, while no other session changes the directories.
    pub(super) fn victims(&self, effects: &Effects<'_>) -> Vec<Touch> {
        let victims = effects.victims.iter();
        victims
            .filter_map(|victim| {
                // What a mount of this node is just doing there decides what the name means.
                self.coherence.wait_for_direct(self.tree.number_of(victim.parent));
                let ino = self.tree.number_of_name(victim.parent, victim.name)?;
                Some((ino, victim.leases))
            })
            .collect()
    }

    /// The file that it cuts off, if somebody may open that without a message, or keeps pages of it.
    pub(super) fn opened_unasked(&self, effects: &Effects<'_>) -> Option<Touch> {
        let ino = self.tree.number_of(effects.cuts_off?)?;
        self.coherence.guarded_for(ino)
    }

    /// Begins a reading for a session that remembers; before the tree is looked at.
    pub(super) fn begin_telling(
        &self,
        session: &Session<T>,
        effects: &Effects<'_>,
    ) -> Option<Telling<'_, T>> {
        if !session.remembers.load(Ordering::Acquire) {
            return None;
        }
        if self.tree.is_strict() && !effects.only_looks() {
            // It would wait for the delegations that it took. Nor need it wait for those that its client has let go of.
            let known = effects.known.iter().filter_map(|(file, _)| self.file(session, *file));
            known.for_each(|file| self.tree.undelegate(&file));
            return None;
        }
        let told = effects.told().map(|(file, kind)| Some((self.file(session, file)?, kind)));
        let told: Vec<_> = told.collect::<Option<_>>()?;
        if told.is_empty() {
            return None;
        }
        let reading = self.coherence.begin_reading();
        // After the beginning: what is forgotten from now on is forgotten for this reading, too.
        let told: Vec<_> = told.iter().map(|(file, kind)| (file, *kind)).collect();
        let watched = self.tree.watch_names(&told);
        Some(Telling { reading, watched, found: Vec::new(), empty: None, changed: Vec::new() })
    }

    /// Watches what only the answer names. What was not watched when it was looked at is read anew, so this
    /// comes before local changes are taken note of.
    pub(super) fn watch_found(
        &self,
        telling: &mut Telling<'_, T>,
        effects: &Effects<'_>,
        answer: &mut Answer,
    ) {
        let Ok(outcome) = answer else { return };
        for entry in effects.found(outcome) {
            if self.tree.watch_found(&telling.watched, entry) {
                telling.found.push(entry.attr.ino);
                let is_empty = effects.makes_directory && self.tree.is_empty(&entry.file);
                telling.empty = is_empty.then_some(entry.attr.ino);
            }
        }
    }

    /// Guards what was opened to be read, if its session may then open it again and read it by itself. To be
    /// called before local changes are taken note of: what was read unguarded they make old.
    pub(super) fn begin_guarding(
        &self,
        telling: &Telling<'_, T>,
        session: &Session<T>,
        effects: &Effects<'_>,
    ) -> Option<(Wish, GuardHold<'_>)> {
        let open = effects.opens_to_read?;
        // Who reads by itself does not wait for those who may have changed the file before a restart.
        if !session.has(features::HANDLES) || !self.settling.is_over() {
            return None;
        }
        let open = session.opens.lock().find(open)?;
        let (file, ino) = T::file_of(&open);
        if !T::covers(&telling.watched, ino) || self.is_used_past(session, file) {
            return None;
        }
        let take = || {
            let (guard, used) = self.tree.guard(&open)?;
            self.note_beside(ino, file, used);
            Some(guard)
        };
        let wish = Wish { touch: (ino, Leases::HANDLE), guard: None, written: None };
        Some((wish, self.coherence.guard(ino, take)?))
    }

    /// Guards what a session writes, if it may then keep that back.
    pub(super) fn begin_keeping_back(
        &self,
        telling: &Telling<'_, T>,
        session: &Session<T>,
        effects: &Effects<'_>,
        answer: &Answer,
    ) -> Option<Wish> {
        let open = effects.writes_through?;
        if !session.has(features::WRITE_BEHIND) || !self.settling.is_over() {
            return None;
        }
        let open = session.opens.lock().find(open)?;
        let (file, ino) = T::file_of(&open);
        let is_kept = !T::appends(&open) && !self.is_used_past(session, file);
        if !is_kept || !self.coherence.may_keep_back(ino, session.id) {
            return None;
        }
        // What the client is told: with a later one it would seem to know only what was before its lease.
        let opened = match answer {
            Ok(Outcome::Opened(opened)) => Some(&opened.entry.attr),
            _ => None,
        };
        let told = opened.into_iter().chain(&telling.changed).find(|attr| attr.ino == ino)?;
        let version = DataVersion::of(told);
        let guard = self.guard_writer(session, &open, version, false)?;
        let written = Some(Baseline::of::<T>(&open, version, T::path_of(&open)));
        Some(Wish { touch: (ino, Leases::WRITE_BEHIND), guard: Some(guard), written })
    }

    /// Adds what is in a small file to the answer to its opening, since that is likely to be read next. To be called
    /// while it is guarded and before local changes are taken note of, as if its client read it.
    pub(super) fn add_contents(
        &self,
        session: &Session<T>,
        effects: &Effects<'_>,
        hints: OpenFlags,
        answer: &mut Answer,
    ) {
        let (Some(open), Ok(Outcome::Opened(opened))) = (effects.opens_to_read, answer) else {
            return;
        };
        if opened.entry.attr.kind != FileKind::Regular
            || !session.has(features::CONTENTS)
            || !self.settling.is_over()
        {
            return;
        }
        let Some(open) = session.opens.lock().find(open) else { return };
        let most = if hints.contains(OpenFlags::WHOLE) { MAX_WHOLE } else { MAX_OPENED };
        let length = u32::try_from(opened.entry.attr.size).ok().filter(|length| *length <= most);
        // Also of one that is too long: its client reads that next.
        let may_read = !hints.contains(OpenFlags::AHEAD) || T::keep_atime(&open);
        let length = length.filter(|_| may_read);
        let Some(data) = length.and_then(|length| T::contents_of(&open, length)) else { return };
        // The reading may have changed the time of access, and a writer the length before there was a guard.
        if let Ok(attr) = T::attr_of_open(&open) {
            opened.data = if attr.size == data.len() as u64 { data } else { Bytes::new() };
            opened.entry.attr = attr;
        }
    }

    /// Adds the beginning of a file to the answer to its opening for reading and writing. To be called while it is guarded.
    pub(super) fn add_beginning(session: &Session<T>, operation: &Operation, answer: &mut Answer) {
        let (Operation::Open(asked), Ok(Outcome::Opened(opened))) = (operation, answer) else {
            return;
        };
        let Some(open) = session.opens.lock().find(asked.open) else { return };
        let told = &mut opened.entry.attr;
        let length = u32::try_from(told.size).map_or(MAX_BEGINNING, |size| size.min(MAX_BEGINNING));
        let Some(data) = T::contents_of(&open, length) else { return };
        if told.is_access_due(unix_seconds())
            && let Ok(attr) = T::attr_of_open(&open)
        {
            told.atime = attr.atime;
        }
        opened.data = data;
    }

    /// Ends a reading with its answer: the leases that go with it.
    pub(super) fn end_telling(
        &self,
        telling: Telling<'_, T>,
        session: &Session<T>,
        own: Option<ChangeId>,
        effects: &Effects<'_>,
        guarded: Option<Wish>,
        answer: &mut Answer,
    ) -> Granted {
        let Telling { reading, watched, found, empty, changed } = telling;
        if !effects.tells(answer) {
            return Granted::NOTHING;
        }
        let covered = |subject| self.covered(session, &watched, subject);
        // Who changes names that he remembers keeps them in any case, and to look takes three system calls.
        let is_kept =
            |ino| !effects.changes.is_empty() && self.coherence.remembers_names(session.id, ino);
        let named = |subject| {
            covered(subject).filter(|ino| is_kept(*ino) || self.has_exact_names(session, subject))
        };
        let directories: Option<Vec<_>> = effects.directories.iter().copied().map(named).collect();
        let directories = directories.unwrap_or_default();
        let attributes = match (effects.attributes, &*answer) {
            (Some(Told::Of(subject)), _) => covered(subject).into_iter().collect(),
            (Some(Told::Answered | Told::Listed), Ok(_)) => found,
            (Some(Told::Answered | Told::Listed), Err(_)) | (None, _) => Vec::new(),
        };
        let defers = |ino| {
            let may =
                session.has(features::DEFERS) && self.coherence.may_keep_back(ino, session.id);
            if may { Leases::WRITE_BEHIND } else { Leases::empty() }
        };
        let may_defer = !directories.is_empty()
            && session.has(features::DEFERS)
            && (ends_listing(answer) || effects.may_be_deferred)
            && !effects.directories.first().is_some_and(|listed| self.is_fixed(session, *listed));
        let behind = |ino| if may_defer { defers(ino) } else { Leases::empty() };
        let names = directories.iter().map(|ino| (*ino, Leases::DIRECTORY | behind(*ino)));
        let looked_at = attributes.iter().copied().chain(changed.iter().map(|attr| attr.ino));
        let place = if session.has(features::PLACES) { Leases::PLACE } else { Leases::empty() };
        let wishes = names.chain(looked_at.map(|ino| (ino, Leases::ATTRIBUTES | place)));
        // Its names are what their bytes say if those of the directory are that it is in.
        let empty = empty.filter(|_| !directories.is_empty());
        let empty = empty.map(|ino| (ino, Leases::DIRECTORY | defers(ino)));
        let permissions = self.permissions_in(session, answer).filter(|ino| attributes == [*ino]);
        let (last, guard, written) = match guarded {
            Some(Wish { touch, guard, written }) => (Some(touch), guard, written),
            None => (permissions.map(|ino| (ino, Leases::PLACE)), None, None),
        };
        let wishes: Vec<Touch> = wishes.chain(empty).chain(last).collect();
        let mut granted = reading.grant_guarded(session.id, own, &wishes, guard);
        let more = last.and_then(|_| granted.pop()).unwrap_or(Leases::empty());
        let empty = match empty.and_then(|_| granted.pop()) {
            Some(granted) if !granted.is_empty() => {
                Leases::EMPTY | (granted & Leases::WRITE_BEHIND)
            }
            Some(_) | None => Leases::empty(),
        };
        let all = |granted: &[Leases]| !granted.is_empty() && granted.iter().all(|g| !g.is_empty());
        let (names, granted) = granted.split_at(directories.len().min(granted.len()));
        let (granted, others) = granted.split_at(attributes.len().min(granted.len()));
        let told = match answer {
            Ok(Outcome::Listing(listing)) => {
                let leased =
                    attributes.iter().zip(granted).filter(|(_, granted)| !granted.is_empty());
                let leased: HashSet<InodeNo> = leased.map(|(ino, _)| *ino).collect();
                tell_parts(listing, &leased, session.has(features::LISTING_PARTS))
            }
            _ => all(granted),
        };
        let changed = changed.into_iter().zip(others).filter(|(_, granted)| !granted.is_empty());
        let changed = changed.map(|(attr, _)| attr).collect();
        // Before the answer: who keeps something back is a writer.
        if let Some(written) = written.filter(|_| !more.is_empty()) {
            self.note_writer(session, written);
        }
        if let (true, Ok(Outcome::Opened(opened))) = (more.is_empty(), answer) {
            opened.data = Bytes::new(); // nobody could use it
        }
        let behind = match names.iter().any(|names| names.contains(Leases::WRITE_BEHIND)) {
            true if effects.may_be_deferred => Leases::NAMES_BEHIND,
            true => Leases::WRITE_BEHIND,
            false => Leases::empty(),
        };
        let more = if told { more - Leases::PLACE } else { more };
        Granted { leases: bits(all(names), told) | behind | more | empty, changed }
    }

    /// Looks at what an operation has changed beside what its answer tells, for a session that learns of it. To be
    /// called before local changes are taken note of.
    pub(super) fn look_at_changed(
        &self,
        telling: &mut Telling<'_, T>,
        session: &Session<T>,
        effects: &Effects<'_>,
        answer: &Answer,
    ) {
        if !effects.tells(answer) || !session.has(features::CHANGES) {
            return;
        }
        let look = |subject| match subject {
            Subject::File(file) => self.tree.attr_of(file).ok(),
            Subject::Open(open) => {
                let open = session.opens.lock().find(open)?;
                T::attr_of_open(&open).ok()
            }
        };
        let watched = |attr: &Attr| T::covers(&telling.watched, attr.ino);
        // Who reads a directory to its end changes the time of access.
        let read = effects.directories.iter().copied().filter(|_| ends_listing(answer));
        let changed = effects.untold().chain(read);
        telling.changed = changed.filter_map(look).filter(watched).collect();
        if let Some(mut named) = self.still_named(effects, answer)
            && self.tree.watch_found(&telling.watched, &mut named)
        {
            telling.changed.push(named.attr);
        }
    }

    /// The file that an operation has come to by a name, if that has a name afterwards.
    fn still_named(&self, effects: &Effects<'_>, answer: &Answer) -> Option<Entry> {
        if let Some((parent, name)) = effects.named_after(answer) {
            return self.tree.entry_of_name(parent, name).ok()?;
        }
        let file = effects.linked?;
        let attr = self.tree.attr_of(file).ok().filter(|attr| attr.nlink > 0)?;
        Some(Entry { file: file.clone(), attr })
    }

    /// Whether a session's client may use the data of a file, or of those in a directory, past this daemon.
    pub(super) fn is_used_past(&self, session: &Session<T>, file: &FileId) -> bool {
        // Direct mounts of earlier builds have no HANDLES, and use overlays, too.
        let asks_for_it = || session.has(features::HANDLES) && !self.tree.is_direct(file);
        let asks = || !session.has(features::DIRECT) || asks_for_it();
        session.owner.local && !(session.remembers.load(Ordering::Acquire) && asks())
    }

    /// After an open through which data may be written unseen: it is a change until it is released.
    pub(super) fn keep_changing(
        &self,
        session: &Session<T>,
        effects: &Effects<'_>,
    ) -> Option<ChangeHold> {
        let open = effects.writes_past?;
        let ino = self.number(session, Subject::Open(open))?;
        let hold = self.coherence.change_for_long(Some(session.id), vec![(ino, PAST)]);
        // Released meanwhile, it is over.
        session.opens.lock().writes_past(open, hold)
    }

    /// Tells the grantor of local changes that were noticed.
    pub(super) fn notice(self: &Arc<Self>) {
        let mut used = Vec::new();
        self.coherence.notice(|| {
            let mut changes = self.tree.local_changes(self.coherence.direct_process());
            self.coherence.writers.note(&changes);
            used = std::mem::take(&mut changes.used);
            changes
        });
        self.used_beside(used);
    }

    pub(super) fn number(&self, session: &Session<T>, subject: Subject<'_>) -> Option<InodeNo> {
        match subject {
            Subject::File(file) => self.tree.number_of(file),
            Subject::Open(open) => {
                let open = session.opens.lock().find(open)?;
                Some(T::file_of(&open).1)
            }
        }
    }

    pub(super) fn file(&self, session: &Session<T>, subject: Subject<'_>) -> Option<FileId> {
        match subject {
            Subject::File(file) => Some(file.clone()),
            Subject::Open(open) => {
                let open = session.opens.lock().find(open)?;
                Some(T::file_of(&open).0.clone())
            }
        }
    }

    /// Whether no names can be changed in a directory.
    fn is_fixed(&self, session: &Session<T>, directory: Subject<'_>) -> bool {
        self.file(session, directory).is_some_and(|file| self.tree.is_fixed(&file))
    }

    fn has_exact_names(&self, session: &Session<T>, subject: Subject<'_>) -> bool {
        self.file(session, subject).is_some_and(|file| self.tree.has_exact_names(&file))
    }

    fn covered(
        &self,
        session: &Session<T>,
        watched: &T::Watched,
        subject: Subject<'_>,
    ) -> Option<InodeNo> {
        self.number(session, subject).filter(|number| T::covers(watched, *number))
    }
}

/// Whether an answer tells the last names of a directory.
fn ends_listing(answer: &Answer) -> bool {
    matches!(answer, Ok(Outcome::Listing(listing)) if listing.end)
}

/// Says of each entry whether the lease of attributes that goes with a listing concerns it, to a client that
/// understands that; to another it concerns all or none. Whether it is to go with it.
fn tell_parts(listing: &mut Listing, leased: &HashSet<InodeNo>, takes_parts: bool) -> bool {
    let mut whole = true;
    for listed in &mut listing.entries {
        let Some(entry) = &listed.entry else { continue };
        let is_leased = leased.contains(&entry.attr.ino);
        listed.unleased = takes_parts && !is_leased;
        whole &= is_leased;
    }
    !leased.is_empty() && (whole || takes_parts)
}
