//! `Settling`: after a restart, who may have changed pages of before that are not written back yet.
//!
//! A mount that greets again has forgotten its leases, but what programs have stored under them reaches this
//! node only afterwards. Until it says that it has (ReturnLease without files), or cannot come any more, what
//! a file holds is not known: whoever reads data waits. So does who wants a lock: a mount says it when it has taken its own
//! again. Changes wait, beyond the grace of the leases, only for the last writer of their own file: if they came first, what that
//! writes back would be a conflict.
//!
//! Nor is it known which files run as programs and which are written, until the mounts have opened them again. Who would begin
//! either waits for that alone, which a mount does whatever its kernel waits for.
//!
//! Lock order: `Settling::inner` is a leaf; what waited goes on without it.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mfs::lease::Grace;
use mfs::sync::Mutex;
use mfs::types::{InodeNo, SessionId};

/// How long after the grace of the leases it is waited: a change that waited for that takes its time.
const AFTERWARDS: Duration = Duration::from_millis(500);

/// Readers that wait for the mounts of before.
pub(super) struct Settling {
    /// Most reads come long after any restart.
    over: AtomicBool,
    inner: Mutex<Inner>,
}

struct Inner {
    /// Those who have not settled, unless it is not known who.
    awaited: HashSet<u64>,
    /// Those of them whose opens are not all back; `None` when those are waited for no more.
    reopening: Option<HashSet<u64>>,
    /// Whether they are all known.
    known: bool,
    until: Duration,
    waiting: Vec<Reader>,
    opening: Vec<Box<dyn FnOnce() + Send>>,
    following: Vec<Follower>,
}

/// A request that waits for all.
struct Reader {
    /// What a kernel has locked pages of meanwhile, if it may have.
    fills: Option<Filled>,
    go_on: Box<dyn FnOnce() + Send>,
}

/// A file as a session keeps it.
pub(super) type Filled = (SessionId, InodeNo);

/// A request of a client that waits for one writer.
struct Follower {
    client: u64,
    writer: u64,
    holds_up: bool,
    go_on: Box<dyn FnOnce() + Send>,
}

// === impl Settling ===

impl Settling {
    /// After a daemon that left this behind.
    pub(super) fn after(grace: Option<&Grace>) -> Self {
        let awaited = grace.map(|grace| grace.awaited.clone()).unwrap_or_default();
        let until = grace.map_or(Duration::ZERO, |grace| grace.until + AFTERWARDS);
        let (waiting, opening, following) = Default::default();
        let (known, reopening) = (!awaited.is_empty(), grace.map(|_| awaited.clone()));
        let inner = Inner { awaited, reopening, known, until, waiting, opening, following };
        Self { over: AtomicBool::new(grace.is_none()), inner: Mutex::new(inner) }
    }

