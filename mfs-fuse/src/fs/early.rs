//! `Early`: write-backs of a mount with `hard` that the kernel was told are done, while they still wait for their home.
//!
//! The kernel waits for a write-back without looking at signals: in close(2), munmap(2), fsync(2) and at the end of a process
//! (fs/fuse/file.c, `fuse_flush`, `fuse_vma_close`). Once it is answered, who waits does so in a request of his own, and can be killed.
//! Unlike the pieces of the `backlog` these were never given up, so none is sent twice.
//!
//! Lock order: `Early::inner` is a leaf.

use std::collections::hash_map::Entry;
use std::ops::Range;

use foldhash::HashMap;
use futures_util::FutureExt;
use futures_util::future::Shared;
use mfs::client::Returns;
use mfs::sync::Mutex;
use mfs::types::Leases;
use tokio::sync::oneshot;

use super::backlog::{Full, Key, LIMIT};
use super::pages::PAGE;

/// Ready when a write-back is over, however it went.
pub(super) type Over = Shared<oneshot::Receiver<()>>;

/// A recall, and what is given back for it.
pub(super) type Recall = (u64, Leases, Returns);

/// Those of all files.
#[derive(Debug, Default)]
pub(super) struct Early {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    files: HashMap<Key, File>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct File {
    /// The latest of each page, which ends after those before it.
    pages: HashMap<u64, Over>,
    /// How many were waited for in vain, and did not just come after one that was.
    overdue: usize,
    /// What is given back when none is left.
    recalls: Vec<Recall>,
}

/// One of them, for [`Early::end`].
#[derive(Debug)]
pub(super) struct Ticket {
    key: Key,
    pages: Range<u64>,
    is_overdue: bool,
    over: Over,
    /// Dropped, it wakes who waits.
    _ends: oneshot::Sender<()>,
}

// === impl Early ===

impl Early {
    /// Whether a file has any.
    pub(super) fn has(&self, key: Key) -> bool {
        self.inner.lock().files.contains_key(&key)
    }

    /// Whether a file has one that was waited for in vain: the next would be, too.
    pub(super) fn is_overdue(&self, key: Key) -> bool {
        self.inner.lock().files.get(&key).is_some_and(|file| file.overdue > 0)
    }

    /// The files that have any.
    pub(super) fn files(&self) -> Vec<Key> {
        self.inner.lock().files.keys().copied().collect()
    }

    /// How many bytes all have, in whole pages.
    pub(super) fn bytes(&self) -> usize {
        self.inner.lock().bytes
    }

    /// Those that a write-back of these bytes must come after.
    pub(super) fn before(&self, key: Key, bytes: &Range<u64>) -> Vec<Over> {
        let inner = self.inner.lock();
        let Some(file) = inner.files.get(&key) else { return Vec::new() };
        pages_of(bytes).filter_map(|page| file.pages.get(&page).cloned()).collect()
    }

    /// Takes in one that ends after all that were [`Self::before`] it.
    pub(super) fn add(
        &self,
        key: Key,
        bytes: &Range<u64>,
        is_overdue: bool,
    ) -> Result<Ticket, Full> {
        let (mut inner, pages) = (self.inner.lock(), pages_of(bytes));
        if pages.is_empty() || inner.bytes + room_for(&pages) > LIMIT {
            return Err(Full);
        }
        inner.bytes += room_for(&pages);
        let (ends, over) = oneshot::channel();
        let (file, over) = (inner.files.entry(key).or_default(), over.shared());
        file.pages.extend(pages.clone().map(|page| (page, over.clone())));
        file.overdue += usize::from(is_overdue);
        Ok(Ticket { key, pages, is_overdue, over, _ends: ends })
    }

    /// One is over. The recalls that have waited, if it was the last of its file.
    pub(super) fn end(&self, ticket: Ticket) -> Vec<Recall> {
        let mut inner = self.inner.lock();
        inner.bytes -= room_for(&ticket.pages);
        let Entry::Occupied(mut entry) = inner.files.entry(ticket.key) else { return Vec::new() };
        let file = entry.get_mut();
        file.overdue -= usize::from(ticket.is_overdue);
        for page in ticket.pages {
            if file.pages.get(&page).is_some_and(|latest| latest.ptr_eq(&ticket.over)) {
                file.pages.remove(&page);
            }
        }
        if file.pages.is_empty() { entry.remove().recalls } else { Vec::new() }
    }

    /// Keeps a recall until a file has none left; gives it back if that is now.
    pub(super) fn hold(&self, key: Key, recall: Recall) -> Option<Recall> {
        match self.inner.lock().files.get_mut(&key) {
            Some(file) => file.recalls.push(recall),
            None => return Some(recall),
        }
        None
    }

    /// Waits for those that a file has now.
    pub(super) async fn settle(&self, key: Key) {
        let latest = |file: &File| file.pages.values().cloned().collect();
        let all: Vec<_> = self.inner.lock().files.get(&key).map(latest).unwrap_or_default();
        wait_for(all).await;
    }
}

/// Waits until all of these are over.
pub(super) async fn wait_for(all: Vec<Over>) {
    for over in all {
        let _ = over.await; // dropped: it is
    }
}

fn pages_of(bytes: &Range<u64>) -> Range<u64> {
    bytes.start / PAGE as u64..bytes.end.div_ceil(PAGE as u64)
}

fn room_for(pages: &Range<u64>) -> usize {
    usize::try_from(pages.end - pages.start).map_or(LIMIT + 1, |count| count * PAGE)
}

#[cfg(test)]
mod tests {
    use mfs::types::{InodeNo, NodeId};

    use super::*;

    fn key() -> Key {
        (NodeId::from_digest([1; 32]), InodeNo::FIRST)
    }

    fn is_over(all: Vec<Over>) -> bool {
        wait_for(all).now_or_never().is_some()
    }

    #[test]
    fn one_comes_after_the_latest_of_its_own_pages_alone() {
        let early = Early::default();
        let first = early.add(key(), &(0..8192), true).unwrap();
        assert!(early.before(key(), &(8192..8193)).is_empty());
        let before_second = early.before(key(), &(4096..4100));
        let second = early.add(key(), &(4096..4100), false).unwrap();
        assert!(!is_over(before_second.clone()) && early.is_overdue(key()));
        early.end(first);
        assert!(is_over(before_second) && !early.is_overdue(key()));
        assert!(is_over(early.before(key(), &(0..4096))));
        assert!(!is_over(early.before(key(), &(0..8192))));
        assert!(early.settle(key()).now_or_never().is_none());
        early.end(second);
        assert_eq!((early.has(key()), early.bytes()), (false, 0));
    }

    #[test]
    fn there_is_a_bound() {
        let early = Early::default();
        let all = early.add(key(), &(0..LIMIT as u64), true).unwrap();
        assert!(early.add(key(), &(0..1), false).is_err());
        early.end(all);
        assert!(early.add(key(), &(0..1), false).is_ok());
    }
}
