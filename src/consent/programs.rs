//! Programs that the mount starts without asking: nobody may write them meanwhile, nor is one started that somebody writes (ETXTBSY).
//!
//! As with changes, each side writes down what it is about to do, and then looks what the other does. mfsd counts who writes the files
//! of a part; if anybody does, the mount asks. The mount names the program itself, since a writer is refused for it.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use super::{Claimed, Consent, DirectChanges, PARTS, PROGRAMS, RUNNER, Table, Whole, part_of};
use crate::types::InodeNo;

/// The words of a part.
#[derive(Debug, Clone, Copy)]
pub(super) enum Use {
    /// How many opens for writing mfsd has ([`Claimed`]). Daemons of earlier builds do not count them, and leave it by another.
    Writers,
    /// The one program of it that the mount runs, and how often in place of the digits that are its part.
    Runs,
    End,
}

/// A program that runs; dropped, it has ended.
#[derive(Debug)]
#[must_use = "it ends when this is dropped"]
pub struct DirectRun {
    changes: Arc<DirectChanges>,
    ino: InodeNo,
}

/// A file that is written through mfsd; dropped, it is not any more.
#[derive(Debug)]
#[must_use = "it ends when this is dropped"]
pub struct WriterHold {
    consent: Arc<Consent>,
    ino: InodeNo,
}

/// What [`Use::Runs`] is when a program runs no time at all; it may run one time less than there are parts.
const fn unrun(ino: InodeNo) -> u64 {
    ino.get() - part_of(ino) as u64
}

/// How often a word of [`Use::Runs`] says that this one runs.
fn runs_of(word: u64, ino: InodeNo) -> Option<u64> {
    let runs = word % PARTS as u64;
    (runs == 0 || word - runs == unrun(ino)).then_some(runs)
}

// === impl Table ===

impl Table {
    fn used(&self, part: usize, word: Use) -> &AtomicU64 {
        self.0.word(PROGRAMS + part * Use::End as usize + word as usize)
    }

    /// Gives a word this value in all parts.
    pub(super) fn fill_uses(&self, word: Use, value: u64) {
        (0..PARTS).for_each(|part| self.used(part, word).store(value, SeqCst));
    }
}

// === impl DirectChanges ===

impl DirectChanges {
    /// A program is about to be started; `None`: that is to be asked for.
    pub fn run(self: &Arc<Self>, ino: InodeNo) -> Option<DirectRun> {
        let (table, part) = (&self.table, part_of(ino));
        let once_more = |word| {
            let runs = runs_of(word, ino)? + 1;
            (runs < PARTS as u64).then(|| unrun(ino) + runs)
        };
        table.used(part, Use::Runs).fetch_update(SeqCst, SeqCst, once_more).ok()?;
        let run = DirectRun { changes: Arc::clone(self), ino };
        // In this order: a new daemon forbids everything before it counts anew, and until the writers of before are back.
        let writers = Claimed::from(table.used(part, Use::Writers).load(SeqCst));
        let Claimed { files: daemon, .. } = table.whole(Whole::Takeovers).load(SeqCst).into();
        let is_free = writers == Claimed { by: daemon, files: 0 } && self.is_permitted();
        (is_free && self.is_valid()).then_some(run)
    }
}

impl Drop for DirectRun {
    fn drop(&mut self) {
        let word = self.changes.table.used(part_of(self.ino), Use::Runs);
        let once_less = |word| runs_of(word, self.ino).filter(|runs| *runs > 0).map(|_| word - 1);
        let _ = word.fetch_update(SeqCst, SeqCst, once_less); // fails if this process has opened the table anew
    }
}

// === impl Consent ===

impl Consent {
    /// A file is about to be written; see [`WriterHold::is_run`].
    pub fn hold_writer(self: &Arc<Self>, ino: InodeNo) -> WriterHold {
        self.count_writer(ino, 1);
        WriterHold { consent: Arc::clone(self), ino }
    }

    fn count_writer(&self, ino: InodeNo, more: i32) {
        let Some((table, by)) = self.table().zip(self.by()) else { return };
        // Fails where a later daemon has the table.
        let _ = table.used(part_of(ino), Use::Writers).fetch_update(SeqCst, SeqCst, |word| {
            let writers = Some(Claimed::from(word)).filter(|writers| writers.by == by)?;
            Some(Claimed { by, files: writers.files.checked_add_signed(more)? }.into())
        });
    }
}

// === impl WriterHold ===

