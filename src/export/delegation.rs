//! `Delegation`s: files and directories that nobody on this machine changes before this process has heard of it.
//!
//! Under a delegation (fcntl(2), F_SETDELEG, Linux 6.19) whoever changes attributes, links, renames, removes or opens for
//! writing waits until it is given back, and so does who changes the names in a directory; this process, too. A directory
//! is moved and removed without regard to its own (fs/namei.c), so it takes one on its parent as well. There are none of
//! symbolic links, special files and what is open for writing.
//!
//! Used where `local = "strict"`, and nothing is remembered without one there. Not here: who remembers what. One that is
//! to go is handed to who knows that, and drops it when nobody relies on it any more.
//!
//! Lock order: `Shared::table` is a leaf; the kernel is asked under it, which does not wait.

use std::collections::HashMap;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use rustix::fs::{Mode, OFlags, StatxAttributes};

use super::breaks::Breaks;
use super::fd_budget::{FdBudget, FdSlot};
use super::mounts::{proc_path, reopen};
use super::tree::{Found, Node};
use super::{Export, Interest, sys};
use crate::clock::since_boot;
use crate::config::Local;
use crate::sync::Mutex;
use crate::telemetry::instruments::Held;
use crate::telemetry::metrics as m;
use crate::types::{FileId, FileKind, InodeNo};

/// How long one is kept that nothing was granted under: the answer may still be in the making.
const UNUSED: Duration = Duration::from_secs(2);

/// How long one keeps a file system below the tree from being unmounted.
const MOUNT_KEPT: Duration = Duration::from_secs(10);

/// How long one is kept at least where there is no room for others: longer than it takes to look at a large tree.
const LEAST_KEPT: Duration = Duration::from_secs(60);

/// Called with the delegations that are to be given back.
pub type OnDelegations = Box<dyn Fn(Vec<Delegation>) + Send + Sync>;

/// What holds back changes of one file. Given back when it is dropped.
#[derive(Debug)]
#[must_use = "it is given back when this is dropped"]
pub struct Delegation {
    ino: InodeNo,
    kind: FileKind,
    /// Of the file, and of a directory's parent.
    fds: Vec<(OwnedFd, FdSlot)>,
    since: Duration,
    _counted: Held,
}

/// Those of one export.
pub(super) struct Delegations {
    budget: FdBudget,
    /// Where the daemons of this node write on threads that must not wait: leases are returned through these.
    exempt: Option<PathBuf>,
    breaks: Breaks,
    shared: Arc<Shared>,
}

struct Shared {
    table: Mutex<Table>,
    give_back: OnDelegations,
}

#[derive(Default)]
struct Table {
    files: HashMap<FileId, Delegation>,
    by_fd: HashMap<RawFd, FileId>,
}

// === impl Export ===

impl Export {
    /// Whether names and attributes may be remembered only while local processes cannot change them.
    pub fn is_strict(&self) -> bool {
        self.local == Local::Strict
    }

    /// From now on takes delegations where it is strict, but not below `exempt`, and hands those to `give_back` that
    /// somebody waits for or that are not worth keeping. To be called once, after [`Self::on_writers`].
    pub fn on_delegations(&self, exempt: Option<&Path>, give_back: OnDelegations) {
        if !self.is_strict() {
            return;
        }
        let budget = self.tree.kernel_leases.spare().filter(|_| sys::has_delegations());
        let started = budget
            .ok_or_else(|| io::Error::other("this kernel gives no delegations (F_SETDELEG)"))
            .and_then(|budget| Delegations::start(budget, exempt, give_back));
        match started {
            Ok(delegations) => drop(self.tree.delegations.set(delegations)),
            Err(error) => tracing::warn!(
                "with local = \"strict\" mounts ask for names and attributes each time: {error}"
            ),
        }
    }

    /// Gives back at once that of a regular file whose attributes nobody remembers.
    pub fn undelegate(&self, file: &FileId) {
        let Some(delegations) = self.tree.delegations.get() else { return };
        let mut table = delegations.shared.table.lock();
        let is_regular = table.files.get(file).is_some_and(|held| held.kind == FileKind::Regular);
        let delegation = is_regular.then(|| table.remove(file));
        drop(table);
        drop(delegation); // closed without the lock
    }

    /// Sees to it that there is one of a file; `None` if there cannot be.
    pub(super) fn delegate(&self, file: &FileId) -> Option<()> {
        let delegations = self.tree.delegations.get()?;
        if delegations.shared.table.lock().files.contains_key(file) {
            return Some(());
        }
        let Node::File(found) = self.tree.find(file).ok()? else { return None };
        delegations.take(file, delegations.open(&found, self.number_of(file)?)?)
    }

