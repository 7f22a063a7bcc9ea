//! Runs a job on this node for its home: begins it or brings it here, carries its streams, and freezes it when it
//! is to move on.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use anyhow::{anyhow, bail};
use bytes::{Bytes, BytesMut};
use mfs::jobs::{ImagesToken, JobId, Notice, Order, Program, Report, Restore, Task};
use mfs::types::{Caller, NodeName};
use mfs::wire::job::{job_ended, job_failed, terminal};
use mfs::wire::moving::{Flows, FreezeJob, JobFrozen, MAX_UNREAD, Purpose, RestoreJob};
use mfs_proto::v1;
use mfs_proto::v1::job_input::Kind as Input;
use mfs_proto::v1::job_output::Kind as Output;
use rustix::io::ioctl_fionread;
use tokio::sync::mpsc::{self, Sender};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};

use super::before::Before;
use super::criu::Tree;
use super::dumped::{self, Dumped};
use super::held::{self, Held};
use super::images::Images;
use super::init::{Heard, Init};
use super::locks::Parking;
use super::pages::{Feed, Offered};
use super::pipes::{Outflow, may_write};
use super::restored::Restoring;
use super::session::{self, Inputs, Line, Session};
use super::setup::setup;
use super::{Brought, Hosting, Jobs, KILL, fetch, home, obstacles, processes};
use crate::node::Node;

/// Messages on their way to the home: what more is written waits in the job's own pipes.
const IN_FLIGHT: usize = 8;

/// The status that a shell gives of a program that cannot be run.
const CANNOT_RUN: u8 = 126;

/// A job to be run here.
#[derive(Debug, Clone)]
pub(super) struct Hosted {
    pub(super) home: NodeName,
    /// Its number there.
    pub(super) number: u64,
    pub(super) program: Program,
    /// As whom; whoever is not root here is not root.
    pub(super) caller: Caller,
    pub(super) local_tmp: bool,
    /// It is not moved by balancing.
    pub(super) stays: bool,
    /// Its home keeps images of it, and restarts it soon after it has lost sight of it.
    pub(super) is_restartable: bool,
}

/// How a job comes here.
#[derive(Debug)]
pub(super) enum Coming {
    /// It begins.
    New,
    /// It was frozen elsewhere.
    Brought(Box<RestoreJob>),
}

/// A job on this node.
pub(super) struct Guest {
    node: Arc<Node>,
    pub(super) jobs: Arc<Jobs>,
    pub(super) hosting: Hosting,
    pub(super) outputs: Sender<Output>,
    pub(super) init: Init,
    /// Input that the job has not taken.
    pending: BytesMut,
    /// Nothing comes after it.
    input_has_ended: bool,
    /// Its standard output and its standard error.
    outflows: [Outflow; 2],
    /// What its first process has said before it was known.
    early: VecDeque<Report>,
    /// The first process; 0 until it is known.
    pub(super) first: u32,
    home: NodeName,
    /// As whom it runs.
    user: Caller,
    stage: Stage,
    /// While its memory follows.
    following: Option<Following>,
    /// Images of it that wait to be fetched while it runs.
    pub(super) checkpoint: Option<ImagesToken>,
}

/// What a job needs whose memory follows.
#[derive(Debug)]
struct Following {
    _images: Images,
    feed: Feed,
}

/// How far it is.
enum Stage {
    /// It is about to begin.
    Begins,
    /// It was restored or is about to be, and waits to be let go; with its images, and what is to be read first.
    Held {
        images: Images,
        unread: Bytes,
        restoring: Option<Restoring>,
        feed: Option<Feed>,
        /// It was told to run, and does not yet.
        is_let_go: bool,
    },
    /// It runs.
    Runs,
    /// Images of it are being made. If it runs on, it does so as it was before.
    Freezes {
        order: FreezeJob,
        dump: JoinHandle<anyhow::Result<Still>>,
        before: Before,
        runs_on: bool,
    },
    /// It stands still.
    Frozen { order: FreezeJob, before: Before, _locks: Parking, _memory: Option<Offered> },
}

/// What a job stands still for, of which there are images.
enum Still {
    /// It moves.
    Moves(Box<Dumped>),
    /// It runs on in a moment.
    RunsOn(Images, Held),
}

