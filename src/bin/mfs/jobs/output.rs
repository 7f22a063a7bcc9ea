//! `Backlog`: what a job has written, on its way to standard output and standard error of `mfs run`. A thread writes it, so
//! that a reader who does not read holds up neither signals nor what is said of the job.

use std::io::{self, Write};

use bytes::Bytes;
use rustix::pipe::fcntl_setpipe_size;
use tokio::sync::mpsc;

/// The largest pipe that everybody may have, unless the machine is set otherwise (pipe(7)).
const LARGE_PIPE: usize = 1 << 20;

/// Something to be written.
#[derive(Debug)]
pub(super) enum Piece {
    /// To standard output.
    Output(Bytes),
    /// To standard error.
    Error(Bytes),
    /// The same, from this command: a job is not to end because that cannot be written.
    Notice(Bytes),
}

/// What is not written yet. It is written in order, whichever stream it is for: both may lead to one reader.
#[derive(Debug)]
pub(super) struct Backlog {
    pieces: mpsc::UnboundedSender<Piece>,
    /// The length of each that is written.
    written: mpsc::UnboundedReceiver<io::Result<usize>>,
    length: usize,
}

// === impl Backlog ===

impl Backlog {
    /// An empty one, with a thread that ends with this command.
    ///
    /// # Errors
    /// There may be no more threads.
    pub(super) fn new() -> io::Result<Self> {
        let (pieces, mut unwritten) = mpsc::unbounded_channel();
        let (sender, written) = mpsc::unbounded_channel();
        std::thread::Builder::new().spawn(move || {
            while let Some(piece) = unwritten.blocking_recv() {
                let written = match piece {
                    Piece::Output(bytes) => write(io::stdout(), &bytes),
                    Piece::Error(bytes) => write(io::stderr(), &bytes),
                    Piece::Notice(bytes) => write(io::stderr(), &bytes).or(Ok(bytes.len())),
                };
                // Nothing may follow a gap.
                if written.is_err() | sender.send(written).is_err() {
                    return;
                }
            }
        })?;
        Ok(Self { pieces, written, length: 0 })
    }

    /// Bytes.
    pub(super) const fn len(&self) -> usize {
        self.length
    }

    /// Adds it. Who calls keeps it short.
    pub(super) fn push(&mut self, piece: Piece) {
        let (Piece::Output(bytes) | Piece::Error(bytes) | Piece::Notice(bytes)) = &piece;
        self.length += bytes.len();
        let _ = self.pieces.send(piece); // why not is told by `shrinks`
    }

    /// Waits until one more piece is written; never, if there is none. May be cancelled.
    ///
    /// # Errors
    /// That of write(2); nothing is written after it.
    pub(super) async fn shrinks(&mut self) -> io::Result<()> {
        let written = self.written.recv().await.unwrap_or(Err(io::ErrorKind::BrokenPipe.into()));
        self.length -= written?;
        Ok(())
    }

    /// Waits until all is written. May be cancelled.
    ///
    /// # Errors
    /// As for [`Self::shrinks`].
    pub(super) async fn is_written(&mut self) -> io::Result<()> {
        while self.length > 0 {
            self.shrinks().await?;
        }
        Ok(())
    }
}

/// Lets pipes take the backlog that nobody reads now: who has ended a program may wait for it before he reads, or not read at all.
pub(super) fn widen_pipes() {
    // Or it is no pipe.
    let _ = fcntl_setpipe_size(io::stdout(), LARGE_PIPE);
    let _ = fcntl_setpipe_size(io::stderr(), LARGE_PIPE);
}

fn write(mut to: impl Write, bytes: &[u8]) -> io::Result<usize> {
    to.write_all(bytes).and_then(|()| to.flush()).map(|()| bytes.len())
}
