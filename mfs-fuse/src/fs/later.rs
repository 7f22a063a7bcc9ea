//! `Later`: changes of names that programs were answered before their home has made them.
//!
//! That is where no local process of the home looks but through mounts (`local = "mfs-only"`), in directories of which
//! nobody else remembers anything: who looks there asks the home, and the home asks this mount, which returns its lease
//! when all is done. So everybody sees what was answered.
//!
//! Each is sent at once, and not waited for. Of two that concern the same file or directory the second is asked for when
//! the first is done, but for the names of one directory, which are changed beside one another.
//!
//! What could not be done is told by the next fsync(2) of its directory, and logged.
//!
//! Lock order: `Later::under_way` is a leaf.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use mfs::client::{Answered, Returns};
use mfs::clock::since_boot;
use mfs::sync::Mutex;
use mfs::types::{Attr, Errno, FileKind, FileName, InodeNo, Leases, NodeId, op};
use smallvec::SmallVec;
use tokio::sync::Notify;

use super::MountedFs;
use super::backing::{Backing, Origin};
use super::cache::{Cache, Changing, Reached};
use super::inode_map::Subject;
use super::pages::Key;
use super::process::Asker;

/// Most of them at a time: who makes more waits.
const MOST: usize = 64;

/// What is under way.
#[derive(Debug, Default)]
pub struct Later {
    under_way: Mutex<HashMap<Key, Busy>>,
    /// How many changes that are.
    count: AtomicUsize,
    done: Notify,
}

/// A file that changes under way concern.
#[derive(Debug, Default)]
struct Busy {
    changes: usize,
    /// What a directory was like before the first of them.
    before: Option<Attr>,
}

/// A change that is under way; dropped, it is done.
#[derive(Debug)]
struct UnderWay {
    later: Arc<Later>,
    files: SmallVec<[Key; 2]>,
}

// === impl Later ===

impl Later {
    /// Begins a change that concerns these files; `None` if there are too many.
    fn begin(self: &Arc<Self>, files: &[Key]) -> Option<UnderWay> {
        let mut under_way = self.under_way.lock();
        if self.count.load(Ordering::Relaxed) >= MOST {
            return None;
        }
        self.count.fetch_add(1, Ordering::Relaxed);
        files.iter().for_each(|file| under_way.entry(*file).or_default().changes += 1);
        Some(UnderWay { later: Arc::clone(self), files: files.into() })
    }

    fn is_busy(&self, file: Key) -> bool {
        self.count.load(Ordering::Relaxed) > 0 && self.under_way.lock().contains_key(&file)
    }

    /// Notes what a directory was like before it was changed.
    fn note(&self, directory: Key, before: Attr) {
        if let Some(busy) = self.under_way.lock().get_mut(&directory) {
            busy.before.get_or_insert(before);
        }
    }

    /// What a directory was like that is being changed.
    fn before(&self, directory: Key) -> Option<Attr> {
        if self.count.load(Ordering::Relaxed) == 0 {
            return None;
        }
        self.under_way.lock().get(&directory)?.before.clone()
    }

    /// Waits until nothing that concerns a file is under way.
    pub(super) async fn settled(&self, file: Key) {
        while self.is_busy(file) {
            let done = self.done.notified();
            if self.is_busy(file) {
                done.await;
            }
        }
    }

    /// Waits until nothing that concerns a node, or with `None` any, is.
    pub(super) async fn all_settled(&self, node: Option<NodeId>) {
        let is_busy = || {
            let under_way = self.under_way.lock();
            under_way.keys().any(|(home, _)| node.is_none_or(|node| *home == node))
        };
        while is_busy() {
            let done = self.done.notified();
            if is_busy() {
                done.await;
            }
        }
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        let mut under_way = self.later.under_way.lock();
        for file in &self.files {
            if let Some(busy) = under_way.get_mut(file) {
                busy.changes -= 1;
                if busy.changes == 0 {
                    under_way.remove(file);
                }
            }
        }
        self.later.count.fetch_sub(1, Ordering::Relaxed);
        drop(under_way);
        self.later.done.notify_waiters();
    }
}

// === impl Cache ===

