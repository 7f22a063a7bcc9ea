//! The files that the operation under way has reached by their ids, so that each is opened once: what an operation
//! concerns is looked at several times, before it, by it and after it.
//!
//! They belong to the thread that does it, and go with the operation: kept longer, they would be in the way of
//! umount(8).

use std::cell::RefCell;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::fs::Statx;

use super::mounts::Mount;
use super::sys::KernelHandle;
use crate::types::FileId;

/// Most files of one operation that are kept open; it rarely concerns more than four, but for a listing. Together with the
/// threads of a pool that is what may be open besides the budget (`fd_budget`).
const MOST: usize = 8;

/// A file that was opened by its handle.
#[derive(Debug, Clone)]
pub(super) struct Opened {
    pub(super) fd: Arc<OwnedFd>,
    pub(super) mount: Arc<Mount>,
    pub(super) handle: KernelHandle,
    /// Its attributes when it was opened.
    pub(super) stat: Statx,
}

thread_local! {
    /// `None` outside of operations.
    static OPENED: RefCell<Option<Vec<(FileId, Opened)>>> = const { RefCell::new(None) };
}

/// Ends what [`in_one_go`] has begun, however the operation ends.
struct End;

impl Drop for End {
    fn drop(&mut self) {
        OPENED.take();
    }
}

/// Does all that belongs to one operation on files, which it opens once.
pub fn in_one_go<T>(operation: impl FnOnce() -> T) -> T {
    OPENED.set(Some(Vec::new()));
    let _end = End;
    operation()
}

/// The file with this id, if the operation has opened it.
pub(super) fn opened(id: &FileId) -> Option<Opened> {
    OPENED.with_borrow(|opened| {
        let found = opened.as_ref()?.iter().find(|(other, _)| other == id);
        found.map(|(_, opened)| opened.clone())
    })
}

/// Keeps a file until the operation is over, or takes up others: a listing looks at one after the other, several times each.
pub(super) fn keep(id: &FileId, file: Opened) {
    OPENED.with_borrow_mut(|opened| {
        if let Some(opened) = opened {
            opened.truncate(MOST - 1);
            opened.push((id.clone(), file));
        }
    });
}

/// Lets go of a file that was removed.
pub(super) fn forget(id: &FileId) {
    OPENED.with_borrow_mut(|opened| {
        if let Some(opened) = opened {
            opened.retain(|(other, _)| other != id);
        }
    });
}
