//! `Local`: this node's own files, used directly (dfsa=1).
//!
//! Data bypasses mfsd: finding, reading, listing and opening go to the export itself, by the same code that
//! mfsd runs. What changes names and attributes goes through mfsd where others remember them (`direct`); such a
//! file that is open for writing is open there, too, so that nobody remembers what is written past it; and so is
//! a program that somebody may be writing. Locks of jobs are taken there (`server_locks`).
//!
//! Files that the kernel would not take as backing files are not opened here (`Export::is_direct`), but as those of
//! another node (`unpassed`).
//!
//! Lock order: `Local::noted` is a leaf.

use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use foldhash::HashMap;
use mfs::client::Answered;
use mfs::consent::Reclaims;
use mfs::export::{Export, OpenFile, OpenMap, Opens, Pool};
use mfs::sync::Mutex;
use mfs::telemetry::metrics::MOUNT_DIRECT_OPERATIONS;
use mfs::types::op::{self, Call, Create, Entry, Listing, Operation, Outcome};
use mfs::types::{Access, Attr, Caller, Errno, FileId, FileKind, InodeNo, OpenFlags, OpenId};
use mfs::unwritten::{Look, UnwrittenFiles};
use rustix::fs::Mode;

use super::backing::{Origin, Terms};
use super::direct::{Direct, concerns_others};
use super::remote::Remote;
use super::server_locks::ServerLocks;
use super::turns::may_wait;

/// Direct access to one export of this node.
#[derive(Debug)]
pub struct Local {
    export: Export,
    pool: Pool,
    pub(super) opens: Arc<OpenMap>,
    /// The opens that mfsd must know of, and their names there.
    pub(super) noted: Mutex<HashMap<OpenId, OpenId>>,
    /// The locks that mfsd has taken.
    pub(super) locks: ServerLocks,
    last_open: AtomicU64,
    root: OnceLock<FileId>,
    changes: Changes,
    terms: Terms,
    /// The files of which other nodes have written more than this one knows: mfsd asks them for it.
    unwritten: Option<UnwrittenFiles>,
    /// What is changed without mfsd.
    pub(super) direct: Arc<Direct>,
}

/// Who makes changes of names and attributes.
#[derive(Debug)]
pub enum Changes {
    /// This node's mfsd.
    Server(Remote),
    /// The export itself: nobody else serves the tree.
    Direct,
}

/// An open local file, for the kernel.
#[derive(Debug)]
pub struct LocalOpen {
    file: OpenFile,
    /// The user who has opened it.
    pub uid: u32,
}

/// An operation that was taken apart already; its answer is as it came.
pub(super) struct Whole(pub(super) Operation);

// === impl Whole ===

impl From<Whole> for Operation {
    fn from(whole: Whole) -> Self {
        whole.0
    }
}

impl Call for Whole {
    type Output = Outcome;

    fn answer(outcome: Outcome) -> Option<Outcome> {
        Some(outcome)
    }
}

// === impl LocalOpen ===

impl LocalOpen {
    /// The file's descriptor, if it is one that the kernel may be given.
    pub fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.as_fd()
    }

    /// Whether what is written is to come to the mount: root and the members of its group may leave the set-id bits of a file, and
    /// the kernel would take them away whoever writes (`export::as_backer`). Nor does it notice that O_DIRECT is cleared, as by
    /// dd(1) for its last block. Who also reads, as a database, keeps passthrough.
    pub fn is_written_here(&self) -> bool {
        let has_bits = |fd| {
            let mode = rustix::fs::fstat(fd).map(|stat| Mode::from_raw_mode(stat.st_mode));
            mode.is_ok_and(|mode| mode.intersects(Mode::SUID | Mode::SGID))
        };
        let access = self.file.access();
        access == Access::Write && self.file.flags().contains(OpenFlags::DIRECT)
            || access.writes() && self.as_fd().is_some_and(has_bits)
    }
}

// === impl Local ===

