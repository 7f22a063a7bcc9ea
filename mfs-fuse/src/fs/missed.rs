//! Files that are gone between being looked up and being used, twice in a row.
//!
//! The kernel looks a name up and then opens what it has found. If the file was replaced in between, the home
//! answers ESTALE, and the kernel does both once more; a second ESTALE goes to the program. On one machine
//! what was looked up cannot vanish. So a thread that has missed once has its next lookups done by the home,
//! which keeps what it finds for a moment, whoever removes it: a local process can replace a name faster than
//! any message travels.
//!
//! What a thread has found by then it has, even if the name leads elsewhere since (`fs::found`): it would be sent to
//! look for ever. That holds for the rest of its system call, which may ask about the file several times: open(2) by who does not own
//! it asks for its attributes and then for its access control list.
//!
//! Lock order: `Misses::by_thread` is a leaf.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mfs::clock::since_boot;
use mfs::sync::Mutex;
use mfs::types::{Attr, Errno, FileKind, InodeNo};

use super::MountedFs;
use super::process::Asker;

/// How long a thread takes at most to look up its path once more. Each name in it is a round trip then, after which the
/// thread waits for a processor.
const SOON: Duration = Duration::from_secs(5);

/// Most files that are remembered of one thread: the directories of two paths.
const MOST_FILES: usize = 64;

/// The threads that have missed a file, by their number in the kernel.
#[derive(Debug, Default)]
pub(super) struct Misses {
    /// Most lookups are those of nobody who has missed anything.
    any: AtomicBool,
    by_thread: Mutex<HashMap<u32, Miss>>,
}

#[derive(Debug, Default)]
struct Miss {
    at: Duration,
    /// What it was answered ESTALE for, or would have been, and when; the latest first. One call may pass several such.
    files: Vec<(InodeNo, Duration)>,
    /// What it has looked up since, and is about to use.
    has: Option<Had>,
    /// The file that it has looked up since within link(2), which goes along the second path before it uses that.
    links: Option<InodeNo>,
    /// The system call, with its arguments, in which it was last sent back for a name in doubt.
    call: Option<String>,
}

/// What the kernel asks about a file that it has come to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Use {
    Attributes,
    Xattr,
    Other,
}

/// A file that a thread has looked up after a miss.
#[derive(Debug)]
struct Had {
    file: InodeNo,
    /// What it has asked about it first, and in which system call, with its arguments.
    first: Option<(Use, Option<String>)>,
}

// === impl Had ===

impl Had {
    /// Whether this use is by the call that has looked it up. The next call may have the same addresses for arguments, but then
    /// it begins as that one did.
    fn is_used(&mut self, file: InodeNo, how: Use, call: Option<String>) -> bool {
        match &self.first {
            _ if file != self.file => false,
            Some((first, began_in)) => *first != how && call.is_some() && *began_in == call,
            None => {
                self.first = Some((how, call));
                true
            }
        }
    }
}

// === impl Miss ===

impl Miss {
    fn add(&mut self, file: InodeNo, now: Duration) {
        self.files.retain(|(other, at)| *other != file && now < *at + SOON);
        self.files.insert(0, (file, now));
        self.files.truncate(MOST_FILES);
    }
}

// === impl Misses ===

impl Misses {
    fn note(&self, thread: u32, file: InodeNo) {
        let now = since_boot();
        let mut by_thread = self.by_thread.lock();
        by_thread.retain(|_, miss| now < miss.at + SOON);
        let miss = by_thread.entry(thread).or_default();
        (miss.at, miss.has, miss.links) = (now, None, None);
        miss.add(file, now);
        self.any.store(true, Ordering::Relaxed);
    }

    /// A thread has looked up a file.
    fn finds(&self, thread: u32, file: InodeNo) {
        if self.any.load(Ordering::Relaxed)
            && let Some(miss) = self.by_thread.lock().get_mut(&thread)
        {
            miss.has = Some(Had { file, first: None });
        }
    }

    /// A thread has looked up a file within link(2).
    fn finds_to_link(&self, thread: u32, file: InodeNo) {
        if let Some(miss) = self.by_thread.lock().get_mut(&thread) {
            miss.links = Some(file);
        }
    }

