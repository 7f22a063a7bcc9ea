//! What a restored job has open of this machine, looked at before it runs. CRIU opens it as root, by names that images give
//! and that may lead anywhere in the job's mounts. Files of the cluster it opens with the rights of the job's user; those of
//! `/proc` and `/sys` are judged here: an open `/proc/sysrq-trigger` is worth as much as root's rights. So is what lies on
//! this machine's own mounts, to which descriptors of CRIU lead (`/proc/self/fd`).

use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{Mode, OFlags, open};

use crate::call::JobUser;
use crate::procfs;
use crate::refusal::{OrRefuse, Refusal};
use crate::restore::LOG;
use crate::sockets;

/// Flags of open(2).
const WAYS: u32 = 0o3;
const PATH: u32 = 0o10_000_000;

/// They tell whoever root has opened them for where things lie in the memory of the machine.
const TELLING: [&str; 3] = ["iomem", "ioports", "pagemap"];

/// A mount of the job (proc_pid_mountinfo(5)).
#[derive(Debug, PartialEq, Eq)]
struct Mount {
    id: String,
    /// As `/proc/PID/maps` has it, in other digits.
    device: (u32, u32),
    /// It shows this machine.
    is_machine: bool,
}

/// Refuses a job that has more open than its user could open, and gives the user its sockets. `keeper` is the parent of its first process.
pub(super) fn check(keeper: u32, user: &JobUser) -> Result<(), Refusal> {
    let own = namespace(keeper);
    let mut found: Vec<_> = children(keeper);
    // CRIU and whoever brings memory are its children, too.
    found.retain(|child| namespace(*child) != own);
    let first = *found.first().ok_or_else(|| Refusal::new("the job has no first process"))?;
    let mounts = procfs::read(format!("/proc/{first}/mountinfo"));
    let mounts: Option<Vec<_>> = mounts.or_refuse("be looked at")?.lines().map(mount).collect();
    let mounts = mounts.ok_or_else(|| Refusal::new("the mounts of the job cannot be read"))?;
    let mut next = 0;
    while let Some(process) = found.get(next).copied() {
        next += 1;
        found.extend(children(process));
        of_process(process, &mounts, user)?;
    }
    sockets::give(first, user)
}

fn of_process(process: u32, mounts: &[Mount], user: &JobUser) -> Result<(), Refusal> {
    let refused =
        |path: &str| Refusal::new(format!("its images would open {path}, which its user cannot"));
    let maps = there(procfs::read(format!("/proc/{process}/maps")))?;
    let maps = maps.unwrap_or_default();
    for line in maps.lines() {
        let path = line.splitn(6, ' ').last().unwrap_or_default().trim_start();
        let mount = mounts.iter().find(|mount| Some(mount.device) == device_of(line));
        let is_file = path.starts_with('/') && !is_in_memory(path);
        if is_file && mount.is_none_or(|mount| mount.is_machine) {
            return Err(refused(path));
        }
    }
    for place in ["cwd", "root"] {
        // Without a question to its home: it is not opened.
        let path = format!("/proc/{process}/{place}");
        let place = open(&path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        let Some(place) = there(place.map_err(Into::into))? else { return Ok(()) };
        let about = procfs::read(format!("/proc/self/fdinfo/{}", place.as_raw_fd()));
        let about = about.or_refuse("be looked at")?;
        if !mounts.iter().any(|mount| Some(mount.id.as_str()) == value(&about, "mnt_id:")) {
            return Err(refused(&path));
        }
    }
    let open = format!("/proc/{process}/fd");
    for entry in there(fs::read_dir(&open))?.into_iter().flatten() {
        let Some(entry) = there(entry)? else { continue };
        let Some(link) = there(fs::read_link(entry.path()))? else { continue };
        let path = link.to_string_lossy();
        // Pipes, sockets and files in memory are on no mount; and CRIU still writes its log, which it closes.
        if !link.is_absolute() || is_in_memory(&path) || link.ends_with(LOG) {
            continue;
        }
        let number = entry.file_name();
        let about = Path::new("/proc").join(process.to_string()).join("fdinfo").join(number);
        let Some(about) = there(procfs::read(about))? else { continue };
        let mount = mounts.iter().find(|mount| Some(mount.id.as_str()) == value(&about, "mnt_id:"));
        let flags = value(&about, "flags:").and_then(|flags| u32::from_str_radix(flags, 8).ok());
        let Some(flags) = flags else { return Err(refused(&path)) };
        let Some(mount) = mount else {
            // CRIU has a mount of the job's processes, which it closes, too.
            if flags & PATH != 0 && is_of_the_job(&entry.path()) {
                continue;
            }
            return Err(refused(&path));
        };
        if mount.is_machine {
            let file = fs::metadata(entry.path()).or_refuse("be looked at")?;
            let ways = user.ways(file.uid(), file.gid(), file.mode());
            if !may_be_open(&path, flags, ways) {
                return Err(refused(&path));
            }
        }
    }
    Ok(())
}

/// What is read of a process; `None`: it has ended, or has closed it.
fn there<T>(read: io::Result<T>) -> Result<Option<T>, Refusal> {
    const NO_PROCESS: i32 = rustix::io::Errno::SRCH.raw_os_error();
    match read {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.raw_os_error() == Some(NO_PROCESS) => Ok(None),
        read => read.map(Some).or_refuse("be looked at"),
    }
}

/// Whether it is of another proc(5) than this machine's.
fn is_of_the_job(path: &Path) -> bool {
    const PROC: i64 = 0x9fa0;
    let device = |path: &Path| fs::metadata(path).ok().map(|file| file.dev());
    let kind = rustix::fs::statfs(path).map(|found| found.f_type);
    kind == Ok(PROC) && device(path) != device(Path::new("/proc"))
}

/// A value in `/proc/PID/fdinfo/FD`.
fn value<'a>(about: &'a str, name: &str) -> Option<&'a str> {
    about.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

