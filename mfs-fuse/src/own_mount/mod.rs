//! `OwnMount`, the mount as its own user: has the kernel see how long a file is, which it refuses to load beyond (SIGBUS), read ahead in it, write it back, or list a directory.
//!
//! The kernel takes a length from the answer to a question of its own only. FUSE_NOTIFY_STORE would raise it, too,
//! but puts bytes into a page that may have been changed meanwhile. So the file is looked at as by any program:
//! by its number, which is its handle (fs/fuse/inode.c, `fuse_encode_fh`), as long as the kernel has it in memory.
//! The questions come to this very program, so this must not be called by a thread that answers any.

mod sys;

use std::ffi::OsStr;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use mfs::types::InodeNo;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Advice, AtFlags, CWD, Mode, OFlags, RawDir, StatxFlags};
use rustix::io::Errno;

use crate::fs::pages::Taken;

/// How often it is looked. The kernel drops the answer if the length was changed through it meanwhile.
const MOST_LOOKS: usize = 16;

/// Bytes of a listing that are asked for at a time, as by readdir(3).
const LISTED_AT_ONCE: usize = 32 << 10;

/// Where the mount was made, and how it is told from what is there after `umount -l`.
#[derive(Debug, Clone)]
pub(crate) struct OwnMount {
    /// Absolute.
    pub(crate) mountpoint: PathBuf,
    /// The minor number of its device, whose major is 0. No other file system has it as long as the mount lives.
    pub(crate) connection: u32,
}

// === impl OwnMount ===

impl OwnMount {
    /// What was just mounted there. It is not asked, so it need not answer yet.
    ///
    /// # Errors
    /// Those of statx(2).
    pub(crate) fn at(mountpoint: &Path) -> io::Result<Self> {
        let (_, connection) = device(mountpoint)?;
        Ok(Self { mountpoint: mountpoint.to_owned(), connection })
    }

    /// Whether the mount point leads to this mount still, whose /dev/fuse is `device`.
    pub(crate) fn is_in_place(&self, device: impl AsFd) -> bool {
        // In this order: the next mount there mostly gets the same number, but only when this one has ended.
        self.has(&self.mountpoint) && !has_ended(device)
    }

    /// Has the kernel ask how long the file with this number is; says what it takes that to be then.
    ///
    /// # Errors
    /// Those of [`Self::open`]. What the mount answers.
    pub(crate) fn look(&self, ino: InodeNo) -> io::Result<u64> {
        let file = self.open(ino)?;
        for _ in 0..MOST_LOOKS {
            let told = length(&file, AtFlags::STATX_FORCE_SYNC)?;
            if length(&file, AtFlags::STATX_DONT_SYNC)? == told {
                return Ok(told);
            }
        }
        length(&file, AtFlags::STATX_DONT_SYNC)
    }

    /// What the kernel takes the file with this number to be like.
    ///
    /// # Errors
    /// Those of [`Self::open`].
    pub(crate) fn taken(&self, ino: InodeNo) -> io::Result<Taken> {
        let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
        let stat = rustix::fs::statx(self.open(ino)?, c"", flags, StatxFlags::BASIC_STATS)?;
        Ok(Taken {
            size: stat.stx_size,
            mode: stat.stx_mode & 0o7777,
            owner: (stat.stx_uid, stat.stx_gid),
            nlink: stat.stx_nlink,
            mtime: stat.stx_mtime.into(),
        })
    }

    /// Opens (O_PATH) the file with this number.
    ///
    /// # Errors
    /// `ESTALE`: the kernel does not have it. `EXDEV`: the mount is not in its place.
    pub(crate) fn open(&self, ino: InodeNo) -> io::Result<OwnedFd> {
        self.open_as(ino, OFlags::PATH)
    }

    /// Advises the kernel of these bytes of a file. `opens` is told before which thread is going to open it.
    ///
    /// # Errors
    /// Those of [`Self::open`], of beginning a thread, and of posix_fadvise(2).
    pub(crate) fn advise(
        &self,
        ino: InodeNo,
        (advice, ranges): (Advice, &[Range<u64>]),
        opens: &mut (dyn FnMut(u32) + Send),
    ) -> io::Result<()> {
        apart(opens, || {
            let file = self.open_as(ino, OFlags::RDONLY | OFlags::NONBLOCK)?;
            for range in ranges {
                let length = NonZeroU64::new(range.end - range.start);
                rustix::fs::fadvise(&file, range.start, length, advice)?;
            }
            Ok(())
        })
    }

