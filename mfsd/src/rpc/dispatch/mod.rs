//! From a request that was read to its answer: sessions' rules before, execution on a thread that may
//! block, locks and open files after. What was begun is finished, whatever becomes of its stream.

mod batches;
mod convoys;
mod ending;
mod entering;
mod extending;
mod filling;
mod lines;
mod locking;
mod reading;
mod releasing;
mod removing;
mod unsettled;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use mfs::clock;
use mfs::eager;
use mfs::export::{in_one_go, nearby};
use mfs::failpoint::{self, Point};
use mfs::lease::Touch;
use mfs::sync::Mutex;
use mfs::types::op::{Create, Open, Operation, Outcome, SetLock};
use mfs::types::{
    Caller, DataVersion, Epoch, Errno, InodeNo, Leases, NodeId, OpenFlags, OpenId, RequestId,
    Verifier,
};
use mfs::wire::{Failure, ProtocolCode, Refusal, Request};

use self::batches::Batches;
pub(super) use self::convoys::Convoys;
use self::entering::enter;
use self::lines::{Head, Lines};
use super::coherence::{Asked, Asker, ChangeHold, ClaimHold, Coherence};
use super::effects::Effects;
use super::lane;
use super::lapsed::Lapsed;
use super::limits::Limits;
use super::lock_waiters::LockWaiters;
use super::neighbours::Neighbours;
use super::once::{Answered, Named, Once};
use super::opens_of::OpensOf;
use super::parked::ParkedLocks;
use super::run::{Answer, Granted, Responder, panic_text};
use super::session::Session;
use super::settling::Settling;
use super::sink::{Executed, Sink};
use super::tree::{Opens, Tree};
use super::write_intent::WriteIntent;

/// Says what a node is called.
pub(super) type NamesOf = Box<dyn Fn(NodeId) -> Option<String> + Send + Sync>;

/// Executes the requests of all sessions.
pub(super) struct Dispatch<T: Tree> {
    pub(super) tree: T,
    pub(super) epoch: Epoch,
    pub(super) verifier: Verifier,
    /// Who may have changed pages of before a restart.
    pub(super) settling: Settling,
    /// Who was cut off for longer than its session lived.
    pub(super) lapsed: Lapsed,
    pub(super) limits: Limits,
    pub(super) coherence: Arc<Coherence>,
    pub(super) neighbours: Arc<Neighbours>,
    pub(super) locks: LockWaiters,
    pub(super) parked: Mutex<ParkedLocks<T::SharedLock>>,
    pub(super) once: Once,
    pub(super) lines: Lines<T>,
    pub(super) batches: Batches<Job<T>>,
    /// For the changes and syncs of all peers.
    pub(super) changes: lane::Lane,
    /// Held while a conflict copy is written.
    pub(super) parting: Mutex<()>,
    pub(super) names: OnceLock<NamesOf>,
    /// All locks are going to be tried: asking once more changes nothing.
    pub(super) sweeping: AtomicBool,
}

/// One request on its way.
pub(super) struct Job<T: Tree> {
    dispatch: Arc<Dispatch<T>>,
    session: Arc<Session<T>>,
    caller: Caller,
    operation: Operation,
    /// Under which name it is noted, if it may be executed only once.
    named: Option<Named>,
    /// When the client stops waiting.
    until: Option<Instant>,
    sink: Sink,
    /// Set if the client gives the request up while it waits.
    given_up: Option<(RequestId, Arc<AtomicBool>)>,
    /// What it changes, announced and admitted, until it is executed.
    change: Option<ChangeHold>,
    /// The files that it changes by their names have been announced, too.
    extended: bool,
    /// It has waited for the last writer of one of those, after a restart.
    has_followed: bool,
    /// Others were in its way.
    has_waited: bool,
    /// Its own session was asked for what it kept back of the file that it opens.
    is_recalled: bool,
    /// The file whose data it reads to keep it.
    fill: Option<InodeNo>,
    /// It opens a file for writing.
    intent: Option<WriteIntent<T>>,
    /// Of the flags of an open, those that concern this request alone.
    hints: OpenFlags,
    /// Other writes wait for it.
    head: Option<Head<T>>,
}

// === impl Dispatch ===

