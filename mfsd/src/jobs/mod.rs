//! Jobs: those that were started on this node, and those that it runs for its peers.
//!
//! A job's streams go from the command through mfsd of its home (`home`) to mfsd of the node where it runs
//! (`host`), which starts the job's first process (`mfs-init`) and speaks with it (`init`). When a job moves,
//! its home drives it (`moving`): the old node makes images (`criu`, `images`), the new one fetches (`fetch`)
//! and restores them. A large memory follows later (`pages`). A home can keep images of a job that runs
//! (`checkpoints`), and have it restored from them when its node is gone (`restarting`).
//!
//! Lock order: `Jobs::inner` is a leaf.

mod asked;
mod away;
mod before;
mod bounds;
mod carried;
mod checkpoints;
mod clearing;
mod criu;
mod dumped;
mod fetch;
mod foreign;
mod groups;
mod held;
mod home;
mod host;
mod image;
mod images;
mod init;
mod link;
mod list;
mod load;
mod locks;
mod moving;
mod obstacles;
mod orders;
mod own;
mod pages;
mod past;
mod pipes;
mod preflight;
mod processes;
mod records;
pub(crate) mod recovery;
mod restarting;
mod restored;
mod service;
mod session;
mod setup;
mod shim;
mod sizes;
mod steering;
mod sys;
mod terminals;
mod timers;
mod waker;
mod watches;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use bytes::Bytes;
use mfs::clock;
use mfs::jobs::balance::{Admission, Asks, Carried, Refusal, Traffic};
use mfs::jobs::placement::{Candidate, Placed};
use mfs::jobs::{Hints, JobId};
use mfs::load::Load;
use mfs::membership::{Member, Tag};
use mfs::sync::Mutex;
use mfs::telemetry::metrics as m;
use mfs::types::{Caller, NodeId, NodeName};
use mfs::wire::moving::JobFrozen;
use mfs_proto::v1;
use tokio::sync::mpsc;
use tonic::Status;

use criu::Criu;
use groups::{Group, Groups};
use host::Hosted;
use images::{Images, Offers};
use own::{OwnJob, Recovered, State};
use pages::Memories;
use past::Past;
use processes::Used;
use records::Records;
use restored::Restored;
use session::Sessions;
use shim::Shim;
use steering::Spared;

use crate::arguments::CriuPlaces;

pub(crate) use locks::PeerLocks;
pub(crate) use service::{LocalJobs, PeerJobs};

/// Most bytes of a message: a command and an environment as large as Linux takes them, and more.
pub(crate) const MAX_START: usize = 4 << 20;

/// SIGKILL (signal(7)).
const KILL: i32 = 9;

/// The state of a job that has ended.
const ENDED: &str = "ended";

/// Below the state directory: images of jobs that move.
const IMAGES: &str = "images";

/// What is known of jobs.
#[derive(Debug)]
pub(crate) struct Jobs {
    /// An empty directory to build the views of jobs on.
    scratch: PathBuf,
    /// Where images are.
    images: PathBuf,
    /// Images that wait to be fetched.
    offers: Offers,
    /// Memory that waits to follow.
    memories: Memories,
    /// Jobs that are being restored.
    pub(crate) restored: Restored,
    /// Their control groups.
    groups: Groups,
    state_dir: PathBuf,
    places: CriuPlaces,
    /// A job is on its way by balancing.
    steering: AtomicBool,
    /// How busy the nodes said that they are.
    asked: asked::Asked,
    criu: tokio::sync::OnceCell<Criu>,
    /// The streams of those that run here.
    sessions: Sessions,
    /// Those of this node, on disk.
    records: Records,
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    last: u64,
    own: BTreeMap<u64, OwnJob>,
    last_hosted: u64,
    hosted: BTreeMap<u64, HostedJob>,
    placed: Placed,
    admission: Admission,
    /// What the hosted ones read and write.
    traffic: Traffic,
    /// Nodes that did not take what balancing wanted to move there.
    spared: BTreeMap<NodeName, Spared>,
    past: Past,
    recovered: Vec<Recovered>,
}

/// What is to be done with a job.
#[derive(Debug)]
enum Wish {
    /// Send it this signal.
    Signal(i32),
    /// Move it there, and tell how far it is; with the reason, if it is by balancing.
    Move(Target, mpsc::UnboundedSender<Result<v1::MigrationProgress, Status>>, Option<String>),
    /// Its command is back, and says how far it is.
    Attach(Box<Shim>, v1::AttachJob),
}

