//! `Session`: a program that runs, from the side of the command that started it. It outlives the daemon of this
//! machine: what it has shown is counted, and what the program has not taken is kept.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use mfs::jobs::{Received, Sent};
use mfs::wire::job as wire;
use mfs_proto::v1;
use mfs_proto::v1::job_input::Kind as Input;
use mfs_proto::v1::job_output::Kind as Output;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{self, OwnedPermit};
use tonic::{Status, Streaming};

use super::doubt::Doubt;
use super::output::{self, Backlog, Piece};
use super::run::{IN_FLIGHT, Signals, is_ending, message, status};
use super::screen::Screen;
use super::{input, sys};
use crate::cluster::refused;

/// Most bytes of input that the job may not have taken yet, so that signals never wait behind them.
const WINDOW: usize = 256 << 10;

/// After so many bytes it is said that they have arrived.
const TELL_AFTER: u64 = 32 << 10;

/// That is not said while more bytes than these are not written: then the job has to wait.
const MOST_UNWRITTEN: usize = 64 << 10;

/// How long a reader is waited for when the program has stopped or ended, before it is taken for one who does not read.
const READER_PATIENCE: Duration = Duration::from_millis(500);

/// The way to the daemon.
pub(super) struct Way {
    pub(super) inputs: mpsc::Sender<v1::JobInput>,
    pub(super) outputs: Streaming<v1::JobOutput>,
}

/// A program that runs.
pub(super) struct Session {
    way: Way,
    /// The job; empty until it runs.
    id: String,
    /// What is to be sent.
    unsent: VecDeque<Input>,
    input: Sent,
    input_has_ended: bool,
    /// Bytes of the input that the job has taken.
    taken: u64,
    /// What comes from standard input.
    pieces: Option<mpsc::Receiver<Bytes>>,
    window: Arc<Semaphore>,
    output: Received,
    error: Received,
    backlog: Backlog,
    /// The signals that were taken to the program: bit n-1 for signal n.
    passed: u64,
    /// Of both, when it was last said.
    told: u64,
    /// This command had stopped with the program, and the daemon may not know that it was continued.
    was_continued: bool,
    pub(super) screen: Screen,
    doubt: Doubt,
}

/// What is to be taken.
pub(super) enum News {
    /// It comes from the job.
    Job(Output),
    /// Some of its output is written, or cannot be.
    Written(io::Result<()>),
}

/// What happens next.
enum Event {
    /// The daemon has said something, or gone.
    Heard(Result<Option<v1::JobOutput>, Status>),
    /// There is room to send something.
    MayPut(OwnedPermit<v1::JobInput>),
    /// Standard input has more, or nothing more: then it is empty.
    Read(Bytes),
    /// Some output is written.
    Written(io::Result<()>),
    /// The daemon does not answer.
    Silent,
}

// === impl Session ===

impl Session {
    /// One that is about to begin.
    pub(super) fn new(way: Way, screen: Screen, backlog: Backlog, doubt: Doubt) -> Self {
        Self {
            way,
            id: String::new(),
            unsent: VecDeque::new(),
            input: Sent::default(),
            input_has_ended: false,
            taken: 0,
            pieces: None,
            window: Arc::new(Semaphore::new(WINDOW)),
            output: Received::default(),
            error: Received::default(),
            backlog,
            passed: 0,
            told: 0,
            was_continued: false,
            screen,
            doubt,
        }
    }

    /// The job; empty until it runs.
    pub(super) fn id(&self) -> &str {
        &self.id
    }

    /// Carries input, and waits for what comes from the job; nothing, if something else was done first.
    ///
    /// # Errors
    /// The daemon is gone, or refuses.
    pub(super) async fn step(&mut self) -> anyhow::Result<Option<News>> {
        let event = tokio::select! {
            heard = self.way.outputs.message() => Event::Heard(heard),
            Ok(permit) = self.way.inputs.clone().reserve_owned(), if !self.unsent.is_empty() => {
                Event::MayPut(permit)
            }
            Some(piece) = next_of(&mut self.pieces), if self.unsent.len() < IN_FLIGHT => {
                Event::Read(piece)
            }
            written = self.backlog.shrinks() => Event::Written(written),
            () = self.doubt.confirmed() => Event::Silent,
        };
        match event {
            Event::Heard(heard) => {
                self.doubt.heard();
                let heard = heard.map_err(refused)?;
                let heard = heard.context("mfsd went away, and the job with it")?;
                // A kind that came with a later version says nothing.
                return Ok(heard.kind.map(News::Job));
            }
            Event::Written(written) => return Ok(Some(News::Written(written))),
            Event::MayPut(permit) => {
                if let Some(input) = self.unsent.pop_front() {
                    permit.send(message(input));
                }
            }
            Event::Read(piece) => {
                if self.screen.is_interrupt(&piece) {
                    self.end_is_wanted(libc::SIGINT);
                }
                self.put_input(piece);
            }
            Event::Silent => {
                self.give_up_if_hopeless(libc::SIGINT);
                self.screen.tell("mfsd does not answer; ctrl-C once more ends this command");
            }
        }
        Ok(None)
    }

