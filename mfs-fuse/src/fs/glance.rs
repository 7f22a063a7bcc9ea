//! What this node's own files say (dfsa=1), looked at on the thread that read the request: a hand-over to other
//! threads and back would take ten times as long. Only what says that it needs a turn (`turns`) may wait. `None` means that the
//! request takes the usual way.
//!
//! As with what is remembered (`known`), the kernel has decided whether the asker may look. What is looked at again
//! and again is remembered, too, while mfsd promises to say when it changes: a directory that many names are looked up
//! in is listed there, as if it were another node's (`ahead`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mfs::clock::{since_boot, unix_seconds};
use mfs::failpoint::{self, Point};
use mfs::types::op::{self, Entry, Operation, Outcome};
use mfs::types::{
    Access, Attr, Errno, FileId, FileKind, FileName, InodeNo, NodeId, OpenFlags, StatFs, XattrName,
};

use super::ahead::Missed;
use super::backing::Backing;
use super::handle_map::{Leaving, OpenFile};
use super::inode_map::Subject;
use super::io::{Opened, is_due};
use super::known::{Believed, CAPABILITY_XATTR};
use super::listing::SMALL_DIRECTORY;
use super::local::Local;
use super::missed::Use;
use super::process::Asker;
use super::rights::{is_allowed, plain_caller};
use super::{MountedFs, Place};

/// For so long after a change a directory is hardly written to its disk yet, and so in memory (`dirty_writeback_centisecs`).
const JUST_CHANGED: Duration = Duration::from_secs(5);

// === impl MountedFs ===

impl MountedFs {
    /// [`Self::lookup`] by what is remembered, or by a look, and how long the kernel may believe it.
    pub fn entry_at_once(
        &self,
        asker: Asker,
        parent: InodeNo,
        name: &FileName,
    ) -> Option<Result<(Attr, Believed), Errno>> {
        if self.bound.is_gone(parent, name) {
            return None;
        }
        if let Some(unmade) = self.entry_unmade(asker, parent, name) {
            return Some(Ok((unmade, Believed::NOTHING)));
        }
        let is_true = |known: &Result<(Attr, Believed), Errno>| {
            known.as_ref().map_or(true, |(attr, _)| !self.is_read_past(attr))
        };
        let known = self.known_entry(asker, parent, name).filter(is_true);
        known.or_else(|| self.seen_entry(asker, parent, name))
    }

    /// [`Self::getattr`] by what is remembered, or by a look, and how long the kernel may believe it.
    pub fn attr_at_once(&self, asker: Asker, ino: InodeNo) -> Option<(Attr, Duration)> {
        if let Some(unmade) = self.attr_unmade(asker, ino) {
            return Some(unmade);
        }
        if self.is_doubtful(ino) {
            if self.has_missed(asker) || !self.sees_names(ino) {
                return None;
            }
            // Without a lease they are true for this moment alone.
            if self.is_doubtful(ino) {
                return self.seen_attr(ino);
            }
        }
        let is_again = || self.has_missed(asker) && !self.inodes.is_directory(ino);
        failpoint::reach(Point::Undoubted, || if is_again() { "Again" } else { "" });
        let known = self.known_attr(ino).filter(|(attr, _)| !self.is_read_past(attr));
        let known = known
            .or_else(|| self.seen_attr(ino))
            .or_else(|| self.attr_meanwhile(asker, ino))
            .or_else(|| self.known_permissions(asker, ino))
            .or_else(|| self.attr_of_call(asker, ino))?;
        self.cares_since(asker, ino, Use::Attributes); // as in `unless_doubtful`
        Some(known)
    }

    /// [`Self::readlink`] by what is remembered, or by a look.
    pub fn target_at_once(&self, asker: Asker, ino: InodeNo) -> Option<Bytes> {
        let known = || self.known_target(ino).or_else(|| self.seen_target(ino));
        self.unless_doubtful((asker, ino), Use::Other, known)
    }

    /// [`Self::open`] of a file of this node for reading.
    pub fn open_at_once(
        &self,
        asker: Asker,
        ino: InodeNo,
        access: Access,
        flags: OpenFlags,
    ) -> Option<Opened> {
        let Subject::File { node, file, home } = self.inodes.find(ino)? else { return None };
        let local = self.nodes.local(node)?;
        if access != Access::Read || !local.serves(&file) {
            return None;
        }
        // Groups and privileges are looked up where they are known to be needed. Who is refused without them takes the usual way.
        let known = self.cache.node(node).attr_if_held(since_boot(), home);
        let is_plain = known.is_none_or(|attr| is_allowed(&attr, asker, false));
        let caller = if is_plain { plain_caller(asker) } else { asker.caller() };
        let open = local.new_open();
        local.open_at_once(&caller, &op::Open::new(file.clone(), open, access, flags), home)?;
        self.has_opened(asker);
        let place = Place { node, file, home, backing: Backing::Local(local), is_root: false };
        Some(self.opened(caller, (ino, FileKind::Regular), place, open, (access, flags)))
    }

