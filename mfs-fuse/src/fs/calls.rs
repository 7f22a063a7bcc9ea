//! In which system call an `Asker` waits: requests of the kernel do not say. When that may be read stands at the head of `process`.

use std::time::Duration;
use std::{fs, thread};

use mfs::types::op::LockHolder;

use super::call_line::{
    checks_permissions, is_of_worker, names_a_path, opens_what_is_there, system_call,
};
use super::compat;
use super::process::Asker;
use super::statuses::Statuses;

/// How often it is looked at once whether a thread that has asked sleeps already: it takes a microsecond, unless another
/// thread has its processor.
const FALLS_ASLEEP: usize = 20;

/// The pause between further looks: that other thread may be this one, which comes first where both want to run.
const LEFT_ALONE: Duration = Duration::from_micros(100);

/// How often it is looked at all: 50 ms at least, in which it has its turn on all but hopeless machines.
const MOST_LOOKS: usize = FALLS_ASLEEP + 500;

/// System calls by what they do with a name. `compat` must know each call that this file names.
const OPENS: [i64; 4] = [libc::SYS_open, libc::SYS_creat, libc::SYS_openat, libc::SYS_openat2];
const RENAMES: [i64; 3] = [libc::SYS_rename, libc::SYS_renameat, libc::SYS_renameat2];
const MAKES: [i64; 6] = [
    libc::SYS_mkdir,
    libc::SYS_mkdirat,
    libc::SYS_link,
    libc::SYS_linkat,
    libc::SYS_symlink,
    libc::SYS_symlinkat,
];
const REMOVES: [i64; 3] = [libc::SYS_unlink, libc::SYS_unlinkat, libc::SYS_rmdir];

/// Those that remove an extended attribute. The last is removexattrat.
const REMOVES_XATTR: [i64; 4] =
    [libc::SYS_removexattr, libc::SYS_lremovexattr, libc::SYS_fremovexattr, 466];

/// Those that tell attributes.
const LOOKS: [i64; 5] =
    [libc::SYS_stat, libc::SYS_fstat, libc::SYS_lstat, libc::SYS_newfstatat, libc::SYS_statx];

/// Others that follow a path and lock no directory for themselves alone (Documentation/filesystems/locking.rst).
const FINDS: [i64; 15] = [
    libc::SYS_access,
    libc::SYS_faccessat,
    libc::SYS_faccessat2,
    libc::SYS_readlink,
    libc::SYS_readlinkat,
    libc::SYS_chdir,
    libc::SYS_chroot,
    libc::SYS_execve,
    libc::SYS_execveat,
    libc::SYS_statfs,
    libc::SYS_getxattr,
    libc::SYS_lgetxattr,
    libc::SYS_listxattr,
    libc::SYS_llistxattr,
    libc::SYS_inotify_add_watch,
];

/// Those that set times, mode or owner by a name.
const SETS: [i64; 9] = [
    libc::SYS_utime,
    libc::SYS_utimes,
    libc::SYS_utimensat,
    libc::SYS_chmod,
    libc::SYS_fchmodat,
    libc::SYS_fchmodat2,
    libc::SYS_chown,
    libc::SYS_lchown,
    libc::SYS_fchownat,
];

/// Those that list a directory.
const LISTS: [i64; 2] = [libc::SYS_getdents, libc::SYS_getdents64];

// === impl Asker ===

impl Asker {
    /// Whose the lock of a range is that the thread asks for: no request tells an OFD lock from that of a process (fcntl(2)). `None`
    /// if it is in another system call, or that cannot be read.
    pub fn locks_by(self) -> Option<LockHolder> {
        const OF_DESCRIPTIONS: [u64; 2] = [libc::F_OFD_SETLK as u64, libc::F_OFD_SETLKW as u64];
        match (self.tid != 0).then(|| self.system_call())?? {
            (libc::SYS_fcntl, command) if OF_DESCRIPTIONS.contains(&command) => {
                Some(LockHolder::Description)
            }
            (libc::SYS_fcntl, _) => Some(LockHolder::Process),
            _ => None,
        }
    }

    /// Whether the thread is in rename(2). `false` also where it cannot be read.
    pub fn is_in_rename(self) -> bool {
        self.tid != 0 && self.system_call().is_some_and(|(call, _)| RENAMES.contains(&call))
    }

    /// Whether the thread is in open(2) or its like. `false` also where it cannot be read.
    pub fn is_in_open(self) -> bool {
        self.tid != 0 && self.system_call().is_some_and(|(call, _)| OPENS.contains(&call))
    }

    /// Whether the thread is in link(2). `false` also where it cannot be read.
    pub fn is_in_link(self) -> bool {
        matches!(self.own_call(), Some(libc::SYS_link | libc::SYS_linkat))
    }

    /// Whether the thread is in utimensat(2), chmod(2), chown(2) or their like. `false` also where it cannot be read.
    pub fn only_sets(self) -> bool {
        self.own_call().is_some_and(|call| SETS.contains(&call))
    }

