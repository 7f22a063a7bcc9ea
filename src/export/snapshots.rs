//! `Originals`: files that are to be recognised in snapshots, be those of subvolumes or of whole devices.
//!
//! There a file has another device, but its number and its time of birth. So has, seldom, one that is no copy: it was made in another
//! subvolume or file system in the same tick of the clock, and has got the same number. It is taken for one.

use std::os::fd::BorrowedFd;

use foldhash::HashMap;
use rustix::fs::{Statx, StatxAttributes};

use super::btrfs;
use super::hidden::inode_key;
use super::pinned::InodeKey;

/// `f_type` of statfs(2). It has no snapshots, and many are filled at the same moment.
const TMPFS: u64 = 0x0102_1994;

/// By number, the attributes of the files that have it.
#[derive(Debug, Default)]
pub(super) struct Originals(HashMap<u64, Vec<Statx>>);

// === impl Originals ===

impl Originals {
    /// Notes the file that `fd` is open on, which has these attributes, if there may be snapshots of it.
    pub(super) fn add(&mut self, fd: BorrowedFd<'_>, stat: &Statx) {
        // mkfs(8) gives all that it makes the same whole second, or no time.
        let is_distinct = stat.stx_btime.tv_nsec != 0;
        if is_distinct && !rustix::fs::fstatfs(fd).is_ok_and(|fs| fs.f_type as u64 == TMPFS) {
            self.0.entry(stat.stx_ino).or_default().push(*stat);
        }
    }

    /// Whether one of them has this number.
    pub(super) fn has_number(&self, ino: u64) -> bool {
        self.0.contains_key(&ino)
    }

    /// The directory with these attributes, and those of which it is a copy.
    pub(super) fn parents<'a>(&'a self, stat: &'a Statx) -> impl Iterator<Item = InodeKey> {
        [stat].into_iter().chain(self.of(stat)).map(inode_key)
    }

    /// The same of any file, but for roots: who hides a whole snapshot does not mean what it was taken of.
    pub(super) fn files<'a>(&'a self, stat: &'a Statx) -> impl Iterator<Item = InodeKey> {
        let originals = self.of(stat).filter(|original| !(is_root(original) && is_root(stat)));
        [stat].into_iter().chain(originals).map(inode_key)
    }

    fn of<'a>(&'a self, copy: &'a Statx) -> impl Iterator<Item = &'a Statx> {
        let alike = self.0.get(&copy.stx_ino).into_iter().flatten();
        alike.filter(|original| birth(original) == birth(copy))
    }
}

/// Whether it may be the root of a snapshot, or of what one was taken of. Nothing says which of the two is the original.
const fn is_root(stat: &Statx) -> bool {
    stat.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)
        || stat.stx_dev_major == 0 && stat.stx_ino == btrfs::ROOT
}

const fn birth(stat: &Statx) -> (i64, u32) {
    (stat.stx_btime.tv_sec, stat.stx_btime.tv_nsec)
}
