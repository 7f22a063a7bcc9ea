//! `Writes`: what programs write(2) into a file of which the kernel keeps pages, as databases do that read through a mapping.
//!
//! The kernel does not change those pages. It drops them before it asks (fs/fuse/file.c, `fuse_direct_io`), and reads them anew at the
//! next fault. So what was written is remembered in their place, and under their lease, until it does. No page is both here and in
//! the kernel: nobody can have stored into one that is here.

use std::collections::BTreeMap;

use bytes::Bytes;
use mfs::types::{DataVersion, InodeNo, Leases};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{FilePages, FillNo, PAGE, Range};

/// Most pages of one file that are remembered: 8 MiB.
const MOST: usize = 2_048;

/// A permit for each page that may be remembered, of all files.
static ROOM: Semaphore = Semaphore::const_new(8 * MOST);

/// Those of one file.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// How many are under way.
    count: usize,
    /// The last READ that was under way during one, and may have brought what was there before it.
    crossed: FillNo,
    /// How often one has begun, or anything else has happened that may have changed the file.
    events: u64,
    /// Whole pages, by their offsets.
    pages: BTreeMap<u64, (Box<[u8]>, SemaphorePermit<'static>)>,
}

/// One that has begun.
#[derive(Debug)]
pub(in crate::fs::pages) struct Write {
    offset: u64,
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

    /// Forgets the pages that have any of these bytes.
    pub(super) fn forget(&mut self, range: &Range) {
        let first = range.start - range.start % PAGE as u64;
        self.pages.extract_if(first..range.end, |_, _| true).for_each(drop);
    }

    fn remember(&mut self, offset: u64, data: &[u8]) {
        let Some(first) = offset.checked_next_multiple_of(PAGE as u64) else { return };
        let pages = data.get((first - offset) as usize..).unwrap_or_default().chunks_exact(PAGE);
        // Nobody has wanted the others so far.
        if self.pages.len() + pages.len() > MOST {
            self.pages.clear();
        }
        for (at, page) in (first..u64::MAX).step_by(PAGE).zip(pages) {
            let Ok(room) = ROOM.try_acquire() else { return };
            self.pages.insert(at, (page.into(), room));
        }
    }
}

// === impl FilePages ===

impl FilePages {
    /// This mount begins to write these bytes. Says the kernel's numbers under which their pages are to be dropped first: one may have
    /// been read since the kernel did so, and what is stored into that would be written back with all of it, over this write.
    pub(in crate::fs::pages) fn begin_write(&mut self, range: &Range) -> (Write, Vec<InodeNo>) {
        let numbers = if self.may_be_stored_into() { self.numbers() } else { Vec::new() };
        let is_alone = self.is_calm() && self.fills.is_empty();
        let writes = &mut self.writes;
        writes.forget(range);
        writes.crossed = self.last_fill;
        writes.count += 1;
        writes.events += 1;
        let alone = is_alone.then_some((self.last_fill, writes.events));
        (Write { offset: range.start, alone }, numbers)
    }

    /// It has written this, or kept it back. Whether nothing else has happened with the pages meanwhile.
    pub(in crate::fs::pages) fn has_written(&mut self, write: &Write, data: &[u8]) -> bool {
        let is_alone = write.alone == Some((self.last_fill, self.writes.events));
        if is_alone {
            self.writes.remember(write.offset, data);
        }
        is_alone
    }

    /// A write is over.
    pub(in crate::fs::pages) const fn end_write(&mut self) {
        self.writes.count = self.writes.count.saturating_sub(1);
        self.writes.crossed = self.last_fill;
    }

    /// A whole READ for the kernel's file `ino`, if all of its pages are remembered.
    pub(in crate::fs::pages) fn refill(&mut self, ino: InodeNo, range: &Range) -> Option<Bytes> {
        let pages = self.writes.pages.range(range.clone());
        let is_whole = self.writes.pages.contains_key(&range.start)
            && (pages.clone().count() * PAGE) as u64 == range.end - range.start;
        if !is_whole || !self.is_calm() || !self.numbers.contains(&ino) {
            return None;
        }
        let data = pages.map(|(_, (page, _))| &page[..]).collect::<Vec<_>>().concat();
        self.writes.forget(range);
        self.is_resized = false;
        self.last_fill += 1;
        Some(data.into())
    }

    /// What was written, or is being written, may not be what the file has any more.
    pub(in crate::fs::pages) fn outdate(&mut self) {
        self.writes.events += 1;
        self.writes.pages.clear();
    }

    /// Whether its pages are calm, and this version of it is the one that this mount has found or left.
    pub(in crate::fs::pages) fn has_made(&self, version: DataVersion) -> bool {
        self.is_calm() && self.version == Some(version)
    }

    /// Whether its pages are in use, are this mount's alone and are going to stay, and nothing is being written past them.
    fn is_calm(&self) -> bool {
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
