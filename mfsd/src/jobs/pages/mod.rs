//! Post-copy: the memory of a large job that follows when it runs at its new node already.
//!
//! Where the job was, CRIU makes images that only say which memory there is (`pagemap`), and ends; the processes stand still with
//! their memory, and this daemon reads it there for the new node (`offered`), which can ask for nothing else. At the
//! new node CRIU's `lazy-pages` asks for memory as the job touches it, and for all the rest in between (`frame`);
//! this daemon passes that on (`feed`). So no node has a port open for it, and no CRIU of one hears what another says.
//!
//! Lock order: a leaf.

mod feed;
mod frame;
mod offered;
mod pagemap;

use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use super::processes;

pub(super) use feed::Feed;
pub(super) use offered::{Memories, Offered};
pub(super) use pagemap::{following, leave_out};

/// From how much memory on it follows, bytes. Less is copied faster than a second CRIU starts, and a job whose memory
/// is all here needs no other node.
const LARGE: u64 = 64 << 20;

/// The socket on which a CRIU that makes images waits for questions.
#[derive(Debug)]
pub(super) struct Answered {
    /// CRIU's end.
    pub(super) theirs: OwnedFd,
    /// The other.
    pub(super) ours: UnixStream,
}

// === impl Answered ===

impl Answered {
    /// One on which nothing is asked: CRIU finds the word to end, as soon as all images are made.
    pub(super) fn at_once() -> io::Result<Self> {
        let (mut ours, theirs) = UnixStream::pair()?;
        ours.write_all(&frame::close())?;
        Ok(Self { theirs: theirs.into(), ours })
    }
}

/// Whether the memory of a job is worth it.
pub(super) fn is_large(first: u32) -> bool {
    processes::memory(first) >= LARGE
}
