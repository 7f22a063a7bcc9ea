//! The kernel's inode numbers and what they stand for, with lookup counts.
//!
//! A number lives while the kernel's lookup count of it is above 0. Numbers of files come from their home
//! node and are the same on every node; a number that is taken by another living subject goes to the next
//! free one, so that two files never share one.
//!
//! A file that its home shows at two places (a bind mount) is two subjects, since each place has permissions and mounts of
//! its own. Programs see one number of it: by that they notice that they would copy a file over itself.
//!
//! A file that is made later has a number before its home has one for it (`unmade`).
//!
//! The kernel may know millions of files, so an entry is small, and shares nothing with the message that it came in.
//!
//! Lock order: `InodeMap::inner` is a leaf; nothing that waits is called while it is held.

mod lengths;
mod outdated;
mod shards;
mod unmade;

use std::collections::HashMap;
use std::collections::hash_map::{Entry, RandomState};
use std::hash::{BuildHasher, Hasher};
use std::sync::Arc;

use mfs::export::Seal;
use mfs::sync::Mutex;
use mfs::telemetry::instruments::Held;
use mfs::telemetry::metrics::MOUNT_INODES;
use mfs::types::{Attr, FileId, FileKind, FileName, InodeNo, NodeId};

use self::shards::Shards;

/// What an inode number of this mount stands for.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Subject {
    /// The top of the mount.
    Top,
    /// The synthetic directory `magic`.
    Magic,
    /// A symbolic link of the top: number or per-process entry; one inode for each (name, target), since
    /// the kernel may cache a link's target by inode.
    Link {
        /// Its name at the top.
        name: String,
        /// Where it points.
        target: String,
    },
    /// The root of a node's tree, `/mfs/<name>`.
    NodeRoot(NodeId),
    /// A file of a node.
    File {
        /// Its home.
        node: NodeId,
        /// Its id there.
        file: FileId,
        /// Its number there; here it may have another one.
        home: InodeNo,
    },
}

/// How many numbers are tried from the wanted one on: two files of one number are chance, as numbers are 63 bits of a MAC.
const NEAR: usize = 8;

/// The table. Any number of threads may use it.
#[derive(Debug)]
pub struct InodeMap {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    by_number: Shards<InodeNo, Known>,
    by_subject: Shards<Arc<Subject>, InodeNo>,
    /// Where the kernel has directories.
    by_place: HashMap<(InodeNo, FileName), InodeNo>,
    /// Numbers that programs see of subjects with other ones, and of how many.
    shown_of_others: HashMap<InodeNo, usize>,
    /// Nodes that have named their files by other ids before, and the seal of those, where it is known.
    outdated: HashMap<NodeId, Option<Arc<Seal>>>,
    is_unmounted: bool,
    /// The last number that was given where many were taken.
    spare: Option<InodeNo>,
}

#[derive(Debug)]
struct Known {
    subject: Arc<Subject>,
    /// The number that programs see.
    shown: InodeNo,
    /// How often the kernel was told of it and has not yet forgotten.
    lookups: u64,
    /// Of a regular file: how long the kernel takes it to be at least (`lengths`).
    least_length: u64,
    /// Of a directory: its attributes when they were last seen.
    directory: Option<Box<Attr>>,
    /// Of a directory: where the kernel has it.
    place: Option<Box<(InodeNo, FileName)>>,
    /// Its home names it by another id by now.
    is_old: bool,
    /// The number is not the file's own: the kernel has it since before the file was.
    is_made_up: bool,
    /// Of such a number: how many of its lookups only served to set attributes.
    lookups_to_set: u8,
    _counted: Held,
}

// === impl Subject ===

impl Subject {
    /// The number a synthetic subject would like: a hash, so that it is the same after every restart and,
    /// for node roots, on every node. Files bring their own number.
    pub fn number(&self) -> InodeNo {
        match self {
            Self::Top => InodeNo::ROOT,
            Self::Magic => hashed(&[b"magic"]),
            Self::Link { name, target } => hashed(&[b"link", name.as_bytes(), target.as_bytes()]),
            Self::NodeRoot(node) => hashed(&[b"node", node.as_bytes()]),
            Self::File { file, .. } => hashed(&[b"file", file.as_bytes()]),
        }
    }

    /// A copy to be kept for long.
    fn detached(&self) -> Arc<Self> {
        Arc::new(match self {
            Self::File { node, file, home } => {
                Self::File { node: *node, file: file.detached(), home: *home }
            }
            other => other.clone(),
        })
    }

