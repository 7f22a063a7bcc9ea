//! `Received`: the records that have come, until they are opened and their data is taken.

use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use aws_lc_rs::aead::Aad;
use rustls::{AlertDescription, ContentType, Error, InvalidMessage, PeerMisbehaved};
use tokio::io::{AsyncRead, ReadBuf};

use super::keys::Key;
use super::{HEADER, KEY_UPDATE, LONGEST, TAG, sys, unexpected};

/// Room at first. It doubles whenever a reading fills it, so a connection for small requests stays small.
const LEAST: usize = 4 << 10;

/// Most that is taken from a socket at a time: eight records, which the processor's cache still has when they are opened. The
/// longest message of a handshake has room in it, too.
const MOST: usize = 128 << 10;

/// What a record may have beside its content: type, padding and tag (RFC 8446, 5.2).
const EXPANSION: usize = 256;

/// Bytes from the socket.
pub(super) struct Received {
    bytes: Vec<u8>,
    /// Those that are not opened yet, from the header of a record on.
    sealed: Range<usize>,
    /// Data for which its reader had no room; it lies before those.
    opened: Range<usize>,
}

/// What a record was.
#[derive(Debug, Clone, Copy)]
pub(super) enum Content {
    /// So many bytes.
    Data(usize),
    Alert(AlertDescription),
    KeyUpdate {
        is_requested: bool,
    },
}

// === impl Received ===

impl Received {
    pub(super) fn new() -> Self {
        Self { bytes: vec![0; LEAST], sealed: 0..0, opened: 0..0 }
    }

    /// Reads more. All that is opened must have been taken.
    ///
    /// # Errors
    /// The socket's; its end.
    pub(super) fn poll_fill(
        &mut self,
        socket: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let mut room = ReadBuf::new(self.make_room());
        ready!(Pin::new(socket).poll_read(context, &mut room))?;
        let length = room.filled().len();
        self.sealed.end += length;
        Poll::Ready(match length {
            0 => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the peer has hung up")),
            _ => Ok(()),
        })
    }

    fn make_room(&mut self) -> &mut [u8] {
        debug_assert!(self.opened.is_empty());
        if self.sealed.end == self.bytes.len() {
            self.bytes.resize(MOST.min(2 * self.bytes.len()), 0);
        }
        if self.sealed.start > 0 {
            self.bytes.copy_within(self.sealed.clone(), 0);
            self.sealed = 0..self.sealed.len();
        }
        &mut self.bytes[self.sealed.end..]
    }

    /// What is not opened yet.
    pub(super) fn sealed(&mut self) -> &mut [u8] {
        &mut self.bytes[self.sealed.clone()]
    }

    /// Passes over so many bytes of that.
    pub(super) fn discard(&mut self, length: usize) {
        self.sealed.start += length;
    }

    /// The length of the record that begins after so many bytes of that, with its header, if all of it has come.
    ///
    /// # Errors
    /// It is no record, which its first byte may show.
    pub(super) fn whole(&self, after: usize) -> Result<Option<usize>, Error> {
        match self.bytes[self.sealed.start + after..self.sealed.end] {
            [kind, ..] if matches!(kind.into(), ContentType::Unknown(_)) => {
                Err(InvalidMessage::InvalidContentType.into())
            }
            [_, _, _, high, low, ref rest @ ..] => {
                match usize::from(high) << 8 | usize::from(low) {
                    length if length > LONGEST + EXPANSION => Err(Error::PeerSentOversizedRecord),
                    length => Ok((length <= rest.len()).then_some(HEADER + length)),
                }
            }
            _ => Ok(None),
        }
    }

    /// Gives a reader what was opened before. Whether he has room for more.
    pub(super) fn take_opened(&mut self, buffer: &mut ReadBuf<'_>) -> bool {
        let length = self.opened.len().min(buffer.remaining());
        if length > 0 {
            buffer.put_slice(&self.bytes[self.opened.start..][..length]);
            self.opened.start += length;
        }
        buffer.remaining() > 0
    }

    /// Opens the next record if all of it has come: into `buffer` if it fits, else where it lies, to be taken from there.
    ///
    /// # Errors
    /// It is forged, or nothing that may follow a handshake. Nothing of it counts as read then.
    pub(super) fn open(
        &mut self,
        key: &mut Key,
        buffer: &mut ReadBuf<'_>,
    ) -> Result<Option<Content>, Error> {
        let Some(length) = self.whole(0)? else { return Ok(None) };
        let start = self.sealed.start;
        self.discard(length);
        let (header, body) = self.bytes[start..][..length].split_at_mut(HEADER);
        if header[0] != u8::from(ContentType::ApplicationData) {
            return Err(unexpected(header[0].into()));
        }
        let (inner, tag) = body.split_last_chunk_mut::<TAG>().ok_or(Error::DecryptError)?;
        let ((cipher, nonce), fits) = (key.draw()?, inner.len() <= buffer.remaining());
        let opened = if fits {
            sys::open_into((cipher, nonce), (header, inner, tag), buffer)
        } else {
            cipher.open_in_place_separate_tag(nonce, Aad::from(header), tag, inner).map(|it| &*it)
        };
        let content = Content::parse(opened.map_err(|_| Error::DecryptError)?)?;
        match content {
            Content::Data(length) if fits => buffer.advance(length),
            Content::Data(length) => self.opened = start + HEADER..start + HEADER + length,
            Content::Alert(_) | Content::KeyUpdate { .. } => {}
        }
        Ok(Some(content))
    }
}

impl fmt::Debug for Received {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Received").field("sealed", &self.sealed).finish_non_exhaustive()
    }
}

// === impl Content ===

impl Content {
    /// Of what was decrypted: the content, its type, and zeros (5.2). Nodes give no tickets and ask for no second certificate, so the only
    /// message of the handshake is KeyUpdate.
    fn parse(inner: &[u8]) -> Result<Self, Error> {
        if inner.len() > LONGEST + 1 {
            return Err(Error::PeerSentOversizedRecord);
        }
        let end = inner.iter().rposition(|byte| *byte != 0);
        let end = end.ok_or(PeerMisbehaved::IllegalTlsInnerPlaintext)?;
        match (inner[end].into(), &inner[..end]) {
            (ContentType::ApplicationData, _) => Ok(Self::Data(end)),
            (ContentType::Alert, [_level, alert]) => Ok(Self::Alert((*alert).into())),
            (ContentType::Alert, _) => Err(InvalidMessage::MessageTooShort.into()),
            (ContentType::Handshake, [head @ .., wish @ (0 | 1)]) if *head == KEY_UPDATE => {
                Ok(Self::KeyUpdate { is_requested: *wish == 1 })
            }
            (other, _) => Err(unexpected(other)),
        }
    }
}
