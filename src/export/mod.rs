//! Serves one local tree to a named caller.
//!
//! Knows no network, no sessions, no leases: who asks and what is open comes with each operation. All
//! of it waits for disks and other processes, and belongs on the threads of a [`Pool`], never on those
//! of a runtime.
//!
//! A peer reaches a file by a sealed id or by one component from a directory, never by a path; no link
//! is followed, and nothing but regular files and directories is ever opened.
//!
//! Lock order: none of the locks here is held while another is taken, but for
//!   `Opened::position`
//!     `Awaited::kept` | `Hidden::known` | `Mounts::known` | `MountTable::kept` | `Pinned::table` | `OpenIndex::by_file` | `Tenant::owners` | `Programs::uses`
//!   `Tenant::owners`
//!     `Description::taken`

use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustix::fs::{Mode, OFlags};

use crate::config::Local;
use crate::types::op::{Entry, MAX_IO};
use crate::types::{Caller, Capabilities, Errno, ExportId, FileId, NodeId};

mod abilities;
mod access;
mod aftermath;
mod anchor;
mod apart;
mod attr;
mod awaited;
mod breaks;
mod btrfs;
mod clones;
mod delegation;
mod execute;
mod fd_budget;
mod file_id;
mod fstab;
mod glance;
mod held;
mod hidden;
mod impersonate;
mod inherited;
mod io;
mod kernel_lease;
mod local_use;
mod lock;
mod mac;
mod mount_table;
mod mountinfo;
mod mounts;
mod namespace;
mod noatime;
mod numbers;
mod one_go;
mod open_file;
mod open_index;
mod pinned;
mod pool;
mod programs;
mod proof;
mod read_only;
mod readdir;
mod recent;
mod refusal;
mod shared_lock;
mod snapshots;
mod sys;
mod tenant;
mod tree;
mod visits;
mod watch;
mod xattr;

pub use abilities::Abilities;
pub use anchor::Anchor;
pub use apart::name_of_copy;
pub use delegation::{Delegation, OnDelegations};
pub use execute::{OpenMap, Opens};
pub use fd_budget::{FdBudget, FdSlot};
pub use file_id::Seal;
pub use held::LockRecord;
pub use hidden::inode_key;
pub use impersonate::as_backer;
pub use kernel_lease::{KernelLease, OnWriters};
pub use local_use::LocalUse;
pub use mounts::stand_among_descriptors;
pub use one_go::in_one_go;
pub use open_file::OpenFile;
pub use pinned::InodeKey;
pub use pool::{Pool, nearby};
pub use shared_lock::SharedLock;
pub use sys::{KernelHandle, open_by_handle};
pub use tenant::Tenant;
pub use watch::{Changed, Interest, LocalChanges, Used, Watched};

use awaited::Awaited;
use file_id::FileRef;
use hidden::{Hidden, Reached};
use inherited::Inherited;
use kernel_lease::KernelLeases;
use mounts::Mounts;
use numbers::Numbers;
use open_index::OpenIndex;
use pinned::Pinned;
use recent::Recent;
use tree::{Node, Tree};
use watch::Watch;

/// What is served, and what of it is not.
#[derive(Debug, Clone)]
pub struct ExportSettings {
    /// Its number at this node.
    pub id: ExportId,
    /// Root of the tree. A symbolic link is resolved once, now.
    pub path: PathBuf,
    /// Whether everything that changes something is refused with EROFS.
    pub read_only: bool,
    /// Whose identity is not taken as it is.
    pub squash: Squash,
    /// What holds for local processes that use it beside mounts of mfs.
    pub local: Local,
    /// Directories hidden with all that is in them, however it is reached: the state directory. Each
    /// must exist.
    pub hidden_dirs: Vec<PathBuf>,
    /// Files and directories that are hidden themselves; they need not exist.
    pub hidden_paths: Vec<PathBuf>,
    /// Most files of which local writes are noticed at a time; `None`: by the memory of this machine.
    pub watched_files: Option<usize>,
}

/// The keys of an export; both outlive a restart.
#[derive(Clone)]
pub struct ExportKeys {
    /// Seals file ids; the node's own secret.
    pub seal: [u8; 32],
    /// Makes inode numbers; the same in the whole cluster.
    pub inode_numbers: [u8; 32],
}

/// Whose identity is replaced by nobody's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Squash {
    /// Root's, unless the root of the peer is trusted.
    #[default]
    UntrustedRoot,
    /// Root's, always.
    Root,
    /// Everybody's.
    All,
}

