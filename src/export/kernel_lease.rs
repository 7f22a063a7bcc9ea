//! `KernelLease`s: files that nobody on this machine opens for writing before this process has heard of it.
//!
//! While such a lease (fcntl(2), F_SETLEASE with F_RDLCK) is held, nobody has the file open for writing, be it
//! only to store through a mapping, and whoever wants to, or wants to cut the file off, waits: until the lease
//! is given back, or for `/proc/sys/fs/lease-break-time` seconds. Of changes of names and attributes it tells
//! nothing. (fs/locks.c, `__break_lease`.) With F_WRLCK nobody else has the file open at all, and who wants to read it
//! waits, too. Who says O_NONBLOCK is refused, unless the lease has a [`Porter`].
//!
//! Lock order: `KernelLeases::setting`, which is held while the kernel is asked, before `KernelLeases::files`, before `Visits`.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::sync::{Arc, LazyLock, OnceLock, Weak};
use std::time::Duration;
use std::{fmt, io};

use rustix::fs::Stat;

use super::breaks::Breaks;
use super::fd_budget::{FdBudget, FdSlot};
use super::local_use::LocalUse;
use super::open_file::{Body, OpenFile};
use super::sys::{self, FileLease};
use super::tree::Tree;
use super::visits::{Visit, Visits};
use super::watch::{MOST_PORTERS, Porter};
use super::{Export, Pool, local_use};
use crate::clock::since_boot;
use crate::config::Local;
use crate::sync::Mutex;
use crate::types::{FileId, InodeNo};

/// Called with the files that somebody waits to write.
pub type OnWriters = Box<dyn Fn(&[InodeNo]) + Send + Sync>;

/// The leases of one export, and the thread that is told of those who wait for them.
#[derive(Debug)]
pub(super) struct KernelLeases {
    /// Each keeps a descriptor open.
    budget: FdBudget,
    porters: FdBudget,
    /// The half of them that may go to leases which were given without one.
    writers_porters: FdBudget,
    told: OnceLock<Told>,
    /// Held from asking the kernel until it is known: who looks takes a lease and gives it back.
    setting: Mutex<()>,
    files: Arc<Mutex<HashMap<RawFd, Leased>>>,
    visits: Arc<Visits>,
}

/// Who hears of those who wait.
struct Told {
    breaks: Breaks,
    wake: Arc<OnWriters>,
    /// How long it may take him to give a lease back.
    longest: Duration,
}

/// A file on which there is a lease.
#[derive(Debug)]
struct Leased {
    ino: InodeNo,
    /// Nobody else has it open at all.
    alone: Option<Box<Alone>>,
}

/// A lease for writing.
#[derive(Debug)]
struct Alone {
    fd: Weak<OwnedFd>,
    since: Duration,
    /// Dropped after the lease is given back.
    porter: Option<Porter>,
}

/// A lease of the kernel's own. Given back when it is dropped.
#[must_use = "the lease is given back when this is dropped"]
pub struct KernelLease {
    tree: Arc<Tree>,
    file: FileId,
    /// The description of an open that may have ended since. `None` once this is dropped.
    fd: Option<Arc<OwnedFd>>,
    _slot: FdSlot,
}

/// For so many files that are being written there are leases left at least, if an eighth of all is enough for that.
const FEWEST_WRITTEN: usize = 128;

/// From when on a lease for writing is worth a porter. One that is not used ends after a second.
const LASTING: Duration = Duration::from_secs(2);

/// Blocks of 512 bytes from which on freeing them is left to another thread: 16 MiB.
const MANY_BLOCKS: i64 = 32 << 10;

/// For how many seconds the kernel lets who wants to write wait for a lease (proc_sys_fs(5)); 0: as long as it takes.
const BREAK_TIME: &str = "/proc/sys/fs/lease-break-time";

/// Whether it waits as long as that.
fn is_enough(waits: &str, longest: Duration) -> bool {
    waits.trim().parse().is_ok_and(|seconds: u64| seconds == 0 || seconds >= longest.as_secs())
}

// === impl Export ===

