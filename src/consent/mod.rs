//! `Consent`: what a mount may change of its own node's files (dfsa=1) without asking mfsd.
//!
//! Whatever others remember, or are about to change, only mfsd can change; it is *claimed*. All else the mount changes by
//! itself, which takes a system call in place of a message. Both look into one table in the runtime directory. mfsd
//! claims a file there before it lets anybody remember something of it, and then looks whether the mount is changing
//! it; the mount writes down what it is about to change, and then looks whether that is claimed. All stores and loads
//! are in one order (SeqCst), so of two who meet at least one sees the other (E. W. Dijkstra, Cooperating sequential
//! processes, 1965, on Dekker's solution).
//!
//! What was read while it was changed is not remembered either: of each file it is written down when the last change
//! of it ended, counted in changes of all files.
//!
//! Files are told apart by their numbers, and those of one part count as one: what is taken for claimed goes through
//! mfsd, and what is taken for changed is not remembered. Claims last long and are more than there are parts, so each part has a
//! Bloom filter of them (B. H. Bloom, Space/time trade-offs in hash coding with allowable errors, 1970). Beyond some 100,000 claims
//! that says yes too often, so each eighth of a part has one, too. They lie behind all that earlier builds know of the table.
//!
//! The mount starts programs by itself, too (`programs`), and takes locks (`reclaims`).
//!
//! One mount of the node has the right to this, by a lock on the table; others ask for everything.

mod giver;
mod programs;
mod reclaims;
mod taker;

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

pub use giver::Consent;
use programs::Use;
pub use programs::{DirectRun, WriterHold};
pub use reclaims::{Reclaimed, Reclaims};
pub use taker::{DirectChange, DirectChanges, DirectWriting};

use crate::types::InodeNo;
use crate::words::Mapping;

/// Into how many parts the files are divided.
const PARTS: usize = 32_768;

/// Into how many slices the files of a part are divided.
const SLICES: usize = 8;

/// Set in every filter of claims that is not empty. Daemons of earlier builds count claims in that word, and their mounts take
/// all but 0 for claimed: each is safe with the other.
const FILTER: u32 = 1 << 31;

/// The words of all files; those of the parts follow.
#[derive(Debug, Clone, Copy)]
enum Whole {
    /// Not 0: nothing may be changed without asking.
    Closed,
    /// The client that may, by its incarnation; 0: there is none.
    Client,
    /// Its process.
    Process,
    /// How many of its changes have ended.
    Ended,
    /// How often a daemon has taken the table over.
    Takeovers,
    End,
}

/// Why a file is not to be changed without asking.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Claim {
    /// Somebody remembers what is in it, or is said of it.
    Contents,
    /// Somebody relies on its having the name that it has.
    Name,
}

/// The words of a part.
#[derive(Debug, Clone, Copy)]
enum Of {
    /// Which of its files are claimed for their contents ([`Claimed`]).
    Contents,
    /// And which for their names ([`Claimed`]).
    Names,
    /// How many changes are being made.
    Changes,
    /// How many files are open to be written.
    Writers,
    /// [`Whole::Ended`] when the last of these ended.
    Last,
    End,
}

/// Where the words of the slices begin: for each part those of its contents, then those of its names.
const SLICED: usize = Whole::End as usize + PARTS * Of::End as usize;

/// Where those of programs begin.
const PROGRAMS: usize = SLICED + PARTS * Table::CLAIMS.len() * SLICES;

/// The process that has begun those that run. A mount of an earlier build that takes its place does not end them.
const RUNNER: usize = PROGRAMS + PARTS * Use::End as usize;

const WORDS: usize = RUNNER + 1;

/// A word of claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Claimed {
    /// By whom: [`Whole::Takeovers`] when that daemon had taken the table over, as far as it fits. What one from
    /// before ends only now takes nothing from its successor.
    by: u32,
    /// The [`bits`] of all of them.
    files: u32,
}

/// The table, as both sides have it.
#[derive(Debug)]
struct Table(Mapping);

// === impl Table ===

impl Table {
    /// All words of claims.
    const CLAIMS: [Of; 2] = [Of::Contents, Of::Names];

    fn of(file: &File) -> io::Result<Self> {
        Mapping::of(file, WORDS).map(Self)
    }

    fn whole(&self, word: Whole) -> &AtomicU64 {
        self.0.word(word as usize)
    }

    fn part(&self, ino: InodeNo, word: Of) -> &AtomicU64 {
        self.nth(part_of(ino), word)
    }

    fn nth(&self, part: usize, word: Of) -> &AtomicU64 {
        self.0.word(Whole::End as usize + part * Of::End as usize + word as usize)
    }

    /// The slices of a word of claims ([`Claimed`]). Each counts only if it is by the daemon that the word is by.
    fn slice(&self, ino: InodeNo, word: Of, slice: u8) -> &AtomicU64 {
        let nth = part_of(ino) * Self::CLAIMS.len() + word as usize;
        self.0.word(SLICED + nth * SLICES + usize::from(slice))
    }

