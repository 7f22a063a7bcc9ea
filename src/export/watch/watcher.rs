//! `Watcher`: the queue of local changes, the marks that fill it, and the thread that waits for it.
//!
//! File systems are marked by that thread, since those that serve files have not the right to.
//!
//! Lock order; `wake` is taken without the others:
//!   `Watcher::mounted`
//!     `Watcher::marks`
//!       `Watcher::requests`, or that of `Groups`

use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use foldhash::{HashMap, HashMapExt};
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use smallvec::SmallVec;

use super::groups::{Groups, Marked};
use super::marks::{Idle, Marks};
use super::sys::{self, Event, Fid};
use super::visits::Mounted;
use super::{Changed, LocalChanges, Used, kinds, room};
use crate::clock::since_boot;
use crate::export::btrfs;
use crate::export::mountinfo::{self, MountLine};
use crate::export::mounts::{FsKey, Mount, Mounts, path_of};
use crate::export::numbers::{Identity, Numbers};
use crate::export::tree::Found;
use crate::sync::Mutex;
use crate::types::{FileId, InodeNo};

/// How long the thread lets changes gather. A process that writes without pause would wake it for each;
/// meanwhile the kernel makes one event of all changes of one name.
const GATHERING: Duration = Duration::from_millis(1);

/// How long after this process has looked, and found what it had changed itself, it is expected to look again without
/// being woken.
const BUSY: Duration = Duration::from_millis(2);

/// Read at first: what a request has changed itself, and a little more.
const FEW: usize = 4 * 1024;

/// Read at once where there is more: some hundreds of events.
const MANY: usize = 64 * 1024;

/// No event is longer: it has two file handles and two names at most (fanotify(7)).
const LONGEST_EVENT: usize = 1024;

/// Most reads of one look: more than the queue can hold.
const MOST_READS: usize = 128;

/// Notices local changes of one tree.
pub(super) struct Watcher {
    groups: Groups,
    /// Readable when mounts change: each says so once to whoever waits on it.
    mounts: File,
    place: PathBuf,
    /// What was mounted below the tree.
    mounted: Mutex<Mounted>,
    marks: Mutex<Marks>,
    requests: Mutex<Vec<Request>>,
    knock: OwnedFd,
    over: AtomicBool,
    /// Somebody takes away the marks that nobody wants.
    pub(super) is_thinning: AtomicBool,
    /// Of this process.
    pid: u32,
    /// When this process found changes of its own, in milliseconds.
    own_at: AtomicU64,
    wake: Mutex<Box<dyn Fn() + Send>>,
}

/// What the thread is asked for.
enum Request {
    /// To mark a file system.
    Mark { door: OwnedFd, done: mpsc::Sender<std::io::Result<()>> },
    /// To take the marks of all file systems away.
    Unmark,
}

// === impl Watcher ===

impl Watcher {
    /// Begins to notice; nothing is marked yet. `wake` is called by a thread of its own when there is
    /// something to be read. The tree lies at `place`; of so many files at `most` writes are noticed.
    pub(super) fn start(
        place: PathBuf,
        most: usize,
        wake: Box<dyn Fn() + Send>,
    ) -> std::io::Result<Arc<Self>> {
        let (common, most) = match sys::uncounted_group() {
            Ok(group) => (group, most),
            Err(_) => (sys::group()?, most.min(room::if_counted())),
        };
        let watcher = Arc::new(Self {
            groups: Groups::new(common),
            mounts: mountinfo::open()?,
            mounted: Mutex::new(Mounted::new(mounts_below(&place)?)),
            marks: Mutex::new(Marks::new(most)),
            place,
            requests: Mutex::default(),
            knock: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
            is_thinning: AtomicBool::new(false),
            over: AtomicBool::new(false),
            pid: std::process::id(),
            own_at: AtomicU64::new(0),
            wake: Mutex::new(wake),
        });
        let mounts = mountinfo::open()?;
        let waiting = Arc::clone(&watcher);
        std::thread::Builder::new()
            .name("mfsd-watch".to_owned())
            .spawn(move || waiting.wait(&mounts))?;
        Ok(watcher)
    }

    /// Has another told of changes.
    pub(super) fn set_wake(&self, wake: Box<dyn Fn() + Send>) {
        *self.wake.lock() = wake;
    }

    /// Ends the thread.
    pub(super) fn stop(&self) {
        self.over.store(true, Ordering::Release);
        self.knock();
    }

    /// What is watched.
    pub(super) const fn marks(&self) -> &Mutex<Marks> {
        &self.marks
    }

