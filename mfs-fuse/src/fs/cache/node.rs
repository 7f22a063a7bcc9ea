//! `NodeCache`: what is remembered of one node's files under leases, and what of it may be used now.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;
use mfs::client::SessionLeases;
use mfs::clock;
use mfs::lease::{Holder, OwnChange, Stamp, Touch};
use mfs::sync::Mutex;
use mfs::types::op::{DirEntry, Entry};
use mfs::types::{Attr, Errno, FileId, FileKind, FileName, InodeNo, Leases, XattrName};
use mfs::wire::{MAX_OPENED, features};

use super::absences::Absences;
use super::deferred::KeptNames;
use super::directory::Name;
use super::followed::{Followed, MOMENT};
use super::idle::Unleased;
use super::lent::{Lent, Numbers};
use super::medium::Medium;
use super::memory::Memory;
use super::names::{NamedAt, Names};
use super::pattern::Plan;
use super::proofs::Proven;
use super::room;
use super::squashed::{Permission, ROOT};
use super::sweep::Sweep;
use super::walk::Walk;
use crate::fs::ahead::Missed;
use crate::fs::pages::Pages;
use crate::fs::write_behind::Window;

/// Most own changes of which nobody knows whether they were made, before nothing is remembered any more
/// in a session.
const MOST_UNKNOWN: usize = 256;

/// Most directories of which it is remembered how often their names were not: one that is forgotten is listed sooner.
const MOST_MISSED: usize = 4_096;

/// One node's files.
#[derive(Debug, Default)]
pub struct NodeCache {
    pub(super) inner: Mutex<Inner>,
    /// Whether a session grants leases on files: else nothing is known, and nothing need be asked of `inner`.
    granting: AtomicBool,
    /// The [`features`] that it has.
    features: AtomicU64,
    pub(super) used: AtomicBool,
    pub(super) bytes: AtomicUsize,
    pub(super) content_bytes: AtomicUsize,
    /// How many bytes may be kept of one file.
    pub(super) room: AtomicUsize,
    /// What programs have written there and is yet to go home.
    pub(in crate::fs) window: Window,
    /// The kernel, which is told what it may not believe any more.
    pub(super) kernel: Arc<Pages>,
    /// Shared by each thread that is telling it so.
    pub(super) telling: Arc<()>,
}

#[derive(Debug, Default)]
pub(super) struct Inner {
    pub(super) holder: Holder,
    pub(super) memory: Memory,
    pub(super) lent: Lent,
    pub(super) names: Names,
    pub(super) absences: Absences,
    pub(super) followed: Followed,
    pub(super) trusts_root: bool,
    /// Whether leases of attributes come with those of places.
    places: bool,
    root: Option<(FileId, InodeNo)>,
    /// Changes that nobody waits for any more, and that may yet be made.
    unknown: Vec<OwnChange>,
    /// There were too many of those.
    off: bool,
    /// The directories in which changes of names may be kept back.
    pub(super) kept_names: HashMap<InodeNo, KeptNames>,
    /// How many of those are under way, by directory.
    pub(super) deferred: HashMap<InodeNo, usize>,
    /// Since when nothing of all this was used, as far as that was looked at.
    pub(super) unused_since: Option<Duration>,
    /// Until when nothing is answered before the home has done it.
    pub(super) wary_until: Duration,
    /// How often names were looked up in vain here, by directory.
    pub(super) missed: HashMap<InodeNo, Missed>,
    pub(super) unleased: Unleased,
    pub(super) medium: Medium,
    pub(super) walk: Walk,
    pub(super) sweep: Sweep,
    /// The files whose leases may be of no more use.
    pub(super) spare: Vec<InodeNo>,
}

/// What the kernel still believes of that which is asked back.
#[derive(Debug)]
pub(super) struct Outstanding {
    /// The files whose attributes it must ask for again, with its numbers of them.
    pub(super) lent: Vec<(InodeNo, Numbers)>,
    /// The names by which it may find those files, by the files.
    pub(super) named: Vec<(InodeNo, NamedAt)>,
    /// The directories whose names it follows, and for how long.
    pub(super) followed: Vec<(InodeNo, Duration)>,
}

/// A directory by its number at its home, and by the id that it was reached by: its home may show it at several places
/// (bind mounts), and from each its names lead elsewhere.
#[derive(Debug, Clone, Copy)]
pub struct Reached<'a> {
    /// Its number there.
    pub home: InodeNo,
    /// Its id.
    pub file: &'a FileId,
}

