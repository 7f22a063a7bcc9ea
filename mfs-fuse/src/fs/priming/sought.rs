//! `Sought`: the names whose lookups wait for something, and with which the kernel must not be primed.
//!
//! It would take such a name only when its lookup is answered (fs/dcache.c, `d_alloc_parallel`), and that may wait for this very
//! priming, or for a second one that waits for the first. A lookup that comes after its name was given cannot close such a circle:
//! what it waits for leaves out the names of all earlier ones.
//!
//! Lock order: `Sought::names` is a leaf.

use std::sync::Arc;

use foldhash::HashMap;
use mfs::sync::Mutex;
use mfs::types::{FileName, InodeNo};

/// By the kernel's number of their directory.
#[derive(Debug, Default)]
pub(super) struct Sought {
    /// With how many lookups: names that the kernel has already are asked for side by side.
    names: Mutex<HashMap<(InodeNo, FileName), usize>>,
}

/// A name is sought until this is dropped.
#[derive(Debug)]
pub struct Search(Arc<Sought>, (InodeNo, FileName));

// === impl Sought ===

impl Sought {
    pub(super) fn begin(self: &Arc<Self>, parent: InodeNo, name: &FileName) -> Search {
        *self.names.lock().entry((parent, name.clone())).or_default() += 1;
        Search(Arc::clone(self), (parent, name.clone()))
    }

    pub(super) fn has(&self, parent: InodeNo, name: &FileName) -> bool {
        self.names.lock().contains_key(&(parent, name.clone()))
    }
}

impl Drop for Search {
    fn drop(&mut self) {
        let mut names = self.0.names.lock();
        match names.get_mut(&self.1) {
            Some(lookups) if *lookups > 1 => *lookups -= 1,
            _ => _ = names.remove(&self.1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_sought_until_the_last_of_its_lookups_ends() {
        let (sought, name) = (Arc::<Sought>::default(), FileName::from_os("a".as_ref()).unwrap());
        let [first, second] = [(); 2].map(|()| sought.begin(InodeNo::FIRST, &name));
        assert!(!sought.has(InodeNo::FIRST.next(), &name));
        drop(first);
        assert!(sought.has(InodeNo::FIRST, &name));
        drop(second);
        assert!(sought.names.lock().is_empty());
    }
}
