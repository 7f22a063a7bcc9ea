//! `FilePages`: one file's pages in the kernel's cache, as a machine without I/O.

mod copies;
mod stale;
mod widening;
mod writes;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use mfs::client::Returns;
use mfs::types::{DataVersion, InodeNo, Leases};
use tokio::sync::oneshot;

use self::copies::Copies;
use self::stale::Stale;
use self::widening::Widening;
pub use self::widening::{NARROW, WIDE};
pub(super) use self::writes::Write;
use self::writes::Writes;
use super::base::{PAGE, Stored, add};
use super::own_times::Compared;

/// Bytes of a file.
pub(super) type Range = std::ops::Range<u64>;

/// Numbers the READs of a file, from 1.
type FillNo = u64;

/// A READ that has begun.
#[derive(Debug, Clone)]
pub(super) struct Fill {
    number: FillNo,
    /// How often everything had been lost by then.
    losses: u64,
    range: Range,
}

/// All of a file.
const WHOLE: Range = 0..u64::MAX;

/// How long a lease is kept at least, or two nodes that store by turns into one page would take it from
/// each other before a program has used it once.
const LEAST: Duration = Duration::from_millis(2);

/// How long it is not asked again for a lease that is missed.
const PAUSE: Duration = Duration::from_millis(100);

/// So many calls pass unused pages by before those go: who reads or writes only a header is about to map the file.
const PASSES: u8 = 4;

/// So many pages are written back singly before the rest goes together, which costs about as much as they.
const LAUNDERED: u8 = 8;

/// One file.
#[derive(Debug)]
pub(super) struct FilePages {
    /// The numbers under which the kernel knows it.
    numbers: Vec<InodeNo>,
    /// The leases on its data.
    held: Leases,
    /// Pages were read under the lease to open it unasked, which keeps others from writing it, too.
    unasked: bool,
    /// When the last lease was granted.
    granted_at: Duration,
    /// The latest version that is known under the lease to store, until what was stored under it is written.
    version: Option<DataVersion>,
    /// How often everything was lost.
    losses: u64,
    /// The opens through which it is read to be kept.
    opens: usize,
    /// Writes of this mount that pass the pages by.
    writes: Writes,
    /// What the kernel can be given without a message.
    copies: Copies,
    widening: Widening,
    /// Calls that have passed them by since it was opened last, while nobody used them.
    passes: u8,
    /// What was written back since all of it began to be dropped.
    laundered: u8,
    /// Nothing was read since it was given another length here, for which the kernel drops all of it.
    is_resized: bool,
    /// READs under way, as they were numbered.
    fills: BTreeSet<FillNo>,
    /// The number of the last READ.
    last_fill: FillNo,
    /// What came without a lease, or while it was being let go.
    stale: Vec<Stale>,
    /// What of that is being dropped.
    dropping: Vec<Stale>,
    phase: Phase,
    /// What is to be given back.
    recalls: Vec<(u64, Leases, Returns)>,
    /// Who gives the lease to open it back, when those are.
    forgoing: Vec<oneshot::Sender<()>>,
    /// READs that wait until it is given back.
    waiting: Vec<oneshot::Sender<()>>,
    /// Who waits until something is gone.
    settling: Vec<Settling>,
    /// When the lease to open it was asked for last, as it was missed.
    missed_at: Duration,
    /// The numbers of which it was told that their pages are kept unchanged.
    told: usize,
    /// The attributes that were compared last with what the kernel has taken in.
    pub(super) compared: Option<Box<Compared>>,
    /// Somebody does what [`FilePages::next`] says.
    worked_on: bool,
}

/// Who waits until what READs up to one of them have brought is gone.
#[derive(Debug)]
struct Settling {
    last: FillNo,
    /// All of it, not only what came without a lease.
    all: bool,
    _over: oneshot::Sender<()>,
}

/// How far the file is let go.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    /// Not at all.
    #[default]
    Kept,
    /// All of it is to be dropped.
    ToDrop,
    /// All of it is being dropped.
    Dropping,
    /// All was dropped once, and nothing new begins until it is returned.
    Finishing,
}

