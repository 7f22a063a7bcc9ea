//! `Carried`: a job of this node while it runs, here or elsewhere: its streams between the command and the node
//! that runs it, also while it moves.

use std::sync::Arc;
use std::time::Duration;

use mfs::jobs::{Ended, JobId};
use mfs::membership::Member;
use mfs::types::{Caller, NodeName};
use mfs::wire::job::{StartJob, job_ended, job_failed};
use mfs_proto::v1;
use mfs_proto::v1::job_input::Kind as Input;
use mfs_proto::v1::job_output::Kind as Output;
use tokio::sync::mpsc;

use super::away::Away;
use super::checkpoints::{Keeping, MoveWish};
use super::link::Link;
use super::moving::{After, Moving};
use super::restarting::Restarting;
use super::shim::Shim;
use super::waker::Process;
use super::{KILL, Running, State, Wish, session};
use crate::node::Node;

/// Most messages that wait while a job moves; then whoever sends them waits.
const MOST_WAITING: usize = 256;

/// What ends a job whose node does not answer: who sends it waits no longer.
const ENDING: [i32; 5] = [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGKILL, libc::SIGTERM];

/// The keys that do so on a terminal: ctrl-C and ctrl-\\.
const KEYS: [(u8, i32); 2] = [(3, libc::SIGINT), (28, libc::SIGQUIT)];

/// How long a command may take to hear that its job has ended, before what the node keeps for it is given up.
const HEAR_PATIENCE: Duration = Duration::from_secs(5);

/// A job that runs.
pub(super) struct Carried {
    pub(super) node: Arc<Node>,
    pub(super) start: StartJob,
    pub(super) caller: Caller,
    pub(super) running: Running,
    wishes: mpsc::UnboundedReceiver<Wish>,
    /// Who started it; none for a while when this daemon has begun anew.
    shim: Option<Shim>,
    /// Until it is back.
    away: Option<Away>,
    /// What tells its process from a later one with that number.
    command_inode: Option<u64>,
    /// What has arrived there.
    heard: v1::JobHeard,
    /// How far the node that runs it was with the streams when it last said so.
    pub(super) told: Told,
    /// The node that runs it; none: it is gone, and the job moves or is restarted.
    pub(super) host: Option<Link>,
    pub(super) moving: Option<Moving>,
    /// Who still has memory of it, which follows it since before this daemon began.
    pub(super) memory: Option<NodeName>,
    /// Its checkpoints, if they are wanted.
    pub(super) keeping: Option<Keeping>,
    pub(super) restarting: Option<Restarting>,
    /// What goes in when it has moved, or the way is there again.
    waiting: Vec<Input>,
    input_end: Option<v1::InputEnd>,
    /// What was last said of its terminal.
    size: Option<v1::TerminalSize>,
    is_foreground: Option<bool>,
}

/// How far the streams of a job are, as the node that runs it has told.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Told {
    /// Bytes of its input that have come there, when it was last asked.
    pub(super) received: u64,
    /// Bytes of its input that it has taken.
    pub(super) taken: u64,
    /// Bytes that it has written.
    pub(super) output: u64,
    pub(super) error: u64,
}

// === impl Carried ===

impl Carried {
    /// One that runs on a node.
    pub(super) fn new(
        node: Arc<Node>,
        start: StartJob,
        caller: Caller,
        running: Running,
        wishes: mpsc::UnboundedReceiver<Wish>,
        host: Option<Link>,
        shim: Option<Shim>,
    ) -> Self {
        let command = shim.as_ref().and_then(|_| Process::of(&caller));
        let mut carried = Self {
            node,
            start,
            caller,
            running,
            wishes,
            shim,
            away: None,
            command_inode: command.and_then(|process| process.inode()),
            heard: v1::JobHeard::default(),
            told: Told::default(),
            host,
            moving: None,
            memory: None,
            keeping: None,
            restarting: None,
            waiting: Vec::new(),
            input_end: None,
            size: None,
            is_foreground: None,
        };
        let id = carried.id();
        carried.keeping = carried.start.checkpoint.map(|every| Keeping::begin(id, every));
        carried
    }

