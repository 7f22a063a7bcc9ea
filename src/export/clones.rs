//! File systems that are copies of others block by block, as a snapshot of LVM or a copied image is.
//!
//! Some kinds make their `f_fsid` of their UUID, so that a clone has that of its original, and the same handles: its files would
//! be taken for those. Of all in a tree with one `f_fsid` the original is the tree's own, or else the one that the kernel lists
//! first. So processes find the same while that stays mounted, and where there are no clones nothing depends on numbers of devices, which a reboot changes.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use super::mountinfo::{Device, MountLine};
use crate::types::Errno;

/// XFS, F2FS and SquashFS go by their devices; Btrfs does where it lets a clone be mounted.
const BY_UUID: &[&str] = &["bcachefs", "erofs", "ext2", "ext3", "ext4", "jfs", "ntfs", "ntfs3"];

/// Whether it could be a clone that is not told from its original.
pub(super) fn is_possible(line: &MountLine) -> bool {
    BY_UUID.contains(&line.fs_type.as_str())
}

/// Whether its `f_fsid` is borrowed, and others may have borrowed the same: from a layer (Documentation/filesystems/overlayfs.rst,
/// "UUID and fsid"), or from a volume of a server.
pub(super) fn has_borrowed_id(line: &MountLine) -> bool {
    match line.fs_type.as_str() {
        "overlay" => !line.has_option("uuid=on"),
        other => ["cifs", "smb3"].contains(&other),
    }
}

/// Those that are known to be no clones, of what is mounted below `place`, whose own file system has this id and device. `fsid_of` says `None` of a
/// mount that cannot be reached; it is not asked for those behind one that might not answer.
///
/// # Errors
/// Those of `fsid_of`.
pub(super) fn originals(
    lines: &[MountLine],
    (place, own): (&Path, (u64, Device)),
    fsid_of: impl Fn(&MountLine) -> Result<Option<u64>, Errno>,
) -> Result<HashSet<Device>, Errno> {
    let below = lines.iter().filter(|line| line.place.starts_with(place) && line.place != place);
    let served: HashSet<&Path> =
        below.clone().filter(|line| line.is_served()).map(|line| &*line.place).collect();
    let (mut fsids, mut is_clone) = (HashSet::from([own.0]), HashMap::from([(own.1, false)]));
    for line in below.filter(|line| is_possible(line)) {
        if !is_clone.contains_key(&line.device)
            && !line.place.ancestors().any(|above| served.contains(above))
            && let Some(fsid) = fsid_of(line)?
        {
            is_clone.insert(line.device, !fsids.insert(fsid));
        }
    }
    Ok(is_clone.into_iter().filter_map(|(device, is)| (!is).then_some(device)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_device_with_an_id_is_the_original_wherever_it_is_mounted_again() {
        // The number of each mount stands for its `f_fsid`.
        let lines = [
            "2 0 8:9 / /outside rw - ext4 x rw",
            "1 0 8:2 / /tree/clone-of-own rw - ext4 x rw",
            "1 0 8:1 /a /tree/own-again rw - ext4 x rw",
            "2 0 8:3 / /tree/original rw - ext4 x rw",
            "2 0 8:4 / /tree/clone rw - ext4 x rw",
            "2 0 8:3 /a /tree/original-again rw - ext4 x rw",
            "3 0 0:50 / /tree/nfs rw - nfs4 x rw",
            "4 0 8:5 / /tree/nfs/disk rw - ext4 x rw",
        ];
        let lines = lines.map(|line| MountLine::parse(line.as_bytes()).unwrap());
        let fsid_of = |line: &MountLine| match line.place.starts_with("/tree/nfs") {
            true => Err(Errno::TimedOut),
            false => Ok(Some(line.id)),
        };
        let found = originals(&lines, (Path::new("/tree"), (1, (8, 1))), fsid_of);
        assert_eq!(found, Ok(HashSet::from([(8, 1), (8, 3)])));
    }
}
