//! Local files given to the kernel (FUSE_PASSTHROUGH): one backing id per inode, shared by its opens.
//!
//! The kernel wants all opens of an inode to use the same backing id, or none of them. So the decision is
//! made per file system: where the first file of one is refused (it is stacked too deep, or of no use), no
//! other is tried, and its files go through this process. Those of which that is known beforehand never come here
//! (`Export::is_direct`).
//!
//! Lock order: `Passthrough::inner` is a leaf; the ioctl under it does not sleep on I/O.

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use foldhash::{HashMap, HashSet};
use fuser::{BackingId, FileHandle, FopenFlags};
use mfs::export::as_backer;
use mfs::sync::Mutex;
use mfs::telemetry::metrics::MOUNT_PASSTHROUGH_OPENS;
use mfs::types::{Access, Attr, InodeNo};
use rustix::fs::{AtFlags, StatxFlags};

use crate::fs::handle_map::Fh;
use crate::fs::{Believed, Keeps, Opened};
use crate::read_ahead::ReadAhead;
use crate::reply::{GENERATION, Reply, file_attr};

/// The backing files of a mount.
#[derive(Debug, Default)]
pub(crate) struct Passthrough {
    /// The kernel offers it (Linux 6.9).
    offered: AtomicBool,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    files: HashMap<InodeNo, Shared>,
    /// The opens that the kernel serves: an inode may have others, from before the direct access began.
    attached: HashSet<Fh>,
    /// Mounts whose files the kernel does not take.
    refused: HashSet<u64>,
}

/// The answer to open(2), with the backing files it may be answered from.
#[derive(Debug)]
pub(crate) struct OpenReply<R> {
    pub(crate) reply: R,
    pub(crate) passthrough: Arc<Passthrough>,
    pub(crate) read_ahead: Arc<ReadAhead>,
    /// The thread that opens, and what for.
    pub(crate) opener: (u32, Access),
}

#[derive(Debug)]
struct Shared {
    id: Arc<BackingId>,
    opens: usize,
}

// === impl Passthrough ===

impl Passthrough {
    /// Says whether the kernel has it.
    pub(crate) fn offer(&self, offered: bool) {
        self.offered.store(offered, Relaxed);
    }

    /// Whether it has.
    pub(crate) fn is_offered(&self) -> bool {
        self.offered.load(Relaxed)
    }

    /// Gives the kernel the local file of an open: its backing id, and the flags of the open. All opens of
    /// an inode are written with the identity of the first, while that lasts.
    fn pass(
        &self,
        opened: &Opened,
        register: impl FnOnce(BorrowedFd<'_>) -> io::Result<BackingId>,
    ) -> Option<(Arc<BackingId>, FopenFlags)> {
        let local = opened.file.as_ref()?;
        let flags =
            if local.is_written_here() { FopenFlags::FOPEN_DIRECT_IO } else { FopenFlags::empty() };
        let register = |file: BorrowedFd<'_>| {
            as_backer(local.uid, || register(file)).map_err(io::Error::other)?
        };
        Some((self.attach(opened.ino, opened.fh, local.as_fd()?, register)?, flags))
    }

