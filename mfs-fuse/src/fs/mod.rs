//! `MountedFs`: the operations of a mount, without FUSE types; it runs, and is tested, without a kernel.
//!
//! An operation takes the asker, inode numbers and names, and answers values or an `Errno`. Every answer
//! about a file comes from its home node, or from what is remembered while the home grants a lease on it.
//!
//! Lock order: `InodeMap::inner`, `HandleMap::inner`, `Nodes::roots`, the locks of `cache`, the tables of
//! `Selections`, `Misses::by_thread`, `Moves::found`, `Forgotten::files`, `Growing::open`, `Points::found`,
//! `Bound::names`, `Conflicts::untold`, `Backlog::inner`, `Preloads::inner`, the tables of `Later` and `Priming`, and `Traffic::carried` are leaves; no two of them are held together, and
//! none across an `.await`. `WriteBehind::files` is held while `cache` is asked, and before all of its locks; `Unmade::state` before all these.
//! `KeptListings` comes before `InodeMap::inner` and the locks of `cache`.

mod absent;
mod accesses;
mod acl;
mod ahead;
mod attributed;
mod attributes;
pub mod backing;
mod backlog;
mod beside_writer;
mod bound;
mod brief;
mod busy;
mod by_thread;
pub mod cache;
mod call_line;
mod calls;
mod compat;
mod conflicts;
mod creation;
mod direct;
mod direct_locks;
mod early;
mod file_turns;
mod flights;
mod forgotten;
mod found;
mod gathering;
mod glance;
mod growing;
pub mod handle_map;
mod held_over;
mod here;
mod holes;
mod home_open;
pub mod inode_map;
pub mod interruptions;
mod io;
mod job;
mod kept_listings;
mod known;
mod last_found;
pub mod later;
mod listing;
pub mod local;
mod lock;
mod lock_pace;
mod lock_waiters;
mod lockers;
mod minimal_lists;
mod missed;
mod moved;
mod namespace;
pub mod nodes;
mod open_file;
mod own_leases;
mod own_reads;
pub mod pages;
mod points;
mod prefetch;
mod preloads;
mod priming;
pub mod process;
pub mod remote;
mod removed;
mod renamed;
pub mod restored;
mod returns;
mod rights;
mod root;
mod same_call;
pub mod selection;
mod server_locks;
mod share;
mod siblings;
mod signals;
mod statuses;
mod stretches;
mod syncing;
mod threads;
mod told;
pub mod traffic;
pub mod turns;
mod unpassed;
mod untold;
mod write_back;
pub mod write_behind;
mod write_opens;
mod writing;
mod written;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use mfs::clock::since_boot;
use mfs::types::op::{self, Entry};
use mfs::types::{Attr, Caller, Errno, FileId, FileName, InodeNo, Leases, NodeId, Timestamp};

pub use self::absent::Named;
pub use self::attributed::{AttributedPage, Found};
pub use self::backing::Terms;
pub use self::io::{Keeps, Opened};
use self::kept_listings::KeptListings;
pub use self::kept_listings::OpenedDirectory;
pub use self::known::Believed;
use self::last_found::LastFound;
pub use self::listing::Page;
pub use self::lock::AskedLock;
pub use self::moved::NameCache;
use self::preloads::Preloads;
use self::priming::Priming;
pub use self::priming::PrimingPage;
use self::same_call::SameCall;
pub use self::writing::WriteWay;

use self::accesses::Accesses;
use self::ahead::Unfinished;
use self::backing::{Backing, Origin};
use self::backlog::Backlog;
use self::bound::Bound;
use self::cache::{Cache, Changing, Reached};
use self::conflicts::Conflicts;
use self::file_turns::FileTurns;
use self::flights::Flights;
use self::forgotten::Forgotten;
use self::gathering::Gathering;
use self::handle_map::HandleMap;
use self::held_over::HeldOver;
use self::inode_map::{InodeMap, Subject};
use self::later::UnmadeFiles;
use self::lock_waiters::LockWaiters;
use self::minimal_lists::MinimalLists;
use self::missed::Misses;
use self::moved::Moves;
use self::nodes::Nodes;
use self::points::Points;
use self::prefetch::Prefetches;
use self::process::Asker;
use self::restored::Restored;
use self::selection::Selections;
use self::traffic::Traffic;

/// How long a mount that ends waits for what could not be written yet: a home that is back is tried twice a second.
const LAST_CHANCE: Duration = Duration::from_secs(1);

