//! Watches: what processes of a job have the kernel tell them of (inotify(7)). The image of a watch holds the name of
//! the file, which CRIU asks of the kernel. Names that the kernel has forgotten are looked for here before the job is
//! frozen: in a few directories, since a whole tree could take hours.

use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use mfs::export::{KernelHandle, open_by_handle};
use mfs::procfs;
use rustix::fs::{
    AtFlags, Dir, Mode, OFlags, ResolveFlags, StatxFlags, makedev, open, openat, openat2, statx,
};
use rustix::io::Errno;

use super::image::{self, Value, entries, fields};
use super::obstacles::Obstacle;
use super::{criu, processes};

/// How long it is looked for names: the home may not answer.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);

/// In how many directories a name is looked for, and among how many names.
const MOST_DIRECTORIES: usize = 64;
const MOST_NAMES: usize = 20_000;

/// Flags of a watch that tells once (inotify(7), IN_ONESHOT).
const ONCE: u32 = 1 << 31;

/// In `file_entry` (CRIU's images/fdinfo.proto): what is watched through a descriptor.
const WATCHES: u64 = 13;
/// In `inotify_file_entry` (images/fsnotify.proto): a watch.
const WATCH: u64 = 5;
/// In `inotify_wd_entry`: the file.
const FILE: u64 = 7;
/// In `fh_entry` (images/fh.proto): its name.
const NAME: u64 = 4;

/// What CRIU says of events that are not in the images, since nobody can read them for the job.
const DROPPED: &str = "inotify events will be dropped";

/// What the job has not read goes along in no image; a moment later it has read it.
#[derive(Debug, thiserror::Error)]
#[error("it has not read yet what its watches (inotify) have seen")]
pub(super) struct Unread;

/// A watch, as a descriptor of a process has it (proc_pid_fdinfo(5)).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Watch {
    /// The file system, as stat(2) has it.
    device: u64,
    /// The file in it.
    ino: u64,
    /// It tells once.
    is_once: bool,
    /// The file, as name_to_handle_at(2) has it.
    kind: i32,
    handle: Vec<u8>,
}

/// A mount of a job (proc_pid_mountinfo(5)).
#[derive(Debug, PartialEq, Eq)]
struct Mount {
    device: u64,
    place: PathBuf,
    kind: String,
}

/// The tree that a job sees.
struct Tree {
    root: OwnedFd,
    mounts: Vec<Mount>,
}

/// Looks at the watches of all processes of a job. From a thread that may block.
///
/// # Errors
/// One of them ties it to this node.
pub(super) fn look(first: u32) -> Result<(), Obstacle> {
    let watches = of(first);
    if watches.is_empty() {
        return Ok(());
    }
    // A job that ends just now is no obstacle.
    let Ok(tree) = Tree::of(first) else { return Ok(()) };
    let mut nameless = Vec::new();
    let mut known = Vec::new();
    for watch in &watches {
        if watch.is_once {
            return Err(Obstacle::WatchesOnce);
        }
        let mount = tree.mounts.iter().find(|mount| mount.device == watch.device);
        match mount.map(|mount| mount.kind.as_str()) {
            Some("fuse.mfs") => match tree.name(watch) {
                Some(name) => known.push(name),
                None => nameless.push(watch),
            },
            // CRIU takes all of it along, names included.
            Some("tmpfs") => {}
            _ => {
                let place = mount.map_or(Path::new("?"), |mount| &mount.place);
                return Err(Obstacle::WatchesNode(place.display().to_string()));
            }
        }
    }
    if !nameless.is_empty() {
        tree.look_for(&nameless, candidates(first, &known));
    }
    let found = nameless.into_iter().all(|watch| tree.name(watch).is_some());
    if found { Ok(()) } else { Err(Obstacle::WatchesNameless) }
}

/// Checks that images have all that belongs to the watches.
///
/// # Errors
/// `Unread`, or a sentence: the job is to run on.
pub(super) fn check(images: &Path) -> anyhow::Result<()> {
    if procfs::read(images.join(criu::DUMP_LOG)).unwrap_or_default().contains(DROPPED) {
        return Err(Unread.into());
    }
    let image = match fs::read(images.join(image::FILES)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        image => image?,
    };
    match are_named(&image) {
        Some(true) => Ok(()),
        Some(false) => Err(Obstacle::WatchesNameless.into()),
        None => anyhow::bail!("files.img is not as it should be"),
    }
}