    /// Marks the file system of a mount. Since when it is watched; `None` if it cannot be.
    pub(super) fn mark_file_system(&self, mount: &Mount) -> Option<u64> {
        let (fs, door) = (mount.key.fs, mount.handles()?);
        let marked = btrfs::top_level(door).and_then(|whole| {
            let door = whole.as_ref().map_or(door, AsFd::as_fd);
            let fsid = kinds::watchable(door)?;
            self.marks.lock().expect(fsid, fs);
            self.ask_for_mark(door)
        });
        marked.inspect_err(|error| self.refuse(fs, door, &error.to_string())).ok()?;
        let mut marks = self.marks.lock();
        // With every mark, which goes when that is unmounted: all may have been forgotten since the reading was noted.
        marks.visits.add_mount(mount.key, mount.id());
        Some(marks.add_file_system(fs))
    }

    /// The file system that `door` lies in cannot be watched.
    pub(super) fn refuse(&self, fs: FsKey, door: BorrowedFd<'_>, why: &str) {
        tracing::info!(
            "{}: mounts remember nothing of this file system, since its local changes cannot be noticed: {why}",
            path_of(door).unwrap_or_default().display()
        );
        self.marks.lock().refuse(fs);
    }

    /// Marks a file for a reading that began then. Since when what is written to it
    /// is noticed; `None` if no mark is to be had.
    pub(super) fn mark_file(
        &self,
        ino: InodeNo,
        file: &FileId,
        found: &Found,
        began: u64,
    ) -> Option<u64> {
        let mut marks = self.marks.lock();
        if let Some(since) = marks.use_file(ino, began) {
            return Some(since);
        }
        if marks.is_full() {
            return None;
        }
        // Under the lock: else it could be taken away again by who has just forgotten it.
        match self.groups.mark_file(found.as_fd()) {
            Ok(Marked::AsBefore) => {}
            Ok(Marked::FirstOf(fsid)) => {
                marks.expect(fsid, found.mount.key.fs);
                // This thread has not the right to make an uncounted group.
                let most = room::if_counted();
                if marks.narrow(most) {
                    tracing::info!(
                        "with subvolumes of Btrfs mounts may remember {most} files, half of fs.fanotify.max_user_marks"
                    );
                }
                self.knock();
            }
            Err(error) => {
                tracing::debug!("writes to a file cannot be noticed: {error}");
                return None;
            }
        }
        marks.visits.add_mount(found.mount.key, found.mount.id());
        Some(marks.add_file(ino, file.clone(), began))
    }

    /// Takes the mark of a file away, unless somebody relies on it again. `fd` is open on it; without, it is
    /// gone, and its mark with it.
    pub(super) fn unmark_file(&self, idle: &Idle, fd: Option<BorrowedFd<'_>>) {
        let mut marks = self.marks.lock();
        if marks.remove_idle(idle)
            && let Some(fd) = fd
            && let Err(error) = self.groups.unmark_file(fd)
        {
            tracing::debug!("a file was not marked: {error}");
        }
    }

    /// Takes all marks away if nothing was read for so long and `unwanted` says so.
    pub(super) fn unmark_all(&self, idle: Duration, unwanted: impl FnOnce() -> bool) -> bool {
        let mut marks = self.marks.lock();
        if !marks.is_idle(idle) || !unwanted() {
            return false;
        }
        self.forget(&mut marks);
        marks.note_unmarked();
        // Under the lock: who wants a mark from now on asks for it after this.
        self.requests.lock().push(Request::Unmark);
        drop(marks);
        self.knock();
        true
    }

    fn forget(&self, marks: &mut Marks) {
        marks.forget();
        if let Err(error) = self.groups.all().try_for_each(sys::unmark_files) {
            tracing::warn!("marks of files cannot be taken away: {error}");
        }
    }

    /// What was changed since the last look; of each file once, or twice in a subvolume.
    pub(super) fn look(&self, numbers: &Numbers, mounts: &Mounts, direct: u32) -> LocalChanges {
        let mut changes = LocalChanges::default();
        let mut fds = self.sources(&self.mounts);
        let polled = poll(&mut fds, Some(&Timespec { tv_sec: 0, tv_nsec: 0 }));
        let may_be_ready = |fd: &PollFd<'_>| polled.is_err() || is_ready(fd);
        changes.anything = may_be_ready(&fds[0]) && self.mounts_changed(mounts);
        let groups = fds[1..].iter().filter(|group| may_be_ready(group));
        let groups: SmallVec<[_; 4]> = groups.map(AsFd::as_fd).collect();
        if !groups.is_empty() {
            self.read_all(&groups, numbers, direct, &mut changes);
        }
        changes
    }

