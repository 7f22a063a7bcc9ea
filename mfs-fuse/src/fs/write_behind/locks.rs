//! Locks of the one process or open that locks a file which nobody else has open: they exclude nobody, so its home
//! need not know of them.
//!
//! It learns of them before anybody else may open the file there, and before another process of this node locks it. From
//! then on locks are taken at home, until the answer to one leases the file anew.
//!
//! Of what the home has, ranges alone are kept track of (`lockers`). So an open that may have a lock of flock(2) there takes all later
//! ones there.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use mfs::clock::{now, since_boot};
use mfs::types::op::{self, LockFamily, LockKind, Taking};
use mfs::types::{DataVersion, Errno, Held, HeldLocks, LockOwner};

use super::{Key, MountedFs, WriteBehind, unless_killed};
use crate::fs::cache::NodeCache;
use crate::fs::handle_map::{Fh, Handle, OpenFile};
use crate::fs::home_open::HomeOpen;
use crate::fs::lock::AskedLock;
use crate::fs::lockers::MOST_RANGES;
use crate::fs::process::Asker;

/// How long a lock is tried for at its home. Only after the lease was lost can somebody else have it.
const CONTESTED: Duration = Duration::from_secs(2);

/// Between two attempts.
const AGAIN: Duration = Duration::from_millis(20);

/// The locks of a file that its home does not know.
#[derive(Debug)]
pub(super) struct Locks {
    handle: Arc<Handle>,
    owner: LockOwner,
    held: HeldLocks,
    /// What it held when its home knew last.
    there: HeldLocks,
}

// === impl Locks ===

impl Locks {
    /// Whether there is nothing to tell.
    fn is_empty(&self) -> bool {
        self.held.is_empty() && self.there.is_empty()
    }
}

// === impl WriteBehind ===

impl WriteBehind {
    /// Takes or releases a lock, unless that is the home's to decide. `there`: what the owner holds at home, if nobody else
    /// may hold anything.
    fn lock(
        &self,
        key: Key,
        handle: &Arc<Handle>,
        lock: Held,
        cache: &NodeCache,
        there: impl FnOnce() -> Option<HeldLocks>,
    ) -> bool {
        let now = since_boot();
        let mut files = self.files.lock();
        let Some(file) = files.get_mut(&key).filter(|file| file.leased && cache.is_valid(now))
        else {
            return false;
        };
        // Under the lock: who goes home with another owner's has said so, or finds this one here.
        let Some(there) = there() else { return false };
        file.used = now;
        let owner = lock.owner;
        if file.locks.as_ref().is_some_and(|locks| locks.owner != owner) {
            return lock.kind == LockKind::Unlock; // it holds none
        }
        let begin = || Locks { handle: Arc::clone(handle), owner, held: there.clone(), there };
        let mut locks = file.locks.take().unwrap_or_else(begin);
        // An unlock, too, may make two ranges of one.
        let fits = locks.held.len() < MOST_RANGES;
        if fits {
            locks.held.apply(lock);
        }
        file.locks = Some(locks).filter(|locks| !locks.is_empty());
        fits
    }

    fn is_leased(&self, key: Key) -> bool {
        self.files.lock().get(&key).is_some_and(|file| file.leased)
    }

    /// A process closes a descriptor of the file, whereby its locks go.
    pub(in crate::fs) fn unlock(&self, key: Key, owner: LockOwner) {
        self.release_locks(key, |locks| locks.owner == owner);
    }

    /// An open is closed, whereby its locks go.
    pub(in crate::fs) fn unlock_open(&self, key: Key, handle: &Arc<Handle>) {
        self.release_locks(key, |locks| Arc::ptr_eq(&locks.handle, handle));
    }

    fn release_locks(&self, key: Key, are_gone: impl FnOnce(&Locks) -> bool) {
        if let Some(file) = self.files.lock().get_mut(&key)
            && file.locks.as_ref().is_some_and(are_gone)
        {
            (file.locks, file.doubt) = Default::default();
        }
    }

    /// Takes out what the home is to be told; to be called in the file's turn. `tells` is called before nobody finds it here.
    fn take_locks(&self, key: Key, tells: impl FnOnce(&Locks)) -> Option<Locks> {
        let mut files = self.files.lock();
        let file = files.get_mut(&key)?;
        tells(file.locks.as_ref()?);
        file.doubt.is_telling = true;
        file.locks.take()
    }

    /// That is over; `left` if its home could not be told.
    fn end_telling(&self, key: Key, left: Option<Locks>) {
        if let Some(file) = self.files.lock().get_mut(&key) {
            file.doubt.is_telling = false;
            match left {
                Some(locks) => file.locks = Some(locks),
                None => file.doubt.since = None,
            }
        }
    }

