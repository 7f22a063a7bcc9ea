//! `Preloads`: stretches of a file that is read here and there, brought into the kernel's own cache before they are asked for.
//!
//! From the mount's memory each of their pages would still take a request, and then be there twice. So the mount opens the file
//! as a program does, and has the kernel read ahead. That open stands for the program's: its READs are served as those of the
//! program are, with its rights and under its leases. The kernel releases it when the last of them is answered.
//!
//! By such an open the kernel is also told to write back pages that are being dropped.
//!
//! Not FUSE_NOTIFY_STORE: that waits for pages which wait for a recall, and overwrites what was stored through a mapping.
//!
//! Lock order: `Preloads::inner` is a leaf.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mfs::clock::since_boot;
use mfs::failpoint::{self, Point};
use mfs::lease::Stamp;
use mfs::sync::Mutex;
use mfs::types::InodeNo;
use rustix::fs::Advice;
use tokio::sync::OnceCell;

use super::cache::Fetch;
use super::handle_map::{Fh, OpenFile};
use super::pages::{PAGE, WIDE};
use super::process::Asker;
use super::{Keeps, MountedFs, Opened};

/// Set in the numbers of such opens, so that all others are told from them without a lock.
const MARK: u64 = 1 << 63;

/// How long a reading waits until the kernel has been told. Opening may wait for a recall, and that for the page being read.
const PATIENCE: Duration = Duration::from_secs(1);

/// Those that are under way.
#[derive(Debug, Default)]
pub(super) struct Preloads {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// By the thread of this process that is about to open the file.
    opening: HashMap<u32, Preload>,
    open: HashMap<Fh, Preload>,
}

#[derive(Debug)]
struct Preload {
    /// The program's open.
    reader: Fh,
    /// None if it is to write back, or to read beside a mapping that may be stored into.
    fetches: Vec<Fetch>,
    /// What has come of them, by where they begin.
    stretches: HashMap<u64, Arc<Stretch>>,
}

/// As [`MountedFs::read_leased`] gives it.
type Stretch = OnceCell<Option<(Stamp, Bytes)>>;

// === impl MountedFs ===

impl MountedFs {
    /// Has the kernel begin to read stretches for an open. Gives them back if it cannot, as after `umount -l`.
    ///
    /// To be awaited while a reading of that open is unanswered: a file that the mount has open keeps it from being unmounted.
    pub(super) async fn preload(
        self: &Arc<Self>,
        open: (InodeNo, Fh),
        fetches: Vec<Fetch>,
    ) -> Vec<Fetch> {
        let ranges = fetches.iter().map(|fetch| fetch.range.clone()).collect();
        self.advise(open, (Advice::WillNeed, ranges), fetches).await
    }

    /// Has the kernel begin to read more than these bytes for a mapping of an open for writing, if that is worth it. To be awaited as
    /// [`Self::preload`] is.
    pub(super) async fn read_beside(
        self: &Arc<Self>,
        (fh, open): (Fh, &OpenFile),
        read: (u64, u32),
    ) {
        let Some(wider) = self.cache.pages.widen((open.node, open.home), read) else { return };
        // Two would take the pages by turns, a few for a message. And close(2) waits: the mount is busy until this is over.
        let Ok(_turn) = tokio::time::timeout(PATIENCE, open.beside.lock()).await else { return };
        // The kernel takes no more with one advice than it reads ahead (mm/readahead.c, `force_page_cache_ra`).
        let pieces = wider
            .clone()
            .step_by(WIDE as usize)
            .map(|at| at..wider.end.min(at.saturating_add(WIDE)));
        self.advise((open.ino, fh), (Advice::WillNeed, pieces.collect()), Vec::new()).await;
    }

    /// Has the kernel begin to write back all pages after those of a WRITE, which end at `end`, if it is dropping many that were
    /// changed: by itself it takes a round trip for each (fs/fuse/file.c, `fuse_launder_folio`).
    ///
    /// To be awaited while that WRITE is unanswered, or the dropping would stay ahead, with the lock of each next page.
    pub(super) async fn write_rest(self: &Arc<Self>, (fh, open): (Fh, &OpenFile), end: u64) {
        const LAST: u64 = i64::MAX.cast_unsigned();
        if self.cache.pages.launder((open.node, open.home)) {
            let rest = end.min(LAST).next_multiple_of(PAGE as u64).min(LAST)..LAST;
            self.advise((open.ino, fh), (Advice::DontNeed, vec![rest]), Vec::new()).await;
        }
    }

