//! One message with what was kept back of a file.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use mfs::client::Answered;
use mfs::clock::since_boot;
use mfs::types::op::{self, Piece};
use mfs::types::{DataVersion, Errno, SetAttr};
use tokio::sync::OwnedMutexGuard;

use super::{Batch, Key, MountedFs, NodeCache, attr_in};
use crate::fs::process::Asker;

/// Bytes that are being sent: who writes faster than they can go home waits.
struct OnTheWay<'a> {
    bytes: usize,
    of_all: &'a AtomicUsize,
    home: Arc<NodeCache>,
}

// === impl MountedFs ===

impl MountedFs {
    /// Whether anything that was written is yet to go home.
    pub fn is_sending(&self) -> bool {
        self.cache.behind.bytes.load(Ordering::Relaxed) > 0
    }

    /// Writes what was taken out to its home, in the file's turn.
    pub(super) async fn send(
        self: &Arc<Self>,
        key: Key,
        batch: Batch,
        known: DataVersion,
        sync: Option<bool>,
        turn: OwnedMutexGuard<()>,
    ) -> Result<op::Written, Errno> {
        let Batch { handle, pieces, bytes, last, set, is_awaited, returning, own, .. } = batch;
        let home = self.cache.node(key.0);
        let _on_the_way = OnTheWay { bytes, of_all: &self.cache.behind.bytes, home };
        let open = handle.as_open().ok_or(Errno::BadF)?;
        let nobody = Asker { uid: open.caller().uid, gid: open.caller().gid, tid: 0 };
        let pieces = pieces.into_iter().map(|(offset, data)| Piece { offset, data: data.freeze() });
        let pieces: Vec<Piece> = pieces.collect();
        // What is written behind is open at its home. Nothing may be written, but something set.
        let number = open.number().ok_or(Errno::BadF)?;
        let nothing = || Piece { offset: 0, data: Bytes::new() };
        let Piece { offset, data } = pieces.first().cloned().unwrap_or_else(nothing);
        let sets = set != SetAttr::default();
        let waited = since_boot().saturating_sub(last);
        let delay = if pieces.is_empty() { Duration::ZERO } else { waited };
        let write = op::Write {
            open: number,
            offset,
            data,
            pages: false,
            known: Some(known),
            more: pieces.iter().skip(1).cloned().collect(),
            delay,
            set: sets.then(|| Box::new(set)),
            sync,
            returns: returning.is_some(),
            appends: false,
        };
        // After what waits for the home to be back, or that would undo it. What is set cannot wait there.
        let waits = self.backlog.has(key) && (!sets || self.settle_file(key).await.is_err());
        let answer = if waits {
            Answered::without(Err(Errno::HostDown))
        } else {
            open.backing.call_leased(&open.origin(nobody), write).await
        };
        if let Some(returning) = returning {
            returning.end(since_boot(), &answer);
        }
        own.end(since_boot(), &answer);
        let made = answer.result.as_ref().ok().and_then(|written| written.version);
        self.cache.behind.wrote(key, made, attr_in(&answer.changed, key.1));
        self.carried(open, nobody, bytes);
        self.has_sent(&handle, answer.result.clone(), pieces, known);
        let unset = match &answer.result {
            Ok(written) => written.unset,
            Err(errno) => Some(*errno).filter(|_| sets),
        };
        if let Some(errno) = unset.filter(|_| !is_awaited) {
            self.has_not_set(open, errno);
        }
        drop(turn);
        answer.result
    }
}

// === impl OnTheWay ===

impl Drop for OnTheWay<'_> {
    fn drop(&mut self) {
        self.of_all.fetch_sub(self.bytes, Ordering::Relaxed);
        self.home.kept_back.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