/// Why a tree cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The root cannot be opened.
    #[error(
        "cannot serve {path}: {errno}; make the directory, or name another as the path of the export"
    )]
    Root {
        /// The root as configured.
        path: PathBuf,
        /// What the kernel said.
        errno: Errno,
    },
    /// The root is no directory.
    #[error("cannot serve {path}: it is not a directory; name one as the path of the export")]
    NotADirectory {
        /// The root as configured.
        path: PathBuf,
    },
    /// The root lies in a file system that is not served.
    #[error(
        "cannot serve {path}: it is a view of the kernel or a mount of mfs, which other nodes may not enter; serve a directory of a disk"
    )]
    NotServed {
        /// The root as configured.
        path: PathBuf,
    },
    /// The hidden directories could not be read, so that they could not be hidden.
    #[error("cannot hide {paths:?}: {errno}; without that nothing is served")]
    Hidden {
        /// The directories.
        paths: Vec<PathBuf>,
        /// What the kernel said.
        errno: Errno,
    },
}

/// A tree that is served. Clones share it.
#[derive(Debug, Clone)]
pub struct Export {
    tree: Arc<Tree>,
    read_only: bool,
    watched_files: Option<usize>,
    squash: Squash,
    local: Local,
}

// === impl Export ===

impl Export {
    /// Most bytes of one read or write.
    pub const MAX_IO: u32 = MAX_IO;

    /// Opens a tree for serving, with all that this kernel can do. Descriptors held for peers are taken
    /// from `budget`.
    ///
    /// # Errors
    /// A sentence for the log of the daemon, which should not go on without its export.
    pub fn open(
        settings: &ExportSettings,
        keys: &ExportKeys,
        home: NodeId,
        budget: FdBudget,
    ) -> Result<Self, ExportError> {
        Self::open_with(settings, keys, home, budget, Abilities::probe())
    }

