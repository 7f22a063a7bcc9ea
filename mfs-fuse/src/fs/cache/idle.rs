//! For how long a session is kept for the sake of what is remembered under it, though nobody uses that.
//!
//! It costs its home descriptors and marks, and a message every few seconds; so a node that was only looked at is let go soon.
//! But who comes back to a tree after a pause is not to wait for all of it again.
//!
//! The own node's files are read without a session (dfsa=1), so nothing would begin another: that is done when they are looked at often.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::node::NodeCache;

/// What is worth keeping, bytes: some hundred files with their names and attributes.
const MUCH: usize = 1 << 19;

/// How long that is kept.
const LONGEST: Duration = Duration::from_secs(30 * 60);

/// Looks without leases that are worth a session.
const LOOKS: u32 = 256;

/// How long it is not tried again: mfsd may be away, or grant no leases.
const PAUSE: Duration = Duration::from_secs(5);

/// How the own node's files were used since its mfsd was last asked for a session.
#[derive(Debug, Default)]
pub(super) struct Unleased {
    looks: u32,
    not_before: Duration,
}

// === impl Unleased ===

impl Unleased {
    fn is_due(&self, now: Duration) -> bool {
        self.looks >= LOOKS && now >= self.not_before
    }
}

// === impl NodeCache ===

impl NodeCache {
    /// Whether anything was used since this was asked last, or much is remembered and was not long ago.
    pub(super) fn is_wanted(&self, now: Duration) -> bool {
        let was_used = self.used.swap(false, Relaxed);
        let is_much = self.bytes.load(Relaxed) + self.content_bytes.load(Relaxed) >= MUCH;
        let unused_since = &mut self.inner.lock().unused_since;
        let is_kept = !was_used && is_much && now < *unused_since.get_or_insert(now) + LONGEST;
        if !is_kept {
            *unused_since = None;
        }
        was_used || is_kept
    }

    /// A file of the own node was looked at. Whether a session is missing, and due.
    pub(in crate::fs) fn misses_session(&self, now: Duration) -> bool {
        !self.is_granting() && {
            let unleased = &mut self.inner.lock().unleased;
            unleased.looks = unleased.looks.saturating_add(1);
            unleased.is_due(now)
        }
    }

    /// Whether the caller is to ask for it.
    pub(in crate::fs) fn asks_for_session(&self, now: Duration) -> bool {
        let unleased = &mut self.inner.lock().unleased;
        let is_due = unleased.is_due(now);
        if is_due {
            *unleased = Unleased { looks: 0, not_before: now + PAUSE };
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_is_asked_for_after_many_looks_and_seldom() {
        let node = NodeCache::default();
        let asked = |looks, now| {
            (0..looks).filter(|_| node.misses_session(now) && node.asks_for_session(now)).count()
        };
        assert_eq!(
            [asked(LOOKS - 1, PAUSE), asked(9 * LOOKS, PAUSE), asked(1, 2 * PAUSE)],
            [0, 1, 1]
        );
    }

    #[test]
    fn much_is_kept_for_long_after_its_last_use_and_little_is_not() {
        let (node, minutes) = (NodeCache::default(), |count: u64| Duration::from_secs(60 * count));
        node.used.store(true, Relaxed);
        assert!(node.is_wanted(minutes(1)) && !node.is_wanted(minutes(2)));
        node.content_bytes.store(MUCH, Relaxed);
        assert!(node.is_wanted(minutes(10)) && node.is_wanted(minutes(39)));
        node.used.store(true, Relaxed);
        let last = (40..100).take_while(|minute| node.is_wanted(minutes(*minute))).last();
        assert_eq!(last, Some(70));
    }
}
