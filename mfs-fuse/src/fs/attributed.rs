//! Listings for the kernel with what it would ask for next (READDIRPLUS): so `ls -l`, and whoever uses the files that it
//! has listed, need not have each of them looked up.
//!
//! The kernel takes in what it is given as if it had looked it up. So an entry is counted when it is given, and only what
//! is true at that moment is: what is remembered under a lease, or seen on the own node. A page ends before the first of
//! which that cannot be said, unless it would be empty: then that one is looked up. For what follows the kernel asks again,
//! for the names alone unless somebody uses what they lead to.
//!
//! What it has already it would only forget something of (access control lists). So if it finds the files of a directory by
//! itself, it gets but the two names that every directory has, and goes on with names alone. So it does if they are not remembered: what is
//! seen of them it may not believe, and would look up again.

use std::sync::Arc;

use mfs::clock::since_boot;
use mfs::types::op::Entry;
use mfs::types::{Attr, Errno, FileKind, FileName, InodeNo, NodeId};

use super::ahead::Missed;
use super::cache::Reached;
use super::handle_map::Fh;
use super::inode_map::Subject;
use super::listing::{Page, PageEntry};
use super::process::Asker;
use super::{Believed, MountedFs, Request};

/// A stretch of a directory that is given to the kernel with attributes.
#[derive(Debug)]
pub struct AttributedPage {
    fs: Arc<MountedFs>,
    parent: InodeNo,
    uid: u32,
    /// What the first entry leads to, if it is none of the two that every directory has.
    first: Option<Found>,
    entries: Vec<PageEntry>,
    /// The offset after what it had at first.
    last: Option<u64>,
}

/// What the kernel is told of an entry.
#[derive(Debug)]
pub enum Found {
    /// What it leads to, counted as looked up, and how long the kernel may believe that.
    Counted(Attr, Believed),
    /// The number that programs see, and its kind. The kernel takes nothing in, and keeps what it has by that name.
    Name(InodeNo, FileKind),
}

// === impl MountedFs ===

impl MountedFs {
    /// What is known of a directory from an offset on, if that is anything.
    pub fn known_attributed(
        self: &Arc<Self>,
        asker: Asker,
        ino: InodeNo,
        fh: Fh,
        offset: u64,
    ) -> Option<AttributedPage> {
        let page = self.known_page(asker, ino, fh, offset)?;
        Some(AttributedPage::new(self, (asker, ino), page))
    }

    /// Lists a directory from an offset on, with attributes; `known` is what is known of it.
    ///
    /// # Errors
    /// Those of [`Self::readdir`].
    pub async fn readdir_attributed(
        self: &Arc<Self>,
        asker: Asker,
        (ino, fh): (InodeNo, Fh),
        mut offset: u64,
        mut known: Option<AttributedPage>,
    ) -> Result<AttributedPage, Errno> {
        loop {
            let mut page = match known.take() {
                Some(page) => page,
                None => {
                    let page = self.readdir(asker, ino, fh, offset).await?;
                    AttributedPage::new(self, (asker, ino), page)
                }
            };
            let mut beside = self.unfinished.beside.subscribe();
            while let Err((name, number, kind)) = page.find_first() {
                if self.is_listed_beside(ino) && beside.changed().await.is_ok() {
                    continue;
                }
                page.first = match self.lookup(&Request::of(asker), ino, name).await {
                    Ok((attr, believed)) => Some(Found::Counted(attr, believed)),
                    Err(Errno::NoEnt) => None,
                    // It has a name all the same.
                    Err(_) => Some(Found::Name(number, kind)),
                };
                if page.first.is_none() {
                    page.entries.remove(0);
                }
            }
            match page.last {
                // All were removed meanwhile.
                Some(last) if page.entries.is_empty() => offset = last,
                _ => return Ok(page),
            }
        }
    }

    /// What a name in a directory leads to, if that is known for sure.
    pub(super) fn listed(
        &self,
        uid: u32,
        parent: InodeNo,
        name: &FileName,
    ) -> Option<Result<Found, Errno>> {
        // What is mounted on these would go if the kernel were given anything else while their home is away.
        if let Some(point) = self.known_point(parent, name) {
            return Some(Ok(Found::Counted(point, Believed::NOTHING)));
        }
        let subject = self.inodes.find(parent)?;
        let (node, file, home) = self.at_home(&subject)?;
        let cache = self.cache.node(node);
        let directory = Reached { home, file: &file };
        let (entry, is_leased) = match cache.entry(since_boot(), uid, directory, name) {
            Some(entry) => (entry, true),
            // Who looks it up lists the directory then; the kernel would else ask for each of these again.
            None if cache.is_listing_due(home) || self.is_listed_beside(parent) => return None,
            None => {
                let seen = self.seen(&subject, name)?;
                cache.missed(since_boot(), home, Missed::add);
                (seen, false)
            }
        };
        if matches!(subject, Subject::NodeRoot(_)) {
            self.note_point(node, name, &entry);
        }
        Some(entry.map(|entry| {
            let home = entry.attr.ino;
            let attr = self.admit_listed((parent, name), node, entry);
            if !is_leased {
                return Found::Counted(attr, Believed::NOTHING);
            }
            let (attr, believed) = self.trust((parent, name), (node, &cache), home, attr);
            Found::Counted(attr, believed)
        }))
    }