    /// The backing id for one more open of the inode, whose local file is `file`; `register` gives a file
    /// to the kernel. `None`: this open, and every other of its file system, goes through this process.
    pub(crate) fn attach(
        &self,
        ino: InodeNo,
        fh: Fh,
        file: BorrowedFd<'_>,
        register: impl FnOnce(BorrowedFd<'_>) -> io::Result<BackingId>,
    ) -> Option<Arc<BackingId>> {
        if !self.is_offered() {
            return None;
        }
        let mut inner = self.inner.lock();
        if let Some(shared) = inner.files.get_mut(&ino) {
            shared.opens += 1;
            let id = shared.id.clone();
            inner.attached.insert(fh);
            MOUNT_PASSTHROUGH_OPENS.add_one();
            return Some(id);
        }
        if !inner.refused.is_empty() && inner.refused.contains(&mount_id(file)?) {
            return None;
        }
        match register(file) {
            Ok(id) => {
                let id = Arc::new(id);
                inner.files.insert(ino, Shared { id: id.clone(), opens: 1 });
                inner.attached.insert(fh);
                MOUNT_PASSTHROUGH_OPENS.add_one();
                Some(id)
            }
            Err(error) => {
                let mount = mount_id(file)?;
                if inner.refused.insert(mount) {
                    tracing::warn!(
                        mount,
                        %error,
                        "the kernel does not take files of this mount as backing files; \
                         their mappings here do not follow other nodes: mount with dfsa=0"
                    );
                }
                None
            }
        }
    }

    /// An open of the inode was released; does nothing if it was none of those attached.
    pub(crate) fn detach(&self, ino: InodeNo, fh: Fh) {
        let mut inner = self.inner.lock();
        if !inner.attached.remove(&fh) {
            return;
        }
        if let Some(shared) = inner.files.get_mut(&ino) {
            shared.opens -= 1;
            if shared.opens == 0 {
                inner.files.remove(&ino);
            }
        }
    }
}

// === impl OpenReply ===

impl Reply<Opened> for OpenReply<fuser::ReplyOpen> {
    fn succeed(self, opened: Opened) {
        let handle = FileHandle(opened.fh.0);
        let id = self.passthrough.pass(&opened, |file| self.reply.open_backing(file));
        match id {
            Some((id, flags)) => self.reply.opened_passthrough(handle, flags, &id),
            None => {
                self.read_ahead.opens(self.opener);
                self.reply.opened(handle, flags(opened.keeps));
            }
        }
    }

    fn fail(self, errno: fuser::Errno) {
        self.reply.error(errno);
    }
}

impl Reply<((Attr, Believed), Opened)> for OpenReply<fuser::ReplyCreate> {
    fn succeed(self, ((attr, believed), opened): ((Attr, Believed), Opened)) {
        let (handle, attr) = (FileHandle(opened.fh.0), file_attr(&attr));
        let id = self.passthrough.pass(&opened, |file| self.reply.open_backing(file));
        match id {
            Some((id, flags)) => {
                let time = believed.both();
                self.reply.created_passthrough(&time, &attr, GENERATION, handle, flags, &id);
            }
            None => {
                self.read_ahead.opens(self.opener);
                let parallel = flags(opened.keeps) & FopenFlags::FOPEN_PARALLEL_DIRECT_WRITES;
                let direct = FopenFlags::FOPEN_DIRECT_IO | parallel;
                let Believed { attr: time, name } = believed;
                self.reply.created_with_ttls(&time, &name, &attr, GENERATION, handle, direct);
            }
        }
    }

    fn fail(self, errno: fuser::Errno) {
        self.reply.error(errno);
    }
}

/// The kernel's flags for an open that it does not serve itself.
const fn flags(keeps: Keeps) -> FopenFlags {
    match keeps {
        Keeps::Nothing => FopenFlags::FOPEN_DIRECT_IO,
        Keeps::Parallel => {
            FopenFlags::FOPEN_DIRECT_IO.union(FopenFlags::FOPEN_PARALLEL_DIRECT_WRITES)
        }
        Keeps::Pages => FopenFlags::FOPEN_DIRECT_IO.union(FopenFlags::FOPEN_KEEP_CACHE),
        Keeps::Preloads => FopenFlags::FOPEN_KEEP_CACHE.union(FopenFlags::FOPEN_NOFLUSH),
        Keeps::Reads => FopenFlags::FOPEN_KEEP_CACHE,
    }
}

/// The mount that a file was opened on.
fn mount_id(file: BorrowedFd<'_>) -> Option<u64> {
    let stat = rustix::fs::statx(file, c"", AtFlags::EMPTY_PATH, StatxFlags::MNT_ID).ok()?;
    (stat.stx_mask & StatxFlags::MNT_ID.bits() != 0).then_some(stat.stx_mnt_id)
}
