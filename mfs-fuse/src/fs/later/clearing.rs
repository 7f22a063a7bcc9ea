//! `Clearing`: the leases for who removes a tree, fetched before he comes to its directories.
//!
//! The lease to remove names later comes with a listing, and ends when it is not used. So a tree that is remembered has none, and
//! in one that is not he would wait for each listing. Who removes a directory from one that he has open is taken to remove all that
//! is in that, depth first and as it is listed, as rm(1), find(1), rsync and Python do. What is fetched in vain changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use foldhash::HashMap;
use mfs::clock::since_boot;
use mfs::eager;
use mfs::types::op::DirEntry;
use mfs::types::{Caller, FileKind, FileName, InodeNo};
use mfs::wire::features;

use crate::fs::ahead::Missed;
use crate::fs::backing::Backing;
use crate::fs::cache::{NodeCache, Reached};
use crate::fs::handle_map::Detail;
use crate::fs::listing::{SMALL_DIRECTORY, list_whole};
use crate::fs::pages::Key;
use crate::fs::{MountedFs, Place, Request};

/// So many directories are fetched before the one that he comes to last, for each that he has removed, and at most.
const LEAD: (usize, usize) = (4, 32);

/// Most that are fetched and not removed. Those that turn up in between put the others behind the lead.
const MOST_TAKEN: usize = 128;

/// Most that are known of.
const MOST_KNOWN: usize = 16_384;

/// It is over when no directory was removed for so long: the leases are, by then.
const PAUSE: Duration = Duration::from_secs(2);

/// Where a directory stands in the order in which he comes to them: which entry it is at each level.
type Position = Vec<usize>;

/// What is known of the trees that are being removed.
#[derive(Debug, Default)]
pub(super) struct Clearing {
    /// When the last directory was removed, and how many were.
    last: Duration,
    removed: usize,
    /// How many were begun with. The latest comes first.
    tops: usize,
    known: HashMap<Key, Position>,
    /// Those that are yet to be fetched.
    waiting: BTreeMap<Position, Wanted>,
    /// Those that were, and are not removed.
    taken: BTreeSet<Position>,
}

/// A directory by its name.
#[derive(Debug)]
struct Wanted {
    parent: Key,
    name: FileName,
}

// === impl Clearing ===

impl Clearing {
    /// A directory was removed from this one. Whether that is not known.
    fn note_removed(&mut self, now: Duration, parent: Key, removed: Option<InodeNo>) -> bool {
        if now.saturating_sub(self.last) >= PAUSE {
            *self = Self::default();
        }
        (self.last, self.removed) = (now, self.removed + 1);
        if let Some(position) = removed.and_then(|ino| self.known.remove(&(parent.0, ino))) {
            self.waiting.remove(&position);
            self.taken.remove(&position);
        }
        !self.known.contains_key(&parent)
    }

    /// Takes in the directories that are in one.
    fn add(&mut self, parent: Key, entries: &[DirEntry]) {
        if self.known.len() >= MOST_KNOWN {
            return;
        }
        let top = || {
            self.tops += 1;
            vec![usize::MAX - self.tops]
        };
        let above = self.known.entry(parent).or_insert_with(top).clone();
        for (at, entry) in entries.iter().enumerate() {
            let key = (parent.0, entry.ino);
            if entry.kind == FileKind::Directory
                && self.known.len() < MOST_KNOWN
                && !self.known.contains_key(&key)
            {
                let position = [&above[..], &[at]].concat();
                self.known.insert(key, position.clone());
                self.waiting.insert(position, Wanted { parent, name: entry.name.clone() });
            }
        }
    }

