//! `Lapsed`: what is kept of sessions that have ended without a goodbye, for a client that was only cut off.
//!
//! Its locks were released. It may take them again, unless another has them or the data of their file has changed: a program that has read
//! it under a lock would write over that. And its open files that have no name are kept there for a while.
//!
//! Lock order: `Lapsed::clients` is a leaf.

use std::collections::HashMap;
use std::time::Duration;

use mfs::sync::Mutex;
use mfs::types::{DataVersion, InodeNo};

use super::session::Owner;
use super::tree::Anchor;

/// How long files without a name are kept: a job waits two minutes for its home.
const ANCHORED: Duration = Duration::from_secs(150);

/// Most files and clients that are noted, together; some megabytes. Who has been away longest makes room.
const MOST: usize = 131_072;

/// The clients that have not settled since.
#[derive(Default)]
pub(super) struct Lapsed {
    clients: Mutex<HashMap<Owner, Left>>,
}

#[derive(Default)]
struct Left {
    since: Duration,
    /// What its open files were like, until they are opened again.
    versions: HashMap<InodeNo, DataVersion>,
    /// Of those that were: whether their locks are lost.
    lost: HashMap<InodeNo, bool>,
    anchors: Vec<Anchor>,
}

// === impl Lapsed ===

impl Lapsed {
    /// A session of this client has ended. To be called before it can greet again.
    pub(super) fn begin(&self, owner: Owner, now: Duration) {
        self.clients.lock().entry(owner).or_default().since = now;
    }

    /// What it had open; to be called before its locks are released.
    pub(super) fn note(
        &self,
        owner: &Owner,
        versions: Vec<(InodeNo, DataVersion)>,
        anchors: Vec<Anchor>,
    ) {
        let mut clients = self.clients.lock();
        let Some(left) = clients.get_mut(owner) else { return };
        left.versions.extend(versions);
        left.anchors.extend(anchors);
        let weight = |left: &Left| 1 + left.versions.len() + left.lost.len();
        let mut all: usize = clients.values().map(weight).sum();
        while all > MOST
            && let Some((&oldest, _)) = clients.iter().min_by_key(|(_, left)| left.since)
        {
            all -= clients.remove(&oldest).as_ref().map_or(0, weight);
        }
    }

    /// A client has opened a file again, which is like this now.
    pub(super) fn reopened(&self, owner: &Owner, ino: InodeNo, now: &DataVersion) {
        if let Some(left) = self.clients.lock().get_mut(owner)
            && let Some(before) = left.versions.remove(&ino)
        {
            *left.lost.entry(ino).or_default() |= !before.is_same_data(now);
        }
    }

    /// Another holds what a client wants again, and may change the file before he gives it back.
    pub(super) fn contested(&self, owner: &Owner, ino: InodeNo) {
        if let Some(lost) = self.clients.lock().get_mut(owner).and_then(|l| l.lost.get_mut(&ino)) {
            *lost = true;
        }
    }

    /// Whether the locks that a client had on a file are lost for good.
    pub(super) fn has_lost(&self, owner: &Owner, ino: InodeNo) -> bool {
        self.clients.lock().get(owner).is_some_and(|left| left.lost.get(&ino) == Some(&true))
    }

    /// A client has established again all that it had, or will not.
    pub(super) fn end(&self, owner: &Owner) {
        self.clients.lock().remove(owner);
    }

    /// Time has passed.
    pub(super) fn tick(&self, now: Duration) {
        let mut clients = self.clients.lock();
        let late = clients.values_mut().filter(|left| now.saturating_sub(left.since) >= ANCHORED);
        late.for_each(|left| left.anchors.clear());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mfs::types::{Incarnation, NodeId, Timestamp};

    use super::*;

    fn owner(node: u8) -> Owner {
        let incarnation = Incarnation::new(1).expect("not 0");
        Owner { node: NodeId::from_digest([node; 32]), local: false, incarnation }
    }

    fn version(size: u64) -> DataVersion {
        DataVersion { ctime: Timestamp::default(), mtime: Timestamp::default(), size }
    }

    #[test]
    fn locks_are_lost_on_what_has_changed_until_the_client_has_settled() {
        let (lapsed, [same, other]) = (Lapsed::default(), [InodeNo::FIRST, InodeNo::FIRST.next()]);
        lapsed.begin(owner(1), Duration::ZERO);
        lapsed.note(&owner(1), vec![(same, version(1)), (other, version(1))], Vec::new());
        lapsed.reopened(&owner(1), same, &version(1));
        lapsed.reopened(&owner(1), other, &version(2));
        lapsed.reopened(&owner(1), same, &version(2)); // it has written that itself
        assert!(!lapsed.has_lost(&owner(1), same) && lapsed.has_lost(&owner(1), other));
        assert!(!lapsed.has_lost(&owner(2), other));
        lapsed.contested(&owner(1), same);
        assert!(lapsed.has_lost(&owner(1), same));
        lapsed.end(&owner(1));
        assert!(!lapsed.has_lost(&owner(1), other));
    }

    #[test]
    fn nothing_is_kept_for_ever_or_without_a_bound() {
        let (lapsed, file) = (Lapsed::default(), Arc::new(()));
        for node in 0..3 {
            lapsed.begin(owner(node), Duration::from_secs(node.into()));
            let files = std::iter::successors(Some(InodeNo::FIRST), |ino| Some(ino.next()));
            let versions = files.take(MOST / 3 + 1).map(|ino| (ino, version(0))).collect();
            lapsed.note(&owner(node), versions, vec![Anchor::new(Arc::clone(&file))]);
        }
        assert_eq!(Arc::strong_count(&file), 3, "the first has made room");
        lapsed.tick(ANCHORED + Duration::from_secs(1));
        assert_eq!(Arc::strong_count(&file), 2);
    }
}