    /// Whoever wants the program to end must not depend on a daemon that does not answer.
    fn end_is_wanted(&mut self, signal: i32) {
        self.doubt.end_is_wanted();
        self.give_up_if_hopeless(signal);
    }

    fn give_up_if_hopeless(&mut self, signal: i32) {
        if self.doubt.is_hopeless() {
            self.screen.leave();
            self.screen.tell(&format!("mfsd does not answer; job {} ends when it does", self.id));
            sys::suffer(signal);
        }
    }

    fn put_input(&mut self, bytes: Bytes) {
        if bytes.is_empty() {
            self.input_has_ended = true;
            self.put_input_end();
        } else {
            let at = self.input.push(bytes.clone());
            self.unsent.push_back(Input::Input(v1::JobBytes { at, bytes }));
        }
    }

    fn put_input_end(&mut self) {
        let end = v1::InputEnd { at: self.input.position() };
        self.unsent.push_back(Input::InputEnd(end));
    }

    /// Takes what comes from the job; its end, if that has come.
    pub(super) async fn take(&mut self, news: News) -> anyhow::Result<Option<v1::JobEnded>> {
        let output = match news {
            News::Job(output) => output,
            News::Written(written) => return self.written(written).map(|()| None),
        };
        match output {
            // After a restart of the daemon in the middle of a move it comes once more.
            Output::Started(_) if !self.id.is_empty() => {}
            // Not before: what is typed is the program's, and an error is shown as usual.
            Output::Started(started) => {
                self.id = started.id;
                self.screen.is_running = true;
                self.look_at_the_terminal().await?;
                let (sender, pieces) = mpsc::channel(1);
                self.pieces = Some(pieces);
                input::take(sender, Arc::clone(&self.window)).context("cannot start a thread")?;
            }
            Output::Output(piece) => {
                let bytes = self.output.take(piece.at, piece.bytes);
                let shown = match self.screen.shown(&bytes) {
                    Cow::Borrowed(_) => bytes,
                    Cow::Owned(shown) => shown.into(),
                };
                self.show(Piece::Output(shown));
            }
            Output::Error(piece) => {
                let bytes = self.error.take(piece.at, piece.bytes);
                self.show(Piece::Error(bytes));
            }
            Output::Taken(position) => {
                let more = position.saturating_sub(self.taken);
                self.taken += more;
                self.input.heard(self.taken);
                self.window.add_permits(usize::try_from(more).unwrap_or(0).min(WINDOW));
            }
            Output::Resumed(resumed) => self.resumed(resumed.received),
            Output::Stopped(signal) => self.stop(signal).await?,
            Output::Continued(_) => self.was_continued = false,
            Output::Notice(sentence) => {
                self.show(Piece::Notice((self.screen.line(&sentence) + "\n").into()));
            }
            Output::Ended(ended) => return Ok(Some(ended)),
            // Between nodes only.
            _ => {}
        }
        Ok(None)
    }

    /// What has not arrived goes again; and whatever a terminal is told, which does no harm twice.
    fn resumed(&mut self, received: u64) {
        self.unsent.retain(|input| matches!(input, Input::Signal(_)));
        let missing = self.input.kept().filter(|(at, bytes)| at + bytes.len() as u64 > received);
        self.unsent.extend(missing.map(|(at, bytes)| Input::Input(v1::JobBytes { at, bytes })));
        if self.input_has_ended {
            self.put_input_end();
        }
        if self.screen.is_running && self.screen.size().is_some() && !self.screen.waits() {
            self.put_size();
            self.unsent.push_back(Input::Foreground(true));
        } else if self.screen.is_background() {
            self.unsent.push_back(Input::Foreground(false));
        }
    }