/// Runs a job. What comes out of it; the last message says how it ended. It is ended when its home wants it no more.
pub(super) fn host(
    node: &Arc<Node>,
    job: Hosted,
    coming: Coming,
    inputs: Inputs,
) -> mpsc::Receiver<Output> {
    let (outputs, receiver) = mpsc::channel(IN_FLIGHT);
    let (to_guest, from_home) = mpsc::channel(IN_FLIGHT);
    let (sender, from_guest) = mpsc::channel(IN_FLIGHT);
    let id = JobId { home: job.home.clone(), number: job.number };
    let (flows, unread) = match &coming {
        Coming::New => (Flows::default(), 0),
        Coming::Brought(brought) => (brought.frozen.flows.clone(), brought.frozen.unread.len()),
    };
    let patience = if job.is_restartable { session::BRIEF } else { session::PATIENCE };
    let line = Line { inputs, outputs };
    let (output, output_arrived) = Outflow::new(Output::Output, &flows.output);
    let (error, error_arrived) = Outflow::new(Output::Error, &flows.error);
    let guest = (to_guest, [output_arrived, error_arrived]);
    let session = Session::new(node, id, line, (flows, unread), patience, guest, from_guest);
    tokio::spawn(session.run());
    let node = Arc::clone(node);
    tokio::spawn(async move {
        let inputs = ReceiverStream::new(from_home);
        let guest = Guest::come(&node, job, coming, &sender, [output, error]);
        let ended = async { guest.await?.run(inputs).await };
        let ended =
            ended.await.unwrap_or_else(|error| job_failed(format!("{error:#}"), CANNOT_RUN));
        let _ = sender.send(Output::Ended(ended)).await; // or the home is gone
    });
    receiver
}

// === impl Coming ===

impl Coming {
    /// What was said of it elsewhere; `None`: it begins.
    fn brought(&self) -> Option<Brought> {
        let Self::Brought(brought) = self else { return None };
        let JobFrozen { cpu_us, migrations, .. } = brought.frozen;
        Some(Brought { cpu_us, migrations: migrations.saturating_add(1) })
    }
}

// === impl Guest ===

impl Guest {
    /// Begins a job, or brings it here.
    async fn come(
        node: &Arc<Node>,
        job: Hosted,
        coming: Coming,
        outputs: &Sender<Output>,
        outflows: [Outflow; 2],
    ) -> anyhow::Result<Self> {
        let node = Arc::clone(node);
        let (jobs, scratch) = (Arc::clone(&node.jobs), node.jobs.scratch.clone());
        let is_guest = job.home != *node.credentials().identity().name();
        let id = JobId { home: job.home.clone(), number: job.number };
        let hosting = jobs.host(id, is_guest, coming.brought(), &job);
        let (user, home) = (job.caller.clone(), job.home.clone());
        let (mut token, mut pages) = (None, None);
        let setup = tokio::task::spawn_blocking(move || setup(job, scratch)).await??;
        let (task, mut stage) = match coming {
            Coming::New => (Task::Begin(Box::new(setup)), Stage::Begins),
            Coming::Brought(brought) => {
                let criu = jobs.criu().await?;
                let images = fetch::images(&node, &brought, &user, outputs).await?;
                let follows = brought.frozen.following > 0;
                let feed = follows.then(|| Feed::begin(&node, &brought, outputs)).transpose()?;
                let (feed, socket) = feed.unzip();
                pages = socket;
                let restore = Restore {
                    criu: criu.program().to_owned(),
                    images: images.path().to_owned(),
                    view: setup.view,
                    cluster: setup.cluster,
                    scratch: setup.scratch,
                    streams: brought.frozen.streams,
                    follows,
                };
                let unread = brought.frozen.unread.clone();
                token = Some(brought.token);
                (
                    Task::Restore(Box::new(restore)),
                    Stage::Held { images, unread, restoring: None, feed, is_let_go: false },
                )
            }
        };
        let init = Init::start(&task, pages, hosting.group.as_ref(), (&home, &user))?;
        if let (Stage::Held { restoring, .. }, Some(token)) = (&mut stage, token) {
            *restoring = jobs.restore(init.keeper_number(), token);
        }
        let (outputs, pending) = (outputs.clone(), BytesMut::new());
        Ok(Self {
            node,
            jobs,
            hosting,
            outputs,
            init,
            pending,
            input_has_ended: false,
            outflows,
            early: VecDeque::new(),
            first: 0,
            home,
            user,
            stage,
            following: None,
            checkpoint: None,
        })
    }

