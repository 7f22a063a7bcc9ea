//! Restarting a job of this node whose node is gone: carries out what its `Restart` decides, with the newest images
//! that this node keeps of it. They stay here, since more nodes may go.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use mfs::clock;
use mfs::jobs::ImagesToken;
use mfs::jobs::restart::{Action, Event, Outcome, Restart};
use mfs::membership::{Member, MemberState};
use mfs::telemetry::metrics as m;
use mfs::types::{Caller, NodeId};
use mfs::wire::job::{StartJob, job_failed};
use mfs::wire::moving::{Flows, JobFrozen, RestoreJob};
use mfs_proto::v1;
use mfs_proto::v1::job_input::Kind as Input;
use mfs_proto::v1::job_output::Kind as Output;
use tokio::task::JoinSet;

use super::carried::{Carried, Told};
use super::checkpoints::Kept;
use super::link::Link;
use super::moving::{PATIENCE, reason};
use super::{State, home, images, preflight};
use crate::node::Node;

/// How long after the end of the stream to a node nothing of the job can run there any more, if its mfsd runs at all:
/// that asks every 2 s whether the connection lives and waits 2 s for the answer (`mfs::net::keepalive`), then lets the job
/// run for 4 s without its home (`session::BRIEF`), then its keepers kill within 5 s (mfs-init). And the homes of
/// files end the sessions of a node that is gone 14 s after its last word, its locks with them: 4 s as above, and
/// the term of a lease.
const FENCE: Duration = Duration::from_secs(15);

/// How often a node that still has the job is asked again, and how long it may take to answer.
const ASK_AGAIN: Duration = Duration::from_secs(1);
const ASK_PATIENCE: Duration = Duration::from_secs(2);

/// How long the keeper of a job takes to end it, at most, and a little more.
const KEEPERS: Duration = Duration::from_secs(7);

/// A restart under way.
pub(super) struct Restarting {
    restart: Restart,
    kept: Kept,
    /// The node that ran it.
    gone: Member,
    /// Why it does not any more; a part of a sentence.
    cause: String,
    /// The last one that may have run it.
    last: Member,
    tried: BTreeSet<NodeId>,
    link: Option<Link>,
    offer: Option<Offer>,
    deadline: Instant,
    pid: u32,
    /// Waits for the fence, or looks for a node.
    work: JoinSet<Found>,
}

/// Images that wait for a node; not any more when this is dropped.
struct Offer {
    node: Arc<Node>,
    token: ImagesToken,
}

/// What comes of that.
#[expect(clippy::large_enum_variant, reason = "one at a time, for a moment")]
enum Found {
    Fenced,
    Node(Link, Offer, BTreeSet<NodeId>),
    Nobody(Option<String>, BTreeSet<NodeId>),
}

/// What is asked of nodes.
struct Search {
    node: Arc<Node>,
    start: StartJob,
    caller: Caller,
    kept: Kept,
    told: Told,
    tried: BTreeSet<NodeId>,
    /// Where it was to stay.
    first: Option<NodeId>,
}

// === impl Restarting ===

impl Restarting {
    /// What happens next; never, if nothing is restarted.
    pub(super) async fn next(restarting: &mut Option<Self>) -> Event {
        let Some(restarting) = restarting else { return std::future::pending().await };
        loop {
            let deadline = tokio::time::Instant::from_std(restarting.deadline);
            let Some(link) = &mut restarting.link else {
                match restarting.work.join_next().await {
                    Some(Ok(Found::Fenced)) => return Event::Fenced,
                    Some(Ok(Found::Node(link, offer, tried))) => {
                        (restarting.link, restarting.offer) = (Some(link), Some(offer));
                        restarting.tried = tried;
                        restarting.deadline = clock::now() + PATIENCE;
                        continue;
                    }
                    Some(Ok(Found::Nobody(why, tried))) => {
                        restarting.tried = tried;
                        return Event::NoNode(why);
                    }
                    Some(Err(_)) | None => return Event::NoNode(None),
                }
            };
            tokio::select! {
                output = link.next(v1::JobHeard::default(), Duration::ZERO) => match output {
                    Some(Output::Restored(_)) => return Event::Restored,
                    Some(Output::Started(started)) => {
                        restarting.pid = started.pid;
                        return Event::Runs;
                    }
                    Some(Output::Ended(ended)) => {
                        let why = plain(&reason(ended));
                        return Event::Refused(format!("node {}: {why}", link.member.name));
                    }
                    Some(_) => {}
                    None => return Event::NodeLost,
                },
                () = tokio::time::sleep_until(deadline) => return Event::Late,
            }
        }
    }
}

