//! What is in a directory, as messages carry it.

use bytes::Bytes;

use super::op::Entry;
use super::{FileKind, FileName, InodeNo};

/// One entry of a directory listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirEntry {
    /// The name.
    pub name: FileName,
    /// Its kind, as the directory has it.
    pub kind: FileKind,
    /// Its number, where the entry's attributes could not be had.
    pub ino: InodeNo,
    /// Where to go on after this entry.
    pub cookie: u64,
    /// Id and attributes; `None` if not asked for, or the file vanished meanwhile.
    pub entry: Option<Entry>,
    /// A lease of attributes that goes with the listing does not concern this entry.
    pub unleased: bool,
    /// What a symbolic link says; only with `entry`, and where reading it leaves its time of access as it is.
    pub target: Option<Bytes>,
}

/// A stretch of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    /// In the directory's own order; `.` and `..` are not listed.
    pub entries: Vec<DirEntry>,
    /// Nothing follows the last entry.
    pub end: bool,
}