    /// What tells of changes: the list of mounts, then each group.
    fn sources<'a>(&'a self, mounts: &'a File) -> SmallVec<[PollFd<'a>; 8]> {
        let groups = self.groups.all().map(|group| PollFd::from_borrowed_fd(group, PollFlags::IN));
        [PollFd::new(mounts, PollFlags::PRI)].into_iter().chain(groups).collect()
    }

    /// Whether something was mounted or unmounted below the tree, where that matters. A mark goes with its file system: what
    /// is mounted there now is marked anew before anything is read in it.
    fn mounts_changed(&self, mounts: &Mounts) -> bool {
        let now = mounts_below(&self.place).unwrap_or_default();
        if self.mounted.lock().is(&now) {
            return false;
        }
        mounts.look_at_options();
        let visited = self.marks.lock().visits.mounts();
        let has_entered = |directory: &_| self.marks.lock().visits.has_entered(directory);
        if !self.mounted.lock().change(&self.place, now, &visited, has_entered) {
            return false;
        }
        let mut marks = self.marks.lock();
        self.forget(&mut marks);
        marks.forget_deleted();
        true
    }

    /// Whether a subvolume was deleted in which something was read. No event tells of its files, nor can their marks be
    /// found any more, which keep its space from being freed.
    fn subvolume_deleted(&self, event: &Event) -> bool {
        let is_deleted =
            |(_, file): &&Fid| event.mask & libc::FAN_DELETE != 0 && btrfs::is_root(file);
        let Some((fsid, root)) = event.file.as_ref().filter(is_deleted) else { return false };
        let mut marks = self.marks.lock();
        let was_read =
            btrfs::subvolume_of(root).is_some_and(|it| marks.remove_subvolume(*fsid, it));
        if was_read {
            self.forget(&mut marks);
        }
        was_read
    }

    fn read_all(
        &self,
        groups: &[BorrowedFd<'_>],
        numbers: &Numbers,
        direct: u32,
        changes: &mut LocalChanges,
    ) {
        let (mut others, mut own, mut used) = (HashMap::new(), HashMap::new(), HashMap::new());
        let mut directly = HashMap::new();
        for group in groups {
            drain(*group, |event| {
                let Some(event) = event else {
                    changes.anything = true;
                    return;
                };
                changes.anything |= self.subvolume_deleted(&event);
                let is_own = u32::try_from(event.pid) == Ok(self.pid);
                if let Some((fid, pid, bits)) = using(&event).filter(|_| !is_own) {
                    *used.entry((fid, pid)).or_insert(0) |= bits;
                }
                let is_written = event.mask & (libc::FAN_MODIFY | libc::FAN_CLOSE_WRITE) != 0;
                let is_direct = direct != 0 && u32::try_from(event.pid) == Ok(direct);
                let by = match () {
                    () if is_own => &mut own,
                    () if is_direct && !is_written => &mut directly,
                    () => &mut others,
                };
                for (fid, (names, itself)) in touched(event, is_own) {
                    let so_far = by.entry(fid).or_insert((false, false));
                    *so_far = (so_far.0 | names, so_far.1 | itself);
                }
            });
        }
        if !own.is_empty() {
            self.own_at.store(milliseconds(), Ordering::Relaxed);
        }
        let marks = self.marks.lock();
        let changed = |((fsid, handle), (names, itself)): (Fid, (bool, bool))| {
            let fs = marks.named(fsid)?;
            let ino: InodeNo = numbers.of(&Identity::Handle(fs, &handle));
            Some(Changed { ino, names, itself })
        };
        changes.others = others.into_iter().filter_map(changed).collect();
        changes.own = own.into_iter().filter_map(changed).collect();
        changes.direct = directly.into_iter().filter_map(changed).collect();
        let in_use = |(((fsid, handle), pid), bits): ((Fid, i32), u64)| {
            let fs = marks.named(fsid)?;
            let ino: InodeNo = numbers.of(&Identity::Handle(fs, &handle));
            let (opened, closed) = (bits & libc::FAN_OPEN != 0, bits & libc::FAN_CLOSE != 0);
            Some(Used { ino, pid, opened, closed })
        };
        changes.used = used.into_iter().filter_map(in_use).collect();
    }

    /// The thread: waits for changes and requests.
    fn wait(&self, mounts: &File) {
        while !self.over.load(Ordering::Acquire) {
            let mut fds = self.sources(mounts);
            fds.push(PollFd::new(&self.knock, PollFlags::IN));
            if poll(&mut fds, None).is_err() {
                continue; // interrupted
            }
            fds.pop();
            self.serve_requests();
            if fds.iter().any(is_ready) {
                // Whoever serves requests looks after each.
                if is_ready(&fds[0]) || !self.is_busy() {
                    (self.wake.lock())();
                }
                self.pause(GATHERING);
                // Each request would wake this thread for nothing.
                while self.is_busy() && self.pause(BUSY) {}
            }
        }
    }

    fn is_busy(&self) -> bool {
        let since = milliseconds().saturating_sub(self.own_at.load(Ordering::Relaxed));
        u128::from(since) <= BUSY.as_millis()
    }

    /// Sleeps, whatever changes meanwhile; `false` if somebody has knocked.
    fn pause(&self, time: Duration) -> bool {
        let mut fds = [PollFd::new(&self.knock, PollFlags::IN)];
        let time = Timespec { tv_sec: 0, tv_nsec: time.subsec_nanos().into() };
        poll(&mut fds, Some(&time)) == Ok(0)
    }

    fn serve_requests(&self) {
        let _ = rustix::io::read(&self.knock, &mut [0; 8]);
        for request in std::mem::take(&mut *self.requests.lock()) {
            match request {
                Request::Mark { door, done } => {
                    // Who asked waits for it.
                    let _ = done.send(sys::mark_file_system(self.groups.common(), door.as_fd()));
                }
                Request::Unmark => {
                    if let Err(error) = sys::unmark_file_systems(self.groups.common()) {
                        tracing::warn!("marks of file systems cannot be taken away: {error}");
                    }
                }
            }
        }
    }

    /// Has the thread mark a file system, after all that it was asked for before.
    pub(super) fn ask_for_mark(&self, door: BorrowedFd<'_>) -> std::io::Result<()> {
        let door = rustix::io::fcntl_dupfd_cloexec(door, 0)?;
        let (done, answer) = mpsc::channel();
        self.requests.lock().push(Request::Mark { door, done });
        self.knock();
        answer.recv().unwrap_or_else(|_| Err(std::io::ErrorKind::BrokenPipe.into()))
    }

    fn knock(&self) {
        // Full, it is readable all the same.
        let _ = rustix::io::write(&self.knock, &1_u64.to_ne_bytes());
    }
}

