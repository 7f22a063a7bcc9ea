//! What the kernel holds open: `fh` and the open file or directory behind it.
//!
//! Lock order: `HandleMap::inner` before `share::Common::users`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::HashMap;
use mfs::client::Answered;
use mfs::lease::Stamp;
use mfs::sync::Mutex;
use mfs::telemetry::instruments;
use mfs::telemetry::metrics::MOUNT_OPENS;
use mfs::types::op::{DirEntry, Listing};
use mfs::types::{Attr, FileKind, Held, HeldLocks, InodeNo, LockOwner, NodeId};
use tokio::sync::oneshot;

use super::cache::Collecting;
use super::lockers::Lockers;
pub use super::open_file::{OpenFile, OpenedHere, Opener};
use super::pages::Key;
use super::share::ShareId;
use super::untold::Untold;

/// Most opens of one file that its home does not know: who wants to write it waits until all are told to it. Those that are one
/// there count once.
const MOST_HERE: usize = 256;

/// Most such opens of one node: after a restart it is told of all of them, and what it may hold open is bounded.
const MOST_HERE_OF_NODE: usize = 4_096;

/// The kernel's number of an open; counts up from 1, never reused in one mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Fh(pub u64);

/// An open file or directory.
#[derive(Debug)]
pub enum Handle {
    /// Of a node.
    Open(Box<OpenFile>),
    /// A synthetic directory as it was when it was opened.
    Synthetic(Vec<SyntheticEntry>),
}

/// How far a directory is read.
#[derive(Debug, Default)]
pub struct Listed {
    /// What came last.
    pub fetched: Option<Fetched>,
    /// What follows that, if it was asked for already.
    pub coming: Option<Coming>,
    /// All that came since the beginning, to be remembered.
    pub collecting: Option<Collecting>,
    /// What is asked for.
    pub detail: Detail,
}

/// What a listing is to tell of each entry.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// Attributes, too, where they may be remembered.
    #[default]
    Attributes,
    /// Its name alone: the directory has changed, but the files in it are remembered.
    Names,
}

/// A stretch of a directory that is on its way.
#[derive(Debug)]
pub struct Coming {
    /// The cookie it was asked with.
    pub after: u64,
    /// The answer; nothing if there was none.
    pub answer: oneshot::Receiver<Stretch>,
}

/// What its home said of a stretch of a directory, and when it was asked.
pub type Stretch = (Stamp, Answered<Listing>);

/// A stretch of a directory that begins after `after`.
#[derive(Debug)]
pub struct Fetched {
    /// The cookie it was asked with.
    pub after: u64,
    /// What came.
    pub entries: Arc<Vec<DirEntry>>,
    /// Nothing follows.
    pub end: bool,
    /// Where the page begins that the kernel was offered last: it is likely to go on within that.
    pub next: usize,
}

/// An entry of a synthetic directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyntheticEntry {
    /// Its name.
    pub name: Vec<u8>,
    /// Its number.
    pub ino: InodeNo,
    /// Its kind.
    pub kind: FileKind,
}

/// The table. Any number of threads may use it.
#[derive(Debug, Default)]
pub struct HandleMap {
    inner: Mutex<Inner>,
    last: AtomicU64,
}

type Handles = HashMap<Fh, (Arc<Handle>, instruments::Held)>;

#[derive(Debug, Default)]
struct Inner {
    handles: Handles,
    /// The opens of a file, so that an unlinked one can still be asked for its attributes.
    by_ino: HashMap<InodeNo, Vec<Fh>>,
    /// How many opens of a file are on their way out.
    leaving: HashMap<InodeNo, usize>,
    /// The opens that began here alone, by home and number there. Those that it knows by now may be missing.
    here: HashMap<Key, Vec<Alike>>,
    /// How many those are for each node.
    here_of_node: HashMap<NodeId, usize>,
    /// Who may hold byte-range locks on a file: nobody else's close concerns its home.
    lockers: HashMap<InodeNo, Lockers>,
}

/// Opens that are one at their home; at least one.
#[derive(Debug)]
struct Alike {
    id: ShareId,
    opens: Vec<Fh>,
}

/// An open that the kernel has released and that its home may not know of yet. Until this is dropped, its
/// locks count as about to go.
#[derive(Debug)]
pub struct Leaving {
    map: Arc<HandleMap>,
    handle: Arc<Handle>,
}

