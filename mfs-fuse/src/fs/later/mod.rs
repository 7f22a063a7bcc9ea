//! `Later`: changes of directories that programs were answered before their home has made them.
//!
//! That is where no local process of the home looks but through mounts (`local = "mfs-only"`), in directories of which
//! nobody else remembers anything: who looks there asks the home, and the home asks this mount, which returns its lease
//! when all is done. So everybody sees what was answered.
//!
//! A removal is ready at once, that of a directory when those in it are done (`removal`); who removes a tree has its leases fetched
//! ahead (`clearing`). A new file waits for its bytes and its closing (`unmade`), and goes with them by one
//! message (`making`). A directory's own attributes come after all in it (`setting`). What is ready leaves with others (`batch`). Changes of different names are under way beside one another;
//! whatever else concerns their directory, their name or their file has them sent, and waits until they are done.
//!
//! What could not be done is told by the next fsync(2) of its directory, and logged. Programs then wait for that home for a
//! while, and so hear of the next refusal themselves.
//!
//! Lock order: `Later::changes` before the lock of a `Setting`; that and `Later::clearing` are leaves.

mod batch;
mod clearing;
mod habit;
mod making;
mod removal;
mod setting;
mod unmade;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use mfs::client::{Answered, Returns};
use mfs::clock::since_boot;
use mfs::sync::Mutex;
use mfs::types::{Attr, Errno, FileName, InodeNo, Leases, NodeId};
use tokio::sync::{Notify, watch};

use self::batch::Batch;
use self::clearing::Clearing;
use self::habit::Habit;
use self::setting::Setting;
pub(super) use self::unmade::UnmadeFiles;
use super::MountedFs;
use super::by_thread::ByThread;
use super::cache::{Cache, Changing};
use super::inode_map::Subject;
use super::pages::Key;
use super::process::Asker;
use super::write_behind::unless_killed;

/// Most of them at a time: who makes more waits.
const MOST: usize = 64;

/// What is under way.
#[derive(Debug, Default)]
pub struct Later {
    changes: Mutex<Vec<Arc<Change>>>,
    /// How many those are.
    count: AtomicUsize,
    batch: Batch,
    habits: ByThread<Habit>,
    clearing: Mutex<Clearing>,
}

/// What of a directory is changed.
#[derive(Debug)]
enum Part {
    Name(FileName),
    Attributes(Mutex<Setting>),
}

/// One change.
#[derive(Debug)]
struct Change {
    directory: Key,
    part: Part,
    /// The file that loses it.
    removed: Option<InodeNo>,
    /// What the directory was like before those that are under way there.
    before: Option<Attr>,
    /// Somebody waits for it.
    wanted: Notify,
    /// Says it each time that its home was asked in vain, and ends when it is done.
    failed: watch::Receiver<Errno>,
}

/// A change that is under way; dropped, it is done.
#[derive(Debug)]
struct UnderWay {
    later: Arc<Later>,
    change: Arc<Change>,
    failed: watch::Sender<Errno>,
}

// === impl Later ===

impl Later {
    /// Begins a change in a directory that is like this, if that is known. `None` if there are too many, or one that it could overtake.
    fn begin(
        self: &Arc<Self>,
        (directory, before): (Key, Option<Attr>),
        part: Part,
        removed: Option<InodeNo>,
    ) -> Option<UnderWay> {
        let mut changes = self.changes.lock();
        let mut beside = changes.iter().filter(|other| other.directory == directory);
        if changes.len() >= MOST || beside.any(|other| other.part.is_before(&part)) {
            return None;
        }
        let (tell, failed) = watch::channel(Errno::HostDown);
        let wanted = Notify::new();
        let change = Arc::new(Change { directory, part, removed, before, wanted, failed });
        changes.push(Arc::clone(&change));
        self.count.store(changes.len(), Ordering::Relaxed);
        Some(UnderWay { later: Arc::clone(self), change, failed: tell })
    }

