//! `Escort`: a program that asks one small thing after the other is served on its own processor.
//!
//! Program and mount never run at the same time, yet the kernel wakes each on an idle processor, which may take longer than the
//! request itself (docs/OPTIMISATIONS.md). So the one reader that does not rest (`readers`) is pinned to where the program runs. And
//! who answers there is lowered to SCHED_IDLE meanwhile: the processor then counts as idle, and the program is woken on it
//! (kernel/sched/fair.c, `select_idle_sibling`). Nothing of the program is changed.
//!
//! A lowered thread may starve. Invariant: threads are pinned or lowered only between [`Escort::allow`] and the return of
//! [`Escort::end`]. All that time each request raises them, and another reader keeps watch, who ends it when none is read for a moment.
//!
//! Lock order: `Escort::state` is a leaf; no lowered thread holds it.

mod pace;

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use mfs::scheduling::{Thread, Whereabouts, unpin_all};
use mfs::sync::{Condvar, Mutex, MutexGuard};
use mfs::telemetry::metrics::MOUNT_REQUESTS_ESCORTED;
use rustix::thread::sched_getcpu;

use self::pace::Pace;

/// From so many bytes on, a program has work with an answer, beside which the mount is to do its own.
const LARGE: usize = 64 << 10;

/// How often a thread is raised until it has sent its answer: it may have lowered itself just after the first time.
const AGAIN: Duration = Duration::from_millis(1);

/// That of one mount.
#[derive(Debug, Default)]
pub(crate) struct Escort {
    /// It is wanted, and a lowered thread can be raised again.
    is_possible: AtomicBool,
    /// One thread reads, and another keeps watch.
    is_allowed: AtomicBool,
    /// A reader looks where the program runs, which may take for ever.
    is_looking: AtomicBool,
    state: Mutex<State>,
    /// Nobody is exposed any more.
    safe: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// The reader, and the processor of the program.
    pinned: Option<(Thread, usize)>,
    /// Who may starve: they are lowered, or on their way to that processor.
    exposed: Vec<Thread>,
    /// The thread of the program, by its number.
    followed: Option<(u32, Whereabouts)>,
    pace: Pace,
}

/// The escort of one request, if it has one, for whichever thread answers it.
#[derive(Debug)]
pub(crate) struct Company(Option<Arc<Escort>>);

/// A thread's place among the exposed.
struct Exposure<'a>(&'a Escort, Thread);

/// Raises its thread when dropped, also by a panic.
struct Lowered(Thread);

thread_local! {
    /// While this thread serves a program that works alone.
    static SERVING: RefCell<Option<Arc<Escort>>> = const { RefCell::new(None) };
    static THIS: Thread = Thread::current();
}

// === impl Escort ===

impl Escort {
    /// One that does nothing unless `is_wanted`.
    pub(crate) fn new(is_wanted: bool) -> Arc<Self> {
        let escort = Arc::<Self>::default();
        if is_wanted {
            let tried = Arc::clone(&escort);
            // By a thread that nobody waits for, and that is not missed if it stays lowered.
            let _ = std::thread::Builder::new().spawn(move || tried.try_out());
        }
        escort
    }

    fn try_out(&self) {
        let this = Thread::current();
        if !this.is_ordinary() || !this.processors().is_ok_and(|all| all.count() > 1) {
            return;
        }
        match this.lower().and_then(|()| this.raise()) {
            Ok(()) => self.is_possible.store(true, SeqCst),
            Err(error) => tracing::info!(%error, "without CAP_SYS_NICE programs have no escort"),
        }
    }

    /// All readers but one rest from now on, and one of them keeps watch.
    pub(crate) fn allow(&self) {
        self.is_allowed.store(self.is_possible.load(SeqCst), SeqCst);
    }

    /// Whether the reader that asks is to read on instead of resting: it is the last, or another is held up, who would be taken for that.
    pub(crate) fn needs_reader(&self) -> bool {
        self.is_allowed.load(SeqCst) || self.is_looking.load(SeqCst)
    }

    /// They rest no more. Whether [`Self::end`] must be called, without locks, before the caller reads or rests again.
    pub(crate) fn forbid(&self) -> bool {
        self.is_allowed.swap(false, SeqCst)
    }

