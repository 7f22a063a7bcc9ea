//! `Grantor`: the server's half of leases.
//!
//! Its parts: `readings` (what changed while an answer was made), `sessions` (who holds what, and was asked
//! for what), `changes` (what waits for it), `data` (who may keep a file's bytes), `restless` (what is not worth a lease).
//! Everything is kept in order, so that a run can be repeated.

mod changes;
mod data;
mod readings;
mod restless;
mod sessions;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::time::Duration;

use smallvec::SmallVec;

use crate::types::{InodeNo, Leases, SessionId};
use changes::{Change, with_all_kept_back};
pub use readings::Reading;
use readings::Readings;
use restless::Restless;
use sessions::SessionState;

/// What the grantor goes by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Terms {
    /// How long leases last that their session does not renew.
    pub term: Duration,
    /// How long a session that lives may take to return leases; after that it is cut off.
    pub patience: Duration,
    /// Most files on which one session holds leases.
    pub files_per_session: usize,
}

/// What was granted before this grantor began: nothing is changed until it cannot be held any more.
#[derive(Debug, Clone)]
pub struct Grace {
    /// Clients that may hold something, until they greet. Empty: it is not known who, and only time ends it.
    pub awaited: HashSet<u64>,
    /// When it is over at the latest.
    pub until: Duration,
}

/// A file, and what of it is read or changed.
pub type Touch = (InodeNo, Leases);

/// Names a change; chosen by the caller, never twice.
pub type ChangeId = u64;

/// Names a recall; never 0, never twice.
pub type RecallId = u64;

/// What happens to the grantor. Times are [`crate::clock::since_boot`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Event {
    /// The client of a session has greeted over a control stream, and so forgotten everything: what it held
    /// is free, and what it was asked for need not be returned. But it may have files open unasked, pages, and have kept
    /// something back: those leases stay, and are asked for anew; the first only where they were asked for before.
    Attached(SessionId),
    /// Something was received from a session that may be answered.
    Heard(SessionId),
    /// The same, and it reads or writes file data.
    Carried(SessionId),
    /// The server itself holds up what a session must do before it returns a lease: the patience with it begins anew.
    Excused(SessionId),
    /// A session returns leases that a recall asked for; any other return is ignored, as a newer grant may
    /// be under way to it. With 0, of its own motion: then it is asked for them.
    Returned(SessionId, RecallId, Vec<Touch>),
    /// A session has closed a file that it held this on.
    Closed(SessionId, Touch),
    /// A session has ended by its client's own word: it uses nothing any more. Of very many leases the next ticks free the rest.
    Left(SessionId),
    /// A session was ended by the server: its client may use what it holds until its term is over.
    Cut(SessionId),
    /// A client of before this grantor began has greeted, and so forgotten everything.
    Greeted(u64),
    /// A session (or the server itself) wants to change something.
    Change {
        /// Names it.
        id: ChangeId,
        /// Who; its own leases are not in the way.
        session: Option<SessionId>,
        /// What, as far as the session itself knows it: it uses nothing of it before it is answered.
        touches: Vec<Touch>,
    },
    /// As a change that nothing waits for but data leases, which are not granted beside it: what others
    /// remember is asked back, and it is under way at once, for as long as it takes.
    Lasting {
        /// Names it.
        id: ChangeId,
        /// Who; none of the sessions, if it is somebody who asks nobody.
        session: Option<SessionId>,
        /// What.
        touches: Vec<Touch>,
    },
    /// A session wants to read a file's data to keep it; [`Grantor::grant_data`] says whether it may. It is
    /// admitted and done like a change.
    Fill {
        /// Names it.
        id: ChangeId,
        /// Who.
        session: SessionId,
        /// Which file.
        ino: InodeNo,
        /// It may change what it keeps: it has the file open for writing.
        writes: bool,
    },
    /// An admitted change concerns more than its session knows: its leases on that are in the way, too.
    Extend {
        /// Which.
        id: ChangeId,
        /// What else.
        touches: Vec<Touch>,
    },
    /// A change is done, or was given up.
    Done(ChangeId),
    /// Somebody who asks nobody has changed something.
    Noticed(Vec<Touch>),
    /// So has this session, and no reading under way is older: others must not remember what was there.
    Told(SessionId, Vec<Touch>),
    /// Somebody who asks nobody may have changed anything.
    Overflowed,
    /// Time has passed.
    Tick,
}

