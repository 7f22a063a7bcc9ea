//! What is answered from memory, on the thread that read the request: nothing here sends a message, and only
//! what is not leased has the asker looked at in `/proc`, unless he has missed a file. `None` means that the request takes the usual way.
//!
//! Whether the asker may look, the kernel has decided before it asks, by the attributes and access control
//! lists that were answered to it in the same system call.

use std::time::Duration;

use bytes::Bytes;
use mfs::clock::since_boot;
use mfs::telemetry::metrics::{MOUNT_CACHE_HITS, MOUNT_CACHE_MISSES};
use mfs::types::op::Entry;
use mfs::types::{Attr, Errno, FileId, FileKind, FileName, InodeNo, LockOwner, NodeId, XattrName};

use super::MountedFs;
use super::attributes::unlabelled;
use super::backing::Backing;
use super::cache::{NamedAt, NodeCache, Permission, Reached};
use super::handle_map::{Fh, OpenedHere};
use super::inode_map::Subject;
use super::listing::Page;
use super::missed::Use;
use super::process::Asker;
use super::rights::is_allowed;
use super::selection::STATS_XATTR;

/// How long the kernel may believe a node's name at the top. Nodes come and go seldom; who uses one that has left the
/// cluster is told so by the node, not by its name.
const NODE_NAME: Duration = Duration::from_secs(1);

/// What a program may do that others may not (capabilities(7)).
pub(super) const CAPABILITY_XATTR: &[u8] = b"security.capability";

/// How the names of access control lists begin (acl(5)).
const ACL_XATTRS: &[u8] = b"system.posix_acl_";

/// How long the kernel may believe the answer to a lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Believed {
    /// The attributes.
    pub attr: Duration,
    /// The name. It cannot be taken back: the kernel would wait for requests that wait for others who do the same.
    pub name: Duration,
}

/// A kind of request that may be answered from memory; its position among the values of the metrics.
#[derive(Debug, Clone, Copy)]
pub(super) enum Ask {
    Lookup,
    GetAttr,
    ReadLink,
    GetXattr,
    ListXattr,
    OpenDir,
    Open,
    Read,
}

// === impl Believed ===

impl Believed {
    /// It asks again each time.
    pub const NOTHING: Self = Self { attr: Duration::ZERO, name: Duration::ZERO };

