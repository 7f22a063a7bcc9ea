//! `Names`: by which names the kernel finds files without asking, and whether they still lead there.
//!
//! The kernel is told for how long it may believe a name, and to look it up again when the attributes of the file are
//! asked back: whoever renames, replaces or removes a file changes these. It may be late to do that, since it waits for
//! whoever changes the directory, who may wait for the same elsewhere. But before it uses what it has found it asks for
//! the attributes (fs/fuse/dir.c, `fuse_permission`), unless they are lent, and that question comes here. Then the name
//! is true if the attributes were leased without a break since it was found, or if its directory is remembered still;
//! else its home is asked (`fs::found`). For a directory its PLACE does as well, which outlasts the changes in it.
//!
//! Of a symbolic link it asks for the target instead, each time that it follows one (`caps`).

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use mfs::clock;
use mfs::lease::{Holder, Stamp};
use mfs::types::{FileKind, FileName, InodeNo, Leases};
use mfs::wire::features;
use smallvec::SmallVec;
use tokio::sync::oneshot;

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

/// How long it takes at most from the kernel's going by a name until its request is looked at here, unless the machine is very busy.
const UNDER_WAY: Duration = Duration::from_secs(2);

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

/// When the kernel has taken note that it is to look up a name anew.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Told {
    /// Before the call that changes the name has returned: who has gone by it so far was there first.
    InTime,
    /// After that. A thread may have gone by the name just before, whose request is still to come.
    Late,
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
    /// When the session began.
    pub(super) began: Option<Stamp>,
}

#[derive(Debug)]
struct Believed {
    at: NamedAt,
    /// When the kernel was told of it.
    since: Duration,
    /// When the name was known to be true, under the lease of the file's attributes.
    stamp: Stamp,
    /// It is of a directory, and was true under the lease of its place, too.
    is_placed: bool,
    /// By the monotonic clock: the kernel does not count while the machine sleeps, as leases do.
    until: Instant,
    /// When the kernel was first told to go by it no more.
    expired: Option<Duration>,
    /// It does not for sure. That was [`Told::Late`], or the name would be forgotten.
    is_over: bool,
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

    fn all_at(&self, file: InodeNo, at: &NamedAt, test: impl Fn(&Believed) -> bool) -> bool {
        self.files.get(&file).into_iter().flatten().filter(|name| name.at == *at).all(test)
    }

    /// Frees the room of those that are over.
    pub(super) fn shrink(&mut self, now: Instant) {
        self.sort_out(now);
        self.files.shrink_to_fit();
        self.by_name.shrink_to_fit();
    }

    fn sort_out(&mut self, now: Instant) {
        self.files.retain(|_, names| names.iter().any(|name| name.until > now));
        let mut by_name = HashMap::with_hasher(self.by_name.hasher().clone());
        for (file, names) in &self.files {
            let keys = names.iter().map(|name| self.key(name.at.home, &name.at.name));
            // A file that had the name before may be here still.
            let latest = keys.filter(|key| self.by_name.get(key) == Some(file));
            by_name.extend(latest.map(|key| (key, *file)));
        }
        self.by_name = by_name;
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

    /// The kernel asks before it goes by these names again.
    fn expire(
        &mut self,
        (now, awake): (Duration, Instant),
        (file, expired): (InodeNo, &[NamedAt]),
        told: Told,
    ) {
        let Some(names) = self.files.get_mut(&file) else { return };
        names.retain(|name| {
            if !expired.contains(&name.at) || name.is_over {
                return true;
            }
            name.expired.get_or_insert(now);
            // A thread that was told of it just before may have made the kernel believe it since.
            if now < name.since + TAKEN {
                return true;
            }
            (name.is_over, name.until) = (true, name.until.min(awake + UNDER_WAY));
            told == Told::Late
        });
    }

    /// The kernel itself has given the file another name, or none. Where the home shows the directory at a second place the kernel
    /// has the old name still, which stays here to be doubted.
    fn renamed(&mut self, file: InodeNo, from: &NamedAt, to: Option<&NamedAt>) {
        let (old, new) =
            (self.key(from.home, &from.name), to.map(|to| self.key(to.home, &to.name)));
        let Some(names) = self.files.get_mut(&file) else { return };
        // After an exchange it is the other's.
        if self.by_name.get(&old) == Some(&file) {
            self.by_name.remove(&old);
        }
        self.by_name.extend(new.map(|new| (new, file)));
        let is_it = |name: &Believed| name.at == *from && !name.is_over;
        match to {
            Some(to) => names.iter_mut().filter(|name| is_it(name)).for_each(|name| {
                (name.at, name.expired) = (to.clone(), None);
            }),
            None => names.retain(|name| !is_it(name)),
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
        let (is_placed, until) = (self.is_placed(now, (holder, memory), file), awake + time + LATE);
        names.add(
            awake,
            file,
            Believed { at, since: now, stamp, is_placed, until, expired: None, is_over: false },
        );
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
        self.doubts_in(&mut self.inner.lock(), now, file, since)
    }

    /// The same for who has the lock.
    pub(super) fn doubts_in(
        &self,
        Inner { holder, memory, names, .. }: &mut Inner,
        now: Duration,
        file: InodeNo,
        since: Duration,
    ) -> Vec<NamedAt> {
        let Some(names) = names.files.get_mut(&file) else { return Vec::new() };
        let is_kept = |name: &Believed| {
            let has_kept = |lease| holder.has_kept(now, name.stamp, file, lease);
            has_kept(Leases::ATTRIBUTES) || (name.is_placed && has_kept(Leases::PLACE))
        };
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
                name.is_placed = self.is_placed(now, (holder, memory), file);
            }
        }
        names.sort_by_key(|name| name.stamp);
        doubts
    }

