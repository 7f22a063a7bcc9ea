//! `Parts`: what was written to a file and is kept back, as the messages that will carry it.
//!
//! They are under way together, so that the wire carries one while the home writes the one before. Each lies wholly
//! behind those before it in the file: whichever of them has to be sent again undoes nothing of another.

use bytes::BytesMut;
use mfs::types::op::{MAX_IO, MAX_PIECES, Piece};

/// Most bytes of one part.
pub(super) const PART: usize = 1 << 20;

/// Most parts. A recall waits for these, and for as many that are under way (`window`).
pub(super) const MOST: usize = 12;

/// The parts, in the order in which they were written.
#[derive(Debug, Default)]
pub(super) struct Parts {
    parts: Vec<Part>,
    /// Where in the file those before the last end.
    floor: u64,
    /// Where all end.
    end: u64,
}

#[derive(Debug, Default)]
struct Part {
    pieces: Vec<(u64, BytesMut)>,
    bytes: usize,
}

// === impl Parts ===

impl Parts {
    /// Adds a write of [`PART`] bytes at most after all others, if there is room. A second part, or a further one, is begun
    /// only if `must_wait` says that what is here cannot leave yet.
    pub(super) fn add(
        &mut self,
        offset: u64,
        data: &[u8],
        must_wait: impl FnOnce() -> bool,
    ) -> bool {
        let last = self.parts.last_mut().filter(|_| offset >= self.floor);
        if !last.is_some_and(|part| part.add(offset, data)) {
            let may_follow = || self.parts.len() < MOST && offset >= self.end && must_wait();
            if !self.is_empty() && !may_follow() {
                return false;
            }
            self.floor = self.end;
            self.parts.push(Part { pieces: vec![(offset, data.into())], bytes: data.len() });
        }
        self.end = self.end.max(offset.saturating_add(data.len() as u64));
        true
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// The offset after the last byte in the file that was written; 0 if none was.
    pub(super) const fn end(&self) -> u64 {
        self.end
    }

    /// How many bytes were written.
    pub(super) fn bytes(&self) -> usize {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    /// The pieces of each message.
    pub(super) fn into_pieces(self) -> Vec<Vec<Piece>> {
        let piece = |(offset, data): (u64, BytesMut)| Piece { offset, data: data.freeze() };
        self.parts.into_iter().map(|part| part.pieces.into_iter().map(piece).collect()).collect()
    }
}

// === impl Part ===

impl Part {
    fn add(&mut self, offset: u64, data: &[u8]) -> bool {
        let follows =
            |(start, before): &&mut (u64, BytesMut)| *start + before.len() as u64 == offset;
        if self.bytes + data.len() > PART {
            return false;
        }
        let is_full = self.pieces.len() > MAX_PIECES;
        match self.pieces.last_mut().filter(follows) {
            Some((_, before)) => before.extend_from_slice(data),
            None if is_full => return false,
            None => self.pieces.push((offset, data.into())),
        }
        self.bytes += data.len();
        true
    }
}

const _: () = assert!(PART <= MAX_IO as usize);

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: u64 = PART as u64;

    #[test]
    fn parts_gather_only_while_they_cannot_leave() {
        let (mut parts, data) = (Parts::default(), vec![7; PART]);
        assert!(parts.add(0, &data, || false));
        assert!(!parts.add(STEP, &data, || false));
        let added = (1..99).take_while(|part| parts.add(part * STEP, &data, || true)).count();
        assert_eq!(added, MOST - 1);
        assert_eq!((parts.bytes(), parts.end()), (MOST * PART, MOST as u64 * STEP));
        let offsets: Vec<_> = parts.into_pieces().iter().map(|part| part[0].offset).collect();
        assert_eq!(offsets, (0..MOST as u64).map(|part| part * STEP).collect::<Vec<_>>());
    }

    #[test]
    fn no_part_reaches_into_one_before_it() {
        let mut parts = Parts::default();
        assert!(parts.add(STEP, &vec![7; PART], || true));
        assert!(!parts.add(2 * STEP - 1, b"over", || true));
        assert!(parts.add(2 * STEP, b"after", || true));
        assert!(!parts.add(2 * STEP - 1, b"over", || true));
        assert!(parts.add(2 * STEP, b"again", || true), "within one part there is an order");
        assert_eq!(parts.into_pieces().iter().map(Vec::len).collect::<Vec<_>>(), [1, 2]);
    }
}
