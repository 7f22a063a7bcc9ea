//! `Away`: the command of a job from when this daemon has begun anew until it is back. One that is stopped takes any
//! time for that.

use std::collections::VecDeque;
use std::time::Duration;

use mfs_proto::v1::job_output::Kind as Output;
use tokio::time::Instant;

use super::waker::{Process, Waker};

/// How long it is waited for at least; it tries four times a second.
const PATIENCE: Duration = Duration::from_secs(30);

/// How often it is looked after that whether its process is there.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// A command that may come back.
#[derive(Debug)]
pub(super) struct Away {
    /// None: it has ended, or cannot be seen from here.
    process: Option<Process>,
    deadline: Instant,
    /// What it is told then. No more than a node says without hearing that it has arrived.
    unsaid: VecDeque<Output>,
    waker: Option<Waker>,
}

// === impl Away ===

impl Away {
    /// From now on.
    pub(super) fn new(process: Option<Process>) -> Self {
        Self { process, deadline: Instant::now() + PATIENCE, unsaid: VecDeque::new(), waker: None }
    }

    /// When it is waited for no longer. Never, if none is away.
    pub(super) async fn given_up(away: Option<&Self>) {
        let Some(away) = away else { return std::future::pending().await };
        tokio::time::sleep_until(away.deadline).await;
        while away.process.as_ref().is_some_and(|process| !process.has_ended()) {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    /// Keeps it until it is back.
    pub(super) fn keep(&mut self, output: Output) {
        if matches!(output, Output::Stopped(_)) {
            self.forget_stops();
        }
        self.unsaid.push_back(output);
    }

    /// The node that runs its job says all again that the command has not heard.
    pub(super) fn forget_streams(&mut self) {
        self.unsaid.retain(|output| {
            !matches!(
                output,
                Output::Output(_) | Output::Error(_) | Output::Taken(_) | Output::Resumed(_)
            )
        });
    }

    /// Its job is not stopped any more.
    pub(super) fn wake(&mut self) {
        self.forget_stops();
        if self.waker.is_none() {
            self.waker = self.process.clone().map(Waker::of);
        }
    }

    /// It is back, and says whether it `was_continued`. What it is to be told, and whether its job is to be continued.
    pub(super) fn end(mut self, was_continued: bool) -> (VecDeque<Output>, bool) {
        let is_for_the_job = was_continued && self.waker.is_none();
        if is_for_the_job {
            self.forget_stops();
        }
        (self.unsaid, is_for_the_job)
    }

    fn forget_stops(&mut self) {
        self.unsaid.retain(|output| !matches!(output, Output::Stopped(_)));
    }
}

#[cfg(test)]
mod tests {
    use mfs::types::Caller;
    use mfs_proto::v1;

    use super::*;

    const STOPPED: Output = Output::Stopped(libc::SIGSTOP);

    fn process(pid: u32) -> Option<Process> {
        let own = rustix::process::getuid().as_raw();
        Process::of(&Caller { pid, ..Caller::user(own, own, &[]) })
    }

    #[tokio::test(start_paused = true)]
    async fn it_is_waited_for_as_long_as_its_process_is_there() {
        let is_given_up = async |away: &Away| {
            tokio::time::timeout(PATIENCE * 100, Away::given_up(Some(away))).await.is_ok()
        };
        assert!(is_given_up(&Away::new(None)).await);
        let mut command = std::process::Command::new("sleep").arg("600").spawn().unwrap();
        let away = Away::new(process(command.id()));
        let is_too_early = is_given_up(&away).await;
        command.kill().unwrap();
        command.wait().unwrap();
        assert!(!is_too_early && is_given_up(&away).await);
    }

    #[tokio::test]
    async fn only_its_user_continues_its_job() {
        let stopped = || {
            let mut away = Away::new(process(std::process::id()));
            away.keep(STOPPED);
            away
        };
        assert_eq!(stopped().end(false), ([STOPPED].into(), false));
        assert_eq!(stopped().end(true), ([].into(), true));
        let mut woken = stopped();
        woken.wake();
        woken.keep(Output::Stopped(libc::SIGTSTP));
        assert_eq!(woken.end(true), ([Output::Stopped(libc::SIGTSTP)].into(), false));
    }

    #[test]
    fn cuts_do_not_add_to_what_is_kept() {
        let mut away = Away::new(None);
        let piece = Output::Output(v1::JobBytes { at: 0, bytes: "abc".into() });
        for _ in 0..3 {
            away.forget_streams();
            away.keep(piece.clone());
            away.keep(STOPPED);
        }
        assert_eq!(away.end(false).0.len(), 2);
    }
}
