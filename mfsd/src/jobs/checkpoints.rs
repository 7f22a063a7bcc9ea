//! Checkpoints of a job of this node: carries out what its `Checkpoints` decide. The node that runs the job makes
//! images as for a move and lets it run on; this one fetches them and keeps the newest that are complete.

use std::num::NonZeroU32;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use mfs::clock;
use mfs::jobs::checkpoints::{Action, Checkpoints, Event};
use mfs::jobs::{ImagesToken, JobId};
use mfs::telemetry::metrics as m;
use mfs::wire::job::StartJob;
use mfs::wire::moving::{Flows, FreezeJob, JobFrozen, Purpose, is_told_of};
use mfs_proto::v1;
use mfs_proto::v1::job_input::Kind as Input;
use mfs_proto::v1::job_output::Kind as Output;
use tokio::task::JoinSet;
use tonic::Status;

use super::carried::Carried;
use super::fetch::Waiting;
use super::images::{self, Images};
use super::moving::Progress;
use super::{State, Target, fetch, foreign, past};

/// Until what a job had written when its image was made is at the homes of its files: mounts keep it back no longer
/// than that (`mfs-fuse::fs::write_behind`). If an image counted sooner, its files could lack it when the node dies.
const WRITTEN: Duration = Duration::from_secs(1);

/// The checkpoints of a job, as long as it runs. Dropped, its images are dropped.
pub(super) struct Keeping {
    id: JobId,
    checkpoints: Checkpoints,
    /// That under way.
    token: ImagesToken,
    begun: Instant,
    state: State,
    frozen: Option<JobFrozen>,
    fetches: JoinSet<anyhow::Result<Arc<Images>>>,
    fetched: Option<Arc<Images>>,
    /// The newest that is complete.
    pub(super) newest: Option<Kept>,
    /// Those that the job's record names: they stay as long as it does.
    noted: Option<Arc<Images>>,
    /// A move that waits until the job has been frozen for a checkpoint.
    wish: Option<MoveWish>,
    /// Its user was told that there are none.
    has_warned: bool,
}

/// Images from which a job can be restarted.
#[derive(Debug, Clone)]
pub(super) struct Kept {
    pub(super) images: Arc<Images>,
    pub(super) frozen: JobFrozen,
    /// Not younger than the state in them.
    pub(super) at: Instant,
    /// What the job did then.
    pub(super) state: State,
}

/// A move that is wanted.
pub(super) struct MoveWish {
    pub(super) target: Target,
    pub(super) progress: Progress,
    pub(super) reason: Option<String>,
}

/// What is told of checkpoints.
#[derive(Debug, Clone)]
pub(super) struct Known {
    every: Duration,
    newest: Option<(Instant, u64)>,
    failure: Option<String>,
}

// === impl Keeping ===

impl Keeping {
    /// None is there yet.
    pub(super) fn begin(id: JobId, every: NonZeroU32) -> Self {
        let now = clock::now();
        Self {
            id,
            checkpoints: Checkpoints::begin(Duration::from_secs(every.get().into()), now),
            token: images::new_token(),
            begun: now,
            state: State::Running,
            frozen: None,
            fetches: JoinSet::new(),
            fetched: None,
            newest: None,
            noted: None,
            wish: None,
            has_warned: false,
        }
    }

    /// What happens next; never, if nobody wants checkpoints.
    pub(super) async fn next(keeping: &mut Option<Self>) -> Event {
        let Some(keeping) = keeping else { return std::future::pending().await };
        let due = keeping.checkpoints.due();
        let time = tokio::time::Instant::from_std(due.unwrap_or(keeping.begun));
        tokio::select! {
            () = tokio::time::sleep_until(time), if due.is_some() => Event::Tick,
            Some(fetched) = keeping.fetches.join_next() => {
                match fetched.map_err(Into::into).and_then(|fetched| fetched) {
                    Ok(images) => {
                        keeping.fetched = Some(images);
                        Event::Kept
                    }
                    Err(error) => Event::NotKept(format!("{error:#}")),
                }
            }
            else => std::future::pending().await,
        }
    }

    /// The job's record names the newest from now on.
    pub(super) fn note(&mut self) {
        let newest = self.newest.as_ref().map(|kept| Arc::clone(&kept.images));
        if let Some(before) = self.noted.take() {
            before.stay(false);
        }
        if let Some(newest) = &newest {
            newest.stay(true);
        }
        self.noted = newest;
    }

    /// The job has ended: nobody is to bring it back.
    pub(super) fn end(self) {
        for images in self.newest.iter().map(|kept| &kept.images).chain(&self.noted) {
            images.remove();
        }
    }