impl Local {
    /// Direct access to `export`, its changes made as `changes` says.
    ///
    /// `unwritten`: what mfsd has yet to ask other nodes for; `reclaims`: whether it has their locks.
    pub fn new(
        export: Export,
        changes: Changes,
        terms: Terms,
        unwritten: Option<UnwrittenFiles>,
        reclaims: Option<Reclaims>,
    ) -> Arc<Self> {
        // The one session of this process: it may take all that the budget has.
        let opens = OpenMap::new(export.budget(), export.budget().limit());
        Arc::new(Self {
            export,
            pool: Pool::new(Pool::USUAL_THREADS),
            opens: Arc::new(opens),
            noted: Mutex::default(),
            locks: ServerLocks::new(reclaims),
            last_open: AtomicU64::new(0),
            root: OnceLock::new(),
            changes,
            terms,
            unwritten,
            direct: Arc::default(),
        })
    }

    /// Executes one operation, directly or through mfsd.
    ///
    /// # Errors
    /// What the file system said; ETIMEDOUT if it did not answer in time.
    pub async fn call<C: Call>(&self, origin: &Origin<'_>, call: C) -> Result<C::Output, Errno> {
        self.call_leased(origin, call).await.result
    }

    /// As [`Self::call`], with the leases that came with the answer if mfsd gave it.
    pub async fn call_leased<C: Call>(&self, origin: &Origin<'_>, call: C) -> Answered<C::Output> {
        let operation = call.into();
        let answer = match &self.changes {
            Changes::Server(server) if concerns_others(&operation) => {
                match self.change_here(origin, operation, |_| true).await {
                    Ok(answer) => answer,
                    Err(Operation::Create(create)) => self.create(server, origin, create).await,
                    Err(Operation::Open(open)) => match self.run_here(origin, &open).await {
                        Some(opened) => Answered::without(Ok(opened)),
                        None => Answered::without(self.open(server, origin, open).await),
                    },
                    Err(operation) => server.call_leased(origin, Whole(operation)).await,
                }
            }
            _ => Answered::without(self.call_directly(origin, operation).await),
        };
        answer.and_then(|outcome| C::answer(outcome).ok_or(Errno::Proto))
    }

    /// Executes an operation that changes nothing for others.
    async fn call_directly(
        &self,
        origin: &Origin<'_>,
        operation: Operation,
    ) -> Result<Outcome, Errno> {
        match &self.changes {
            Changes::Server(server) => {
                let operation = match self.execute_lock(server, origin, operation).await {
                    Ok(outcome) => return outcome,
                    Err(operation) => operation,
                };
                if let Operation::Flush(op::Flush { open, owner: Some(owner) }) = operation {
                    self.unlock_there(server, origin, open, owner).await?;
                }
                let released = match &operation {
                    Operation::Release(release) => Some(release.open),
                    _ => None,
                };
                let asked = Self::looks(&operation).then(|| operation.clone());
                let look = self.look();
                // Who is changing names there has done it when this is answered.
                let settle = |file| server.call(origin, op::GetAttr { file, open: None });
                if let Some(directory) = self.synced_too_early(look, &operation) {
                    let _ = settle(directory).await; // without mfsd nobody can be asked for it
                }
                let names = self.names_of(look, &operation).map(|names| (names, operation.clone()));
                let mut outcome = self.execute(origin.caller, operation).await;
                if let Some(((directory, ino), again)) = names
                    && self.is_among(look, ino)
                    && is_of_directory(&outcome)
                    && settle(directory).await.is_ok()
                {
                    outcome = self.execute(origin.caller, again).await;
                }
                if let Some(open) = released {
                    self.has_closed(open);
                }
                let noted = released
                    .and_then(|open| self.noted.lock().remove(&open).map(|theirs| (open, theirs)));
                if let Some((open, theirs)) = noted {
                    self.locks.forget(open, theirs);
                    self.release(server, origin, theirs).await;
                }
                match (outcome?, asked) {
                    (Outcome::Entry(entry), Some(lookup)) if !self.serves(&entry.file) => {
                        server.call(origin, Whole(lookup)).await
                    }
                    // What is open here nobody keeps back.
                    (seen, Some(asked)) if self.was_unwritten(look, &seen) => {
                        match server.call(origin, Whole(asked)).await {
                            // Without mfsd nobody can be asked for it.
                            Err(Errno::HostDown | Errno::TimedOut) => Ok(seen),
                            told => told,
                        }
                    }
                    (Outcome::Listing(listing), _) => {
                        Ok(Outcome::Listing(self.without_strangers(listing, look)))
                    }
                    (outcome, _) => Ok(outcome),
                }
            }
            Changes::Direct => self.execute(origin.caller, operation).await,
        }
    }

