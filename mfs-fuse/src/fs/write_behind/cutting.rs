//! ftruncate(2) of a file that has just been written from nothing, to the length that it has by that.
//!
//! Programs that may have skipped holes, or may have found something longer there, do so with each file: borg(1), rsync(1) with
//! `--inplace`, the build cache of Go. It changes the times alone, as one more write would; so it is kept back as one.

use mfs::clock::since_boot;
use mfs::types::{Attr, SetAttr};

use super::set::SET_ID;
use super::{File, foreseen};
use crate::fs::MountedFs;
use crate::fs::handle_map::{Fh, Handle};
use crate::fs::home_open::HomeOpen;

// === impl MountedFs ===

impl MountedFs {
    /// [`Self::setattr`] through an open, if it is such a cut; does not wait. `None`: it takes the usual way.
    pub fn cut_later(&self, fh: Fh, set: &SetAttr) -> Option<Attr> {
        let size = set.size.filter(|_| *set == SetAttr { size: set.size, ..SetAttr::default() })?;
        let Some(handle) = self.handles.find(fh) else { return self.cut_unmade(fh, size) };
        let open = handle.as_open()?;
        let attr = self.while_alone(open, |file| file.cut(&handle, size))?;
        Some(Attr { ino: open.ino, ..attr })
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
}
