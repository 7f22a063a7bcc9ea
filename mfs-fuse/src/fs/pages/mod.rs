//! `Pages`: the bytes of nodes' files that the kernel keeps in its page cache, where mappings reach them.
//!
//! The kernel fills a page by a READ that carries no lock owner (fs/fuse/file.c), and keeps it until it is
//! told to drop it. So such a READ asks its home for a data lease, and what came without one is dropped
//! right after the answer. When the home wants the lease back the file's pages are dropped, which writes
//! back those that were changed; then it is returned.
//!
//! Dropping waits for the READs of these pages that are under way, and for the writing back. It is done
//! by threads that hold no lock, and the READs are answered meanwhile: their home serves at once who has not
//! returned a lease. What such a READ brought is dropped, too. When the whole file was dropped once, new
//! READs wait here until the lease is returned, unless they are of pages that are yet to be dropped: else
//! a program that reads on and on would never let go.
//!
//! Lock order: `Pages::files`, `Pages::abandoned` and `Pages::turns` are leaves, and held neither across an `.await` nor
//! while the kernel is told.

mod base;
mod expiry;
mod file;
mod lengths;
mod locked;
mod own_times;
mod telling;
mod unused;
mod writing;

use std::collections::hash_map::Entry;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use foldhash::{HashMap, HashSet};
use mfs::client::Returns;
use mfs::clock::since_boot;
use mfs::failpoint::{self, Point};
use mfs::sync::Mutex;
use mfs::types::op::ReadData;
use mfs::types::{DataVersion, FileName, InodeNo, Leases, NodeId};
use rustix::fs::Advice;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

pub use self::base::{PAGE, Stored};
use self::file::{FilePages, Fill, Forgone, Range, Start, Step};
pub use self::file::{NARROW, WIDE};
use self::locked::Locked;
pub use self::own_times::Taken;
pub use self::unused::Unused;
use super::backlog::Backlog;

/// Far longer than a node that has begun anew waits for the mounts of before: one file that hangs is not to hold up all others.
const LONGEST_SETTLING: Duration = Duration::from_secs(30);

/// How many READs of one node's files wait for a lease at a time; those of files that are leased need not
/// wait, and must not find all of the session's room taken.
const MOST_WAITING: usize = 16;

/// How often a READ that waits for its turn looks whether it still needs one.
const TURN_PATIENCE: Duration = Duration::from_millis(50);

/// How often it is looked whether leases have run out; less than what clients stop short of their term.
pub const LOOK: Duration = Duration::from_millis(250);

/// What an error brings.
static NOTHING: Bytes = Bytes::new();

/// How often it is looked whether all is written back.
const LEAST_WAIT: Duration = Duration::from_millis(2);

/// The kernel's page cache.
pub trait PageCache: Send + Sync + std::fmt::Debug {
    /// Drops the pages of a file from a byte on, so many bytes of them; 0: to the end. Pages that were
    /// changed through a mapping are written back first. Blocks while READs and WRITEs of them are under
    /// way.
    fn drop_pages(&self, ino: InodeNo, from: u64, length: u64);

    /// posix_fadvise(2) for these bytes of a file, which is opened for that by the thread that `opens` is told of. Blocks
    /// until that is answered.
    fn advise(&self, ino: InodeNo, advice: (Advice, &[Range]), opens: &mut (dyn FnMut(u32) + Send));

    /// Has the kernel list a directory, which is opened in the same way. Blocks until it is at its end.
    fn list(&self, ino: InodeNo, opens: &mut (dyn FnMut(u32) + Send));

    /// Has the kernel ask how long a file is. Blocks until it is answered; says what it takes that to be then.
    fn see_length(&self, ino: InodeNo) -> Option<u64>;

    /// What the kernel takes a file to be like, without asking; nothing if it does not have it.
    fn taken(&self, ino: InodeNo) -> Option<Taken>;

    /// Has the kernel ask for the attributes of a file again before it uses them. Blocks while it lets go of it. `false`:
    /// it is to be told once more, since it does not have the file yet, with which it was just answered.
    fn ask_again(&self, ino: InodeNo) -> bool;