/// Whether the kernel names memory so that has no file: of memfd_create(2), shared, and of System V.
fn is_in_memory(path: &str) -> bool {
    path.starts_with("/memfd:") || path.starts_with("/SYSV") || path == "/dev/zero (deleted)"
}

/// Whether an ordinary user could have opened a file of `/proc` or `/sys` that they can open in these ways (4: to read, 2: to
/// write).
fn may_be_open(path: &str, flags: u32, ways: u32) -> bool {
    let mut names = path.trim_start_matches('/').split('/');
    let wanted = match flags & WAYS {
        _ if flags & PATH != 0 => return true,
        0 => 4,
        1 => 2,
        _ => 6,
    };
    let is_telling = path.rsplit('/').next().is_some_and(|name| TELLING.contains(&name));
    // All processes that it sees are its own, whom they belong to before they run or not; their network is the node's.
    let is_own = names.next() == Some("proc")
        && names.next().is_some_and(|number| number.parse::<u32>().is_ok())
        && names.all(|name| name != "net");
    !is_telling && (is_own || ways & wanted == wanted)
}

fn children(process: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    let children = threads.map(|thread| procfs::read(thread.path().join("children")));
    let children: Vec<_> = children.map(Result::unwrap_or_default).collect();
    children
        .iter()
        .flat_map(|line| line.split(' '))
        .filter_map(|child| child.parse().ok())
        .collect()
}

fn namespace(process: u32) -> Option<u64> {
    fs::metadata(format!("/proc/{process}/ns/pid")).ok().map(|file| file.ino())
}

fn mount(line: &str) -> Option<Mount> {
    let (mount, kind) = line.split_once(" - ")?;
    let mut fields = mount.split(' ');
    let id = fields.next()?.to_owned();
    let (major, minor) = fields.nth(1)?.split_once(':')?;
    let device = (major.parse().ok()?, minor.parse().ok()?);
    Some(Mount { id, device, is_machine: matches!(kind.split(' ').next()?, "proc" | "sysfs") })
}

/// The device of the file in a line of `/proc/PID/maps`.
fn device_of(line: &str) -> Option<(u32, u32)> {
    let (major, minor) = line.split_whitespace().nth(3)?.split_once(':')?;
    Some((u32::from_str_radix(major, 16).ok()?, u32::from_str_radix(minor, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_user_could_open_may_be_open() {
        for path in ["/proc/stat", "/proc/2/status", "/sys/kernel/mm/enabled"] {
            assert!(may_be_open(path, 0o100_000, 4), "{path}");
        }
        assert!(may_be_open("/proc/2/environ", 0, 0), "it is not its user's yet");
        assert!(may_be_open("/proc/2/oom_score_adj", 1, 0));
        assert!(may_be_open("/proc/kcore", PATH, 0));
        for (path, flags, ways) in [
            ("/proc/sysrq-trigger", 1, 0),
            ("/proc/kcore", 0, 0),
            ("/proc/stat", 2, 4),
            ("/proc/iomem", 0, 4),
            ("/proc/2/pagemap", 0, 4),
            ("/proc/2/net/xt_recent/x", 2, 4),
            ("/sys/kernel/uevent_helper", 1, 4),
        ] {
            assert!(!may_be_open(path, flags, ways), "{path}");
        }
    }

    #[test]
    fn mounts_and_mappings_are_told_apart_by_their_devices() {
        let line = "85 161 0:65 / /sys ro,nosuid - sysfs sysfs rw";
        let sys = Mount { id: "85".to_owned(), device: (0, 65), is_machine: true };
        assert_eq!(mount(line), Some(sys));
        assert_eq!(device_of("7f0-7f1 r--p 00000000 00:41 9 /sys/x"), Some((0, 65)));
    }
}
