//! The messages with what was kept back of a file.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use mfs::client::{Answered, Finality};
use mfs::clock::since_boot;
use mfs::types::op::{self, Piece};
use mfs::types::{DataVersion, Errno, OpenId, SetAttr};
use tokio::sync::OwnedMutexGuard;

use super::{Batch, Key, MountedFs, NodeCache, attr_in};
use crate::fs::handle_map::OpenFile;
use crate::fs::process::Asker;
use crate::fs::write_back::is_away;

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
        self.cache.behind.bytes.load(Ordering::Relaxed) > 0 || self.cache.later.is_any()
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
        let Batch { handle, parts, last, set, is_awaited, returning, own, .. } = batch;
        let (home, bytes) = (self.cache.node(key.0), parts.bytes());
        let on_the_way = OnTheWay { bytes, of_all: &self.cache.behind.bytes, home };
        let open = handle.as_open().ok_or(Errno::BadF)?;
        let nobody = Asker::on_behalf_of(open.caller());
        // What is written behind is open at its home. Nothing may be written, but something set.
        let number = open.number().ok_or(Errno::BadF)?;
        let sets = set != SetAttr::default();
        let own = if set.size.is_some() { own.of_data(&self.cache.behind, key) } else { own };
        let mut parts = parts.into_pieces();
        let rest = parts.pop().unwrap_or_default();
        let waited = since_boot().saturating_sub(last);
        let closing = op::Write {
            delay: if rest.is_empty() { Duration::ZERO } else { waited },
            set: sets.then(|| Box::new(set)),
            sync,
            returns: returning.is_some(),
            ..write_of(number, &rest)
        };
        // After what waits for the home to be back, or that would undo it. What is set cannot wait there.
        let waits =
            self.backlog.has_pieces(key) && (!sets || self.follow_backlog(key).await.is_err());
        let began = since_boot();
        let answers = if waits {
            Vec::new()
        } else {
            self.write_under_locks(open, (&parts, closing), known).await
        };
        parts.push(rest);
        let (results, answer) = sum_up(answers, parts.len());
        if answer.result.is_ok() && sync.is_none() {
            let now = since_boot();
            on_the_way.home.window.note(now, bytes, now.saturating_sub(began));
        }
        if let Some(returning) = returning {
            returning.end(since_boot(), &answer);
        }
        own.end(since_boot(), &answer);
        let made = answer.result.as_ref().ok().and_then(|written| written.version);
        // What others have made of it must not pass for what the next bytes were written over.
        let is_apart = results.iter().flatten().any(|written| written.apart.is_some());
        self.cache.behind.wrote(key, made, attr_in(&answer.changed, key.1).filter(|_| !is_apart));
        self.cache.pages.wrote(key, None, made);
        if answer.result.is_err() || is_apart {
            // A mapping may show it already.
            self.cache.pages.changed(key);
            let pages = Arc::clone(&self.cache.pages);
            tokio::spawn(async move { pages.empty(key).await });
        }
        self.carried(open, nobody, bytes);
        for (pieces, result) in parts.into_iter().zip(results) {
            self.has_sent(&handle, result, pieces, known);
        }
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

    /// Waits in a file's turn until its backlog is written, which is after its locks are told.
    async fn follow_backlog(&self, key: Key) -> Result<(), Errno> {
        self.tell_locks_in_turn(key).await?;
        self.within_terms(self.backlog.settle_pieces(key)).await
    }

    /// [`write_all`] in the file's turn; all of it once more after the locks that its home does not know, if the lease on those is lost.
    async fn write_under_locks(
        &self,
        open: &OpenFile,
        (leading, last): (&[Vec<Piece>], op::Write),
        known: DataVersion,
    ) -> Vec<Answered<op::Written>> {
        let (behind, key) = (&self.cache.behind, (open.node, open.home));
        let mut locked = behind.locked(key).map(|_| known);
        loop {
            let known = Some(open.version_for(known));
            let write = |write| op::Write { known, locked: locked.map(Box::new), ..write };
            let leading = leading.iter().map(|pieces| write(write_of(last.open, pieces))).collect();
            let answers = write_all(open, leading, write(last.clone())).await;
            if !answers.iter().any(|answer| behind.is_refused(key, locked, &answer.result)) {
                return answers;
            }
            if self.tell_locks_in_turn(key).await.is_err() {
                return Vec::new();
            }
            locked = None;
        }
    }
}

