//! Files that their home names by other ids since its mfsd has other settings: what is hidden now is not to be had by an
//! id of before.
//!
//! A directory is found anew where the kernel has it, also if it is somebody's working directory. Who asks for a file by
//! an old id, or has asked when the home came back, is answered ESTALE: then the kernel looks up the whole path once more.
//!
//! Not open files: those are opened anew by the session (`mfs::client`).

use mfs::types::{Errno, FileId, FileName, InodeNo, NodeId, op};

use super::backing::{Backing, Origin};
use super::inode_map::Subject;
use super::{MountedFs, Place};

/// Most directories above each other: paths have 4,096 bytes.
const DEEPEST: usize = 2_048;

// === impl MountedFs ===

impl MountedFs {
    /// A node has a root of another id than before, and so has everything below it. To be called before anything is
    /// asked for in its new session.
    pub(super) fn has_other_ids(&self, node: NodeId, root: &FileId) {
        self.nodes.leave_direct(node, root);
        self.inodes.outdate(node, self.nodes.former_seal(node, root));
        self.look_again(node);
    }

    /// The id of a file by which its home knows it, as far as it can be found.
    pub(super) async fn current_id(
        &self,
        origin: &Origin<'_>,
        ino: InodeNo,
        file: FileId,
    ) -> FileId {
        let (mut way, mut next) = (Vec::new(), ino);
        while let Some((parent, name)) = self.inodes.old_place(next) {
            way.push((next, parent, name));
            next = parent;
            // A home can claim that directories lie in each other.
            if way.len() > DEEPEST {
                return file;
            }
        }
        while let Some((ino, parent, name)) = way.pop() {
            if self.find_anew(origin, ino, parent, name).await.is_none() {
                return file;
            }
        }
        match self.inodes.find(ino) {
            Some(Subject::File { file, .. }) => file,
            _ => file,
        }
    }

    /// Finds a directory in another one, whose id is known.
    async fn find_anew(
        &self,
        origin: &Origin<'_>,
        ino: InodeNo,
        parent: InodeNo,
        name: FileName,
    ) -> Option<()> {
        let (backing, parent) = match self.inodes.find(parent)? {
            Subject::NodeRoot(node) => {
                let root = self.node_root(origin, node).await.ok()?;
                (root.backing, root.file)
            }
            Subject::File { node, file, .. } => (self.nodes.backing_of(node, &file).ok()?, file),
            _ => return None,
        };
        let lookup = op::Lookup { parent, name, keep: false };
        let entry = backing.call(origin, lookup).await.ok()?;
        let Subject::File { home, .. } = self.inodes.find(ino)? else { return None };
        (entry.attr.ino == home).then(|| self.inodes.renew(ino, entry.file))
    }

    /// The root of a node as its session knows it, if the direct access still has the one of before.
    pub(super) fn current_root(
        &self,
        node: NodeId,
        file: &FileId,
    ) -> Option<(Backing, FileId, InodeNo)> {
        let (root, home) = self.cache.node(node).root().filter(|(root, _)| root != file)?;
        Some((self.nodes.backing(node).ok()?.at_server()?, root, home))
    }

    /// What a program is told if a directory in which it wants something is not there: a removed one has no names and
    /// takes none, that is ENOENT as on one machine. The kernel has come to it by a working directory or a descriptor, or
    /// was there before it went; asking once more, as it does after ESTALE, would lead it nowhere else. It does if the
    /// directory has another id by now.
    pub(super) fn gone(&self, place: &Place, errno: Errno) -> Errno {
        let Place { node, file, home, is_root, .. } = place;
        let is_current = || match is_root {
            true => self.cache.node(*node).root().is_none_or(|(root, _)| root == *file),
            false => {
                let subject = Subject::File { node: *node, file: file.clone(), home: *home };
                self.inodes.is_current(&subject)
            }
        };
        if errno == Errno::Stale && is_current() { Errno::NoEnt } else { errno }
    }
}
