//! `Inbound`: the messages in the chunks of an HTTP body, wherever these are cut.
//!
//! It holds one chunk and the beginning of one message at most, however small the peer makes its chunks.

use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;

use bytes::buf::Chain;
use bytes::{Buf, Bytes};
use hyper::body::{Body as _, Frame};
use prost::Message;
use tonic::Status;
use tonic::body::Body;

use super::{LARGE, PREFIX, compressed, status_in};
use crate::wire::MAX_MESSAGE;

/// What a peer sends on one stream. Fields of bytes share the memory of the chunk that they came in.
#[derive(Debug)]
pub struct Inbound<M> {
    body: Body,
    /// What the chunks before had of the next message, from its prefix on.
    begun: Vec<u8>,
    /// What is left of the last chunk.
    chunk: Bytes,
    message: PhantomData<fn() -> M>,
}

impl<M: Message + Default> Inbound<M> {
    pub(super) const fn new(body: Body) -> Self {
        Self { body, begun: Vec::new(), chunk: Bytes::new(), message: PhantomData }
    }

    /// The next message; `None` at the end. Nothing is lost if this is dropped while it waits.
    ///
    /// # Errors
    /// The stream broke, or ended with a failure or within a message. A message is compressed, longer than [`MAX_MESSAGE`],
    /// or none. The stream is of no use afterwards.
    pub async fn message(&mut self) -> Result<Option<M>, Status> {
        loop {
            if let Some(whole) = self.take_whole()? {
                let message = M::decode(whole);
                return message.map(Some).map_err(|error| Status::internal(error.to_string()));
            }
            let frame = poll_fn(|context| Pin::new(&mut self.body).poll_frame(context)).await;
            match frame.transpose()?.map(Frame::into_data) {
                Some(Ok(chunk)) => self.chunk = chunk,
                Some(Err(other)) => other.trailers_ref().map_or(Ok(()), status_in)?,
                None if self.begun.is_empty() => return Ok(None),
                None => return Err(Status::internal("the stream ended within a message")),
            }
        }
    }

    /// The bytes of the next message, if all have come. Else the chunk is used up.
    fn take_whole(&mut self) -> Result<Option<Chain<Bytes, Bytes>>, Status> {
        let missing = self.length()?.map(|length| PREFIX + length - self.begun.len());
        let Some(missing) = missing.filter(|missing| *missing <= self.chunk.len()) else {
            if self.chunk.len() >= LARGE {
                self.begun.reserve_exact(missing.unwrap_or(0));
            }
            self.begun.extend_from_slice(&std::mem::take(&mut self.chunk));
            return Ok(None);
        };
        let (mut head, mut rest) = (std::mem::take(&mut self.begun), self.chunk.split_to(missing));
        // Its data was cut, as by flow control. Decoded from two pieces, the first would be copied once more.
        if head.len() >= LARGE {
            head.extend_from_slice(&std::mem::take(&mut rest));
        }
        let mut whole = Bytes::from(head).chain(rest);
        whole.advance(PREFIX);
        Ok(Some(whole))
    }

    /// How long the next message is, if its prefix has come.
    fn length(&self) -> Result<Option<usize>, Status> {
        let mut come = self.begun[..].chain(&self.chunk[..]);
        match (come.try_get_u8(), come.try_get_u32()) {
            (Ok(1..), _) => Err(compressed()),
            (_, Ok(length)) if length as usize > MAX_MESSAGE => Err(Status::out_of_range(format!(
                "a message has {length} bytes, and may have {MAX_MESSAGE} at most"
            ))),
            (_, length) => Ok(length.ok().map(|length| length as usize)),
        }
    }
}