    /// Gives `job` back if it may read data now; else it goes on by `resume` when it may. `fills`: its client
    /// keeps what it reads; then one that has not settled does not wait, since it may have to read before it
    /// can write back. See [`Self::let_through`] for `file`.
    pub(super) fn delay<J: Send + 'static>(
        &self,
        client: u64,
        (fills, file): (bool, Option<Filled>),
        job: J,
        resume: impl FnOnce(J) + Send + 'static,
    ) -> Option<J> {
        if self.over.load(Ordering::Acquire) {
            return Some(job);
        }
        let mut inner = self.inner.lock();
        let is_over = self.over.load(Ordering::Acquire);
        if is_over || fills && (!inner.known || inner.awaited.contains(&client)) {
            return Some(job);
        }
        let go_on = Box::new(move || resume(job));
        inner.waiting.push(Reader { fills: file.filter(|_| fills), go_on });
        None
    }

    /// Lets those fills go on of whose files their sessions are asked to drop the pages. They cannot while one is locked for a fill, and
    /// who waits for that may be a mount that has yet to settle.
    pub(super) fn let_through(&self, is_asked_back: impl Fn(Filled) -> bool) {
        if self.is_over() {
            return;
        }
        let mut files: HashSet<_> =
            self.inner.lock().waiting.iter().filter_map(|reader| reader.fills).collect();
        files.retain(|file| is_asked_back(*file));
        let is_due = |reader: &mut Reader| reader.fills.is_some_and(|file| files.contains(&file));
        let due: Vec<_> = self.inner.lock().waiting.extract_if(.., is_due).collect();
        due.into_iter().for_each(|reader| (reader.go_on)());
    }

    /// The same for a job that is to come after what `writer` has kept. If it `holds_up` its own client, which cannot
    /// settle meanwhile, it does not wait in a circle.
    pub(super) fn follow<J: Send + 'static>(
        &self,
        client: u64,
        writer: u64,
        holds_up: bool,
        job: J,
        resume: impl FnOnce(J) + Send + 'static,
    ) -> Option<J> {
        let mut inner = self.inner.lock();
        let is_circle = client == writer || holds_up && inner.waits_for(writer, client);
        if self.is_over() || is_circle || !inner.awaited.contains(&writer) {
            return Some(job);
        }
        inner.following.push(Follower {
            client,
            writer,
            holds_up,
            go_on: Box::new(move || resume(job)),
        });
        None
    }

    /// The same for a job that is to come after all opens of before.
    pub(super) fn after_opens<J: Send + 'static>(
        &self,
        job: J,
        resume: impl FnOnce(J) + Send + 'static,
    ) -> Option<J> {
        let mut inner = self.inner.lock();
        if inner.reopening.is_none() {
            return Some(job);
        }
        inner.opening.push(Box::new(move || resume(job)));
        None
    }

    /// A client has opened again what it had open, or will not say when.
    pub(super) fn reopened(&self, client: u64) {
        if self.is_over() {
            return;
        }
        let mut inner = self.inner.lock();
        if inner.reopening.as_mut().is_some_and(|rest| rest.remove(&client) && rest.is_empty()) {
            Self::end_reopening(inner);
        }
    }

    /// Whether it is known what files hold.
    pub(super) fn is_over(&self) -> bool {
        self.over.load(Ordering::Acquire)
    }

    /// A client has written back what it kept, or kept nothing.
    pub(super) fn settled(&self, client: u64) {
        self.reopened(client);
        if self.over.load(Ordering::Acquire) {
            return;
        }
        let mut inner = self.inner.lock();
        if inner.awaited.remove(&client) && inner.awaited.is_empty() && inner.known {
            return self.end(inner);
        }
        let due: Vec<_> =
            inner.following.extract_if(.., |follower| follower.writer == client).collect();
        drop(inner);
        due.into_iter().for_each(|follower| (follower.go_on)());
    }

    /// Time has passed.
    pub(super) fn tick(&self, now: Duration) {
        if self.over.load(Ordering::Acquire) {
            return;
        }
        let inner = self.inner.lock();
        // These first, and in a tick of their own: a truncation may keep its kernel from writing back what readers wait for.
        if inner.reopening.is_some() && now + AFTERWARDS >= inner.until {
            Self::end_reopening(inner);
        } else if now >= inner.until {
            self.end(inner);
        }
    }

    fn end_reopening(mut inner: mfs::sync::MutexGuard<'_, Inner>) {
        inner.reopening = None;
        let due = std::mem::take(&mut inner.opening);
        drop(inner);
        due.into_iter().for_each(|go_on| go_on());
    }

    fn end(&self, mut inner: mfs::sync::MutexGuard<'_, Inner>) {
        self.over.store(true, Ordering::Release);
        let mut waiting: Vec<_> = inner.waiting.drain(..).map(|reader| reader.go_on).collect();
        waiting.extend(inner.following.drain(..).map(|follower| follower.go_on));
        drop(inner);
        waiting.into_iter().for_each(|go_on| go_on());
    }
}

impl std::fmt::Debug for Settling {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Settling").field(&self.over).finish()
    }
}

// === impl Inner ===