impl WriterHold {
    /// Whether the mount runs the file. If not, it asks before it does.
    pub fn is_run(&self) -> bool {
        self.consent.table().is_some_and(|table| {
            let word = table.used(part_of(self.ino), Use::Runs).load(SeqCst);
            runs_of(word, self.ino).is_some_and(|runs| runs > 0)
                && table.0.word(RUNNER).load(SeqCst) == table.whole(Whole::Process).load(SeqCst)
        })
    }
}

impl Drop for WriterHold {
    fn drop(&mut self) {
        self.consent.count_writer(self.ino, -1);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use super::*;
    use crate::types::Incarnation;

    const ONE: InodeNo = InodeNo::FIRST;

    fn both() -> (tempfile::TempDir, Arc<Consent>, Arc<DirectChanges>) {
        let runtime = tempfile::tempdir().unwrap();
        let (mfsd, mount) = crate::consent::tests::both(runtime.path());
        (runtime, Arc::new(mfsd), mount)
    }

    #[test]
    fn what_runs_is_not_written_and_what_is_written_is_asked_for() {
        let (_runtime, mfsd, mount) = both();
        let (first, second) = (mount.run(ONE).unwrap(), mount.run(ONE).unwrap());
        drop(first);
        assert!(mfsd.hold_writer(ONE).is_run());
        drop(second);
        let writer = mfsd.hold_writer(ONE);
        assert!(mount.run(ONE).is_none() && !writer.is_run());
        assert!(mount.run(ONE.next()).is_some());
        drop(writer);
        assert!(mount.run(ONE).is_some());
    }

    #[test]
    fn no_writer_is_refused_for_another_file_of_his_part() {
        let (_runtime, mfsd, mount) = both();
        let other = InodeNo::new(ONE.get() + PARTS as u64).unwrap();
        let all: Vec<_> = std::iter::from_fn(|| mount.run(ONE)).collect();
        assert_eq!(all.len(), PARTS - 1);
        assert!(mount.run(other).is_none() && !mfsd.hold_writer(other).is_run());
        drop(all);
        let _runs = mount.run(other).unwrap();
        assert!(!mfsd.hold_writer(ONE).is_run());
    }

    #[test]
    fn a_new_daemon_knows_what_runs_and_is_asked_until_the_writers_are_back() {
        let (runtime, before, mount) = both();
        let (_runs, writer) = (mount.run(ONE).unwrap(), before.hold_writer(ONE.next()));
        let next = Arc::new(Consent::open(runtime.path()).unwrap());
        assert!(next.hold_writer(ONE).is_run() && mount.run(ONE).is_none());
        let is_back = next.hold_writer(ONE.next());
        next.permit();
        drop(writer);
        assert!(mount.run(ONE).is_some() && mount.run(ONE.next()).is_none());
        drop(is_back);
        assert!(mount.run(ONE.next()).is_some());
    }

    #[test]
    fn a_daemon_of_an_earlier_build_is_always_asked() {
        let (_runtime, _mfsd, mount) = both();
        mount.table.whole(Whole::Takeovers).fetch_add(1, SeqCst);
        assert!(mount.run(ONE).is_none());
    }

    #[test]
    fn nothing_runs_any_more_of_a_mount_that_was_killed() {
        let (runtime, mfsd, mount) = both();
        std::mem::forget(mount.run(ONE));
        let next = DirectChanges::open(runtime.path(), Incarnation::FIRST.next()).unwrap();
        assert!(!mfsd.hold_writer(ONE).is_run());
        std::mem::forget(Arc::new(next).run(ONE).unwrap());
        mfsd.look_after_mount();
        assert!(!mfsd.hold_writer(ONE).is_run());
    }

    #[test]
    fn nor_if_one_of_an_earlier_build_has_taken_its_place() {
        let (_runtime, mfsd, mount) = both();
        let _runs = mount.run(ONE).unwrap();
        mount.table.whole(Whole::Process).fetch_add(1, SeqCst);
        assert!(!mfsd.hold_writer(ONE).is_run());
    }

    #[test]
    fn however_they_meet_one_sees_the_other() {
        let (_runtime, mfsd, mount) = both();
        let is_used = AtomicBool::new(false);
        let alone = || {
            assert!(!is_used.swap(true, SeqCst), "it runs and is written");
            is_used.store(false, SeqCst);
        };
        std::thread::scope(|scope| {
            scope.spawn(|| (0..100_000).filter_map(|_| mount.run(ONE)).for_each(|_runs| alone()));
            let writers = (0..1_000_000).map(|_| mfsd.hold_writer(ONE));
            writers.filter(|writer| !writer.is_run()).for_each(|_writes| alone());
        });
    }
}
