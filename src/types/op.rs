//! The file operations as values: what a client asks and what a server answers.
//!
//! One type per operation, one enum over all ([`Operation`], [`Outcome`]), and [`Call`], which ties an
//! operation to the type of its answer. `wire` carries them, `client` sends them, `mfsd` and the direct
//! access of the mount execute them through `export`; so all sides speak of the same thing.
//!
//! Every operation says its concurrency class (what the server excludes while it runs) and whether it
//! may be repeated. One that may not is answered from the session's reply cache when it comes again.

use std::time::Duration;

use bytes::Bytes;

pub use super::data::{Accessed, Contents, Directory, Piece, ReadData, Written};
pub use super::listing::{DirEntry, Listing};
pub use super::lock::{
    HeldLock, LockFamily, LockHolder, LockKind, LockRange, OpenLock, TakenLock, Taking,
};
use super::{
    Access, AccessMode, Attr, DataVersion, FallocateMode, FileId, FileKind, FileName, InodeNo,
    LockOwner, OpenFlags, OpenId, OpenProof, RenameFlags, SeekWhence, SetAttr, SetXattrMode,
    StatFs, Timestamp, XattrName,
};

/// Most bytes of one read or write, a mebibyte and a page: large enough that the cost of a message does not
/// show (2.6 GB/s over one connection), small enough that small requests on the same link do not wait for
/// long. The page is for a write of a mebibyte that begins inside a page: only a kernel that may hand over
/// as much hands it over whole.
pub const MAX_IO: u32 = (1 << 20) + (4 << 10);

/// Most pieces of one write beside the first.
pub const MAX_PIECES: usize = 1_024;

/// Most bytes of a file that go with its creation, or with the answer to its opening: what takes no longer to send than to ask
/// for.
pub const MAX_OPENED: u32 = 64 << 10;

/// Most bytes of a longer one, too, that is opened for reading and writing: as many as its first reading would fetch.
pub const MAX_BEGINNING: u32 = 32 << 10;

/// An operation whose success is an `Output`.
pub trait Call: Into<Operation> {
    /// What success brings.
    type Output: Send;

    /// Takes the answer out; `None` if it is the answer to something else (a malformed reply).
    fn answer(outcome: Outcome) -> Option<Self::Output>;
}

/// A name's file: its id and attributes at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Names the file to its home node.
    pub file: FileId,
    /// Its attributes.
    pub attr: Attr,
}

/// A file that was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Opened {
    /// The file, at the moment when it was opened.
    pub entry: Entry,
    /// What opens it again after a restart of its server, whatever its permissions are then.
    pub proof: Option<OpenProof>,
    /// All that is in it, if that is little, it was opened to be read, and the client may remember it; else nothing.
    pub data: Bytes,
    /// It is closed again, as was asked for ([`OpenFlags::BRIEF`](crate::types::OpenFlags::BRIEF), [`Contents::closes`]).
    pub closed: bool,
    /// The [`Contents`] that came with its creation are in it.
    pub filled: bool,
    /// It holds the [`OpenLock`] that came with its opening.
    pub locked: bool,
}

/// What a device node that is created stands for: (major, minor).
pub type DeviceNumber = (u32, u32);

