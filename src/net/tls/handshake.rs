//! The handshake: rustls does it, and is given one record at a time, so that it sees none of those that follow.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;

use rustls::client::{ClientConfig, ClientConnectionData, UnbufferedClientConnection};
use rustls::pki_types::ServerName;
use rustls::server::{ServerConfig, ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{ConnectionState, EncodeError, EncodeTlsData, UnbufferedStatus};
use rustls::{
    CommonState, Error, ExtractedSecrets, InvalidMessage, PeerIncompatible, PeerMisbehaved,
};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use super::keys::{Key, Schedule};
use super::received::Received;
use super::sealed::Sealed;
use super::{Records, TlsStream, invalid};

/// Most records of one handshake, which usually has fewer than ten. rustls 0.23 tries those that it takes for refused early data
/// again with each that follows, and does not count empty ones: 26,000 of them from a stranger would keep a thread for seconds.
const MOST_RECORDS: usize = 256;

/// What rustls has twice, for clients and for servers.
trait Side {
    type Data;

    fn common(&self) -> &CommonState;

    fn process<'c, 'i>(&'c mut self, records: &'i mut [u8])
    -> UnbufferedStatus<'c, 'i, Self::Data>;

    fn finish(self) -> Result<(ExtractedSecrets, Schedule), Error>;
}

/// One under way, without I/O.
struct Handshake<C> {
    side: C,
    received: Received,
    /// How many bytes of those rustls has seen, and wants to see again: a message may have several records.
    shown: usize,
    /// How many records it was shown.
    records: usize,
    /// What it has to say.
    said: Vec<u8>,
}

// === impl TlsStream ===

impl<S: AsyncRead + AsyncWrite + Unpin> TlsStream<S> {
    /// Shakes hands as the client, by a configuration of [`Credentials`](crate::identity::Credentials). That the server refuses this
    /// side's certificate shows with the first reading. Has no deadline.
    ///
    /// # Errors
    /// The socket's; [`io::ErrorKind::InvalidData`] with the [`rustls::Error`] of a refusal.
    pub async fn connect(
        socket: S,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> io::Result<Self> {
        Self::shake_hands(socket, UnbufferedClientConnection::new(config, name).map_err(invalid)?)
            .await
    }

    /// The same as the server.
    ///
    /// # Errors
    /// As [`Self::connect`].
    pub async fn accept(socket: S, config: Arc<ServerConfig>) -> io::Result<Self> {
        Self::shake_hands(socket, UnbufferedServerConnection::new(config).map_err(invalid)?).await
    }

    async fn shake_hands(mut socket: S, side: impl Side) -> io::Result<Self> {
        let mut handshake =
            Handshake { side, received: Received::new(), shown: 0, records: 0, said: Vec::new() };
        loop {
            let advanced = handshake.advance();
            // Of a refusal it is the alert.
            let sent = socket.write_all(&std::mem::take(&mut handshake.said)).await;
            advanced.map_err(invalid)?;
            sent?;
            socket.flush().await?;
            if !handshake.side.common().is_handshaking() {
                break;
            }
            poll_fn(|context| handshake.received.poll_fill(&mut socket, context)).await?;
        }
        let peer_certificates = handshake.side.common().peer_certificates().map(<[_]>::to_vec);
        Ok(Self { socket, records: handshake.finish().map_err(invalid)?, peer_certificates })
    }
}

// === impl Handshake ===

impl<C: Side> Handshake<C> {
    /// Goes on until it is over, or more has to come.
    fn advance(&mut self) -> Result<(), Error> {
        loop {
            match self.step() {
                Ok(true) => {}
                Ok(false) if !self.side.common().is_handshaking() => return Ok(()),
                Ok(false) => match self.received.whole(self.shown)? {
                    Some(_) if self.records == MOST_RECORDS => {
                        return Err(InvalidMessage::HandshakePayloadTooLarge.into());
                    }
                    Some(length) => {
                        (self.shown, self.records) = (self.shown + length, self.records + 1)
                    }
                    None => return Ok(()),
                },
                Err(error) => {
                    while self.side.common().wants_write() && self.step().is_ok() {}
                    return Err(error);
                }
            }
        }
    }

    /// Whether there may be more to do with what it was shown.
    fn step(&mut self) -> Result<bool, Error> {
        let shown = &mut self.received.sealed()[..self.shown];
        let UnbufferedStatus { discard, state } = self.side.process(shown);
        let goes_on = state.and_then(|state| match state {
            ConnectionState::EncodeTlsData(mut record) => {
                encode(&mut record, &mut self.said).map(|()| true)
            }
            ConnectionState::TransmitTlsData(records) => {
                records.done(); // they leave before anything else does
                Ok(true)
            }
            ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_) => Ok(false),
            // Data, or the peer has taken its leave.
            _ => Err(Error::HandshakeNotComplete),
        });
        self.received.discard(discard);
        self.shown -= discard;
        goes_on
    }

    fn finish(self) -> Result<Records, Error> {
        if self.shown > 0 {
            return Err(PeerMisbehaved::KeyEpochWithPendingFragment.into());
        }
        let (ExtractedSecrets { tx, rx }, schedule) = self.side.finish()?;
        let limit = schedule.limit().ok_or(PeerIncompatible::ServerDoesNotSupportTls12Or13)?;
        let (key, sealed) = (Key::new(rx)?, Sealed::new(Key::new(tx)?, limit));
        Ok(Records { schedule, received: self.received, key, sealed, idle: 0, end: None })
    }
}

/// Appends a record, whose length rustls tells only by refusing less room.
fn encode<Data>(record: &mut EncodeTlsData<'_, Data>, said: &mut Vec<u8>) -> Result<(), Error> {
    let start = said.len();
    if let Err(EncodeError::InsufficientSize(short)) = record.encode(&mut []) {
        said.resize(start + short.required_size, 0);
    }
    record.encode(&mut said[start..]).map(drop).map_err(|error| Error::General(error.to_string()))
}

// === impl Side ===

impl Side for UnbufferedClientConnection {
    type Data = ClientConnectionData;

    fn common(&self) -> &CommonState {
        self
    }

    fn process<'c, 'i>(
        &'c mut self,
        records: &'i mut [u8],
    ) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(records)
    }

    fn finish(self) -> Result<(ExtractedSecrets, Schedule), Error> {
        let (secrets, connection) = self.dangerous_into_kernel_connection()?;
        Ok((secrets, Schedule::Client(connection)))
    }
}

impl Side for UnbufferedServerConnection {
    type Data = ServerConnectionData;

    fn common(&self) -> &CommonState {
        self
    }

    fn process<'c, 'i>(
        &'c mut self,
        records: &'i mut [u8],
    ) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(records)
    }

    fn finish(self) -> Result<(ExtractedSecrets, Schedule), Error> {
        let (secrets, connection) = self.dangerous_into_kernel_connection()?;
        Ok((secrets, Schedule::Server(connection)))
    }
}