impl<T: Tree> Dispatch<T> {
    /// Begins a request. Does not wait; the answer goes to `responder` when there is one.
    pub(super) fn begin(
        self: &Arc<Self>,
        session: &Arc<Session<T>>,
        trust_root: bool,
        request: Request,
        responder: Responder,
    ) {
        if request.epoch != self.epoch {
            return responder.refuse(Refusal::new(
                ProtocolCode::StaleEpoch,
                format!(
                    "epoch {} is over, this node's is {}: greet again, then reclaim opens and locks",
                    request.epoch, self.epoch
                ),
            ));
        }
        let until = request.deadline.map(|left| clock::now() + left);
        let is_brief = super::stream::is_small(&request);
        let named = Named::of(session, &request);
        let mut operation = request.operation;
        let releases = session.release(request.released);
        let Some(sink) = enter(session, &mut operation, request.once, responder) else {
            return self.close_meanwhile(session, releases);
        };
        let given_up = match &operation {
            Operation::SetLock(lock @ SetLock { wait: true, .. }) => {
                let (id, pid) = (request.id, request.caller.pid);
                Some((id, session.waits.lock().begin(id, lock, pid, clock::now())))
            }
            _ => None,
        };
        let caller = self.tree.vouch(request.caller, trust_root);
        let mut hints = OpenFlags::empty();
        if let Operation::Open(open) = &mut operation {
            self.admit_leased(session, &caller, open);
            hints = session.take_hints(open);
            if let Some(passed) = open.passed {
                self.coherence.has_passed(session.id, passed);
            }
            // The mounts of before have locks to take again, and may not settle before this is answered.
            open.lock.take_if(|_| !self.settling.is_over());
        }
        let job = Job {
            dispatch: Arc::clone(self),
            session: Arc::clone(session),
            caller,
            operation,
            named,
            until,
            sink,
            given_up,
            change: None,
            extended: false,
            has_followed: false,
            has_waited: false,
            is_recalled: false,
            fill: None,
            intent: None,
            hints,
            head: None,
        };
        let job = job.unless_read_in_place();
        let go_on = || job.is_some_and(|job| job.unless_convoyed().is_none_or(Job::line_up));
        let is_submitted = if is_brief { nearby(go_on) } else { go_on() };
        self.close_meanwhile(session, releases && !is_submitted);
    }

    /// Gives up a request of `session` that waits for a lock.
    pub(super) fn cancel(self: &Arc<Self>, session: &Session<T>, id: RequestId) {
        if session.waits.lock().give_up(id) {
            self.sweep_all();
        }
    }

    /// Tries all locks that are waited for; to be called at intervals.
    pub(super) fn sweep_all(self: &Arc<Self>) {
        if self.locks.files().is_empty() || self.sweeping.swap(true, Ordering::AcqRel) {
            return;
        }
        let dispatch = Arc::clone(self);
        self.tree.spawn(Box::new(move || {
            // Before looking: who asks from now on has something new to be looked at.
            dispatch.sweeping.store(false, Ordering::Release);
            for ino in dispatch.locks.files() {
                dispatch.locks.sweep(ino, clock::now());
            }
        }));
    }

    /// Executes, with a panic caught: it concerns this request alone, and its guards have undone what
    /// they had to while it unwound.
    pub(super) fn execute(
        &self,
        caller: &Caller,
        operation: Operation,
        opens: &OpensOf<'_, T>,
    ) -> Answer {
        let name = operation.name();
        failpoint::reach(Point::Apply, || name);
        let executed =
            catch_unwind(AssertUnwindSafe(|| self.tree.execute(caller, operation, opens)));
        failpoint::reach(Point::Applied, || name);
        match executed {
            // A disk may say so. Clients would take it that nothing was done and ask again, and a second sync tells of no loss.
            Ok(Err(Errno::TimedOut | Errno::HostDown)) => Err(Failure::File(Errno::Io)),
            Ok(result) => result.map_err(|errno| opens.failure(errno)),
            Err(panic) => {
                tracing::error!(
                    "{name} failed inside mfsd, which is a bug: {}. Only this request gets EIO",
                    panic_text(&*panic)
                );
                Err(Failure::File(Errno::Io))
            }
        }
    }

