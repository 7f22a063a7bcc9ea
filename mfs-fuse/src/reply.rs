//! Answers to the kernel: errno, log line and figures in one place; and values between fuser and the mount.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use fuser::{FileAttr, FileHandle, FileType, Generation, INodeNo, LockType, TimeOrNow};
use mfs::telemetry::metrics::MOUNT_REQUESTS_FAILED;
use mfs::types::op::{HeldLock, LockKind};
use mfs::types::{Attr, Errno, FileKind, InodeNo, LockOwner, SetTime, StatFs, Timestamp};

use crate::escort::Company;
use crate::fs::handle_map::Fh;
use crate::fs::inode_map::InodeMap;
use crate::fs::process::Asker;
use crate::fs::{AttributedPage, Believed, Found, Named, OpenedDirectory, Page, PrimingPage};

/// How long the kernel may believe an answer of which no lease says that it stays true, not at all.
pub(crate) const TTL: Duration = Duration::ZERO;

/// Numbers are made from handles with their generation, so a number is never used for another file.
pub(crate) const GENERATION: Generation = Generation(0);

/// The number 0 says that a name is missing; the kernel looks at nothing else of it (fs/fuse/dir.c, `fuse_lookup_name`).
const NO_FILE: FileAttr = FileAttr {
    ino: INodeNo(0),
    size: 0,
    blocks: 0,
    atime: SystemTime::UNIX_EPOCH,
    mtime: SystemTime::UNIX_EPOCH,
    ctime: SystemTime::UNIX_EPOCH,
    crtime: SystemTime::UNIX_EPOCH,
    kind: FileType::RegularFile,
    perm: 0,
    nlink: 0,
    uid: 0,
    gid: 0,
    rdev: 0,
    blksize: 0,
    flags: 0,
};

/// A place for one answer of the kind `T`; if it is dropped unused, fuser answers EIO.
pub(crate) trait Reply<T>: Send + 'static {
    /// The operation succeeded.
    fn succeed(self, value: T);
    /// It failed.
    fn fail(self, errno: fuser::Errno);
    /// How many bytes of a file were read or written.
    fn bytes(_value: &T) -> usize {
        0
    }
}

/// The answer to stat(2), by which programs see the numbers of files: those that they have in the kernel may be others.
#[derive(Debug)]
pub(crate) struct AttrReply<R> {
    pub(crate) reply: R,
    pub(crate) inodes: Arc<InodeMap>,
}

/// The answer to getxattr(2) and listxattr(2), with the room that the caller has.
#[derive(Debug)]
pub(crate) struct XattrReply {
    pub(crate) reply: fuser::ReplyXattr,
    pub(crate) room: u32,
}

/// Sends the answer of the operation called `name`.
pub(crate) fn finish<T, R: Reply<T>>(
    name: &'static str,
    company: Company,
    reply: R,
    result: Result<T, Errno>,
) {
    match result {
        Ok(value) => company.answer(R::bytes(&value), || reply.succeed(value)),
        Err(errno) => {
            match errno {
                // What a user must be told of is that something is wrong, not that a name is missing.
                Errno::Io | Errno::TimedOut | Errno::HostDown => {
                    MOUNT_REQUESTS_FAILED.add_one();
                    tracing::info!(operation = name, %errno, "the kernel's request failed");
                }
                _ => tracing::trace!(operation = name, %errno, "answered with an error"),
            }
            company.answer(0, || reply.fail(fuser::Errno::from_i32(errno.raw())));
        }
    }
}

macro_rules! replies {
    ($($reply:path, $value:ty, |$self:ident, $answer:ident| $succeed:expr;)+) => {$(
        impl Reply<$value> for $reply {
            fn succeed($self, $answer: $value) { $succeed }
            fn fail(self, errno: fuser::Errno) { self.error(errno) }
        }
    )+};
}

replies! {
    fuser::ReplyEmpty, (), |self, _done| self.ok();
    fuser::ReplyEntry, (Attr, Believed), |self, known| {
        self.entry_with_ttls(&known.1.attr, &known.1.name, &file_attr(&known.0), GENERATION);
    };
    fuser::ReplyEntry, Named, |self, named| match named {
        Named::Found(attr, believed) => self.succeed((attr, believed)),
        Named::Absent(time) => self.entry_with_ttls(&TTL, &time, &NO_FILE, GENERATION),
    };
    fuser::ReplyStatfs, StatFs, |self, s| self.statfs(
        s.blocks, s.blocks_free, s.blocks_available, s.files, s.files_free, s.block_size,
        s.name_max, s.fragment_size,
    );
    fuser::ReplyLseek, u64, |self, offset| self.offset(offset.min(i64::MAX as u64));
    fuser::ReplyLock, HeldLock, |self, lock| {
        let (start, end) = (lock.range.start, lock.range.end.min(i64::MAX as u64));
        self.locked(start, end, lock_type(lock.kind), lock.pid.cast_unsigned());
    };
    fuser::ReplyOpen, OpenedDirectory, |self, opened| {
        // What another open uses stays in any case.
        let mut flags = fuser::FopenFlags::FOPEN_KEEP_CACHE;
        flags.set(fuser::FopenFlags::FOPEN_CACHE_DIR, opened.is_kept);
        self.opened(FileHandle(opened.fh.0), flags);
    };
}

