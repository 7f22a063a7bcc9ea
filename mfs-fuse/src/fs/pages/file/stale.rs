//! `Stale`: what a READ has brought that may not be kept.

use bytes::Bytes;

use super::{Fill, FillNo, Range};
use crate::fs::pages::base::Base;

/// The pages of one READ, until they are dropped.
#[derive(Debug)]
pub(super) struct Stale {
    pub(super) number: FillNo,
    pub(super) range: Range,
    pub(super) base: Base,
    /// What the kernel has let go of by itself, and has read again under a lease.
    replaced: Vec<Range>,
}

// === impl Stale ===

impl Stale {
    pub(super) fn new(fill: &Fill, data: &Bytes) -> Self {
        let base = Base::new(fill.range.start, data.clone());
        Self { number: fill.number, range: fill.range.clone(), base, replaced: Vec::new() }
    }

    pub(super) const fn overlaps(&self, range: &Range) -> bool {
        self.range.start < range.end && range.start < self.range.end
    }

    /// These bytes have come again, and may be kept. A store there that makes a byte what it is in the base is a change.
    pub(super) fn replace(&mut self, range: &Range) {
        if self.overlaps(range) && !self.replaced.contains(range) {
            self.replaced.push(range.clone());
        }
    }

    /// Whether the kernel's page at this offset may be one of these.
    pub(super) fn has(&self, at: u64) -> bool {
        self.range.contains(&at) && !self.replaced.iter().any(|range| range.contains(&at))
    }
}