/// Whether every watched file has a name there. Without, another kernel would take the number of the file for one of
/// its own. `None`: it is no image.
fn are_named(image: &[u8]) -> Option<bool> {
    /// The messages in this field of a message.
    fn of(message: &[u8], number: u64) -> Option<Vec<&[u8]>> {
        let mut found = Vec::new();
        for field in fields(message) {
            match field? {
                image::Field { number: n, value: Value::Bytes(bytes), .. } if n == number => {
                    found.push(bytes);
                }
                _ => {}
            }
        }
        Some(found)
    }
    for entry in entries(image) {
        for watches in of(entry?, WATCHES)? {
            for watch in of(watches, WATCH)? {
                for file in of(watch, FILE)? {
                    if of(file, NAME)?.is_empty() {
                        return Some(false);
                    }
                }
            }
        }
    }
    Some(true)
}

/// All that the processes of a job watch.
fn of(first: u32) -> BTreeSet<Watch> {
    let mut found = BTreeSet::new();
    for process in processes::of(first) {
        for (number, target) in open_files(process) {
            if target.as_os_str() == "anon_inode:inotify" {
                let text = procfs::read(format!("/proc/{process}/fdinfo/{number}"));
                found.extend(text.unwrap_or_default().lines().filter_map(Watch::of));
            }
        }
    }
    found
}

/// Descriptors of a process, and what they lead to.
fn open_files(process: u32) -> impl Iterator<Item = (String, PathBuf)> {
    let open = fs::read_dir(format!("/proc/{process}/fd"));
    open.into_iter().flatten().flatten().filter_map(|entry| {
        let target = fs::read_link(entry.path()).ok()?;
        Some((entry.file_name().to_str()?.to_owned(), target))
    })
}

/// Directories in which programs watch files: those where they are, of files that they have open, and those around
/// what else they watch.
fn candidates(first: u32, watched: &[PathBuf]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for process in processes::of(first) {
        found.extend(fs::read_link(format!("/proc/{process}/cwd")));
        for (_, target) in open_files(process).filter(|(_, target)| target.is_absolute()) {
            found.extend(target.parent().map(Path::to_owned));
            found.push(target);
        }
    }
    for name in watched {
        found.push(name.clone());
        found.extend(name.parent().map(Path::to_owned));
    }
    let mut seen = HashSet::new();
    found.retain(|directory| seen.insert(directory.clone()));
    found.truncate(MOST_DIRECTORIES);
    found
}

// === impl Watch ===

impl Watch {
    /// `inotify wd:1 ino:2b sdev:6c mask:7fe ignored_mask:0 fhandle-bytes:c fhandle-type:81 f_handle:0aa3df`, all of it
    /// hexadecimal.
    fn of(line: &str) -> Option<Self> {
        let line = line.strip_prefix("inotify ")?;
        let field = |name: &str| {
            line.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix(':'))
        };
        let number = |name| u64::from_str_radix(field(name)?, 16).ok();
        let device = number("sdev")?;
        let hex = field("f_handle")?;
        let byte = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
        Some(Self {
            // As the kernel has it inside: 20 bits for the minor number.
            device: makedev((device >> 20) as u32, (device & 0xf_ffff) as u32),
            ino: number("ino")?,
            is_once: number("mask")? & u64::from(ONCE) != 0,
            kind: i32::try_from(number("fhandle-type")?).ok()?,
            handle: (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>()?,
        })
    }
}

// === impl Mount ===

impl Mount {
    fn of(line: &str) -> Option<Self> {
        let mut fields = line.split(' ');
        let (major, minor) = fields.nth(2)?.split_once(':')?;
        let place = fields.nth(1)?.replace("\\040", " ");
        let kind = fields.skip_while(|field| *field != "-").nth(1)?.to_owned();
        let device = makedev(major.parse().ok()?, minor.parse().ok()?);
        Some(Self { device, place: place.into(), kind })
    }
}

// === impl Tree ===

impl Tree {
    fn of(first: u32) -> io::Result<Self> {
        let mounts = procfs::read(format!("/proc/{first}/mountinfo"))?;
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = open(format!("/proc/{first}/root"), flags, Mode::empty())?;
        Ok(Self { root, mounts: mounts.lines().filter_map(Mount::of).collect() })
    }

    /// The name that the kernel knows of a watched file, if it is its name still.
    fn name(&self, watch: &Watch) -> Option<PathBuf> {
        let of_it = self.mounts.iter().filter(|mount| mount.device == watch.device);
        of_it.filter_map(|mount| self.name_below(mount, watch)).next()
    }

