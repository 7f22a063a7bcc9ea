//! Moving a job of this node: carries out what its `Migration` decides, between the node where it runs and the one
//! where it is to run.

use std::time::{Duration, Instant};

use mfs::clock;
use mfs::jobs::ImagesToken;
use mfs::jobs::migration::{Action, Event, Memory, Migration, Outcome, Phase};
use mfs::membership::Member;
use mfs::wire::moving::{FreezeJob, JobFrozen, Purpose, RestoreJob, is_told_of};
use mfs_proto::v1;
use mfs_proto::v1::job_ended::How;
use mfs_proto::v1::job_input::Kind as Input;
use mfs_proto::v1::job_output::Kind as Output;
use tokio::sync::mpsc;
use tonic::Status;

use super::carried::Carried;
use super::images;
use super::link::Link;
use super::{State, Target};

/// How long each phase may take before it is undone: memories of a hundred gigabytes take minutes.
pub(super) const PATIENCE: Duration = Duration::from_secs(960);

/// Where it is told how far a migration is.
pub(super) type Progress = mpsc::UnboundedSender<Result<v1::MigrationProgress, Status>>;

/// A migration under way.
pub(super) struct Moving {
    migration: Migration,
    target: Member,
    post_copy: bool,
    /// The stream to the target; to the source, once the job's streams have followed it to the target.
    link: Option<Link>,
    has_followed: bool,
    token: ImagesToken,
    frozen: Option<JobFrozen>,
    progress: Progress,
    deadline: Instant,
    /// Since when the job stands still.
    since: Option<Instant>,
    /// For how long it stood still, when it runs again.
    stood: Option<Duration>,
    /// Bytes of memory that have followed.
    followed: u64,
    pid: u32,
    /// What it did before.
    pub(super) was: State,
    /// Why, if it is by balancing.
    reason: Option<String>,
}

/// What is next.
pub(super) enum After {
    /// The job goes on, somewhere.
    Goes,
    /// It has ended so; `None`: nobody said how.
    Ended(Option<v1::JobEnded>),
    /// It was lost with this node; a sentence.
    Lost(Member, String),
}

// === impl Moving ===

impl Moving {
    /// What happens next at the target; never, if nothing moves.
    /// `patience`: how long a node is waited for that may run the job, when it is taken for dead.
    pub(super) async fn next(moving: &mut Option<Self>, patience: Duration) -> Event {
        let Some(moving) = moving else { return std::future::pending().await };
        let patience = if moving.may_run_at().is_some() { patience } else { Duration::ZERO };
        loop {
            let deadline = tokio::time::Instant::from_std(moving.deadline);
            let Some(link) = &mut moving.link else {
                tokio::time::sleep_until(deadline).await;
                return Event::Late;
            };
            tokio::select! {
                output = link.next(v1::JobHeard::default(), patience) => match output {
                    Some(Output::Restored(_)) => return Event::Restored,
                    Some(Output::Started(started)) => {
                        moving.pid = started.pid;
                        return Event::Runs;
                    }
                    // The way was cut when the job had been told to run there, or was about to be.
                    Some(Output::Resumed(resumed)) if !moving.has_followed => {
                        link.resumed(&resumed).await;
                        if resumed.pid != 0 {
                            moving.pid = resumed.pid;
                            return Event::Runs;
                        }
                        link.let_go().await;
                    }
                    Some(Output::Fetched(bytes)) => moving.tell(bytes),
                    Some(Output::Ended(_)) if moving.has_followed => return Event::SourceLost,
                    Some(Output::Ended(ended)) => return Event::Refused(reason(ended)),
                    Some(_) => {}
                    None if moving.has_followed => return Event::SourceLost,
                    None => return Event::TargetLost,
                },
                () = tokio::time::sleep_until(deadline) => return Event::Late,
            }
        }
    }

    /// The job's streams are at the target.
    pub(super) const fn has_followed(&self) -> bool {
        self.has_followed
    }

    /// Where the job may run, too, if the target was told to let it go.
    pub(super) fn may_run_at(&self) -> Option<&Member> {
        (self.migration.phase() == Phase::Thaw).then_some(&self.target)
    }

    /// The node that has the rest of its memory, if the job runs at the target or may; `host`: that of its streams.
    pub(super) fn has_memory<'a>(&'a self, host: &'a Member) -> Option<&'a Member> {
        let follows = self.frozen.as_ref().is_some_and(|frozen| frozen.following > 0);
        match self.migration.phase() {
            Phase::Thaw if follows => Some(host),
            _ => self.link.as_ref().filter(|_| self.has_followed).map(|link| &link.member),
        }
    }

