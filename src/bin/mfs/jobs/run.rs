//! `mfs run`: a program on another node, as if it ran here.

use std::ffi::OsString;
use std::fs::File;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::builder::NonEmptyStringValueParser;
use mfs::wire::job::StartJob;
use mfs_proto::v1;
use mfs_proto::v1::job_input::Kind as Input;
use mfs_proto::v1::job_output::Kind as Output;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::doubt::Doubt;
use super::output::Backlog;
use super::screen::{LOOK_AGAIN, Screen};
use super::session::{Session, Way};
use super::{along, connect, place, sys};
use crate::cluster::{Daemon, refused};
use crate::out;

// Its arguments.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  mfs run -- make -j8\n  mfs run -n n2 -- hostname\n  \
                  mfs run --near /mfs/n3/data -- grep -r word /mfs/n3/data\n  \
                  mfs run --detach --checkpoint 600 -- ./simulate\n\nThe program sees the files, the user, the \
                  directory, the environment and the terminal of this node, wherever it runs.")]
pub(crate) struct Args {
    /// On this node, by name or number; else on the best
    #[arg(short, long, value_name = "NODE", conflicts_with = "near", value_parser = NonEmptyStringValueParser::new())]
    node: Option<String>,
    /// On the node that holds this file or directory
    #[arg(long, value_name = "PATH")]
    near: Option<PathBuf>,
    /// It computes: any node with room will do
    #[arg(long)]
    cpu: bool,
    /// It reads and writes: on the node of its files, or else of its directory
    #[arg(long, conflicts_with = "cpu")]
    io: bool,
    /// Never move it to balance load
    #[arg(long)]
    stay: bool,
    /// Keep an image of it, made anew every so many seconds, and go on from that when its node dies
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    checkpoint: Option<NonZeroU32>,
    /// Give it a /tmp of its own, in the memory of the node where it runs
    #[arg(long)]
    local_tmp: bool,
    /// Give it nothing to read, as ssh -n does; else it takes the input of a shell's loop that reads
    #[arg(long)]
    no_stdin: bool,
    /// Print the job's id and return; it goes on without this command and its terminal
    #[arg(short, long)]
    detach: bool,
    /// Where a detached job writes [default: mfs-JOB.out in its directory]
    #[arg(long, value_name = "FILE", requires = "detach")]
    output: Option<OsString>,
    /// The program and its arguments
    #[arg(value_name = "CMD", required = true, trailing_var_arg = true)]
    command: Vec<OsString>,
    #[command(flatten)]
    daemon: Daemon,
}

/// Messages on their way: whoever types or pipes more waits.
pub(super) const IN_FLIGHT: usize = 8;

/// The status that a shell gives of a program that cannot be run.
const CANNOT_RUN: u8 = 126;

/// Signals that are the program's.
const PASSED: [i32; 8] = [
    libc::SIGINT,
    libc::SIGTERM,
    libc::SIGQUIT,
    libc::SIGHUP,
    libc::SIGUSR1,
    libc::SIGUSR2,
    libc::SIGTSTP,
    libc::SIGALRM,
];

/// Signals that end this command while nobody can take them to the program.
const ENDING: [i32; 4] = [libc::SIGINT, libc::SIGTERM, libc::SIGQUIT, libc::SIGHUP];

/// Signals that concern the program and not this command.
pub(super) struct Signals(Vec<(i32, Signal)>);

/// What came of the beginning.
enum Begun {
    /// The program runs.
    Runs(Box<Session>, Signals),
    /// This command has done its part.
    Ended(ExitCode),
}

/// Runs it; the exit status is the program's.
pub(super) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let daemon = args.daemon.clone();
    let (mut session, mut signals) = match begin(args).await {
        Ok(Begun::Runs(session, signals)) => (session, signals),
        Ok(Begun::Ended(code)) => return Ok(code),
        Err(error) => {
            out::tell(format_args!("mfs: {error:#}"));
            return Ok(ExitCode::from(CANNOT_RUN));
        }
    };
    // However much the job has to say meanwhile.
    let mut look_at = Instant::now() + LOOK_AGAIN;
    loop {
        tokio::select! {
            heard = session.step() => match heard {
                Ok(None) => {}
                Ok(Some(news)) => if let Some(ended) = session.take(news).await? {
                    return session.end(&ended, &mut signals).await.map(ExitCode::from);
                },
                Err(_) => if let Err(error) = session.come_back(&daemon, &mut signals).await {
                    session.write_the_rest(&mut signals).await?;
                    return Err(error);
                },
            },
            number = signals.next() => session.signal(number),
            () = tokio::time::sleep_until(look_at), if session.screen.waits() => {
                session.look_at_the_terminal().await?;
                look_at = Instant::now() + LOOK_AGAIN;
            }
        }
    }
}

