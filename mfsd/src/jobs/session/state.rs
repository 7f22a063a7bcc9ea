//! `State`: how far the streams of a job are, without the way to its home.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use mfs::jobs::{Received, Sent};
use mfs::wire::moving::Flows;
use mfs_proto::v1;
use mfs_proto::v1::job_input::Kind as Input;
use mfs_proto::v1::job_output::Kind as Output;

/// What a home is told when it goes on.
#[derive(Debug, Default)]
pub(super) struct State {
    input: Received,
    /// The number of the last numbered word that has come.
    number: u64,
    /// Bytes of the input that the job has taken.
    taken: u64,
    output: Sent,
    error: Sent,
    /// Its first process; 0: it does not run yet.
    pid: u32,
    /// It was restored, and stands still until it is told to run.
    is_restored: bool,
    /// It was told to run.
    is_let_go: bool,
    /// That it was stopped, or that it has gone on.
    stopped: Option<Output>,
    /// What became of the wish to freeze it.
    freezing: Option<Output>,
    /// That all of its memory has come.
    drained: Option<Output>,
    ended: Option<v1::JobEnded>,
}

/// What the home's word is for.
#[expect(clippy::large_enum_variant, reason = "one at a time, for a moment")]
#[derive(Debug, PartialEq)]
pub(super) enum Word {
    /// Who runs the job does this.
    ToGuest(Input),
    /// It is noted, or was known.
    Known,
    /// The home wants nothing more of it.
    End,
}

// === impl State ===

impl State {
    /// Of a job whose streams are there, with so much input that it has not taken.
    pub(super) fn new(flows: Flows, unread: usize) -> Self {
        let sent = |(at, kept): (u64, Bytes)| Sent::at(at + kept.len() as u64, kept);
        Self {
            input: Received::at(flows.received),
            taken: flows.received.saturating_sub(unread as u64),
            output: sent(flows.output),
            error: sent(flows.error),
            ..Self::default()
        }
    }

    /// Whether it outlives a cut: one that neither runs nor may have been told to does not.
    pub(super) const fn may_run(&self) -> bool {
        self.pid != 0 || self.is_let_go || self.is_restored
    }

    /// Whether it runs, or was told to.
    pub(super) const fn runs(&self) -> bool {
        self.pid != 0 || self.is_let_go
    }

    /// Whether it is known how it ended.
    pub(super) const fn has_ended(&self) -> bool {
        self.ended.is_some()
    }

    /// How far standard output and standard error have arrived.
    pub(super) fn arrived(&self) -> [u64; 2] {
        [&self.output, &self.error].map(|sent| sent.position() - sent.len() as u64)
    }

    /// Takes note of what the home says.
    pub(super) fn hear(&mut self, input: v1::JobInput) -> Word {
        let v1::JobInput { kind, number } = input;
        // A kind that came with a later version says nothing.
        let Some(input) = kind else { return Word::Known };
        if number != 0 {
            if number <= self.number {
                return Word::Known;
            }
            self.number = number;
        }
        match &input {
            Input::Input(piece) => {
                let bytes = self.input.take(piece.at, piece.bytes.clone());
                if bytes.is_empty() {
                    return Word::Known;
                }
                return Word::ToGuest(Input::Input(v1::JobBytes { at: piece.at, bytes }));
            }
            Input::Heard(heard) => {
                self.heard(*heard);
                return Word::Known;
            }
            // What is missing before it comes again, and it with that.
            Input::InputEnd(end) if end.at > self.input.position() => return Word::Known,
            Input::End(_) => return Word::End,
            Input::Signal(libc::SIGCONT) => {
                drop(self.stopped.take_if(|said| matches!(said, Output::Stopped(_))));
            }
            Input::Freeze(_) => self.freezing = None,
            Input::Thaw(_) => (self.freezing, self.is_let_go) = (None, true),
            _ => {}
        }
        Word::ToGuest(input)
    }