    /// Its command was that of an earlier daemon, which knew its process by this `inode`.
    pub(super) fn awaits(&mut self, inode: Option<u64>) {
        let process = Process::of(&self.caller).filter(|it| inode.is_some() && it.inode() == inode);
        self.command_inode = inode;
        self.away = (!self.start.detached).then(|| Away::new(process));
    }

    /// Its id.
    pub(super) fn id(&self) -> JobId {
        let home = self.node.credentials().identity().name().clone();
        JobId { home, number: self.running.number }
    }

    /// Carries everything until the job has ended, and tells that.
    pub(super) async fn carry_to_the_end(mut self) {
        let ended = self.carry().await.unwrap_or_else(Self::abandoned);
        self.conclude(ended).await;
    }

    /// It has ended so. The node that ran it forgets what it keeps when whoever started it has heard everything.
    pub(super) async fn conclude(mut self, ended: v1::JobEnded) {
        if let Some(keeping) = self.keeping.take() {
            keeping.end();
        }
        self.running.ended = Some(ended.clone());
        self.wake_command();
        while self.away.is_some() && self.shim.is_none() {
            tokio::select! {
                Some(wish) = self.wishes.recv() => if let Wish::Attach(shim, _) = wish {
                    self.shim = Some(*shim);
                },
                () = Away::given_up(self.away.as_ref()) => break,
            }
        }
        let Self { node, running, shim, away, host, .. } = self;
        let (unsaid, _) = away.map(|away| away.end(false)).unwrap_or_default();
        let number = running.number;
        drop(running);
        if let Some(mut shim) = shim {
            for output in unsaid.into_iter().chain([Output::Ended(ended)]) {
                shim.say(output).await;
            }
            shim.until_it_has_gone(HEAR_PATIENCE).await;
        }
        node.jobs.records.remove(number);
        drop(host);
    }

    /// Carries everything until the job has ended; `None`: the command is gone.
    async fn carry(&mut self) -> Option<v1::JobEnded> {
        loop {
            let is_detached = self.start.detached;
            let is_awaited = self.host.as_ref().is_some_and(Link::is_awaited);
            let has_room = self.waiting.len() < MOST_WAITING || is_awaited;
            let to_shim = self.shim.as_ref().map(|shim| shim.outputs.clone());
            let patience = self.patience();
            Keeping::hold(&mut self.keeping, self.moving.is_some() || self.host.is_none());
            tokio::select! {
                output = next_of(&mut self.host, self.heard, patience) => match output {
                    Some(output) => if let Some(ended) = self.hear(output).await? {
                        return Some(ended);
                    },
                    None => {
                        let gone = self.host.take().map(|host| host.member.clone());
                        let after = self.source_is_lost(None).await;
                        if let Some(ended) = self.after(after, gone).await {
                            return Some(ended);
                        }
                    }
                },
                event = Moving::next(&mut self.moving, patience) => {
                    let after = self.moves(event).await;
                    if let Some(ended) = self.after(after, None).await {
                        return Some(ended);
                    }
                }
                event = Keeping::next(&mut self.keeping) => self.checkpoint(event).await?,
                // It goes on with streams that are as far as its command says.
                event = Restarting::next(&mut self.restarting), if is_detached || self.shim.is_some() => {
                    if let Some(ended) = self.restarts(event).await {
                        return Some(ended);
                    }
                }
                // Who asked is gone: so is the job, when its inputs end.
                input = Shim::next_of(&mut self.shim), if has_room && !is_detached => match input {
                    Some(input) if let Some(signal) = self.gives_up(&input) => {
                        return Some(job_ended(Ended::Killed(signal)));
                    }
                    Some(input @ Input::Signal(libc::SIGCONT)) if let Some(shim) = &mut self.shim => {
                        let is_for_the_job = shim.is_continued().await;
                        self.put(is_for_the_job.then_some(input)).await;
                    }
                    Some(input) => self.put(Some(input)).await,
                    None => return Some(Self::abandoned()),
                },
                () = Away::given_up(self.away.as_ref()) => return Some(Self::abandoned()),
                Some(wish) = self.wishes.recv() => match wish {
                    // There is nobody who could be killed, and nobody shall be brought back for that.
                    Wish::Signal(KILL) if self.restarting.is_some() => {
                        return Some(job_ended(Ended::Killed(KILL)));
                    }
                    Wish::Signal(signal) if self.gives_up(&Input::Signal(signal)).is_some() => {
                        return Some(job_ended(Ended::Killed(signal)));
                    }
                    Wish::Signal(signal) => {
                        // Nobody runs it who would say that it goes on, and it is not restarted without its command.
                        if signal == libc::SIGCONT && self.restarting.is_some() {
                            self.wake_command();
                        }
                        self.put(Some(Input::Signal(signal))).await;
                    }
                    Wish::Move(target, progress, reason) => {
                        self.wish_to_move(MoveWish { target, progress, reason }).await;
                    }
                    Wish::Attach(shim, attach) => self.attach(*shim, &attach).await?,
                },
                () = Shim::gone(to_shim), if !is_detached => return Some(Self::abandoned()),
            }
        }
    }