    /// Whether both are one file of one node, perhaps at two places.
    fn is_same_file(&self, other: &Self) -> bool {
        let file = |subject: &Self| match subject {
            Self::File { node, home, .. } => Some((*node, *home)),
            _ => None,
        };
        file(self).is_some_and(|own| file(other) == Some(own))
    }
}

// === impl InodeMap ===

impl InodeMap {
    /// An empty table; the top is always known and needs no entry.
    pub fn new() -> Self {
        Self { inner: Mutex::new(Inner::default()) }
    }

    /// Counts one lookup of `subject` and gives its number: the one it has, else `wanted` or the next free.
    pub fn admit(&self, subject: &Subject, wanted: InodeNo) -> InodeNo {
        let mut inner = self.inner.lock();
        if let Some(&number) = inner.by_subject.get(subject) {
            let is_old = inner.is_former(subject);
            if let Some(known) = inner.by_number.get_mut(&number) {
                known.lookups += 1;
                known.is_old = is_old;
            }
            return number;
        }
        if let Some(number) = inner.old_number(subject, wanted) {
            inner.renew(number, subject);
            if let Some(known) = inner.by_number.get_mut(&number) {
                known.lookups += 1;
            }
            return number;
        }
        let subject = subject.detached();
        let number = inner.insert(&subject, wanted);
        inner.by_subject.insert(subject, number);
        number
    }

    /// What the kernel has by a number is another file from now on, unless it has that already.
    pub fn replace(&self, before: &Subject, after: &Subject) {
        let mut inner = self.inner.lock();
        if !inner.by_subject.contains_key(after)
            && let Some(&number) = inner.by_subject.get(before)
        {
            inner.renew(number, after);
        }
    }

    /// Counts a lookup of `subject` under a number that it has beside its own, for this time only.
    pub fn admit_beside(&self, subject: &Subject, wanted: InodeNo) -> InodeNo {
        self.inner.lock().insert(&subject.detached(), wanted)
    }

    /// Whether a number is one that its subject has beside its own.
    pub fn is_beside(&self, number: InodeNo) -> bool {
        let inner = self.inner.lock();
        let known = inner.by_number.get(&number);
        known.is_some_and(|known| inner.by_subject.get(&known.subject) != Some(&number))
    }

    /// In which directory the kernel has this one, and by which name.
    pub fn place_of(&self, subject: &Subject) -> Option<(InodeNo, FileName)> {
        let inner = self.inner.lock();
        let known = inner.by_subject.get(subject).and_then(|number| inner.by_number.get(number));
        known?.place.as_deref().cloned()
    }

    /// Whether the kernel has this directory here.
    pub fn is_at(&self, number: InodeNo, parent: InodeNo, name: &FileName) -> bool {
        let inner = self.inner.lock();
        let place = inner.by_number.get(&number).and_then(|known| known.place.as_deref());
        place.is_some_and(|(directory, called)| *directory == parent && called == name)
    }

    /// The number that programs see of the directory in which the kernel has this one.
    pub fn shown_parent(&self, number: InodeNo) -> Option<InodeNo> {
        let inner = self.inner.lock();
        let (parent, _) = inner.by_number.get(&number)?.place.as_deref()?;
        inner.by_number.get(parent).map(|known| known.shown)
    }

    /// Notes where the kernel has a directory.
    pub fn place(&self, number: InodeNo, parent: InodeNo, name: &FileName) {
        self.inner.lock().place(number, (parent, name.clone()));
    }

    /// Notes where the kernel has a directory, unless it has it in another one: within one it always moves it.
    pub fn place_first(&self, number: InodeNo, parent: InodeNo, name: &FileName) {
        let mut inner = self.inner.lock();
        let place = (parent, name.clone());
        let is_free = |known: &Known| known.place.as_deref().is_none_or(|own| own.0 == parent);
        if inner.by_number.get(&number).is_some_and(is_free) {
            inner.place(number, place);
        }
    }

    /// The kernel is told what a name leads to. Another directory that had it stays in that parent for the kernel, without a name:
    /// it does not move with what is renamed there.
    pub fn displace(&self, parent: InodeNo, name: &FileName, by: Option<InodeNo>) {
        let (place, mut inner) = ((parent, name.clone()), self.inner.lock());
        if inner.by_place.get(&place).is_some_and(|had| Some(*had) != by) {
            inner.by_place.remove(&place);
        }
    }

    /// The kernel has renamed something; perhaps it was a directory.
    pub fn renamed(&self, from: (InodeNo, &FileName), to: (InodeNo, &FileName), exchange: bool) {
        let (from, to) = ((from.0, from.1.clone()), (to.0, to.1.clone()));
        let mut inner = self.inner.lock();
        let (moved, other) = (inner.leave(&from), inner.leave(&to));
        if let Some(number) = moved {
            inner.place(number, to);
        }
        if let Some(number) = other.filter(|_| exchange) {
            inner.place(number, from);
        }
    }

