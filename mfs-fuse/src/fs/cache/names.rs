//! `Names`: by which names the kernel finds files without asking, and whether they still lead there.
//!
//! The kernel is told for how long it may believe a name, and to look it up again when the attributes of the file are
//! asked back: whoever renames, replaces or removes a file changes these. It may be late to do that, since it waits for
//! whoever changes the directory, who may wait for the same elsewhere. But before it uses what it has found it asks for
//! the attributes (fs/fuse/dir.c, `fuse_permission`), unless they are lent, and that question comes here. Then the name
//! is true if the attributes were leased without a break since it was found, or if its directory is remembered still;
//! else its home is asked (`fs::found`).
//!
//! Of a symbolic link it asks for the target instead, each time that it follows one (`caps`).

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::time::{Duration, Instant};

use mfs::clock;
use mfs::lease::{Holder, Stamp};
use mfs::types::{FileName, InodeNo, Leases};
use smallvec::SmallVec;

use super::directory::Name;
use super::memory::Memory;
use super::node::{Inner, NodeCache};
use super::squashed::Permission;

/// How long the kernel may believe a name, if its lease lasts as long.
pub(super) const LONGEST: Duration = Duration::from_secs(5);

/// How long after a listing its names may be used, as by xargs(1). Those that run out before are given anew with it.
const SOON: Duration = Duration::from_secs(2);

/// The kernel counts from when the thread that has asked goes on, which may be later.
pub(super) const LATE: Duration = Duration::from_secs(5);

/// Of so many files those are forgotten that are looked up again anyway.
pub(super) const MANY: usize = 1_024;

/// More names of one file are not looked through for each new one: stores of packages give some files thousands.
const FEW: usize = 16;

/// How long after it was told of a name the kernel has taken note of that for sure, unless the machine is very busy.
const TAKEN: Duration = Duration::from_secs(1);

/// A name in a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedAt {
    /// The kernel's number of the directory.
    pub parent: InodeNo,
    /// Its number at its home.
    pub home: InodeNo,
    /// What the file is called there.
    pub name: FileName,
}

/// The files of one node, by their numbers there.
#[derive(Debug, Default)]
pub(super) struct Names {
    /// The names of each are in the order of their stamps: what holds since the first holds for all.
    files: foldhash::HashMap<InodeNo, SmallVec<[Believed; 1]>>,
    /// The file that was found last by a name, by the hash of that and its directory. It may have lost the name since.
    by_name: HashMap<u64, InodeNo>,
    /// How many there may be before it is looked which are over.
    room: usize,
}

#[derive(Debug)]
struct Believed {
    at: NamedAt,
    /// When the kernel was told of it.
    since: Duration,
    /// When the name was known to be true, under the lease of the file's attributes.
    stamp: Stamp,
    /// By the monotonic clock: the kernel does not count while the machine sleeps, as leases do.
    until: Instant,
}

// === impl NamedAt ===

impl NamedAt {
    /// As the kernel knows it.
    pub fn known(&self) -> (InodeNo, FileName) {
        (self.parent, self.name.clone())
    }
}

// === impl Names ===

impl Names {
    /// The names by which the kernel may find a file.
    pub(super) fn of(&self, now: Instant, file: InodeNo) -> impl Iterator<Item = &NamedAt> {
        let names = self.files.get(&file).into_iter().flatten();
        names.filter(move |name| name.until > now).map(|name| &name.at)
    }

    /// Frees the room of those that are over.
    pub(super) fn shrink(&mut self, now: Instant) {
        self.sort_out(now);
        self.files.shrink_to_fit();
        self.by_name.shrink_to_fit();
    }

    fn sort_out(&mut self, now: Instant) {
        self.files.retain(|_, names| names.iter().any(|name| name.until > now));
        self.by_name.clear();
        for (file, names) in &self.files {
            for name in names {
                let key = self.key(name.at.home, &name.at.name);
                self.by_name.insert(key, *file);
            }
        }
        self.room = 2 * self.files.len().max(self.by_name.len());
    }

    fn key(&self, directory: InodeNo, name: &FileName) -> u64 {
        self.by_name.hasher().hash_one((directory, name))
    }