/// A listing that is being fetched in stretches.
#[derive(Debug, Default)]
pub struct Collecting {
    pub(super) version: u64,
    pub(super) entries: Vec<DirEntry>,
}

// === impl NodeCache: its leases ===

impl NodeCache {
    /// Remembers nothing yet.
    pub(super) fn new(kernel: Arc<Pages>) -> Self {
        Self { kernel, room: AtomicUsize::new(room::LEAST / 2), ..Self::default() }
    }

    /// A session has begun. Whether the root of the node's tree has another id than before.
    pub(super) fn began(&self, session: &SessionLeases) -> bool {
        let (lent, is_other) = self.with(|inner| {
            inner.holder.begin(session.term);
            inner.names.began = Some(inner.holder.stamp());
            inner.memory.clear();
            inner.trusts_root = session.trusts_root;
            inner.places = session.features & features::PLACES != 0;
            let root = (session.root.file.clone(), session.root.attr.ino);
            let before = inner.root.replace(root);
            let is_other = before.is_some_and(|(file, _)| file != session.root.file);
            if !session.is_resumed {
                inner.off = false;
                inner.end_unknown();
            }
            (inner.lent.take_all(), is_other)
        });
        self.take_back(lent);
        self.granting.store(true, Relaxed);
        self.features.store(session.features, Relaxed);
        is_other
    }

    /// Begins a change of this mount's own: neither it nor the kernel uses what it touches from now on.
    pub(super) fn begin_change(&self, touches: &[Touch]) -> OwnChange {
        let (own, lent) = self.with(|inner| {
            let changed = touches.iter().filter(|(_, l)| l.contains(Leases::ATTRIBUTES));
            let lent = changed.flat_map(|(ino, _)| inner.lent.take(*ino)).collect::<Numbers>();
            (inner.holder.begin_change(touches), lent)
        });
        self.kernel.ask_again_now(&lent);
        own
    }

    /// Whether everything was lost.
    pub(super) fn extended(&self, now: Duration, sent: Duration) -> bool {
        let (lapsed, lent) = self.with(|inner| {
            let lapsed = inner.holder.extend(now, sent);
            if lapsed {
                inner.memory.clear();
            }
            (lapsed, if lapsed { inner.lent.take_all() } else { Vec::new() })
        });
        self.take_back(lent);
        lapsed
    }

    /// Has the kernel ask for everything if what is held may not be used any more. That it knows by itself, unless
    /// its clock has stood still meanwhile (suspend).
    pub(super) fn look(&self, now: Duration) {
        let lent = {
            let mut inner = self.inner.lock();
            if inner.holder.is_valid(now) { Vec::new() } else { inner.lent.take_all() }
        };
        self.take_back(lent);
    }

    /// Whether an answer to a request of `stamp` has granted the lease to keep back what is written to a file.
    pub(in crate::fs) fn holds_back(&self, now: Duration, stamp: Stamp, ino: InodeNo) -> bool {
        let behind = Leases::WRITE_BEHIND;
        self.with(|inner| {
            !inner.off && inner.holder.grant(now, stamp, ino, behind).contains(behind)
        })
    }

    /// Whether the home takes a user for who he is: not root, unless it trusts that of this node.
    pub(in crate::fs) fn trusts(&self, uid: u32) -> bool {
        uid != ROOT || self.inner.lock().trusts_root
    }

    /// That lease is given up, since the file is closed.
    pub(in crate::fs) fn let_write(&self, ino: InodeNo) {
        self.with(|inner| inner.holder.release(ino, Leases::WRITE_BEHIND));
    }

    /// Whether what is held may be used at this moment.
    pub(in crate::fs) fn is_valid(&self, now: Duration) -> bool {
        self.inner.lock().holder.is_valid(now)
    }

    /// Forgets what the home asks back.
    pub(super) fn recall(&self, now: Duration, files: &[Touch]) -> Outstanding {
        self.with(|inner| {
            let (mut lent, mut named, mut followed) = (Vec::new(), Vec::new(), Vec::new());
            inner.sweep.passed.recall(now, files);
            for (ino, leases) in files {
                inner.holder.recall(*ino, *leases);
                inner.memory.drop_under(*ino, *leases);
                if leases.contains(Leases::ATTRIBUTES) {
                    let (numbers, before) = (inner.lent.take(*ino), named.len());
                    named.extend(inner.names.of(clock::now(), *ino).map(|at| (*ino, at.clone())));
                    if !numbers.is_empty() || named.len() > before {
                        lent.push((*ino, numbers));
                    }
                }
                if leases.contains(Leases::HANDLE) {
                    inner.sweep.lose(now, *ino);
                }
                if leases.contains(Leases::PLACE) {
                    followed.extend(inner.followed.left(now, *ino).map(|left| (*ino, left)));
                    // If it is being removed, nothing will be heard of it again.
                    if !inner.holder.holds(now, *ino, Leases::DIRECTORY) {
                        inner.memory.drop_lasting(*ino);
                    }
                }
            }
            Outstanding { lent, named, followed }
        })
    }

