//! Removals, renamings and modes of directories that a program was answered for before they were sent (`local = "mfs-only"`). One from a node
//! that was away comes long after that, and must not take what others have made since, nor open what they have closed.

use mfs::types::op::{Lookup, Operation, Outcome, RemoveDir, Rename, SetAttributes, Unlink};
use mfs::types::{Attr, DataVersion, Errno, FileId, FileName};
use mfs::wire::Failure;

use super::Job;
use crate::rpc::opens_of::OpensOf;
use crate::rpc::tree::Tree;

// === impl Job ===

impl<T: Tree> Job<T> {
    /// To be called while no other session changes the directory.
    ///
    /// # Errors
    /// EIO if it is such a change, and a file is not what its program has meant, or likewise for a mode; those of looking for it.
    pub(super) fn refuse_overtaken(&self, opens: &OpensOf<'_, T>) -> Result<(), Failure> {
        let tree = &self.dispatch.tree;
        let is_meant = match &self.operation {
            Operation::Unlink(Unlink { parent, name, known, seen: Some(seen), .. }) => {
                self.takes_only((parent, name), known.first(), Some(seen), opens)?
            }
            Operation::RemoveDir(RemoveDir { parent, name, known, late: true }) => {
                self.takes_only((parent, name), known.first(), None, opens)?
            }
            Operation::Rename(op @ Rename { late: true, .. }) => {
                let moved = op.known.first().and_then(|file| tree.number_of(file));
                let target = (&op.new_parent, &op.new_name);
                moved.is_some()
                    && tree.number_of_name(&op.parent, &op.name) == moved
                    && (tree.number_of_name(target.0, target.1).is_none()
                        || self.takes_only(target, op.known.get(1), op.seen.as_ref(), opens)?)
            }
            Operation::SetAttributes(SetAttributes { file, set, seen: Some(seen), .. }) => {
                let Some(wanted) = set.mode else { return Ok(()) };
                // It may have been set already, and the answer lost.
                [*seen, wanted].contains(&tree.attr_of(file).map_err(Failure::File)?.mode)
            }
            _ => true,
        };
        if is_meant { Ok(()) } else { Err(Failure::File(Errno::Io)) }
    }

    /// Whether nothing loses a name but the known file, as it was seen.
    fn takes_only(
        &self,
        (parent, name): (&FileId, &FileName),
        known: Option<&FileId>,
        seen: Option<&DataVersion>,
        opens: &OpensOf<'_, T>,
    ) -> Result<bool, Failure> {
        let (tree, coherence) = (&self.dispatch.tree, &self.dispatch.coherence);
        let meant = known.and_then(|file| tree.number_of(file));
        if self.is_alone_in(parent) {
            // Who has it open may write on after a removal.
            return Ok(tree.number_of_name(parent, name).is_none_or(|found| Some(found) == meant));
        }
        if meant.is_some_and(|ino| coherence.may_others_store(self.session.id, ino)) {
            return Ok(false);
        }
        let look = Lookup { parent: parent.clone(), name: name.clone(), keep: false };
        let found = self.dispatch.execute(&self.caller, look.into(), opens)?;
        let is_same = |found: &Attr| match seen {
            Some(seen) => seen.is_same_data(&DataVersion::of(found)),
            // A new directory may have got the number of one that is gone, but not its id.
            None => known.is_none_or(|file| tree.attr_of(file).is_ok()),
        };
        Ok(
            matches!(found, Outcome::Entry(found) if Some(found.attr.ino) == meant && is_same(&found.attr)),
        )
    }

    /// Whether its session keeps back what it does in a directory, so that nobody else has looked there.
    pub(super) fn is_alone_in(&self, directory: &FileId) -> bool {
        let ino = self.dispatch.tree.number_of(directory);
        ino.is_some_and(|ino| self.dispatch.coherence.may_store(self.session.id, ino))
    }
}
