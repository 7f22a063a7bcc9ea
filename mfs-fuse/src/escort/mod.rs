//! `Escort`: a program that asks one small thing after the other is served on its own processor.
//!
//! Program and mount never run at the same time, yet the kernel wakes each on an idle processor, which may take longer than the
//! request itself (docs/OPTIMISATIONS.md). So the one reader that does not rest (`readers`) is pinned to where the program runs. And
//! who answers there is lowered to SCHED_IDLE meanwhile: the processor then counts as idle, and the program is woken on it
//! (kernel/sched/fair.c, `select_idle_sibling`). The reader stays so for as long as it knows the answers: to be lowered and raised
//! takes a third as long as such a request. Nothing of the program is changed.
//!
//! A lowered thread may starve. Invariant: threads are pinned or lowered only between [`Escort::allow`] and the return of
//! [`Escort::end`]. All that time another reader keeps watch, who ends it when no request is read for a moment. (But for the thread by
//! which fuser repeats an interrupt that has overtaken its request: it is born as its reader is, and ends a second after its last work.)
//!
//! Lock order: `Escort::state` is a leaf. A lowered thread may hold it, or any other lock, so [`Escort::end`] takes no other.

mod pace;
mod reader;

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use mfs::eager;
use mfs::scheduling::{Thread, Whereabouts, set_all_free};
use mfs::sync::{Mutex, MutexGuard};
use mfs::telemetry::metrics::MOUNT_REQUESTS_ESCORTED;
use rustix::thread::sched_getcpu;

use self::pace::Pace;
use self::reader::{Lowered, Reader, this_thread};

/// From so many bytes on, a program has work with an answer, beside which the mount is to do its own.
const LARGE: usize = 64 << 10;

/// How often a thread is raised until it has sent its answer: it may have lowered itself just after the first time.
const AGAIN: Duration = Duration::from_micros(100);

/// Who holds the lock for so long may be lowered, or pinned behind a thread with real-time priority.
const STUCK: Duration = Duration::from_millis(1);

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
}

#[derive(Debug, Default)]
struct State {
    pinned: Option<Reader>,
    /// Who may starve beside that: they are lowered for one answer, or on their way to the processor of the program.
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

thread_local! {
    /// While this thread serves a program that works alone.
    static SERVING: RefCell<Option<Arc<Escort>>> = const { RefCell::new(None) };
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
        let mut has_starved = false;
        loop {
            let Some(mut state) = self.state.try_lock_for(STUCK) else {
                has_starved = true;
                set_all_free();
                continue;
            };
            if state.exposed.is_empty() {
                has_starved |= state.pinned.as_ref().is_some_and(Reader::may_starve);
                (state.pinned, state.followed) = (None, None);
                return state.pace.end(has_starved);
            }
            has_starved = true;
            for thread in &state.exposed {
                let _ = thread.raise(); // it was tried out
                thread.unpin();
            }
            drop(state);
            // Not by a condition variable, which would wait for the lock without a limit.
            std::thread::park_timeout(AGAIN);
        }
    }

    /// Raises the reader until he has answered. He calls this before he takes a lock that the watch needs.
    pub(crate) fn rise(&self) {
        if let Some(reader) = &mut self.state.lock().pinned {
            reader.lowered = None;
        }
    }

    /// Does the work for a request of the thread `asker`, which works alone, or of nobody; `work` does not panic.
    pub(crate) fn serve(self: &Arc<Self>, asker: Option<u32>, work: impl FnOnce()) {
        if !self.is_allowed.load(SeqCst) {
            return work();
        }
        // Program and reader may leave no time for who has given the last answer.
        self.state.lock().exposed.iter().for_each(|thread| _ = thread.raise());
        SERVING.set(Some(Arc::clone(self)));
        work();
        SERVING.set(None);
        // Only now: the work may have begun a pause.
        if let Some(asker) = asker.filter(|_| self.state.lock().pace.count()) {
            self.follow(asker);
        }
        // Already now: what the program asks without waiting is not to take the processor from it.
        self.lower_reader(self.state.lock());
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
        if processor == state.pinned.as_ref().map(Reader::processor) {
            return;
        }
        state.pinned = None;
        let _exposure = self.expose(state);
        let pinned = processor.and_then(Reader::pin);
        self.state.lock().pinned = pinned;
    }

    /// Lowers this thread until further notice, if it is the pinned one.
    fn lower_reader(&self, state: MutexGuard<'_, State>) {
        if state.pinned.as_ref().is_some_and(|reader| reader.is_this() && reader.lowered.is_none())
        {
            let exposure = self.expose(state);
            // Without the lock: this is where it loses a busy processor.
            let lowered = Lowered::new(exposure.1);
            if let Some(reader) = &mut self.state.lock().pinned {
                reader.lowered = lowered;
            }
        }
    }

    fn expose(&self, mut state: MutexGuard<'_, State>) -> Exposure<'_> {
        let this = this_thread();
        state.exposed.push(this);
        Exposure(self, this)
    }

    /// Prepares to give way to the program with an answer of so many bytes. Whether this thread is to be lowered for that alone.
    fn give_way(&self, bytes: usize) -> Option<Exposure<'_>> {
        let mut state = self.state.lock();
        if bytes >= LARGE {
            state.leave();
            return None;
        }
        let is_allowed = self.is_allowed.load(SeqCst);
        let reader =
            state.pinned.as_ref().filter(|it| is_allowed && it.processor() == sched_getcpu())?;
        MOUNT_REQUESTS_ESCORTED.add_one();
        // Eager tasks carry the messages of others, too, and may begin threads.
        if reader.is_this() && (reader.lowered.is_some() || !eager::is_under_way()) {
            self.lower_reader(state);
            return None;
        }
        Some(self.expose(state))
    }
}

// === impl Company ===

impl Company {
    /// Of the request that this thread has read last, while it works on that.
    pub(crate) fn here() -> Self {
        Self(SERVING.with_borrow(Clone::clone))
    }

    /// That request takes more than to tell what is known: a task, or a new thread, which would be born lowered.
    pub(crate) fn rise() {
        SERVING.with_borrow(|serving| serving.iter().for_each(|escort| escort.rise()));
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
        let _lowered = Lowered::new(exposure.1);
        send();
    }
}

impl Drop for Exposure<'_> {
    fn drop(&mut self) {
        self.0.state.lock().exposed.retain(|thread| *thread != self.1);
    }
}

// === impl State ===

impl State {
    /// For some requests.
    fn leave(&mut self) {
        self.pace.put_off();
        self.pinned = None;
    }
}

#[cfg(test)]
mod tests;
