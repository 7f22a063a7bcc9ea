//! `Reader`: the thread that reads a program's requests, for as long as it is pinned to the processor of that.

use mfs::scheduling::{Thread, Whereabouts};

/// It is ordinary again, and may run anywhere, when this is dropped.
#[derive(Debug)]
pub(super) struct Reader {
    thread: Thread,
    processor: usize,
    pub(super) lowered: Option<Lowered>,
    /// Opened beforehand: it may starve with a lock of the allocator.
    whereabouts: Whereabouts,
}

/// Raises its thread when dropped, also by a panic.
#[derive(Debug)]
pub(super) struct Lowered(Thread);

thread_local! {
    static THIS: Thread = Thread::current();
}

/// Without a system call.
pub(super) fn this_thread() -> Thread {
    THIS.with(|this| *this)
}

// === impl Reader ===

impl Reader {
    /// The thread that calls; `None` if it is not to run there, or an administrator has given it another policy.
    pub(super) fn pin(processor: usize) -> Option<Self> {
        let thread = Some(this_thread()).filter(|this| this.is_ordinary())?;
        let whereabouts = Whereabouts::here().ok()?;
        // What it knows of the own node's files it may have to read from a disk.
        thread.keep_disk_priority().and_then(|()| thread.pin(processor)).ok()?;
        Some(Self { thread, processor, lowered: None, whereabouts })
    }

    pub(super) fn is_this(&self) -> bool {
        self.thread == this_thread()
    }

    pub(super) const fn processor(&self) -> usize {
        self.processor
    }

    /// Whether it is lowered although it has something to do.
    pub(super) fn may_starve(&self) -> bool {
        self.lowered.is_some() && self.whereabouts.is_runnable()
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.thread.unpin();
    }
}

// === impl Lowered ===

impl Lowered {
    /// `None` if the kernel refuses.
    pub(super) fn new(thread: Thread) -> Option<Self> {
        thread.lower().ok().map(|()| Self(thread))
    }
}

impl Drop for Lowered {
    fn drop(&mut self) {
        let _ = self.0.raise(); // it was tried out
    }
}
