//! Ending the connection of a mount that nobody answers any more.
//!
//! The kernel does that itself when /dev/fuse is closed. But a thread that waits for its own mount (it drops a page that is being
//! read, takes back a name in a busy directory, or asks how long a file is) cannot be killed, and keeps all descriptors of its
//! process open. Then every program that touches the mount would hang for good.

use std::fs::File;
use std::io;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags};
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, UnmountFlags};

use crate::own_mount::OwnMount;

/// Whether the first thread of this process's parent has ended, which it does only together with all others.
pub(super) fn is_daemon_killed() -> bool {
    // Not getppid(2): /proc may show another pid namespace.
    let state = status("self", "PPid:").and_then(|daemon| status(&daemon, "State:"));
    state.is_some_and(|state| state.starts_with('Z'))
}

/// Fails all requests of the mount behind `device`, now and later. There is nobody to tell if that cannot be done.
pub(super) fn abort(device: &File, own: &OwnMount) {
    if abort_connection(device, own.connection).is_err() && own.is_in_place() {
        // In a user namespace.
        let _ = rustix::mount::unmount(&own.mountpoint, UnmountFlags::FORCE);
    }
}

/// By the control file system (the kernel's document "FUSE Overview"), which need not be mounted anywhere.
fn abort_connection(device: &File, connection: u32) -> io::Result<()> {
    let control = rustix::mount::fsopen("fusectl", FsOpenFlags::FSOPEN_CLOEXEC)?;
    rustix::mount::fsconfig_create(&control)?;
    let top =
        rustix::mount::fsmount(&control, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::empty())?;
    let flags = OFlags::WRONLY | OFlags::CLOEXEC;
    let knob = rustix::fs::openat(&top, format!("{connection}/abort"), flags, Mode::empty())?;
    // After it is opened: the number of a connection that has ended may be another's by now.
    let has_ended =
        poll(&mut [PollFd::new(device, PollFlags::ERR)], Some(&Timespec::default()))? > 0;
    if !has_ended {
        rustix::io::write(&knob, b"1")?;
    }
    Ok(())
}

/// A field of proc_pid_status(5).
fn status(process: &str, field: &str) -> Option<String> {
    let all = mfs::procfs::read(format!("/proc/{process}/status")).ok()?;
    all.lines().find_map(|line| line.strip_prefix(field)).map(|value| value.trim().to_owned())
}
