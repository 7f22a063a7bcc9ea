//! `fuser::Filesystem` for a mounted cluster: each operation is taken apart, begun, and answered where it ends. A reader
//! thread copies what it must and waits for nothing, but for the own node's disk (`fs::turns`).

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bytes::Bytes;
use fuser::{
    CopyFileRangeFlags, FileHandle, INodeNo, InitFlags, IoctlFlags, KernelConfig, LockType, Mode,
    Owner, SecurityContext, WriteFlags,
};
use mfs::types::op::{LockFamily, LockRange};
use mfs::types::{AccessMode, Errno, RenameFlags, SeekWhence, SetAttr, XattrName};

use crate::caps;
use crate::flags::{fallocate_mode, lock_range, open_flags, write_way, xattr_mode};
use crate::fs::{self, AskedLock, Request};
use crate::port::Port;
use crate::reply::{self, XattrReply, asker, fh, file_kind, ino, lock_kind, owner, set_time};
use crate::request_size::MAX_WRITE;

/// A node that is away must not use up what the kernel allows to wait for all of them together.
const MAX_BACKGROUND: u16 = u16::MAX;

/// Most bytes that one request copies, as with kernels before 6.18; the caller asks again for the rest.
const MAX_COPY: u64 = (1 << 32) - 4_096;

/// Operations that the kernel asks for once, and then does without. fuser would answer the same, and warn of each in the log.
macro_rules! refused {
    ($($name:ident($($kind:ty),*) -> $reply:ty;)+) => {$(
        fn $name(&self, _: &fuser::Request, _: INodeNo, $(_: $kind,)* reply: $reply) {
            reply.error(fuser::Errno::ENOSYS);
        }
    )+};
}

