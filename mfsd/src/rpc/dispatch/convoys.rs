//! `Convoys`: small files and directories that a client asks for together are read by one thread, and answered together.
//!
//! By itself each would take the waking of a thread, a write to the socket and the waking of the client, which cost as much as the
//! reading. Unlike the changes of `batches` they have no order, and one of them may wait long: for a disk, or for a lease of the
//! kernel. So a convoy that is not through after a moment is dispersed: what is done is answered, and the others get a thread each.
//!
//! Lock order: `Convoys::gathered` and the state of a `Convoy` are leaves.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use mfs::eager;
use mfs::export::in_one_go;
use mfs::sync::Mutex;
use mfs::telemetry::metrics::SERVER_FETCHES_BATCHED;
use mfs::types::OpenFlags;
use mfs::types::op::{Directory, Operation, ReadDir};

use super::Job;
use crate::rpc::lane;
use crate::rpc::tree::Tree;

/// Most requests of one convoy: the client works on its answers while the next is read.
const MOST: usize = 8;

/// How long a convoy stays together: enough for files that are in memory.
const PATIENCE: Duration = Duration::from_millis(2);

/// Executes a request, and gives what answers it unless that is seen to.
type Fetch = Box<dyn FnOnce() -> Option<lane::Job> + Send>;

/// What has come of one session, until its stream has no more at hand.
#[derive(Default)]
pub(in crate::rpc) struct Convoys {
    gathered: Arc<Mutex<Vec<Fetch>>>,
}

/// Shared by its thread and by who may disperse it.
#[derive(Clone)]
struct Convoy(Arc<Mutex<Progress>>);

struct Progress {
    waiting: VecDeque<Fetch>,
    answers: Vec<lane::Job>,
}

// === impl Convoys ===

impl Convoys {
    /// Has a request executed with those that come before the calling task next waits. `submit` runs something on a thread that
    /// may block.
    fn join(&self, fetch: Fetch, submit: impl Fn(lane::Job) + Send + 'static) {
        let mut gathered = self.gathered.lock();
        gathered.push(fetch);
        if gathered.len() == 1 {
            drop(gathered);
            eager::spawn(depart(Arc::clone(&self.gathered), submit));
        }
    }
}

async fn depart(gathered: Arc<Mutex<Vec<Fetch>>>, submit: impl Fn(lane::Job)) {
    let mut fetches = std::mem::take(&mut *gathered.lock()).into_iter();
    let (count, mut convoys) = (fetches.len(), Vec::new());
    while fetches.len() > 0 {
        convoys.push(Convoy::begin(fetches.by_ref().take(MOST), &submit));
    }
    if count > 1 {
        SERVER_FETCHES_BATCHED.add((count - convoys.len()) as u64);
        tokio::time::sleep(PATIENCE).await;
        convoys.iter().for_each(|convoy| convoy.disperse(&submit));
    }
}

// === impl Convoy ===

impl Convoy {
    fn begin(fetches: impl IntoIterator<Item = Fetch>, submit: impl Fn(lane::Job)) -> Self {
        let progress = Progress { waiting: fetches.into_iter().collect(), answers: Vec::new() };
        let convoy = Self(Arc::new(Mutex::new(progress)));
        let of_thread = convoy.clone();
        submit(Box::new(move || of_thread.work()));
        convoy
    }

    /// What a panic leaves is dispersed.
    fn work(&self) {
        let next = || self.0.lock().waiting.pop_front();
        while let Some(fetch) = next() {
            let answer = fetch();
            self.0.lock().answers.extend(answer);
        }
        self.answer();
    }

    fn disperse(&self, submit: impl Fn(lane::Job)) {
        let waiting = std::mem::take(&mut self.0.lock().waiting);
        for fetch in waiting {
            Self::begin([fetch], &submit);
        }
        self.answer();
    }

    fn answer(&self) {
        let answers = std::mem::take(&mut self.0.lock().answers);
        eager::at_once(|| answers.into_iter().for_each(|answer| answer()));
    }
}

// === impl Job ===

impl<T: Tree> Job<T> {
    /// Submits it in a convoy if it is of the kind that is fetched ahead, and nobody must be asked first; else gives it back. To be
    /// called by the task that reads its stream.
    pub(super) fn unless_convoyed(self) -> Option<Self> {
        if !self.only_fetches() {
            return Some(self);
        }
        let (session, dispatch) = (Arc::clone(&self.session), Arc::clone(&self.dispatch));
        let lane = session.share.lane.clone();
        session
            .convoys
            .join(Box::new(move || Some(Box::new(in_one_go(|| self.run())?))), move |work| {
                lane.submit(work, &dispatch)
            });
        None
    }

    fn only_fetches(&self) -> bool {
        let is_fetch = match &self.operation {
            Operation::Open(_) if self.hints - OpenFlags::AHEAD == OpenFlags::BRIEF => {
                self.effects().opens_to_read.is_some()
            }
            Operation::ReadDir(ReadDir { directory: Directory::File(_), .. }) => true,
            _ => false,
        };
        is_fetch
            && self.dispatch.settling.is_over()
            && self.dispatch.looked_at(&self.session, &self.effects()).is_none()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::thread;

    use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

    use super::*;

    /// So many requests come together, and `execute` is called for each. What is handed to threads, and which are answered.
    fn arrive(
        count: usize,
        execute: impl Fn(usize) + Clone + Send + 'static,
    ) -> (UnboundedReceiver<lane::Job>, Arc<Mutex<Vec<usize>>>) {
        let (convoys, answered) = (Convoys::default(), Arc::new(Mutex::new(Vec::new())));
        let (submit, submitted) = unbounded_channel();
        for number in 0..count {
            let (execute, answered, submit) = (execute.clone(), answered.clone(), submit.clone());
            let fetch: Fetch = Box::new(move || {
                execute(number);
                Some(Box::new(move || answered.lock().push(number)))
            });
            convoys.join(fetch, move |work| submit.send(work).unwrap());
        }
        (submitted, answered)
    }

    #[tokio::test(start_paused = true)]
    async fn what_comes_together_takes_few_threads() {
        let (mut submitted, answered) = arrive(MOST + 3, drop);
        for so_far in [MOST, MOST + 3] {
            submitted.recv().await.unwrap()();
            assert_eq!(*answered.lock(), Vec::from_iter(0..so_far));
        }
        assert!(submitted.recv().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_waits_holds_up_neither_those_before_it_nor_those_behind() {
        let meeting = Arc::new(Barrier::new(2));
        let there = Arc::clone(&meeting);
        let (mut submitted, answered) = arrive(4, move |number| {
            if number == 1 {
                there.wait();
                there.wait();
            }
        });
        let slow = thread::spawn(submitted.recv().await.unwrap());
        meeting.wait();
        assert!(answered.lock().is_empty());
        while let Some(work) = submitted.recv().await {
            work();
        }
        assert_eq!(*answered.lock(), [0, 2, 3]);
        meeting.wait();
        slow.join().unwrap();
        assert_eq!(*answered.lock(), [0, 2, 3, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_panic_concerns_its_request_alone() {
        let (mut submitted, answered) = arrive(3, |number| assert_ne!(number, 1, "on purpose"));
        while let Some(work) = submitted.recv().await {
            drop(thread::spawn(work).join());
        }
        assert_eq!(*answered.lock(), [0, 2]);
    }
}