    /// Whether a file may be claimed, by one of [`Self::CLAIMS`].
    fn is_claimed(&self, ino: InodeNo, word: Of) -> bool {
        let part = Claimed::from(self.part(ino, word).load(Ordering::SeqCst));
        part.has(ino) && {
            let slice = Claimed::from(self.slice(ino, word, slice_of(ino)).load(Ordering::SeqCst));
            slice.by != part.by || slice.has(ino)
        }
    }

    /// Ends all that a mount was doing.
    fn end_doings(&self) {
        self.fill(&[Of::Changes, Of::Writers], 0);
        self.fill_uses(Use::Runs, 0);
    }

    /// Gives these words this value in all parts.
    fn fill(&self, words: &[Of], value: u64) {
        for part in 0..PARTS {
            words.iter().for_each(|word| self.nth(part, *word).store(value, Ordering::SeqCst));
        }
    }
}

// === impl Claimed ===

impl Claimed {
    /// Whether a file of its part may be among them.
    fn has(self, ino: InodeNo) -> bool {
        if self.files & FILTER == 0 { self.files != 0 } else { self.files & bits(ino) == bits(ino) }
    }
}

impl From<u64> for Claimed {
    #[allow(clippy::cast_possible_truncation)] // the halves of a word
    fn from(word: u64) -> Self {
        Self { by: (word >> 32) as u32, files: word as u32 }
    }
}

impl From<Claimed> for u64 {
    fn from(claimed: Claimed) -> Self {
        Self::from(claimed.by) << 32 | Self::from(claimed.files)
    }
}

/// Numbers of files are evenly spread (`types::ids`).
const fn part_of(ino: InodeNo) -> usize {
    (ino.get() % PARTS as u64) as usize
}

/// By other digits than its part and its [`bits`].
const fn slice_of(ino: InodeNo) -> u8 {
    (ino.get() / PARTS as u64 / 31_u64.pow(3) % SLICES as u64) as u8
}

/// What a file sets in the filters of its part and its slice: three of 31.
fn bits(ino: InodeNo) -> u32 {
    let rest = ino.get() / PARTS as u64;
    [1, 31, 31 * 31].iter().fold(FILTER, |bits, digit| bits | 1 << (rest / digit % 31))
}

fn place(runtime: &Path) -> PathBuf {
    runtime.join("consent")
}

