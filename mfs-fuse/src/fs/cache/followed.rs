//! `Followed`: the directories whose names the kernel follows for a moment without asking.
//!
//! A path is looked up name by name, and each name that the kernel may not believe is a request of its own. It
//! cannot be told to ask again: that waits for whoever changes the directory that the name is in, who may wait for
//! the same elsewhere. So it believes names for a moment only, and of directories alone, which seldom lose theirs; and
//! a home that wants the place of a directory back gets it when that moment is over.

use std::time::Duration;

use foldhash::HashMap;
use mfs::types::InodeNo;

/// How long the kernel may follow a name after each answer.
pub(in crate::fs) const MOMENT: Duration = Duration::from_millis(10);

/// When it is sure not to follow it any more. It counts from when the thread that has asked goes on, and in ticks
/// of its own, of up to 10 ms.
const OVER: Duration = Duration::from_millis(50);

/// Of so many directories those that are not followed any more are forgotten.
const MANY: usize = 1_024;

/// The directories of one node, by their numbers there.
#[derive(Debug, Default)]
pub(super) struct Followed {
    until: HashMap<InodeNo, Duration>,
    /// How many there may be before it is looked which are over.
    room: usize,
}

// === impl Followed ===

impl Followed {
    /// The kernel is about to be told the name of a directory.
    pub(super) fn add(&mut self, now: Duration, directory: InodeNo) {
        if self.until.len() >= self.room.max(MANY) {
            self.until.retain(|_, until| *until > now);
            self.room = 2 * self.until.len();
        }
        self.until.insert(directory, now + OVER);
    }

    /// Whether any name may still be followed.
    pub(super) fn is_any(&self, now: Duration) -> bool {
        self.until.values().any(|until| *until > now)
    }

    /// For how long the name of a directory may still be followed.
    pub(super) fn left(&self, now: Duration, directory: InodeNo) -> Option<Duration> {
        let left = self.until.get(&directory)?.saturating_sub(now);
        (!left.is_zero()).then_some(left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_followed_for_a_moment_after_each_answer() {
        let ino = |number| InodeNo::new(number).unwrap();
        let at = Duration::from_millis;
        let mut followed = Followed::default();
        assert_eq!(followed.left(at(0), ino(1)), None);
        followed.add(at(0), ino(1));
        followed.add(at(20), ino(1));
        assert_eq!(followed.left(at(30), ino(1)), Some(at(40)));
        assert_eq!(followed.left(at(70), ino(1)), None);
    }

    #[test]
    fn what_is_over_takes_no_room() {
        let mut followed = Followed::default();
        for number in 1..=10 * MANY as u64 {
            followed.add(Duration::from_millis(number), InodeNo::new(number).unwrap());
        }
        assert!(followed.until.len() <= MANY);
    }
}