    /// [`Self::release`] of a file of this node that was open for reading; `false` if it is still to be done.
    pub fn release_at_once(&self, leaving: &Leaving) -> bool {
        let Some(open) = leaving.as_open() else { return false };
        match (&open.backing, open.number()) {
            (Backing::Local(local), Some(number)) if local.release_at_once(number) => {
                self.lock_waiters.wake(open.ino);
                true
            }
            _ => false,
        }
    }

    /// [`Self::lookup`] in a directory of this node, and how long the kernel may believe it: not at all.
    fn seen_entry(
        &self,
        asker: Asker,
        parent: InodeNo,
        name: &FileName,
    ) -> Option<Result<(Attr, Believed), Errno>> {
        let subject = self.inodes.find(parent)?;
        let (Subject::File { node, .. } | Subject::NodeRoot(node)) = subject else { return None };
        let cache = self.cache.node(node);
        let home = match subject {
            Subject::File { home, .. } => Some(home),
            _ => cache.root().map(|(_, home)| home),
        };
        let found = self.seen(&subject, name);
        let is_makers = |home: &InodeNo| {
            let Some(Ok(Entry { attr, .. })) = &found else { return false };
            cache
                .missed(since_boot(), *home, |missed, _| missed.take_makers_look(attr.ino))
                .is_some()
        };
        // Where it counts as missed.
        let home = home.filter(|home| !is_makers(home));
        // The usual way lists the directory then.
        if let Some(home) = home.filter(|_| self.own(&subject).is_some()) {
            if cache.is_walked(since_boot(), home) {
                cache.missed(since_boot(), home, Missed::hasten);
            }
            if cache.is_listing_due(home) {
                return None;
            }
        }
        let found = found?;
        if matches!(subject, Subject::NodeRoot(_)) {
            self.note_point(node, name, &found);
        }
        let entry = match found {
            Ok(entry) => entry,
            Err(errno) => return Some(Err(errno)),
        };
        // The usual way asks for a lease then.
        let passed = home.filter(|_| entry.attr.kind == FileKind::Directory);
        if passed.and_then(|home| cache.missed(since_boot(), home, Missed::add_pass)).is_some() {
            return None;
        }
        home.and_then(|home| cache.missed(since_boot(), home, Missed::add));
        Some(Ok((self.admit_at(asker, (parent, name), node, entry), Believed::NOTHING)))
    }

    /// What a name in a directory of this node leads to at this moment.
    pub(super) fn seen(
        &self,
        directory: &Subject,
        name: &FileName,
    ) -> Option<Result<Entry, Errno>> {
        let (_, local, parent) = self.own(directory)?;
        let lookup = op::Lookup { parent, name: name.clone(), keep: false };
        match local.glance(&Operation::Lookup(lookup))? {
            Ok(Outcome::Entry(entry)) => Some(Ok(entry)),
            Ok(_) => None,
            // It is gone, or has another id by now.
            Err(Errno::Stale) => None,
            Err(errno) => Some(Err(errno)),
        }
    }

    /// [`Self::getattr`] of a file of this node, and how long the kernel may believe it: not at all.
    fn seen_attr(&self, ino: InodeNo) -> Option<(Attr, Duration)> {
        let subject = self.inodes.find(ino)?;
        let (node, local, file) = self.own(&subject)?;
        let open = match self.open_of(ino, false) {
            Some((Backing::Local(_), open)) => Some(open),
            _ => None,
        };
        let get = Operation::GetAttr(op::GetAttr { file, open });
        if let Subject::File { home, .. } = subject {
            let (now, cache) = (since_boot(), self.cache.node(node));
            // The usual way begins one then.
            if cache.misses_session(now) {
                return None;
            }
            // What is remembered is looked at for its time of access alone, which no listing would spare.
            if cache.attr_if_held(now, home).is_none()
                && let Some(at) = cache.believed(home).first()
            {
                // The usual way lists the directory then.
                if cache.is_listing_due(at.home) {
                    return None;
                }
                cache.missed(now, at.home, Missed::add);
            }
        }
        let Ok(Outcome::Attr(attr)) = local.glance(&get)? else { return None };
        if matches!(subject, Subject::NodeRoot(_)) {
            self.nodes.saw_root(node, attr.clone());
        } else {
            self.inodes.saw(ino, &attr);
        }
        // The usual way asks for a lease then.
        let cache = self.cache.node(node);
        let is_due = cache.has_names_of(attr.ino)
            && cache.missed(since_boot(), attr.ino, Missed::add_look).is_some();
        (!is_due).then_some((Attr { ino, ..attr }, Duration::ZERO))
    }