    /// Takes note of what who runs it says; how the home is told.
    pub(super) fn said(&mut self, output: Output) -> Output {
        let said = match output {
            Output::Output(piece) => {
                let at = self.output.push(piece.bytes.clone());
                Output::Output(v1::JobBytes { at, ..piece })
            }
            Output::Error(piece) => {
                let at = self.error.push(piece.bytes.clone());
                Output::Error(v1::JobBytes { at, ..piece })
            }
            // Who runs it says how many more.
            Output::Taken(more) => {
                self.taken += more;
                Output::Taken(self.taken)
            }
            // Who runs it says how much it has that it could not pass on. More may have come here since.
            Output::Frozen(frozen) => Output::Frozen(v1::JobFrozen {
                received: self.taken + frozen.received,
                output: Some(all(&self.output)),
                error: Some(all(&self.error)),
                ..frozen
            }),
            output => output,
        };
        match &said {
            Output::Restored(_) => self.is_restored = true,
            Output::Started(started) => self.pid = started.pid,
            Output::Stopped(_) | Output::Continued(_) => self.stopped = Some(said.clone()),
            Output::Frozen(_) | Output::NotFrozen(_) => self.freezing = Some(said.clone()),
            Output::Drained(_) => self.drained = Some(said.clone()),
            Output::Ended(ended) => self.ended = Some(ended.clone()),
            _ => {}
        }
        said
    }

    /// What a home is told that goes on and has heard so much.
    pub(super) fn again(&mut self, heard: v1::JobHeard) -> VecDeque<Output> {
        self.heard(heard);
        let (received, number) = (self.input.position(), Some(self.number));
        let is_stopped = matches!(self.stopped, Some(Output::Stopped(_)));
        let resumed = v1::JobResumed { received, pid: self.pid, number, is_stopped };
        let piece = |(at, bytes)| v1::JobBytes { at, bytes };
        let mut says = VecDeque::from([Output::Resumed(resumed)]);
        says.extend(self.output.kept().map(piece).map(Output::Output));
        says.extend(self.error.kept().map(piece).map(Output::Error));
        says.push_back(Output::Taken(self.taken));
        says.extend(self.stopped.iter().chain(&self.freezing).chain(&self.drained).cloned());
        says.extend(self.ended.clone().map(Output::Ended));
        says
    }

    fn heard(&mut self, heard: v1::JobHeard) {
        self.output.heard(heard.output);
        self.error.heard(heard.error);
    }
}

