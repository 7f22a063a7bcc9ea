//! `Visits`: where readings have been, and so whether what is mounted or unmounted may concern anything that is remembered.
//!
//! Each login and each container mounts something, mostly where no other node has ever looked. A reading is noted before it looks
//! at the tree: so it is found here, or it finds the mounts as they are now.
//!
//! Every doubt is settled for "it matters", which costs all that is remembered of this node and is never wrong.

use std::hash::BuildHasher;
use std::os::fd::AsFd;
use std::path::Path;

use foldhash::fast::FixedState;
use foldhash::{HashMap, HashSet};
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};

use crate::export::clones;
use crate::export::mountinfo::MountLine;
use crate::export::mounts::MountKey;
use crate::export::sys::{HandleUse, KernelHandle, name_to_handle};

/// Words of the bitmap of directories: after 100,000 were entered, one in 85 of the others seems to have been.
const WORDS: usize = 1 << 17;

/// A walk through the kernel's cache fails when anything is mounted meanwhile, in whatever namespace (fs/namei.c).
const ATTEMPTS: usize = 8;

/// Where readings have been since all was forgotten.
#[derive(Debug, Default)]
pub(super) struct Visits {
    /// The mounts in which they have looked at something, and the kernel's ids of those.
    mounts: HashMap<MountKey, u64>,
    /// A bit for each directory whose names they have looked at, by a hash of its handle; empty until there is one.
    directories: Vec<u64>,
}

/// What was mounted at the last look.
#[derive(Debug)]
pub(super) struct Mounted {
    lines: Vec<MountLine>,
    /// Where some of them have their names. It is found out when they come: when they go, their paths may lead elsewhere.
    directories: HashMap<MountLine, KernelHandle>,
}

// === impl Visits ===

impl Visits {
    /// Whether [`Self::add_mount`] has nothing to add.
    pub(super) fn has_mount(&self, key: MountKey) -> bool {
        self.mounts.contains_key(&key)
    }

    /// Something is looked at in a mount that has this id.
    pub(super) fn add_mount(&mut self, key: MountKey, id: u64) {
        self.mounts.insert(key, id);
    }

    /// The ids of these mounts.
    pub(super) fn mounts(&self) -> HashSet<u64> {
        self.mounts.values().copied().collect()
    }

    /// Names are looked at in a directory.
    pub(super) fn enter(&mut self, directory: &KernelHandle) {
        if self.directories.is_empty() {
            self.directories = vec![0; WORDS];
        }
        let (word, bit) = bit_of(directory);
        self.directories[word] |= bit;
    }

    /// Whether they may have been.
    pub(super) fn has_entered(&self, directory: &KernelHandle) -> bool {
        let (word, bit) = bit_of(directory);
        self.directories.get(word).is_some_and(|word| word & bit != 0)
    }
}

fn bit_of(directory: &KernelHandle) -> (usize, u64) {
    let hash = FixedState::default().hash_one(directory);
    ((hash / 64 % WORDS as u64) as usize, 1 << (hash % 64))
}

// === impl Mounted ===

impl Mounted {
    pub(super) fn new(lines: Vec<MountLine>) -> Self {
        Self { lines, directories: HashMap::default() }
    }

    /// Whether nothing has changed.
    pub(super) fn is(&self, now: &[MountLine]) -> bool {
        self.lines == now
    }

    /// Takes note of what is mounted now; whether that [`matters`].
    pub(super) fn change(
        &mut self,
        root: &Path,
        now: Vec<MountLine>,
        visited: &HashSet<u64>,
        has_entered: impl Fn(&KernelHandle) -> bool,
    ) -> bool {
        let Self { lines, directories } = self;
        let [were, are] = [&*lines, &now].map(HashSet::from_iter);
        let new = are.difference(&were).filter(|line| visited.contains(&line.parent));
        directories.extend(new.filter_map(|&line| Some((line.clone(), directory_of(line)?))));
        let is_known = |line: &MountLine| directories.get(line).is_none_or(&has_entered);
        let matters = matters(root, (lines, &now), visited, is_known);
        directories.retain(|line, _| are.contains(line));
        *lines = now;
        matters
    }
}

/// Whether it matters to the tree at `root` that mounts were one way and are another now. Of the `visited` ones something may be
/// remembered; `is_known` says whether the name may be that a mount has in one of those.
fn matters(
    root: &Path,
    (before, now): (&[MountLine], &[MountLine]),
    visited: &HashSet<u64>,
    is_known: impl Fn(&MountLine) -> bool,
) -> bool {
    let places: Vec<_> = before
        .iter()
        .chain(now)
        .filter(|line| visited.contains(&line.id))
        .map(|line| &*line.place)
        .collect();
    let stays = |line: &MountLine| {
        [before, now].iter().all(|lines| lines.iter().any(|other| other.device == line.device))
    };
    // It has come and gone between two looks, or has left the tree.
    let ids: HashSet<_> = now.iter().map(|line| line.id).collect();
    if !visited.is_subset(&ids) {
        return true;
    }
    let [one, other] = [before, now].map(HashSet::from_iter);
    one.symmetric_difference(&other).any(|line| {
        places.iter().chain([&root]).any(|place| place.starts_with(&line.place))
            // Which of two is the original may have changed.
            || clones::is_possible(line) && !stays(line)
            || visited.contains(&line.parent) && is_known(line)
    })
}

/// The directory in which a mount has its name. `None` if that is not found without asking a file system.
fn directory_of(line: &MountLine) -> Option<KernelHandle> {
    let (path, flags) = (line.place.parent()?, OFlags::PATH | OFlags::CLOEXEC);
    let resolve = ResolveFlags::CACHED | ResolveFlags::NO_SYMLINKS;
    let fd = (0..ATTEMPTS).find_map(|_| openat2(CWD, path, flags, Mode::empty(), resolve).ok())?;
    let (handle, mount) = name_to_handle(fd.as_fd(), c"", HandleUse::Open).ok()?;
    (u64::try_from(mount) == Ok(line.parent)).then_some(handle)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_matters_where_something_may_be_remembered() {
        let line = |text: &str| MountLine::parse(format!("{text} none rw").as_bytes()).unwrap();
        let before = [
            line("1 0 8:1 / / rw - ext4"),
            line("2 1 0:2 / /tree/unseen rw - tmpfs"),
            line("3 1 0:3 / /tree/far/seen rw - tmpfs"),
        ];
        for (text, wanted) in [
            ("9 1 0:9 / /tree/far/new rw - tmpfs", false),
            ("9 1 8:1 /part /tree/far/bound rw - ext4", false),
            ("9 2 0:9 / /tree/unseen/known rw - tmpfs", false),
            ("9 1 0:9 / /tree/known rw - tmpfs", true),
            ("9 1 0:9 / /tree rw - tmpfs", true),
            ("9 1 0:9 / /tree/far rw - tmpfs", true),
            ("9 3 0:9 / /tree/far/seen rw - tmpfs", true),
            ("9 1 8:2 / /tree/far/clone rw - ext4", true),
        ] {
            let now = [&before[..], &[line(text)]].concat();
            let visited = HashSet::from_iter([1, 3]);
            for lines in [(&before[..], &now[..]), (&now, &before)] {
                let is_known = |line: &MountLine| line.place.ends_with("known");
                assert_eq!(matters("/tree".as_ref(), lines, &visited, is_known), wanted, "{text}");
            }
        }
        let gone = HashSet::from_iter([4]);
        assert!(matters("/tree".as_ref(), (&before, &before), &gone, |_| false));
    }
}
