//! The files of `/proc` about threads that ask again and again, kept open.
//!
//! What is read from them is as new as the reading. They belong to the thread itself, not to its number: once it has
//! ended, reading them fails, whoever has the number then.
//!
//! Lock order: `Statuses::open` is a leaf.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use mfs::sync::Mutex;

/// Of how many threads: those that are busy at a time.
const MOST: usize = 32;

/// More bytes than a file has, but for the longest lists of groups.
const USUAL: usize = 4_096;

/// Files of one name, those used last at the end.
#[derive(Debug)]
pub(super) struct Statuses {
    /// As `status` in `/proc/TID/status`.
    name: &'static str,
    open: Mutex<VecDeque<(u32, File)>>,
}

// === impl Statuses ===

impl Statuses {
    /// None is open yet.
    pub(super) const fn new(name: &'static str) -> Self {
        Self { name, open: Mutex::new(VecDeque::new()) }
    }

    /// What the file says now; `None` if there is no such thread, or it may not be looked at.
    pub(super) fn read(&self, tid: u32) -> Option<Vec<u8>> {
        self.look(tid, 0, read)
    }

    /// The same of a link, as those of namespaces(7).
    pub(super) fn read_link(&self, tid: u32) -> Option<Vec<u8>> {
        let target = |link: &File| Ok(rustix::fs::readlinkat(link, "", Vec::new())?.into_bytes());
        self.look(tid, libc::O_PATH | libc::O_NOFOLLOW, target)
    }

    fn look(
        &self,
        tid: u32,
        flags: i32,
        read: fn(&File) -> io::Result<Vec<u8>>,
    ) -> Option<Vec<u8>> {
        if let Some(file) = self.take(tid)
            && let Ok(text) = read(&file)
        {
            self.keep(tid, file);
            return Some(text);
        }
        let path = format!("/proc/{tid}/{}", self.name);
        let file = File::options().read(true).custom_flags(flags).open(path).ok()?;
        let text = read(&file).ok()?;
        self.keep(tid, file);
        Some(text)
    }

    fn take(&self, tid: u32) -> Option<File> {
        let mut open = self.open.lock();
        let at = open.iter().rposition(|(other, _)| *other == tid)?;
        open.remove(at).map(|(_, file)| file)
    }

    fn keep(&self, tid: u32, file: File) {
        let mut open = self.open.lock();
        open.push_back((tid, file));
        let oldest = if open.len() > MOST { open.pop_front() } else { None };
        drop(open);
        drop(oldest); // closed without the lock
    }
}

/// It comes in one piece, if there is room for it.
fn read(file: &File) -> io::Result<Vec<u8>> {
    let mut text = vec![0; USUAL];
    loop {
        let length = file.read_at(&mut text, 0)?;
        if length < text.len() {
            text.truncate(length);
            return Ok(text);
        }
        text.resize(2 * length, 0);
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_status_is_new_each_time() {
        let statuses = Statuses::new("status");
        let thread = || rustix::thread::gettid().as_raw_nonzero().get() as u32;
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for name in [c"one", c"two"] {
                    rustix::thread::set_name(name).unwrap();
                    let text = statuses.read(thread()).expect("this thread lives");
                    let name = format!("Name:\t{}\n", name.to_str().unwrap());
                    assert!(text.starts_with(name.as_bytes()));
                }
            });
        });
        assert_eq!(statuses.open.lock().len(), 1);
    }

    /// Else who has left our namespace would keep its capabilities.
    #[test]
    fn a_link_is_new_each_time() {
        let links = Statuses::new("ns/user");
        let mut shell = Command::new("sh");
        shell.args(["-c", "read go; exec unshare --user sh -c 'echo; read end'"]);
        let mut child = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let before = links.read_link(child.id()).unwrap();
        child.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        assert_ne!(links.read_link(child.id()).unwrap(), before);
        child.wait().unwrap();
        assert_eq!(links.read_link(child.id()), None);
    }

    #[test]
    fn one_that_has_ended_has_none() {
        let statuses = Statuses::new("status");
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().expect("there is cat");
        assert!(statuses.read(child.id()).is_some());
        child.kill().and_then(|()| child.wait()).unwrap();
        assert!(statuses.read(child.id()).is_none());
        assert!(statuses.open.lock().is_empty());
    }
}