    /// Claims a file before it is opened to be run or locked (see `locking`). The mount that writes files by itself leaves programs
    /// alone, but this one may lose the mode by which it knows them.
    fn claim_opened(&self, operation: &Operation) -> Option<(OpenId, ClaimHold)> {
        match operation {
            Operation::Open(open)
                if open.flags.contains(OpenFlags::EXECUTE) || open.lock.is_some() =>
            {
                Some((open.open, self.coherence.claim(self.tree.number_of(&open.file)?)))
            }
            _ => None,
        }
    }

    /// What people call a node.
    pub(super) fn name_of(&self, node: NodeId) -> String {
        let name = self.names.get().and_then(|names| names(node));
        name.unwrap_or_else(|| node.short())
    }

    /// A lock on `ino` may have been released: those who wait for one try again.
    fn released(&self, ino: Option<InodeNo>) {
        if let Some(ino) = ino.filter(|ino| self.locks.is_awaited(*ino)) {
            self.locks.sweep(ino, clock::now());
        }
    }
}

impl<T: Tree> lane::Threads for Dispatch<T> {
    fn spawn(&self, job: lane::Job) {
        self.tree.spawn(job);
    }

    fn requeue(&self, job: lane::Job) {
        self.tree.requeue(job);
    }
}

// === impl Job ===

impl<T: Tree> Job<T> {
    fn announce_settled(mut self) -> bool {
        let intent = self.dispatch.intend(&self.session, &self.operation);
        let coherence = Arc::clone(&self.dispatch.coherence);
        let effects = self.effects();
        let fill = self.dispatch.filled(&self.session, &effects);
        let looked_at = self.dispatch.looked_at(&self.session, &effects);
        let takes_back = intent.as_ref().is_some_and(|intent| intent.kept(&coherence).is_some());
        let changes = !effects.changes.is_empty() || !effects.victims.is_empty() || takes_back;
        if !changes && fill.is_none() && looked_at.is_none() {
            drop(effects);
            self.intent = intent;
            self.submit();
            return true;
        }
        let mut touches = self.dispatch.touches(&self.session, &effects);
        touches.extend(looked_at);
        drop(effects);
        (self.intent, self.fill) = (intent, fill);
        let change = coherence.change();
        let (id, session) = (change.id(), self.session.id);
        self.change = Some(change);
        let admitted = match fill {
            Some(ino) => {
                let writes = self.session.opens.lock().writes(ino);
                coherence.announce_fill(id, session, (ino, writes), self, Self::submit)
            }
            None => coherence.announce(id, session, touches, self, Self::resume),
        };
        admitted.map(Self::submit).is_some()
    }

    /// Runs it when its peer's lane has room.
    fn submit(self) {
        let (session, dispatch) = (Arc::clone(&self.session), Arc::clone(&self.dispatch));
        let changes = self.operation.syncs() || !self.effects().changes.is_empty();
        let run: lane::Job = match self.batch_key() {
            None => Box::new(move || in_one_go(|| self.run().map_or((), eager::at_once))),
            Some(key) => {
                let Some(batch) = dispatch.batches.join(key, self) else { return };
                Box::new(move || batch.work(|job| in_one_go(|| job.run())))
            }
        };
        if changes {
            let threads = Arc::new(lane::Narrowed(dispatch.changes.clone(), dispatch));
            session.share.changes.submit(run, &threads);
        } else {
            session.share.lane.submit(run, &dispatch);
        }
    }

    /// The same after it has waited.
    fn resume(mut self) {
        self.has_waited = true;
        self.submit();
    }

