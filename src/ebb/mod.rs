//! `Ebb`: when a daemon has forgotten so many files that the memory they took is to be given back: a mount those that its
//! kernel knew, a server those that it watched for mounts. Pages of files may be counted likewise.
//!
//! Tables keep their room, and the allocator its pages. Both are freed once after each great forgetting, when it is over:
//! the kernel forgets because somebody else needs the memory.

mod sys;

use std::time::Duration;

pub use sys::{give_back_memory, keep_buffers};

/// Fewer files than so many are not worth it: some megabytes.
const MANY: usize = 16_384;

/// How long it must have been so: the kernel forgets in batches, and mounts believe names for some seconds.
const LASTING: Duration = Duration::from_secs(10);

/// How the number of files that are known has gone.
#[derive(Debug, Default)]
pub struct Ebb {
    /// The most since memory was given back.
    most: usize,
    /// Since when there are half as many, or fewer.
    low_since: Option<Duration>,
}

// === impl Ebb ===

impl Ebb {
    /// So many files are known now; to be said at intervals. Whether memory is to be given back.
    pub fn step(&mut self, now: Duration, files: usize) -> bool {
        self.most = self.most.max(files);
        if files > self.most / 2 || self.most - files < MANY {
            self.low_since = None;
            return false;
        }
        let is_due = *self.low_since.get_or_insert(now) + LASTING <= now;
        if is_due {
            *self = Self { most: files, low_since: None };
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which memory is given back, if so many files are known for 20 s each.
    fn given_back(files: &[usize]) -> Vec<u64> {
        let mut ebb = Ebb::default();
        let each = files.iter().flat_map(|files| [*files; 20]);
        let due =
            (0..).zip(each).filter(|(now, files)| ebb.step(Duration::from_secs(*now), *files));
        due.map(|(now, _)| now).collect()
    }

    #[test]
    fn memory_is_given_back_once_for_each_great_forgetting() {
        assert_eq!(given_back(&[1_000_000, 400_000, 400_000, 0, 0]), [30, 70]);
    }

    #[test]
    fn a_small_one_is_not_worth_it() {
        assert_eq!(given_back(&[10_000, 0, 1_000_000, 600_000]), [0_u64; 0]);
    }
}