    fn add(&mut self, now: Instant, file: InodeNo, believed: Believed) {
        if self.files.len().max(self.by_name.len()) >= self.room.max(MANY) {
            self.sort_out(now);
        }
        let before = self.by_name.insert(self.key(believed.at.home, &believed.at.name), file);
        let names = self.files.entry(file).or_default();
        // A name that another file has had meanwhile may be there twice then, which does no harm.
        if names.len() <= FEW || before == Some(file) || names.len() == names.capacity() {
            names.retain(|other| other.until > now && other.at != believed.at);
        }
        names.push(believed);
    }

    /// The kernel itself has given the file another name, or none.
    fn renamed(&mut self, file: InodeNo, from: (InodeNo, &FileName), to: Option<&NamedAt>) {
        let (old, new) = (self.key(from.0, from.1), to.map(|to| self.key(to.home, &to.name)));
        let Some(names) = self.files.get_mut(&file) else { return };
        // After an exchange it is the other's.
        if self.by_name.get(&old) == Some(&file) {
            self.by_name.remove(&old);
        }
        self.by_name.extend(new.map(|new| (new, file)));
        let is_from = |at: &NamedAt| at.home == from.0 && at.name == *from.1;
        match to {
            Some(to) => names.iter_mut().filter(|name| is_from(&name.at)).for_each(|name| {
                name.at = to.clone();
            }),
            None => names.retain(|name| !is_from(&name.at)),
        }
    }
}

// === impl NodeCache ===

impl NodeCache {
    /// For how long the kernel may find a file by this name, of which it was just told.
    pub(in crate::fs) fn let_find(&self, now: Duration, file: InodeNo, at: NamedAt) -> Duration {
        if !self.is_granting() {
            return Duration::ZERO;
        }
        let mut inner = self.inner.lock();
        // It believes it whoever asks.
        let is_for_all = inner.permits_root(now, at.home, Permission::Search);
        let Inner { holder, memory, names, .. } = &mut *inner;
        if !is_for_all
            || !holder.holds(now, file, Leases::ATTRIBUTES)
            || !self.leads(now, (holder, memory), &at, file)
        {
            return Duration::ZERO;
        }
        let (time, stamp) = (holder.left(now).min(LONGEST), holder.stamp());
        let awake = clock::now();
        names.add(awake, file, Believed { at, since: now, stamp, until: awake + time + LATE });
        time
    }

    /// The names by which the kernel may have found a file and that may lead elsewhere by now; of those of which it was
    /// told `since`.
    pub(in crate::fs) fn doubts(
        &self,
        now: Duration,
        file: InodeNo,
        since: Duration,
    ) -> Vec<NamedAt> {
        let mut inner = self.inner.lock();
        let Inner { holder, memory, names, .. } = &mut *inner;
        let Some(names) = names.files.get_mut(&file) else { return Vec::new() };
        let is_kept = |name: &Believed| holder.has_kept(now, name.stamp, file, Leases::ATTRIBUTES);
        if names.first().is_none_or(is_kept) {
            return Vec::new();
        }
        let awake = clock::now();
        names.retain(|name| name.until > awake);
        let is_leased = holder.holds(now, file, Leases::ATTRIBUTES);
        let mut doubts = Vec::new();
        for name in names.iter_mut().filter(|name| name.since >= since) {
            if is_kept(name) {
                continue;
            }
            if !self.leads(now, (holder, memory), &name.at, file) {
                doubts.push(name.at.clone());
            } else if is_leased {
                name.stamp = holder.stamp();
            }
        }
        names.sort_by_key(|name| name.stamp);
        doubts
    }

    /// The names by which the kernel may find a file.
    pub(in crate::fs) fn believed(&self, file: InodeNo) -> Vec<NamedAt> {
        self.inner.lock().names.of(clock::now(), file).cloned().collect()
    }

    /// The file that the kernel may find by a name, also if that name is not remembered any more.
    pub(in crate::fs) fn believed_at(
        &self,
        directory: InodeNo,
        name: &FileName,
    ) -> Option<InodeNo> {
        let names = &self.inner.lock().names;
        names.by_name.get(&names.key(directory, name)).copied()
    }