    /// Whether a thread has looked up the file to which it gives a name; to be asked once for each link.
    fn has_to_link(&self, thread: u32, file: InodeNo) -> bool {
        self.any.load(Ordering::Relaxed)
            && self.by_thread.lock().get_mut(&thread).and_then(|miss| miss.links.take())
                == Some(file)
    }

    /// Since when the names of a file are true for a thread that comes to it; to be asked once for each use.
    fn since(
        &self,
        thread: u32,
        file: InodeNo,
        how: Use,
        call: Option<String>,
    ) -> Option<Duration> {
        let mut by_thread = self.by_thread.lock();
        let miss = by_thread.get_mut(&thread)?;
        if miss.has.as_mut().is_some_and(|had| had.is_used(file, how, call)) {
            return Some(Duration::MAX);
        }
        miss.has = None;
        miss.files.iter().find(|(missed, _)| *missed == file).map(|(_, at)| *at)
    }

    /// When a thread has missed last, if that was not long ago.
    fn at(&self, thread: u32) -> Option<Duration> {
        if !self.any.load(Ordering::Relaxed) {
            return None;
        }
        self.by_thread
            .lock()
            .get(&thread)
            .map(|miss| miss.at)
            .filter(|at| since_boot() < *at + SOON)
    }

    fn has_missed(&self, thread: u32) -> bool {
        self.at(thread).is_some()
    }