    /// Whether this file can be had directly. The root is looked at so in any case, if mfsd means the same by its id: the way to
    /// file systems that are mounted there must not wait for mfsd.
    pub fn serves(&self, file: &FileId) -> bool {
        match self.changes {
            Changes::Server(_) => {
                self.export.is_direct(file)
                    || (self.root_id() == Some(file) && self.export.is_known_elsewhere(file))
            }
            Changes::Direct => true,
        }
    }

    /// Whether this is a root that is only looked at directly: mfsd changes it, and has open what is made there.
    pub(super) fn only_looks_at(&self, file: &FileId) -> bool {
        self.root_id() == Some(file) && !self.export.is_direct(file)
    }

    /// The way to mfsd, for files that cannot be had directly.
    pub const fn server(&self) -> Option<&Remote> {
        match &self.changes {
            Changes::Server(server) => Some(server),
            Changes::Direct => None,
        }
    }

    const fn looks(operation: &Operation) -> bool {
        match operation {
            Operation::Lookup(_) => true,
            Operation::GetAttr(get) => get.open.is_none(),
            _ => false,
        }
    }

    /// Begins to look at files, which other nodes may have written without this one's knowledge.
    fn look(&self) -> Option<Look> {
        self.unwritten.as_ref().map(UnwrittenFiles::look)
    }

    /// Whether others may have written a file by then whose attributes this tells.
    fn was_unwritten(&self, look: Option<Look>, seen: &Outcome) -> bool {
        let attr = match seen {
            Outcome::Entry(entry) => &entry.attr,
            Outcome::Attr(attr) => attr,
            _ => return false,
        };
        self.is_attr_old(look, attr)
    }

    fn is_attr_old(&self, look: Option<Look>, attr: &Attr) -> bool {
        attr.kind == FileKind::Regular && self.is_among(look, attr.ino)
    }

    fn is_among(&self, look: Option<Look>, ino: InodeNo) -> bool {
        let among = |(files, look): (&UnwrittenFiles, Look)| files.was_among(look, ino);
        self.unwritten.as_ref().zip(look).is_some_and(among)
    }

    /// The directory whose names an operation tells, if others may have changed any without this node's knowledge.
    fn names_of(&self, look: Option<Look>, operation: &Operation) -> Option<(FileId, InodeNo)> {
        if !look?.is_any() {
            return None;
        }
        match operation {
            Operation::Lookup(lookup) => {
                Some((lookup.parent.clone(), self.export.number_of(&lookup.parent)?))
            }
            Operation::ReadDir(read) => {
                let open = self.opens.find(read.directory.open()?)?;
                Some((open.file().clone(), open.number()))
            }
            // Its times tell of them. And the kernel asks for nothing else before it follows a name that it knows there.
            Operation::GetAttr(get) => Some((get.file.clone(), self.export.number_of(&get.file)?)),
            _ => None,
        }
    }

    /// The directory that an operation brings to the disk, if it may lack names that others have changed.
    fn synced_too_early(&self, look: Option<Look>, operation: &Operation) -> Option<FileId> {
        let directory = match operation {
            Operation::SyncDir(sync) => sync.file.clone(),
            Operation::Sync(sync) => {
                self.opens.find(sync.open).filter(OpenFile::is_directory)?.file().clone()
            }
            _ => return None,
        };
        (look?.is_any() && self.is_among(look, self.export.number_of(&directory)?))
            .then_some(directory)
    }

    /// Entries that cannot be had directly, or that others may have written, are looked up when they are
    /// wanted.
    fn without_strangers(&self, mut listing: Listing, look: Option<Look>) -> Listing {
        for entry in &mut listing.entries {
            let is_strange =
                |found: &Entry| !self.serves(&found.file) || self.is_attr_old(look, &found.attr);
            if entry.entry.as_ref().is_some_and(is_strange) {
                entry.entry = None;
            }
        }
        listing
    }