// === impl OnTheWay ===

impl Drop for OnTheWay<'_> {
    fn drop(&mut self) {
        self.of_all.fetch_sub(self.bytes, Ordering::Relaxed);
        self.home.window.kept.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The message that writes these pieces; nothing if there are none.
fn write_of(open: OpenId, pieces: &[Piece]) -> op::Write {
    let nothing = || Piece { offset: 0, data: Bytes::new() };
    let Piece { offset, data } = pieces.first().cloned().unwrap_or_else(nothing);
    let more = pieces.iter().skip(1).cloned().collect();
    op::Write { more, ..op::Write::new(open, offset, data) }
}

/// Sends writes together; the answers to those that were sent. What the last one does beside writing is about all of
/// them, so then it is sent when the others are known to have arrived.
async fn write_all(
    open: &OpenFile,
    mut writes: Vec<op::Write>,
    last: op::Write,
) -> Vec<Answered<op::Written>> {
    let origin = open.origin(Asker::on_behalf_of(open.caller()));
    let call = |write| open.backing.call_leased(&origin, write);
    if last.set.is_none() && last.sync.is_none() && !last.returns {
        writes.push(last);
        let mut answers = join_all(writes.into_iter().map(call)).await;
        if answers.len() > 1 {
            // One that had to be sent again may have been written after the last.
            answers.iter_mut().for_each(|answer| answer.changed.clear());
        }
        return answers;
    }
    let mut answers = join_all(writes.into_iter().map(call)).await;
    if !answers.iter().any(is_unanswered) {
        answers.push(call(last).await);
    }
    answers
}

fn is_unanswered(answer: &Answered<op::Written>) -> bool {
    answer.result.as_ref().is_err_and(|errno| is_away(*errno))
}

/// What has become of each of so many parts, of which the first have these answers; and one answer for them all: the
/// last, with the first error.
fn sum_up(
    mut answers: Vec<Answered<op::Written>>,
    parts: usize,
) -> (Vec<Result<op::Written, Errno>>, Answered<op::Written>) {
    let unsent = || Answered::without(Err(Errno::HostDown));
    answers.resize_with(parts, unsent);
    let results: Vec<_> = answers.iter().map(|answer| answer.result.clone()).collect();
    let finality =
        answers.iter().map(|answer| answer.finality.clone()).fold(Finality::Final, Finality::and);
    let answer = match results.iter().find_map(|result| result.as_ref().err()) {
        // What the last says of the file is not all that will become of it.
        Some(errno) if parts > 1 => Answered::without(Err(*errno)),
        _ => answers.pop().unwrap_or_else(unsent),
    };
    (results, Answered { finality, ..answer })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(size: u32) -> Answered<op::Written> {
        Answered::without(Ok(op::Written { size, ..op::Written::default() }))
    }

    #[test]
    fn the_last_answer_stands_for_all_that_went_well() {
        let (results, answer) = sum_up(vec![written(1), written(2)], 2);
        assert_eq!((results.len(), answer.result), (2, written(2).result));
    }

    #[test]
    fn an_error_is_not_covered_by_what_follows() {
        let full = Answered::without(Err(Errno::NoSpc));
        let (results, answer) = sum_up(vec![full, written(2)], 2);
        assert_eq!(results, [Err(Errno::NoSpc), written(2).result]);
        assert_eq!(answer.result, Err(Errno::NoSpc));
    }

    #[test]
    fn what_was_not_sent_waits_and_what_is_not_known_stays_so() {
        let unknown = Answered::unknown(Errno::TimedOut);
        let (results, answer) = sum_up(vec![written(1), unknown], 3);
        assert_eq!(results[1..], [Err(Errno::TimedOut), Err(Errno::HostDown)]);
        assert_eq!(answer.finality, Finality::Unknown);
    }
}
