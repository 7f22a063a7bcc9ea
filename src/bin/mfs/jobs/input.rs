//! Standard input of `mfs run`, on its way into the job.

use std::io::{self, Read};
use std::sync::Arc;

use bytes::Bytes;
use rustix::event::{PollFd, PollFlags, poll};
use tokio::sync::{Semaphore, mpsc};

use super::screen::{LOOK_AGAIN, is_background};

/// Most bytes of one message.
const PIECE: usize = 32 << 10;

/// Carries it, on a thread that ends with this command. An empty piece is the end.
pub(super) fn take(pieces: mpsc::Sender<Bytes>, window: Arc<Semaphore>) -> io::Result<()> {
    let runtime = tokio::runtime::Handle::current();
    std::thread::Builder::new().spawn(move || {
        let mut piece = vec![0; PIECE];
        loop {
            wait_until_it_may_be_read();
            let read = match io::stdin().lock().read(&mut piece) {
                Ok(length) => Bytes::copy_from_slice(&piece[..length]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                // Between the look and the reading somebody else was given the terminal (EIO, read(2)).
                Err(_) if is_background(io::stdin()) => continue,
                Err(_) => Bytes::new(),
            };
            let length = u32::try_from(read.len()).unwrap_or(u32::MAX);
            match runtime.block_on(window.acquire_many(length)) {
                Ok(taken) => taken.forget(),
                Err(_) => return,
            }
            if pieces.blocking_send(read).is_err() || length == 0 {
                return;
            }
        }
    })?;
    Ok(())
}

/// Waits until there is something to read that this command may read: it is no terminal, or this command is in
/// its foreground.
fn wait_until_it_may_be_read() {
    let pause = LOOK_AGAIN.try_into().unwrap_or_default();
    loop {
        let stdin = io::stdin();
        let mut polled = [PollFd::new(&stdin, PollFlags::IN)];
        match is_background(&stdin) {
            true => drop(poll(&mut [], Some(&pause))),
            false if poll(&mut polled, Some(&pause)) != Ok(0) => return,
            false => {}
        }
    }
}