/// Where a job is to move.
#[derive(Debug)]
struct Target {
    member: Member,
    /// A large memory can follow there.
    post_copy: bool,
}

/// Why balancing moves a job, and what it asks of the target.
#[derive(Debug)]
struct Balancing {
    reason: String,
    asks: v1::MoveAsks,
}

/// Why nothing is done with a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Denied {
    /// There is none, or it has ended.
    NoJob,
    /// It is another user's.
    AnothersJob,
}

/// A job that runs here.
#[derive(Debug, Clone)]
struct HostedJob {
    id: JobId,
    since: Instant,
    /// Its home is another node.
    guest: bool,
    /// It came from another node, running.
    brought: Option<Brought>,
    /// It is not moved by balancing.
    stay: bool,
    /// Its first process; 0 until it is known.
    pid: u32,
    /// Images of it are being made.
    freezes: bool,
    /// It could not be moved when balancing wanted that.
    spared: Option<Spared>,
}

/// What was said of a job that came from another node.
#[derive(Debug, Clone, Copy)]
struct Brought {
    /// The time of processors that it had used, microseconds.
    cpu_us: u64,
    /// How often it has moved until it was here.
    migrations: u32,
}

/// A job of this node, as long as it runs.
#[derive(Debug)]
#[must_use = "the job is not known any more when this is dropped"]
struct Running {
    jobs: Arc<Jobs>,
    number: u64,
    /// How it ended, as it is remembered.
    ended: Option<v1::JobEnded>,
}

/// A job that this node runs, as long as it does.
#[derive(Debug)]
#[must_use = "the job does not count any more when this is dropped"]
struct Hosting {
    jobs: Arc<Jobs>,
    number: u64,
    /// For all of its processes here; none where there are no groups.
    group: Option<Group>,
}

// === impl Jobs ===

impl Jobs {
    /// None yet; views are built on this directory, and images lie in that of the daemon's state.
    pub(crate) fn new(scratch: PathBuf, state_dir: PathBuf, places: CriuPlaces) -> Arc<Self> {
        let images = state_dir.join(IMAGES);
        let records = Records::new(&state_dir);
        let (last, kept) = records.load();
        // Those of jobs that were about to move when this daemon ended.
        let of_checkpoints: Vec<_> = kept.iter().filter_map(checkpoints::token).collect();
        Images::remove_others(&images, &of_checkpoints);
        let past = Past::load(records.clone());
        let jobs = Arc::new(Self {
            sessions: Sessions::default(),
            records,
            scratch,
            images,
            offers: Offers::default(),
            memories: Memories::default(),
            restored: Restored::default(),
            groups: Groups::new(),
            state_dir,
            places,
            steering: AtomicBool::new(false),
            asked: asked::Asked::default(),
            criu: tokio::sync::OnceCell::new(),
            inner: Mutex::new(Inner {
                last,
                own: BTreeMap::new(),
                last_hosted: 0,
                hosted: BTreeMap::new(),
                placed: Placed::default(),
                admission: Admission::default(),
                traffic: Traffic::default(),
                spared: BTreeMap::new(),
                past,
                recovered: Vec::new(),
            }),
        });
        for record in kept {
            jobs.recover(record);
        }
        jobs
    }

    /// The jobs of the last run, once.
    fn take_recovered(&self) -> Vec<Recovered> {
        std::mem::take(&mut self.inner.lock().recovered)
    }

    /// Whether a job of this node is to run on that one. Nobody is to run one that is about to be restarted.
    fn is_wanted_on(&self, number: u64, node: &NodeName) -> bool {
        let inner = self.inner.lock();
        inner.own.get(&number).is_some_and(|job| {
            let is_its = job.node == *node || job.also.as_ref() == Some(node);
            is_its && job.state != State::Restarting
        })
    }

    /// What makes and restores images.
    async fn criu(&self) -> anyhow::Result<&Criu> {
        self.criu.get_or_try_init(|| Criu::find(&self.places, &self.state_dir)).await
    }

    /// Chooses the best of these for a job of this node, which counts there from now on. `None`: there is none.
    fn place(&self, candidates: Vec<Candidate>) -> Option<NodeName> {
        // Chosen and noted as one step: of two jobs that come at once the second counts the first.
        let best = self.inner.lock().placed.place(candidates, clock::since_boot(), rand::random());
        best.map(|best| best.node)
    }

