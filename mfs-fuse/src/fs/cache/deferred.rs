//! `Deferred`: a change of a name that is remembered as made before its home has heard of it (`fs::later`).
//!
//! Unlike other own changes (`change`) it leaves the names of its directory in use, so that the next can follow. But no
//! answer about them is remembered that was made meanwhile: that may be of before it.

use std::sync::Arc;
use std::time::Duration;

use mfs::client::{Answered, Finality};
use mfs::failpoint::{self, Point};
use mfs::lease::Stamp;
use mfs::types::op::Entry;
use mfs::types::{Attr, FileId, FileName, InodeNo, Leases};
use mfs::wire::features;

use super::change::Changing;
use super::directory::Name;
use super::node::{Inner, NodeCache, Reached};
use super::permissions::Permissions;

/// How long the lease to keep back changes of names is kept that nobody uses.
const IDLE_NAMES: Duration = Duration::from_secs(2);

/// Who makes files in many directories in turn waits for three messages in each whose lease has ended. So that he comes back in time,
/// each lease that came with a file makes the others of its kind last this much longer, while any of them is used.
const ADDED_BY_EACH: Duration = Duration::from_millis(20);

/// Most that is added so. Meanwhile other nodes wait for a recall before they look into such a directory.
const MOST_ADDED: Duration = Duration::from_secs(8);

/// How long programs wait for a home that has refused something after it was answered.
const WARY: Duration = Duration::from_secs(10);

/// A directory has the same permissions while these are held without a break: the changes of others recall the first, and own ones end
/// the second.
const SAME_PERMISSIONS: Leases = Leases::WRITE_BEHIND.union(Leases::PLACE);

/// A change under way. Of one that is dropped nobody knows what has become.
#[derive(Debug)]
#[must_use = "nothing more is remembered of its directory until it is ended"]
pub struct Deferred {
    node: Arc<NodeCache>,
    directory: InodeNo,
    name: FileName,
    /// The times of the directory are not known meanwhile.
    attributes: Option<Changing>,
    /// What the name leads to in the end, and since when that is known.
    outcome: Option<(Duration, Name)>,
}

/// A directory in which changes of names may be kept back.
#[derive(Debug)]
pub(super) struct KeptNames {
    /// By which id it was reached. By another way to it the home may refuse what it lets do by this one.
    file: FileId,
    /// When that was granted, or used last.
    used: Duration,
    /// Files may be removed so, too. Who has one of them open elsewhere counts its name for a moment longer, so that is for who
    /// has made or listed the directory, and likely clears it.
    removes: bool,
    /// As they were when the last change began. Of changes that were under way together no answer brings the attributes back, since
    /// it is not known which was made last.
    permissions: Option<(Stamp, Box<Permissions>)>,
}

// === impl KeptNames ===

impl KeptNames {
    /// Of a directory that was just made or listed.
    pub(super) fn new(file: &FileId, now: Duration) -> Self {
        Self { file: file.clone(), used: now, removes: true, permissions: None }
    }

    /// Of one in which a file was just made.
    pub(super) fn to_make(file: &FileId, now: Duration) -> Self {
        Self { removes: false, ..Self::new(file, now) }
    }
}

// === impl Deferred ===

impl Deferred {
    /// Begins the making of a name. `None` unless it is known to be free, and the lease for this is held.
    pub fn creation(
        node: &Arc<NodeCache>,
        now: Duration,
        at: Reached<'_>,
        name: &FileName,
    ) -> Option<Self> {
        Self::begin(node, now, (at, name), (Name::Absent, Name::Unknown))
    }

    /// Begins the removal of a name. `None` unless it is known to lead to this file, and the lease for this is held.
    pub fn removal(
        node: &Arc<NodeCache>,
        now: Duration,
        at: Reached<'_>,
        name: &FileName,
        (file, ino): (FileId, InodeNo),
    ) -> Option<Self> {
        Self::begin(node, now, (at, name), (Name::File(file, ino), Name::Absent))
    }