    /// Has the kernel list a directory to its end. `opens` is told before which thread is going to open it.
    ///
    /// # Errors
    /// Those of [`Self::open`], of beginning a thread, and of getdents(2).
    pub(crate) fn list(&self, ino: InodeNo, opens: &mut (dyn FnMut(u32) + Send)) -> io::Result<()> {
        apart(opens, || {
            let directory = self.open_as(ino, OFlags::RDONLY | OFlags::DIRECTORY)?;
            let mut buffer = Vec::with_capacity(LISTED_AT_ONCE);
            let mut listing = RawDir::new(directory, buffer.spare_capacity_mut());
            while listing.next().transpose()?.is_some() {}
            Ok(())
        })
    }

    /// Has the kernel look for a name at the top of the mount.
    ///
    /// # Errors
    /// Those of beginning a thread, and of stat(2).
    pub(crate) fn look_for(&self, name: &OsStr) -> io::Result<()> {
        apart(&mut drop, || std::fs::symlink_metadata(self.mountpoint.join(name)).map(drop))
    }

    /// open_by_handle_at(2) takes the mount by the working directory, or by a descriptor that is not O_PATH: to open and close
    /// one would take two requests and a list of all nodes. Neither is kept, since it would hold the mount.
    fn open_as(&self, ino: InodeNo, how: OFlags) -> io::Result<OwnedFd> {
        sys::unshare_directory()?;
        let place = |path| rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        // A mount in the foreground may stand where root may not search.
        let before = place(c".").or_else(|_| place(c"/"))?;
        rustix::process::chdir(&self.mountpoint)?;
        let opened = self.has(Path::new("")).then(|| sys::open_by_number(ino, how));
        rustix::process::fchdir(before)?;
        opened.ok_or(Errno::XDEV)?
    }

    fn has(&self, path: &Path) -> bool {
        device(path).is_ok_and(|device| device == (0, self.connection))
    }
}

/// Whether the connection behind this /dev/fuse is over (fs/fuse/dev.c, `fuse_dev_poll`). `true` also where that cannot be told.
pub(crate) fn has_ended(device: impl AsFd) -> bool {
    let mut device = [PollFd::new(&device, PollFlags::ERR)];
    rustix::io::retry_on_intr(|| poll(&mut device, Some(&Timespec::default()))) != Ok(0)
}

/// Does `work` on a new thread that has none of the process's descriptors, and whose number `opens` is told first.
fn apart(
    opens: &mut (dyn FnMut(u32) + Send),
    work: impl FnOnce() -> io::Result<()> + Send,
) -> io::Result<()> {
    let work = || {
        opens(rustix::thread::gettid().as_raw_nonzero().get().cast_unsigned());
        // A thread that waits for an answer cannot be killed. If it kept /dev/fuse open, the mount of a killed daemon would
        // hang until its guardian ends it.
        sys::give_up_descriptors()?;
        work()
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("mfs-ahead".to_owned());
        let ended = thread.spawn_scoped(scope, work)?.join();
        ended.unwrap_or_else(|_| Err(io::Error::other("its thread panicked")))
    })
}

/// The major and minor number of the file system that a path leads to, which is not asked.
fn device(path: &Path) -> io::Result<(u32, u32)> {
    let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC | AtFlags::NO_AUTOMOUNT;
    let stat = rustix::fs::statx(CWD, path, flags, StatxFlags::empty())?;
    Ok((stat.stx_dev_major, stat.stx_dev_minor))
}

/// How long a file is: as its home says, or as the kernel has it.
fn length(file: &OwnedFd, sync: AtFlags) -> io::Result<u64> {
    let stat = rustix::fs::statx(file, c"", AtFlags::EMPTY_PATH | sync, StatxFlags::SIZE)?;
    Ok(stat.stx_size)
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;

    use super::*;

    #[test]
    fn who_finds_another_file_system_there_stands_where_he_stood() {
        let before = std::env::current_dir().unwrap();
        let gone = OwnMount { mountpoint: "/proc".into(), connection: 0 };
        assert_eq!(gone.open(InodeNo::FIRST).unwrap_err().kind(), io::ErrorKind::CrossesDevices);
        assert_eq!(std::env::current_dir().unwrap(), before);
    }

    #[test]
    fn a_thread_apart_holds_nothing_open_and_closes_nothing_for_others() {
        let file = std::fs::File::open("/dev/null").unwrap();
        let look =
            || std::fs::read_link(format!("/proc/thread-self/fd/{}", file.as_raw_fd())).map(drop);
        assert_eq!(apart(&mut drop, look).unwrap_err().kind(), io::ErrorKind::NotFound);
        look().unwrap();
    }
}
