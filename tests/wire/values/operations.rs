//! Strategies for every operation that a client can ask for.

use std::time::Duration;

use mfs::types::op::{
    Accessed, CheckAccess, Contents, CopyRange, Create, Directory, Fallocate, Flush, GetAttr,
    GetLock, GetXattr, Link, ListXattr, LockFamily, LockHolder, Lookup, MakeDir, MakeNode,
    MakeSymlink, NoteAccess, Open, OpenLock, Operation, Piece, Read, ReadDir, ReadLink, Release,
    RemoveDir, RemoveXattr, Rename, Seek, SetAttributes, SetLock, SetXattr, StatFsOf, Sync,
    SyncDir, Taking, Unlink, Write,
};
use mfs::types::{InodeNo, OpenFlags, ParkingToken, SeekWhence, SetAttr, SetXattrMode};
use mfs::wire::MAX_IO;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use super::{
    access, access_mode, data, fallocate_mode, file, known, lock_kind, mode, name, node_kind, open,
    open_flags, owner, proof, range, rename_flags, set_attr, target, timestamp, version, xattr,
};

pub(crate) fn operation() -> impl Strategy<Value = Operation> {
    // Boxed: what proptest makes of all of them together is too large for a thread's stack.
    prop_oneof![namespace().boxed(), attributes().boxed(), on_open().boxed(), locks().boxed()]
}

fn namespace() -> impl Strategy<Value = Operation> {
    let device = any::<(u32, u32)>();
    let at = || (file(), name());
    prop_oneof![
        (at(), any::<bool>())
            .prop_map(|((parent, name), keep)| Lookup { parent, name, keep }.into()),
        (at(), node_kind(), mode(), device).prop_map(|((parent, name), kind, mode, device)| {
            MakeNode { parent, name, kind, mode, device }.into()
        }),
        (at(), mode()).prop_map(|((parent, name), mode)| MakeDir { parent, name, mode }.into()),
        (at(), target())
            .prop_map(|((parent, name), target)| MakeSymlink { parent, name, target }.into()),
        (at(), file()).prop_map(|((parent, name), file)| Link { file, parent, name }.into()),
        (at(), known(), any::<[bool; 2]>(), option::of(version())).prop_map(
            |((parent, name), known, [returns, linked], seen)| {
                Unlink { parent, name, known, returns, seen, linked }.into()
            }
        ),
        (at(), known(), any::<bool>()).prop_map(|((parent, name), known, late)| RemoveDir {
            parent,
            name,
            known,
            late
        }
        .into()),
        (at(), at(), rename_flags(), known(), any::<bool>()).prop_map(
            |((parent, name), (new_parent, new_name), flags, known, returns)| {
                Rename { parent, name, new_parent, new_name, flags, known, returns }.into()
            }
        ),
        (
            file(),
            open(),
            access(),
            open_flags(),
            option::of(proof()),
            any::<(Option<(u32, u64)>, Option<u64>)>()
        )
            .prop_map(|(file, open, access, flags, proof, (lock, passed))| {
                let lock = lock.map(|(pid, namespace)| OpenLock { pid, namespace });
                let passed = passed.and_then(InodeNo::new);
                Open { file, open, access, flags, proof, lock, passed }.into()
            }),
        (at(), open(), mode(), access(), open_flags(), option::of(contents())).prop_map(
            |((parent, name), open, mode, access, flags, contents)| {
                let is_new = flags.contains(OpenFlags::EXCLUSIVE) && access.writes();
                let contents = contents.filter(|_| is_new).map(Box::new);
                Create { parent, name, open, mode, access, flags, contents }.into()
            }
        ),
    ]
}

fn attributes() -> impl Strategy<Value = Operation> {
    let xattr_mode = select(vec![SetXattrMode::Any, SetXattrMode::Create, SetXattrMode::Replace]);
    prop_oneof![
        (file(), option::of(open())).prop_map(|(file, open)| GetAttr { file, open }.into()),
        (file(), option::of(open()), set_attr(), option::of(0..=0o7777_u16))
            .prop_map(|(file, open, set, seen)| SetAttributes { file, open, set, seen }.into()),
        file().prop_map(|file| ReadLink { file }.into()),
        (file(), any::<bool>()).prop_map(|(file, data_only)| SyncDir { file, data_only }.into()),
        vec(accessed(), 0..4).prop_map(|files| NoteAccess { files }.into()).boxed(),
        file().prop_map(|file| StatFsOf { file }.into()),
        (file(), access_mode()).prop_map(|(file, mode)| CheckAccess { file, mode }.into()),
        (file(), xattr()).prop_map(|(file, name)| GetXattr { file, name }.into()),
        (file(), xattr(), data(), xattr_mode).prop_map(|(file, name, value, mode)| SetXattr {
            file,
            name,
            value,
            mode
        }
        .into()),
        file().prop_map(|file| ListXattr { file }.into()),
        (file(), xattr()).prop_map(|(file, name)| RemoveXattr { file, name }.into()),
    ]
}

