//! Files that the kernel reads by itself, from the pages that it keeps of them: read(2) then costs what it costs of a
//! local file.
//!
//! That is right as long as nobody can write the file without this mount being asked first, which the lease to open it
//! unasked promises, also of local processes of its home. An open lasts longer than that, and how it is read is settled
//! when it begins. So once the promise is asked back, the kernel may not believe the attributes of the file any more:
//! it asks for them before each read(2) (`AUTO_INVAL_DATA`; fs/fuse/file.c, `fuse_cache_read_iter`), and is answered when
//! all that it kept is gone, or the promise is given anew.
//!
//! What programs reach without read(2), mappings and sendfile(2), has no such question: see `pages`.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use mfs::clock::since_boot;
use mfs::types::op;
use mfs::types::{Access, Attr, Errno, FileKind, InodeNo, OpenFlags};

use super::brief;
use super::handle_map::{Fh, OpenFile};
use super::inode_map::Subject;
use super::io::Keeps;
use super::pages::Key;
use super::process::Asker;
use super::write_behind::unless_killed;
use super::{MountedFs, Request};

/// Whether the reading of this number, of those without a lease, asks for one. Ever fewer do: some files never get it.
pub(super) const fn asks(reading: u32) -> bool {
    reading >= 32 && reading.is_power_of_two() || reading.is_multiple_of(1_024)
}

// === impl MountedFs ===

impl MountedFs {
    /// What the kernel may do with the pages of a file that is opened so.
    ///
    /// The kernel drops all pages of a file that is mapped through an open which passes them by (fs/fuse/file.c,
    /// `fuse_file_mmap`), so a program that runs would cost those of all others that use its libraries.
    pub(super) fn keeps(&self, key: Key, access: Access, flags: OpenFlags) -> Keeps {
        let writes = access.writes() || flags.contains(OpenFlags::TRUNCATE);
        let is_leased = self.cache.pages.is_leased(key);
        match () {
            () if writes && is_leased => Keeps::Pages,
            () if writes
                && flags.contains(OpenFlags::DIRECT)
                && self.parallel_dio.load(Relaxed) =>
            {
                Keeps::Parallel
            }
            () if !writes && (is_leased || self.reads_unasked(key)) => Keeps::Reads,
            () => Keeps::Nothing,
        }
    }

    /// What the kernel may do with the pages of a file that is being opened; told of what becomes of them, if it reads
    /// them by itself.
    pub(super) fn begin_reads(&self, open: &OpenFile, access: Access, flags: OpenFlags) -> Keeps {
        let key = (open.node, open.home);
        // First of all: what is asked back from now on concerns this open, too.
        let kept = self.cache.pages.keep(key, open.ino);
        let keeps = self.keeps(key, access, flags);
        if keeps == Keeps::Reads {
            open.kept.get_or_init(|| kept);
        }
        keeps
    }

    /// Whether the kernel may use what it keeps of a file without asking.
    pub(super) fn reads_unasked(&self, key: Key) -> bool {
        self.cache.node(key.0).reading(since_boot(), key.1).is_some()
            && self.cache.pages.is_settled(key)
    }

    /// How long the kernel may believe the attributes of a file, which bear its number of it; of `time`.
    pub(super) fn believed_for(&self, key: Key, attr: &Attr, time: Duration) -> Duration {
        let asks = match attr.kind {
            FileKind::Directory => self.lists_old(attr.ino, Some(attr.mtime)),
            _ => self.cache.pages.is_open(key) && !self.reads_unasked(key),
        };
        if asks { Duration::ZERO } else { time }
    }

    /// The kernel is about to be answered with these attributes: it is to keep its pages if this mount has changed the file.
    pub async fn spare_pages(&self, asker: Asker, attr: &Attr) {
        if let Some(key) = self.to_spare(asker, attr) {
            self.cache.pages.spare(key, attr).await;
        }
    }

    /// The same without waiting. `false`: that cannot be.
    pub fn spare_pages_at_once(&self, asker: Asker, attr: &Attr) -> bool {
        self.to_spare(asker, attr).is_none_or(|key| self.cache.pages.spare_at_once(key, attr))
    }

    /// This mount looks so that the kernel does take the answer in. And by another number the kernel has other pages.
    fn to_spare(&self, asker: Asker, attr: &Attr) -> Option<Key> {
        let key = (attr.kind == FileKind::Regular).then(|| self.home_of(attr.ino))??;
        let is_stored_into = self.cache.pages.may_be_stored_into(key);
        (is_stored_into && self.inodes.is_only_number(attr.ino) && !asker.is_own()).then_some(key)
    }

    /// Whether the kernel asks for attributes since it is about to read what it keeps through this open, which may be old.
    pub fn reads_old(&self, fh: Fh) -> bool {
        let Some(handle) = self.handles.find(fh) else { return false };
        handle.as_open().is_some_and(|open| {
            let key = (open.node, open.home);
            !open.access.writes() && self.cache.pages.is_open(key) && !self.reads_unasked(key)
        })
    }

    /// [`Self::getattr`] for who is about to read through this open what the kernel keeps: it is as new as the question when
    /// this returns.
    pub async fn getattr_to_read(
        self: &Arc<Self>,
        asker: Asker,
        ino: InodeNo,
        fh: Fh,
    ) -> Result<(Attr, Duration), Errno> {
        let handle = self.handle(asker, fh).await?;
        if let Some(open) = handle.as_open() {
            let key = (open.node, open.home);
            if self.cache.pages.is_worth_asking(key) {
                self.ask_to_read(open, asker).await;
            }
            if !self.reads_unasked(key) {
                self.cache.pages.wait_for_settled(open.node).await;
                unless_killed(asker, self.cache.pages.empty(key)).await?;
            } else if let Some(known) = self.attr_at_once(asker, ino) {
                return Ok(self.taken_in(ino, Some(fh), known).await);
            }
        }
        // Local processes may be making it longer, of which what is remembered learns a moment later.
        let attr = self.getattr_anew(&Request::of(asker), ino, Some(fh)).await?;
        Ok((attr, Duration::ZERO))
    }

    /// A file is read that came without that promise, as when somebody was still writing it. Now and then it is asked for: else
    /// each read(2) would take a message for as long as the file is open.
    pub(super) async fn ask_to_read_on(&self, open: &OpenFile, asker: Asker) {
        let Some(reads) = &open.unleased_reads else { return };
        let cache = self.cache.node(open.node);
        if cache.is_granting()
            && cache.reading(since_boot(), open.home).is_none()
            && asks(reads.fetch_add(1, Relaxed).wrapping_add(1))
        {
            self.ask_to_read(open, asker).await;
        }
    }

    /// Asks the home for the promise that the kernel may read a file by itself, which goes with each opening of it.
    async fn ask_to_read(&self, open: &OpenFile, asker: Asker) {
        let Some(Subject::File { file, .. }) = self.inodes.find(open.ino) else { return };
        let (origin, cache) = (open.origin(asker), self.cache.node(open.node));
        let (number, flags) = (open.backing.new_open(), OpenFlags::BRIEF);
        let call = op::Open::new(file, number, Access::Read, flags);
        brief::open(&cache, (&open.backing, &origin), call, None).await;
    }
}