    pub(super) fn lost(&self) {
        self.granting.store(false, Relaxed);
        let lent = self.with(|inner| {
            inner.holder.forget();
            inner.memory.clear();
            inner.lent.take_all()
        });
        self.take_back(lent);
    }

    pub(super) fn is_holding(&self) -> bool {
        self.inner.lock().holder.is_holding()
    }

    /// Whether the node grants leases on its files at the moment.
    pub fn is_granting(&self) -> bool {
        self.granting.load(Relaxed)
    }

    /// Whether it has a feature of [`features`].
    pub fn has(&self, feature: u64) -> bool {
        self.features.load(Relaxed) & feature != 0
    }

    /// Whether such a file comes with its opening, and may be opened with BRIEF.
    pub fn opens_briefly(&self, attr: &Attr) -> bool {
        self.has(features::BRIEF)
            && attr.size <= u64::from(MAX_OPENED)
            && attr.kind == FileKind::Regular
    }

    /// One or all names of a directory are not remembered, as `add` says. How many entries of it are to be fetched for
    /// that, if any.
    pub(in crate::fs) fn missed(
        &self,
        now: Duration,
        directory: InodeNo,
        add: impl FnOnce(&mut Missed, Duration) -> Option<u32>,
    ) -> Option<u32> {
        if !self.is_granting() {
            return None;
        }
        let mut inner = self.inner.lock();
        if inner.missed.len() >= MOST_MISSED && !inner.missed.contains_key(&directory) {
            inner.missed.clear();
        }
        add(inner.missed.entry(directory).or_default(), now)
    }

    /// A directory was listed to its end, because [`Self::missed`] has said so.
    pub(in crate::fs) fn has_listed(&self, now: Duration, directory: InodeNo) {
        if let Some(missed) = self.inner.lock().missed.get_mut(&directory) {
            missed.note_listed(now);
        }
    }

    /// Whether [`Self::missed`] will say so if one more is.
    pub(in crate::fs) fn is_listing_due(&self, directory: InodeNo) -> bool {
        self.is_granting() && self.inner.lock().missed.get(&directory).is_some_and(Missed::is_due)
    }

    /// Forgets about so many bytes of what was used longest ago; `false` if nothing was left.
    pub(super) fn evict(&self, bytes: usize) -> bool {
        let (mut is_any, mut lent) = (false, Vec::new());
        self.with(|inner| {
            let left = inner.memory.bytes().saturating_sub(bytes);
            while inner.memory.bytes() > left
                && let Some(ino) = inner.memory.evict()
            {
                let all = Leases::ATTRIBUTES | Leases::DIRECTORY | Leases::HANDLE | Leases::PLACE;
                inner.holder.release(ino, all);
                inner.spare.push(ino);
                lent.extend(inner.lent.take(ino));
                is_any = true;
            }
        });
        self.take_back(lent);
        is_any
    }

    /// Forgets the contents of the file that was read longest ago; `false` if none are left.
    pub(super) fn evict_contents(&self) -> bool {
        self.with(|inner| inner.memory.evict_contents())
    }

    /// To be taken before a request is sent whose answer is to be remembered.
    pub fn stamp(&self) -> Stamp {
        self.inner.lock().holder.stamp()
    }

    pub(super) fn with<T>(&self, work: impl FnOnce(&mut Inner) -> T) -> T {
        let mut inner = self.inner.lock();
        let result = work(&mut inner);
        self.bytes.store(inner.memory.bytes(), Relaxed);
        self.content_bytes.store(inner.memory.content_bytes(), Relaxed);
        result
    }
}

// === impl NodeCache: what is known ===

impl NodeCache {
    /// The root of the tree, while there is a session.
    pub fn root(&self) -> Option<(FileId, InodeNo)> {
        if !self.is_granting() {
            return None;
        }
        self.inner.lock().root.clone()
    }

