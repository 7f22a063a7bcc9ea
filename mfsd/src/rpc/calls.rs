//! `Calls`: how many streams each peer has, from their first byte until their last reply has left.
//!
//! A session counts only those that have greeted and still ask. But one holds memory before that, and afterwards for as long as
//! its peer does not take the replies.
//!
//! Lock order: `Calls::peers` is a leaf.

use std::collections::HashMap;
use std::sync::Arc;

use mfs::sync::Mutex;
use mfs::types::NodeId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use super::limits::Limits;

/// Of all members that have called.
#[derive(Debug, Default)]
pub(super) struct Calls {
    peers: Mutex<HashMap<NodeId, Arc<Semaphore>>>,
}

impl Calls {
    /// The place of one more stream, until that is dropped.
    ///
    /// # Errors
    /// The peer has twice as many as all its sessions may: so many that it has met their limits, and been told, before.
    pub(super) fn admit(
        &self,
        peer: NodeId,
        limits: &Limits,
    ) -> Result<OwnedSemaphorePermit, Status> {
        let most = 2 * limits.sessions * limits.streams;
        let new = || Arc::new(Semaphore::new(most));
        let places = Arc::clone(self.peers.lock().entry(peer).or_insert_with(new));
        places.try_acquire_owned().map_err(|_| {
            Status::resource_exhausted(format!(
                "this node holds {most} streams of one peer at most: take their replies, or end some"
            ))
        })
    }
}
