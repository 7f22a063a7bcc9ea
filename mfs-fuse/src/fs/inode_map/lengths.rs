//! How long the kernel takes files to be at least.
//!
//! It drops an answer with attributes if it has heard anything else of the file since it asked, and does not say so
//! (fs/fuse/inode.c, `fuse_change_attributes`). So an answer can only lower what is sure. A write raises it, and so does a look
//! at what the kernel has (`fs::growing`), which is too dear to be taken for each answer.

use mfs::types::{Attr, FileKind, InodeNo};

use super::InodeMap;

// === impl InodeMap ===

impl InodeMap {
    /// The kernel is about to hear that a file ends here, in bytes. The first that it hears of a file it takes.
    pub fn may_end_at(&self, number: InodeNo, length: u64) {
        if let Some(known) = self.inner.lock().by_number.get_mut(&number) {
            known.least_length = known.least_length.min(length);
        }
    }

    /// The kernel knows that a file reaches so far, in bytes.
    pub fn reaches(&self, number: InodeNo, length: u64) {
        if let Some(known) = self.inner.lock().by_number.get_mut(&number) {
            known.least_length = known.least_length.max(length);
        }
    }

    /// Whether the kernel may take a file to be shorter than these attributes say, which bear its number of it.
    pub fn may_be_shorter(&self, attr: &Attr) -> bool {
        let least = || self.inner.lock().by_number.get(&attr.ino).map(|known| known.least_length);
        attr.kind == FileKind::Regular && least().is_some_and(|least| least < attr.size)
    }
}
