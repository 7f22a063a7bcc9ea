//! `Pattern`: what to fetch of a file that is read piece by piece.
//!
//! A file is fetched in stretches. Who reads on gets the rest of a stretch by one message, and the next ones before
//! they are asked for; who reads here and there, all of a stretch when several readings of it took a message each.
//! Who has read all over a file is taken to go on with that: the file comes in the background, and he waits for no
//! stretch but one that is under way anyhow. What is fetched for readings here and there goes into the kernel's cache, if they do.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use tokio::sync::watch;

/// So many bytes are fetched at once: what one message carries.
pub(in crate::fs) const STRETCH: u64 = 1 << 20;

/// A stretch is fetched when its readings weigh so much that took a message.
const WORTH: u32 = 8;

/// What a reading weighs that begins where one before has ended; any other weighs 1.
const FOLLOWING: u32 = 4;

/// How many stretches are fetched ahead of who reads on.
const AHEAD: u64 = 2;

/// How many the kernel preloads at a time. More are begun when half of them have come: it is told of several together.
const PRELOADS: usize = 8;

/// A file is read all over when so many readings for each of its stretches took a message: together they have cost about
/// an eighth of what the file does.
const ALL_OVER: u64 = 2;

/// Among so many stretches those are looked for that are fetched beside one that is missed.
const NEAR: u64 = 64;

/// Of so many stretches it is remembered how often they were read; then it begins anew.
const MANY: usize = 65_536;

/// How a file is read.
#[derive(Debug, Default)]
pub(super) struct Pattern {
    /// By stretch, what its readings weigh.
    missed: HashMap<u64, u32>,
    under_way: HashMap<u64, watch::Receiver<()>>,
    /// The stretches that the kernel was to preload; it may have let them go since.
    preloaded: HashSet<u64>,
    /// When a reading gets as far as this, more is to be fetched.
    due: Option<u64>,
    /// How many readings here and there took a message.
    scattered: u64,
    /// How many stretches those have earned: the file once, also if what comes is forgotten again.
    earned: u64,
}

/// The file that is read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Extent {
    /// Where it ends.
    pub end: u64,
    /// There is room for all of it.
    pub fits: bool,
    /// It is read into the kernel's cache.
    pub pages: bool,
}

/// What is to be done for a reading.
#[derive(Debug)]
pub(in crate::fs) struct Plan {
    /// Before it is answered.
    pub first: First,
    /// Meanwhile.
    pub ahead: Vec<Fetch>,
}

/// What comes before a reading.
#[derive(Debug)]
pub(in crate::fs) enum First {
    /// Nothing: it is known.
    Nothing,
    /// It is read by itself.
    Itself,
    /// The same, when the kernel was told to preload what is fetched meanwhile.
    Preload,
    /// Somebody else fetches it; over when that is.
    Wait(watch::Receiver<()>),
    /// It is fetched with more.
    Fetch(Fetch),
}

/// Bytes that are to be fetched; dropped, it is over.
#[derive(Debug)]
pub(in crate::fs) struct Fetch {
    /// Which.
    pub range: Range<u64>,
    _over: watch::Sender<()>,
}

// === impl Pattern ===

impl Pattern {
    /// Whether more is to be fetched for a reading up to `stop`, known or not.
    pub(super) fn is_due(&self, stop: u64) -> bool {
        self.due.is_some_and(|due| stop > due)
    }

    /// A reading is known up to `stop`, of a file that ends at `end`.
    pub(super) fn found(&mut self, stop: u64, end: u64, knows: impl Fn(u64) -> bool) -> Plan {
        let is_due = stop > 0 && self.is_due(stop);
        let ahead =
            if is_due { self.go_ahead((stop - 1) / STRETCH, end, knows) } else { Vec::new() };
        Plan { first: First::Nothing, ahead }
    }

    /// What a reading wants from `at` on is not known; `follows`: what comes before it is.
    pub(super) fn missed(
        &mut self,
        at: u64,
        follows: bool,
        Extent { end, fits, pages }: Extent,
        knows: impl Fn(u64) -> bool,
    ) -> Plan {
        let stretch = at / STRETCH;
        if let Some(over) = self.is_under_way(stretch) {
            // A preload brings nothing here, and may wait for a recall that waits for this reading.
            let first =
                if self.preloaded.contains(&stretch) { First::Itself } else { First::Wait(over) };
            return Plan { first, ahead: Vec::new() };
        }
        if !follows && fits && self.is_all_over(end) {
            return self.fetch_near(stretch, end, pages, knows);
        }
        if self.missed.len() >= MANY {
            self.missed.clear();
        }
        let weight = self.missed.entry(stretch).or_default();
        *weight += if follows { FOLLOWING } else { 1 };
        let begins = at == stretch * STRETCH;
        if *weight < WORTH && !(follows && begins) {
            return Plan { first: First::Itself, ahead: Vec::new() };
        }
        self.missed.remove(&stretch);
        if pages && !follows {
            return Plan { first: First::Preload, ahead: vec![self.preload(stretch, end)] };
        }
        let from = if follows { at } else { stretch * STRETCH };
        let first = First::Fetch(self.fetch(stretch, from, end));
        let ahead = if follows { self.go_ahead(stretch, end, knows) } else { Vec::new() };
        Plan { first, ahead }
    }

