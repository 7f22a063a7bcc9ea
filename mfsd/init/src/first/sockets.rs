//! Sockets in a restored job's own memory (`/dev/shm`, and `/tmp` if it is not the home's). CRIU binds them as root, and is
//! kept from changing whose they are by their names, which may lead anywhere by then. Here they become the user's, before
//! the job runs: its programs could not connect to them otherwise. Those in the cluster are the user's from the beginning.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, Dir, FileType, Gid, Mode, OFlags, ResolveFlags, Uid, chownat, fstatfs, open, openat2,
};

use crate::call::JobUser;
use crate::procfs;
use crate::refusal::{OrRefuse, Refusal};

/// Where a job can have memory of its own.
const PLACES: [&str; 2] = ["/dev/shm", "/tmp"];

/// File systems in memory (statfs(2)).
const TMPFS: i64 = 0x0102_1994;

/// Gives them to the user. `first` is a process of the job.
pub(super) fn give(first: u32, user: &JobUser) -> Result<(), Refusal> {
    let mounts = procfs::read(format!("/proc/{first}/mountinfo"));
    let mounts = mounts.or_refuse("be looked at")?;
    let places = mounts.lines().filter(|mount| mount.contains(" - tmpfs "));
    let places = places.filter_map(|mount| mount.split(' ').nth(4));
    for place in places.filter(|place| PLACES.contains(place)) {
        let place = Path::new(place.trim_start_matches('/'));
        give_in(first, place, user).or_refuse("have its sockets")?;
    }
    Ok(())
}

fn give_in(first: u32, place: &Path, user: &JobUser) -> rustix::io::Result<()> {
    let (uid, gid) = user.ids();
    let (uid, gid) = (Uid::from_raw(uid), Gid::from_raw(gid));
    let root = open(format!("/proc/{first}/root"), OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let mut left = vec![PathBuf::from(place)];
    while let Some(path) = left.pop() {
        // The home could put a link in the place of a directory on the way.
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS;
        let directory = openat2(&root, &path, flags, Mode::empty(), resolve)?;
        if fstatfs(&directory)?.f_type != TMPFS {
            continue;
        }
        for entry in Dir::read_from(&directory)? {
            let entry = entry?;
            let name = entry.file_name();
            match entry.file_type() {
                FileType::Socket => {
                    let (uid, gid) = (Some(uid), Some(gid));
                    chownat(&directory, name, uid, gid, AtFlags::SYMLINK_NOFOLLOW)?;
                }
                FileType::Directory if !matches!(name.to_bytes(), b"." | b"..") => {
                    left.push(path.join(OsStr::from_bytes(name.to_bytes())));
                }
                _ => {}
            }
        }
    }
    Ok(())
}
