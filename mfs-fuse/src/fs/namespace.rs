//! Names: finding, making, removing and moving them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mfs::clock::since_boot;
use mfs::types::op::{self, Call, DeviceNumber, Entry};
use mfs::types::{Attr, Errno, FileKind, FileName, InodeNo, Leases, NodeId, RenameFlags};

use super::ahead::Missed;
use super::backing::Backing;
use super::cache::{Changing, NamedAt};
use super::inode_map::Subject;
use super::known::Believed;
use super::process::Asker;
use super::write_back::is_away;
use super::{MountedFs, Place, Request};

/// Longest that a lookup waits for what is kept back of its file: else a silent home would be waited for twice.
const WRITE_PATIENCE: Duration = Duration::from_millis(500);

// === impl MountedFs ===

impl MountedFs {
    /// Finds a name in a directory and counts a lookup of it.
    pub async fn lookup(
        self: &Arc<Self>,
        request: &Request,
        parent: InodeNo,
        name: FileName,
    ) -> Result<(Attr, Believed), Errno> {
        if self.is_to_be_bound(request.asker, parent, &name).await {
            return Err(Errno::NoEnt);
        }
        if let Some((node, found)) = self.look_at_point(request, parent, &name).await {
            return Ok(self.give_found(request.asker, (parent, &name), node, found?));
        }
        let (origin, was_later) = (request.origin(), self.cache.later.is_any());
        let place = match self.subject(parent)? {
            Subject::Top => {
                let attr = self.lookup_top(request.asker, &name)?;
                return Ok((attr, Believed::NOTHING));
            }
            Subject::Magic => {
                let node = self.magic_node(request.asker, &name)?;
                self.node_root(&origin, node).await?
            }
            Subject::Link { .. } => return Err(Errno::NotDir),
            Subject::NodeRoot(_) | Subject::File { .. } => {
                self.place(&origin, parent, Errno::NotDir).await?
            }
        };
        self.lease_name(request, &place, &name);
        // What has gone home meanwhile was answered with the attributes.
        if (self.writes_named(request.asker, &place, &name).await? || was_later)
            && matches!(place.backing, Backing::Remote(_))
            && !self.has_missed(request.asker)
            && let Some(known) = self.known_entry(request.asker, parent, &name)
        {
            return known;
        }
        if self.waits_for_listing(request.asker, &place).await
            && let Some(known) = self.known_entry(request.asker, parent, &name)
        {
            return known;
        }
        if self.lists_for_name(request, parent, &place).await
            && let Some(known) = self.known_entry(request.asker, parent, &name)
        {
            return known;
        }
        let node = place.node;
        if let Some(acl) = self.cache.node(node).missing_acl(since_boot(), place.home)
            && let Err(errno) = self.ask_xattr(request, &place, &acl).await
            && is_away(errno)
        {
            return Err(errno);
        }
        let (stamp, is_remote) =
            (self.cache.node(node).stamp(), matches!(place.backing, Backing::Remote(_)));
        let entry = self.ask_where(request, place, (parent, &name)).await?;
        let asked = ((node, entry.attr.ino), stamp);
        let (attr, believed) = self.give_found(request.asker, (parent, &name), node, entry);
        if is_remote && believed == Believed::NOTHING && !self.has_missed(request.asker) {
            self.note_found_unleased(request.asker, asked, &attr);
        }
        Ok((attr, believed))
    }

    /// Takes home what is kept back of the file of a name, for which its home would recall the lease to answer a lookup. Whether
    /// it was leased so, and that is done.
    async fn writes_named(
        self: &Arc<Self>,
        asker: Asker,
        place: &Place,
        name: &FileName,
    ) -> Result<bool, Errno> {
        let file = self.cache.node(place.node).file_of(place.home, name);
        let key = file.map(|(_, home)| (place.node, home));
        let Some(key) = key.filter(|key| self.cache.behind.has(*key)) else { return Ok(false) };
        match tokio::time::timeout(WRITE_PATIENCE, self.write_kept_to_look(asker, key)).await {
            Ok(written) => written.map(|_| true),
            Err(_) => Ok(false), // it goes on
        }
    }