    /// Has the kernel look up a name before it follows it again. Blocks while the directory is being changed through
    /// the mount.
    fn expire(&self, parent: InodeNo, name: &FileName);

    /// Whether unchanged pages of a file are kept on lease from now on.
    fn keeps(&self, ino: InodeNo, kept: bool);
}

/// A file by its home and its number there.
pub type Key = (NodeId, InodeNo);

/// All pages that are known to be kept, or read to be kept.
#[derive(Debug, Default)]
pub struct Pages {
    files: Mutex<HashMap<Key, FilePages>>,
    /// Those whose pages are to go by the next look, unless the kernel forgets them.
    abandoned: Mutex<Vec<Key>>,
    kernel: OnceLock<Box<dyn PageCache>>,
    turns: Mutex<HashMap<NodeId, Arc<Semaphore>>>,
    /// The nodes that were not told yet that all is written back which was stored before they greeted anew.
    unsettled: Mutex<HashSet<NodeId>>,
    /// Where the kernel cannot be told of names just now.
    pub locked: Locked,
    /// What was written back as pages were dropped, and is not at its home yet.
    pub(super) backlog: Arc<Backlog>,
}

/// An open through which a file is read to be kept.
#[derive(Debug)]
#[must_use = "the kernel is not told of its length any more when this is dropped"]
pub struct Kept {
    pages: Arc<Pages>,
    key: Key,
}

/// A READ that fills pages. Dropped without an end, it brought nothing under a lease.
#[derive(Debug)]
pub struct Filling {
    pages: Arc<Pages>,
    key: Key,
    fill: Fill,
    _turn: Option<tokio::sync::OwnedSemaphorePermit>,
    ended: bool,
}

// === impl Kept ===

impl Drop for Kept {
    fn drop(&mut self) {
        self.pages.change(self.key, FilePages::close);
    }
}

// === impl Pages ===

impl Pages {
    /// Says which kernel to tell.
    pub fn serve(&self, kernel: Box<dyn PageCache>) {
        let _ = self.kernel.set(kernel); // a mount has one
    }

    /// Begins to read bytes that the kernel keeps for its file `ino`; waits while the file is being let go. `opens`:
    /// the lease to open it unasked is held, so that its home lets nobody wait with it.
    pub async fn begin(
        self: &Arc<Self>,
        key: Key,
        ino: InodeNo,
        (offset, size): (u64, u32),
        opens: bool,
    ) -> Filling {
        let range = offset..offset.saturating_add(u64::from(size));
        loop {
            let turn = if opens { None } else { self.wait_for_turn(key).await };
            let start = self.files.lock().entry(key).or_default().begin(ino, &range);
            match start {
                Start::Now(fill) => {
                    let pages = Arc::clone(self);
                    return Filling { pages, key, fill, _turn: turn, ended: false };
                }
                Start::After(returned) => {
                    drop(turn); // the return may wait for a READ that needs it
                    let _ = returned.await; // dropped: it is over in another way
                }
            }
        }
    }

    /// The turn to ask for a lease on a file; none is needed once that is held. Its return would wait for this READ, whose page is
    /// locked, and those that have the turns may be waiting for that return.
    async fn wait_for_turn(&self, key: Key) -> Option<OwnedSemaphorePermit> {
        let is_held = |file: &FilePages| file.is_leased() || file.is_asked_back();
        let mut turn = std::pin::pin!(async { self.turn(key.0).acquire_owned().await.ok() });
        while !self.files.lock().get(&key).is_some_and(is_held) {
            if let Ok(turn) = tokio::time::timeout(TURN_PATIENCE, &mut turn).await {
                return turn;
            }
        }
        None
    }

    /// As [`Self::begin`], of a file that is not being let go; does not wait.
    pub fn begin_at_once(
        self: &Arc<Self>,
        key: Key,
        ino: InodeNo,
        offset: u64,
        size: u32,
    ) -> Option<Filling> {
        let mut files = self.files.lock();
        match files
            .entry(key)
            .or_default()
            .begin(ino, &(offset..offset.saturating_add(u64::from(size))))
        {
            Start::Now(fill) => {
                let pages = Arc::clone(self);
                Some(Filling { pages, key, fill, _turn: None, ended: false })
            }
            Start::After(_) => None,
        }
    }

