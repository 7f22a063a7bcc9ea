//! Checkpoints: when images are made of a job that runs, and what becomes of them; a machine without I/O that is told
//! the time.
//!
//! The job's home drives it, as it drives migrations. Of two sets of images the older one is dropped when the newer
//! one is complete, so that there is always one to restart the job from as soon as there was one.

use std::time::{Duration, Instant};

/// How soon an attempt that has failed is made once more, before anybody is told. It fails also because the job has
/// just ended or its node has died, which is heard a moment later; then there is no second answer.
const AGAIN: Duration = Duration::from_secs(1);

/// The checkpoints of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoints {
    every: Duration,
    stage: Stage,
    is_held: bool,
    /// The last attempt has.
    has_failed: bool,
}

/// How far the next one is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It is not time for it yet.
    Waits { until: Instant },
    /// The node that runs the job makes images.
    Freezes,
    /// The home fetches them; the job runs on.
    Fetches,
}

/// What happened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// Time has passed.
    Tick,
    /// There are images, and the job runs on.
    Frozen,
    /// There are none, and the job runs on; a sentence.
    NotFrozen(String),
    /// The images are here, all of them.
    Kept,
    /// They could not be fetched; a sentence.
    NotKept(String),
    /// The node that ran the job is gone.
    HostLost,
}

/// What is to be done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Have the node that runs the job make images.
    Freeze,
    /// Fetch them.
    Fetch,
    /// These are the newest now: drop those before.
    Keep,
    /// Leave those before as they are, and note why there are no newer ones, for who looks.
    Note(String),
    /// The same, and tell its user: it has failed before.
    Tell(String),
    /// Drop what has come of images that will never be complete.
    GiveUp,
}

// === impl Checkpoints ===

impl Checkpoints {
    /// The first is made after `every`, and each so long after the end of the one before.
    pub fn begin(every: Duration, now: Instant) -> Self {
        Self {
            every,
            stage: Stage::Waits { until: now + every },
            is_held: false,
            has_failed: false,
        }
    }

    /// How long after the end of each the next one is made.
    pub const fn every(&self) -> Duration {
        self.every
    }

    /// No images are made while the job moves or is restarted. A time that passes meanwhile is made up for.
    pub const fn hold(&mut self, is_held: bool) {
        self.is_held = is_held;
    }

    /// When it is to be told of the time.
    pub const fn due(&self) -> Option<Instant> {
        match self.stage {
            Stage::Waits { until } if !self.is_held => Some(until),
            _ => None,
        }
    }

    /// Whether the next word about images is for a checkpoint. A move waits for it.
    pub fn is_freezing(&self) -> bool {
        self.stage == Stage::Freezes
    }

