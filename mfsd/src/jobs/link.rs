//! `Link`: the way between a job's home and the node that runs it, or is to run it. One that is cut while the job
//! runs is made anew.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mfs::clock;
use mfs::failpoint::{self, Point};
use mfs::membership::{Member, MemberState};
use mfs::net::{ConnectError, tcp};
use mfs::types::{Caller, NodeId};
use mfs::wire::job::StartJob;
use mfs::wire::moving::RestoreJob;
use mfs_proto::v1;
use mfs_proto::v1::job_input::Kind as Input;
use mfs_proto::v1::job_output::Kind as Output;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::Code;

use super::home::{IN_FLIGHT, client};
use super::host::{self, Coming, Hosted};
use super::orders::Orders;
use super::{session, setup};
use crate::cluster::dial;
use crate::node::Node;

/// How long one attempt to go on may take.
const ATTEMPT: Duration = Duration::from_secs(5);

/// How often it is tried.
const TRY_AGAIN: Duration = Duration::from_millis(300);

/// How long a node may take to end what it has, before it is left to ask by itself.
const END_PATIENCE: Duration = Duration::from_secs(10);

/// For how long a cut may go unnoticed, until a node counts as dead. Programs that are told to end have done so by then.
const UNNOTICED: Duration = Duration::from_secs(15);

/// A way to a node. Dropped, the node ends what it has of the job.
pub(super) struct Link {
    /// The node.
    pub(super) member: Member,
    node: Arc<Node>,
    number: u64,
    way: Way,
    /// The job runs there, or may: a cut is mended from now on.
    runs: bool,
    mending: Option<Mending>,
    /// From its end until the node has said what it has heard.
    is_cut: bool,
    /// The node is dead as far as anybody knows, and may only be cut off.
    is_awaited: bool,
    orders: Orders,
    /// The last signal that asks a program to end, and when it was sent.
    ending: Option<(i32, Instant)>,
}

type Mending = Pin<Box<dyn Future<Output = Result<Way, NoWay>> + Send>>;

/// Why a way cannot be made anew.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NoWay {
    /// The node has no such job.
    Gone,
    /// The node is dead.
    Dead,
    /// Its mfsd has ended, and whatever ran there with it.
    Ended,
}

/// The two directions.
struct Way {
    inputs: mpsc::Sender<v1::JobInput>,
    outputs: Box<dyn Stream<Item = Output> + Send + Unpin>,
}

// === impl Link ===

impl Link {
    /// Has a job begun there.
    pub(super) async fn begin(
        node: &Arc<Node>,
        member: Member,
        start: &StartJob,
        caller: &Caller,
    ) -> Result<Self, Failed> {
        Self::open(node, member, start, caller, None).await
    }

    /// Has a job brought there that was frozen elsewhere.
    pub(super) async fn bring(
        node: &Arc<Node>,
        member: Member,
        brought: RestoreJob,
        caller: &Caller,
    ) -> Result<Self, String> {
        let start = brought.start.clone();
        let opened = Self::open(node, member, &start, caller, Some(brought)).await;
        opened.map_err(|failed| failed.sentence)
    }

    /// Goes on with a job that runs there, for a daemon that has just begun.
    ///
    /// # Errors
    /// There is none, or the node is dead for as long as a node would run it without its home.
    pub(super) async fn resume(
        node: &Arc<Node>,
        member: Member,
        number: u64,
    ) -> Result<Self, NoWay> {
        let heard = v1::JobHeard::default();
        loop {
            let mended = mend(Arc::clone(node), member.id, number, heard, session::PATIENCE);
            let Way { inputs, mut outputs } = mended.await?;
            // Else it is cut again.
            if let Some(Output::Resumed(resumed)) = outputs.next().await {
                let orders = Orders::after(resumed.number);
                let first = tokio_stream::once(Output::Resumed(resumed));
                let way = Way { inputs, outputs: Box::new(first.chain(outputs)) };
                let mut link = Self::new(Arc::clone(node), member, number, way);
                (link.runs, link.is_cut, link.orders) = (true, true, orders);
                return Ok(link);
            }
        }
    }

    fn new(node: Arc<Node>, member: Member, number: u64, way: Way) -> Self {
        let orders = Orders::default();
        let (runs, is_cut, is_awaited) = (false, false, false);
        let (mending, ending) = (None, None);
        Self { member, node, number, way, runs, mending, is_cut, is_awaited, orders, ending }
    }

