//! The kernel session of a mount: opens /dev/fuse, mounts with mount(2), serves until the mount is gone.
//!
//! Mounted by ourselves and not by fuser, so that the type is `fuse.mfs`, the source is that of the fstab
//! line, and the place can be detached later.

use std::ffi::{CString, OsStr};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

use fuser::{Session, SessionACL};
use mfs::types::{FileName, InodeNo, OpenFlags};
use rustix::fs::{Advice, AtFlags, Mode, OFlags};
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags};

use crate::contain::Contained;
use crate::escort::Escort;
use crate::fs::inode_map::InodeMap;
use crate::fs::pages::{PageCache, Taken};
use crate::fs::{MountedFs, NameCache};
use crate::guardian::{Guardian, Table};
use crate::notice;
use crate::own_mount::OwnMount;
use crate::port::Port;
use crate::readers::Readers;
use crate::request_size::{self, MAX_READ};

/// The type of these mounts, as findmnt(8) shows it.
pub const FILE_SYSTEM_TYPE: &str = "fuse.mfs";

/// Threads that take requests from the kernel: at least as many, so that a slow start of one does not hold
/// up the others.
const MIN_READERS: usize = 4;

/// How long a directory is looked up again and again that was found at a new place: another rename may be in the way,
/// and takes as long as its home needs.
const LONGEST_LOOK: Duration = Duration::from_secs(10);

/// How often it is looked up without a pause.
const LOOKS_AT_ONCE: u32 = 16;

/// The pause then: whoever is in the way needs the processor, too.
const LOOK_PAUSE: Duration = Duration::from_millis(1);

/// How deep backing files may lie in stacked file systems: not at all. A mapping of a backing file that lies on
/// an overlay shows up under a mount of this process's namespace, since Linux shows only one step of a stack
/// under its own name (`file_user_path`, 6.18); no image of a job that runs from it could be made. With more
/// than 1, besides, nothing could be stacked on this mount.
const STACK_DEPTH: u32 = 1;

/// Where and how to mount.
#[derive(Debug, Clone)]
pub struct Place<'a> {
    /// First field of the fstab line.
    pub source: &'a OsStr,
    /// An existing directory, absolute.
    pub mountpoint: &'a Path,
    /// Flags of mount(2).
    pub flags: MountFlags,
    /// Whether local files may be given to the kernel as backing files (dfsa=1).
    pub backing_files: bool,
    /// Whether the mount gets a guardian; the program must be able to be one.
    pub guarded: bool,
    /// Whether a program that works alone is served on its own processor. Threads of the runtime must begin with
    /// [`mfs::scheduling::start_afresh`] then, or may stay on one.
    pub escort: bool,
}

/// A mount that answers. Dropping it leaves the mount and its threads alone.
#[derive(Debug)]
pub struct KernelMount {
    own: OwnMount,
    device: Arc<OwnedFd>,
    readers: JoinHandle<io::Result<()>>,
    guardian: Option<Arc<Guardian>>,
    takes_backing_files: bool,
}

/// Why there is no mount.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    /// No device.
    #[error("/dev/fuse cannot be opened ({0}): modprobe fuse")]
    Device(io::Error),
    /// mount(2) failed.
    #[error("cannot mount on {}: {error}{}", .mountpoint.display(), remedy(.error))]
    Mount {
        /// Where.
        mountpoint: PathBuf,
        /// What the kernel said.
        error: io::Error,
    },
    /// The source holds a NUL.
    #[error("the source of the mount must not hold a NUL")]
    Source,
    /// The kernel and fuser did not agree.
    #[error("the kernel's FUSE does not work with this program: {0}")]
    Handshake(io::Error),
    /// No threads.
    #[error("the threads of the mount could not be started: {0}")]
    Threads(io::Error),
}

/// The kernel's page cache, through the device; the guardian knows what is in it.
#[derive(Debug)]
struct KernelPages {
    device: File,
    own: OwnMount,
    inodes: Arc<InodeMap>,
    kept: Option<Arc<Table>>,
}

