//! Waiting for what other processes do.

use std::time::Duration;

use mfs::clock;

/// The pauses between two questions.
const SHORTEST: Duration = Duration::from_millis(20);
const LONGEST: Duration = Duration::from_millis(500);

/// Asks `done` again and again until it says yes; panics with `what` when `limit` has passed.
///
/// The states of other processes and machines send no event that a test could wait for; so this asks, with
/// a short pause between: several times as long as the question took, and a tenth of the wait so far, so that asking leaves
/// the processors to what is waited for. The limit is generous: it ends a test that hangs, it never decides one.
#[allow(clippy::disallowed_methods)]
pub fn eventually(what: &str, limit: Duration, mut done: impl FnMut() -> bool) {
    let begin = clock::now();
    loop {
        let asked = clock::now();
        if done() {
            return;
        }
        assert!(begin.elapsed() < limit, "not within {} s: {what}", limit.as_secs());
        std::thread::sleep(
            (4 * asked.elapsed()).max(begin.elapsed() / 10).clamp(SHORTEST, LONGEST),
        );
    }
}

/// Lets time pass, where how long something is away is what is tried. Not for waiting for an event.
#[allow(clippy::disallowed_methods)]
pub fn pause(length: Duration) {
    std::thread::sleep(length);
}