impl std::fmt::Debug for Watcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watcher").field("place", &self.place).finish_non_exhaustive()
    }
}

fn is_ready(fd: &PollFd<'_>) -> bool {
    !fd.revents().is_empty()
}

/// Takes the events out of a group; `None` stands for those that were missed.
fn drain(group: BorrowedFd<'_>, mut take: impl FnMut(Option<Event>)) {
    let mut buffer = vec![0; FEW];
    for _ in 0..MOST_READS {
        let len = match sys::read(group, &mut buffer) {
            Ok(len) => len,
            Err(error) => {
                tracing::warn!("local changes cannot be read: {error}");
                return take(None);
            }
        };
        sys::events(&buffer[..len]).into_iter().for_each(&mut take);
        // The kernel stops where the next one has no room, or there is none.
        if len + LONGEST_EVENT <= buffer.len() {
            return;
        }
        buffer.resize(MANY, 0);
    }
}

fn milliseconds() -> u64 {
    u64::try_from(since_boot().as_millis()).unwrap_or(u64::MAX)
}

/// The file that an event says was opened or closed, by whom, and which of it.
fn using(event: &Event) -> Option<(Fid, i32, u64)> {
    let bits = event.mask & (libc::FAN_OPEN | libc::FAN_CLOSE);
    let file = event.file.clone().filter(|_| bits != 0)?;
    Some((file, event.pid, bits))
}

/// The files that an event concerns; whether names in them, and whether themselves.
fn touched(event: Event, own: bool) -> impl Iterator<Item = (Fid, (bool, bool))> {
    const NAMES: u64 =
        libc::FAN_CREATE | libc::FAN_DELETE | libc::FAN_MOVED_FROM | libc::FAN_MOVED_TO;
    let Event { mask, directory, file, .. } = event;
    let named = mask & NAMES != 0;
    // A new file is new to everybody; a new link also changes the attributes, and says so.
    let attributes = libc::FAN_DELETE | libc::FAN_MOVED_FROM | libc::FAN_MOVED_TO;
    // What this process wrote it has announced; that it closes a file says nothing more.
    let unseen = if own { 0 } else { libc::FAN_CLOSE_WRITE };
    let content = libc::FAN_ATTRIB | libc::FAN_MODIFY | unseen;
    let removed_directory = mask & libc::FAN_DELETE != 0 && mask & libc::FAN_ONDIR != 0;
    let changed = mask & (attributes | content) != 0;
    // A change of a directory itself names it as its own directory.
    let (parent, file) = match (named, file) {
        (true, file) => (directory, file),
        (false, Some(file)) => (None, Some(file)),
        (false, None) => (None, directory),
    };
    let file = file.filter(|_| changed).map(|file| (file, (removed_directory, true)));
    parent.map(|parent| (parent, (true, false))).into_iter().chain(file)
}

fn mounts_below(place: &PathBuf) -> std::io::Result<Vec<MountLine>> {
    let mut lines = mountinfo::read()?;
    lines.retain(|line| line.place.starts_with(place) || place.starts_with(&line.place));
    Ok(lines)
}
