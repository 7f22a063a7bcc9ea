//! Strategies for every value that goes over the wire: here those that operations and messages are made of.

mod messages;
mod operations;

use bytes::Bytes;
use mfs::types::op::{DirEntry, Entry, Listing, LockKind, LockRange};
use mfs::types::{
    Access, AccessMode, Attr, Caller, Capabilities, DataVersion, Epoch, FallocateMode, FileId,
    FileKind, FileName, InodeNo, Leases, LockOwner, OpenFlags, OpenId, OpenProof, RenameFlags,
    RequestId, SessionId, SetAttr, SetTime, StatFs, Timestamp, XattrName, XattrSummary, Xattrs,
};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

pub(crate) use self::messages::{client_message, server_message};
pub(crate) use self::operations::operation;

/// Data of files in these tests; the limit itself has tests of its own.
const DATA: usize = 300;

// === identifiers ===

pub(crate) fn file() -> impl Strategy<Value = FileId> {
    vec(any::<u8>(), 1..=FileId::MAX_LEN)
        .prop_filter_map("a file id", |bytes| FileId::from_bytes(bytes.into()))
}

pub(crate) fn name() -> impl Strategy<Value = FileName> {
    vec(any::<u8>(), 1..=FileName::MAX_LEN)
        .prop_map(|mut bytes| {
            for byte in &mut bytes {
                if matches!(*byte, 0 | b'/') {
                    *byte = b'x';
                }
            }
            bytes
        })
        .prop_filter_map("a name", |bytes| FileName::parse(bytes).ok())
}

fn xattr() -> impl Strategy<Value = XattrName> {
    vec(1u8.., 1..=XattrName::MAX_LEN)
        .prop_filter_map("a name", |bytes| XattrName::parse(bytes).ok())
}

fn open() -> impl Strategy<Value = OpenId> {
    (1u64..).prop_filter_map("not 0", OpenId::new)
}

fn proof() -> impl Strategy<Value = OpenProof> {
    vec(any::<u8>(), 1..=OpenProof::MAX_LEN)
        .prop_map(|bytes| OpenProof::from_bytes(bytes.into()).expect("not empty, not too long"))
}

fn epoch() -> impl Strategy<Value = Epoch> {
    (1u64..).prop_filter_map("not 0", Epoch::new)
}

fn ino() -> impl Strategy<Value = InodeNo> {
    (1u64..1 << 63).prop_filter_map("not 0", InodeNo::new)
}

fn request_id() -> impl Strategy<Value = RequestId> {
    (1u64..).prop_filter_map("not 0", RequestId::new)
}

fn session() -> impl Strategy<Value = SessionId> {
    (1u64..).prop_filter_map("not 0", SessionId::new)
}

fn mode() -> impl Strategy<Value = u16> {
    0u16..=0o7777
}

fn user() -> impl Strategy<Value = u32> {
    0..u32::MAX
}

fn known() -> impl Strategy<Value = Vec<FileId>> {
    vec(file(), 0..=2)
}

fn data() -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 0..DATA).prop_map(Bytes::from)
}

fn target() -> impl Strategy<Value = Bytes> {
    vec(1u8.., 1..DATA).prop_map(Bytes::from)
}

fn owner() -> impl Strategy<Value = LockOwner> {
    any::<u64>().prop_map(LockOwner)
}

macro_rules! flags {
    ($($name:ident: $flags:ty;)+) => {$(
        fn $name() -> impl Strategy<Value = $flags> {
            any::<u32>().prop_map(<$flags>::from_bits_truncate)
        }
    )+};
}

flags! {
    open_flags: OpenFlags;
    access_mode: AccessMode;
    rename_flags: RenameFlags;
    fallocate_mode: FallocateMode;
    leases: Leases;
    capabilities: Capabilities;
}

fn access() -> impl Strategy<Value = Access> {
    select(vec![Access::Read, Access::Write, Access::ReadWrite])
}

fn kind() -> impl Strategy<Value = FileKind> {
    prop_oneof![node_kind(), Just(FileKind::Directory), Just(FileKind::Symlink),]
}

fn node_kind() -> impl Strategy<Value = FileKind> {
    use FileKind::{BlockDevice, CharDevice, Fifo, Regular, Socket};
    select(vec![Regular, Fifo, Socket, CharDevice, BlockDevice])
}