    /// Until it has ended.
    async fn run(
        mut self,
        mut inputs: impl Stream<Item = Input> + Send + Unpin,
    ) -> anyhow::Result<v1::JobEnded> {
        loop {
            // A restored job may run, and end, before its keeper hears of it. Its home takes what comes out of it for the
            // job's once it has been told that it runs.
            let is_known = self.first != 0;
            if is_known && let Some(report) = self.early.pop_front() {
                if let Some(ended) = self.hear(Some(Heard::Report(report))).await? {
                    return Ok(ended);
                }
                continue;
            }
            // Its command takes over the terminal when it hears that it runs; nobody is to answer it before.
            let runs = is_known && !matches!(self.stage, Stage::Begins);
            let (init, outputs) = (&mut self.init, &self.outputs);
            let [output, error] = &mut self.outflows;
            let dump = async {
                match &mut self.stage {
                    Stage::Freezes { dump, .. } => dump.await,
                    _ => std::future::pending().await,
                }
            };
            tokio::select! {
                heard = init.heard.recv() => {
                    if let Some(ended) = self.hear(heard).await? {
                        return Ok(ended);
                    }
                }
                dumped = dump => {
                    let dumped = dumped.map_err(Into::into).and_then(|dumped| dumped);
                    self.dumped(dumped).await?;
                }
                Some(permit) = output.may_read(&init.output, outputs), if runs => output.pass(&init.output, permit),
                Some(permit) = error.may_read(&init.error, outputs), if runs => error.pass(&init.error, permit),
                Ok(()) = may_write(init.input.as_ref(), &self.pending), if is_known => self.give().await?,
                input = inputs.next() => match input {
                    Some(kind) => self.take(kind).await?,
                    None => return Err(self.abandon()),
                },
                () = outputs.closed() => return Err(self.abandon()),
            }
        }
    }

    /// Its home does not want it any more, here.
    fn abandon(&self) -> anyhow::Error {
        if matches!(self.stage, Stage::Freezes { .. } | Stage::Frozen { .. }) {
            // Who stands still cannot be told to end.
            processes::end(self.first);
        }
        anyhow!("its home is gone")
    }

    /// What its keeper and its first process say.
    async fn hear(&mut self, heard: Option<Heard>) -> anyhow::Result<Option<v1::JobEnded>> {
        match heard {
            // One that was stopped is restored so, which is no news.
            Some(Heard::Report(Report::Stopped(_))) if self.first == 0 => {}
            Some(Heard::Report(report)) if self.first == 0 => self.early.push_back(report),
            Some(Heard::Notice(Notice::First(first))) => {
                self.first = first;
                self.hosting.has_pid(first);
                if let Stage::Held { unread, .. } = &self.stage {
                    // Before what has come meanwhile.
                    let later = std::mem::replace(&mut self.pending, BytesMut::from(&unread[..]));
                    self.pending.unsplit(later);
                    self.started().await?;
                }
                self.end_input();
            }
            Some(Heard::Notice(Notice::Prepared)) => {
                // It has its locks. What it locks and closes next is its own doing, and comes before the word that it runs.
                if let Stage::Held { restoring, .. } = &mut self.stage {
                    *restoring = None;
                }
                self.outputs.send(Output::Restored(v1::JobRestored {})).await?;
            }
            Some(Heard::Report(Report::Running)) => self.started().await?,
            Some(Heard::Report(Report::Stopped(signal))) => {
                // One that is frozen to move was not stopped by anybody.
                let is_stopped = match &self.stage {
                    Stage::Runs => true,
                    Stage::Freezes { order, .. } => order.purpose == Purpose::Checkpoint,
                    _ => false,
                };
                if is_stopped {
                    // What it has shown comes first: whoever is told shows nothing more.
                    let _ = self.pass_on(self.written()).await; // or nobody reads it
                    self.outputs.send(Output::Stopped(signal)).await?;
                }
            }
            Some(Heard::Report(Report::Continued)) => {
                self.outputs.send(Output::Continued(v1::JobContinued {})).await?;
            }
            Some(Heard::Notice(Notice::Drained)) => {
                let followed = self.following.take().map_or(0, |it| it.feed.followed());
                self.outputs.send(Output::Drained(v1::JobDrained { followed })).await?;
            }
            Some(Heard::Notice(Notice::Failed(sentence))) => {
                let has_run = matches!(self.stage, Stage::Runs);
                let status = if has_run { home::LOST } else { CANNOT_RUN };
                return Ok(Some(job_failed(sentence, status)));
            }
            Some(Heard::Report(Report::Failed(sentence, status))) => {
                return Ok(Some(job_failed(sentence, status)));
            }
            Some(Heard::Report(Report::Ended(ended))) => {
                // What it has written comes first.
                self.rest().await?;
                return Ok(Some(job_ended(ended)));
            }
            Some(Heard::Notice(Notice::Lost)) => {
                self.rest().await?;
                return Ok(Some(job_ended(mfs::jobs::Ended::Killed(KILL))));
            }
            // Its keeper says how it ended.
            Some(Heard::Silence) => {}
            None => bail!("its first process has ended without a word"),
        }
        Ok(None)
    }

