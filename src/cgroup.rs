//! The part of the machine's processors and memory that the control group of this process may use (cgroups(7)), of either
//! version. Jobs run in the same group, or below it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use crate::procfs;

/// From so many bytes on a limit of version 1 means none.
const UNLIMITED: u64 = 1 << 62;

/// A quota of processors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quota {
    /// Thousandths of a processor.
    pub processors: u32,
    /// Where the group says under what pressure it is; only groups of version 2 do.
    pub pressure: Option<PathBuf>,
}

/// A hierarchy that may have a controller.
#[derive(Debug, PartialEq, Eq)]
enum Hierarchy {
    /// Version 1: the mount of the controller, and the group in it.
    Separate(PathBuf, PathBuf),
    /// Version 2: the one mount of all controllers, and the group.
    Unified(PathBuf, PathBuf),
}

/// The quota of this process, if it has one.
pub fn quota() -> Option<Quota> {
    let mounts = procfs::read("/proc/self/mounts").ok()?;
    let groups = procfs::read("/proc/self/cgroup").ok()?;
    let read = |path: &Path| fs::read_to_string(path).ok();
    hierarchies(&mounts, &groups, "cpu")
        .iter()
        .filter_map(|hierarchy| hierarchy.quota(&read))
        .min_by_key(|quota| quota.processors)
}

/// The directory of the group of this process in the hierarchy of version 2, if there is one.
pub fn own_group() -> Option<PathBuf> {
    let mounts = procfs::read("/proc/self/mounts").ok()?;
    let groups = procfs::read("/proc/self/cgroup").ok()?;
    hierarchies(&mounts, &groups, "cpu").into_iter().find_map(|hierarchy| match hierarchy {
        Hierarchy::Separate(..) => None,
        // Inside a container the path of the group may be nowhere: then the top of the mount is it.
        Hierarchy::Unified(mount, group) => {
            Some(Some(mount.join(group)).filter(|own| own.is_dir()).unwrap_or(mount))
        }
    })
}

/// How many bytes more this process may take before a limit is reached, if it has one. What files take in the kernel's cache
/// counts as free. Only hierarchies count that were mounted at the first call: the list of mounts may be long.
pub fn memory_left() -> Option<usize> {
    static MOUNTS: LazyLock<String> = LazyLock::new(|| {
        let mounts = procfs::read("/proc/self/mounts").unwrap_or_default();
        mounts.split_inclusive('\n').filter(|mount| mount.contains(" cgroup")).collect()
    });
    let groups = procfs::read("/proc/self/cgroup").ok()?;
    let read = |path: &Path| fs::read_to_string(path).ok();
    let all = hierarchies(&MOUNTS, &groups, "memory");
    all.iter().filter_map(|hierarchy| hierarchy.memory_left(&read)).min()?.try_into().ok()
}

fn hierarchies(mounts: &str, groups: &str, controller: &str) -> Vec<Hierarchy> {
    let mut found = Vec::new();
    for mount in mounts.lines() {
        let fields: Vec<&str> = mount.split(' ').collect();
        let [_, point, kind, options, ..] = fields.as_slice() else { continue };
        let point = PathBuf::from(point.replace("\\040", " "));
        // Lines are number:controllers:path; the controllers of version 2 are none.
        let group = |is_own: &dyn Fn(&str) -> bool| {
            groups.lines().find_map(|line| {
                let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
                is_own(controllers).then(|| PathBuf::from(path.trim_start_matches('/')))
            })
        };
        let controls = |words: &str| words.split(',').any(|word| word == controller);
        if *kind == "cgroup2" {
            found.extend(group(&str::is_empty).map(|group| Hierarchy::Unified(point, group)));
        } else if *kind == "cgroup" && controls(options) {
            found.extend(group(&controls).map(|group| Hierarchy::Separate(point, group)));
        }
    }
    found
}

// === impl Hierarchy ===

impl Hierarchy {
    /// The least quota of the group and those above it. Inside a container the mount shows the container's own
    /// group at its top, and the path of the group is nowhere: then the top counts.
    fn quota(&self, read: &dyn Fn(&Path) -> Option<String>) -> Option<Quota> {
        let (Self::Separate(mount, group) | Self::Unified(mount, group)) = self;
        let unified = matches!(self, Self::Unified(..));
        let of = |group: &Path| {
            let directory = mount.join(group);
            let (quota, period) = if unified {
                let text = read(&directory.join("cpu.max"))?;
                let (quota, period) = text.trim().split_once(' ')?;
                (quota.parse::<u64>().ok()?, period.parse::<u64>().ok()?)
            } else {
                let number = |name| read(&directory.join(name))?.trim().parse().ok();
                (number("cpu.cfs_quota_us")?, number("cpu.cfs_period_us")?)
            };
            let processors = (quota * 1_000).checked_div(period)?;
            Some(Quota {
                processors: u32::try_from(processors).unwrap_or(u32::MAX).max(1),
                pressure: unified.then_some(directory),
            })
        };
        group.ancestors().filter_map(of).min_by_key(|quota| quota.processors)
    }

