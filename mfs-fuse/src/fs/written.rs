//! `Written`: the files of this node that are open to be written, and not at mfsd (`direct`).

use foldhash::{HashMap, HashSet};
use mfs::consent::DirectWriting;
use mfs::types::{InodeNo, OpenId};

/// While so many files are being written, one that is there is opened through mfsd. Each keeps all files of its part of the table
/// from being leased (`mfs::consent`): these together less than one in a hundred.
const MOST_WRITTEN: usize = 256;

/// Their opens, by number and by file.
#[derive(Debug, Default)]
pub(super) struct Written {
    opens: HashMap<OpenId, DirectWriting>,
    files: HashMap<InodeNo, Writers>,
}

#[derive(Debug, Default)]
struct Writers {
    /// Never empty.
    opens: HashSet<OpenId>,
    /// The one of them that has made the file.
    maker: Option<OpenId>,
}

// === impl Written ===

impl Written {
    pub(super) fn is_empty(&self) -> bool {
        self.opens.is_empty()
    }

    /// Further opens of one file take none.
    pub(super) fn has_room_for(&self, ino: InodeNo) -> bool {
        self.files.len() < MOST_WRITTEN || self.files.contains_key(&ino)
    }

    /// Whether a file is still open for who has made it.
    pub(super) fn is_new(&self, ino: InodeNo) -> bool {
        self.files.get(&ino).is_some_and(|writers| writers.maker.is_some())
    }

    pub(super) fn opens(&self) -> Vec<OpenId> {
        self.opens.keys().copied().collect()
    }

    pub(super) fn opens_of(&self, ino: InodeNo) -> Vec<OpenId> {
        self.files.get(&ino).into_iter().flat_map(|writers| &writers.opens).copied().collect()
    }

    /// Takes in an open of a file that was there.
    pub(super) fn add(&mut self, open: OpenId, writing: DirectWriting) {
        self.files.entry(writing.ino()).or_default().opens.insert(open);
        self.opens.insert(open, writing);
    }

    /// Takes in the open that has made its file.
    pub(super) fn add_new(&mut self, open: OpenId, writing: DirectWriting) {
        self.files.entry(writing.ino()).or_default().maker = Some(open);
        self.add(open, writing);
    }

    pub(super) fn remove(&mut self, open: OpenId) -> Option<DirectWriting> {
        let writing = self.opens.remove(&open)?;
        let writers = self.files.get_mut(&writing.ino())?;
        writers.opens.remove(&open);
        writers.maker.take_if(|maker| *maker == open);
        if writers.opens.is_empty() {
            self.files.remove(&writing.ino());
        }
        Some(writing)
    }
}
