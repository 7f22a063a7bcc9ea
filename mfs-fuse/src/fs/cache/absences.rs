//! `Absences`: the names that the kernel takes to be missing without asking (negative dentries).
//!
//! They are true while the attributes of their directory are leased without a break: every new name changes those. Nobody waits
//! for the kernel to be told when that ends. Before it uses any name in a directory it asks for the directory's attributes
//! (fs/namei.c, `may_lookup`), unless they are lent; so they are not lent while it may believe what is old (`fs::absent`).
//!
//! A change of this mount's own is a break, too: other nodes see the new name before the kernel here is told of it.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use mfs::clock;
use mfs::lease::{Holder, Stamp};
use mfs::types::{FileName, InodeNo, Leases, Timestamp};
use tokio::sync::watch;

use super::directory::Name;
use super::names::{LATE, LONGEST, MANY};
use super::node::{Inner, NodeCache, Reached};
use super::squashed::Permission;

/// Most names of one directory. Who comes there first after a change waits until the kernel is told of each.
const MOST_NAMES: usize = 1_024;

/// For how long a directory must have been unchanged, seconds. In a busy one they would be taken back before they are used.
const QUIET: i64 = 1;

/// How often it is looked which names of a directory with too many are over.
const SORTING: Duration = Duration::from_secs(1);

/// Those of one node, by the kernel's numbers of the directories. Their times are monotonic ones: the kernel does not count while
/// the machine sleeps, as leases do.
#[derive(Debug, Default)]
pub(super) struct Absences {
    directories: HashMap<InodeNo, Directory>,
    /// How many there may be before it is looked which are over.
    room: usize,
}

#[derive(Debug)]
struct Directory {
    home: InodeNo,
    /// When the first name was known to be missing.
    stamp: Stamp,
    /// Until when the kernel may believe each, and the last of them.
    names: HashMap<FileName, Instant>,
    until: Instant,
    sorted: Instant,
    /// Since when the kernel is being told of them; until this is closed.
    expiry: Option<(Instant, watch::Receiver<()>)>,
}

/// The missing names of a directory that may be there by now.
#[derive(Debug)]
pub(in crate::fs) struct OldAbsences {
    /// For the first who asks: the names that the kernel is to be told of, and what he drops after [`NodeCache::end_absences`].
    pub(in crate::fs) task: Option<(Vec<FileName>, watch::Sender<()>)>,
    /// When that first one has asked.
    pub(in crate::fs) began: Instant,
    /// Closed when it has been told.
    pub(in crate::fs) done: watch::Receiver<()>,
    /// When it believes none of them any more by itself.
    pub(in crate::fs) until: Instant,
}

// === impl Directory ===

impl Directory {
    fn is_old(&self, (now, awake): (Duration, Instant), holder: &Holder) -> bool {
        let is_true = || holder.has_kept(now, self.stamp, self.home, Leases::ATTRIBUTES);
        self.expiry.is_some() || (awake < self.until && !is_true())
    }
}

// === impl Absences ===

impl Absences {
    /// Whether the kernel may miss a name in the directory of this number that is there.
    pub(super) fn are_old(&self, now: Duration, holder: &Holder, number: InodeNo) -> bool {
        self.directories.get(&number).is_some_and(|known| known.is_old((now, clock::now()), holder))
    }

    /// Frees the room of those that are over.
    pub(super) fn shrink(&mut self) {
        self.sort_out(clock::now());
        self.directories.shrink_to_fit();
    }

    fn sort_out(&mut self, now: Instant) {
        self.directories.retain(|_, directory| now < directory.until || directory.expiry.is_some());
        self.room = 2 * self.directories.len();
    }

    /// Notes a name of a directory whose others are not old. Whether there was room.
    fn add(
        &mut self,
        (now, until): (Instant, Instant),
        (number, home, stamp): (InodeNo, InodeNo, Stamp),
        name: &FileName,
    ) -> bool {
        if self.directories.len() >= self.room.max(MANY) {
            self.sort_out(now);
        }
        let new =
            || Directory { home, stamp, names: HashMap::new(), until, sorted: now, expiry: None };
        let directory = self.directories.entry(number).or_insert_with(new);
        if directory.until <= now {
            *directory = new();
        }
        if directory.names.len() >= MOST_NAMES && now >= directory.sorted + SORTING {
            directory.names.retain(|_, until| now < *until);
            directory.sorted = now;
        }
        if directory.names.len() >= MOST_NAMES && !directory.names.contains_key(name) {
            return false;
        }
        directory.names.insert(name.clone(), until);
        directory.until = directory.until.max(until);
        true
    }
}