/// The kernel's names, through the mount itself.
#[derive(Debug)]
struct KernelNames {
    own: OwnMount,
}

/// The ways to tell the kernel what it does not ask for.
pub(crate) struct Notifying {
    device: File,
    own: OwnMount,
    kept: Option<Arc<Table>>,
}

// === impl KernelPages ===

impl PageCache for KernelPages {
    fn drop_pages(&self, ino: InodeNo, from: u64, length: u64) {
        match notice::drop_pages(&self.device, ino, from, length) {
            // The kernel has forgotten the file, and its pages with it.
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%ino, %error, "the kernel did not drop pages of a file");
            }
            Ok(()) | Err(_) => {}
        }
    }

    fn ask_again(&self, ino: InodeNo) -> bool {
        match notice::ask_again(&self.device, ino) {
            Ok(()) => true,
            Err(error) if error.kind() == io::ErrorKind::NotFound => !self.inodes.is_told(ino),
            Err(error) => {
                tracing::warn!(%ino, %error, "the kernel does not ask for attributes again");
                true
            }
        }
    }

    fn expire(&self, parent: InodeNo, name: &FileName) {
        match notice::expire(&self.device, parent, name) {
            // It does not know the name any more.
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%parent, %error, "the kernel did not take a name back");
            }
            Ok(()) | Err(_) => {}
        }
    }

    fn see_length(&self, ino: InodeNo) -> Option<u64> {
        let failed = |error: &io::Error| {
            tracing::debug!(%ino, %error, "the kernel did not look how long a file is");
        };
        self.own.look(ino).inspect_err(failed).ok()
    }

    fn advise(
        &self,
        ino: InodeNo,
        advice: (Advice, &[Range<u64>]),
        opens: &mut (dyn FnMut(u32) + Send),
    ) {
        if let Err(error) = self.own.advise(ino, advice, opens) {
            tracing::debug!(%ino, %error, "the kernel takes no advice");
        }
    }

    fn list(&self, ino: InodeNo, opens: &mut (dyn FnMut(u32) + Send)) {
        if let Err(error) = self.own.list(ino, opens) {
            tracing::debug!(%ino, %error, "the kernel was not given the files of a directory");
        }
    }

    fn taken(&self, ino: InodeNo) -> Option<Taken> {
        self.own.taken(ino).ok()
    }

    fn keeps(&self, ino: InodeNo, kept: bool) {
        if let Some(table) = &self.kept {
            table.set(ino, kept);
        }
    }
}

// === impl KernelNames ===

impl NameCache for KernelNames {
    #[expect(clippy::disallowed_methods, reason = "the kernel tells nobody when its lock is free")]
    fn find(&self, parent: InodeNo, name: &FileName, tries: &AtomicU32) {
        let Ok(directory) = self.own.open(parent) else { return };
        let begin = mfs::clock::now();
        while begin.elapsed() < LONGEST_LOOK {
            let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT;
            match rustix::fs::statat(&directory, name.as_os(), flags) {
                // Whoever was in the way does something else for a moment.
                Err(Errno::STALE) if tries.fetch_add(1, Relaxed) < LOOKS_AT_ONCE => {
                    std::thread::yield_now();
                }
                Err(Errno::STALE) => std::thread::sleep(LOOK_PAUSE),
                Ok(_) | Err(_) => break,
            }
        }
    }
}

