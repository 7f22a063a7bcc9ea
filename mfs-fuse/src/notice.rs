//! Notices to the kernel: a `struct fuse_out_header` of <linux/fuse.h> whose `unique` is 0, and what the notice is about.
//!
//! Not by fuser: it does not say whether the kernel has what the notice is about, and the guardian has no session.

use std::fs::File;
use std::io::{self, Write};

use mfs::types::{FileName, InodeNo};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// FUSE_NOTIFY_INVAL_INODE.
const INVALIDATE_INODE: i32 = 2;

/// FUSE_NOTIFY_INVAL_ENTRY.
const INVALIDATE_ENTRY: i32 = 3;

/// FUSE_EXPIRE_ONLY: the name stays, and is asked for before it is used again. What is mounted there stays, too.
const EXPIRE_ONLY: u32 = 1;

/// Bytes of `struct fuse_out_header`.
const HEADER: usize = 16;

/// Has the kernel drop a file's pages from a byte on, so many bytes of them; 0: to the end. Blocks until those are
/// written back that were changed.
///
/// # Errors
/// ENOENT: the kernel does not have the file.
pub(crate) fn drop_pages(device: &File, ino: InodeNo, from: u64, length: u64) -> io::Result<()> {
    // The numbers are signed ones.
    let most = i64::MAX.cast_unsigned();
    let about = [ino.get(), from.min(most), length.min(most)].map(u64::to_ne_bytes).concat();
    send(device, INVALIDATE_INODE, &about)
}

/// Has the kernel ask for the attributes of a file again before it uses them.
///
/// # Errors
/// ENOENT: the kernel does not have the file, perhaps not yet.
pub(crate) fn ask_again(device: &File, ino: InodeNo) -> io::Result<()> {
    // A negative offset means that no pages are dropped (fs/fuse/inode.c, `fuse_reverse_inval_inode`).
    let about = [ino.get(), u64::MAX, 0].map(u64::to_ne_bytes).concat();
    send(device, INVALIDATE_INODE, &about)
}

/// Has the kernel ask before it follows a name again. Blocks while the directory is being changed through the mount.
///
/// # Errors
/// ENOENT: the kernel does not know the name.
pub(crate) fn expire(device: &File, parent: InodeNo, name: &FileName) -> io::Result<()> {
    let length = u32::try_from(name.as_bytes().len()).unwrap_or(u32::MAX);
    let mut about = parent.get().to_ne_bytes().to_vec();
    about.extend([length, EXPIRE_ONLY].map(u32::to_ne_bytes).concat());
    about.extend_from_slice(name.as_bytes());
    about.push(0);
    send(device, INVALIDATE_ENTRY, &about)
}

fn send(mut device: &File, notice: i32, about: &[u8]) -> io::Result<()> {
    let length = u32::try_from(HEADER + about.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
    let mut message = Vec::with_capacity(HEADER + about.len());
    message.extend_from_slice(&length.to_ne_bytes());
    message.extend_from_slice(&notice.to_ne_bytes());
    message.extend_from_slice(&0_u64.to_ne_bytes());
    message.extend_from_slice(about);
    // The device takes a message as a whole.
    match device.write(&message) {
        // Nothing is left of which the kernel could be told.
        Err(error) if error.kind() != io::ErrorKind::NotFound && is_disconnected(device) => Ok(()),
        written => written.map(drop),
    }
}

/// Whether the mount is gone (fs/fuse/dev.c, `fuse_dev_poll`). The error of a notice does not tell: it is EINVAL then.
fn is_disconnected(device: &File) -> bool {
    let mut polled = [PollFd::new(device, PollFlags::empty())];
    poll(&mut polled, Some(&Timespec::default())).is_ok()
        && polled[0].revents().contains(PollFlags::ERR)
}
