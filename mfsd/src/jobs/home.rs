//! Jobs of this node: chooses where one runs, and begins it there.

use std::sync::Arc;

use mfs::jobs::placement;
use mfs::membership::Member;
use mfs::types::{Caller, NodeName};
use mfs::wire::job::{StartJob, job_failed};
use mfs_proto::v1;
use mfs_proto::v1::job_input::Kind as Input;
use mfs_proto::v1::job_output::Kind as Output;
use mfs_proto::v1::jobs_client::JobsClient;
use tokio::sync::mpsc;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::bounds::Bounds;
use super::carried::Carried;
use super::checkpoints::Known;
use super::link::Link;
use super::shim::Shim;
use super::{asked, recovery};
use crate::cluster::dial;
use crate::node::Node;

/// Messages on their way in each direction.
pub(super) const IN_FLIGHT: usize = 8;

/// Nodes that are asked to run a job before it stays at home.
const MOST_TRIED: usize = 4;

/// The status that a shell gives of a program that cannot be run.
const CANNOT_RUN: u8 = 126;

/// The status that a shell gives of a program that was killed by SIGKILL.
pub(super) const LOST: u8 = 137;

/// Runs a program for a user of this machine, or goes on with one. What comes out of it.
pub(super) async fn run(
    node: &Arc<Node>,
    caller: Caller,
    mut inbound: Streaming<v1::JobInput>,
) -> Result<mpsc::Receiver<Result<v1::JobOutput, Status>>, Status> {
    let invalid = |message: String| Status::invalid_argument(message);
    let start = match inbound.message().await?.and_then(|input| input.kind) {
        Some(Input::Start(start)) => start,
        Some(Input::Attach(attach)) => {
            return recovery::attach(node, &caller, &attach, inbound).await;
        }
        _ => return Err(invalid("the first message of a job says what to run".to_owned())),
    };
    let mut start = StartJob::try_from(start).map_err(|error| invalid(error.to_string()))?;
    start.program = start.program.checked().map_err(|error| invalid(error.to_string()))?;
    if caller.uid != 0 {
        start.program = Bounds::of(&caller).keep(start.program);
    }
    let member = choose(node, &start.node).await?;
    let command = start.program.command.iter().map(|word| word.clone().into()).collect();
    let hints = start.hints.clone();
    let checkpoint = Known::of(&start, None);
    let (running, wishes) = node.jobs.begin(caller.clone(), command, member.name.clone(), hints);
    running.change(|job| job.checkpoint = checkpoint);
    if start.detached && start.program.output.is_none() {
        let home = node.credentials().identity().name().clone();
        start.program.output = Some(format!("mfs-{home}.{}.out", running.number).into());
    }
    let (outputs, receiver) = mpsc::channel(IN_FLIGHT);
    let node = Arc::clone(node);
    tokio::spawn(async move {
        // Whoever names a file means a node that is good for it, and not that one or none.
        let is_near = start.node == start.hints.near && !start.hints.stays;
        let is_named = !start.node.is_empty() && !is_near;
        let start = StartJob { number: running.number, node: String::new(), ..start };
        let mut shim = Shim::new(caller.clone(), inbound, outputs);
        let begun = match Link::begin(&node, member.clone(), &start, &caller).await {
            Err(failed) if failed.is_elsewhere && !is_named => {
                begin_elsewhere(&node, member, &start, &caller, failed.sentence).await
            }
            begun => begun.map_err(|failed| failed.sentence),
        };
        match begun {
            // Whoever started it has ended meanwhile, and does not know that there is anything to end.
            Ok(_) if shim.outputs.is_closed() => {}
            Ok(host) => {
                running.change(|job| job.node = host.member.name.clone());
                let carried =
                    Carried::new(node, start, caller, running, wishes, Some(host), Some(shim));
                carried.carry_to_the_end().await;
            }
            Err(error) => {
                drop(running);
                shim.say(Output::Ended(job_failed(error, CANNOT_RUN))).await;
            }
        }
    });
    Ok(receiver)
}

/// Begins a job on another node than the one that was chosen, which did not take it.
async fn begin_elsewhere(
    node: &Arc<Node>,
    refused: Member,
    start: &StartJob,
    caller: &Caller,
    mut why: String,
) -> Result<Link, String> {
    let mut tried = vec![refused.name];
    while let Some(member) = next(node, &tried).await {
        tracing::info!("a job goes elsewhere than to node {}: {why}", tried[tried.len() - 1]);
        tried.push(member.name.clone());
        match Link::begin(node, member, start, caller).await {
            Err(failed) if failed.is_elsewhere => why = failed.sentence,
            begun => return begun.map_err(|failed| failed.sentence),
        }
    }
    Err(why)
}

/// Where a job is tried next that these nodes have not taken: on the best of the others, and at last at home.
async fn next(node: &Arc<Node>, tried: &[NodeName]) -> Option<Member> {
    if tried.len() < MOST_TRIED
        && let Ok(best) = best(node, tried).await
    {
        return Some(best);
    }
    let view = node.view();
    view.by_id(view.me()).filter(|home| !tried.contains(&home.name)).cloned()
}

/// Speaks with a node about jobs.
pub(super) async fn client(node: &Node, member: &Member) -> Result<JobsClient<Channel>, String> {
    let config = node.credentials().client_config();
    let name = mfs::identity::server_name(member.id);
    let dialled = dial::channel(config, name, &member.addresses).await;
    let (channel, _) =
        dialled.map_err(|error| format!("node {} cannot be reached: {error:#}", member.name))?;
    Ok(JobsClient::new(channel))
}

/// The node that is to run a job: the one that is named, or the best of those that answer.
pub(super) async fn choose(node: &Arc<Node>, wanted: &str) -> Result<Member, Status> {
    let view = node.view();
    if wanted == "home" {
        let home = view.by_id(view.me()).cloned();
        return home.ok_or_else(|| Status::unavailable("this node is not in its cluster yet"));
    }
    if !wanted.is_empty() {
        let member = view.find(wanted).ok_or_else(|| {
            Status::not_found(format!("there is no node {wanted:?}: `mfs nodes` shows them"))
        })?;
        node.jobs.placed(member.id);
        return Ok(member.clone());
    }
    best(node, &[]).await
}

/// The best node of those that answer, without some.
async fn best(node: &Arc<Node>, without: &[NodeName]) -> Result<Member, Status> {
    let view = node.view();
    let by_name = |name: &NodeName| view.by_name(name).cloned();
    let cluster = node.loads.snapshot().cluster;
    let alone = cluster.fresh().all(|known| known.id == view.me());
    // Where nothing is known of any other, this daemon began a moment ago, or it is the only one.
    let mut candidates =
        if alone { asked::candidates(node, &view).await } else { placement::candidates(&cluster) };
    candidates.retain(|candidate| !without.contains(&candidate.node));
    let best = node.jobs.place(candidates).and_then(|name| by_name(&name));
    best.ok_or_else(|| {
        Status::unavailable(
            "no node takes this job: none answers, or all are blocked (`mfs nodes` shows it)",
        )
    })
}
