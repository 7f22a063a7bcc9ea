//! Sparing the pages of a mapped file whose new time of modification is this mount's own work.
//!
//! The kernel drops all pages of a file when it takes in such a time (`AUTO_INVAL_DATA`; fs/fuse/inode.c, `fuse_change_attributes`), and
//! SQLite calls fstat(2) for each transaction. Told to ask again before it is answered, it gives the answer to the program and
//! takes in nothing. That is done only while it has the rest already: it checks permissions and seeks by what it has taken in.
//!
//! A version other than the one that this mount has found or left under its lease is taken in: a local process of the home may have
//! written before that is asked back.

use std::sync::Arc;

use mfs::types::{Attr, DataVersion, Timestamp};

use super::{Key, Pages};

/// What the kernel has taken in of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Taken {
    /// Bytes.
    pub size: u64,
    /// Permissions, set-id and sticky bits.
    pub mode: u16,
    /// Its user and its group.
    pub owner: (u32, u32),
    /// How many names it has.
    pub nlink: u32,
    /// Last change of the data.
    pub mtime: Timestamp,
}

/// Attributes that were compared with that.
#[derive(Debug)]
pub(super) struct Compared {
    attr: Attr,
    lacks_only_time: bool,
}

// === impl Taken ===

impl Taken {
    fn lacks_only_time(self, attr: &Attr) -> bool {
        let Attr { size, mode, uid, gid, nlink, .. } = *attr;
        self.mtime != attr.mtime && self == Self { size, mode, owner: (uid, gid), nlink, ..self }
    }
}

// === impl Pages ===

impl Pages {
    /// [`Self::spare`] without waiting. `false`: that cannot be.
    pub fn spare_at_once(self: &Arc<Self>, key: Key, attr: &Attr) -> bool {
        let mut files = self.files.lock();
        let Some(file) = files.get_mut(&key) else { return true };
        if !file.has_made(DataVersion::of(attr)) {
            file.doubt(DataVersion::of(attr));
            return true;
        }
        let compared = file.compared.as_ref().filter(|compared| compared.attr == *attr);
        let Some(spares) = compared.map(|compared| compared.lacks_only_time) else { return false };
        drop(files);
        if spares {
            self.ask_again_now(&[attr.ino]);
        }
        true
    }

    /// The kernel is about to be answered with these attributes, which bear its number of the file.
    pub async fn spare(self: &Arc<Self>, key: Key, attr: &Attr) {
        if self.spare_at_once(key, attr) {
            return;
        }
        let (pages, ino) = (Arc::clone(self), attr.ino);
        let taken = tokio::task::spawn_blocking(move || pages.kernel.get()?.taken(ino)).await;
        let lacks_only_time = taken.ok().flatten().is_some_and(|taken| taken.lacks_only_time(attr));
        let compared = Box::new(Compared { attr: attr.clone(), lacks_only_time });
        self.change(key, |file| file.compared = Some(compared));
        // If another was compared meanwhile the pages go, which does no harm.
        self.spare_at_once(key, attr);
    }
}