    /// Whether more of a directory is on its way ([`Self::list_beside`]).
    fn is_listed_beside(&self, directory: InodeNo) -> bool {
        *self.unfinished.beside.borrow() == Some(directory)
    }

    /// Whether what the first name of a listing leads to is remembered, and so probably what the others do.
    fn are_remembered(&self, uid: u32, parent: InodeNo, entries: &[PageEntry]) -> bool {
        let first = || {
            let (name, ..) = entries.iter().find(|entry| !is_dot(&entry.0))?;
            let (node, file, home) = self.at_home(&self.inodes.find(parent)?)?;
            let (directory, name) =
                (Reached { home, file: &file }, FileName::parse(name.clone()).ok()?);
            self.cache.node(node).entry(since_boot(), uid, directory, &name)
        };
        first().is_some()
    }

    /// Whether the kernel finds the first file of a listing by itself, and so probably the others, with their attributes.
    fn are_found(&self, parent: InodeNo, entries: &[PageEntry]) -> bool {
        let is_file = |entry: &&PageEntry| entry.2 == FileKind::Regular;
        let Some((name, ..)) = entries.iter().find(is_file) else { return false };
        let (Some((node, home)), Ok(name)) = (self.home_of(parent), FileName::parse(name.clone()))
        else {
            return false;
        };
        let files = entries.iter().filter(|entry| !is_dot(&entry.0));
        let (cache, files) = (self.cache.node(node), files.map(|entry| (entry.1, entry.2)));
        cache.is_found((parent, home), &name) && !cache.has_several_to_lend(since_boot(), files)
    }

    /// Counts a lookup of what a listing has. The kernel may not take a directory from another place just now; it says
    /// nothing of that, and looks the name up when somebody uses it.
    fn admit_listed(
        &self,
        (parent, name): (InodeNo, &FileName),
        node: NodeId,
        entry: Entry,
    ) -> Attr {
        let attr = self.admit(node, entry);
        self.inodes.displace(parent, name, Some(attr.ino));
        if attr.kind == FileKind::Directory {
            self.inodes.place_first(attr.ino, parent, name);
        }
        attr
    }

    /// Gives the kernel an entry by `take`, which says if there is no room for it. Whether there was; else it is not counted.
    pub(super) fn offer(&self, found: &Found, take: impl FnOnce(&Found) -> bool) -> bool {
        let Found::Counted(attr, _) = found else { return !take(found) };
        // An entry has room for one number, which programs see (`d_ino`); the kernel may have the file under another.
        let shown = self.inodes.shown(attr.ino);
        let is_shown = shown == attr.ino;
        let is_full = if is_shown { take(found) } else { take(&Found::Name(shown, attr.kind)) };
        if is_full || !is_shown {
            self.inodes.forget(attr.ino, 1);
        }
        !is_full
    }
}

// === impl AttributedPage ===

impl AttributedPage {
    fn new(fs: &Arc<MountedFs>, (asker, parent): (Asker, InodeNo), page: Page) -> Self {
        let (fs, uid, mut entries) = (Arc::clone(fs), asker.uid, page.entries);
        if entries.first().is_some_and(|entry| is_dot(&entry.0))
            && (fs.are_found(parent, &entries) || !fs.are_remembered(uid, parent, &entries))
        {
            entries.retain(|entry| is_dot(&entry.0));
        }
        let last = entries.last().map(|entry| entry.3);
        Self { fs, parent, uid, first: None, entries, last }
    }

    /// Whether it can be given as it is.
    pub fn is_ready(&mut self) -> bool {
        self.find_first().is_ok() && !self.entries.is_empty()
    }

    /// Sees to it that it is known what the first entry leads to, if there is one. Else that is to be looked up.
    fn find_first(&mut self) -> Result<(), (FileName, InodeNo, FileKind)> {
        while let Some((name, ino, kind, _)) = self.entries.first() {
            if self.first.is_some() || is_dot(name) {
                return Ok(());
            }
            let Ok(name) = FileName::parse(name.clone()) else { return Ok(()) };
            match self.fs.listed(self.uid, self.parent, &name) {
                Some(Ok(found)) => self.first = Some(found),
                Some(Err(_)) => drop(self.entries.remove(0)), // removed meanwhile
                None => return Err((name, *ino, *kind)),
            }
        }
        Ok(())
    }

    /// Gives its entries to `take`, each with the offset after it, until that says that there is no more room.
    pub fn give(mut self, mut take: impl FnMut(&[u8], u64, &Found) -> bool) {
        for (name, ino, kind, offset) in std::mem::take(&mut self.entries) {
            if is_dot(&name) {
                if take(&name, offset, &Found::Name(ino, kind)) {
                    return;
                }
                continue;
            }
            let found = self.first.take().map(Ok).or_else(|| {
                self.fs.listed(self.uid, self.parent, &FileName::parse(name.clone()).ok()?)
            });
            match found {
                Some(Ok(found)) => {
                    if !self.fs.offer(&found, |found| take(&name, offset, found)) {
                        return;
                    }
                }
                Some(Err(_)) => {} // removed meanwhile
                None => return,
            }
        }
    }
}

fn is_dot(name: &[u8]) -> bool {
    matches!(name, b"." | b"..")
}
