//! A process beside mfsd that keeps for the next one the files that peers have open.
//!
//! A file that is open lives on after its last name was removed, until the last descriptor is closed; those of a
//! process that ends are closed by the kernel. The files of peers would end with a restart of mfsd, and with them
//! every temporary file that a program has removed at once. So the caretaker shares mfsd's table of descriptors
//! (clone(2), CLONE_FILES): it needs no word of any open, and what mfsd had open when it ended, however it ended, is
//! there still. It closes nearly all but the files of peers at once, and hands these to the next mfsd, which waits for it.
//! If there are none, or nobody has come for them, it ends. Those that have a name are there without it, too, unless
//! they lose it meanwhile: it lets go of them sooner, so that their file systems can be unmounted.
//!
//! Before all that it notes what those are like that mfsd was just changing (`rpc::note_cut_short`).
//!
//! The caretaker does nothing while mfsd lives. systemd must not end it with mfsd: `KillMode=process`.

mod heir;
mod sys;

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io::{self, IoSlice, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use mfs::clock;
use mfs::config::paths;
use mfs::export::{InodeKey, inode_key};
use mfs::failpoint::{self, Point};
use mfs::types::{DataVersion, Timestamp};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, StatxFlags, StatxTimestamp};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use rustix::process::{Pid, PidfdFlags, pidfd_open};

use self::sys::Split;
use crate::rpc;

/// What the process calls itself, for ps(1).
const NAME: &std::ffi::CStr = c"mfs-caretaker";

/// How long the next mfsd has to come for files without a name. Mounts that wait for their node open again what they
/// had open for less long.
const PATIENCE: Duration = Duration::from_secs(60);

/// How long it has to come for files with a name: enough for a restart.
const SOON: Duration = Duration::from_secs(10);

/// What comes with a descriptor.
const FILE: u8 = 0;

/// What comes without one: mfsd lives, there is nothing to be had.
const LIVES: u8 = 1;

/// The process itself.
struct Caretaker {
    mfsd: OwnedFd,
    listener: UnixListener,
    path: PathBuf,
    /// Directories whose files mfsd has open for itself; the runtime directory first.
    own: [PathBuf; 3],
    /// Opened while there are descriptors left.
    table: Dir,
    nowhere: File,
}

/// The socket where the next mfsd finds the caretaker.
fn socket(runtime: &Path) -> PathBuf {
    runtime.join("heir.sock")
}

/// Takes what the caretaker of the mfsd before has kept, and starts that of this one, which has one thread yet.
pub(crate) fn relieve(runtime: &Path, state: &Path) -> Vec<OwnedFd> {
    // Where one runs, this one is about to say so, and ends.
    let Some(files) = heir::inherit(runtime) else { return Vec::new() };
    if let Err(error) = start(runtime, state) {
        tracing::warn!(
            "a restart of mfsd will end the removed files that peers have open: {error}"
        );
    }
    files
}

fn start(runtime: &Path, state: &Path) -> io::Result<()> {
    paths::make_runtime(runtime)?;
    let path = socket(runtime);
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    let own = [std::path::absolute(runtime)?, std::path::absolute(state)?, "/proc".into()];
    let mfsd = rustix::process::getpid();
    match sys::split()? {
        Split::Own => {
            // The number belongs to both; the caretaker needs it.
            std::mem::forget(listener);
            Ok(())
        }
        Split::Beside => {
            let ended = Caretaker::new(mfsd, listener, path, own).and_then(Caretaker::watch);
            std::process::exit(i32::from(ended.is_err()))
        }
    }
}

// === impl Caretaker ===

impl Caretaker {
    fn new(
        mfsd: Pid,
        listener: UnixListener,
        path: PathBuf,
        own: [PathBuf; 3],
    ) -> io::Result<Self> {
        sys::ignore_signals();
        // Fails only for the leader of a process group, which it is not.
        let _ = rustix::process::setsid();
        let _ = rustix::thread::set_name(NAME);
        std::env::set_current_dir("/")?;
        Ok(Self {
            mfsd: pidfd_open(mfsd, PidfdFlags::empty())?,
            listener,
            path,
            own,
            table: Dir::new(File::open("/proc/self/fd")?)?,
            nowhere: File::options().read(true).write(true).open("/dev/null")?,
        })
    }

