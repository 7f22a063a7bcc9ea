//! `Unwritten`: of which files of this node others have written more than the node knows.
//!
//! Mounts of the node itself (dfsa=1) look at its files without a word. Of a file that a client keeps something back
//! of they would tell its old size. So mfsd writes down, in a small file of the runtime directory, which files those
//! are, before the client is let: one number for all of them, and one for each part of them, by their numbers. All of them
//! have it mapped.
//!
//! A directory is among them while a client may change names there and tell later (`local = "mfs-only"`).
//!
//! What a daemon that was killed has left counts as all files, until it is known again.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;

use crate::types::InodeNo;
use crate::words::Mapping;

/// Into how many parts the files are divided.
const PARTS: u64 = 1_023;

/// Where it is counted how often something was written after all.
const ENDED: usize = PARTS as usize + 1;

/// How many numbers there are.
const WORDS: usize = ENDED + 1;

/// Stands for all files.
const ANY: u64 = u64::MAX;

/// What mfsd writes down.
#[derive(Debug)]
pub struct Unwritten {
    words: Option<Mapping>,
    /// All, then those of each part, then how many were some time.
    counts: Vec<u64>,
    /// Those that a daemon before has left may be there yet.
    inherited: bool,
}

/// What mounts read.
#[derive(Debug)]
pub struct UnwrittenFiles(Mapping);

/// Taken before files are looked at.
#[derive(Debug, Clone, Copy)]
pub struct Look {
    is_any: bool,
    ended: u64,
}

fn map(runtime: &Path, creates: bool) -> io::Result<Mapping> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(creates).truncate(false).mode(0o600);
    Mapping::of(&options.open(runtime.join("unwritten"))?, WORDS)
}

fn part_of(ino: InodeNo) -> usize {
    // Numbers of files are evenly spread (`types::ids`).
    (ino.get() % PARTS) as usize + 1
}

// === impl Unwritten ===

impl Unwritten {
    /// Takes over what the daemon before has left there.
    ///
    /// # Errors
    /// Those of open(2) and mmap(2).
    pub fn open(runtime: &Path) -> io::Result<Self> {
        let words = map(runtime, true)?;
        let inherited = words.word(0).load(SeqCst) > 0;
        if !inherited {
            (0..WORDS).for_each(|at| words.word(at).store(0, SeqCst));
        }
        let this = Self { words: Some(words), counts: vec![0; WORDS], inherited };
        this.write(0);
        Ok(this)
    }

    /// Writes nothing down: no mount looks at the files.
    pub fn nowhere() -> Self {
        Self { words: None, counts: vec![0; WORDS], inherited: false }
    }

    /// Something of a file may be kept back from now on.
    pub fn add(&mut self, ino: InodeNo) {
        for at in [part_of(ino), 0] {
            self.counts[at] += 1;
            self.write(at);
        }
    }

    /// All of it is written.
    pub fn remove(&mut self, ino: InodeNo) {
        self.counts[ENDED] += 1;
        self.write(ENDED);
        for at in [0, part_of(ino)] {
            self.counts[at] = self.counts[at].saturating_sub(1);
            self.write(at);
        }
    }

    /// What was left by the daemon before is written, or lost.
    pub fn settled(&mut self) {
        if std::mem::replace(&mut self.inherited, false) {
            (0..self.counts.len()).rev().for_each(|at| self.write(at));
        }
    }

    fn write(&self, at: usize) {
        let Some(words) = &self.words else { return };
        let word = if self.inherited && at == 0 { ANY } else { self.counts[at] };
        words.word(at).store(word, SeqCst);
    }
}

// === impl Look ===

impl Look {
    /// Whether there were any.
    pub const fn is_any(self) -> bool {
        self.is_any
    }
}

// === impl UnwrittenFiles ===

impl UnwrittenFiles {
    /// Those of the daemon with this runtime directory.
    ///
    /// # Errors
    /// Those of open(2) and mmap(2).
    pub fn open(runtime: &Path) -> io::Result<Self> {
        map(runtime, false).map(Self)
    }

    /// To be called before files are looked at.
    pub fn look(&self) -> Look {
        let is_any = self.read(0) > 0;
        Look { is_any, ended: if is_any { self.read(ENDED) } else { 0 } }
    }

    /// Whether this file may have been one of them when it was looked at.
    pub fn was_among(&self, look: Look, ino: InodeNo) -> bool {
        look.is_any
            && (self.read(part_of(ino)) > 0
                || self.read(0) == ANY
                || self.read(ENDED) != look.ended)
    }

    fn read(&self, at: usize) -> u64 {
        self.0.word(at).load(SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_see_at_once_what_is_written_down() {
        let runtime = tempfile::tempdir().unwrap();
        let mut daemon = Unwritten::open(runtime.path()).unwrap();
        let mount = UnwrittenFiles::open(runtime.path()).unwrap();
        let (one, other) = (InodeNo::FIRST, InodeNo::FIRST.next());
        let is_among = |ino| mount.was_among(mount.look(), ino);
        assert!(!is_among(one));
        daemon.add(one);
        assert!(is_among(one) && !is_among(other));
        let look = mount.look();
        daemon.remove(one);
        assert!(mount.was_among(look, one), "it was looked at before it was written");
        assert!(!is_among(one));
    }

    #[test]
    fn what_a_killed_daemon_has_left_is_any_file_until_it_is_settled() {
        let runtime = tempfile::tempdir().unwrap();
        let (one, other) = (InodeNo::FIRST, InodeNo::FIRST.next());
        Unwritten::open(runtime.path()).unwrap().add(one);
        let mount = UnwrittenFiles::open(runtime.path()).unwrap();
        let mut daemon = Unwritten::open(runtime.path()).unwrap();
        let is_among = |ino| mount.was_among(mount.look(), ino);
        assert!(is_among(other));
        daemon.add(other);
        daemon.settled();
        assert!(is_among(other) && !is_among(one));
    }
}
