//! Why a job cannot move: what its processes hold that lies outside of it. Asked before it is frozen; what is not
//! found here CRIU finds, when the job stands still already.

use std::collections::HashSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::{processes, watches};

/// A job that can move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Movable {
    /// Some of its processes speak with each other over TCP.
    pub(super) speaks_tcp: bool,
}

/// What ties a job to its node. Displayed, it is a sentence.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Obstacle {
    /// Somebody traces one of its processes.
    #[error("one of its processes is traced (gdb, strace)")]
    Traced,
    /// It uses something of the kernel's of which there can be no image.
    #[error("it uses {0}, which cannot be carried")]
    Uses(&'static str),
    /// It has a device of the node open.
    #[error("it has {0} open, a device of this node")]
    Device(String),
    /// It speaks with somebody.
    #[error("it has a connection to {0}, outside of the job")]
    Connection(SocketAddr),
    /// Others can connect.
    #[error("others reach it at port {0}")]
    Served(u16),
    /// It watches a file that the kernel knows by number only.
    #[error("it watches a file (inotify) whose name is not to be found any more")]
    WatchesNameless,
    /// It watches something of the node, mounted there.
    #[error("it watches a file (inotify) below {0}, which is of this node")]
    WatchesNode(String),
    /// It is to be told once only, of which there can be no image.
    #[error("it watches a file once (inotify, IN_ONESHOT), which cannot be carried")]
    WatchesOnce,
    /// The home of what it watches does not answer.
    #[error("the files that it watches (inotify) cannot be looked at now")]
    WatchesUnseen,
}

/// A network socket, as a table of /proc/net has it (proc_pid_net(5)).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Socket {
    local: SocketAddr,
    remote: SocketAddr,
    state: u8,
    number: u64,
}

/// States of a TCP socket (`include/net/tcp_states.h`).
const ESTABLISHED: u8 = 1;
const LISTEN: u8 = 10;

/// The tables of network sockets.
const TABLES: [&str; 4] = ["tcp", "tcp6", "udp", "udp6"];

/// Looks at all processes of a job that is to be frozen, also at what they watch, for which the home may be asked.
///
/// # Errors
/// What ties it.
pub(super) async fn look_closely(first: u32) -> Result<Movable, Obstacle> {
    let look = tokio::task::spawn_blocking(move || {
        let movable = look(first)?;
        watches::look(first).map(|()| movable)
    });
    match tokio::time::timeout(watches::PATIENCE, look).await {
        Ok(Ok(looked)) => looked,
        _ => Err(Obstacle::WatchesUnseen),
    }
}

/// Looks at all processes of a job, as far as it can be done without asking any other node.
///
/// # Errors
/// What ties it.
pub(super) fn look(first: u32) -> Result<Movable, Obstacle> {
    let mut sockets = HashSet::new();
    for process in processes::of(first) {
        let status = mfs::procfs::read(format!("/proc/{process}/status")).unwrap_or_default();
        let tracer = status.lines().find_map(|line| line.strip_prefix("TracerPid:"));
        if tracer.is_some_and(|tracer| tracer.trim() != "0") {
            return Err(Obstacle::Traced);
        }
        let open = fs::read_dir(format!("/proc/{process}/fd"));
        for entry in open.into_iter().flatten().flatten() {
            let Ok(target) = fs::read_link(entry.path()) else { continue };
            let target = target.to_string_lossy();
            if let Some(obstacle) = tie(&target) {
                return Err(obstacle);
            }
            let number = target.strip_prefix("socket:[").and_then(|rest| rest.strip_suffix(']'));
            sockets.extend(number.and_then(|number| number.parse::<u64>().ok()));
        }
    }
    if sockets.is_empty() {
        return Ok(Movable { speaks_tcp: false });
    }
    let mut own = Vec::new();
    for table in TABLES {
        let text = mfs::procfs::read(format!("/proc/{first}/net/{table}")).unwrap_or_default();
        let found = text.lines().filter_map(Socket::of);
        own.extend(found.filter(|socket| sockets.contains(&socket.number)));
    }
    judge(&own)
}

/// How whoever has this open is tied by it (proc_pid_fd(5)); sockets are judged together.
fn tie(target: &str) -> Option<Obstacle> {
    /// What a job's own `/dev` holds; the last three are directories and beginnings of names.
    const EVERYWHERE: [&str; 7] = ["null", "zero", "full", "random", "urandom", "tty", "ptmx"];
    const BELOW: [&str; 3] = ["pts/", "shm/", ".mfs-init"];
    match target {
        "anon_inode:[io_uring]" => Some(Obstacle::Uses("io_uring")),
        "anon_inode:[perf_event]" => Some(Obstacle::Uses("perf")),
        "anon_inode:bpf-prog" | "anon_inode:bpf-map" => Some(Obstacle::Uses("bpf")),
        "anon_inode:[fanotify]" => Some(Obstacle::Uses("fanotify")),
        "anon_inode:[userfaultfd]" => Some(Obstacle::Uses("userfaultfd")),
        _ => {
            let device = target.strip_prefix("/dev/")?;
            let goes = EVERYWHERE.contains(&device)
                || BELOW.iter().any(|beginning| device.starts_with(beginning));
            (!goes).then(|| Obstacle::Device(target.to_owned()))
        }
    }
}

