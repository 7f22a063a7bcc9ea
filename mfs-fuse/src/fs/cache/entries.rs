//! Which of the remembered names of a directory may be used now: all under its lease, and else those that outlast it
//! (`directory`).

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use mfs::lease::Holder;
use mfs::types::op::DirEntry;
use mfs::types::{FileName, InodeNo, Leases};
use mfs::wire::features;

use super::directory::Name;
use super::memory::Memory;
use super::node::{Inner, NodeCache, Reached};
use super::squashed::Permission;

/// The attributes of so many entries of a listing cost about as much as one lookup.
const ENTRIES_PER_LOOKUP: usize = 32;

/// More files than these are better brought home together by a listing than one by one, by who goes on to look at each.
const MOST_WRITTEN: usize = 32;

// === impl NodeCache ===

impl NodeCache {
    /// Whether any are remembered, used or not.
    pub(in crate::fs) fn has_names_of(&self, directory: InodeNo) -> bool {
        self.inner.lock().memory.version(directory).is_some()
    }

    /// Whether many files of a directory are remembered, so that its names alone may be all that is missing.
    pub(in crate::fs) fn describes_many(&self, directory: InodeNo) -> bool {
        let memory = &self.inner.lock().memory;
        memory.look_into(directory, |known, tenures| known.describes_many(tenures)) == Some(true)
    }

    /// The same of a small one that nobody else has changed: whether all are, but for those that `is_written`.
    pub(in crate::fs) fn describes_all(
        &self,
        directory: InodeNo,
        is_written: impl Fn(InodeNo) -> bool,
    ) -> bool {
        let missing =
            self.inner.lock().memory.look_into(directory, |known, t| known.undescribed_of_few(t));
        missing.flatten().is_some_and(|missing| missing.into_iter().all(is_written))
    }

    /// Whether so few of its entries are not, that they are better looked up than listed once more. Some that `is_written` do not
    /// count: to tell of those the home would ask for what is kept back, and for its lease. That is called without the lock.
    pub(in crate::fs) fn describes_most(
        &self,
        (directory, entries): (InodeNo, &[DirEntry]),
        is_written: impl Fn(InodeNo) -> bool,
    ) -> bool {
        let missing = self.inner.lock().memory.look_into(directory, |known, tenures| {
            let missing = entries.iter().filter(|entry| !known.describes(&entry.name, tenures));
            missing.map(|entry| entry.ino).collect::<Vec<_>>()
        });
        missing.is_some_and(|missing| {
            let written = missing.iter().filter(|ino| is_written(**ino)).take(MOST_WRITTEN).count();
            missing.len() - written <= entries.len().div_ceil(ENTRIES_PER_LOOKUP)
        })
    }

    /// A directory is about to be listed: its listing is remembered again if this mount has only removed names since.
    pub(in crate::fs) fn mend_listing(&self, directory: InodeNo) {
        self.with(|inner| inner.memory.work_on(directory, |known, _| known.mend_listing()));
    }

    /// In place of the listing of a directory that this mount has made, or has added to since it was listed. No program is to be given
    /// them: they have no cookies, and lack the files of which nothing is remembered.
    pub(super) fn unlisted(&self, now: Duration, directory: Reached<'_>) -> Option<Vec<DirEntry>> {
        let Reached { home, file } = directory;
        self.known(now, (home, Leases::DIRECTORY), |memory| {
            let bare = |(name, ino): (&FileName, InodeNo)| {
                let (name, kind) = (name.clone(), memory.kind(ino)?);
                Some(DirEntry {
                    name,
                    kind,
                    ino,
                    cookie: 0,
                    entry: None,
                    unleased: false,
                    target: None,
                })
            };
            let entries = || {
                memory.look_into(home, |known, _| Some(known.files()?.filter_map(bare).collect()))
            };
            memory.is_reached(home, file).then(entries)??
        })
    }

    /// What a user may be told of a name.
    pub(super) fn name(
        &self,
        now: Duration,
        uid: u32,
        Reached { home, file }: Reached<'_>,
        name: &FileName,
    ) -> Option<Name> {
        if !self.is_granting() || !self.permits(now, uid, home, Permission::Search) {
            return None;
        }
        let Inner { holder, memory, .. } = &mut *self.inner.lock();
        let found = self.usable(now, (holder, memory), home, name);
        found.filter(|_| memory.is_reached(home, file)).inspect(|_| self.used.store(true, Relaxed))
    }

    /// What stands behind a name for sure.
    pub(super) fn usable(
        &self,
        now: Duration,
        (holder, memory): (&Holder, &mut Memory),
        directory: InodeNo,
        name: &FileName,
    ) -> Option<Name> {
        if holder.holds(now, directory, Leases::DIRECTORY) {
            return memory.name(directory, name);
        }
        // Another node may answer a removal before the file's leases are recalled, but not beside any lease on the directory.
        if !self.has(features::UNDEFERRED) && !holder.holds(now, directory, Leases::ATTRIBUTES) {
            return None;
        }
        let is_held = |file: &InodeNo| holder.holds(now, *file, Leases::ATTRIBUTES);
        let found = memory.lasting_name(directory, name);
        found.filter(|found| matches!(found, Name::File(_, file) if is_held(file)))
    }
}
