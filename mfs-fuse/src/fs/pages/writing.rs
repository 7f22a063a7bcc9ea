//! `Writing`: changes of this mount that pass the kernel's pages by.
//!
//! Not here: what follows from them for one file (`file::writes`).

use std::sync::Arc;

use bytes::Bytes;
use mfs::types::{Attr, InodeNo};

use super::file::{Range, Write};
use super::{FilePages, Key, Pages};

/// A write, until this is dropped.
#[derive(Debug)]
#[must_use = "what is read meanwhile may be old"]
pub struct Writing {
    pages: Arc<Pages>,
    key: Key,
    write: Write,
    range: Range,
    /// The kernel's numbers of the file, if it may be stored into.
    numbers: Vec<InodeNo>,
}

// === impl Writing ===

impl Writing {
    /// Whether it may be kept back as far as the pages are concerned.
    pub const fn may_wait(&self) -> bool {
        self.write.is_alone()
    }

    /// These bytes are at home. Whether nothing else has happened with the pages meanwhile.
    pub fn has_written(&self, data: &[u8]) -> bool {
        let mut files = self.pages.files.lock();
        files.get_mut(&self.key).is_some_and(|file| file.has_written(&self.write, data))
    }

    /// These bytes are kept back. A READ from now on sends them first; what one before has brought is gone when this returns.
    pub async fn has_kept(self, data: &[u8]) {
        if !self.has_written(data) {
            self.drop_pages().await;
        }
    }

    async fn drop_pages(&self) {
        if self.numbers.is_empty() || self.range.is_empty() {
            return;
        }
        let (pages, numbers, range) =
            (Arc::clone(&self.pages), self.numbers.clone(), self.range.clone());
        let drop_all = move || numbers.iter().for_each(|ino| pages.drop_pages(*ino, &range));
        let _ = tokio::task::spawn_blocking(drop_all).await; // the mount ends
    }
}

impl Drop for Writing {
    fn drop(&mut self) {
        self.pages.change(self.key, FilePages::end_write);
    }
}

// === impl Pages ===

impl Pages {
    /// Begins a write of so many bytes. Waits until their pages are gone, if they may be stored into.
    pub async fn begin_write(self: &Arc<Self>, key: Key, offset: u64, length: usize) -> Writing {
        let range = range_of(offset, length);
        let (write, numbers) = self.files.lock().entry(key).or_default().begin_write(&range);
        let writing = Writing { pages: Arc::clone(self), key, write, range, numbers };
        writing.drop_pages().await;
        writing
    }

    /// Reads pages from their copies, for the kernel's file `ino`. The leases of its home must not have run out.
    pub fn refill(&self, key: Key, ino: InodeNo, (offset, size): (u64, u32)) -> Option<Bytes> {
        let pages =
            self.files.lock().get_mut(&key)?.refill(ino, &range_of(offset, size as usize))?;
        Some(pages.concat().into())
    }

    /// The home is asked for these bytes for a mapping of an open for writing. What the kernel is to read beside them.
    pub fn widen(&self, key: Key, (offset, size): (u64, u32)) -> Option<Range> {
        self.files.lock().get_mut(&key)?.widen(&range_of(offset, size as usize))
    }

    /// This mount may have changed the data in another way. To be called before the kernel is answered.
    pub fn changed(&self, key: Key) {
        self.change(key, FilePages::outdate);
    }

    /// The same for a new length, by which the file has got these attributes.
    pub fn resized(&self, key: Key, attr: &Attr) {
        self.change(key, |file| file.resize(attr.size, attr.ctime));
    }
}

const fn range_of(offset: u64, length: usize) -> Range {
    offset..offset.saturating_add(length as u64)
}
