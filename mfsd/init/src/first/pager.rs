//! `Pager`: the CRIU that gives a restored job its memory, as it is asked for and as it comes (criu(8), lazy-pages).
//!
//! What the job touches before it has come is waited for through userfaultfds (userfaultfd(2)), which another process holds
//! as well (`holder`): should the pager end before all has come, the job waits, and is ended.

use std::fs;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::{Pid, PidfdFlags, pidfd_open};

use crate::holder::{self, Holder};
use crate::procfs;
use crate::refusal::{OrRefuse, Refusal};
use crate::sys;

/// Where it says what it did, beside the images.
const LOG: &str = "lazy-pages.log";

/// How long it may take to begin, and to take the processes of a job.
const BEGINNING: Duration = Duration::from_secs(20);

/// How long to wait until it is looked again.
const MOMENT: Duration = Duration::from_millis(20);

/// How all memory of the largest jobs comes in time.
const PATIENCE: Duration = Duration::from_secs(900);

/// The program at work. Dropped, it is ended.
#[derive(Debug)]
pub(super) struct Pager {
    child: Child,
    number: Pid,
    process: OwnedFd,
    /// Where it says that it has begun.
    begun: OwnedFd,
    /// Holds what the job waits through.
    holder: Holder,
}

// === impl Pager ===

impl Pager {
    /// Starts it, with the socket on which memory comes.
    pub(super) fn start(criu: &Path, images: &Path, socket: OwnedFd) -> Result<Self, Refusal> {
        let (begun, says) = pipe_with(PipeFlags::CLOEXEC).or_refuse("watch its memory")?;
        let socket_copy = sys::inheritable(socket.as_fd()).or_refuse("have memory follow")?;
        let says_copy = sys::inheritable(says.as_fd()).or_refuse("have memory follow")?;
        drop((socket, says));
        let mut command = Command::new(criu);
        command.args(["lazy-pages", "--page-server", "-v1", "-o", LOG]);
        command.arg("--images-dir").arg(images);
        command.arg("--ps-socket").arg(socket_copy.as_raw_fd().to_string());
        command.arg("--status-fd").arg(says_copy.as_raw_fd().to_string());
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        holder::announce_closes(&mut command);
        let child = command.spawn().or_refuse("have memory follow")?;
        drop((socket_copy, says_copy));
        let number = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        let number = number.ok_or_else(|| Refusal::new("CRIU has no number"))?;
        let process = pidfd_open(number, PidfdFlags::empty()).or_refuse("watch its memory")?;
        Ok(Self { child, number, process, begun, holder: Holder::start(number)? })
    }

    /// Waits until it waits for the job.
    pub(super) fn has_begun(&self, images: &Path) -> Result<(), Refusal> {
        let beginning = BEGINNING.try_into().ok();
        let mut awaited = [PollFd::new(&self.begun, PollFlags::IN)];
        let woken = rustix::io::retry_on_intr(|| poll(&mut awaited, beginning.as_ref()));
        // Its end is seen as well, by the end of the pipe.
        let is_there = woken == Ok(1) && rustix::io::read(&self.begun, &mut [0]) == Ok(1);
        if is_there { Ok(()) } else { Err(why(images)) }
    }

    /// Its number.
    pub(super) const fn number(&self) -> Pid {
        self.number
    }

    /// Can be waited for: it is ready when the pager has ended.
    pub(super) fn process(&self) -> &OwnedFd {
        &self.process
    }

    /// Waits until what all processes of the job wait through is held.
    ///
    /// # Preconditions
    /// They are restored and do not run yet.
    pub(super) fn is_held(&self, images: &Path) -> Result<(), Refusal> {
        let expected = processes(images).or_refuse("be found in its images")?;
        // They are on their way to the pager, which does not say when it has all of them.
        for _ in 0..BEGINNING.as_millis() / MOMENT.as_millis() {
            if self.holder.has(expected, MOMENT) {
                return Ok(());
            }
            let mut ended = [PollFd::new(&self.process, PollFlags::IN)];
            let at_once = Duration::ZERO.try_into().ok();
            if rustix::io::retry_on_intr(|| poll(&mut ended, at_once.as_ref())) != Ok(0) {
                break;
            }
        }
        Err(why(images))
    }

    /// Waits until it has ended, as it does when all memory has come, or one of two others is ready; which are, it
    /// first. None: it takes too long.
    pub(super) fn wait(&self, others: [&PollFd<'_>; 2]) -> [bool; 3] {
        let patience = PATIENCE.try_into().ok();
        let own = PollFd::new(&self.process, PollFlags::IN);
        let mut awaited = [own, others[0].clone(), others[1].clone()];
        match rustix::io::retry_on_intr(|| poll(&mut awaited, patience.as_ref())) {
            Ok(0) => [false; 3],
            _ => awaited.map(|fd| !fd.revents().is_empty()),
        }
    }

    /// Whether all memory has come, once it has ended.
    pub(super) fn has_drained(&mut self) -> bool {
        self.child.wait().is_ok_and(|status| status.success())
    }
}

impl Drop for Pager {
    fn drop(&mut self) {
        let _ = self.child.kill(); // it has ended, at best
        let _ = self.child.wait();
    }
}

/// Why it could not, as far as it says.
pub(super) fn why(images: &Path) -> Refusal {
    let log = procfs::read(images.join(LOG)).unwrap_or_default();
    Refusal::new(format!("its memory does not follow: {}", mfs_init::first_error(&log)))
}

/// How many processes of the job have memory.
fn processes(images: &Path) -> std::io::Result<usize> {
    let mut processes = 0;
    for entry in fs::read_dir(images)? {
        let name = entry?.file_name().into_string().unwrap_or_default();
        let number = name.strip_prefix("pagemap-").and_then(|rest| rest.strip_suffix(".img"));
        // Those of shared memory have a word more.
        processes += usize::from(number.is_some_and(|number| number.parse::<u32>().is_ok()));
    }
    Ok(processes)
}