    /// The least that any of the same groups has left, in bytes.
    fn memory_left(&self, read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
        let (Self::Separate(mount, group) | Self::Unified(mount, group)) = self;
        let (limits, pinned): (&[_], _) = match self {
            Self::Separate(..) => (&["memory.limit_in_bytes"], ["total_rss", "total_shmem"]),
            Self::Unified(..) => (&["memory.max", "memory.high"], ["anon", "shmem"]),
        };
        let of = |group: &Path| {
            let text = |name: &str| read(&mount.join(group).join(name));
            let limits = limits.iter().filter_map(|name| text(name)?.trim().parse::<u64>().ok());
            let (limit, stat) =
                (limits.min().filter(|limit| *limit < UNLIMITED)?, text("memory.stat")?);
            let lines = stat.lines().filter_map(|line| line.split_once(' '));
            let taken = lines.filter(|(name, _)| pinned.contains(name));
            Some(taken.filter_map(|(_, bytes)| bytes.parse().ok()).fold(limit, u64::saturating_sub))
        };
        group.ancestors().filter_map(of).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files<'a>(files: &'a [(&'a str, &'a str)]) -> impl Fn(&Path) -> Option<String> + 'a {
        move |path| {
            let found = files.iter().find(|(name, _)| Path::new(name) == path);
            found.map(|(_, text)| (*text).to_owned())
        }
    }

    #[test]
    fn both_versions_are_found() {
        let mounts = "cgroup /sys/fs/cgroup/cpu cgroup rw,relatime,cpu,cpuacct 0 0\n\
                      cgroup /sys/fs/cgroup/cpuset cgroup rw,cpuset 0 0\n\
                      cgroup2 /sys/fs/cgroup/unified cgroup2 rw 0 0\n";
        let groups = "3:cpuset:/x\n2:cpu,cpuacct:/lab/n1\n0::/two\n";
        let path = PathBuf::from;
        let wanted = [
            Hierarchy::Separate(path("/sys/fs/cgroup/cpu"), path("lab/n1")),
            Hierarchy::Unified(path("/sys/fs/cgroup/unified"), path("two")),
        ];
        assert_eq!(hierarchies(mounts, groups, "cpu"), wanted);
        assert_eq!(hierarchies("", groups, "cpu"), []);
        let _ = quota(); // whatever this machine has, it is no reason to panic
    }

    #[test]
    fn the_fullest_group_on_the_way_says_what_memory_is_left() {
        let tree = files(&[
            ("/c/a/b/memory.max", "500\n"),
            ("/c/a/b/memory.stat", "anon 100\nfile 400\n"),
            ("/c/a/memory.max", "max\n"),
            ("/c/a/memory.high", "1000\n"),
            ("/c/a/memory.stat", "anon 600\nshmem 100\nanon_thp 50\n"),
            ("/c/memory.limit_in_bytes", "9223372036854771712\n"),
            ("/c/memory.stat", "total_rss 1\n"),
            ("/c/old/memory.limit_in_bytes", "100\n"),
            ("/c/old/memory.stat", "rss 1\ntotal_rss 30\n"),
        ]);
        assert_eq!(Hierarchy::Unified("/c".into(), "a/b".into()).memory_left(&tree), Some(300));
        let separate =
            |group: &str| Hierarchy::Separate("/c".into(), group.into()).memory_left(&tree);
        assert_eq!(["old", "other"].map(separate), [Some(70), None]);
    }

    #[test]
    fn the_least_quota_on_the_way_counts() {
        let unified = Hierarchy::Unified("/c".into(), "a/b".into());
        let least =
            files(&[("/c/a/b/cpu.max", "max 100000\n"), ("/c/a/cpu.max", "50000 100000\n")]);
        let wanted = Quota { processors: 500, pressure: Some("/c/a".into()) };
        assert_eq!(unified.quota(&least), Some(wanted));
        assert_eq!(unified.quota(&files(&[("/c/a/cpu.max", "max 100000")])), None);
        assert_eq!(unified.quota(&files(&[("/c/a/cpu.max", "1 0")])), None);
        let separate = Hierarchy::Separate("/c".into(), "elsewhere".into());
        let top =
            files(&[("/c/cpu.cfs_quota_us", "250000\n"), ("/c/cpu.cfs_period_us", "100000\n")]);
        assert_eq!(separate.quota(&top).unwrap().processors, 2_500);
        let none = files(&[("/c/cpu.cfs_quota_us", "-1\n"), ("/c/cpu.cfs_period_us", "100000\n")]);
        assert_eq!(separate.quota(&none), None);
    }
}