    /// [`Self::readlink`] of a link of this node.
    fn seen_target(&self, ino: InodeNo) -> Option<Bytes> {
        let Subject::File { node, file, .. } = self.inodes.find(ino)? else { return None };
        match self.nodes.local(node)?.glance(&Operation::ReadLink(op::ReadLink { file }))? {
            Ok(Outcome::Target(target)) => Some(target),
            _ => None,
        }
    }

    /// [`Self::statfs`] of a file of this node. To be called with a turn.
    pub fn seen_statfs(&self, ino: InodeNo) -> Option<StatFs> {
        let (_, local, file) = self.own(&self.inodes.find(ino)?)?;
        match local.glance(&op::StatFsOf { file }.into())? {
            Ok(Outcome::StatFs(figures)) => Some(figures),
            _ => None,
        }
    }

    /// Whether the capabilities of a file of this node are asked for, and it is seen to have none. What is being written is not
    /// remembered, and the kernel asks anew with the first write after each stat(2). To be called with a turn.
    pub fn is_seen_to_lack(&self, ino: InodeNo, name: &XattrName) -> bool {
        if name.as_bytes() != CAPABILITY_XATTR || self.is_doubtful(ino) {
            return false;
        }
        let own = self.inodes.find(ino).and_then(|subject| self.own(&subject));
        own.is_some_and(|(_, local, file)| {
            let get = op::GetXattr { file, name: name.clone() };
            local.glance(&get.into()) == Some(Err(Errno::NoData))
        })
    }

    /// Whether a directory is this node's, and listed in less time than it is worth to hand that to other threads: it is small, and in
    /// memory since it was just changed. Any other is left to those threads, which are waited for with a deadline.
    pub fn is_soon_listed(&self, ino: InodeNo) -> bool {
        let own = self.inodes.find(ino).and_then(|subject| self.own(&subject));
        own.and_then(|(_, local, file)| local.attr_at_a_glance(&file)).is_some_and(|attr| {
            let age = unix_seconds().cast_signed().abs_diff(attr.ctime.seconds);
            attr.size <= SMALL_DIRECTORY && age <= JUST_CHANGED.as_secs()
        })
    }

    /// Whether a file is this node's, and used directly.
    pub fn is_used_directly(&self, ino: InodeNo) -> bool {
        self.inodes.find(ino).is_some_and(|subject| self.own(&subject).is_some())
    }

    /// Whether programs may just be reading a file of this node without the mount, so that its time of access may be
    /// another one than is remembered.
    pub(super) fn is_read_past(&self, attr: &Attr) -> bool {
        attr.kind == FileKind::Regular
            && is_due(attr)
            && self.handles.is_open(attr.ino)
            && self.is_used_directly(attr.ino)
    }

    /// A file or directory of this node may have been read without mfsd. What is remembered stays, with the time of access that
    /// is seen now: no answer would bring the lease back.
    pub(super) fn note_own_access(&self, local: &Local, open: &OpenFile) {
        let cache = self.cache.node(open.node);
        let Some(known) = cache.attr_if_held(since_boot(), open.home).filter(is_due) else {
            return;
        };
        let seen = self.id_of(open).and_then(|file| {
            local.glance(&Operation::GetAttr(op::GetAttr { file, open: open.number() }))
        });
        match seen {
            Some(Ok(Outcome::Attr(seen))) => cache.note_atime(&known, seen.atime),
            _ => self.note_access(open),
        }
    }

    /// A file of this node that can be had directly, and the way to it.
    fn own(&self, subject: &Subject) -> Option<(NodeId, Arc<Local>, FileId)> {
        let (Subject::File { node, .. } | Subject::NodeRoot(node)) = subject else { return None };
        let local = self.nodes.local(*node)?;
        let file = match subject {
            Subject::File { file, .. } => file.clone(),
            _ => local.root_id()?.clone(),
        };
        let is_served = matches!(subject, Subject::NodeRoot(_)) || local.serves(&file);
        is_served.then_some((*node, local, file))
    }
}