impl Export {
    /// From now on has `wake` called, on a thread of its own, with the files that somebody waits to write.
    /// Before, no leases are given; nor are they where the kernel would not let writers wait for as long as it may
    /// take to give them back. Called again, it changes nothing.
    pub fn on_writers(&self, longest: Duration, wake: OnWriters) {
        let leases = &self.tree.kernel_leases;
        if !self.tree.abilities.leases || leases.told.get().is_some() {
            return;
        }
        let waits = std::fs::read_to_string(BREAK_TIME).unwrap_or_default();
        if !is_enough(&waits, longest) {
            return tracing::warn!(
                "each open of another node's mount is a message: local writers would wait for it for {} s only, \
                 and not {}; see {BREAK_TIME}",
                waits.trim(),
                longest.as_secs()
            );
        }
        let wake = Arc::new(wake);
        match leases.start(Arc::clone(&wake)) {
            // By whoever composes the daemon, once.
            Ok(breaks) => drop(leases.told.set(Told { breaks, wake, longest })),
            Err(error) => tracing::warn!("local writers cannot be noticed in time: {error}"),
        }
    }

    /// Most files that leases for reading should be held on at a time: the others are for files that are being written.
    pub fn most_leased(&self) -> usize {
        let all = self.tree.kernel_leases.budget.limit();
        all - (all / 32).max(FEWEST_WRITTEN.min(all / 8))
    }

    /// A lease on an open file that is open for reading alone, and who else of this machine has it open.
    /// `None`: somebody has it open for writing, the file system has no leases, or there are too many. Does
    /// not wait.
    pub fn lease_for_reading(&self, open: &OpenFile) -> Option<(KernelLease, LocalUse)> {
        let setting = self.tree.kernel_leases.setting.lock();
        let (lease, fd) = self.lease(open, FileLease::Read)?;
        let used = match &self.tree.opens.all(open.file())[..] {
            [_] => match is_read_elsewhere(fd.as_fd()) {
                Ok(true) => LocalUse::Reads,
                Ok(false) => LocalUse::None,
                // Who reads for this lease's holder would wait for it, and he for them.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    drop(setting);
                    return None;
                }
                Err(_) => LocalUse::Unknown,
            },
            _ => LocalUse::Unknown,
        };
        Some((lease, used))
    }
}

impl Export {
    /// A lease on an open file that nobody else of this machine has open, through another description: who opens it
    /// waits. If somebody has just come upon the last one, it has a porter as far as there are any, and waits for a thread to start.
    pub fn lease_for_writing(&self, open: &OpenFile) -> Option<KernelLease> {
        let leases = &self.tree.kernel_leases;
        match leases.visits.of(since_boot(), open.number()).filter(|_| self.local != Local::MfsOnly)
        {
            None => self.lease_alone(open, None),
            Some(Visit::Staying) => None,
            Some(Visit::Recent) => {
                let lease = self.lease_alone(open, self.porter_of(open, &leases.writers_porters));
                if lease.is_none() {
                    leases.visits.note_staying(since_boot(), open.number());
                }
                lease
            }
        }
    }

    /// The same, and who opens it with O_NONBLOCK waits, too: so it may last. `None` also if there is no porter to be had.
    /// Waits for a thread to start.
    pub fn lease_for_long(&self, open: &OpenFile) -> Option<KernelLease> {
        let porter = self.porter_of(open, &self.tree.kernel_leases.porters)?;
        self.lease_alone(open, Some(porter))
    }

    /// A porter for a lease that is about to be asked for, unless that is in vain.
    fn porter_of(&self, open: &OpenFile, among: &FdBudget) -> Option<Porter> {
        if self.tree.opens.all(open.file()).len() > 1 {
            return None;
        }
        self.tree.kernel_leases.employ(open.as_fd()?, open.number(), among.take().ok()?)
    }

    /// The porter is there first: between the two nobody is refused. Who waits for it has the file open, so that there is no lease.
    fn lease_alone(&self, open: &OpenFile, porter: Option<Porter>) -> Option<KernelLease> {
        let leases = &self.tree.kernel_leases;
        let _setting = leases.setting.lock();
        let (lease, fd) = self.lease(open, FileLease::Write)?;
        porter.into_iter().for_each(|porter| leases.post(fd.as_fd(), porter));
        Some(lease)
    }