impl Cache {
    /// A home wants the lease back to keep back what is changed. Whether that can be given back at once; else it is over
    /// `returns`.
    pub(super) fn give_back_kept(&self, key: Key, recall: u64, returns: &Returns) -> bool {
        if !self.later.is_busy(key) {
            return self.behind.recall(key, recall, returns);
        }
        let (later, behind, returns) =
            (Arc::clone(&self.later), Arc::clone(&self.behind), returns.clone());
        tokio::spawn(async move {
            later.settled(key).await;
            if behind.recall(key, recall, &returns) {
                returns.give_back(recall, vec![(key.1, Leases::WRITE_BEHIND)]);
            }
        });
        false
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// [`Self::unlink`] of what may be done later: gives what is to be waited for by nobody. `None`: it takes the usual way.
    pub fn unlink_later(
        self: &Arc<Self>,
        asker: Asker,
        parent: InodeNo,
        name: &FileName,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let Subject::File { node, file: directory, home } = self.inodes.find(parent)? else {
            return None;
        };
        let at = Reached { home, file: &directory };
        let (cache, now) = (self.cache.node(node), since_boot());
        if !cache.keeps_names(now, asker.uid, at) {
            return None;
        }
        let (_, removed) = cache.file_of(home, name)?;
        // By another name others may be looking at it.
        let attr = cache.attr_if_held(now, removed)?;
        // Who restores a job removes sockets that are to stay (`bound`).
        let is_other = matches!(attr.kind, FileKind::Directory | FileKind::Socket);
        if is_other || attr.nlink != 1 {
            return None;
        }
        let backing = self.nodes.backing_of(node, &directory).ok()?;
        if !matches!(backing, Backing::Remote(_)) {
            return None;
        }
        let under_way = self.cache.later.begin(&[(node, home), (node, removed)])?;
        // Once more: a home that has asked for the lease meanwhile was not told to wait for this.
        if !cache.keeps_names(since_boot(), asker.uid, at) {
            return None;
        }
        if let Some(before) = cache.attr_if_held(now, home) {
            self.cache.later.note((node, home), before);
        }
        let caller = asker.caller();
        let change = Changing::begin_name(Arc::clone(&cache), at, name);
        let known = change.known();
        let done = Answered { is_own: true, ..Answered::without(Ok(())) };
        change.end_removed(now, home, name, &done);
        cache.has_renamed(removed, (home, name), None);
        let (fs, name) = (Arc::clone(self), name.clone());
        Some(async move {
            // Who has asked may have ended.
            let origin = Origin::of(Asker { tid: 0, ..asker }, &caller);
            let unlink =
                op::Unlink { parent: directory, name: name.clone(), known, returns: false };
            let answer = backing.call_leased(&origin, unlink).await;
            if let Err(errno) = answer.result {
                fs.has_not_done((node, home), &[removed], (&name, errno));
            }
            drop(under_way);
        })
    }

    /// What a directory is like in which names are being changed, for who does not ask for its times: the kernel looks whether
    /// the next may be changed.
    pub(super) fn attr_meanwhile(&self, asker: Asker, ino: InodeNo) -> Option<(Attr, Duration)> {
        let Subject::File { node, home, .. } = self.inodes.find(ino)? else { return None };
        let before = self.cache.later.before((node, home))?;
        (!asker.only_looks()).then_some((Attr { ino, ..before }, Duration::ZERO))
    }

    /// A change was refused that a program takes for made: what is remembered of it goes.
    fn has_not_done(&self, directory: Key, files: &[InodeNo], (name, errno): (&FileName, Errno)) {
        let (node, home) = directory;
        tracing::warn!(
            node = %node.short(),
            "what was done to {:?} in a directory there has failed, after it was answered: {errno}; the next fsync of the \
             directory says so",
            String::from_utf8_lossy(name.as_bytes())
        );
        let touched = files.iter().chain([&home]).map(|ino| (*ino, Leases::TELLING));
        let change = Changing::begin(self.cache.node(node), &touched.collect::<Vec<_>>());
        change.end(since_boot(), &Answered::<()>::without(Err(errno)));
        self.conflicts.owe(directory, Vec::new(), errno);
    }

    /// Waits until all that was answered is done, as long as one operation may take; at the end of the mount.
    pub(super) async fn do_all_later(&self) {
        if tokio::time::timeout(self.terms.timeo, self.cache.later.all_settled(None)).await.is_err()
        {
            tracing::error!(
                "some files are not removed that programs have removed: their node does not answer"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn who_comes_after_waits_for_what_concerns_him() {
        let later = Arc::new(Later::default());
        let file = |number| (NodeId::from_digest([1; 32]), InodeNo::new(number).expect("not 0"));
        let (directory, one, other) = (file(1), file(2), file(3));
        let first = later.begin(&[directory, one]).expect("there is room");
        let second = later.begin(&[directory, other]).expect("there is room");
        drop(first);
        later.settled(one).await;
        assert!(later.is_busy(directory) && later.is_busy(other));
        let waiting = tokio::spawn({
            let later = Arc::clone(&later);
            async move { later.settled(directory).await }
        });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        drop(second);
        waiting.await.expect("it ends");
        later.all_settled(None).await;
    }

    #[test]
    fn there_is_a_bound() {
        let later = Arc::new(Later::default());
        let file = (NodeId::from_digest([1; 32]), InodeNo::FIRST);
        let mut under_way: Vec<_> = (0..MOST).filter_map(|_| later.begin(&[file])).collect();
        assert!(under_way.len() == MOST && later.begin(&[file]).is_none());
        under_way.pop();
        assert!(later.begin(&[file]).is_some());
    }
}