    /// A job of this node goes to that one, without a choice by [`Self::place`].
    fn placed(&self, node: NodeId) {
        self.inner.lock().placed.note(Tag::of(node), clock::since_boot());
    }

    /// A job of this node begins, on that node.
    fn begin(
        self: &Arc<Self>,
        caller: Caller,
        command: Vec<Bytes>,
        node: NodeName,
        hints: Hints,
    ) -> (Running, mpsc::UnboundedReceiver<Wish>) {
        let (job, received) = OwnJob::new(caller, command, node, hints);
        let mut inner = self.inner.lock();
        inner.last += 1;
        let number = inner.last;
        self.records.number(number);
        inner.own.insert(number, job);
        (Running { jobs: Arc::clone(self), number, ended: None }, received)
    }

    /// A job begins here; a guest if its home is another node.
    fn host(
        self: &Arc<Self>,
        id: JobId,
        guest: bool,
        brought: Option<Brought>,
        job: &Hosted,
    ) -> Hosting {
        let (group, stay) = (self.groups.make(&id, job.program.nice), job.stays);
        let mut inner = self.inner.lock();
        inner.last_hosted += 1;
        let number = inner.last_hosted;
        inner.hosted.insert(number, HostedJob::new(id, guest, brought, stay));
        count(&inner);
        Hosting { jobs: Arc::clone(self), number, group }
    }

    /// How many run here, and how many of them are guests.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let inner = self.inner.lock();
        (inner.hosted.len(), inner.hosted.values().filter(|job| job.guest).count())
    }

    /// The first processes of those that run here, and which of them are guests.
    pub(crate) fn hosted_pids(&self) -> Vec<(u32, bool)> {
        let inner = self.inner.lock();
        let known = inner.hosted.values().filter(|job| job.pid != 0);
        known.map(|job| (job.pid, job.guest)).collect()
    }

    /// Takes a job that balancing wants to move here, or says why not.
    fn admit(&self, own: &Load, asks: Asks, is_own: bool) -> Result<(), Refusal> {
        self.inner.lock().admission.admit(own, asks, is_own, clock::since_boot())
    }

    /// The jobs of others that run here.
    fn guests(&self) -> BTreeSet<JobId> {
        let inner = self.inner.lock();
        let guests = inner.hosted.values().filter(|job| job.guest);
        // One that comes back may meet itself going.
        guests.map(|job| job.id.clone()).collect()
    }

    /// The jobs of this node that run elsewhere, as far as that user may move them.
    fn away(&self, own: &NodeName, uid: u32) -> Vec<u64> {
        let inner = self.inner.lock();
        let away = inner.own.iter().filter(|(_, job)| job.node != *own);
        let theirs = away.filter(|(_, job)| uid == 0 || uid == job.caller.uid);
        theirs.map(|(number, _)| *number).collect()
    }

    /// So much was carried for jobs since it was said last: by a mount, or from the disks of this node.
    pub(crate) fn carried(&self, carried: &[Carried]) {
        let mut inner = self.inner.lock();
        let numbers: HashMap<u32, u64> =
            inner.hosted.iter().map(|(number, job)| (job.pid, *number)).collect();
        let now = clock::since_boot();
        for Carried { job, home, bytes } in carried {
            // One that has ended counts no more; 0 is those of which the first process is not known yet.
            if let Some(number) = numbers.get(job).filter(|_| *job != 0) {
                inner.traffic.note(*number, *home, *bytes, now);
            }
        }
    }

    /// Those of a home that run here and of which the first process is known.
    fn guests_of(&self, home: &NodeName) -> Vec<HostedJob> {
        let inner = self.inner.lock();
        let theirs = inner.hosted.values().filter(|job| job.id.home == *home && job.pid != 0);
        theirs.cloned().collect()
    }

    /// The jobs of this node; those that have ended too, if they are `all` wanted. Their ids are not filled in.
    fn own(&self, all: bool) -> Vec<(u64, v1::Job)> {
        let mut inner = self.inner.lock();
        let mut jobs = if all { inner.past.all() } else { Vec::new() };
        jobs.extend(inner.own.iter().map(|(number, job)| (*number, job.told())));
        jobs
    }

    /// Waits for the end of a job of this node; `None`: there is none, or it is forgotten.
    async fn end(&self, number: u64) -> Option<v1::JobEnded> {
        let mut end = {
            let mut inner = self.inner.lock();
            match inner.own.get(&number) {
                Some(job) => job.end.subscribe(),
                None => return inner.past.ended(number),
            }
        };
        // The sender is gone without a word where the job never ran.
        end.wait_for(Option::is_some).await.ok()?.clone()
    }

    /// How a job has ended, if that is remembered.
    fn remembered(&self, number: u64) -> Option<v1::JobEnded> {
        self.inner.lock().past.ended(number)
    }

    /// Has something done with a job of this node, for that user.
    fn wish(&self, number: u64, wish: Wish, uid: u32) -> Result<(), Denied> {
        self.may(number, uid)?;
        let inner = self.inner.lock();
        let job = inner.own.get(&number).ok_or(Denied::NoJob)?;
        // One that has just ended has no wishes.
        job.wishes.send(wish).map_err(|_| Denied::NoJob)
    }

    /// Whether a user may have something done with a job of this node; as whom it runs.
    fn may(&self, number: u64, uid: u32) -> Result<Caller, Denied> {
        let inner = self.inner.lock();
        let job = inner.own.get(&number).ok_or(Denied::NoJob)?;
        if uid != 0 && uid != job.caller.uid {
            return Err(Denied::AnothersJob);
        }
        Ok(job.caller.clone())
    }

    /// Whether a job of this node is remembered that has ended.
    fn has_ended(&self, number: u64) -> bool {
        self.inner.lock().past.ended(number).is_some()
    }

    /// Where a job of this node runs.
    fn node_of(&self, number: u64) -> Option<NodeName> {
        self.inner.lock().own.get(&number).map(|job| job.node.clone())
    }
}

