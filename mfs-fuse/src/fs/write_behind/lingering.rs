//! A closed file stays kept back for a moment if its writer is likely to set its times and mode next, by its name: as Python's
//! `shutil` and `tarfile` do. That goes home with its bytes then (`set`), and he waits for none of it.
//!
//! This is where close(2) does not wait (`local = "mfs-only"`). To all others it is a release that comes late, as any may.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use mfs::types::Attr;

use super::{Key, MountedFs, WriteBehind, foreseen};
use crate::fs::handle_map::OpenFile;
use crate::fs::process::Asker;

/// How long: several times what an interpreter takes for three system calls.
const LINGER: Duration = Duration::from_millis(5);

/// After so many files in a row that had gone home when they were set, he is waited for no longer: rsync(1) looks at each first.
const IN_VAIN: u8 = 4;

/// That is tried anew after so many: the machine may only have been busy.
const TRIED: u8 = 64;

/// What a thread does after it has closed a file.
#[derive(Debug, Default)]
pub(super) struct AfterClosing {
    /// The last that he has written.
    closed: Option<Key>,
    /// He has set something of it.
    has_set: bool,
    /// He has of the one before it.
    had_set: bool,
    /// How many in a row had gone home by then.
    in_vain: u8,
}

// === impl AfterClosing ===

impl AfterClosing {
    fn closes(&mut self, key: Key) {
        if self.closed.replace(key) != Some(key) {
            self.had_set = std::mem::take(&mut self.has_set);
        }
    }

    /// Only the first that he sets of it counts.
    fn is_unset(&self, key: Key) -> bool {
        self.closed == Some(key) && !self.has_set
    }

    const fn sets(&mut self, is_kept: bool) {
        self.has_set = true;
        self.in_vain = if is_kept { 0 } else { self.in_vain.wrapping_add(1) };
    }

    /// The release may be read after his next request.
    const fn is_waited_for(&self) -> bool {
        (self.had_set || self.has_set) && self.in_vain % TRIED < IN_VAIN
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// A descriptor is closed, and what was written through it has not gone home for that.
    pub(in crate::fs) fn closes_kept(&self, open: &OpenFile) {
        let after_closing = &self.cache.behind.after_closing;
        after_closing.note(open.writer.load(Relaxed), |after| after.closes((open.node, open.home)));
    }

    /// A thread is about to set attributes of a file.
    pub(super) fn note_setting(&self, asker: Asker, key: Key) {
        let behind = &self.cache.behind;
        if behind.after_closing.with(asker.tid, |after| after.is_unset(key)) == Some(true) {
            let is_kept = behind.keeps(key);
            behind.after_closing.with(asker.tid, |after| after.sets(is_kept));
        }
    }

    /// What such a file will be like, for the lookup of its name by him. The kernel believes none of it, so stat(2) asks again.
    pub(in crate::fs) fn attr_lingering(&self, asker: Asker, key: Key) -> Option<Attr> {
        let behind = &self.cache.behind;
        let is_his = |after: &mut AfterClosing| after.closed == Some(key) && after.is_waited_for();
        behind.after_closing.with(asker.tid, is_his)?.then_some(())?;
        let files = behind.files.lock();
        let file = files.get(&key).filter(|file| file.leased)?;
        let (attr, batch) = (file.attr.as_ref()?, file.batch.as_ref()?);
        Some(foreseen(attr, &batch.set, batch.parts.end()))
    }

    /// Waits for what may yet be set of a file that is released. Not with a lock, for which others may be waiting.
    pub(in crate::fs) async fn linger(&self, open: &OpenFile) {
        let behind = &self.cache.behind;
        let writer = open.writer.load(Relaxed);
        if behind.after_closing.with(writer, |after| after.is_waited_for()) == Some(true)
            && !open.has_own_locks()
            && behind.keeps((open.node, open.home))
        {
            tokio::time::sleep(LINGER).await;
        }
    }
}

// === impl WriteBehind ===

impl WriteBehind {
    /// Whether something of a file is kept back, and more may be.
    fn keeps(&self, key: Key) -> bool {
        self.files.lock().get(&key).is_some_and(|file| file.leased && file.batch.is_some())
    }
}

#[cfg(test)]
mod tests {
    use mfs::types::{InodeNo, NodeId};

    use super::*;

    /// For how many of 100 files he is waited. `sets`: whether he does; `looks`: after a look that takes the file home.
    fn waited(after: &mut AfterClosing, sets: bool, looks: bool) -> usize {
        let files =
            (1..=100).filter_map(InodeNo::new).map(|ino| (NodeId::from_digest([1; 32]), ino));
        let files = files.filter(|key| {
            after.closes(*key);
            after.closes(*key); // by dup(2)
            let is_waited_for = after.is_waited_for();
            if sets {
                assert!(after.is_unset(*key));
                after.sets(is_waited_for && !looks);
                assert!(!after.is_unset(*key));
            }
            is_waited_for
        });
        files.count()
    }

    #[test]
    fn he_is_waited_for_as_long_as_that_is_of_use() {
        let mut after = AfterClosing::default();
        assert_eq!(waited(&mut after, false, false), 0);
        assert_eq!(waited(&mut after, true, false), 99);
        assert_eq!(waited(&mut after, false, false), 1);
        assert_eq!(waited(&mut after, true, true), 2 * usize::from(IN_VAIN) - 1);
        assert_eq!(waited(&mut after, true, false), 100 - 28, "from the next trial on");
    }
}
