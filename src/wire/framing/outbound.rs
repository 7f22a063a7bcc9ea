//! `Outbound`: messages as the chunks of an HTTP body.
//!
//! Fields of a message may come in any order (protobuf.dev, "Encoding", "Field Order"), so large data is put last.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{BufMut, Bytes};
use http::HeaderMap;
use hyper::body::{Body, Frame};
use mfs_proto::v1;
use prost::Message;
use prost::encoding::{self, WireType};
use tokio_stream::Stream;

use super::{LARGE, PREFIX};

/// The numbers of `Reply.data`, `Request.write` and `Write.data` in file.proto.
const REPLY_DATA: u32 = 25;
const REQUEST_WRITE: u32 = 34;
const WRITE_DATA: u32 = 3;

/// A message that may carry file data.
pub(super) trait Carrier: Message {
    /// Appends all of it but the bytes of large data, which are to follow.
    fn encode_head(self, head: &mut Vec<u8>) -> Option<Bytes>;
}

/// The body made of a stream of messages.
pub(super) struct Outbound<S> {
    /// `None` once they have ended.
    messages: Option<S>,
    /// What the chunk before has announced.
    data: Option<Bytes>,
    trailers: Option<HeaderMap>,
}

// === impl Outbound ===

impl<S: Stream<Item: Carrier> + Unpin> Outbound<S> {
    pub(super) const fn new(messages: S, trailers: Option<HeaderMap>) -> Self {
        Self { messages: Some(messages), data: None, trailers }
    }

    /// Encodes the messages that are ready, as far as they go into one chunk.
    fn gather(&mut self, context: &mut Context<'_>) -> Bytes {
        let mut chunk = Vec::new();
        while self.data.is_none()
            && chunk.len() < LARGE
            && let Some(messages) = &mut self.messages
            && let Poll::Ready(next) = Pin::new(messages).poll_next(context)
        {
            let Some(message) = next else {
                self.messages = None;
                break;
            };
            self.data = message.encode_head(&mut chunk);
        }
        chunk.into()
    }
}

impl<S: Stream<Item: Carrier> + Unpin> Body for Outbound<S> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let chunk = self.data.take().unwrap_or_else(|| self.gather(context));
        if !chunk.is_empty() {
            Poll::Ready(Some(Ok(Frame::data(chunk))))
        } else if self.messages.is_some() {
            Poll::Pending
        } else {
            Poll::Ready(self.trailers.take().map(Frame::trailers).map(Ok))
        }
    }
}

// === impl Carrier ===

impl Carrier for v1::Reply {
    fn encode_head(mut self, head: &mut Vec<u8>) -> Option<Bytes> {
        use v1::reply::Body::Data;
        let length = self.encoded_len();
        let large = self.body.take_if(|body| matches!(body, Data(data) if data.len() >= LARGE));
        let Some(Data(data)) = large else {
            begin(&self, length, 0, head);
            return None;
        };
        begin(&self, length, data.len(), head);
        announce(REPLY_DATA, data.len(), head);
        Some(data)
    }
}

impl Carrier for v1::Request {
    fn encode_head(mut self, head: &mut Vec<u8>) -> Option<Bytes> {
        use v1::request::Body::Write;
        let length = self.encoded_len();
        let large = self.body.take_if(|body| matches!(body, Write(w) if w.data.len() >= LARGE));
        let Some(Write(mut write)) = large else {
            begin(&self, length, 0, head);
            return None;
        };
        begin(&self, length, write.data.len(), head);
        announce(REQUEST_WRITE, write.encoded_len(), head);
        let data = std::mem::take(&mut write.data);
        write.encode_raw(head);
        announce(WRITE_DATA, data.len(), head);
        Some(data)
    }
}

/// Begins a message of `length` bytes, of which `apart` will follow in another chunk, with these fields.
fn begin(fields: &impl Message, length: usize, apart: usize, head: &mut Vec<u8>) {
    head.reserve(PREFIX + length - apart);
    head.put_u8(0);
    // One that is too long is refused by its receiver.
    head.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    fields.encode_raw(head);
}

/// Begins a field whose bytes follow.
fn announce(field: u32, length: usize, head: &mut Vec<u8>) {
    encoding::encode_key(field, WireType::LengthDelimited, head);
    encoding::encode_varint(length as u64, head);
}