    /// The next that is to be fetched, if that is due.
    fn take(&mut self) -> Option<Wanted> {
        let next = self.waiting.first_entry().filter(|_| self.taken.len() < MOST_TAKEN)?;
        let lead = LEAD.1.min(LEAD.0.saturating_mul(self.removed));
        let is_due = self.taken.range::<Position, _>(..next.key()).count() < lead;
        let (position, wanted) = is_due.then(|| next.remove_entry())?;
        self.taken.insert(position);
        Some(wanted)
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// The home was waited for to remove a name: gets the lease to remove the others there later, if that is due. Who has it and was too
    /// fast has waited for this one alone.
    pub(in crate::fs) async fn lease_for_removals(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
        place: &Place,
    ) {
        let (cache, now, uid) = (self.cache.node(place.node), since_boot(), request.asker.uid);
        if !cache.defers(now, uid) || cache.removes_later(now, uid, place.reached()) {
            return;
        }
        let add =
            if self.handles.is_open(ino) { Missed::add_clearing } else { Missed::add_removal };
        let is_small =
            cache.attr_if_held(now, place.home).is_some_and(|attr| attr.size <= SMALL_DIRECTORY);
        if !is_small || !cache.has(features::TREES) {
            self.list_ahead(request, ino, place, add).await;
        } else if cache.missed(now, place.home, add).is_some() {
            self.list_to_clear(request, place).await;
        }
    }

    /// A caller has removed a directory from this one: fetches what he is likely to remove next.
    pub(in crate::fs) fn clear_on(
        self: &Arc<Self>,
        caller: &Caller,
        parent: InodeNo,
        removed: Option<InodeNo>,
    ) {
        let Some((node, file, home)) =
            self.inodes.find(parent).and_then(|found| self.at_home(&found))
        else {
            return;
        };
        let (cache, now) = (self.cache.node(node), since_boot());
        if !cache.has(features::TREES) || !cache.defers(now, caller.uid) {
            return;
        }
        let at = Reached { home, file: &file };
        let is_new = self.cache.later.clearing.lock().note_removed(now, (node, home), removed);
        // Where others look, too, he gets no lease, nor likely in what is below.
        if is_new
            && self.handles.is_open(parent)
            && cache.removes_later(now, caller.uid, at)
            && let Some(entries) = entries_of(&cache, caller, at)
        {
            self.cache.later.clearing.lock().add((node, home), &entries);
        }
        self.fetch_to_clear(caller);
    }

    /// Begins to fetch those that are due.
    fn fetch_to_clear(self: &Arc<Self>, caller: &Caller) {
        let clearing = &self.cache.later.clearing;
        let take = || clearing.lock().take();
        while let Some(wanted) = take() {
            let Some(place) = self.place_to_clear(&wanted) else { continue };
            let (cache, key) = (self.cache.node(place.node), (place.node, place.home));
            let entries = entries_of(&cache, caller, place.reached());
            if let Some(entries) = &entries {
                clearing.lock().add(key, entries);
                if cache.removes_later(since_boot(), caller.uid, place.reached()) {
                    continue;
                }
            }
            let (fs, request) = (Arc::clone(self), Request::unawaited(caller.clone()));
            eager::spawn(async move {
                fs.list_to_clear(&request, &place).await;
                if entries.is_none()
                    && let Some(entries) = entries_of(&cache, &request.caller, place.reached())
                {
                    fs.cache.later.clearing.lock().add(key, &entries);
                    fs.fetch_to_clear(&request.caller);
                }
            });
        }
    }

    /// A directory, if it is still there, takes one message to list, and is no mount point.
    fn place_to_clear(&self, Wanted { parent: (node, parent), name }: &Wanted) -> Option<Place> {
        let cache = self.cache.node(*node);
        let (file, home) = cache.file_of(*parent, name)?;
        let attr = cache.attr_if_held(since_boot(), home)?;
        let backing = self.nodes.backing_of(*node, &file).ok()?;
        (attr.owns_name && attr.size <= SMALL_DIRECTORY && matches!(backing, Backing::Remote(_)))
            .then_some(Place { node: *node, file, home, backing, is_root: false })
    }

    /// Lists a small directory for its lease. By its names alone if its files are remembered: to tell of the directories in it the home
    /// takes back their leases.
    async fn list_to_clear(&self, request: &Request, place: &Place) {
        let (cache, key) = (self.cache.node(place.node), (place.node, place.home));
        let Some(_flight) = self.flights.begin(key).await else { return };
        let Ok(_) = self.settle_later(request.asker, key).await else { return };
        let entries = entries_of(&cache, &request.caller, place.reached());
        let is_described =
            entries.is_some_and(|entries| cache.describes_most((place.home, &entries), |_| false));
        let detail = if is_described { Detail::Names } else { Detail::Attributes };
        list_whole(&cache, (&place.backing, &request.origin()), place.reached(), detail).await;
        self.cache.trim();
    }
}

/// What is left in a directory, if that is remembered.
fn entries_of(cache: &NodeCache, caller: &Caller, at: Reached<'_>) -> Option<Arc<Vec<DirEntry>>> {
    cache.mend_listing(at.home);
    cache.listing(since_boot(), caller.uid, at)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use mfs::types::NodeId;

    use super::*;

    fn directory(number: u64) -> Key {
        (NodeId::from_digest([1; 32]), InodeNo::new(number).expect("not 0"))
    }

    /// Directories whose names are their numbers.
    fn entries(numbers: Range<u64>) -> Vec<DirEntry> {
        let entry = |number: u64| DirEntry {
            name: FileName::parse(number.to_string()).expect("a name"),
            kind: FileKind::Directory,
            ino: directory(number).1,
            cookie: number,
            entry: None,
            unleased: false,
            target: None,
        };
        numbers.map(entry).collect()
    }

    fn taken(clearing: &mut Clearing) -> Vec<u64> {
        let number =
            |wanted: Wanted| String::from_utf8_lossy(wanted.name.as_bytes()).parse().unwrap();
        std::iter::from_fn(|| clearing.take()).map(number).collect()
    }

    #[test]
    fn directories_are_fetched_depth_first_and_further_ahead_the_more_are_removed() {
        let mut clearing = Clearing::default();
        assert!(clearing.note_removed(PAUSE, directory(1), None));
        clearing.add(directory(1), &entries(100..1_000));
        assert_eq!(taken(&mut clearing), [100, 101, 102, 103]);
        clearing.add(directory(101), &entries(10..20));
        assert_eq!(taken(&mut clearing), [10, 11], "before them are 100 and 101");
        assert!(!clearing.note_removed(PAUSE, directory(1), Some(directory(100).1)));
        assert_eq!(taken(&mut clearing), [12, 13, 14, 15, 16]);
        (0..1_000).for_each(|_| assert!(!clearing.note_removed(PAUSE, directory(1), None)));
        taken(&mut clearing);
        assert_eq!(clearing.taken.len(), LEAD.1);
    }

    #[test]
    fn the_latest_tree_comes_first_and_a_pause_ends_all() {
        let mut clearing = Clearing::default();
        clearing.note_removed(PAUSE, directory(1), None);
        clearing.add(directory(1), &entries(10..20));
        clearing.add(directory(2), &entries(20..22));
        assert_eq!(taken(&mut clearing), [20, 21, 10, 11]);
        assert!(clearing.note_removed(2 * PAUSE, directory(1), None));
        assert_eq!(taken(&mut clearing), [0; 0]);
    }

    #[test]
    fn there_are_bounds() {
        let mut clearing = Clearing::default();
        for top in 1..100 {
            clearing.note_removed(PAUSE, directory(top), None);
            clearing.add(directory(top), &entries(top * 1_000..top * 1_000 + 500));
            taken(&mut clearing);
        }
        assert_eq!(clearing.taken.len(), MOST_TAKEN);
        assert_eq!(clearing.known.len(), MOST_KNOWN);
    }
}
