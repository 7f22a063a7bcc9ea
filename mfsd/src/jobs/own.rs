//! `OwnJob`: a job of this node, as it is known and told.

use std::sync::Arc;
use std::time::Instant;

use anyhow::Context;
use bytes::Bytes;
use mfs::clock;
use mfs::jobs::Hints;
use mfs::types::{Caller, NodeName};
use mfs::wire::job::StartJob;
use mfs_proto::v1;
use tokio::sync::{mpsc, watch};

use super::checkpoints::{self, Kept};
use super::{Jobs, Running, Wish, past};

/// A job of this daemon's last run, which may run on another node still.
#[derive(Debug)]
pub(super) struct Recovered {
    pub(super) start: StartJob,
    /// Where it ran.
    pub(super) node: NodeName,
    /// Where it may run instead.
    pub(super) target: Option<NodeName>,
    /// Who still has memory of it.
    pub(super) memory: Option<NodeName>,
    /// Its newest images.
    pub(super) kept: Option<Kept>,
    /// What tells the process of its command from a later one with that number.
    pub(super) command: Option<u64>,
    pub(super) running: Running,
    pub(super) wishes: mpsc::UnboundedReceiver<Wish>,
}

/// A job that was started here and runs.
#[derive(Debug)]
pub(super) struct OwnJob {
    pub(super) caller: Caller,
    pub(super) command: Vec<Bytes>,
    pub(super) node: NodeName,
    /// Where it may run, too, while it is being moved.
    pub(super) also: Option<NodeName>,
    /// Its first process there; 0 until it is known.
    pub(super) pid: u32,
    pub(super) since: Instant,
    pub(super) state: State,
    pub(super) migrations: u32,
    /// Why it was moved last, if it was by balancing.
    pub(super) reason: String,
    pub(super) restarts: u32,
    /// Its images, if they are wanted.
    pub(super) checkpoint: Option<checkpoints::Known>,
    pub(super) hints: Hints,
    pub(super) wishes: mpsc::UnboundedSender<Wish>,
    /// How it ended, for who waits.
    pub(super) end: watch::Sender<Option<v1::JobEnded>>,
}

/// What a job does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Running,
    Stopped,
    Moving,
    /// Its node is gone, and it goes on from an image soon.
    Restarting,
}

// === impl Jobs ===

impl Jobs {
    /// Knows a job of the last run again.
    pub(super) fn recover(self: &Arc<Self>, record: v1::JobRecord) {
        let number = record.start.as_ref().map_or(0, |start| start.number);
        let known = || -> anyhow::Result<_> {
            let start = StartJob::try_from(record.start.clone().context("no program")?)?;
            let caller = start.caller.clone().context("no user")?;
            let node = NodeName::try_from(record.node.clone())?;
            let name = |name: &String| {
                let named = Some(name.clone()).filter(|name| !name.is_empty());
                named.map(NodeName::try_from).transpose()
            };
            Ok((start, caller, node, name(&record.target)?, name(&record.memory)?))
        };
        let (start, caller, node, target, memory) = match known() {
            Ok(known) => known,
            Err(error) => {
                tracing::warn!("the record of job {number} is spoilt ({error}); it is given up");
                return self.records.remove(number);
            }
        };
        let command = start.program.command.iter().map(|word| word.clone().into()).collect();
        let (job, wishes) = OwnJob::new(caller, command, node.clone(), start.hints.clone());
        let also = target.clone().or_else(|| memory.clone());
        let kept = Kept::left(&self.images, &record).unwrap_or_else(|error| {
            tracing::warn!("job {number} cannot go on from its last image: {error:#}");
            None
        });
        let checkpoint = checkpoints::Known::of(&start, kept.as_ref());
        let (migrations, restarts) = (record.migrations, record.restarts);
        let state = if record.is_stopped { State::Stopped } else { State::Running };
        let job = OwnJob { also, state, migrations, restarts, checkpoint, ..job };
        let running = Running { jobs: Arc::clone(self), number, ended: None };
        let mut inner = self.inner.lock();
        inner.own.insert(number, job);
        let command = record.command_inode;
        let recovered = Recovered { start, node, target, memory, kept, command, running, wishes };
        inner.recovered.push(recovered);
    }
}

// === impl OwnJob ===

impl OwnJob {
    /// One that runs on that node from now on.
    pub(super) fn new(
        caller: Caller,
        command: Vec<Bytes>,
        node: NodeName,
        hints: Hints,
    ) -> (Self, mpsc::UnboundedReceiver<Wish>) {
        let (wishes, received) = mpsc::unbounded_channel();
        let job = Self {
            caller,
            command,
            node,
            also: None,
            pid: 0,
            since: clock::now(),
            state: State::Running,
            migrations: 0,
            reason: String::new(),
            restarts: 0,
            checkpoint: None,
            hints,
            wishes,
            end: watch::Sender::default(),
        };
        (job, received)
    }

    /// As it is told; its id and home are left to who knows this node's name.
    pub(super) fn told(&self) -> v1::Job {
        v1::Job {
            pid: self.pid,
            uid: self.caller.uid,
            command: self.command.clone(),
            node: self.node.to_string(),
            age_ms: past::millis(self.since.elapsed()),
            state: self.state.name().to_owned(),
            migrations: self.migrations,
            hints: Some(self.hints.clone().into()),
            reason: self.reason.clone(),
            restarts: self.restarts,
            checkpoint: self.checkpoint.as_ref().map(checkpoints::Known::told),
            ..v1::Job::default()
        }
    }
}

// === impl State ===

impl State {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Stopped => "stopped",
            Self::Moving => "moving",
            // No longer than a column of a table.
            Self::Restarting => "restarts",
        }
    }
}
