//! The mount's side.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use rustix::fs::FlockOperation;
use smallvec::SmallVec;

use super::{Of, RUNNER, Table, Whole, open};
use crate::types::{Incarnation, InodeNo};

/// The right to change what nobody has claimed. A process has it once, as long as [`Self::is_valid`]: who closes the table
/// gives up the lock that others of the same process have on it (fcntl_locking(2)), and who opens it begins to count anew.
#[derive(Debug)]
pub struct DirectChanges {
    pub(super) table: Table,
    /// Locked by this process.
    file: File,
}

/// A change that is being made; dropped, it has ended.
#[derive(Debug)]
#[must_use = "it ends when this is dropped"]
pub struct DirectChange {
    changes: Arc<DirectChanges>,
    files: SmallVec<[InodeNo; 4]>,
}

/// A file that is open to be written without asking; dropped, it is closed.
#[derive(Debug)]
#[must_use = "it ends when this is dropped"]
pub struct DirectWriting {
    changes: Arc<DirectChanges>,
    ino: InodeNo,
}

// === impl DirectChanges ===

impl DirectChanges {
    /// Takes the right for a client of this process.
    ///
    /// # Errors
    /// Those of open(2), mmap(2) and fcntl(2): EAGAIN if another mount has it.
    pub fn open(runtime: &Path, client: Incarnation) -> io::Result<Self> {
        let file = open(runtime, false)?;
        // Of this process, which others that it has started do not go on with.
        rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive)?;
        let table = Table::of(&file)?;
        // Of a mount that was killed.
        table.end_doings();
        table.0.word(RUNNER).store(std::process::id().into(), SeqCst);
        table.whole(Whole::Process).store(std::process::id().into(), SeqCst);
        let changes = Self { table, file };
        changes.serve(client);
        Ok(changes)
    }

    /// It is for this client of the process from now on.
    pub fn serve(&self, client: Incarnation) {
        self.table.whole(Whole::Client).store(client.get(), SeqCst);
    }

    /// Whether mfsd reads this table, or will when it runs again.
    pub fn is_valid(&self) -> bool {
        rustix::fs::fstat(&self.file).is_ok_and(|stat| stat.st_nlink > 0)
    }

    /// Begins a change of these files; `None`: it is to be asked for.
    pub fn begin(self: &Arc<Self>, files: &[InodeNo]) -> Option<DirectChange> {
        let mut change = DirectChange { changes: Arc::clone(self), files: SmallVec::new() };
        let all = files.iter().all(|ino| change.concerns(*ino, &[Of::Contents]));
        (all && self.is_valid()).then_some(change)
    }

    /// A file that is new, or about to be opened, is written from now on; `None`: mfsd must know.
    pub fn write(self: &Arc<Self>, ino: InodeNo) -> Option<DirectWriting> {
        self.table.part(ino, Of::Writers).fetch_add(1, SeqCst);
        let writing = DirectWriting { changes: Arc::clone(self), ino };
        (self.is_unclaimed(ino) && self.is_valid()).then_some(writing)
    }

    /// Whether nobody else remembers the contents of a file, runs it or has locked it; that stays known while there is no mfsd.
    pub fn is_unclaimed(&self, ino: InodeNo) -> bool {
        self.is_free(ino, &[Of::Contents])
    }

    fn is_free(&self, ino: InodeNo, of: &[Of]) -> bool {
        // In this order: a new daemon makes all claims 0 after it has forbidden everything.
        of.iter().all(|claims| !self.table.is_claimed(ino, *claims)) && self.is_permitted()
    }

    /// Whether anything may be done without asking.
    pub(super) fn is_permitted(&self) -> bool {
        self.table.whole(Whole::Closed).load(SeqCst) == 0
    }

    fn end(&self, ino: InodeNo, word: Of) {
        let ended = self.table.whole(Whole::Ended).fetch_add(1, SeqCst) + 1;
        self.table.part(ino, Of::Last).fetch_max(ended, SeqCst);
        self.table.part(ino, word).fetch_sub(1, SeqCst);
    }
}

// === impl DirectChange ===

impl DirectChange {
    /// It gives or takes a name of this file, too, or changes its permissions. `false`: it is to be asked for.
    pub fn moves(&mut self, ino: InodeNo) -> bool {
        self.concerns(ino, &Table::CLAIMS)
    }

    fn concerns(&mut self, ino: InodeNo, of: &[Of]) -> bool {
        self.changes.table.part(ino, Of::Changes).fetch_add(1, SeqCst);
        self.files.push(ino);
        self.changes.is_free(ino, of)
    }
}

impl Drop for DirectChange {
    fn drop(&mut self) {
        self.files.iter().for_each(|ino| self.changes.end(*ino, Of::Changes));
    }
}

// === impl DirectWriting ===

impl DirectWriting {
    /// The file.
    pub const fn ino(&self) -> InodeNo {
        self.ino
    }
}

impl Drop for DirectWriting {
    fn drop(&mut self) {
        self.changes.end(self.ino, Of::Writers);
    }
}