    /// Asks the home of a directory where a name leads to.
    pub(super) async fn ask_where(
        &self,
        request: &Request,
        mut place: Place,
        (parent, name): (InodeNo, &FileName),
    ) -> Result<Entry, Errno> {
        let cache = self.cache.node(place.node);
        let keep = self.has_missed(request.asker);
        let (stamp, answer) = loop {
            let stamp = cache.stamp();
            let lookup = op::Lookup { parent: place.file.clone(), name: name.clone(), keep };
            let answer = place.backing.call_leased(&request.origin(), lookup).await;
            if answer.result != Err(Errno::Stale) {
                break (stamp, answer);
            }
            // Who makes a name is not sent back to the beginning of its path if it cannot be looked up (fs/namei.c).
            match self.place(&request.origin(), parent, Errno::NotDir).await {
                Ok(other) if other.file != place.file => place = other,
                Ok(_) | Err(_) => break (stamp, answer),
            }
        };
        cache.note_lookup(since_boot(), stamp, place.reached(), name, &answer);
        let wanted = if answer.result.is_ok() { Leases::ATTRIBUTES } else { Leases::DIRECTORY };
        if matches!(place.backing, Backing::Remote(_)) && !answer.leases.contains(wanted) {
            cache.missed(since_boot(), place.home, Missed::discount);
        }
        self.cache.trim();
        if place.is_root {
            self.note_point(place.node, name, &answer.result);
        }
        answer.result.map_err(|errno| self.gone(&place, errno))
    }

    /// Gives the kernel what its home has just found.
    fn give_found(
        &self,
        asker: Asker,
        at: (InodeNo, &FileName),
        node: NodeId,
        entry: Entry,
    ) -> (Attr, Believed) {
        if self.has_missed(asker) {
            return (self.admit_at(asker, at, node, entry), Believed::NOTHING);
        }
        self.believe(asker, at, (node, &self.cache.node(node)), entry)
    }

    /// Makes a name, of the file `linked` at the node if it has one already.
    async fn make<C: Call<Output = Entry>>(
        self: &Arc<Self>,
        request: &Request,
        place: Place,
        (parent, name): (InodeNo, FileName),
        make: C,
        linked: Option<InodeNo>,
    ) -> Result<(Attr, Believed), Errno> {
        let change = match linked {
            Some(file) => Changing::begin_link(self.cache.node(place.node), place.reached(), file),
            None => self.change_name(&place, &name),
        };
        let locked = self.cache.pages.locked.hold(parent);
        let answer = place.backing.call_leased(&request.origin(), make).await;
        drop(locked);
        change.end_made(since_boot(), place.home, &name, &answer);
        let entry = answer.result.map_err(|errno| self.gone(&place, errno))?;
        self.touch_root(request, &place);
        let home = entry.attr.ino;
        let mut attr = self.admit(place.node, entry);
        if attr.kind == FileKind::Directory {
            self.inodes.place(attr.ino, parent, &name);
        }
        if linked.is_some() {
            attr = self.believed_anyhow(request, (place.node, home), attr).await;
        }
        self.has_changed_name(request.asker);
        Ok(self.trust_made((parent, &name), place.node, (home, linked.is_none()), attr))
    }

    /// Removes a name. The number of its file at the node, if that was known.
    async fn remove<C: Call<Output = ()>>(
        self: &Arc<Self>,
        request: &Request,
        place: &Place,
        (parent, name): (InodeNo, &FileName),
        remove: impl FnOnce(&Changing) -> C,
    ) -> Result<Option<InodeNo>, Errno> {
        let cache = self.cache.node(place.node);
        if cache.defers(since_boot(), request.asker.uid) {
            // This would cross the lease that is on its way, and void it.
            self.waits_for_listing(request.asker, place).await;
        }
        let removed = cache.file_of(place.home, name);
        if let Some((_, file)) = &removed {
            self.settle_later(request.asker, (place.node, *file)).await?;
        }
        let change = self.change_name(place, name);
        let remove = remove(&change);
        let locked = self.cache.pages.locked.hold(parent);
        let at = (place.node, &place.file);
        let answer = self.call_to_change(at, &place.backing, &request.origin(), remove).await;
        drop(locked);
        change.end_removed(since_boot(), place.home, name, &answer);
        answer.result.map_err(|errno| self.gone(place, errno))?;
        let removed = removed.map(|(_, file)| file);
        if let Some(file) = removed {
            cache.has_removed(since_boot(), file);
        }
        if let Some(file) = removed.or_else(|| cache.believed_at(place.home, name)) {
            let at = NamedAt { parent, home: place.home, name: name.clone() };
            self.has_moved_name(&cache, file, &at, None).await;
        }
        self.touch_root(request, place);
        self.has_removed_in(parent);
        self.lease_for_removals(request, parent, place).await;
        self.has_changed_name(request.asker);
        Ok(removed)
    }

