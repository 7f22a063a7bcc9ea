//! `Writers`: whether the data of a file was changed by others since a client got the lease to store into pages
//! of it. What the client writes back may be that old, if it lost the lease without returning it.
//!
//! A client is known by its owner, not by its session: who was cut off comes back with another one. It is a
//! writer from the grant of the lease on; until it returns it, or for some time after it was lost.
//!
//! Whatever a session changes is told before it is done, so that it is certain. Of what is changed beside this
//! daemon only the file's version tells whether it was the data. Of clients that are not writers here (they were
//! away for long) the version is all there is: it must be the latest that they know, or the one that they have
//! returned the lease with (`former`).
//!
//! The next daemon is left all that is known (`store`). What was done while there was none it does not know: to
//! it each file may have been changed, unless it has the latest version that its writer has made. If this one is killed
//! before it has noted that, its caretaker does ([`note_cut_short`]).
//!
//! Not here: what is done about it (`write_back`).
//!
//! Lock order: `Turn`, which is held while a file is written; `Writers::inner`, a leaf, also below those of
//! `Coherence`.

mod former;
mod store;
mod writer;

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fs, io};

use mfs::export::{InodeKey, LocalChanges};
use mfs::sync::{Mutex, RwLock};
use mfs::types::{DataVersion, InodeNo, SessionId, Verifier};

use super::kept;
use super::session::Owner;
use super::tree::Anchor;
use former::Former;
use store::{RECORDS, Store, WORDS};
use writer::{File, Known, Others, Writer};

/// What the next daemon is left, in the runtime directory.
pub(crate) const WRITERS: &str = "writers";

/// Most files that have writers here. Of more than that the version must tell.
const MOST_FILES: usize = 65_536;

/// How long a client that lost its lease is a writer.
const KEPT: Duration = Duration::from_secs(3_600);

/// Who stores into pages of files.
#[derive(Debug, Default)]
pub(super) struct Writers {
    inner: Mutex<Inner>,
    /// How many files those are.
    count: AtomicUsize,
}

#[derive(Default)]
struct Inner {
    files: HashMap<InodeNo, File>,
    /// `None`: nothing is written down, in tests of what does not restart, and where there is no room for it.
    store: Option<Store>,
    free: Vec<usize>,
    former: Former,
}

/// Keeps others from changing a file's data while it is looked at and written: shared by those who may write,
/// as each is a writer that nobody was in the way of.
pub(super) type Turn = Arc<RwLock<()>>;

/// What is to be done with bytes that a client has stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Judgement {
    /// Nobody has changed the file: they are written.
    Unchanged,
    /// Somebody has: they are kept apart.
    Changed,
    /// The file is unchanged if it has the data of one of these versions.
    Look([DataVersion; 2]),
}

/// For the caretaker, as soon as the daemon has ended: notes in what that has left at `path` what has become of the
/// files that it was just changing for their writers. `version` tells what such a file is like now.
///
/// # Errors
/// Those of open(2) and mmap(2).
pub(crate) fn note_cut_short(
    path: &Path,
    version: impl Fn(InodeKey) -> Option<DataVersion>,
) -> io::Result<()> {
    Store::end_changes(kept::reopen(path, WORDS)?, version);
    Ok(())
}

// === impl Writers ===

impl Writers {
    /// Takes over what the daemon before has left in a file. Blocks.
    pub(super) fn open(path: Option<&Path>, boot: Verifier) -> Self {
        let inner = path.map(|path| {
            let inner = Inner::take_over(path, boot);
            inner.unwrap_or_else(|error| {
                tracing::warn!(
                    "cannot write {}: {error}; if mfsd is killed, what nodes that are away then had stored may \
                     overwrite what others have written since",
                    path.display()
                );
                let _ = fs::remove_file(path); // what is older than this daemon tells nothing
                Inner::default()
            })
        });
        let inner = inner.unwrap_or_default();
        let count = AtomicUsize::new(inner.files.len());
        Self { inner: Mutex::new(inner), count }
    }

