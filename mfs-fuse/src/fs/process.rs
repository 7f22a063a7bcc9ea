//! The process behind a request, as `/proc` shows it while the request is unanswered.
//!
//! Nothing is read here after the reply: the kernel holds the asking thread in its system call until then, so what its files say cannot
//! belong to another process of the same number. Nothing that gives rights is kept for the next request (`Lasting`).
//!
//! For READ, WRITE and FLUSH only `status` may be read. `stat`, `syscall`, `stack` and `ns` can take the lock under which execve(2) closes
//! files (fs/exec.c, `exec_update_lock`), and `cmdline` that under which mmap(2) waits for pages.

use std::fs;
use std::path::Path;
use std::sync::{LazyLock, OnceLock};

use mfs::proc_stat::Stat;
use mfs::procfs;
use mfs::types::op::{LockHolder, Taking};
use mfs::types::{Caller, Capabilities};
use rustix::process::Pid;

use super::job;
use super::signals::Signals;
use super::statuses::Statuses;
use super::threads::{Thread, Threads, has_serials, serial_of};

/// Who asks, as the kernel's request says: identity and thread id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Asker {
    /// File-system user id.
    pub uid: u32,
    /// File-system group id.
    pub gid: u32,
    /// Thread id; 0 for a process outside this process's pid namespace, and where no thread waits.
    pub tid: u32,
}

/// A process by its number and a mark, so that a number used again is another process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ProcessId {
    /// Process id.
    pub pid: u32,
    /// What the kernel calls it for good; before Linux 6.9 the moment it started.
    mark: u64,
}

/// The parts of `/proc/TID/status` that matter to a file system.
#[derive(Debug, Default, PartialEq, Eq)]
struct Status {
    tgid: u32,
    parent: u32,
    groups: Vec<u32>,
    effective: u64,
    /// The real user id.
    real: u32,
    /// Its own file-system user id, whatever the kernel lends it for a call.
    fsuid: u32,
    /// In how many pid namespaces it has a number, from ours on.
    depth: usize,
    signals: Signals,
}

/// What is kept of a thread for as long as it lives.
#[derive(Debug)]
struct Lasting {
    /// It has a pid namespace of its own; no thread ever leaves that (pid_namespaces(7)).
    is_apart: bool,
    /// The number of that namespace, once it was asked for.
    namespace: OnceLock<u64>,
    /// Its supplementary groups when it was first met, if it had none but root's.
    no_groups: Option<Vec<u32>>,
}

/// Who has these is let do nothing more or less for his groups (fs/namei.c, `generic_permission`; fs/attr.c).
const ABOVE_GROUPS: Capabilities = Capabilities::DAC_OVERRIDE
    .union(Capabilities::CHOWN)
    .union(Capabilities::FOWNER)
    .union(Capabilities::FSETID);

/// Where the capabilities of capabilities(7) stand in `CapEff`, and what they are here.
const CAPABILITY_BITS: [(u32, Capabilities); 11] = [
    (0, Capabilities::CHOWN),
    (1, Capabilities::DAC_OVERRIDE),
    (2, Capabilities::DAC_READ_SEARCH),
    (3, Capabilities::FOWNER),
    (4, Capabilities::FSETID),
    (9, Capabilities::LINUX_IMMUTABLE),
    (21, Capabilities::SYS_ADMIN),
    (24, Capabilities::SYS_RESOURCE),
    (27, Capabilities::MKNOD),
    (28, Capabilities::LEASE),
    (31, Capabilities::SETFCAP),
];

/// What an overlay needs to read a lower layer as who has mounted it (overlayfs.rst, "Permission model"). It does so in the
/// threads of its users, and `/proc` shows only their own capabilities. The kernel has checked the call against the true ones
/// (`default_permissions`).
const LENT: Capabilities =
    Capabilities::DAC_READ_SEARCH.union(Capabilities::FOWNER).union(Capabilities::SYS_ADMIN);

/// That of callers who make no file: the usual one, which a thread that serves files has already.
pub(super) const USUAL_UMASK: u32 = 0o022;

/// Most ancestors looked at: a loop through a reused number must end.
pub(super) const MAX_ANCESTORS: usize = 1_024;

// === impl Asker ===

impl Asker {
    /// The same user, for work that his thread does not wait for: neither its signals nor its end may break that off.
    pub(super) const fn detached(self) -> Self {
        Self { tid: 0, ..self }
    }

    /// A caller of some time ago, as [`Self::detached`].
    pub(super) const fn on_behalf_of(caller: &Caller) -> Self {
        Self { uid: caller.uid, gid: caller.gid, tid: 0 }
    }