// === impl KernelMount ===
impl KernelMount {
    /// Mounts `fs`; operations run on `runtime`. When this returns the mount answers.
    ///
    /// # Errors
    /// A sentence for the administrator; nothing stays mounted.
    pub fn begin(
        fs: Arc<MountedFs>,
        place: &Place<'_>,
        runtime: tokio::runtime::Handle,
    ) -> Result<Self, MountError> {
        // Of a backing file the kernel knows only how the program opened it, not how the mount wants it.
        let sync = place.flags.contains(MountFlags::SYNCHRONOUS);
        let port = Port {
            stack_depth: if place.backing_files && !sync { STACK_DEPTH } else { 0 },
            always: if sync { OpenFlags::SYNC | OpenFlags::DSYNC } else { OpenFlags::empty() },
            ..Port::new(fs, runtime, MIN_READERS / 2)
        };
        let (fs, passthrough) = (Arc::clone(&port.fs), Arc::clone(&port.passthrough));
        let (read_ahead, mut notices) = (Arc::clone(&port.read_ahead), None);
        let mount = Self::of(port, place, |Notifying { device, own, kept }| {
            notices = device.try_clone().ok();
            read_ahead.serve(own.connection);
            fs.serve_names(Arc::new(KernelNames { own: own.clone() }));
            let inodes = Arc::clone(&fs.inodes);
            let pages = KernelPages { device, own, inodes, kept };
            fs.cache.pages.serve(Box::new(pages));
        })?;
        fs.probe_absences(|name| {
            let _ = mount.own.look_for(name.as_os()); // it is missing
            notices.is_some_and(|device| notice::expire(&device, InodeNo::ROOT, name).is_ok())
        });
        Ok(Self { takes_backing_files: passthrough.is_offered(), ..mount })
    }

    /// Mounts any file system; its panics are contained.
    pub(crate) fn of(
        inner: impl fuser::Filesystem,
        place: &Place<'_>,
        notify_by: impl FnOnce(Notifying),
    ) -> Result<Self, MountError> {
        let flags = OFlags::RDWR | OFlags::CLOEXEC;
        let device = rustix::fs::open("/dev/fuse", flags, Mode::empty())
            .map_err(|error| MountError::Device(error.into()))?;
        // The kernel looks at its limit when it mounts.
        request_size::raise_limit();
        mount(&device, place)?;
        // From here on an error must take the mount away again.
        let detach = |error| {
            detach(place.mountpoint);
            error
        };
        let unfound = |error| MountError::Mount { mountpoint: place.mountpoint.to_owned(), error };
        let own = OwnMount::at(place.mountpoint).map_err(unfound).map_err(detach)?;
        let readers = std::thread::available_parallelism().map_or(1, usize::from).max(MIN_READERS);
        let mut config = fuser::Config::default();
        config.n_threads = Some(readers);
        config.clone_fd = true;
        let guardian = place.guarded.then(|| guardian(&device, &own)).flatten();
        let copy = || device.try_clone().map_err(MountError::Device).map_err(detach);
        let (other, watched) = (copy()?, Arc::new(copy()?));
        let contained = Contained(inner, Readers::new(readers, Escort::new(place.escort)));
        let session = Session::from_fd(contained, device, SessionACL::All, config)
            .map_err(MountError::Handshake)
            .map_err(detach)?;
        let kept = guardian.as_deref().map(Guardian::table);
        notify_by(Notifying { device: other.into(), own: own.clone(), kept });
        let readers = std::thread::Builder::new()
            .name("mfs-kernel".to_owned())
            .spawn(move || session.run())
            .map_err(MountError::Threads)
            .map_err(detach)?;
        Ok(Self { own, device: watched, readers, guardian, takes_backing_files: false })
    }

    /// Whether the kernel may be given local files: they were wanted, it has passthrough (Linux 6.9), and the mount is not `sync`.
    pub const fn takes_backing_files(&self) -> bool {
        self.takes_backing_files
    }

    /// Who drops what is kept when this process cannot, if it could be started.
    pub fn guardian(&self) -> Option<Arc<Guardian>> {
        self.guardian.clone()
    }

    /// Waits until the mount is gone: unmounted, and the last process has left it.
    ///
    /// # Errors
    /// The kernel broke off the session.
    pub fn wait(self) -> io::Result<()> {
        self.readers.join().unwrap_or_else(|_| Err(io::Error::other("a reader thread panicked")))
    }

    /// Where it is mounted, and its /dev/fuse.
    pub(crate) fn own(&self) -> (OwnMount, Arc<OwnedFd>) {
        (self.own.clone(), Arc::clone(&self.device))
    }
}

