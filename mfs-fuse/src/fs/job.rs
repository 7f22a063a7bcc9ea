//! Of which job a process is, of which home that is and of which user.
//!
//! Jobs descend from a keeper, `mfs-init keep HOME UID GID GROUPS`, which mfsd starts as root; so does CRIU, when
//! it images a job (`mfs-init call HOME UID GID GROUPS ...`). Whoever is no keeper of root's has a name of their own
//! choice and is not believed.
//!
//! Whoever is of a job stays so: when its parent ends it gets another one of the same job. That is remembered, since
//! programs that are used directly are opened by the dozen for each that starts. Who is of none may yet become so.
//!
//! Lock order: `KNOWN` is a leaf.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::LazyLock;

use mfs::procfs;
use mfs::sync::Mutex;
use mfs::types::{Caller, NodeName};

use super::process::{Asker, MAX_ANCESTORS};

/// The name of a keeper's program, and its first argument.
const PROGRAM: &[u8] = b"mfs-init";
const ROLES: [&[u8]; 2] = [b"keep", b"call"];

/// Most processes that are remembered; then all are looked at again.
const MOST_KNOWN: usize = 4_096;

/// The number of a process, and the inode number and time of its directory in `/proc`, which the next of that number gets anew.
type Key = (u32, u64, i64);

/// The processes that are known to be of a job.
static KNOWN: LazyLock<Mutex<HashMap<Key, Kept>>> = LazyLock::new(Mutex::default);

/// What a keeper says of its job.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Kept {
    home: NodeName,
    user: Caller,
    /// The first process of the job, which its keeper has started; `None` for the keeper itself.
    first: Option<u32>,
}

// === impl Asker ===

impl Asker {
    /// The home of the job that the process belongs to; `None` for a process that is none.
    pub fn home(self) -> Option<NodeName> {
        kept(self.pid()).map(|kept| kept.home)
    }

    /// The first process of the job that the process belongs to, by which mfsd knows the job.
    pub(super) fn job(self) -> Option<u32> {
        // All but jobs are told apart by one look at one file.
        if !self.is_apart() {
            return None;
        }
        kept(self.pid())?.first
    }
}

/// The user of the job that a process belongs to, or acts for, if that is not root.
pub(super) fn user_of(pid: u32) -> Option<Caller> {
    kept(pid).map(|kept| kept.user).filter(|user| user.uid != 0)
}

fn kept(pid: u32) -> Option<Kept> {
    let directory = fs::metadata(format!("/proc/{pid}")).ok()?;
    let key = (pid, directory.ino(), directory.ctime());
    if let Some(kept) = KNOWN.lock().get(&key) {
        return Some(kept.clone());
    }
    let kept = find_keeper(pid)?;
    let mut known = KNOWN.lock();
    if known.len() == MOST_KNOWN {
        known.clear();
    }
    known.insert(key, kept.clone());
    Some(kept)
}

/// Looks at a process and its ancestors. Any but a keeper may be waiting for this mount, so of those `status` alone is read.
fn find_keeper(mut pid: u32) -> Option<Kept> {
    let mut first = None;
    for _ in 0..MAX_ANCESTORS {
        let status = procfs::read(format!("/proc/{pid}/status")).ok()?;
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        if field("Name:")?.as_bytes() == PROGRAM
            && field("Uid:")?.split_whitespace().all(|id| id == "0")
            && let Ok(command) = fs::read(format!("/proc/{pid}/cmdline"))
            && let Some(kept) = parse(&command)
        {
            return Some(Kept { first, ..kept });
        }
        (first, pid) = (Some(pid), field("PPid:")?.parse().ok()?);
    }
    None
}

/// What stands in a keeper's command (proc_pid_cmdline(5)).
fn parse(command: &[u8]) -> Option<Kept> {
    let mut words = command.split(|byte| *byte == 0);
    let program = words.next()?.rsplit(|byte| *byte == b'/').next()?;
    if program != PROGRAM || !ROLES.contains(&words.next()?) {
        return None;
    }
    let mut texts = words.map(std::str::from_utf8);
    let mut next = || texts.next()?.ok();
    let home = NodeName::parse(next()?).ok()?;
    let (uid, gid) = (next()?.parse().ok()?, next()?.parse().ok()?);
    let groups = next()?.split(',').filter(|group| !group.is_empty());
    let groups: Result<Vec<u32>, _> = groups.map(str::parse).collect();
    Some(Kept { home, user: Caller::user(uid, gid, &groups.ok()?), first: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keepers_name_their_home_and_user() {
        let kept = parse(b"/usr/lib/mfs/mfs-init\0keep\0anna\x001000\x001001\x0044,7\0").unwrap();
        assert_eq!(kept.home.as_str(), "anna");
        assert_eq!(kept.user, Caller::user(1000, 1001, &[44, 7]));
        let bare = parse(b"mfs-init\0call\0anna\x001\x002\0\0/usr/sbin/criu\0").unwrap();
        assert_eq!(bare.user, Caller::user(1, 2, &[]));
        for other in [
            &b"/usr/lib/mfs/mfs-init\0keep\0"[..],
            b"mfs-init\0keep\0anna\0",
            b"mfs-init\0keep\0home\x001\x001\0\0",
            b"mfs-init\0keep\0anna\0x\x001\0\0",
            b"mfs-init\0first\0anna\x001\x001\0\0",
            b"sh\0keep\0anna\x001\x001\0\0",
            b"",
        ] {
            assert_eq!(parse(other), None);
        }
    }

    #[test]
    fn this_process_is_no_job() {
        let tid = rustix::thread::gettid().as_raw_nonzero().get().cast_unsigned();
        let asker = Asker { uid: 0, gid: 0, tid };
        assert_eq!((asker.home(), asker.job()), (None, None));
    }
}