    /// A client was granted the lease on a file that had this version, and is at `place`.
    pub(super) fn granted(
        &self,
        now: Duration,
        (owner, session): (Owner, SessionId),
        ino: InodeNo,
        version: DataVersion,
        place: Option<PathBuf>,
    ) {
        self.with(ino, |file| {
            let new = Known { place, ..Known::new((owner, session), version, now) };
            let Some(writer) = file.find(&owner) else {
                file.writers.push(Writer::new(new));
                return;
            };
            writer.anchor = None;
            let known = &mut writer.known;
            if known.others == Others::Changed {
                *known =
                    Known { renewed: true, copy: known.copy.take(), parted: known.parted, ..new };
            } else {
                (known.session, known.at) = (session, now);
            }
        });
    }

    /// A writer that has lost its lease may be granted another, under which nobody looks any more: so it is settled now whether
    /// what it has left of the first may still be written. The file has this version; to be called alone in its turn.
    pub(super) fn settle(
        &self,
        owner: &Owner,
        ino: InodeNo,
        version: DataVersion,
        is_removed: bool,
    ) {
        self.change(ino, |file| {
            let Some(Writer { known, .. }) = file.find(owner) else { return };
            let is_changed =
                known.others == Others::Changed || !version.is_same_data(&known.latest);
            if is_changed || is_removed && !known.removed {
                (known.since, known.latest, known.renewed) = (version, version, true);
            }
            if known.others == Others::Perhaps {
                known.others = Others::Nothing;
            }
        });
    }

    /// A writer has no lease. Not all that is done beside this daemon is noticed, or at once: the version must tell.
    pub(super) fn doubt(&self, owner: &Owner, ino: InodeNo) {
        self.change(ino, |file| file.find(owner).map_or((), |writer| writer.known.doubt()));
    }

    /// A client has returned the lease that it had at that time: all that it had stored is written. It may have got
    /// another one since.
    pub(super) fn returned(&self, session: SessionId, ino: InodeNo, at: Duration) {
        let is_over = |known: &Known| known.session == session && known.at <= at;
        let mut over = None;
        self.change(ino, |file| {
            over = file.writers.extract_if(.., |writer| is_over(&writer.known)).last()
        });
        if let Some(writer) = over {
            self.inner.lock().former.add(ino, &writer.known);
        }
    }

    /// A session is about to change the data of a file, or nobody knows who. Returns when the writers that came
    /// before have written.
    pub(super) fn change_by(&self, owner: Option<&Owner>, ino: InodeNo) {
        if let Some(turn) = self.mark(owner, ino) {
            drop(turn.write());
        }
    }

    /// As [`Self::change_by`], by who has the file's turn alone. The turn of those that came before, if there are
    /// others.
    pub(super) fn mark(&self, owner: Option<&Owner>, ino: InodeNo) -> Option<Turn> {
        let mut turn = None;
        self.change(ino, |file| {
            let others = file.writers.iter_mut().map(|writer| &mut writer.known);
            for known in others.filter(|known| Some(&known.owner) != owner) {
                known.others = Others::Changed;
                turn = Some(Turn::clone(&file.turn));
            }
        });
        turn
    }

    /// Files were changed beside this daemon.
    pub(super) fn note(&self, changes: &LocalChanges) {
        if changes.anything {
            let mut inner = self.inner.lock();
            let all: Vec<_> = inner.files.keys().copied().collect();
            for ino in all {
                inner.work(ino, File::doubt);
            }
        }
        for changed in changes.others.iter().filter(|changed| !changed.names) {
            self.change(changed.ino, File::doubt);
        }
    }

    /// Whether the client is a writer of the file.
    pub(super) fn has(&self, owner: &Owner, ino: InodeNo) -> bool {
        !self.is_empty()
            && self.inner.lock().files.get_mut(&ino).is_some_and(|f| f.find(owner).is_some())
    }

