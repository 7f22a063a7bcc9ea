//! `Pace`: when to look where a program runs, and for how long to do without an escort.
//!
//! Where all processors are busy a lowered thread starves, and nobody is woken on an idle one anyway: then it is tried ever more rarely.

/// After so many requests it is looked where the program runs. That takes half as long as one of them, and it moves once in some hundred.
const BETWEEN_LOOKS: u32 = 16;

/// So many requests save about as much time as is lost when a thread starves once.
const WORTH: u32 = 256;

/// Most requests that go without an escort after a thread has starved.
const LONGEST_PAUSE: u32 = 64 * WORTH;

/// Counts the requests of programs that work alone.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// Since the last end, pauses aside.
    requests: u32,
    /// Requests that are left of a pause.
    left: u32,
    /// How long the last pause after an end was.
    pause: u32,
}

// === impl Pace ===

impl Pace {
    /// Takes note of a request. Whether it is time to look.
    pub(super) fn count(&mut self) -> bool {
        if let Some(left) = self.left.checked_sub(1) {
            self.left = left;
            return false;
        }
        self.requests = self.requests.wrapping_add(1);
        self.requests % BETWEEN_LOOKS == 1
    }

    /// Who gets one large answer after the other is not followed.
    pub(super) fn put_off(&mut self) {
        self.left = self.left.max(BETWEEN_LOOKS);
    }

    /// It may only seem that a thread `has_starved`: the program may have found other work, which looks the same.
    pub(super) fn end(&mut self, has_starved: bool) {
        if std::mem::take(&mut self.requests) >= WORTH {
            self.pause /= 2;
        } else if has_starved {
            self.pause = (2 * self.pause).clamp(BETWEEN_LOOKS, LONGEST_PAUSE);
            self.left = self.pause;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many requests it takes until the next look.
    fn until_look(pace: &mut Pace) -> u32 {
        (1..).find(|_| pace.count()).unwrap()
    }

    #[test]
    fn pauses_grow_while_threads_starve_and_shrink_when_it_was_worth_it() {
        let mut pace = Pace::default();
        assert_eq!([(); 3].map(|()| until_look(&mut pace)), [1, 16, 16]);
        let mut after_end = |requests, has_starved| {
            (0..requests).for_each(|_| _ = pace.count());
            pace.end(has_starved);
            until_look(&mut pace) - 1
        };
        assert_eq!(after_end(0, false), 0);
        assert_eq!([(); 3].map(|()| after_end(0, true)), [16, 32, 64]);
        assert_eq!(after_end(WORTH, true), 0);
        assert_eq!(after_end(0, true), 64);
        assert_eq!((0..40).map(|_| after_end(0, true)).last(), Some(LONGEST_PAUSE));
    }

    #[test]
    fn who_gets_large_answers_is_not_looked_for() {
        let mut pace = Pace::default();
        for request in 0..1_000 {
            if request % 8 == 0 {
                pace.put_off();
            }
            assert!(!pace.count());
        }
    }
}
