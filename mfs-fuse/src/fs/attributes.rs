//! What files say of themselves: attributes, extended attributes, access, figures of file systems.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mfs::clock::since_boot;
use mfs::types::op;
use mfs::types::{
    AccessMode, Attr, Errno, InodeNo, SetAttr, SetXattrMode, StatFs, XattrName, Xattrs,
};

use super::handle_map::{Fh, OpenFile};
use super::inode_map::Subject;
use super::known::CAPABILITY_XATTR;
use super::missed::Use;
use super::selection::SELECT_XATTR;
use super::{MountedFs, Place, Request, acl};

/// Longest that `df` of a path inside a node waits for that node, before it shows nothing of it.
const STATFS_PATIENCE: Duration = Duration::from_secs(2);

/// Longest that a path waits for the attributes of the root of a node that was heard of lately.
const ROOT_PATIENCE: Duration = Duration::from_millis(100);

// === impl MountedFs ===

impl MountedFs {
    /// Attributes of a file. Those of the top never wait for a node, and those of node roots for a moment at most.
    pub async fn getattr(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
        fh: Option<Fh>,
    ) -> Result<Attr, Errno> {
        self.getattr_after(request, ino, fh, false).await
    }

    /// The same. `were_sought`: they were not remembered a moment ago, and would have been told if they had been. An answer may have
    /// brought them since.
    pub(super) async fn getattr_after(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
        fh: Option<Fh>,
        were_sought: bool,
    ) -> Result<Attr, Errno> {
        let is_new = self.make_file(request.asker, ino).await?;
        let subject = self.subject(ino)?;
        self.lease_again(request, &subject);
        let (node, home, file) = match subject {
            Subject::File { node, file, home } => {
                let has_waited = self.settle_later(request.asker, (node, home)).await?;
                // What was made or written tells them, too, be that by a close just before; and so does the directory.
                let was_kept = self.cache.behind.has((node, home));
                let is_told = self.write_kept_to_look(request.asker, (node, home)).await?
                    || was_kept
                    || is_new
                    || has_waited
                    || self.lists_around(request, (node, home)).await;
                if (is_told || were_sought)
                    && let Some(attr) = self.cache.node(node).attr_if_held(since_boot(), home)
                    && (is_told || !self.is_read_past(&Attr { ino, ..attr.clone() }))
                {
                    self.inodes.saw(ino, &attr);
                    return Ok(Attr { ino, ..attr });
                }
                (node, home, self.current_id(&request.origin(), ino, file).await)
            }
            Subject::NodeRoot(node) => {
                if self.nodes.is_root_due(node) {
                    let refreshed = self.refresh_root(request.clone(), node);
                    // Names there may be remembered: the kernel alone decides then who may use them.
                    if self.cache.node(node).is_valid(since_boot()) {
                        let _ = tokio::time::timeout(ROOT_PATIENCE, refreshed).await; // it goes on
                    }
                }
                return Ok(self.synthetic_attr(&subject));
            }
            Subject::Top | Subject::Magic | Subject::Link { .. } => {
                return Ok(self.synthetic_attr(&subject));
            }
        };
        // fstat(2) comes without the open it was called on, but an unlinked file is reached only through
        // one; any does, since attributes need no permission on the file itself.
        let cache = self.cache.node(node);
        loop {
            let given = fh.and_then(|fh| self.handles.find(fh)).filter(|given| given.is_at_home());
            let handle = given.or_else(|| self.handles.any_of(ino, false));
            let (backing, open) = match handle.as_deref().and_then(|h| h.as_open()) {
                Some(open) => (open.backing.clone(), open.number()),
                None => (self.nodes.backing_of(node, &file)?, None),
            };
            let file = file.clone();
            let stamp = cache.stamp();
            let answer = backing.call_leased(&request.origin(), op::GetAttr { file, open }).await;
            cache.note_attr(since_boot(), stamp, &answer);
            match answer.result {
                // Its owner closed it meanwhile, and before the close was sent it left the table: what is
                // found there now is another one, or none.
                Err(Errno::BadF)
                    if open.is_some() && !handle.is_some_and(|h| self.handles.holds(ino, &h)) => {}
                Err(Errno::Stale) if let Some(attr) = self.last_seen(ino) => return Ok(attr),
                // The home is back, and has not all of the file yet.
                Ok(_) if self.backlog.has((node, home)) => {
                    self.settle_closed(request.asker, (node, home)).await?;
                }
                answer => {
                    let attr = answer?;
                    self.inodes.saw(ino, &attr);
                    return Ok(Attr { ino, ..attr });
                }
            }
        }
    }