    /// The kernel asks for attributes. If that is for the open of `write_rest` or `read_beside` it is to drop the answer, as it does
    /// when it was told to ask again: for a new time of modification it would drop the pages itself, and wait for their request.
    pub fn outdate_own_look(&self, asker: Asker, ino: InodeNo) {
        let writes = |preload: &Preload| preload.fetches.is_empty();
        if self.preloads.inner.lock().opening.get(&asker.tid).is_some_and(writes) {
            self.cache.pages.ask_again_now(&[ino]);
        }
    }

    async fn advise(
        self: &Arc<Self>,
        (ino, reader): (InodeNo, Fh),
        (advice, ranges): (Advice, Vec<Range<u64>>),
        fetches: Vec<Fetch>,
    ) -> Vec<Fetch> {
        let fs = Arc::clone(self);
        let telling = tokio::task::spawn_blocking(move || {
            let (mut left, mut opener) =
                (Some(Preload { reader, fetches, stretches: HashMap::new() }), 0);
            fs.cache.pages.advise(ino, (advice, &ranges), &mut |tid| {
                opener = tid;
                fs.preloads.inner.lock().opening.extend(left.take().map(|preload| (tid, preload)));
            });
            left.or_else(|| fs.preloads.inner.lock().opening.remove(&opener))
        });
        match tokio::time::timeout(PATIENCE, telling).await {
            Ok(Ok(Some(left))) => left.fetches,
            _ => Vec::new(),
        }
    }

    /// [`Self::open`] by the mount itself, for that.
    pub fn open_to_preload(&self, asker: Asker, ino: InodeNo) -> Option<Opened> {
        let mut inner = self.preloads.inner.lock();
        let preload = inner.opening.remove(&asker.tid)?;
        let fh = Fh(self.handles.reserve().0 | MARK);
        inner.open.insert(fh, preload);
        drop(inner);
        failpoint::reach(Point::Preload, || "");
        Some(Opened { fh, ino, file: None, keeps: Keeps::Preloads })
    }

    /// The program's open that this one stands for, if it is such a one.
    pub(super) fn preloaded_for(&self, fh: Fh) -> Option<Fh> {
        if fh.0 & MARK == 0 {
            return None;
        }
        self.preloads.inner.lock().open.get(&fh).map(|preload| preload.reader)
    }

    /// A READ of such an open, out of the one message for its stretch: the kernel asks for each gap between the pages that it has.
    /// `None`: it is to be read by itself.
    pub(super) async fn read_piece(
        &self,
        (fh, open): (Fh, &OpenFile),
        asker: Asker,
        (offset, size): (u64, u32),
    ) -> Option<Bytes> {
        // Else its home might let it wait for a recall that waits for these pages.
        if !self.cache.pages.is_leased((open.node, open.home)) {
            return None;
        }
        let (reader, range, stretch) = {
            let mut inner = self.preloads.inner.lock();
            let Preload { reader, fetches, stretches } = inner.open.get_mut(&fh)?;
            let range = &fetches.iter().find(|fetch| fetch.range.contains(&offset))?.range;
            (*reader, range.clone(), Arc::clone(stretches.entry(range.start).or_default()))
        };
        let (stamp, data) =
            stretch.get_or_init(|| self.read_leased(open, asker, &range)).await.as_ref()?;
        let from = usize::try_from(offset - range.start).ok()?;
        // Fewer bytes would say that the file ends there, which is left to its home.
        let piece = data.slice_ref(data.get(from..from + size as usize)?);
        let cache = self.cache.node(open.node);
        self.known_pages(reader, (offset, size), || {
            cache.is_still(since_boot(), *stamp, open.home).then(|| piece.clone())
        })
    }

    /// An open is released: if it is such a one, its stretches are there.
    pub(super) fn end_preload(&self, fh: Fh) {
        if fh.0 & MARK != 0 {
            self.preloads.inner.lock().open.remove(&fh);
        }
    }
}