    /// The caller with its groups and file capabilities, read now. The umask comes with the requests that need one.
    ///
    /// A process outside our pid namespace cannot be looked at: it is served with the identity that the
    /// kernel vouches for, without supplementary groups.
    pub fn caller(self) -> Caller {
        let identity = Caller {
            uid: self.uid,
            gid: self.gid,
            groups: Default::default(),
            pid: self.tid,
            umask: USUAL_UMASK,
            capabilities: if self.uid == 0 { Capabilities::all() } else { Capabilities::empty() },
        };
        if let Some(root) = self.plain_root(&identity) {
            return root;
        }
        let Some(status) = self.status() else { return identity };
        // Root in the name of a job's user, as whoever images and restores the job: no more than the user.
        if self.uid == 0
            && (status.real != 0 || status.depth > 1)
            && let Some(user) = job::user_of(status.tgid)
        {
            let (pid, umask) = (status.tgid, USUAL_UMASK);
            let capabilities = Capabilities::empty();
            return Caller { pid, umask, capabilities, ..user };
        }
        // With io_uring(7) a program chooses among the credentials that it ever had.
        let is_plain = || self.own_call().is_some_and(|call| call != libc::SYS_io_uring_enter);
        let is_lent = self.uid == 0 && status.fsuid != 0 && is_plain();
        let lent = if is_lent { LENT } else { Capabilities::empty() };
        Caller {
            groups: status.groups.iter().copied().take(Caller::MAX_GROUPS).collect(),
            pid: status.tgid,
            capabilities: if status.effective != 0 && self.in_our_user_namespace() {
                file_capabilities(status.effective) | lent
            } else {
                lent
            },
            ..identity
        }
    }

    /// The caller, if it is the root of this machine with its privileges: that is found out without `status`.
    fn plain_root(self, identity: &Caller) -> Option<Caller> {
        if (self.uid, self.gid) != (0, 0) {
            return None;
        }
        let Thread { pid, real: 0, fsuid: 0, lasting } = self.thread()? else { return None };
        let groups = lasting.no_groups.as_deref().filter(|_| !lasting.is_apart)?.into();
        let sets = rustix::thread::capabilities(Some(Pid::from_raw(self.tid.try_into().ok()?)?));
        let capabilities = file_capabilities(sets.ok()?.effective.bits());
        let is_privileged = capabilities.contains(ABOVE_GROUPS) && self.in_our_user_namespace();
        is_privileged.then_some(Caller { groups, pid, capabilities, ..*identity })
    }

    /// Its signals; `None` if it cannot be seen.
    pub(super) fn signals(self) -> Option<Signals> {
        self.status().map(|status| status.signals)
    }

    /// Who takes or releases a lock. `pid` is its process as the kernel's request has it: 0 for who unlocks or cannot be
    /// seen (fs/fuse/file.c, `fuse_setlk`).
    pub fn taking(self, pid: u32, by: LockHolder) -> Taking {
        let namespace = if pid == 0 { 0 } else { self.namespace().unwrap_or(0) };
        Taking { pid, namespace, by, ..Taking::default() }
    }

    /// Whether the process lives in a pid namespace of its own, as those of a job do.
    pub fn is_apart(self) -> bool {
        match self.thread() {
            Some(thread) => thread.lasting.is_apart,
            None => self.status().is_some_and(|status| status.depth > 1),
        }
    }

    /// Whether it is a thread of this process.
    pub fn is_own(self) -> bool {
        Path::new(&format!("/proc/self/task/{}", self.tid)).exists()
    }

    /// The process of the thread, by its number; 0 if it cannot be seen.
    pub fn pid(self) -> u32 {
        self.thread().map(|thread| thread.pid).or_else(|| Some(self.status()?.tgid)).unwrap_or(0)
    }

    /// The number of its pid namespace.
    fn namespace(self) -> Option<u64> {
        static LINKS: Statuses = Statuses::new("ns/pid");
        let read = || if self.tid == 0 { None } else { namespace(&LINKS.read_link(self.tid)?) };
        let Some(Thread { lasting, .. }) = self.thread() else { return read() };
        let number = lasting.namespace.get().copied().or_else(read)?;
        Some(*lasting.namespace.get_or_init(|| number))
    }

    /// The process of the thread; `None` if it cannot be seen.
    pub fn process(self) -> Option<ProcessId> {
        ProcessId::of(self.status()?.tgid)
    }

