//! Which writes are kept back.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use mfs::clock::since_boot;

use super::parts::PART;
use super::{Batch, Key, MountedFs, Seen};
use crate::fs::handle_map::{Fh, Handle};
use crate::fs::home_open::HomeOpen;
use crate::fs::process::Asker;

/// Most bytes of all files. One home gets no more of it than it leaves to the others (`has_room`).
const MOST_OF_ALL: usize = 64 << 20;

// === impl MountedFs ===

impl MountedFs {
    /// [`Self::write`] of what may be kept back; does not wait. `None`: it takes the usual way.
    pub fn write_later(&self, asker: Asker, fh: Fh, offset: u64, data: &[u8]) -> Option<u32> {
        match self.handles.find(fh) {
            Some(handle) => self.keep_back(asker, (fh, &handle), offset, data, false),
            None => self.write_unmade(fh, offset, data),
        }
    }

    /// The same through an open that its home has. `is_mapped`: the kernel keeps pages of the file, to which the caller sees.
    pub(in crate::fs) fn keep_back(
        &self,
        asker: Asker,
        (fh, handle): (Fh, &Arc<Handle>),
        offset: u64,
        data: &[u8],
        is_mapped: bool,
    ) -> Option<u32> {
        let open =
            handle.as_open().filter(|open| open.writes_behind && open.asks_for_sync.is_none())?;
        open.writer.store(asker.tid, Ordering::Relaxed);
        // While somebody asks: it is carried for him later.
        Self::know_job(open, asker);
        if !open.job.is_known() {
            return None;
        }
        open.check().ok()?;
        let key = (open.node, open.home);
        // Of what was kept back something is lost, as on a full disk: until its writer has heard of that he is answered
        // by the home.
        if self.conflicts.is_owing(fh, key) {
            return None;
        }
        let end = offset.checked_add(data.len() as u64)?;
        let is_kept = self.is_in_order(key) && self.keep(key, handle, offset, data, is_mapped);
        if let Some(home) = open.home_open().filter(|_| is_kept) {
            home.used().writes(data.len());
            self.inodes.reaches(open.ino, end);
        }
        is_kept.then_some(u32::try_from(data.len()).ok()?)
    }

    /// Whether the kernel keeps nothing of a file, and [`Self::is_in_order`].
    pub(super) fn is_plain(&self, key: Key) -> bool {
        !self.cache.pages.is_known(key) && self.is_in_order(key)
    }

    /// Whether nothing of a file waits for a home that was away, or was given up.
    fn is_in_order(&self, key: Key) -> bool {
        !self.backlog.has(key) && self.cache.behind.given_up.of(key).is_empty()
    }

    /// Keeps a write; `false` if there is no lease, or no room.
    fn keep(
        &self,
        key: Key,
        handle: &Arc<Handle>,
        offset: u64,
        data: &[u8],
        is_mapped: bool,
    ) -> bool {
        let (behind, cache, now) = (&self.cache.behind, &self.cache.node(key.0), since_boot());
        let mut files = behind.files.lock();
        // Under the lock: a first READ of pages is seen here, or finds what is kept.
        if !is_mapped && self.cache.pages.is_known(key) {
            return false;
        }
        let Some(file) = files.get_mut(&key).filter(|file| file.leased) else { return false };
        let (all, of_home) = (&behind.bytes, &cache.window.kept);
        if data.len() > PART
            || !has_room(all.load(Ordering::Relaxed), of_home.load(Ordering::Relaxed), data.len())
            || !cache.is_valid(now)
        {
            return false;
        }
        file.look(now, key, cache, &behind.seen_bytes);
        // Programs lengthen a mapped file by write(2) to hear of a full disk, which a load would tell them by SIGBUS.
        if is_mapped && file.attr.as_ref().is_none_or(|attr| attr.size < offset + data.len() as u64)
        {
            return false;
        }
        let seen_at = file.seen.as_ref().map(Seen::age);
        let begin = || Batch { seen_at, ..Batch::begin(now, key, handle, cache) };
        let batch = file.batch.get_or_insert_with(begin);
        let must_wait = || file.turn.try_lock().is_err() && cache.window.is_open(now);
        if !HomeOpen::is_same_of(&batch.handle, handle) || !batch.parts.add(offset, data, must_wait)
        {
            return false;
        }
        // All of it is written with the rights of the first.
        if let Some((first, open)) = batch.handle.as_open().zip(handle.as_open())
            && !open.keeps_set_id()
        {
            first.demote();
        }
        batch.set.mtime = None; // it was written later
        (batch.last, file.used) = (now, now);
        if let Some(seen) = &mut file.seen {
            seen.write(offset, data);
        }
        all.fetch_add(data.len(), Ordering::Relaxed);
        of_home.fetch_add(data.len(), Ordering::Relaxed);
        true
    }
}

/// Whether so many bytes more may be kept for a home, of those for all. What a home that is away takes is not free again
/// until it is back, and with `hard` that is never too late.
const fn has_room(all: usize, of_home: usize, more: usize) -> bool {
    of_home + more <= MOST_OF_ALL.saturating_sub(all + more)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn homes_that_are_away_leave_room_for_others() {
        const PIECE: usize = 64 << 10;
        let (mut all, mut taken) = (0, Vec::new());
        for _ in 0..5 {
            let mut of_home = 0;
            while has_room(all, of_home, PIECE) {
                (all, of_home) = (all + PIECE, of_home + PIECE);
            }
            taken.push(of_home >> 20);
        }
        assert_eq!(taken, [32, 16, 8, 4, 2]);
        assert!(!has_room(MOST_OF_ALL, 0, 1));
    }
}