/// Whether a READ may begin.
#[derive(Debug)]
pub(super) enum Start {
    /// It has begun.
    Now(Fill),
    /// It is to be tried again after this.
    After(oneshot::Receiver<()>),
}

/// What goes with the lease to open a file unasked.
#[derive(Debug)]
pub(super) enum Forgone {
    /// Nothing: the kernel keeps nothing of it, and reads nothing by itself.
    Nothing,
    /// Its pages stay, under a lease on the data; but who reads them must ask each time from now on.
    Unasked(Vec<InodeNo>),
    /// Its pages, which are gone when that is over. Whether somebody must begin to work on it.
    Pages(bool, oneshot::Receiver<()>),
}

/// What is to be done.
#[derive(Debug)]
pub(super) enum Step {
    /// Nothing yet.
    Sleep(Duration),
    /// Drop these.
    Drop(Vec<InodeNo>, Vec<Range>),
    /// READs under way must end first.
    Wait,
    /// It is done; give this back.
    Return(Vec<(u64, Leases, Returns)>),
}

// === impl FilePages ===

impl Default for FilePages {
    fn default() -> Self {
        Self {
            numbers: Vec::new(),
            held: Leases::empty(),
            unasked: false,
            granted_at: Duration::ZERO,
            version: None,
            losses: 0,
            opens: 0,
            writes: Writes::default(),
            copies: Copies::default(),
            widening: Widening::default(),
            passes: 0,
            laundered: 0,
            is_resized: false,
            fills: BTreeSet::new(),
            last_fill: 0,
            stale: Vec::new(),
            dropping: Vec::new(),
            phase: Phase::Kept,
            recalls: Vec::new(),
            forgoing: Vec::new(),
            waiting: Vec::new(),
            settling: Vec::new(),
            missed_at: Duration::ZERO,
            told: 0,
            compared: None,
            worked_on: false,
        }
    }
}

impl FilePages {
    /// A READ of `range` for the kernel's file `ino`.
    pub(super) fn begin(&mut self, ino: InodeNo, range: &Range) -> Start {
        if !self.numbers.contains(&ino) {
            self.numbers.push(ino);
        }
        let mut to_drop = self.stale.iter().chain(&self.dropping);
        if self.phase == Phase::Finishing && !to_drop.any(|stale| stale.overlaps(range)) {
            let (sender, receiver) = oneshot::channel();
            self.waiting.push(sender);
            return Start::After(receiver);
        }
        self.copies.give(range);
        self.is_resized = false;
        self.last_fill += 1;
        self.fills.insert(self.last_fill);
        Start::Now(Fill { number: self.last_fill, losses: self.losses, range: range.clone() })
    }

    /// A READ was answered with these leases and this data. Whether there is work now.
    pub(super) fn end(&mut self, now: Duration, fill: &Fill, leases: Leases, data: &Bytes) -> bool {
        self.fills.remove(&fill.number);
        let counts = self.phase == Phase::Kept && fill.losses == self.losses;
        let granted = leases & Leases::DATA;
        if counts && !granted.is_empty() {
            self.held |= granted;
            self.granted_at = now;
        }
        self.unasked |= counts && leases.contains(Leases::HANDLE);
        if !counts || self.writes.cross(fill.number) || !self.is_protected() {
            self.stale.push(Stale::new(fill, data));
        } else {
            self.dropping
                .iter_mut()
                .chain(&mut self.stale)
                .for_each(|stale| stale.replace(&fill.range));
            self.copy_fetched(fill, data);
        }
        self.settled();
        let is_wanted = !self.stale.is_empty() || self.phase == Phase::Finishing;
        is_wanted && self.begin_work()
    }

    /// What programs have stored here of a piece of the file that the kernel writes back, as ranges of
    /// `data`.
    pub(super) fn stored(&mut self, offset: u64, data: &Bytes) -> Vec<Stored> {
        let mut stored = Vec::new();
        for start in (0..data.len()).step_by(PAGE) {
            let page = data.slice(start..data.len().min(start + PAGE));
            let at = offset + start as u64;
            // The last one that brought it: nothing is read again before it was dropped.
            let stale = self.dropping.iter_mut().chain(&mut self.stale);
            match stale.filter(|stale| stale.has(at)).max_by_key(|s| s.number) {
                Some(stale) => {
                    for piece in stale.base.update(at, page.clone()) {
                        let piece = piece.start + start..piece.end + start;
                        add(&mut stored, Stored { piece, known: None });
                    }
                    self.copy_stored(at, &page, false);
                }
                // Under a lease, be it one that was lost, all of it is what the file is to be.
                None => {
                    let piece = start..start + page.len();
                    add(&mut stored, Stored { piece, known: self.version });
                    self.copy_stored(at, &page, true);
                }
            }
        }
        stored
    }

