//! `Session`: the streams of a job on the node that runs it. They outlive a cut of the way to its home, and a home
//! whose daemon begins anew.
//!
//! Who runs (`host`) sees one stream of inputs and one of outputs, and no cut. What has been written is kept until
//! whoever started the job has heard it, so that nothing is lost and nothing comes twice.

mod open;
mod state;

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mfs::clock;
use mfs::jobs::JobId;
use mfs::wire::moving::Flows;
use mfs_proto::v1;
use mfs_proto::v1::job_input::Kind as Input;
use mfs_proto::v1::job_output::Kind as Output;
use tokio::sync::mpsc::{self, OwnedPermit};
use tokio::sync::watch;
use tokio_stream::{Stream, StreamExt};

use super::home;
use crate::node::Node;
use state::{State, Word};

pub(super) use open::Sessions;

/// For how long a job runs on without a word of its home: longer than any daemon takes to begin anew.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);

/// The same of a job that its home restarts from an image.
pub(super) const BRIEF: Duration = Duration::from_secs(4);

/// How often the home is asked meanwhile whether the job is still to run here.
const ASK_AGAIN: Duration = Duration::from_secs(2);

/// Inputs that may wait for who runs it, so that what concerns the session itself is heard.
const MOST_WAITING: usize = 64;

/// What comes from the home.
pub(super) type Inputs = Pin<Box<dyn Stream<Item = v1::JobInput> + Send>>;

/// The way to the home, until it is cut.
pub(in crate::jobs) struct Line {
    pub(super) inputs: Inputs,
    pub(super) outputs: mpsc::Sender<Output>,
}

/// A home that goes on with its job, after a cut.
pub(in crate::jobs) struct Call {
    pub(super) heard: v1::JobHeard,
    pub(super) line: Line,
}

/// That of one job.
pub(super) struct Session {
    node: Arc<Node>,
    id: JobId,
    /// To who runs it, and from there.
    guest: mpsc::Sender<Input>,
    outputs: mpsc::Receiver<Output>,
    /// Tell him how far standard output and standard error have arrived: he sends only so much more.
    arrived: [watch::Sender<u64>; 2],
    calls: mpsc::Receiver<Call>,
    line: Option<Line>,
    to_say: VecDeque<Output>,
    to_give: VecDeque<Input>,
    state: State,
    /// Since when there is no line, or the home wanted the job here last; and how long that may be.
    cut: Instant,
    patience: Duration,
    /// When the home is asked next.
    ask_at: tokio::time::Instant,
    /// The home is being asked whether the job is still to run here, since then.
    asks: Option<Pin<Box<Asking>>>,
    asked: Instant,
}

/// What the home answers; `None`: nothing.
type Asking = dyn Future<Output = Option<bool>> + Send;

/// What happens next.
#[expect(clippy::large_enum_variant, reason = "one at a time, for a moment")]
enum Event {
    /// A home goes on.
    Called(Call),
    /// There is room for a word to the home.
    MaySay(Option<OwnedPermit<Output>>),
    /// There is room for a word to who runs it.
    MayGive(OwnedPermit<Input>),
    /// Who runs it has said something; `None`: it has gone.
    Said(Option<Output>),
    /// The home has; `None`: it has gone.
    Heard(Option<v1::JobInput>),
    /// The home has said whether the job is wanted here, or nothing.
    Asked(Option<bool>),
    /// It is time to ask.
    AskAgain,
}

/// Whether a session goes on.
#[derive(PartialEq, Eq)]
enum Then {
    GoesOn,
    Ends,
}

// === impl Session ===

impl Session {
    /// The streams of a job that begins, or comes with these.
    pub(super) fn new(
        node: &Arc<Node>,
        id: JobId,
        line: Line,
        (flows, unread): (Flows, usize),
        patience: Duration,
        (guest, arrived): (mpsc::Sender<Input>, [watch::Sender<u64>; 2]),
        outputs: mpsc::Receiver<Output>,
    ) -> Self {
        let state = State::new(flows, unread);
        Self {
            node: Arc::clone(node),
            calls: node.jobs.sessions.add(&id),
            id,
            guest,
            outputs,
            arrived,
            line: Some(line),
            to_say: VecDeque::new(),
            to_give: VecDeque::new(),
            state,
            cut: clock::now(),
            patience,
            ask_at: tokio::time::Instant::now(),
            asks: None,
            asked: clock::now(),
        }
    }

    /// Carries everything until its home wants nothing of it any more.
    pub(super) async fn run(mut self) {
        while self.step().await == Then::GoesOn {}
        self.calls.close();
        self.node.jobs.sessions.remove(&self.id);
    }

