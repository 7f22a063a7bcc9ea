//! Files like most, and the order in which they are used.

use std::time::Duration;

use mfs::types::op::Entry;
use mfs::types::{Attr, FileId, FileKind, FileName, InodeNo, Timestamp, Xattrs};

/// A moment in which every lease is good.
pub(crate) const NOW: Duration = Duration::from_secs(100);
pub(crate) const TERM: Duration = Duration::from_secs(1000);

/// From one of so many files to the next, as programs that know nothing of their order.
pub(crate) fn shuffled(files: u64) -> impl FnMut() -> u64 {
    let mut last = 0;
    move || {
        last = (last + 7919) % files;
        last + 1
    }
}

pub(crate) fn ino(number: u64) -> InodeNo {
    InodeNo::new(number).expect("not 0")
}

pub(crate) fn file(number: u64) -> FileId {
    FileId::from_bytes(number.to_le_bytes().repeat(5).into()).expect("an id")
}

pub(crate) fn name(number: u64) -> FileName {
    FileName::parse(format!("a-file-{number:08}.c")).expect("a name")
}

pub(crate) fn entry(number: u64) -> Entry {
    let time = Timestamp { seconds: 1 << 30, nanos: 999_999_999 };
    let attr = Attr {
        ino: ino(number),
        kind: FileKind::Regular,
        mode: 0o644,
        nlink: 1,
        uid: 1000,
        gid: 1000,
        size: 4096,
        blocks: 8,
        block_size: 4096,
        rdev: (0, 0),
        atime: time,
        mtime: time,
        ctime: time,
        btime: Some(time),
        xattrs: Xattrs::None,
        noatime: false,
        owns_name: true,
    };
    Entry { file: file(number), attr }
}