    /// Who has held the lease on the file last.
    pub(super) fn last(&self, ino: InodeNo) -> Option<Owner> {
        let inner = self.inner.lock();
        let writers = inner.files.get(&ino)?.writers.iter().map(|writer| &writer.known);
        // The daemon before has left whole seconds.
        writers.max_by_key(|known| (known.at, known.latest.ctime)).map(|known| known.owner)
    }

    /// What keeps others from changing the file.
    pub(super) fn turn(&self, ino: InodeNo) -> Turn {
        let mut turn = Turn::default();
        self.with(ino, |file| turn = Turn::clone(&file.turn));
        turn
    }

    /// What is to be done with what a client has stored that knew `known`; to be asked in the file's turn.
    /// `holds` says whether a session holds the lease now: then what others do is done in order.
    pub(super) fn judge(
        &self,
        owner: &Owner,
        ino: InodeNo,
        known: DataVersion,
        holds: impl FnOnce(SessionId) -> bool,
    ) -> Judgement {
        let mut inner = self.inner.lock();
        let writer = inner.files.get_mut(&ino).and_then(|file| file.find(owner));
        let Some(writer) = writer.map(|writer| &writer.known) else {
            return Judgement::Look([known, inner.former.left(owner, ino, known).unwrap_or(known)]);
        };
        if known.ctime < writer.since.ctime {
            // It is of an earlier lease.
            return if writer.renewed { Judgement::Changed } else { Judgement::Look([known; 2]) };
        }
        let (session, others, latest) = (writer.session, writer.others, writer.latest);
        drop(inner);
        match others {
            Others::Nothing => Judgement::Unchanged,
            _ if holds(session) => Judgement::Unchanged,
            Others::Perhaps => Judgement::Look([known, latest]),
            Others::Changed => Judgement::Changed,
        }
    }

    /// It was looked, and nobody has changed the file: the client is a writer from `known` on.
    pub(super) fn found_unchanged(
        &self,
        now: Duration,
        (owner, session): (Owner, SessionId),
        ino: InodeNo,
        known: DataVersion,
    ) {
        self.with(ino, |file| match file.find(&owner) {
            Some(writer) if writer.known.others == Others::Perhaps => {
                writer.known.others = Others::Nothing;
            }
            Some(_) => {}
            None => file.writers.push(Writer::new(Known::new((owner, session), known, now))),
        });
    }

    /// The latest version that a client is known to have made, if it is a writer.
    pub(super) fn latest(&self, owner: &Owner, ino: InodeNo) -> Option<DataVersion> {
        if self.is_empty() {
            return None;
        }
        Some(self.inner.lock().files.get_mut(&ino)?.find(owner)?.known.latest)
    }

    /// A writer is about to change a file that nobody else has changed; [`Self::wrote`] is to follow.
    pub(super) fn writes(&self, owner: &Owner, ino: InodeNo, inode: Option<InodeKey>) {
        self.inner.lock().work(ino, |file| {
            if let Some(writer) = file.find(owner) {
                writer.changes += 1;
                writer.known.changing = inode;
            }
        });
    }

    /// A writer has made this version, as far as that could be seen; whether nobody else has done anything since its
    /// lease.
    pub(super) fn wrote(&self, owner: &Owner, ino: InodeNo, version: Option<DataVersion>) -> bool {
        let note = |file: &mut File| {
            let Some(Writer { known, changes, .. }) = file.find(owner) else { return false };
            if let Some(version) = version.filter(|version| version.ctime >= known.latest.ctime) {
                known.latest = version;
            }
            *changes = changes.saturating_sub(1);
            known.changing = known.changing.filter(|_| *changes > 0);
            known.others == Others::Nothing
        };
        self.inner.lock().work(ino, note).unwrap_or(false)
    }

    /// Where the bytes of a client that knew `known` go that do not go into the file.
    pub(super) fn copy(
        &self,
        now: Duration,
        owner: &Owner,
        ino: InodeNo,
        known: DataVersion,
    ) -> Option<PathBuf> {
        self.inner.lock().files.get_mut(&ino)?.find(owner)?.copy_for(now, known)
    }