impl Restarting {
    /// What the job did when its image was made, and does again.
    pub(super) const fn was(&mut self) -> &mut State {
        &mut self.kept.state
    }
}

// === impl Offer ===

impl Drop for Offer {
    fn drop(&mut self) {
        self.node.jobs.offers.withdraw(self.token);
    }
}

// === impl Carried ===

impl Carried {
    /// It does not run any more where it ran. Whether it goes on from images.
    pub(super) async fn begin_restart(&mut self, gone: Member, cause: String) -> bool {
        let Some(kept) = self.keeping.as_ref().and_then(|keeping| keeping.newest.clone()) else {
            return false;
        };
        tracing::info!("{cause}, and job {} waits to be restarted", self.id());
        let _ = self.checkpoint(mfs::jobs::checkpoints::Event::HostLost).await; // tells nobody
        self.running.change(|job| (job.state, job.pid) = (State::Restarting, 0));
        let (restart, actions) = Restart::begin();
        self.restarting = Some(Restarting {
            restart,
            kept,
            last: gone.clone(),
            gone,
            cause,
            tried: BTreeSet::new(),
            link: None,
            offer: None,
            deadline: clock::now(),
            pid: 0,
            work: JoinSet::new(),
        });
        // The first action cannot end it.
        let _ = self.act_on_restart(actions).await;
        true
    }

    /// Takes note of what happened; how the job ended, if it has.
    pub(super) async fn restarts(&mut self, event: Event) -> Option<v1::JobEnded> {
        let actions = self.restarting.as_mut()?.restart.step(event);
        self.act_on_restart(actions).await
    }

    async fn act_on_restart(&mut self, actions: Vec<Action>) -> Option<v1::JobEnded> {
        for action in actions {
            let Some(restarting) = &mut self.restarting else { return None };
            match action {
                Action::Fence => {
                    let (node, last) = (Arc::clone(&self.node), restarting.last.clone());
                    let number = self.start.number;
                    restarting.work.spawn(async move {
                        fence(&node, &last, number).await;
                        Found::Fenced
                    });
                }
                Action::Bring => {
                    let search = Search {
                        node: Arc::clone(&self.node),
                        start: self.start.clone(),
                        caller: self.caller.clone(),
                        kept: restarting.kept.clone(),
                        told: self.told,
                        tried: restarting.tried.clone(),
                        first: self.start.hints.stays.then_some(restarting.gone.id),
                    };
                    restarting.work.spawn(search.bring());
                }
                Action::LetGo => {
                    if let Some(link) = &mut restarting.link {
                        link.send(Input::Thaw(v1::ThawJob {})).await;
                    }
                    restarting.deadline = clock::now() + PATIENCE;
                }
                Action::EndNode => {
                    if let Some(link) = restarting.link.take() {
                        restarting.last = link.member.clone();
                    }
                    restarting.offer = None;
                }
                Action::Finish(outcome) => return self.end_restart(outcome).await,
            }
        }
        None
    }

    async fn end_restart(&mut self, outcome: Outcome) -> Option<v1::JobEnded> {
        let restarting = self.restarting.take()?;
        let (id, cause) = (self.id(), restarting.cause);
        let link = match (outcome, restarting.link) {
            (Outcome::Runs, Some(link)) => link,
            (outcome, _) => {
                let why = match outcome {
                    Outcome::Lost(why) => why,
                    Outcome::Runs => "nobody runs it".to_owned(),
                };
                let sentence =
                    format!("{cause}, and job {id} cannot go on from its last image: {why}");
                return Some(job_failed(sentence, home::LOST));
            }
        };
        m::JOBS_RESTARTS.add_one();
        let now = link.member.name.clone();
        let age = restarting.kept.at.elapsed().as_secs();
        self.running.change(|job| {
            (job.node, job.pid) = (now.clone(), restarting.pid);
            job.state = restarting.kept.state;
            job.restarts += 1;
        });
        if restarting.kept.state != State::Stopped {
            self.wake_command();
        }
        self.host = Some(link);
        self.record();
        // What the job has not taken and is not in its images comes again from who started it.
        self.told.received = self.told.received_by(&restarting.kept.frozen);
        let received = self.told.received;
        let resumed = v1::JobResumed { received, ..v1::JobResumed::default() };
        let _ = self.say(Output::Resumed(resumed)).await; // that the command is gone is seen next
        self.put_terminal().await;
        self.put_what_waits().await;
        let sentence = format!("{cause}; job {id} goes on from its state of {age} s ago on {now}");
        let _ = self.notify(sentence).await; // that the command is gone is seen next
        None
    }
}

