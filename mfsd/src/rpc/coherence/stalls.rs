//! `Stalls`: sessions that cannot return a lease because of this node's own disk.
//!
//! What was kept back of a file is written before its lease is returned. While the file system is frozen for a snapshot, or its disk
//! stands still, that does not end. To cut the session off would cost it all its locks, and show others a file without those writes.
//!
//! But the kernel lets a process of this node wait for `lease-break-time` only (fcntl(2)), and the lease must be over by then. So
//! nobody is excused for whom such a process waits; nor, thereby, who is in the way of his own open.

use std::time::Duration;

use foldhash::HashSet;
use mfs::lease::{ChangeId, Grantor};
use mfs::types::{InodeNo, SessionId};

/// A change has stalled that is being made at two looks so far apart. Far less than the patience with a session.
const LOOK: Duration = Duration::from_secs(1);

/// What was seen at the last look.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    due: Duration,
    /// Changes that were being made for sessions which are asked for leases. Of any file: a client has only so many under way.
    changes: HashSet<(ChangeId, SessionId)>,
    /// Files for which processes of this node wait in the kernel.
    pub(super) urgent: HashSet<InodeNo>,
}

// === impl Stalls ===

impl Stalls {
    /// The sessions that are to be excused now; to be called at intervals.
    pub(super) fn look(&mut self, now: Duration, grantor: &Grantor) -> HashSet<SessionId> {
        if now < self.due {
            return HashSet::default();
        }
        self.due = now + LOOK;
        let asked = |ino| grantor.holders_of(ino).into_iter().filter(|held| held.asked.is_some());
        self.urgent.retain(|ino| asked(*ino).next().is_some());
        let urged: HashSet<_> =
            self.urgent.iter().flat_map(|ino| asked(*ino)).map(|held| held.session).collect();
        let before = std::mem::replace(&mut self.changes, grantor.changes_of_asked().collect());
        let stalled = before.intersection(&self.changes).map(|(_, session)| *session);
        stalled.filter(|session| !urged.contains(session)).collect()
    }
}

#[cfg(test)]
mod tests {
    use mfs::lease::{Action, Event, Terms};
    use mfs::types::Leases;

    use super::*;

    /// In which second a session is cut off that keeps a lease which it was asked for at 0. `write` says which of its writes is being
    /// made in each second.
    fn cut_at(write: impl Fn(u64) -> ChangeId, urgent_at: Option<u64>) -> Option<u64> {
        let (at, session) = (Duration::from_secs, SessionId::new(1).unwrap());
        let terms = Terms { term: at(10), patience: at(4), files_per_session: 1 };
        let (mut grantor, mut stalls) = (Grantor::new(terms, None), Stalls::default());
        let touch = (InodeNo::new(2).unwrap(), Leases::WRITE_BEHIND);
        let begin = |id| Event::Change { id, session: Some(session), touches: vec![touch] };
        grantor.step(at(0), Event::Attached(session));
        let reading = grantor.begin_reading();
        grantor.grant(at(0), session, reading, None, &[touch]);
        grantor.step(at(0), Event::Noticed(vec![touch]));
        grantor.step(at(0), begin(write(0)));
        (1..100).find(|second| {
            let now = at(*second);
            grantor.step(now, Event::Heard(session));
            if write(*second) != write(second - 1) {
                grantor.step(now, Event::Done(write(second - 1)));
                grantor.step(now, begin(write(*second)));
            }
            stalls.urgent.extend((urgent_at == Some(*second)).then_some(touch.0));
            for session in stalls.look(now, &grantor) {
                grantor.step(now, Event::Excused(session));
            }
            grantor.step(now, Event::Tick) == [Action::Cut(session)]
        })
    }

    #[test]
    fn patience_runs_while_writes_end() {
        assert_eq!(cut_at(|_| 1, None), None);
        assert_eq!(cut_at(|second| second, None), Some(4));
        assert_eq!(cut_at(|second| second.max(50), None), Some(54));
    }

    #[test]
    fn and_while_the_kernel_counts() {
        assert_eq!(cut_at(|_| 1, Some(31)), Some(34));
    }
}
