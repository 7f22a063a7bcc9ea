//! What comes with the creation of a file: its first bytes, its attributes and its closing.
//!
//! That is seen to after the creation was noted as done (`once`). So a daemon that is killed in between leaves an open file, of
//! which its client hears that it is not filled. To write the same once more does no harm unless others have written it
//! since: then it is theirs (`Export::take_up`).

use mfs::types::op::{Contents, Operation, Outcome};
use mfs::types::{OpenId, SetAttr};

use super::Job;
use crate::rpc::opens_of::OpensOf;
use crate::rpc::run::Answer;
use crate::rpc::tree::{Opens, Tree};

// === impl Job ===

impl<T: Tree> Job<T> {
    /// Puts into the file that was made what came with the request. The write is not announced: nobody finds the file while the
    /// session keeps back what it does in the directory. Else, and after any error, it is left to its client.
    pub(super) fn put_contents(&self, answer: &mut Answer) {
        let (Operation::Create(create), Ok(Outcome::Opened(opened))) = (&self.operation, answer)
        else {
            return;
        };
        let Some(contents) = &create.contents else { return };
        let is_alone = self.is_alone_in(&create.parent);
        let Some(opens) = self.opens().ok().filter(|_| is_alone) else { return };
        // The whole file system tells of what is set, which would count as a local change: the answer could not be remembered.
        if let Some(change) = self.change.as_ref().filter(|_| contents.set != SetAttr::default()) {
            self.dispatch.coherence.extend_to_new(change.id(), opened.entry.attr.ino);
        }
        let is_whole = self.write_contents(contents, create.open, &opens);
        let attr = opens.find(create.open).and_then(|open| T::attr_of_open(&open).ok());
        let Some(attr) = attr else { return };
        opened.entry.attr = attr;
        opened.filled = is_whole;
        if is_whole && contents.closes {
            opens.forget(create.open);
            opened.closed = true;
        }
    }

    /// Whether all is written and set.
    fn write_contents(&self, contents: &Contents, open: OpenId, opens: &OpensOf<'_, T>) -> bool {
        let Some(write) = contents.write(open) else { return true };
        match self.dispatch.execute(&self.caller, write.into(), opens) {
            Ok(Outcome::Written(written)) => {
                written.size as usize == contents.data.len() && written.unset.is_none()
            }
            Ok(_) | Err(_) => false,
        }
    }
}
