//! `Reserve`: the memory for files that are open for writing and read all over, as databases are, or among thousands of others (`seen`).
//!
//! Each gets room for all that it needs or none: files that shared too little would fetch each other out.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// How many bytes the files of a mount have.
#[derive(Debug, Default)]
pub(super) struct Reserve(Arc<AtomicUsize>);

/// The room of one file, until this is dropped.
#[derive(Debug)]
pub(super) struct Reserved {
    pub(super) bytes: usize,
    of_all: Arc<AtomicUsize>,
}

// === impl Reserve ===

impl Reserve {
    /// So many bytes, if all files then have no more than `most`.
    pub(super) fn take(&self, bytes: u64, most: u64) -> Option<Reserved> {
        let bytes = usize::try_from(bytes).ok()?;
        let add = |taken: usize| taken.checked_add(bytes).filter(|all| *all as u64 <= most);
        self.0.try_update(Relaxed, Relaxed, add).ok()?;
        Some(Reserved { bytes, of_all: Arc::clone(&self.0) })
    }

    /// How many are taken.
    pub(super) fn taken(&self) -> usize {
        self.0.load(Relaxed)
    }
}

// === impl Reserved ===

impl Reserved {
    /// Takes over more of the same reserve.
    pub(super) fn add(&mut self, mut more: Self) {
        self.bytes += std::mem::take(&mut more.bytes);
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.of_all.fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_one_file_has_another_gets_when_it_is_gone() {
        let reserve = Reserve::default();
        let mut first = reserve.take(4, 10).unwrap();
        first.add(reserve.take(2, 10).unwrap());
        assert!(reserve.take(5, 10).is_none() && reserve.take(4, 10).is_some());
        assert!(reserve.take(u64::MAX, 10).is_none());
        drop(first);
        assert!(reserve.take(10, 10).is_some());
    }
}
