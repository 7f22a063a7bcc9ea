//! The lease on who may use a directory: PLACE alone. It is granted where the attributes are not, since names there change all
//! the time, and spares its holder a message for each path through it.

use mfs::types::op::Outcome;
use mfs::types::{FileKind, InodeNo};
use mfs::wire::features;

use super::dispatch::Dispatch;
use super::run::Answer;
use super::session::Session;
use super::tree::Tree;

// === impl Dispatch ===

impl<T: Tree> Dispatch<T> {
    /// The directory whose permissions an answer tells, if they may be leased so.
    pub(super) fn permissions_in(&self, session: &Session<T>, answer: &Answer) -> Option<InodeNo> {
        let Ok(Outcome::Attr(attr)) = answer else { return None };
        // Asking for the attributes is what brings deferred changes home. And a delegation is broken by each name.
        // A direct mount looks for itself.
        let is_possible = session.has(features::PLACES)
            && session.has(features::UNDEFERRED)
            && !session.has(features::DIRECT)
            && !self.tree.is_strict();
        (is_possible && attr.kind == FileKind::Directory).then_some(attr.ino)
    }
}
