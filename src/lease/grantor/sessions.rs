//! `SessionState`: what one session holds, and what it was asked for.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use smallvec::SmallVec;

use super::{Action, Grantor, RecallId, Terms, Touch};
use crate::types::{InodeNo, Leases, SessionId};

/// What a client that greets again has not done with by forgetting it: it has yet to tell its opens, to send what it has kept back,
/// and to have its kernel write back and drop pages.
const LASTING: Leases = Leases::HANDLE.union(Leases::WRITE_BEHIND).union(Leases::DATA);

/// So many leases are returned in far less than the patience with a session.
pub(super) const MANY: usize = 10_000;

/// On so many files a session that is gone loses its leases in one step, for which all others wait: some milliseconds.
pub(super) const FREED_AT_ONCE: usize = 1024;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct SessionState {
    heard: Duration,
    /// Until when data that it has asked for or is sending may be under way, or very many leases.
    carries_until: Duration,
    /// Until when it was not its fault that it returned nothing.
    excused: Duration,
    /// The server ended it, or it did not answer: it holds what it holds until its term is over.
    cut: bool,
    /// Its client has ended it, so that its term need not be waited for.
    left: bool,
    files: BTreeMap<InodeNo, Since>,
    /// What it was asked for and has not returned, and by which recalls; never more than it holds.
    recalled: BTreeMap<InodeNo, SmallVec<[(RecallId, Leases); 1]>>,
    /// The recalls that are not wholly answered: since when, and how many files they wait for.
    asked: BTreeMap<RecallId, (Duration, usize)>,
    /// The recall that followed its latest greeting, until that is wholly answered.
    asked_anew: Option<AskedAnew>,
}

/// A recall of all that outlasts a greeting, whether anybody wants it or not.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct AskedAnew {
    recall: RecallId,
    /// When the session was first asked so without answering since.
    first: Duration,
    /// The files of it that somebody wants, and since when.
    awaited: BTreeMap<InodeNo, Duration>,
}

/// Since when something is held, for people: two grantors that differ in nothing else are the same.
#[derive(Debug, Clone, Copy)]
pub(super) struct Since(Duration);

// === impl Since ===

impl PartialEq for Since {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Since {}

impl Hash for Since {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

// === impl SessionState ===

impl SessionState {
    fn new(now: Duration) -> Self {
        Self {
            heard: now,
            carries_until: Duration::ZERO,
            excused: Duration::ZERO,
            cut: false,
            left: false,
            files: BTreeMap::new(),
            recalled: BTreeMap::new(),
            asked: BTreeMap::new(),
            asked_anew: None,
        }
    }

    /// When something was last received from it.
    pub(super) const fn heard(&self) -> Duration {
        self.heard
    }

    /// On how many files it holds leases.
    pub(super) fn len(&self) -> usize {
        self.files.len()
    }

    /// Whether a recall waits for it.
    pub(super) fn is_asked(&self) -> bool {
        !self.asked.is_empty()
    }

    /// Whether it neither holds anything nor was asked for anything.
    pub(super) fn is_idle(&self) -> bool {
        self.files.is_empty() && self.recalled.is_empty() && self.asked.is_empty()
    }

    /// Whether it may be granted more on a file. Not while it is asked for something there: its return may
    /// be of what it is granted now.
    pub(super) fn may_hold(&self, ino: InodeNo, limit: usize) -> bool {
        !self.cut
            && !self.recalled.contains_key(&ino)
            && (self.files.len() < limit || self.files.contains_key(&ino))
    }

    /// As [`Self::may_hold`] for a lease of another kind than what it is asked for: a return names kinds.
    pub(super) fn may_be_given(&self, ino: InodeNo, limit: usize) -> bool {
        !self.cut && (self.files.len() < limit || self.files.contains_key(&ino))
    }

    /// Since when it holds something on the file without a break.
    pub(super) fn held_since(&self, ino: InodeNo) -> Option<Duration> {
        self.files.get(&ino).map(|since| since.0)
    }

    /// Since when it is asked for something on the file.
    pub(super) fn asked_since(&self, ino: InodeNo) -> Option<Duration> {
        let (recall, _) = self.recalled.get(&ino)?.first()?;
        Some(self.asked.get(recall)?.0)
    }

    /// What of `wanted` it was not asked for yet.
    pub(super) fn not_asked(&self, ino: InodeNo, wanted: Leases) -> Leases {
        let asked = self.recalled.get(&ino).into_iter().flatten();
        asked.fold(wanted, |left, (_, leases)| left - *leases)
    }

