//! `Signals`: whether a thread that waits for an answer is interrupted, by the masks of `/proc/TID/status` (proc_pid_status(5)).
//!
//! EINTR is a true answer only to a thread that the kernel has chosen for a signal. Any other would be told ERESTARTSYS, errno 512.

use super::process::Asker;

/// The signals of a thread, a bit for each.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Signals {
    /// Pending for this thread.
    pub(super) own: u64,
    /// Pending for its process.
    pub(super) shared: u64,
    pub(super) blocked: u64,
    pub(super) ignored: u64,
    pub(super) caught: u64,
    /// It has ended, and others of its process have not.
    pub(super) is_over: bool,
    /// By a signal, not by a tracer.
    pub(super) is_stopped: bool,
}

/// Signals whose default is not to end the process (signal(7)).
const HARMLESS: u64 = bit(libc::SIGCHLD)
    | bit(libc::SIGCONT)
    | bit(libc::SIGURG)
    | bit(libc::SIGWINCH)
    | bit(libc::SIGSTOP)
    | bit(libc::SIGTSTP)
    | bit(libc::SIGTTIN)
    | bit(libc::SIGTTOU);

// === impl Asker ===

impl Asker {
    /// Whether a signal that the thread would act upon is pending, so that EINTR is a true answer.
    pub fn is_interrupted(self) -> bool {
        let Some((pid, signals)) = self.signals() else { return false };
        let leader = (pid != self.tid).then(|| Self { tid: pid, ..self }.signals()).flatten();
        let leader = leader.map(|(_, leader)| leader);
        // Who takes a signal that stops has all other threads stop, of which their masks show nothing (`do_signal_stop`).
        leader.is_some_and(|leader| leader.is_stopped) || signals.acting(leader) != 0
    }

    /// Whether a signal that ends the process is pending: an operation that waits may end, nobody will
    /// see its error.
    pub fn is_killed(self) -> bool {
        self.signals().is_some_and(|(_, signals)| {
            let is_forced = (signals.own | signals.shared) & bit(libc::SIGKILL) != 0;
            is_forced || signals.acting(None) & !signals.caught & !HARMLESS != 0
        })
    }
}

// === impl Signals ===

impl Signals {
    /// Those that it is to act upon. What is sent to a process goes to its first thread, `leader`, unless that blocks it
    /// (kernel/signal.c, `complete_signal`); but SIGCHLD goes to the thread that has made the child.
    fn acting(&self, leader: Option<Self>) -> u64 {
        let leader = leader.filter(|leader| !leader.is_over);
        // It may have taken one since, which it blocks while it handles that.
        let left = |leader: Self| (leader.blocked | bit(libc::SIGCHLD)) & leader.shared;
        let left = leader.map_or(u64::MAX, left);
        (self.own | self.shared & left) & !self.blocked & !self.ignored
    }
}

const fn bit(signal: i32) -> u64 {
    1 << (signal - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: u64 = bit(libc::SIGUSR1);

    #[test]
    fn a_blocked_or_ignored_signal_interrupts_nothing() {
        let pending = Signals { own: ONE, ..Signals::default() };
        assert_eq!(pending.acting(None), ONE);
        assert_eq!(Signals { blocked: ONE, ..pending }.acting(None), 0);
        assert_eq!(Signals { ignored: ONE, ..pending }.acting(None), 0);
    }

    #[test]
    fn a_signal_for_the_process_interrupts_another_thread_only_if_the_first_does_not_take_it() {
        let any = Signals { shared: ONE, ..Signals::default() };
        assert_eq!(any.acting(Some(any)), 0);
        assert_eq!(any.acting(Some(Signals { blocked: ONE, ..any })), ONE);
        assert_eq!(any.acting(Some(Signals { blocked: ONE, shared: 0, ..any })), 0, "it has it");
        assert_eq!(any.acting(Some(Signals { is_over: true, ..any })), ONE);
    }
}
