//! The terminals of a job of which images are made: they are to be empty then.
//!
//! CRIU takes out what a terminal has yet to show, and writes it into the terminal again, where each line end grows once more
//! (criu/tty.c). If that does not fit, a restore waits for ever.

use std::fs;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use mfs::clock;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat, makedev};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer};
use rustix::termios::{Action, tcflow};

use super::host::Guest;

/// Bytes that a terminal takes even if all are line ends.
const MOST_IN_IMAGES: u64 = 6 << 10;

/// How long the first process may take to pass on what the terminal shows, and how often that is looked at.
const PATIENCE: Duration = Duration::from_secs(5);
const LOOK_AGAIN: Duration = Duration::from_millis(2);

/// A terminal that shows nothing and takes nothing for so long has been silenced. So it looks, too, while a writer waits for a processor.
const SILENCE: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };

/// The terminal that a job was given. Until this is dropped, whoever writes on it waits (tcflow(3)).
#[derive(Debug)]
pub(super) struct Silenced {
    master: OwnedFd,
    slave: OwnedFd,
}

// === impl Silenced ===

impl Silenced {
    /// `None`: there is none, or its user has silenced it (ctrl-S), which is not to be undone. May block.
    fn of(first: u32) -> Option<Self> {
        let process = pidfd_open(Pid::from_raw(first.cast_signed())?, PidfdFlags::empty()).ok()?;
        let mut open = fs::read_dir(format!("/proc/{first}/fd")).ok()?.flatten();
        let is_master = |path: &Path| fs::read_link(path).is_ok_and(|it| it.ends_with("ptmx"));
        let number = open.find(|entry| is_master(&entry.path()))?.file_name();
        let number = number.to_str()?.parse().ok()?;
        let master = pidfd_getfd(process, number, PidfdGetfdFlags::empty()).ok()?;
        // The process is its user's. Another kind of file could answer with any descriptor of this daemon.
        let status = fstat(&master).ok()?;
        let is_device = FileType::from_raw_mode(status.st_mode) == FileType::CharacterDevice;
        if !is_device || status.st_rdev != makedev(5, 2) {
            return None;
        }
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let slave = ioctl_tiocgptpeer(&master, flags).ok()?;
        let mut signs = [PollFd::new(&master, PollFlags::IN), PollFd::new(&slave, PollFlags::OUT)];
        if poll(&mut signs, Some(&SILENCE)) == Ok(0) {
            return None;
        }
        tcflow(&slave, Action::OOff).ok()?;
        Some(Self { master, slave })
    }

    fn has_more(&self) -> bool {
        let mut polled = [PollFd::new(&self.master, PollFlags::IN)];
        let is_polled = poll(&mut polled, Some(&Timespec::default())).is_ok();
        is_polled && polled[0].revents().contains(PollFlags::IN)
    }
}

impl Drop for Silenced {
    fn drop(&mut self) {
        let _ = tcflow(&self.slave, Action::OOn); // or it has hung up
    }
}

// === impl Guest ===

impl Guest {
    /// Has its terminal show all that was written on it, and take no more.
    ///
    /// # Errors
    /// A sentence; the job runs on.
    pub(super) async fn silence_terminal(&mut self) -> anyhow::Result<Option<Silenced>> {
        let first = self.first;
        let silenced = tokio::task::spawn_blocking(move || Silenced::of(first)).await?;
        let since = clock::now();
        while silenced.as_ref().is_some_and(Silenced::has_more) {
            ensure!(since.elapsed() < PATIENCE, "its terminal does not come to rest");
            self.pass_on(self.written()).await?;
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        Ok(silenced)
    }
}

/// Whether images can be restored for what lay in terminals, also in those that the job has made for itself.
///
/// # Errors
/// A sentence.
pub(super) fn check(images: &Path) -> anyhow::Result<()> {
    let bytes = fs::metadata(images.join("tty-data.img")).map_or(0, |image| image.len());
    ensure!(bytes <= MOST_IN_IMAGES, "too much lies unread in a terminal of it");
    Ok(())
}