/// Takes a mount away: at once if nobody uses it, else when the last process has left it.
pub fn detach(mountpoint: &Path) {
    if rustix::mount::unmount(mountpoint, UnmountFlags::empty()).is_err() {
        // Busy, or gone already; the second is what was wanted.
        let _ = rustix::mount::unmount(mountpoint, UnmountFlags::DETACH);
    }
}

fn guardian(device: &OwnedFd, own: &OwnMount) -> Option<Arc<Guardian>> {
    let started = device.try_clone().and_then(|device| Guardian::start(device, own.clone()));
    started
        .inspect_err(|error| tracing::warn!(%error, "the mount has no guardian"))
        .ok()
        .map(Arc::new)
}

fn mount(device: &OwnedFd, place: &Place<'_>) -> Result<(), MountError> {
    use std::os::unix::ffi::OsStrExt;
    // Everybody may use it, the kernel checks permissions (as POSIX_ACL would make it do anyway), and the
    // kernel's number of the root's mode is octal.
    let options = format!(
        "fd={},rootmode=40000,user_id=0,group_id=0,allow_other,default_permissions,max_read={MAX_READ}",
        device.as_raw_fd()
    );
    let options = CString::new(options).map_err(|_| MountError::Source)?;
    let source = CString::new(place.source.as_bytes()).map_err(|_| MountError::Source)?;
    let flags = place.flags | MountFlags::NODEV;
    rustix::mount::mount(&source, place.mountpoint, FILE_SYSTEM_TYPE, flags, options.as_c_str())
        .map_err(|error| MountError::Mount {
            mountpoint: place.mountpoint.to_owned(),
            error: error.into(),
        })
}

fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => ": only root can mount",
        io::ErrorKind::NotFound => ": make the directory first",
        _ if error.raw_os_error() == Some(libc::ENODEV) => ": modprobe fuse",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mfs::types::{FileId, NodeId};

    use super::*;
    use crate::fs::Terms;
    use crate::fs::inode_map::Subject;

    #[test]
    fn the_kernel_is_to_be_told_of_a_file_until_it_has_it_or_has_forgotten_it() {
        let (runtime, dir) =
            (tokio::runtime::Runtime::new().unwrap(), tempfile::tempdir().unwrap());
        let fs = MountedFs::new(Terms { timeo: Duration::from_secs(20), hard: false });
        let inodes = Arc::clone(&fs.inodes);
        let port = Port::new(fs, runtime.handle().clone(), 1);
        let place = Place {
            source: OsStr::new("mfs-session-test"),
            mountpoint: dir.path(),
            flags: MountFlags::NODEV,
            backing_files: false,
            guarded: false,
            escort: true,
        };
        let mut pages = None;
        let mount = KernelMount::of(port, &place, |Notifying { device, own, kept }| {
            let inodes = Arc::clone(&inodes);
            pages = Some(KernelPages { device, own, inodes, kept });
        });
        let mount = mount.expect("a mount: run it by scripts/test");
        let pages = pages.unwrap();
        assert!(pages.ask_again(InodeNo::ROOT), "it has it");
        // As while the answer to a lookup is on its way.
        let home = InodeNo::new(7).unwrap();
        let file = FileId::from_bytes(Bytes::from_static(b"file")).unwrap();
        let subject = Subject::File { node: NodeId::from_digest([1; 32]), file, home };
        let number = inodes.admit(&subject, home);
        assert!(!pages.ask_again(number), "it does not have it yet");
        inodes.forget(number, 1);
        assert!(pages.ask_again(number), "it will not have it");
        let nameless =
            || notice::expire(&pages.device, InodeNo::ROOT, &FileName::parse("x").unwrap());
        assert_eq!(nameless().unwrap_err().kind(), io::ErrorKind::NotFound);
        detach(dir.path());
        mount.wait().unwrap();
        // Linux 6.18 says what it says of a name that it does not know; later ones refuse the notice.
        let told = nameless().map_err(|error| error.kind());
        assert!(
            matches!(told, Ok(()) | Err(io::ErrorKind::NotFound)),
            "nothing to warn of: {told:?}"
        );
    }
}