    /// Takes note of a version that nobody but this client has made since it holds the lease to store. After a loss the home
    /// speaks of a new lease: pages of the old one would overwrite with that version what others have written between the two.
    pub(super) fn knows(&mut self, version: Option<DataVersion>) {
        if self.held.contains(Leases::DATA_WRITE) {
            self.wrote_back(version);
        }
    }

    /// The home has taken pages that went with their version, be it of a lost lease, and they have made this one.
    pub(super) fn wrote_back(&mut self, version: Option<DataVersion>) {
        let stores = self.may_be_stored_into();
        let known = |known: DataVersion| version.is_some_and(|new| new.ctime < known.ctime);
        if stores && version.is_some() && !self.version.is_some_and(known) {
            self.version = version;
        }
    }

    /// Waits for what was read without a lease until now to be gone; `None` if there is nothing of it.
    pub(super) fn settle(&mut self) -> Option<oneshot::Receiver<()>> {
        // What is read under a lease is as new as the lease.
        let reads = !self.is_protected() && !self.fills.is_empty();
        if !reads && self.stale.is_empty() && self.dropping.is_empty() {
            return None;
        }
        Some(self.wait(false))
    }

    /// The lease to open it unasked is given back: what only that protects goes, in the same phases as for a recall. Until then
    /// the home grants nothing, so no READ may be asked again for want of a lease: the dropping may wait for its page.
    pub(super) fn forgo(&mut self) -> Forgone {
        let is_kept = std::mem::replace(&mut self.unasked, false);
        if !is_kept && self.is_without_pages() {
            Forgone::Nothing
        } else if self.is_leased() && self.phase == Phase::Kept {
            Forgone::Unasked(self.numbers())
        } else {
            let (over, is_over) = oneshot::channel();
            self.forgoing.push(over);
            Forgone::Pages(self.let_go(), is_over)
        }
    }

    /// The same if its pages go by that, and nothing is under way with them: the caller must work on it then.
    pub(super) fn forgo_unused(&mut self) -> Option<oneshot::Receiver<()>> {
        if !self.is_unused() {
            return None;
        }
        match self.forgo() {
            Forgone::Pages(_, is_over) => Some(is_over),
            Forgone::Nothing | Forgone::Unasked(_) => None,
        }
    }

    /// The same, but nobody need work on it until [`Self::take_up`] or another call says so. Whether it is such a file.
    pub(super) fn abandon(&mut self) -> bool {
        let is_unused = self.is_unused() && self.is_settled();
        if is_unused {
            (self.unasked, self.phase) = (false, Phase::ToDrop);
        }
        is_unused
    }

    /// Whether it was abandoned and is still there: the caller must work on it then.
    pub(super) fn take_up(&mut self) -> bool {
        self.is_abandoned() && self.begin_work()
    }

    fn is_abandoned(&self) -> bool {
        self.phase == Phase::ToDrop && !self.worked_on
    }

    fn is_unused(&self) -> bool {
        let is_used = self.is_open() || !self.fills.is_empty() || self.worked_on;
        !is_used && self.unasked && !self.is_leased()
    }

    /// All of it is to go, whatever protects it. Whether somebody must begin to work on it, and what is over when it is
    /// gone.
    pub(super) fn empty(&mut self) -> (bool, oneshot::Receiver<()>) {
        (self.let_go(), self.wait(true))
    }

    /// All of it is to be dropped, unless that is under way. Whether somebody must begin to work on it.
    fn let_go(&mut self) -> bool {
        self.outdate();
        if self.phase == Phase::Kept {
            self.phase = Phase::ToDrop;
        }
        self.begin_work()
    }

