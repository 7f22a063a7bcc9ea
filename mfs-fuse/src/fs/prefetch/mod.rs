//! Fetching ahead of who reads his way through a tree (`cache::sweep`): the small and medium files and the directories that he is likely to want
//! next (`choice`). Many are asked for together, by the messages that he would have caused one after the other; what comes is
//! remembered as if he had.
//!
//! Only what he is known to be allowed to read (`rights`). A file keeps its time of access until he does read it (`accesses`). Of the own
//! node (dfsa=1) directories alone: no file of it is ever missed.

mod choice;

use std::sync::Arc;

use mfs::clock::since_boot;
use mfs::eager;
use mfs::types::{Access, Caller, FileKind, InodeNo, NodeId, OpenFlags, op};
use mfs::wire::features;
use tokio::sync::Semaphore;

use self::choice::{Choice, Wanted};
use super::backing::Backing;
use super::brief;
use super::cache::{Reached, fits_opening, is_medium};
use super::handle_map::{Detail, Fh, Opener};
use super::io::is_due;
use super::listing::list_whole;
use super::process::Asker;
use super::{MountedFs, Request};

/// Most that are under way: what a program waits for comes behind them.
const MOST: usize = 32;

/// The room for what is under way.
#[derive(Debug)]
pub(super) struct Prefetches(Arc<Semaphore>);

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
        let open = handle.as_open()?;
        let cache = Some(self.cache.node(open.node)).filter(|cache| cache.is_unused(open.home))?;
        if let Some(bytes) = cache.opens_fetched(since_boot(), open.home) {
            self.carried(open, asker, usize::try_from(bytes).unwrap_or(0));
        }
        let (caller, flags) = match &open.opener {
            // Who has opened a directory here was not looked at, and may be gone by now.
            Opener::Here(here) if here.is_directory() => (asker.caller(), OpenFlags::empty()),
            // A backup: it can use only what was opened the same way, which takes its privileges.
            Opener::Here(here) if here.keeps_atime => (asker.caller(), OpenFlags::NOATIME),
            Opener::Here(_) | Opener::AtHome(..) => (open.caller().clone(), OpenFlags::empty()),
        };
        Some(self.batch_for((caller, flags, asker.tid), open.ino, (open.node, open.home)))
    }

    /// The same for who has looked up a name in a directory, as git(1) does without listing any (`cache::walk`).
    pub fn prefetch_for_name(
        self: &Arc<Self>,
        asker: Asker,
        directory: InodeNo,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let (node, home) = self.home_of(directory)?;
        let is_first = self.cache.node(node).is_unused(home);
        let reader = || (asker.caller(), OpenFlags::empty(), asker.tid);
        is_first.then(|| self.batch_for(reader(), directory, (node, home)))
    }

    fn batch_for(
        self: &Arc<Self>,
        (caller, flags, thread): (Caller, OpenFlags, u32),
        ino: InodeNo,
        key: (NodeId, InodeNo),
    ) -> impl Future<Output = ()> + Send + use<> {
        let (fs, reader) = (Arc::clone(self), Request::unawaited(caller));
        // All of a batch go out together.
        async move { eager::at_once(|| fs.begin_batch((&reader, flags, thread), ino, key)) }
    }

    fn begin_batch(
        self: &Arc<Self>,
        (reader, flags, thread): (&Request, OpenFlags, u32),
        ino: InodeNo,
        (node, home): (NodeId, InodeNo),
    ) {
        let (cache, now) = (self.cache.node(node), since_boot());
        let most @ 1.. = cache.note_use(now, home) else { return };
        let Some(used) = cache.attr_if_held(now, home) else { return };
        let at_home = |ino| self.at_home(&self.inodes.find(ino)?).map(|(_, id, home)| (id, home));
        let parent_of = |home| at_home(cache.believed(home).first()?.parent);
        let directory = match used.kind {
            FileKind::Directory => at_home(ino),
            // Its home had no lease for this one, as when it is out of descriptors: the next would come in vain.
            _ if cache.reading(now, home).is_none() => None,
            _ => parent_of(home),
        };
        let Some((file, directory)) = directory else { return };
        let backing = self.nodes.backing_of(node, &file).ok();
        let Some(backing) = backing.and_then(|backing| backing.at_server()) else { return };
        let room = &self.prefetches.0;
        let medium = cache.allowance(now);
        let choice = Choice { reader, cache: &cache, room, now, used: &used, most, medium };
        let mut wanted = choice.make((file, directory), parent_of(directory));
        // Below an overlay of the own node may lie files that are used directly.
        wanted.retain(|wanted| {
            used.kind == FileKind::Directory
                || self.nodes.local(node).is_none_or(|local| !local.serves(&wanted.file))
        });
        cache.note_prefetched(wanted.iter().map(|wanted| &wanted.attr));
        for wanted in wanted {
            let (fs, reader, backing) = (Arc::clone(self), reader.clone(), backing.clone());
            eager::spawn(async move {
                fs.fetch_wanted((&reader, flags, thread), (node, &backing), wanted).await
            });
        }
    }

    /// Without effect if it fails: then who wants it asks for it.
    async fn fetch_wanted(
        &self,
        (reader, flags, thread): (&Request, OpenFlags, u32),
        (node, backing): (NodeId, &Backing),
        wanted: Wanted,
    ) {
        let (cache, home) = (self.cache.node(node), wanted.attr.ino);
        let Ok(_flight) = self.flights.try_begin((node, home)) else { return };
        let Ok(_) = self.settle_later(reader.asker, (node, home)).await else { return };
        let (origin, file) = (reader.origin(), wanted.file.clone());
        if wanted.attr.kind == FileKind::Directory {
            let directory = Reached { home, file: &wanted.file };
            list_whole(&cache, (backing, &origin), directory, Detail::Attributes).await;
        } else {
            let (open, mut flags) = (backing.new_open(), flags | OpenFlags::BRIEF);
            flags.set(OpenFlags::AHEAD, cache.has(features::ACCESSES) && is_due(&wanted.attr));
            flags.set(OpenFlags::WHOLE, is_medium(&wanted.attr) && fits_opening(&wanted.attr));
            let passed = cache.name_passed(thread);
            let call = op::Open { passed, ..op::Open::new(file, open, Access::Read, flags) };
            let by_stretches = (!fits_opening(&wanted.attr)).then_some(wanted.attr.size);
            brief::open(&cache, (backing, &origin), call, by_stretches).await;
        }
        self.cache.trim();
    }
}
