//! `Feed`: brings the memory of a job that was brought here, from the node where it stands still to CRIU.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use mfs::types::NodeId;
use mfs::wire::moving::{PagesAsked, RestoreJob};
use mfs_proto::v1;
use mfs_proto::v1::job_output::Kind as Output;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::mpsc::{self, Sender};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::super::home;
use super::frame::{self, CLOSED, LENGTH, Request, Wanted};
use crate::cluster::dial;
use crate::node::Node;

/// How long an answer may take: a job that waits for its memory longer is better lost than stuck.
const PATIENCE: Duration = Duration::from_secs(30);

/// Memory on its way here. Dropped, no more comes.
#[derive(Debug)]
pub(in super::super) struct Feed {
    task: JoinHandle<()>,
    /// Bytes that have come.
    followed: Arc<AtomicU64>,
}

/// The node that has the memory.
struct Source {
    asked: mpsc::Sender<v1::PagesRequest>,
    answers: Streaming<v1::PagesReply>,
}

// === impl Feed ===

impl Feed {
    /// Begins; the socket is for CRIU. The home is told how much has come. At a failure the socket is closed, and the
    /// keeper of the job sees CRIU end.
    pub(in super::super) fn begin(
        node: &Arc<Node>,
        brought: &RestoreJob,
        outputs: &Sender<Output>,
    ) -> anyhow::Result<(Self, OwnedFd)> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let socket = UnixStream::from_std(ours)?;
        let (node, outputs) = (Arc::clone(node), outputs.clone());
        let (source, token) = (brought.source, PagesAsked::Of(brought.token));
        let followed = Arc::<AtomicU64>::default();
        let counted = Arc::clone(&followed);
        let task = tokio::spawn(async move {
            if let Err(error) = feed(&node, source, token, socket, &outputs, &counted).await {
                tracing::warn!("the memory of a job does not follow: {error:#}");
            }
        });
        Ok((Self { task, followed }, theirs.into()))
    }

    /// Bytes that have come, counted before CRIU gets them.
    pub(in super::super) fn followed(&self) -> u64 {
        self.followed.load(Ordering::SeqCst)
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn feed(
    node: &Node,
    source: NodeId,
    token: PagesAsked,
    mut socket: UnixStream,
    outputs: &Sender<Output>,
    counted: &AtomicU64,
) -> anyhow::Result<()> {
    let mut source = Source::open(node, source, token).await?;
    let mut followed = 0;
    loop {
        let mut asked = [0; LENGTH];
        // CRIU does not end without a word, but with the job.
        if socket.read_exact(&mut asked).await.is_err() {
            return Ok(());
        }
        match frame::parse(&asked).context("CRIU asks for something strange")? {
            Request::Get(wanted) => {
                let memory = source.read(wanted).await?;
                followed += memory.len() as u64;
                counted.store(followed, Ordering::SeqCst);
                socket.write_all(&wanted.head()).await?;
                socket.write_all(&memory).await?;
                // Who listens too slowly misses a figure, not the job.
                let _ = outputs.try_send(Output::Followed(followed));
            }
            Request::Close => return Ok(socket.write_all(&CLOSED).await?),
        }
    }
}

// === impl Source ===

impl Source {
    async fn open(node: &Node, source: NodeId, token: PagesAsked) -> anyhow::Result<Self> {
        let view = node.view();
        let source = view.by_id(source).context("the node that has its memory is unknown")?;
        let mut client = home::client(node, source).await.map_err(|error| anyhow!(error))?;
        let (asked, received) = mpsc::channel(1);
        asked.send(token.into()).await?;
        let answers = client.pages(ReceiverStream::new(received));
        let answers = tokio::time::timeout(PATIENCE, answers).await?;
        let answers = answers.map_err(|status| anyhow!("{:#}", dial::plain(status)))?.into_inner();
        Ok(Self { asked, answers })
    }

    /// Reads memory there.
    async fn read(&mut self, wanted: Wanted) -> anyhow::Result<Vec<u8>> {
        let mut memory = Vec::new();
        for range in wanted.ranges() {
            self.asked.send(PagesAsked::Range(range).into()).await?;
            let answer = tokio::time::timeout(PATIENCE, self.answers.message()).await;
            let answer = answer.context("the node that has it does not answer")?;
            let answer = answer.map_err(|status| anyhow!("{:#}", dial::plain(status)))?;
            let Some(v1::PagesReply { data }) = answer else {
                bail!("the node that has it gives no more");
            };
            let length = range.pages as usize * rustix::param::page_size();
            ensure!(data.len() == length, "the node that has it has lost a part");
            memory.extend_from_slice(&data);
        }
        Ok(memory)
    }
}