    /// A recall may name a file several times, and waits for it once.
    fn ask(&mut self, now: Duration, recall: RecallId, (ino, leases): Touch) {
        let asked = self.recalled.entry(ino).or_default();
        if let Some((_, before)) = asked.iter_mut().find(|(id, _)| *id == recall) {
            *before |= leases;
            return;
        }
        asked.push((recall, leases));
        self.asked.entry(recall).or_insert((now, 0)).1 += 1;
    }

    /// An answer to a recall: what it gives back that was asked for.
    fn answer(&mut self, recall: RecallId, (ino, leases): Touch) -> Leases {
        let Some(asked) = self.recalled.get_mut(&ino) else { return Leases::empty() };
        let Some((_, left)) = asked.iter_mut().find(|(id, _)| *id == recall) else {
            return Leases::empty();
        };
        let given = *left & leases;
        *left -= given;
        if left.is_empty() {
            asked.retain(|(id, _)| *id != recall);
            if asked.is_empty() {
                self.recalled.remove(&ino);
            }
            if let Some((_, files)) = self.asked.get_mut(&recall) {
                *files -= 1;
                if *files == 0 {
                    self.asked.remove(&recall);
                    self.asked_anew.take_if(|anew| anew.recall == recall);
                }
            }
            if let Some(anew) = self.asked_anew.as_mut().filter(|anew| anew.recall == recall) {
                anew.awaited.remove(&ino);
            }
        }
        given
    }

    /// Somebody wants this, which it may have been asked for only because it has greeted.
    fn note_awaited(&mut self, now: Duration, (ino, wanted): Touch) {
        let Some(anew) = &mut self.asked_anew else { return };
        let mut asked = self.recalled.get(&ino).into_iter().flatten();
        if asked.any(|(recall, leases)| *recall == anew.recall && leases.intersects(wanted)) {
            anew.awaited.entry(ino).or_insert(now);
        }
    }

    /// Since when somebody wants any of these leases.
    fn awaited_since(&self, (ino, held): Touch) -> Option<Duration> {
        let since = |(recall, _): &(RecallId, Leases)| match &self.asked_anew {
            Some(anew) if anew.recall == *recall => anew.awaited.get(&ino).copied(),
            _ => Some(self.asked.get(recall)?.0),
        };
        let asked = self.recalled.get(&ino)?.iter();
        asked.filter(|(_, leases)| leases.intersects(held)).filter_map(since).min()
    }

    /// When it must have answered its oldest recall. What nobody wants has time for as long as data is under way.
    fn deadline(&self, terms: &Terms) -> Option<Duration> {
        let deadline = |(recall, (since, _)): (&RecallId, &(Duration, usize))| {
            let wanted = match self.asked_anew.as_ref().filter(|anew| anew.recall == *recall) {
                Some(anew) => anew.awaited.values().min(),
                None => Some(since),
            };
            let since = self.excused.max(*since);
            let latest =
                wanted.map_or(Duration::MAX, |at| since.max(*at) + terms.longest_patience());
            self.carries_until.clamp(since + terms.patience, latest)
        };
        // The oldest may be that of the greeting.
        self.asked.iter().take(2).map(deadline).min()
    }

    /// It holds nothing any more: what it held.
    fn clear(&mut self) -> BTreeSet<InodeNo> {
        self.recalled.clear();
        self.asked.clear();
        std::mem::take(&mut self.files).into_keys().collect()
    }
}

// === impl Grantor ===

impl Grantor {
    /// What a session was asked for first of all that it has not returned.
    pub fn overdue(&self, session: SessionId) -> Option<Touch> {
        let state = self.sessions.get(&session)?;
        let oldest = state.asked.keys().next()?;
        state.recalled.iter().find_map(|(ino, asked)| {
            asked.iter().find(|(recall, _)| recall == oldest).map(|(_, leases)| (*ino, *leases))
        })
    }

    /// The files on which a session holds leases.
    pub fn files_held_by(&self, session: SessionId) -> impl Iterator<Item = InodeNo> {
        self.sessions.get(&session).into_iter().flat_map(|state| state.files.keys()).copied()
    }

    /// Those of them that are freed by the next step, if it leaves or lapses: first of all what it is asked for.
    pub fn next_to_free(&self, session: SessionId) -> BTreeSet<InodeNo> {
        let Some(state) = self.sessions.get(&session) else { return BTreeSet::new() };
        let others = state.files.keys().filter(|ino| !state.recalled.contains_key(ino));
        state.recalled.keys().chain(others).take(FREED_AT_ONCE).copied().collect()
    }