    /// The home wants leases back. Whether they can be given back at once; else it is done over `returns`.
    pub fn recall(
        self: &Arc<Self>,
        key: Key,
        recall: u64,
        leases: Leases,
        returns: &Returns,
    ) -> bool {
        let mut files = self.files.lock();
        let Some(file) = files.get_mut(&key).filter(|file| !file.is_without_pages()) else {
            return true;
        };
        let works = file.recall(recall, leases, returns);
        drop(files);
        if works {
            self.work(key);
        }
        false
    }

    /// The kernel's file `ino` is read to be kept through one more open, until that is dropped.
    pub fn keep(self: &Arc<Self>, key: Key, ino: InodeNo) -> Kept {
        let mut files = self.files.lock();
        let file = files.entry(key).or_default();
        file.open(ino);
        let works = file.take_up();
        drop(files);
        if works {
            self.work(key);
        }
        Kept { pages: Arc::clone(self), key }
    }

    /// The lease to open a file unasked is asked back: its pages go, unless another lease protects them, and the kernel
    /// asks before it reads what it keeps. Says when that is so; `None`: it is already.
    pub fn forgo(self: &Arc<Self>, key: Key) -> Option<oneshot::Receiver<()>> {
        let forgone = self.files.lock().get_mut(&key)?.forgo();
        match forgone {
            Forgone::Nothing => {
                self.change(key, |_| {});
                None
            }
            Forgone::Unasked(numbers) => {
                let (over, is_over) = oneshot::channel();
                self.ask_again(numbers, move || drop(over));
                Some(is_over)
            }
            Forgone::Pages(works, is_over) => {
                if works {
                    self.work(key);
                }
                Some(is_over)
            }
        }
    }

    /// The kernel has forgotten a number of a file, and what it kept under it.
    pub fn forgotten(&self, key: Key) {
        self.change(key, FilePages::forgotten);
    }

    /// Has the kernel drop all pages of a file, and waits until it has, and their writing back is not `early` any more.
    pub async fn empty(self: &Arc<Self>, key: Key) {
        let emptied = self.files.lock().get_mut(&key).map(FilePages::empty);
        if let Some((works, over)) = emptied {
            if works {
                self.work(key);
            }
            let _ = over.await; // dropped: it has
        }
        self.backlog.early.settle(key).await;
    }

    /// Whether anything of a file is kept, read to be kept, or written beside that.
    pub fn is_known(&self, key: Key) -> bool {
        self.files.lock().contains_key(&key)
    }

    /// Whether the kernel may read what it keeps of a file for programs.
    pub fn is_open(&self, key: Key) -> bool {
        self.files.lock().get(&key).is_some_and(FilePages::is_open)
    }

    /// Whether nothing that the kernel keeps of a file is on its way out.
    pub fn is_settled(&self, key: Key) -> bool {
        self.files.lock().get(&key).is_none_or(FilePages::is_settled)
    }

    /// Whether the lease to open a file unasked, which is missed, is worth being asked for now.
    pub fn is_worth_asking(&self, key: Key) -> bool {
        self.files.lock().get_mut(&key).is_some_and(|file| file.is_worth_asking(since_boot()))
    }

    /// Whether programs may be storing into pages of a file that are written back whole.
    pub fn may_be_stored_into(&self, key: Key) -> bool {
        self.files.lock().get(&key).is_some_and(FilePages::may_be_stored_into)
    }

    /// Changes what is known of a file, if anything is.
    fn change(&self, key: Key, change: impl FnOnce(&mut FilePages)) {
        let mut files = self.files.lock();
        let Entry::Occupied(mut file) = files.entry(key) else { return };
        change(file.get_mut());
        if file.get().is_idle() {
            self.note_kept(&mut file.remove());
        }
    }