// === impl HostedJob ===

impl HostedJob {
    /// One that comes just now.
    fn new(id: JobId, guest: bool, brought: Option<Brought>, stay: bool) -> Self {
        let since = clock::now();
        Self { id, since, guest, brought, stay, pid: 0, freezes: false, spared: None }
    }

    /// What it uses, with the time of processors that it has used elsewhere.
    fn used(&self) -> Used {
        let used = processes::used(self.pid);
        let before = self.brought.map_or(0, |brought| brought.cpu_us);
        Used { cpu_us: used.cpu_us.saturating_add(before), ..used }
    }
}

// === impl Running ===

impl Running {
    fn change(&self, change: impl FnOnce(&mut OwnJob)) {
        if let Some(job) = self.jobs.inner.lock().own.get_mut(&self.number) {
            change(job);
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let mut inner = self.jobs.inner.lock();
        let Some(job) = inner.own.remove(&self.number) else { return };
        // One that never ran is not remembered.
        if let Some(ended) = self.ended.take() {
            let told =
                v1::Job { state: ENDED.to_owned(), ended: Some(ended.clone()), ..job.told() };
            inner.past.remember(self.number, told);
            job.end.send_replace(Some(ended));
        }
    }
}

// === impl Hosting ===

impl Hosting {
    /// Its first process is known.
    fn has_pid(&self, pid: u32) {
        if let Some(job) = self.jobs.inner.lock().hosted.get_mut(&self.number) {
            job.pid = pid;
        }
    }

    /// Adds what goes along with its images: what it has used, and how often it has moved, wherever it ran.
    async fn completed(&self, frozen: JobFrozen) -> JobFrozen {
        let Some(job) = self.jobs.inner.lock().hosted.get(&self.number).cloned() else {
            return frozen;
        };
        let migrations = job.brought.map_or(0, |brought| brought.migrations);
        let used = tokio::task::spawn_blocking(move || job.used()).await.unwrap_or_default();
        JobFrozen { cpu_us: used.cpu_us, migrations, ..frozen }
    }

    /// Images of it are being made, or not any more.
    fn freezes(&self, freezes: bool) {
        if let Some(job) = self.jobs.inner.lock().hosted.get_mut(&self.number) {
            job.freezes = freezes;
        }
    }
}

fn count(inner: &Inner) {
    let guests = inner.hosted.values().filter(|job| job.guest).count();
    m::JOBS_HOSTED.set(i64::try_from(inner.hosted.len()).unwrap_or(i64::MAX));
    m::JOBS_GUESTS.set(i64::try_from(guests).unwrap_or(i64::MAX));
}

impl Drop for Hosting {
    fn drop(&mut self) {
        let mut inner = self.jobs.inner.lock();
        inner.hosted.remove(&self.number);
        inner.traffic.forget(self.number);
        count(&inner);
    }
}