    /// Attributes of a file.
    pub fn attr(&self, now: Duration, ino: InodeNo) -> Option<Attr> {
        self.known(now, (ino, Leases::ATTRIBUTES), |memory| memory.attr(ino))
    }

    /// Attributes of a file that the kernel may believe for so long, unless it is told to ask again for the file of
    /// this number. Not while it may find the file by a name that leads elsewhere: it would ask nothing, and never hear of that.
    pub fn lend(&self, now: Duration, ino: InodeNo, number: InodeNo) -> Option<(Attr, Duration)> {
        if !self.is_granting() {
            return None;
        }
        let mut inner = self.inner.lock();
        if !inner.holder.holds(now, ino, Leases::ATTRIBUTES)
            || !self.doubts_in(&mut inner, now, ino, Duration::ZERO).is_empty()
        {
            return None;
        }
        let attr = inner.memory.attr(ino)?;
        inner.lent.add(ino, number);
        let asks = inner.absences.are_old(now, &inner.holder, number);
        let left = if asks { Duration::ZERO } else { inner.holder.left(now) };
        drop(inner);
        self.used.store(true, Relaxed);
        Some((attr, left))
    }

    /// How long the kernel may follow the name of a directory that it was just found by, in `parent`.
    pub fn follow(&self, now: Duration, parent: InodeNo, ino: InodeNo) -> Duration {
        let mut inner = self.inner.lock();
        // It follows it whoever asks.
        if !inner.permits_root(now, parent, Permission::Search)
            || !inner.holder.holds(now, ino, Leases::PLACE)
        {
            return Duration::ZERO;
        }
        inner.followed.add(now, ino);
        MOMENT
    }

    /// Attributes of a file for the mount itself: that is no use of the node.
    pub fn attr_if_held(&self, now: Duration, ino: InodeNo) -> Option<Attr> {
        let mut inner = self.inner.lock();
        let held = inner.holder.holds(now, ino, Leases::ATTRIBUTES);
        held.then(|| inner.memory.attr(ino)).flatten()
    }

    /// What a symbolic link says.
    pub fn target(&self, now: Duration, ino: InodeNo) -> Option<Bytes> {
        self.known(now, (ino, Leases::ATTRIBUTES), |memory| memory.target(ino))
    }

    /// An extended attribute, or ENODATA.
    pub fn xattr(
        &self,
        now: Duration,
        uid: u32,
        ino: InodeNo,
        name: &XattrName,
    ) -> Option<Result<Bytes, Errno>> {
        if name.as_bytes().starts_with(b"user.") && !self.permits(now, uid, ino, Permission::Read) {
            return None;
        }
        let value = |memory: &mut Memory| memory.xattr(ino, name);
        let value = self.known(now, (ino, Leases::ATTRIBUTES), value)?;
        Some(value.ok_or(Errno::NoData))
    }

    /// The names of the extended attributes, each ended by a NUL.
    pub fn xattr_names(&self, now: Duration, ino: InodeNo, is_privileged: bool) -> Option<Bytes> {
        self.known(now, (ino, Leases::ATTRIBUTES), |memory| memory.xattr_names(ino, is_privileged))
    }

    /// The file behind a name with its attributes, or ENOENT.
    pub fn entry(
        &self,
        now: Duration,
        uid: u32,
        parent: Reached<'_>,
        name: &FileName,
    ) -> Option<Result<Entry, Errno>> {
        self.entry_or(now, uid, (parent, name), |_| None)
    }

