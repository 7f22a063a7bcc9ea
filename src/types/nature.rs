//! What client and server both must know of an operation: whether it may be done twice, and what makes it take long.

use super::op::{Operation, Write};

// === impl Operation ===

impl Operation {
    /// Whether a second execution could do harm or give another answer, so that the server must
    /// remember the reply (the session's reply cache).
    pub const fn is_once_only(&self) -> bool {
        match self {
            Self::MakeNode(_)
            | Self::MakeDir(_)
            | Self::MakeSymlink(_)
            | Self::Link(_)
            | Self::Unlink(_)
            | Self::RemoveDir(_)
            | Self::Rename(_)
            | Self::Create(_)
            | Self::SetAttributes(_)
            | Self::Write(_)
            | Self::SetXattr(_)
            | Self::RemoveXattr(_)
            | Self::Fallocate(_)
            | Self::CopyRange(_)
            | Self::SetLock(_) => true,
            Self::Lookup(_)
            | Self::GetAttr(_)
            | Self::ReadLink(_)
            | Self::Open(_)
            | Self::Read(_)
            | Self::Flush(_)
            | Self::Release(_)
            | Self::Sync(_)
            | Self::SyncDir(_)
            | Self::NoteAccess(_)
            | Self::ReadDir(_)
            | Self::StatFsOf(_)
            | Self::CheckAccess(_)
            | Self::GetXattr(_)
            | Self::ListXattr(_)
            | Self::Seek(_)
            | Self::GetLock(_) => false,
        }
    }

    /// Whether it carries file data, and so as a rule goes over a connection where no small request waits for it.
    pub const fn is_bulk(&self) -> bool {
        matches!(self, Self::Read(_) | Self::Write(_) | Self::CopyRange(_))
    }

    /// Whether it waits until all that was written to a file is on its disk, which may be gibibytes.
    pub const fn syncs(&self) -> bool {
        matches!(self, Self::Sync(_) | Self::SyncDir(_) | Self::Write(Write { sync: Some(_), .. }))
    }
}

// === impl Write ===

impl Write {
    /// Whether it goes to the end of the file, through an open that was made with APPEND or not.
    pub fn is_append(&self, opened_so: bool) -> bool {
        !self.pages && self.appends.unwrap_or(opened_so)
    }

    /// Whether the file is given a size after it.
    pub fn cuts(&self) -> bool {
        self.set.as_ref().is_some_and(|set| set.size.is_some())
    }
}