    /// The names by which the kernel may find a file.
    pub(in crate::fs) fn believed(&self, file: InodeNo) -> Vec<NamedAt> {
        self.inner.lock().names.of(clock::now(), file).cloned().collect()
    }

    /// Has the kernel look up anew all names that it may believe, since no recall will come for them. Else it would refuse calls by
    /// the kind of what a name has led to. What is returned waits for that, but not for busy directories.
    pub(super) fn expire_all(self: &Arc<Self>) -> impl Future<Output = ()> + use<> {
        let named = {
            let (names, now) = (&self.inner.lock().names, clock::now());
            let of = |&file| names.of(now, file).map(move |at| (file, at.clone()));
            names.files.keys().flat_map(of).collect()
        };
        let (busy, done) = oneshot::channel::<()>();
        self.kernel.forget(Vec::new(), named, self.on_expiry(), move || drop(busy));
        done.map(drop)
    }

    /// [`Self::has_expired`], for another thread.
    pub(super) fn on_expiry(self: &Arc<Self>) -> impl Fn(InodeNo, &NamedAt, Told) + use<> {
        let cache = Arc::clone(self);
        move |file, at, told| {
            cache.has_expired(clock::since_boot(), (file, std::slice::from_ref(at)), told)
        }
    }

    /// The names of a file that are this name at other places of its directory (bind mounts).
    pub(in crate::fs) fn believed_elsewhere(&self, file: InodeNo, at: &NamedAt) -> Vec<NamedAt> {
        let is_twin = |other: &&NamedAt| {
            other.parent != at.parent && other.home == at.home && other.name == at.name
        };
        self.inner.lock().names.of(clock::now(), file).filter(is_twin).cloned().collect()
    }

