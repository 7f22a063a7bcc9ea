//! Priming a directory stretch by stretch, while its home looks at the next (`ahead`): else one side would wait for the other.

use std::sync::Arc;

use futures_util::future::join;
use mfs::types::InodeNo;
use mfs::types::op::DirEntry;
use tokio::sync::mpsc;

use crate::fs::process::Asker;
use crate::fs::{MountedFs, Place};

/// Who is told of the stretches of a listing as they are remembered.
#[derive(Debug, Clone)]
pub(in crate::fs) struct Stretches(mpsc::UnboundedSender<Option<Arc<Vec<DirEntry>>>>);

// === impl Stretches ===

impl Stretches {
    /// One more is.
    pub(in crate::fs) fn add(&self, entries: &Arc<Vec<DirEntry>>) {
        let _ = self.0.send(Some(Arc::clone(entries))); // priming was given up
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// Primes a directory with what `list` tells of. To be awaited while a request about it is unanswered, as
    /// [`Self::prime`].
    pub(in crate::fs) async fn prime_beside<T, F: Future<Output = T>>(
        self: &Arc<Self>,
        asker: Asker,
        (parent, place): (InodeNo, &Place),
        list: impl FnOnce(Stretches) -> F,
    ) -> T {
        let (tell, mut told) = mpsc::unbounded_channel();
        let listing = async {
            let listed = list(Stretches(tell.clone())).await;
            // A listing that was given up goes on by itself, and keeps its end of the channel.
            let _ = tell.send(None);
            listed
        };
        let priming = async move {
            while let Some(Some(entries)) = told.recv().await {
                let (directory, all) = ((place.node, parent, place.home), 0..entries.len());
                if !self.prime_with(asker, directory, (entries, all)).await {
                    break;
                }
            }
        };
        join(listing, priming).await.0
    }
}
