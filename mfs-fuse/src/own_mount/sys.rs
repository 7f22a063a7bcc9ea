//! open_by_handle_at(2) in a FUSE mount, unshare(2) and close_range(2).
#![allow(unsafe_code)]

use std::ffi::{c_int, c_long};
use std::io;
use std::os::fd::{FromRawFd, OwnedFd, RawFd};

use mfs::types::InodeNo;
use rustix::fs::OFlags;
use rustix::thread::UnshareFlags;

/// `FILEID_INO64_GEN` of include/linux/exportfs.h: a number of 64 bits, the higher half first, and a generation.
const KIND: c_int = 0x81;

/// `struct file_handle` with such a handle.
#[repr(C)]
struct Handle {
    len: u32,
    kind: c_int,
    number: [u32; 2],
    generation: u32,
}

/// Opens the file of the mount in which the thread stands. Needs CAP_DAC_READ_SEARCH.
///
/// # Errors
/// ESTALE if the kernel does not have it in memory.
pub(super) fn open_by_number(ino: InodeNo, how: OFlags) -> io::Result<OwnedFd> {
    let number = [(ino.get() >> 32) as u32, ino.get() as u32];
    // This mount gives all of its files the generation 0.
    let mut handle = Handle { len: 12, kind: KIND, number, generation: 0 };
    // SAFETY: `handle` is laid out as struct file_handle and holds `len` bytes; it outlives the call.
    let fd = unsafe {
        libc::syscall(
            libc::SYS_open_by_handle_at,
            c_long::from(libc::AT_FDCWD),
            &raw mut handle,
            c_long::from((how | OFlags::CLOEXEC).bits()),
        )
    };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call just returned this descriptor, and nobody else knows it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as RawFd) })
}

/// Gives the calling thread a working directory of its own. Each time: threads that it has begun share that.
///
/// # Errors
/// Those of unshare(2).
pub(super) fn unshare_directory() -> io::Result<()> {
    // SAFETY: descriptors and memory stay shared.
    Ok(unsafe { rustix::thread::unshare_unsafe(UnshareFlags::FS) }?)
}

/// Leaves the calling thread no descriptors but the standard streams; the other threads keep theirs.
///
/// # Preconditions
/// To its end the thread uses only descriptors that it opens after this: it neither logs nor wakes a task.
///
/// # Errors
/// Those of close_range(2), since Linux 5.9.
pub(super) fn give_up_descriptors() -> io::Result<()> {
    let [first, last, flags] = [3, u32::MAX, libc::CLOSE_RANGE_UNSHARE].map(c_long::from);
    // SAFETY: it takes no pointer, and closes nothing in the table that the owners of descriptors use.
    match unsafe { libc::syscall(libc::SYS_close_range, first, last, flags) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