    /// Whether the kernel may find a file by another name, and was not given this one since it was told to forget it.
    pub(in crate::fs) fn is_believed_otherwise(
        &self,
        file: InodeNo,
        (parent, name): (InodeNo, &FileName),
    ) -> bool {
        let (inner, now) = (self.inner.lock(), clock::now());
        let names = inner.names.files.get(&file).into_iter().flatten().filter(|it| it.until > now);
        let is_this = |it: &Believed| (it.at.parent, &it.at.name) == (parent, name);
        names.clone().any(|it| !is_this(it))
            && !names.clone().any(|it| is_this(it) && it.expired.is_none())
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

    /// Whether all of these names lead to a file by a `look` at the own node. If its attributes are leased they are in no doubt then.
    pub(in crate::fs) fn confirm(
        &self,
        now: Duration,
        (file, names): (InodeNo, &[NamedAt]),
        look: impl FnMut(&NamedAt) -> bool,
    ) -> bool {
        // Before the look: a lease that comes later vouches for nothing that was seen.
        let (stamp, is_leased) = {
            let Inner { holder, names, .. } = &*self.inner.lock();
            // mfsd tells of new mounts only in directories that it has looked into, and it may have begun anew.
            let oldest = names.files.get(&file).and_then(|names| Some(names.first()?.stamp));
            (holder.stamp(), oldest >= names.began && holder.holds(now, file, Leases::ATTRIBUTES))
        };
        let are_true = names.iter().all(look);
        for at in names.iter().filter(|_| are_true && is_leased) {
            self.found_again(now, stamp, (file, Leases::ATTRIBUTES), (at.home, &at.name));
        }
        are_true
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
        let Inner { holder, memory, names, .. } = &mut *inner;
        let Some(names) = names.files.get_mut(&file) else { return };
        if holder.has_kept(now, stamp, file, Leases::ATTRIBUTES) {
            let found = |at: &NamedAt| at.home == directory && at.name == *name;
            for name in names.iter_mut().filter(|name| found(&name.at)) {
                (name.stamp, name.is_placed) = (stamp, self.is_placed(now, (holder, memory), file));
            }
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
    pub(in crate::fs) fn has_expired(
        &self,
        now: Duration,
        names: (InodeNo, &[NamedAt]),
        told: Told,
    ) {
        self.inner.lock().names.expire((now, clock::now()), names, told);
    }

    /// Whether the kernel had been told of a name that is in doubt at that `time`.
    pub(in crate::fs) fn had_expired(&self, time: Duration, file: InodeNo, at: &NamedAt) -> bool {
        let was_told = |name: &Believed| name.expired.is_some_and(|expired| expired < time);
        self.inner.lock().names.all_at(file, at, was_told)
    }

    /// Whether it need not be told once more.
    pub(in crate::fs) fn is_over(&self, file: InodeNo, at: &NamedAt) -> bool {
        self.inner.lock().names.all_at(file, at, |name| name.is_over)
    }

    /// The kernel has moved a name of a file, or with `None` removed it.
    pub(in crate::fs) fn has_renamed(&self, file: InodeNo, from: &NamedAt, to: Option<&NamedAt>) {
        self.inner.lock().names.renamed(file, from, to);
    }

    /// Whether a file is a directory whose place is leased. Other files lose their names without a recall of that; and so do all by
    /// local processes, at some homes that are older than `WHOLE`.
    fn is_placed(
        &self,
        now: Duration,
        (holder, memory): (&Holder, &Memory),
        file: InodeNo,
    ) -> bool {
        memory.kind(file) == Some(FileKind::Directory)
            && holder.holds(now, file, Leases::PLACE)
            && self.has(features::WHOLE)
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
        let until = now + SECOND;
        Believed {
            at: at(name),
            since: SECOND,
            stamp,
            is_placed: false,
            until,
            expired: None,
            is_over: false,
        }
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
        names.renamed(file, &at("g"), Some(&at("h")));
        names.renamed(file, &at("f"), None);
        assert_eq!(of(&names, now), [at("h")]);
        assert_eq!(of(&names, now + SECOND), []);
    }

    #[test]
    fn a_name_that_has_expired_late_is_known_while_requests_may_be_under_way() {
        let (file, now, old) = (InodeNo::FIRST, clock::now(), SECOND + TAKEN);
        for (at_time, told, known) in [
            (SECOND, Told::InTime, [1, 1]),
            (SECOND, Told::Late, [1, 1]),
            (old, Told::InTime, [0, 0]),
            (old, Told::Late, [1, 0]),
        ] {
            let mut names = Names::default();
            names.add(now, file, Believed { until: now + LONGEST, ..believed("f", now) });
            names.expire((at_time, now), (file, &[at("f")]), told);
            assert_eq!([now, now + UNDER_WAY].map(|then| names.of(then, file).count()), known);
        }
    }

    #[test]
    fn it_is_known_though_the_name_is_removed_or_expires_again_meanwhile() {
        let (mut names, file, now) = (Names::default(), InodeNo::FIRST, clock::now());
        names.add(now, file, believed("f", now));
        for told in [Told::Late, Told::InTime] {
            names.expire((SECOND + TAKEN, now), (file, &[at("f")]), told);
        }
        names.renamed(file, &at("f"), None);
        assert_eq!(names.of(now, file).count(), 1);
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
    fn a_name_stays_with_the_file_that_had_it_last() {
        let (mut names, now) = (Names::default(), clock::now());
        let files = (1..=100).map(|number| InodeNo::new(number).unwrap());
        files.for_each(|file| names.add(now, file, believed("f", now)));
        names.shrink(now);
        assert_eq!(names.by_name[&names.key(at("f").home, &at("f").name)].get(), 100);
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