    /// Returns when no thread is pinned or lowered any more.
    pub(crate) fn end(&self) {
        let mut state = loop {
            match self.state.try_lock_for(AGAIN) {
                Some(state) => break state,
                // Its holder may be pinned behind a thread with real-time priority.
                None => unpin_all(),
            }
        };
        let was_exposed = !state.exposed.is_empty();
        while !state.exposed.is_empty() {
            for thread in &state.exposed {
                let _ = thread.raise(); // it was tried out
                thread.unpin();
            }
            self.safe.wait_for(&mut state, AGAIN);
        }
        state.unpin();
        state.followed = None;
        state.pace.end(was_exposed);
    }

    /// Does the work for a request of the thread `asker`, which works alone; `work` does not panic.
    pub(crate) fn serve(self: &Arc<Self>, asker: u32, work: impl FnOnce()) {
        if !self.is_allowed.load(SeqCst) {
            return work();
        }
        let mut state = self.state.lock();
        // Program and reader may leave no time for who has given the last answer.
        state.exposed.iter().for_each(|thread| _ = thread.raise());
        let is_time = state.pace.count();
        drop(state);
        SERVING.set(Some(Arc::clone(self)));
        work();
        SERVING.set(None);
        if is_time {
            self.follow(asker);
        }
    }

    fn follow(&self, asker: u32) {
        let known = self.state.lock().followed.take().filter(|(followed, _)| *followed == asker);
        let followed = known.or_else(|| Some((asker, Whereabouts::of(asker).ok()?)));
        // After the answer, unlike all that `fs::process` reads: in execve(2) it may wait for a request, which another reader then
        // serves. If the number is another thread's by now, the reader goes to the wrong processor, and that is all.
        self.is_looking.store(true, SeqCst);
        let processor = followed.as_ref().and_then(|(_, whereabouts)| whereabouts.processor());
        self.is_looking.store(false, SeqCst);
        let mut state = self.state.lock();
        if !self.is_allowed.load(SeqCst) {
            return;
        }
        state.followed = followed;
        if processor == state.pinned.map(|(_, processor)| processor) {
            return;
        }
        let exposure = self.expose(state);
        let this = exposure.1;
        let reached = processor.filter(|to| this.is_ordinary() && this.pin(*to).is_ok());
        let mut state = self.state.lock();
        match reached {
            Some(processor) => state.pinned = Some((this, processor)),
            None => state.unpin(),
        }
        drop(state);
    }

    fn expose(&self, mut state: MutexGuard<'_, State>) -> Exposure<'_> {
        let this = THIS.with(|this| *this);
        state.exposed.push(this);
        Exposure(self, this)
    }

    /// Whether this thread is to give way to the program with an answer of so many bytes.
    fn give_way(&self, bytes: usize) -> Option<Exposure<'_>> {
        let mut state = self.state.lock();
        if bytes >= LARGE {
            state.leave();
            return None;
        }
        let is_there = state.pinned.is_some_and(|(_, processor)| processor == sched_getcpu());
        (is_there && self.is_allowed.load(SeqCst)).then(|| self.expose(state))
    }
}

// === impl Company ===

impl Company {
    /// Of the request that this thread has read last, while it works on that.
    pub(crate) fn here() -> Self {
        Self(SERVING.with_borrow(Clone::clone))
    }

    /// That request goes without if `is_urgent`: what the program asks next without waiting is to be read at once.
    pub(crate) fn leave_if(is_urgent: impl FnOnce() -> bool) {
        if let Some(escort) = SERVING.with_borrow_mut(|serving| serving.take_if(|_| is_urgent())) {
            escort.state.lock().leave();
        }
    }

    /// Sends an answer by which so many bytes of a file are read or written.
    pub(crate) fn answer(self, bytes: usize, send: impl FnOnce()) {
        let Some(exposure) = self.0.as_ref().and_then(|escort| escort.give_way(bytes)) else {
            return send();
        };
        MOUNT_REQUESTS_ESCORTED.add_one();
        let _lowered = exposure.1.lower().map(|()| Lowered(exposure.1));
        send();
    }
}

impl Drop for Exposure<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.exposed.retain(|thread| *thread != self.1);
        if state.exposed.is_empty() {
            self.0.safe.notify_all();
        }
    }
}

impl Drop for Lowered {
    fn drop(&mut self) {
        let _ = self.0.raise(); // it was tried out
    }
}

// === impl State ===

impl State {
    /// For some requests.
    fn leave(&mut self) {
        self.pace.put_off();
        self.unpin();
    }

    fn unpin(&mut self) {
        if let Some((reader, _)) = self.pinned.take() {
            reader.unpin();
        }
    }
}

#[cfg(test)]
mod tests;
