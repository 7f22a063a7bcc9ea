//! The entries of a listing, and what is looked up or created, watched while each is at hand. Afterwards it would have to be found and looked at once more.
//!
//! A reading and its listing are done by one thread, and know of each other through that.

use std::cell::RefCell;

use foldhash::HashMap;

use super::{Watched, changes_by_writing};
use crate::export::tree::{Node, Tree};
use crate::types::InodeNo;

/// What a thread reads so that it may be remembered.
struct Reading {
    began: u64,
    /// The tree was not looked at before this moment.
    looked: u64,
    /// What it has listed, and whether that was watched before it was looked at, under each of its names.
    listed: HashMap<InodeNo, bool>,
}

thread_local! {
    static READING: RefCell<Option<Reading>> = const { RefCell::new(None) };
}

// === impl Watched ===

impl Watched {
    /// What this thread lists from now on belongs to this reading.
    pub(super) fn begin_listing(&self) {
        let Self { began, looked, .. } = *self;
        READING.set(Some(Reading { began, looked, listed: HashMap::default() }));
    }

    /// Whether it has listed a file with attributes of which every change is noticed.
    pub(super) fn has_listed(&self, ino: InodeNo) -> bool {
        READING.with_borrow(|reading| {
            let own = reading.as_ref().filter(|reading| reading.began == self.began);
            own.is_some_and(|reading| reading.listed.get(&ino) == Some(&true))
        })
    }

    pub(super) fn end_listing(&self) {
        READING.with_borrow_mut(|reading| reading.take_if(|reading| reading.began == self.began));
    }
}

// === impl Tree ===

impl Tree {
    /// Watches what was found by its name, if it belongs to a reading; to be called before its attributes are taken.
    pub(in crate::export) fn watch_listed(&self, node: &mut Node) {
        READING.with_borrow_mut(|reading| {
            let Some(reading) = reading else { return };
            let ino = self.number(node);
            let is_watched = self.cover_listed(reading, ino, node).is_some();
            *reading.listed.entry(ino).or_insert(true) &= is_watched;
        });
    }

    /// `None` leaves it to [`Export::watch_found`](crate::export::Export::watch_found).
    fn cover_listed(&self, reading: &Reading, ino: InodeNo, node: &mut Node) -> Option<()> {
        let watcher = self.watch.0.get()?;
        if !matches!(node, Node::File(found) if found.has_handle()) {
            return None;
        }
        let file = self.file_id(node).ok()?;
        let Node::File(found) = node else { return None };
        let (mut marks, key) = (watcher.marks().lock(), found.mount.key);
        let mut since = marks.file_system(key.fs)?.filter(|_| marks.visits.has_mount(key))?;
        if found.subvolume().is_some_and(|subvolume| !marks.use_subvolume(key.fs, subvolume)) {
            return None;
        }
        drop(marks);
        if changes_by_writing(found.kind().ok()?) {
            since = since.max(watcher.mark_file(ino, &file, found, reading.began)?);
        }
        if since > reading.looked {
            found.look_again().ok()?;
        }
        Some(())
    }
}
