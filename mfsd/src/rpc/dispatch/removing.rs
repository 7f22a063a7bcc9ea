//! Removals, and modes of directories, that a program was answered for before they were sent (`local = "mfs-only"`). One from a node
//! that was away comes long after that, and must not take what others have made since, nor open what they have closed.

use mfs::types::op::{Lookup, Operation, Outcome, RemoveDir, SetAttributes, Unlink};
use mfs::types::{Attr, DataVersion, Errno, FileId};
use mfs::wire::Failure;

use super::Job;
use crate::rpc::opens_of::OpensOf;
use crate::rpc::tree::Tree;

// === impl Job ===

impl<T: Tree> Job<T> {
    /// To be called while no other session changes the directory.
    ///
    /// # Errors
    /// EIO if it is such a removal, and the file is not what its program has removed, or likewise for a mode; those of looking for it.
    pub(super) fn refuse_overtaken(&self, opens: &OpensOf<'_, T>) -> Result<(), Failure> {
        let (parent, name, known, seen) = match &self.operation {
            Operation::Unlink(Unlink { parent, name, known, seen: Some(seen), .. }) => {
                (parent, name, known, Some(seen))
            }
            Operation::RemoveDir(RemoveDir { parent, name, known, late: true }) => {
                (parent, name, known, None)
            }
            Operation::SetAttributes(SetAttributes { file, set, seen: Some(seen), .. }) => {
                let Some(wanted) = set.mode else { return Ok(()) };
                let mode = self.dispatch.tree.attr_of(file).map_err(Failure::File)?.mode;
                // It may have been set already, and the answer lost.
                return [*seen, wanted]
                    .contains(&mode)
                    .then_some(())
                    .ok_or(Failure::File(Errno::Io));
            }
            _ => return Ok(()),
        };
        let (tree, coherence) = (&self.dispatch.tree, &self.dispatch.coherence);
        let meant = known.first().and_then(|file| tree.number_of(file));
        let is_meant = if self.is_alone_in(parent) {
            // Who has it open may write on after a removal.
            tree.number_of_name(parent, name).is_none_or(|found| Some(found) == meant)
        } else if meant.is_some_and(|ino| coherence.may_others_store(self.session.id, ino)) {
            false
        } else {
            let look = Lookup { parent: parent.clone(), name: name.clone(), keep: false };
            let found = self.dispatch.execute(&self.caller, look.into(), opens)?;
            let is_same = |found: &Attr| match seen {
                Some(seen) => seen.is_same_data(&DataVersion::of(found)),
                // A new directory may have got the number of one that is gone, but not its id.
                None => known.iter().all(|file| tree.attr_of(file).is_ok()),
            };
            matches!(found, Outcome::Entry(found) if Some(found.attr.ino) == meant && is_same(&found.attr))
        };
        if is_meant { Ok(()) } else { Err(Failure::File(Errno::Io)) }
    }

    /// Whether its session keeps back what it does in a directory, so that nobody else has looked there.
    pub(super) fn is_alone_in(&self, directory: &FileId) -> bool {
        let ino = self.dispatch.tree.number_of(directory);
        ino.is_some_and(|ino| self.dispatch.coherence.may_store(self.session.id, ino))
    }
}