/// All that is kept, as one piece.
fn all(sent: &Sent) -> v1::JobBytes {
    let mut bytes = BytesMut::with_capacity(sent.len());
    for (_, piece) in sent.kept() {
        bytes.extend_from_slice(&piece);
    }
    v1::JobBytes { at: sent.position() - sent.len() as u64, bytes: bytes.freeze() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piece(at: u64, bytes: &'static str) -> v1::JobBytes {
        v1::JobBytes { at, bytes: bytes.into() }
    }

    fn hear(state: &mut State, kind: Input) -> Word {
        state.hear(v1::JobInput { kind: Some(kind), number: 0 })
    }

    #[test]
    fn what_was_not_heard_is_said_again() {
        let mut state = State::default();
        assert!(!state.runs() && !state.may_run());
        state.said(Output::Restored(v1::JobRestored {}));
        assert!(!state.runs() && state.may_run(), "the word that it may run can be lost");
        state.said(Output::Started(v1::JobStarted { pid: 7, ..Default::default() }));
        assert!(state.runs());
        assert_eq!(state.said(Output::Output(piece(0, "abc"))), Output::Output(piece(0, "abc")));
        assert_eq!(state.said(Output::Output(piece(0, "de"))), Output::Output(piece(3, "de")));
        hear(&mut state, Input::Heard(v1::JobHeard { output: 1, error: 0, taken: 0 }));
        state.said(Output::Stopped(20));
        state.said(Output::Taken(4));
        assert_eq!(state.said(Output::Taken(2)), Output::Taken(6));
        let says: Vec<Output> = state.again(v1::JobHeard { output: 3, error: 0, taken: 0 }).into();
        let resumed = v1::JobResumed { received: 0, pid: 7, number: Some(0), is_stopped: true };
        assert_eq!(
            says,
            [
                Output::Resumed(resumed),
                Output::Output(piece(3, "de")),
                Output::Taken(6),
                Output::Stopped(20),
            ]
        );
        hear(&mut state, Input::Signal(libc::SIGCONT));
        let continued = state.said(Output::Continued(v1::JobContinued {}));
        assert_eq!(state.again(v1::JobHeard::default()).pop_back(), Some(continued));
        state.said(Output::Ended(v1::JobEnded::default()));
        let last = state.again(v1::JobHeard { output: 5, error: 0, taken: 0 }).pop_back();
        assert_eq!(last, Some(Output::Ended(v1::JobEnded::default())));
        assert_eq!(state.arrived(), [5, 0]);
    }

    #[test]
    fn input_is_given_once() {
        let mut state = State::default();
        let given = Word::ToGuest(Input::Input(piece(0, "abc")));
        assert_eq!(hear(&mut state, Input::Input(piece(0, "abc"))), given);
        assert_eq!(hear(&mut state, Input::Input(piece(0, "abc"))), Word::Known);
        assert_eq!(hear(&mut state, Input::End(v1::EndJob {})), Word::End);
    }

    #[test]
    fn its_end_waits_for_all_of_the_input() {
        let mut state = State::default();
        let end = Input::InputEnd(v1::InputEnd { at: 3 });
        assert_eq!(hear(&mut state, end.clone()), Word::Known, "abc was lost in a cut");
        hear(&mut state, Input::Input(piece(0, "abc")));
        assert_eq!(hear(&mut state, end.clone()), Word::ToGuest(end));
        let of_old = Input::InputEnd(v1::InputEnd { at: 0 });
        assert_eq!(hear(&mut state, of_old.clone()), Word::ToGuest(of_old));
    }

    #[test]
    fn what_is_numbered_is_done_once() {
        let mut state = State::default();
        let signal = |number| v1::JobInput { kind: Some(Input::Signal(10)), number };
        // 0: from a home that does not number.
        for (number, is_done) in
            [(1, true), (2, true), (1, false), (2, false), (0, true), (0, true)]
        {
            let word = if is_done { Word::ToGuest(Input::Signal(10)) } else { Word::Known };
            assert_eq!(state.hear(signal(number)), word, "{number}");
        }
        let Some(Output::Resumed(resumed)) = state.again(v1::JobHeard::default()).pop_front()
        else {
            panic!("it says first how far it is");
        };
        assert_eq!(resumed.number, Some(2));
    }

    #[test]
    fn streams_go_along_with_a_job_that_moves() {
        let mut old = State::default();
        hear(&mut old, Input::Input(piece(0, "input")));
        old.said(Output::Output(piece(0, "abc")));
        hear(&mut old, Input::Heard(v1::JobHeard { output: 1, error: 0, taken: 0 }));
        old.said(Output::Taken(2));
        hear(&mut old, Input::Input(piece(5, "later")));
        let frozen = v1::JobFrozen { received: 3, ..v1::JobFrozen::default() };
        let frozen = old.said(Output::Frozen(frozen));
        let Output::Frozen(frozen) = frozen else { panic!("{frozen:?}") };
        let kept =
            |piece: Option<v1::JobBytes>| piece.map(|it| (it.at, it.bytes)).unwrap_or_default();
        let (output, error) = (kept(frozen.output), kept(frozen.error));
        let mut new = State::new(Flows { received: frozen.received, output, error }, 2);
        let says: Vec<Output> = new.again(v1::JobHeard::default()).into();
        assert_eq!(says[1..], [Output::Output(piece(1, "bc")), Output::Taken(3)]);
        assert_eq!(new.said(Output::Output(piece(0, "d"))), Output::Output(piece(3, "d")));
        assert_eq!(hear(&mut new, Input::Input(piece(0, "input"))), Word::Known);
        let later = Input::Input(piece(5, "later"));
        assert_eq!(hear(&mut new, later.clone()), Word::ToGuest(later));
    }
}