    /// The root of the tree.
    ///
    /// # Errors
    /// Those of looking at it.
    pub async fn root(&self) -> Result<Entry, Errno> {
        let export = self.export.clone();
        let root = self.in_time(self.pool.run(move || export.root())).await?;
        let _ = self.root.set(root.file.clone()); // it is the same for as long as the tree is served
        Ok(root)
    }

    /// The id of that root, once it has been asked for.
    pub fn root_id(&self) -> Option<&FileId> {
        self.root.get()
    }

    /// A name for an open that is to be made.
    pub fn new_open(&self) -> OpenId {
        OpenId::new(self.last_open.fetch_add(1, Relaxed) + 1).unwrap_or(OpenId::FIRST)
    }

    /// The file that a user has open, to be given to the kernel.
    pub fn find(&self, open: OpenId, uid: u32) -> Option<LocalOpen> {
        self.opens.find(open).map(|file| LocalOpen { file, uid })
    }

    /// Lets go of mounts below the tree that nothing has used for so long.
    pub fn release_idle(&self, idle: Duration) {
        let export = self.export.clone();
        self.pool.submit(move || export.release_idle(idle));
    }

    /// Executes an operation that waits for nothing, for whoever the kernel lets ask it; see [`Export::glance`].
    pub fn glance(&self, operation: &Operation) -> Option<Result<Outcome, Errno>> {
        let look = self.look();
        let outcome = self.export.glance(operation, &*self.opens)?;
        if is_of_directory(&outcome)
            && self.names_of(look, operation).is_some_and(|(_, ino)| self.is_among(look, ino))
        {
            return None;
        }
        if outcome.as_ref().is_ok_and(|seen| self.was_unwritten(look, seen)) {
            return None;
        }
        // What cannot be had directly takes the usual way.
        if let Ok(Outcome::Entry(entry)) = &outcome
            && !self.serves(&entry.file)
        {
            return None;
        }
        MOUNT_DIRECT_OPERATIONS.count(operation);
        Some(outcome)
    }

    /// The attributes of a file by a glance. There is none at a file system that may hang.
    pub(super) fn attr_at_a_glance(&self, file: &FileId) -> Option<Attr> {
        match self.glance(&op::GetAttr { file: file.clone(), open: None }.into())? {
            Ok(Outcome::Attr(attr)) => Some(attr),
            Ok(_) | Err(_) => None,
        }
    }

    /// Opens a file for reading, to be given to the kernel, without waiting; see [`Export::open_at_once`].
    pub fn open_at_once(
        &self,
        caller: &Caller,
        open: &op::Open,
        ino: InodeNo,
    ) -> Option<LocalOpen> {
        // What another node has for itself may have a porter, which lets even this open wait: as it does, for a round trip,
        // if that lease is granted just now.
        if self.is_among(self.look(), ino) || !self.export.open_at_once(caller, open, &*self.opens)
        {
            return None;
        }
        MOUNT_DIRECT_OPERATIONS.count(&Operation::Open(open.clone()));
        self.find(open.open, caller.uid)
    }

    /// Closes what mfsd does not know of, unless that might have to wait; see [`Export::release_at_once`].
    pub fn release_at_once(&self, open: OpenId) -> bool {
        let is_closed = !self.noted.lock().contains_key(&open)
            && self.export.release_at_once(open, &*self.opens);
        if is_closed {
            self.has_closed(open);
            MOUNT_DIRECT_OPERATIONS.count(&Operation::Release(op::Release { open }));
        }
        is_closed
    }

    /// The tree itself.
    pub(super) const fn export(&self) -> &Export {
        &self.export
    }

