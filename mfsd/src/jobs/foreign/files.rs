//! What images have open. CRIU opens it as root, in the job's own mounts; files of the cluster it opens with the rights of
//! the job's user (`mfs-fuse::fs::job`). Kinds are refused that root alone may open, and what would have it speak with
//! others as root: services believe the user at the other end of a socket (unix(7), SO_PEERCRED).

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, ensure};
use mfs::procfs;
use mfs::types::Caller;

use super::super::image::{FILES, HEAD, Value, entries, fields, put_bytes, put_entry, put_number};
use super::{kind, message};

/// In `file_entry` (CRIU's images/fdinfo.proto): its kind, and what there is of two kinds.
const KIND: u64 = 1;
const NETLINK: u64 = 7;
const UNIX: u64 = 16;

/// Kinds (`enum fd_types`): files, pipes, FIFOs, sockets (inet, unix), eventfd, epoll, inotify, signalfd, terminals, sockets
/// of netlink, timers, files in memory. Not packet sockets, fanotify, namespaces, tun, and what plugins bring.
const KINDS: [u64; 13] = [1, 2, 3, 4, 5, 6, 7, 8, 9, 11, 13, 17, 18];

/// In `netlink_sk_entry` (images/sk-netlink.proto): its protocol, and those of which everybody may hear everything
/// (NETLINK_ROUTE, NETLINK_KOBJECT_UEVENT).
const PROTOCOL: u64 = 3;
const OPEN_PROTOCOLS: [u64; 2] = [0, 15];

/// In `unix_sk_entry` (images/sk-unix.proto): its name, and the owner and mode of the file that it is bound to.
const NAME: u64 = 11;
const RIGHTS: u64 = 13;

/// What lies in sockets between processes, and in its `sk_packet_entry` (images/sk-packet.proto) how much of it follows
/// the message, and descriptors in it.
const QUEUES: &str = "sk-queues.img";
const LENGTH: u64 = 2;
const DESCRIPTORS: u64 = 4;

/// A file that was removed and is still open, and in its `ghost_file_entry` (images/ghost-file.proto) its owner, group and mode.
const REMOVED: &str = "ghost-file";
const OWNER: u64 = 1;
const GROUP: u64 = 2;
const MODE: u64 = 3;
/// What a mode says of the kind of a file (inode(7)), and that of directories; and what it gives the owner.
const KIND_OF_FILE: u64 = 0o170_000;
const OWNERS_RIGHTS: u64 = 0o700;
const SPECIAL: u64 = 0o7_000;
const DIRECTORY: u64 = 0o040_000;
/// No more of it is read: what follows is what the file holds.
const MOST_OF_REMOVED: u64 = 64 << 10;

/// Refuses what no ordinary user could have opened, and has CRIU give no rights to sockets and removed files by their names.
///
/// # Errors
/// Says what; an image cannot be read or written, or is none.
pub(super) fn check(images: &Path, names: &[String], user: &Caller) -> anyhow::Result<()> {
    for name in names.iter().filter(|name| kind(name) == REMOVED) {
        let mut head = Vec::new();
        let image = fs::File::options().read(true).write(true).open(images.join(name))?;
        (&image).take(MOST_OF_REMOVED).read_to_end(&mut head)?;
        let is_theirs = is_theirs(&head, user).with_context(|| format!("{name} is no image"))?;
        ensure!(
            is_theirs,
            "it has a removed file open that is another's, or of a group that its user is not in"
        );
        ensure!(!is_directory(&head), "it is in a directory that was removed, or has one open");
        ensure!(
            !gives_rights(&head),
            "it has a removed file open that gives the rights of its owner or group (set-uid, set-gid)"
        );
        // What follows, which may be large, stays where it is.
        let plain = with_owners_rights(&head).with_context(|| format!("{name} is no image"))?;
        image.write_all_at(&plain, 0)?;
    }
    // Sockets with a name of the network's and not of a file; zero bytes are shown as `@` (proc(5), `net/unix`).
    let taken = procfs::read("/proc/self/net/unix")?;
    let is_taken = |name: &str| taken.lines().any(|line| line.split(' ').next_back() == Some(name));
    let files = fs::read(images.join(FILES))?;
    for entry in entries(&files) {
        let entry = entry.context("files.img is none")?;
        judge(entry, is_taken).context("files.img is none")??;
    }
    fs::write(images.join(FILES), without_rights(&files).context("files.img is none")?)?;
    let queues = match fs::read(images.join(QUEUES)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        queues => queues?,
    };
    let are_plain = are_plain(&queues).context("sk-queues.img is none")?;
    ensure!(are_plain, "descriptors are on their way between its processes");
    Ok(())
}

