//! `ReadAhead`: how far the kernel reads ahead of, and around, a page that it misses.
//!
//! Who reads a file in sequence needs that large. But an open for reading and writing passes the pages by, so for it that concerns
//! only mappings, mostly those of databases, which touch a page here and there and lose all pages with each mmap(2).
//!
//! FUSE has no such setting for an open. The kernel takes that of the mount when an open has been answered (fs/open.c, `do_dentry_open`;
//! Documentation/ABI/testing/sysfs-class-bdi), so it is changed before the answer. Of opens of both kinds at one moment all get the
//! large one, unless the thread of one for reading does not run for [`WAKING`]. The wrong one costs time and nothing else.
//!
//! Not here: reading farther for a mapping that turns out to need it (`fs::pages::file::widening`).
//!
//! Lock order: `ReadAhead::inner` is a leaf; the write under it does not sleep on I/O.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use mfs::clock::since_boot;
use mfs::sync::Mutex;
use mfs::types::Access;

use crate::fs::pages::{NARROW, WIDE};

/// A thread whose open was answered is taken to have run after so long.
const WAKING: Duration = Duration::from_millis(10);

/// That of one mount.
#[derive(Debug, Default)]
pub(crate) struct ReadAhead {
    inner: Mutex<Option<Knob>>,
}

#[derive(Debug)]
struct Knob {
    /// `read_ahead_kb`.
    file: File,
    /// What it was set to last.
    bytes: u64,
    readers: Readers,
}

/// Who may yet take the setting for an open that only reads.
#[derive(Debug, Default)]
struct Readers {
    /// The thread that was answered last, and until when it may.
    last: (u32, Duration),
    /// Until when any other may.
    others: Duration,
}

// === impl ReadAhead ===

impl ReadAhead {
    /// Begins to set it for the mount with this number of its connection. Where that is not allowed it stays at the kernel's default.
    pub(crate) fn serve(&self, connection: u32) {
        let path = format!("/sys/class/bdi/0:{connection}/read_ahead_kb");
        match File::options().write(true).open(&path) {
            Ok(file) => {
                let knob = Knob { file, bytes: 0, readers: Readers::default() };
                self.inner.lock().insert(knob).set(WIDE);
            }
            Err(error) => {
                tracing::debug!(%path, %error, "the read-ahead stays at the kernel's default");
            }
        }
    }

    /// An open of the thread `tid` is about to be answered, of a file that the kernel is not given.
    pub(crate) fn opens(&self, (tid, access): (u32, Access)) {
        // It cannot be mapped.
        if !access.reads() {
            return;
        }
        if let Some(knob) = self.inner.lock().as_mut() {
            let bytes = knob.readers.admit(since_boot(), tid, access.writes());
            knob.set(bytes);
        }
    }
}

// === impl Knob ===

impl Knob {
    fn set(&mut self, bytes: u64) {
        if std::mem::replace(&mut self.bytes, bytes) != bytes
            && let Err(error) = self.file.write_at((bytes >> 10).to_string().as_bytes(), 0)
        {
            tracing::debug!(%error, "the read-ahead stays as it is");
        }
    }
}

// === impl Readers ===

impl Readers {
    /// The bytes for an open that is answered now. A thread that opens again is done with its last; 0 may be any.
    fn admit(&mut self, now: Duration, tid: u32, writes: bool) -> u64 {
        let (last, until) = self.last;
        let others = if tid == last && tid != 0 { self.others } else { self.others.max(until) };
        if writes {
            return if now < others { WIDE } else { NARROW };
        }
        *self = Self { last: (tid, now + WAKING), others };
        WIDE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_narrowed_unless_another_thread_was_just_answered_who_only_reads() {
        let after = |readers: &[u32], time, tid| {
            let mut all = Readers::default();
            assert!(readers.iter().all(|tid| all.admit(Duration::ZERO, *tid, false) == WIDE));
            all.admit(time, tid, true)
        };
        let at_once = |readers: &[u32], tid| after(readers, WAKING / 2, tid);
        assert_eq!([at_once(&[], 1), at_once(&[1, 1], 1), after(&[2, 1], WAKING, 1)], [NARROW; 3]);
        assert_eq!([at_once(&[2], 1), at_once(&[2, 1, 1], 1), at_once(&[0], 0)], [WIDE; 3]);
    }
}