    fn thread(self) -> Option<Thread<Lasting>> {
        static THREADS: Threads<Lasting> = Threads::new();
        THREADS.find(self.tid, || {
            let Status { depth, groups, .. } = self.status()?;
            let no_groups = Some(groups).filter(|groups| groups.iter().all(|gid| *gid == 0));
            Some(Lasting { is_apart: depth > 1, namespace: OnceLock::new(), no_groups })
        })
    }

    fn status(self) -> Option<Status> {
        if self.tid == 0 {
            return None;
        }
        static STATUSES: Statuses = Statuses::new("status");
        Status::parse(&STATUSES.read(self.tid)?)
    }

    /// Capabilities of another user namespace are none over our files.
    fn in_our_user_namespace(self) -> bool {
        static LINKS: Statuses = Statuses::new("ns/user");
        static OURS: LazyLock<Option<Vec<u8>>> = LazyLock::new(|| own_link("ns/user"));
        let theirs = LINKS.read_link(self.tid);
        theirs.is_some() && theirs == *OURS
    }
}

// === impl ProcessId ===

impl ProcessId {
    /// The process that has this number now.
    pub fn of(pid: u32) -> Option<Self> {
        let mark = if has_serials() { serial_of(pid) } else { start_of(pid) }?;
        Some(Self { pid, mark })
    }

    /// The process and its ancestors, the nearest first. Those may be in execve(2), waiting for this mount.
    pub fn lineage(self) -> impl Iterator<Item = Self> {
        std::iter::successors(Some(self), |process| {
            let parent =
                Status::parse(&fs::read(format!("/proc/{}/status", process.pid)).ok()?)?.parent;
            if parent == 0 { None } else { Self::of(parent) }
        })
        .take(MAX_ANCESTORS)
    }

    /// The user the process belongs to.
    pub fn owner(self) -> Option<u32> {
        use std::os::unix::fs::MetadataExt;
        fs::metadata(format!("/proc/{}", self.pid)).ok().map(|m| m.uid())
    }
}

// === impl Status ===

impl Status {
    /// Reads it once, byte by byte: most lines are about memory, and this is done for each new file.
    fn parse(text: &[u8]) -> Option<Self> {
        let mut status = Self { depth: 1, ..Self::default() };
        for line in text.split(|byte| *byte == b'\n') {
            let Some(end) = line.iter().position(|byte| *byte == b':') else { continue };
            let value = || str::from_utf8(&line[end + 1..]).unwrap_or_default().trim();
            let words = || value().split_ascii_whitespace();
            let mask = || u64::from_str_radix(value(), 16).ok();
            match &line[..end] {
                b"Tgid" => status.tgid = value().parse().ok()?,
                b"PPid" => status.parent = value().parse().ok()?,
                b"Groups" => {
                    status.groups = words().filter_map(|group| group.parse().ok()).collect()
                }
                b"Uid" => {
                    let id = |at| words().nth(at).and_then(|id| id.parse().ok()).unwrap_or(0);
                    (status.real, status.fsuid) = (id(0), id(3));
                }
                b"NSpid" => status.depth = words().count(),
                b"SigPnd" => status.signals.own = mask()?,
                b"ShdPnd" => status.signals.shared = mask()?,
                b"SigBlk" => status.signals.blocked = mask()?,
                b"SigIgn" => status.signals.ignored = mask()?,
                b"SigCgt" => status.signals.caught = mask()?,
                b"CapEff" => {
                    status.effective = mask()?;
                    break; // the last of these (fs/proc/array.c, `proc_pid_status`)
                }
                _ => {}
            }
        }
        // Each process has one.
        (status.tgid != 0).then_some(status)
    }
}

/// A link of this process. The answer is kept for good, so it must not depend on a free descriptor, as that of [`Statuses`] does.
fn own_link(name: &str) -> Option<Vec<u8>> {
    Some(fs::read_link(format!("/proc/self/{name}")).ok()?.into_os_string().into_encoded_bytes())
}

/// The number of the pid namespace of a process, which the link names as `pid:[4026531836]` (namespaces(7)). The link is read
/// and not followed, as by stat(2), which takes longer.
fn namespace(link: &[u8]) -> Option<u64> {
    str::from_utf8(link).ok()?.strip_prefix("pid:[")?.strip_suffix(']')?.parse().ok()
}

fn file_capabilities(effective: u64) -> Capabilities {
    CAPABILITY_BITS
        .iter()
        .filter(|(bit, _)| effective >> bit & 1 == 1)
        .map(|(_, capability)| *capability)
        .collect()
}

