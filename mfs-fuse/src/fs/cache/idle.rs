//! For how long a session is kept for the sake of what is remembered under it, though nobody uses that.
//!
//! It costs its home descriptors and marks, and a message every few seconds; so a node that was only looked at is let go soon.
//! But who comes back to a tree after a pause is not to wait for all of it again.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::node::NodeCache;

/// What is worth keeping, bytes: some hundred files with their names and attributes.
const MUCH: usize = 1 << 19;

/// How long that is kept.
const LONGEST: Duration = Duration::from_secs(30 * 60);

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
}

#[cfg(test)]
mod tests {
    use super::*;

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