// === impl Told ===

impl Told {
    /// How much of the input a job has that is restored from such images: what it had taken since is gone.
    fn received_by(self, frozen: &JobFrozen) -> u64 {
        self.taken.max(frozen.flows.received)
    }

    /// The streams of a job that is restored from such images: what it writes comes after what has come, once more.
    fn flows(self, frozen: &JobFrozen) -> Flows {
        let (output, error) = ((self.output, Bytes::new()), (self.error, Bytes::new()));
        Flows { received: self.received_by(frozen), output, error }
    }
}

/// What CRIU says of locks that it cannot take, in plain words.
fn plain(why: &str) -> String {
    let is_lock = why.contains("Can not set") && why.contains("lock");
    if is_lock { "another has a lock that it had".to_owned() } else { why.to_owned() }
}

/// Waits until nothing of the job can run on a node that is gone.
async fn fence(node: &Arc<Node>, gone: &Member, number: u64) {
    tokio::time::sleep(FENCE).await;
    let mut had_it = false;
    while has(node, gone, number).await {
        had_it = true;
        tokio::time::sleep(ASK_AGAIN).await;
    }
    if had_it {
        tokio::time::sleep(KEEPERS).await;
    }
}

/// Whether a node says that it has the job. One that does not answer has been cut off for long enough.
async fn has(node: &Arc<Node>, gone: &Member, number: u64) -> bool {
    if gone.id == node.view().me() {
        return node.jobs.guests_of(&gone.name).iter().any(|job| job.id.number == number);
    }
    let asking = async {
        let mut client = home::client(node, gone).await.ok()?;
        let reply = client.guests(v1::GuestsRequest {}).await.ok()?.into_inner();
        Some(reply.guests.iter().any(|guest| guest.number == number))
    };
    tokio::time::timeout(ASK_PATIENCE, asking).await.ok().flatten().unwrap_or(false)
}

// === impl Search ===

impl Search {
    /// Has the next node restore it.
    async fn bring(mut self) -> Found {
        let mut why = None;
        for member in self.candidates().await {
            self.tried.insert(member.id);
            match self.try_node(member).await {
                Ok((link, offer)) => return Found::Node(link, offer, self.tried),
                Err(sentence) => why = Some(sentence),
            }
        }
        Found::Nobody(why, self.tried)
    }

    async fn try_node(&self, member: Member) -> Result<(Link, Offer), String> {
        let checked = preflight::check(&self.node, &member, self.caller.clone(), None).await;
        checked.map_err(|status| status.message().to_owned())?;
        let (token, target) = (images::new_token(), member.id);
        self.node.jobs.offers.put(token, target, Arc::clone(&self.kept.images));
        let offer = Offer { node: Arc::clone(&self.node), token };
        let brought = RestoreJob {
            start: self.start.clone(),
            source: self.node.view().me(),
            token,
            frozen: JobFrozen {
                flows: self.told.flows(&self.kept.frozen),
                ..self.kept.frozen.clone()
            },
        };
        Ok((Link::bring(&self.node, member, brought, &self.caller).await?, offer))
    }

    /// The nodes that were not tried yet, in the order in which they are: where it was to stay, the best, the others,
    /// and its home last.
    async fn candidates(&self) -> Vec<Member> {
        let best = home::choose(&self.node, "").await.ok().map(|best| best.id);
        let view = self.node.view();
        let alive = view.members().iter().filter(|member| member.state == MemberState::Alive);
        let mut left: Vec<_> =
            alive.filter(|member| !self.tried.contains(&member.id)).cloned().collect();
        left.sort_by_key(|member| {
            let is = |id| id == Some(member.id);
            (!is(self.first), !is(best), is(Some(view.me())))
        });
        left
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_of_another_is_told_in_plain_words() {
        for why in ["the job cannot be restored: Can not set flock!", "Can not set posix lock!"] {
            assert_eq!(plain(why), "another has a lock that it had");
        }
        assert_eq!(plain("Can't open file data/x"), "Can't open file data/x");
    }
}
