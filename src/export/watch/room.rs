//! How many files may be watched. That is how many all mounts together may remember of this node.

use crate::{cgroup, procfs};

/// Bytes of memory for each. It takes about a thirtieth of that: its inode stays in the kernel, and it has a lease.
const MEMORY_EACH: usize = 64 << 10;

/// Unless more are asked for: when anything may have changed, all are recalled at once.
const MOST: usize = 524_288;

/// Also where a control group is full at the moment.
const LEAST: usize = 4_096;

/// By the memory of this machine, or what the control group of this process has left.
pub(super) fn by_memory() -> usize {
    let info = rustix::system::sysinfo();
    let all = usize::try_from(u128::from(info.totalram) * u128::from(info.mem_unit));
    let memory = all.into_iter().chain(cgroup::memory_left()).min().unwrap_or(usize::MAX);
    (memory / MEMORY_EACH).clamp(LEAST, MOST)
}

/// Where the kernel counts the marks: half of what the user may have, since others need some, too.
pub(super) fn if_counted() -> usize {
    let limit = procfs::read("/proc/sys/fs/fanotify/max_user_marks");
    let limit = limit.ok().and_then(|text| text.trim().parse::<usize>().ok());
    limit.map_or(usize::MAX, |limit| limit / 2)
}