    /// How long the node is waited for that runs it when it is taken for dead: it may be cut off, and the job runs there
    /// for that long. One that can go on elsewhere is waited for no longer.
    fn patience(&self) -> Duration {
        if self.start.checkpoint.is_some() { Duration::ZERO } else { session::PATIENCE }
    }

    /// The signal by which somebody ends it whose node does not answer: on a terminal a key. That node ends it when it is
    /// there again, or by itself.
    fn gives_up(&self, input: &Input) -> Option<i32> {
        if !self.host.as_ref().is_some_and(Link::is_awaited) {
            return None;
        }
        match input {
            Input::Signal(signal) => ENDING.contains(signal).then_some(*signal),
            Input::Input(piece) if self.size.is_some() && !self.start.program.piped_input => {
                let key = |(key, signal): &(u8, i32)| piece.bytes.contains(key).then_some(*signal);
                KEYS.iter().find_map(key)
            }
            _ => None,
        }
    }

    /// The same, if it was wanted before it was known that the node does not answer.
    fn has_given_up(&self) -> Option<i32> {
        let waits = self.waiting.iter().find_map(|input| self.gives_up(input));
        waits.or_else(|| self.host.as_ref()?.lost_end())
    }

    /// Whoever started it is back. `None`: and gone again.
    async fn attach(&mut self, shim: Shim, attach: &v1::AttachJob) -> Option<()> {
        tracing::info!("the command of job {} is back", self.id());
        let back = self.away.take().map(|away| away.end(attach.was_continued));
        let (unsaid, is_continued) = back.unwrap_or_default();
        let heard = attach.heard.unwrap_or_default();
        self.shim = Some(shim);
        self.heard = heard;
        self.told.output = self.told.output.max(heard.output);
        self.told.error = self.told.error.max(heard.error);
        self.told.taken = self.told.taken.max(heard.taken);
        self.say(resumed(self.told.received)).await?;
        for output in unsaid {
            self.say(output).await?;
        }
        self.put(Some(Input::Heard(heard))).await;
        self.put(is_continued.then_some(Input::Signal(libc::SIGCONT))).await;
        Some(())
    }

    /// What follows from a step; how the job ended, if it has. `gone`: the node that ran it until now.
    async fn after(&mut self, after: After, gone: Option<Member>) -> Option<v1::JobEnded> {
        let (gone, why) = match after {
            After::Goes => return None,
            After::Ended(Some(ended)) => return Some(ended),
            After::Ended(None) => {
                let name = gone.as_ref().map_or("that ran it", |gone| gone.name.as_str());
                let why = format!("node {name} went away, and the job with it");
                (gone, why)
            }
            After::Lost(gone, why) => (Some(gone), why),
        };
        if let Some(gone) = gone {
            let cause = format!("node {} is gone", gone.name);
            if self.begin_restart(gone, cause).await {
                return None;
            }
        }
        Some(job_failed(why, super::home::LOST))
    }

