//! ftruncate(2) of a file of which something is kept back.
//!
//! Programs that may have skipped holes, or may have found something longer there, do so with each file: borg(1), rsync(1) with
//! `--inplace`, the build cache of Go. If it was written from nothing, and has that length by then, the cut changes the times alone, as
//! one more write would; so it is kept back as one.
//!
//! Any other is waited for, and goes with the bytes in one message. So does one under locks that the home does not know, which would
//! else have to be told first (`doubt`).

use std::sync::Arc;

use mfs::clock::since_boot;
use mfs::types::{Attr, Errno, SetAttr};
use mfs::wire::features;

use super::set::SET_ID;
use super::{Batch, File, foreseen, unless_killed};
use crate::fs::MountedFs;
use crate::fs::handle_map::{Fh, Handle};
use crate::fs::home_open::HomeOpen;
use crate::fs::process::Asker;
use crate::fs::write_back::is_away;

// === impl MountedFs ===

impl MountedFs {
    /// [`Self::setattr`] through an open, if it is a cut that may be kept back; does not wait. `None`: it takes the usual way.
    pub fn cut_later(&self, fh: Fh, set: &SetAttr) -> Option<Attr> {
        let size = size_alone(set)?;
        let Some(handle) = self.handles.find(fh) else { return self.cut_unmade(fh, size) };
        let open = handle.as_open()?;
        let attr = self.while_alone(open, |file| file.cut(&handle, size))?;
        Some(Attr { ino: open.ino, ..attr })
    }

    /// Cuts a file by the message with which what is kept back of it goes home. Whether it did: else it is to be cut alone.
    ///
    /// # Errors
    /// Those of ftruncate(2); EIO if others have changed the file while the lease was lost; EINTR if who waits is killed.
    pub(in crate::fs) async fn cut_with_kept(
        self: &Arc<Self>,
        asker: Asker,
        handle: &Arc<Handle>,
        set: &SetAttr,
    ) -> Result<bool, Errno> {
        let (Some(size), Some(open)) = (size_alone(set), handle.as_open()) else {
            return Ok(false);
        };
        let (behind, key) = (&self.cache.behind, (open.node, open.home));
        let cache = self.cache.node(open.node);
        if !cache.has(features::CUTS) {
            return Ok(false);
        }
        let Some(turn) = unless_killed(asker, behind.turn(key)).await? else { return Ok(false) };
        open.demote_to(asker);
        let begin = || Batch::begin(since_boot(), key, handle, &cache);
        let taken = self.while_alone(open, |file| file.add_cut(handle, size, begin));
        let taken = taken.and_then(|is_at_end| {
            // Who has written a file to its new end mostly closes it next. If he writes on, that takes a message once.
            let is_done = |home: &HomeOpen| !home.is_used_by_others() && home.used().is_first_cut();
            let is_last = is_at_end && open.home_open().is_some_and(is_done);
            is_last
                .then(|| behind.take_last(key, None, &cache))
                .flatten()
                .or_else(|| behind.take(key))
        });
        let Some(taken) = taken else {
            drop(turn);
            behind.tidy(key);
            return Ok(false);
        };
        match unless_killed(asker, self.send_anyway(key, taken, None, turn)).await? {
            Ok(written) if written.apart.is_some() => Err(Errno::Io),
            Ok(written) => written.unset.map_or(Ok(true), Err),
            Err(errno) if is_away(errno) => Err(errno),
            // What has become of what was written, fsync(2) and close(2) tell.
            Err(_) => Ok(false),
        }
    }
}

// === impl File ===

impl File {
    fn cut(&mut self, handle: &Handle, size: u64) -> Option<Attr> {
        let (attr, batch) = (self.attr.as_ref()?, self.batch.as_mut()?);
        // A cut frees the blocks that were allocated beyond the end (fallocate(2), FALLOC_FL_KEEP_SIZE), and takes set-id bits.
        let is_bare = attr.blocks == 0 && attr.mode & SET_ID == 0;
        let is_end = batch.parts.bytes() > 0 && size == attr.size.max(batch.parts.end());
        if !is_bare || !is_end || !HomeOpen::is_same_of(&batch.handle, handle) {
            return None;
        }
        let now = since_boot();
        (batch.set.mtime, batch.last, self.used) = (None, now, now);
        Some(foreseen(attr, &batch.set, size))
    }

    /// Adds a cut to what is about to be taken out. Whether something was written, up to there at least; `None` if it is to go alone.
    fn add_cut(
        &mut self,
        handle: &Arc<Handle>,
        size: u64,
        begin: impl FnOnce() -> Batch,
    ) -> Option<bool> {
        if self.batch.is_none() && self.locks.is_some() {
            self.batch = Some(begin());
        }
        // What was set would come after it. But root's sqlite gives each journal the owner that it has.
        let (uid, gid) = self.attr.as_ref().map(|attr| (attr.uid, attr.gid)).unzip();
        let harmless = [SetAttr::default(), SetAttr { uid, gid, ..SetAttr::default() }];
        // It is made with the rights of the open that was written through, and another may leave set-id bits.
        let batch = self
            .batch
            .as_mut()
            .filter(|batch| harmless.contains(&batch.set) && Arc::ptr_eq(&batch.handle, handle))?;
        (batch.set.size, batch.is_awaited) = (Some(size), true);
        Some(batch.parts.bytes() > 0 && size <= batch.parts.end())
    }
}

/// The size, if nothing else is set.
fn size_alone(set: &SetAttr) -> Option<u64> {
    set.size.filter(|_| *set == SetAttr { size: set.size, ..SetAttr::default() })
}