    fn wait(&mut self, all: bool) -> oneshot::Receiver<()> {
        let (over, receiver) = oneshot::channel();
        self.settling.push(Settling { last: self.last_fill, all, _over: over });
        receiver
    }

    /// Wakes those who wait for nothing any more.
    fn settled(&mut self) {
        let left = self.stale.iter().chain(&self.dropping).map(|stale| stale.number);
        let oldest = left.chain(self.fills.first().copied()).min();
        let drops = matches!(self.phase, Phase::ToDrop | Phase::Dropping);
        let waits = |settling: &Settling| {
            (settling.all && drops) || oldest.is_some_and(|oldest| oldest <= settling.last)
        };
        self.settling.retain(waits); // wakes them
    }

    /// The home asks for `leases`. Whether somebody must begin to work on it.
    pub(super) fn recall(&mut self, recall: u64, leases: Leases, returns: &Returns) -> bool {
        self.recalls.push((recall, leases, returns.clone()));
        self.let_go()
    }

    /// Whether programs may be storing into pages that are written back whole.
    pub(super) fn may_be_stored_into(&self) -> bool {
        self.version.is_some() || self.held.contains(Leases::DATA_WRITE)
    }

    /// A program reads or writes it past the pages. Whether their lease is worth less than it costs; says so once.
    pub(super) fn pass(&mut self) -> bool {
        if self.is_open() || !self.is_leased() {
            return false;
        }
        self.passes = self.passes.saturating_add(1);
        self.passes == PASSES
    }

    /// Some of it is written back. Whether many changed pages are being dropped; says so once.
    pub(super) fn launder(&mut self) -> bool {
        self.laundered = self.laundered.saturating_add(1);
        self.laundered == LAUNDERED && (self.phase == Phase::Dropping || self.is_resized)
    }

    /// It is read to be kept, through one more open of the kernel's file `ino`.
    pub(super) fn open(&mut self, ino: InodeNo) {
        self.opens += 1;
        self.passes = 0;
        if !self.numbers.contains(&ino) {
            self.numbers.push(ino);
        }
    }

    /// Whether the kernel may read it by itself for programs.
    pub(super) const fn is_open(&self) -> bool {
        self.opens > 0
    }

    /// Whether nothing of it is to be dropped, or just being dropped.
    pub(super) fn is_settled(&self) -> bool {
        self.phase == Phase::Kept && self.stale.is_empty() && self.dropping.is_empty()
    }

    /// Whether the lease to open it, which is missed, is worth being asked for: not at each reading of a file that is
    /// being written.
    pub(super) fn is_worth_asking(&mut self, now: Duration) -> bool {
        let is_due = self.missed_at.is_zero() || now.saturating_sub(self.missed_at) >= PAUSE;
        if is_due {
            self.missed_at = now;
        }
        is_due
    }

    /// One of those opens is closed.
    pub(super) fn close(&mut self) {
        self.opens = self.opens.saturating_sub(1);
        self.outdate();
    }

    /// The kernel has forgotten one of its numbers, and the pages that it had under it.
    pub(super) fn forgotten(&mut self) {
        if self.opens == 0 && self.numbers.len() <= 1 {
            self.unasked = false;
            if self.is_abandoned() {
                self.phase = Phase::Kept;
            }
        }
    }

    /// The numbers under which the kernel knows it.
    pub(super) fn numbers(&self) -> Vec<InodeNo> {
        self.numbers.clone()
    }

    /// The leases are gone, and nothing need be returned. Whether somebody must begin to work on it.
    pub(super) fn lost(&mut self) -> bool {
        self.outdate();
        self.losses += 1;
        self.held = Leases::empty();
        self.unasked = false;
        self.recalls.clear();
        self.waiting.clear();
        match self.phase {
            Phase::Kept => self.phase = Phase::ToDrop,
            Phase::Finishing => self.phase = Phase::Kept,
            Phase::ToDrop | Phase::Dropping => {}
        }
        self.begin_work()
    }

