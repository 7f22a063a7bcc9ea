//! `Sealed`: what is written, as records, until the socket has taken them.

use std::fmt;
use std::io::IoSlice;
use std::ops::Range;

use aws_lc_rs::aead::Aad;
use rustls::{AlertDescription, ContentType, Error};

use super::keys::{Key, Schedule};
use super::{HEADER, KEY_UPDATE, LONGEST, TAG};

/// How many bytes are sealed before the socket gets them. Each of those calls may wake the peer.
const AT_ONCE: usize = 256 << 10;

/// Room that a connection keeps while it has nothing to send; a node may have thousands.
const KEPT: usize = 32 << 10;

/// The levels of alerts (RFC 8446, 6).
const WARNING: u8 = 1;
const FATAL: u8 = 2;

/// Records for the socket.
pub(super) struct Sealed {
    bytes: Vec<u8>,
    unsent: Range<usize>,
    /// `None` after the last record.
    key: Option<Key>,
    /// For how many records one key may serve.
    pub(super) limit: u64,
    /// The peer wants another key before more data.
    is_retired: bool,
}

/// What is left of the parts of a write.
struct Parts<'a> {
    first: &'a [u8],
    others: &'a [IoSlice<'a>],
}

// === impl Sealed ===

impl Sealed {
    pub(super) const fn new(key: Key, limit: u64) -> Self {
        Self { bytes: Vec::new(), unsent: 0..0, key: Some(key), limit, is_retired: false }
    }

    /// What the socket is to get next.
    pub(super) fn unsent(&self) -> &[u8] {
        &self.bytes[self.unsent.clone()]
    }

    /// It has taken so many bytes.
    pub(super) fn advance(&mut self, sent: usize) {
        self.unsent.start += sent;
        if self.unsent.is_empty() {
            self.unsent = 0..0;
        }
    }

    /// Gives back the room that large data has needed. All must have been sent.
    pub(super) fn shrink(&mut self) {
        debug_assert!(self.unsent.is_empty());
        if self.bytes.len() > KEPT {
            self.bytes = Vec::new();
        }
    }

    /// However often that is asked for, one KeyUpdate answers it (4.6.3).
    pub(super) const fn retire_key(&mut self) {
        self.is_retired = true;
    }

    /// Seals the first bytes of `parts`; how many. Small parts share a record.
    ///
    /// # Errors
    /// It is closed, or the library has failed; it is of no use afterwards.
    pub(super) fn seal(
        &mut self,
        parts: &[IoSlice<'_>],
        schedule: &mut Schedule,
    ) -> Result<usize, Error> {
        let all = parts.iter().map(|part| part.len()).fold(0, usize::saturating_add).min(AT_ONCE);
        self.reserve(all + all.div_ceil(LONGEST) * (HEADER + 1 + TAG));
        let mut parts = Parts { first: &[], others: parts };
        for done in (0..all).step_by(LONGEST) {
            // The last record of a key is the one that ends it.
            if self.is_retired || self.key.as_ref().is_some_and(|key| key.used() + 1 >= self.limit)
            {
                self.say(ContentType::Handshake, &[&KEY_UPDATE[..], &[0]].concat())?;
                (self.key, self.is_retired) = (Some(schedule.next_to_seal()?), false);
            }
            self.add(ContentType::ApplicationData, &mut parts, LONGEST.min(all - done))?;
        }
        Ok(all)
    }

    /// Seals the last record, unless there was one.
    pub(super) fn close(&mut self, alert: AlertDescription) {
        let level = if alert == AlertDescription::CloseNotify { WARNING } else { FATAL };
        // Without it the peer finds the connection cut.
        let _ = self.say(ContentType::Alert, &[level, alert.into()]);
        self.abandon();
    }

    /// Seals nothing more.
    pub(super) fn abandon(&mut self) {
        self.key = None;
    }

    /// Whether nothing more is sealed.
    pub(super) const fn is_closed(&self) -> bool {
        self.key.is_none()
    }

    /// Adds a record of a short message.
    pub(super) fn say(&mut self, kind: ContentType, message: &[u8]) -> Result<(), Error> {
        self.add(kind, &mut Parts { first: message, others: &[] }, message.len())
    }

    fn reserve(&mut self, length: usize) {
        self.bytes.resize(self.bytes.len().max(self.unsent.end + length), 0);
    }

    /// Adds a record of the next `length` bytes, which `parts` must have; of [`LONGEST`] at most.
    fn add(
        &mut self,
        kind: ContentType,
        parts: &mut Parts<'_>,
        length: usize,
    ) -> Result<(), Error> {
        let body = length + 1 + TAG;
        let [high, low] = u16::try_from(body).map_err(|_| Error::EncryptError)?.to_be_bytes();
        let header = [ContentType::ApplicationData.into(), 3, 3, high, low];
        self.reserve(HEADER + body);
        let (cipher, nonce) = self.key.as_mut().ok_or(Error::EncryptError)?.draw()?;
        let (head, rest) = self.bytes[self.unsent.end..][..HEADER + body].split_at_mut(HEADER);
        head.copy_from_slice(&header);
        let ((place, tail), header, kind) =
            (rest.split_at_mut(length), Aad::from(header), [kind.into()]);
        let first = parts.take(length);
        let sealed = if first.len() == length {
            cipher.seal_out_of_place_scatter(nonce, header, first, place, &kind, tail)
        } else {
            let (mut piece, mut filled) = (first, 0);
            while !piece.is_empty() {
                place[filled..][..piece.len()].copy_from_slice(piece);
                filled += piece.len();
                piece = parts.take(length - filled);
            }
            cipher.seal_in_place_scatter(nonce, header, place, &kind, tail)
        };
        sealed.map_err(|_| Error::EncryptError)?;
        self.unsent.end += HEADER + body;
        Ok(())
    }
}

impl fmt::Debug for Sealed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sealed").field("unsent", &self.unsent).finish_non_exhaustive()
    }
}

// === impl Parts ===

impl<'a> Parts<'a> {
    /// The next bytes that lie together, up to so many; none only at the end, or if none are wanted.
    fn take(&mut self, most: usize) -> &'a [u8] {
        while let ([], [next, others @ ..]) = (self.first, self.others) {
            (self.first, self.others) = (next, others);
        }
        let (taken, rest) = self.first.split_at(most.min(self.first.len()));
        self.first = rest;
        taken
    }
}