impl Reply<Bytes> for fuser::ReplyData {
    fn succeed(self, data: Bytes) {
        self.data(&data);
    }

    fn fail(self, errno: fuser::Errno) {
        self.error(errno);
    }

    fn bytes(data: &Bytes) -> usize {
        data.len()
    }
}

impl Reply<u32> for fuser::ReplyWrite {
    fn succeed(self, size: u32) {
        self.written(size);
    }

    fn fail(self, errno: fuser::Errno) {
        self.error(errno);
    }

    fn bytes(size: &u32) -> usize {
        *size as usize
    }
}

impl Reply<u64> for fuser::ReplyCopyFileRange {
    fn succeed(self, length: u64) {
        self.copied(length);
    }

    fn fail(self, errno: fuser::Errno) {
        self.error(errno);
    }

    fn bytes(length: &u64) -> usize {
        usize::try_from(*length).unwrap_or(usize::MAX)
    }
}

impl Reply<(Attr, Duration)> for AttrReply<fuser::ReplyAttr> {
    fn succeed(self, (attr, time): (Attr, Duration)) {
        self.inodes.may_end_at(attr.ino, attr.size);
        let attr = Attr { ino: self.inodes.shown(attr.ino), ..attr };
        self.reply.attr(&time, &file_attr(&attr));
    }

    fn fail(self, errno: fuser::Errno) {
        self.reply.error(errno);
    }
}

impl Reply<Attr> for AttrReply<fuser::ReplyAttr> {
    fn succeed(self, attr: Attr) {
        self.succeed((attr, TTL));
    }

    fn fail(self, errno: fuser::Errno) {
        self.reply.error(errno);
    }
}

impl Reply<Page> for fuser::ReplyDirectory {
    fn succeed(mut self, page: Page) {
        use std::os::unix::ffi::OsStrExt;
        for (name, ino, kind, offset) in page.entries {
            let name = std::ffi::OsStr::from_bytes(&name);
            if self.add(INodeNo(ino.get()), offset, file_type(kind), name) {
                break;
            }
        }
        self.ok();
    }

    fn fail(self, errno: fuser::Errno) {
        self.error(errno);
    }
}

impl Reply<AttributedPage> for fuser::ReplyDirectoryPlus {
    fn succeed(mut self, page: AttributedPage) {
        page.give(|name, offset, found| add_found(&mut self, name, offset, found));
        self.ok();
    }

    fn fail(self, errno: fuser::Errno) {
        self.error(errno);
    }
}

impl Reply<PrimingPage> for fuser::ReplyDirectoryPlus {
    fn succeed(mut self, page: PrimingPage) {
        page.give(|name, offset, found| add_found(&mut self, name, offset, found));
        self.ok();
    }

    fn fail(self, errno: fuser::Errno) {
        self.error(errno);
    }
}

impl Reply<Bytes> for XattrReply {
    fn succeed(self, value: Bytes) {
        match u32::try_from(value.len()) {
            Ok(size) if self.room == 0 => self.reply.size(size),
            Ok(size) if size <= self.room => self.reply.data(&value),
            _ => self.reply.error(fuser::Errno::ERANGE),
        }
    }

    fn fail(self, errno: fuser::Errno) {
        self.reply.error(errno);
    }
}

/// Adds an entry to a listing with attributes; `true` if there is no room for it.
fn add_found(
    reply: &mut fuser::ReplyDirectoryPlus,
    name: &[u8],
    offset: u64,
    found: &Found,
) -> bool {
    use std::os::unix::ffi::OsStrExt;
    let name = std::ffi::OsStr::from_bytes(name);
    match found {
        Found::Counted(attr, time) => {
            reply.add_with_ttls(offset, name, &time.attr, &time.name, &file_attr(attr), GENERATION)
        }
        Found::Name(ino, kind) => {
            reply.add_without_attr(INodeNo(ino.get()), offset, file_type(*kind), name)
        }
    }
}

const fn lock_type(kind: LockKind) -> LockType {
    match kind {
        LockKind::Shared => LockType::Read,
        LockKind::Exclusive => LockType::Write,
        LockKind::Unlock => LockType::Unlock,
    }
}

/// A kind of lock from the kernel.
pub(crate) const fn lock_kind(kind: LockType) -> LockKind {
    match kind {
        LockType::Read => LockKind::Shared,
        LockType::Write => LockKind::Exclusive,
        LockType::Unlock => LockKind::Unlock,
    }
}

/// Attributes as fuser wants them.
pub(crate) fn file_attr(attr: &Attr) -> FileAttr {
    FileAttr {
        ino: INodeNo(attr.ino.get()),
        size: attr.size,
        blocks: attr.blocks,
        atime: system_time(attr.atime),
        mtime: system_time(attr.mtime),
        ctime: system_time(attr.ctime),
        crtime: attr.btime.map_or(SystemTime::UNIX_EPOCH, system_time),
        kind: file_type(attr.kind),
        perm: attr.mode,
        nlink: attr.nlink,
        uid: attr.uid,
        gid: attr.gid,
        rdev: encode_device(attr.rdev),
        blksize: attr.block_size,
        flags: 0,
    }
}

