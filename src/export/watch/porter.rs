//! `Porter`: lets all wait who open a leased file, also those who say O_NONBLOCK.
//!
//! A lease of fcntl(2) refuses these, and tar(1) and grep(1) open everything so. But before the kernel looks at leases it asks
//! fanotify(7) for permission (fs/open.c, `do_dentry_open`). So the question is left unanswered until the lease is given back.
//!
//! No question is ever read: for that the kernel would open the file, and deny the permission if that failed. Each file has a group
//! of its own, whose end permits everything, however this process ends.
//!
//! While somebody waits so, no other group that watches the file system can be closed (fs/notify/mark.c, `fsnotify_prepare_user_wait`).
//! Who closed the watcher's before this one would wait for himself, for ever. So this one is held by a thread with a table of
//! descriptors of its own, where nothing else is.

use std::io::{self, PipeWriter};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags};
use rustix::io::retry_on_intr;

use super::sys;
use crate::export::fd_budget::FdSlot;
use crate::export::mounts::process_path;
use crate::telemetry::metrics as m;

/// Most at a time. Each takes two threads, and one of the 128 groups that root has as a rule (`fs.fanotify.max_user_groups`).
pub(in crate::export) const MOST_PORTERS: usize = 32;

/// The porter of one file. Who waits is let in when this is dropped, which does not block.
#[derive(Debug)]
pub(in crate::export) struct Porter {
    /// Nothing is written: its end is the message.
    _employed: PipeWriter,
}

/// What its thread has open.
struct Post {
    employed: OwnedFd,
    group: OwnedFd,
}

// === impl Porter ===

impl Porter {
    /// Has `knocked` called, on a thread of its own, when the first comes to open the file of `fd`. If the porter is not dropped
    /// within `longest` after that, it lets everybody pass, to the lease. Waits for a thread to start.
    ///
    /// # Errors
    /// The kernel asks for no permissions (CONFIG_FANOTIFY_ACCESS_PERMISSIONS), or has no group or thread to spare.
    pub(in crate::export) fn employ(
        fd: BorrowedFd<'_>,
        slot: FdSlot,
        longest: Duration,
        knocked: impl FnOnce() + Send + 'static,
    ) -> io::Result<Self> {
        let longest = Timespec::try_from(longest).map_err(io::Error::other)?;
        let (reader, writer) = io::pipe()?;
        let (file, pipe) = (process_path(fd), process_path(reader.as_fd()));
        // First whether it is at its post, then that somebody has come.
        let (tell, told) = mpsc::channel();
        let stand = move || {
            let post = match Post::take(&file, &pipe) {
                Ok(post) => post,
                Err(error) => return drop(tell.send(Err(error))),
            };
            let counted = m::SERVER_PORTERS.hold();
            let _ = tell.send(Ok(()));
            post.keep(&longest, || drop(tell.send(Ok(()))));
            // The kernel lets them in at once, and takes milliseconds to free the group.
            drop((counted, post, slot));
        };
        thread::Builder::new().name("mfs-porter".to_owned()).spawn(stand)?;
        told.recv().map_err(io::Error::other)??;
        // That may use descriptors of the process.
        thread::Builder::new()
            .name("mfs-knocks".to_owned())
            .spawn(move || told.recv().map(|_| knocked()))?;
        Ok(Self { _employed: writer })
    }
}

// === impl Post ===

impl Post {
    /// For a new thread that owns no descriptor, and will use none but these: not even to log.
    fn take(file: &str, pipe: &str) -> io::Result<Self> {
        sys::leave_descriptors()?;
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let employed = rustix::fs::open(pipe, flags, Mode::empty())?;
        Ok(Self { employed, group: sys::ask_before_opens(file)? })
    }

    /// Returns when the porter is dropped, or `longest` after somebody has come. Whatever fails, the lease is there still.
    fn keep(&self, longest: &Timespec, knocked: impl FnOnce()) {
        let mut events = [&self.employed, &self.group].map(|fd| PollFd::new(fd, PollFlags::IN));
        let _ = retry_on_intr(|| poll(&mut events, None));
        if events[0].revents().is_empty() {
            knocked();
            let _ = retry_on_intr(|| poll(&mut events[..1], Some(longest)));
        }
    }
}
