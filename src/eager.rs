//! Tasks that run on the thread that wakes them, if that has nothing else to do.
//!
//! A message passes through several tasks before it is written to its socket. A thread that has read a request of the
//! kernel, or done an operation on a file, would wake a thread of the runtime for them and go to sleep; and to wake a thread
//! costs more than all of these tasks (docs/PERFORMANCE.md). Within [`at_once`] it runs them itself. Woken anywhere else they
//! are tasks of their runtime like all others.
//!
//! Not a runtime: sockets and timers are tokio's.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

use async_task::Runnable;
use tokio::runtime::Handle;

/// Most turns that tasks get in one [`at_once`]: enough for a batch of messages, and the thread is soon back at its own work.
const MOST_TURNS: usize = 32;

/// Has the tasks of an HTTP/2 connection run eagerly.
#[derive(Debug, Clone, Copy)]
pub struct Executor;

/// A task that was woken.
#[derive(Debug)]
struct Woken {
    /// `None` once it has run.
    task: Option<Runnable>,
    runtime: Handle,
}

/// The part of a thread's life in which it runs what it wakes; what is left at its end goes to the runtimes.
#[derive(Debug)]
struct Section;

thread_local! {
    /// What this thread has woken; `None` outside of a [`Section`].
    static WOKEN: RefCell<Option<VecDeque<Woken>>> = const { RefCell::new(None) };
}

/// Begins a task that may run on any thread that wakes it within [`at_once`]. So it must not block, nor depend on the
/// credentials or the working directory of its thread. It cannot be aborted: it ends by itself, or with what it waits for.
///
/// # Panics
/// Outside of a tokio runtime.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    let runtime = Handle::current();
    let wake = move |task| Woken { task: Some(task), runtime: runtime.clone() }.schedule();
    let (first_turn, task) = async_task::spawn(task, wake);
    task.detach();
    first_turn.schedule();
}

/// Does `work`, and then runs the tasks of [`spawn`] that it has begun or woken, and those that these wake. To be called
/// without locks; `work` must not wait for such a task. Within another call of it, it does `work` alone.
pub fn at_once<T>(work: impl FnOnce() -> T) -> T {
    let section = Section::begin();
    let done = work();
    if let Some(section) = section {
        std::iter::from_fn(|| section.next()).take(MOST_TURNS).for_each(Woken::run);
    }
    done
}

/// Whether this thread is within [`at_once`], and so may have other tasks to run after what it is doing.
pub fn is_under_way() -> bool {
    WOKEN.with_borrow(Option::is_some)
}

// === impl Executor ===

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, task: F) {
        spawn(task);
    }
}

// === impl Woken ===

impl Woken {
    fn schedule(self) {
        let mut this = Some(self);
        // A thread that is just ending has no section any more.
        let _ = WOKEN.try_with(|woken| {
            if let Some(woken) = &mut *woken.borrow_mut() {
                woken.extend(this.take());
            }
        });
        if let Some(this) = this {
            this.hand_over();
        }
    }

    fn hand_over(self) {
        self.runtime.clone().spawn(async move { self.run() });
    }

    fn run(mut self) {
        let _runtime = self.runtime.enter();
        if let Some(task) = self.task.take() {
            // As with tokio's own, a panic ends its task alone, not the work of the thread; the hook has told of it.
            drop(catch_unwind(AssertUnwindSafe(|| task.run())));
        }
    }
}

impl Drop for Woken {
    /// Its runtime has ended. It is not dropped here: who has woken it may hold a lock that its end takes, as h2 does.
    fn drop(&mut self) {
        if let Some(task) = self.task.take() {
            // Without a thread there is no other place for it.
            let _ = std::thread::Builder::new().spawn(move || drop(task));
        }
    }
}

// === impl Section ===

impl Section {
    /// `None` if this thread is in one already.
    fn begin() -> Option<Self> {
        WOKEN.with_borrow_mut(|woken| {
            woken.is_none().then(|| {
                *woken = Some(VecDeque::new());
                Self
            })
        })
    }

    fn next(&self) -> Option<Woken> {
        WOKEN.with_borrow_mut(|woken| woken.as_mut()?.pop_front())
    }
}

impl Drop for Section {
    fn drop(&mut self) {
        WOKEN.take().into_iter().flatten().for_each(Woken::hand_over);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};
    use std::thread;

    use tokio::runtime::{Builder, Runtime};
    use tokio::sync::{Notify, oneshot};

    use super::*;
    use crate::sync::Mutex;

    fn runtime() -> Runtime {
        Builder::new_multi_thread().worker_threads(1).enable_time().build().unwrap()
    }

    #[test]
    fn a_chain_of_tasks_runs_on_the_thread_that_wakes_it_and_else_on_the_runtime() {
        let runtime = runtime();
        let _runtime = runtime.enter();
        let (tell, told) = mpsc::channel();
        let (first, second) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let (wakes, is_woken) = (Arc::clone(&first), Arc::clone(&second));
        at_once(|| {
            spawn(async move {
                loop {
                    wakes.notified().await;
                    second.notify_one();
                }
            });
            spawn(async move {
                loop {
                    is_woken.notified().await;
                    tell.send(thread::current().id()).unwrap();
                }
            });
        });
        at_once(|| first.notify_one());
        assert_eq!(told.try_recv(), Ok(thread::current().id()));
        first.notify_one();
        assert_ne!(told.recv(), Ok(thread::current().id()));
    }

    #[test]
    fn what_takes_long_or_is_left_by_a_panic_goes_on_at_the_runtime() {
        let runtime = runtime();
        let _runtime = runtime.enter();
        let (tell, told) = mpsc::channel();
        let task = || {
            let tell = tell.clone();
            spawn(async move { tell.send(thread::current().id()).unwrap() });
        };
        at_once(|| (0..MOST_TURNS + 2).for_each(|_| task()));
        let here = |id: &_| *id == thread::current().id();
        assert_eq!(told.iter().take(MOST_TURNS + 2).filter(here).count(), MOST_TURNS);
        let panics = std::panic::AssertUnwindSafe(|| {
            at_once(|| {
                task();
                panic!("on purpose");
            });
        });
        assert!(std::panic::catch_unwind(panics).is_err());
        assert!(!here(&told.recv().unwrap()));
    }

    #[test]
    fn a_task_whose_runtime_has_ended_is_dropped_beside_who_wakes_it() {
        struct Locks(Arc<Mutex<()>>, mpsc::Sender<()>);
        impl Drop for Locks {
            fn drop(&mut self) {
                drop(self.0.lock());
                self.1.send(()).unwrap();
            }
        }
        let (runtime, lock) = (runtime(), Arc::new(Mutex::new(())));
        let ((wake, woken), (tell, told)) = (oneshot::channel::<()>(), mpsc::channel());
        let locks = Locks(Arc::clone(&lock), tell);
        let entered = runtime.enter();
        at_once(|| spawn(async move { drop((woken.await, locks)) }));
        drop(entered);
        drop(runtime);
        let held = lock.lock();
        drop(wake);
        drop(held);
        told.recv().unwrap();
    }

    #[test]
    fn a_panic_ends_its_task_alone() {
        let runtime = Builder::new_current_thread().build().unwrap();
        let (_inside, (done, is_done)) = (runtime.enter(), mpsc::channel());
        at_once(|| {
            spawn(async { panic!("on purpose") });
            spawn(async move { done.send(()).unwrap() });
        });
        assert_eq!(is_done.try_recv(), Ok(()));
    }
}