/// What is to be done.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Action {
    /// Ask a session for leases.
    Recall(SessionId, RecallId, Vec<Touch>),
    /// The change may be made.
    Admit(ChangeId),
    /// End the session: it goes on talking, but does not return what it was asked for.
    Cut(SessionId),
}

/// What a session holds on a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Held {
    /// Whose.
    pub session: SessionId,
    /// What.
    pub leases: Leases,
    /// Since when it has held something there without a break.
    pub since: Option<Duration>,
    /// Since when it is asked for it.
    pub asked: Option<Duration>,
}

/// All leases of one tree.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Grantor {
    terms: Terms,
    /// Clients of before that have not greeted, and when that does not matter any more.
    grace: Option<(BTreeSet<u64>, Duration)>,
    files: BTreeMap<InodeNo, FileState>,
    sessions: BTreeMap<SessionId, SessionState>,
    changes: BTreeMap<ChangeId, Change>,
    readings: Readings,
    last_recall: RecallId,
    restless: Restless,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct FileState {
    holders: SmallVec<[(SessionId, Leases); 2]>,
    /// Changes that were announced and are not done, but for lasting ones.
    changing: SmallVec<[(ChangeId, Leases); 1]>,
    /// Those, apart: there may be one for each open of the file, and no change waits for them.
    lasting: Vec<(ChangeId, Leases)>,
    /// All that change names in this directory: one at a time, in this order, so that what a
    /// name means stays what was found out.
    turns: VecDeque<ChangeId>,
}

// === impl Terms ===

impl Terms {
    /// The patience with a session that has read or written data within a term: before a lease is returned, what was written
    /// under it must have come and what is read must have gone, over whatever link. With a term it is less than callers wait.
    pub const fn longest_patience(&self) -> Duration {
        self.patience.saturating_mul(4)
    }
}

// === impl Grantor ===

impl Grantor {
    /// A grantor that has granted nothing; `grace` says what one before it may have granted.
    pub fn new(terms: Terms, grace: Option<Grace>) -> Self {
        Self {
            terms,
            grace: grace.map(|grace| (grace.awaited.into_iter().collect(), grace.until)),
            files: BTreeMap::new(),
            sessions: BTreeMap::new(),
            changes: BTreeMap::new(),
            readings: Readings::new(),
            last_recall: 0,
            restless: Restless::default(),
        }
    }

    /// Takes an event at `now`, and says what is to be done, in this order.
    pub fn step(&mut self, now: Duration, event: Event) -> Vec<Action> {
        let mut out = Vec::new();
        match event {
            Event::Attached(session) => self.attach(now, session, &mut out),
            Event::Heard(session) => self.hear(now, session),
            Event::Carried(session) => self.carry(now, session),
            Event::Excused(session) => self.excuse(now, session),
            Event::Returned(session, 0, touches) => self.ask(now, session, &touches, &mut out),
            Event::Returned(session, recall, touches) => {
                self.take_back(session, recall, &touches, &mut out);
            }
            Event::Closed(session, touch) => self.close(session, touch, &mut out),
            Event::Left(session) => self.leave(session, &mut out),
            Event::Cut(session) => self.cut(session),
            Event::Greeted(client) => self.greeted(client, &mut out),
            Event::Change { id, session, touches } => {
                self.announce(now, id, session, &touches, &mut out);
            }
            Event::Lasting { id, session, touches } => {
                self.announce_lasting(now, id, session, &touches, &mut out);
            }
            Event::Fill { id, session, ino, writes } => {
                self.announce_fill(now, id, session, ino, writes, &mut out);
            }
            Event::Extend { id, touches } => self.extend(now, id, &touches, &mut out),
            Event::Done(id) => self.done(now, id, &mut out),
            Event::Noticed(touches) => self.notice(now, &touches, &mut out),
            Event::Told(session, touches) => {
                self.restless.change(touches.iter().map(|(ino, _)| *ino));
                self.recall(now, Some(session), &with_all_kept_back(&touches), &mut out);
            }
            Event::Overflowed => self.suspect_all(now, &mut out),
            Event::Tick => self.tick(now, &mut out),
        }
        out
    }

