//! `Proofs`: what shows a file's home that users were let open it for reading, or run it, while they may do so
//! again without asking.

use mfs::types::{OpenFlags, OpenProof, Timestamp};

/// How many are kept of one file.
const MOST: usize = 16;

/// About what a proof takes.
const PROOF_BYTES: usize = 128;

/// How a user was let open a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proven {
    /// The flags, without which the proof shows nothing.
    pub flags: OpenFlags,
    /// What the home answered with.
    pub proof: OpenProof,
    /// When the file had been changed last.
    pub ctime: Timestamp,
}

/// The users of one file.
#[derive(Debug, Default)]
pub(super) struct Proofs {
    by_user: Vec<(u32, Proven)>,
}

// === impl Proven ===

impl Proven {
    /// Whether it was opened to be run.
    pub fn runs(&self) -> bool {
        self.flags.contains(OpenFlags::EXECUTE)
    }
}

// === impl Proofs ===

impl Proofs {
    /// About how many bytes they take.
    pub(super) const fn weight(&self) -> usize {
        self.by_user.len() * PROOF_BYTES
    }

    /// How this user was let open it, to run it or to read it: the one does not show that it may do the other.
    pub(super) fn of(&self, uid: u32, runs: bool) -> Option<&Proven> {
        let fits = |proven: &Proven| proven.runs() == runs;
        let mut all = self.by_user.iter();
        all.find(|(other, proven)| *other == uid && fits(proven)).map(|(_, proven)| proven)
    }

    /// A user was let open it. One that says `NONBLOCK` may be refused the next time, because of another's
    /// lease, so the others are kept in its place; unless it alone shows that he may say `NOATIME`.
    pub(super) fn add(&mut self, uid: u32, proven: Proven) {
        let waits = |proven: &Proven| !proven.flags.contains(OpenFlags::NONBLOCK);
        let runs = proven.runs();
        let shows_as_much = |known: &Proven| {
            known.ctime == proven.ctime && known.flags.contains(proven.flags & OpenFlags::NOATIME)
        };
        if self
            .of(uid, runs)
            .is_some_and(|known| shows_as_much(known) && waits(known) && !waits(&proven))
        {
            return;
        }
        self.by_user.retain(|(other, known)| *other != uid || known.runs() != runs);
        if self.by_user.len() == MOST {
            self.by_user.remove(0);
        }
        self.by_user.push((uid, proven));
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn proven(flags: OpenFlags) -> Proven {
        let proof = OpenProof::from_bytes(Bytes::from_static(b"proof")).unwrap();
        Proven { flags, proof, ctime: Timestamp::default() }
    }

    /// Else tar(1) would ask twice for each file that cat(1) has read.
    #[test]
    fn one_that_keeps_the_time_of_access_is_taken_though_it_does_not_wait() {
        let (mut proofs, backup) =
            (Proofs::default(), proven(OpenFlags::NONBLOCK | OpenFlags::NOATIME));
        proofs.add(7, proven(OpenFlags::empty()));
        proofs.add(7, backup.clone());
        assert_eq!(proofs.of(7, false), Some(&backup));
    }

    #[test]
    fn each_user_has_one_that_waits_if_there_is_one() {
        let mut proofs = Proofs::default();
        assert_eq!(proofs.of(7, false), None);
        let (plain, impatient) = (proven(OpenFlags::empty()), proven(OpenFlags::NONBLOCK));
        proofs.add(7, impatient.clone());
        assert_eq!(proofs.of(7, false), Some(&impatient));
        proofs.add(7, plain.clone());
        proofs.add(7, impatient);
        assert_eq!(proofs.of(7, false), Some(&plain));
        assert_eq!(proofs.of(8, false), None);
        assert_eq!(proofs.of(7, true), None);
        let to_run = proven(OpenFlags::EXECUTE);
        proofs.add(7, to_run.clone());
        assert_eq!(proofs.of(7, true), Some(&to_run));
        assert_eq!(proofs.of(7, false), Some(&plain));
        for uid in 0..100 {
            proofs.add(uid, plain.clone());
        }
        assert_eq!(proofs.of(83, false), None);
        assert!(proofs.of(84, false).is_some());
        assert_eq!(proofs.weight(), MOST * PROOF_BYTES);
    }
}