    async fn open(
        node: &Arc<Node>,
        member: Member,
        start: &StartJob,
        caller: &Caller,
        brought: Option<RestoreJob>,
    ) -> Result<Self, Failed> {
        let number = start.number;
        let way = if member.id == node.view().me() {
            let job = Hosted {
                home: member.name.clone(),
                number,
                program: start.program.clone(),
                caller: caller.clone(),
                local_tmp: start.local_tmp,
                stays: start.hints.stays,
                is_restartable: start.checkpoint.is_some(),
            };
            if brought.is_none() {
                setup::check(node).await.map_err(Failed::elsewhere)?;
            }
            let coming = brought.map_or(Coming::New, |brought| Coming::Brought(Box::new(brought)));
            let (inputs, received) = mpsc::channel(IN_FLIGHT);
            let received = Box::pin(ReceiverStream::new(received));
            let outputs = Box::new(ReceiverStream::new(host::host(node, job, coming, received)));
            Way { inputs, outputs }
        } else {
            let caller = Some(caller.clone());
            let first = match brought {
                None => Input::Start(StartJob { caller, ..start.clone() }.into()),
                Some(brought) => {
                    let start = StartJob { caller, ..brought.start };
                    Input::Restore(RestoreJob { start, ..brought }.into())
                }
            };
            Way::to(node, &member, first).await?
        };
        Ok(Self::new(Arc::clone(node), member, number, way))
    }

    /// Has a job let go that was brought there.
    pub(super) async fn let_go(&mut self) {
        self.runs = true;
        if failpoint::cuts(Point::LetGo, || "") {
            let (inputs, _) = mpsc::channel(1);
            self.way = Way { inputs, outputs: Box::new(tokio_stream::empty()) };
        }
        self.send(Input::Thaw(v1::ThawJob {})).await;
    }

    /// Sends something there. That it has gone is seen by the end of what comes from there. What is lost with it goes
    /// again if it is one of the [`Orders`].
    pub(super) fn send(&mut self, kind: Input) -> impl Future<Output = ()> + use<> {
        if let Input::Signal(
            signal @ (libc::SIGINT | libc::SIGQUIT | libc::SIGTERM | libc::SIGKILL),
        ) = kind
        {
            self.ending = Some((signal, clock::now()));
        }
        let input = self.orders.put(kind, self.is_cut);
        let inputs = self.way.inputs.clone();
        async move {
            if let Some(input) = input {
                let _ = inputs.send(input).await;
            }
        }
    }

    /// It is cut, and is being made anew: a part of a stream that is sent is lost.
    pub(super) const fn is_cut(&self) -> bool {
        self.is_cut
    }

    /// There is a way again, and the node has said how far it is: it is told what it has not heard.
    pub(super) async fn resumed(&mut self, resumed: &v1::JobResumed) {
        self.is_cut = false;
        self.orders.resumed(resumed);
        for order in self.orders.missing(resumed.number) {
            let _ = self.way.inputs.send(order).await; // or it is cut again
        }
    }

    /// A signal that was to end the job, and that the node can hardly have had: nobody says when one arrives.
    pub(super) fn lost_end(&self) -> Option<i32> {
        self.ending.filter(|(_, at)| at.elapsed() < UNNOTICED).map(|(signal, _)| signal)
    }

    /// The node does not answer, and is waited for.
    pub(super) const fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// What comes next from there; none at the end. After a cut that is [`Output::Resumed`], and what has come
    /// out of the job after what was `heard`. A node that is taken for dead is waited for as long as `patience`.
    pub(super) async fn next(&mut self, heard: v1::JobHeard, patience: Duration) -> Option<Output> {
        loop {
            if let Some(mending) = &mut self.mending {
                let mended = mending.await;
                self.mending = None;
                match mended {
                    Ok(way) => (self.way, self.is_awaited) = (way, false),
                    Err(NoWay::Dead) if self.may_be_back() && !patience.is_zero() => {
                        self.is_awaited = true;
                        self.mend(heard, patience);
                        return Some(Output::Notice(format!(
                            "node {} does not answer; the job there is waited for until that has lasted {} s",
                            self.member.name,
                            patience.as_secs()
                        )));
                    }
                    Err(_) => {
                        self.runs = false;
                        return None;
                    }
                }
            }
            match self.way.outputs.next().await {
                None if self.runs && self.member.id != self.node.view().me() => {
                    tracing::info!(
                        "the way to job {} on node {} is cut",
                        self.number,
                        self.member.name
                    );
                    self.mend(heard, Duration::ZERO);
                    self.is_cut = true;
                }
                Some(Output::Stopped(_)) if self.orders.undo_stop() => {}
                output => {
                    match output {
                        Some(Output::Started(_)) => self.runs = true,
                        Some(Output::Ended(_)) => self.runs = false,
                        _ => {}
                    }
                    return output;
                }
            }
        }
    }
}

