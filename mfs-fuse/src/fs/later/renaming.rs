//! Renaming a file without waiting for its home, within or between directories in which names may be changed later.
//!
//! What was written to the file goes home first: if this machine fails, the name leads to the old file or to the whole new one. A home
//! that is away is waited for (`insisting`), since the file may be what a program has saved; it then refuses to move or replace what
//! others have made meanwhile.

use std::sync::Arc;

use mfs::client::Answered;
use mfs::clock::since_boot;
use mfs::types::op::{self, Entry};
use mfs::types::{
    Attr, Caller, DataVersion, FileId, FileKind, FileName, InodeNo, NodeId, RenameFlags,
};
use mfs::wire::features;

use super::insisting::Insisting;
use super::{Part, SMALL, UnderWay};
use crate::fs::MountedFs;
use crate::fs::backing::{Backing, Origin};
use crate::fs::cache::{Changing, Deferred, NamedAt, NodeCache, Reached};
use crate::fs::inode_map::Subject;
use crate::fs::process::Asker;
use crate::fs::remote::Remote;

/// One of the two names.
#[derive(Debug)]
struct End {
    directory: FileId,
    at: NamedAt,
    /// The file that loses it.
    entry: Option<Entry>,
}

/// A renaming that a program is answered for. Of each pair the first is about the old name.
#[derive(Debug)]
struct Renaming {
    node: NodeId,
    remote: Remote,
    asker: Asker,
    caller: Caller,
    ends: [End; 2],
    /// What is remembered of their files is not used.
    unnamings: Vec<Changing>,
    deferred: [Deferred; 2],
    /// Last: who waits for these finds all else done.
    under_way: [UnderWay; 2],
}

// === impl MountedFs ===

impl MountedFs {
    /// [`Self::rename`] of what may be done later: gives what is to be waited for by nobody. `None`: it takes the usual way.
    pub fn rename_later(
        self: &Arc<Self>,
        asker: Asker,
        [from, to]: [(InodeNo, &FileName); 2],
        flags: RenameFlags,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let Subject::File { node, file, .. } = self.inodes.find(from.0)? else { return None };
        let cache = self.cache.node(node);
        let is_plain = RenameFlags::NOREPLACE.contains(flags) && !self.is_looking();
        if !is_plain || !cache.has(features::RENAMES) {
            return None;
        }
        let ends = [self.end_at(asker, node, from)?, self.end_at(asker, node, to)?];
        let Ok(Backing::Remote(remote)) = self.nodes.backing_of(node, &file) else { return None };
        let [source, target] = &ends;
        let moved = source.entry.as_ref()?.attr.ino;
        // What is replaced is removed, and must have the version that the home will find.
        let may_replace = |replaced: &Entry| {
            flags.is_empty()
                && replaced.attr.ino != moved
                && cache.removes_later(since_boot(), asker.uid, target.reached())
                && cache.attr_if_held(since_boot(), replaced.attr.ino).is_some()
        };
        if !target.entry.as_ref().is_none_or(may_replace) || self.backlog.has((node, moved)) {
            return None;
        }
        let under_way = [self.begin_at(asker, node, source)?, self.begin_at(asker, node, target)?];
        // Leases count from here on: a home that has asked for one before was not told to wait for this.
        let deferred = Deferred::renaming(&cache, since_boot(), ends.each_ref().map(End::named))?;
        let unnamings = unname(&cache, &ends);
        if let Some(replaced) = &target.entry {
            cache.has_renamed(replaced.attr.ino, &target.at, None);
        }
        cache.has_renamed(moved, &source.at, Some(&target.at));
        self.inodes.renamed(from, to, false);
        self.last_found.renamed(from, to, false);
        self.has_changed_name(asker);
        let caller = asker.caller();
        let renaming =
            Renaming { node, remote, asker, caller, ends, unnamings, deferred, under_way };
        Some(renaming.run(Arc::clone(self)))
    }

    /// A name in a directory of this node where it may be changed later, as far as that and its file are concerned.
    fn end_at(
        &self,
        asker: Asker,
        of: NodeId,
        (parent, name): (InodeNo, &FileName),
    ) -> Option<End> {
        let Subject::File { node, file: directory, home } = self.inodes.find(parent)? else {
            return None;
        };
        let (cache, now) = (self.cache.node(node), since_boot());
        if node != of || !cache.makes_later(now, asker.uid, Reached { home, file: &directory }) {
            return None;
        }
        let at = NamedAt { parent, home, name: name.clone() };
        let Some((file, ino)) = cache.file_of(home, name) else {
            return Some(End { directory, at, entry: None });
        };
        let kept = || self.cache.behind.attr_beside((node, ino), SMALL);
        let attr = cache.attr_if_held(now, ino).or_else(kept).filter(has_one_plain_name)?;
        let is_only_there = cache.believed_elsewhere(ino, &at).is_empty();
        is_only_there.then_some(End { directory, at, entry: Some(Entry { file, attr }) })
    }