/// Whether a removed file is the user's. To give it a name again CRIU takes on its owner and group, whoever they are, and
/// could so make links in directories of others.
fn is_theirs(removed: &[u8], user: &Caller) -> Option<bool> {
    let file = message(entries(removed).next()??)?;
    let (Value::Number(owner), Value::Number(group)) = (file.get(&OWNER)?, file.get(&GROUP)?)
    else {
        return None;
    };
    let mut groups = user.groups.iter().chain([&user.gid]);
    Some(*owner == u64::from(user.uid) && groups.any(|own| *group == u64::from(*own)))
}

/// Whether a removed file is a directory. CRIU makes that under its old name, which the images choose, and then gives
/// whatever has this name by now its owner and mode: a home could have put a link to a file of the node on the way.
fn is_directory(removed: &[u8]) -> bool {
    // CRIU takes none without a mode.
    mode_of(removed).is_none_or(|mode| mode & KIND_OF_FILE == DIRECTORY)
}

/// Whether a removed file has more than rights to read, write and run it. CRIU would insist on that.
fn gives_rights(removed: &[u8]) -> bool {
    mode_of(removed).is_none_or(|mode| mode & SPECIAL != 0)
}

fn mode_of(removed: &[u8]) -> Option<u64> {
    match message(entries(removed).next()??)?.get(&MODE)? {
        Value::Number(mode) => Some(*mode),
        _ => None,
    }
}

/// The beginning of the image of a removed file, with no rights but its owner's; as long as it was. CRIU makes the file and
/// then gives it its mode by its name, if it has another: by then that may be a link to a file of the node, such as
/// /proc/sysrq-trigger, which is root's. Nobody can come by the file but who has it open. `None`: it is no such image.
fn with_owners_rights(removed: &[u8]) -> Option<Vec<u8>> {
    let mut out = removed.get(..HEAD)?.to_vec();
    let entry = entries(removed).next()??;
    let mut kept = Vec::with_capacity(entry.len());
    for field in fields(entry) {
        let field = field?;
        match field.value {
            Value::Number(mode) if field.number == MODE => {
                put_number(&mut kept, MODE, mode & (KIND_OF_FILE | OWNERS_RIGHTS));
            }
            _ => kept.extend(field.whole),
        }
    }
    put_entry(&mut out, &kept);
    // The number of a mode is as long whatever its rights are, if it says what kind of file that is.
    (kept.len() == entry.len()).then_some(out)
}

/// The same files, but for the owners and modes of sockets. CRIU binds a socket and then changes by its name whose it is:
/// by then that may be a link to a file of the node, such as /proc/sysrq-trigger. `None`: it is no such image.
fn without_rights(files: &[u8]) -> Option<Vec<u8>> {
    let mut out = files.get(..HEAD)?.to_vec();
    for entry in entries(files) {
        let mut kept = Vec::new();
        for field in fields(entry?) {
            let field = field?;
            match (field.number, field.value) {
                (UNIX, Value::Bytes(socket)) => {
                    let mut plain = Vec::with_capacity(socket.len());
                    for field in fields(socket) {
                        let field = field?;
                        if field.number != RIGHTS {
                            plain.extend(field.whole);
                        }
                    }
                    put_bytes(&mut kept, UNIX, &plain);
                }
                _ => kept.extend(field.whole),
            }
        }
        put_entry(&mut out, &kept);
    }
    Some(out)
}