    /// How long both, for answers with room for one time only.
    pub fn both(self) -> Duration {
        self.name.min(self.attr)
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// [`Self::lookup`] of what is remembered, and how long the kernel may believe it.
    pub fn known_entry(
        &self,
        asker: Asker,
        parent: InodeNo,
        name: &FileName,
    ) -> Option<Result<(Attr, Believed), Errno>> {
        let at_once = |attr| Some(Ok((attr, Believed::NOTHING)));
        if let Some(point) = self.known_point(parent, name) {
            return at_once(point);
        }
        let subject = self.inodes.find(parent)?;
        let (node, file, home) = match &subject {
            Subject::Top => {
                let attr = self.known_node(asker, name)?;
                let is_magic = attr.ino == Subject::Magic.number();
                let is_node = attr.kind == FileKind::Directory && !is_magic;
                let name = if is_node { NODE_NAME } else { Duration::ZERO };
                return Some(Ok((attr, Believed { name, ..Believed::NOTHING })));
            }
            Subject::Magic | Subject::Link { .. } => return None,
            Subject::NodeRoot(_) | Subject::File { .. } => self.at_home(&subject)?,
        };
        let parent_there = Reached { home, file: &file };
        // Attributes that are not remembered are not lent. Asked for them, the home would take back what is kept back there.
        let cache = self.cache.node(node);
        let before = |ino| {
            self.attr_before((node, ino))
                .or_else(|| self.attr_lingering(asker, (node, ino)))
                .or_else(|| cache.attr_to_find(since_boot(), ino))
        };
        let look =
            |cache: &NodeCache, now| cache.entry_or(now, asker.uid, (parent_there, name), before);
        let found = counted(Ask::Lookup, &cache, look)?;
        if matches!(subject, Subject::NodeRoot(_)) {
            self.note_point(node, name, &found);
        }
        Some(found.map(|entry| self.believe(asker, (parent, name), (node, &cache), entry)))
    }

    /// Gives the kernel a file that is remembered, and says how long it may believe what it is given.
    pub(super) fn believe(
        &self,
        asker: Asker,
        (parent, name): (InodeNo, &FileName),
        (node, cache): (NodeId, &NodeCache),
        entry: Entry,
    ) -> (Attr, Believed) {
        let home = entry.attr.ino;
        let attr = self.admit_at(asker, (parent, name), node, entry);
        if attr.kind != FileKind::Directory && self.inodes.is_beside(attr.ino) {
            return (attr, Believed::NOTHING); // it serves one rename(2) alone (`last_found`)
        }
        self.trust((parent, name), (node, cache), home, attr)
    }

    /// Says how long the kernel may believe a file that it is given now, by its number at its home.
    pub(super) fn trust(
        &self,
        (parent, name): (InodeNo, &FileName),
        (node, cache): (NodeId, &NodeCache),
        home: InodeNo,
        attr: Attr,
    ) -> (Attr, Believed) {
        let is_followed = attr.kind == FileKind::Directory
            && self.inodes.is_at(attr.ino, parent, name)
            && !self.is_looking()
            && !self.moves.is_unsettled(since_boot(), (parent, name));
        let is_found = is_followed || matches!(attr.kind, FileKind::Regular | FileKind::Symlink);
        let at = is_found.then(|| self.named_at(parent, name)).flatten();
        let followed_in = at.as_ref().filter(|_| is_followed).map(|at| at.home);
        let found = at.map_or(Duration::ZERO, |at| cache.let_find(since_boot(), home, at));
        let name = match followed_in {
            Some(parent) if found.is_zero() => cache.follow(since_boot(), parent, home),
            Some(_) | None => found,
        };
        // The answer to a lookup has room for one number: where programs see another one, the kernel asks for it.
        let may_lend = attr.ino == self.inodes.shown(attr.ino) && !self.is_read_past(&attr);
        match may_lend.then(|| cache.lend(since_boot(), home, attr.ino)).flatten() {
            Some((latest, time)) => {
                if latest.size < attr.size {
                    self.inodes.may_end_at(attr.ino, latest.size);
                }
                let attr = Attr { ino: attr.ino, ..latest };
                let time = self.believed_for((node, home), &attr, time);
                (attr, Believed { attr: time, name })
            }
            None => (attr, Believed { name, ..Believed::NOTHING }),
        }
    }

    /// The same for what was just made. On the own node a file is looked up once more when it is done: what is written there
    /// takes back what was leased, and by that look it is found out what is worth remembering.
    ///
    /// If the kernel has the file already it believes the answer to this question whatever it was told since (fs/fuse/dir.c,
    /// `create_new_entry`): so for no time.
    pub(super) fn trust_made(
        &self,
        at: (InodeNo, &FileName),
        node: NodeId,
        (home, is_new): (InodeNo, bool),
        attr: Attr,
    ) -> (Attr, Believed) {
        let cache = self.cache.node(node);
        let is_own_file = attr.kind != FileKind::Directory && self.is_used_directly(attr.ino);
        if is_own_file && let Some((_, parent)) = self.home_of(at.0) {
            cache.missed(since_boot(), parent, |missed, _| missed.note_made(home));
        }
        if !is_new || is_own_file {
            return (attr, Believed::NOTHING);
        }
        // Beside others its name could only be followed (`cache::followed`), and who removes it, as one that is a lock, would wait.
        let is_remembered =
            || self.home_of(at.0).is_some_and(|(_, parent)| cache.file_of(parent, at.1).is_some());
        if attr.kind == FileKind::Directory && !is_remembered() {
            return (attr, Believed::NOTHING);
        }
        self.trust(at, (node, &cache), home, attr)
    }

    /// A name in a directory of a node.
    fn named_at(&self, parent: InodeNo, name: &FileName) -> Option<NamedAt> {
        let (_, home) = self.home_of(parent)?;
        Some(NamedAt { parent, home, name: name.clone() })
    }

    /// The home of a file or directory, its id and its number there.
    pub(super) fn at_home(&self, subject: &Subject) -> Option<(NodeId, FileId, InodeNo)> {
        match subject {
            Subject::NodeRoot(node) => {
                let (file, home) = self.cache.node(*node).root()?;
                Some((*node, file, home))
            }
            Subject::File { node, file, home } => Some((*node, file.clone(), *home)),
            Subject::Top | Subject::Magic | Subject::Link { .. } => None,
        }
    }

    /// The same without its id.
    pub(super) fn home_of(&self, ino: InodeNo) -> Option<(NodeId, InodeNo)> {
        let (node, _, home) = self.at_home(&self.inodes.find(ino)?)?;
        Some((node, home))
    }

    /// [`Self::getattr`] of what is remembered, and of what is the mount's own, and how long the kernel may believe
    /// it.
    pub fn known_attr(&self, ino: InodeNo) -> Option<(Attr, Duration)> {
        let subject = self.inodes.find(ino)?;
        let (node, home) = match &subject {
            // Of what it says only the number of nodes ever changes.
            Subject::Top => return Some((self.synthetic_attr(&subject), NODE_NAME)),
            Subject::Magic | Subject::Link { .. } => {
                return Some((self.synthetic_attr(&subject), Duration::ZERO));
            }
            Subject::NodeRoot(node) => (*node, self.cache.node(*node).root()?.1),
            Subject::File { node, home, .. } => (*node, *home),
        };
        let (attr, time) =
            counted(Ask::GetAttr, &self.cache.node(node), |cache, now| cache.lend(now, home, ino))?;
        self.inodes.saw(ino, &attr);
        let attr = Attr { ino, ..attr };
        let time = self.believed_for((node, home), &attr, time);
        Some((attr, time))
    }

    /// How long the kernel may believe attributes that were asked for: as if it had asked once more, where a lease has come with them.
    pub fn lend_if_held(&self, attr: Attr) -> (Attr, Duration) {
        let lend = |(node, home)| {
            let (cache, now) = (self.cache.node(node), since_boot());
            if self.is_read_past(&attr) {
                return None;
            }
            let (held, time) = cache.lend(now, home, attr.ino)?;
            let is_same = Attr { ino: attr.ino, ..held } == attr;
            is_same.then(|| self.believed_for((node, home), &attr, time))
        };
        let time = self.home_of(attr.ino).and_then(lend).unwrap_or_default();
        (attr, time)
    }

    /// [`Self::known_attr`] of a directory, for a kernel that only checks whether the asker may use names in it.
    pub(super) fn known_permissions(&self, asker: Asker, ino: InodeNo) -> Option<(Attr, Duration)> {
        let Subject::File { node, home, .. } = self.inodes.find(ino)? else { return None };
        let (cache, now) = (self.cache.node(node), since_boot());
        let (attr, may_pass) = cache.attr_to_check(now, home)?;
        let only_checks = asker.only_uses_names() || may_pass && asker.is_checked();
        only_checks.then_some((Attr { ino, ..attr }, Duration::ZERO))
    }

    /// [`Self::readlink`] of what is remembered.
    pub fn known_target(&self, ino: InodeNo) -> Option<Bytes> {
        let Subject::File { node, home, .. } = self.inodes.find(ino)? else { return None };
        let look = |cache: &NodeCache, now| cache.target(now, home);
        counted(Ask::ReadLink, &self.cache.node(node), look)
    }

    /// [`Self::getxattr`] of what is remembered, and of what has none.
    pub fn known_xattr(
        &self,
        asker: Asker,
        ino: InodeNo,
        name: &XattrName,
    ) -> Option<Result<Bytes, Errno>> {
        let of_call = || self.acl_of_call(asker, ino, name);
        let known = || self.remembered_xattr(asker, ino, name).or_else(of_call);
        self.unless_doubtful((asker, ino), Use::Xattr, known)
    }

    fn remembered_xattr(
        &self,
        asker: Asker,
        ino: InodeNo,
        name: &XattrName,
    ) -> Option<Result<Bytes, Errno>> {
        let (node, home) = match self.inodes.find(ino)? {
            Subject::Top if &name.as_bytes()[..] == STATS_XATTR => return None,
            Subject::Top | Subject::Magic | Subject::Link { .. } => {
                return Some(Err(Errno::NoData));
            }
            Subject::NodeRoot(node) => (node, self.cache.node(node).root()?.1),
            Subject::File { node, home, .. } => (node, home),
        };
        // The kernel asks before it writes, or gives it another owner.
        let is_new = || self.nodes.local(node).is_some_and(|local| local.is_new(home));
        let has_none =
            || self.cache.behind.lacks((node, home), CAPABILITY_XATTR) || self.is_unmade(ino);
        if &name.as_bytes()[..] == CAPABILITY_XATTR && (is_new() || has_none()) {
            return Some(Err(Errno::NoData));
        }
        // It asks before each change of a name by who does not own the directory.
        let is_acl = name.as_bytes().starts_with(ACL_XATTRS);
        let had_none =
            || self.attr_before((node, home)).is_some_and(|before| before.xattrs.lacks_acls());
        if is_acl && (had_none() || self.cache.node(node).lacks_acls(since_boot(), home)) {
            return Some(Err(Errno::NoData));
        }
        let look = |cache: &NodeCache, now| cache.xattr(now, asker.uid, home, name);
        let value = counted(Ask::GetXattr, &self.cache.node(node), look)?;
        Some(value.map_err(|errno| unlabelled(name, errno)))
    }

    /// [`Self::listxattr`] of what is remembered.
    pub fn known_xattr_names(&self, asker: Asker, ino: InodeNo) -> Option<Bytes> {
        let Subject::File { node, home, .. } = self.inodes.find(ino)? else { return None };
        // Another node lets nobody but root have capabilities.
        let is_privileged = asker.uid == 0 || self.nodes.local(node).is_some();
        let look = |cache: &NodeCache, now| cache.xattr_names(now, home, is_privileged);
        let known = || counted(Ask::ListXattr, &self.cache.node(node), look);
        self.unless_doubtful((asker, ino), Use::Other, known)
    }

    /// [`Self::opendir`] of a directory all of whose names are remembered, or that the asker may list for what its
    /// remembered mode says alone: its home is told when it is listed. Some directories are opened all the time and
    /// never listed, as those of locales are by every program that starts.
    pub fn known_directory(&self, asker: Asker, ino: InodeNo) -> Option<Fh> {
        let (node, file, home) = self.at_home(&self.inodes.find(ino)?)?;
        let cache = self.cache.node(node);
        let attr = counted(Ask::OpenDir, &cache, |cache, now| {
            let attr = cache.attr(now, home);
            let directory = Reached { home, file: &file };
            let is_listed = || cache.listing(now, asker.uid, directory).is_some();
            let may_list = attr.as_ref().is_some_and(|attr| is_allowed(attr, asker, false))
                && cache.permits(now, asker.uid, home, Permission::Read);
            (may_list && self.handles.has_room(node, home) || is_listed()).then_some(attr)
        })?;
        let is_for_all = attr.as_ref().is_some_and(|attr| is_allowed(attr, asker, false));
        let here = OpenedHere::new(file, asker, attr);
        // By the time that its home is told he may have other groups, or be gone.
        let here = if is_for_all { here } else { here.by(asker.caller()) };
        self.open_here((node, home), ino, here).map(|(fh, _)| fh)
    }

    /// [`Self::readdir`] as far as it was fetched already, or is remembered.
    pub fn known_page(&self, asker: Asker, ino: InodeNo, fh: Fh, offset: u64) -> Option<Page> {
        let handle = self.handles.find(fh)?;
        let open = handle.as_open()?;
        let (mut page, from) = self.begin_page(ino, offset);
        let mut listed = open.listing.try_lock().ok()?;
        listed.turn_to(offset);
        let (from, keeping) = (from?, self.begin_keeping(ino, fh, offset));
        let is_known = self.go_on(open, asker, &mut listed, from, &mut page);
        self.end_keeping(ino, keeping, is_known.then_some(&listed));
        if is_known && page.entries.is_empty() {
            self.has_listed_all(ino, fh);
        }
        is_known.then_some(page)
    }

    /// Whether a descriptor may be closed without anything to be done: nobody has a lock that would go with it, and it was
    /// for reading and its attributes are remembered still, or all that was written is in the own node's file, or may go
    /// home later.
    pub fn known_flush(&self, fh: Fh, owner: LockOwner) -> bool {
        if self.is_open_unmade(fh) {
            return true;
        }
        let Some(handle) = self.handles.find(fh) else { return false };
        let Some(open) = handle.as_open() else { return false };
        let is_own = matches!(open.backing, Backing::Local(_));
        self.cache.behind.unlock((open.node, open.home), owner);
        if self.handles.may_lock(open.ino, owner) || open.beside.try_lock().is_err() {
            return false;
        }
        if open.access.writes() {
            let key = (open.node, open.home);
            let is_deferred = || {
                open.writes_behind
                    && self.cache.node(open.node).is_deferring(since_boot())
                    && !self.conflicts.is_owing(fh, key)
            };
            let is_done = (is_own || is_deferred()) && !self.backlog.has(key);
            if is_done && !is_own {
                self.closes_kept(open);
            }
            return is_done;
        }
        if let Backing::Local(local) = &open.backing {
            self.cache.node(open.node).note_read(open.home);
            self.note_own_access(local, open);
        }
        !self.is_refresh_due(open)
    }

    /// A node's name at the top, which is the same for every asker.
    fn known_node(&self, asker: Asker, name: &FileName) -> Option<Attr> {
        let of_process = ["here", "home", "lastexec", "selected"];
        if of_process.iter().any(|other| name.as_bytes() == other.as_bytes()) {
            return None;
        }
        self.lookup_top(asker, name).ok()
    }
}

/// Looks at what is remembered of a node that grants leases, and counts whether it was there.
pub(super) fn counted<T>(
    ask: Ask,
    cache: &NodeCache,
    look: impl FnOnce(&NodeCache, Duration) -> Option<T>,
) -> Option<T> {
    if !cache.is_granting() {
        return None;
    }
    let found = look(cache, since_boot());
    let counter = if found.is_some() { &MOUNT_CACHE_HITS } else { &MOUNT_CACHE_MISSES };
    counter.add_one(ask as usize);
    found
}