    /// What it changes and tells.
    fn effects(&self) -> Effects<'_> {
        let past = match &self.operation {
            Operation::Open(Open { file, .. }) | Operation::Create(Create { parent: file, .. }) => {
                self.dispatch.is_used_past(&self.session, file)
            }
            _ => false,
        };
        let mut effects = Effects::of(&self.operation, past);
        // Who has just used the directory or the file would soon ask for that lease.
        effects.may_be_deferred &= !self.has_waited;
        // Its client would not take it (`mfs::lease`, rule 4), nor be granted another with its writes.
        effects.writes_through.take_if(|_| self.is_recalled);
        effects
    }

    /// Executes the request; on a thread that may block. Gives what answers it, unless that is seen to.
    fn run(self) -> Option<impl FnOnce() + use<T>> {
        self.dispatch.close_released(&self.session);
        if self.until.is_some_and(|until| clock::now() >= until) {
            // Who waits for a lock asks again.
            let late = if self.given_up.is_some() { Errno::Again } else { Errno::TimedOut };
            self.finish(Err(Failure::File(late)), Executed::No);
        } else if self.given_up.as_ref().is_some_and(|(_, flag)| flag.load(Ordering::Acquire)) {
            self.finish(Err(Failure::File(Errno::Intr)), Executed::No);
        } else if let (&Operation::Open(Open { open, .. }), None) =
            (&self.operation, &self.sink.opening)
        {
            self.run_again(open);
        } else {
            let job = self.follow_victim()?.extend()?;
            match job.operation.clone() {
                Operation::SetLock(lock) => job.run_lock(lock),
                operation => return job.run_once(operation),
            }
        }
        None
    }

    fn run_once(mut self, operation: Operation) -> Option<impl FnOnce() + use<T>> {
        // Before: a release takes the open file, and its number, out of the table.
        let freed = match &operation {
            Operation::Release(release) => self.session.opens.lock().ino(release.open),
            Operation::Flush(flush) if flush.owner.is_some() => {
                self.session.opens.lock().ino(flush.open)
            }
            _ => None,
        };
        let growing = self.dispatch.begin_growing(&self.session, &self.effects());
        let (answer, granted) = match self.attempt_telling(operation) {
            Ok(answered) => answered,
            Err(kept_back) => {
                self.look_again(kept_back);
                return None;
            }
        };
        // Before the answer: what comes after it finds the change done, and the open that was intended made.
        drop((self.change.take(), self.intent.take()));
        self.dispatch.end_keeping_back(&self.session, &self.operation);
        let (dispatch, session) = (Arc::clone(&self.dispatch), self.session.id);
        let grown = growing.and_then(|growing| growing.grown(&answer));
        let finish = move || self.finish_with(answer, granted, Executed::Yes);
        match (grown, freed) {
            (None, None) => return Some(finish),
            (Some(ino), _) => dispatch.coherence.grew(ino, session, finish),
            (None, Some(_)) => {
                eager::at_once(finish);
                dispatch.released(freed);
            }
        }
        None
    }

    /// Executes it, with what may be remembered of the answer. Those of which it tells what they were before somebody
    /// wrote or unlocked them who keeps that back: then it is as if it had not been executed.
    fn attempt_telling(&self, operation: Operation) -> Result<(Answer, Granted), Vec<Touch>> {
        let (dispatch, session, effects) = (&self.dispatch, &self.session, self.effects());
        let mut telling = dispatch.begin_telling(session, &effects);
        let filling = self.fill.and_then(|ino| dispatch.begin_filling(session, &effects, ino));
        let claimed = dispatch.claim_opened(&operation);
        let mut answer = match self.attempt(operation) {
            Answered::Now(answer) => answer,
            Answered::Before(answer) => {
                telling = None;
                answer
            }
        };
        let mut kept_back = dispatch.found_kept_back(&self.operation, &mut answer);
        kept_back.extend(self.found_held_over(&answer));
        if !kept_back.is_empty() {
            return Err(kept_back);
        }
        self.note(&answer);
        if let Some((open, claim)) = claimed {
            session.opens.lock().claim(open, || claim);
        }
        self.put_contents(&mut answer);
        dispatch.note_removed(session, &self.operation, &answer);
        if answer.is_ok() {
            drop(dispatch.keep_changing(session, &effects));
        }
        if let Some(telling) = &mut telling {
            dispatch.watch_found(telling, &effects, &mut answer);
            dispatch.look_at_changed(telling, session, &effects, &answer);
        }
        let guarding = telling
            .as_ref()
            .and_then(|telling| dispatch.begin_guarding(telling, session, &effects));
        if guarding.is_some() {
            dispatch.add_contents(session, &effects, self.hints, &mut answer);
        }
        if telling.is_some() || self.change.is_some() {
            dispatch.notice();
        }
        let (wish, guarding) = guarding.unzip();
        let told = telling.as_ref().filter(|_| answer.is_ok() && wish.is_none());
        let keeping = told.and_then(|t| dispatch.begin_keeping_back(t, session, &effects, &answer));
        if keeping.is_some() && self.hints.contains(OpenFlags::WHOLE) {
            Dispatch::add_beginning(session, &self.operation, &mut answer);
        }
        let guarded = wish.or(keeping);
        let own = self.change.as_ref().map(ChangeHold::id);
        let mut granted = telling.map_or(Granted::NOTHING, |telling| {
            dispatch.end_telling(telling, session, own, &effects, guarded, &mut answer)
        });
        let kept = filling.zip(own).map_or(Leases::empty(), |(filling, own)| {
            dispatch.end_filling(filling, session, own, &mut answer)
        });
        drop(guarding);
        granted.leases |= kept;
        if self.hints.contains(OpenFlags::BRIEF) && granted.leases.contains(Leases::HANDLE) {
            self.close_again(&mut answer);
        }
        Ok((answer, granted))
    }

    /// Closes what was opened for the sake of its contents, if they are all there.
    fn close_again(&self, answer: &mut Answer) {
        let (Operation::Open(open), Ok(Outcome::Opened(opened))) = (&self.operation, answer) else {
            return;
        };
        let is_whole = opened.data.len() as u64 == opened.entry.attr.size;
        if is_whole
            && opened.proof.is_some()
            && let Ok(opens) = self.opens()
        {
            Opens::<T>::forget(&opens, open.open);
            opened.closed = true;
        }
    }

    /// An open of what the first coming of this request has opened: it wants to know of it, and nothing
    /// more.
    fn run_again(self, open: OpenId) {
        let answer = self.opens().and_then(|opens| {
            let file = opens.find(open).ok_or(Errno::BadF);
            let opened = file.and_then(|file| self.dispatch.tree.opened(&file));
            opened.map(Outcome::Opened).map_err(|errno| opens.failure(errno))
        });
        self.finish(answer, Executed::Yes);
    }

    fn attempt(&self, operation: Operation) -> Answered {
        let (dispatch, caller) = (&self.dispatch, &self.caller);
        let opens = match self.opens() {
            Ok(opens) => opens,
            Err(failure) => return Answered::Now(Err(failure)),
        };
        let execute = |operation| {
            self.refuse_overtaken(&opens)?;
            let plainly = |operation| dispatch.execute(caller, operation, &opens);
            dispatch.execute_for_writers(&self.session, &self.effects(), operation, plainly)
        };
        match self.named {
            None => Answered::Now(execute(operation)),
            Some(named) => {
                let (owner, asked) = (&self.session.owner, (caller, operation));
                dispatch.once.attempt(dispatch, (owner, named), asked, &opens, execute)
            }
        }
    }

    fn opens(&self) -> Result<OpensOf<'_, T>, Failure> {
        OpensOf::new(&self.session, &self.dispatch.coherence)
    }

    /// Notes which file was opened: locks that are waited for are queued by file.
    fn note(&self, answer: &Answer) {
        let (Ok(outcome), operation) = (answer, &self.operation) else { return };
        match (operation, outcome) {
            (Operation::Open(Open { open, access, proof, .. }), Outcome::Opened(opened)) => {
                let ino = opened.entry.attr.ino;
                self.session.opens.lock().identify(*open, ino, access.writes());
                // What is written past this daemon its own programs may have changed.
                if proof.is_some() && !self.dispatch.is_used_past(&self.session, &opened.entry.file)
                {
                    let version = DataVersion::of(&opened.entry.attr);
                    self.dispatch.lapsed.reopened(&self.session.owner, ino, &version);
                }
                // Of one that was open before it is not known whether its client keeps pages.
                if access.reads() && proof.is_some() {
                    self.dispatch.keep_length(&self.session, *open);
                }
            }
            (Operation::Create(Create { open, access, .. }), Outcome::Opened(opened)) => {
                let ino = opened.entry.attr.ino;
                self.session.opens.lock().identify(*open, ino, access.writes());
            }
            _ => {}
        }
    }

    fn finish(self, answer: Answer, executed: Executed) {
        self.finish_with(answer, Granted::NOTHING, executed);
    }

    fn finish_with(self, answer: Answer, granted: Granted, executed: Executed) {
        if let Some((id, _)) = &self.given_up {
            self.session.waits.lock().end(*id, clock::now());
        }
        self.sink.finish(&self.session, answer, granted, executed);
    }
}

impl<T: Tree> Asked for Job<T> {
    fn asker(&self) -> Asker {
        let Caller { uid, pid, .. } = self.caller;
        Asker { operation: self.operation.name(), uid, pid }
    }
}
