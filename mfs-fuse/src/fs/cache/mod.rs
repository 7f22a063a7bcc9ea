//! `Cache`: what this mount remembers of the nodes' files while it holds leases on it.
//!
//! The kernel may believe attributes while they are leased (`lent`), and names for a while (`names`), also missing ones (`absences`).
//! What is remembered is kept by the file's number at its home, which is one whatever way it is reached.
//!
//! Not here: which requests are answered from it (`fs::known`), and file data, which the kernel keeps
//! (`fs::pages`).
//!
//! Lock order: `Cache::nodes`, then `Cache::returns`, before `NodeCache::inner`; both are leaves for everything else, as is
//! `Cache::room`, and none is held across an `.await`.

mod absences;
mod answers;
mod change;
mod contents;
mod coverage;
mod deferred;
mod directory;
mod entries;
mod followed;
mod handles;
mod heard;
mod holes;
mod idle;
mod lent;
mod medium;
mod memory;
mod names;
mod node;
mod order;
mod passed;
mod pattern;
mod permissions;
mod proofs;
mod room;
mod scatter;
mod spare;
mod squashed;
mod streamed;
mod sweep;
#[cfg(test)]
pub(super) mod tests;
mod walk;

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use foldhash::{HashMap, HashSet};
use futures_util::future::OptionFuture;
use mfs::client::{LeaseKeeper, Returns, SessionLeases};
use mfs::clock::{self, since_boot};
use mfs::sync::{Mutex, RwLock};
use mfs::telemetry::metrics::{MOUNT_CACHE_BYTES, MOUNT_RECALLS_STALLED};
use mfs::types::{InodeNo, Leases, NodeId};
use mfs::wire::{Leased, MAX_LEASED, Recall, features};
use mfs::{cgroup, procfs};
use tokio::task::JoinHandle;

pub(super) use self::absences::OldAbsences;
pub use self::change::Changing;
pub use self::deferred::Deferred;
use self::handles::HandleRecall;
pub(super) use self::medium::{Allowance, fits_opening, is_medium, may_end_medium};
pub use self::names::{NamedAt, Told};
use self::node::Outstanding;
pub use self::node::{Collecting, NodeCache, Reached};
pub(super) use self::order::Entries;
pub(super) use self::pattern::{Fetch, First, STRETCH};
pub use self::proofs::Proven;
pub(super) use self::squashed::Permission;
pub(super) use self::sweep::{Cursor, Trail, Visit};
use super::MountedFs;
use super::growing::Growing;
use super::later::Later;
use super::pages::{Key, Pages};
use super::write_behind::WriteBehind;

/// So many bytes are forgotten at a time: to tell the kernel of that wakes a thread.
const EVICTED: usize = 128 << 10;

/// About what is remembered of a file with its name, and what stays however much the kernel forgets.
const FILE_BYTES: usize = 1 << 10;
const LEAST: usize = 16 << 20;

/// How often it is looked how much room there is for those.
const ROOM_LOOK: Duration = Duration::from_secs(2);

/// What is remembered of all nodes.
#[derive(Debug, Default)]
pub struct Cache {
    nodes: RwLock<HashMap<NodeId, Arc<NodeCache>>>,
    /// The node whose files are used directly: of them only names and attributes are worth remembering.
    direct: RwLock<Option<NodeId>>,
    /// Those of them that are open for reading.
    pub growing: Growing,
    /// What the kernel keeps of their data.
    pub pages: Arc<Pages>,
    /// What programs have written and is kept back.
    pub behind: Arc<WriteBehind>,
    /// What they were answered and is yet to be done.
    pub(super) later: Arc<Later>,
    /// The way back for leases on that, of each node.
    returns: RwLock<HashMap<NodeId, Returns>>,
    opens: OnceLock<Arc<dyn Openings>>,
    /// Who finds files whose home names them otherwise.
    finder: OnceLock<Weak<MountedFs>>,
    /// The room for contents, and when it was looked how much that is.
    room: Mutex<(usize, Duration)>,
}