    /// Whether the next word about images is for a checkpoint.
    pub(super) fn is_freezing(keeping: Option<&Self>) -> bool {
        keeping.is_some_and(|keeping| keeping.checkpoints.is_freezing())
    }

    /// None is made while the job moves or is restarted.
    pub(super) fn hold(keeping: &mut Option<Self>, is_held: bool) {
        if let Some(keeping) = keeping {
            keeping.checkpoints.hold(is_held);
        }
    }
}

impl Drop for Keeping {
    fn drop(&mut self) {
        if let Some(wish) = self.wish.take() {
            let ended = Status::not_found(format!("job {} has ended", self.id));
            let _ = wish.progress.send(Err(ended)); // or nobody waits
        }
    }
}

// === impl Kept ===

impl Kept {
    /// Writes down what a later run of this daemon needs to know of them.
    pub(super) fn note(&self, record: &mut v1::JobRecord) {
        let received = self.frozen.flows.received;
        let flows = Flows { received, ..Flows::default() };
        let frozen = JobFrozen { flows, ..self.frozen.clone() };
        record.image = Some(frozen.told(self.images.token()));
        record.image_time = clock::unix_seconds().saturating_sub(self.at.elapsed().as_secs());
        record.was_stopped = self.state == State::Stopped;
    }

    /// Those of an earlier run, if there are any.
    ///
    /// # Errors
    /// They are gone.
    pub(super) fn left(below: &Path, record: &v1::JobRecord) -> anyhow::Result<Option<Self>> {
        let Some(frozen) = record.image.clone() else { return Ok(None) };
        let images = Arc::new(Images::left(below, token(record).context("they have no name")?)?);
        let age = Duration::from_secs(clock::unix_seconds().saturating_sub(record.image_time));
        let at = clock::now().checked_sub(age).unwrap_or_else(clock::now);
        let state = if record.was_stopped { State::Stopped } else { State::Running };
        Ok(Some(Self { images, frozen: frozen.try_into()?, at, state }))
    }
}

/// What names the images of a job that are kept.
pub(super) fn token(record: &v1::JobRecord) -> Option<ImagesToken> {
    record.image.as_ref()?.token[..].try_into().ok().map(ImagesToken)
}

// === impl MoveWish ===

impl MoveWish {
    fn refuse(self, why: impl Into<String>) {
        let _ = self.progress.send(Err(Status::failed_precondition(why))); // or nobody waits
    }
}

// === impl Known ===

impl Known {
    /// Nothing yet, or what an earlier run has left.
    pub(super) fn of(start: &StartJob, left: Option<&Kept>) -> Option<Self> {
        let every = Duration::from_secs(start.checkpoint?.get().into());
        let newest = left.map(|kept| (kept.at, kept.frozen.bytes));
        Some(Self { every, newest, failure: None })
    }

    /// As it is told.
    pub(super) fn told(&self) -> v1::JobCheckpoint {
        let (at, bytes) = self.newest.unzip();
        v1::JobCheckpoint {
            every: u32::try_from(self.every.as_secs()).unwrap_or(u32::MAX),
            age_ms: at.map_or(0, |at| past::millis(at.elapsed())),
            bytes: bytes.unwrap_or(0),
            failure: self.failure.clone().unwrap_or_default(),
        }
    }
}

// === impl Carried ===

impl Carried {
    /// Takes note of what happened to checkpoints. `None`: the command is gone.
    pub(super) async fn checkpoint(&mut self, event: Event) -> Option<()> {
        let Some(keeping) = &mut self.keeping else { return Some(()) };
        match keeping.checkpoints.step(event, clock::now()) {
            Some(Action::Freeze) => self.freeze_for_checkpoint().await,
            Some(Action::Fetch) => self.fetch_checkpoint(),
            Some(Action::Keep) => self.keep_checkpoint(),
            Some(Action::Note(why)) => self.note_no_checkpoint(why),
            Some(Action::Tell(why)) => self.tell_of_no_checkpoint(why).await?,
            Some(Action::GiveUp) => keeping.fetches = JoinSet::new(),
            None => {}
        }
        let Some(keeping) = &mut self.keeping else { return Some(()) };
        let wish = keeping.wish.take_if(|_| !keeping.checkpoints.is_freezing());
        match wish {
            Some(wish) if self.host.is_none() => wish.refuse("its node is gone"),
            Some(wish) => self.begin_moving(wish.target, wish.progress, wish.reason).await,
            None => {}
        }
        Some(())
    }

