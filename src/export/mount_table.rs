//! The kernel's list of mounts, kept while it is true: else to list a directory of N mount points, as /home is with a
//! file system for each user, would be to read N lines N times.
//!
//! The kernel says when something is mounted, unmounted or given other options (proc_pid_mounts(5)). It does not say when
//! a mount point or a directory above it is renamed, which changes the list, too. So what is kept is asked only about
//! directories that are where and as they were when it was read, and whoever finds it wrong has it read anew.
//!
//! Not here: what a line says (`mountinfo`).
//!
//! Lock order: `MountTable::kept` is a leaf.

use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::path::PathBuf;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::hidden::Stamp;
use super::mountinfo::{self, Device, MountLine, PlaceKey};
use crate::sync::{Mutex, MutexGuard};
use crate::types::Errno;

/// A directory in which something is mounted, and where it is at the moment.
#[derive(Debug)]
pub(super) struct Above {
    pub(super) path: PathBuf,
    /// The kernel's id of the mount that it lies in.
    pub(super) mount: u64,
    pub(super) stamp: Stamp,
}

/// What is mounted in the namespace of the thread that made this.
#[derive(Debug)]
pub(super) struct MountTable {
    /// Tells of a change once, so it is polled only under the lock of `kept`.
    changes: File,
    kept: Mutex<Kept>,
}

#[derive(Debug, Default)]
struct Kept {
    lines: Vec<MountLine>,
    /// The topmost line at each place.
    by_place: HashMap<PathBuf, usize>,
    /// Filled when it is first needed: each key is a digest.
    by_key: HashMap<PlaceKey, usize>,
    /// What was at these paths when the kernel listed these very lines.
    directories: HashMap<PathBuf, (u64, Stamp)>,
    /// Filled when it is first needed: each file system is asked.
    originals: Option<HashSet<Device>>,
}

// === impl MountTable ===

impl MountTable {
    /// # Errors
    /// Those of opening /proc.
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self { changes: mountinfo::open()?, kept: Mutex::default() })
    }

    /// The mount that is seen at a name in a directory, if that is known without reading.
    pub(super) fn kept_at(&self, above: &Above, name: &OsStr) -> Option<MountLine> {
        let kept = self.unchanged();
        let has_stayed = kept.directories.get(&above.path) == Some(&(above.mount, above.stamp));
        kept.at(above, name).filter(|_| has_stayed)
    }

    /// The same, as the kernel says now.
    ///
    /// # Errors
    /// Those of reading /proc.
    pub(super) fn read_at(&self, above: Above, name: &OsStr) -> io::Result<Option<MountLine>> {
        let mut kept = self.read()?;
        let line = kept.at(&above, name);
        if line.is_some() {
            kept.directories.insert(above.path, (above.mount, above.stamp));
        }
        Ok(line)
    }

    /// The mount that had this key when the list was read. It is still mounted, but may be elsewhere.
    pub(super) fn kept_by(&self, key: PlaceKey) -> Option<MountLine> {
        self.unchanged().by(key)
    }

    /// The mount that has this key now.
    ///
    /// # Errors
    /// Those of reading /proc.
    pub(super) fn read_by(&self, key: PlaceKey) -> io::Result<Option<MountLine>> {
        Ok(self.read()?.by(key))
    }

    /// Whether a device is among the originals (`clones`), which `find` tells of a list.
    ///
    /// # Errors
    /// Those of `find`, and of reading /proc.
    pub(super) fn is_original(
        &self,
        device: Device,
        find: impl FnOnce(&[MountLine]) -> Result<HashSet<Device>, Errno>,
    ) -> Result<bool, Errno> {
        if let Some(originals) = &self.unchanged().originals {
            return Ok(originals.contains(&device));
        }
        let lines = self.read()?.lines.clone();
        let originals = find(&lines)?;
        let (is_original, mut kept) = (originals.contains(&device), self.unchanged());
        if kept.lines == lines {
            kept.originals = Some(originals);
        }
        Ok(is_original)
    }

    /// What is kept; nothing if mounts were changed since.
    fn unchanged(&self) -> MutexGuard<'_, Kept> {
        let mut kept = self.kept.lock();
        let now = Timespec { tv_sec: 0, tv_nsec: 0 };
        if poll(&mut [PollFd::new(&self.changes, PollFlags::PRI)], Some(&now)) != Ok(0) {
            *kept = Kept::default();
        }
        kept
    }

    /// Under the lock: else another thread could be told of a change that these lines lack.
    fn read(&self) -> io::Result<MutexGuard<'_, Kept>> {
        let mut kept = self.unchanged();
        let lines = mountinfo::read()?;
        if lines != kept.lines {
            *kept = Kept::of(lines);
        }
        Ok(kept)
    }
}

// === impl Kept ===

impl Kept {
    fn of(lines: Vec<MountLine>) -> Self {
        // What is mounted on top comes later.
        let by_place = lines.iter().map(|line| line.place.clone()).zip(0..).collect();
        Self { lines, by_place, ..Self::default() }
    }

    fn at(&self, above: &Above, name: &OsStr) -> Option<MountLine> {
        self.lines.get(*self.by_place.get(&above.path.join(name))?).cloned()
    }

    fn by(&mut self, key: PlaceKey) -> Option<MountLine> {
        if self.by_key.is_empty() {
            self.by_key = self.lines.iter().map(MountLine::key).zip(0..).collect();
        }
        self.lines.get(*self.by_key.get(&key)?).cloned()
    }
}