    /// Where they went, when the file was `found` in another version. Of a client that is no writer it is remembered, too, so that there is one copy.
    pub(super) fn copied(
        &self,
        now: Duration,
        (owner, session): (Owner, SessionId),
        ino: InodeNo,
        [known, found]: [DataVersion; 2],
        copy: PathBuf,
    ) {
        self.with(ino, |file| {
            if file.find(&owner).is_none() {
                let known = Known::new((owner, session), known, now);
                file.writers.push(Writer::new(Known { others: Others::Changed, ..known }));
            }
            if let Some(writer) = file.find(&owner) {
                writer.known.part(copy, known, found);
                writer.copied = Some(now);
            }
        });
    }

    /// A client has taken the last name of the file away itself, or was granted its lease after that.
    pub(super) fn knows_removal(&self, owner: &Owner, ino: InodeNo) {
        self.change(ino, |file| {
            if let Some(writer) = file.find(owner) {
                writer.known.removed = true;
            }
        });
    }

    /// Whether somebody else than this client, a writer, has removed the file, which has no name any more.
    pub(super) fn removed_by_others(
        &self,
        owner: &Owner,
        ino: InodeNo,
        holds: impl FnOnce(SessionId) -> bool,
    ) -> bool {
        let mut inner = self.inner.lock();
        let writer = inner.files.get_mut(&ino).and_then(|file| file.find(owner));
        let Some(known) = writer.map(|writer| &writer.known) else { return false };
        let (removed, session) = (known.removed, known.session);
        drop(inner);
        // As on one machine, where it is asked first.
        !removed && !holds(session)
    }

    /// A client has lost its session: the file stays, should it be removed.
    pub(super) fn anchor(&self, owner: &Owner, ino: InodeNo, anchor: Anchor) {
        self.change(ino, |file| {
            if let Some(writer) = file.find(owner) {
                writer.anchor = Some(anchor);
            }
        });
    }

    /// The file is not there any more; where it was, if the client was a writer of it. It is none from now on.
    pub(super) fn lost(&self, owner: &Owner, ino: InodeNo) -> Option<Option<PathBuf>> {
        let mut place = None;
        self.change(ino, |file| {
            let at = file.writers.iter().position(|writer| writer.known.owner == *owner);
            let lost = at.map(|at| file.writers.swap_remove(at).known);
            place = lost.filter(|known| !known.removed).map(|known| known.place);
        });
        place
    }

    /// Whether anybody stores into pages of the file.
    pub(super) fn concern(&self, ino: InodeNo) -> bool {
        self.count.load(Ordering::Acquire) > 0 && self.inner.lock().files.contains_key(&ino)
    }

    /// Whether there is no writer at all.
    pub(super) fn is_empty(&self) -> bool {
        self.count.load(Ordering::Acquire) == 0
    }

    /// A client has ended by its own word: it writes nothing back.
    pub(super) fn left(&self, owner: &Owner) {
        self.retain(|_, writer| writer.known.owner != *owner);
    }

    /// Forgets those that do not come back; to be called at intervals.
    pub(super) fn rest(&self, now: Duration, holds: impl Fn(InodeNo, SessionId) -> bool) {
        let inner = self.inner.lock();
        let all = inner
            .files
            .iter()
            .flat_map(|(ino, file)| file.writers.iter().map(|w| (*ino, w.known.session)));
        let all: Vec<_> = all.collect();
        drop(inner);
        // Asked without the lock, which is a leaf.
        let held: HashSet<_> =
            all.into_iter().filter(|(ino, holder)| holds(*ino, *holder)).collect();
        self.retain(|ino, writer| {
            let known = &mut writer.known;
            if held.contains(&(ino, known.session)) {
                known.at = now;
            }
            now.saturating_sub(known.at) < KEPT
        });
    }