    /// The home has said that a name in a directory leads to the file, to a request of `stamp` that was answered with this
    /// lease.
    pub(super) fn found_again(
        &self,
        now: Duration,
        stamp: Stamp,
        (file, leases): (InodeNo, Leases),
        (directory, name): (InodeNo, &FileName),
    ) {
        if !leases.contains(Leases::ATTRIBUTES) {
            return;
        }
        let mut inner = self.inner.lock();
        let Inner { holder, names, .. } = &mut *inner;
        let Some(names) = names.files.get_mut(&file) else { return };
        if holder.has_kept(now, stamp, file, Leases::ATTRIBUTES) {
            let found = |at: &NamedAt| at.home == directory && at.name == *name;
            names.iter_mut().filter(|name| found(&name.at)).for_each(|name| name.stamp = stamp);
            names.sort_by_key(|name| name.stamp);
        }
    }

    /// Whether the kernel finds something by this name without asking, and will for a while.
    pub(in crate::fs) fn is_found(
        &self,
        (parent, home): (InodeNo, InodeNo),
        name: &FileName,
    ) -> bool {
        let mut inner = self.inner.lock();
        let Inner { memory, names, .. } = &mut *inner;
        let Some(Name::File(_, file)) = memory.name(home, name) else { return false };
        let soon = clock::now() + SOON + LATE;
        let is_found = |known: &Believed| {
            known.at.parent == parent && known.at.name == *name && known.until > soon
        };
        names.files.get(&file).is_some_and(|names| names.iter().any(is_found))
    }

    /// The kernel was made to ask before it finds a file by these names again.
    pub(in crate::fs) fn has_expired(&self, now: Duration, file: InodeNo, expired: &[NamedAt]) {
        let mut inner = self.inner.lock();
        let Some(names) = inner.names.files.get_mut(&file) else { return };
        // A thread that was told of it just before may have made the kernel believe it since.
        names.retain(|name| !expired.contains(&name.at) || now < name.since + TAKEN);
    }

    /// The kernel has moved a name of a file, or with `None` removed it.
    pub(in crate::fs) fn has_renamed(
        &self,
        file: InodeNo,
        from: (InodeNo, &FileName),
        to: Option<&NamedAt>,
    ) {
        self.inner.lock().names.renamed(file, from, to);
    }

    /// Whether a name is known to lead to a file now.
    fn leads(
        &self,
        now: Duration,
        known: (&Holder, &mut Memory),
        at: &NamedAt,
        file: InodeNo,
    ) -> bool {
        matches!(self.usable(now, known, at.home, &at.name), Some(Name::File(_, found)) if found == file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(name: &'static str) -> NamedAt {
        let ino = |number| InodeNo::new(number).unwrap();
        NamedAt { parent: ino(2), home: ino(3), name: FileName::parse(name.as_bytes()).unwrap() }
    }

    fn believed(name: &'static str, now: Instant) -> Believed {
        let stamp = Holder::default().stamp();
        Believed { at: at(name), since: SECOND, stamp, until: now + SECOND }
    }

    #[test]
    fn a_file_is_found_by_the_names_it_was_given_last() {
        let (mut names, file) = (Names::default(), InodeNo::new(7).unwrap());
        let now = clock::now();
        for name in ["f", "g", "f"] {
            names.add(now, file, believed(name, now));
        }
        let of = |names: &Names, now| names.of(now, file).cloned().collect::<Vec<_>>();
        assert_eq!(of(&names, now), [at("g"), at("f")]);
        names.renamed(file, (at("g").home, &at("g").name), Some(&at("h")));
        names.renamed(file, (at("f").home, &at("f").name), None);
        assert_eq!(of(&names, now), [at("h")]);
        assert_eq!(of(&names, now + SECOND), []);
    }

    #[test]
    fn many_names_of_one_file_are_all_known_until_they_are_over() {
        let (mut names, begin) = (Names::default(), clock::now());
        for number in 0..5_000 {
            let now = begin + SECOND / 100 * number;
            let at = NamedAt { name: FileName::parse(number.to_string()).unwrap(), ..at("f") };
            names.add(now, InodeNo::FIRST, Believed { at, ..believed("f", now) });
            assert_eq!(names.of(now, InodeNo::FIRST).count(), 100.min(number as usize + 1));
        }
        assert!(names.files[&InodeNo::FIRST].len() <= 200);
    }

    #[test]
    fn what_is_over_takes_no_room() {
        let (mut names, begin) = (Names::default(), clock::now());
        for number in 1..=10 * MANY as u64 {
            let now = begin + SECOND * u32::try_from(number).unwrap();
            names.add(now, InodeNo::new(number).unwrap(), believed("f", now));
        }
        assert!(names.files.len() <= MANY);
    }
}