    /// The number that the subject has, if the kernel knows it.
    pub fn number_of(&self, subject: &Subject) -> Option<InodeNo> {
        self.inner.lock().by_subject.get(subject).copied()
    }

    /// The number that programs see of what has this one in the kernel (`st_ino`).
    pub fn shown(&self, number: InodeNo) -> InodeNo {
        self.inner.lock().by_number.get(&number).map_or(number, |known| known.shown)
    }

    /// Whether the kernel was told of this number and has not said that it has forgotten it: it has it, or takes it in, or
    /// is letting go of it.
    pub fn is_told(&self, number: InodeNo) -> bool {
        let inner = self.inner.lock();
        !inner.is_unmounted && inner.by_number.contains_key(&number)
    }

    /// The kernel has forgotten everything, and says so of nothing.
    pub fn unmounted(&self) {
        self.inner.lock().is_unmounted = true;
    }

    /// What a number that the kernel names stands for; `None` if it was told to forget it or never knew it.
    pub fn find(&self, number: InodeNo) -> Option<Subject> {
        if number == InodeNo::ROOT {
            return Some(Subject::Top);
        }
        self.inner.lock().by_number.get(&number).map(|known| Subject::clone(&known.subject))
    }

    /// Notes the attributes of a directory: it may be removed, and be the working directory of somebody.
    pub fn saw(&self, number: InodeNo, attr: &Attr) {
        if attr.kind != FileKind::Directory {
            return;
        }
        if let Some(known) = self.inner.lock().by_number.get_mut(&number) {
            match &mut known.directory {
                Some(seen) => seen.as_mut().clone_from(attr),
                none => *none = Some(Box::new(attr.clone())),
            }
        }
    }

    /// Whether the kernel has the file by no other number, as it has at each place of a bind mount.
    pub fn is_only_number(&self, number: InodeNo) -> bool {
        let inner = self.inner.lock();
        inner.by_number.get(&number).is_some_and(|known| {
            let others = inner.shown_of_others.get(&known.shown).copied().unwrap_or(0);
            others + usize::from(inner.by_number.contains_key(&known.shown)) == 1
        })
    }

    /// Whether the number was seen to be that of a directory.
    pub fn is_directory(&self, number: InodeNo) -> bool {
        self.inner.lock().by_number.get(&number).is_some_and(|known| known.directory.is_some())
    }

    /// The attributes of a directory that was removed.
    pub fn removed(&self, number: InodeNo) -> Option<Attr> {
        let inner = self.inner.lock();
        let seen = inner.by_number.get(&number)?.directory.as_deref()?;
        Some(Attr { ino: number, nlink: 0, ..seen.clone() })
    }

    /// Takes back `lookups` of the count. What the number stood for, if it stands for nothing any more.
    pub fn forget(&self, number: InodeNo, lookups: u64) -> Option<Subject> {
        let mut inner = self.inner.lock();
        let Entry::Occupied(mut entry) = inner.by_number.entry(number) else { return None };
        let known = entry.get_mut();
        known.lookups = known.lookups.saturating_sub(lookups);
        if known.lookups > 0 {
            return None;
        }
        let known = entry.remove();
        if !known.is_made_up {
            inner.hide(number, known.shown);
        }
        if let Some(place) = known.place
            && inner.by_place.get(&*place) == Some(&number)
        {
            inner.by_place.remove(&*place);
        }
        // It may have been the second number of something.
        let own = inner.by_subject.get(&known.subject).copied();
        if own == Some(number) {
            inner.by_subject.remove(&known.subject);
        } else if known.is_made_up || own.is_some() {
            return None; // what the kernel keeps of the file it has under its own
        }
        Some(Arc::unwrap_or_clone(known.subject))
    }

    /// How many numbers the kernel knows.
    pub(crate) fn count(&self) -> usize {
        self.inner.lock().by_number.len()
    }

    /// Frees the room of what was forgotten.
    pub(super) fn shrink(&self) {
        let mut inner = self.inner.lock();
        inner.by_number.shrink_to_fit();
        inner.by_subject.shrink_to_fit();
        inner.by_place.shrink_to_fit();
    }
}

// === impl Known ===

impl Known {
    /// Looked up once.
    fn new(subject: Arc<Subject>, shown: InodeNo) -> Self {
        Self {
            subject,
            shown,
            lookups: 1,
            least_length: u64::MAX,
            directory: None,
            place: None,
            is_old: false,
            is_made_up: false,
            lookups_to_set: 0,
            _counted: MOUNT_INODES.hold(),
        }
    }
}