    /// The directory in which a change is to be made. The top and `magic` are the mount's own: EPERM.
    async fn directory(&self, request: &Request, ino: InodeNo) -> Result<Place, Errno> {
        self.place(&request.origin(), ino, Errno::Perm).await
    }

    /// Target of a symbolic link.
    pub async fn readlink(&self, request: &Request, ino: InodeNo) -> Result<Bytes, Errno> {
        if let Subject::Link { target, .. } = self.subject(ino)? {
            return Ok(target.into_bytes().into());
        }
        self.find_again(request, ino).await?;
        let origin = request.origin();
        let place = self.place(&origin, ino, Errno::Inval).await?;
        let cache = self.cache.node(place.node);
        let stamp = cache.stamp();
        let answer = place.backing.call_leased(&origin, op::ReadLink { file: place.file }).await;
        cache.note_target(since_boot(), stamp, place.home, &answer);
        answer.result
    }

    /// Makes a regular file, FIFO, socket or device node.
    pub async fn mknod(
        self: &Arc<Self>,
        request: &Request,
        parent: InodeNo,
        name: FileName,
        kind: FileKind,
        mode: u16,
        device: DeviceNumber,
    ) -> Result<(Attr, Believed), Errno> {
        if kind == FileKind::Socket
            && let Some(there) = self.bind_again(request, parent, &name).await
        {
            return there;
        }
        let place = self.directory(request, parent).await?;
        let make =
            op::MakeNode { parent: place.file.clone(), name: name.clone(), kind, mode, device };
        self.make(request, place, (parent, name), make, None).await
    }

    /// Makes a directory.
    pub async fn mkdir(
        self: &Arc<Self>,
        request: &Request,
        parent: InodeNo,
        name: FileName,
        mode: u16,
    ) -> Result<(Attr, Believed), Errno> {
        let place = self.directory(request, parent).await?;
        let make = op::MakeDir { parent: place.file.clone(), name: name.clone(), mode };
        self.make(request, place, (parent, name), make, None).await
    }

    /// Makes a symbolic link.
    pub async fn symlink(
        self: &Arc<Self>,
        request: &Request,
        parent: InodeNo,
        name: FileName,
        target: Bytes,
    ) -> Result<(Attr, Believed), Errno> {
        let place = self.directory(request, parent).await?;
        let make = op::MakeSymlink { parent: place.file.clone(), name: name.clone(), target };
        self.make(request, place, (parent, name), make, None).await
    }

    /// Gives a file another name; EXDEV between nodes, as between file systems.
    pub async fn link(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
        parent: InodeNo,
        name: FileName,
    ) -> Result<(Attr, Believed), Errno> {
        if !self.has_found_to_link(request.asker, ino) {
            self.find_again(request, ino).await?;
        }
        let origin = request.origin();
        let file = self.place(&origin, ino, Errno::Perm).await?;
        let place = self.directory(request, parent).await?;
        if file.node != place.node {
            return Err(Errno::XDev);
        }
        if self.inodes.is_old(ino) {
            return Err(Errno::Stale); // its path leads to its new id
        }
        self.write_kept_for(request.asker, (file.node, file.home), None).await?;
        let link = op::Link { file: file.file, parent: place.file.clone(), name: name.clone() };
        self.make(request, place, (parent, name), link, Some(file.home)).await
    }

    /// Removes a name of something that is not a directory.
    pub async fn unlink(
        self: &Arc<Self>,
        request: &Request,
        parent: InodeNo,
        name: FileName,
    ) -> Result<(), Errno> {
        if self.keeps_socket(request.asker, parent, &name).await {
            return Ok(());
        }
        let origin = request.origin();
        let place = match self.subject(parent)? {
            Subject::Magic => {
                let node = self.magic_node(request.asker, &name)?;
                self.node_root(&origin, node).await?
            }
            _ => self.directory(request, parent).await?,
        };
        let (directory, removed) = (place.file.clone(), name.clone());
        let cache = self.cache.node(place.node);
        let linked = cache
            .file_of(place.home, &name)
            .and_then(|(_, file)| cache.attr_if_held(since_boot(), file))
            .is_some_and(|attr| attr.nlink > 1);
        let unlink = |change: &Changing| {
            let returns = change.victim().is_some_and(|home| self.forgo_handle((place.node, home)));
            op::Unlink {
                parent: directory,
                name: removed,
                known: change.known(),
                returns,
                seen: None,
                linked,
            }
        };
        self.remove(request, &place, (parent, &name), unlink).await.map(drop)
    }

