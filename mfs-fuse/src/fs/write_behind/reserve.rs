//! `Reserve`: the memory for files that are open for writing and read all over, as databases are (`seen`).
//!
//! Each gets room for all of itself or none: files that shared too little would fetch each other out.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Most bytes of one file: they are freed at once when its lease ends, while somebody waits for that.
const LARGEST: usize = 512 << 20;

/// Fewer bytes are not worth giving back to the system: the allocator has use for them.
const MANY: usize = 32 << 20;

/// That of a mount.
#[derive(Debug, Default)]
pub(super) struct Reserve(Arc<Counts>);

/// Of bytes.
#[derive(Debug, Default)]
struct Counts {
    reserved: AtomicUsize,
    /// Since [`Reserve::has_ebbed`] has said so.
    freed: AtomicUsize,
}

/// The room of one file, until this is dropped.
#[derive(Debug)]
pub(super) struct Reserved {
    pub(super) bytes: usize,
    of_all: Arc<Counts>,
}

// === impl Reserve ===

impl Reserve {
    /// So many bytes, if all files then have no more than `most`.
    pub(super) fn take(&self, bytes: u64, most: u64) -> Option<Reserved> {
        let bytes = usize::try_from(bytes).ok().filter(|bytes| *bytes <= LARGEST)?;
        let add = |taken: usize| Some(taken + bytes).filter(|all| *all as u64 <= most);
        self.0.reserved.try_update(Relaxed, Relaxed, add).ok()?;
        Some(Reserved { bytes, of_all: Arc::clone(&self.0) })
    }

    /// Whether so much was freed, since it said so last, that memory is to be given back (`mfs::ebb`).
    pub(super) fn has_ebbed(&self) -> bool {
        self.0.freed.try_update(Relaxed, Relaxed, |freed| (freed >= MANY).then_some(0)).is_ok()
    }
}

// === impl Reserved ===

impl Reserved {
    /// So many of its bytes were in use, and are free now.
    pub(super) fn has_freed(&self, bytes: usize) {
        self.of_all.freed.fetch_add(bytes, Relaxed);
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.of_all.reserved.fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_one_file_has_another_gets_when_it_is_gone() {
        let reserve = Reserve::default();
        let first = reserve.take(6, 10).unwrap();
        assert!(reserve.take(5, 10).is_none() && reserve.take(4, 10).is_some());
        drop(first);
        assert!(reserve.take(10, 10).is_some());
        assert!(reserve.take(LARGEST as u64 + 1, u64::MAX).is_none());
    }
}
