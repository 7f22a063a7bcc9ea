//! `Backlog`: what programs have stored through mappings and could not be written, since the file's home was out
//! of reach. It is written when the home is back, in order, and before anything of the file is read.
//!
//! With `hard` nothing is given up, and what waits is in `early` instead. Who asks or waits here does so for both.
//!
//! Not here: what becomes of it at the home (`write_back`).
//!
//! Lock order: `Backlog::inner` is a leaf.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::HashMap;
use mfs::client::Returns;
use mfs::sync::Mutex;
use mfs::types::op::MAX_IO;
use mfs::types::{DataVersion, InodeNo, Leases, NodeId};
use tokio::sync::oneshot;

use super::early::{Early, Recall, Ticket};
use super::handle_map::Handle;

/// Most bytes of all files.
pub(super) const LIMIT: usize = 256 << 20;

/// A file by its home and its number there.
pub(super) type Key = (NodeId, InodeNo);

/// The pieces of all files.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    inner: Mutex<Inner>,
    pub(super) early: Early,
}

#[derive(Debug, Default)]
struct Inner {
    files: HashMap<Key, File>,
    bytes: usize,
    /// The mount is ending.
    ended: bool,
}

#[derive(Debug, Default)]
struct File {
    pieces: VecDeque<Piece>,
    /// Who waits until there is nothing left; dropped, they wake.
    waiting: Vec<oneshot::Sender<()>>,
    /// What is given back then.
    recalls: Vec<Recall>,
}

/// Bytes that are to be written.
#[derive(Debug, Clone)]
pub(super) struct Piece {
    /// The open, which stays as long as this is there.
    pub(super) handle: Arc<Handle>,
    pub(super) offset: u64,
    pub(super) data: Bytes,
    pub(super) known: DataVersion,
}

/// There is no room, or no time.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Full;

// === impl Backlog ===

impl Backlog {
    /// Whether something of the file waits.
    pub(super) fn has(&self, key: Key) -> bool {
        // In this order: what ends there may have left pieces.
        self.early.has(key) || self.has_pieces(key)
    }

    /// The same without what is `early`, for that itself and for what it waits for.
    pub(super) fn has_pieces(&self, key: Key) -> bool {
        self.inner.lock().files.contains_key(&key)
    }

    /// Whether something of any file of a node does.
    pub(super) fn has_of(&self, node: NodeId) -> bool {
        self.files().iter().any(|(home, _)| *home == node)
    }

    fn files(&self) -> Vec<Key> {
        let mut files = self.early.files();
        files.extend(self.inner.lock().files.keys());
        files
    }

    /// Takes in what is to be written after all else of the file. Whether it is the first, so that somebody must
    /// begin to write.
    pub(super) fn push(&self, key: Key, piece: Piece) -> Result<bool, Full> {
        let mut inner = self.inner.lock();
        if inner.ended || inner.bytes + piece.data.len() > LIMIT {
            return Err(Full);
        }
        inner.bytes += piece.data.len();
        let file = inner.files.entry(key);
        let is_new = matches!(file, Entry::Vacant(_));
        file.or_default().pieces.push_back(piece);
        Ok(is_new)
    }

    /// What is to be written next by one message: `most` pieces at most.
    pub(super) fn next(&self, key: Key, most: usize) -> Vec<Piece> {
        let inner = self.inner.lock();
        let mut pieces = inner.files.get(&key).into_iter().flat_map(|file| &file.pieces);
        let Some(first) = pieces.next() else { return Vec::new() };
        let mut bytes = first.data.len();
        let others = pieces.take_while(|piece| {
            bytes += piece.data.len();
            bytes <= MAX_IO as usize
                && piece.known == first.known
                && Arc::ptr_eq(&piece.handle, &first.handle)
        });
        [first].into_iter().chain(others).take(most).cloned().collect()
    }

    /// So many were written; whether more is left. After the last its writer must not look again: what comes then has another.
    pub(super) fn done(&self, key: Key, count: usize) -> bool {
        let mut inner = self.inner.lock();
        let Some(file) = inner.files.get_mut(&key) else { return false };
        let written = file.pieces.drain(..count.min(file.pieces.len()));
        let bytes: usize = written.map(|piece| piece.data.len()).sum();
        let is_last = file.pieces.is_empty();
        let over = is_last.then(|| inner.files.remove(&key)).flatten();
        inner.bytes -= bytes;
        drop(inner);
        for (recall, leases, returns) in over.into_iter().flat_map(|file| file.recalls) {
            self.give_back(key, recall, leases, &returns);
        }
        !is_last
    }