    /// Changes attributes.
    pub async fn setattr(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
        fh: Option<Fh>,
        set: SetAttr,
    ) -> Result<Attr, Errno> {
        // The kernel has asked for the attributes just before it changes a length.
        if fh.is_none() && set.size.is_none() {
            self.find_again(request, ino).await?;
        }
        let origin = request.origin();
        let place = self.place(&origin, ino, Errno::Perm).await?;
        let handle = fh.and_then(|fh| self.handles.find(fh));
        let given = handle.as_deref().and_then(|h| h.as_open()).filter(|o| o.access.writes());
        let change = op::SetAttributes {
            file: place.file,
            open: given.and_then(OpenFile::number),
            set,
            seen: None,
        };
        let backing = given.map_or(&place.backing, |o| &o.backing);
        let key = (place.node, place.home);
        self.bring_home_before(key, &change.set).await;
        // Not with a length: the kernel holds back what was stored then.
        if change.set.is_undone_by_writing() && change.set.size.is_none() {
            self.write_pages(request.asker, key).await?;
        }
        // Nothing was written yet, so it was not known whether that may be kept back. Only who has opened it tells that.
        if let Some(writer) = self.handles.any_of(ino, true)
            && let Some(open) = writer.as_open()
            && open.writes_behind
            && !open.job.is_known()
            && open.caller().pid == request.caller.pid
        {
            Self::know_job(open, request.asker);
            if let Some(attr) = self.set_later(request.asker, ino, &change.set) {
                return Ok(attr);
            }
        }
        self.follow_given_up(request.asker, key).await?;
        let is_cut = match handle.as_ref().filter(|_| given.is_some()) {
            Some(handle) => self.cut_with_kept(request.asker, handle, &change.set).await?,
            None => false,
        };
        if is_cut {
            self.cache.pages.changed(key);
            if change.set.size == Some(0) {
                self.conflicts.settle(key);
            }
        }
        if is_cut || self.set_with_kept(request, key, &change.set).await? {
            return match self.cache.node(place.node).attr_if_held(since_boot(), place.home) {
                Some(attr) => {
                    self.inodes.saw(ino, &attr);
                    Ok(Attr { ino, ..attr })
                }
                None => self.getattr(request, ino, None).await,
            };
        }
        self.settle_closed(request.asker, key).await?;
        if let Some(open) = given.filter(|_| change.set.size.is_some()) {
            self.confirm_locks(request.asker, open).await?;
        }
        let before = self.cache.node(key.0).attr_if_held(since_boot(), key.1).map(|attr| attr.size);
        let own = self.change(place.node, place.home);
        let file = (place.node, &change.file);
        let mut answer = self.call_to_change(file, backing, &origin, change.clone()).await;
        if answer.result == Err(Errno::Stale) && given.is_none() {
            // Unlinked but open: fchmod(2) and its like come without the open; the kernel has checked that
            // the caller may.
            if let Some((backing, open)) = self.open_of(ino, change.set.size.is_some()) {
                answer = backing
                    .call_leased(&origin, op::SetAttributes { open: Some(open), ..change.clone() })
                    .await;
            }
        }
        own.end_attr(since_boot(), &answer);
        match (change.set.size, &answer.result) {
            (Some(size), Ok(attr)) if before != Some(size) && attr.size == size => {
                self.cache.pages.resized(key, attr);
            }
            (Some(_), _) => self.cache.pages.changed(key),
            (None, _) => {}
        }
        let instead = |attr| Ok(Self::change_removed(attr, &change.set));
        let attr = self.or_removed(request, ino, answer.result, instead)?;
        if change.set.size == Some(0) {
            self.conflicts.settle(key);
        }
        if place.is_root {
            self.nodes.saw_root(place.node, attr.clone());
        } else {
            self.inodes.saw(ino, &attr);
        }
        Ok(self.believed_anyhow(request, key, Attr { ino, ..attr }).await)
    }