/// A mounted cluster.
#[derive(Debug)]
pub struct MountedFs {
    /// Where the nodes are.
    pub nodes: Nodes,
    /// What is remembered of their files.
    pub cache: Arc<Cache>,
    pub(crate) inodes: Arc<InodeMap>,
    handles: Arc<HandleMap>,
    conflicts: Conflicts,
    backlog: Arc<Backlog>,
    gathering: Gathering,
    selections: Selections,
    minimal_lists: MinimalLists,
    misses: Misses,
    /// The kernel can be told that a name is not missing any more.
    expires_absences: AtomicBool,
    /// The option of that name. It is no default: who maps a file waits for such writes with his address space locked, which a
    /// write of another of his threads may need (fs/fuse/iomode.c, `fuse_file_cached_io_open`).
    pub(crate) parallel_dio: AtomicBool,
    forgotten: Forgotten,
    /// Of who opens a file to write it: who comes next may use what the first has open then.
    openings: FileTurns,
    /// Of who releases locks that no program holds any more: a lock that is taken next must not go with them.
    unlockings: FileTurns,
    held_over: HeldOver,
    unmade: UnmadeFiles,
    flights: Flights,
    lock_waiters: LockWaiters,
    prefetches: Prefetches,
    accesses: Accesses,
    preloads: Preloads,
    priming: Priming,
    kept_listings: KeptListings,
    unfinished: Unfinished,
    moves: Moves,
    last_found: LastFound,
    same_call: SameCall,
    points: Points,
    bound: Bound,
    /// Who knows which processes are being restored.
    pub restored: Restored,
    /// What was carried for jobs.
    pub traffic: Traffic,
    terms: Terms,
    mounted_at: Timestamp,
}

/// Who asks, with what `/proc` says of it; made while the request is unanswered.
#[derive(Debug, Clone)]
pub struct Request {
    /// The thread in the kernel.
    pub asker: Asker,
    /// Its identity for the home node.
    pub caller: Caller,
}

/// A file of a node and the way to it.
#[derive(Debug, Clone)]
struct Place {
    node: NodeId,
    file: FileId,
    /// Its number at the node.
    home: InodeNo,
    backing: Backing,
    /// The root of the node's tree.
    is_root: bool,
}

// === impl Place ===

impl Place {
    /// As the directory of names.
    const fn reached(&self) -> Reached<'_> {
        Reached { home: self.home, file: &self.file }
    }
}

// === impl Request ===

impl Request {
    /// Reads the asker's groups and capabilities.
    pub fn of(asker: Asker) -> Self {
        Self { asker, caller: asker.caller() }
    }

    /// The same with the umask that the kernel sent along.
    #[must_use]
    pub fn with_umask(mut self, umask: u32) -> Self {
        self.caller.umask = umask;
        self
    }

    /// For a caller who does not wait for the answer, and may be gone before it is there.
    fn unawaited(caller: Caller) -> Self {
        Self { asker: Asker::on_behalf_of(&caller), caller }
    }

    const fn origin(&self) -> Origin<'_> {
        Origin::of(self.asker, &self.caller)
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// A mount that knows no node yet.
    pub fn new(terms: Terms) -> Arc<Self> {
        let (handles, cache) = (Arc::new(HandleMap::default()), Arc::new(Cache::default()));
        cache.serve_opens(Arc::clone(&handles) as Arc<dyn cache::Openings>);
        let fs = Arc::new(Self {
            nodes: Nodes::default(),
            backlog: Arc::clone(&cache.pages.backlog),
            gathering: Gathering::default(),
            cache,
            inodes: Arc::default(),
            handles,
            conflicts: Conflicts::default(),
            selections: Selections::default(),
            minimal_lists: MinimalLists::default(),
            misses: Misses::default(),
            expires_absences: AtomicBool::new(false),
            parallel_dio: AtomicBool::new(false),
            forgotten: Forgotten::default(),
            openings: FileTurns::default(),
            unlockings: FileTurns::default(),
            held_over: HeldOver::default(),
            unmade: UnmadeFiles::default(),
            flights: Flights::default(),
            lock_waiters: LockWaiters::default(),
            prefetches: Prefetches::default(),
            accesses: Accesses::default(),
            preloads: Preloads::default(),
            priming: Priming::default(),
            kept_listings: KeptListings::default(),
            unfinished: Unfinished::default(),
            moves: Moves::default(),
            last_found: LastFound::default(),
            same_call: SameCall::default(),
            points: Points::default(),
            bound: Bound::default(),
            restored: Restored::default(),
            traffic: Traffic::default(),
            terms,
            mounted_at: Self::now(),
        });
        fs.cache.growing.look_by(&fs);
        fs.cache.behind.write_by(&fs);
        fs.cache.find_by(&fs);
        fs
    }

    /// How long an operation may take.
    pub const fn terms(&self) -> Terms {
        self.terms
    }

