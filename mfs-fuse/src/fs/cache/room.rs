//! How much memory the contents of files may take here, and their names and attributes.

use std::sync::atomic::Ordering::Relaxed;

use super::node::NodeCache;

/// What they may take in any case.
pub(super) const LEAST: usize = 64 << 20;

/// A quarter of what there would be for programs without them.
const PART: usize = 4;

/// The room for contents, of which so many bytes are taken, by what `/proc/meminfo` says and what the control group
/// of the mount has `left`.
pub(super) fn room(meminfo: &str, left: Option<usize>, taken: usize) -> usize {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemAvailable:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<usize>().ok());
    let available = kib.unwrap_or(0).saturating_mul(1 << 10).min(left.unwrap_or(usize::MAX));
    (available.saturating_add(taken) / PART).max(LEAST)
}

/// Most bytes of names and attributes of all nodes together, beside so much [`room`]: for 110,000 files in any case, and for
/// twice as many where 8 GiB are free. With more a mount whose kernel knows a million files would not stay below a gibibyte.
pub(super) fn for_attributes(room: usize) -> usize {
    (room / 8).clamp(128 << 20, 256 << 20)
}

/// Most bytes of a file that is fetched whole for who reads all over it, where one file may take `share`, which is half of [`room`].
///
/// In the mount it leaves some for other files. With `pages` it goes into the kernel's cache, which gives way to whoever needs the
/// memory: there it may be as large as all the room.
pub(super) const fn largest_whole(share: usize, pages: bool) -> u64 {
    if pages { (share as u64).saturating_mul(2) } else { share as u64 / 2 }
}

// === impl NodeCache ===

impl NodeCache {
    /// [`largest_whole`] in the mount, as memory is now.
    pub(in crate::fs) fn largest_whole(&self) -> u64 {
        largest_whole(self.room.load(Relaxed), false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contents_take_a_part_of_what_is_free() {
        let meminfo = "MemTotal: 9000000 kB\nMemAvailable:    4194304 kB\n";
        assert_eq!(room(meminfo, None, 0), 1 << 30);
        assert_eq!(room(meminfo, Some(1 << 30), 0), 1 << 28);
        assert_eq!(
            room(meminfo, None, 4 << 30),
            2 << 30,
            "what they take themselves counts as free"
        );
        assert_eq!(room("", None, 0), LEAST);
    }
}