    /// Gives porters to the leases for writing that have lasted, as far as there are any: else a backup would never get a file that
    /// is always written. To be called at intervals, with the time; waits for threads to start.
    pub fn give_porters(&self, now: Duration) {
        if self.local == Local::MfsOnly {
            return;
        }
        let leases = &self.tree.kernel_leases;
        let lasting = |leased: &Leased| {
            let Alone { fd, since, porter } = leased.alone.as_deref()?;
            let is_due = porter.is_none() && now.saturating_sub(*since) >= LASTING;
            is_due.then(|| (Weak::clone(fd), leased.ino))
        };
        let files: Vec<_> = leases.files.lock().values().filter_map(lasting).collect();
        for (fd, ino) in files {
            let Ok(slot) = leases.writers_porters.take() else { return };
            let Some(fd) = fd.upgrade() else { continue };
            let Some(porter) = leases.employ(fd.as_fd(), ino, slot) else { return };
            leases.post(fd.as_fd(), porter);
        }
    }

    /// To be called under [`KernelLeases::setting`].
    fn lease<'o>(
        &self,
        open: &'o OpenFile,
        kind: FileLease,
    ) -> Option<(KernelLease, &'o Arc<OwnedFd>)> {
        let leases = &self.tree.kernel_leases;
        let told = leases.told.get()?;
        let Body::File(fd) = &open.0.body else { return None };
        let slot = leases.budget.take().ok()?;
        // Before the lease: who waits for it from then on is found by its number.
        let alone =
            || Box::new(Alone { fd: Arc::downgrade(fd), since: since_boot(), porter: None });
        let leased = Leased { ino: open.number(), alone: (kind == FileLease::Write).then(alone) };
        match leases.files.lock().entry(fd.as_raw_fd()) {
            // To give one of two back would end both.
            Entry::Occupied(_) => return None,
            Entry::Vacant(place) => drop(place.insert(leased)),
        }
        let set = told.breaks.listen(fd.as_fd()).and_then(|()| sys::set_lease(fd.as_fd(), kind));
        if !matches!(set, Ok(true)) {
            leases.files.lock().remove(&fd.as_raw_fd());
            return None;
        }
        let (tree, file) = (Arc::clone(&self.tree), open.file().clone());
        tree.opens.note(&file, fd);
        Some((KernelLease { tree, file, fd: Some(Arc::clone(fd)), _slot: slot }, fd))
    }
}

// === impl KernelLeases ===

impl KernelLeases {
    pub(super) fn new(budget: FdBudget) -> Self {
        let (porters, (told, setting, files, visits)) =
            (budget.part(MOST_PORTERS), Default::default());
        let writers_porters = porters.part(MOST_PORTERS / 2);
        Self { budget, porters, writers_porters, told, setting, files, visits }
    }

    /// Looks at what the kernel counts of a file by these descriptors of it.
    pub(super) fn local_use(&self, own: &[Arc<OwnedFd>]) -> LocalUse {
        let _setting = self.setting.lock();
        let is_alone =
            |fd: &Arc<OwnedFd>| Some(self.files.lock().get(&fd.as_raw_fd())?.alone.is_some());
        // To look would take a weaker lease.
        if own.iter().any(|fd| is_alone(fd) == Some(true)) {
            return LocalUse::None;
        }
        let is_leased = |fd: &Arc<OwnedFd>| is_alone(fd).is_some();
        local_use::of(own, is_leased)
    }

    /// A porter for the file of this descriptor, if one is to be had.
    fn employ(&self, fd: BorrowedFd<'_>, ino: InodeNo, slot: FdSlot) -> Option<Porter> {
        let Told { wake, longest, .. } = self.told.get()?;
        let (wake, visits) = (Arc::clone(wake), Arc::clone(&self.visits));
        let porter = Porter::employ(fd, slot, *longest, move || {
            visits.note(since_boot(), ino);
            wake(&[ino]);
        });
        porter.inspect_err(|error| tracing::debug!(%error, "no porter")).ok()
    }

    /// Keeps it as long as the lease for writing on that descriptor, if that is held still.
    fn post(&self, fd: BorrowedFd<'_>, porter: Porter) {
        if let Some(Leased { alone: Some(alone), .. }) = self.files.lock().get_mut(&fd.as_raw_fd())
        {
            alone.porter.get_or_insert(porter);
        }
    }

    /// Half of its descriptors, if the kernel lets others wait for long enough.
    pub(super) fn spare(&self) -> Option<FdBudget> {
        self.told.get().map(|_| self.budget.part(self.budget.limit() / 2))
    }