    /// As [`Self::open`], using only these abilities.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_with(
        settings: &ExportSettings,
        keys: &ExportKeys,
        home: NodeId,
        budget: FdBudget,
        abilities: Abilities,
    ) -> Result<Self, ExportError> {
        let path = &settings.path;
        let failed = |errno| ExportError::Root { path: path.clone(), errno };
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        let root = rustix::fs::open(path, flags, Mode::empty()).map_err(|e| failed(e.into()))?;
        let found = mounts::stat(root.as_fd()).map_err(failed)?;
        if u32::from(found.stx_mode) & libc::S_IFMT != libc::S_IFDIR {
            return Err(ExportError::NotADirectory { path: path.clone() });
        }
        let lines = mountinfo::read().map_err(|error| failed(error.into()))?;
        if lines.iter().any(|line| line.id == found.stx_mnt_id && !line.may_be_entered()) {
            return Err(ExportError::NotServed { path: path.clone() });
        }
        let mounts = Mounts::new(root.as_fd(), abilities, budget.clone()).map_err(failed)?;
        let hidden = Hidden::new(settings.hidden_dirs.clone(), settings.hidden_paths.clone())
            .map_err(|errno| ExportError::Hidden { paths: settings.hidden_dirs.clone(), errno })?;
        let tree = Tree {
            seal: Arc::new(settings.seal(&keys.seal)),
            numbers: Numbers::new(&keys.inode_numbers, home),
            pinned: Pinned::new(&budget),
            opens: OpenIndex::default(),
            anchored: OpenIndex::default(),
            inherited: Inherited::default(),
            kernel_leases: KernelLeases::new(budget.beside()),
            delegations: OnceLock::new(),
            awaited: Awaited::new(&budget),
            programs: Arc::default(),
            recent: Recent::default(),
            watch: Watch::default(),
            mounts,
            hidden,
            budget,
            abilities,
            root,
        };
        let ExportSettings { read_only, watched_files, squash, local, .. } = *settings;
        Ok(Self { tree: Arc::new(tree), read_only, watched_files, squash, local })
    }

    /// Whether local processes use the tree through mounts of mfs alone, and what a client's own kernel lets its users do
    /// they may do here: then they may be answered before it is done.
    pub fn may_be_told_later(&self) -> bool {
        self.local == Local::MfsOnly && !self.read_only && self.squash != Squash::All
    }

    /// The root of the tree.
    ///
    /// # Errors
    /// Those of looking at it; ENOENT if the configuration hides it.
    pub fn root(&self) -> Result<Entry, Errno> {
        let fd = rustix::io::fcntl_dupfd_cloexec(&self.tree.root, 0)?;
        let root = self.tree.admit(fd, self.tree.mounts.root(), Reached::Mount)?;
        self.tree.entry(&Node::File(root))
    }

    /// The caller as this export takes it: squashed unless trusted. To be applied to everything that a
    /// peer says of a caller, once.
    pub fn vouch(&self, mut caller: Caller, trust_root: bool) -> Caller {
        let squash_root = self.squash == Squash::Root || !trust_root;
        if self.squash == Squash::All || (caller.uid == 0 && squash_root) {
            caller.uid = Caller::NOBODY;
            caller.gid = Caller::NOBODY;
            caller.groups.clear();
        }
        if squash_root {
            caller = caller.without_roots_group();
        }
        if caller.uid != 0 {
            caller.capabilities = Capabilities::empty();
        }
        caller
    }

    /// Whether another process that serves the same tree with the same keys means the same file by this
    /// id. Not so where a file system has no handles: such a file is known by this process's table alone.
    pub fn is_known_elsewhere(&self, file: &FileId) -> bool {
        matches!(self.tree.seal.unseal(file), Ok(FileRef::Handle(..) | FileRef::Barred(_)))
    }

    /// Whether a mount of this node may use a file without mfsd (dfsa=1). Only if the kernel takes it as a backing file: else a
    /// mapping would be a copy of which mfsd knows nothing. Those of overlays it does not take. Goes by the id alone, so that
    /// both say the same.
    pub fn is_direct(&self, file: &FileId) -> bool {
        self.tree.abilities.passthrough
            && match self.tree.seal.unseal(file) {
                Ok(FileRef::Handle(_, handle)) => !handle.is_of_overlay(),
                Ok(FileRef::Barred(_)) => true,
                Ok(FileRef::Pinned { .. } | FileRef::Root) | Err(_) => false,
            }
    }

    /// What tells the ids of this export from others, also when it is closed.
    pub fn seal(&self) -> Arc<Seal> {
        Arc::clone(&self.tree.seal)
    }

    /// Whether a file must not be kept open for long, since somebody may want to unmount its file system: that is mounted
    /// below the tree, and /etc/fstab does not say that it stays. Where that is not known, it must not.
    pub fn may_be_unmounted(&self, file: &FileId) -> bool {
        let Ok(FileRef::Handle(key, _)) = self.tree.seal.unseal(file) else { return true };
        !self.tree.mounts.at_hand(key).is_some_and(|mount| mount.stays)
    }

    /// The opposite, also of a file system that nobody has used lately. May block.
    pub fn stays_mounted(&self, file: &FileId) -> bool {
        let Ok(FileRef::Handle(key, _)) = self.tree.seal.unseal(file) else { return false };
        self.tree.mounts.find(key).is_ok_and(|mount| mount.stays)
    }

    /// What this kernel offers.
    pub fn abilities(&self) -> Abilities {
        self.tree.abilities
    }

    /// The budget that descriptors held for peers are taken from.
    pub fn budget(&self) -> &FdBudget {
        &self.tree.budget
    }

    /// Lets go of mounts that nothing used for so long, so that `umount(8)` works, of removed files, and of what was looked up to be
    /// used and was not. To be called every few seconds.
    pub fn release_idle(&self, idle: Duration) {
        self.tree.awaited.end(awaited::SOON);
        self.tree.inherited.end();
        self.tree.recent.clear();
        self.tree.mounts.release_idle(idle);
        self.tree.unpin_removed();
    }
}

// === impl ExportSettings ===

impl ExportSettings {
    /// The settings of a writable tree that hides nothing.
    pub fn of(path: impl Into<PathBuf>) -> Self {
        Self {
            id: ExportId::FIRST,
            path: path.into(),
            read_only: false,
            watched_files: None,
            squash: Squash::default(),
            local: Local::Any,
            hidden_dirs: Vec::new(),
            hidden_paths: Vec::new(),
        }
    }

    fn seal(&self, key: &[u8; 32]) -> Seal {
        let hidden = self.hidden_dirs.iter().chain(&self.hidden_paths);
        let paths: Vec<&[u8]> = std::iter::once(&self.path)
            .chain(hidden)
            .map(|path| path.as_os_str().as_encoded_bytes())
            .collect();
        Seal::new(key, self.id, &paths)
    }
}

// === impl ExportKeys ===

impl std::fmt::Debug for ExportKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ExportKeys")
    }
}

#[cfg(test)]
mod tests;
