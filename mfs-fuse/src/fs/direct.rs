//! Changes of this node's own files that this process makes by itself, with the consent of mfsd (`mfs::consent`): as long
//! as nobody else remembers what they change, nobody need be asked to forget it.
//!
//! Names, attributes, and files that are written. Programs are started and made so, but not opened to be written: others may run them, which
//! mfsd knows. Nor most new directories: what is asked for in them is remembered from the first time on, which takes a lease (`siblings`).

use std::sync::Arc;

use foldhash::HashMap;
use mfs::client::Answered;
use mfs::clock::since_boot;
use mfs::consent::{DirectChange, DirectChanges, DirectRun};
use mfs::export::{Export, Opens, in_one_go};
use mfs::sync::Mutex;
use mfs::telemetry::metrics::MOUNT_DIRECT_OPERATIONS;
use mfs::types::op::{Create, GetAttr, Open, Operation, Outcome};
use mfs::types::{
    Access, Attr, Caller, Errno, FileId, FileName, InodeNo, Leases, OpenFlags, OpenId,
};
use smallvec::SmallVec;

use super::acl;
use super::backing::Origin;
use super::cache::{Changing, NodeCache};
use super::local::Local;
use super::siblings::Siblings;
use super::written::Written;

/// Bits of a mode that let a file be run.
const RUNS: u16 = 0o111;

/// What there is consent to.
///
/// Lock order: `Direct::inner` is a leaf.
#[derive(Debug, Default)]
pub(super) struct Direct {
    inner: Mutex<Inner>,
    siblings: Siblings,
}

#[derive(Debug, Default)]
struct Inner {
    consent: Option<(Arc<DirectChanges>, Arc<NodeCache>)>,
    written: Written,
    /// The programs that are not open at mfsd.
    running: HashMap<OpenId, DirectRun>,
}

/// What has become of a change.
enum Tried {
    /// It was made here; and an open that mfsd is to be told of.
    Made(Answered<Outcome>, Option<OpenId>),
    /// It is to be asked for.
    Left(Operation),
}

/// The files that an operation changes: those that it names, and by which names others.
struct Touched<'a> {
    files: SmallVec<[&'a FileId; 2]>,
    names: SmallVec<[(&'a FileId, &'a FileName); 2]>,
}

// === impl Local ===

impl Local {
    /// Takes over what there is consent to, and tells mfsd of the files that it does not know.
    pub async fn change_by(
        &self,
        origin: &Origin<'_>,
        consent: Option<(Arc<DirectChanges>, Arc<NodeCache>)>,
    ) {
        let before: Vec<_> = {
            let mut inner = self.direct.inner.lock();
            inner.consent = consent;
            inner.written.opens().into_iter().chain(inner.running.keys().copied()).collect()
        };
        self.tell(origin, before).await;
    }

    /// Whether mfsd still reads what this process writes down.
    pub fn has_consent(&self) -> bool {
        let inner = self.direct.inner.lock();
        inner.consent.as_ref().is_some_and(|(changes, _)| changes.is_valid())
    }

    /// Whether mfsd is known not to have claimed a file.
    pub(super) fn is_unclaimed(&self, ino: InodeNo) -> bool {
        let inner = self.direct.inner.lock();
        inner.consent.as_ref().is_some_and(|(changes, _)| changes.is_unclaimed(ino))
    }