    /// Has those given back that serve nobody or are in the way.
    pub(super) fn delegate_less(&self, interest: &dyn Interest) {
        let Some(Delegations { budget, shared, .. }) = self.tree.delegations.get() else { return };
        let (now, is_full) = (since_boot(), budget.taken() + 2 > budget.limit());
        let aged = |(file, held): (&FileId, &Delegation)| {
            (file.clone(), held.ino, now.saturating_sub(held.since))
        };
        let mut files: Vec<_> = shared.table.lock().files.iter().map(aged).collect();
        files.retain(|(file, ino, age)| {
            (*age >= UNUSED && !interest.in_file(*ino))
                || (*age >= MOUNT_KEPT && self.may_be_unmounted(file))
                || (*age >= LEAST_KEPT && is_full)
        });
        shared.end(|_| files.into_iter().map(|(file, ..)| file).collect());
    }
}

// === impl Delegations ===

impl Delegations {
    fn start(
        budget: FdBudget,
        exempt: Option<&Path>,
        give_back: OnDelegations,
    ) -> io::Result<Self> {
        let exempt = exempt.map(Path::canonicalize).transpose()?;
        let shared = Arc::new(Shared { table: Mutex::default(), give_back });
        let told = Arc::clone(&shared);
        let breaks = Breaks::start("mfs-changers", move |fd| {
            told.end(|table| match fd {
                Some(fd) => table.by_fd.get(&fd).cloned().into_iter().collect(),
                None => table.files.keys().cloned().collect(),
            });
        })?;
        Ok(Self { budget, exempt, breaks, shared })
    }

    /// Opens what is to be delegated for a file.
    fn open(&self, found: &Found, ino: InodeNo) -> Option<Delegation> {
        let kind = found.kind().ok()?;
        if !matches!(kind, FileKind::Regular | FileKind::Directory) || self.is_exempt(found.as_fd())
        {
            return None;
        }
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let slot = self.budget.take().ok()?;
        let mut fds = vec![(reopen(found.as_fd(), flags).ok()?, slot)];
        // What is mounted stays where it is.
        let is_mounted = found.stat.stx_attributes.contains(StatxAttributes::MOUNT_ROOT);
        if kind == FileKind::Directory && !is_mounted {
            let slot = self.budget.take().ok()?;
            // If it is moved before that is delegated, fanotify has told of it by then.
            fds.push((rustix::fs::openat(found, c"..", flags, Mode::empty()).ok()?, slot));
        }
        Some(Delegation {
            ino,
            kind,
            fds,
            since: since_boot(),
            _counted: m::SERVER_DELEGATIONS.hold(),
        })
    }

    fn is_exempt(&self, fd: BorrowedFd<'_>) -> bool {
        self.exempt.as_ref().is_some_and(|exempt| {
            std::fs::read_link(proc_path(fd)).is_ok_and(|path| path.starts_with(exempt))
        })
    }

    /// Asks the kernel for what was opened. It refuses while somebody changes the file, or waits to.
    fn take(&self, file: &FileId, delegation: Delegation) -> Option<()> {
        // Under the lock: who is told of a descriptor finds it.
        let mut table = self.shared.table.lock();
        if table.files.contains_key(file) {
            return Some(());
        }
        for (fd, _) in &delegation.fds {
            self.breaks.listen(fd.as_fd()).ok()?;
            sys::set_delegation(fd.as_fd(), true).ok()?;
        }
        table.by_fd.extend(delegation.fds.iter().map(|(fd, _)| (fd.as_raw_fd(), file.clone())));
        table.files.insert(file.clone(), delegation);
        Some(())
    }
}

impl fmt::Debug for Delegations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delegations").field("budget", &self.budget).finish_non_exhaustive()
    }
}

// === impl Shared ===

impl Shared {
    /// Hands those of some files over. They leave the table first, so that no reading relies on them which begins later.
    fn end(&self, files: impl FnOnce(&Table) -> Vec<FileId>) {
        let mut table = self.table.lock();
        let ended: Vec<_> = files(&table).iter().filter_map(|file| table.remove(file)).collect();
        drop(table);
        if !ended.is_empty() {
            (self.give_back)(ended);
        }
    }
}

// === impl Table ===

impl Table {
    fn remove(&mut self, file: &FileId) -> Option<Delegation> {
        let delegation = self.files.remove(file)?;
        for (fd, _) in &delegation.fds {
            self.by_fd.remove(&fd.as_raw_fd());
        }
        Some(delegation)
    }
}

// === impl Delegation ===

impl Delegation {
    /// The number of its file.
    pub const fn number(&self) -> InodeNo {
        self.ino
    }
}

impl Drop for Delegation {
    fn drop(&mut self) {
        for (fd, _) in &self.fds {
            // Closing would not do while a child that is being started has the descriptor. Refused if there was none.
            let _ = sys::set_delegation(fd.as_fd(), false);
        }
    }
}