    /// Does something on a thread that may wait for a disk.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Errno> + Send + 'static,
    ) -> Result<T, Errno> {
        if may_wait() { work() } else { self.pool.run(work).await }
    }

    pub(super) async fn execute(
        &self,
        caller: &Caller,
        operation: Operation,
    ) -> Result<Outcome, Errno> {
        MOUNT_DIRECT_OPERATIONS.count(&operation);
        let syncs = operation.syncs();
        let (export, opens, caller) = (self.export.clone(), self.opens.clone(), caller.clone());
        let execute = move || {
            let open = match &operation {
                Operation::Open(op::Open { open, .. }) | Operation::Create(Create { open, .. }) => {
                    Some(*open)
                }
                _ => None,
            };
            Ok((export.execute(&caller, operation, &*opens)?, Unclaimed { opens, open }))
        };
        let work = self.run(execute);
        // A sync takes as long as it would without the mount.
        let (outcome, mut unclaimed) = if syncs { work.await } else { self.in_time(work).await }?;
        unclaimed.open.take();
        Ok(outcome)
    }

    /// mfsd makes the file, so that whoever caches its directory learns of it; it is opened here.
    async fn create(
        &self,
        server: &Remote,
        origin: &Origin<'_>,
        create: Create,
    ) -> Answered<Outcome> {
        let (open, access, flags) = (create.open, create.access, create.flags);
        let theirs = server.new_open();
        let answer = server.call_leased(origin, Create { open: theirs, ..create }).await;
        let file = match &answer.result {
            Ok(made) => made.entry.file.clone(),
            Err(_) => return answer.map(Outcome::Opened),
        };
        let flags = flags - OpenFlags::DONE_AT_FIRST;
        let again = op::Open::new(file, open, access, flags);
        let mut opened = self.execute(origin.caller, Operation::Open(again.clone())).await;
        if opened == Err(Errno::Access) {
            // A file may be made read-only and yet be open for writing: mfsd has let the caller do so.
            opened = self.execute(&Caller::root(), Operation::Open(again)).await;
        }
        // The file stays open at mfsd until it is open here, so that nobody can take it away between; and
        // as long as it is written to here.
        let keep = opened.is_ok() && access.writes();
        self.opened(server, origin, (open, theirs), keep).await;
        match opened {
            Ok(_) => answer.map(Outcome::Opened),
            // The name is there all the same.
            Err(errno) => Answered::unknown(errno),
        }
    }

    /// mfsd opens the file, too, and truncates it: until it is closed there, nobody remembers what it says,
    /// or nobody writes what runs.
    async fn open(
        &self,
        server: &Remote,
        origin: &Origin<'_>,
        asked: op::Open,
    ) -> Result<Outcome, Errno> {
        let (open, theirs) = (asked.open, server.new_open());
        let lasts = asked.access.writes() || asked.flags.contains(OpenFlags::EXECUTE);
        server.call(origin, op::Open { open: theirs, ..asked.clone() }).await?;
        let flags = asked.flags - OpenFlags::TRUNCATE;
        let opened =
            self.execute(origin.caller, Operation::Open(op::Open { flags, ..asked })).await;
        self.opened(server, origin, (open, theirs), opened.is_ok() && lasts).await;
        opened
    }

    /// Keeps an open of mfsd as long as the file is open here, or ends it.
    async fn opened(
        &self,
        server: &Remote,
        origin: &Origin<'_>,
        (open, theirs): (OpenId, OpenId),
        keep: bool,
    ) {
        if keep {
            self.noted.lock().insert(open, theirs);
        } else {
            self.release(server, origin, theirs).await;
        }
    }

    pub(super) async fn release(&self, server: &Remote, origin: &Origin<'_>, theirs: OpenId) {
        if let Err(error) = server.call(origin, op::Release { open: theirs }).await {
            tracing::debug!(%error, "mfsd keeps an open until the session ends");
        }
    }

    pub(super) async fn in_time<T>(
        &self,
        work: impl Future<Output = Result<T, Errno>>,
    ) -> Result<T, Errno> {
        if self.terms.hard {
            return work.await;
        }
        tokio::time::timeout(self.terms.timeo, work).await.unwrap_or(Err(Errno::TimedOut))
    }
}

/// What an operation has opened. It is closed if who has asked does not wait any more.
struct Unclaimed {
    opens: Arc<OpenMap>,
    open: Option<OpenId>,
}

impl Drop for Unclaimed {
    fn drop(&mut self) {
        if let Some(open) = self.open {
            self.opens.forget(open);
        }
    }
}

/// Whether what [`Local::names_of`] has found is one: of attributes only the answer tells.
fn is_of_directory(outcome: &Result<Outcome, Errno>) -> bool {
    !matches!(outcome, Ok(Outcome::Attr(attr)) if attr.kind != FileKind::Directory)
}