/// `None`: it is no such message.
fn judge(entry: &[u8], is_taken: impl Fn(&str) -> bool) -> Option<anyhow::Result<()>> {
    let file = message(entry)?;
    let Some(Value::Number(kind)) = file.get(&KIND) else { return None };
    if !KINDS.contains(kind) {
        return Some(Err(anyhow::anyhow!(
            "its images would open what an ordinary user cannot (kind {kind})"
        )));
    }
    if let Some(socket) = file.get(&NETLINK) {
        let Value::Bytes(socket) = socket else { return None };
        let Some(Value::Number(protocol)) = message(socket)?.get(&PROTOCOL).copied() else {
            return None;
        };
        if !OPEN_PROTOCOLS.contains(&protocol) {
            return Some(Err(anyhow::anyhow!(
                "it has a netlink socket (protocol {protocol}) open"
            )));
        }
    }
    if let Some(socket) = file.get(&UNIX) {
        let Value::Bytes(socket) = socket else { return None };
        let Some(Value::Bytes(name)) = message(socket)?.get(&NAME).copied() else { return None };
        if name.first() == Some(&0) {
            let shown = String::from_utf8_lossy(name).replace('\0', "@");
            if is_taken(&shown) {
                return Some(Err(anyhow::anyhow!("its socket {shown} is another's on this node")));
            }
        }
    }
    Some(Ok(()))
}

