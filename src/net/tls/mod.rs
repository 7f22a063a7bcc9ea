//! `TlsStream`: TLS 1.3 between nodes, whose data is encrypted from where it lies and decrypted to where it is wanted.
//!
//! rustls shakes hands, checks certificates and derives all keys; the ciphers are those of aws-lc. Here are only the records that follow
//! (RFC 8446, section 5), by the interface that rustls has for the kernel's TLS (`rustls::kernel`). Its own are copied once before they are
//! encrypted and three times on their way in (docs/OPTIMISATIONS.md). On the wire there is no difference.
//!
//! Not here: whom to believe (`identity`).

mod handshake;
mod keys;
mod received;
mod sealed;
mod sys;
#[cfg(test)]
mod tests;

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustls::pki_types::CertificateDer;
use rustls::{AlertDescription, ContentType, Error, InvalidMessage};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use self::keys::{Key, Schedule};
use self::received::{Content, Received};
use self::sealed::Sealed;

/// Bytes before the content of a record: type, version, length.
const HEADER: usize = 5;

/// Most bytes of content in a record.
const LONGEST: usize = 1 << 14;

/// Bytes of the tag behind it, for all three ciphers.
const TAG: usize = 16;

/// The handshake message by which a side goes on to its next key, without its last byte: whether the other is to do so, too (4.6.3).
const KEY_UPDATE: [u8; 4] = [24, 0, 0, 1];

/// Most records in a row that bring no data. A peer could keep a thread busy with them, and nobody above would hear of it.
const MOST_IDLE: u8 = 32;

/// A connection whose handshake is done. What is written may wait here until it is flushed.
///
/// What breaks the protocol, and an alert of the peer, is [`io::ErrorKind::InvalidData`] with a [`rustls::Error`], from then on and in
/// both directions. An end without the peer's word is [`io::ErrorKind::UnexpectedEof`]: anybody can forge that.
#[derive(Debug)]
pub struct TlsStream<S> {
    socket: S,
    records: Records,
    peer_certificates: Option<Vec<CertificateDer<'static>>>,
}

/// Both directions, without I/O.
#[derive(Debug)]
struct Records {
    schedule: Schedule,
    received: Received,
    /// Of what is received.
    key: Key,
    sealed: Sealed,
    /// How many came in a row without data.
    idle: u8,
    /// How receiving has ended.
    end: Option<Result<(), Error>>,
}

// === impl TlsStream ===

impl<S> TlsStream<S> {
    /// What it runs on.
    pub const fn socket(&self) -> &S {
        &self.socket
    }

    /// The chain that the peer has shown, its own certificate first; `None` if it showed none.
    pub fn peer_certificates(&self) -> Option<&[CertificateDer<'static>]> {
        self.peer_certificates.as_deref()
    }
}

impl<S: AsyncWrite + Unpin> TlsStream<S> {
    /// Gives the socket all that is sealed.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let sealed = &mut self.records.sealed;
        while !sealed.unsent().is_empty() {
            match ready!(Pin::new(&mut self.socket).poll_write(context, sealed.unsent()))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => sealed.advance(sent),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for TlsStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, room) = (self.get_mut(), buffer.remaining());
        loop {
            this.records.open(buffer);
            if buffer.remaining() < room || room == 0 {
                return Poll::Ready(Ok(()));
            }
            match this.records.end.clone() {
                None => ready!(this.records.received.poll_fill(&mut this.socket, context))?,
                Some(Ok(())) => return Poll::Ready(Ok(())),
                Some(Err(error)) => {
                    let _ = this.poll_send(context); // the alert, if the socket has room
                    return Poll::Ready(Err(invalid(error)));
                }
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TlsStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_send(context))?;
        let taken = this.records.seal(parts)?;
        let _ = this.poll_send(context)?; // the rest goes with the next write or flush
        Poll::Ready(Ok(taken))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        self.records.sealed.shrink();
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.records.sealed.close(AlertDescription::CloseNotify);
        ready!(self.poll_send(context))?;
        match ready!(Pin::new(&mut self.socket).poll_shutdown(context)) {
            // The peer was faster.
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Poll::Ready(Ok(())),
            result => Poll::Ready(result),
        }
    }
}

// === impl Records ===

impl Records {
    /// Opens what was received, as far as `buffer` has room and the records are whole.
    fn open(&mut self, buffer: &mut ReadBuf<'_>) {
        while self.received.take_opened(buffer) && self.end.is_none() {
            match self.open_next(buffer) {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => {
                    self.sealed.close(alert_of(&error));
                    self.end = Some(Err(error));
                }
            }
        }
    }

    /// Whether there was a whole one.
    fn open_next(&mut self, buffer: &mut ReadBuf<'_>) -> Result<bool, Error> {
        let Some(content) = self.received.open(&mut self.key, buffer)? else { return Ok(false) };
        self.idle = if matches!(content, Content::Data(1..)) { 0 } else { self.idle + 1 };
        match content {
            _ if self.idle > MOST_IDLE => {
                return Err(rustls::PeerMisbehaved::TooManyEmptyFragments.into());
            }
            Content::Data(_) | Content::Alert(AlertDescription::UserCanceled) => {}
            Content::Alert(AlertDescription::CloseNotify) => self.end = Some(Ok(())),
            Content::Alert(alert) => {
                self.sealed.abandon();
                self.end = Some(Err(Error::AlertReceived(alert)));
            }
            Content::KeyUpdate { is_requested } => {
                self.key = self.schedule.next_to_open()?;
                if is_requested {
                    self.sealed.retire_key();
                }
            }
        }
        Ok(true)
    }

    /// Seals the first bytes of `parts`; how many.
    fn seal(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match &self.end {
            Some(Err(error)) => Err(invalid(error.clone())),
            _ if self.sealed.is_closed() => Err(io::ErrorKind::BrokenPipe.into()),
            _ => self.sealed.seal(parts, &mut self.schedule).map_err(|error| {
                self.sealed.abandon();
                invalid(error)
            }),
        }
    }
}

/// What the peer is told of its fault (6.2).
fn alert_of(error: &Error) -> AlertDescription {
    match error {
        Error::DecryptError => AlertDescription::BadRecordMac,
        Error::PeerSentOversizedRecord => AlertDescription::RecordOverflow,
        Error::InvalidMessage(InvalidMessage::MessageTooShort) => AlertDescription::DecodeError,
        _ => AlertDescription::UnexpectedMessage,
    }
}

/// Of a record of this type that has no place behind the handshake.
fn unexpected(got_type: ContentType) -> Error {
    Error::InappropriateMessage { expect_types: vec![ContentType::ApplicationData], got_type }
}

fn invalid(error: Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
