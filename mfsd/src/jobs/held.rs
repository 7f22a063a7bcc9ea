//! `Held`: a job of which there are images, before it runs on: what is to fit these is looked at now.
//!
//! CRIU lets the job run on by itself, since only it can make connections between its processes work again, and is
//! held before that by its action script (criu(8)): `mfs-init`, which waits at a gate.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use mfs::jobs::migration::Memory;
use mfs::wire::moving::{FreezeJob, JobFrozen};
use mfs_proto::v1::job_output::Kind as Output;
use rustix::fs::{CWD, FileType, Mode, mknodat};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::criu::{Then, Tree};
use super::host::Guest;
use super::images::Images;
use super::{Jobs, locks, processes, sizes};
use crate::node::Node;

/// The pipes of a gate, beside the images, and what is written into them (`gate` of mfs-init).
const REACHED: &str = "gate-reached";
const GO: &str = "gate-go";
const WORD: u8 = b'g';

/// How often it is looked whether processes have stopped, and how long it is waited in between: somebody may have let
/// them go on meanwhile.
const LOOKS: u32 = 50;
const BETWEEN_LOOKS: Duration = Duration::from_millis(10);

/// A job that is held. Dropped, it runs on.
#[must_use = "the job runs on when this is dropped"]
pub(super) struct Held {
    go: oneshot::Sender<()>,
    rest: JoinHandle<anyhow::Result<()>>,
}

/// Makes images for a checkpoint.
///
/// # Errors
/// A sentence. The job runs on.
pub(super) async fn dump(
    node: &Arc<Node>,
    jobs: &Jobs,
    order: FreezeJob,
    tree: Tree<'_>,
) -> anyhow::Result<(Images, Held)> {
    let Tree { first, movable, home, user } = tree;
    let criu = jobs.criu().await?.clone();
    let images = Images::new(&jobs.images, order.token)?;
    images.find_room(processes::memory_to_image(first))?;
    let (path, home, user) = (images.path().to_owned(), home.clone(), user.clone());
    let dump = async move {
        let tree = Tree { first, movable, home: &home, user: &user };
        criu.dump(tree, &path, Memory::InImages, Then::RunsOn).await
    };
    let held = Held::hold(images.path(), dump).await?;
    locks::note(node, first, images.path()).await?;
    sizes::forget(images.path())?;
    Ok((images, held))
}

struct Gate {
    reached: pipe::Receiver,
    go: pipe::Sender,
}

// === impl Held ===

impl Held {
    /// Holds the job when `dump` has come so far that there are images.
    ///
    /// # Errors
    /// Those of `dump`. The job runs on.
    pub(super) async fn hold(
        images: &Path,
        dump: impl Future<Output = anyhow::Result<()>> + Send + 'static,
    ) -> anyhow::Result<Self> {
        let mut gate = Gate::new(images).context("there is no place for a gate")?;
        let (reaches, reached) = oneshot::channel();
        let (go, told) = oneshot::channel();
        // Goes on whatever becomes of who has called: nobody else lets the job run on.
        let rest = tokio::spawn(async move {
            let mut dump = Box::pin(dump);
            tokio::select! {
                ended = &mut dump => {
                    ended?;
                    bail!("it ran on before it was looked at");
                }
                reached = gate.reached.read_u8() => reached.map(drop)?,
            }
            let _ = reaches.send(()); // or nobody looks
            let _ = told.await; // the word, or that there will be none
            gate.go.write_u8(WORD).await?;
            dump.await
        });
        if reached.await.is_ok() {
            return Ok(Self { go, rest });
        }
        rest.await??;
        bail!("it was not held")
    }

    /// Lets it run on.
    ///
    /// # Errors
    /// CRIU has complained in the end: the images are not to be used.
    pub(super) async fn let_go(self) -> anyhow::Result<()> {
        let _ = self.go.send(()); // or it has ended
        self.rest.await?
    }
}

// === impl Guest ===

impl Guest {
    /// Lets it run on and has its images wait to be fetched, in place of those before.
    pub(super) async fn run_on(
        &mut self,
        order: FreezeJob,
        images: Images,
        held: Held,
        (unread, stopped): (Bytes, Vec<u32>),
    ) -> anyhow::Result<()> {
        // What it has written until now goes before its images, but whoever reads it slowly does not hold the job.
        let written = self.written();
        let frozen = async {
            held.let_go().await?;
            stop_again(self.first, &stopped).await;
            self.pass_on(written).await?;
            let bytes = images.bytes()?;
            let frozen = JobFrozen::of_images(bytes, self.init.streams);
            let flows = self.flows();
            anyhow::Ok(self.hosting.completed(JobFrozen { unread, flows, ..frozen }).await)
        };
        match frozen.await {
            Ok(frozen) => {
                self.withdraw_checkpoint();
                self.checkpoint = Some(order.token);
                self.jobs.offers.put(order.token, order.target, Arc::new(images));
                self.outputs.send(Output::Frozen(frozen.told(order.token))).await?;
            }
            Err(error) => self.not_frozen(error).await?,
        }
        Ok(())
    }

    /// There are no images, and it runs on.
    pub(super) async fn not_frozen(&self, error: anyhow::Error) -> anyhow::Result<()> {
        Ok(self.outputs.send(Output::NotFrozen(format!("{error:#}"))).await?)
    }

    /// What was not fetched of the last checkpoint is not wanted any more.
    pub(super) fn withdraw_checkpoint(&mut self) {
        if let Some(token) = self.checkpoint.take() {
            self.jobs.offers.withdraw(token);
        }
    }
}

/// Waits until these stand still again that somebody had stopped, as CRIU has told them. Whoever looks at them before
/// sees them run, and CRIU cannot make images of them.
async fn stop_again(first: u32, stopped: &[u32]) {
    for _ in 0..LOOKS {
        let now = processes::stopped(first);
        let is_still = |process: &u32| now.contains(process) || !processes::is_there(*process);
        if stopped.iter().all(is_still) {
            return;
        }
        tokio::time::sleep(BETWEEN_LOOKS).await;
    }
}

// === impl Gate ===

impl Gate {
    fn new(images: &Path) -> io::Result<Self> {
        let [reached, go] = [REACHED, GO].map(|name| images.join(name));
        for pipe in [&reached, &go] {
            mknodat(CWD, pipe, FileType::Fifo, Mode::from_raw_mode(0o600), 0)?;
        }
        // In both directions, so that neither side waits for the other to open it.
        let mut both = pipe::OpenOptions::new();
        both.read_write(true);
        Ok(Self { reached: both.open_receiver(&reached)?, go: both.open_sender(&go)? })
    }
}