    /// Whether the caller may.
    pub async fn access(
        &self,
        request: &Request,
        ino: InodeNo,
        mode: AccessMode,
    ) -> Result<(), Errno> {
        if !matches!(self.subject(ino)?, Subject::File { .. } | Subject::NodeRoot(_)) {
            let refused = mode.contains(AccessMode::WRITE) && request.caller.uid != 0;
            return if refused { Err(Errno::Access) } else { Ok(()) };
        }
        let origin = request.origin();
        let place = self.place(&origin, ino, Errno::Access).await?;
        place.backing.call(&origin, op::CheckAccess { file: place.file, mode }).await
    }

    /// Figures of the file system that holds a file; of the top at once.
    pub async fn statfs(&self, request: &Request, ino: InodeNo) -> Result<StatFs, Errno> {
        let origin = request.origin();
        if matches!(self.subject(ino)?, Subject::Top | Subject::Magic | Subject::Link { .. }) {
            return Ok(Self::statfs_top());
        }
        let answer = tokio::time::timeout(STATFS_PATIENCE, async {
            let place = self.place(&origin, ino, Errno::Io).await?;
            place.backing.call(&origin, op::StatFsOf { file: place.file }).await
        });
        match answer.await.unwrap_or(Err(Errno::TimedOut)) {
            // Of a directory that was removed while somebody stood in it: those of its node.
            Err(Errno::Stale) if let Subject::File { node, .. } = self.subject(ino)? => {
                let root = self.node_root(&origin, node).await?;
                root.backing.call(&origin, op::StatFsOf { file: root.file }).await
            }
            answer => answer,
        }
    }

    /// Value of an extended attribute.
    pub async fn getxattr(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
        name: XattrName,
    ) -> Result<Bytes, Errno> {
        match self.subject(ino)? {
            Subject::Top => return Self::getxattr_top(name.as_bytes()).map(Bytes::from),
            Subject::Magic | Subject::Link { .. } => return Err(Errno::NoData),
            Subject::NodeRoot(_) | Subject::File { .. } => {
                self.find_to_check(request, ino, Use::Xattr).await?
            }
        }
        let origin = request.origin();
        let place = self.place(&origin, ino, Errno::NoData).await?;
        let mut value = self.ask_xattr(request, &place, &name).await;
        // What is kept back takes them away.
        if value.is_ok()
            && &name.as_bytes()[..] == CAPABILITY_XATTR
            && self.cache.behind.has((place.node, place.home))
        {
            self.write_kept_for(request.asker, (place.node, place.home), None).await?;
            value = self.ask_xattr(request, &place, &name).await;
        }
        if value == Err(Errno::Stale) && self.is_to_be_linked(request.asker, ino) {
            return Err(Errno::NoData); // the LINK will say that it is gone
        }
        let value = self.or_removed(request, ino, value, |_| Err(Errno::NoData));
        value.map_err(|errno| unlabelled(&name, errno))
    }

    /// Asks the home of a file for an extended attribute, and remembers the answer.
    pub(super) async fn ask_xattr(
        &self,
        request: &Request,
        place: &Place,
        name: &XattrName,
    ) -> Result<Bytes, Errno> {
        let cache = self.cache.node(place.node);
        let stamp = cache.stamp();
        let get = op::GetXattr { file: place.file.clone(), name: name.clone() };
        let answer = place.backing.call_leased(&request.origin(), get).await;
        cache.note_xattr(since_boot(), stamp, place.home, name, &answer);
        answer.result
    }

