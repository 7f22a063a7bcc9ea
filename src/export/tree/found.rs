//! `Found`: a file during one operation, and what it says of itself.

use std::cell::OnceCell;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use bytes::Bytes;
use rustix::fs::{Statx, StatxAttributes};

use crate::export::btrfs;
use crate::export::mountinfo::PlaceKey;
use crate::export::mounts::{Mount, stat};
use crate::export::noatime::NoAtime;
use crate::export::sys::KernelHandle;
use crate::types::{Attr, Errno, FileId, FileKind, InodeNo, Xattrs};

/// What a file id names.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // lives for one operation, on the stack, and is nearly always a file
pub(in crate::export) enum Node {
    /// A file.
    File(Found),
    /// The empty directory in place of a mount that is not entered.
    Barred(PlaceKey),
}

/// A file during one operation.
#[derive(Debug)]
pub(in crate::export) struct Found {
    /// O_PATH, or the descriptor of an open of it.
    pub(in crate::export) fd: Arc<OwnedFd>,
    pub(in crate::export) mount: Arc<Mount>,
    /// Its attributes when it was found.
    pub(in crate::export) stat: Statx,
    pub(super) handle: Option<KernelHandle>,
    /// What it is called outside, once that was computed: an operation needs it several times.
    pub(super) number: OnceCell<InodeNo>,
    pub(super) id: OnceCell<FileId>,
}

// === impl Node ===

impl Node {
    /// The file, for what changes something or needs more than a bare directory.
    ///
    /// # Errors
    /// EROFS for a mount that is not entered: its directory can only be looked at.
    pub(in crate::export) fn for_change(self) -> Result<Found, Errno> {
        match self {
            Self::File(found) => Ok(found),
            Self::Barred(_) => Err(Errno::RoFs),
        }
    }
}

// === impl Found ===

impl Found {
    /// A file that was opened by its handle, or is the root.
    pub(in crate::export) fn new(
        fd: impl Into<Arc<OwnedFd>>,
        mount: Arc<Mount>,
        stat: Statx,
        handle: Option<KernelHandle>,
    ) -> Self {
        let (number, id) = (OnceCell::new(), OnceCell::new());
        Self { fd: fd.into(), mount, stat, handle, number, id }
    }

    /// One that was found by this id.
    pub(super) fn known(
        id: &FileId,
        fd: Arc<OwnedFd>,
        mount: Arc<Mount>,
        stat: Statx,
        handle: Option<KernelHandle>,
    ) -> Self {
        Self { id: OnceCell::from(id.clone()), ..Self::new(fd, mount, stat, handle) }
    }

    /// Whether it can be found again by a handle.
    pub(in crate::export) const fn has_handle(&self) -> bool {
        self.handle.is_some()
    }

    /// The number of the subvolume of Btrfs that it lies in.
    pub(in crate::export) fn subvolume(&self) -> Option<u64> {
        self.handle.as_ref().and_then(btrfs::subvolume_of)
    }

    /// Whether it only stands for a subvolume: then it is shown as a mount that is not entered.
    pub(in crate::export) fn is_placeholder(&self) -> bool {
        self.handle.as_ref().is_some_and(btrfs::is_placeholder)
    }

    /// What kind of file it is.
    ///
    /// # Errors
    /// EIO for a kind that Linux does not have.
    pub(in crate::export) fn kind(&self) -> Result<FileKind, Errno> {
        FileKind::from_mode(u32::from(self.stat.stx_mode)).ok_or(Errno::Io)
    }

    /// What it says, if it is a symbolic link.
    ///
    /// # Errors
    /// Those of readlink(2).
    pub(in crate::export) fn target(&self) -> Result<Bytes, Errno> {
        Ok(rustix::fs::readlinkat(&self.fd, "", Vec::new())?.into_bytes().into())
    }

    /// Takes the attributes anew, after a change.
    pub(in crate::export) fn look_again(&mut self) -> Result<(), Errno> {
        self.stat = stat(self.fd.as_fd())?;
        Ok(())
    }
}

impl AsFd for Found {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

/// The protocol's form of what `statx(2)` said.
///
/// # Errors
/// EIO for a kind of file that Linux does not have.
pub(in crate::export) fn attr_of(
    stat: &Statx,
    ino: InodeNo,
    noatime: &NoAtime,
) -> Result<Attr, Errno> {
    let has_birth = stat.stx_mask & rustix::fs::StatxFlags::BTIME.bits() != 0;
    Ok(Attr {
        ino,
        kind: FileKind::from_mode(u32::from(stat.stx_mode)).ok_or(Errno::Io)?,
        mode: stat.stx_mode & 0o7777,
        nlink: stat.stx_nlink,
        uid: stat.stx_uid,
        gid: stat.stx_gid,
        size: stat.stx_size,
        blocks: stat.stx_blocks,
        block_size: stat.stx_blksize,
        rdev: (stat.stx_rdev_major, stat.stx_rdev_minor),
        atime: stat.stx_atime.into(),
        mtime: stat.stx_mtime.into(),
        ctime: stat.stx_ctime.into(),
        btime: has_birth.then(|| stat.stx_btime.into()),
        xattrs: Xattrs::Unknown,
        noatime: noatime.is_set(),
        owns_name: (stat.stx_attributes_mask - stat.stx_attributes)
            .contains(StatxAttributes::MOUNT_ROOT),
    })
}
