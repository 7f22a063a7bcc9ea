//! Going on with jobs of this node: after its daemon has begun anew, with those that run on other nodes, and with the
//! commands that started them.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use mfs::clock;
use mfs::jobs::JobId;
use mfs::membership::Member;
use mfs::types::{Caller, NodeName};
use mfs::wire::job::{StartJob, job_failed};
use mfs_proto::v1;
use mfs_proto::v1::job_input::Kind as Input;
use mfs_proto::v1::job_output::Kind as Output;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::carried::Carried;
use super::home::{IN_FLIGHT, LOST};
use super::link::Link;
use super::shim::Shim;
use super::{Denied, Recovered, Wish};
use crate::node::Node;

/// How long the other nodes may take to be seen.
const VIEW_PATIENCE: Duration = Duration::from_secs(30);

/// Goes on with the jobs that the last run of this daemon had.
pub(crate) fn begin(node: &Arc<Node>) {
    for recovered in node.jobs.take_recovered() {
        let node = Arc::clone(node);
        tokio::spawn(async move {
            if let Err(error) = go_on(node, recovered).await {
                tracing::warn!("a job is given up: {error:#}");
            }
        });
    }
}

async fn go_on(node: Arc<Node>, recovered: Recovered) -> anyhow::Result<()> {
    let Recovered { start, node: source, target, memory, kept, command, running, wishes } =
        recovered;
    let own = node.credentials().identity().name().clone();
    // If it was let go elsewhere when the daemon ended, it runs there or nowhere: that node may have it no more because
    // it has run there, and then it must not go on from where it stood.
    let place = target.unwrap_or(source);
    let member = seen(&node, &place).await;
    let host = match &member {
        // What ran here has ended with the daemon.
        Some(member) if place != own => {
            Link::resume(&node, member.clone(), start.number).await.ok()
        }
        _ => None,
    };
    let caller = start.caller.clone().context("its record does not name its user")?;
    let start = StartJob { caller: None, ..start };
    let mut carried = Carried::new(node, start, caller, running, wishes, None, None);
    carried.awaits(command);
    if let Some(keeping) = &mut carried.keeping {
        keeping.newest = kept;
    }
    let Some(mut host) = host else {
        let number = carried.running.number;
        if let Some(ended) = carried.node.jobs.remembered(number) {
            carried.conclude(ended).await;
            return Ok(());
        }
        if let Some(member) = member
            && carried.begin_restart(member, "mfsd of its home was away".to_owned()).await
        {
            carried.carry_to_the_end().await;
            return Ok(());
        }
        let why = if place == own {
            "mfsd of this node ended, and the job with it".to_owned()
        } else {
            format!("node {place} went away, and the job with it")
        };
        carried.conclude(job_failed(why, LOST)).await;
        return Ok(());
    };
    tracing::info!("job {} still runs on node {}", carried.id(), host.member.name);
    // One that was never let go elsewhere has all of its memory where it was.
    let memory = memory.filter(|memory| *memory != host.member.name);
    // At once: who has its memory may be asking whether it is wanted.
    let name = host.member.name.clone();
    carried.running.change(|job| (job.node, job.also) = (name, memory.clone()));
    // One that was frozen for a move runs on.
    host.send(Input::Thaw(v1::ThawJob {})).await;
    (carried.host, carried.memory) = (Some(host), memory);
    carried.record();
    carried.carry_to_the_end().await;
    Ok(())
}

/// A member, as soon as it is known.
async fn seen(node: &Node, name: &NodeName) -> Option<Member> {
    let since = clock::now();
    loop {
        if let Some(member) = node.view().by_name(name) {
            return Some(member.clone());
        }
        if since.elapsed() > VIEW_PATIENCE {
            return None;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The command of a job is back. What comes out of the job.
pub(super) async fn attach(
    node: &Arc<Node>,
    caller: &Caller,
    attach: &v1::AttachJob,
    inbound: Streaming<v1::JobInput>,
) -> Result<mpsc::Receiver<Result<v1::JobOutput, Status>>, Status> {
    let id: JobId =
        attach.id.parse().map_err(|error| Status::invalid_argument(format!("{error}")))?;
    if id.home != *node.credentials().identity().name() {
        return Err(Status::not_found(format!("job {id} is of another node")));
    }
    let (outputs, receiver) = mpsc::channel(IN_FLIGHT);
    let shim = Shim::new(caller.clone(), inbound, outputs);
    let wish = Wish::Attach(Box::new(shim), attach.clone());
    match node.jobs.wish(id.number, wish, caller.uid) {
        Ok(()) => Ok(receiver),
        Err(Denied::NoJob) => {
            let ended = node.jobs.end(id.number).await;
            let ended = ended.ok_or_else(|| Denied::NoJob.status(node, id.number))?;
            let (outputs, receiver) = mpsc::channel(1);
            let message = v1::JobOutput { kind: Some(Output::Ended(ended)) };
            let _ = outputs.send(Ok(message)).await; // it waits for it
            Ok(receiver)
        }
        Err(denied) => Err(denied.status(node, id.number)),
    }
}
