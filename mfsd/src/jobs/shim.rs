//! `Shim`: the command that started a job, on this machine: its stream to this daemon.

use std::time::Duration;

use mfs::types::Caller;
use mfs_proto::v1;
use mfs_proto::v1::job_input::Kind as Input;
use mfs_proto::v1::job_output::Kind as Output;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::waker::{Process, Waker};

/// The two directions.
#[derive(Debug)]
pub(super) struct Shim {
    pub(super) inbound: Streaming<v1::JobInput>,
    pub(super) outputs: mpsc::Sender<Result<v1::JobOutput, Status>>,
    process: Caller,
    standing: Standing,
}

/// The command stops itself when it is told that its job has stopped, and says SIGCONT when it is continued.
#[derive(Debug)]
enum Standing {
    Runs,
    /// Its next SIGCONT is its user's, and for the job.
    Stopped,
    /// Its next SIGCONT is the answer to this daemon's. If the job has stopped `again`, it is told after that.
    Woken {
        _waker: Waker,
        again: Option<i32>,
    },
}

// === impl Shim ===

impl Shim {
    /// Of this process.
    pub(super) const fn new(
        process: Caller,
        inbound: Streaming<v1::JobInput>,
        outputs: mpsc::Sender<Result<v1::JobOutput, Status>>,
    ) -> Self {
        Self { inbound, outputs, process, standing: Standing::Runs }
    }

    /// What it says next, which may be nothing that is known here; `None`: it is gone. Never, if there is none.
    pub(super) async fn next_of(shim: &mut Option<Self>) -> Option<Input> {
        let Some(shim) = shim else { return std::future::pending().await };
        loop {
            // A kind that came with a later version says nothing.
            if let Some(kind) = shim.inbound.message().await.ok().flatten()?.kind {
                return Some(kind);
            }
        }
    }

    /// When it has gone. Never, if there is none.
    pub(super) async fn gone(to_shim: Option<mpsc::Sender<Result<v1::JobOutput, Status>>>) {
        match to_shim {
            Some(to_shim) => to_shim.closed().await,
            None => std::future::pending().await,
        }
    }

    /// Tells it; whether it is there.
    pub(super) async fn say(&mut self, output: Output) -> bool {
        if let Output::Stopped(signal) = output {
            match &mut self.standing {
                Standing::Runs => self.standing = Standing::Stopped,
                Standing::Stopped => return true,
                Standing::Woken { again, .. } => {
                    *again = Some(signal);
                    return true;
                }
            }
        }
        self.outputs.send(Ok(message(output))).await.is_ok()
    }

    /// Its job is not stopped any more.
    pub(super) fn wake(&mut self) {
        match &mut self.standing {
            Standing::Runs => {}
            Standing::Stopped => {
                let woken = |it| Standing::Woken { _waker: Waker::of(it), again: None };
                self.standing = Process::of(&self.process).map_or(Standing::Stopped, woken);
            }
            Standing::Woken { again, .. } => *again = None,
        }
    }

    /// It has said SIGCONT. Whether that is for the job.
    pub(super) async fn is_continued(&mut self) -> bool {
        self.say(Output::Continued(v1::JobContinued {})).await; // that it is gone is seen next
        let Standing::Woken { again, .. } = self.standing else {
            self.standing = Standing::Runs;
            return true;
        };
        self.standing = Standing::Runs;
        if let Some(signal) = again {
            self.say(Output::Stopped(signal)).await; // that it is gone is seen next
        }
        false
    }

    /// Tells it, if it has room.
    pub(super) fn try_say(&mut self, output: Output) {
        let _ = self.outputs.try_send(Ok(message(output)));
    }

    /// Until it has gone, as it does when it has heard of the end.
    pub(super) async fn until_it_has_gone(mut self, patience: Duration) {
        let going = async { while let Ok(Some(_)) = self.inbound.message().await {} };
        let _ = tokio::time::timeout(patience, going).await;
    }
}

fn message(kind: Output) -> v1::JobOutput {
    v1::JobOutput { kind: Some(kind) }
}