/// The opens that their homes do not know, which was granted.
pub trait Openings: Send + Sync + std::fmt::Debug {
    /// The home wants to know of those of a file. Whether there are none; else it is given back over `returns`
    /// when all are known there.
    fn give_back(&self, node: NodeId, home: InodeNo, recall: u64, returns: &Returns) -> bool;

    /// What a node granted is over: all are told to it, as soon as that can be done. Does not wait; the task, if there is one, ends when
    /// it knows those that run as programs.
    fn bring_home(&self, node: NodeId) -> Option<JoinHandle<()>>;

    /// Whether any file of a node is open so: it would be lost with the session, if it were removed then.
    fn has_files(&self, node: NodeId) -> bool;
}

// === impl Cache ===

impl Cache {
    /// What is remembered of a node.
    pub fn node(&self, node: NodeId) -> Arc<NodeCache> {
        if let Some(found) = self.nodes.read().get(&node) {
            return found.clone();
        }
        let begin = || {
            let cache = NodeCache::new(self.pages.clone());
            // Else a large file would not fit until the next look.
            cache.room.fetch_max(self.room.lock().0 / 2, Relaxed);
            Arc::new(cache)
        };
        self.nodes.write().entry(node).or_insert_with(begin).clone()
    }

    /// Says whose opens may be unknown.
    pub fn serve_opens(&self, opens: Arc<dyn Openings>) {
        let _ = self.opens.set(opens); // a mount has one table
    }

    /// Says who finds files whose home names them otherwise by now.
    pub(super) fn find_by(&self, fs: &Arc<MountedFs>) {
        let _ = self.finder.set(Arc::downgrade(fs)); // a mount has one
    }

    fn bring_home(&self, node: NodeId) -> Option<JoinHandle<()>> {
        self.opens.get()?.bring_home(node)
    }

    /// [`Pages::recall`], after what was written back while the home was out of reach has got there.
    fn give_back_pages(&self, key: Key, recall: u64, leases: Leases, returns: &Returns) -> bool {
        let Some(fs) = self.finder.get().and_then(Weak::upgrade).filter(|fs| fs.backlog.has(key))
        else {
            return self.pages.recall(key, recall, leases, returns);
        };
        let returns = returns.clone();
        tokio::spawn(async move {
            // What is written back meanwhile queues behind that.
            fs.backlog.settle(key).await;
            if fs.cache.pages.recall(key, recall, leases, &returns) {
                returns.give_back(recall, vec![(key.1, leases)]);
            }
        });
        false
    }

    /// The files of this node are used directly.
    pub fn use_directly(&self, node: Option<NodeId>) {
        *self.direct.write() = node;
    }

    /// The way to give something back to a node; `None` while it grants nothing.
    pub fn returns_of(&self, node: NodeId) -> Option<Returns> {
        self.returns.read().get(&node).cloned()
    }

    /// Forgets the oldest where too much is remembered. To be called after something was added.
    pub fn trim(&self) {
        let nodes = self.nodes.read();
        let room = self.room.lock().0.max(room::LEAST);
        evict_beyond(nodes.values(), room::for_attributes(room));
        let contents = |node: &Arc<NodeCache>| node.content_bytes.load(Relaxed);
        while nodes.values().map(contents).sum::<usize>() > room {
            let Some(largest) = nodes.values().max_by_key(|node| contents(node)) else { return };
            if !largest.evict_contents() {
                return;
            }
        }
    }

    /// Remembers no more than goes with so many files that the kernel knows, and frees the room of the rest.
    pub(super) fn shrink(&self, files: usize) {
        let nodes: Vec<_> = self.nodes.read().values().cloned().collect();
        evict_beyond(&nodes, files.saturating_mul(FILE_BYTES).max(LEAST));
        for node in nodes {
            let mut inner = node.inner.lock();
            inner.memory.shrink();
            inner.names.shrink(clock::now());
            inner.absences.shrink();
            inner.lent.shrink();
        }
    }

