//! Seeking the end of a file while what was written there is kept back, as does whoever asks ftell(3) how long it is.
//!
//! The kernel asks for all attributes then, but goes by the length alone (fs/fuse/file.c, `fuse_file_llseek`). That is known here.
//! Times and blocks are not: so it may believe the answer for no time, and who asks by stat(2) waits for the home.

use mfs::types::Attr;

use super::{File, foreseen};
use crate::fs::MountedFs;
use crate::fs::handle_map::Fh;
use crate::fs::process::Asker;

// === impl MountedFs ===

impl MountedFs {
    /// [`Self::getattr`] for who seeks the end of an open file, and whether the kernel is sure to know that length already.
    /// If not, the caller sees to it ([`Self::taken_in`]): the kernel lets one seek in a file at a time. `None`: the usual way.
    pub fn attr_to_seek(&self, asker: Asker, fh: Fh) -> Option<(Attr, bool)> {
        let handle = self.handles.find(fh)?;
        let open = handle.as_open()?;
        self.while_alone(open, |file| file.batch.as_ref().map(drop))?;
        if !asker.is_in_seek() {
            return None;
        }
        let (attr, is_taken) = self.while_alone(open, File::attr_to_seek)?;
        Some((Attr { ino: open.ino, ..attr }, is_taken))
    }
}

// === impl File ===

impl File {
    fn attr_to_seek(&mut self) -> Option<(Attr, bool)> {
        let (attr, batch) = (self.attr.as_ref()?, self.batch.as_ref()?);
        let attr = foreseen(attr, &batch.set, batch.parts.end());
        Some((attr, std::mem::replace(&mut self.is_length_taken, true)))
    }
}