    /// A reader that has seen enough ends the program here as it would there.
    fn written(&mut self, written: io::Result<()>) -> anyhow::Result<()> {
        match written {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                self.screen.leave();
                sys::suffer(libc::SIGPIPE);
                return Err(error).context("cannot write");
            }
            written => written.context("cannot write")?,
        }
        self.ask_for_more();
        Ok(())
    }

    fn show(&mut self, piece: Piece) {
        self.backlog.push(piece);
        self.ask_for_more();
    }

    fn ask_for_more(&mut self) {
        let arrived = self.output.position() + self.error.position();
        if arrived >= self.told + TELL_AFTER && self.backlog.len() <= MOST_UNWRITTEN {
            self.told = arrived;
            self.unsent.push_back(Input::Heard(self.heard()));
        }
    }

    /// Whether all is written after [`READER_PATIENCE`].
    async fn is_soon_written(&mut self) -> anyhow::Result<bool> {
        match tokio::time::timeout(READER_PATIENCE, self.backlog.is_written()).await {
            Ok(written) => self.written(written).map(|()| true),
            Err(_) => Ok(false),
        }
    }

    /// Writes what is left, however long its reader takes. Signals are this command's meanwhile.
    pub(super) async fn write_the_rest(&mut self, signals: &mut Signals) -> anyhow::Result<()> {
        loop {
            tokio::select! {
                written = self.backlog.is_written() => return self.written(written),
                number = signals.next() => if is_ending(number) || number == libc::SIGTSTP {
                    self.screen.leave();
                    sys::suffer(number);
                },
            }
        }
    }

    /// What has arrived.
    const fn heard(&self) -> v1::JobHeard {
        let (output, error) = (self.output.position(), self.error.position());
        v1::JobHeard { output, error, taken: self.taken }
    }

    /// How far it is, for a new daemon.
    pub(super) fn attachment(&self) -> v1::AttachJob {
        let was_continued = self.was_continued;
        v1::AttachJob { id: self.id.clone(), heard: Some(self.heard()), was_continued }
    }

    /// A daemon has heard that.
    pub(super) fn attached(&mut self, way: Way) {
        self.way = way;
        self.was_continued = false;
        self.unsent.retain(|input| *input != Input::Signal(libc::SIGCONT));
    }

    fn put_size(&mut self) {
        if let Some(size) = self.screen.size() {
            self.unsent.push_back(Input::Size(wire::terminal_size(size)));
        }
    }

    /// Takes a signal to the program.
    pub(super) fn signal(&mut self, number: i32) {
        match number {
            libc::SIGWINCH => self.put_size(),
            // Nobody needs to hear of it yet.
            number if self.id.is_empty() && is_ending(number) => sys::suffer(number),
            number => {
                self.passed |= sys::bit(number);
                self.unsent.push_back(Input::Signal(number));
                if is_ending(number) {
                    self.end_is_wanted(number);
                }
            }
        }
    }

    /// Takes over the terminal, if it can be had now.
    pub(super) async fn look_at_the_terminal(&mut self) -> anyhow::Result<()> {
        if !self.screen.waits() || self.screen.is_background() {
            return Ok(());
        }
        // What waits has the line ends for the terminal as it is now.
        while !self.is_soon_written().await? {}
        if self.screen.take_over()? {
            self.put_size();
            self.unsent.push_back(Input::Foreground(true));
        }
        Ok(())
    }

    /// Stops this command as the program was stopped, until it is continued (`fg`, `bg`).
    async fn stop(&mut self, signal: i32) -> anyhow::Result<()> {
        // A reader in a pipeline has been stopped by the same key. A terminal is to show all before the shell's words.
        while !self.is_soon_written().await? && self.screen.size().is_some() {}
        self.screen.stop(signal);
        self.was_continued = true;
        self.look_at_the_terminal().await?;
        if self.screen.waits() {
            self.unsent.push_back(Input::Foreground(false));
        }
        self.unsent.push_back(Input::Signal(libc::SIGCONT));
        Ok(())
    }

    /// The exit status. Whoever was killed is seen to have been killed.
    ///
    /// # Errors
    /// Its output cannot be written.
    pub(super) async fn end(
        &mut self,
        ended: &v1::JobEnded,
        signals: &mut Signals,
    ) -> anyhow::Result<u8> {
        let killer = match ended.how {
            Some(v1::job_ended::How::Killed(signal)) => Some(signal),
            _ => None,
        };
        if !self.is_soon_written().await? {
            output::widen_pipes();
            // Who has killed it by way of this command does not want that to stay.
            if killer.is_some_and(|signal| is_ending(signal) && self.passed & sys::bit(signal) != 0)
            {
                self.is_soon_written().await?;
            } else {
                self.write_the_rest(signals).await?;
            }
        }
        let held_terminal = self.screen.leave();
        if let Some(signal) = killer {
            // A key that ends the program would have been heard by all who run together with it.
            if held_terminal && [libc::SIGINT, libc::SIGQUIT].contains(&signal) {
                sys::tell_group(signal);
            }
            sys::suffer(signal);
        }
        Ok(status(ended))
    }
}

/// The next piece; `None`: there is no standard input any more. Never, if none is read yet.
async fn next_of(pieces: &mut Option<mpsc::Receiver<Bytes>>) -> Option<Bytes> {
    match pieces {
        Some(pieces) => pieces.recv().await,
        None => std::future::pending().await,
    }
}
