//! `mfs wait`: waits for the end of jobs.

use std::process::ExitCode;
use std::time::Duration;

use mfs::clock;
use mfs_proto::v1;
use tonic::{Code, Status};

use super::back::{PATIENCE, TELL_WAITING, TRY_AGAIN};
use super::connect;
use super::run::status;
use crate::cluster::{Daemon, refused};
use crate::out::tell;

/// The exit status of a shell's `wait` for somebody it does not know.
const UNKNOWN: u8 = 127;

/// How long a daemon that has just begun may take to see the others.
const VIEW_PATIENCE: Duration = Duration::from_secs(10);

// Its arguments.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  mfs wait n1.3\n  mfs wait n1.3 n2.7\n\nExit status: that of the last job, as \
                  the shell's wait gives it; 127 if there is no such job.\nEnds are remembered for a day."
)]
pub(crate) struct Args {
    /// The jobs, as `mfs ps` shows them
    #[arg(value_name = "JOB", required = true)]
    jobs: Vec<String>,
    #[command(flatten)]
    daemon: Daemon,
}

/// Waits for all of them.
pub(super) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    // A daemon that is not there at first is not waited for.
    connect(&args.daemon).await?;
    let mut last = 0;
    for id in args.jobs {
        last = match end_of(&args.daemon, &id).await {
            Ok(ended) => status(&ended),
            Err(error) if is_unknown(&error) => {
                tell(format_args!("mfs: {}", refused(error)));
                UNKNOWN
            }
            Err(error) => return Err(refused(error)),
        };
    }
    Ok(ExitCode::from(last))
}

/// How one ends. A daemon that goes away meanwhile, here or at the job's home, is waited for.
async fn end_of(daemon: &Daemon, id: &str) -> Result<v1::JobEnded, Status> {
    // Since when it cannot be asked.
    let mut since = None;
    let mut is_told = false;
    loop {
        let asked = clock::now();
        let error = match ask(daemon, id).await {
            Ok(ended) => return Ok(ended),
            Err(error) => error,
        };
        if asked.elapsed() > PATIENCE / 2 {
            // No node that is down is called for so long: the job was waited for.
            since = None;
        }
        let patience = match since {
            None if is_unknown(&error) || error.code() == Code::FailedPrecondition => {
                return Err(error);
            }
            Some(_) if is_unknown(&error) => VIEW_PATIENCE,
            _ => PATIENCE,
        };
        let away = since.get_or_insert_with(clock::now).elapsed();
        if away > patience {
            return Err(error);
        }
        if !is_told && away > TELL_WAITING {
            is_told = true;
            tell(format_args!("mfs: job {id} is still waited for: {}", refused(error)));
        }
        tokio::time::sleep(TRY_AGAIN).await;
    }
}

async fn ask(daemon: &Daemon, id: &str) -> Result<v1::JobEnded, Status> {
    let mfsd = connect(daemon).await;
    let mut mfsd = mfsd.map_err(|error| Status::unavailable(format!("{error:#}")))?;
    let reply = mfsd.wait_job(v1::WaitJobRequest { id: id.to_owned() }).await?;
    Ok(reply.into_inner().ended.unwrap_or_default())
}

/// There is no such job, or it is no name of one.
fn is_unknown(error: &Status) -> bool {
    [Code::NotFound, Code::InvalidArgument].contains(&error.code())
}