    /// One more reading here and there is missed. Whether the file is read all over.
    fn is_all_over(&mut self, end: u64) -> bool {
        let stretches = end.div_ceil(STRETCH);
        self.scattered += u64::from(self.earned == 0);
        if self.scattered >= (ALL_OVER * stretches).max(WORTH.into()) {
            (self.scattered, self.earned) = (0, stretches);
            self.forget_preloaded();
        }
        self.earned > 0
    }

    /// Keeps the wire busy with stretches that are not known, from one that is missed on. The reading does not wait for them:
    /// by itself it takes a tenth of the time.
    fn fetch_near(
        &mut self,
        stretch: u64,
        end: u64,
        pages: bool,
        knows: impl Fn(u64) -> bool,
    ) -> Plan {
        self.under_way.retain(|_, over| over.has_changed().is_ok());
        let most = match pages {
            true if self.under_way.len() > PRELOADS / 2 => 0,
            true => PRELOADS,
            false => AHEAD as usize,
        };
        let stretches = end.div_ceil(STRETCH);
        let mut ahead = Vec::new();
        for other in (0..NEAR.min(stretches)).map(|step| (stretch + step) % stretches) {
            if self.under_way.len() >= most {
                break;
            }
            let is_there =
                if pages { self.preloaded.contains(&other) } else { knows(other * STRETCH) };
            let is_wanted = other == stretch || !is_there;
            if is_wanted && !self.under_way.contains_key(&other) {
                ahead.push(if pages {
                    self.preload(other, end)
                } else {
                    self.fetch(other, other * STRETCH, end)
                });
            }
        }
        self.earned = self.earned.saturating_sub(ahead.len() as u64);
        let first = if pages && !ahead.is_empty() { First::Preload } else { First::Itself };
        Plan { first, ahead }
    }

    /// Fetches what comes after a stretch that is being read.
    fn go_ahead(&mut self, stretch: u64, end: u64, knows: impl Fn(u64) -> bool) -> Vec<Fetch> {
        let next = (stretch + 1) * STRETCH;
        self.due = (next < end).then_some(next);
        let mut fetches = Vec::new();
        for stretch in stretch + 1..=stretch + AHEAD {
            let from = stretch * STRETCH;
            if from < end && !knows(from) && self.is_under_way(stretch).is_none() {
                fetches.push(self.fetch(stretch, from, end));
            }
        }
        fetches
    }

    fn fetch(&mut self, stretch: u64, from: u64, end: u64) -> Fetch {
        let (over, under_way) = watch::channel(());
        self.under_way.insert(stretch, under_way);
        self.preloaded.remove(&stretch);
        Fetch { range: from..end.min((stretch + 1) * STRETCH), _over: over }
    }

    fn preload(&mut self, stretch: u64, end: u64) -> Fetch {
        if self.preloaded.len() >= MANY {
            self.forget_preloaded();
        }
        let fetch = self.fetch(stretch, stretch * STRETCH, end);
        self.preloaded.insert(stretch);
        fetch
    }

    /// But for those that are under way.
    fn forget_preloaded(&mut self) {
        self.under_way.retain(|_, over| over.has_changed().is_ok());
        self.preloaded.retain(|stretch| self.under_way.contains_key(stretch));
    }

    fn is_under_way(&mut self, stretch: u64) -> Option<watch::Receiver<()>> {
        let over = self.under_way.get(&stretch)?;
        if over.has_changed().is_err() {
            self.under_way.remove(&stretch);
            return None;
        }
        Some(over.clone())
    }
}

// === impl First ===

#[cfg(test)]
impl First {
    /// What is to be fetched.
    pub(super) fn into_fetch(self) -> Option<Fetch> {
        match self {
            Self::Fetch(fetch) => Some(fetch),
            Self::Nothing | Self::Itself | Self::Preload | Self::Wait(_) => None,
        }
    }
}