    fn begin_at(&self, asker: Asker, node: NodeId, end: &End) -> Option<UnderWay> {
        let unnamed = end.entry.as_ref().map(|entry| entry.attr.ino);
        let under_way =
            self.begin_later((node, end.at.home), Part::Name(end.at.name.clone()), unnamed)?;
        let before = under_way.change.before.as_ref();
        before.is_none_or(|it| self.cache.node(node).agrees(asker.uid, it)).then_some(under_way)
    }
}

// === impl End ===

impl End {
    fn reached(&self) -> Reached<'_> {
        Reached { home: self.at.home, file: &self.directory }
    }

    fn named(&self) -> (Reached<'_>, &FileName, Option<&Entry>) {
        (self.reached(), &self.at.name, self.entry.as_ref())
    }
}

// === impl Renaming ===

impl Renaming {
    /// Has the home do it.
    async fn run(mut self, fs: Arc<MountedFs>) {
        let (node, cache, [source, target]) = (self.node, fs.cache.node(self.node), &self.ends);
        let Some(moved) = source.entry.as_ref() else { return };
        let replaced = target.entry.as_ref().map(|entry| &entry.attr);
        if replaced.is_none_or(|attr| attr.size <= SMALL) {
            let [first, second] = &self.under_way;
            tokio::select! {
                () = first.due(async {}) => {}
                () = second.change.wanted.notified() => {}
            }
        }
        // Who has asked may have ended.
        let origin = Origin::of(self.asker.detached(), &self.caller);
        let insisting = Insisting::new(&self.remote, origin, &source.directory, &self.under_way);
        let key = (node, moved.attr.ino);
        let written = async {
            fs.accesses.settle(key).await;
            fs.write_kept(key).await;
            fs.backlog.settle(key).await;
        };
        insisting.on(written).await;
        // Anew: nothing would be remembered of the answer to a change that those writes have overlapped.
        for meanwhile in self.unnamings.drain(..) {
            meanwhile.end(since_boot(), &Answered::without(Ok(())));
        }
        let unnamings = unname(&cache, &self.ends);
        let entries = || self.ends.iter().filter_map(|end| end.entry.as_ref());
        let rename = op::Rename {
            parent: source.directory.clone(),
            name: source.at.name.clone(),
            new_parent: target.directory.clone(),
            new_name: target.at.name.clone(),
            // No file is replaced but the known one.
            flags: RenameFlags::empty(),
            known: entries().map(|entry| entry.file.clone()).collect(),
            returns: replaced.is_some_and(|attr| fs.forgo_handle((node, attr.ino))),
            late: true,
            seen: replaced.map(DataVersion::of),
        };
        let answer = insisting.call(rename).await;
        for (unnaming, entry) in unnamings.into_iter().zip(entries()) {
            unnaming.end(since_boot(), &about(&answer, entry.attr.ino));
        }
        for ((deferred, end), file) in
            self.deferred.into_iter().zip(&self.ends).zip([None, Some(moved)])
        {
            deferred.end(since_boot(), &about(&answer, end.at.home), file);
        }
        if let Err(errno) = answer.result {
            self.under_way.iter().for_each(|under_way| fs.has_not_done(&under_way.change, errno));
        }
        fs.expire_unleased(&cache, moved.attr.ino, target.at.clone());
    }
}

/// Whether nobody comes to a file but through its directory, and it is nothing that a kernel keeps more of than a name. A mount point
/// would be refused.
fn has_one_plain_name(attr: &Attr) -> bool {
    matches!(attr.kind, FileKind::Regular | FileKind::Symlink) && attr.nlink == 1 && attr.owns_name
}

fn unname(cache: &Arc<NodeCache>, ends: &[End; 2]) -> Vec<Changing> {
    let files = ends.iter().filter_map(|end| end.entry.as_ref());
    files.map(|entry| Changing::begin_unnaming(Arc::clone(cache), entry.attr.ino)).collect()
}

/// An answer with the attributes of one file alone: they are remembered by the change of that file.
fn about(answer: &Answered<()>, ino: InodeNo) -> Answered<()> {
    let changed = answer.changed.iter().filter(|attr| attr.ino == ino).cloned().collect();
    Answered { changed, ..answer.clone() }
}