    /// What is to be done next, by who began to work on it.
    pub(super) fn next(&mut self, now: Duration) -> Step {
        self.dropping.clear();
        if self.phase == Phase::Dropping {
            self.forget_version();
            self.phase = if self.is_asked_back() { Phase::Finishing } else { Phase::Kept };
        }
        self.settled();
        match self.phase {
            Phase::ToDrop => {
                let kept_for = now.saturating_sub(self.granted_at);
                if !self.recalls.is_empty() && kept_for < LEAST {
                    return Step::Sleep(LEAST - kept_for);
                }
                (self.phase, self.laundered) = (Phase::Dropping, 0);
                // One range beside it would be a second one, for which nothing waits.
                self.dropping = std::mem::take(&mut self.stale);
                Step::Drop(self.numbers.clone(), vec![WHOLE])
            }
            Phase::Kept | Phase::Dropping | Phase::Finishing if !self.stale.is_empty() => {
                self.dropping = std::mem::take(&mut self.stale);
                let ranges = self.dropping.iter().map(|stale| stale.range.clone()).collect();
                Step::Drop(self.numbers.clone(), merged(ranges))
            }
            Phase::Finishing if !self.fills.is_empty() => {
                self.worked_on = false;
                Step::Wait
            }
            Phase::Kept | Phase::Dropping | Phase::Finishing => {
                let returned = self.recalls.iter().map(|(_, leases, _)| *leases);
                self.held = returned.fold(self.held, |held, leases| held - leases);
                self.forget_version();
                self.phase = Phase::Kept;
                self.worked_on = false;
                self.waiting.clear(); // wakes them
                self.forgoing.clear();
                Step::Return(std::mem::take(&mut self.recalls))
            }
        }
    }

    /// All that was stored is written. While the lease lasts more may be, also into pages that come without a version.
    fn forget_version(&mut self) {
        self.version.take_if(|_| !self.held.contains(Leases::DATA_WRITE));
    }

    /// Whether nothing protects what is answered without a lease to a READ.
    pub(super) fn is_unprotected(&self, fill: &Fill) -> bool {
        self.phase == Phase::Kept && (!self.is_protected() || fill.losses != self.losses)
    }

    /// Whether its home waits until the pages are gone.
    pub(super) const fn is_asked_back(&self) -> bool {
        !self.recalls.is_empty() || !self.forgoing.is_empty()
    }

    /// Whether somebody works on it.
    pub(super) const fn is_worked_on(&self) -> bool {
        self.worked_on
    }

    /// Whether nobody changes it without a word.
    pub(super) fn is_protected(&self) -> bool {
        self.unasked || self.is_leased()
    }

    /// Whether data is held on lease.
    pub(super) fn is_leased(&self) -> bool {
        !self.held.is_empty()
    }

    /// The numbers of which it is to be told that their pages are kept, or not any more. Pages that may have
    /// been stored into are not meant: to drop them takes more than the kernel.
    pub(super) fn newly_kept(&mut self) -> Option<(&[InodeNo], bool)> {
        let kept = self.is_protected() && !self.held.contains(Leases::DATA_WRITE);
        let before = std::mem::replace(&mut self.told, if kept { self.numbers.len() } else { 0 });
        match (kept, before) {
            (true, before) if before < self.numbers.len() => Some((&self.numbers[before..], true)),
            (false, 1..) => Some((&self.numbers[..before], false)),
            _ => None,
        }
    }

    /// Whether nothing is known of it that matters.
    pub(super) fn is_idle(&self) -> bool {
        self.writes.are_done() && self.is_without_pages()
    }

    /// Whether the kernel keeps nothing of it, nor is about to.
    pub(super) fn is_without_pages(&self) -> bool {
        !self.is_protected()
            && self.opens == 0
            && self.fills.is_empty()
            && self.stale.is_empty()
            && self.phase == Phase::Kept
            && !self.worked_on
    }

    fn begin_work(&mut self) -> bool {
        !std::mem::replace(&mut self.worked_on, true)
    }
}

/// The same bytes, each once.
fn merged(mut ranges: Vec<Range>) -> Vec<Range> {
    ranges.sort_unstable_by_key(|range| range.start);
    let mut whole: Vec<Range> = Vec::with_capacity(ranges.len());
    for range in ranges {
        match whole.last_mut().filter(|last| range.start <= last.end) {
            Some(last) => last.end = last.end.max(range.end),
            None => whole.push(range),
        }
    }
    whole
}

#[cfg(test)]
mod tests;