/// Whether a job with these sockets can move.
fn judge(own: &[Socket]) -> Result<Movable, Obstacle> {
    let mut speaks_tcp = false;
    for socket in own {
        if socket.state == LISTEN {
            if !socket.local.ip().is_loopback() {
                return Err(Obstacle::Served(socket.local.port()));
            }
            continue;
        }
        if socket.remote.port() == 0 {
            continue;
        }
        let is_peer = |other: &Socket| (other.local, other.remote) == (socket.remote, socket.local);
        if !own.iter().any(is_peer) {
            return Err(Obstacle::Connection(socket.remote));
        }
        speaks_tcp |= socket.state == ESTABLISHED;
    }
    Ok(Movable { speaks_tcp })
}

// === impl Obstacle ===

impl Obstacle {
    /// A word for a table.
    pub(super) fn brief(&self) -> String {
        match self {
            Self::Traced => "traced".to_owned(),
            Self::Uses(what) => (*what).to_owned(),
            Self::Device(path) => path.clone(),
            Self::Connection(_) => "TCP".to_owned(),
            Self::Served(port) => format!("port {port}"),
            Self::WatchesNameless
            | Self::WatchesNode(_)
            | Self::WatchesOnce
            | Self::WatchesUnseen => "inotify".to_owned(),
        }
    }
}

// === impl Socket ===

impl Socket {
    fn of(line: &str) -> Option<Self> {
        let mut fields = line.split_whitespace();
        let (local, remote) = (fields.nth(1)?, fields.next()?);
        let state = u8::from_str_radix(fields.next()?, 16).ok()?;
        let number = fields.nth(5)?.parse().ok()?;
        Some(Self { local: address(local)?, remote: address(remote)?, state, number })
    }
}

/// An address as the kernel writes it: 32-bit words as they lie in memory, and the port.
fn address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let port = u16::from_str_radix(port, 16).ok()?;
    let word = |at: usize| u32::from_str_radix(ip.get(at..at + 8)?, 16).ok().map(u32::to_ne_bytes);
    let ip = match ip.len() {
        8 => IpAddr::V4(Ipv4Addr::from(word(0)?)),
        32 => {
            let words = [word(0)?, word(8)?, word(16)?, word(24)?].concat();
            let bytes: [u8; 16] = words.try_into().ok()?;
            // A connection of IPv4 on a socket of IPv6 is one and the same.
            Ipv6Addr::from(bytes).to_canonical()
        }
        _ => return None,
    };
    Some(SocketAddr::new(ip, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn socket(local: &str, remote: &str, state: u8) -> Socket {
        let (local, remote) = (local.parse().unwrap(), remote.parse().unwrap());
        Socket { local, remote, state, number: 1 }
    }

    #[test]
    fn lines_of_the_kernel_are_understood() {
        let line = "   0: 0100007F:1BBB 0200007F:0050 01 00000000:00000000 00:00000000 00000000  1000        0 975 1 x";
        let found = Socket::of(line).unwrap();
        assert_eq!(found.local, "127.0.0.1:7099".parse().unwrap());
        assert_eq!(found.remote, "127.0.0.2:80".parse().unwrap());
        assert_eq!((found.state, found.number), (ESTABLISHED, 975));
        let six = address("0000000000000000FFFF00000100007F:0050").unwrap();
        assert_eq!(six, "127.0.0.1:80".parse().unwrap());
        assert!(Socket::of("  sl  local_address rem_address   st tx_queue").is_none());
        assert!(address("01:1").is_none());
    }

    #[test]
    fn only_what_leads_outside_hinders() {
        let inside = [
            socket("127.0.0.1:1000", "0.0.0.0:0", LISTEN),
            socket("127.0.0.1:1000", "127.0.0.1:2000", ESTABLISHED),
            socket("127.0.0.1:2000", "127.0.0.1:1000", ESTABLISHED),
            socket("0.0.0.0:53", "0.0.0.0:0", 7),
        ];
        assert_eq!(judge(&inside), Ok(Movable { speaks_tcp: true }));
        assert_eq!(judge(&inside[..1]), Ok(Movable { speaks_tcp: false }));
        let why = judge(&inside[1..2]).unwrap_err();
        assert_eq!(why.to_string(), "it has a connection to 127.0.0.1:2000, outside of the job");
        let serves = socket("0.0.0.0:80", "0.0.0.0:0", LISTEN);
        assert_eq!(judge(&[serves]).unwrap_err().to_string(), "others reach it at port 80");
    }

    #[test]
    fn what_is_open_ties_or_goes_along() {
        let free =
            ["/dev/null", "/dev/pts/0", "/home/dev", "pipe:[17]", "socket:[18]", "/dev/shm/x"];
        for target in free {
            assert_eq!(tie(target), None, "{target}");
        }
        assert_eq!(tie("/dev/nullx"), Some(Obstacle::Device("/dev/nullx".to_owned())));
        assert_eq!(tie("anon_inode:[io_uring]"), Some(Obstacle::Uses("io_uring")));
        let brief = ["anon_inode:bpf-map", "/dev/sda"].map(|target| tie(target).unwrap().brief());
        assert_eq!(brief, ["bpf", "/dev/sda"]);
    }
}
