//! Removing a file without waiting for its home.

use std::sync::Arc;

use mfs::client::Answered;
use mfs::clock::since_boot;
use mfs::types::{DataVersion, FileKind, FileName, InodeNo, op};

use crate::fs::MountedFs;
use crate::fs::backing::{Backing, Origin};
use crate::fs::cache::{Changing, Deferred, NamedAt, Reached};
use crate::fs::inode_map::Subject;
use crate::fs::process::Asker;

/// A file of more bytes waits for no batch: its room may be needed for what is written next.
const SMALL: u64 = 1 << 20;

// === impl MountedFs ===

impl MountedFs {
    /// [`Self::unlink`] of what may be done later: gives what is to be waited for by nobody. `None`: it takes the usual way.
    pub fn unlink_later(
        self: &Arc<Self>,
        asker: Asker,
        parent: InodeNo,
        name: &FileName,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let Subject::File { node, file: directory, home } = self.inodes.find(parent)? else {
            return None;
        };
        let at = Reached { home, file: &directory };
        let (cache, now) = (self.cache.node(node), since_boot());
        if !cache.removes_later(now, asker.uid, at) {
            return None;
        }
        let (file, removed) = cache.file_of(home, name)?;
        // By another name others may be looking at it.
        let attr = cache.attr_if_held(now, removed)?;
        // Who restores a job removes sockets that are to stay (`bound`).
        let is_other = matches!(attr.kind, FileKind::Directory | FileKind::Socket);
        let named = NamedAt { parent, home, name: name.clone() };
        if is_other || attr.nlink != 1 || !cache.believed_elsewhere(removed, &named).is_empty() {
            return None;
        }
        let backing = self.nodes.backing_of(node, &directory).ok()?;
        if !matches!(backing, Backing::Remote(_)) {
            return None;
        }
        let under_way = self.begin_later((node, home), name, Some(removed))?;
        if under_way.change.before.as_ref().is_some_and(|before| !cache.agrees(asker.uid, before)) {
            return None;
        }
        // The lease is looked at once more: a home that has asked for it meanwhile was not told to wait for this.
        let deferred = Deferred::removal(&cache, since_boot(), at, name, (file.clone(), removed))?;
        let unnaming = Changing::begin_unnaming(Arc::clone(&cache), removed);
        cache.has_renamed(removed, &named, None);
        let (fs, name, caller) = (Arc::clone(self), name.clone(), asker.caller());
        Some(async move {
            if attr.size <= SMALL {
                under_way.due(async {}).await;
            }
            let returns = fs.forgo_handle((node, removed));
            // Who has asked may have ended.
            let origin = Origin::of(asker.detached(), &caller);
            let seen = Some(DataVersion::of(&attr));
            let unlink = op::Unlink {
                parent: directory,
                name,
                known: vec![file],
                returns,
                seen,
                linked: false,
            };
            let answer = backing.call_leased(&origin, unlink).await;
            unnaming.end(since_boot(), &Answered { changed: Vec::new(), ..answer.clone() });
            deferred.end(since_boot(), &answer, None);
            if let Err(errno) = answer.result {
                fs.has_not_done(&under_way.change, errno);
            }
        })
    }
}
