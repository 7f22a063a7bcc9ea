//! The processes of a job, as /proc shows them (proc(5)).
//!
//! `stat` is locked while execve(2) closes the files of a process (fs/exec.c, `exec_update_lock`), which may wait for this daemon. So only
//! [`used`] reads it, and not on a thread of the runtime.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use rustix::fs::{Mode, OFlags, ResolveFlags, open, openat2};
use rustix::pipe::{
    PipeFlags, SpliceFlags, fcntl_getpipe_size, fcntl_setpipe_size, pipe_with, tee,
};
use rustix::process::{Pid, Signal, kill_process};

/// All processes of a job, by the number of its first one: every other descends from it.
pub(super) fn of(first: u32) -> Vec<u32> {
    let mut found = vec![first];
    let mut next = 0;
    while next < found.len() {
        let process = found[next];
        next += 1;
        let threads = fs::read_dir(format!("/proc/{process}/task"));
        for thread in threads.into_iter().flatten().flatten() {
            let children = mfs::procfs::read(thread.path().join("children")).unwrap_or_default();
            found.extend(children.split_whitespace().filter_map(|child| child.parse::<u32>().ok()));
        }
    }
    found
}

/// Copies the program of a first process to the images of its job, whose `/dev`, where it lies, is not in them.
pub(super) fn copy_program(first: u32, images: &Path) -> io::Result<()> {
    let path = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let root = open(format!("/proc/{first}/root"), path, Mode::empty())?;
    // The first process is its user's, who might have it see other mounts: no link may lead to files of this node.
    let inside = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut program = File::from(openat2(&root, "dev/.mfs-init", flags, Mode::empty(), inside)?);
    let name = format!("{}.img", mfs::jobs::FIRST_PROGRAM);
    let copied = io::copy(&mut program, &mut File::create_new(images.join(name))?);
    copied.map(drop)
}

/// Whether a process of this number is there.
pub(super) fn is_there(process: u32) -> bool {
    fs::exists(format!("/proc/{process}")).unwrap_or(true)
}

/// What the processes of a job use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Used {
    /// Time of processors, also of those that have ended, microseconds.
    pub(super) cpu_us: u64,
    /// Memory, bytes.
    pub(super) memory: u64,
}

/// What a job uses. May wait for one of its processes.
pub(super) fn used(first: u32) -> Used {
    let tick = 1_000_000 / rustix::param::clock_ticks_per_second().max(1);
    let mut used = Used::default();
    for process in of(first) {
        let stat = mfs::procfs::read(format!("/proc/{process}/stat")).unwrap_or_default();
        used.cpu_us += ticks(&stat).unwrap_or(0).saturating_mul(tick);
        used.memory += resident(process);
    }
    used
}

/// [`Used::memory`] alone.
pub(super) fn memory(first: u32) -> u64 {
    of(first).into_iter().map(resident).sum()
}

fn resident(process: u32) -> u64 {
    size(&status(process), "VmRSS:")
}

/// Memory that images of a job hold, about, bytes: what each process has for itself, also where it is swapped out, and what
/// they share, once. Programs and libraries are not in them.
pub(super) fn memory_to_image(first: u32) -> u64 {
    let (mut own, mut shared) = (0_u64, 0);
    for process in of(first) {
        let status = status(process);
        own = own.saturating_add(size(&status, "RssAnon:") + size(&status, "VmSwap:"));
        shared = size(&status, "RssShmem:").max(shared);
    }
    own.saturating_add(shared)
}

/// `/proc/PID/status`; empty if the process has ended.
fn status(process: u32) -> String {
    mfs::procfs::read(format!("/proc/{process}/status")).unwrap_or_default()
}

/// What that says after a name. No process can forge a line: the kernel escapes the ends of lines in its name.
fn field<'s>(status: &'s str, name: &str) -> Option<&'s str> {
    status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

/// A size there, bytes; 0 where it is not told.
fn size(status: &str, name: &str) -> u64 {
    let kibibytes =
        field(status, name).and_then(|told| told.strip_suffix(" kB")?.parse::<u64>().ok());
    kibibytes.unwrap_or(0) << 10
}

/// The time of processors in `/proc/PID/stat`, with that of children that were waited for, in ticks.
fn ticks(stat: &str) -> Option<u64> {
    let stat = mfs::proc_stat::Stat::parse(stat)?;
    stat.ticks()?.checked_add(stat.ticks_of_children()?)
}

/// A process and its ancestors, the nearest first.
pub(super) fn lineage(process: u32) -> impl Iterator<Item = u32> {
    /// A loop through a number that was used again must end.
    const MOST: usize = 1_024;
    let parent = |process: &u32| {
        let parent = field(&status(*process), "PPid:")?.parse().ok()?;
        if parent == 0 { None } else { Some(parent) }
    };
    std::iter::successors(Some(process), parent).take(MOST)
}