// === impl Inner ===

impl Inner {
    fn add_here(&mut self, key: Key, id: ShareId, fh: Fh) {
        let all = self.here.entry(key).or_default();
        if let Some(alike) = all.iter_mut().rfind(|alike| alike.id == id) {
            return alike.opens.push(fh);
        }
        let count = self.here_of_node.entry(key.0).or_default();
        // Else workers that are started one after the other would use up the room.
        while all.pop_if(|alike| alike.untold(&self.handles).is_none()).is_some() {
            *count -= 1;
        }
        all.push(Alike { id, opens: vec![fh] });
        *count += 1;
    }

    fn remove_here(&mut self, key: Key, id: ShareId, fh: Fh) {
        let Some(all) = self.here.get_mut(&key) else { return };
        let is_over = |alike: &mut Alike| {
            if alike.id == id {
                alike.opens.retain(|other| *other != fh);
            }
            alike.opens.is_empty()
        };
        let over = all.extract_if(.., is_over).count();
        if all.is_empty() {
            self.here.remove(&key);
        }
        self.here_of_node.entry(key.0).and_modify(|count| *count -= over);
    }
}

// === impl Alike ===

impl Alike {
    fn members<'a>(&self, handles: &'a Handles) -> impl Iterator<Item = &'a Arc<Handle>> {
        self.opens.iter().filter_map(|fh| Some(&handles.get(fh)?.0))
    }

    /// One of them that their home does not know.
    fn untold<'a>(&self, handles: &'a Handles) -> Option<&'a Arc<Handle>> {
        let is_told = self.members(handles).next()?.as_open()?.as_here()?.untold.is_told_for_all();
        if is_told { None } else { self.members(handles).find(|handle| !handle.is_at_home()) }
    }
}

// === impl HandleMap ===

impl HandleMap {
    /// Takes in an open and numbers it.
    pub fn insert(&self, handle: Handle) -> Fh {
        let fh = self.reserve();
        self.insert_as(fh, handle);
        fh
    }

