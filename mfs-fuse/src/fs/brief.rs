//! Brief openings, which no program has: a file is opened for what may be remembered of it then, perhaps read, and closed.

use bytes::Bytes;
use futures_util::future::join_all;
use mfs::clock::since_boot;
use mfs::types::{Leases, OpenId, op};

use super::backing::{Backing, Origin};
use super::cache::{NodeCache, STRETCH};

/// Who is asked, and for whom.
type Way<'a> = (&'a Backing, &'a Origin<'a>);

/// Makes one. A file that does not fit into the answer is read by all its stretches at once, if it still has this `size`. Its lease is
/// taken note of when they are there: else its reader would open it here meanwhile, and ask for them once more. A recall that has come
/// by then outdates both.
pub(super) async fn open(cache: &NodeCache, way: Way<'_>, call: op::Open, size: Option<u64>) {
    let (backing, origin) = way;
    let (stamp, open, flags) = (cache.stamp(), call.open, call.flags);
    let answer = backing.call_leased(origin, call).await;
    let Ok(op::Opened { entry, closed, .. }) = &answer.result else { return };
    let is_wanted =
        !closed && Some(entry.attr.size) == size && answer.leases.contains(Leases::HANDLE);
    let stretches = if is_wanted { read_all(way, open, entry.attr.size).await } else { Vec::new() };
    cache.note_open(since_boot(), stamp, (origin.caller.uid, flags), &answer);
    if is_wanted {
        cache.note_stretches(since_boot(), stamp, (entry.attr.ino, answer.leases), &stretches);
    }
    if !closed {
        // Nobody hears of an error: it is gone either way.
        let _ = backing.call(origin, op::Release { open }).await;
    }
}

/// The stretches that could be read, by their offsets.
async fn read_all((backing, origin): Way<'_>, open: OpenId, size: u64) -> Vec<(u64, Bytes)> {
    let read = |offset: u64| async move {
        let size = u32::try_from(STRETCH.min(size - offset)).ok()?;
        let read = backing.call(origin, op::Read { open, offset, size, pages: false }).await;
        Some((offset, read.ok()?.data))
    };
    let offsets = (0..size.div_ceil(STRETCH)).map(|stretch| stretch * STRETCH);
    join_all(offsets.map(read)).await.into_iter().flatten().collect()
}