    /// Nothing of a node is leased any more.
    pub fn lost(self: &Arc<Self>, node: NodeId) {
        let mut files = self.files.lock();
        let lost: Vec<_> = files
            .iter_mut()
            .filter(|((home, _), _)| *home == node)
            .filter_map(|(key, file)| file.lost().then_some(*key))
            .collect();
        drop(files);
        lost.into_iter().for_each(|key| self.work(key));
    }

    /// What of a piece of the file that the kernel writes back was stored here.
    pub fn stored(&self, key: Key, offset: u64, data: &Bytes) -> Vec<Stored> {
        match self.files.lock().get_mut(&key) {
            Some(file) => file.stored(offset, data),
            None => vec![Stored { piece: 0..data.len(), known: None }],
        }
    }

    /// The kernel writes back some of a file. Whether it is to be told now to write back the rest together.
    pub fn launder(&self, key: Key) -> bool {
        self.files.lock().get_mut(&key).is_some_and(FilePages::launder)
    }

    /// A write of this client has made this version, and nobody else any since its lease; `known` went with it.
    pub fn wrote(&self, key: Key, known: Option<DataVersion>, version: Option<DataVersion>) {
        if version.is_some()
            && let Some(file) = self.files.lock().get_mut(&key)
        {
            match known {
                Some(_) => file.wrote_back(version),
                None => file.knows(version),
            }
        }
    }

    /// Waits until what was read without a lease by now has been dropped, with what was stored there
    /// written back.
    pub async fn settle(&self, key: Key) {
        let settled = self.files.lock().get_mut(&key).and_then(FilePages::settle);
        if let Some(settled) = settled {
            let _ = settled.await; // dropped: it is
        }
        self.backlog.early.settle(key).await;
    }

    /// Says over `returns` when all that was stored into pages of a node's files under lost leases has been
    /// written back, also what `has_backlog` of the time when it was away, or the node waits for that no more.
    pub fn settle_before(
        self: &Arc<Self>,
        node: NodeId,
        returns: &Returns,
        has_backlog: impl Fn() -> bool + Send + 'static,
    ) {
        let (pages, returns) = (Arc::clone(self), returns.clone());
        self.unsettled.lock().insert(node);
        let settled = async move {
            let until = since_boot() + LONGEST_SETTLING;
            while (pages.is_working(node) || has_backlog()) && since_boot() < until {
                tokio::time::sleep(LEAST_WAIT).await;
            }
            returns.settled();
            pages.unsettled.lock().remove(&node);
        };
        tokio::spawn(settled);
    }

    /// Waits until a node was told that: before, it gives pages to who asks for them though others may yet write them
    /// back.
    pub async fn wait_for_settled(&self, node: NodeId) {
        while self.unsettled.lock().contains(&node) {
            tokio::time::sleep(LEAST_WAIT).await;
        }
    }

    fn is_working(&self, node: NodeId) -> bool {
        self.files.lock().iter().any(|((home, _), file)| *home == node && file.is_worked_on())
    }

    /// Whether pages of a file are leased.
    pub fn is_leased(&self, key: Key) -> bool {
        self.files.lock().get(&key).is_some_and(FilePages::is_leased)
    }

    /// Whether pages of a node's files are kept under any lease.
    pub fn is_holding(&self, node: NodeId) -> bool {
        self.files.lock().iter().any(|((home, _), file)| *home == node && file.is_protected())
    }

    /// Works on a file on a thread that may block, as long as there is something to do.
    fn work(self: &Arc<Self>, key: Key) {
        let pages = Arc::clone(self);
        apart(move || while pages.take_step(key) {});
    }

    /// Tells whoever drops pages when this process cannot.
    fn note_kept(&self, file: &mut FilePages) {
        if let (Some(kernel), Some((numbers, kept))) = (self.kernel.get(), file.newly_kept()) {
            numbers.iter().for_each(|ino| kernel.keeps(*ino, kept));
        }
    }

