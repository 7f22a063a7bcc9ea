//! `WriteBehind`: what programs have written and the file's home does not know yet.
//!
//! While a file is leased so, nobody else looks at it, nor has it open. A write is answered at once then, and goes to
//! the home later, with all that was written after it (`parts`): before a descriptor is closed or synced, before
//! this mount looks at the file, before the lease is returned, when there is much, or after a moment.
//!
//! What is set of such a file goes with that (`set`, `cutting`, `lingering`). Who reads it again or seeks its end is answered from here (`reading`, `beginnings`, `seeking`), and who
//! locks it excludes nobody (`locks`, `doubt`).
//!
//! What cannot be written is told by the next fsync(2) or close(2) (`conflicts`).
//!
//! Lock order: `WriteBehind::files` before the locks of `NodeCache`, `Pages` and `HandleMap`. A file's turn is held while messages are
//! under way.

mod beginnings;
mod closing;
mod cutting;
mod doubt;
mod given_up;
mod keeping;
mod lingering;
mod locks;
mod parts;
mod reading;
mod reserve;
mod rounds;
mod seeking;
mod seen;
mod sending;
mod set;
mod window;

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use foldhash::HashMap;
use futures_util::future::join_all;
use mfs::client::{Answered, Returns};
use mfs::clock::since_boot;
use mfs::eager;
use mfs::failpoint::{self, Point};
use mfs::lease::Stamp;
use mfs::sync::Mutex;
use mfs::types::op;
use mfs::types::{Attr, DataVersion, Errno, InodeNo, Leases, NodeId, SetAttr};
use tokio::sync::{OwnedMutexGuard, oneshot};

use self::beginnings::Beginnings;
pub use self::closing::Used;
use self::closing::WritesOn;
use self::doubt::Doubt;
use self::given_up::GivenUp;
use self::lingering::AfterClosing;
use self::locks::Locks;
use self::parts::Parts;
use self::reserve::Reserve;
use self::rounds::{Price, Rounds};
use self::seen::Seen;
pub(super) use self::set::{foreseen, may_wait, shuts_out};
pub(super) use self::window::Window;
use super::MountedFs;
use super::by_thread::ByThread;
use super::cache::{Changing, NodeCache};
use super::handle_map::Handle;
use super::pages::Key;
use super::process::Asker;

/// How long something is kept at most, by the time that it is looked.
pub(super) const LATEST: Duration = Duration::from_millis(250);

/// How long a file stays leased of which nothing is written: at its home, who opens it without wanting to wait
/// (O_NONBLOCK) is refused meanwhile. Longer while its writer goes on with many others (`rounds`).
const IDLE: Duration = Duration::from_secs(1);

/// How often it is looked whether who waits has been killed.
const PATIENCE: Duration = Duration::from_millis(500);

/// The files that are leased so.
#[derive(Debug, Default)]
pub struct WriteBehind {
    files: Mutex<HashMap<Key, File>>,
    /// How many bytes are kept, or on their way.
    bytes: AtomicUsize,
    /// How many are known beside those.
    seen_bytes: Arc<AtomicUsize>,
    /// Files that have room of their own are not counted there, but here.
    reserve: Reserve,
    given_up: GivenUp,
    /// Who keeps the lease when he looks at what he has written.
    pub(super) writes_on: WritesOn,
    after_closing: ByThread<AfterClosing>,
    beginnings: Beginnings,
    /// Who writes them.
    fs: OnceLock<Weak<MountedFs>>,
}

#[derive(Debug)]
struct File {
    /// The lease is held: more may be kept.
    leased: bool,
    /// The latest version that is known.
    known: DataVersion,
    /// What it is like at its home, while nothing is under way.
    attr: Option<Attr>,
    /// When it was leased, or written last.
    used: Duration,
    /// What the lease has cost who is likely to write on, until it is given back.
    price: Option<Price>,
    /// Its home refuses nobody on account of this lease: it is used by readings, too.
    is_lasting: bool,
    batch: Option<Batch>,
    /// What its home does not know to be locked.
    locks: Option<Locks>,
    doubt: Doubt,
    /// What is in it, as far as that is known.
    seen: Option<Seen>,
    /// Its length was asked for, so that it can be.
    is_length_asked: bool,
    /// The kernel was made to know its length under this lease, and has seen every write since.
    is_length_taken: bool,
    /// Held by who writes to the home, so that all is written in order.
    turn: Arc<tokio::sync::Mutex<()>>,
}