    /// Tells who waits how far it is.
    fn tell(&self, bytes: u64) {
        let phase = self.migration.phase();
        let total = self.frozen.as_ref().map_or(0, |frozen| match phase {
            Phase::Drain => frozen.following,
            _ => frozen.bytes,
        });
        let stood = self.stood.or(self.since.map(|since| clock::now().duration_since(since)));
        let frozen_us = stood.map_or(0, |stood| stood.as_micros());
        let progress = v1::MigrationProgress {
            phase: phase.name().to_owned(),
            bytes,
            total_bytes: total,
            node: self.target.name.to_string(),
            frozen_us: u64::try_from(frozen_us).unwrap_or(u64::MAX),
            followed: self.followed,
        };
        let _ = self.progress.send(Ok(progress)); // or nobody waits
    }
}

/// Why a node did not run it.
pub(super) fn reason(ended: v1::JobEnded) -> String {
    match ended.how {
        Some(How::Failed(failure)) => failure.message,
        _ => "it ended before it was let go".to_owned(),
    }
}

// === impl Carried ===

impl Carried {
    /// Begins to move it.
    pub(super) async fn begin_moving(
        &mut self,
        target: Target,
        progress: Progress,
        reason: Option<String>,
    ) {
        let Target { member: target, post_copy } = target;
        let refuse = |why: String| {
            let _ = progress.send(Err(Status::failed_precondition(why))); // or nobody waits
        };
        if self.moving.is_some() {
            return refuse(format!("job {} is moving already", self.id()));
        }
        if self.host.as_ref().is_some_and(|host| host.member.id == target.id) {
            let here = v1::MigrationProgress {
                phase: Phase::Over.name().to_owned(),
                node: target.name.to_string(),
                ..v1::MigrationProgress::default()
            };
            let _ = progress.send(Ok(here)); // or nobody waits
            return;
        }
        let (migration, actions) = Migration::begin();
        self.moving = Some(Moving {
            migration,
            target,
            post_copy,
            link: None,
            has_followed: false,
            token: images::new_token(),
            frozen: None,
            progress,
            deadline: clock::now() + PATIENCE,
            since: None,
            stood: None,
            followed: 0,
            pid: 0,
            was: State::Running,
            reason,
        });
        if let Some(moving) = &mut self.moving {
            self.running
                .change(|job| moving.was = std::mem::replace(&mut job.state, State::Moving));
        }
        // The first action cannot end it.
        let _ = self.act(actions).await;
    }

    /// What the node that runs it says about moving.
    pub(super) async fn source_says(&mut self, output: Output) -> After {
        let event = match output {
            Output::Followed(bytes) => {
                if let Some(moving) = &mut self.moving {
                    moving.followed = bytes;
                    moving.tell(bytes);
                }
                return After::Goes;
            }
            Output::Drained(drained) => {
                if let Some(moving) = &mut self.moving {
                    moving.followed = moving.followed.max(drained.followed);
                }
                if self.memory.take().is_some() {
                    self.record();
                }
                Event::Drained
            }
            Output::Frozen(frozen) if !self.is_awaited(&frozen) => return After::Goes,
            Output::Frozen(frozen) => match JobFrozen::try_from(frozen) {
                Ok(frozen) => {
                    let Some(moving) = &mut self.moving else { return After::Goes };
                    let follows = frozen.following > 0;
                    moving.frozen = Some(frozen);
                    Event::Frozen(if follows { Memory::Follows } else { Memory::InImages })
                }
                Err(error) => Event::NotFrozen(error.to_string()),
            },
            Output::NotFrozen(why) => Event::NotFrozen(why),
            _ => return After::Goes,
        };
        self.moves(event).await
    }

    /// Whether the job is to move with these images. After a cut older ones are told of again.
    fn is_awaited(&self, frozen: &v1::JobFrozen) -> bool {
        self.moving.as_ref().is_some_and(|moving| is_told_of(frozen, moving.token))
    }

    /// The node that runs it has nothing of it any more.
    pub(super) async fn source_is_lost(&mut self, ended: Option<v1::JobEnded>) -> After {
        let Some(moving) = &self.moving else { return After::Ended(ended) };
        let event = match &ended {
            _ if !moving.has_followed => Event::SourceLost,
            Some(v1::JobEnded { how: Some(How::Failed(failure)) }) => {
                Event::Refused(failure.message.clone())
            }
            Some(_) => Event::Ended,
            None => Event::TargetLost,
        };
        match self.moves(event).await {
            // It ended before it could move, or while its memory came.
            After::Ended(None) => After::Ended(ended),
            after => after,
        }
    }

    /// Takes note of what happened.
    pub(super) async fn moves(&mut self, event: Event) -> After {
        let Some(moving) = &mut self.moving else { return After::Goes };
        let before = moving.migration.phase();
        if event == Event::Runs {
            moving.stood = moving.since.map(|since| clock::now().duration_since(since));
        }
        let actions = moving.migration.step(event);
        let phase = moving.migration.phase();
        if phase != before {
            moving.deadline = clock::now() + PATIENCE;
            if phase != Phase::Over {
                moving.tell(0);
            }
        }
        self.act(actions).await
    }

