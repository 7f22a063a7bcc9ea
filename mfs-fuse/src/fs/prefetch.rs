//! Fetching ahead of who reads his way through a tree (`cache::sweep`): the small files beside one that he has
//! opened, and the small directories in one that he has listed. Many are asked for together, by the messages that he would have
//! caused one after the other; what comes is remembered as if he had.
//!
//! Only what he is known to be allowed to read (`rights`), and no file whose time of access would tell that it was read. Of the own node
//! (dfsa=1) directories alone: no file of it is ever missed.

use std::sync::Arc;

use mfs::clock::since_boot;
use mfs::eager;
use mfs::types::op::{self, DirEntry};
use mfs::types::{Access, Attr, FileId, FileKind, InodeNo, NodeId, OpenFlags};
use mfs::wire::features;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::backing::Backing;
use super::cache::{Collecting, Cursor, NodeCache, Reached};
use super::handle_map::{Fh, Opener};
use super::io::is_due;
use super::listing::{SMALL_DIRECTORY, whole};
use super::process::Asker;
use super::rights::{is_allowed, is_entitled};
use super::{MountedFs, Request};

/// Most that are under way: what a program waits for comes behind them.
const MOST: usize = 32;

/// The room for what is under way.
#[derive(Debug)]
pub(super) struct Prefetches(Arc<Semaphore>);

/// A directory whose entries are all remembered.
struct Listed {
    node: NodeId,
    home: InodeNo,
    backing: Backing,
    entries: Arc<Vec<DirEntry>>,
}

/// A file or directory that is to be fetched.
struct Wanted {
    file: FileId,
    attr: Attr,
    _room: OwnedSemaphorePermit,
}

// === impl Prefetches ===