    fn end(&self, thread: u32) {
        if !self.any.load(Ordering::Relaxed) {
            return;
        }
        let mut by_thread = self.by_thread.lock();
        by_thread.remove(&thread);
        self.any.store(!by_thread.is_empty(), Ordering::Relaxed);
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// Whether the thread has just missed a file that it had looked up: what it looks up next is not answered
    /// from memory, and its home is to keep it.
    pub(crate) fn has_missed(&self, asker: Asker) -> bool {
        self.misses.has_missed(asker.tid)
    }

    /// When that was: whatever it comes to now, it has begun its way since.
    pub(super) fn sent_back_at(&self, asker: Asker) -> Option<Duration> {
        self.misses.at(asker.tid)
    }

    /// What became of that for which a name was looked up; notes it if the file `ino` is gone.
    pub(crate) fn unless_missed<T>(
        &self,
        asker: Asker,
        ino: InodeNo,
        answer: Result<T, Errno>,
    ) -> Result<T, Errno> {
        if matches!(answer, Err(Errno::Stale)) {
            self.is_sent_back(asker, ino);
        }
        answer
    }

    /// The thread was answered ESTALE for the file, if only by the kernel: a second one would go to the program.
    pub(super) fn is_sent_back(&self, asker: Asker, ino: InodeNo) {
        self.misses.note(asker.tid, ino);
    }

    /// The same for a name in doubt.
    pub(super) fn send_back(&self, asker: Asker, ino: InodeNo) {
        let call = asker.waits_in();
        self.is_sent_back(asker, ino);
        if let Some(miss) = self.misses.by_thread.lock().get_mut(&asker.tid) {
            miss.call = call;
        }
    }

    /// Whether it is in that call still, as far as can be told: the next one may have the same addresses for arguments.
    pub(super) fn is_trying_again(&self, asker: Asker) -> bool {
        let call = self.misses.by_thread.lock().get(&asker.tid).and_then(|miss| miss.call.clone());
        call.is_some() && call == asker.waits_in()
    }

    /// The thread has looked up a name.
    pub(super) fn has_found(&self, asker: Asker, ino: InodeNo) {
        self.misses.finds(asker.tid, ino);
    }

    /// The same of one that is no directory.
    pub(super) fn has_found_file(&self, asker: Asker, ino: InodeNo) {
        self.has_found(asker, ino);
        if self.has_missed(asker) && asker.is_in_link() {
            self.misses.finds_to_link(asker.tid, ino);
        }
    }

    /// Whether the thread was sent back, and has looked up this file for the link that it makes now.
    pub(super) fn has_found_to_link(&self, asker: Asker, ino: InodeNo) -> bool {
        self.misses.has_to_link(asker.tid, ino)
    }

    /// The thread has just looked up a directory. Its call may come to it again, to make a name there or after a symbolic link, and it may
    /// have moved by then. The kernel has one name for a directory, and believes this one for no time: none of before leads to it.
    pub(super) fn has_passed(&self, asker: Asker, ino: InodeNo) {
        if let Some(miss) = self.misses.by_thread.lock().get_mut(&asker.tid) {
            miss.add(ino, miss.at);
        }
    }

    /// Up to when the thread cares for no name of the file, to which it comes again. It has just looked it up; or it was
    /// answered ESTALE, and comes to it in another way than by a name of before. To be asked once for each use.
    pub(super) fn cares_since(&self, asker: Asker, ino: InodeNo, how: Use) -> Duration {
        if !self.has_missed(asker) {
            return Duration::ZERO;
        }
        // For the further uses of a directory there is `has_passed`.
        let call = if self.inodes.is_directory(ino) { None } else { asker.waits_in() };
        self.misses.since(asker.tid, ino, how, call).unwrap_or_default()
    }

    /// The thread is told these attributes. If they are all that it wants, and not those of a directory on its way, it has what it had missed.
    pub(crate) fn has_looked_at(&self, asker: Asker, attr: &Attr) {
        if attr.kind != FileKind::Directory && self.has_missed(asker) && asker.only_looks() {
            self.has_opened(asker);
        }
    }

    /// The thread has changed a name, after which its system call looks nothing up.
    pub(super) fn has_changed_name(&self, asker: Asker) {
        // All of other namespaces of processes have the number 0: another one may be trying again.
        if asker.tid != 0 {
            self.misses.end(asker.tid);
        }
    }

    /// The thread has what it had missed.
    pub(crate) fn has_opened(&self, asker: Asker) {
        self.misses.end(asker.tid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn looks(misses: &Misses, file: InodeNo) -> Option<Duration> {
        misses.since(7, file, Use::Attributes, Some("stat".to_owned()))
    }

    #[test]
    fn who_has_a_file_has_it_for_all_that_his_call_asks() {
        let (misses, [gone, file]) =
            (Misses::default(), [1, 2].map(|number| InodeNo::new(number).unwrap()));
        let has = |how, call: &str| misses.since(7, file, how, Some(call.to_owned())).is_some();
        misses.note(7, gone);
        misses.finds(7, file);
        assert!(
            [Use::Attributes, Use::Xattr, Use::Xattr, Use::Other].iter().all(|it| has(*it, "a"))
        );
        assert!(!has(Use::Attributes, "a") && !has(Use::Xattr, "a"), "the same call once more");
        misses.finds(7, file);
        assert!(has(Use::Attributes, "a") && !has(Use::Other, "b"), "another call");
    }

    #[test]
    fn a_thread_that_missed_is_known_until_it_has_opened() {
        let (misses, file) = (Misses::default(), InodeNo::new(1).unwrap());
        assert!(!misses.has_missed(7));
        misses.note(7, file);
        misses.note(8, file);
        assert!(misses.has_missed(7) && misses.has_missed(8) && !misses.has_missed(9));
        misses.end(7);
        assert!(!misses.has_missed(7) && misses.has_missed(8));
    }

    #[test]
    fn who_links_has_his_file_though_he_goes_along_another_path_first() {
        let (misses, [gone, file, directory]) =
            (Misses::default(), [1, 2, 3].map(|number| InodeNo::new(number).unwrap()));
        misses.note(7, gone);
        misses.finds_to_link(7, file);
        misses.finds(7, directory);
        assert_eq!(looks(&misses, directory), Some(Duration::MAX));
        assert!(!misses.has_to_link(8, file) && misses.has_to_link(7, file));
        assert!(!misses.has_to_link(7, file), "the next link is another");
    }

    #[test]
    fn who_has_missed_something_has_what_it_comes_to_next() {
        let (misses, ino) = (Misses::default(), |number| InodeNo::new(number).unwrap());
        misses.finds(7, ino(1));
        assert_eq!(looks(&misses, ino(1)), None, "it has missed nothing");
        misses.note(7, ino(3));
        misses.finds(7, ino(1));
        misses.finds(7, ino(2));
        assert_eq!(looks(&misses, ino(2)), Some(Duration::MAX));
        assert_eq!(looks(&misses, ino(2)), None, "the next use is another");
        misses.finds(7, ino(1));
        assert_eq!(looks(&misses, ino(2)), None);
        assert_eq!(looks(&misses, ino(1)), None, "it has used something else");
        assert!(looks(&misses, ino(3)).is_some_and(|at| at <= since_boot()), "it stands there");
    }
}