    /// Makes a change here; gives back one that mfsd is to make, as all of files whose numbers `is_free` refuses.
    pub(super) async fn change_here(
        &self,
        origin: &Origin<'_>,
        operation: Operation,
        is_free: impl Fn(InodeNo) -> bool + Send + 'static,
    ) -> Result<Answered<Outcome>, Operation> {
        if self.direct.siblings.wants_lease(origin.asker.tid, &operation) {
            return Err(operation);
        }
        let is_left = |file: &&FileId| {
            self.only_looks_at(file)
                || !(self.serves(file) || self.export().is_known_elsewhere(file))
        };
        if Touched::by(&operation).is_none_or(|touched| touched.files.iter().any(is_left)) {
            return Err(operation);
        }
        if let Operation::Create(new) = &operation
            && new.mode & RUNS != 0
            && !self.has_leases_in(&new.parent)
        {
            return Err(operation);
        }
        let Some((changes, cache)) = self.direct.inner.lock().consent.clone() else {
            return Err(operation);
        };
        if let Some(file) = lets_run(&operation) {
            // Nobody runs a file that is being written, which is settled at mfsd. That it was closed there goes with the message.
            if !self.serves(file) {
                return Err(operation);
            }
            self.tell(origin, self.writers_of(file)).await;
        }
        let (export, opens, caller) =
            (self.export().clone(), Arc::clone(&self.opens), origin.caller.clone());
        let direct = Arc::clone(&self.direct);
        let work = move || {
            let Some((held, victims)) = begin(&export, &changes, &operation, is_free) else {
                return Tried::Left(operation);
            };
            if let Operation::Open(open) = &operation {
                let opened = direct.open(&export, &changes, (&caller, open), &*opens);
                return opened.unwrap_or(Tried::Left(operation));
            }
            // What has lost or got a name here is looked at anew, whatever names it was known by.
            let moved = Leases::ATTRIBUTES | Leases::PLACE;
            let touches: Vec<_> = victims.iter().map(|ino| (*ino, moved)).collect();
            let own = Changing::begin(cache, &touches);
            let (asked, exclusive) = exclusively(operation.clone());
            let done = export.execute(&caller, asked, &*opens);
            own.end(since_boot(), &Answered::without(Ok(())));
            // Of a file that only mfsd finds, or that is there already, more is to be settled.
            let is_refused = done == Err(Errno::Stale) || (done == Err(Errno::Exist) && !exclusive);
            if is_refused {
                return Tried::Left(operation);
            }
            MOUNT_DIRECT_OPERATIONS.count(&operation);
            let untold = match (&operation, &done) {
                (Operation::Create(create), Ok(Outcome::Opened(made)))
                    if create.access.writes() =>
                {
                    direct.writes(&changes, create.open, made.entry.attr.ino)
                }
                _ => None,
            };
            let changed = match &done {
                Ok(Outcome::Attr(attr)) => vec![attr.clone()],
                Ok(_) | Err(_) => changed(&export, &operation),
            };
            drop(held);
            Tried::Made(Answered { changed, is_own: true, ..Answered::without(done) }, untold)
        };
        match self.run(move || Ok(in_one_go(work))).await {
            Ok(Tried::Made(answer, untold)) => {
                self.tell(origin, untold.into_iter().collect()).await;
                Ok(answer)
            }
            Ok(Tried::Left(operation)) => Err(operation),
            Err(errno) => Ok(Answered::unknown(errno)),
        }
    }

    /// Whether the kernel has leases for the files of a directory: by these alone mfsd refuses to run what is written here
    /// (`export::programs`). File systems of clusters have none, and there is no glance at them.
    fn has_leases_in(&self, directory: &FileId) -> bool {
        self.export().abilities().leases && self.attr_at_a_glance(directory).is_some()
    }

    /// Opens a program that nobody writes, to run it. `None`: that is left to mfsd, which also says what is wrong.
    pub(super) async fn run_here(&self, origin: &Origin<'_>, open: &Open) -> Option<Outcome> {
        let runs = open.access == Access::Read
            && open.flags.contains(OpenFlags::EXECUTE)
            && OpenFlags::HARMLESS.contains(open.flags - OpenFlags::EXECUTE);
        let attr = runs.then(|| self.attr_at_a_glance(&open.file))??;
        let changes = Arc::clone(&self.direct.inner.lock().consent.as_ref()?.0);
        let (export, opens, direct) =
            (self.export().clone(), Arc::clone(&self.opens), Arc::clone(&self.direct));
        let (caller, open) = (origin.caller.clone(), open.clone());
        let work = move || {
            let running = changes.run(attr.ino)?;
            let opened = export.open_unless_leased(&caller, &open, &*opens).ok()?;
            direct.inner.lock().running.insert(open.open, running);
            MOUNT_DIRECT_OPERATIONS.count(&open.into());
            Some(Outcome::Opened(opened))
        };
        self.run(move || Ok(work())).await.ok()?
    }

    /// Whether a file was made here and is written yet: it has no capabilities, which whoever gives it some here must tell
    /// mfsd of.
    pub fn is_new(&self, ino: InodeNo) -> bool {
        self.direct.inner.lock().written.is_new(ino)
    }