    /// Whether the thread is in lseek(2). `false` also where it cannot be read.
    pub fn is_in_seek(self) -> bool {
        self.tid != 0 && self.system_call().is_some_and(|(call, _)| call == libc::SYS_lseek)
    }

    /// Whether the thread is in removexattr(2) or its like. Where that cannot be read: whether it is root, as the kernel lets nobody
    /// else remove a file's capabilities.
    pub fn may_remove_xattr(self) -> bool {
        let call = (self.tid != 0).then(|| self.system_call()).flatten();
        call.map_or(self.uid == 0, |(call, _)| REMOVES_XATTR.contains(&call))
    }

    /// Whether the thread opens, makes, renames or removes something, which tells it no attributes. `false` also where it cannot
    /// be read.
    pub fn only_uses_names(self) -> bool {
        let calls = [&OPENS[..], &MAKES, &RENAMES, &REMOVES];
        self.tid != 0
            && self.system_call().is_some_and(|(call, _)| calls.iter().any(|of| of.contains(&call)))
    }

    /// Whether the thread is in getdents(2). `true` also where it cannot be read.
    pub fn may_be_listing(self) -> bool {
        self.tid == 0 || self.system_call().is_none_or(|(call, _)| LISTS.contains(&call))
    }

    /// The same, but `false` where it cannot be read.
    pub fn is_listing(self) -> bool {
        self.tid != 0 && self.system_call().is_some_and(|(call, _)| LISTS.contains(&call))
    }

    /// Whether the thread only wants to be told attributes, by stat(2) and its like; all else that has the kernel ask
    /// for them goes on by what the kernel then knows. The threads of this process only want to be told.
    pub fn only_looks(self) -> bool {
        match self.system_call().filter(|_| self.tid != 0) {
            Some((call, _)) => LOOKS.contains(&call),
            None => self.is_own(),
        }
    }

    /// Whether the thread is to be told attributes. `true` also where that cannot be read.
    pub fn may_look(self) -> bool {
        self.own_call().is_none_or(|call| LOOKS.contains(&call))
    }

    /// Whether the kernel is only checking the thread's permissions (fs/fuse/dir.c, `fuse_permission`), as in each directory of a path:
    /// nothing else tells a stat(2) through a directory from one of it. `false` also where its stack cannot be read (proc_pid_stack(5)).
    pub fn is_checked(self) -> bool {
        static STACKS: Statuses = Statuses::new("stack");
        // That of a thread which does not sleep yet may be read wrong.
        let stack = self.own_call().and_then(|_| STACKS.read(self.tid));
        stack.is_some_and(|stack| checks_permissions(&String::from_utf8_lossy(&stack)))
    }

    /// The number of its system call; `None` if it cannot be read, or the thread works for io_uring(7).
    pub(super) fn own_call(self) -> Option<i64> {
        let line = (self.tid != 0).then(|| self.waits_in())??;
        system_call(&line).filter(|_| !is_of_worker(&line)).map(|(call, _)| call)
    }

    /// Whether others can list the directory in which the thread looks up a name: not if it may change that (fs/namei.c).
    /// `false` also where it cannot be read.
    pub fn shares_directory(self) -> bool {
        let only_finds = |line: String| {
            opens_what_is_there(&line)
                || system_call(&line).is_some_and(|(call, _)| FINDS.contains(&call))
        };
        self.only_looks() || self.waits_in().is_some_and(only_finds)
    }

    /// Whether the thread has found the file by a path, in a system call that looks it up once more after ESTALE.
    pub fn goes_by_path(self) -> bool {
        self.tid != 0 && self.waits_in().is_some_and(|line| names_a_path(&line))
    }

    /// That call with its arguments, unless the thread works for io_uring(7).
    pub(super) fn call_by_path(self) -> Option<String> {
        let line = (self.tid != 0).then(|| self.waits_in())?;
        line.filter(|line| names_a_path(line) && !is_of_worker(line))
    }

    /// Whether it is known not to be in such a call: ESTALE would go to its program.
    pub fn goes_by_descriptor(self) -> bool {
        self.own_call().is_some_and(|call| call != libc::SYS_io_uring_enter) && !self.goes_by_path()
    }

    /// The number of the system call, and its second argument.
    fn system_call(self) -> Option<(i64, u64)> {
        system_call(&self.waits_in()?)
    }

    /// The system call in which the thread waits for an answer (proc_pid_syscall(5)).
    #[expect(clippy::disallowed_methods, reason = "the kernel tells nobody that a thread sleeps")]
    pub(super) fn waits_in(self) -> Option<String> {
        static CALLS: Statuses = Statuses::new("syscall");
        let look = || String::from_utf8(CALLS.read(self.tid)?).ok();
        let mut line = look()?;
        // It has asked, but does not sleep yet.
        for looks in 0..MOST_LOOKS {
            if !line.starts_with("running") {
                break;
            }
            if looks < FALLS_ASLEEP {
                thread::yield_now()
            } else {
                thread::sleep(LEFT_ALONE)
            }
            line = look()?;
        }
        Some(compat::translate(line, || fs::read(format!("/proc/{}/auxv", self.tid)).ok()))
    }
}
