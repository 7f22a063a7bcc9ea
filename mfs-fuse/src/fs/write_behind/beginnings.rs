//! `Beginnings`: the first bytes of a file that is opened for reading and writing come with that, for a thread that has read those of
//! its last ones. So do programs that change records or headers, and dbench.
//!
//! Not for others: the bytes would be sent in vain, and the file get a new time of access.

use bytes::Bytes;
use mfs::clock::since_boot;
use mfs::lease::Stamp;
use mfs::types::op::{self, MAX_BEGINNING};
use mfs::types::{Access, OpenFlags};
use mfs::wire::features;

use super::{Key, MountedFs};
use crate::fs::Place;
use crate::fs::backing::Backing;
use crate::fs::by_thread::ByThread;
use crate::fs::handle_map::OpenFile;
use crate::fs::process::Asker;

/// So many openings ask after one that was read: programs open a file once just to see whether they can.
const TRUSTED: u8 = 2;

/// Of each thread, how many more of its openings ask.
#[derive(Debug, Default)]
pub(super) struct Beginnings(ByThread<u8>);

// === impl Beginnings ===

impl Beginnings {
    /// A thread opens a file. Whether it asks.
    fn opens(&self, thread: u32) -> bool {
        let spend = |left: &mut u8| std::mem::replace(left, left.saturating_sub(1)) > 0;
        self.0.with(thread, spend) == Some(true)
    }

    /// The beginning of a file is read that it has opened.
    fn was_read(&self, thread: u32) {
        self.0.note(thread, |left| *left = TRUSTED);
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// The flag that asks for the beginning of a file, if that is likely to be read.
    pub(in crate::fs) fn ask_for_beginning(
        &self,
        asker: Asker,
        place: &Place,
        call: &op::Open,
    ) -> OpenFlags {
        let asks = call.access == Access::ReadWrite
            && !call.flags.intersects(OpenFlags::TRUNCATE | OpenFlags::AT_ONCE)
            && matches!(place.backing, Backing::Remote(_))
            && self.cache.node(place.node).has(features::WHOLE)
            && self.cache.behind.beginnings.opens(asker.tid);
        if asks { OpenFlags::WHOLE } else { OpenFlags::empty() }
    }

    /// It has come with the answer to a request of `stamp`. To be called when the attributes that came with it are remembered: if
    /// those are true still, so is this.
    pub(in crate::fs) fn take_beginning(&self, key: Key, stamp: Stamp, data: &Bytes) {
        if data.is_empty() {
            return;
        }
        let (behind, cache, now) = (&self.cache.behind, self.cache.node(key.0), since_boot());
        let mut files = behind.files.lock();
        let Some(file) = files.get_mut(&key).filter(|file| file.leased) else { return };
        if !file.is_busy() && cache.has_kept_attr(now, stamp, key.1) {
            file.look(now, key, &cache, &behind.seen_bytes);
            file.seen.iter_mut().for_each(|seen| seen.add_read(seen.age(), 0, data));
        }
    }

    /// Takes note of a reading through an open for writing.
    pub(super) fn note_beginning(&self, open: &OpenFile, offset: u64) {
        let home = open.home_open().filter(|_| offset < MAX_BEGINNING.into());
        if let Some(opener) = home.and_then(|home| home.used().take_opener()) {
            self.cache.behind.beginnings.was_read(opener);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_asks_as_long_as_it_reads_every_other_file() {
        let beginnings = Beginnings::default();
        let asked = |thread| [(); 3].map(|()| beginnings.opens(thread));
        assert_eq!(asked(1), [false; 3]);
        beginnings.was_read(1);
        assert_eq!(asked(2), [false; 3]);
        assert_eq!(asked(1), [true, true, false]);
    }
}