    /// Begins a reading; [`Self::grant`] or [`Self::end_reading`] must follow.
    pub fn begin_reading(&mut self) -> Reading {
        self.readings.begin()
    }

    /// Ends a reading without a wish.
    pub fn end_reading(&mut self, reading: Reading) {
        self.readings.end(reading);
    }

    /// Ends a reading of `session`, as part of the change `own` if it is one, and says which of the leases
    /// wished for are granted with the answer.
    pub fn grant(
        &mut self,
        now: Duration,
        session: SessionId,
        reading: Reading,
        own: Option<ChangeId>,
        wishes: &[Touch],
    ) -> SmallVec<[Leases; 2]> {
        let granted = wishes
            .iter()
            .map(|touch| {
                let free = self.is_grantable(session, &reading, own, *touch)
                    && !self.restless.refuses(now, session, *touch);
                if free { self.hold(now, session, *touch) } else { Leases::empty() }
            })
            .collect();
        self.readings.end(reading);
        granted
    }

    /// Who holds what on a file.
    pub fn holders(&self, ino: InodeNo) -> impl Iterator<Item = (SessionId, Leases)> {
        self.files.get(&ino).into_iter().flat_map(|file| &file.holders).copied()
    }

    /// What a session holds on a file and is not asked for.
    pub fn undisputed(&self, session: SessionId, ino: InodeNo) -> Leases {
        let state = self.sessions.get(&session);
        state.map_or(Leases::empty(), |state| state.not_asked(ino, self.held(session, ino)))
    }

    /// [`Self::holders`] with their times, for people: that takes three searches for each.
    pub fn holders_of(&self, ino: InodeNo) -> Vec<Held> {
        let Some(file) = self.files.get(&ino) else { return vec![] };
        let held = |(session, leases): &(SessionId, Leases)| {
            let state = self.sessions.get(session);
            Held {
                session: *session,
                leases: *leases,
                since: state.and_then(|state| state.held_since(ino)),
                asked: state.and_then(|state| state.asked_since(ino)),
            }
        };
        file.holders.iter().map(held).collect()
    }

    /// Whether some session holds any of these leases on a file.
    pub fn is_held(&self, ino: InodeNo, leases: Leases) -> bool {
        self.holders(ino).any(|(_, held)| held.intersects(leases))
    }

    /// When something was last received from a session that may hold something.
    pub fn heard(&self, session: SessionId) -> Option<Duration> {
        Some(self.sessions.get(&session)?.heard())
    }

    /// The changes of a file that were announced and are not done: whose, of what, and whether they were
    /// admitted.
    pub fn changes_of(&self, ino: InodeNo) -> Vec<(ChangeId, Option<SessionId>, Leases, bool)> {
        let changing = self.files.get(&ino).into_iter().flat_map(FileState::changes);
        let described = |(id, leases): &(ChangeId, Leases)| {
            let change = self.changes.get(id)?;
            Some((*id, change.session(), *leases, change.is_admitted()))
        };
        changing.filter_map(described).collect()
    }

    /// The changes that are being made for sessions which are asked for anything. Looks at all changes if there is such a session.
    pub fn changes_of_asked(&self) -> impl Iterator<Item = (ChangeId, SessionId)> {
        let all = self.sessions.values().any(SessionState::is_asked).then_some(&self.changes);
        let admitted = all.into_iter().flatten().filter(|(_, change)| change.is_admitted());
        admitted
            .filter_map(|(id, change)| Some((*id, change.session()?)))
            .filter(|(_, session)| self.sessions.get(session).is_some_and(SessionState::is_asked))
    }

    /// The files that a change touches.
    pub fn files_of(&self, id: ChangeId) -> SmallVec<[InodeNo; 4]> {
        let touches = self.changes.get(&id).into_iter().flat_map(Change::touches);
        touches.map(|(ino, _)| *ino).collect()
    }