/// Declares the operations: each becomes a struct, a variant of [`Operation`] and an impl of [`Call`].
macro_rules! operations {
    ($(
        $(#[doc = $doc:literal])+
        $name:ident { $($(#[doc = $field_doc:literal])+ $field:ident: $type:ty,)* } -> $variant:ident($output:ty);
    )+) => {
        $(
            $(#[doc = $doc])+
            #[derive(Debug, Clone, PartialEq, Eq)]
            pub struct $name { $($(#[doc = $field_doc])+ pub $field: $type,)* }

            impl From<$name> for Operation {
                fn from(operation: $name) -> Self { Self::$name(operation) }
            }

            impl Call for $name {
                type Output = $output;

                fn answer(outcome: Outcome) -> Option<$output> {
                    match outcome { Outcome::$variant(output) => Some(output), _ => None }
                }
            }
        )+

        /// Any operation.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum Operation { $($(#[doc = $doc])+ $name($name),)+ }

        impl Operation {
            /// The operation's name, for logs and metrics.
            pub const fn name(&self) -> &'static str {
                match self { $(Self::$name(_) => stringify!($name),)+ }
            }

            /// The names of all operations, in the order of [`Self::index`].
            pub const NAMES: &'static [&'static str] = &[$(stringify!($name)),+];
        }
    };
}

/// Any successful answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// Done; there is nothing to say.
    Done(()),
    /// A file was found or made.
    Entry(Entry),
    /// A file was opened, or made and opened.
    Opened(Opened),
    /// Attributes.
    Attr(Attr),
    /// The target of a symbolic link.
    Target(Bytes),
    /// File data.
    Data(ReadData),
    /// A write's effect.
    Written(Written),
    /// A stretch of a directory.
    Listing(Listing),
    /// A file system's figures.
    StatFs(StatFs),
    /// The value of an extended attribute.
    Value(Bytes),
    /// The names of extended attributes.
    Names(Vec<XattrName>),
    /// An offset.
    Offset(u64),
    /// A count of bytes copied.
    Copied(u64),
    /// A lock in the way, or none.
    Lock(HeldLock),
    /// Times of access.
    Times(Vec<Timestamp>),
}

operations! {
    /// Finds a name in a directory. Class: read on the directory. May be repeated.
    Lookup {
        /// The directory.
        parent: FileId,
        /// The name.
        name: FileName,
        /// Whether the home is to keep what it finds for a moment, even if it is removed meanwhile.
        keep: bool,
    } -> Entry(Entry);

    /// Attributes of a file. Class: none. May be repeated.
    GetAttr {
        /// The file.
        file: FileId,
        /// Through this open, if the file was unlinked meanwhile.
        open: Option<OpenId>,
    } -> Attr(Attr);

    /// Changes attributes. Class: write. May be repeated, but for times `Now`.
    SetAttributes {
        /// The file.
        file: FileId,
        /// Through this open (ftruncate needs only that it was opened for writing).
        open: Option<OpenId>,
        /// What to change.
        set: SetAttr,
        /// A program was answered before this was sent, and the directory had this mode then: EIO if this would replace that of others.
        seen: Option<u16>,
    } -> Attr(Attr);

    /// Target of a symbolic link. Class: none. May be repeated.
    ReadLink {
        /// The link.
        file: FileId,
    } -> Target(Bytes);

    /// Makes a file that is not opened: regular, FIFO, socket or device node. Class: write on the
    /// directory. Not to be repeated.
    MakeNode {
        /// The directory.
        parent: FileId,
        /// The name.
        name: FileName,
        /// What to make; directories and links have operations of their own.
        kind: FileKind,
        /// Permission bits before the umask.
        mode: u16,
        /// For device nodes.
        device: DeviceNumber,
    } -> Entry(Entry);

    /// Makes a directory. Class: write on the directory. Not to be repeated.
    MakeDir {
        /// The directory.
        parent: FileId,
        /// The name.
        name: FileName,
        /// Permission bits before the umask.
        mode: u16,
    } -> Entry(Entry);

    /// Makes a symbolic link. Class: write on the directory. Not to be repeated.
    MakeSymlink {
        /// The directory.
        parent: FileId,
        /// The name.
        name: FileName,
        /// What the link says; 1 to 4095 bytes without NUL, otherwise free.
        target: Bytes,
    } -> Entry(Entry);

    /// Gives a file another name. Class: write on the directory and the file. Not to be repeated.
    Link {
        /// The file.
        file: FileId,
        /// The directory of the new name.
        parent: FileId,
        /// The new name.
        name: FileName,
    } -> Entry(Entry);

    /// Removes a name of something that is not a directory. Class: write on the directory. Not to be
    /// repeated.
    Unlink {
        /// The directory.
        parent: FileId,
        /// The name.
        name: FileName,
        /// What the client takes the name for, if it knows and uses nothing of that until it is answered.
        known: Vec<FileId>,
        /// The client has none of those open, and gives back the lease to open them by itself.
        returns: bool,
        /// A program was answered before this was sent, and the file had this version then: EIO if others have come between.
        seen: Option<DataVersion>,
        /// The known file has other names: its attributes are wanted with the answer.
        linked: bool,
    } -> Done(());

    /// Removes an empty directory. Class: write on the directory. Not to be repeated.
    RemoveDir {
        /// The directory.
        parent: FileId,
        /// The name.
        name: FileName,
        /// What the client takes the name for, if it knows and uses nothing of that until it is answered.
        known: Vec<FileId>,
        /// A program was answered before this was sent: EIO if the name is not that of the known directory.
        late: bool,
    } -> Done(());

    /// Renames as one step. Class: global among directories. Not to be repeated.
    Rename {
        /// The directory it is in.
        parent: FileId,
        /// Its name there.
        name: FileName,
        /// The directory it goes to.
        new_parent: FileId,
        /// Its name there.
        new_name: FileName,
        /// NOREPLACE, EXCHANGE, WHITEOUT.
        flags: RenameFlags,
        /// What the client takes the names for, if it knows and uses nothing of that until it is answered.
        known: Vec<FileId>,
        /// It gives back the lease to open the last of those unasked, which is replaced.
        returns: bool,
    } -> Done(());

    /// Opens a file (not a FIFO, socket or device: those are local objects of each node) or a
    /// directory. Class: read; with TRUNCATE: write. May be repeated with the same `open`.
    Open {
        /// The file.
        file: FileId,
        /// The name the session gives it.
        open: OpenId,
        /// For reading, writing or both.
        access: Access,
        /// The rest of the flags.
        flags: OpenFlags,
        /// Shows that it was open before, in the same way and for the same caller: it is opened again
        /// whatever its permissions are now. One that shows something else is worth nothing.
        proof: Option<OpenProof>,
        /// Is taken with it, if that can be done at once.
        lock: Option<OpenLock>,
        /// Another file, which a reader of many has behind him: a hint at whose lease `HANDLE` he would miss least.
        passed: Option<InodeNo>,
    } -> Opened(Opened);

    /// Makes (or finds, without EXCLUSIVE) a regular file and opens it, as one step. Class: write on
    /// the directory. Not to be repeated.
    Create {
        /// The directory.
        parent: FileId,
        /// The name.
        name: FileName,
        /// The name the session gives the open file.
        open: OpenId,
        /// Permission bits before the umask.
        mode: u16,
        /// For reading, writing or both.
        access: Access,
        /// The rest of the flags.
        flags: OpenFlags,
        /// What is to be in it, if it is new. That is seen to by a server, if its leases allow it, and by no export.
        contents: Option<Box<Contents>>,
    } -> Opened(Opened);

    /// Reads. Class: none. May be repeated.
    Read {
        /// The open file.
        open: OpenId,
        /// First byte.
        offset: u64,
        /// Bytes wanted; the session's `max_io` at most.
        size: u32,
        /// The bytes stay in the page cache of the client's kernel, which wants a data lease on them.
        pages: bool,
    } -> Data(ReadData);

    /// Writes; an append goes to the end whatever the offset says. Class: none. May be repeated
    /// unless it appends.
    Write {
        /// The open file.
        open: OpenId,
        /// First byte.
        offset: u64,
        /// The bytes; the session's `max_io` at most.
        data: Bytes,
        /// They were in the page cache of the client's kernel: stored through a mapping.
        pages: bool,
        /// They were stored under a DATA_WRITE lease, with this as the latest version that its holder knows.
        /// If others have changed the data since, they go into a conflict copy.
        known: Option<DataVersion>,
        /// What was written after that, in this order; with `data` no more bytes than the session's `max_io`.
        more: Vec<Piece>,
        /// How long ago a program has written the last of it, if it was kept back.
        delay: Duration,
        /// What is set of the file after that; its size only with `known`.
        set: Option<Box<SetAttr>>,
        /// Brings all of the file to the disk afterwards, as `Sync` with this `data_only`.
        sync: Option<bool>,
        /// Nothing of the file is kept back from now on: the lease on that is over when this is answered.
        returns: bool,
        /// Whether it appends: fcntl(2) may have changed that. `None`: as the file was opened.
        appends: Option<bool>,
        /// The program does not have O_DIRECT, though the file may have been opened with that.
        buffered: bool,
        /// It has locks that the home does not know, and this version. Without the WRITE_BEHIND lease on that: ENOLCK.
        locked: Option<Box<DataVersion>>,
    } -> Written(Written);

    /// A descriptor of the open file was closed: reports errors of writes, releases the owner's range
    /// locks. Class: none. May be repeated.
    Flush {
        /// The open file.
        open: OpenId,
        /// Whose range locks end (close(2) releases all that the process holds on the file).
        owner: Option<LockOwner>,
    } -> Done(());

    /// The last descriptor was closed. Class: none. May be repeated.
    Release {
        /// The open file.
        open: OpenId,
    } -> Done(());

    /// What was written reaches the disk. Class: none. May be repeated.
    Sync {
        /// The open file or directory.
        open: OpenId,
        /// fdatasync(2).
        data_only: bool,
    } -> Done(());

    /// The names of a directory reach the disk; it is opened for this alone. Class: none. May be repeated.
    SyncDir {
        /// The directory.
        file: FileId,
        /// fdatasync(2).
        data_only: bool,
    } -> Done(());

    /// Gives files the times of access that a reading would, unless they have changed. Class: none. May be repeated.
    NoteAccess {
        /// At most [`Accessed::MOST`].
        files: Vec<Accessed>,
    } -> Times(Vec<Timestamp>);

    /// Lists a directory from a cookie on. Class: read. May be repeated.
    ReadDir {
        /// What is listed.
        directory: Directory,
        /// 0, or the cookie of the entry after which to go on.
        cookie: u64,
        /// Most entries wanted; 1 to [`ReadDir::MAX_ENTRIES`].
        limit: u32,
        /// Whether to look up each entry.
        attributes: bool,
    } -> Listing(Listing);

    /// Figures of the file system that holds the file. Class: none. May be repeated.
    StatFsOf {
        /// The file.
        file: FileId,
    } -> StatFs(StatFs);

    /// Whether the caller may; with the caller's own identity. Class: none. May be repeated.
    CheckAccess {
        /// The file.
        file: FileId,
        /// What for.
        mode: AccessMode,
    } -> Done(());

    /// Value of an extended attribute. Class: none. May be repeated.
    GetXattr {
        /// The file.
        file: FileId,
        /// The attribute.
        name: XattrName,
    } -> Value(Bytes);

    /// Sets an extended attribute. Class: write. Not to be repeated.
    SetXattr {
        /// The file.
        file: FileId,
        /// The attribute.
        name: XattrName,
        /// Its value; 64 KiB at most (XATTR_SIZE_MAX).
        value: Bytes,
        /// Whether it must exist.
        mode: SetXattrMode,
    } -> Done(());

    /// Names of the extended attributes. Class: none. May be repeated.
    ListXattr {
        /// The file.
        file: FileId,
    } -> Names(Vec<XattrName>);

    /// Removes an extended attribute. Class: write. Not to be repeated.
    RemoveXattr {
        /// The file.
        file: FileId,
        /// The attribute.
        name: XattrName,
    } -> Done(());

    /// Allocates or frees space. Class: write. Not to be repeated (collapse and insert move data).
    Fallocate {
        /// The open file.
        open: OpenId,
        /// What to do.
        mode: FallocateMode,
        /// First byte.
        offset: u64,
        /// Bytes.
        length: u64,
    } -> Done(());

    /// Finds data or a hole. Class: none. May be repeated.
    Seek {
        /// The open file.
        open: OpenId,
        /// Where to begin.
        offset: u64,
        /// What to look for.
        whence: SeekWhence,
    } -> Offset(u64);

    /// Copies within one node; no bytes cross the wire. Class: none. May be repeated.
    CopyRange {
        /// Where from.
        source: OpenId,
        /// First byte there.
        source_offset: u64,
        /// Where to.
        target: OpenId,
        /// First byte there.
        target_offset: u64,
        /// Bytes; the server may copy fewer.
        length: u64,
    } -> Copied(u64);

    /// Which lock would stand in the way. Class: none. May be repeated.
    GetLock {
        /// The open file.
        open: OpenId,
        /// Who asks.
        owner: LockOwner,
        /// What is wanted.
        kind: LockKind,
        /// Where.
        range: LockRange,
    } -> Lock(HeldLock);

    /// Takes, changes or releases a lock on the real file. Without `wait` EAGAIN if it is held. With it,
    /// the server answers when it is granted, or EAGAIN when the request's time is over: the client asks
    /// again while its caller wants it. Class: none. May be repeated.
    SetLock {
        /// The open file.
        open: OpenId,
        /// Who asks.
        owner: LockOwner,
        /// fcntl or flock.
        family: LockFamily,
        /// What is wanted.
        kind: LockKind,
        /// Where; flock ignores it.
        range: LockRange,
        /// Wait until it is free.
        wait: bool,
        /// Who takes it, and how.
        taking: Taking,
    } -> Done(());
}

// === impl Operation ===

impl Operation {
    /// Position of the operation in [`Self::NAMES`]; for counters.
    pub fn index(&self) -> usize {
        Self::NAMES.iter().position(|name| *name == self.name()).unwrap_or_default()
    }
}

impl ReadDir {
    /// Most entries of one listing.
    pub const MAX_ENTRIES: u32 = 4_096;
}

// === impl Open ===

impl Open {
    /// A first opening, with which nothing else is to be done.
    pub const fn new(file: FileId, open: OpenId, access: Access, flags: OpenFlags) -> Self {
        Self { file, open, access, flags, proof: None, lock: None, passed: None }
    }

    /// The lock that comes with it, as a request of its own.
    pub fn locking(&self) -> Option<SetLock> {
        let OpenLock { pid, namespace } = self.lock?;
        let taking = Taking { pid, namespace, by: LockHolder::Description, ..Taking::default() };
        let (family, kind, range) = (LockFamily::Flock, LockKind::Shared, LockRange::ALL);
        Some(SetLock {
            open: self.open,
            owner: LockOwner(0),
            family,
            kind,
            range,
            wait: false,
            taking,
        })
    }
}

// === impl Write ===

impl Write {
    /// A write of bytes that were kept nowhere, and after which nothing is to be done.
    pub fn new(open: OpenId, offset: u64, data: Bytes) -> Self {
        Self {
            open,
            offset,
            data,
            pages: false,
            known: None,
            more: Vec::new(),
            delay: Duration::ZERO,
            set: None,
            sync: None,
            returns: false,
            appends: None,
            buffered: false,
            locked: None,
        }
    }
}
