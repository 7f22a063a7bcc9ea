//! `Interruptions`: the kernel's requests that end when their thread gets a signal, and whether it has.
//!
//! The kernel says so by FUSE_INTERRUPT (Documentation/filesystems/fuse, "Interrupting filesystem operations"), also for a freezer or a
//! debugger. Only requests for locks heed it: their EINTR becomes ERESTARTSYS (fs/fuse/file.c, `fuse_setlk`), so the call is made again
//! unless a handler has run. Of any other call it would reach programs that expect none from a disk; those end for who is killed (`signals`).
//!
//! Lock order: `Interruptions::requests` is a leaf.

use std::sync::Arc;

use foldhash::HashMap;
use mfs::sync::Mutex;
use tokio_util::sync::CancellationToken;

/// Those of a mount, by the kernel's numbers of requests.
#[derive(Debug, Default, Clone)]
pub struct Interruptions {
    requests: Arc<Mutex<HashMap<u64, CancellationToken>>>,
}

/// That of one request, until this is dropped.
#[derive(Debug)]
pub struct Interruption {
    all: Interruptions,
    request: u64,
    token: CancellationToken,
}

// === impl Interruptions ===

impl Interruptions {
    /// A request may be interrupted from now on.
    pub fn expect(&self, request: u64) -> Interruption {
        let token = CancellationToken::new();
        self.requests.lock().insert(request, token.clone());
        Interruption { all: self.clone(), request, token }
    }

    /// The kernel interrupts a request. Without effect on one that does not expect it.
    pub fn interrupt(&self, request: u64) {
        let token = self.requests.lock().get(&request).cloned();
        token.iter().for_each(CancellationToken::cancel);
    }
}

// === impl Interruption ===

impl Interruption {
    /// Cancelled when it comes.
    pub const fn token(&self) -> &CancellationToken {
        &self.token
    }
}

impl Drop for Interruption {
    fn drop(&mut self) {
        self.all.requests.lock().remove(&self.request);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_request_that_is_named_is_interrupted_and_nothing_is_kept() {
        let all = Interruptions::default();
        all.interrupt(2);
        let waiting = [2, 4].map(|request| all.expect(request));
        all.interrupt(4);
        assert_eq!(waiting.each_ref().map(|one| one.token().is_cancelled()), [false, true]);
        drop(waiting);
        assert!(all.requests.lock().is_empty());
    }
}
