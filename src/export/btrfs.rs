//! The subvolumes of one Btrfs, taken as the one file system that they are.
//!
//! Each says an `f_fsid` of its own, but the handles of all are distinct, and a file may be reached through mounts of several.
//! So all go by the top-level subvolume, which is also the only one through which fanotify_mark(2) takes the whole.

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};

use aws_lc_rs::digest::{SHA256, digest};
use rustix::fs::OFlags;

use super::mountinfo::{PlaceKey, first_u64};
use super::mounts::MountKey;
use super::sys::{self, KernelHandle};
use crate::types::FileName;

/// `f_type` of statfs(2).
pub(super) const MAGIC: u64 = 0x9123_683e;

/// `FILEID_BTRFS_WITHOUT_PARENT` of `linux/exportfs.h`: inode, subvolume and generation (`struct btrfs_fid`). Clients of NFS
/// keep these across kernels, so the form stays.
const HANDLE: i32 = 0x4d;

/// `BTRFS_FIRST_FREE_OBJECTID` of `linux/btrfs_tree.h`: the root directory of any subvolume.
pub(super) const ROOT: u64 = 256;

/// `BTRFS_EMPTY_SUBVOL_DIR_OBJECTID`.
const PLACEHOLDER: u64 = 2;

/// `BTRFS_FS_TREE_OBJECTID`.
const TOP_LEVEL: u64 = 5;

/// It is not compared (fs/btrfs/export.c, `btrfs_get_dentry`).
const ANY_GENERATION: u32 = 0;

/// The root (O_PATH) of the top-level subvolume, mounted or not, if `door` (not O_PATH) lies in a Btrfs and this thread may
/// leave its mount. It may be outside of the export: nothing is to be looked up in it.
///
/// # Errors
/// Those that pass, as a lack of descriptors: the next answer would be another.
pub(super) fn top_level(door: BorrowedFd<'_>) -> io::Result<Option<OwnedFd>> {
    if rustix::fs::fstatfs(door)?.f_type as u64 != MAGIC {
        return Ok(None);
    }
    let fid = [&ROOT.to_ne_bytes()[..], &TOP_LEVEL.to_ne_bytes(), &ANY_GENERATION.to_ne_bytes()];
    let handle = KernelHandle::new(HANDLE, &fid.concat());
    let is_refusal = |errno| [libc::EPERM, libc::EACCES, libc::ESTALE].contains(&errno);
    match sys::open_by_handle(door, &handle, OFlags::PATH | OFlags::CLOEXEC) {
        Err(error) if error.raw_os_error().is_some_and(is_refusal) => Ok(None),
        opened => opened.map(Some),
    }
}

/// The number of the subvolume that a file lies in; `None` in other file systems.
pub(super) fn subvolume_of(file: &KernelHandle) -> Option<u64> {
    field(file, 1)
}

/// Whether it is the root of a subvolume.
pub(super) fn is_root(file: &KernelHandle) -> bool {
    field(file, 0) == Some(ROOT)
}

/// Whether it is the empty directory that a snapshot has in place of a nested subvolume (btrfs-subvolume(8), "Nested
/// subvolumes"). All of one snapshot have the same handle, which cannot be opened.
pub(super) fn is_placeholder(file: &KernelHandle) -> bool {
    field(file, 0) == Some(PLACEHOLDER)
}

/// What tells such a one from all others: where it is.
pub(super) fn place_of(
    mount: MountKey,
    parent: Option<&KernelHandle>,
    name: &FileName,
) -> PlaceKey {
    let parent = parent.map_or(&[][..], |parent| &parent.bytes);
    let place = [&mount.fs.0.to_le_bytes(), parent, name.as_bytes()].concat();
    PlaceKey(first_u64(digest(&SHA256, &place).as_ref()))
}

fn field(file: &KernelHandle, index: usize) -> Option<u64> {
    let field = file.bytes.chunks_exact(8).nth(index).filter(|_| file.kind == HANDLE)?;
    field.try_into().ok().map(u64::from_ne_bytes)
}
