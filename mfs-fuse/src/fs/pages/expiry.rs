//! `Expiry`: having the kernel look up names anew, while a home waits for that.
//!
//! The kernel locks a directory for it (fs/fuse/dir.c, `fuse_reverse_inval_entry`), so it waits for whoever changes that
//! through the mount, who may wait for the same home. A thread that sleeps there is left behind, and another goes on with
//! the other directories: at once where that wait is known (`locked`). One that only lacks a processor is waited for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mfs::clock;
use mfs::proc_stat::Stat;
use mfs::procfs;
use mfs::sync::Mutex;
use mfs::telemetry::metrics::MOUNT_RECALLS_STALLED;
use mfs::types::InodeNo;

use super::apart;
use super::locked::Locked;

/// After so long it is looked whether a thread sleeps. What is found meanwhile by the names that it is busy with the mount
/// makes sure of (`fs::found`).
const BUSY: Duration = Duration::from_millis(20);

/// How long a home is kept waiting for all of it: a quarter of its patience.
const LONGEST: Duration = Duration::from_secs(1);

/// Has the kernel look up one name anew. Blocks.
type Expire<T> = Arc<dyn Fn(&T) + Send + Sync>;

/// What is left to be done.
pub(super) struct Expiry<T> {
    directories: BTreeMap<InodeNo, Vec<T>>,
    /// The one that was begun last.
    current: InodeNo,
    locked: Locked,
    expire: Expire<T>,
    then: Box<dyn FnOnce() + Send>,
    until: Instant,
}

// === impl Expiry ===

impl<T: Send + 'static> Expiry<T> {
    /// Calls `expire` for these names, each with its directory, and `then` when all are done but those of busy
    /// directories. Blocks.
    pub(super) fn run(
        names: impl IntoIterator<Item = (InodeNo, T)>,
        locked: Locked,
        expire: impl Fn(&T) + Send + Sync + 'static,
        then: impl FnOnce() + Send + 'static,
    ) {
        let mut directories = BTreeMap::<_, Vec<T>>::new();
        for (directory, name) in names {
            directories.entry(directory).or_default().push(name);
        }
        let (expire, then, until) = (Arc::new(expire), Box::new(then), clock::now() + LONGEST);
        Self { directories, current: InodeNo::ROOT, locked, expire, then, until }.go_on();
    }

    /// Takes out the next directory.
    fn begin(&mut self) -> Option<(InodeNo, Vec<T>)> {
        self.directories.pop_first().inspect(|(directory, _)| self.current = *directory)
    }

    fn go_on(mut self) {
        let (expire, until) = (Arc::clone(&self.expire), self.until);
        if clock::now() >= until {
            (self.then)();
            return self.directories.values().flatten().for_each(&*expire);
        }
        let (locked, first) = (self.locked.clone(), self.begin());
        let (left, room) = (Arc::new(Mutex::new(Some(self))), locked.room());
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let thread = rustix::thread::gettid().as_raw_nonzero().get();
            let locked = room.is_some().then(|| locked.clone());
            runtime.spawn(Self::relieve(thread, Arc::clone(&left), locked, until));
        }
        let others = std::iter::from_fn(|| left.lock().as_mut()?.begin());
        for (directory, names) in first.into_iter().chain(others) {
            locked.wants(directory);
            names.iter().for_each(&*expire);
        }
        let done = left.lock().take();
        if let Some(done) = done {
            (done.then)();
        }
    }

    /// Gives what is left to another thread if this one comes to a directory that is `locked`, falls asleep, or the time is over.
    async fn relieve(
        thread: i32,
        left: Arc<Mutex<Option<Self>>>,
        locked: Option<Locked>,
        until: Instant,
    ) {
        let current = || Some(left.lock().as_ref()?.current);
        let is_locked = || async {
            match &locked {
                Some(locked) => locked.wait_for(current).await,
                None => std::future::pending().await,
            }
        };
        while tokio::time::timeout(BUSY, is_locked()).await.is_err() && current().is_some() {
            if clock::now() >= until || !is_runnable(thread) {
                MOUNT_RECALLS_STALLED.add_one();
                break;
            }
        }
        let left = left.lock().take();
        match left {
            Some(left) if left.directories.is_empty() => (left.then)(),
            Some(left) => apart(move || left.go_on()),
            None => {}
        }
    }
}

/// Whether a thread of this process runs, or waits for a processor (proc_pid_stat(5)).
fn is_runnable(thread: i32) -> bool {
    let stat = procfs::read(format!("/proc/self/task/{thread}/stat"));
    stat.is_ok_and(|stat| Stat::parse(&stat).and_then(Stat::state) == Some('R'))
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use tokio::sync::mpsc;

    use super::*;

    /// In which order it happens, of two directories, if the first takes `delay`.
    fn order(delay: impl Fn() + Send + Sync + 'static) -> mpsc::UnboundedReceiver<&'static str> {
        let (done, order) = mpsc::unbounded_channel();
        let returned = done.clone();
        let expire = move |name: &&'static str| {
            if *name == "first" {
                delay();
            }
            done.send(*name).expect("it is awaited");
        };
        let names = [(InodeNo::FIRST, "first"), (InodeNo::FIRST.next(), "second")];
        let then = move || returned.send("returned").expect("it is awaited");
        apart(move || Expiry::run(names, Locked::default(), expire, then));
        order
    }

    #[tokio::test]
    async fn a_busy_directory_holds_up_neither_the_others_nor_the_home() {
        let unlocked = Arc::new(Barrier::new(2));
        let locked = Arc::clone(&unlocked);
        let mut order = order(move || _ = locked.wait());
        let meanwhile = [order.recv().await, order.recv().await];
        unlocked.wait();
        assert_eq!(meanwhile, [Some("second"), Some("returned")]);
        assert_eq!(order.recv().await, Some("first"));
    }

    #[tokio::test]
    async fn a_thread_that_is_only_slow_is_waited_for() {
        let mut order = order(|| {
            let until = clock::now() + 3 * BUSY;
            while clock::now() < until {
                std::hint::spin_loop();
            }
        });
        for expected in ["first", "second", "returned"] {
            assert_eq!(order.recv().await, Some(expected));
        }
    }
}
