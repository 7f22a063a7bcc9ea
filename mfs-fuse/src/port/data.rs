//! Requests about what is in a file: its bytes, its locks and its extended attributes. Answered at once where that can be.

use bytes::Bytes;
use mfs::types::{Errno, InodeNo, LockOwner, XattrName};

use super::Port;
use crate::escort::Company;
use crate::fs::handle_map::Fh;
use crate::fs::process::Asker;
use crate::fs::{AskedLock, Request, WriteWay};
use crate::reply::Reply;

// === impl Port ===

impl Port {
    /// Reads, at once if that is remembered. `pages`: the kernel fills its cache with it.
    pub(crate) fn read_open(
        &self,
        (asker, fh): (Asker, Fh),
        stretch: (u64, u32),
        pages: bool,
        reply: impl Reply<Bytes>,
    ) {
        self.fs.note_wanted(fh, stretch);
        if let Some(data) = self.fs.known_read(fh, stretch, pages) {
            return Self::answer_known("read", reply, Ok(data));
        }
        self.answer(
            "read",
            reply,
            move |fs| async move { fs.read(asker, fh, stretch, pages).await },
        );
    }

    /// Writes, at once if that may be kept back.
    pub(crate) fn write_open(
        &self,
        (asker, fh): (Asker, Fh),
        offset: u64,
        data: &[u8],
        way: WriteWay,
        reply: impl Reply<u32>,
    ) {
        if way.may_wait()
            && let Some(size) = self.fs.write_later(asker, fh, offset, data)
        {
            return Self::answer_known("write", reply, Ok(size));
        }
        let data = Bytes::copy_from_slice(data);
        self.answer("write", reply, move |fs| async move {
            fs.write(asker, fh, offset, data, way).await
        });
    }

    /// Takes, changes or releases a lock, at once if the file is this node's, or nobody else can want one on it. Else the kernel may
    /// interrupt it, by the number of its `request`.
    pub(crate) fn lock_open(
        &self,
        (asker, request): (Asker, u64),
        (ino, fh): (InodeNo, Fh),
        lock: AskedLock,
        waits: bool,
        reply: impl Reply<()>,
    ) {
        if self.fs.lock_own_at_once(asker, fh, lock) || self.fs.lock_at_once(asker, fh, lock) {
            return Self::answer_known("setlk", reply, Ok(()));
        }
        let interruption = self.interruptions.expect(request);
        self.answer_in(ino, "setlk", reply, move |fs| async move {
            fs.set_lock(asker, fh, lock, (waits, interruption.token())).await
        });
    }

    /// A descriptor is closed. At once if its home need not know.
    pub(crate) fn flush_open(
        &self,
        (asker, owner): (Asker, LockOwner),
        (ino, fh): (InodeNo, Fh),
        reply: impl Reply<()>,
    ) {
        // Such locks go with the release, which the kernel sends while the program goes on.
        Company::leave_if(|| self.fs.has_own_locks(fh));
        if self.fs.known_flush(fh, owner) {
            return Self::answer_known("flush", reply, Ok(()));
        }
        self.answer_in(
            ino,
            "flush",
            reply,
            move |fs| async move { fs.flush(asker, fh, owner).await },
        );
    }

    /// Tells an extended attribute, at once if it is remembered or seen to be missing.
    pub(crate) fn tell_extended(
        &self,
        (asker, ino): (Asker, InodeNo),
        name: Result<XattrName, Errno>,
        reply: impl Reply<Bytes>,
    ) {
        let known = name.as_ref().ok();
        if let Some(known) = known.and_then(|name| self.fs.known_xattr(asker, ino, name)) {
            return Self::answer_known("getxattr", reply, known);
        }
        let is_missing = |name| self.fs.is_seen_to_lack(ino, name);
        if self.turns.take().is_some_and(|_turn| known.is_some_and(is_missing)) {
            return Self::answer_known("getxattr", reply, Err(Errno::NoData));
        }
        self.answer_in(ino, "getxattr", reply, move |fs| async move {
            fs.unless_missed(asker, ino, fs.getxattr(&Request::of(asker), ino, name?).await)
        });
    }
}