    /// The number of an open that is taken in later.
    pub fn reserve(&self) -> Fh {
        Fh(self.last.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Takes in an open under such a number.
    pub fn insert_as(&self, fh: Fh, handle: Handle) {
        let mut inner = self.inner.lock();
        if let Handle::Open(open) = &handle {
            inner.by_ino.entry(open.ino).or_default().push(fh);
            if let Some(here) = open.as_here() {
                inner.add_here((open.node, open.home), here.untold.id(), fh);
            }
        }
        inner.handles.insert(fh, (Arc::new(handle), MOUNT_OPENS.hold()));
    }

    /// The open with this number.
    pub fn find(&self, fh: Fh) -> Option<Arc<Handle>> {
        self.inner.lock().handles.get(&fh).map(|(handle, _)| handle.clone())
    }

    /// Takes the open out; the kernel has released it.
    pub fn remove(self: &Arc<Self>, fh: Fh) -> Option<Leaving> {
        let mut inner = self.inner.lock();
        let (handle, _) = inner.handles.remove(&fh)?;
        if let Handle::Open(open) = &*handle
            && let Some(opens) = inner.by_ino.get_mut(&open.ino)
        {
            opens.retain(|other| *other != fh);
            if opens.is_empty() {
                inner.by_ino.remove(&open.ino);
                inner.lockers.remove(&open.ino);
            } else if let Some(lockers) = inner.lockers.get_mut(&open.ino) {
                lockers.remove(fh.as_owner());
            }
            *inner.leaving.entry(open.ino).or_default() += 1;
        }
        if let Handle::Open(open) = &*handle
            && let Some(here) = open.as_here()
        {
            inner.remove_here((open.node, open.home), here.untold.id(), fh);
        }
        Some(Leaving { map: self.clone(), handle })
    }

    /// Whether opens of the file are on their way out.
    pub fn is_any_leaving(&self, ino: InodeNo) -> bool {
        self.inner.lock().leaving.contains_key(&ino)
    }

    /// Whether anybody has the file open.
    pub fn is_open(&self, ino: InodeNo) -> bool {
        self.inner.lock().by_ino.contains_key(&ino)
    }

    /// Any open of the file that can be used at its home, for writing if `writing`.
    pub fn any_of(&self, ino: InodeNo, writing: bool) -> Option<Arc<Handle>> {
        let inner = self.inner.lock();
        inner.by_ino.get(&ino)?.iter().find_map(|fh| {
            let (handle, _) = inner.handles.get(fh)?;
            let fits = |open: &OpenFile| {
                open.is_at_home() && (!writing || open.access.writes()) && open.check().is_ok()
            };
            let fits = handle.as_open().is_some_and(fits);
            fits.then(|| handle.clone())
        })
    }

    /// The opens of a node's file for writing.
    pub fn writers_of(&self, node: NodeId, home: InodeNo) -> Vec<Fh> {
        let writes = |handle: &Handle| {
            let open = handle.as_open();
            open.is_some_and(|o| (o.node, o.home) == (node, home) && o.access.writes())
        };
        let inner = self.inner.lock();
        let all = inner.handles.iter();
        all.filter(|(_, (handle, _))| writes(handle)).map(|(fh, _)| *fh).collect()
    }

    /// All opens of a file.
    pub fn all_of(&self, ino: InodeNo) -> Vec<(Fh, Arc<Handle>)> {
        let inner = self.inner.lock();
        let numbers = inner.by_ino.get(&ino).into_iter().flatten();
        let open = |fh: &Fh| inner.handles.get(fh).map(|(handle, _)| (*fh, Arc::clone(handle)));
        numbers.filter_map(open).collect()
    }

    /// The latest opens of a file for writing, so many at most, the last first.
    pub fn latest_writers(&self, ino: InodeNo, most: usize) -> Vec<(Fh, Arc<Handle>)> {
        let inner = self.inner.lock();
        let numbers = inner.by_ino.get(&ino).into_iter().flatten().rev();
        let writer = |fh: &Fh| {
            let (handle, _) = inner.handles.get(fh)?;
            handle.as_open()?.access.writes().then(|| (*fh, Arc::clone(handle)))
        };
        numbers.filter_map(writer).take(most).collect()
    }

    /// Attributes of a directory that is open here alone, from when it was opened.
    pub fn listed(&self, ino: InodeNo) -> Option<Attr> {
        let inner = self.inner.lock();
        inner.by_ino.get(&ino)?.iter().find_map(|fh| {
            match &inner.handles.get(fh)?.0.as_open()?.opener {
                Opener::Here(here) => here.attr.clone(),
                Opener::AtHome(..) => None,
            }
        })
    }

    /// The opens of a file, or of all of a node, that the home does not know: one of those that are one there.
    pub fn here(&self, node: NodeId, file: Option<InodeNo>) -> Vec<Arc<Handle>> {
        let inner = self.inner.lock();
        let untold = |alike: &Alike| alike.untold(&inner.handles).cloned();
        match file {
            Some(home) => {
                inner.here.get(&(node, home)).into_iter().flatten().filter_map(untold).collect()
            }
            None => {
                let of_node = inner.here.iter().filter(|((home, _), _)| *home == node);
                of_node.flat_map(|(_, all)| all).filter_map(untold).collect()
            }
        }
    }

    /// Makes an open that is about to be taken in one with others of its file, if there are any like it.
    pub(super) fn join(&self, key: Key, new: &OpenedHere) -> Option<Untold> {
        let inner = self.inner.lock();
        inner.here.get(&key)?.iter().rev().find_map(|alike| {
            let other = alike.members(&inner.handles).next()?.as_open()?.as_here()?;
            other.is_like(new).then(|| other.untold.join())?
        })
    }

    /// Whether any of those is not of a directory.
    pub fn has_files_here(&self, node: NodeId, file: Option<InodeNo>) -> bool {
        let is_file = |open: &OpenFile| !open.is_directory_here();
        self.here(node, file).iter().any(|handle| handle.as_open().is_some_and(is_file))
    }

    /// Whether a file may be opened once more without its home.
    pub fn has_room(&self, node: NodeId, home: InodeNo) -> bool {
        let inner = self.inner.lock();
        inner.here.get(&(node, home)).is_none_or(|opens| opens.len() < MOST_HERE)
            && inner.here_of_node.get(&node).is_none_or(|count| *count < MOST_HERE_OF_NODE)
    }

    /// The home of a file is asked for a byte-range lock, or to release one: somebody may hold some there from now on.
    pub fn locks(&self, ino: InodeNo, owner: LockOwner) {
        self.inner.lock().lockers.entry(ino).or_default().begin(owner);
    }

    /// It has answered; `granted` if so.
    pub fn has_locked(&self, ino: InodeNo, owner: LockOwner, granted: Option<Held>) {
        if let Some(lockers) = self.inner.lock().lockers.get_mut(&ino) {
            lockers.end(owner, granted);
        }
    }

    /// The home of a file is about to be told what an owner holds there; until it is, nobody knows that of it.
    pub fn begin_telling_locks(&self, ino: InodeNo, owner: LockOwner) {
        self.inner.lock().lockers.entry(ino).or_default().begin_telling(owner);
    }

    /// It knows what an owner holds, who has not closed the file meanwhile.
    pub fn has_told_locks(&self, ino: InodeNo, owner: LockOwner, held: HeldLocks) {
        if let Some(lockers) = self.inner.lock().lockers.get_mut(&ino) {
            lockers.told(owner, held);
        }
    }

    /// Whether somebody may hold a byte-range lock on the file.
    pub fn may_lock(&self, ino: InodeNo, owner: LockOwner) -> bool {
        self.inner.lock().lockers.get(&ino).is_some_and(|owners| owners.contains(owner))
    }

    /// What an owner holds at the home of a file, if it may lock that by itself (`Lockers::only`).
    pub fn only_locks(&self, ino: InodeNo, owner: LockOwner) -> Option<HeldLocks> {
        let inner = self.inner.lock();
        inner.lockers.get(&ino).map_or_else(|| Some(HeldLocks::default()), |all| all.only(owner))
    }

    /// See `Lockers::shared`.
    pub fn shared_locks(&self, ino: InodeNo, owner: LockOwner) -> Option<HeldLocks> {
        self.inner.lock().lockers.get(&ino)?.shared(owner)
    }

    /// Somebody closes a descriptor of the file, whereby its locks go. Whether it may hold some.
    pub fn unlocks(&self, ino: InodeNo, owner: LockOwner) -> bool {
        self.inner.lock().lockers.get_mut(&ino).is_some_and(|owners| owners.remove(owner))
    }

    /// Whether this open of the file is still here.
    pub fn holds(&self, ino: InodeNo, handle: &Arc<Handle>) -> bool {
        let inner = self.inner.lock();
        let mut opens = inner.by_ino.get(&ino).into_iter().flatten();
        opens.any(|fh| inner.handles.get(fh).is_some_and(|(other, _)| Arc::ptr_eq(other, handle)))
    }

    /// All numbers in use, for the end of a mount.
    pub fn all(&self) -> Vec<Fh> {
        self.inner.lock().handles.keys().copied().collect()
    }
}

// === impl Fh ===

impl Fh {
    /// The owner of the locks that belong to this open (F_OFD_SETLK). The kernel's names of processes are hashes.
    pub const fn as_owner(self) -> LockOwner {
        LockOwner(self.0)
    }
}

// === impl Leaving ===

impl Leaving {
    /// Nobody uses it any more. Whether its home is to be told: it knows it, or may.
    #[must_use = "the home may have to be told"]
    pub fn end(&self) -> bool {
        match self.as_open().map(|open| &open.opener) {
            Some(Opener::AtHome(_, home)) => home.end(),
            Some(Opener::Here(here)) => here.untold.end(),
            None => false,
        }
    }

    /// The open file of a node, unless it is a synthetic directory.
    pub fn as_open(&self) -> Option<&OpenFile> {
        self.handle.as_open()
    }
}

impl Drop for Leaving {
    fn drop(&mut self) {
        let Some(open) = self.handle.as_open() else { return };
        let mut inner = self.map.inner.lock();
        if let Some(count) = inner.leaving.get_mut(&open.ino) {
            *count -= 1;
            if *count == 0 {
                inner.leaving.remove(&open.ino);
            }
        }
    }
}

// === impl Handle ===

impl Handle {
    /// Whether its home knows of it; a synthetic directory has none.
    pub fn is_at_home(&self) -> bool {
        self.as_open().is_some_and(OpenFile::is_at_home)
    }

    /// The open file of a node, unless it is a synthetic directory.
    pub fn as_open(&self) -> Option<&OpenFile> {
        match self {
            Self::Open(open) => Some(open),
            Self::Synthetic(_) => None,
        }
    }
}