impl Link {
    /// Whether the node is one of the cluster yet, and was not waited for already.
    fn may_be_back(&self) -> bool {
        let view = self.node.view();
        let state = view.by_id(self.member.id).map(|member| member.state);
        !self.is_awaited && state.is_some_and(|state| state != MemberState::Left)
    }

    fn mend(&mut self, heard: v1::JobHeard, patience: Duration) {
        let (node, member) = (Arc::clone(&self.node), self.member.id);
        self.mending = Some(Box::pin(mend(node, member, self.number, heard, patience)));
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        let none = Box::new(tokio_stream::empty());
        let mut outputs = std::mem::replace(&mut self.way.outputs, none);
        let inputs = self.way.inputs.clone();
        // The way is closed when the word has arrived.
        let ending = async move {
            let _ = inputs.send(unnumbered(Input::End(v1::EndJob {}))).await; // or it has ended
            drop(inputs);
            while outputs.next().await.is_some() {}
        };
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(tokio::time::timeout(END_PATIENCE, ending));
        }
    }
}

/// Why there is no way.
pub(super) struct Failed {
    /// The node has nothing of the job.
    is_gone: bool,
    /// Another node may take it: this one cannot be reached, takes no guests now, does not trust this user, or has
    /// no tree to show.
    pub(super) is_elsewhere: bool,
    pub(super) sentence: String,
}

// === impl Failed ===

impl Failed {
    /// Another node may take it.
    const fn elsewhere(sentence: String) -> Self {
        Self { is_gone: false, is_elsewhere: true, sentence }
    }
}

// === impl Way ===

impl Way {
    /// To a node; `first` says what for.
    async fn to(node: &Node, member: &Member, first: Input) -> Result<Self, Failed> {
        let (inputs, received) = mpsc::channel(IN_FLIGHT);
        let inbound = tokio_stream::once(unnumbered(first)).chain(ReceiverStream::new(received));
        let mut client = client(node, member).await.map_err(Failed::elsewhere)?;
        let outputs = client.host(inbound).await.map_err(|status| Failed {
            is_gone: status.code() == Code::NotFound,
            is_elsewhere: matches!(
                status.code(),
                Code::FailedPrecondition | Code::Unavailable | Code::PermissionDenied
            ),
            sentence: format!("{:#}", dial::plain(status)),
        })?;
        let name = member.name.clone();
        let outputs = Box::new(outputs.into_inner().map_while(move |output| match output {
            Ok(output) => output.kind,
            Err(status) => {
                tracing::info!(node = %name, "a job's stream has ended: {status}");
                None
            }
        }));
        Ok(Self { inputs, outputs })
    }
}

/// What is done whenever it comes.
const fn unnumbered(kind: Input) -> v1::JobInput {
    v1::JobInput { kind: Some(kind), number: 0 }
}

/// Makes a way anew to a job that runs on a node: until the node has been dead for `patience`, or says that it has
/// no such job.
async fn mend(
    node: Arc<Node>,
    member: NodeId,
    number: u64,
    heard: v1::JobHeard,
    patience: Duration,
) -> Result<Way, NoWay> {
    let mut is_dead_since = None;
    loop {
        let view = node.view();
        if let Some(member) = view.by_id(member) {
            let first = Input::Resume(v1::ResumeJob { number, heard: Some(heard) });
            match tokio::time::timeout(ATTEMPT, Way::to(&node, member, first)).await {
                Ok(Ok(way)) => return Ok(way),
                Ok(Err(failed)) if failed.is_gone => return Err(NoWay::Gone),
                Ok(Err(failed)) => tracing::debug!("job {number}: {}", failed.sentence),
                Err(_) => {}
            }
        }
        let state = node.view().by_id(member).map(|member| member.state);
        if matches!(state, None | Some(MemberState::Dead | MemberState::Left)) {
            let since = *is_dead_since.get_or_insert_with(clock::now);
            if since.elapsed() >= patience {
                // The first is the best: others may be those of another machine, as seen from here.
                let addresses = view.by_id(member).and_then(|member| member.addresses.get(..1));
                let dialled = tcp::dial(addresses.unwrap_or_default()).await;
                let is_refused = matches!(dialled, Err(ConnectError::Refused(_)));
                return Err(if is_refused { NoWay::Ended } else { NoWay::Dead });
            }
        } else {
            is_dead_since = None;
        }
        tokio::time::sleep(TRY_AGAIN).await;
    }
}