    /// An open has ended.
    pub(super) fn has_closed(&self, open: OpenId) {
        let mut inner = self.direct.inner.lock();
        let ended = (inner.written.remove(open), inner.running.remove(&open));
        drop(inner);
        drop(ended); // without the lock
    }

    fn writers_of(&self, file: &FileId) -> Vec<OpenId> {
        let inner = self.direct.inner.lock();
        if inner.written.is_empty() {
            return Vec::new();
        }
        self.export().number_of(file).map_or_else(Vec::new, |ino| inner.written.opens_of(ino))
    }

    /// Has mfsd open files, too, that are written or run here.
    async fn tell(&self, origin: &Origin<'_>, opens: Vec<OpenId>) {
        let Some(server) = self.server() else { return };
        // Whoever has it open was let open it.
        let origin = Origin { caller: &Caller::root(), ..*origin };
        for open in opens {
            if let Err(error) = self.open_there(server, &origin, open).await {
                tracing::debug!(%error, "a file that is written or run is not open at mfsd");
                continue;
            }
            self.has_closed(open);
            // Closed meanwhile, it was not known to be open there.
            let is_over = self.opens.find(open).is_none();
            let theirs = if is_over { self.noted.lock().remove(&open) } else { None };
            if let Some(theirs) = theirs {
                self.release(server, &origin, theirs).await;
            }
        }
    }
}

// === impl Direct ===

impl Direct {
    /// Opens a file that nobody has claimed, to write it. `None`: that is left to mfsd, which also says what is wrong.
    fn open(
        &self,
        export: &Export,
        changes: &Arc<DirectChanges>,
        (caller, open): (&Caller, &Open),
        opens: &dyn Opens,
    ) -> Option<Tried> {
        let has_room = |ino| self.inner.lock().written.has_room_for(ino);
        // Should it become a program, mfsd learns of this writer by a lease of the kernel alone.
        if !export.abilities().leases {
            return None;
        }
        // There is no glance at a file system that may hang.
        let look = GetAttr { file: open.file.clone(), open: None }.into();
        let writing = match export.glance(&look, opens)? {
            Ok(Outcome::Attr(attr)) if attr.mode & RUNS == 0 && has_room(attr.ino) => {
                changes.write(attr.ino)?
            }
            Ok(_) | Err(_) => return None,
        };
        let opened = export.open_unless_leased(caller, open, opens).ok()?;
        MOUNT_DIRECT_OPERATIONS.count(&open.clone().into());
        self.inner.lock().written.add(open.open, writing);
        // Not `is_own`: its attributes change unseen from now on, so their lease is not kept.
        Some(Tried::Made(Answered::without(Ok(Outcome::Opened(opened))), None))
    }

    /// A new file is open to be written; gives back the open if mfsd must know of it.
    fn writes(&self, changes: &Arc<DirectChanges>, open: OpenId, ino: InodeNo) -> Option<OpenId> {
        match changes.write(ino) {
            Some(writing) => {
                self.inner.lock().written.add_new(open, writing);
                None
            }
            // Somebody has looked at it already.
            None => Some(open),
        }
    }
}

// === impl Touched ===

impl<'a> Touched<'a> {
    /// `None`: not to be done here.
    fn by(operation: &'a Operation) -> Option<Self> {
        let names = |names: &[(&'a FileId, &'a FileName)]| Self {
            files: names.iter().map(|(parent, _)| *parent).collect(),
            names: names.iter().copied().collect(),
        };
        let files = |files: &[&'a FileId]| Self {
            files: files.iter().copied().collect(),
            names: SmallVec::new(),
        };
        Some(match operation {
            Operation::MakeNode(op) => files(&[&op.parent]),
            Operation::MakeDir(op) => files(&[&op.parent]),
            Operation::MakeSymlink(op) => files(&[&op.parent]),
            Operation::Create(op) => files(&[&op.parent]),
            Operation::Open(op) if op.access.writes() => files(&[&op.file]),
            Operation::Link(op) => files(&[&op.parent, &op.file]),
            Operation::Unlink(op) => names(&[(&op.parent, &op.name)]),
            Operation::RemoveDir(op) => names(&[(&op.parent, &op.name)]),
            Operation::Rename(op) => {
                names(&[(&op.parent, &op.name), (&op.new_parent, &op.new_name)])
            }
            // Who changes the data of a file is told if it runs.
            Operation::SetAttributes(op) if op.open.is_none() && op.set.size.is_none() => {
                files(&[&op.file])
            }
            Operation::SetXattr(op) => files(&[&op.file]),
            Operation::RemoveXattr(op) => files(&[&op.file]),
            _ => return None,
        })
    }
}

