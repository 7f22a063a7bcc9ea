//! Listings: a stretch of a directory from a cookie on, without ever holding all of it.
//!
//! The cookies are the file system's own (`d_off`), so they stay good while the directory changes, and
//! in another open of it.

use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rustix::fs::{FileType, RawDir, SeekFrom};

use super::hidden::Reached;
use super::impersonate::Impersonation;
use super::mounts::Mount;
use super::numbers::Identity;
use super::open_file::{Body, OpenFile};
use super::sys;
use super::tree::{Found, Node, Tree};
use crate::clock::{since_boot, unix_seconds};
use crate::types::op::{DirEntry, Listing, ReadDir};
use crate::types::{AccessMode, Attr, Caller, Errno, FileKind, FileName};

/// Most bytes asked of the kernel at once: some hundreds of entries.
const BUFFER: usize = 32 * 1024;

/// Longest entry of the kernel's form: a name of 255 bytes and what is around it.
const LONGEST_ENTRY: usize = 280;

/// Bytes after which a listing ends, so that it fits in a message (2 MiB) with the longest names too.
const LARGEST: usize = 1 << 20;

/// Time after which it ends: each entry may take a seek of the disk, and a thousand of those more than its caller waits.
const LONGEST: Duration = Duration::from_secs(2);

/// An entry as the directory has it.
struct RawEntry {
    name: FileName,
    /// `None`: it has to be looked at.
    kind: Option<FileKind>,
    ino: u64,
    cookie: u64,
}

impl OpenFile {
    /// Lists up to `limit` entries after the one with this cookie, or from the beginning for 0. With
    /// `attributes`, each entry is looked up, if the caller may search the directory.
    ///
    /// # Errors
    /// Those of getdents64(2); ENOTDIR; EINVAL for a cookie that cannot be; a lack of descriptors or memory.
    pub fn read_dir(
        &self,
        caller: &Caller,
        cookie: u64,
        limit: u32,
        attributes: bool,
    ) -> Result<Listing, Errno> {
        let (fd, mount) = match &self.0.body {
            Body::File(_) => return Err(Errno::NotDir),
            Body::Barred(_) => return Ok(Listing { entries: Vec::new(), end: true }),
            Body::Directory(fd, mount) => (fd, mount),
        };
        let limit = limit.clamp(1, ReadDir::MAX_ENTRIES) as usize;
        let directory = self.directory(fd, mount)?;
        let attributes = attributes && {
            let _as_caller = Impersonation::begin(caller)?;
            sys::check_access(fd.as_fd(), AccessMode::EXECUTE).is_ok()
        };
        let mut cookie = cookie;
        loop {
            let (raw, end) = {
                let _position = self.0.position.lock();
                read_entries(fd, cookie, limit)?
            };
            let last = raw.last().map(|entry| entry.cookie);
            let listing = self.complete_all(&directory, raw, end, attributes)?;
            match last {
                // All of them were hidden or vanished: without an entry there is no cookie to go on by.
                Some(last) if listing.entries.is_empty() && !end => cookie = last,
                _ => return Ok(listing),
            }
        }
    }

    fn complete_all(
        &self,
        directory: &Found,
        raw: Vec<RawEntry>,
        end: bool,
        attributes: bool,
    ) -> Result<Listing, Errno> {
        let tree = &self.0.tree;
        let mut entries = Vec::with_capacity(raw.len());
        let (mut bytes, until) = (0, since_boot() + LONGEST);
        let suspects = (!attributes).then(|| tree.hidden.suspects(&directory.stat));
        for entry in raw {
            if bytes > LARGEST || (!entries.is_empty() && since_boot() > until) {
                return Ok(Listing { entries, end: false });
            }
            if tree.hides(directory, &entry.name) {
                continue;
            }
            let is_suspect = suspects.as_ref().is_some_and(|is_suspect| is_suspect(entry.ino));
            if let Some(entry) = complete(tree, directory, entry, (attributes, is_suspect))? {
                bytes += size_of(&entry);
                entries.push(entry);
            }
        }
        Ok(Listing { entries, end })
    }

    fn directory(&self, fd: &OwnedFd, mount: &Arc<Mount>) -> Result<Found, Errno> {
        let fd = rustix::io::fcntl_dupfd_cloexec(fd, 0)?;
        self.0.tree.admit(fd, mount, Reached::Id)
    }
}

