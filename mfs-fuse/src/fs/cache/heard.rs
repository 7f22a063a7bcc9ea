//! `Heard`: when the home of a file last knew it to be read, and so whether it is to be told of a reading from memory (`fs::accesses`).
//!
//! That a new time of access is due does not say so alone: for some files it always is, as for those of an overlay's lower layer, with
//! `chattr +A`, or with a date in the future.

use std::time::Duration;

use mfs::types::{Attr, Timestamp};

use super::memory::Memory;
use super::node::NodeCache;

/// How long a home is not told again; short beside the day that `relatime` may be behind.
const QUIET: Duration = Duration::from_secs(60 * 60);

/// A reading that the home knows of.
#[derive(Debug, Clone, Copy)]
pub(super) struct Heard {
    /// When that was, since boot.
    pub(super) at: Duration,
    /// The file's time of access then.
    pub(super) atime: Timestamp,
}

// === impl Heard ===

impl Heard {
    /// Whether it stands for a reading now, too. Not if somebody has set the time back.
    fn covers(self, now: Duration, atime: Timestamp) -> bool {
        now.saturating_sub(self.at) < QUIET && atime >= self.atime
    }
}

// === impl NodeCache ===

impl NodeCache {
    /// A file whose time of access is due is read from memory. Whether the caller is to tell its home.
    pub(in crate::fs) fn begin_access(&self, now: Duration, attr: &Attr) -> bool {
        let mut inner = self.inner.lock();
        // Without contents it is read at its home.
        let Some(contents) = inner.memory.contents(attr.ino) else { return false };
        let is_news = !contents.heard.is_some_and(|heard| heard.covers(now, attr.atime));
        if is_news {
            contents.heard = Some(Heard { at: now, atime: attr.atime });
        }
        is_news
    }

    /// Their home has answered, for files that had these attributes, with these times. Without one it is to be told again.
    pub(in crate::fs) fn end_accesses<'a>(
        &self,
        now: Duration,
        files: impl IntoIterator<Item = &'a Attr>,
        times: &[Timestamp],
    ) {
        let mut lent = Vec::new();
        self.with(|inner| {
            for (at, before) in files.into_iter().enumerate() {
                let atime = times.get(at).map(|atime| before.atime.max(*atime));
                if let Some(contents) = inner.memory.contents(before.ino) {
                    contents.heard = atime.map(|atime| Heard { at: now, atime });
                }
                if atime.is_some_and(|atime| inner.memory.set_atime(before, atime)) {
                    // They stay lent: a recall that comes before the kernel is told must wait for that.
                    lent.extend(inner.lent.of(before.ino));
                }
            }
        });
        self.kernel.ask_again(lent, || {});
    }

    /// A file of this node that had these attributes is seen to have this time. The kernel has read it, and so asks by itself
    /// (fs/fuse/passthrough.c, `fuse_file_accessed`).
    pub(in crate::fs) fn note_atime(&self, before: &Attr, atime: Timestamp) {
        self.with(|inner| inner.memory.set_atime(before, atime));
    }
}

// === impl Memory ===

impl Memory {
    /// Whether it is another one now. Attributes that have come since are left alone.
    fn set_atime(&mut self, before: &Attr, atime: Timestamp) -> bool {
        let is_news = atime != before.atime && self.attr(before.ino).as_ref() == Some(before);
        if is_news {
            self.set_attr(&Attr { atime, ..before.clone() });
        }
        is_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::cache::tests::entry;

    const fn time(seconds: i64) -> Timestamp {
        Timestamp { seconds, nanos: 0 }
    }

    fn fetched_ahead() -> (NodeCache, Attr) {
        let (node, attr) = (NodeCache::default(), Attr { atime: time(5), ..entry(2, 0).attr });
        node.with(|inner| {
            inner.memory.set_attr(&attr);
            inner.memory.begin_contents(attr.ino, attr.size);
        });
        (node, attr)
    }

    #[test]
    fn a_time_that_stays_due_is_told_once_an_hour() {
        let (node, attr) = fetched_ahead();
        let told = [0, 1, 2, 3].map(|halves| node.begin_access(halves * QUIET / 2, &attr));
        assert_eq!(told, [true, false, true, false]);
    }

    #[test]
    fn one_that_was_set_back_is_told_at_once() {
        let (node, attr) = fetched_ahead();
        assert!(node.begin_access(QUIET, &attr));
        node.end_accesses(QUIET, [&attr], &[time(9)]);
        assert!(node.begin_access(QUIET, &attr));
    }

    #[test]
    fn so_is_one_of_which_the_home_has_not_heard() {
        let (node, attr) = fetched_ahead();
        for (times, is_told_again) in [(&[][..], true), (&[Timestamp::default()], false)] {
            node.end_accesses(QUIET, [&attr], times);
            assert_eq!(node.begin_access(QUIET, &attr), is_told_again);
        }
    }

    #[test]
    fn a_late_answer_leaves_newer_attributes_alone() {
        let (node, attr) = fetched_ahead();
        let remembered = || node.inner.lock().memory.attr(attr.ino).unwrap();
        node.end_accesses(QUIET, [&attr], &[time(9)]);
        assert_eq!(remembered().atime, time(9));
        let changed = Attr { ctime: time(77), ..attr.clone() };
        node.with(|inner| inner.memory.set_attr(&changed));
        node.end_accesses(QUIET, [&attr], &[time(9)]);
        assert_eq!(remembered(), changed);
    }
}
