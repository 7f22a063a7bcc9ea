//! What is read and written of files, as messages carry it.

use std::time::Duration;

use bytes::Bytes;

use super::op::Write;
use super::{DataVersion, Errno, FileId, OpenId, SetAttr, Timestamp};

/// Bytes of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadData {
    /// Fewer than asked for only at the end of the file.
    pub data: Bytes,
    /// With a DATA_WRITE lease: what is stored under it is stored into this version, or a later one of the
    /// lease's holder.
    pub version: Option<DataVersion>,
}

/// Bytes of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    /// Where they begin.
    pub offset: u64,
    /// The bytes.
    pub data: Bytes,
}

/// A file that a client has read from its own memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Accessed {
    /// The file.
    pub file: FileId,
    /// When it had been changed last.
    pub ctime: Timestamp,
}

/// What a program has done to a new file before its home was asked to make it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Contents {
    /// Its first bytes; [`MAX_OPENED`](super::op::MAX_OPENED) at most.
    pub data: Bytes,
    /// How long ago the last of them were written.
    pub delay: Duration,
    /// What is set of it after that, but for its size.
    pub set: SetAttr,
    /// That is all: it is closed again.
    pub closes: bool,
}

/// What a write did.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Written {
    /// Bytes written.
    pub size: u32,
    /// Where they went: the offset asked for, or with `OpenFlags::APPEND` where the end was.
    pub offset: u64,
    /// The version that they made, where the file is known to have no data of others since the writer's lease.
    pub version: Option<DataVersion>,
    /// The file was not written, as others had changed it: the bytes are in this one, its conflict copy.
    pub apart: Option<Bytes>,
    /// Why nothing was set of it that was to be.
    pub unset: Option<Errno>,
}

/// A directory that is listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Directory {
    /// One that is open.
    Open(OpenId),
    /// One that is opened for this listing alone, as the caller.
    File(FileId),
}

// === impl Accessed ===

impl Accessed {
    /// Most of one message.
    pub const MOST: usize = 128;
}

// === impl Contents ===

impl Contents {
    /// The write that puts them into an open file; `None` if there is nothing to be done.
    pub fn write(&self, open: OpenId) -> Option<Write> {
        let data = self.data.clone();
        let set = (self.set != SetAttr::default()).then(|| Box::new(self.set.clone()));
        // An empty file gets the time at which it was made, too.
        let is_any = !data.is_empty() || set.is_some() || !self.delay.is_zero();
        is_any.then(|| Write { delay: self.delay, set, ..Write::new(open, 0, data) })
    }
}

// === impl Directory ===

impl Directory {
    /// The open that it needs.
    pub const fn open(&self) -> Option<OpenId> {
        match self {
            Self::Open(open) => Some(*open),
            Self::File(_) => None,
        }
    }
}
