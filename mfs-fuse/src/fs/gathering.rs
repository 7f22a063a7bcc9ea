//! `Gathering`: pages that the kernel writes back one by one go home together, as by the write gathering of NFS (C. Juszczak,
//! Improving the write performance of an NFS server, 1994).
//!
//! The kernel joins only pages that lie side by side (fs/fuse/file.c, `fuse_writepage_need_send`), and a hash table or a database
//! changes few that do. No page waits for a time or for an answer: a message takes what has come until a thread is free to send it.
//!
//! Lock order: `Gathering::messages` is a leaf.

use std::sync::Arc;

use foldhash::HashMap;
use futures_util::future::join_all;
use mfs::sync::Mutex;
use mfs::types::op::{MAX_IO, Piece};
use mfs::types::{DataVersion, Errno};
use tokio::sync::oneshot;

use super::MountedFs;
use super::handle_map::{Fh, Handle, OpenFile};
use super::io::file_of;
use super::process::Asker;

/// Most bytes of a piece that goes with others; a longer one costs more than its message.
pub(super) const MOST_GATHERED: usize = 32 << 10;

/// Through which open pieces are written, and over which version. The home judges all of a message by one.
type Key = (Fh, DataVersion);

/// A piece, and who waits to hear what has become of it.
type Waiting = (Piece, oneshot::Sender<Result<(), Errno>>);

/// The pieces that a task is about to send.
#[derive(Debug, Default)]
pub(super) struct Gathering {
    messages: Mutex<HashMap<Key, Vec<Waiting>>>,
    /// Held while a piece is under way that was sent at once. Nobody waits for it.
    first: tokio::sync::Mutex<()>,
}

// === impl Gathering ===

impl Gathering {
    /// Whether it is the first, for which a task is to be begun.
    fn add(&self, key: Key, waiting: Waiting) -> bool {
        let mut messages = self.messages.lock();
        let pieces = messages.entry(key).or_default();
        pieces.push(waiting);
        pieces.len() == 1
    }

    fn take(&self, key: Key) -> Vec<Waiting> {
        self.messages.lock().remove(&key).unwrap_or_default()
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// Writes back a piece of [`MOST_GATHERED`] bytes at most, that was stored under a lease over the version `known`.
    ///
    /// # Errors
    /// Those of its message, though only another piece of that may have been refused.
    pub(super) async fn write_gathered(
        self: &Arc<Self>,
        asker: Asker,
        (fh, handle): (Fh, &Arc<Handle>),
        piece: Piece,
        known: DataVersion,
    ) -> Result<(), Errno> {
        // To wake a thread for a page that may be the only one would add a tenth to its time.
        if let Ok(_first) = self.gathering.first.try_lock() {
            let open = file_of(handle)?;
            return self.write_stored(asker, open, (piece, Vec::new()), Some(known)).await;
        }
        let (tell, told) = oneshot::channel();
        if self.gathering.add((fh, known), (piece, tell)) {
            tokio::spawn(Arc::clone(self).send_gathered(asker, Arc::clone(handle), (fh, known)));
        }
        told.await.unwrap_or(Err(Errno::Io))
    }

    async fn send_gathered(self: Arc<Self>, asker: Asker, handle: Arc<Handle>, key: Key) {
        // After the requests that were read already.
        tokio::task::yield_now().await;
        let pieces = self.gathering.take(key);
        let Some(open) = handle.as_open() else { return };
        let messages = messages(pieces, self.most_pieces(open.node)).into_iter();
        join_all(messages.map(|message| self.send_message(asker, open, message, key.1))).await;
    }

    async fn send_message(
        &self,
        asker: Asker,
        open: &OpenFile,
        message: Vec<Waiting>,
        known: DataVersion,
    ) {
        let (mut pieces, waiting): (Vec<_>, Vec<_>) = message.into_iter().unzip();
        let more = pieces.split_off(pieces.len().min(1));
        let Some(first) = pieces.pop() else { return };
        let written = self.write_stored(asker, open, (first, more), Some(known)).await;
        for tell in waiting {
            let _ = tell.send(written); // the mount is at its end
        }
    }
}

/// Divides pieces among messages of `most` of them at most.
fn messages<T>(pieces: Vec<(Piece, T)>, most: usize) -> Vec<Vec<(Piece, T)>> {
    let (mut messages, mut bytes) = (Vec::<Vec<_>>::new(), 0);
    for piece in pieces {
        let length = piece.0.data.len();
        match messages.last_mut() {
            Some(last) if last.len() < most && bytes + length <= MAX_IO as usize => {
                bytes += length;
                last.push(piece);
            }
            _ => {
                bytes = length;
                messages.push(vec![piece]);
            }
        }
    }
    messages
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_no_more_pieces_and_bytes_than_its_home_takes() {
        let lengths = |count, bytes, most| {
            let piece = Piece { offset: 0, data: vec![0; bytes].into() };
            messages(vec![(piece, ()); count], most).iter().map(Vec::len).collect::<Vec<_>>()
        };
        let full = MAX_IO as usize / MOST_GATHERED;
        assert_eq!(lengths(2 * full + 1, MOST_GATHERED, usize::MAX), [full, full, 1]);
        assert_eq!(lengths(5, 1, 2), [2, 2, 1]);
        assert_eq!(lengths(2, 1, 1), [1, 1]);
    }
}
