//! What is read and written of files, as messages carry it.

use bytes::Bytes;

use super::{DataVersion, Errno, FileId, OpenId};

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
