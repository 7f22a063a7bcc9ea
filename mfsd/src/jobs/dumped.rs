//! `Dumped`: a job of this node that stands still, and of which images were made.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mfs::jobs::Streams;
use mfs::jobs::migration::Memory;
use mfs::wire::moving::{FreezeJob, JobFrozen};

use super::before::Before;
use super::criu::{Then, Tree};
use super::images::Images;
use super::locks::{self, Parking};
use super::pages::{self, Offered};
use super::watches::Unread;
use super::{Jobs, processes};
use crate::node::Node;

/// What there is of it.
pub(super) struct Dumped {
    pub(super) images: Images,
    pub(super) locks: Parking,
    memory: Memory,
}

/// How often images are made of a job that has events to read, and how long it runs in between to read them.
const ATTEMPTS: u32 = 4;
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(100);

/// Makes images. If its memory is large and can follow, it is left out; if that fails, it is not.
///
/// # Errors
/// A sentence. The job runs on, or stands still.
pub(super) async fn dump(
    node: &Arc<Node>,
    jobs: &Jobs,
    order: FreezeJob,
    tree: Tree<'_>,
    before: &Before,
) -> anyhow::Result<Dumped> {
    let mut attempts = 1..ATTEMPTS;
    loop {
        match dump_once(node, jobs, order, tree).await {
            Err(error) if error.is::<Unread>() && attempts.next().is_some() => {
                before.run_on(tree.first);
                tokio::time::sleep(BETWEEN_ATTEMPTS).await;
            }
            dumped => return dumped,
        }
    }
}

async fn dump_once(
    node: &Arc<Node>,
    jobs: &Jobs,
    order: FreezeJob,
    tree: Tree<'_>,
) -> anyhow::Result<Dumped> {
    let criu = jobs.criu().await?;
    let dump = async |memory| {
        let images = Images::new(&jobs.images, order.token)?;
        if memory == Memory::InImages {
            images.find_room(processes::memory_to_image(tree.first))?;
        }
        criu.dump(tree, images.path(), memory, Then::Stopped).await?;
        if memory == Memory::Follows {
            let path = images.path().to_owned();
            tokio::task::spawn_blocking(move || pages::leave_out(&path)).await??;
        }
        anyhow::Ok((images, memory))
    };
    let can_follow = order.post_copy && criu.post_copy && pages::is_large(tree.first);
    let left_out = if can_follow { Some(dump(Memory::Follows).await) } else { None };
    let (images, memory) = match left_out {
        Some(Ok(dumped)) => dumped,
        Some(Err(why)) if why.is::<Unread>() => return Err(why),
        Some(Err(why)) => {
            tracing::info!("the memory of a job goes with its images: {why:#}");
            dump(Memory::InImages).await?
        }
        None => dump(Memory::InImages).await?,
    };
    let locks = locks::park(node, tree.first, order, images.path()).await?;
    Ok(Dumped { images, locks, memory })
}

// === impl Dumped ===

impl Dumped {
    /// What is said of it, and the memory that waits to follow.
    ///
    /// # Errors
    /// A sentence; the job is to run on.
    pub(super) fn frozen(
        self,
        jobs: &Arc<Jobs>,
        order: FreezeJob,
        first: u32,
        streams: Streams,
    ) -> anyhow::Result<(JobFrozen, Self, Option<Offered>)> {
        let unread = Bytes::from(processes::unread(first, streams.input)?);
        let following = match self.memory {
            Memory::InImages => 0,
            Memory::Follows => pages::following(self.images.path())?,
        };
        let offer = || Offered::new(jobs, order.token, order.target, first);
        let offered = (following > 0).then(offer).transpose()?;
        let bytes = self.images.bytes()?;
        let frozen = JobFrozen { unread, following, ..JobFrozen::of_images(bytes, streams) };
        Ok((frozen, self, offered))
    }
}
