//! `Traffic`: the bytes of file data that the mount has carried for jobs, by job and by the home of the files.
//!
//! What is answered from what the kernel or the mount remembers is carried from nowhere, and what the kernel does
//! with a local file by itself is not seen; neither is counted. Not here: who is told (`reports`), and what follows
//! from it (`mfs::jobs::balance`).
//!
//! Lock order: `Traffic::carried` is a leaf.

use std::collections::HashMap;
use std::sync::OnceLock;

use mfs::jobs::balance::{Carried, MOST_CARRIED};
use mfs::sync::Mutex;
use mfs::types::NodeId;

use super::MountedFs;
use super::handle_map::OpenFile;
use super::process::Asker;

/// What was carried since it was told last.
#[derive(Debug, Default)]
pub struct Traffic {
    carried: Mutex<HashMap<(u32, NodeId), u64>>,
}

/// The job that uses an open file, by its first process. It is looked for once, when the first bytes are carried:
/// who opens many files and finds them remembered pays nothing, and an open does not change hands between jobs.
#[derive(Debug, Default)]
pub struct UserJob(OnceLock<Option<u32>>);

// === impl Traffic ===

impl Traffic {
    /// So many bytes were carried for a job.
    fn note(&self, job: u32, home: NodeId, bytes: u64) {
        let mut carried = self.carried.lock();
        let is_full = carried.len() >= MOST_CARRIED;
        match carried.get_mut(&(job, home)) {
            Some(sum) => *sum = sum.saturating_add(bytes),
            // One job too many is as one that reads nothing: it may be moved for other reasons.
            None if is_full => {}
            None => {
                carried.insert((job, home), bytes);
            }
        }
    }

    /// What was carried since the last time.
    pub fn take(&self) -> Vec<Carried> {
        let carried = std::mem::take(&mut *self.carried.lock());
        carried.into_iter().map(|((job, home), bytes)| Carried { job, home, bytes }).collect()
    }
}

// === impl UserJob ===

impl UserJob {
    /// `find` looks for the job of who asks; `None` while nobody does, as when the kernel writes pages back.
    fn get(&self, asker: Asker, find: impl FnOnce(Asker) -> Option<u32>) -> Option<u32> {
        if asker.tid == 0 {
            return self.0.get().copied().flatten();
        }
        *self.0.get_or_init(|| find(asker))
    }

    /// It is known that there is none.
    pub(super) fn set_none(&self) {
        let _ = self.0.set(None); // it is looked for once
    }

    /// Whether it was looked for, and there is none.
    pub(super) fn is_none(&self) -> bool {
        self.0.get() == Some(&None)
    }

    /// Whether it was looked for, and is that of who asks.
    pub(super) fn is_of(&self, asker: Asker) -> bool {
        self.0.get().is_some_and(|job| *job == asker.job())
    }

    /// Whether it was looked for.
    pub(super) fn is_known(&self) -> bool {
        self.0.get().is_some()
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// Looks for the job that uses an open file: what it writes may be carried when nobody asks any more.
    pub(super) fn know_job(open: &OpenFile, asker: Asker) {
        open.job.get(asker, Asker::job);
    }

    /// So many bytes of an open file were read or written at its home.
    pub(super) fn carried(&self, open: &OpenFile, asker: Asker, bytes: usize) {
        if let Some(job) = open.job.get(asker, Asker::job) {
            self.traffic.note(job, open.node, bytes as u64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn home(n: u8) -> NodeId {
        NodeId::from_digest([n; 32])
    }

    #[test]
    fn bytes_are_summed_by_job_and_home_and_told_once() {
        let traffic = Traffic::default();
        traffic.note(7, home(1), 100);
        traffic.note(7, home(1), 20);
        traffic.note(7, home(2), 3);
        traffic.note(8, home(1), 4);
        let mut told: Vec<_> =
            traffic.take().into_iter().map(|one| (one.job, one.home, one.bytes)).collect();
        told.sort_unstable_by_key(|(_, _, bytes)| *bytes);
        assert_eq!(told, [(7, home(2), 3), (8, home(1), 4), (7, home(1), 120)]);
        assert_eq!(traffic.take(), []);
    }

    #[test]
    fn what_is_counted_is_bounded_and_those_that_are_counted_go_on() {
        let traffic = Traffic::default();
        for job in 0..2_000 {
            traffic.note(job, home(1), 1);
        }
        traffic.note(5, home(1), u64::MAX);
        let told = traffic.take();
        assert_eq!(told.len(), MOST_CARRIED);
        assert_eq!(told.iter().find(|one| one.job == 5).map(|one| one.bytes), Some(u64::MAX));
    }

    #[test]
    fn the_job_of_an_open_is_looked_for_once() {
        let somebody = Asker { uid: 0, gid: 0, tid: 3 };
        let nobody = somebody.detached();
        let job = UserJob::default();
        assert_eq!(job.get(nobody, |_| Some(1)), None, "who writes back is not the job");
        assert_eq!(job.get(somebody, |asker| Some(asker.tid)), Some(3));
        assert_eq!(job.get(somebody, |_| panic!("it is known")), Some(3));
        assert_eq!(job.get(nobody, |_| panic!("it is known")), Some(3));
        let none = UserJob::default();
        assert_eq!(none.get(somebody, |_| None), None);
        assert_eq!(none.get(somebody, |_| panic!("it is known, too")), None);
    }
}