    /// Looks how much room there is for contents, if that is due: less while others need the memory.
    fn look_for_room(&self, now: Duration) {
        if now < self.room.lock().1 {
            return;
        }
        let taken = self.nodes.read().values().map(|node| node.content_bytes.load(Relaxed)).sum();
        // Without it there is the least room.
        let meminfo = procfs::read("/proc/meminfo").unwrap_or_default();
        let room = room::room(&meminfo, cgroup::memory_left(), taken);
        *self.room.lock() = (room, now + ROOM_LOOK);
        self.nodes.read().values().for_each(|node| node.room.store(room / 2, Relaxed));
        self.trim();
    }
}

impl Cache {
    /// Lets go of data whose leases have run out; to be called every [`pages::LOOK`](super::pages::LOOK).
    pub fn look(&self, now: Duration) {
        self.look_for_room(now);
        self.pages.drop_abandoned();
        for (node, home) in self.behind.look(now) {
            if let Some(returns) = self.returns_of(node) {
                returns.give_back(0, vec![(home, Leases::WRITE_BEHIND)]);
            }
        }
        let nodes: Vec<_> = self.nodes.read().iter().map(|(id, n)| (*id, n.clone())).collect();
        let bytes: usize = nodes.iter().map(|(_, node)| node.bytes.load(Relaxed)).sum();
        MOUNT_CACHE_BYTES.set(i64::try_from(bytes).unwrap_or(i64::MAX));
        for (id, node) in nodes {
            if !node.is_valid(now) && self.pages.is_holding(id) {
                self.pages.lost(id);
            }
            node.look(now);
            node.look_at_sweep(now);
            let mut idle = node.take_spare(now);
            idle.extend(node.idle_names(now).into_iter().map(|home| (home, Leases::WRITE_BEHIND)));
            let Some(returns) = self.returns_of(id) else { continue };
            for idle in idle.chunks(MAX_LEASED) {
                returns.give_back(0, idle.to_vec());
            }
        }
    }
}

impl LeaseKeeper for Cache {
    fn features(&self, node: NodeId) -> u64 {
        let is_direct = *self.direct.read() == Some(node);
        let way = if is_direct { features::DIRECT } else { features::DEFERS };
        features::REMEMBERING | features::UNDEFERRED | way
    }

    fn began(&self, node: NodeId, session: &SessionLeases) {
        self.pages.lost(node);
        self.returns.write().insert(node, session.returns.clone());
        if self.node(node).began(session)
            && let Some(fs) = self.finder.get().and_then(Weak::upgrade)
        {
            fs.has_other_ids(node, &session.root.file);
        }
        if !session.is_resumed {
            self.pages.look(node);
        }
        let brought = self.bring_home(node);
        self.growing.follow_all(node);
        let (written, pages) = (self.behind.lost(node), Arc::clone(&self.pages));
        let (later, expired) = (self.later.of_node(Some(node)), self.node(node).expire_all());
        let way_for = |feature| (session.features & feature != 0).then(|| session.returns.clone());
        let (reopens, settles) = (way_for(features::REOPENS), way_for(features::SETTLES));
        let reopened = tokio::spawn(async move {
            OptionFuture::from(brought).await;
            reopens.inspect(Returns::reopened);
        });
        let fs = self.finder.get().cloned().unwrap_or_default();
        let has_backlog = move || {
            !reopened.is_finished() || fs.upgrade().is_some_and(|fs| fs.backlog.has_of(node))
        };
        tokio::spawn(async move {
            written.await;
            later.done().await;
            expired.await;
            if let Some(returns) = settles {
                pages.settle_before(node, &returns, has_backlog);
            }
        });
    }

    fn extended(&self, node: NodeId, now: Duration, sent: Duration) {
        if self.node(node).extended(now, sent) {
            tokio::spawn(self.behind.lost(node));
            self.pages.lost(node);
            self.bring_home(node);
        }
    }

