//! `Signals`: whether a thread that waits for an answer is killed, by the masks of `/proc/TID/status` (proc_pid_status(5)).
//!
//! The kernel interrupts a request once, by the first signal, and does not say by which (`interruptions`).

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
    /// Whether a signal that ends the process is pending: an operation that waits may end, nobody will
    /// see its error.
    pub fn is_killed(self) -> bool {
        self.signals().is_some_and(Signals::end_it)
    }
}

// === impl Signals ===

impl Signals {
    fn end_it(self) -> bool {
        let survived = (self.blocked | self.ignored | self.caught | HARMLESS) & !bit(libc::SIGKILL);
        (self.own | self.shared) & !survived != 0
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
    fn a_signal_ends_a_process_unless_that_has_seen_to_it() {
        let pending = Signals { shared: ONE, ..Signals::default() };
        assert!(pending.end_it());
        assert!(!Signals { blocked: ONE, ..pending }.end_it());
        assert!(!Signals { ignored: ONE, ..pending }.end_it());
        assert!(!Signals { caught: ONE, ..pending }.end_it());
        assert!(!Signals { own: bit(libc::SIGSTOP), ..Signals::default() }.end_it());
        assert!(Signals { own: bit(libc::SIGKILL), blocked: u64::MAX, ..pending }.end_it());
    }
}
