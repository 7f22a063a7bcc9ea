//! Ending the connection of a mount that nobody answers any more.
//!
//! The kernel does that itself when /dev/fuse is closed. But a thread that waits for its own mount (it drops a page that is being
//! read, takes back a name in a busy directory, or asks how long a file is) cannot be killed, and keeps all descriptors of its
//! process open. Then every program that touches the mount would hang for good.

use std::fs::File;
use std::io;

use rustix::fs::{Mode, OFlags};
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, UnmountFlags};

use crate::own_mount::{OwnMount, has_ended};

/// Whether the first thread of this process's parent has ended, which it does only together with all others.
pub(super) fn is_daemon_killed() -> bool {
    // Not getppid(2): /proc may show another pid namespace.
    let state = status("self", "PPid:").and_then(|daemon| status(&daemon, "State:"));
    state.is_some_and(|state| state.starts_with('Z'))
}

/// Fails all requests of the mount behind `device`, now and later. There is nobody to tell if that cannot be done.
pub(super) fn abort(device: &File, own: &OwnMount) {
    if abort_connection(device, own.connection).is_err() && own.is_in_place(device) {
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
    if !has_ended(device) {
        rustix::io::write(&knob, b"1")?;
    }
    Ok(())
}

/// A field of proc_pid_status(5).
fn status(process: &str, field: &str) -> Option<String> {
    let all = mfs::procfs::read(format!("/proc/{process}/status")).ok()?;
    all.lines().find_map(|line| line.strip_prefix(field)).map(|value| value.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use std::ffi::CString;
    use std::os::fd::AsRawFd;
    use std::path::Path;

    use rustix::mount::{MountFlags, mount, unmount};

    use super::*;

    /// Nobody answers it.
    fn mount_at(place: &Path) -> File {
        let device = File::options().read(true).write(true).open("/dev/fuse").unwrap();
        let options = format!("fd={},rootmode=40000,user_id=0,group_id=0", device.as_raw_fd());
        let options = CString::new(options).unwrap();
        mount("mfs-abort-test", place, "fuse", MountFlags::NODEV, options.as_c_str())
            .expect("a mount: run it by scripts/test");
        device
    }

    #[test]
    fn what_has_got_the_number_of_an_ended_mount_is_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        let place = directory.path();
        let ended = mount_at(place);
        // By force, since a mount namespace that is made meanwhile keeps a copy.
        unmount(place, UnmountFlags::FORCE | UnmountFlags::DETACH).unwrap();
        // No connection of that number is found, as when the next mount comes a moment after the search.
        mount("mfs-abort-test", place, "tmpfs", MountFlags::NODEV, None).unwrap();
        abort(&ended, &OwnMount::at(place).unwrap());
        unmount(place, UnmountFlags::DETACH).expect("it is still there");

        let (next, own) = (mount_at(place), OwnMount::at(place).unwrap());
        abort(&ended, &own);
        let are_in_place = [&ended, &next].map(|device| own.is_in_place(device));
        abort(&next, &own);
        let is_aborted = has_ended(&next);
        unmount(place, UnmountFlags::DETACH).unwrap();
        assert_eq!((are_in_place, is_aborted), ([false, true], true));
    }
}