impl Inner {
    /// Whether a client cannot settle before another has.
    fn waits_for(&self, client: u64, other: u64) -> bool {
        let (mut reached, mut next) = (HashSet::new(), vec![client]);
        while let Some(client) = next.pop() {
            let own = self.following.iter().filter(|job| job.holds_up && job.client == client);
            next.extend(own.map(|job| job.writer).filter(|writer| reached.insert(*writer)));
        }
        reached.contains(&other)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicUsize;

    use super::*;

    const UNTIL: Duration = Duration::from_secs(10);

    /// What a read comes to: whether it runs at once, and how many have run.
    fn read(settling: &Settling, client: u64, fills: bool, ran: &Arc<AtomicUsize>) -> bool {
        let resumed = Arc::clone(ran);
        let go_on = move |()| {
            resumed.fetch_add(1, Ordering::Relaxed);
        };
        settling.delay(client, (fills, None), (), go_on).is_some()
    }

    #[test]
    fn readers_wait_for_all_who_may_have_changed_something() {
        let ran = Arc::default();
        assert!(read(&Settling::after(None), 1, false, &ran), "nobody was there before");
        let grace = Grace { awaited: [5, 6].into(), until: UNTIL };
        let settling = Settling::after(Some(&grace));
        assert!(!read(&settling, 1, false, &ran) && !read(&settling, 5, false, &ran));
        assert!(!read(&settling, 1, true, &ran) && read(&settling, 5, true, &ran));
        settling.settled(5);
        settling.settled(7);
        assert_eq!(ran.load(Ordering::Relaxed), 0);
        settling.settled(6);
        assert_eq!(ran.load(Ordering::Relaxed), 3);
        assert!(read(&settling, 1, false, &ran));
    }

    #[test]
    fn a_writer_is_followed_but_not_in_a_circle() {
        let settling = Settling::after(Some(&Grace { awaited: [5, 6, 7].into(), until: UNTIL }));
        let (go_on, gone) = std::sync::mpsc::channel();
        let waits = |client, writer| {
            let go_on = go_on.clone();
            settling
                .follow(client, writer, true, client, move |job| go_on.send(job).unwrap())
                .is_none()
        };
        assert!(!waits(5, 5) && !waits(5, 1));
        assert!(waits(5, 6) && waits(6, 7) && waits(1, 5));
        assert!(!waits(7, 5) && !waits(6, 5));
        assert!(settling.follow(7, 5, false, (), drop).is_none(), "7 settles all the same");
        settling.settled(7);
        assert!(gone.try_iter().eq([6]) && !waits(6, 7));
        settling.tick(UNTIL);
        settling.tick(UNTIL + AFTERWARDS);
        assert!(gone.try_iter().eq([5, 1]) && !waits(1, 5));
    }

    #[test]
    fn who_opens_waits_for_the_opens_of_before_and_not_for_what_was_stored() {
        let (go_on, gone) = std::sync::mpsc::channel();
        let waits = |settling: &Settling| {
            let go_on = go_on.clone();
            settling.after_opens((), move |()| go_on.send(()).unwrap()).is_none()
        };
        let known = Settling::after(Some(&Grace { awaited: [5, 6].into(), until: UNTIL }));
        let unknown = Settling::after(Some(&Grace { awaited: [].into(), until: UNTIL }));
        assert!(waits(&known) && waits(&unknown) && !waits(&Settling::after(None)));
        known.settled(5);
        known.reopened(7);
        unknown.reopened(7);
        assert_eq!(gone.try_iter().count(), 0);
        known.reopened(6);
        assert!(gone.try_iter().count() == 1 && !waits(&known) && !known.is_over());
        unknown.tick(UNTIL);
        assert!(gone.try_iter().count() == 1 && !waits(&unknown) && !unknown.is_over());
    }

    #[test]
    fn nobody_waits_for_ever() {
        let ran = Arc::default();
        let settling = Settling::after(Some(&Grace { awaited: [].into(), until: UNTIL }));
        assert!(!read(&settling, 1, false, &ran), "it is not known who");
        settling.tick(UNTIL);
        assert_eq!(ran.load(Ordering::Relaxed), 0);
        settling.tick(UNTIL + AFTERWARDS);
        assert_eq!(ran.load(Ordering::Relaxed), 1);
    }
}