    /// A write-back that was answered early is over.
    pub(super) fn end_early(&self, key: Key, ticket: Ticket) {
        for (recall, leases, returns) in self.early.end(ticket) {
            self.give_back(key, recall, leases, &returns);
        }
    }

    /// Gives leases on a file back as soon as nothing of it is left, which may be now.
    pub(super) fn give_back(&self, key: Key, recall: u64, leases: Leases, returns: &Returns) {
        let Some(waiting) = self.early.hold(key, (recall, leases, returns.clone())) else { return };
        if let Some(file) = self.inner.lock().files.get_mut(&key) {
            return file.recalls.push(waiting);
        }
        returns.give_back(recall, vec![(key.1, leases)]);
    }

    /// Waits until nothing of the file is left.
    pub(super) async fn settle(&self, key: Key) {
        self.early.settle(key).await;
        self.settle_pieces(key).await;
    }

    /// Waits as long as [`Self::has_pieces`].
    pub(super) async fn settle_pieces(&self, key: Key) {
        let waits = {
            let mut inner = self.inner.lock();
            let Some(file) = inner.files.get_mut(&key) else { return };
            let (sender, receiver) = oneshot::channel();
            file.waiting.push(sender);
            receiver
        };
        let _ = waits.await; // dropped: it is
    }

    /// Waits until nothing of any file is left.
    pub(super) async fn settle_all(&self) {
        for key in self.files() {
            self.settle(key).await;
        }
    }

    /// Takes in nothing any more, and lets go of all that is there. How many bytes that were.
    pub(super) fn end(&self) -> usize {
        let early = self.early.bytes();
        let mut inner = self.inner.lock();
        inner.ended = true;
        inner.files.clear();
        early + std::mem::take(&mut inner.bytes)
    }
}

#[cfg(test)]
mod tests {
    use mfs::types::Timestamp;

    use super::*;

    fn piece(data: Bytes) -> Piece {
        let time = Timestamp::default();
        let known = DataVersion { ctime: time, mtime: time, size: 0 };
        Piece { handle: Arc::new(Handle::Synthetic(Vec::new())), offset: 0, data, known }
    }

    fn key() -> Key {
        (NodeId::from_digest([1; 32]), InodeNo::FIRST)
    }

    #[tokio::test]
    async fn pieces_go_in_order_and_wake_who_waits_when_the_last_is_gone() {
        let backlog = Backlog::default();
        backlog.settle(key()).await;
        assert_eq!(backlog.push(key(), piece(Bytes::from_static(b"one"))), Ok(true));
        assert_eq!(backlog.push(key(), piece(Bytes::from_static(b"two"))), Ok(false));
        let mut settled = std::pin::pin!(backlog.settle(key()));
        for data in [&b"one"[..], b"two"] {
            assert!(tokio::select! { biased; () = &mut settled => false, () = async {} => true });
            assert_eq!(backlog.next(key(), 1)[0].data, data);
            assert_eq!(backlog.done(key(), 1), data == b"one");
        }
        settled.await;
        assert!(!backlog.has(key()) && backlog.next(key(), 1).is_empty());
    }

    #[test]
    fn pieces_of_one_open_and_version_go_together_as_far_as_a_message_takes_them() {
        let (backlog, half) = (Backlog::default(), piece(vec![0; MAX_IO as usize / 2].into()));
        let other = piece(Bytes::new());
        let unknown = Piece { known: DataVersion::UNKNOWN, ..other.clone() };
        for piece in [vec![half; 3], vec![other; 5], vec![unknown]].concat() {
            backlog.push(key(), piece).unwrap();
        }
        let counts = [(); 5].map(|()| {
            let count = backlog.next(key(), 4).len();
            backlog.done(key(), count);
            count
        });
        assert_eq!((counts, backlog.end()), ([2, 1, 4, 1, 1], 0));
    }

    #[test]
    fn there_is_a_bound_and_an_end() {
        let backlog = Backlog::default();
        let much = piece(Bytes::from(vec![0; LIMIT]));
        assert_eq!(backlog.push(key(), much), Ok(true));
        assert_eq!(backlog.push(key(), piece(Bytes::from_static(b"x"))), Err(Full));
        backlog.done(key(), 1);
        assert_eq!(backlog.push(key(), piece(Bytes::from_static(b"x"))), Ok(true));
        assert_eq!(backlog.end(), 1);
        assert!(!backlog.has(key()));
        assert_eq!(backlog.push(key(), piece(Bytes::new())), Err(Full));
    }
}