fn lock_kind() -> impl Strategy<Value = LockKind> {
    select(vec![LockKind::Shared, LockKind::Exclusive, LockKind::Unlock])
}

fn range() -> impl Strategy<Value = LockRange> {
    (any::<u64>(), any::<u64>()).prop_map(|(a, b)| LockRange { start: a.min(b), end: a.max(b) })
}

// === attributes ===

fn timestamp() -> impl Strategy<Value = Timestamp> {
    (any::<i64>(), 0u32..1_000_000_000).prop_map(|(seconds, nanos)| Timestamp { seconds, nanos })
}

fn version() -> impl Strategy<Value = DataVersion> {
    (timestamp(), timestamp(), any::<u64>()).prop_map(|(ctime, mtime, size)| DataVersion {
        ctime,
        mtime,
        size,
    })
}

fn xattrs() -> impl Strategy<Value = Xattrs> {
    let value = || option::of(vec(any::<u8>(), 0..=XattrSummary::MAX_LEN).prop_map(Bytes::from));
    let some = (xattr(), any::<bool>(), [value(), value(), value()]).prop_map(
        |(name, has_trusted, values)| {
            let names = name.as_bytes().iter().copied().chain([0]).collect();
            Xattrs::Some(XattrSummary { names, has_trusted, values }.into())
        },
    );
    prop_oneof![Just(Xattrs::Unknown), Just(Xattrs::None), some].boxed()
}

fn attr() -> impl Strategy<Value = Attr> {
    let what = (ino(), kind(), mode(), any::<u32>(), any::<u32>(), any::<u32>());
    let size = (any::<u64>(), any::<u64>(), any::<u32>(), any::<(u32, u32)>());
    let times = (timestamp(), timestamp(), timestamp(), option::of(timestamp()));
    (what, size, (times, (xattrs(), any::<bool>(), any::<bool>()))).prop_map(
        |(
            (ino, kind, mode, nlink, uid, gid),
            (size, blocks, block_size, rdev),
            ((atime, mtime, ctime, btime), (xattrs, noatime, owns_name)),
        )| Attr {
            ino,
            kind,
            mode,
            nlink,
            uid,
            gid,
            size,
            blocks,
            block_size,
            rdev,
            atime,
            mtime,
            ctime,
            btime,
            xattrs,
            noatime,
            owns_name,
        },
    )
}

fn set_time() -> impl Strategy<Value = SetTime> {
    prop_oneof![Just(SetTime::Now), timestamp().prop_map(SetTime::To)]
}

fn set_attr() -> impl Strategy<Value = SetAttr> {
    (
        option::of(mode()),
        option::of(user()),
        option::of(user()),
        option::of(any::<u64>()),
        option::of(set_time()),
        option::of(set_time()),
    )
        .prop_map(|(mode, uid, gid, size, atime, mtime)| SetAttr {
            mode,
            uid,
            gid,
            size,
            atime,
            mtime,
        })
}

fn entry() -> impl Strategy<Value = Entry> {
    (file(), attr()).prop_map(|(file, attr)| Entry { file, attr })
}

fn stat_fs() -> impl Strategy<Value = StatFs> {
    (any::<[u32; 3]>(), any::<[u64; 5]>()).prop_map(|(small, large)| StatFs {
        fragment_size: small[0],
        block_size: small[1],
        blocks: large[0],
        blocks_free: large[1],
        blocks_available: large[2],
        files: large[3],
        files_free: large[4],
        name_max: small[2],
    })
}

fn listing() -> impl Strategy<Value = Listing> {
    let one = (
        name(),
        kind(),
        ino(),
        any::<u64>(),
        option::of(entry()),
        any::<bool>(),
        option::of(target()),
    )
        .prop_map(|(name, kind, ino, cookie, entry, unleased, target)| DirEntry {
            name,
            kind,
            ino,
            cookie,
            entry,
            unleased,
            target,
        });
    (vec(one, 0..4), any::<bool>()).prop_map(|(entries, end)| Listing { entries, end })
}

pub(crate) fn caller() -> impl Strategy<Value = Caller> {
    let ids = (user(), user(), vec(user(), 0..20));
    (ids, any::<u32>(), 0u32..=0o777, capabilities()).prop_map(
        |((uid, gid, groups), pid, umask, capabilities)| Caller {
            uid,
            gid,
            groups: groups.into(),
            pid,
            umask,
            capabilities,
        },
    )
}
