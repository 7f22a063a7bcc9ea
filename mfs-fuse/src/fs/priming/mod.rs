//! `Priming`: giving the kernel the files of a large directory before they are looked up, as NFS does with each listing.
//!
//! find(1) and du(1) read all names before they use one, so the kernel asks for names alone, and then for each file; other
//! programs know the names without a listing. The kernel takes files only in answer to a question. So the mount lists the
//! directory as a program does, and answers itself with the files that the kernel lacks, as in any listing with attributes
//! (`attributed`): by what is remembered at that moment, for the user whose lookups have earned it.
//!
//! Lock order: `Priming::inner` and `Priming::lookups` are leaves.

mod lookups;
mod sought;
mod stretches;

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::Either;
use mfs::clock::since_boot;
use mfs::sync::Mutex;
use mfs::types::op::DirEntry;
use mfs::types::{Attr, FileKind, FileName, InodeNo, NodeId};

use self::lookups::Lookups;
pub(super) use self::lookups::SPAN;
use self::sought::{Search, Sought};
pub(super) use self::stretches::Stretches;
use super::attributed::Found;
use super::cache::Reached;
use super::handle_map::Fh;
use super::process::Asker;
use super::{Believed, MountedFs};

/// How long a lookup waits for it. It holds the directory meanwhile, and the listing waits behind whoever wants to change that.
const PATIENCE: Duration = Duration::from_millis(100);

/// Where it is due, and where it is under way.
#[derive(Debug, Default)]
pub(super) struct Priming {
    lookups: Mutex<Lookups>,
    sought: Arc<Sought>,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// By the thread of this process that is about to open the directory.
    opening: HashMap<u32, Batch>,
    open: HashMap<Fh, Batch>,
}

/// What the kernel is still to be given.
#[derive(Debug)]
struct Batch {
    parent: InodeNo,
    uid: u32,
    names: VecDeque<FileName>,
}

/// The answer to a listing of such an open.
#[derive(Debug)]
pub struct PrimingPage {
    fs: Arc<MountedFs>,
    fh: Fh,
    batch: Batch,
}

// === impl MountedFs ===

impl MountedFs {
    /// A lookup was answered at once.
    pub fn has_looked_up(&self, parent: InodeNo, (attr, believed): &(Attr, Believed)) {
        if attr.kind == FileKind::Regular && !believed.both().is_zero() {
            self.priming.lookups.lock().add(since_boot(), parent);
        }
    }

    /// A lookup is not answered at once. To be called before it waits for anything.
    pub fn seek_name(&self, parent: InodeNo, name: &FileName) -> Search {
        self.priming.sought.begin(parent, name)
    }

    /// What primes a directory, or fetches the listing for that, if it is due. To be awaited while a lookup there is
    /// unanswered: a directory that the mount has open keeps it from being unmounted.
    pub fn prime(
        self: &Arc<Self>,
        asker: Asker,
        parent: InodeNo,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        if !self.priming.lookups.lock().take_turn(parent) {
            return None;
        }
        let (node, file, home) = self.at_home(&self.inodes.find(parent)?)?;
        let cache = self.cache.node(node);
        let Some(listing) = cache.listing(since_boot(), asker.uid, Reached { home, file: &file })
        else {
            return self.list_on(asker, parent, (node, &file), true).map(Either::Left);
        };
        let range = self.priming.lookups.lock().begin(parent, listing.len())?;
        let fs = Arc::clone(self);
        Some(Either::Right(async move {
            fs.prime_with(asker, (node, parent, home), (listing, range)).await;
        }))
    }

    /// Gives the kernel what it lacks of some entries of a directory, which has these numbers here and at its home. Whether that
    /// was possible, and soon; else it may go on by itself.
    async fn prime_with(
        self: &Arc<Self>,
        asker: Asker,
        (node, parent, home): (NodeId, InodeNo, InodeNo),
        (listing, range): (Arc<Vec<DirEntry>>, Range<usize>),
    ) -> bool {
        let (fs, cache) = (Arc::clone(self), self.cache.node(node));
        let work = move || {
            // A batch is not ended then, and so not tried again while these lookups go on.
            if !asker.shares_directory() {
                return false;
            }
            let is_lacking = |entry: &&DirEntry| {
                entry.kind == FileKind::Regular && !cache.is_found((parent, home), &entry.name)
            };
            let names = listing[range].iter().filter(is_lacking).map(|entry| entry.name.clone());
            fs.have_listed(Batch { parent, uid: asker.uid, names: names.collect() });
            fs.priming.lookups.lock().end(parent);
            true
        };
        let done = tokio::time::timeout(PATIENCE, tokio::task::spawn_blocking(work)).await;
        matches!(done, Ok(Ok(true)))
    }

    /// Blocks until the kernel has a batch, or cannot be given it, as after `umount -l`.
    fn have_listed(&self, batch: Batch) {
        let (parent, mut left, mut opener) = (batch.parent, Some(batch), 0);
        self.cache.pages.list(parent, &mut |tid| {
            opener = tid;
            self.priming.inner.lock().opening.extend(left.take().map(|batch| (tid, batch)));
        });
        self.priming.inner.lock().opening.remove(&opener);
    }

    /// [`Self::opendir`] by the mount itself, for that.
    pub fn open_to_prime(&self, asker: Asker, ino: InodeNo) -> Option<Fh> {
        let mut inner = self.priming.inner.lock();
        // That thread opens the top first.
        inner.opening.get(&asker.tid).filter(|batch| batch.parent == ino)?;
        let (fh, batch) = (self.handles.reserve(), inner.opening.remove(&asker.tid)?);
        inner.open.insert(fh, batch);
        Some(fh)
    }

    /// What an open lists next, if it is such a one.
    pub fn priming_page(self: &Arc<Self>, fh: Fh) -> Option<PrimingPage> {
        let batch = self.priming.inner.lock().open.remove(&fh)?;
        Some(PrimingPage { fs: Arc::clone(self), fh, batch })
    }

    /// An open of a directory is released, which may be such a one.
    pub(super) fn end_priming(&self, fh: Fh) {
        self.priming.inner.lock().open.remove(&fh);
    }
}

// === impl PrimingPage ===

impl PrimingPage {
    /// As [`AttributedPage::give`](super::AttributedPage::give). All offsets are 0: only there is the kernel sure to ask for
    /// attributes, too (fs/fuse/readdir.c, `fuse_use_readdirplus`).
    pub fn give(self, mut take: impl FnMut(&[u8], u64, &Found) -> bool) {
        let Self { fs, fh, mut batch } = self;
        while let Some(name) = batch.names.front() {
            if !fs.priming.sought.has(batch.parent, name)
                && let Some(Ok(found)) = fs.listed(batch.uid, batch.parent, name)
                && !fs.offer(&found, |found| take(name.as_bytes(), 0, found))
            {
                break;
            }
            batch.names.pop_front();
        }
        fs.priming.inner.lock().open.insert(fh, batch);
    }
}