/// Whether others may remember what the operation changes, and have not been asked to forget it when the
/// file was opened for writing; or must be kept from writing what it runs.
pub(super) const fn concerns_others(operation: &Operation) -> bool {
    match operation {
        // What is open for writing nobody remembers.
        Operation::SetAttributes(set) => set.open.is_none(),
        Operation::Open(open) => {
            open.access.writes()
                || open.flags.contains(OpenFlags::TRUNCATE)
                || open.flags.contains(OpenFlags::EXECUTE)
        }
        Operation::MakeNode(_)
        | Operation::MakeDir(_)
        | Operation::MakeSymlink(_)
        | Operation::Link(_)
        | Operation::Unlink(_)
        | Operation::RemoveDir(_)
        | Operation::Rename(_)
        | Operation::Create(_)
        | Operation::SetXattr(_)
        | Operation::RemoveXattr(_) => true,
        Operation::Lookup(_)
        | Operation::GetAttr(_)
        | Operation::ReadLink(_)
        | Operation::Read(_)
        | Operation::Write(_)
        | Operation::Flush(_)
        | Operation::Release(_)
        | Operation::Sync(_)
        | Operation::ReadDir(_)
        | Operation::SyncDir(_)
        | Operation::NoteAccess(_)
        | Operation::StatFsOf(_)
        | Operation::CheckAccess(_)
        | Operation::GetXattr(_)
        | Operation::ListXattr(_)
        | Operation::Fallocate(_)
        | Operation::Seek(_)
        | Operation::CopyRange(_)
        | Operation::GetLock(_)
        | Operation::SetLock(_) => false,
    }
}

/// Begins an operation, and says which files it changes by their names. `None`: it is to be asked for.
fn begin(
    export: &Export,
    changes: &Arc<DirectChanges>,
    operation: &Operation,
    is_free: impl Fn(InodeNo) -> bool,
) -> Option<(DirectChange, SmallVec<[InodeNo; 2]>)> {
    let Touched { files, names } = Touched::by(operation)?;
    let files: Option<SmallVec<[InodeNo; 2]>> =
        files.into_iter().map(|file| export.number_of(file)).collect();
    let files = files?;
    let mut held = changes.begin(&files)?;
    // Who holds the place of a directory may go by its permissions.
    if operation.changes_permissions() && !files.iter().all(|ino| held.moves(*ino)) {
        return None;
    }
    // Nobody else changes the directories from now on: the kernel does not let programs of this mount, and mfsd waits.
    let victims =
        names.into_iter().filter_map(|(parent, name)| export.number_of_name(parent, name));
    let victims: SmallVec<[InodeNo; 2]> = victims.collect();
    let are_free = files.iter().chain(&victims).all(|ino| is_free(*ino));
    (are_free && victims.iter().all(|ino| held.moves(*ino))).then_some((held, victims))
}

/// The attributes of the files that a change has named by their ids, after it.
fn changed(export: &Export, operation: &Operation) -> Vec<Attr> {
    let Some(Touched { mut files, .. }) = Touched::by(operation) else { return Vec::new() };
    files.dedup();
    files.into_iter().filter_map(|file| export.attr_of(file).ok()).collect()
}

/// The file that others may run after an operation.
fn lets_run(operation: &Operation) -> Option<&FileId> {
    match operation {
        Operation::SetAttributes(set) => {
            set.set.mode.filter(|mode| mode & RUNS != 0).map(|_| &set.file)
        }
        // An access control list, or capabilities.
        Operation::SetXattr(set) => acl::as_mode(&set.name, &set.value)
            .is_none_or(|mode| mode & RUNS != 0)
            .then_some(&set.file),
        _ => None,
    }
}

/// The same, but making a file that is new; and whether it was to be so anyway.
fn exclusively(operation: Operation) -> (Operation, bool) {
    match operation {
        Operation::Create(create) => {
            let exclusive = create.flags.contains(OpenFlags::EXCLUSIVE);
            let flags = create.flags | OpenFlags::EXCLUSIVE;
            (Operation::Create(Create { flags, ..create }), exclusive)
        }
        operation => (operation, true),
    }
}
