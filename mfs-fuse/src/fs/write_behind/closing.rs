//! Closing a descriptor that was written through: what is kept back of the file goes home, and the lease with it, by one
//! message.
//!
//! When close(2) has returned the file is closed on one machine, and whoever opens it then need not wait. Its home would
//! have to ask for the lease first, and refuse who does not want to wait for that (O_NONBLOCK), as grep(1) when it looks
//! through directories.
//!
//! Lock order: `Used::read_since` is a leaf.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use mfs::clock::since_boot;
use mfs::sync::Mutex;
use mfs::types::{Access, DataVersion, Errno, Leases};

use super::{Batch, File, IDLE, Key, MountedFs, WriteBehind, unless_killed};
use crate::fs::by_thread::ByThread;
use crate::fs::cache::{Changing, NodeCache};
use crate::fs::handle_map::Handle;
use crate::fs::own_reads::asks;
use crate::fs::process::Asker;

/// So many readings after a close take a message each: to get the lease again and to give it back takes two.
const READ_SINGLY: u32 = 2;

/// Most bytes that are synced by the message which brings the last of them; a rotating disk needs a tenth of a second for them.
const SOON_SYNCED: usize = 8 << 20;

/// What an open of a file's home was used for since a descriptor of it was closed.
#[derive(Debug, Default)]
pub struct Used {
    /// It was written, and not brought to the disk after that.
    wrote: AtomicBool,
    /// How many bytes were written since the last sync, whatever was closed.
    unsynced: AtomicUsize,
    /// Its lease was given back then. Several programs may write it one after the other, each a little, as in a shell's
    /// `{ one; another; } > file`; a lease for each would be a message more than it saves.
    returned: AtomicBool,
    /// What was written through it has been looked at, whenever that was.
    looked: AtomicBool,
    /// The file was cut with what was written through it, whenever that was.
    cut: AtomicBool,
    /// When its lease was used last before it was given back, and how often it was read since; until it is asked for again.
    read_since: Mutex<Option<(Duration, u32)>>,
    /// How many readings have missed the lease since one has brought it, whatever was closed.
    unleased_reads: AtomicU32,
    /// The thread that has opened a file which was there, until its beginning is read; else 0.
    opener: AtomicU32,
}

/// The threads that have written on after their last look at a file, as numpy.save does with each.
#[derive(Debug, Default)]
pub(in crate::fs) struct WritesOn(ByThread<bool>);

// === impl WritesOn ===

impl WritesOn {
    /// A thread writes without the lease.
    pub(in crate::fs) fn note(&self, thread: u32, used: &Used) {
        if used.was_looked_at() {
            self.0.note(thread, |writes_on| *writes_on = true);
        }
    }

    /// It has closed a file right after its look.
    fn ends(&self, thread: u32) {
        self.0.with(thread, |writes_on| *writes_on = false);
    }

    fn is(&self, thread: u32) -> bool {
        self.0.with(thread, |writes_on| *writes_on) == Some(true)
    }
}

// === impl Used ===

impl Used {
    /// So many bytes were written.
    pub(in crate::fs) fn writes(&self, bytes: usize) {
        self.wrote.store(true, Relaxed);
        self.unsynced.fetch_add(bytes, Relaxed);
    }

    /// All is on the disk.
    pub(in crate::fs) fn has_synced(&self) {
        self.wrote.store(false, Relaxed);
        self.unsynced.store(0, Relaxed);
    }

    /// Whether a sync may go with what is kept back. Until that is answered the lease stays, and whoever looks at the file waits.
    pub(in crate::fs) fn is_soon_synced(&self) -> bool {
        self.unsynced.load(Relaxed) <= SOON_SYNCED
    }

    /// Whether what is written next is likely to be all.
    pub(in crate::fs) fn is_brief(&self) -> bool {
        self.returned.swap(false, Relaxed)
    }

    /// Takes note of a reading without the lease. If that is to be asked for again, when it was used last: once after a close,
    /// while it would still be held without that close.
    pub(super) fn reads_on(&self, now: Duration) -> Option<Duration> {
        let mut read_since = self.read_since.lock();
        let (since, readings) = read_since.take()?;
        let (is_late, is_due) = (now.saturating_sub(since) >= IDLE, readings == READ_SINGLY);
        if !is_late && !is_due {
            *read_since = Some((since, readings + 1));
        }
        (is_due && !is_late).then_some(since)
    }

    /// Takes note of a reading that may ask for the lease at any time. Whether it is to.
    pub(super) fn misses_lease(&self) -> bool {
        asks(self.unleased_reads.fetch_add(1, Relaxed).wrapping_add(1))
    }

    /// It has got that.
    pub(super) fn has_lease(&self) {
        self.unleased_reads.store(0, Relaxed);
    }

    /// This thread has opened it.
    pub(in crate::fs) fn opened_by(&self, thread: u32) {
        self.opener.store(thread, Relaxed);
    }

    /// Says once which that was.
    pub(super) fn take_opener(&self) -> Option<u32> {
        Some(self.opener.swap(0, Relaxed)).filter(|thread| *thread != 0)
    }

    /// Takes note of a cut that goes with what was written. Whether it is the first.
    pub(super) fn is_first_cut(&self) -> bool {
        !self.cut.swap(true, Relaxed)
    }

    fn was_looked_at(&self) -> bool {
        self.looked.load(Relaxed)
    }