    /// Whether anything is under way.
    pub(super) fn is_any(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// What a directory was like that is being changed, but for what is being set of it.
    fn before(&self, directory: Key) -> Option<Attr> {
        if !self.is_any() {
            return None;
        }
        let changes = self.changes.lock();
        let mut latest = changes.iter().rev().filter(|change| change.directory == directory);
        latest.find_map(|change| match (&change.part, change.before.as_ref()?) {
            (Part::Name(_), before) => Some(before.clone()),
            (Part::Attributes(setting), before) => Some(setting.lock().applied_to(before)),
        })
    }

    /// Those that are under way and concern a file or directory.
    fn of_file(&self, (node, ino): Key) -> Awaited {
        self.hurry(|change| {
            change.directory.0 == node && (change.directory.1 == ino || change.removed == Some(ino))
        })
    }

    /// Those of a directory and its names.
    fn inside(&self, directory: Key) -> Awaited {
        self.hurry(|change| change.directory == directory)
    }

    /// Those that concern a node, or with `None` any.
    pub(super) fn of_node(&self, node: Option<NodeId>) -> Awaited {
        self.hurry(|change| node.is_none_or(|node| change.directory.0 == node))
    }

    fn hurry(&self, concerns: impl Fn(&Change) -> bool) -> Awaited {
        if !self.is_any() {
            return Awaited::default();
        }
        let found: Vec<_> = self.changes.lock().iter().filter(|c| concerns(c)).cloned().collect();
        Awaited(found.iter().map(|change| change.hurry()).collect())
    }
}

// === impl Part ===

impl Part {
    /// Whether a change of this must be done before one of that may begin.
    fn is_before(&self, next: &Self) -> bool {
        match (self, next) {
            (Self::Name(name), Self::Name(next)) => name == next,
            (Self::Name(_), Self::Attributes(_)) => false, // it waits for this
            (Self::Attributes(_), _) => true,
        }
    }
}

// === impl Change ===

impl Change {
    /// Has it asked for without delay. What becomes of it from now on.
    fn hurry(&self) -> watch::Receiver<Errno> {
        let mut failed = self.failed.clone();
        failed.mark_unchanged();
        self.wanted.notify_one();
        failed
    }
}

/// The changes that were under way at one moment: who waited for those that come after them might never go on.
#[derive(Debug, Default)]
#[must_use = "they are not done before they were waited for"]
pub(super) struct Awaited(Vec<watch::Receiver<Errno>>);

// === impl Awaited ===

impl Awaited {
    /// Waits until they are done, however long their home is away.
    pub(super) async fn done(self) {
        for mut failed in self.0 {
            while failed.changed().await.is_ok() {}
        }
    }

    /// Waits until they are done, or their home was asked in vain.
    async fn tried(self) -> Result<(), Errno> {
        for mut failed in self.0 {
            if failed.changed().await.is_ok() && failed.has_changed().is_ok() {
                return Err(*failed.borrow());
            }
        }
        Ok(())
    }
}

// === impl UnderWay ===

impl UnderWay {
    /// Waits until it is to be sent: when somebody waits for it, or with the next batch after it is `ready`.
    async fn due(&self, ready: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = self.change.wanted.notified() => {}
            () = ready.then(|()| self.later.batch.join()) => {}
        }
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        let mut changes = self.later.changes.lock();
        changes.retain(|other| !Arc::ptr_eq(other, &self.change));
        self.later.count.store(changes.len(), Ordering::Relaxed);
    }
}

// === impl Cache ===