/// What is to be written in one turn.
#[derive(Debug)]
struct Batch {
    /// The open that it was written through.
    handle: Arc<Handle>,
    parts: Parts,
    /// What is seen of the file has all of them while it is of this age.
    seen_at: Option<u64>,
    /// When the first of it was written, and the last.
    since: Duration,
    last: Duration,
    /// What is set after that.
    set: SetAttr,
    /// Somebody waits to hear of that.
    is_awaited: bool,
    /// The lease is given back with it.
    returning: Option<Changing>,
    /// What is remembered of the file is not used meanwhile.
    own: Changing,
}

// === impl WriteBehind ===

impl WriteBehind {
    /// Says who writes.
    pub fn write_by(&self, fs: &Arc<MountedFs>) {
        let _ = self.fs.set(Arc::downgrade(fs)); // a mount has one
    }

    /// An answer to a request of `stamp` may have granted the lease on a file that was like this. `is_lasting`: the request
    /// wanted no other (`Taking::reads_on`).
    pub(super) fn granted(
        &self,
        node: &NodeCache,
        stamp: Stamp,
        home: NodeId,
        leases: Leases,
        attr: &Attr,
        is_lasting: bool,
    ) {
        if !leases.contains(Leases::WRITE_BEHIND) {
            return;
        }
        let mut files = self.files.lock();
        // Under the lock: a recall finds it here, or has been taken note of there.
        let now = since_boot();
        // What is left of a lost lease goes home with the version that it was written over.
        let is_left = files.get(&(home, attr.ino)).is_some_and(|file| {
            !file.leased && (file.batch.is_some() || file.doubt.since.is_some())
        });
        if !is_left && node.holds_back(now, stamp, attr.ino) {
            let (known, turn) = (DataVersion::of(attr), Arc::default());
            let new = || File {
                leased: true,
                known,
                attr: None,
                used: now,
                price: None,
                is_lasting: false,
                batch: None,
                locks: None,
                doubt: Doubt::default(),
                seen: None,
                is_length_asked: false,
                is_length_taken: false,
                turn,
            };
            let file = files.entry((home, attr.ino)).or_insert_with(new);
            (file.leased, file.known, file.used) = (true, known, now);
            (file.attr, file.is_length_taken) = (Some(attr.clone()), false);
            (file.is_lasting, file.price) = (is_lasting, None);
            return;
        }
        drop(files);
        // Else its home would guard the file until it is closed, and grant no other.
        if let Some(returns) = self.fs.get().and_then(|fs| fs.upgrade()?.cache.returns_of(home)) {
            returns.give_back(0, vec![(attr.ino, Leases::WRITE_BEHIND)]);
        }
    }

    /// A thread has waited since `asked` for an answer that may have brought the lease.
    pub(super) fn has_waited(&self, key: Key, asker: Asker, asked: Duration) {
        if let Some(file) = self.files.lock().get_mut(&key).filter(|file| file.leased) {
            file.price = Price::new(asker.tid, since_boot().saturating_sub(asked));
        }
    }

    /// The home wants the lease back, or the file is closed here. Whether nothing is left to be written.
    fn end(&self, key: Key) -> bool {
        let mut files = self.files.lock();
        let Some(file) = files.get_mut(&key) else { return true };
        (file.leased, file.seen) = (false, None);
        let is_busy = file.is_busy();
        if !is_busy {
            files.remove(&key);
        }
        !is_busy
    }

