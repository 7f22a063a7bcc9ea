//! Going on with a program after the daemon of this machine went away.

use std::time::Duration;

use anyhow::bail;
use mfs::clock;
use mfs_proto::v1;
use mfs_proto::v1::job_input::Kind as Input;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

use super::run::{IN_FLIGHT, Signals, is_ending, message};
use super::session::{Session, Way};
use super::{connect, sys};
use crate::cluster::{Daemon, refused};
use crate::out;

/// For how long the daemon is waited for; as long as a job runs on without it.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);

/// When it is said what is waited for.
pub(super) const TELL_WAITING: Duration = Duration::from_secs(2);

/// How often it is tried.
pub(super) const TRY_AGAIN: Duration = Duration::from_millis(250);

// === impl Session ===

impl Session {
    /// Waits for a daemon that went away, and goes on with the job.
    ///
    /// # Errors
    /// It does not come back, it does not know the job any more, or the user has waited enough.
    pub(super) async fn come_back(
        &mut self,
        daemon: &Daemon,
        signals: &mut Signals,
    ) -> anyhow::Result<()> {
        // Who waits may press keys that end this command.
        self.screen.leave();
        let since = clock::now();
        let mut is_told = false;
        loop {
            tokio::select! {
                way = again(daemon, self.attachment()) => match way {
                    Ok(Some(way)) => {
                        self.attached(way);
                        return Ok(());
                    }
                    Ok(None) => {}
                    Err(error) => return Err(error),
                },
                number = signals.next() => if is_ending(number) {
                    sys::suffer(number);
                    bail!("ended while mfsd was away; job {} ends with it", self.id());
                },
            }
            if since.elapsed() > PATIENCE {
                bail!("mfsd went away and does not come back, and job {} ends with it", self.id());
            }
            if !is_told && since.elapsed() > TELL_WAITING {
                is_told = true;
                out::tell(format_args!(
                    "mfs: waiting for mfsd, which went away; job {} runs on",
                    self.id()
                ));
            }
        }
    }
}

/// Tries to go on with a job; `None`: the daemon is not there yet.
async fn again(daemon: &Daemon, attach: v1::AttachJob) -> anyhow::Result<Option<Way>> {
    tokio::time::sleep(TRY_AGAIN).await;
    let Ok(mut mfsd) = connect(daemon).await else { return Ok(None) };
    let (inputs, received) = mpsc::channel(IN_FLIGHT);
    let id = attach.id.clone();
    let first = tokio_stream::once(message(Input::Attach(attach)));
    let inbound = tokio_stream::StreamExt::chain(first, ReceiverStream::new(received));
    match mfsd.run(inbound).await {
        Ok(outputs) => Ok(Some(Way { inputs, outputs: outputs.into_inner() })),
        Err(status) if status.code() == Code::NotFound => {
            bail!("mfsd began anew and does not know job {id} any more")
        }
        Err(status) if status.code() == Code::PermissionDenied => Err(refused(status)),
        Err(_) => Ok(None),
    }
}