    /// What the node that runs it says about a checkpoint.
    pub(super) async fn checkpoint_says(&mut self, output: Output) -> Option<()> {
        let token = self.keeping.as_ref().map(|keeping| keeping.token);
        let event = match output {
            // After a cut older ones are told of again.
            Output::Frozen(frozen) if token.is_none_or(|token| !is_told_of(&frozen, token)) => {
                return Some(());
            }
            Output::Frozen(frozen) => match JobFrozen::try_from(frozen) {
                Ok(frozen) => {
                    if let Some(keeping) = &mut self.keeping {
                        keeping.frozen = Some(frozen);
                    }
                    Event::Frozen
                }
                Err(error) => Event::NotFrozen(error.to_string()),
            },
            Output::NotFrozen(why) => Event::NotFrozen(why),
            _ => return Some(()),
        };
        self.checkpoint(event).await
    }

    /// Moves it, as soon as it is not frozen for a checkpoint.
    pub(super) async fn wish_to_move(&mut self, wish: MoveWish) {
        if self.restarting.is_some() {
            let id = self.id();
            return wish.refuse(format!("job {id} is restarted just now: wait until it runs"));
        }
        match &mut self.keeping {
            Some(keeping) if keeping.checkpoints.is_freezing() => match keeping.wish {
                Some(_) => wish.refuse(format!("job {} is moving already", keeping.id)),
                None => keeping.wish = Some(wish),
            },
            _ => self.begin_moving(wish.target, wish.progress, wish.reason).await,
        }
    }

    async fn freeze_for_checkpoint(&mut self) {
        let (Some(keeping), Some(host)) = (&mut self.keeping, &mut self.host) else { return };
        keeping.token = images::new_token();
        keeping.begun = clock::now();
        self.running.change(|job| keeping.state = job.state);
        let (token, target) = (keeping.token, self.node.view().me());
        let freeze = FreezeJob { token, target, post_copy: false, purpose: Purpose::Checkpoint };
        host.send(Input::Freeze(freeze.into())).await;
    }

    fn fetch_checkpoint(&mut self) {
        let (Some(keeping), Some(host)) = (&mut self.keeping, &self.host) else { return };
        let (node, user) = (Arc::clone(&self.node), self.caller.clone());
        let (source, token) = (host.member.id, keeping.token);
        let bytes = keeping.frozen.as_ref().map_or(0, |frozen| frozen.bytes);
        keeping.fetches.spawn(async move {
            if source == node.view().me() {
                let images = node.jobs.offers.take(token, source);
                return images.ok_or_else(|| anyhow::anyhow!("its images are gone"));
            }
            let images = fetch::from(&node, Waiting { source, token, bytes }, |_| {}).await?;
            tokio::time::sleep(WRITTEN).await;
            Ok(Arc::new(foreign::judged(images, &user).await?))
        });
    }

    fn keep_checkpoint(&mut self) {
        let Some(keeping) = &mut self.keeping else { return };
        let (Some(images), Some(frozen)) = (keeping.fetched.take(), keeping.frozen.take()) else {
            return;
        };
        m::JOBS_CHECKPOINTS.add_one();
        let (at, state) = (keeping.begun, keeping.state);
        let newest = Some((at, frozen.bytes));
        tracing::debug!("job {} has a new image of {} bytes", keeping.id, frozen.bytes);
        keeping.newest = Some(Kept { images, frozen, at, state });
        self.running.change(|job| {
            if let Some(known) = &mut job.checkpoint {
                (known.newest, known.failure) = (newest, None);
            }
        });
        self.record();
    }

    /// Who looks finds it as long as it is so.
    fn note_no_checkpoint(&mut self, why: String) {
        m::JOBS_CHECKPOINTS_FAILED.add_one();
        tracing::debug!("job {} has no new image: {why}", self.id());
        self.running.change(|job| {
            if let Some(known) = &mut job.checkpoint {
                known.failure = Some(why);
            }
        });
    }

    /// Its user is told once.
    async fn tell_of_no_checkpoint(&mut self, why: String) -> Option<()> {
        let Some(keeping) = &mut self.keeping else { return Some(()) };
        let every = keeping.checkpoints.every().as_secs();
        let sentence = format!(
            "there is no new image of job {}, which runs on: {why}; it is tried again every {every} s",
            keeping.id
        );
        let is_first = !std::mem::replace(&mut keeping.has_warned, true);
        self.note_no_checkpoint(why);
        if is_first { self.notify(sentence).await } else { Some(()) }
    }
}
