//! Having the kernel look how long files are of which it keeps pages.

use std::sync::Arc;
use std::time::Duration;

use mfs::client::Returns;
use mfs::types::{InodeNo, Leases, NodeId};

use super::{FilePages, Key, Pages, apart};

/// How long a look of the kernel is waited for, before it is asked what it knows by then.
const PATIENCE: Duration = Duration::from_millis(20);

// === impl Pages ===

impl Pages {
    /// The home says that a file has become longer. The kernel would refuse a load beyond the end that it
    /// knows, so it is made to look. Whether that can be said at once; else it is over `returns`.
    ///
    /// A kernel that has taken the length in goes on to drop the pages, and may wait there for a READ, that for another node's
    /// stores, and those for that node's ftruncate(2), which waits for this. So it is enough that it knows as much as `length`
    /// finds out.
    pub fn grew<F: Future<Output = Option<u64>> + Send>(
        self: &Arc<Self>,
        key: Key,
        (recall, leases): (u64, Leases),
        returns: &Returns,
        length: impl FnOnce(InodeNo) -> F + Send + 'static,
    ) -> bool {
        let Some(numbers) = self.files.lock().get(&key).map(FilePages::numbers) else {
            return true;
        };
        let (pages, returns) = (Arc::clone(self), returns.clone());
        let looking = (Arc::clone(self), numbers.clone());
        let looked = tokio::task::spawn_blocking(move || looking.0.see_lengths(&looking.1));
        tokio::spawn(async move {
            tokio::select! {
                _ = looked => {}
                Some(()) = pages.until_known(&numbers, length) => {}
            }
            returns.give_back(recall, vec![(key.1, leases)]);
        });
        false
    }

    /// Waits until the kernel takes a file, by all its numbers, to be as long as it is a moment from now.
    async fn until_known<F: Future<Output = Option<u64>>>(
        self: &Arc<Self>,
        numbers: &[InodeNo],
        length: impl FnOnce(InodeNo) -> F,
    ) -> Option<()> {
        tokio::time::sleep(PATIENCE).await;
        let length = length(*numbers.first()?).await?;
        for &ino in numbers {
            loop {
                let pages = Arc::clone(self);
                let taken = tokio::task::spawn_blocking(move || pages.kernel.get()?.taken(ino));
                if taken.await.ok()?.is_none_or(|taken| taken.size >= length) {
                    break;
                }
                tokio::time::sleep(PATIENCE).await;
            }
        }
        Some(())
    }

    /// Has the kernel look how long a node's files are of which it keeps pages: what it was not told while
    /// the node did not know that it must.
    pub fn look(self: &Arc<Self>, node: NodeId) {
        let files = self.files.lock();
        let of_node = files.iter().filter(|((home, _), _)| *home == node);
        let numbers: Vec<_> = of_node.flat_map(|(_, file)| file.numbers()).collect();
        drop(files);
        if !numbers.is_empty() {
            let pages = Arc::clone(self);
            apart(move || pages.see_lengths(&numbers));
        }
    }

    /// Has the kernel look how long one of its files is, unless it takes it to be as long as this already. Says what it
    /// takes that to be then.
    ///
    /// An answer to the kernel voids those that programs wait for (fs/fuse/inode.c, `fuse_change_attributes`), and
    /// an lseek(2) to the end would go by the length of before. So it is not asked without need.
    pub async fn look_at(self: &Arc<Self>, ino: InodeNo, length: u64) -> Option<u64> {
        let pages = Arc::clone(self);
        let look = move || {
            let kernel = pages.kernel.get()?;
            if kernel.taken(ino)?.size == length { Some(length) } else { kernel.see_length(ino) }
        };
        tokio::task::spawn_blocking(look).await.ok()?
    }

    fn see_lengths(&self, numbers: &[InodeNo]) {
        if let Some(kernel) = self.kernel.get() {
            numbers.iter().for_each(|ino| _ = kernel.see_length(*ino));
        }
    }
}