    /// The next thing that happens.
    async fn step(&mut self) -> Then {
        for (told, now) in self.arrived.iter().zip(self.state.arrived()) {
            told.send_if_modified(|told| std::mem::replace(told, now) != now);
        }
        let may_say = self.to_say.is_empty();
        let may_hear = self.to_give.len() < MOST_WAITING;
        let may_give = !self.to_give.is_empty();
        let to_home = self.line.as_ref().map(|line| line.outputs.clone());
        let asks_again = self.line.is_none() && self.asks.is_none();
        let event = tokio::select! {
            Some(call) = self.calls.recv() => Event::Called(call),
            permit = reserve(to_home.clone()), if !may_say => Event::MaySay(permit),
            Ok(permit) = self.guest.clone().reserve_owned(), if may_give => Event::MayGive(permit),
            said = self.outputs.recv(), if may_say && !self.state.has_ended() => Event::Said(said),
            heard = next_of(self.line.as_mut()), if may_hear => Event::Heard(heard),
            () = gone(to_home) => Event::Heard(None),
            is_wanted = asked(&mut self.asks) => Event::Asked(is_wanted),
            () = tokio::time::sleep_until(self.ask_at), if asks_again => Event::AskAgain,
        };
        match event {
            Event::Called(call) => self.resume(call),
            Event::MaySay(permit) => {
                if let (Some(permit), Some(output)) = (permit, self.to_say.pop_front()) {
                    permit.send(output);
                }
            }
            Event::MayGive(permit) => {
                if let Some(input) = self.to_give.pop_front() {
                    permit.send(input);
                }
            }
            Event::Said(Some(output)) => self.take(output),
            // Who runs it has gone without a word of its end.
            Event::Said(None) => return Then::Ends,
            Event::Heard(Some(input)) => return self.hear(input),
            Event::Heard(None) => return self.cut(),
            Event::Asked(Some(false)) => return Then::Ends,
            Event::Asked(is_wanted) => {
                self.asks = None;
                // The home of a job whose memory follows it has no line to here when its daemon has begun anew. Counted
                // from the question: the answer may be older than it seems, and the home have changed its mind.
                if is_wanted.is_some() {
                    self.cut = self.asked;
                }
            }
            Event::AskAgain => {
                // Nobody can go on with a job that has ended: how it did is kept for as long as for any.
                let patience = if self.state.has_ended() { PATIENCE } else { self.patience };
                if self.cut.elapsed() > patience {
                    return Then::Ends;
                }
                self.ask_at = tokio::time::Instant::now() + ASK_AGAIN;
                self.asked = clock::now();
                self.asks = Some(Box::pin(is_wanted(Arc::clone(&self.node), self.id.clone())));
            }
        }
        Then::GoesOn
    }

    /// There is no way to the home any more.
    fn cut(&mut self) -> Then {
        let is_own = self.id.home == *self.node.credentials().identity().name();
        self.line = None;
        self.to_say.clear();
        self.cut = clock::now();
        if is_own || !self.state.may_run() {
            return Then::Ends;
        }
        self.ask_at = tokio::time::Instant::now();
        if self.state.runs() {
            self.ask_at += ASK_AGAIN;
            tracing::info!("job {} runs on without its home", self.id);
        }
        Then::GoesOn
    }

    /// What comes from the home.
    fn hear(&mut self, input: v1::JobInput) -> Then {
        match self.state.hear(input) {
            Word::ToGuest(input) => self.to_give.push_back(input),
            Word::Known => {}
            Word::End => return Then::Ends,
        }
        Then::GoesOn
    }

    /// What comes from who runs it.
    fn take(&mut self, output: Output) {
        let said = self.state.said(output);
        if self.line.is_some() {
            self.to_say.push_back(said);
        }
    }

    /// A home goes on: it is told what it has not heard.
    fn resume(&mut self, call: Call) {
        tracing::info!("the home of job {} is back", self.id);
        self.line = Some(call.line);
        self.asks = None;
        self.to_say = self.state.again(call.heard);
    }
}

/// Room for a word to the home; `None`: it is gone. Never, without a line.
async fn reserve(to_home: Option<mpsc::Sender<Output>>) -> Option<OwnedPermit<Output>> {
    match to_home {
        Some(to_home) => to_home.reserve_owned().await.ok(),
        None => std::future::pending().await,
    }
}

/// When the home hears nothing more. Never, without a line.
async fn gone(to_home: Option<mpsc::Sender<Output>>) {
    match to_home {
        Some(to_home) => to_home.closed().await,
        None => std::future::pending().await,
    }
}

/// What comes next from the home, or that it is gone; never, without a line.
async fn next_of(line: Option<&mut Line>) -> Option<v1::JobInput> {
    match line {
        Some(line) => line.inputs.next().await,
        None => std::future::pending().await,
    }
}

async fn asked(asks: &mut Option<Pin<Box<Asking>>>) -> Option<bool> {
    match asks {
        Some(asks) => asks.await,
        None => std::future::pending().await,
    }
}

/// Whether its home still has the job run here; `None`: it cannot be asked.
async fn is_wanted(node: Arc<Node>, id: JobId) -> Option<bool> {
    let home = node.view().by_name(&id.home).cloned()?;
    let mut client = home::client(&node, &home).await.ok()?;
    let asked = client.is_wanted(v1::IsWantedRequest { number: id.number }).await.ok()?;
    Some(asked.into_inner().is_wanted)
}
