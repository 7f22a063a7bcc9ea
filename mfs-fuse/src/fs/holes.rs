//! lseek(2) with SEEK_DATA and SEEK_HOLE, by which cp(1) and tar(1) leave out what they take for holes.

use std::sync::Arc;

use mfs::clock::since_boot;
use mfs::types::{Errno, SeekWhence, op};

use super::MountedFs;
use super::handle_map::{Fh, OpenFile};
use super::io::file_of;
use super::process::Asker;

// === impl MountedFs ===

impl MountedFs {
    /// Finds data or a hole.
    pub async fn seek(
        self: &Arc<Self>,
        asker: Asker,
        fh: Fh,
        offset: u64,
        whence: SeekWhence,
    ) -> Result<u64, Errno> {
        let handle = self.handle(asker, fh).await?;
        let open = file_of(&handle)?;
        let key = (open.node, open.home);
        // What was stored through a mapping is a hole at the home. To write that back costs all pages, so only if there is one.
        if self.cache.pages.may_be_stored_into(key) {
            let found = self.seek_at_home(asker, open, offset, whence).await;
            let end =
                || Some(self.cache.node(open.node).attr_if_held(since_boot(), open.home)?.size);
            match found {
                Ok(data) if whence != SeekWhence::Hole && data == offset => return found,
                Ok(hole) if whence == SeekWhence::Hole && Some(hole) == end() => return found,
                Ok(_) | Err(Errno::NxIo) => {}
                Err(_) => return found,
            }
        }
        self.write_pages(asker, key).await?;
        self.seek_at_home(asker, open, offset, whence).await
    }

    /// The same by what its home has, or is remembered to have.
    async fn seek_at_home(
        self: &Arc<Self>,
        asker: Asker,
        open: &OpenFile,
        offset: u64,
        whence: SeekWhence,
    ) -> Result<u64, Errno> {
        self.settle_backlog(asker, open).await?;
        let cache = self.cache.node(open.node);
        if let Some(hole) = cache.hole_after(since_boot(), open.home, offset) {
            open.check()?;
            return hole.map(|hole| if whence == SeekWhence::Hole { hole } else { offset });
        }
        let stamp = cache.reading(since_boot(), open.home).filter(|_| whence == SeekWhence::Hole);
        let seek = op::Seek { open: open.bring_home(asker).await?, offset, whence };
        let found = open.backing.call(&open.origin(asker), seek).await?;
        if let Some(stamp) = stamp {
            cache.note_dense(since_boot(), stamp, open.home, offset..found);
        }
        Ok(found)
    }
}