/// Whether there are no descriptors in what lies in sockets; `None`: it is no such image.
fn are_plain(queues: &[u8]) -> Option<bool> {
    let mut rest = queues.get(HEAD..)?;
    while let Some((length, after)) = rest.split_first_chunk::<4>() {
        let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
        let (packet, after) = after.split_at_checked(length)?;
        let packet = message(packet)?;
        if packet.contains_key(&DESCRIPTORS) {
            return Some(false);
        }
        let Value::Number(length) = packet.get(&LENGTH)? else { return None };
        rest = after.get(usize::try_from(*length).ok()?..)?;
    }
    rest.is_empty().then_some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_taken(name: &str) -> bool {
        name == "@/org/multipathd"
    }

    fn file(kind: u64, what: u64, inner: &[u8]) -> Vec<u8> {
        let mut entry = Vec::new();
        put_number(&mut entry, KIND, kind);
        put_number(&mut entry, 2, 7);
        put_bytes(&mut entry, what, inner);
        entry
    }

    fn is_fine(entry: &[u8]) -> bool {
        judge(entry, is_taken).is_some_and(|judged| judged.is_ok())
    }

    #[test]
    fn what_root_alone_could_open_is_refused() {
        assert!(is_fine(&file(1, 3, &[])));
        for kind in [0, 10, 12, 14, 15, 16, 19, 1 << 32 | 1] {
            assert!(!is_fine(&file(kind, 3, &[])), "{kind}");
        }
        let netlink = |protocol| {
            let mut socket = Vec::new();
            put_number(&mut socket, PROTOCOL, protocol);
            file(13, NETLINK, &socket)
        };
        assert!(is_fine(&netlink(0)) && is_fine(&netlink(15)));
        assert!(!is_fine(&netlink(6)) && !is_fine(&netlink(9)));
        let mut twice = netlink(0);
        put_number(&mut twice, KIND, 10);
        assert!(!is_fine(&twice));
    }

    #[test]
    fn nobody_is_taken_for_the_owner_of_a_removed_file() {
        let user = Caller::user(1000, 1001, &[44]);
        let removed = |owner, group| {
            let (mut file, mut image) = (Vec::new(), vec![0; HEAD]);
            put_number(&mut file, OWNER, owner);
            put_number(&mut file, GROUP, group);
            put_entry(&mut image, &file);
            image.extend(b"what it holds");
            image
        };
        for (owner, group, expected) in [
            (1000, 1001, true),
            (1000, 44, true),
            (1000, 42, false),
            (1002, 1001, false),
            (0, 44, false),
        ] {
            assert_eq!(is_theirs(&removed(owner, group), &user), Some(expected), "{owner}:{group}");
        }
        assert_eq!(is_theirs(&[0; HEAD], &user), None);
    }

    #[test]
    fn no_removed_directory_is_made_anew() {
        let removed = |mode| {
            let (mut file, mut image) = (Vec::new(), vec![0; HEAD]);
            put_number(&mut file, OWNER, 1000);
            put_number(&mut file, GROUP, 1000);
            put_number(&mut file, MODE, mode);
            put_entry(&mut image, &file);
            image
        };
        for (mode, expected) in [
            (0o100_644, false),
            (0o010_600, false),
            (0o120_777, false),
            (0o040_755, true),
            // CRIU takes 32 bits of it.
            (1 << 32 | 0o040_755, true),
        ] {
            assert_eq!(is_directory(&removed(mode)), expected, "{mode:o}");
        }
        assert!(is_directory(&[0; HEAD]));
        let images = tempfile::tempdir().unwrap();
        fs::write(images.path().join("ghost-file-1.img"), removed(0o040_755)).unwrap();
        let names = ["ghost-file-1.img".to_owned()];
        let refused = check(images.path(), &names, &Caller::user(1000, 1000, &[])).unwrap_err();
        assert!(refused.to_string().contains("a directory that was removed"), "{refused}");
    }

    #[test]
    fn a_removed_file_has_the_rights_of_its_owner_alone() {
        let removed = |mode| {
            let (mut file, mut image) = (Vec::new(), vec![1; HEAD]);
            for (number, value) in [(OWNER, 1000), (GROUP, 1000), (MODE, mode), (4, 7)] {
                put_number(&mut file, number, value);
            }
            put_entry(&mut image, &file);
            image.extend(b"what it holds");
            image
        };
        let images = tempfile::tempdir().unwrap();
        let (name, user) = ("ghost-file-1.img", Caller::user(1000, 1000, &[]));
        fs::write(images.path().join(FILES), [0; HEAD]).unwrap();
        let kept = |mode| {
            fs::write(images.path().join(name), removed(mode)).unwrap();
            check(images.path(), &[name.to_owned()], &user)?;
            anyhow::Ok(fs::read(images.path().join(name))?)
        };
        for (mode, expected) in
            [(0o100_777, 0o100_700), (0o100_444, 0o100_400), (0o010_622, 0o010_600)]
        {
            assert_eq!(kept(mode).unwrap(), removed(expected), "{mode:o}");
        }
        // More rights, or more than CRIU takes.
        for mode in [0o104_755, 0o102_755, 1 << 32 | 0o100_755] {
            assert!(kept(mode).is_err(), "{mode:o}");
        }
    }

    #[test]
    fn files_of_sockets_get_no_rights_by_their_names() {
        let socket = |has_rights: bool| {
            let mut socket = Vec::new();
            put_number(&mut socket, 1, 7);
            put_bytes(&mut socket, NAME, b"/data/socket\0");
            if has_rights {
                let mut rights = Vec::new();
                put_number(&mut rights, 1, 0o140_666);
                put_bytes(&mut socket, RIGHTS, &rights);
            }
            put_bytes(&mut socket, 14, b"/data");
            file(5, UNIX, &socket)
        };
        let image = |entries: &[Vec<u8>]| {
            let mut image = vec![1; HEAD];
            entries.iter().for_each(|entry| put_entry(&mut image, entry));
            image
        };
        // What has the same number in another message stays.
        let other = file(8, RIGHTS, b"watches");
        let images = tempfile::tempdir().unwrap();
        let given = image(&[other.clone(), socket(true), socket(false)]);
        fs::write(images.path().join(FILES), given).unwrap();
        check(images.path(), &[], &Caller::user(1000, 1000, &[])).unwrap();
        let kept = fs::read(images.path().join(FILES)).unwrap();
        assert_eq!(kept, image(&[other, socket(false), socket(false)]));
        assert_eq!(without_rights(&[0; 3]), None);
    }

    #[test]
    fn no_service_of_the_node_hears_root_speak() {
        let socket = |name: &[u8]| {
            let mut socket = Vec::new();
            put_bytes(&mut socket, NAME, name);
            file(5, UNIX, &socket)
        };
        assert!(
            is_fine(&socket(b"")) && is_fine(&socket(b"\0own")) && is_fine(&socket(b"/tmp/x\0"))
        );
        assert!(!is_fine(&socket(b"\0/org/multipathd")));
    }

    #[test]
    fn descriptors_in_sockets_are_found_behind_what_lies_there() {
        let packet = |has_descriptors: bool, bytes: &[u8]| {
            let mut packet = Vec::new();
            put_number(&mut packet, 1, 26);
            put_number(&mut packet, LENGTH, bytes.len() as u64);
            if has_descriptors {
                put_bytes(&mut packet, DESCRIPTORS, &[8, 1, 16, 3]);
            }
            let mut queue = Vec::new();
            put_entry(&mut queue, &packet);
            queue.extend(bytes);
            queue
        };
        let head = vec![0; HEAD];
        assert_eq!(are_plain(&head), Some(true));
        let plain = [&head[..], &packet(false, b"hello"), &packet(false, b"")].concat();
        assert_eq!(are_plain(&plain), Some(true));
        assert_eq!(are_plain(&plain[..plain.len() - 1]), None);
        assert_eq!(are_plain(&[plain, packet(true, b"x")].concat()), Some(false));
    }
}
