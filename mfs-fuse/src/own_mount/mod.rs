//! The mount as its own user: has the kernel see how long a file is, which it refuses to load beyond (SIGBUS), or read ahead in it.
//!
//! The kernel takes a length from the answer to a question of its own only. FUSE_NOTIFY_STORE would raise it, too,
//! but puts bytes into a page that may have been changed meanwhile. So the file is looked at as by any program:
//! by its number, which is its handle (fs/fuse/inode.c, `fuse_encode_fh`), as long as the kernel has it in memory.
//! The questions come to this very program, so this must not be called by a thread that answers any.

mod sys;

use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use mfs::types::InodeNo;
use rustix::fs::{Advice, AtFlags, Mode, OFlags, StatxFlags};

/// How often it is looked. The kernel drops the answer if the length was changed through it meanwhile.
const MOST_LOOKS: usize = 16;

/// Has the kernel ask how long the file with this number is.
///
/// # Errors
/// `ESTALE`: the kernel does not have it. What the mount answers.
pub(crate) fn look(mountpoint: &Path, ino: InodeNo) -> io::Result<()> {
    let file = open(mountpoint, ino)?;
    for _ in 0..MOST_LOOKS {
        let told = length(&file, AtFlags::STATX_FORCE_SYNC)?;
        if length(&file, AtFlags::STATX_DONT_SYNC)? == told {
            break;
        }
    }
    Ok(())
}

/// How long the kernel takes the file with this number to be.
///
/// # Errors
/// `ESTALE`: the kernel does not have it.
pub(crate) fn taken(mountpoint: &Path, ino: InodeNo) -> io::Result<u64> {
    length(&open(mountpoint, ino)?, AtFlags::STATX_DONT_SYNC)
}

/// Opens (O_PATH) the file with this number.
///
/// # Errors
/// `ESTALE`: the kernel does not have it.
pub(crate) fn open(mountpoint: &Path, ino: InodeNo) -> io::Result<OwnedFd> {
    open_as(mountpoint, ino, OFlags::PATH)
}

/// Has the kernel begin to read these bytes of a file into its cache. `opens` is told before which thread is going to open it.
///
/// # Errors
/// `ESTALE`: the kernel does not have it. Those of beginning a thread, and of posix_fadvise(2).
pub(crate) fn read_ahead(
    mountpoint: &Path,
    ino: InodeNo,
    ranges: &[Range<u64>],
    opens: &mut (dyn FnMut(u32) + Send),
) -> io::Result<()> {
    std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().name("mfs-ahead".to_owned()).spawn_scoped(scope, || {
                opens(rustix::thread::gettid().as_raw_nonzero().get().cast_unsigned());
                // A thread that waits for an answer cannot be killed. If it kept /dev/fuse open, the mount of a killed daemon would
                // hang instead of ending.
                sys::give_up_descriptors()?;
                let file = open_as(mountpoint, ino, OFlags::RDONLY | OFlags::NONBLOCK)?;
                for range in ranges {
                    let length = NonZeroU64::new(range.end - range.start);
                    rustix::fs::fadvise(&file, range.start, length, Advice::WillNeed)?;
                }
                Ok(())
            })?;
        thread.join().unwrap_or_else(|_| Err(io::Error::other("its thread panicked")))
    })
}

fn open_as(mountpoint: &Path, ino: InodeNo, how: OFlags) -> io::Result<OwnedFd> {
    // Not O_PATH, which open_by_handle_at(2) refuses. Not kept: it would hold the mount.
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let mount = rustix::fs::open(mountpoint, flags, Mode::empty())?;
    sys::open_by_number(mount.as_fd(), ino, how)
}

/// How long a file is: as its home says, or as the kernel has it.
fn length(file: &OwnedFd, sync: AtFlags) -> io::Result<u64> {
    let stat = rustix::fs::statx(file, c"", AtFlags::EMPTY_PATH | sync, StatxFlags::SIZE)?;
    Ok(stat.stx_size)
}