const fn file_type(kind: FileKind) -> FileType {
    match kind {
        FileKind::Regular => FileType::RegularFile,
        FileKind::Directory => FileType::Directory,
        FileKind::Symlink => FileType::Symlink,
        FileKind::Fifo => FileType::NamedPipe,
        FileKind::Socket => FileType::Socket,
        FileKind::CharDevice => FileType::CharDevice,
        FileKind::BlockDevice => FileType::BlockDevice,
    }
}

/// A kind of file from the kernel.
pub(crate) const fn file_kind(kind: FileType) -> FileKind {
    match kind {
        FileType::RegularFile => FileKind::Regular,
        FileType::Directory => FileKind::Directory,
        FileType::Symlink => FileKind::Symlink,
        FileType::NamedPipe => FileKind::Fifo,
        FileType::Socket => FileKind::Socket,
        FileType::CharDevice => FileKind::CharDevice,
        FileType::BlockDevice => FileKind::BlockDevice,
    }
}

/// Who asks.
pub(crate) fn asker(request: &fuser::Request) -> Asker {
    // The kernel leaves them out on mounts with ALLOW_IDMAP alone (`caps`); then nobody would be let do anything.
    let [uid, gid] = [request.uid(), request.gid()].map(|id| id.unwrap_or(u32::MAX));
    Asker { uid, gid, tid: request.pid() }
}

/// A number from the kernel.
pub(crate) fn ino(number: INodeNo) -> InodeNo {
    // The kernel names only numbers that it was given, which are never 0.
    InodeNo::new(number.0).unwrap_or(InodeNo::ROOT)
}

/// An open from the kernel.
pub(crate) const fn fh(handle: FileHandle) -> Fh {
    Fh(handle.0)
}

/// A lock's owner from the kernel.
pub(crate) const fn owner(owner: fuser::LockOwner) -> LockOwner {
    LockOwner(owner.0)
}

/// A time to set.
pub(crate) fn set_time(time: TimeOrNow) -> SetTime {
    match time {
        TimeOrNow::Now => SetTime::Now,
        TimeOrNow::SpecificTime(time) => SetTime::To(timestamp(time)),
    }
}

/// A time; one that this platform cannot hold is the epoch.
fn system_time(time: Timestamp) -> SystemTime {
    let seconds = Duration::from_secs(time.seconds.unsigned_abs());
    let whole = if time.seconds >= 0 {
        SystemTime::UNIX_EPOCH.checked_add(seconds)
    } else {
        SystemTime::UNIX_EPOCH.checked_sub(seconds)
    };
    whole
        .and_then(|t| t.checked_add(Duration::from_nanos(time.nanos.into())))
        .unwrap_or(SystemTime::UNIX_EPOCH)
}

/// A time as the kernel has it: the nanoseconds count forwards, also before 1970.
fn timestamp(time: SystemTime) -> Timestamp {
    const SECOND: i128 = 1_000_000_000;
    let nanos = match time.duration_since(SystemTime::UNIX_EPOCH) {
        Ok(after) => after.as_nanos().cast_signed(),
        Err(before) => -before.duration().as_nanos().cast_signed(),
    };
    // Both fit: a `SystemTime` is made of such.
    Timestamp { seconds: nanos.div_euclid(SECOND) as i64, nanos: nanos.rem_euclid(SECOND) as u32 }
}

/// The kernel's 32-bit form of a device number (`new_encode_dev`).
pub(crate) const fn encode_device((major, minor): (u32, u32)) -> u32 {
    (minor & 0xff) | (major & 0xfff) << 8 | (minor & !0xff) << 12
}

/// A device number from the kernel's 32-bit form.
pub(crate) const fn decode_device(device: u32) -> (u32, u32) {
    ((device >> 8) & 0xfff, (device & 0xff) | (device >> 12) & 0xfff00)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_numbers_survive_the_kernels_form() {
        for device in [(0, 0), (1, 3), (8, 1), (4095, 0xfffff), (259, 300)] {
            assert_eq!(decode_device(encode_device(device)), device);
        }
        assert_eq!(encode_device((1, 3)), 0x103);
    }

    #[test]
    fn times_before_1970_keep_their_nanoseconds() {
        let time = Timestamp { seconds: -2, nanos: 500_000_000 };
        let distance = SystemTime::UNIX_EPOCH.duration_since(system_time(time)).unwrap();
        assert_eq!(distance, Duration::from_millis(1_500));
        assert_eq!(timestamp(system_time(time)), time);
        let later = SystemTime::UNIX_EPOCH + Duration::new(7, 9);
        assert_eq!(timestamp(later), Timestamp { seconds: 7, nanos: 9 });
        let extreme = Timestamp { seconds: i64::MAX, nanos: 0 };
        let _does_not_panic = system_time(extreme);
    }
}
