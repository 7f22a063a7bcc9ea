//! `Writes`: what programs write(2) into a file of which the kernel keeps pages, as databases do that read through a mapping.
//!
//! The kernel does not change those pages. It drops them before it asks (fs/fuse/file.c, `fuse_direct_io`), and reads them anew at the
//! next fault. So what was written is copied in their place (`copies`), if nothing else has happened with the pages meanwhile.

use bytes::Bytes;
use mfs::types::{DataVersion, InodeNo, Leases};

use super::{FilePages, FillNo, Range};

/// Those of one file.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// How many are under way.
    count: usize,
    /// The last READ that was under way during one, and may have brought what was there before it.
    crossed: FillNo,
    /// How often one has begun, or anything else has happened that may have changed the file.
    events: u64,
}

/// One that has begun.
#[derive(Debug)]
pub(in crate::fs::pages) struct Write {
    offset: u64,
    /// The copies of the pages that it changes a part of.
    edges: Vec<(u64, Bytes)>,
    /// The last READ and the events so far, if nothing else was under way with the pages.
    alone: Option<(FillNo, u64)>,
}

// === impl Writes ===

impl Writes {
    pub(super) const fn are_done(&self) -> bool {
        self.count == 0
    }

    /// Whether a READ that ends now may have brought what was there before one of them.
    pub(super) const fn cross(&self, fill: FillNo) -> bool {
        self.count > 0 || fill <= self.crossed
    }

    /// Something has happened that may have changed the file.
    pub(super) const fn disturb(&mut self) {
        self.events += 1;
    }
}

// === impl FilePages ===

impl FilePages {
    /// This mount begins to write these bytes. Says the kernel's numbers under which their pages are to be dropped first: one may have
    /// been read since the kernel did so, and what is stored into that would be written back with all of it, over this write.
    pub(in crate::fs::pages) fn begin_write(&mut self, range: &Range) -> (Write, Vec<InodeNo>) {
        let numbers = if self.may_be_stored_into() { self.numbers() } else { Vec::new() };
        let is_alone = self.is_calm() && self.fills.is_empty();
        let edges = self.copies.take(range);
        let writes = &mut self.writes;
        writes.crossed = self.last_fill;
        writes.count += 1;
        writes.disturb();
        let alone = is_alone.then_some((self.last_fill, writes.events));
        (Write { offset: range.start, edges, alone }, numbers)
    }

    /// It has written this, or kept it back. Whether nothing else has happened with the pages meanwhile.
    pub(in crate::fs::pages) fn has_written(&mut self, write: &Write, data: &[u8]) -> bool {
        let is_alone = write.alone == Some((self.last_fill, self.writes.events));
        if is_alone {
            self.copies.add_written(write.offset, data, &write.edges);
        }
        is_alone
    }

    /// A write is over.
    pub(in crate::fs::pages) const fn end_write(&mut self) {
        self.writes.count = self.writes.count.saturating_sub(1);
        self.writes.crossed = self.last_fill;
    }

    /// Whether its pages are calm, and this version of it is the one that this mount has found or left.
    pub(in crate::fs::pages) fn has_made(&self, version: DataVersion) -> bool {
        self.is_calm() && self.version == Some(version)
    }

    /// Whether its pages are in use, are this mount's alone and are going to stay, and nothing is being written past them.
    pub(super) fn is_calm(&self) -> bool {
        self.is_open()
            && self.held.contains(Leases::DATA_WRITE)
            && self.is_settled()
            && self.writes.are_done()
    }
}

// === impl Write ===

impl Write {
    /// Whether nothing else was under way with the pages when it began.
    pub(in crate::fs::pages) const fn is_alone(&self) -> bool {
        self.alone.is_some()
    }
}