/// Has it begun; returns when the program runs.
async fn begin(args: Args) -> anyhow::Result<Begun> {
    // Before anything is changed: whoever ignores a signal has the program ignore it.
    let ignored = sys::ignored();
    if args.no_stdin {
        let nothing = File::open("/dev/null").context("cannot open /dev/null")?;
        rustix::stdio::dup2_stdin(nothing).context("cannot leave standard input")?;
    }
    let detached = args.detach;
    let screen = if detached { Screen::none() } else { Screen::of_this_command() };
    let wanted = place::wanted(args.node, args.near, args.cpu, args.io, args.stay)?;
    let program = along::program(args.command, &screen, args.output, ignored)?;
    let backlog = Backlog::new().context("cannot start a thread")?;
    let mut mfsd = connect(&args.daemon).await?;
    let start = StartJob {
        program,
        node: wanted.node,
        local_tmp: args.local_tmp,
        caller: None,
        number: 0,
        detached,
        hints: wanted.hints,
        checkpoint: args.checkpoint,
    };
    let (inputs, received) = mpsc::channel(IN_FLIGHT);
    inputs.try_send(message(Input::Start(start.into()))).context("cannot start")?;
    let mut signals = Signals::take(ignored)?;
    // A read in the background is an error, and is tried again in the foreground.
    sys::ignore(libc::SIGTTIN);
    let outputs = signals.may_end(mfsd.run(ReceiverStream::new(received))).await;
    let mut outputs = outputs.map_err(refused)?.into_inner();
    if detached {
        return signals.may_end(detach(&mut outputs)).await.map(Begun::Ended);
    }
    let doubt = Doubt::none(args.daemon.runtime().to_owned());
    let mut session = Box::new(Session::new(Way { inputs, outputs }, screen, backlog, doubt));
    while session.id().is_empty() {
        tokio::select! {
            heard = session.step() => if let Some(news) = heard?
                && let Some(ended) = session.take(news).await?
            {
                return Ok(Begun::Ended(session.end(&ended, &mut signals).await?.into()));
            },
            number = signals.next() => session.signal(number),
        }
    }
    Ok(Begun::Runs(session, signals))
}

/// Hears whether a detached job runs, and prints its id.
async fn detach(outputs: &mut Streaming<v1::JobOutput>) -> anyhow::Result<ExitCode> {
    loop {
        let output = outputs.message().await.map_err(refused)?.and_then(|output| output.kind);
        match output {
            Some(Output::Started(started)) => return out::print(&format!("{}\n", started.id)),
            Some(Output::Ended(ended)) => return Ok(ExitCode::from(status(&ended))),
            Some(_) => {}
            None => anyhow::bail!("mfsd went away, and the job with it"),
        }
    }
}

/// The exit status, as a shell gives it.
pub(super) fn status(ended: &v1::JobEnded) -> u8 {
    use v1::job_ended::How;
    match &ended.how {
        Some(How::Exited(status)) => u8::try_from(*status).unwrap_or(u8::MAX),
        Some(How::Killed(signal)) => mfs::jobs::Ended::Killed(*signal).status(),
        Some(How::Failed(failure)) => {
            out::tell(format_args!("mfs: {}", failure.message));
            u8::try_from(failure.status).unwrap_or(CANNOT_RUN)
        }
        None => CANNOT_RUN,
    }
}

/// A number of seconds between images.
fn seconds(text: &str) -> Result<NonZeroU32, String> {
    text.parse().map_err(|_| {
        "the seconds between two images are a whole number from 1 to 4294967295".to_owned()
    })
}

/// Whether a signal ends this command while nobody can take it to the program.
pub(super) fn is_ending(signal: i32) -> bool {
    ENDING.contains(&signal)
}

pub(super) fn message(kind: Input) -> v1::JobInput {
    v1::JobInput { kind: Some(kind), number: 0 }
}

// === impl Signals ===

impl Signals {
    /// All but those that are ignored: bit n-1 for signal n.
    fn take(ignored: u64) -> anyhow::Result<Self> {
        let heard = PASSED.into_iter().filter(|number| ignored & sys::bit(*number) == 0);
        let taken = heard.chain([libc::SIGWINCH]).map(|number| -> anyhow::Result<_> {
            Ok((number, signal(SignalKind::from_raw(number))?))
        });
        Ok(Self(taken.collect::<anyhow::Result<_>>()?))
    }

    /// Waits for something as long as nothing of the job has begun: until then a signal ends this command.
    async fn may_end<T>(&mut self, wanted: impl Future<Output = T>) -> T {
        tokio::pin!(wanted);
        loop {
            tokio::select! {
                done = &mut wanted => return done,
                number = self.next() => if is_ending(number) {
                    sys::suffer(number);
                },
            }
        }
    }

    /// The number of the next one.
    pub(super) async fn next(&mut self) -> i32 {
        std::future::poll_fn(|context| {
            for (number, signal) in &mut self.0 {
                if signal.poll_recv(context).is_ready() {
                    return std::task::Poll::Ready(*number);
                }
            }
            std::task::Poll::Pending
        })
        .await
    }
}