impl Default for Prefetches {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MOST)))
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// Somebody has opened a file to read it, or a directory: what fetches that which he is likely to want next, if anything. To be
    /// called before he is answered, while his groups can be read.
    pub fn prefetch(
        self: &Arc<Self>,
        asker: Asker,
        fh: Fh,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let handle = self.handles.find(fh)?;
        let open =
            handle.as_open().filter(|open| self.cache.node(open.node).is_unused(open.home))?;
        // Who has opened a directory here was not looked at, and may be gone by now.
        let caller = match &open.opener {
            Opener::Here(here) if here.is_directory() => asker.caller(),
            Opener::Here(_) | Opener::AtHome(..) => open.caller().clone(),
        };
        // He is not waited for, and may be gone before it is there.
        let reader = Request { asker: Asker { uid: caller.uid, gid: caller.gid, tid: 0 }, caller };
        let (fs, ino, key) = (Arc::clone(self), open.ino, (open.node, open.home));
        // All of a batch go out together.
        Some(async move { eager::at_once(|| fs.begin_batch(&reader, ino, key)) })
    }

    fn begin_batch(
        self: &Arc<Self>,
        reader: &Request,
        ino: InodeNo,
        (node, home): (NodeId, InodeNo),
    ) {
        let (cache, now) = (self.cache.node(node), since_boot());
        let Some(used) = cache.attr_if_held(now, home) else { return };
        let directory = match used.kind {
            FileKind::Directory => Some(ino),
            // Its home had no lease for this one, as when it is out of descriptors: the next would come in vain.
            _ if cache.reading(now, home).is_none() => None,
            _ => cache.believed(home).first().map(|at| at.parent),
        };
        let Some(listed) = directory.and_then(|ino| self.remembered(reader.asker, ino)) else {
            return;
        };
        let wanted = self.choose(reader, &cache, &listed, &used);
        cache.note_prefetched(&wanted.iter().map(|wanted| wanted.attr.ino).collect::<Vec<_>>());
        for wanted in wanted {
            let (fs, reader, backing) = (Arc::clone(self), reader.clone(), listed.backing.clone());
            eager::spawn(async move { fs.fetch_wanted(&reader, (node, &backing), wanted).await });
        }
    }

    fn remembered(&self, asker: Asker, directory: InodeNo) -> Option<Listed> {
        let (node, file, home) = self.at_home(&self.inodes.find(directory)?)?;
        let reached = Reached { home, file: &file };
        let entries = self.cache.node(node).listing(since_boot(), asker.uid, reached)?;
        let backing = self.nodes.backing_of(node, &file).ok()?.at_server()?;
        Some(Listed { node, home, backing, entries })
    }

    /// As many of the entries as the use of a file there, or of the directory, has earned; of the same kind.
    fn choose(
        &self,
        reader: &Request,
        cache: &NodeCache,
        listed: &Listed,
        used: &Attr,
    ) -> Vec<Wanted> {
        let (now, entries) = (since_boot(), &listed.entries);
        let (most, mut wanted) = (cache.note_use(now, used.ino), Vec::new());
        let is_of_files = used.kind != FileKind::Directory;
        let mut cursor =
            cache.cursor(now, listed.home).filter(|_| is_of_files).unwrap_or_else(|| {
                let next = entries.iter().position(|entry| entry.ino == used.ino).unwrap_or(0);
                Cursor { next, left: entries.len() }
            });
        while wanted.len() < most
            && cursor.left > 0
            && let Some(entry) = cursor.next.checked_rem(entries.len()).map(|at| &entries[at])
            && let Ok(room) = Arc::clone(&self.prefetches.0).try_acquire_owned()
        {
            cursor = Cursor { next: cursor.next + 1, left: cursor.left - 1 };
            if entry.kind == used.kind
                && let Some((file, home)) = cache.file_of(listed.home, &entry.name)
                && let Some(attr) = cache.attr_if_held(now, home)
                && self.is_worth_fetching(reader, listed.node, (&file, &attr))
            {
                wanted.push(Wanted { file, attr, _room: room });
            }
        }
        if is_of_files {
            cache.set_cursor(now, listed.home, cursor);
        }
        wanted
    }

    fn is_worth_fetching(
        &self,
        Request { asker, caller }: &Request,
        node: NodeId,
        (file, attr): (&FileId, &Attr),
    ) -> bool {
        let (cache, now, home) = (self.cache.node(node), since_boot(), attr.ino);
        let may = |runs| {
            is_allowed(attr, *asker, runs) || is_entitled(attr, caller, runs, cache.trusts(0))
        };
        if !may(false) {
            return false;
        }
        if attr.kind == FileKind::Directory {
            return cache.has(features::LISTS)
                && attr.size <= SMALL_DIRECTORY
                && may(true)
                && cache.listing(now, asker.uid, Reached { home, file }).is_none();
        }
        cache.opens_briefly(attr) && !is_due(attr) && cache.reading(now, home).is_none()
    }

    /// Without effect if it fails: then who wants it asks for it.
    async fn fetch_wanted(
        &self,
        reader: &Request,
        (node, backing): (NodeId, &Backing),
        wanted: Wanted,
    ) {
        let (cache, home) = (self.cache.node(node), wanted.attr.ino);
        let Ok(_flight) = self.flights.try_begin((node, home)) else { return };
        let Ok(_) = self.settle_later(reader.asker, (node, home)).await else { return };
        let (origin, stamp, file) = (reader.origin(), cache.stamp(), wanted.file.clone());
        if wanted.attr.kind == FileKind::Directory {
            let answer = backing.call_leased(&origin, whole(file)).await;
            let Ok(listing) = &answer.result else { return };
            let (directory, from_start) =
                (Reached { home, file: &wanted.file }, Collecting::default());
            let (now, leases) = (since_boot(), answer.leases);
            cache.note_listing(now, stamp, directory, listing, leases, &mut Some(from_start));
            answer.changed.iter().for_each(|attr| cache.note_changed(now, stamp, attr));
        } else {
            let (open, flags) = (backing.new_open(), OpenFlags::BRIEF);
            let call = op::Open { file, open, access: Access::Read, flags, proof: None };
            self.open_to_remember(&cache, backing, &origin, call).await;
        }
        self.cache.trim();
    }
}