    fn begin(
        node: &Arc<NodeCache>,
        now: Duration,
        (at, name): (Reached<'_>, &FileName),
        (was, becomes): (Name, Name),
    ) -> Option<Self> {
        let directory = at.home;
        node.with(|inner| {
            let may = inner.holder.holds(now, directory, Leases::DIRECTORY | Leases::WRITE_BEHIND)
                && inner.memory.is_reached(directory, at.file)
                && inner.memory.name(directory, name) == Some(was);
            may.then(|| {
                inner.keep_permissions(now, directory);
                *inner.deferred.entry(directory).or_default() += 1;
                inner.correct_name(directory, name, Some((now, becomes)));
            })
        })?;
        let attributes =
            Some(Changing::begin(Arc::clone(node), &[(directory, Leases::ATTRIBUTES)]));
        let (node, name) = (Arc::clone(node), name.clone());
        Some(Self { node, directory, name, attributes, outcome: None })
    }

    /// Its home has answered; the name leads to this file, or to none, unless that is an error.
    pub fn end<T>(mut self, now: Duration, answer: &Answered<T>, file: Option<&Entry>) {
        if let Some(attributes) = self.attributes.take() {
            attributes.end(now, answer);
        }
        // It may yet be done, and nothing would be asked back for that.
        if answer.finality != Finality::Final {
            Changing::begin(Arc::clone(&self.node), &[(self.directory, Leases::DIRECTORY)])
                .end(now, answer);
        }
        self.outcome = answer.result.is_ok().then(|| (now, file.map_or(Name::Absent, Name::from)));
    }
}

impl Drop for Deferred {
    fn drop(&mut self) {
        self.node.with(|inner| {
            inner.correct_name(self.directory, &self.name, self.outcome.take());
            if let Some(count) = inner.deferred.get_mut(&self.directory) {
                *count -= 1;
                if *count == 0 {
                    inner.deferred.remove(&self.directory);
                }
            }
        });
    }
}

// === impl NodeCache ===

impl NodeCache {
    /// Whether a user may be answered before the home has done what he asks, which it would not refuse.
    pub(in crate::fs) fn defers(&self, now: Duration, uid: u32) -> bool {
        self.is_deferring(now) && self.trusts(uid)
    }

    /// Whether a home that does not trust root, nor its group, lets a user change a directory whom the kernel here has let.
    pub(in crate::fs) fn agrees(&self, uid: u32, directory: &Attr) -> bool {
        directory.gid != 0 || directory.uid == uid || directory.mode & 0o3 == 0o3 || self.trusts(0)
    }

    /// Whether anybody may.
    pub(in crate::fs) fn is_deferring(&self, now: Duration) -> bool {
        self.has(features::DEFERS) && now >= self.inner.lock().wary_until
    }

    /// The home has refused what a program was answered, perhaps for lack of room: the next ones are to hear that themselves.
    pub(in crate::fs) fn has_refused(&self, now: Duration) {
        self.inner.lock().wary_until = now + WARY;
    }

    /// Whether a user may be answered before a file is made in a directory.
    pub(in crate::fs) fn makes_later(&self, now: Duration, uid: u32, at: Reached<'_>) -> bool {
        self.kept_names(now, uid, at).is_some()
    }

    /// Or before one is removed.
    pub(in crate::fs) fn removes_later(&self, now: Duration, uid: u32, at: Reached<'_>) -> bool {
        self.kept_names(now, uid, at) == Some(true)
    }

    /// Or before the directory itself is, as far as that is concerned: it is empty when all is done that was answered.
    pub(in crate::fs) fn is_cleared(&self, now: Duration, uid: u32, at: Reached<'_>) -> bool {
        self.has(features::TREES)
            && self.removes_later(now, uid, at)
            && self.known(now, (at.home, Leases::DIRECTORY), |memory| {
                memory.look_into(at.home, |known, _| known.is_empty())
            }) == Some(true)
    }

    /// Attributes of such a directory that are good for one check of permissions; its times and its size may be others by now.
    pub(in crate::fs) fn kept_permissions(
        &self,
        now: Duration,
        directory: InodeNo,
    ) -> Option<Attr> {
        self.inner.lock().kept_permissions(now, directory)
    }

    /// Uses the lease to keep back changes of names, if it is held: whether it is for removals, too.
    fn kept_names(&self, now: Duration, uid: u32, at: Reached<'_>) -> Option<bool> {
        if !self.defers(now, uid) {
            return None;
        }
        let mut inner = self.inner.lock();
        let is_held = inner.holder.holds(now, at.home, Leases::DIRECTORY | Leases::WRITE_BEHIND);
        let kept =
            inner.kept_names.get_mut(&at.home).filter(|kept| is_held && kept.file == *at.file)?;
        kept.used = now;
        Some(kept.removes)
    }

    /// The directories in which that was possible in vain for a while: others are to look there without asking for it.
    pub(super) fn idle_names(&self, now: Duration) -> Vec<InodeNo> {
        let Inner { kept_names, deferred, .. } = &mut *self.inner.lock();
        let filled = || kept_names.values().filter(|kept| !kept.removes);
        let is_going_on = filled().any(|kept| now < kept.used + IDLE_NAMES);
        let others = if is_going_on { filled().count() - 1 } else { 0 };
        let added = ADDED_BY_EACH.saturating_mul(others.try_into().unwrap_or(u32::MAX));
        // Not before all is done that was answered, however slow their home is.
        let idle = kept_names.extract_if(|ino, kept| {
            let added = if kept.removes { Duration::ZERO } else { added.min(MOST_ADDED) };
            let is_idle = now >= kept.used + IDLE_NAMES + added && !deferred.contains_key(ino);
            is_idle && !failpoint::skips(Point::Idle)
        });
        idle.map(|(ino, _)| ino).collect()
    }
}

// === impl Inner ===

impl Inner {
    /// Before a change that is kept back takes the attributes of its directory out of use.
    fn keep_permissions(&mut self, now: Duration, directory: InodeNo) {
        let is_held = self.holder.holds(now, directory, Leases::ATTRIBUTES | SAME_PERMISSIONS);
        let attr = match is_held {
            true => self.memory.attr(directory),
            false => self.kept_permissions(now, directory),
        };
        if let Some(kept) = self.kept_names.get_mut(&directory) {
            kept.permissions =
                attr.map(|attr| (self.holder.stamp(), Box::new(Permissions::new(&attr))));
        }
    }