// === impl NodeCache ===

impl NodeCache {
    /// For how long the kernel may believe that a name is missing in the directory of this number, as it is about to be told.
    /// `today`: the time by this node's clock.
    pub(in crate::fs) fn let_miss(
        &self,
        (now, today): (Duration, Timestamp),
        (number, Reached { home, file }): (InodeNo, Reached<'_>),
        name: &FileName,
    ) -> Duration {
        if !self.is_granting() {
            return Duration::ZERO;
        }
        let mut inner = self.inner.lock();
        // It believes it whoever asks.
        let is_for_all = inner.permits_root(now, home, Permission::Search);
        let Inner { holder, memory, absences, .. } = &mut *inner;
        let quiet_since = Timestamp { seconds: today.seconds - QUIET, ..today };
        let is_true = is_for_all
            && holder.holds(now, home, Leases::ATTRIBUTES | Leases::DIRECTORY)
            && memory.attr(home).is_some_and(|attr| attr.ctime <= quiet_since)
            && matches!(memory.name(home, name), Some(Name::Absent))
            && memory.is_reached(home, file)
            && !absences.are_old(now, holder, number);
        let time = holder.left(now).min(LONGEST);
        let (directory, awake) = ((number, home, holder.stamp()), clock::now());
        if is_true && absences.add((awake, awake + time + LATE), directory, name) {
            time
        } else {
            Duration::ZERO
        }
    }

    /// See [`Absences::are_old`].
    pub(in crate::fs) fn has_old_absences(&self, now: Duration, number: InodeNo) -> bool {
        let inner = self.inner.lock();
        inner.absences.are_old(now, &inner.holder, number)
    }

    /// Those, if there are any. No more are added until [`Self::end_absences`].
    pub(in crate::fs) fn old_absences(
        &self,
        now: Duration,
        number: InodeNo,
    ) -> Option<OldAbsences> {
        let Inner { holder, absences, .. } = &mut *self.inner.lock();
        if !absences.are_old(now, holder, number) {
            return None;
        }
        let Directory { names, until, expiry, .. } = absences.directories.get_mut(&number)?;
        let mut task = None;
        let (began, done) = expiry.get_or_insert_with(|| {
            let (doing, done) = watch::channel(());
            let awake = clock::now();
            let names = names.drain().filter(|(_, until)| awake < *until);
            task = Some((names.map(|(name, _)| name).collect(), doing));
            (awake, done)
        });
        Some(OldAbsences { task, began: *began, done: done.clone(), until: *until })
    }

    /// The kernel has been told of them all.
    pub(in crate::fs) fn end_absences(&self, number: InodeNo) {
        self.inner.lock().absences.directories.remove(&number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn name(number: usize) -> FileName {
        FileName::parse(number.to_string().into_bytes()).unwrap()
    }

    #[test]
    fn they_are_old_from_a_break_in_the_lease_until_they_are_over() {
        let (mut holder, mut absences, ino) = (Holder::new(), Absences::default(), InodeNo::FIRST);
        holder.begin(100 * SECOND);
        assert!(!holder.extend(SECOND, SECOND));
        holder.grant(SECOND, holder.stamp(), ino, Leases::ATTRIBUTES);
        let begin = clock::now();
        assert!(absences.add((begin, begin + SECOND), (ino, ino, holder.stamp()), &name(1)));
        let is_old = |holder: &Holder, now| absences.directories[&ino].is_old(now, holder);
        assert!(!is_old(&holder, (SECOND, begin)));
        assert!(is_old(&holder, (1_000 * SECOND, begin)), "the machine has slept");
        holder.recall(ino, Leases::ATTRIBUTES);
        holder.grant(SECOND, holder.stamp(), ino, Leases::ATTRIBUTES);
        assert!(is_old(&holder, (SECOND, begin)));
        assert!(!is_old(&holder, (2 * SECOND, begin + SECOND)));
    }

    #[test]
    fn names_that_are_over_make_room() {
        let mut absences = Absences::default();
        let directory = (InodeNo::FIRST, InodeNo::FIRST, Holder::new().stamp());
        let begin = clock::now();
        let mut add = |at: u32, number| {
            absences.add(
                (begin + at * SECOND, begin + (at + 10) * SECOND),
                directory,
                &name(number),
            )
        };
        assert!((0..MOST_NAMES).all(|number| add(0, number)));
        assert!(!add(5, MOST_NAMES) && add(5, 0));
        assert!(add(12, MOST_NAMES));
        assert_eq!(absences.directories[&InodeNo::FIRST].names.len(), 2);
    }
}