    /// The latest version that is known of a file, if its home may not know of a lock that is held on it.
    pub(in crate::fs) fn locked(&self, key: Key) -> Option<DataVersion> {
        let files = self.files.lock();
        let file = files.get(&key)?;
        let is_held = file.locks.as_ref().is_some_and(|locks| !locks.held.is_empty());
        (is_held || file.doubt.is_telling).then_some(file.known)
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// Takes or releases a lock here alone, if nobody else can want one on the file. Whether it did.
    pub(in crate::fs) fn lock_here(&self, handle: &Arc<Handle>, lock: Held) -> bool {
        let open = handle.as_open().filter(|open| locks_here(open, &lock));
        let Some(open) = open else { return false };
        let cache = self.cache.node(open.node);
        let key = (open.node, open.home);
        let is_known = || lock.family == LockFamily::Range || !open.flocks_at_home.load(SeqCst);
        let there = || self.handles.only_locks(open.ino, lock.owner).filter(|_| is_known());
        // What its home has for the owner is more than he holds then.
        !self.held_over.has(key, None) && self.cache.behind.lock(key, handle, lock, &cache, there)
    }

    /// [`Self::set_lock`] where that is so, or the lock is held over; does not wait. `false`: it takes the usual way.
    pub fn lock_at_once(
        &self,
        asker: Asker,
        fh: Fh,
        AskedLock { named, family, kind, range, .. }: AskedLock,
    ) -> bool {
        let Some(handle) = self.handles.find(fh) else { return false };
        let Some(open) = handle.as_open() else { return false };
        let key = (open.node, open.home);
        let is_leased = open.writes_behind && self.cache.behind.is_leased(key);
        if !is_leased && !self.held_over.has(key, Some(named)) {
            return false;
        }
        let (owner, by) = open.holder((asker, fh), family, named);
        // Who that is is looked for if its home is ever told.
        let taking = Taking { pid: asker.tid, by, ..Taking::default() };
        let lock = Held { owner, family, kind, range, taking };
        if is_leased && locks_here(open, &lock) {
            self.lock_here(&handle, lock)
        } else {
            family == LockFamily::Range && self.lock_held_over(&handle, lock)
        }
    }

    /// Tells the home of a file which locks are held on it, before it is asked about one of this kind. To be called after it was
    /// noted that a lock may be taken there.
    ///
    /// # Errors
    /// The home is out of reach, and knows nothing yet; EINTR if who waits is killed.
    pub(in crate::fs) async fn bring_locks_home(
        self: &Arc<Self>,
        asker: Asker,
        key: Key,
        kind: LockKind,
    ) -> Result<(), Errno> {
        // It may open the file once more then, on one of few threads, which waits for the lease. To return that must take none.
        if kind != LockKind::Unlock {
            self.write_kept_for(asker, key, None).await?;
            drop(unless_killed(asker, self.unlockings.turn(key)).await?);
        }
        unless_killed(asker, self.tell_locks(key)).await?
    }

    /// The same before it is asked for a lock of flock(2). One that is released is not told first: if that failed, it would be taken later.
    ///
    /// # Errors
    /// Those of [`Self::bring_locks_home`].
    pub(in crate::fs) async fn bring_flock_home(
        self: &Arc<Self>,
        asker: Asker,
        open: &OpenFile,
        lock: Held,
    ) -> Result<(), Errno> {
        let (behind, key) = (&self.cache.behind, (open.node, open.home));
        open.flocks_at_home.store(true, SeqCst);
        if lock.kind != LockKind::Unlock {
            return unless_killed(asker, self.tell_locks(key)).await?;
        }
        let turn = unless_killed(asker, behind.turn(key)).await?;
        if let Some(locks) = behind.files.lock().get_mut(&key).and_then(|file| file.locks.as_mut())
            && locks.owner == lock.owner
        {
            locks.held.cut(&lock);
        }
        behind.release_locks(key, Locks::is_empty);
        drop(turn);
        behind.tidy(key);
        Ok(())
    }

    pub(super) async fn tell_locks(self: &Arc<Self>, key: Key) -> Result<(), Errno> {
        let Some(turn) = self.cache.behind.turn(key).await else { return Ok(()) };
        let Some(locks) = self.take_locks(key) else {
            drop(turn);
            self.cache.behind.tidy(key);
            return Ok(());
        };
        let fs = Arc::clone(self);
        // Who waits for it may be killed: it is told nevertheless.
        let telling = tokio::spawn(async move {
            let told = fs.tell_taken(key, locks).await;
            drop(turn);
            fs.cache.behind.tidy(key);
            told
        });
        telling.await.unwrap_or(Err(Errno::Io))
    }

    /// The same by who has the file's turn, and is not given up.
    pub(super) async fn tell_locks_in_turn(&self, key: Key) -> Result<(), Errno> {
        let Some(locks) = self.take_locks(key) else { return Ok(()) };
        // Boxed: else every message with what was kept back would take this memory.
        Box::pin(self.tell_taken(key, locks)).await
    }

    fn take_locks(&self, key: Key) -> Option<Locks> {
        self.cache.behind.take_locks(key, |locks| {
            if let Some(open) = locks.handle.as_open() {
                self.handles.begin_telling_locks(open.ino, locks.owner);
                open.flocks_at_home.fetch_or(locks.held.flock().is_some(), SeqCst);
            }
        })
    }

    async fn tell_taken(&self, key: Key, locks: Locks) -> Result<(), Errno> {
        let told = self.lock_there(&locks).await;
        let open = locks.handle.as_open();
        let is_left =
            told.is_err() && open.is_some_and(|open| self.handles.holds(open.ino, &locks.handle));
        self.cache.behind.end_telling(key, is_left.then_some(locks));
        told
    }

    async fn lock_there(&self, locks: &Locks) -> Result<(), Errno> {
        let Some(open) = locks.handle.as_open() else { return Ok(()) };
        let contested = now() + CONTESTED;
        let is_same = |lock: &Held, other: Held| {
            (lock.family, lock.kind, lock.range) == (other.family, other.kind, other.range)
        };
        let mut over = locks.there.clone();
        locks.held.iter().for_each(|lock| over.cut(&lock));
        let news = locks.held.iter().filter(|lock| !locks.there.iter().any(|o| is_same(lock, o)));
        let over = over.iter().map(|lock| Held { kind: LockKind::Unlock, ..lock });
        let telling = async {
            for lock in news.chain(over) {
                self.tell_lock(open, lock, contested).await?;
            }
            if locks.held.is_empty() { Ok(()) } else { self.dispel_doubt(open).await }
        };
        match telling.await {
            Ok(()) => {}
            Err(errno @ (Errno::HostDown | Errno::TimedOut | Errno::Intr)) => return Err(errno),
            Err(errno) => {
                tracing::warn!(
                    node = %open.node.short(),
                    file = %open.home.get(),
                    "a lock that a program holds was lost ({errno}): what it does with the file fails"
                );
                self.give_up_locks(open, locks).await;
                return Ok(());
            }
        }
        let mut ranges = locks.held.clone();
        if let Some(flock) = ranges.flock() {
            ranges.cut(&flock);
        }
        self.handles.has_told_locks(open.ino, locks.owner, ranges);
        Ok(())
    }

    /// Some may have been taken. Their program could not release them any more, and would keep others out.
    async fn give_up_locks(&self, open: &OpenFile, locks: &Locks) {
        for lock in locks.held.iter().chain(locks.there.iter()) {
            let unlock = Held { kind: LockKind::Unlock, ..lock };
            let _ = self.tell_lock(open, unlock, now()).await; // it is done though nobody waits for it
        }
        open.lose(Errno::Io);
    }

    async fn tell_lock(
        &self,
        open: &OpenFile,
        lock: Held,
        contested: Instant,
    ) -> Result<(), Errno> {
        let nobody = Asker::on_behalf_of(open.caller());
        let Held { owner, family, kind, range, taking } = lock;
        let taking = Taking { pid: Asker { tid: taking.pid, ..nobody }.pid(), ..taking };
        let open_there = open.bring_home_alone(nobody, taking.by).await?;
        let ask = op::SetLock { open: open_there, owner, family, kind, range, wait: false, taking };
        loop {
            match self.ask_for_lock(open, &open.origin(nobody), ask.clone()).await {
                Err(Errno::Again) if now() < contested => tokio::time::sleep(AGAIN).await,
                answer => return answer,
            }
        }
    }
}

/// Whether the locks of an open may be unknown at home, which takes the ranges of one owner through an open that may read; another
/// it would have to open, and that waits for this lease. Those of a job leave the node with it. From then on no other holder uses
/// what its home has open.
fn locks_here(open: &OpenFile, lock: &Held) -> bool {
    let is_alone =
        || open.locks_in_common(lock.taking.by) || open.home_open().is_some_and(HomeOpen::is_alone);
    let needs_no_other = lock.family == LockFamily::Flock || open.access.reads();
    open.writes_behind && needs_no_other && open.job.is_none() && is_alone()
}