    /// Gives every open back, at the end of the mount.
    pub async fn release_all(self: &Arc<Self>) {
        self.write_all_kept().await;
        self.do_all_later().await;
        self.accesses.settle_all().await;
        // A home that is back this moment gets what waits for it.
        let _ = tokio::time::timeout(LAST_CHANCE, self.backlog.settle_all()).await;
        let lost = self.backlog.end();
        if lost > 0 {
            tracing::error!(
                "{lost} bytes that were stored through mappings are lost: the mount ends before their nodes \
                 are back"
            );
        }
        for fh in self.handles.all() {
            if let Some(leaving) = self.let_go(fh) {
                self.release(leaving).await;
            }
        }
        self.nodes.end().await;
    }

    /// Counts a lookup of a file and gives it its number here.
    fn admit(&self, node: NodeId, entry: Entry) -> Attr {
        let home = entry.attr.ino;
        let ino = self.inodes.admit(&Subject::File { node, file: entry.file, home }, home);
        self.inodes.saw(ino, &entry.attr);
        self.inodes.may_end_at(ino, entry.attr.size);
        Attr { ino, ..entry.attr }
    }

    fn subject(&self, ino: InodeNo) -> Result<Subject, Errno> {
        // The kernel names only what it was told of: an unknown number is a file that it has forgotten.
        self.inodes.find(ino).ok_or(Errno::Stale)
    }

    /// The node's file behind a number; `synthetic` if the number is one of the mount's own.
    async fn place(
        &self,
        origin: &Origin<'_>,
        ino: InodeNo,
        synthetic: Errno,
    ) -> Result<Place, Errno> {
        self.make_file(origin.asker, ino).await?;
        match self.subject(ino)? {
            Subject::File { node, file, home } => {
                self.settle_later(origin.asker, (node, home)).await?;
                self.accesses.settle((node, home)).await;
                let file = self.current_id(origin, ino, file).await;
                let backing = self.nodes.backing_of(node, &file)?;
                Ok(Place { node, file, home, backing, is_root: false })
            }
            Subject::NodeRoot(node) => self.node_root(origin, node).await,
            Subject::Top | Subject::Magic | Subject::Link { .. } => Err(synthetic),
        }
    }

    async fn node_root(&self, origin: &Origin<'_>, node: NodeId) -> Result<Place, Errno> {
        let (backing, file, home) = self.nodes.root(node, origin).await?;
        let (backing, file, home) = self.current_root(node, &file).unwrap_or((backing, file, home));
        Ok(Place { node, file, home, backing, is_root: true })
    }

    /// Forgets about as much as the kernel has, and frees the room of it. May take a second.
    pub(crate) fn shrink(&self) {
        self.inodes.shrink();
        self.cache.shrink(self.inodes.count());
    }

    /// Any open of the file, through which an unlinked file can still be reached, and the way that it is known to.
    fn open_of(&self, ino: InodeNo, writing: bool) -> Option<(Backing, mfs::types::OpenId)> {
        let handle = self.handles.any_of(ino, writing)?;
        let open = handle.as_open()?;
        Some((open.backing.clone(), open.number()?))
    }

    /// Begins a change of a file's attributes and data by this mount.
    fn change(&self, node: NodeId, home: InodeNo) -> Changing {
        let touched = Leases::ATTRIBUTES | Leases::HANDLE | Leases::PLACE;
        let own = Changing::begin_in_place(self.cache.node(node), (home, touched));
        own.of_data(&self.cache.behind, (node, home))
    }

    /// Begins a change of a name by this mount.
    fn change_name(&self, place: &Place, name: &FileName) -> Changing {
        Changing::begin_name(self.cache.node(place.node), place.reached(), name)
    }

    /// After a change below the root of a node, what is known of the root is looked at anew.
    fn touch_root(self: &Arc<Self>, request: &Request, place: &Place) {
        if place.is_root {
            self.look_again(place.node);
            self.refresh_root(request.clone(), place.node);
        }
    }

    /// Asks for the attributes of a node's root, for the next `stat`; that goes on whether it is waited for or not.
    fn refresh_root(
        self: &Arc<Self>,
        request: Request,
        node: NodeId,
    ) -> tokio::task::JoinHandle<()> {
        let fs = self.clone();
        tokio::spawn(async move {
            // A node that does not answer keeps the attributes that were last seen.
            let origin = request.origin();
            let Ok((backing, file, _)) = fs.nodes.root(node, &origin).await else { return };
            let cache = fs.cache.node(node);
            let stamp = cache.stamp();
            let answer = backing.call_leased(&origin, op::GetAttr { file, open: None }).await;
            cache.note_attr(since_boot(), stamp, &answer);
            if let Ok(attr) = answer.result {
                fs.nodes.saw_root(node, attr);
            }
        })
    }
}

/// A name as the kernel gave it.
pub fn name(name: &std::ffi::OsStr) -> Result<FileName, Errno> {
    FileName::from_os(name).map_err(Errno::from)
}

#[cfg(test)]
mod tests;