    /// Sets an extended attribute.
    pub async fn setxattr(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
        name: XattrName,
        value: Bytes,
        mode: SetXattrMode,
    ) -> Result<(), Errno> {
        if ino == InodeNo::ROOT && &name.as_bytes()[..] == SELECT_XATTR {
            return self.select(request.asker, &value);
        }
        let minimal = acl::as_mode(&name, &value);
        if let Some(permissions) = minimal
            && let Some(done) = self.chmod_kept(request, ino, permissions).await
        {
            return done;
        }
        self.find_again(request, ino).await?;
        let origin = request.origin();
        let place = self.place(&origin, ino, Errno::Perm).await?;
        self.bring_home(place.node, place.home).await;
        // What is written after it takes a file's capabilities away.
        if &name.as_bytes()[..] == CAPABILITY_XATTR {
            self.write_pages(request.asker, (place.node, place.home)).await?;
        }
        self.write_kept_for(request.asker, (place.node, place.home), None).await?;
        let set = op::SetXattr { file: place.file.clone(), name, value, mode };
        let own = self.change(place.node, place.home);
        let answer = place.backing.call_leased(&origin, set).await;
        // An answer of before may have said meanwhile that the file has none.
        self.cache.behind.changes((place.node, place.home));
        own.end(since_boot(), &answer);
        answer.result?;
        if minimal.is_some() {
            self.has_set_minimal_list(request.asker, ino);
        }
        self.touch_root(request, &place);
        Ok(())
    }

    /// Names of the extended attributes, each ended by a NUL (listxattr(2)).
    pub async fn listxattr(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
    ) -> Result<Bytes, Errno> {
        if !matches!(self.subject(ino)?, Subject::File { .. } | Subject::NodeRoot(_)) {
            return Ok(Bytes::new());
        }
        self.find_again(request, ino).await?;
        let origin = request.origin();
        let place = self.place(&origin, ino, Errno::Perm).await?;
        if !self.cache.behind.lacks((place.node, place.home), CAPABILITY_XATTR) {
            self.write_kept_for(request.asker, (place.node, place.home), None).await?;
        }
        let cache = self.cache.node(place.node);
        let stamp = cache.stamp();
        let answer = place.backing.call_leased(&origin, op::ListXattr { file: place.file }).await;
        let leases = answer.leases;
        let names = self.or_removed(request, ino, answer.result, |_| Ok(Vec::new()))?;
        let list: Vec<u8> =
            names.iter().flat_map(|name| name.as_bytes().iter().copied().chain([0])).collect();
        // Of these the kernel does not know who may see them.
        if !names.iter().any(|name| name.as_bytes().starts_with(Xattrs::TRUSTED)) {
            cache.note_xattr_names(since_boot(), stamp, place.home, &list, leases);
        }
        Ok(list.into())
    }

    /// Removes an extended attribute.
    pub async fn removexattr(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
        name: XattrName,
    ) -> Result<(), Errno> {
        self.find_again(request, ino).await?;
        let origin = request.origin();
        let place = self.place(&origin, ino, Errno::Perm).await?;
        self.bring_home(place.node, place.home).await;
        let is_capability = &name.as_bytes()[..] == CAPABILITY_XATTR;
        let remove = op::RemoveXattr { file: place.file.clone(), name };
        let own = self.change(place.node, place.home);
        let answer = place.backing.call_leased(&origin, remove).await;
        own.end(since_boot(), &answer);
        // The kernel asks for this in the name of whoever is about to write the file, cut it or give it away (fs/attr.c,
        // `setattr_prepare`). He need not be let: the home's kernel does the same with that change.
        if is_capability && answer.result == Err(Errno::Perm) && !request.asker.may_remove_xattr() {
            return Ok(());
        }
        answer.result?;
        self.touch_root(request, &place);
        Ok(())
    }
}

/// What is said of an extended attribute that a file does not have. Who hears that there are no labels at all does not
/// ask for that of the next file (coreutils, `getfilecon_cache`).
pub(super) fn unlabelled(name: &XattrName, errno: Errno) -> Errno {
    match errno {
        Errno::NoData if &name.as_bytes()[..] == Xattrs::LABEL => Errno::OpNotSupp,
        errno => errno,
    }
}