// === impl Inner ===

impl Inner {
    fn renew(&mut self, number: InodeNo, subject: &Subject) {
        let is_old = self.is_former(subject);
        let Some(known) = self.by_number.get_mut(&number) else { return };
        let subject = subject.detached();
        known.is_old = is_old;
        let before = std::mem::replace(&mut known.subject, Arc::clone(&subject));
        if self.by_subject.get(&before) == Some(&number) {
            self.by_subject.remove(&before);
        }
        // It may have been found by its new id already.
        self.by_subject.entry(subject).or_insert(number);
    }

    /// Takes in a subject under the wanted number, or the next that is free.
    fn insert(&mut self, subject: &Arc<Subject>, wanted: InodeNo) -> InodeNo {
        let first = near(wanted).next().unwrap_or(wanted);
        let (mut number, mut shown) = (first, first);
        if self.is_taken(first) {
            let free = near(wanted).find(|number| !self.is_taken(*number));
            number = free.unwrap_or_else(|| self.spare());
            let mut known = near(wanted).filter_map(|number| self.by_number.get(&number));
            let same = known.find(|known| known.subject.is_same_file(subject));
            shown = same.map_or(number, |known| known.shown);
        }
        if shown != number {
            *self.shown_of_others.entry(shown).or_default() += 1;
        }
        let is_old = self.is_former(subject);
        self.by_number.insert(number, Known { is_old, ..Known::new(Arc::clone(subject), shown) });
        number
    }

    fn is_taken(&self, number: InodeNo) -> bool {
        self.by_number.contains_key(&number) || self.shown_of_others.contains_key(&number)
    }

    /// Programs see a number no more of what had this one in the kernel.
    fn hide(&mut self, number: InodeNo, shown: InodeNo) {
        if shown != number
            && let Entry::Occupied(mut others) = self.shown_of_others.entry(shown)
        {
            *others.get_mut() -= 1;
            if *others.get() == 0 {
                others.remove();
            }
        }
    }

    /// A free number far from any that was wanted. A home that gives many files the same would have each of them looked for
    /// longer, while all requests of the mount wait.
    fn spare(&mut self) -> InodeNo {
        let last = self.spare.unwrap_or_else(|| {
            let random = RandomState::new().build_hasher().finish();
            following(InodeNo::new(random).unwrap_or(InodeNo::ROOT))
        });
        let mut next = following(last);
        while self.is_taken(next) {
            next = following(next);
        }
        self.spare = Some(next);
        next
    }

    fn place(&mut self, number: InodeNo, place: (InodeNo, FileName)) {
        let Some(known) = self.by_number.get_mut(&number) else { return };
        if known.place.as_deref() == Some(&place) && self.by_place.get(&place) == Some(&number) {
            return;
        }
        let place = (place.0, place.1.detached());
        let before = known.place.replace(Box::new(place.clone()));
        if let Some(before) = before
            && self.by_place.get(&*before) == Some(&number)
        {
            self.by_place.remove(&*before);
        }
        self.by_place.insert(place, number);
    }

    /// Takes a place from the directory that has it.
    fn leave(&mut self, place: &(InodeNo, FileName)) -> Option<InodeNo> {
        let number = self.by_place.remove(place)?;
        let known = self.by_number.get_mut(&number)?;
        known.place.take_if(|own| **own == *place)?;
        Some(number)
    }
}

impl Default for InodeMap {
    fn default() -> Self {
        Self::new()
    }
}

/// The numbers that a file may have that would like this one.
fn near(wanted: InodeNo) -> impl Iterator<Item = InodeNo> {
    let first = if wanted == InodeNo::ROOT { wanted.next() } else { wanted };
    std::iter::successors(Some(first), |number| Some(following(*number))).take(NEAR)
}

/// The next number that a file may have: 63 bits, not the root's.
fn following(number: InodeNo) -> InodeNo {
    let next = (number.get() + 1) & (u64::MAX >> 1);
    InodeNo::new(next.max(InodeNo::ROOT.get() + 1)).unwrap_or(InodeNo::ROOT.next())
}

/// FNV-1a over the parts, each ended by a byte that no name holds, in 63 bits.
fn hashed(parts: &[&[u8]]) -> InodeNo {
    let hash = parts.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, part| {
        part.iter()
            .chain(&[0])
            .fold(hash, |h, byte| (h ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
    });
    InodeNo::new((hash >> 1).max(InodeNo::ROOT.get() + 1)).unwrap_or(InodeNo::ROOT.next())
}

#[cfg(test)]
mod tests;