    /// The home wants the lease back. Whether that can be given back at once; else it is over `returns`.
    pub fn recall(&self, key: Key, recall: u64, returns: &Returns) -> bool {
        let is_sent = self.end(key);
        let Some(fs) = self.fs.get().and_then(Weak::upgrade) else { return true };
        // The home may have been out of reach when it was sent.
        if is_sent && !fs.backlog.has(key) {
            return true;
        }
        let returns = returns.clone();
        tokio::spawn(async move {
            fs.bring_all_home(key).await;
            fs.backlog.settle(key).await;
            returns.give_back(recall, vec![(key.1, Leases::WRITE_BEHIND)]);
        });
        false
    }

    /// The leases on a node's files are lost: what is kept is written as soon as that is possible. To be awaited before
    /// the node is told that all is written.
    pub fn lost(&self, node: NodeId) -> impl Future<Output = ()> + Send + use<> {
        let mut files = self.files.lock();
        let of_node = files.iter_mut().filter(|((home, _), _)| *home == node);
        let keys: Vec<_> = of_node
            .map(|(key, file)| {
                (file.leased, file.seen) = (false, None);
                file.doubt_locks();
                *key
            })
            .collect();
        drop(files);
        let fs = self.fs.get().and_then(Weak::upgrade);
        async move {
            let Some(fs) = fs else { return };
            join_all(keys.into_iter().map(|key| fs.bring_all_home(key))).await;
        }
    }

    /// Has what was kept for long written; to be called at intervals. The files that are leased in vain.
    pub fn look(&self, now: Duration) -> Vec<Key> {
        let is_due = |file: &File| {
            file.batch.as_ref().is_some_and(|batch| now.saturating_sub(batch.since) >= LATEST)
                && file.turn.try_lock().is_ok()
        };
        let mut files = self.files.lock();
        let due: Vec<_> = files.iter().filter(|(_, f)| is_due(f)).map(|(key, _)| *key).collect();
        let leased = files.values().filter(|file| file.leased);
        let rounds = Rounds::of(leased.filter_map(|file| Some((file.price?, file.used))));
        let idle = files.iter_mut().filter(|(_, file)| {
            let is_old = file.leased && rounds.is_idle(now, file.price, file.used);
            // What is under way may take longer than its home would wait for the lease.
            let is_idle = is_old && file.batch.is_none() && file.turn.try_lock().is_ok();
            is_idle && !failpoint::skips(Point::Idle)
        });
        let idle = idle.map(|(key, file)| {
            (file.used, file.price) = (now, None); // the home asks for it soon
            *key
        });
        let idle = idle.collect();
        drop(files);
        self.write(due);
        idle
    }

    fn write(&self, due: Vec<Key>) {
        let Some(fs) = self.fs.get().and_then(Weak::upgrade).filter(|_| !due.is_empty()) else {
            return;
        };
        // Each by itself: the home of one may not answer.
        for key in due {
            let fs = Arc::clone(&fs);
            tokio::spawn(async move { fs.write_kept(key).await });
        }
    }

    /// Takes out what is to be written next; to be called in the file's turn.
    fn take(&self, key: Key) -> Option<(Batch, DataVersion)> {
        let mut files = self.files.lock();
        let file = files.get_mut(&key)?;
        let batch = file.batch.take()?;
        file.attr = None;
        Some((batch, file.known))
    }

    /// Waits for a file's turn; `None` if nothing is kept of it.
    async fn turn(&self, key: Key) -> Option<OwnedMutexGuard<()>> {
        let current = || self.files.lock().get(&key).map(|file| Arc::clone(&file.turn));
        loop {
            let turn = current()?.lock_owned().await;
            // It may have been forgotten meanwhile, and leased anew: that has a turn of its own, and whoever gives the
            // lease back looks at that alone.
            if current().is_some_and(|now| Arc::ptr_eq(&now, OwnedMutexGuard::mutex(&turn))) {
                return Some(turn);
            }
        }
    }