    /// Removes an empty directory.
    pub async fn rmdir(
        self: &Arc<Self>,
        request: &Request,
        parent: InodeNo,
        name: FileName,
    ) -> Result<(), Errno> {
        let place = self.directory(request, parent).await?;
        let (directory, removed) = (place.file.clone(), name.clone());
        let remove = |change: &Changing| op::RemoveDir {
            parent: directory,
            name: removed,
            known: change.known(),
            late: false,
        };
        let removed = self.remove(request, &place, (parent, &name), remove).await?;
        self.clear_on(&request.caller, parent, removed);
        Ok(())
    }

    /// Renames as one step; EXDEV between nodes.
    pub async fn rename(
        self: &Arc<Self>,
        request: &Request,
        from: (InodeNo, FileName),
        to: (InodeNo, FileName),
        flags: RenameFlags,
    ) -> Result<(), Errno> {
        let source = self.directory(request, from.0).await?;
        let target = self.directory(request, to.0).await?;
        if source.node != target.node {
            return Err(Errno::XDev);
        }
        let exchange = flags.contains(RenameFlags::EXCHANGE);
        let kernels = ((from.0, &from.1), (to.0, &to.1));
        let (from, to) = ((source.home, &from.1), (target.home, &to.1));
        let cache = self.cache.node(source.node);
        // The kernel takes its belief in a name along to the new one.
        let [moved, other] = [from, to].map(|(home, name)| {
            cache
                .file_of(home, name)
                .map(|(_, file)| file)
                .or_else(|| cache.believed_at(home, name))
        });
        for file in [moved, other].into_iter().flatten() {
            self.accesses.settle((source.node, file)).await;
        }
        // After all that was answered of them: a directory is replaced only if it is empty, and leaves its parent only if it may be written.
        for file in other.into_iter().chain(moved.filter(|_| source.home != target.home)) {
            self.settle_later(request.asker, (source.node, file)).await?;
        }
        // A file that is put into its place is whole there, also if this machine fails now, as with `auto_da_alloc` of ext4(5).
        for file in moved.into_iter().chain(other.filter(|_| exchange)) {
            self.settle_closed(request.asker, (source.node, file)).await?;
        }
        let change = Changing::begin_rename(
            Arc::clone(&cache),
            (source.reached(), from.1),
            (target.reached(), to.1),
        );
        let replaced = change.victim().filter(|last| !exchange && other == Some(*last));
        let rename = op::Rename {
            parent: source.file.clone(),
            name: from.1.clone(),
            new_parent: target.file.clone(),
            new_name: to.1.clone(),
            flags,
            known: change.known(),
            returns: replaced.is_some_and(|home| self.forgo_handle((source.node, home))),
        };
        let parents = [kernels.0.0, kernels.1.0];
        let locked = parents.map(|parent| self.cache.pages.locked.hold(parent));
        let (at, origin) = ((source.node, &source.file), request.origin());
        let answer = self.call_to_change(at, &source.backing, &origin, rename).await;
        drop(locked);
        change.end_renamed(since_boot(), from, to, flags, &answer);
        self.has_renamed(request.asker, parents).await;
        answer.result.map_err(|errno| match self.gone(&source, errno) {
            Errno::Stale => Errno::Stale,
            _ => self.gone(&target, errno),
        })?;
        self.inodes.renamed(kernels.0, kernels.1, exchange);
        self.last_found.renamed(kernels.0, kernels.1, exchange);
        let at = |parent, (home, name): (InodeNo, &FileName)| NamedAt {
            parent,
            home,
            name: name.clone(),
        };
        let (from, to) = (at(kernels.0.0, from), at(kernels.1.0, to));
        if let Some(file) = other {
            self.has_moved_name(&cache, file, &to, exchange.then_some(&from)).await;
        }
        if let Some(file) = replaced.filter(|file| moved != Some(*file)) {
            cache.has_removed(since_boot(), file);
        }
        if let Some(file) = moved {
            self.has_moved_name(&cache, file, &from, Some(&to)).await;
        }
        for (file, at) in [(moved, to), (other.filter(|_| exchange), from)] {
            if let Some(file) = file.filter(|_| !answer.is_own) {
                self.expire_unleased(&cache, file, at);
            }
        }
        self.touch_root(request, &source);
        self.touch_root(request, &target);
        self.has_changed_name(request.asker);
        Ok(())
    }
}
