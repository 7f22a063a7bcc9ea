//! Files of this node (dfsa=1) that the kernel does not take as backing files: those of overlays, and all before Linux 6.9.
//!
//! They are opened at mfsd, like another node's. But they are removed, renamed and given attributes here (`direct`), unless they
//! are in use under a lease: that mfsd settles with the change. What it has open for a lease that nobody uses, of which the
//! mount may not know any more, it asks back when it notices the change.

use std::sync::Arc;

use mfs::client::Answered;
use mfs::types::op::Call;
use mfs::types::{Errno, FileId, InodeNo, NodeId};
use mfs::wire::features;

use super::MountedFs;
use super::backing::{Backing, Origin};
use super::inode_map::Subject;
use super::local::{Local, Whole};
use super::pages::Key;

// === impl MountedFs ===

impl MountedFs {
    /// Whether this process may change a file, or names in a directory, by itself.
    pub fn may_change_directly(&self, ino: InodeNo) -> bool {
        let is_unpassed = |subject| match subject {
            Subject::File { node, file, .. } => self.unpassed(node, &file).is_some(),
            Subject::Top | Subject::Magic | Subject::Link { .. } | Subject::NodeRoot(_) => false,
        };
        self.is_used_directly(ino) || self.inodes.find(ino).is_some_and(is_unpassed)
    }

    /// [`Backing::call_leased`] of a change of a file of a node, or of names in that directory.
    pub(super) async fn call_to_change<C: Call>(
        self: &Arc<Self>,
        (node, file): (NodeId, &FileId),
        backing: &Backing,
        origin: &Origin<'_>,
        call: C,
    ) -> Answered<C::Output> {
        let is_served = matches!(backing, Backing::Remote(_));
        let Some(local) = is_served.then(|| self.unpassed(node, file)).flatten() else {
            return backing.call_leased(origin, call).await;
        };
        let fs = Arc::clone(self);
        let is_free = move |home| !fs.is_in_use((node, home));
        // Boxed: else every change of another node's file would take this memory.
        let answer = Box::pin(async {
            match local.change_here(origin, call.into(), is_free).await {
                Ok(answer) => answer,
                Err(operation) => backing.call_leased(origin, Whole(operation)).await,
            }
        });
        answer.await.and_then(|outcome| C::answer(outcome).ok_or(Errno::Proto))
    }

    /// The way to a file of this node that this process can find. None where changes may be made later (`later`): their order is
    /// kept by their going one way.
    fn unpassed(&self, node: NodeId, file: &FileId) -> Option<Arc<Local>> {
        let local = self.nodes.local(node)?;
        let defers = || self.cache.node(node).has(features::DEFERS);
        (local.export().is_known_elsewhere(file) && !defers()).then_some(local)
    }

    /// Whether a file is open in a way that mfsd does not know, or something may have been written to it that mfsd has not.
    fn is_in_use(&self, key: Key) -> bool {
        let pages = &self.cache.pages;
        let may_be_stored =
            || pages.is_known(key) && !self.handles.writers_of(key.0, key.1).is_empty();
        self.backlog.has(key)
            || self.cache.behind.has(key)
            || pages.is_open(key)
            || may_be_stored()
            || self.handles.has_files_here(key.0, Some(key.1))
    }
}