    fn start(&self, wake: Arc<OnWriters>) -> io::Result<Breaks> {
        let (files, visits) = (Arc::clone(&self.files), Arc::clone(&self.visits));
        Breaks::start("mfs-writers", move |fd| {
            let known = files.lock();
            if let Some(Leased { ino, alone: Some(_) }) = fd.and_then(|fd| known.get(&fd)) {
                visits.note(since_boot(), *ino);
            }
            let awaited: Vec<InodeNo> = match fd {
                Some(fd) => known.get(&fd).map(|leased| leased.ino).into_iter().collect(),
                None => known.values().map(|leased| leased.ino).collect(),
            };
            drop(known);
            if !awaited.is_empty() {
                wake(&awaited);
            }
        })
    }
}

impl fmt::Debug for Told {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Told").field("breaks", &self.breaks).finish_non_exhaustive()
    }
}

// === impl KernelLease ===

impl Drop for KernelLease {
    fn drop(&mut self) {
        let Some(fd) = self.fd.take() else { return };
        let leases = &self.tree.kernel_leases;
        let setting = leases.setting.lock();
        // The description may be that of an open which goes on.
        if let Err(error) = sys::set_lease(fd.as_fd(), FileLease::None) {
            tracing::debug!(%error, "a lease of the kernel could not be given back");
        }
        leases.files.lock().remove(&fd.as_raw_fd());
        drop(setting);
        self.tree.opens.forget(&self.file, &fd);
        Arc::into_inner(fd).into_iter().for_each(close);
    }
}

/// With the last descriptor of a removed file all its blocks go, and who gives a lease back has others to answer.
fn close(fd: OwnedFd) {
    static CLOSERS: LazyLock<Pool> = LazyLock::new(|| Pool::new(4));
    // In a frozen file system even the smallest waits, and with a thread of the runtime all connections would.
    let may_wait = tokio::runtime::Handle::try_current().is_err();
    let is_soon = |stat: Stat| stat.st_nlink > 0 || (may_wait && stat.st_blocks <= MANY_BLOCKS);
    if !rustix::fs::fstat(&fd).is_ok_and(is_soon) {
        CLOSERS.submit(move || drop(fd));
    }
}

impl fmt::Debug for KernelLease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KernelLease").field("fd", &self.fd).finish_non_exhaustive()
    }
}

/// Whether any process of this machine has the file open for writing, by asking for a lease that nobody
/// gets who shares the file with a writer. The lease is given back at once. The descriptor holds none.
///
/// # Errors
/// Those of fcntl(2): not all file systems have leases.
pub(super) fn is_open_for_writing(fd: BorrowedFd<'_>) -> io::Result<bool> {
    is_refused(fd, FileLease::Read)
}

/// Whether the file is open elsewhere: in another process of this machine, or through another descriptor that
/// was opened by itself. By such a lease as well, which only the single one gets. The descriptor holds none.
///
/// # Errors
/// Those of fcntl(2).
pub(super) fn is_open_elsewhere(fd: BorrowedFd<'_>) -> io::Result<bool> {
    is_refused(fd, FileLease::Write)
}

/// The same by a descriptor that has just got a lease for reading, on which nobody relies yet, and keeps it.
///
/// # Errors
/// Those of fcntl(2). `WouldBlock`: somebody waits to write by now, so that the stronger lease stays until it is given
/// back.
fn is_read_elsewhere(fd: BorrowedFd<'_>) -> io::Result<bool> {
    let single = sys::set_lease(fd, FileLease::Write)?;
    if single && !sys::set_lease(fd, FileLease::Read)? {
        return Err(io::ErrorKind::WouldBlock.into());
    }
    Ok(!single)
}

fn is_refused(fd: BorrowedFd<'_>, lease: FileLease) -> io::Result<bool> {
    // Who opens the file between the two calls waits that long, and this process is told of it. This signal
    // is ignored by default.
    sys::tell_by(fd, libc::SIGURG, None)?;
    if !sys::set_lease(fd, lease)? {
        return Ok(true);
    }
    sys::set_lease(fd, FileLease::None)?;
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kernel_that_lets_writers_through_too_early_is_recognised() {
        let longest = Duration::from_secs(15);
        for (waits, enough) in
            [("45\n", true), ("15\n", true), ("14\n", false), ("0\n", true), ("", false)]
        {
            assert_eq!(is_enough(waits, longest), enough, "{waits:?}");
        }
    }
}