    fn recall(&self, node: NodeId, recall: &Recall) -> Vec<Leased> {
        let Outstanding { mut lent, named, followed } =
            self.node(node).recall(since_boot(), &recall.files);
        let changed = recall.files.iter().filter(|(_, leases)| leases.contains(Leases::ATTRIBUTES));
        changed.for_each(|(home, _)| self.growing.follow((node, *home)));
        let returns = self.returns.read().get(&node).cloned();
        let mut handles = returns.clone().map(|way| HandleRecall::new(self, recall.id, way));
        let lent_files: HashSet<_> = lent.iter().map(|(ino, _)| *ino).collect();
        let given_back = recall.files.iter().filter_map(|(ino, leases)| {
            let key = (node, *ino);
            // Without a way back there is no session that anything could be held in.
            let later = returns.as_ref().map_or(Leases::empty(), |returns| {
                let pages = *leases & (Leases::DATA | Leases::LENGTH);
                let pages_at_once = if pages.contains(Leases::LENGTH) {
                    self.pages.grew(key, (recall.id, pages), returns, self.growing.length())
                } else {
                    pages.is_empty() || self.give_back_pages(key, recall.id, pages, returns)
                };
                let opens = *leases & Leases::HANDLE;
                let opens_at_once =
                    opens.is_empty() || handles.as_mut().is_none_or(|all| all.give_back(key));
                let written = *leases & Leases::WRITE_BEHIND;
                let written_at_once =
                    written.is_empty() || self.give_back_kept(key, recall.id, returns);
                let later = |at_once, what| if at_once { Leases::empty() } else { what };
                let attributes_at_once = !lent_files.contains(ino);
                let place_at_once = followed.iter().all(|(other, _)| other != ino);
                later(pages_at_once, pages)
                    | later(opens_at_once, opens)
                    | later(written_at_once, written)
                    | later(attributes_at_once, Leases::ATTRIBUTES)
                    | later(place_at_once, Leases::PLACE)
            });
            let at_once = *leases - later;
            (!at_once.is_empty()).then_some((*ino, at_once))
        });
        let given_back = given_back.collect();
        if let (Some(returns), false) = (returns.clone(), followed.is_empty()) {
            give_back_places(recall.id, returns, followed);
        }
        let numbers = lent.iter_mut().flat_map(|(_, numbers)| std::mem::take(numbers)).collect();
        let (id, telling) = (recall.id, Arc::clone(&self.node(node).telling));
        self.pages.forget(numbers, named, self.node(node).on_expiry(), move || {
            drop(telling);
            let Some(returns) = returns else { return };
            returns.give_back(id, lent.iter().map(|(ino, _)| (*ino, Leases::ATTRIBUTES)).collect());
        });
        given_back
    }

    fn lost(&self, node: NodeId) {
        self.returns.write().remove(&node);
        self.node(node).lost();
        tokio::spawn(self.behind.lost(node));
        self.pages.lost(node);
    }

    fn is_forgetting(&self, node: NodeId) -> bool {
        self.node(node).is_forgetting(since_boot())
    }

    fn is_holding(&self, node: NodeId) -> bool {
        self.node(node).is_holding() || self.pages.is_holding(node)
    }

    fn is_wanted(&self, node: NodeId) -> bool {
        self.node(node).is_wanted(since_boot()) || self.has_opens(node)
    }

    fn has_opens(&self, node: NodeId) -> bool {
        self.opens.get().is_some_and(|opens| opens.has_files(node))
    }
}

/// Forgets the oldest of the node of which most is remembered, until all together take so many bytes at most.
fn evict_beyond<'a>(nodes: impl IntoIterator<Item = &'a Arc<NodeCache>> + Clone, limit: usize) {
    let bytes = |node: &&Arc<NodeCache>| node.bytes.load(Relaxed);
    while nodes.clone().into_iter().map(|node| bytes(&node)).sum::<usize>() > limit {
        if !nodes
            .clone()
            .into_iter()
            .max_by_key(bytes)
            .is_some_and(|largest| largest.evict(EVICTED))
        {
            return;
        }
    }
}

/// Gives back the places of directories when the kernel does not follow their names any more.
fn give_back_places(recall: u64, returns: Returns, followed: Vec<(InodeNo, Duration)>) {
    MOUNT_RECALLS_STALLED.add_one();
    let longest = followed.iter().map(|(_, left)| *left).max().unwrap_or_default();
    tokio::spawn(async move {
        tokio::time::sleep(longest).await;
        returns.give_back(recall, followed.iter().map(|(ino, _)| (*ino, Leases::PLACE)).collect());
    });
}