impl Cache {
    /// A home wants the lease back to keep back what is changed. Whether that can be given back at once; else it is over
    /// `returns`.
    pub(super) fn give_back_kept(&self, key: Key, recall: u64, returns: &Returns) -> bool {
        let awaited = self.later.of_file(key);
        if awaited.0.is_empty() {
            return self.behind.recall(key, recall, returns);
        }
        let (behind, returns) = (Arc::clone(&self.behind), returns.clone());
        tokio::spawn(async move {
            awaited.done().await;
            if behind.recall(key, recall, &returns) {
                returns.give_back(recall, vec![(key.1, Leases::WRITE_BEHIND)]);
            }
        });
        false
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// Waits until the home of a file or directory has done all that programs were answered of it. Whether there was anything.
    ///
    /// # Errors
    /// The home is out of reach, or takes longer than the mount allows; EINTR if who waits is killed.
    pub(super) async fn settle_later(&self, asker: Asker, file: Key) -> Result<bool, Errno> {
        self.await_later(asker, self.cache.later.of_file(file)).await
    }

    /// The same for these changes. They go on if he gives up.
    async fn await_later(&self, asker: Asker, awaited: Awaited) -> Result<bool, Errno> {
        if awaited.0.is_empty() {
            return Ok(false);
        }
        // Boxed: nearly every operation comes by here, and its future would have the room for this.
        Box::pin(unless_killed(asker, self.within_terms(awaited.tried()))).await??.map(|()| true)
    }

    /// What a directory is like in which names are being changed or just were, for who does not ask for its times: the kernel looks whether
    /// the next may be changed.
    pub(super) fn attr_meanwhile(&self, asker: Asker, ino: InodeNo) -> Option<(Attr, Duration)> {
        let Subject::File { node, home, .. } = self.inodes.find(ino)? else { return None };
        let before = self.attr_before((node, home))?;
        // Where nothing is under way one message brings attributes that the kernel may believe.
        let passes = || self.cache.later.before((node, home)).is_some() && asker.is_checked();
        (!asker.may_look() || passes()).then_some((Attr { ino, ..before }, Duration::ZERO))
    }

    /// The same for who does not let the kernel believe it. Its times and its size may be others by now.
    pub(super) fn attr_before(&self, directory: Key) -> Option<Attr> {
        let kept = || self.cache.node(directory.0).kept_permissions(since_boot(), directory.1);
        self.cache.later.before(directory).or_else(kept)
    }

    /// Begins a change that is answered before it is made. `None` if there are too many, or one that it could overtake.
    fn begin_later(
        &self,
        directory: Key,
        part: Part,
        removed: Option<InodeNo>,
    ) -> Option<UnderWay> {
        let held = self.cache.node(directory.0).attr_if_held(since_boot(), directory.1);
        self.cache.later.begin(
            (directory, held.or_else(|| self.attr_before(directory))),
            part,
            removed,
        )
    }

    /// A change was refused that a program takes for made: what is remembered of it goes.
    fn has_not_done(&self, change: &Change, errno: Errno) {
        let (node, home) = change.directory;
        let name = match &change.part {
            Part::Name(name) => String::from_utf8_lossy(name.as_bytes()),
            Part::Attributes(_) => ".".into(),
        };
        tracing::warn!(
            node = %node.short(),
            "what was done to {name:?} in a directory there has failed, after it was answered: {errno}; the next fsync of the \
             directory says so"
        );
        let (cache, now) = (self.cache.node(node), since_boot());
        cache.has_refused(now);
        let touched = change.removed.into_iter().chain([home]).map(|ino| (ino, Leases::TELLING));
        let own = Changing::begin(cache, &touched.collect::<Vec<_>>());
        own.end(now, &Answered::<()>::without(Err(errno)));
        self.conflicts.owe(change.directory, Vec::new(), errno);
    }

    /// Waits until all that was answered is done, as long as one operation may take; at the end of the mount.
    pub(super) async fn do_all_later(&self) {
        let tried = self.cache.later.of_node(None).tried();
        if tokio::time::timeout(self.terms.timeo, tried).await != Ok(Ok(())) {
            tracing::error!(
                "some files that programs have made or removed last are not: their node does not answer"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(number: u64) -> Key {
        (NodeId::from_digest([1; 32]), InodeNo::new(number).expect("not 0"))
    }

    /// Begins the removal of the file of this number, which is its name, from the first.
    fn remove(later: &Arc<Later>, number: u64) -> Option<UnderWay> {
        let name = FileName::parse(number.to_string()).expect("a name");
        later.begin((file(1), None), Part::Name(name), Some(file(number).1))
    }

    #[test]
    fn who_comes_after_waits_for_what_concerns_him_and_was_there_before() {
        let later = Arc::new(Later::default());
        let (first, second) = (remove(&later, 2), remove(&later, 3));
        drop(first);
        assert_eq!(later.of_file(file(2)).tried().now_or_never(), Some(Ok(())));
        let mut waiting = Box::pin(later.of_file(file(1)).tried());
        assert_eq!((&mut waiting).now_or_never(), None);
        let _third = remove(&later, 4);
        drop(second);
        assert_eq!(waiting.now_or_never(), Some(Ok(())));
    }

    #[test]
    fn a_program_hears_that_the_home_is_away_and_a_recall_waits_on() {
        let later = Arc::new(Later::default());
        let under_way = remove(&later, 2).expect("there is room");
        under_way.failed.send_replace(Errno::TimedOut);
        let mut program = Box::pin(later.of_file(file(1)).tried());
        let mut recall = Box::pin(later.of_file(file(1)).done());
        assert_eq!((&mut program).now_or_never(), None, "the home may be back since");
        under_way.failed.send_replace(Errno::HostDown);
        assert_eq!(program.now_or_never(), Some(Err(Errno::HostDown)));
        assert_eq!((&mut recall).now_or_never(), None);
        drop(under_way);
        assert_eq!(recall.now_or_never(), Some(()));
    }

    #[test]
    fn there_is_a_bound_and_one_change_for_each_name() {
        let later = Arc::new(Later::default());
        let mut under_way: Vec<_> = (2..100).filter_map(|number| remove(&later, number)).collect();
        assert_eq!(under_way.len(), MOST);
        under_way.pop();
        assert!(remove(&later, 2).is_none() && remove(&later, 100).is_some());
    }
}
