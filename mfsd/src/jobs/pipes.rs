//! The pipes of a job on the node that runs it: what can be read from them and written into them now.
//!
//! A job whose output nobody reads is held up here, and nowhere on the way home: all else that is said of it gets there.

use std::io;
use std::time::Duration;

use anyhow::Context;
use bytes::{Bytes, BytesMut};
use mfs::wire::moving::{MAX_KEPT, MAX_UNHEARD};
use mfs_proto::v1;
use mfs_proto::v1::job_output::Kind as Output;
use tokio::net::unix::pipe;
use tokio::sync::mpsc::{OwnedPermit, Sender};
use tokio::sync::watch;

/// Most bytes of one message.
const PIECE: usize = 64 << 10;

/// How long a reader is waited for when so much is kept that not even what lies in a pipe has room.
const READER_PATIENCE: Duration = Duration::from_secs(2);

/// Standard output or standard error of a job.
#[derive(Debug)]
pub(super) struct Outflow {
    as_output: fn(v1::JobBytes) -> Output,
    /// Of the next byte.
    position: u64,
    /// Of the first that has not arrived, as its session says.
    heard: watch::Receiver<u64>,
    /// Nobody can write to it any more.
    has_ended: bool,
}

// === impl Outflow ===

impl Outflow {
    /// One of which these bytes are kept, from that position on; and how it is told what has arrived.
    pub(super) fn new(
        as_output: fn(v1::JobBytes) -> Output,
        (at, kept): &(u64, Bytes),
    ) -> (Self, watch::Sender<u64>) {
        let (arrived, heard) = watch::channel(*at);
        let position = at.saturating_add(kept.len() as u64);
        (Self { as_output, position, heard, has_ended: false }, arrived)
    }

    /// Waits until there is something to read, and room to keep and to send it. `None`: never again.
    pub(super) async fn may_read(
        &mut self,
        pipe: &pipe::Receiver,
        to: &Sender<Output>,
    ) -> Option<OwnedPermit<Output>> {
        if self.has_ended {
            return None;
        }
        self.room(PIECE, MAX_UNHEARD).await.ok()?;
        pipe.readable().await.ok()?;
        to.clone().reserve_owned().await.ok()
    }

    /// Sends what can be read now.
    pub(super) fn pass(&mut self, pipe: &pipe::Receiver, permit: OwnedPermit<Output>) {
        let mut piece = vec![0; PIECE];
        match pipe.try_read(&mut piece) {
            Ok(0) => self.has_ended = true,
            Ok(length) => drop(permit.send(self.output(&piece[..length]))),
            Err(_) => {}
        }
    }

    /// Sends so much of what lies in the pipe, and no more: it may be written faster than it is read.
    ///
    /// # Errors
    /// There is no room for all of it, or the home is gone. What was not sent stays in the pipe.
    pub(super) async fn pass_on(
        &mut self,
        pipe: &pipe::Receiver,
        mut length: u64,
        to: &Sender<Output>,
    ) -> anyhow::Result<()> {
        let mut piece = vec![0; PIECE];
        while length > 0 {
            let most = usize::try_from(length).map_or(PIECE, |length| length.min(PIECE));
            let room = tokio::time::timeout(READER_PATIENCE, self.room(most, MAX_KEPT)).await;
            room.ok().context("nobody reads its output")??;
            // Past the runtime, which may not have been told yet that there is something.
            let Ok(got @ 1..) = rustix::io::read(pipe, &mut piece[..most]) else { break };
            length -= got as u64;
            to.send(self.output(&piece[..got])).await?;
        }
        Ok(())
    }

    /// Sends the rest, when nobody can write more.
    ///
    /// # Errors
    /// The home is gone.
    pub(super) async fn pass_all(
        &mut self,
        pipe: &pipe::Receiver,
        to: &Sender<Output>,
    ) -> anyhow::Result<()> {
        let mut piece = vec![0; PIECE];
        while pipe.readable().await.is_ok() {
            match pipe.try_read(&mut piece) {
                Ok(length @ 1..) => {
                    self.room(length, MAX_KEPT).await?;
                    to.send(self.output(&piece[..length])).await?;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Ok(_) | Err(_) => break,
            }
        }
        Ok(())
    }

    /// Waits until no more than `most` bytes are kept with `length` more.
    async fn room(&mut self, length: usize, most: usize) -> anyhow::Result<()> {
        let wanted = self.position.saturating_add(length as u64).saturating_sub(most as u64);
        let heard = self.heard.wait_for(|heard| *heard >= wanted).await;
        heard.map(drop).ok().context("its home is gone")
    }

    /// Its session knows the position.
    fn output(&mut self, bytes: &[u8]) -> Output {
        self.position = self.position.saturating_add(bytes.len() as u64);
        (self.as_output)(v1::JobBytes { bytes: Bytes::copy_from_slice(bytes), at: 0 })
    }
}

/// Waits until there is something to write, and it can be written.
pub(super) async fn may_write(pipe: Option<&pipe::Sender>, bytes: &BytesMut) -> io::Result<()> {
    match pipe {
        Some(pipe) if !bytes.is_empty() => pipe.writable().await,
        _ => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_job_that_nobody_hears_is_not_read_for_ever() {
        let (mut job, pipe) = pipe::pipe().unwrap();
        job.write_all(b"abcdef").await.unwrap();
        let kept = (7, vec![0; MAX_KEPT - 2].into());
        let (mut outflow, arrived) = Outflow::new(Output::Error, &kept);
        let (to, mut sent) = mpsc::channel(8);
        let may_read = tokio::time::timeout(READER_PATIENCE, outflow.may_read(&pipe, &to));
        assert!(may_read.await.is_err());
        outflow.pass_on(&pipe, 2, &to).await.unwrap();
        let refused = outflow.pass_on(&pipe, 1, &to).await.unwrap_err();
        assert_eq!(refused.to_string(), "nobody reads its output");

        arrived.send_replace(7 + MAX_KEPT as u64);
        let permit = outflow.may_read(&pipe, &to).await.unwrap();
        outflow.pass(&pipe, permit);
        for bytes in ["ab", "cdef"] {
            let piece = v1::JobBytes { at: 0, bytes: bytes.into() };
            assert_eq!(sent.recv().await, Some(Output::Error(piece)));
        }
    }
}