    /// The sessions that lose leases by a tick at `now`. Who has very many takes several ticks.
    pub fn lapsing(&self, now: Duration) -> impl Iterator<Item = SessionId> {
        let lapsed = self.sessions.iter().filter(move |(_, state)| {
            let is_over = state.left || now >= state.heard + self.terms.term;
            is_over && (state.cut || !state.files.is_empty())
        });
        lapsed.map(|(session, _)| *session)
    }

    pub(super) fn attach(&mut self, now: Duration, session: SessionId, out: &mut Vec<Action>) {
        let state = self.sessions.entry(session).or_insert_with(|| SessionState::new(now));
        state.heard = now;
        let (mut lasting, mut wanted) = (Vec::new(), Vec::new());
        for (ino, since) in &state.files {
            let holders = self.files.get(ino).into_iter().flat_map(|file| &file.holders);
            let held = holders.filter(|(holder, _)| *holder == session).map(|(_, held)| *held);
            let held = held.collect::<Leases>() & LASTING;
            if !held.is_empty() {
                lasting.push((*ino, held, *since));
                wanted.push((*ino, held - state.not_asked(*ino, Leases::HANDLE)));
            }
        }
        let first = state.asked_anew.as_ref().map_or(now, |anew| anew.first);
        let awaited =
            wanted.iter().filter_map(|touch| Some((touch.0, state.awaited_since(*touch)?)));
        let anew = AskedAnew { recall: self.last_recall + 1, first, awaited: awaited.collect() };
        let is_asked = wanted.iter().any(|(_, leases)| !leases.is_empty());
        state.asked_anew = is_asked.then_some(anew);
        let mut files = state.clear();
        for (ino, held, since) in &lasting {
            state.files.insert(*ino, *since);
            files.remove(ino);
            let holders = self.files.get_mut(ino).into_iter().flat_map(|file| &mut file.holders);
            holders.filter(|(holder, _)| *holder == session).for_each(|(_, all)| *all = *held);
        }
        self.free(session, files, out);
        // Who greets again and again gets patience anew for one term.
        self.ask(now.min(first + self.terms.term), session, &wanted, out);
        lasting.into_iter().for_each(|(ino, ..)| self.admit_on(ino, out));
    }

    /// Also while it is being cut: what is answered meanwhile extends its client's term.
    pub(super) fn hear(&mut self, now: Duration, session: SessionId) {
        if let Some(state) = self.sessions.get_mut(&session) {
            state.heard = now;
        }
    }

    pub(super) fn carry(&mut self, now: Duration, session: SessionId) {
        if let Some(state) = self.sessions.get_mut(&session) {
            state.heard = now;
            state.carries_until = state.carries_until.max(now + self.terms.term);
        }
    }

    /// All leases are asked for. If they are very many, even who has few must queue to return them.
    pub(super) fn expect_all(&mut self, now: Duration) {
        if self.len() > MANY {
            let until = now + self.terms.longest_patience();
            self.sessions.values_mut().for_each(|state| state.carries_until = until);
        }
    }

    pub(super) fn excuse(&mut self, now: Duration, session: SessionId) {
        if let Some(state) = self.sessions.get_mut(&session) {
            state.excused = now;
        }
    }

    pub(super) fn cut(&mut self, session: SessionId) {
        let Some(state) = self.sessions.get_mut(&session) else { return };
        state.cut = true;
        if state.is_idle() {
            self.sessions.remove(&session);
        }
    }

    pub(super) fn leave(&mut self, session: SessionId, out: &mut Vec<Action>) {
        let Some(state) = self.sessions.get_mut(&session) else { return };
        (state.cut, state.left) = (true, true);
        self.free_some(session, out);
    }

    pub(super) fn hold(
        &mut self,
        now: Duration,
        session: SessionId,
        (ino, leases): Touch,
    ) -> Leases {
        let Some(state) = self.sessions.get_mut(&session) else { return Leases::empty() };
        state.files.entry(ino).or_insert(Since(now));
        let holders = &mut self.files.entry(ino).or_default().holders;
        match holders.iter_mut().find(|(holder, _)| *holder == session) {
            Some((_, held)) => *held |= leases,
            None => holders.push((session, leases)),
        }
        leases
    }

    pub(super) fn take_back(
        &mut self,
        session: SessionId,
        recall: RecallId,
        touches: &[Touch],
        out: &mut Vec<Action>,
    ) {
        for (ino, leases) in touches.iter().copied() {
            let Some(state) = self.sessions.get_mut(&session) else { return };
            let given = state.answer(recall, (ino, leases));
            if !given.is_empty() {
                self.take(session, (ino, given), out);
            }
        }
    }