    fn kept_permissions(&mut self, now: Duration, directory: InodeNo) -> Option<Attr> {
        let (stamp, permissions) = self.kept_names.get_mut(&directory)?.permissions.as_mut()?;
        self.holder
            .has_kept(now, *stamp, directory, SAME_PERMISSIONS)
            .then(|| permissions.for_check())?
    }

    /// An own change of a name that takes no time: what was asked for before it is not remembered. Without `becomes` nothing is
    /// known of the directory any more.
    fn correct_name(
        &mut self,
        directory: InodeNo,
        name: &FileName,
        becomes: Option<(Duration, Name)>,
    ) {
        let Some((now, becomes)) = becomes else {
            self.holder.release(directory, Leases::DIRECTORY);
            return self.memory.drop_under(directory, Leases::DIRECTORY);
        };
        let own = self.holder.begin_change(&[(directory, Leases::DIRECTORY)]);
        match self.holder.end_change(now, own, Leases::DIRECTORY, &[]).kept.is_empty() {
            true => self.memory.drop_under(directory, Leases::DIRECTORY),
            false => self.memory.change_name(directory, name, becomes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{NOW, entry, node_with};
    use super::*;

    #[test]
    fn permissions_outlast_changes_of_names_but_no_break_in_their_leases() {
        for lost in [Leases::PLACE, Leases::WRITE_BEHIND] {
            let (node, Entry { file, attr }) = (node_with(0), entry(2, 0));
            let (home, all) =
                (attr.ino, Leases::ATTRIBUTES | Leases::DIRECTORY | Leases::WRITE_BEHIND);
            node.with(|inner| {
                inner.note(NOW, inner.holder.stamp(), home, all, |memory| memory.set_attr(&attr));
                inner.memory.reach(home, &file);
                inner.memory.set_empty(home);
                inner.kept_names.insert(home, KeptNames::new(&file, NOW));
            });
            for name in (0..100).map(|number| FileName::parse(number.to_string()).unwrap()) {
                let change = Deferred::creation(&node, NOW, Reached { home, file: &file }, &name);
                change.unwrap().end(NOW, &Answered::without(Ok(())), None);
                assert_eq!(node.attr_if_held(NOW, home), None);
                assert_eq!(node.kept_permissions(NOW, home).as_ref(), Some(&attr));
            }
            node.with(|inner| {
                inner.holder.recall(home, lost);
                assert_eq!(inner.holder.grant(NOW, inner.holder.stamp(), home, lost), lost);
            });
            assert_eq!(node.kept_permissions(NOW, home), None, "{lost:?}");
        }
    }

    /// A directory that was listed, and 1,000 in which files are made at so many milliseconds from each other. How many leases end
    /// with the last file, and how many two seconds later.
    fn ending(gap: u64) -> [usize; 2] {
        let (node, file) = (NodeCache::default(), FileId::from_bytes("directory".into()).unwrap());
        let at = |number: u64| Duration::from_millis(number * gap);
        let ino = |number: u64| entry(number + 2, 0).attr.ino;
        let filled = (1..=1_000).map(|number| (ino(number), KeptNames::to_make(&file, at(number))));
        node.inner.lock().kept_names.extend(filled.chain([(ino(0), KeptNames::new(&file, at(0)))]));
        [at(1_000), at(1_000) + IDLE_NAMES].map(|now| node.idle_names(now).len())
    }

    #[test]
    fn leases_that_came_with_files_last_for_a_round_of_ten_seconds_and_end_with_the_work() {
        assert_eq!(ending(10), [1, 1_000]);
        assert_eq!(ending(20), [501, 500]);
    }

    #[test]
    fn a_lease_is_not_idle_while_something_that_was_answered_is_under_way() {
        let (node, directory) = (NodeCache::default(), InodeNo::FIRST);
        let file = FileId::from_bytes("directory".into()).unwrap();
        node.inner.lock().kept_names.insert(directory, KeptNames::new(&file, Duration::ZERO));
        node.inner.lock().deferred.insert(directory, 1);
        assert_eq!(node.idle_names(IDLE_NAMES), []);
        node.inner.lock().deferred.clear();
        assert_eq!(node.idle_names(IDLE_NAMES), [directory]);
    }
}