    fn retain(&self, mut keeps: impl FnMut(InodeNo, &mut Writer) -> bool) {
        let mut inner = self.inner.lock();
        let all: Vec<_> = inner.files.keys().copied().collect();
        for ino in all {
            inner.work(ino, |file| file.writers.retain_mut(|writer| keeps(ino, writer)));
            inner.forget_if_empty(ino);
        }
        self.count.store(inner.files.len(), Ordering::Release);
    }

    /// Works on a file that has writers; one that has none any more is forgotten.
    fn change(&self, ino: InodeNo, work: impl FnOnce(&mut File)) {
        if self.is_empty() {
            return;
        }
        let mut inner = self.inner.lock();
        inner.work(ino, work);
        inner.forget_if_empty(ino);
        self.count.store(inner.files.len(), Ordering::Release);
    }

    /// Works on a file that gets a writer.
    fn with(&self, ino: InodeNo, work: impl FnOnce(&mut File)) {
        let mut inner = self.inner.lock();
        if inner.files.len() < MOST_FILES || inner.files.contains_key(&ino) {
            inner.files.entry(ino).or_default();
            inner.work(ino, work);
        }
        self.count.store(inner.files.len(), Ordering::Release);
    }
}

// === impl Inner ===

impl Inner {
    fn take_over(path: &Path, boot: Verifier) -> io::Result<Self> {
        let left = kept::Left::read(path, WORDS);
        let left = left.and_then(|left| Store::open(Box::new(left), boot.0));
        let inner = Self::inherit(left, Store::create(kept::make(path, WORDS)?, boot.0));
        kept::put(path)?;
        Ok(inner)
    }

    /// Takes over what is `left`, and writes it down in `store`.
    fn inherit(left: Option<Store>, store: Store) -> Self {
        let free = (0..RECORDS).rev().collect();
        let mut inner = Self { store: Some(store), free, ..Self::default() };
        let records = left.iter().flat_map(|left| (0..RECORDS).filter_map(|at| left.record(at)));
        for (ino, mut known) in records {
            known.doubt();
            let file = inner.files.entry(ino).or_default();
            file.writers.push(Writer::new(known));
            file.note(ino, inner.store.as_ref(), &mut inner.free, &[]);
        }
        inner
    }

    /// Works on a file, and writes down what has changed.
    fn work<R>(&mut self, ino: InodeNo, work: impl FnOnce(&mut File) -> R) -> Option<R> {
        let Self { files, store, free, .. } = self;
        let file = files.get_mut(&ino)?;
        let before: Vec<_> = file.writers.iter().map(|w| (w.noted, w.known.clone())).collect();
        let result = work(file);
        file.note(ino, store.as_ref(), free, &before);
        Some(result)
    }

    fn forget_if_empty(&mut self, ino: InodeNo) {
        // Who is about to become a writer has its turn, and others must find the same.
        let is_unused = |file: &File| file.writers.is_empty() && Arc::strong_count(&file.turn) == 1;
        if self.files.get(&ino).is_some_and(is_unused) {
            self.files.remove(&ino);
        }
    }
}

impl std::fmt::Debug for Inner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Writers").field(&self.files.len()).finish()
    }
}

// === impl File: what the next daemon is left ===

impl File {
    /// Writes down what was not so `before`.
    fn note(
        &mut self,
        ino: InodeNo,
        store: Option<&Store>,
        free: &mut Vec<usize>,
        before: &[(Option<usize>, Known)],
    ) {
        let Some(store) = store else { return };
        for (at, known) in before.iter().filter_map(|(at, known)| Some(((*at)?, known))) {
            match self.writers.iter().find(|writer| writer.noted == Some(at)) {
                Some(writer) if writer.known != *known => store.change(at, known, &writer.known),
                Some(_) => {}
                None => {
                    store.remove(at);
                    free.push(at);
                }
            }
        }
        for writer in self.writers.iter_mut().filter(|writer| writer.noted.is_none()) {
            writer.noted = free.pop();
            if let Some(at) = writer.noted {
                store.add(at, ino, &writer.known);
            }
        }
    }
}

#[cfg(test)]
mod tests;