    async fn started(&mut self) -> anyhow::Result<()> {
        let stage = std::mem::replace(&mut self.stage, Stage::Runs);
        if let Stage::Held { images, feed: Some(feed), .. } = stage {
            self.following = Some(Following { _images: images, feed });
        }
        let started = v1::JobStarted { pid: self.first, ..v1::JobStarted::default() };
        Ok(self.outputs.send(Output::Started(started)).await?)
    }

    /// What goes into the job.
    async fn take(&mut self, input: Input) -> anyhow::Result<()> {
        match input {
            Input::Input(v1::JobBytes { bytes, .. }) => {
                if self.init.input.is_none() {
                    self.taken(bytes.len()).await?;
                } else {
                    anyhow::ensure!(
                        self.pending.len() + bytes.len() <= MAX_UNREAD / 2,
                        "its home sends more input than it may"
                    );
                    self.pending.extend_from_slice(&bytes);
                }
            }
            Input::InputEnd(_) => {
                self.input_has_ended = true;
                self.end_input();
            }
            Input::Size(size) => self.init.order(&Order::Size(terminal(size))),
            Input::Signal(signal) => self.init.order(&Order::Signal(signal)),
            Input::Foreground(is_its) => self.init.order(&Order::Foreground(is_its)),
            Input::Freeze(order) => self.freeze(order.try_into()?).await?,
            Input::Thaw(_) => self.thaw(),
            Input::Start(_)
            | Input::Restore(_)
            | Input::Heard(_)
            | Input::Resume(_)
            | Input::Attach(_)
            | Input::End(_) => tracing::debug!("a job was told what is not for it; it runs on"),
        }
        Ok(())
    }

