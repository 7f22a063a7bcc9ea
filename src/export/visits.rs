//! `Visits`: the files that processes of this machine have just wanted to open while they were leased for writing.
//!
//! Such a visit ends the lease, and the writer gets a new one with his next write. So beside a backup that is tried again, or a
//! second one, none would ever last long enough to get a porter.
//!
//! Lock order: `Visits` is a leaf.

use std::collections::VecDeque;
use std::time::Duration;

use crate::sync::Mutex;
use crate::types::InodeNo;

/// For how long a visit counts: longer than it takes until a lease has a porter anyway.
const RECENT: Duration = Duration::from_secs(10);

/// For how long a visitor who has the file open is taken to stay. Else each write would employ a porter in vain.
const STAYING: Duration = Duration::from_millis(100);

/// Of how many files: more than can have porters.
const MOST: usize = 64;

/// Each file once; the one that was visited last at the end.
#[derive(Debug, Default)]
pub(super) struct Visits(Mutex<VecDeque<Visited>>);

#[derive(Debug)]
struct Visited {
    file: InodeNo,
    at: Duration,
    stays_until: Duration,
}

/// What is known of the last visit of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Visit {
    /// Another may follow.
    Recent,
    /// It was not over a moment ago.
    Staying,
}

// === impl Visits ===

impl Visits {
    /// Somebody has come.
    pub(super) fn note(&self, now: Duration, file: InodeNo) {
        let mut visits = self.0.lock();
        visits.retain(|other| other.file != file);
        if visits.len() >= MOST {
            visits.pop_front();
        }
        visits.push_back(Visited { file, at: now, stays_until: Duration::ZERO });
    }

    /// There was no lease to be had on such a file.
    pub(super) fn note_staying(&self, now: Duration, file: InodeNo) {
        if let Some(visited) = self.0.lock().iter_mut().find(|visited| visited.file == file) {
            visited.stays_until = now + STAYING;
        }
    }

    /// `None` if nobody has come for a while.
    pub(super) fn of(&self, now: Duration, file: InodeNo) -> Option<Visit> {
        let visits = self.0.lock();
        let mut recent = visits.iter().rev().take_while(|visited| now < visited.at + RECENT);
        let visited = recent.find(|visited| visited.file == file)?;
        Some(if now < visited.stays_until { Visit::Staying } else { Visit::Recent })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_visits_count_for_a_while() {
        let (visits, file) = (Visits::default(), |number| InodeNo::new(number).expect("not 0"));
        (1..=100).for_each(|number| visits.note(Duration::ZERO, file(number)));
        (1..=100).for_each(|_| visits.note(RECENT / 2, file(50)));
        let counting = |now| (1..=100).filter_map(|number| visits.of(now, file(number))).count();
        assert_eq!([RECENT / 2, RECENT, 2 * RECENT].map(counting), [MOST, 1, 0]);
        visits.note_staying(RECENT, file(50));
        let found = [RECENT, RECENT + STAYING].map(|now| visits.of(now, file(50)));
        assert_eq!(found, [Some(Visit::Staying), Some(Visit::Recent)]);
    }
}