    /// One step on a file; `false` if there is nothing to do now.
    fn take_step(&self, key: Key) -> bool {
        let mut files = self.files.lock();
        let Entry::Occupied(mut file) = files.entry(key) else { return false };
        let step = file.get_mut().next(since_boot());
        self.note_kept(file.get_mut());
        match step {
            Step::Sleep(time) => {
                drop(files);
                #[allow(clippy::disallowed_methods)] // a thread of its own, for 2 ms at most
                std::thread::sleep(time);
                true
            }
            Step::Drop(numbers, ranges) => {
                drop(files);
                failpoint::reach(Point::Drop, || "");
                for ino in numbers {
                    for range in &ranges {
                        self.drop_pages(ino, range);
                    }
                }
                true
            }
            Step::Return(given_back) => {
                if file.get().is_idle() {
                    file.remove();
                }
                drop(files);
                for (recall, leases, returns) in given_back {
                    self.backlog.give_back(key, recall, leases, &returns);
                }
                false
            }
            Step::Wait => false,
        }
    }

    fn turn(&self, node: NodeId) -> Arc<Semaphore> {
        let semaphore = || Arc::new(Semaphore::new(MOST_WAITING));
        Arc::clone(self.turns.lock().entry(node).or_insert_with(semaphore))
    }

    fn drop_pages(&self, ino: InodeNo, range: &Range) {
        if let Some(kernel) = self.kernel.get() {
            let length = if range.end == u64::MAX { 0 } else { range.end - range.start };
            kernel.drop_pages(ino, range.start, length);
        }
    }

    fn end(self: &Arc<Self>, filling: &Filling, leases: Leases, read: Option<&ReadData>) {
        let mut files = self.files.lock();
        let Entry::Occupied(mut file) = files.entry(filling.key) else { return };
        let data = read.map_or(&NOTHING, |read| &read.data);
        let works = file.get_mut().end(since_boot(), &filling.fill, leases, data);
        file.get_mut().knows(read.and_then(|read| read.version));
        self.note_kept(file.get_mut());
        if !works && file.get().is_idle() {
            file.remove();
        }
        drop(files);
        if works {
            self.work(filling.key);
        }
    }
}

/// Runs `work` on a thread that may block.
pub(super) fn apart(work: impl FnOnce() + Send + 'static) {
    crate::escort::Company::rise();
    match tokio::runtime::Handle::try_current() {
        Ok(runtime) => drop(runtime.spawn_blocking(work)),
        // A thread that reads requests: it would wait for the READ that it has yet to answer.
        Err(_) => drop(std::thread::spawn(|| {
            mfs::scheduling::start_afresh();
            work();
        })),
    }
}

// === impl Filling ===

impl Filling {
    /// What of it the home is to be asked for, since there are no copies of it.
    pub fn missing(&self) -> Option<Range> {
        self.pages.files.lock().get(&self.key).map(|file| file.missing(&self.fill))
    }

    /// All of it, where the home gave `data` for the part that it was `asked` for. The leases of the home must not have run out.
    /// `None`: it is to be asked for all.
    pub fn complete(&self, asked: &Range, data: &Bytes) -> Option<Bytes> {
        let pieces = self.pages.files.lock().get(&self.key)?.complete(&self.fill, asked, data)?;
        Some(pieces.concat().into())
    }

    /// Ends it with the leases that the answer granted and what came. To be called before the kernel is answered. Gives it
    /// back if its data must not be used: it was answered as under a lease that has been returned since.
    pub fn end(mut self, leases: Leases, read: Option<&ReadData>) -> Result<(), Self> {
        if !leases.intersects(Leases::DATA | Leases::DATA_ONCE | Leases::HANDLE) {
            let files = self.pages.files.lock();
            if files.get(&self.key).is_some_and(|file| file.is_unprotected(&self.fill)) {
                drop(files);
                return Err(self);
            }
        }
        self.ended = true;
        let pages = Arc::clone(&self.pages);
        pages.end(&self, leases - Leases::DATA_ONCE, read);
        Ok(())
    }
}

impl Drop for Filling {
    fn drop(&mut self) {
        if !self.ended {
            let pages = Arc::clone(&self.pages);
            pages.end(self, Leases::empty(), None);
        }
    }
}