    fn take(&mut self, session: SessionId, (ino, leases): Touch, out: &mut Vec<Action>) {
        let Some(state) = self.sessions.get_mut(&session) else { return };
        let Some(file) = self.files.get_mut(&ino) else { return };
        for (_, held) in file.holders.iter_mut().filter(|(holder, _)| *holder == session) {
            *held -= leases;
            if held.is_empty() {
                state.files.remove(&ino);
            }
        }
        file.holders.retain(|(_, held)| !held.is_empty());
        self.admit_on(ino, out);
        self.tidy(ino);
    }

    /// A session has closed the file that it held this on, and so uses it no more, whether it was asked for it or
    /// not.
    pub(super) fn close(
        &mut self,
        session: SessionId,
        (ino, leases): Touch,
        out: &mut Vec<Action>,
    ) {
        let Some(state) = self.sessions.get_mut(&session) else { return };
        let asked = state.recalled.get(&ino).into_iter().flatten().map(|(recall, _)| *recall);
        for recall in asked.collect::<SmallVec<[_; 1]>>() {
            state.answer(recall, (ino, leases));
        }
        self.take(session, (ino, leases), out);
    }

    /// Asks one session for what it holds of `touches`.
    pub(super) fn ask(
        &mut self,
        now: Duration,
        session: SessionId,
        touches: &[Touch],
        out: &mut Vec<Action>,
    ) {
        self.recall_from(now, touches, |holder| holder == session, out);
    }

    /// Asks those sessions for what they hold of `touches` and have not been asked for. Says on which files
    /// somebody was asked.
    pub(super) fn recall_from(
        &mut self,
        now: Duration,
        touches: &[Touch],
        whom: impl Fn(SessionId) -> bool,
        out: &mut Vec<Action>,
    ) -> BTreeSet<InodeNo> {
        let mut recalls: BTreeMap<SessionId, (RecallId, Vec<Touch>)> = BTreeMap::new();
        let mut asked = BTreeSet::new();
        for (ino, touched) in touches {
            let Some(file) = self.files.get(ino) else { continue };
            for (session, held) in file.holders.iter().filter(|(holder, _)| whom(*holder)) {
                let Some(state) = self.sessions.get_mut(session) else { continue };
                state.note_awaited(now, (*ino, *touched));
                let wanted = state.not_asked(*ino, *held & *touched);
                if wanted.is_empty() {
                    continue;
                }
                let (recall, list) = recalls.entry(*session).or_insert_with(|| {
                    self.last_recall += 1;
                    (self.last_recall, Vec::new())
                });
                state.ask(now, *recall, (*ino, wanted));
                list.push((*ino, wanted));
                asked.insert(*ino);
            }
        }
        let recall = |(session, (recall, list))| Action::Recall(session, recall, list);
        out.extend(recalls.into_iter().map(recall));
        asked
    }

    /// Takes what is held by sessions of which nothing was heard for a term: their clients have stopped
    /// using it before, as they count from when they sent. Who is heard again meanwhile holds the rest, as he would hold
    /// all had he been heard a moment earlier.
    pub(super) fn lapse(&mut self, now: Duration, out: &mut Vec<Action>) {
        for session in self.lapsing(now).collect::<Vec<_>>() {
            self.free_some(session, out);
        }
    }

    fn free_some(&mut self, session: SessionId, out: &mut Vec<Action>) {
        for ino in self.next_to_free(session) {
            self.close(session, (ino, Leases::all()), out);
        }
        if self.sessions.get(&session).is_some_and(|state| state.cut && state.files.is_empty()) {
            self.sessions.remove(&session);
        }
    }

    /// Cuts off who goes on talking but does not return what it was asked for. Who is silent lapses anyway,
    /// not later, and may keep its opens.
    pub(super) fn lose_patience(&mut self, now: Duration, out: &mut Vec<Action>) {
        for (session, state) in &mut self.sessions {
            let deadline = state.deadline(&self.terms);
            if !state.cut && deadline.is_some_and(|end| now >= end && state.heard >= end) {
                state.cut = true;
                out.push(Action::Cut(*session));
            }
        }
    }

    fn free(&mut self, session: SessionId, files: BTreeSet<InodeNo>, out: &mut Vec<Action>) {
        for ino in files {
            if let Some(file) = self.files.get_mut(&ino) {
                file.holders.retain(|(holder, _)| *holder != session);
            }
            self.admit_on(ino, out);
            self.tidy(ino);
        }
    }
}