    /// The same, with what `instead` says of a file whose attributes are not remembered.
    pub fn entry_or(
        &self,
        now: Duration,
        uid: u32,
        (parent, name): (Reached<'_>, &FileName),
        instead: impl FnOnce(InodeNo) -> Option<Attr>,
    ) -> Option<Result<Entry, Errno>> {
        let (file, ino) = match self.name(now, uid, parent, name)? {
            Name::Absent => return Some(Err(Errno::NoEnt)),
            Name::Unknown => return None,
            Name::File(file, ino) => (file, ino),
        };
        let attr = self.attr(now, ino).or_else(|| instead(ino))?;
        Some(Ok(Entry { file, attr }))
    }

    /// The file behind a name and its number, if they are remembered; used or not.
    pub fn file_of(&self, parent: InodeNo, name: &FileName) -> Option<(FileId, InodeNo)> {
        match self.inner.lock().memory.name(parent, name) {
            Some(Name::File(file, ino)) => Some((file, ino)),
            Some(Name::Absent | Name::Unknown) | None => None,
        }
    }

    /// Attributes of a file that the user may open for reading, or to run it, without asking its home, having been
    /// let do that before, and how.
    pub fn openable(
        &self,
        now: Duration,
        uid: u32,
        ino: InodeNo,
        runs: bool,
    ) -> Option<(Attr, Proven)> {
        let leases = Leases::ATTRIBUTES | Leases::HANDLE;
        let look = |memory: &mut Memory| Some((memory.attr(ino)?, memory.proof(ino, uid, runs)?));
        self.known(now, (ino, leases), look)
    }

    /// So many bytes of a file from `offset` on, or up to its end.
    pub fn data(&self, now: Duration, ino: InodeNo, offset: u64, size: usize) -> Option<Bytes> {
        self.known(now, (ino, Leases::HANDLE), |memory| memory.read(ino, offset, size))
    }

    /// What is to be fetched for a reading, if the file may be read from memory. `pages`: the kernel keeps what it gets.
    pub(in crate::fs) fn plan(
        &self,
        now: Duration,
        ino: InodeNo,
        wanted: (u64, usize),
        pages: bool,
    ) -> Option<Plan> {
        let room = self.room.load(Relaxed);
        self.known(now, (ino, Leases::HANDLE), |memory| {
            memory.plan(now, ino, wanted, (room, pages))
        })
    }

    /// To be taken before a file is read that is remembered, if what comes is to be remembered, too: it is,
    /// if it is under the same lease then.
    pub fn reading(&self, now: Duration, ino: InodeNo) -> Option<Stamp> {
        if !self.is_granting() {
            return None;
        }
        let inner = self.inner.lock();
        inner.holder.holds(now, ino, Leases::HANDLE).then(|| inner.holder.stamp())
    }

    /// Whether what was read since [`Self::reading`] is true still.
    pub fn is_still(&self, now: Duration, stamp: Stamp, ino: InodeNo) -> bool {
        self.reading(now, ino).is_some()
            && self.inner.lock().holder.has_kept(now, stamp, ino, Leases::HANDLE)
    }

    /// All entries of a directory.
    pub fn listing(
        &self,
        now: Duration,
        uid: u32,
        directory: Reached<'_>,
    ) -> Option<Arc<Vec<DirEntry>>> {
        let Reached { home, file } = directory;
        if !self.permits(now, uid, home, Permission::Read) {
            return None;
        }
        self.known(now, (home, Leases::DIRECTORY), |memory| {
            if memory.is_reached(home, file) { memory.listing(home) } else { None }
        })
    }

    /// Looks at what is remembered under these leases, if they may be used.
    pub(super) fn known<T>(
        &self,
        now: Duration,
        (ino, leases): Touch,
        look: impl FnOnce(&mut Memory) -> Option<T>,
    ) -> Option<T> {
        if !self.is_granting() {
            return None;
        }
        let mut inner = self.inner.lock();
        if !inner.holder.holds(now, ino, leases) {
            return None;
        }
        let found = look(&mut inner.memory)?;
        drop(inner);
        self.used.store(true, Relaxed);
        Some(found)
    }
}

// === impl Inner ===

impl Inner {
    pub(super) fn note(
        &mut self,
        now: Duration,
        stamp: Stamp,
        ino: InodeNo,
        leases: Leases,
        store: impl FnOnce(&mut Memory),
    ) {
        if !self.off
            && !leases.is_empty()
            && !self.deferred.contains_key(&ino)
            && self.holder.grant(now, stamp, ino, self.with_place(leases)).contains(leases)
        {
            store(&mut self.memory);
        }
    }

    /// All that comes with such leases.
    pub(super) fn with_place(&self, leases: Leases) -> Leases {
        let place = self.places && leases.contains(Leases::ATTRIBUTES);
        if place { leases | Leases::PLACE } else { leases }
    }

    /// Whether nothing is remembered in this session any more.
    pub(super) const fn is_off(&self) -> bool {
        self.off
    }

    /// Nobody knows whether this change is made, or will be.
    pub(super) fn leave_unknown(&mut self, own: OwnChange) {
        self.unknown.push(own);
        if self.unknown.len() > MOST_UNKNOWN {
            self.off = true;
            self.end_unknown();
            self.memory.clear();
        }
    }

    fn end_unknown(&mut self) {
        for own in std::mem::take(&mut self.unknown) {
            let _ended = self.holder.end_change(Duration::ZERO, own, Leases::empty(), &[]);
        }
    }
}
