//! `Conflicts`: who is yet to be told of a conflict copy, or of bytes that could not be written.
//!
//! close(2) says it, but often nobody listens: a shell does not, and the kernel drops the answer when a process ends or calls
//! dup2(2). So it is owed until an fsync(2) has told it, of that open, and the first of any: success there means that all
//! is on the disk.
//!
//! Lock order: `Conflicts::untold` is a leaf.

use std::collections::HashMap;

use mfs::sync::Mutex;
use mfs::types::Errno;

use super::backlog::Key;
use super::handle_map::Fh;

/// Most files of which it is remembered that something is to be told of them.
const MOST_FILES: usize = 4_096;

/// What is owed to whom.
#[derive(Debug, Default)]
pub(super) struct Conflicts {
    untold: Mutex<Untold>,
}

#[derive(Debug, Default)]
struct Untold {
    opens: HashMap<Fh, Owed>,
    /// Of files that nobody has open to write.
    files: HashMap<Key, Owed>,
    /// How often something was owed.
    count: u64,
}

#[derive(Debug, Clone, Copy)]
struct Owed {
    errno: Errno,
    file: Key,
    /// A close(2) of its writer has said it: no other does.
    is_said: bool,
    /// It is for its open alone (`Conflicts::settle`).
    is_settled: bool,
    /// Tells the older of two.
    order: u64,
}

// === impl Conflicts ===

impl Conflicts {
    /// For fsync(2): what became of the latest bytes that are not in the file, once.
    pub(super) fn tell(&self, fh: Fh, file: Key) -> Result<(), Errno> {
        let mut untold = self.untold.lock();
        let own = untold.opens.remove(&fh);
        let of_others = untold.opens.values().filter(|owed| owed.file == file && !owed.is_settled);
        let owed =
            own.or_else(|| untold.files.get(&file).into_iter().chain(of_others).next().copied());
        let Some(owed) = owed else { return Ok(()) };
        untold.settle(file);
        Err(owed.errno)
    }

    /// The same for close(2). Unless that is `by_writer` it may be a child's, so who goes on hears it again.
    pub(super) fn say(&self, fh: Fh, file: Key, by_writer: bool) -> Result<(), Errno> {
        let mut untold = self.untold.lock();
        let Untold { opens, files, .. } = &mut *untold;
        if let Some(owed) = files.get_mut(&file).filter(|owed| !owed.is_said) {
            opens.insert(fh, *owed);
            owed.is_said = true;
        }
        let Some(owed) = opens.get_mut(&fh).filter(|owed| !owed.is_said) else { return Ok(()) };
        owed.is_said = by_writer;
        Err(owed.errno)
    }

    /// Whether [`Self::say`] has something to say.
    pub(super) fn is_owing(&self, fh: Fh, file: Key) -> bool {
        let untold = self.untold.lock();
        untold.opens.get(&fh).into_iter().chain(untold.files.get(&file)).any(|owed| !owed.is_said)
    }

    /// An open is gone: what it was owed is left to an fsync(2) of its file.
    pub(super) fn forget(&self, fh: Fh) {
        let mut untold = self.untold.lock();
        if let Some(owed) = untold.opens.remove(&fh).filter(|owed| !owed.is_settled) {
            untold.leave(Owed { is_said: true, ..owed });
        }
    }

    /// A file was emptied, or an fsync(2) of it has failed: nothing is owed any more to who opens it later.
    pub(super) fn settle(&self, file: Key) {
        self.untold.lock().settle(file);
    }

    /// Owes an error to these opens of a file; without any, to who comes next.
    pub(super) fn owe(&self, file: Key, opens: Vec<Fh>, errno: Errno) {
        let mut untold = self.untold.lock();
        untold.count += 1;
        let owed = Owed { errno, file, is_said: false, is_settled: false, order: untold.count };
        if opens.is_empty() {
            untold.leave(owed);
        }
        untold.opens.extend(opens.into_iter().map(|open| (open, owed)));
    }
}

// === impl Untold ===

impl Untold {
    fn settle(&mut self, file: Key) {
        self.files.remove(&file);
        let of_file = self.opens.values_mut().filter(|owed| owed.file == file);
        of_file.for_each(|owed| owed.is_settled = true);
    }

    /// Notes it of its file. What was said, and then what is oldest, makes room: that file may be gone.
    fn leave(&mut self, owed: Owed) {
        let left = self.files.entry(owed.file).or_insert(owed);
        *left = Owed { is_said: left.is_said && owed.is_said, ..owed };
        if self.files.len() > MOST_FILES {
            let least = self.files.values().min_by_key(|owed| (!owed.is_said, owed.order));
            if let Some(file) = least.map(|owed| owed.file) {
                self.files.remove(&file);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use mfs::types::{InodeNo, NodeId};

    use super::*;

    fn file(number: usize) -> Key {
        (NodeId::from_digest([1; 32]), InodeNo::new(number as u64 + 2).expect("not 0"))
    }

    #[test]
    fn each_open_is_told_once() {
        let conflicts = Conflicts::default();
        let tell = |open| conflicts.tell(Fh(open), file(0));
        assert_eq!(tell(1), Ok(()));
        conflicts.owe(file(0), vec![Fh(1), Fh(2), Fh(3)], Errno::Io);
        conflicts.owe(file(0), vec![Fh(1)], Errno::NoSpc);
        assert_eq!((tell(1), tell(1)), (Err(Errno::NoSpc), Ok(())));
        assert_eq!(tell(2), Err(Errno::Io));
        conflicts.forget(Fh(3));
        assert_eq!(tell(1), Ok(()), "nor again when another is closed");
        conflicts.owe(file(0), Vec::new(), Errno::Io);
        assert_eq!((tell(4), tell(5)), (Err(Errno::Io), Ok(())), "who opens it next is told");
    }

    #[test]
    fn no_close_takes_away_what_fsync_has_to_tell() {
        let conflicts = Conflicts::default();
        let say = |open, by_writer| conflicts.say(Fh(open), file(0), by_writer).is_err();
        conflicts.owe(file(0), vec![Fh(1)], Errno::NoSpc);
        assert_eq!([say(1, false), say(1, true), say(1, true)], [true, true, false]);
        assert!(!conflicts.is_owing(Fh(1), file(0)));
        conflicts.forget(Fh(1));
        assert!(!say(2, true), "the next writer has lost nothing");
        assert_eq!(conflicts.tell(Fh(3), file(0)), Err(Errno::NoSpc));
        conflicts.owe(file(0), Vec::new(), Errno::Io);
        assert_eq!([say(4, false), say(5, false)], [true, false], "one open hears of it");
    }

    #[test]
    fn the_oldest_makes_room_and_an_emptied_file_lacks_nothing() {
        let conflicts = Conflicts::default();
        (0..=MOST_FILES).for_each(|number| conflicts.owe(file(number), Vec::new(), Errno::NoSpc));
        conflicts.settle(file(1));
        let told = [0, 1, 2, MOST_FILES].map(|number| conflicts.tell(Fh(1), file(number)).is_err());
        assert_eq!(told, [false, false, true, true]);
    }
}