    /// Takes note of what happened; what is to be done.
    pub fn step(&mut self, event: Event, now: Instant) -> Option<Action> {
        let waits = Stage::Waits { until: now + self.every };
        let (stage, action) = match (self.stage, event) {
            (Stage::Waits { until }, Event::Tick) if now >= until && !self.is_held => {
                (Stage::Freezes, Action::Freeze)
            }
            (Stage::Freezes, Event::Frozen) => (Stage::Fetches, Action::Fetch),
            (Stage::Freezes, Event::NotFrozen(why)) | (Stage::Fetches, Event::NotKept(why)) => {
                if self.has_failed {
                    (waits, Action::Tell(why))
                } else {
                    (Stage::Waits { until: now + self.every.min(AGAIN) }, Action::Note(why))
                }
            }
            (Stage::Fetches, Event::Kept) => (waits, Action::Keep),
            (Stage::Freezes | Stage::Fetches, Event::HostLost) => (waits, Action::GiveUp),
            // Late news, or a time that has not come.
            _ => return None,
        };
        self.stage = stage;
        if matches!(stage, Stage::Waits { .. }) {
            self.has_failed = matches!(action, Action::Note(_) | Action::Tell(_));
        }
        Some(action)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    const EVERY: Duration = Duration::from_secs(10);

    fn all() -> Vec<Event> {
        let why = String::new;
        vec![
            Event::Tick,
            Event::Frozen,
            Event::NotFrozen(why()),
            Event::Kept,
            Event::NotKept(why()),
            Event::HostLost,
        ]
    }

    #[test]
    fn the_usual_way() {
        let begun = clock::now();
        let mut checkpoints = Checkpoints::begin(EVERY, begun);
        assert_eq!(checkpoints.step(Event::Tick, begun), None);
        let due = checkpoints.due().unwrap();
        assert_eq!(due, begun + EVERY);
        assert_eq!(checkpoints.step(Event::Tick, due), Some(Action::Freeze));
        assert!(checkpoints.is_freezing() && checkpoints.due().is_none());
        assert_eq!(checkpoints.step(Event::Frozen, due), Some(Action::Fetch));
        // Counted from its end, however long it takes.
        let end = due + EVERY * 3;
        assert_eq!(checkpoints.step(Event::Kept, end), Some(Action::Keep));
        assert_eq!(checkpoints.due(), Some(end + EVERY));
    }

    #[test]
    fn a_failure_is_told_when_an_attempt_soon_after_it_fails_too() {
        let mut checkpoints = Checkpoints::begin(EVERY, clock::now());
        // What comes of the next attempt, and how long it is until the one after it.
        let mut attempt = |events: &[Event]| {
            let now = checkpoints.due().unwrap();
            checkpoints.step(Event::Tick, now);
            let actions = events.iter().map(|event| checkpoints.step(event.clone(), now));
            let last = actions.collect::<Vec<_>>().pop().flatten().unwrap();
            (last, checkpoints.due().unwrap() - now)
        };
        let why = || "no room".to_owned();
        let not_frozen = [Event::NotFrozen(why())];
        let not_kept = [Event::Frozen, Event::NotKept(why())];
        let (first, later) = ((Action::Note(why()), AGAIN), (Action::Tell(why()), EVERY));
        assert_eq!(attempt(&not_frozen), first);
        assert_eq!(attempt(&not_kept), later);
        assert_eq!(attempt(&not_frozen), later);
        assert_eq!(attempt(&[Event::Frozen, Event::Kept]), (Action::Keep, EVERY));
        assert_eq!(attempt(&not_kept), first);
        assert_eq!(attempt(&[Event::HostLost]), (Action::GiveUp, EVERY));
        assert_eq!(attempt(&not_frozen), first);
    }

    #[test]
    fn a_time_that_passes_while_it_moves_is_made_up_for() {
        let begun = clock::now();
        let mut checkpoints = Checkpoints::begin(EVERY, begun);
        checkpoints.hold(true);
        assert_eq!(checkpoints.due(), None);
        assert_eq!(checkpoints.step(Event::Tick, begun + EVERY * 2), None);
        checkpoints.hold(false);
        assert_eq!(checkpoints.due(), Some(begun + EVERY));
        assert_eq!(checkpoints.step(Event::Tick, begun + EVERY * 2), Some(Action::Freeze));
    }

    /// All orders of up to six events, held or not: images are kept only when they were made and fetched, one set at a
    /// time; and however it went, the next are made in time.
    #[test]
    fn whatever_happens_only_whole_sets_are_kept_and_the_next_comes() {
        let begun = clock::now();
        // Of the images under way: whether they are made, and fetched.
        let mut states = vec![(Checkpoints::begin(EVERY, begun), begun, (false, false))];
        for _ in 0..6 {
            let mut next = Vec::new();
            for (checkpoints, now, way) in &states {
                for (event, is_held) in
                    all().into_iter().flat_map(|e| [(e.clone(), false), (e, true)])
                {
                    let (mut checkpoints, now, mut way) = (checkpoints.clone(), *now + EVERY, *way);
                    checkpoints.hold(is_held);
                    match checkpoints.step(event.clone(), now) {
                        Some(Action::Freeze) => {
                            assert!(!is_held && way == (false, false));
                            way = (true, false);
                        }
                        Some(Action::Fetch) => {
                            assert!(way == (true, false) && event == Event::Frozen);
                            way = (true, true);
                        }
                        Some(Action::Keep) => {
                            assert!(way == (true, true) && event == Event::Kept);
                            way = (false, false);
                        }
                        Some(Action::Note(_) | Action::Tell(_) | Action::GiveUp) => {
                            assert!(way.0);
                            way = (false, false);
                        }
                        None => {}
                    }
                    assert_eq!(checkpoints.is_freezing(), way == (true, false));
                    checkpoints.hold(false);
                    assert_eq!(checkpoints.due().is_some(), way == (false, false));
                    assert!(checkpoints.due().is_none_or(|due| due <= now + EVERY));
                    next.push((checkpoints, now, way));
                }
            }
            next.dedup();
            states = next;
        }
    }
}
