//! `Breaks`: the thread that the kernel tells when somebody waits for a lease or a delegation of this process.
//!
//! It tells by a real-time signal that only this thread holds back, and which names the descriptor; if too many are
//! pending, by SIGIO, which names none (fcntl(2), F_SETSIG).

use std::os::fd::{BorrowedFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::{io, thread};

use super::sys;

/// The thread; it ends soon after this is dropped.
#[derive(Debug)]
pub(super) struct Breaks {
    thread: libc::pid_t,
    stop: Arc<AtomicBool>,
}

/// One that nothing else uses; the C library has the first few.
fn signal() -> libc::c_int {
    libc::SIGRTMIN() + 7
}

// === impl Breaks ===

impl Breaks {
    /// Has `broken` called on a thread of this name with each descriptor that somebody waits for; with `None` if that may
    /// be any.
    ///
    /// # Errors
    /// No thread can be started.
    pub(super) fn start(
        name: &str,
        broken: impl Fn(Option<RawFd>) + Send + 'static,
    ) -> io::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let (sender, receiver) = mpsc::channel();
        thread::Builder::new().name(name.to_owned()).spawn(move || {
            let signals = [signal(), libc::SIGIO];
            let held_back = sys::hold_back(&signals);
            let thread = rustix::thread::gettid().as_raw_nonzero().get();
            let failed = held_back.is_err();
            // Who waits for it has started this thread.
            let _ = sender.send(held_back.map(|()| thread));
            while !failed && !stopped.load(Ordering::Acquire) {
                if let Some(fd) = sys::wait_for_signal(&signals) {
                    broken(fd);
                }
            }
        })?;
        let gone = |_| io::Error::other("its thread has ended");
        Ok(Self { thread: receiver.recv().map_err(gone)??, stop })
    }

    /// Has the kernel tell this thread of a descriptor; to be called before each lease that is taken by it.
    ///
    /// # Errors
    /// Those of fcntl(2).
    pub(super) fn listen(&self, fd: BorrowedFd<'_>) -> io::Result<()> {
        sys::tell_by(fd, signal(), Some(self.thread))
    }
}

impl Drop for Breaks {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
    }
}
