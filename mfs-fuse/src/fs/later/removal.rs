//! Removing a file or an empty directory without waiting for its home.
//!
//! A directory is empty for programs as soon as the removals in it are answered. Its own is asked for when those are done, so
//! if one of them is refused, so are those of all directories above it.

use std::sync::Arc;

use mfs::client::Answered;
use mfs::clock::since_boot;
use mfs::types::op::{self, Call, Entry};
use mfs::types::{Caller, DataVersion, FileId, FileKind, FileName, InodeNo};

use super::{Part, UnderWay};
use crate::fs::MountedFs;
use crate::fs::backing::{Backing, Origin};
use crate::fs::cache::{Changing, Deferred, NamedAt, NodeCache, Reached};
use crate::fs::inode_map::Subject;
use crate::fs::process::Asker;

/// A file of more bytes waits for no batch: its room may be needed for what is written next.
const SMALL: u64 = 1 << 20;

/// A removal that a program is answered for.
#[derive(Debug)]
struct Removal {
    under_way: UnderWay,
    deferred: Deferred,
    unnaming: Changing,
    backing: Backing,
    asker: Asker,
    caller: Caller,
    /// The directory that it is in.
    parent: FileId,
    name: FileName,
    /// What loses its name.
    entry: Entry,
}

// === impl MountedFs ===

impl MountedFs {
    /// [`Self::unlink`] of what may be done later: gives what is to be waited for by nobody. `None`: it takes the usual way.
    pub fn unlink_later(
        self: &Arc<Self>,
        asker: Asker,
        parent: InodeNo,
        name: &FileName,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let removal = self.begin_removal(asker, (parent, name), |_, Entry { attr, .. }| {
            // Who restores a job removes sockets that are to stay (`bound`). By another name others may be looking at a file.
            !matches!(attr.kind, FileKind::Directory | FileKind::Socket) && attr.nlink == 1
        })?;
        let fs = Arc::clone(self);
        Some(async move {
            let (Entry { file, attr }, change) = (&removal.entry, &removal.under_way.change);
            if attr.size <= SMALL {
                removal.under_way.due(async {}).await;
            }
            let unlink = op::Unlink {
                parent: removal.parent.clone(),
                name: removal.name.clone(),
                known: vec![file.clone()],
                returns: fs.forgo_handle((change.directory.0, attr.ino)),
                seen: Some(DataVersion::of(attr)),
                linked: false,
            };
            removal.ask(&fs, unlink).await;
        })
    }

    /// The same of [`Self::rmdir`].
    pub fn rmdir_later(
        self: &Arc<Self>,
        asker: Asker,
        parent: InodeNo,
        name: &FileName,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let removal =
            self.begin_removal(asker, (parent, name), |cache, Entry { file, attr }| {
                // A mount point would be refused.
                attr.owns_name
                    && cache.is_cleared(since_boot(), asker.uid, Reached { home: attr.ino, file })
            })?;
        let fs = Arc::clone(self);
        Some(async move {
            let (Entry { file, attr }, change) = (&removal.entry, &removal.under_way.change);
            let inside = fs.cache.later.inside((change.directory.0, attr.ino));
            fs.clear_on(&removal.caller, parent, Some(attr.ino));
            inside.done().await;
            let (parent, name) = (removal.parent.clone(), removal.name.clone());
            let remove = op::RemoveDir { parent, name, known: vec![file.clone()], late: true };
            removal.ask(&fs, remove).await;
        })
    }

    /// Takes a name out of what is remembered, if that may be done later to what it leads to.
    fn begin_removal(
        &self,
        asker: Asker,
        (parent, name): (InodeNo, &FileName),
        may: impl FnOnce(&NodeCache, &Entry) -> bool,
    ) -> Option<Removal> {
        let Subject::File { node, file: directory, home } = self.inodes.find(parent)? else {
            return None;
        };
        let at = Reached { home, file: &directory };
        let (cache, now) = (self.cache.node(node), since_boot());
        if !cache.removes_later(now, asker.uid, at) {
            return None;
        }
        let (file, removed) = cache.file_of(home, name)?;
        let attr =
            cache.attr_if_held(now, removed).or_else(|| self.attr_before((node, removed)))?;
        let named = NamedAt { parent, home, name: name.clone() };
        let backing = self.nodes.backing_of(node, &directory).ok()?;
        if !matches!(backing, Backing::Remote(_))
            || !cache.believed_elsewhere(removed, &named).is_empty()
        {
            return None;
        }
        let under_way = self.begin_later((node, home), Part::Name(name.clone()), Some(removed))?;
        if under_way.change.before.as_ref().is_some_and(|before| !cache.agrees(asker.uid, before)) {
            return None;
        }
        // Leases count from here on: a home that has asked for one before was not told to wait for this.
        let entry = Some(Entry { file, attr }).filter(|entry| may(&cache, entry))?;
        let deferred =
            Deferred::removal(&cache, since_boot(), at, name, (entry.file.clone(), removed))?;
        let unnaming = Changing::begin_unnaming(Arc::clone(&cache), removed);
        cache.has_renamed(removed, &named, None);
        let caller = asker.caller();
        Some(Removal {
            under_way,
            deferred,
            unnaming,
            backing,
            asker,
            caller,
            parent: directory,
            name: named.name,
            entry,
        })
    }
}

// === impl Removal ===

impl Removal {
    /// Has the home do it.
    async fn ask(self, fs: &MountedFs, call: impl Call<Output = ()>) {
        // Who has asked may have ended.
        let origin = Origin::of(self.asker.detached(), &self.caller);
        let answer = self.backing.call_leased(&origin, call).await;
        self.unnaming.end(since_boot(), &Answered { changed: Vec::new(), ..answer.clone() });
        self.deferred.end(since_boot(), &answer, None);
        if let Err(errno) = answer.result {
            fs.has_not_done(&self.under_way.change, errno);
        }
    }
}
