//! `SameCall`: attributes without a lease serve the rest of the system call that they were asked for.
//!
//! The kernel may not believe those, so right after each LOOKUP it asks for them again, and then for the access control list unless the
//! caller owns the file (fs/fuse/dir.c, `fuse_permission`). On a file system of which nothing is leased that is three messages for
//! each name of a path. But what the first answer said was true within the call, which is all that one machine promises.
//!
//! Calls have no numbers, and the next one may have the same arguments. So each answer serves one question of either kind, which a call
//! asks at once; and it is of a file whose name the kernel does not believe either, so that the next call looks that up again.
//! docs/SEMANTICS.md says where that is not enough.
//!
//! Lock order: its locks are leaves.

use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;
use mfs::clock::since_boot;
use mfs::lease::Stamp;
use mfs::sync::Mutex;
use mfs::types::{Attr, Errno, FileKind, InodeNo, XattrName, Xattrs};

use super::MountedFs;
use super::by_thread::ByThread;
use super::inode_map::Subject;
use super::pages::Key;
use super::process::Asker;

/// How soon the kernel asks, unless the machine is very busy. A call that fails asks nothing, and leaves its answer behind.
const SOON: Duration = Duration::from_millis(100);

/// For so many calls a directory counts as one of which nothing is leased. Then it is asked for again, which may bring the lease on its
/// permissions (`cache::permissions`): that spares the LOOKUP, too.
const CALLS: u8 = 16;

/// Most directories of which that is remembered; then all are forgotten.
const MOST_DIRECTORIES: usize = 4_096;

/// Of one mount.
#[derive(Debug, Default)]
pub(super) struct SameCall {
    told: ByThread<Told>,
    /// By the kernel's numbers, with the calls that are left.
    unleased: Mutex<HashMap<InodeNo, u8>>,
}

/// What a thread was answered last.
#[derive(Debug)]
struct Told {
    /// With the kernel's number.
    attr: Attr,
    asked: Asked,
    /// The system call, with its arguments.
    call: String,
    at: Duration,
    /// The first question that it may serve.
    next: Question,
}

/// The file that a home was asked about, and when.
pub(super) type Asked = (Key, Stamp);

/// What the kernel asks of a file that it has found, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Question {
    Attributes,
    Acl,
}

// === impl SameCall ===

impl SameCall {
    /// Whether a directory is one of which nothing is leased, for one more call.
    fn take_call(&self, directory: InodeNo) -> bool {
        let mut unleased = self.unleased.lock();
        let Some(left) = unleased.get_mut(&directory) else { return false };
        *left -= 1;
        if *left == 0 {
            unleased.remove(&directory);
        }
        true
    }

    fn note_unleased(&self, directory: InodeNo) {
        let mut unleased = self.unleased.lock();
        if unleased.len() >= MOST_DIRECTORIES {
            unleased.clear();
        }
        unleased.insert(directory, CALLS);
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// A thread is about to be answered a LOOKUP, of which the kernel believes nothing.
    pub(super) fn note_found_unleased(&self, asker: Asker, asked: Asked, attr: &Attr) {
        let is_directory = attr.kind == FileKind::Directory;
        if attr.kind == FileKind::Regular || is_directory && self.same_call.take_call(attr.ino) {
            self.note_told(asker, asked, attr, Question::Attributes);
        }
    }

    /// To be taken before the attributes of a file are asked for. Of a node's root those are told that were seen last.
    pub(super) fn about_to_ask(&self, ino: InodeNo) -> Option<Asked> {
        let Subject::File { node, home, .. } = self.inodes.find(ino)? else { return None };
        (!self.is_used_directly(ino)).then(|| ((node, home), self.cache.node(node).stamp()))
    }

    /// A thread is about to be answered a GETATTR that has come without an open.
    pub(super) fn note_told_attr(
        &self,
        asker: Asker,
        asked @ ((node, home), _): Asked,
        attr: &Attr,
    ) {
        if !self.cache.node(node).is_unleased(since_boot(), home) {
            return;
        }
        if attr.kind == FileKind::Directory {
            self.same_call.note_unleased(attr.ino);
        }
        if asker.uid != attr.uid {
            self.note_told(asker, asked, attr, Question::Acl);
        }
    }

    /// [`Self::getattr`] of what the thread has just found, and how long the kernel may believe it: not at all.
    pub(super) fn attr_of_call(&self, asker: Asker, ino: InodeNo) -> Option<(Attr, Duration)> {
        let attr = self.take_told(asker, ino, Question::Attributes)?;
        // The kernel may have been told of more bytes since, and would cut mappings short.
        let is_in_use = attr.kind == FileKind::Regular && self.handles.is_open(ino);
        (!is_in_use).then_some((attr, Duration::ZERO))
    }

    /// [`Self::getxattr`] likewise, of an access control list.
    pub(super) fn acl_of_call(
        &self,
        asker: Asker,
        ino: InodeNo,
        name: &XattrName,
    ) -> Option<Result<Bytes, Errno>> {
        let is_acl = &name.as_bytes()[..] == Xattrs::ACL;
        let Attr { xattrs, .. } = is_acl.then(|| self.take_told(asker, ino, Question::Acl))??;
        let list = xattrs.value(Xattrs::ACL).cloned().map(Ok);
        list.or_else(|| xattrs.lacks(Xattrs::ACL).then_some(Err(Errno::NoData)))
    }

    fn note_told(&self, asker: Asker, asked: Asked, attr: &Attr, next: Question) {
        let call = asker.call_by_path();
        let told =
            call.map(|call| Told { attr: attr.clone(), asked, call, at: since_boot(), next });
        self.same_call.told.renew(asker.tid, |last| *last = told);
    }

    fn take_told(&self, asker: Asker, ino: InodeNo, question: Question) -> Option<Attr> {
        let Told { attr, asked, call, at, next } =
            self.same_call.told.renew(asker.tid, Option::take)?;
        let (now, (key, stamp)) = (since_boot(), asked);
        // A lease may have come and gone, under which the kernel has asked nothing.
        let is_true = attr.ino == ino
            && next <= question
            && now < at + SOON
            && self.cache.node(key.0).is_undisturbed(now, stamp, key.1)
            && !self.backlog.has(key)
            && asker.call_by_path().as_ref() == Some(&call);
        if is_true && question == Question::Attributes {
            let told = Told { attr: attr.clone(), asked, call, at, next: Question::Acl };
            self.same_call.told.renew(asker.tid, |last| *last = Some(told));
        }
        is_true.then_some(attr)
    }
}
