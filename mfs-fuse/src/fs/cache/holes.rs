//! Where a file that nobody can write has no holes. grep(1) asks that of each large file, and its home would have to open it.

use std::ops::Range;
use std::time::Duration;

use mfs::lease::Stamp;
use mfs::types::{Errno, InodeNo, Leases};

use super::node::NodeCache;

// === impl NodeCache ===

impl NodeCache {
    /// Where the next hole begins, or the file ends, if there is known to be data at this offset; ENXIO beyond the end
    /// (lseek(2), SEEK_HOLE).
    pub(in crate::fs) fn hole_after(
        &self,
        now: Duration,
        ino: InodeNo,
        offset: u64,
    ) -> Option<Result<u64, Errno>> {
        self.known(now, (ino, Leases::HANDLE), |memory| memory.contents(ino)?.hole_after(offset))
    }

    /// Its home has found the next hole after these bytes; `stamp` is what [`Self::reading`] gave.
    pub(in crate::fs) fn note_dense(
        &self,
        now: Duration,
        stamp: Stamp,
        ino: InodeNo,
        dense: Range<u64>,
    ) {
        let mut inner = self.inner.lock();
        if inner.holder.has_kept(now, stamp, ino, Leases::HANDLE)
            && let Some(contents) = inner.memory.contents(ino)
        {
            contents.dense = dense;
        }
    }
}