    /// Until when nothing is changed at the longest, while a client of before may remember something.
    pub fn grace_until(&self) -> Option<Duration> {
        self.grace.as_ref().map(|(_, until)| *until)
    }

    /// Whether a change of the file was announced and is not done.
    pub fn is_changing(&self, ino: InodeNo) -> bool {
        let changing = self.files.get(&ino).into_iter().flat_map(FileState::changes);
        changing.into_iter().any(|(id, _)| self.changes.get(id).is_some_and(|c| !c.is_fill()))
    }

    /// How many leases are held, counted by file and session.
    pub fn len(&self) -> usize {
        self.sessions.values().map(SessionState::len).sum()
    }

    /// Whether no lease is held.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether nothing is held, changed or read, and nothing is remembered of what was.
    pub fn is_idle(&self) -> bool {
        self.is_empty()
            && self.files.is_empty()
            && self.changes.is_empty()
            && self.readings.is_idle()
            && self.sessions.values().all(SessionState::is_idle)
    }

    fn is_grantable(
        &self,
        session: SessionId,
        reading: &Reading,
        own: Option<ChangeId>,
        (ino, wish): Touch,
    ) -> bool {
        let may_hold = |state: &SessionState| state.may_hold(ino, self.terms.files_per_session);
        let excluded = excluded_by(wish);
        let changed = if wish.contains(Leases::WRITE_BEHIND) { excluded } else { wish };
        let in_the_way = |file: &FileState| {
            let mut changing = file.changes().filter(|(id, _)| Some(*id) != own);
            let mut others = file.holders.iter().filter(|(holder, _)| *holder != session);
            changing.any(|(_, touched)| touched.intersects(changed))
                || others.any(|(_, held)| held.intersects(excluded))
        };
        !wish.is_empty()
            && self.readings.is_current(reading, ino)
            && self.sessions.get(&session).is_some_and(may_hold)
            && !self.files.get(&ino).is_some_and(in_the_way)
    }

    fn tick(&mut self, now: Duration, out: &mut Vec<Action>) {
        if self.grace.as_ref().is_some_and(|(_, until)| now >= *until) {
            self.end_grace(out);
        }
        self.lapse(now, out);
        self.lose_patience(now, out);
        self.restless.tick(now);
    }

    fn greeted(&mut self, client: u64, out: &mut Vec<Action>) {
        let Some((awaited, _)) = &mut self.grace else { return };
        if awaited.remove(&client) && awaited.is_empty() {
            self.end_grace(out);
        }
    }

    fn end_grace(&mut self, out: &mut Vec<Action>) {
        self.grace = None;
        self.admit_all(out);
    }

    /// Forgets a file of which nothing is to be known.
    fn tidy(&mut self, ino: InodeNo) {
        if self.files.get(&ino).is_some_and(|file| *file == FileState::default()) {
            self.files.remove(&ino);
        }
    }
}

// === impl FileState ===

impl FileState {
    /// All that were announced and are not done.
    fn changes(&self) -> impl Iterator<Item = &(ChangeId, Leases)> {
        self.lasting.iter().chain(&self.changing)
    }

    fn add(&mut self, id: ChangeId, change: &Change, leases: Leases) {
        if change.is_lasting() {
            self.lasting.push((id, leases));
        } else {
            self.changing.push((id, leases));
        }
    }

    fn remove(&mut self, id: ChangeId, change: &Change) {
        if change.is_lasting() {
            self.lasting.retain(|(other, _)| *other != id);
        } else {
            self.changing.retain(|(other, _)| *other != id);
        }
        self.turns.retain(|other| *other != id);
    }
}

/// What no other session may hold of a file beside a lease.
const fn excluded_by(wish: Leases) -> Leases {
    if wish.contains(Leases::WRITE_BEHIND) {
        Leases::TELLING.union(Leases::WRITE_BEHIND)
    } else if wish.intersects(Leases::TELLING) {
        Leases::WRITE_BEHIND
    } else {
        Leases::empty()
    }
}

/// All that is in the way of who changes or looks at this: what is changed and kept back is to be seen, too.
const fn with_kept_back(touched: Leases) -> Leases {
    if touched.intersects(Leases::TELLING) { touched.union(Leases::WRITE_BEHIND) } else { touched }
}