impl fuser::Filesystem for Port {
    refused! {
        // It would tell the time of birth. But the kernel would ask once more for each file, whatever it was lent (fs/fuse/dir.c,
        // `fuse_update_get_attr`), for all programs of Rust and Node.js, which ask for that time with each stat.
        statx(Option<FileHandle>, fuser::StatxMask) -> fuser::ReplyStatx;
        // Programs are told EOPNOTSUPP, and make a file with a name (open(2), O_TMPFILE).
        tmpfile(Mode, Mode, fuser::OpenFlags, bool, Owner, &[SecurityContext<'_>]) -> fuser::ReplyCreate;
        // Regular files are always ready (poll(2)).
        poll(FileHandle, fuser::PollEvents, Option<fuser::PollNotifier>) -> fuser::ReplyPoll;
    }

    fn init(&mut self, _: &fuser::Request, config: &mut KernelConfig) -> io::Result<()> {
        let offered = config.capabilities().bits();
        caps::tell_missing(offered);
        // Only offered ones are asked for, so none can be refused.
        let wanted = InitFlags::from_bits_retain(caps::wanted_of(offered));
        config.add_capabilities(wanted).map_err(|_| io::Error::from(io::ErrorKind::Unsupported))?;
        config.remove_capabilities(!wanted);
        // A limit that the kernel lowers further is no error.
        let _previous = config.set_max_write(MAX_WRITE);
        let _previous = config.set_max_background(MAX_BACKGROUND);
        // The kernel has PASSTHROUGH on only where a depth goes with it.
        let _previous = config.set_max_stack_depth(self.stack_depth);
        self.passthrough.offer(offered & caps::PASSTHROUGH != 0 && self.stack_depth > 0);
        Ok(())
    }

    /// fuser calls it once more if the request had not come to expect it yet.
    fn interrupt(&self, _: &fuser::Request, of: fuser::RequestId) -> Result<(), fuser::Errno> {
        self.interruptions.interrupt(of.0);
        Ok(())
    }

    fn lookup(&self, r: &fuser::Request, parent: INodeNo, name: &OsStr, reply: fuser::ReplyEntry) {
        self.look_up((asker(r), ino(parent)), fs::name(name), reply);
    }

    fn forget(&self, _: &fuser::Request, number: INodeNo, lookups: u64) {
        if self.fs.forget(ino(number), lookups) {
            self.runtime.spawn(self.fs.clone().give_back_forgotten());
        }
    }

    fn getattr(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        handle: Option<FileHandle>,
        reply: fuser::ReplyAttr,
    ) {
        let whose = || if number != INodeNo::ROOT && asker(r).is_own() { "Own" } else { "" };
        mfs::failpoint::reach(mfs::failpoint::Point::GetAttr, whose);
        self.tell_attr(asker(r), ino(number), handle.map(fh), reply);
    }

    fn setattr(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        set: fuser::SetAttr,
        handle: Option<FileHandle>,
        _demotes: bool,
        reply: fuser::ReplyAttr,
    ) {
        let (asker, ino, handle) = (asker(r), ino(number), handle.map(fh));
        let fuser::SetAttr { uid, gid, size, .. } = set;
        let (atime, mtime) = (set.atime.map(set_time), set.mtime.map(set_time));
        let set = SetAttr { mode: set.mode.map(|mode| mode.bits()), uid, gid, size, atime, mtime };
        self.set_attributes((asker, ino), handle, set, self.attr_reply(reply));
    }

    fn readlink(&self, r: &fuser::Request, number: INodeNo, reply: fuser::ReplyData) {
        mfs::failpoint::reach(mfs::failpoint::Point::ReadLink, || "");
        let (asker, ino) = (asker(r), ino(number));
        if let Some(target) = self.fs.target_at_once(asker, ino) {
            return Self::answer_known("readlink", reply, Ok(target));
        }
        self.answer("readlink", reply, move |fs| async move {
            fs.unless_missed(asker, ino, fs.readlink(&Request::of(asker), ino).await)
        });
    }

    fn mknod(
        &self,
        r: &fuser::Request,
        parent: INodeNo,
        name: &OsStr,
        kind: fuser::FileType,
        mode: Mode,
        umask: Mode,
        rdev: u32,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: fuser::ReplyEntry,
    ) {
        let (asker, parent, name) = (asker(r), ino(parent), fs::name(name));
        self.answer_in(parent, "mknod", reply, move |fs| async move {
            let request = Request::of(asker).with_umask(umask.bits().into());
            let device = reply::decode_device(rdev);
            fs.mknod(&request, parent, name?, file_kind(kind), mode.bits(), device).await
        });
    }

    fn mkdir(
        &self,
        r: &fuser::Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: fuser::ReplyEntry,
    ) {
        let (asker, parent, name) = (asker(r), ino(parent), fs::name(name));
        self.answer("mkdir", reply, move |fs| async move {
            let request = Request::of(asker).with_umask(umask.bits().into());
            fs.mkdir(&request, parent, name?, mode.bits()).await
        });
    }

    fn unlink(&self, r: &fuser::Request, parent: INodeNo, name: &OsStr, reply: fuser::ReplyEmpty) {
        self.remove_file((asker(r), ino(parent)), fs::name(name), reply);
    }

    fn rmdir(&self, r: &fuser::Request, parent: INodeNo, name: &OsStr, reply: fuser::ReplyEmpty) {
        self.remove_directory((asker(r), ino(parent)), fs::name(name), reply);
    }

    fn symlink(
        &self,
        r: &fuser::Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: fuser::ReplyEntry,
    ) {
        let (asker, parent, name) = (asker(r), ino(parent), fs::name(name));
        let target = Bytes::copy_from_slice(target.as_os_str().as_bytes());
        self.answer_in(parent, "symlink", reply, move |fs| async move {
            fs.symlink(&Request::of(asker), parent, name?, target).await
        });
    }

    fn rename(
        &self,
        r: &fuser::Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: fuser::RenameFlags,
        _: Option<Owner>,
        reply: fuser::ReplyEmpty,
    ) {
        let asker = asker(r);
        let (from, to) = ((ino(parent), fs::name(name)), (ino(new_parent), fs::name(new_name)));
        let itself = self.fs.may_change_directly(from.0);
        self.answer_itself(itself, "rename", reply, move |fs| async move {
            let flags = RenameFlags::from_bits(flags.bits()).ok_or(Errno::Inval)?;
            fs.rename(&Request::of(asker), (from.0, from.1?), (to.0, to.1?), flags).await
        });
    }

    fn link(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        parent: INodeNo,
        name: &OsStr,
        reply: fuser::ReplyEntry,
    ) {
        let (asker, ino, parent, name) = (asker(r), ino(number), ino(parent), fs::name(name));
        self.answer_in(parent, "link", reply, move |fs| async move {
            fs.unless_missed(asker, ino, fs.link(&Request::of(asker), ino, parent, name?).await)
        });
    }

    fn open(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        flags: fuser::OpenFlags,
        _demotes: bool,
        reply: fuser::ReplyOpen,
    ) {
        let (asker, ino) = (asker(r), ino(number));
        let (access, asked) = open_flags(flags.0);
        let reply = self.open_reply(reply, asker, access);
        self.open_file((asker, ino), (access, asked | self.always), reply);
    }

    fn create(
        &self,
        r: &fuser::Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        flags: fuser::OpenFlags,
        _demotes: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: fuser::ReplyCreate,
    ) {
        let (asker, parent, name) = (asker(r), ino(parent), fs::name(name));
        let (access, asked) = open_flags(flags.0);
        let (mode, how) = (mode.bits(), (access, asked | self.always));
        let reply = self.open_reply(reply, asker, access);
        self.create_file((asker, umask.bits().into()), (parent, name), mode, how, reply);
    }

    fn read(
        &self,
        r: &fuser::Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _flags: fuser::OpenFlags,
        owner: Option<fuser::LockOwner>,
        reply: fuser::ReplyData,
    ) {
        // Only what a read(2) asks for names its owner (fs/fuse/file.c); the rest fills pages.
        self.read_open((asker(r), fh(handle)), (offset, size), owner.is_none(), reply);
    }

    fn write(
        &self,
        r: &fuser::Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        data: &[u8],
        write_flags: WriteFlags,
        flags: fuser::OpenFlags,
        _owner: Option<fuser::LockOwner>,
        reply: fuser::ReplyWrite,
    ) {
        if write_flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID) {
            self.fs.demote(fh(handle));
        }
        let pages = write_flags.contains(WriteFlags::FUSE_WRITE_CACHE);
        let way = write_way(pages, flags.0);
        self.write_open((asker(r), fh(handle)), offset, data, way, reply);
    }

    fn flush(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        handle: FileHandle,
        lock_owner: fuser::LockOwner,
        reply: fuser::ReplyEmpty,
    ) {
        self.flush_open((asker(r), owner(lock_owner)), (ino(number), fh(handle)), reply);
    }

    fn release(
        &self,
        _: &fuser::Request,
        number: INodeNo,
        handle: FileHandle,
        _flags: fuser::OpenFlags,
        _owner: Option<fuser::LockOwner>,
        _flush: bool,
        reply: fuser::ReplyEmpty,
    ) {
        let open = (ino(number), fh(handle));
        self.passthrough.detach(open.0, open.1);
        self.release_open("release", open, reply);
    }

    fn fsync(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        handle: FileHandle,
        data_only: bool,
        reply: fuser::ReplyEmpty,
    ) {
        let (asker, fh) = (asker(r), fh(handle));
        self.answer_in(ino(number), "fsync", reply, move |fs| async move {
            fs.fsync(asker, fh, data_only).await
        });
    }

    fn opendir(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        _flags: fuser::OpenFlags,
        reply: fuser::ReplyOpen,
    ) {
        self.open_directory(asker(r), ino(number), reply);
    }

    fn readdir(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        handle: FileHandle,
        offset: u64,
        reply: fuser::ReplyDirectory,
    ) {
        self.list(asker(r), (ino(number), fh(handle)), offset, reply);
    }

    fn readdirplus(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        handle: FileHandle,
        offset: u64,
        reply: fuser::ReplyDirectoryPlus,
    ) {
        if let Some(page) = self.fs.priming_page(fh(handle)) {
            return Self::answer_known("readdirplus", reply, Ok(page));
        }
        self.list_attributed(asker(r), (ino(number), fh(handle)), offset, reply);
    }

    fn releasedir(
        &self,
        _: &fuser::Request,
        number: INodeNo,
        handle: FileHandle,
        _flags: fuser::OpenFlags,
        reply: fuser::ReplyEmpty,
    ) {
        self.fs.has_closed_directory(ino(number), fh(handle));
        self.release_open("releasedir", (ino(number), fh(handle)), reply);
    }

    fn fsyncdir(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        handle: FileHandle,
        data_only: bool,
        reply: fuser::ReplyEmpty,
    ) {
        self.fsync(r, number, handle, data_only, reply);
    }

    fn statfs(&self, r: &fuser::Request, number: INodeNo, reply: fuser::ReplyStatfs) {
        let (asker, ino) = (asker(r), ino(number));
        if let Some(figures) = self.turns.take().and_then(|_turn| self.fs.seen_statfs(ino)) {
            return Self::answer_known("statfs", reply, Ok(figures));
        }
        self.answer(
            "statfs",
            reply,
            move |fs| async move { fs.statfs(&Request::of(asker), ino).await },
        );
    }

    fn setxattr(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: fuser::XattrFlags,
        _position: u32,
        _demotes: bool,
        reply: fuser::ReplyEmpty,
    ) {
        let name = XattrName::from_os(name).map_err(Errno::from);
        self.set_extended((asker(r), ino(number)), (name, value), xattr_mode(flags.bits()), reply);
    }

    fn getxattr(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        name: &OsStr,
        size: u32,
        reply: fuser::ReplyXattr,
    ) {
        let name = XattrName::from_os(name).map_err(Errno::from);
        self.tell_extended((asker(r), ino(number)), name, XattrReply { reply, room: size });
    }

    fn listxattr(&self, r: &fuser::Request, number: INodeNo, size: u32, reply: fuser::ReplyXattr) {
        let (asker, ino) = (asker(r), ino(number));
        let reply = XattrReply { reply, room: size };
        if let Some(names) = self.fs.known_xattr_names(asker, ino) {
            return Self::answer_known("listxattr", reply, Ok(names));
        }
        self.answer_in(ino, "listxattr", reply, move |fs| async move {
            fs.unless_missed(asker, ino, fs.listxattr(&Request::of(asker), ino).await)
        });
    }

    fn removexattr(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        name: &OsStr,
        reply: fuser::ReplyEmpty,
    ) {
        let (asker, ino, name) = (asker(r), ino(number), XattrName::from_os(name));
        if name.as_ref().is_ok_and(|name| self.fs.removes_nothing(asker, ino, name)) {
            return Self::answer_known("removexattr", reply, Ok(()));
        }
        self.answer_in(ino, "removexattr", reply, move |fs| async move {
            fs.unless_missed(asker, ino, fs.removexattr(&Request::of(asker), ino, name?).await)
        });
    }

    fn access(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        mask: fuser::AccessFlags,
        reply: fuser::ReplyEmpty,
    ) {
        let (asker, ino) = (asker(r), ino(number));
        let mode = AccessMode::from_bits_truncate(mask.bits().cast_unsigned());
        self.answer("access", reply, move |fs| async move {
            fs.unless_missed(asker, ino, fs.access(&Request::of(asker), ino, mode).await)
        });
    }

    fn getlk(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        handle: FileHandle,
        lock_owner: fuser::LockOwner,
        start: u64,
        end: u64,
        kind: LockType,
        reply: fuser::ReplyLock,
    ) {
        let (asker, fh, owner) = (asker(r), fh(handle), owner(lock_owner));
        self.answer_in(ino(number), "getlk", reply, move |fs| async move {
            fs.get_lock(asker, fh, owner, lock_kind(kind), lock_range(start, end)).await
        });
    }

    fn setlk(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        handle: FileHandle,
        lock_owner: fuser::LockOwner,
        start: u64,
        end: u64,
        kind: LockType,
        pid: u32,
        sleep: bool,
        reply: fuser::ReplyEmpty,
    ) {
        let (named, kind, range) = (owner(lock_owner), lock_kind(kind), lock_range(start, end));
        let lock = AskedLock { named, pid, family: LockFamily::Range, kind, range };
        self.lock_open((asker(r), r.request_id().0), (ino(number), fh(handle)), lock, sleep, reply);
    }

    fn flock(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        handle: FileHandle,
        lock_owner: fuser::LockOwner,
        kind: LockType,
        pid: u32,
        sleep: bool,
        reply: fuser::ReplyEmpty,
    ) {
        let (named, kind, range) = (owner(lock_owner), lock_kind(kind), LockRange::ALL);
        let lock = AskedLock { named, pid, family: LockFamily::Flock, kind, range };
        self.lock_open((asker(r), r.request_id().0), (ino(number), fh(handle)), lock, sleep, reply);
    }

    fn ioctl(
        &self,
        _: &fuser::Request,
        _: INodeNo,
        _handle: FileHandle,
        _flags: IoctlFlags,
        _command: u32,
        _input: &[u8],
        _output_size: u32,
        reply: fuser::ReplyIoctl,
    ) {
        // A control of one node's file system says nothing on another's.
        reply.error(fuser::Errno::ENOTTY);
    }

    fn fallocate(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        handle: FileHandle,
        offset: u64,
        length: u64,
        mode: fuser::FallocateFlags,
        reply: fuser::ReplyEmpty,
    ) {
        let (asker, fh, is_brief) = (asker(r), fh(handle), self.is_brief(ino(number), length));
        self.answer_itself(is_brief, "fallocate", reply, move |fs| async move {
            fs.fallocate(asker, fh, fallocate_mode(mode.bits())?, offset, length).await
        });
    }

    fn lseek(
        &self,
        r: &fuser::Request,
        number: INodeNo,
        handle: FileHandle,
        offset: u64,
        whence: fuser::Whence,
        reply: fuser::ReplyLseek,
    ) {
        let (asker, fh) = (asker(r), fh(handle));
        let whence = match whence {
            fuser::Whence::Data => SeekWhence::Data,
            fuser::Whence::Hole => SeekWhence::Hole,
        };
        self.answer_in(ino(number), "lseek", reply, move |fs| async move {
            fs.seek(asker, fh, offset, whence).await
        });
    }

    fn copy_file_range(
        &self,
        r: &fuser::Request,
        _: INodeNo,
        source: FileHandle,
        source_offset: u64,
        number: INodeNo,
        target: FileHandle,
        target_offset: u64,
        length: u64,
        _flags: CopyFileRangeFlags,
        reply: fuser::ReplyCopyFileRange,
    ) {
        let (from, to) = ((fh(source), source_offset), (fh(target), target_offset));
        let (asker, is_brief) = (asker(r), self.is_brief(ino(number), length));
        self.answer_itself(is_brief, "copy_file_range", reply, move |fs| async move {
            fs.copy_range(asker, from, to, length.min(MAX_COPY)).await
        });
    }
}
