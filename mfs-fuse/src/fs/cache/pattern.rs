//! `Pattern`: what to fetch of a file that is read piece by piece.
//!
//! A file is fetched in stretches. Who reads on gets ever more by one message, up to the rest of a stretch, and the next ones before
//! they are asked for; who reads here and there, all of a stretch when several readings of it took a message each (`scatter`).
//! Who has read all over a file is taken to go on with that: the file comes in the background, and he waits for no
//! stretch but one that is under way anyhow. What is fetched for readings here and there goes into the kernel's cache, if they do.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::time::Duration;

use tokio::sync::watch;

use super::scatter::{Bet, MANY, Scatter, Tally};

/// So many bytes are fetched at once: what one message carries.
pub(in crate::fs) const STRETCH: u64 = 1 << 20;

/// Who reads on gets so many times as much as the last time, until that is a stretch (as mm/readahead.c does).
const GROWTH: u64 = 4;

/// How many stretches are fetched ahead of who reads on.
const AHEAD: u64 = 2;

/// How many the kernel preloads at a time. More are begun when half of them have come: it is told of several together.
const PRELOADS: usize = 8;

/// Among so many stretches those are looked for that are fetched beside one that is missed.
const NEAR: u64 = 64;

/// How a file is read.
#[derive(Debug, Default)]
pub(super) struct Pattern {
    scatter: Scatter,
    under_way: HashMap<u64, watch::Receiver<()>>,
    /// The stretches that the kernel was to preload; it may have let them go since.
    preloaded: HashSet<u64>,
    /// When a reading gets as far as this, more is to be fetched.
    due: Option<u64>,
}

/// The file that is read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Extent {
    /// Where it ends.
    pub end: u64,
    /// For how many bytes of it there is room.
    pub room: u64,
    /// It is read into the kernel's cache.
    pub pages: bool,
    /// When, since the machine was booted.
    pub now: Duration,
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
    /// Whether more is to be fetched for a reading up to `stop`, known or not. Who is beyond what was fetched ahead has not read on.
    pub(super) fn is_due(&self, stop: u64) -> bool {
        self.due.is_some_and(|due| stop > due && stop - due <= AHEAD * STRETCH)
    }

    /// A reading is known up to `stop`, of a file that ends at `end`.
    pub(super) fn found(&mut self, stop: u64, end: u64, knows: impl Fn(u64) -> bool) -> Plan {
        let is_due = stop > 0 && self.is_due(stop);
        let ahead =
            if is_due { self.go_ahead((stop - 1) / STRETCH, end, knows) } else { Vec::new() };
        Plan { first: First::Nothing, ahead }
    }

    /// What a reading wants of a stretch is not known; `run` bytes before it are, which came together.
    pub(super) fn missed(
        &mut self,
        Range { start: at, end: stop }: Range<u64>,
        run: u64,
        file @ Extent { end, pages, .. }: Extent,
        tally: &mut Tally,
        knows: impl Fn(u64) -> bool,
    ) -> Plan {
        let stretch = at / STRETCH;
        if let Some(over) = self.is_under_way(stretch) {
            // A preload brings nothing here, and may wait for a recall that waits for this reading.
            let first =
                if self.preloaded.contains(&stretch) { First::Itself } else { First::Wait(over) };
            return Plan { first, ahead: Vec::new() };
        }
        let alone = Plan { first: First::Itself, ahead: Vec::new() };
        if run > 0 {
            // Who begins with a file mostly reads all of it; elsewhere it may be a record of a few pages.
            if stretch == 0 && !self.scatter.follows(stretch) {
                return alone;
            }
            if stretch > 0 && run * GROWTH < STRETCH {
                let more = self.fetch(stretch, at, end.min(stop.max(at + run * GROWTH)));
                return Plan { first: First::Fetch(more), ..alone };
            }
            let first = First::Fetch(self.fetch(stretch, at, end));
            return Plan { first, ahead: self.go_ahead(stretch, end, knows) };
        }
        match self.scatter.missed(stretch, file, tally) {
            Bet::Nothing => alone,
            Bet::Stretch => {
                self.scatter.spend(1);
                match pages {
                    true => Plan { first: First::Preload, ahead: vec![self.preload(stretch, end)] },
                    false => Plan {
                        first: First::Fetch(self.fetch(stretch, stretch * STRETCH, end)),
                        ..alone
                    },
                }
            }
            Bet::File => {
                self.forget_preloaded();
                self.fetch_near(stretch, end, pages, knows)
            }
            Bet::Rest => self.fetch_near(stretch, end, pages, knows),
        }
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
        // Few at first: nothing may be known of the link.
        let come = self.scatter.spent().saturating_sub(self.under_way.len());
        let preloads = come.saturating_add(AHEAD as usize).min(PRELOADS);
        let most = match pages {
            true if self.under_way.len() > preloads / 2 => 0,
            true => preloads,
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
        self.scatter.spend(ahead.len());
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
        // Rather than grow: most stretches of a large file are never looked at again.
        if self.under_way.len() == self.under_way.capacity() {
            self.under_way.retain(|_, over| over.has_changed().is_ok());
        }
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