/// The number of a process's pid namespace (namespaces(7)).
pub(super) fn namespace(process: u32) -> Option<u64> {
    use std::os::unix::fs::MetadataExt;
    fs::metadata(format!("/proc/{process}/ns/pid")).ok().map(|file| file.ino())
}

/// The number that a process has in its own namespace.
pub(super) fn inner_number(process: u32) -> Option<u32> {
    field(&status(process), "NSpid:")?.split_whitespace().last()?.parse().ok()
}

/// Those that are stopped by a signal.
pub(super) fn stopped(first: u32) -> Vec<u32> {
    let mut all = of(first);
    all.retain(|process| field(&status(*process), "State:").is_some_and(|it| it.starts_with('T')));
    all
}

/// Lets all but these go on. Who was stopped last goes on first: a parent that waits finds its child running.
pub(super) fn go_on(first: u32, but: &[u32]) {
    let all = of(first);
    for process in all.iter().rev().filter(|process| !but.contains(process)) {
        signal(*process, Signal::CONT);
    }
}

/// Ends all, by the first.
pub(super) fn end(first: u32) {
    signal(first, Signal::KILL);
}

/// What lies in a pipe that they read, and is left there.
///
/// # Preconditions
/// None of them runs, and nobody writes.
pub(super) fn unread(first: u32, pipe: u64) -> io::Result<Vec<u8>> {
    let Some(pipe) = of(first).into_iter().find_map(|process| reads(process, pipe)) else {
        // Nobody can read it any more.
        return Ok(Vec::new());
    };
    let length = rustix::io::ioctl_fionread(&pipe)?;
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    if length == 0 {
        return Ok(Vec::new());
    }
    // What is copied by tee(2) stays where it was. Pages that are not full take as many places as full ones.
    let (from, to) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
    fcntl_setpipe_size(&to, fcntl_getpipe_size(&pipe)?)?;
    if tee(&pipe, &to, length, SpliceFlags::NONBLOCK)? != length {
        return Err(io::Error::other("what it has not read yet cannot be taken along"));
    }
    drop(to);
    let mut bytes = Vec::with_capacity(length);
    File::from(from).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The pipe with this number, if the process has it open; opened anew (proc_pid_fd(5)).
fn reads(process: u32, pipe: u64) -> Option<File> {
    let wanted = format!("pipe:[{pipe}]");
    let open = fs::read_dir(format!("/proc/{process}/fd")).ok()?;
    let found = open.flatten().find(|entry| {
        fs::read_link(entry.path()).is_ok_and(|target| target.as_os_str() == wanted.as_str())
    })?;
    File::open(found.path()).ok()
}

fn signal(process: u32, signal: Signal) {
    if let Some(pid) = i32::try_from(process).ok().and_then(Pid::from_raw) {
        let _ = kill_process(pid, signal); // it may have ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descendants_are_found_and_their_states_read() {
        let mut child =
            std::process::Command::new("sh").args(["-c", "sleep 1000 & wait"]).spawn().unwrap();
        while of(child.id()).len() < 2 {
            std::thread::yield_now();
        }
        assert_eq!(of(child.id())[0], child.id());
        assert!(stopped(child.id()).is_empty());
        let sleeper = of(child.id())[1];
        assert!(lineage(sleeper).take(3).eq([sleeper, child.id(), std::process::id()]));
        signal(sleeper, Signal::STOP);
        while stopped(child.id()) != [sleeper] {
            std::thread::yield_now();
        }
        for process in of(child.id()) {
            signal(process, Signal::KILL);
        }
        child.wait().unwrap();
        assert!(memory(std::process::id()) > 0);
        assert!(used(std::process::id()).memory > 0);
        assert!(memory_to_image(std::process::id()) > 0);
        assert_eq!(size("VmRSS:\t   12 kB\nRssAnon:\t    3 kB\n", "RssAnon:"), 3 << 10);
        assert_eq!(size("Name:\tx\n", "RssAnon:"), 0);
        assert_eq!(ticks("7 (a b) S 1 2 3 4 5 6 7 8 9 10 20 30 40 50 60"), Some(140));
        assert_eq!(ticks("7 (a b) S 1"), None);
    }

    #[test]
    fn what_lies_in_a_pipe_is_read_and_left_there() {
        use std::io::Write;
        use std::os::unix::fs::MetadataExt;
        let (mut here, mut to) = std::io::pipe().unwrap();
        to.write_all(b"un").unwrap();
        to.write_all(b"read").unwrap();
        let number =
            fs::metadata(format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&here)));
        let number = number.unwrap().ino();
        assert_eq!(unread(std::process::id(), number).unwrap(), b"unread");
        assert_eq!(unread(std::process::id(), number + 1_000_000).unwrap(), b"");
        drop(to);
        let mut left = Vec::new();
        here.read_to_end(&mut left).unwrap();
        assert_eq!(left, b"unread");
    }
}