/// Reads entries of the directory itself; also whether nothing follows them.
fn read_entries(fd: &OwnedFd, cookie: u64, limit: usize) -> Result<(Vec<RawEntry>, bool), Errno> {
    if i64::try_from(cookie).is_err() {
        return Err(Errno::Inval);
    }
    // Of a small directory that was removed ext4 takes no cookie any more (fs/ext4/dir.c, `is_dx_dir`). getdents64(2) would say ENOENT.
    let is_removed = || rustix::fs::fstat(fd).is_ok_and(|stat| stat.st_nlink == 0);
    rustix::fs::seek(fd, SeekFrom::Start(cookie))
        .map_err(|error| if is_removed() { Errno::NoEnt } else { error.into() })?;
    let mut buffer = [MaybeUninit::uninit(); BUFFER];
    // Not much more than is wanted, with `.` and `..`: what is read beyond it is read again.
    let wanted = (limit + 3).saturating_mul(LONGEST_ENTRY).min(BUFFER);
    let mut listing = RawDir::new(fd, &mut buffer[..wanted]);
    let mut entries = Vec::with_capacity(limit.min(1024));
    while let Some(entry) = listing.next() {
        let entry = match entry {
            Ok(entry) => entry,
            Err(error) if entries.is_empty() => return Err(error.into()),
            Err(_) => return Ok((entries, false)), // it comes again with the next stretch
        };
        // `.` and `..` are no names, and so fall out here; so would what a damaged directory holds.
        let Ok(name) = FileName::parse(entry.file_name().to_bytes().to_vec()) else { continue };
        if entries.len() == limit {
            return Ok((entries, false));
        }
        let (kind, cookie) = (kind_of(entry.file_type()), entry.next_entry_cookie());
        entries.push(RawEntry { name, kind, ino: entry.ino(), cookie });
    }
    Ok((entries, true))
}

/// Adds what the directory itself does not hold; `None` if the entry vanished, or is hidden, as a suspect may be. One that cannot
/// be looked at is listed all the same, or it would be taken for absent: who looks it up is told why.
fn complete(
    tree: &Tree,
    directory: &Found,
    raw: RawEntry,
    (attributes, is_suspect): (bool, bool),
) -> Result<Option<DirEntry>, Errno> {
    let RawEntry { name, kind, cookie, ino } = raw;
    let found = match kind.filter(|_| !attributes && !is_suspect) {
        Some(kind) => tree
            .number_of_name(directory, &name, Tree::step_listed)
            .map(|ino| (kind, ino, None, None)),
        None => tree.step_listed(directory, &name).and_then(|mut node| {
            if attributes {
                tree.watch_listed(&mut node);
            }
            let entry = tree.entry(&node)?;
            let target = attributes.then(|| target_of(&node, &entry.attr)).flatten();
            Ok((entry.attr.kind, entry.attr.ino, attributes.then_some(entry), target))
        }),
    };
    let (kind, ino, entry, target) = match found {
        Ok(found) => found,
        Err(Errno::NoEnt) => return Ok(None),
        Err(errno @ (Errno::MFile | Errno::NFile | Errno::NoMem)) => return Err(errno),
        Err(_) => {
            let ino = tree.numbers.of(&Identity::Inode(directory.mount.key.fs, ino, (0, 0)));
            // Mostly it is a mount point.
            (kind.unwrap_or(FileKind::Directory), ino, None, None)
        }
    };
    Ok(Some(DirEntry { name, kind, ino, cookie, entry, unleased: false, target }))
}

/// What a symbolic link says, which ls(1), tar(1) and their like ask for next. Not if its time of access would tell of it: who
/// lists may never read it.
fn target_of(node: &Node, attr: &Attr) -> Option<Bytes> {
    match node {
        Node::File(link)
            if attr.kind == FileKind::Symlink && !attr.is_access_due(unix_seconds()) =>
        {
            link.target().ok()
        }
        Node::File(_) | Node::Barred(_) => None,
    }
}

/// About how long the entry is on the wire; its attributes take some 130 bytes.
fn size_of(entry: &DirEntry) -> usize {
    let attributes = entry
        .entry
        .as_ref()
        .map_or(0, |found| found.file.as_bytes().len() + 150 + found.attr.xattrs.weight());
    entry.name.as_bytes().len() + 40 + attributes + entry.target.as_ref().map_or(0, Bytes::len)
}

/// The kind that the directory notes; some file systems note none.
fn kind_of(file_type: FileType) -> Option<FileKind> {
    Some(match file_type {
        FileType::RegularFile => FileKind::Regular,
        FileType::Directory => FileKind::Directory,
        FileType::Symlink => FileKind::Symlink,
        FileType::Fifo => FileKind::Fifo,
        FileType::Socket => FileKind::Socket,
        FileType::CharacterDevice => FileKind::CharDevice,
        FileType::BlockDevice => FileKind::BlockDevice,
        FileType::Unknown => return None,
    })
}
