//! `Reclaims`: whether the locks that other mounts hold of this node's files are on those files.
//!
//! They go with mfsd, and are there again when the mounts of before have reclaimed them. From then on mfsd holds a lock of its process on
//! a file of the runtime directory. However it ends, that goes before those of its peers: the kernel releases such a lock when its
//! descriptor is closed, and those of open descriptions afterwards (fs/open.c, `filp_flush`; fs/file_table.c, `__fput`); the caretaker
//! closes mfsd's own files first.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::process::{FlockType, fcntl_getlk};

/// mfsd's side.
#[derive(Debug)]
pub struct Reclaimed(File);

/// The side of the mounts, which are other processes.
#[derive(Debug)]
pub struct Reclaims(PathBuf);

fn place(runtime: &Path) -> PathBuf {
    runtime.join("reclaimed")
}

// === impl Reclaimed ===

impl Reclaimed {
    /// Says nothing yet.
    ///
    /// # Errors
    /// Those of open(2).
    pub fn open(runtime: &Path) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false).mode(0o600);
        options.open(place(runtime)).map(Self)
    }

    /// All locks of before are back, or lost. To be called at intervals: the lock goes whenever this process closes that file
    /// (fcntl_locking(2)), as for a peer that has read it.
    pub fn announce(&self) {
        // If another has it, mounts see his.
        let _ = fcntl_lock(&self.0, FlockOperation::NonBlockingLockExclusive);
    }
}

// === impl Reclaims ===

impl Reclaims {
    /// Those of the mfsd that has this runtime directory.
    pub fn of(runtime: &Path) -> Self {
        Self(place(runtime))
    }

    /// Whether there is no mfsd, or one that waits for the mounts of before. Also if that cannot be found out; but daemons of
    /// earlier builds make no such file.
    pub fn are_pending(&self) -> bool {
        match File::open(&self.0) {
            Ok(file) => !matches!(fcntl_getlk(file, &FlockType::WriteLock.into()), Ok(Some(_))),
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        }
    }
}