    fn watch(self) -> io::Result<()> {
        while !self.is_over()? {
            // Another mfsd, which was started while this one runs. It may be gone by now.
            let _ = self.listener.accept().and_then(|(mut other, _)| other.write_all(&[LIVES]));
        }
        // A machine that is shut down, or whoever wants to unmount, may end it now.
        sys::heed_signals();
        let Self { mfsd, listener, path, own, table, nowhere } = self;
        let needed = [mfsd.as_fd(), listener.as_fd(), nowhere.as_fd()].map(|fd| fd.as_raw_fd());
        let of_peers = |fd: &OwnedFd| is_file(fd) && !is_below(fd, &own);
        let (opens, others): (Vec<_>, Vec<_>) =
            take_all(table, needed, &nowhere)?.partition(of_peers);
        // At once: a local process need not wait for files that are not leased.
        let versions: HashMap<_, _> = opens.iter().filter_map(version).collect();
        // Connections first: peers wait to hear that mfsd is gone. And mounts of this node must know before locks go (`Reclaims`).
        let groups: Vec<_> = others.into_iter().filter(is_group).collect();
        // Without that there may be a conflict copy that is not needed.
        let [runtime, ..] = &own;
        let _ =
            rpc::note_cut_short(&runtime.join(rpc::WRITERS), |inode| versions.get(&inode).copied());
        let mut files = close(opens)?;
        let mut is_wanted = !files.is_empty() && is_asked(&listener, SOON)?;
        if !is_wanted {
            // What has a name is found by it again, at a later time.
            files.retain(is_removed);
            is_wanted = !files.is_empty() && is_asked(&listener, PATIENCE - SOON)?;
        }
        // Before the next mfsd hears the last word, or that it has come for nothing: it takes the name then.
        let removed = fs::remove_file(path);
        if is_wanted {
            hand_over(&files, &listener.accept()?.0)?;
            failpoint::reach(Point::HandedOver, || "");
        }
        drop((listener, files));
        // Last: that waits while anybody's open on a watched file system does for a permission, as for a virus scanner's.
        drop(groups);
        removed
    }

    /// Waits until mfsd has ended or somebody comes; says whether it has ended.
    fn is_over(&self) -> io::Result<bool> {
        let mut events =
            [PollFd::new(&self.mfsd, PollFlags::IN), PollFd::new(&self.listener, PollFlags::IN)];
        rustix::io::retry_on_intr(|| poll(&mut events, None))?;
        Ok(!events[0].revents().is_empty())
    }
}

/// Takes everything that mfsd had open.
fn take_all(
    mut table: Dir,
    needed: [RawFd; 3],
    nowhere: &File,
) -> io::Result<impl Iterator<Item = OwnedFd> + use<>> {
    // Whoever reads them learns that mfsd has ended.
    rustix::stdio::dup2_stdin(nowhere)?;
    rustix::stdio::dup2_stdout(nowhere)?;
    rustix::stdio::dup2_stderr(nowhere)?;
    let listing = table.fd()?.as_raw_fd();
    let numbers: Vec<RawFd> = std::iter::from_fn(|| table.next()?.ok())
        .filter_map(|entry| entry.file_name().to_str().ok()?.parse().ok())
        .filter(|number| {
            *number > libc::STDERR_FILENO && *number != listing && !needed.contains(number)
        })
        .collect();
    Ok(sys::take(numbers))
}

/// Which file it is, and what it is like.
fn version(fd: &OwnedFd) -> Option<(InodeKey, DataVersion)> {
    let stat = rustix::fs::statx(fd, c"", AtFlags::EMPTY_PATH, StatxFlags::BASIC_STATS).ok()?;
    let time = |time: StatxTimestamp| Timestamp { seconds: time.tv_sec, nanos: time.tv_nsec };
    let (ctime, mtime, size) = (time(stat.stx_ctime), time(stat.stx_mtime), stat.stx_size);
    Some((inode_key(&stat), DataVersion { ctime, mtime, size }))
}

/// Closes files, and keeps O_PATH descriptors of them: these are no opens, so that no lock and no lease of before is left.
fn close(opens: Vec<OwnedFd>) -> io::Result<Vec<OwnedFd>> {
    let mut known = HashSet::new();
    let mut files = Vec::new();
    for fd in opens {
        let stat = rustix::fs::fstat(&fd)?;
        if known.insert((stat.st_dev, stat.st_ino)) {
            files.push(rustix::fs::open(link(&fd), OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?);
        }
    }
    Ok(files)
}

fn is_file(fd: &OwnedFd) -> bool {
    rustix::fs::fstat(fd)
        .is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile)
}

/// Whether it is a group of fanotify(7).
fn is_group(fd: &OwnedFd) -> bool {
    fs::read_link(link(fd)).is_ok_and(|path| path == Path::new("anon_inode:[fanotify]"))
}

fn is_removed(fd: &OwnedFd) -> bool {
    rustix::fs::fstat(fd).is_ok_and(|stat| stat.st_nlink == 0)
}

fn is_below(fd: &OwnedFd, directories: &[PathBuf]) -> bool {
    fs::read_link(link(fd))
        .is_ok_and(|path| directories.iter().any(|directory| path.starts_with(directory)))
}

fn link(fd: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", fd.as_raw_fd())
}

fn is_asked(listener: &UnixListener, patience: Duration) -> io::Result<bool> {
    let until = clock::now() + patience;
    loop {
        let left = until.saturating_duration_since(clock::now());
        let left = Timespec { tv_sec: left.as_secs() as _, tv_nsec: left.subsec_nanos().into() };
        match poll(&mut [PollFd::new(listener, PollFlags::IN)], Some(&left)) {
            Ok(events) => return Ok(events > 0),
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

fn hand_over(files: &[OwnedFd], heir: &UnixStream) -> io::Result<()> {
    for fd in files {
        let fds = [fd.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut attached = SendAncillaryBuffer::new(&mut space);
        attached.push(SendAncillaryMessage::ScmRights(&fds));
        let byte = [IoSlice::new(&[FILE])];
        rustix::io::retry_on_intr(|| sendmsg(heir, &byte, &mut attached, SendFlags::NOSIGNAL))?;
    }
    Ok(())
}