fn open(runtime: &Path, create: bool) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(create).truncate(false).mode(0o600);
    options.open(place(runtime))
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
    use std::ops::Range;
    use std::sync::Arc;

    use super::*;
    use crate::types::Incarnation;

    const ONE: InodeNo = InodeNo::FIRST;

    pub(super) fn both(runtime: &Path) -> (Consent, Arc<DirectChanges>) {
        let mfsd = Consent::open(runtime).unwrap();
        let mount = DirectChanges::open(runtime, Incarnation::FIRST).unwrap();
        mfsd.permit();
        (mfsd, Arc::new(mount))
    }

    #[test]
    fn what_is_claimed_is_not_changed_without_asking() {
        let runtime = tempfile::tempdir().unwrap();
        let (mfsd, mount) = both(runtime.path());
        let other = ONE.next();
        assert!(mfsd.is_of(Incarnation::FIRST) && mfsd.process() == std::process::id());
        mfsd.claim(ONE, Claim::Contents);
        assert!(mount.begin(&[ONE]).is_none() && mount.begin(&[other, ONE]).is_none());
        assert!(mount.write(ONE).is_none());
        assert!(!mount.begin(&[other]).unwrap().moves(ONE));
        mfsd.disclaim(ONE, Claim::Contents);
        assert!(mount.begin(&[other, ONE]).is_some());
        mfsd.claim(ONE, Claim::Name);
        assert!(mount.begin(&[ONE]).is_some(), "what is in it may change");
        assert!(!mount.begin(&[other]).unwrap().moves(ONE));
    }

    #[test]
    fn few_are_taken_for_claimed_when_all_are_that_can_be_remembered() {
        let runtime = tempfile::tempdir().unwrap();
        let (mfsd, mount) = both(runtime.path());
        let spread = BuildHasherDefault::<DefaultHasher>::default();
        let files = |numbers: Range<u32>| {
            numbers.filter_map(|number| InodeNo::new(spread.hash_one(number)))
        };
        let refused = |numbers| files(numbers).filter(|ino| mount.begin(&[*ino]).is_none()).count();
        files(0..524_288).for_each(|ino| mfsd.claim(ino, Claim::Contents));
        assert!(refused(600_000..610_000) < 200, "{} of 10,000", refused(600_000..610_000));
        files(10_000..524_288).for_each(|ino| mfsd.disclaim(ino, Claim::Contents));
        assert_eq!(refused(0..10_000), 10_000, "no claim goes with another");
        assert!(refused(10_000..20_000) < 50);
    }

    #[test]
    fn slices_do_not_count_under_a_daemon_that_knows_of_none() {
        let runtime = tempfile::tempdir().unwrap();
        let (mfsd, mount) = both(runtime.path());
        mfsd.claim(ONE, Claim::Contents);
        mfsd.disclaim(ONE, Claim::Contents);
        let table = Table::of(&open(runtime.path(), false).unwrap()).unwrap();
        let claimed = Claimed { by: 2, files: bits(ONE) };
        table.part(ONE, Of::Contents).store(claimed.into(), Ordering::SeqCst);
        assert!(mount.begin(&[ONE]).is_none());
    }

    #[test]
    fn a_count_of_claims_stands_for_all_files_of_its_part() {
        assert!((1..64).all(|files| Claimed { by: 1, files }.has(ONE)));
    }

    #[test]
    fn what_was_changed_meanwhile_is_not_remembered() {
        let runtime = tempfile::tempdir().unwrap();
        let (mfsd, mount) = both(runtime.path());
        let before = mfsd.changes();
        let change = mount.begin(&[ONE]).unwrap();
        assert!(!mfsd.is_settled(ONE, before) && mfsd.is_settled(ONE.next(), before));
        drop(change);
        assert!(!mfsd.is_settled(ONE, before) && mfsd.is_settled(ONE, mfsd.changes()));
        let writing = mount.write(ONE).unwrap();
        assert!(!mfsd.is_settled(ONE, mfsd.changes()));
        mfsd.wait_for_changes(ONE); // not for who writes
        let before = mfsd.changes();
        drop(writing);
        assert!(!mfsd.is_settled(ONE, before) && mfsd.is_settled(ONE, mfsd.changes()));
    }

    #[test]
    fn a_new_daemon_consents_to_nothing_until_it_knows_who_remembers_what() {
        let runtime = tempfile::tempdir().unwrap();
        let (mfsd, mount) = both(runtime.path());
        mfsd.claim(ONE, Claim::Contents);
        let next = Consent::open(runtime.path()).unwrap();
        assert!(mount.begin(&[ONE]).is_none() && mount.begin(&[ONE.next()]).is_none());
        next.permit();
        assert!(mount.begin(&[ONE]).is_some());
    }

    #[test]
    fn what_ends_late_takes_no_claim_from_the_next_daemon() {
        let runtime = tempfile::tempdir().unwrap();
        let (before, mount) = both(runtime.path());
        before.claim(ONE, Claim::Contents);
        let next = Consent::open(runtime.path()).unwrap();
        next.claim(ONE, Claim::Contents);
        next.permit();
        before.disclaim(ONE, Claim::Contents);
        assert!(mount.begin(&[ONE]).is_none());
        next.disclaim(ONE, Claim::Contents);
        before.claim(ONE, Claim::Contents);
        assert!(mount.begin(&[ONE]).is_some(), "nobody is left who would end that claim");
    }

    #[test]
    fn what_a_mount_was_doing_when_it_was_killed_is_over() {
        let runtime = tempfile::tempdir().unwrap();
        let (mfsd, mount) = both(runtime.path());
        // Neither is ever dropped, nor what they hold.
        std::mem::forget((mount.begin(&[ONE]), mount.write(ONE)));
        let next = DirectChanges::open(runtime.path(), Incarnation::FIRST.next()).unwrap();
        assert!(mfsd.is_settled(ONE, mfsd.changes()));
        std::mem::forget(Arc::new(next).begin(&[ONE]));
        mfsd.look_after_mount();
        assert!(mfsd.is_settled(ONE, mfsd.changes()) && mfsd.process() == 0);
    }

    #[test]
    fn a_table_that_is_gone_says_nothing() {
        let runtime = tempfile::tempdir().unwrap();
        let (_, mount) = both(runtime.path());
        std::fs::remove_file(place(runtime.path())).unwrap();
        assert!(!mount.is_valid() && mount.begin(&[ONE]).is_none() && mount.write(ONE).is_none());
        assert!(DirectChanges::open(runtime.path(), Incarnation::FIRST).is_err());
    }

    /// Whoever comes first is seen by the other, however they meet.
    #[test]
    fn nothing_is_remembered_that_is_being_changed() {
        let runtime = tempfile::tempdir().unwrap();
        let (mfsd, mount) = both(runtime.path());
        let file = AtomicU64::new(0);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                // On few processors all of them may fall into one claim: then it goes on until there is none.
                for value in 1.. {
                    if let Some(_change) = mount.begin(&[ONE]) {
                        file.store(value, Ordering::Relaxed);
                    }
                    if value >= 100_000 && file.load(Ordering::Relaxed) > 0 {
                        break;
                    }
                }
            });
            for _ in 0..100_000 {
                let began = mfsd.changes();
                let read = file.load(Ordering::Relaxed);
                mfsd.claim(ONE, Claim::Contents);
                if mfsd.is_settled(ONE, began) {
                    assert_eq!(file.load(Ordering::Relaxed), read, "it was changed unseen");
                }
                mfsd.disclaim(ONE, Claim::Contents);
            }
        });
    }
}