    /// Something was written, whereby the file got this version, and is like this, if that is known.
    fn wrote(&self, key: Key, version: Option<DataVersion>, attr: Option<&Attr>) {
        if let Some(file) = self.files.lock().get_mut(&key) {
            let seen = attr.filter(|_| file.leased).map(DataVersion::of);
            file.known = version.or(seen).unwrap_or(file.known);
            if version.is_none() {
                file.seen = None; // nobody knows what has become of it
            }
            file.attr = attr.cloned();
        }
    }

    /// What was written without being kept back has made this version.
    pub(super) fn knows(&self, key: Key, version: DataVersion) {
        if let Some(file) = self.files.lock().get_mut(&key)
            && file.leased
            && file.known.ctime <= version.ctime
        {
            file.known = version;
        }
    }

    /// Whether a file that is leased is known not to have this extended attribute.
    pub(super) fn lacks(&self, key: Key, name: &[u8]) -> bool {
        let files = self.files.lock();
        let file = files.get(&key).filter(|file| file.leased);
        file.and_then(|file| file.attr.as_ref()).is_some_and(|attr| attr.xattrs.lacks(name))
    }

    /// The room that files have of their own, in pages of 4 KiB.
    pub fn reserved_pages(&self) -> usize {
        self.reserve.taken() >> 12
    }

    /// Whether a file is leased so, or anything of it is yet to go home.
    pub(super) fn has(&self, key: Key) -> bool {
        self.files.lock().contains_key(&key)
    }

    /// A file is changed otherwise than by what is kept back.
    pub(super) fn changes(&self, key: Key) {
        if let Some(file) = self.files.lock().get_mut(&key) {
            (file.attr, file.seen, file.is_length_taken) = (None, None, false);
        }
    }

    /// The answer to a lock may be older than a change: the kernel lets both be under way at once.
    pub(super) fn doubt_attr(&self, key: Key) {
        if let Some(file) = self.files.lock().get_mut(&key) {
            file.attr = None;
        }
    }

    /// What was seen of a file may be old.
    pub(super) fn forget_seen(&self, key: Key) {
        if let Some(file) = self.files.lock().get_mut(&key) {
            file.seen = None;
        }
    }

    /// Forgets a file of which nothing is kept or under way, and that is leased no more.
    fn tidy(&self, key: Key) {
        let mut files = self.files.lock();
        if files.get(&key).is_some_and(|file| !file.leased && !file.is_busy()) {
            files.remove(&key);
        }
    }

    fn all(&self) -> Vec<Key> {
        self.files.lock().keys().copied().collect()
    }
}

// === impl File ===

impl File {
    /// Begins to remember what is in the file and what it is like, if that is known. To be called while nothing is kept back.
    fn look(&mut self, now: Duration, key: Key, cache: &NodeCache, bytes: &Arc<AtomicUsize>) {
        if self.seen.is_none()
            && self.batch.is_none()
            && let Some(attr) = cache.attr_if_held(now, key.1)
        {
            self.seen = Some(Seen::new(attr.size, Arc::clone(bytes)));
            self.is_length_asked = false;
            self.attr.get_or_insert(attr);
        }
    }

    fn is_busy(&self) -> bool {
        self.batch.is_some() || self.locks.is_some() || self.turn.try_lock().is_err()
    }
}

// === impl Batch ===