    /// Gives the job what it reads, as far as it takes it now.
    async fn give(&mut self) -> anyhow::Result<()> {
        let Some(input) = &self.init.input else { return Ok(()) };
        match input.try_write(&self.pending) {
            Ok(length) => {
                let _ = self.pending.split_to(length);
                self.taken(length).await?;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            // Whoever has closed its input wants no more.
            Err(_) => {
                let length = self.pending.len();
                self.pending.clear();
                self.init.input = None;
                self.taken(length).await?;
            }
        }
        self.end_input();
        Ok(())
    }

    /// Of its input, what it could not pass on yet; all else is known to its session.
    pub(super) fn flows(&self) -> Flows {
        Flows { received: self.pending.len() as u64, ..Flows::default() }
    }

    fn end_input(&mut self) {
        if self.input_has_ended && self.pending.is_empty() && self.first != 0 {
            self.init.input = None;
        }
    }

    /// So much more may be sent.
    async fn taken(&self, length: usize) -> anyhow::Result<()> {
        if length > 0 {
            self.outputs.send(Output::Taken(length as u64)).await?;
        }
        Ok(())
    }

    /// Sends the rest that it has written, when nobody can write more.
    async fn rest(&mut self) -> anyhow::Result<()> {
        let [output, error] = &mut self.outflows;
        output.pass_all(&self.init.output, &self.outputs).await?;
        error.pass_all(&self.init.error, &self.outputs).await
    }

    /// How many bytes lie in the pipes of its standard output and its standard error.
    pub(super) fn written(&self) -> [u64; 2] {
        [&self.init.output, &self.init.error].map(|pipe| ioctl_fionread(pipe).unwrap_or(0))
    }

    /// Sends so many of them; an error if nobody reads them.
    pub(super) async fn pass_on(&mut self, written: [u64; 2]) -> anyhow::Result<()> {
        let [output, error] = &mut self.outflows;
        output.pass_on(&self.init.output, written[0], &self.outputs).await?;
        error.pass_on(&self.init.error, written[1], &self.outputs).await
    }

    /// Begins to make images.
    async fn freeze(&mut self, order: FreezeJob) -> anyhow::Result<()> {
        if !matches!(self.stage, Stage::Runs) {
            let why = "it does not run yet".to_owned();
            return Ok(self.outputs.send(Output::NotFrozen(why)).await?);
        }
        if self.following.is_some() {
            let why = "its memory is still on its way".to_owned();
            return Ok(self.outputs.send(Output::NotFrozen(why)).await?);
        }
        let (node, jobs) = (Arc::clone(&self.node), Arc::clone(&self.jobs));
        let (first, user, home) = (self.first, self.user.clone(), self.home.clone());
        let movable = match obstacles::look_closely(first).await {
            Ok(movable) => movable,
            Err(tie) => {
                return Ok(self.outputs.send(Output::NotFrozen(tie.to_string())).await?);
            }
        };
        let silenced = match self.silence_terminal().await {
            Ok(silenced) => silenced,
            Err(error) => return self.not_frozen(error).await,
        };
        let before = Before::of(first, movable);
        let was = before.clone();
        let dump = tokio::spawn(async move {
            let _silenced = silenced;
            let tree = Tree { first, movable, home: &home, user: &user };
            Ok(match order.purpose {
                Purpose::Move => {
                    let dumped = dumped::dump(&node, &jobs, order, tree, &was);
                    Still::Moves(Box::new(dumped.await?))
                }
                Purpose::Checkpoint => {
                    let held = held::dump(&node, &jobs, order, tree);
                    let (images, held) = held.await?;
                    Still::RunsOn(images, held)
                }
            })
        });
        self.hosting.freezes(true);
        self.stage = Stage::Freezes { order, dump, before, runs_on: false };
        Ok(())
    }

    /// There are images, or there cannot be.
    async fn dumped(&mut self, dumped: anyhow::Result<Still>) -> anyhow::Result<()> {
        self.hosting.freezes(false);
        let stage = std::mem::replace(&mut self.stage, Stage::Runs);
        let Stage::Freezes { order, before, runs_on, .. } = stage else { return Ok(()) };
        let (first, streams) = (self.first, self.init.streams);
        let moves = match dumped {
            Ok(Still::Moves(dumped)) => {
                let passed = if runs_on { Ok(()) } else { self.pass_on(self.written()).await };
                passed.and_then(|()| dumped.frozen(&self.jobs, order, first, streams))
            }
            Ok(Still::RunsOn(images, held)) => {
                return match processes::unread(first, streams.input) {
                    Ok(unread) => {
                        let unread = [&unread[..], &self.pending[..]].concat().into();
                        self.run_on(order, images, held, (unread, before.stopped)).await
                    }
                    Err(error) => self.not_frozen(error.into()).await,
                };
            }
            Err(error) => Err(error),
        };
        match moves {
            Ok((frozen, Dumped { images, locks, .. }, memory)) if !runs_on => {
                let unread = [&frozen.unread[..], &self.pending[..]].concat().into();
                self.jobs.offers.put(order.token, order.target, Arc::new(images));
                self.stage = Stage::Frozen { order, before, _locks: locks, _memory: memory };
                let flows = self.flows();
                let frozen = self.hosting.completed(JobFrozen { unread, flows, ..frozen }).await;
                self.outputs.send(Output::Frozen(frozen.told(order.token))).await?;
            }
            Ok(_) => before.run_on(self.first),
            Err(error) => {
                if order.purpose == Purpose::Move {
                    before.run_on(self.first);
                }
                self.not_frozen(error).await?;
            }
        }
        Ok(())
    }

    /// Lets it run: on, or for the first time here.
    fn thaw(&mut self) {
        match &mut self.stage {
            // A home that was cut off says it once more.
            Stage::Held { is_let_go, .. } => {
                if !std::mem::replace(is_let_go, true) {
                    self.init.let_go();
                }
            }
            // CRIU is not disturbed while it is at work in the job's memory.
            Stage::Freezes { runs_on, .. } => *runs_on = true,
            Stage::Frozen { order, before, .. } => {
                self.jobs.offers.withdraw(order.token);
                before.run_on(self.first);
                self.stage = Stage::Runs;
            }
            Stage::Begins | Stage::Runs => {}
        }
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        if let Stage::Frozen { order, .. } = &self.stage {
            self.jobs.offers.withdraw(order.token);
        }
        self.withdraw_checkpoint();
    }
}
