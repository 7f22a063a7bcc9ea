//! `Bounds`: what a program of an ordinary user may be given at most of what setpriority(2) and setrlimit(2) keep from
//! users. The first process gives it while it is still root, so the kernel refuses nothing there.

use mfs::jobs::{Limit, Program};
use mfs::procfs;
use mfs::types::Caller;

use super::sys;
use crate::local::asker;

/// Resource limits that there are (getrlimit(2)): numbers below this.
pub(super) const RESOURCES: u32 = 16;

/// `RLIMIT_NICE` and `RLIMIT_RTPRIO`: how far a user may raise priorities.
const OF_PRIORITY: [u32; 2] = [13, 14];

/// The bounds of a program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Bounds {
    /// No lower nice value.
    nice: i32,
    /// By resource; no higher hard limit. What a program does not name it has from here.
    limits: Vec<Limit>,
}

// === impl Bounds ===

impl Bounds {
    /// Of users of other nodes: no priority, and the limits of this daemon, as any new process of its service has them.
    pub(super) fn of_guests() -> Self {
        let mut limits = sys::limits(None);
        for limit in &mut limits {
            if OF_PRIORITY.contains(&limit.resource) {
                (limit.soft, limit.hard) = (0, 0);
            }
        }
        Self { nice: 0, limits }
    }

    /// Of whoever asks on this machine: what their process could give a child. One that is not theirs alone any more,
    /// since it has begun to run a set-uid program, or is gone, counts for nothing.
    pub(super) fn of(caller: &Caller) -> Self {
        let pid = i32::try_from(caller.pid).ok().and_then(rustix::process::Pid::from_raw);
        let theirs = pid.and_then(|pid| {
            let nice = rustix::process::getpriority_process(Some(pid)).ok()?;
            let limits = sys::limits(Some(pid));
            // Looked at last: whoever is the user's now was not another's before.
            let status = procfs::read(format!("/proc/{pid}/status")).ok()?;
            let is_whole = limits.len() == RESOURCES as usize;
            (is_whole && asker::is_of(&status, caller.uid)).then_some(Self { nice, limits })
        });
        theirs.unwrap_or_else(Self::of_guests)
    }

    /// The program within them.
    pub(super) fn keep(&self, program: Program) -> Program {
        let given = |resource| program.limits.iter().rev().find(|limit| limit.resource == resource);
        let limits =
            self.limits.iter().map(|most| self.limit(*given(most.resource).unwrap_or(most)));
        let limits = limits.collect();
        Program { nice: program.nice.max(self.nice), limits, ..program }
    }

    /// A limit within them.
    pub(super) fn limit(&self, limit: Limit) -> Limit {
        let most = self.limits.iter().find(|most| most.resource == limit.resource);
        let hard = most.map_or(0, |most| most.hard).min(limit.hard);
        Limit { soft: limit.soft.min(hard), hard, ..limit }
    }

    /// The limits that a program has which names none.
    pub(super) fn limits(&self) -> &[Limit] {
        &self.limits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(nice: i32, limits: &[Limit]) -> Program {
        Program {
            command: vec![b"true".to_vec()],
            environment: Vec::new(),
            directory: b"/".to_vec(),
            umask: 0o22,
            nice,
            limits: limits.to_vec(),
            terminal: None,
            piped_input: false,
            piped_error: false,
            modes: None,
            in_background: false,
            output: None,
            ignored: 0,
        }
    }

    const fn limit(resource: u32, soft: u64, hard: u64) -> Limit {
        Limit { resource, soft, hard }
    }

    #[test]
    fn a_program_gets_what_it_names_up_to_its_bounds() {
        let limits = vec![limit(7, 1024, 4096), limit(13, 0, 0)];
        let bounds = Bounds { nice: 5, limits };
        let kept = |nice, limits: &[Limit]| {
            let kept = bounds.keep(program(nice, limits));
            (kept.nice, kept.limits)
        };
        assert_eq!(kept(-20, &[]), (5, vec![limit(7, 1024, 4096), limit(13, 0, 0)]));
        let greedy = [limit(7, u64::MAX, u64::MAX), limit(13, 40, 40)];
        assert_eq!(kept(7, &greedy), (7, vec![limit(7, 4096, 4096), limit(13, 0, 0)]));
        assert_eq!(kept(7, &[limit(7, 10, 20)]).1[0], limit(7, 10, 20));
    }

    #[test]
    fn guests_have_no_priority_and_askers_what_their_process_has() {
        let guests = Bounds::of_guests();
        assert_eq!((guests.nice, guests.limits.len()), (0, RESOURCES as usize));
        assert_eq!(guests.limits[13..15], [limit(13, 0, 0), limit(14, 0, 0)]);
        let uid = rustix::process::getuid().as_raw();
        let caller = Caller { pid: std::process::id(), ..Caller::user(uid, uid, &[]) };
        assert_eq!(Bounds::of(&caller).limits, sys::limits(None));
        let another = Caller { pid: std::process::id(), ..Caller::user(uid + 1, 1, &[]) };
        assert_eq!(Bounds::of(&another), guests);
    }
}