impl Batch {
    fn begin(now: Duration, key: Key, handle: &Arc<Handle>, cache: &Arc<NodeCache>) -> Self {
        let touched = (key.1, Leases::ATTRIBUTES | Leases::HANDLE);
        Self {
            handle: Arc::clone(handle),
            parts: Parts::default(),
            seen_at: None,
            since: now,
            last: now,
            set: SetAttr::default(),
            is_awaited: false,
            returning: None,
            own: Changing::begin_in_place(Arc::clone(cache), touched),
        }
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// A node has answered to the opening of a file with its attributes. To be called before the change is ended that
    /// the opening is.
    pub(super) fn may_write_behind(&self, node: NodeId, stamp: Stamp, answer: &Answered<Attr>) {
        let Ok(attr) = &answer.result else { return };
        let cache = self.cache.node(node);
        self.cache.behind.granted(&cache, stamp, node, answer.leases, attr, false);
    }

    /// Writes what of a file is kept back, and waits until it is written.
    pub(super) async fn write_kept(self: &Arc<Self>, key: Key) {
        self.write_and_sync(key, None).await;
    }

    /// The same, and tells the home of the locks that are held on the file.
    pub(super) async fn bring_all_home(self: &Arc<Self>, key: Key) {
        self.write_kept(key).await;
        if let Err(errno) = self.tell_locks(key).await {
            // It is told when it can be reached again, before anybody is let have them.
            tracing::debug!(node = %key.0.short(), %errno, "the locks on a file are not known at its home");
        }
    }

    /// The same, and has it all brought to the disk if `sync` says so, as fsync(2) or without what only describes it.
    /// Whether anything was written, which can be told only together.
    pub(super) async fn write_and_sync(self: &Arc<Self>, key: Key, sync: Option<bool>) -> bool {
        let Some(turn) = self.cache.behind.turn(key).await else { return false };
        let Some((batch, known)) = self.cache.behind.take(key) else {
            drop(turn);
            self.cache.behind.tidy(key);
            return false;
        };
        self.send_anyway(key, (batch, known), sync, turn).await.is_ok()
    }

    /// Writes what was taken out. Who waits for it may be killed: it is written nevertheless.
    async fn send_anyway(
        self: &Arc<Self>,
        key: Key,
        (batch, known): (Batch, DataVersion),
        sync: Option<bool>,
        turn: OwnedMutexGuard<()>,
    ) -> Result<op::Written, Errno> {
        let fs = Arc::clone(self);
        let (tell, sending) = oneshot::channel();
        eager::spawn(async move {
            let sent = fs.send(key, batch, known, sync, turn).await;
            fs.cache.behind.tidy(key);
            let _ = tell.send(sent); // who waited was killed
        });
        sending.await.unwrap_or(Err(Errno::Io))
    }

    /// [`Self::write_and_sync`] for somebody who may be killed meanwhile.
    pub(super) async fn write_kept_for(
        self: &Arc<Self>,
        asker: Asker,
        key: Key,
        sync: Option<bool>,
    ) -> Result<bool, Errno> {
        unless_killed(asker, self.write_and_sync(key, sync)).await
    }

    /// Begins to write what of a file is kept back, so that there is room for more. Waits for what was written before
    /// it alone.
    pub(super) async fn make_room(self: &Arc<Self>, asker: Asker, key: Key) -> Result<(), Errno> {
        let turn = unless_killed(asker, self.cache.behind.turn(key)).await?;
        let Some(turn) = turn else { return Ok(()) };
        if let Some((batch, known)) = self.cache.behind.take(key) {
            let fs = Arc::clone(self);
            tokio::spawn(async move { fs.send(key, batch, known, None, turn).await });
        }
        Ok(())
    }

    /// All of it, of all files; at the end of the mount.
    pub(super) async fn write_all_kept(self: &Arc<Self>) {
        join_all(self.cache.behind.all().into_iter().map(|key| self.write_kept(key))).await;
    }

    /// An open for writing is closed: its home is about to be told, and takes the lease for returned.
    pub(super) fn forgo_write_behind(&self, key: Key) {
        self.cache.node(key.0).let_write(key.1);
        self.cache.behind.end(key);
    }
}

/// Waits for what may be given up, unless the asker is killed.
pub(super) async fn unless_killed<T>(
    asker: Asker,
    work: impl Future<Output = T>,
) -> Result<T, Errno> {
    let mut work = std::pin::pin!(work);
    loop {
        match tokio::time::timeout(PATIENCE, &mut work).await {
            Ok(done) => return Ok(done),
            Err(_) if asker.is_killed() => return Err(Errno::Intr),
            Err(_) => {}
        }
    }
}

/// What a file is like after what an answer has told of it.
pub(super) fn attr_in(changed: &[Attr], home: InodeNo) -> Option<&Attr> {
    changed.iter().find(|attr| attr.ino == home)
}