/// When a process started, in clock ticks since boot (proc_pid_stat(5)).
fn start_of(pid: u32) -> Option<u64> {
    let stat = procfs::read(format!("/proc/{pid}/stat")).ok()?;
    Stat::parse(&stat)?.started()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn me() -> Asker {
        let uid = rustix::process::getuid().as_raw();
        let gid = rustix::process::getgid().as_raw();
        Asker { uid, gid, tid: rustix::thread::gettid().as_raw_nonzero().get() as u32 }
    }

    #[test]
    fn a_caller_has_the_groups_and_the_process_of_its_thread() {
        let caller = std::thread::spawn(|| me().caller()).join().unwrap();
        assert_eq!(caller.pid, std::process::id());
        let groups = rustix::process::getgroups().unwrap();
        let groups: Vec<u32> = groups.into_iter().map(|g| g.as_raw()).collect();
        assert_eq!(caller.groups.as_slice(), groups);
    }

    #[test]
    fn root_has_the_privileges_that_it_has_now_and_without_them_its_groups() {
        let look = || {
            rustix::thread::set_thread_groups(&[]).expect("needs root: run it by scripts/test");
            assert!(me().caller().capabilities.contains(ABOVE_GROUPS));
            rustix::thread::set_thread_groups(&[rustix::process::Gid::from_raw(7)]).unwrap();
            let mut sets = rustix::thread::capabilities(None).unwrap();
            sets.effective -= rustix::thread::CapabilitySet::DAC_OVERRIDE;
            rustix::thread::set_capabilities(None, sets).unwrap();
            me().caller()
        };
        let lesser = std::thread::spawn(look).join().unwrap();
        assert_eq!((&lesser.groups[..], lesser.pid), (&[7][..], std::process::id()));
        assert_eq!(ABOVE_GROUPS - lesser.capabilities, Capabilities::DAC_OVERRIDE);
    }

    #[test]
    fn root_that_enters_a_user_namespace_loses_its_privileges() {
        use std::io::{Read, Write};
        use std::process::{Command, Stdio};
        let lines = "echo; read go; exec unshare --map-root-user sh -c 'echo; read end'";
        let mut shell = Command::new("setpriv");
        shell.args(["--clear-groups", "sh", "-c", lines]);
        let mut child = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let asker = Asker { uid: 0, gid: 0, tid: child.id() };
        let [before, after] = [(); 2].map(|()| {
            child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
            let capabilities = asker.caller().capabilities;
            child.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
            capabilities
        });
        child.wait().unwrap();
        assert!(before.contains(ABOVE_GROUPS), "needs root: run it by scripts/test");
        assert_eq!(after, Capabilities::empty());
    }

    #[test]
    fn a_caller_out_of_sight_keeps_the_kernels_identity() {
        let caller = Asker { uid: 1000, gid: 100, tid: 0 }.caller();
        assert_eq!((caller.uid, caller.gid, caller.groups.len()), (1000, 100, 0));
        assert_eq!(caller.capabilities, Capabilities::empty());
        assert_eq!(Asker { uid: 0, gid: 0, tid: 0 }.caller().capabilities, Capabilities::all());
    }

    #[test]
    fn capabilities_are_those_of_the_mask() {
        assert_eq!(file_capabilities(0), Capabilities::empty());
        assert_eq!(file_capabilities(1 << 27 | 1), Capabilities::CHOWN | Capabilities::MKNOD);
        assert_eq!(file_capabilities(u64::MAX), Capabilities::all());
    }

    #[test]
    fn the_lineage_goes_up_to_the_first_process() {
        let me = ProcessId::of(std::process::id()).unwrap();
        let lineage: Vec<_> = me.lineage().collect();
        assert_eq!(lineage[0], me);
        assert!(lineage.len() > 1, "a test has a parent");
        assert!(me.owner().is_some());
        assert!(start_of(lineage[1].pid).unwrap() <= start_of(me.pid).unwrap());
        assert_eq!(ProcessId::of(u32::MAX), None);
    }

    #[test]
    fn groups_and_signals_are_read() {
        let text = "Umask:\t0022\nState:\tZ (zombie)\nTgid:\t1\nGroups:\t4 5 \nSigPnd:\t1\nShdPnd:\t2\n\
                    SigBlk:\t3\nSigIgn:\t4\nSigCgt:\t5\n";
        let Status { groups, signals, .. } = Status::parse(text.as_bytes()).unwrap();
        assert_eq!(groups, [4, 5]);
        let all = Signals { own: 1, shared: 2, blocked: 3, ignored: 4, caught: 5 };
        assert_eq!(signals, all);
    }
}