fn contents() -> impl Strategy<Value = Contents> {
    (data(), any::<u32>(), set_attr(), any::<bool>()).prop_map(|(data, delay, set, closes)| {
        let delay = Duration::from_micros(delay.into());
        Contents { data, delay, set: SetAttr { size: None, ..set }, closes }
    })
}

fn pieces() -> impl Strategy<Value = Vec<Piece>> {
    vec((any::<u64>(), data()).prop_map(|(offset, data)| Piece { offset, data }), 0..4)
}

fn on_open() -> impl Strategy<Value = Operation> {
    let whence = select(vec![SeekWhence::Data, SeekWhence::Hole]);
    let limit = 1..=ReadDir::MAX_ENTRIES;
    let directory = prop_oneof![open().prop_map(Directory::Open), file().prop_map(Directory::File)];
    prop_oneof![
        (open(), any::<u64>(), 0..=MAX_IO, any::<bool>())
            .prop_map(|(open, offset, size, pages)| Read { open, offset, size, pages }.into()),
        (
            open(),
            any::<u64>(),
            data(),
            any::<bool>(),
            option::of(version()),
            pieces(),
            any::<u32>(),
            (
                option::of(set_attr()),
                option::of(any::<bool>()),
                any::<bool>(),
                (any::<Option<bool>>(), any::<bool>(), option::of(version()))
            )
        )
            .prop_map(
                |(open, offset, data, pages, known, more, delay, (set, sync, returns, flags))| {
                    let delay = Duration::from_micros(delay.into());
                    let size = |set: &SetAttr| set.size.filter(|_| known.is_some());
                    let set = set.map(|set| Box::new(SetAttr { size: size(&set), ..set }));
                    let (appends, buffered, locked) = flags;
                    let appends = appends.map(|appends| appends && !pages && more.is_empty());
                    Write {
                        open,
                        offset,
                        data,
                        pages,
                        known,
                        more,
                        delay,
                        set,
                        sync,
                        returns,
                        appends,
                        buffered,
                        locked: locked.map(Box::new),
                    }
                    .into()
                }
            ),
        (open(), option::of(owner())).prop_map(|(open, owner)| Flush { open, owner }.into()),
        open().prop_map(|open| Release { open }.into()),
        (open(), any::<bool>()).prop_map(|(open, data_only)| Sync { open, data_only }.into()),
        (directory, any::<u64>(), limit, any::<bool>()).prop_map(
            |(directory, cookie, limit, attributes)| ReadDir {
                directory,
                cookie,
                limit,
                attributes
            }
            .into()
        ),
        (open(), fallocate_mode(), any::<u64>(), any::<u64>()).prop_map(
            |(open, mode, offset, length)| Fallocate { open, mode, offset, length }.into()
        ),
        (open(), any::<u64>(), whence).prop_map(|(open, offset, whence)| Seek {
            open,
            offset,
            whence
        }
        .into()),
        (open(), any::<u64>(), open(), any::<u64>(), any::<u64>()).prop_map(
            |(source, source_offset, target, target_offset, length)| {
                CopyRange { source, source_offset, target, target_offset, length }.into()
            }
        ),
    ]
}

fn taking() -> impl Strategy<Value = Taking> {
    let by = select(vec![LockHolder::Process, LockHolder::Description]);
    let parked = prop::option::of(any::<[u8; 16]>().prop_map(ParkingToken));
    (any::<u32>(), any::<u64>(), by, parked, any::<[bool; 2]>()).prop_map(
        |(pid, namespace, by, parked, [is_new, reads_on])| Taking {
            pid,
            namespace,
            by,
            parked,
            is_new,
            reads_on,
        },
    )
}

fn locks() -> impl Strategy<Value = Operation> {
    let family = select(vec![LockFamily::Range, LockFamily::Flock]);
    prop_oneof![
        (open(), owner(), lock_kind(), range()).prop_map(|(open, owner, kind, range)| GetLock {
            open,
            owner,
            kind,
            range
        }
        .into()),
        (open(), owner(), family, lock_kind(), range(), any::<bool>(), taking()).prop_map(
            |(open, owner, family, kind, range, wait, taking)| {
                SetLock { open, owner, family, kind, range, wait, taking }.into()
            }
        ),
    ]
}

fn accessed() -> impl Strategy<Value = Accessed> {
    (file(), timestamp()).prop_map(|(file, ctime)| Accessed { file, ctime })
}
