//! What the kernel is told without being asked: to ask again for attributes, to look up names anew, to read ahead.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use mfs::failpoint::{self, Point};
use mfs::types::{FileName, InodeNo};
use rustix::fs::Advice;

use super::expiry::Expiry;
use super::file::Range;
use super::{Pages, apart};
use crate::fs::cache::{NamedAt, Told};

/// How long the kernel takes, as a rule, until it has a file that it was answered with.
const TAKING_IN: Duration = Duration::from_micros(50);

/// How long it is left alone at most before it is looked again whether it has.
const LONGEST_PAUSE: Duration = Duration::from_millis(5);

/// How long a home is kept waiting for that: half of its patience. The kernel takes a file in on the thread of the program
/// that has asked, which may get no processor; the home would end the session, and all programs here would lose their locks.
const LONGEST_WAIT: Duration = Duration::from_secs(2);

/// How long the kernel is told all the same: it counts how long it may believe an answer from when it takes that in.
const LONGEST_TELLING: Duration = Duration::from_secs(600);

// === impl Pages ===

impl Pages {
    /// Has the kernel ask for the attributes of these files again before it uses them; then does something. Neither
    /// is waited for where there are some.
    pub fn ask_again(
        self: &Arc<Self>,
        numbers: Vec<InodeNo>,
        then: impl FnOnce() + Send + 'static,
    ) {
        if numbers.is_empty() {
            return;
        }
        let pages = Arc::clone(self);
        apart(move || {
            pages.insist(numbers);
            then();
        });
    }

    /// The same at once, of files that somebody uses: the kernel has them, and is not just letting go of one of them.
    pub fn ask_again_now(self: &Arc<Self>, numbers: &[InodeNo]) {
        if let Some(kernel) = self.kernel.get() {
            let rest = numbers.iter().filter(|ino| !kernel.ask_again(**ino));
            self.ask_again(rest.copied().collect(), || {});
        }
    }

    /// Has the kernel ask for attributes again, also for those that it was just answered with and has yet to take in. What
    /// takes too long goes on by itself.
    fn insist(self: &Arc<Self>, numbers: Vec<InodeNo>) {
        failpoint::reach(Point::Tell, || "");
        let late = self.insist_for(LONGEST_WAIT, numbers);
        if !late.is_empty() {
            let pages = Arc::clone(self);
            apart(move || drop(pages.insist_for(LONGEST_TELLING, late)));
        }
    }

    /// The same for so long; answers those that it has not taken in by then.
    #[expect(clippy::disallowed_methods, reason = "the kernel does not say when it has a file")]
    fn insist_for(&self, longest: Duration, mut numbers: Vec<InodeNo>) -> Vec<InodeNo> {
        let Some(kernel) = self.kernel.get() else { return Vec::new() };
        let (begin, mut pause, mut last) = (mfs::clock::now(), TAKING_IN, Vec::new());
        loop {
            let has_waited = pause > TAKING_IN;
            numbers.retain(|ino| {
                let is_told = kernel.ask_again(*ino);
                last.extend((is_told && has_waited).then_some(*ino));
                !is_told
            });
            if numbers.is_empty() || begin.elapsed() > longest {
                break;
            }
            std::thread::sleep(pause);
            pause = (2 * pause).min(LONGEST_PAUSE);
        }
        // Between its having a file and knowing what it is like there are a few instructions more.
        if !last.is_empty() {
            std::thread::sleep(TAKING_IN);
            last.retain(|ino| !kernel.ask_again(*ino));
        }
        numbers
    }

    /// Has the kernel ask for attributes again and look up the names of these files, and then does `then`, which does not
    /// wait for busy directories. `expired` is called for each name when it is looked up for sure: late, if that is after `then`.
    pub fn forget(
        self: &Arc<Self>,
        numbers: Vec<InodeNo>,
        names: Vec<(InodeNo, NamedAt)>,
        expired: impl Fn(InodeNo, &NamedAt, Told) + Send + Sync + 'static,
        then: impl FnOnce() + Send + 'static,
    ) {
        if names.is_empty() {
            return self.ask_again(numbers, then);
        }
        let pages = Arc::clone(self);
        apart(move || {
            pages.insist(numbers);
            let locked = pages.locked.clone();
            let is_over = Arc::new(AtomicBool::new(false));
            let is_late = Arc::clone(&is_over);
            let expire = move |(file, at): &(InodeNo, NamedAt)| {
                pages.expire(&[at.known()]);
                expired(*file, at, if is_late.load(SeqCst) { Told::Late } else { Told::InTime });
            };
            let then = move || {
                is_over.store(true, SeqCst);
                then();
            };
            Expiry::run(names.into_iter().map(|name| (name.1.parent, name)), locked, expire, then);
        });
    }

    /// See [`PageCache::advise`](super::PageCache::advise).
    pub fn advise(
        &self,
        ino: InodeNo,
        advice: (Advice, &[Range]),
        opens: &mut (dyn FnMut(u32) + Send),
    ) {
        if let Some(kernel) = self.kernel.get() {
            kernel.advise(ino, advice, opens);
        }
    }

    /// See [`PageCache::list`](super::PageCache::list).
    pub fn list(&self, ino: InodeNo, opens: &mut (dyn FnMut(u32) + Send)) {
        if let Some(kernel) = self.kernel.get() {
            kernel.list(ino, opens);
        }
    }

    /// Has the kernel drop the listing that it keeps of a directory. Blocks while that is being read.
    pub fn drop_listing(&self, ino: InodeNo) {
        self.drop_pages(ino, &(0..u64::MAX));
    }

    /// Has the kernel look up names in directories before it follows them again. Blocks.
    pub fn expire(&self, names: &[(InodeNo, FileName)]) {
        if let Some(kernel) = self.kernel.get() {
            names.iter().for_each(|(parent, name)| kernel.expire(*parent, name));
        }
    }
}