    async fn act(&mut self, actions: Vec<Action>) -> After {
        let mut actions = std::collections::VecDeque::from(actions);
        while let Some(action) = actions.pop_front() {
            match action {
                Action::Freeze => self.freeze().await,
                Action::Bring => {
                    if let Err(why) = self.bring().await
                        && let Some(moving) = &mut self.moving
                    {
                        actions.extend(moving.migration.step(Event::Refused(why)));
                    }
                }
                // A daemon that begins anew must know that it may run there.
                Action::LetGo if !self.record() => {
                    if let Some(moving) = &mut self.moving {
                        let why = "its home cannot write down where it is".to_owned();
                        actions.extend(moving.migration.step(Event::Refused(why)));
                    }
                }
                Action::LetGo => {
                    if let Some(link) = self.moving.as_mut().and_then(|moving| moving.link.as_mut())
                    {
                        link.let_go().await;
                    }
                }
                Action::RunOn => self.send(Input::Thaw(v1::ThawJob {})).await,
                Action::Follow => self.follow().await,
                Action::EndSource => self.end(true),
                Action::EndTarget => {
                    // Before it may run on where it was.
                    self.record();
                    self.end(false);
                }
                Action::Finish(outcome) => return self.finish(outcome).await,
            }
        }
        After::Goes
    }

    async fn freeze(&mut self) {
        let Some(moving) = &mut self.moving else { return };
        moving.since = Some(clock::now());
        let (token, post_copy) = (moving.token, moving.post_copy);
        let target = moving.target.id;
        let freeze = FreezeJob { token, target, post_copy, purpose: Purpose::Move };
        self.send(Input::Freeze(freeze.into())).await;
    }

    async fn bring(&mut self) -> Result<(), String> {
        let (Some(moving), Some(host)) = (&mut self.moving, &self.host) else { return Ok(()) };
        let frozen = moving.frozen.clone().ok_or("there are no images")?;
        let brought = RestoreJob {
            start: self.start.clone(),
            source: host.member.id,
            token: moving.token,
            frozen,
        };
        let link = Link::bring(&self.node, moving.target.clone(), brought, &self.caller).await?;
        moving.link = Some(link);
        Ok(())
    }

    /// Closes the stream to the source, or to the target: what is there ends.
    fn end(&mut self, is_source: bool) {
        match &mut self.moving {
            // The streams have changed places.
            Some(moving) if moving.has_followed == is_source => moving.link = None,
            _ => self.host = None,
        }
    }

    /// The job runs at the target: its streams are there from now on.
    async fn follow(&mut self) {
        let Some(moving) = &mut self.moving else { return };
        std::mem::swap(&mut self.host, &mut moving.link);
        moving.has_followed = true;
        let reason = moving.reason.take().unwrap_or_default();
        let why = if reason.is_empty() { String::new() } else { format!(": {reason}") };
        let node = moving.target.name.clone();
        let pid = moving.pid;
        self.running.change(|job| {
            (job.node, job.pid) = (node.clone(), pid);
            job.migrations += 1;
            job.reason = reason;
        });
        tracing::info!("job {} runs on node {node} now{why}", self.id());
        self.record();
        self.put_what_waits().await;
    }

    async fn finish(&mut self, outcome: Outcome) -> After {
        if outcome == Outcome::Moved && self.moving.as_ref().is_some_and(|m| !m.has_followed) {
            self.follow().await;
        }
        let Some(moving) = self.moving.take() else { return After::Goes };
        let id = self.id();
        let outcome = match outcome {
            // Its node went away while it was to run elsewhere already.
            Outcome::Stayed(why) if self.host.is_none() => Outcome::Lost(why),
            outcome => outcome,
        };
        match outcome {
            Outcome::Moved => {
                moving.tell(moving.frozen.as_ref().map_or(0, |frozen| frozen.bytes));
                self.running.change(|job| {
                    if job.state == State::Moving {
                        job.state = moving.was;
                    }
                });
                self.record();
                After::Goes
            }
            Outcome::Stayed(why) => {
                tracing::info!("job {id} stays where it is: {why}");
                self.running.change(|job| job.state = moving.was);
                self.record();
                let sentence = format!("job {id} runs on where it was: {why}");
                let _ = moving.progress.send(Err(Status::failed_precondition(sentence)));
                self.put_what_waits().await;
                After::Goes
            }
            Outcome::Lost(why) => {
                let sentence = format!("job {id} is lost: {why}");
                let _ = moving.progress.send(Err(Status::aborted(sentence)));
                After::Lost(moving.target, why)
            }
            Outcome::Ended => {
                let _ = moving.progress.send(Err(Status::not_found(format!("job {id} has ended"))));
                After::Ended(None)
            }
        }
    }
}