    /// What comes from the node that runs it. `None`: the command is gone.
    async fn hear(&mut self, output: Output) -> Option<Option<v1::JobEnded>> {
        match output {
            Output::Ended(ended) => {
                let after = self.source_is_lost(Some(ended)).await;
                return Some(self.after(after, None).await);
            }
            Output::Started(started) => {
                self.running.change(|job| job.pid = started.pid);
                self.record();
                let node = self.host.as_ref().map(|host| host.member.name.to_string());
                let node = node.unwrap_or_default();
                let started = v1::JobStarted { id: self.id().to_string(), node, ..started };
                self.say(Output::Started(started)).await?;
            }
            Output::Stopped(signal) => {
                self.running.change(|job| job.state = State::Stopped);
                self.say(Output::Stopped(signal)).await?;
            }
            Output::Continued(_) => {
                self.goes_on();
                self.wake_command();
            }
            Output::Output(_) | Output::Error(_) | Output::Taken(_) => {
                self.told.note(&output);
                self.say(output).await?;
            }
            Output::Resumed(resumed) => {
                self.running.change(|job| job.pid = resumed.pid);
                self.told.received = resumed.received;
                self.away.iter_mut().for_each(Away::forget_streams);
                if let Some(host) = &mut self.host {
                    host.resumed(&resumed).await;
                }
                // Nor does it say more than it may, if that was lost.
                self.send(Input::Heard(self.heard)).await;
                // What was said before the cut and has arrived is left out by position.
                self.put_what_waits().await;
                self.say(Output::Resumed(resumed)).await?;
            }
            // Its node does not answer.
            Output::Notice(_) => {
                if let Some(signal) = self.has_given_up() {
                    return Some(Some(job_ended(Ended::Killed(signal))));
                }
                self.say(output).await?;
            }
            of_images if Keeping::is_freezing(self.keeping.as_ref()) => {
                self.checkpoint_says(of_images).await?;
            }
            of_moving => {
                let after = self.source_says(of_moving).await;
                return Some(self.after(after, None).await);
            }
        }
        Some(None)
    }

    /// Tells the command; `None`: it is gone. That of a detached job need not be there.
    pub(super) async fn say(&mut self, output: Output) -> Option<()> {
        let Some(shim) = &mut self.shim else {
            if let Some(away) = &mut self.away {
                away.keep(output);
            }
            return Some(());
        };
        if self.start.detached {
            if matches!(output, Output::Started(_)) {
                shim.try_say(output);
                self.shim = None;
            }
            return Some(());
        }
        shim.say(output).await.then_some(())
    }

    /// Writes down where it runs, and what else there is of it; `false` if that cannot be done.
    pub(super) fn record(&mut self) -> bool {
        let Some(host) = &self.host else { return true };
        let moving = self.moving.as_ref();
        let target = moving.and_then(Moving::may_run_at).map(|target| &target.name);
        let memory = moving.and_then(|moving| moving.has_memory(&host.member));
        let memory = memory.map(|member| &member.name).or(self.memory.as_ref());
        let (mut migrations, mut restarts, mut state) = (0, 0, State::Running);
        self.running.change(|job| {
            job.also = target.or(memory).cloned();
            (migrations, restarts, state) = (job.migrations, job.restarts, job.state);
        });
        let name = |name: Option<&NodeName>| name.map_or_else(String::new, ToString::to_string);
        let start = StartJob { caller: Some(self.caller.clone()), ..self.start.clone() };
        let mut record = v1::JobRecord {
            start: Some(start.into()),
            node: host.member.name.to_string(),
            target: name(target),
            migrations,
            memory: name(memory),
            restarts,
            is_stopped: moving.map_or(state, |moving| moving.was) == State::Stopped,
            command_inode: self.command_inode,
            ..v1::JobRecord::default()
        };
        if let Some(kept) = self.keeping.as_ref().and_then(|keeping| keeping.newest.as_ref()) {
            kept.note(&mut record);
        }
        let is_written = self.node.jobs.records.write(&record);
        if let Some(keeping) = self.keeping.as_mut().filter(|_| is_written) {
            keeping.note();
        }
        is_written
    }

    /// Tells the command's user something of the job, and the log. `None`: the command is gone.
    pub(super) async fn notify(&mut self, sentence: String) -> Option<()> {
        tracing::info!("{sentence}");
        self.say(Output::Notice(sentence)).await
    }