    fn has_returned(&self, used: Duration) {
        self.returned.store(true, Relaxed);
        *self.read_since.lock() = Some((used, 0));
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// A descriptor of a file is closed: takes home what was written through it, and gives the lease back.
    ///
    /// # Errors
    /// EINTR if who waits is killed. What has become of what was written is told to whom it concerns.
    pub(in crate::fs) async fn return_kept(
        self: &Arc<Self>,
        asker: Asker,
        handle: &Arc<Handle>,
    ) -> Result<(), Errno> {
        let Some((open, home)) = handle.as_open().and_then(|o| Some((o, o.home_open()?))) else {
            return Ok(());
        };
        // As long as others of this node write the file nobody finds it closed.
        let is_written_on = home.is_used_by_others() && self.do_others_write(open.ino, handle);
        if is_written_on || !home.used().wrote.swap(false, Relaxed) {
            return Ok(());
        }
        let key = (open.node, open.home);
        let Some(turn) = unless_killed(asker, self.cache.behind.turn(key)).await? else {
            return Ok(());
        };
        let used = self.cache.behind.files.lock().get(&key).map(|file| file.used);
        let last = self.cache.behind.take_last(key, Some(handle), &self.cache.node(open.node));
        if let Some(last) = last {
            if home.used().was_looked_at() && last.0.parts.bytes() == 0 {
                self.cache.behind.writes_on.ends(asker.tid);
            }
            home.used().has_returned(used.unwrap_or_default());
            let _ = unless_killed(asker, self.send_anyway(key, last, None, turn)).await?;
        }
        Ok(())
    }

    /// Takes home what is kept back of a file whose attributes are asked for. Whether anything was written.
    ///
    /// Who only writes a file and then looks at it mostly closes it next, as git(1) does with each that it checks out: so the
    /// lease goes along. If he writes on, that takes one message, and is not tried again with this file, nor with his next ones.
    ///
    /// # Errors
    /// EINTR if who waits is killed.
    pub(in crate::fs) async fn write_kept_to_look(
        self: &Arc<Self>,
        asker: Asker,
        key: Key,
    ) -> Result<bool, Errno> {
        let behind = &self.cache.behind;
        if behind.is_first_look(key, asker)
            && let Some(turn) = unless_killed(asker, behind.turn(key)).await?
            && let Some(last) = behind.take_last(key, None, &self.cache.node(key.0))
        {
            return Ok(unless_killed(asker, self.send_anyway(key, last, None, turn))
                .await?
                .is_ok());
        }
        self.write_kept_for(asker, key, None).await
    }
}

// === impl WriteBehind ===

impl WriteBehind {
    /// Begins a write that asks for no lease. `None` if that is held, as it may be again by a lock: the home would take it for
    /// returned, and ask for nothing that is kept back after it.
    pub(in crate::fs) fn begin_unleased(
        &self,
        key: Key,
        cache: Arc<NodeCache>,
    ) -> Option<Changing> {
        // Under the lock, as it is granted.
        let files = self.files.lock();
        (!files.contains_key(&key)).then(|| begin_return(cache, key))
    }

    /// Takes note of a look at what is kept back. Whether it is the first, and by who only writes the file, alone, and is likely done.
    fn is_first_look(&self, key: Key, asker: Asker) -> bool {
        let written = |file: &File| Some(Arc::clone(&file.batch.as_ref()?.handle));
        let handle = self.files.lock().get(&key).and_then(written);
        let Some(open) = handle.as_deref().and_then(Handle::as_open) else { return false };
        open.access == Access::Write
            && open.writer.load(Relaxed) == asker.tid
            && open.home_open().is_some_and(|home| {
                !home.is_used_by_others() && !home.used().looked.swap(true, Relaxed)
            })
            && !self.writes_on.is(asker.tid)
    }

    /// Takes out what is written last under the lease, be it nothing if there is a `handle` for that; to be called in the
    /// file's turn. `None` if the lease is not held, or needed: for locks that the home does not know.
    pub(super) fn take_last(
        &self,
        key: Key,
        handle: Option<&Arc<Handle>>,
        cache: &Arc<NodeCache>,
    ) -> Option<(Batch, DataVersion)> {
        let mut files = self.files.lock();
        let file = files.get_mut(&key).filter(|file| file.leased && file.locks.is_none())?;
        if let (None, Some(handle)) = (&file.batch, handle) {
            file.batch = Some(Batch::begin(since_boot(), key, handle, cache));
        }
        let batch = file.batch.as_mut()?;
        batch.returning = Some(begin_return(Arc::clone(cache), key));
        (file.leased, file.seen) = (false, None);
        drop(files);
        self.take(key)
    }
}

/// Begins to give the lease back by the next message: no answer grants it before that one has come.
fn begin_return(cache: Arc<NodeCache>, key: Key) -> Changing {
    Changing::begin(cache, &[(key.1, Leases::WRITE_BEHIND)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_reads_on_after_a_close_asks_for_the_lease_once_and_only_soon() {
        let used = Used::default();
        let asks = |now| (0..9).filter_map(|_| used.reads_on(now)).count();
        assert_eq!(asks(Duration::ZERO), 0, "nothing was written");
        used.has_returned(Duration::ZERO);
        assert_eq!(used.reads_on(Duration::ZERO), None);
        assert_eq!(asks(IDLE / 2), 1);
        used.has_returned(IDLE);
        assert_eq!(asks(2 * IDLE), 0);
    }
}