    fn name_below(&self, mount: &Mount, watch: &Watch) -> Option<PathBuf> {
        let place = self.open(&mount.place, OFlags::RDONLY | OFlags::DIRECTORY).ok()?;
        let handle = KernelHandle::new(watch.kind, &watch.handle);
        let file = open_by_handle(place.as_fd(), &handle, OFlags::PATH | OFlags::CLOEXEC).ok()?;
        let name = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).ok()?;
        match self.open(&name, OFlags::PATH | OFlags::NOFOLLOW) {
            Ok(found) => is_file(&found, watch).then_some(name),
            // What this node's root may not see, CRIU looks at in the name of the job's user.
            Err(Errno::ACCESS | Errno::PERM) => Some(name),
            Err(_) => None,
        }
    }

    /// Opens something by the name that it has for the job.
    fn open(&self, name: &Path, flags: OFlags) -> rustix::io::Result<OwnedFd> {
        let inside = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        openat2(&self.root, name, flags | OFlags::CLOEXEC, Mode::empty(), inside)
    }

    /// Looks for watched files in these directories. The kernel knows the names of those that are found from then on.
    fn look_for(&self, watches: &[&Watch], directories: Vec<PathBuf>) {
        let mut names = 0;
        for directory in directories {
            let opened = self.open(&directory, OFlags::RDONLY | OFlags::DIRECTORY);
            let Ok(opened) = opened else { continue };
            let Ok(entries) = Dir::read_from(&opened) else { continue };
            for entry in entries.flatten() {
                names += 1;
                if names > MOST_NAMES {
                    return;
                }
                if watches.iter().any(|watch| watch.ino == entry.ino()) {
                    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                    let _ = openat(&opened, entry.file_name(), flags, Mode::empty());
                }
            }
        }
    }
}

/// Whether what was opened is what is watched.
fn is_file(found: &OwnedFd, watch: &Watch) -> bool {
    statx(found, c"", AtFlags::EMPTY_PATH, StatxFlags::INO).is_ok_and(|stat| {
        stat.stx_ino == watch.ino && makedev(stat.stx_dev_major, stat.stx_dev_minor) == watch.device
    })
}

#[cfg(test)]
mod tests {
    use super::image::{HEAD, put_bytes, put_entry, put_number};
    use super::*;

    #[test]
    fn lines_of_the_kernel_are_understood() {
        let line = "inotify wd:5 ino:13dfa30a41bf91db sdev:10006c mask:800007fe ignored_mask:0 fhandle-bytes:c \
                    fhandle-type:81 f_handle:0aa3df13db91bf4100000000";
        let watch = Watch::of(line).unwrap();
        assert_eq!((watch.device, watch.ino), (makedev(1, 0x6c), 0x13df_a30a_41bf_91db));
        assert_eq!((watch.kind, watch.handle.len(), watch.is_once), (0x81, 12, true));
        assert_eq!(watch.handle[..2], [0x0a, 0xa3]);
        assert_eq!(Watch::of("pos:\t0"), None);
        assert_eq!(Watch::of("inotify wd:5 ino:zz"), None);
        let line = "40 31 0:37 /n1 /a\\040b rw,relatime shared:7 - fuse.mfs mfs rw";
        let mount = Mount::of(line).unwrap();
        assert_eq!(
            mount,
            Mount { device: makedev(0, 37), place: "/a b".into(), kind: "fuse.mfs".into() }
        );
        assert_eq!(Mount::of("40 31"), None);
    }

    #[test]
    fn images_without_a_name_are_found() {
        let image = |name: Option<&[u8]>| {
            let (mut file, mut watch, mut watches, mut entry) = (vec![], vec![], vec![], vec![]);
            put_number(&mut file, 1, 12);
            name.iter().for_each(|name| put_bytes(&mut file, NAME, name));
            put_bytes(&mut watch, FILE, &file);
            put_bytes(&mut watches, WATCH, &watch);
            put_bytes(&mut entry, WATCHES, &watches);
            let mut image = vec![0; HEAD];
            put_entry(&mut image, &entry);
            image
        };
        assert_eq!(are_named(&image(Some(b"/data"))), Some(true));
        assert_eq!(are_named(&image(None)), Some(false));
        assert_eq!(are_named(&[0; HEAD]), Some(true));
        assert_eq!(are_named(&[0; 3]), None);
    }

    #[test]
    fn unread_events_are_told_apart() {
        let images = tempfile::tempdir().unwrap();
        check(images.path()).unwrap();
        let log = "(00.01) Warn  (criu/fsnotify.c:289): fsnotify: The 0x00000b inotify events will be dropped\n";
        fs::write(images.path().join(criu::DUMP_LOG), log).unwrap();
        assert!(check(images.path()).unwrap_err().is::<Unread>());
    }
}