    /// What goes into the job: at once, or when it has moved.
    async fn put(&mut self, input: Option<Input>) {
        let Some(input) = input else { return };
        match input {
            // Not the command's to say.
            Input::Start(_)
            | Input::Restore(_)
            | Input::Freeze(_)
            | Input::Thaw(_)
            | Input::Resume(_)
            | Input::Attach(_)
            | Input::End(_) => return,
            Input::Heard(heard) => {
                self.heard = heard;
                // Who is to run it next is told by what the frozen one says.
                self.send(input).await;
                return;
            }
            Input::InputEnd(end) => self.input_end = Some(end),
            Input::Size(size) => self.size = Some(size),
            Input::Foreground(is_its) => self.is_foreground = Some(is_its),
            // Whatever stopped it, this lets it go on.
            Input::Signal(libc::SIGCONT) => self.goes_on(),
            _ => {}
        }
        if self.may_put() {
            self.send(input).await;
        } else if self.waiting.len() < MOST_WAITING || !matches!(input, Input::Input(_)) {
            self.waiting.push(input);
        }
        // Else the command says it again when it hears how much has arrived.
    }

    /// It is not stopped any more.
    fn goes_on(&mut self) {
        let moving = self.moving.as_mut().map(|moving| &mut moving.was);
        let restarting = self.restarting.as_mut().map(Restarting::was);
        self.running.change(|job| {
            for state in moving.into_iter().chain(restarting).chain([&mut job.state]) {
                if *state == State::Stopped {
                    *state = State::Running;
                }
            }
        });
    }

    /// The command has no reason to stand still any more, if it had.
    pub(super) fn wake_command(&mut self) {
        self.away.iter_mut().for_each(Away::wake);
        self.shim.iter_mut().for_each(Shim::wake);
    }

    /// Whether somebody runs it and can be reached.
    fn may_put(&self) -> bool {
        let is_under_way = self.moving.as_ref().is_some_and(|moving| !moving.has_followed());
        !is_under_way && self.host.as_ref().is_some_and(|host| !host.is_cut())
    }

    /// Sends it to the node that runs the job.
    pub(super) async fn send(&mut self, input: Input) {
        if let Some(host) = &mut self.host {
            host.send(input).await;
        }
    }

    /// What was last said of its terminal, once more: the job has been told of an earlier state.
    pub(super) async fn put_terminal(&mut self) {
        let told = [self.size.map(Input::Size), self.is_foreground.map(Input::Foreground)];
        for input in told.into_iter().flatten() {
            self.send(input).await;
        }
    }

    /// What has waited goes in, unless it has to wait on. Who runs it now may not know that its input has ended, and
    /// what has arrived.
    pub(super) async fn put_what_waits(&mut self) {
        if !self.may_put() {
            return;
        }
        let waiting = std::mem::take(&mut self.waiting);
        let again = self.input_end.map(Input::InputEnd);
        for input in waiting.into_iter().chain(again).chain([Input::Heard(self.heard)]) {
            self.send(input).await;
        }
    }

    /// The end of a job whose command is gone.
    pub(super) fn abandoned() -> v1::JobEnded {
        job_failed("its `mfs run` has ended, and the job with it", super::home::LOST)
    }
}

/// What comes next from the node that runs it; never, if there is none.
async fn next_of(
    host: &mut Option<Link>,
    heard: v1::JobHeard,
    patience: Duration,
) -> Option<Output> {
    match host {
        Some(host) => host.next(heard, patience).await,
        None => std::future::pending().await,
    }
}

fn resumed(received: u64) -> Output {
    Output::Resumed(v1::JobResumed { received, ..v1::JobResumed::default() })
}

// === impl Told ===

impl Told {
    fn note(&mut self, output: &Output) {
        let end = |piece: &v1::JobBytes| piece.at + piece.bytes.len() as u64;
        match output {
            Output::Output(piece) => self.output = self.output.max(end(piece)),
            Output::Error(piece) => self.error = self.error.max(end(piece)),
            Output::Taken(taken) => self.taken = self.taken.max(*taken),
            _ => {}
        }
    }
}
