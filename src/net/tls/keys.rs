//! The keys of a connection: those in use with the numbers of their records, and where the next ones come from.

use std::fmt;

use aws_lc_rs::aead::{self, LessSafeKey, UnboundKey};
use rustls::client::ClientConnectionData;
use rustls::crypto::cipher::{Iv, Nonce};
use rustls::kernel::KernelConnection;
use rustls::server::ServerConnectionData;
use rustls::{ConnectionTrafficSecrets, Error};

/// Of one direction.
pub(super) struct Key {
    cipher: LessSafeKey,
    iv: Iv,
    /// The number of the next record.
    sequence: u64,
}

/// What rustls has left of a connection: it derives each key from the one before (RFC 8446, 7.2).
pub(super) enum Schedule {
    Client(KernelConnection<ClientConnectionData>),
    Server(KernelConnection<ServerConnectionData>),
}

// === impl Key ===

impl Key {
    pub(super) fn new((sequence, secrets): (u64, ConnectionTrafficSecrets)) -> Result<Self, Error> {
        use ConnectionTrafficSecrets::{Aes128Gcm, Aes256Gcm, Chacha20Poly1305};
        let unknown = || Error::General("the cipher is none of TLS 1.3".to_owned());
        let (algorithm, key, iv) = match secrets {
            Aes128Gcm { key, iv } => (&aead::AES_128_GCM, key, iv),
            Aes256Gcm { key, iv } => (&aead::AES_256_GCM, key, iv),
            Chacha20Poly1305 { key, iv } => (&aead::CHACHA20_POLY1305, key, iv),
            _ => return Err(unknown()),
        };
        let key = UnboundKey::new(algorithm, key.as_ref()).map_err(|_| unknown())?;
        Ok(Self { cipher: LessSafeKey::new(key), iv, sequence })
    }

    /// How many records it was used for.
    pub(super) const fn used(&self) -> u64 {
        self.sequence
    }

    /// What the next record takes. This is the only way to the cipher, so no nonce serves twice (5.3).
    pub(super) fn draw(&mut self) -> Result<(&LessSafeKey, aead::Nonce), Error> {
        let nonce = aead::Nonce::assume_unique_for_key(Nonce::new(&self.iv, self.sequence).0);
        self.sequence = self.sequence.checked_add(1).ok_or(Error::EncryptError)?;
        Ok((&self.cipher, nonce))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").field("sequence", &self.sequence).finish_non_exhaustive()
    }
}

// === impl Schedule ===

impl Schedule {
    /// The key of what is received after the peer's KeyUpdate.
    pub(super) fn next_to_open(&mut self) -> Result<Key, Error> {
        Key::new(match self {
            Self::Client(connection) => connection.update_rx_secret(),
            Self::Server(connection) => connection.update_rx_secret(),
        }?)
    }

    /// The key of what is sent after an own one.
    pub(super) fn next_to_seal(&mut self) -> Result<Key, Error> {
        Key::new(match self {
            Self::Client(connection) => connection.update_tx_secret(),
            Self::Server(connection) => connection.update_tx_secret(),
        }?)
    }

    /// For how many records one key is safe (5.5). `None` if the version is not 1.3, whose records are different.
    pub(super) fn limit(&self) -> Option<u64> {
        let suite = match self {
            Self::Client(connection) => connection.negotiated_cipher_suite(),
            Self::Server(connection) => connection.negotiated_cipher_suite(),
        };
        Some(suite.tls13()?.common.confidentiality_limit)
    }
}

impl fmt::Debug for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Schedule").finish_non_exhaustive()
    }
}
