//! `Directory`: the names of one directory, as far as they are known.
//!
//! Its lease says what it holds and what it does not, and goes with any change there. But whoever renames, replaces or removes a
//! file changes the attributes of that, too. So a name that came together with their lease outlasts the directory's, for as long
//! as they are held without a break: one new file does not make a thousand others unknown.

use std::collections::HashMap;
use std::num::NonZeroU64;
use std::sync::Arc;

use mfs::types::op::{DirEntry, Entry};
use mfs::types::{FileId, FileName, InodeNo};

/// About what a name and an entry of a listing take.
const NAME_BYTES: usize = size_of::<(FileName, Known)>() * 3 / 2 + 64;
const ENTRY_BYTES: usize = size_of::<DirEntry>() + 32;

/// By so many names it is guessed what the others are like.
const SAMPLE: usize = 32;

/// A longer listing is not mended, nor gathered from names: that holds the lock of the cache, perhaps for somebody who wants its first entry alone.
const MOST_MENDED: usize = 16_384;

/// So many names are noted as missing before all those are forgotten, or half as many as there are. A spool never uses one twice.
const MOST_ABSENT: usize = 8_192;

/// Names a time in which the attributes of one file are remembered without a break; never twice.
pub(super) type Tenure = NonZeroU64;

/// Says that of a file whose attributes are remembered.
pub(super) type Tenures<'a> = &'a dyn Fn(InodeNo) -> Option<Tenure>;

/// What is remembered of one.
#[derive(Debug, Default)]
pub(super) struct Directory {
    /// By which id it was reached. Its home may show it at several places (bind mounts), and from each its names lead elsewhere.
    pub(super) reached: Option<FileId>,
    /// Another one after each change; 0 before the first listing or change under a lease.
    pub(super) version: u64,
    /// All of its entries.
    pub(super) listing: Option<Arc<Vec<DirEntry>>>,
    /// In its place, when nothing but removals of one's own have changed it.
    thinned: Option<Thinned>,
    names: HashMap<FileName, Known>,
    /// Names that are not known are not there.
    is_complete: bool,
    /// How often its lease was lost. Counting spares going through all names each time.
    losses: u64,
    /// How many names there may be before it is looked which are over.
    room: usize,
    /// How many were noted as missing since those were last forgotten.
    absent: usize,
}

/// A listing, and the names that were removed since. A new name it cannot take in: only the home knows where that stands.
#[derive(Debug)]
struct Thinned {
    listing: Arc<Vec<DirEntry>>,
    removed: Vec<FileName>,
}

/// What stands behind a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Name {
    /// Nothing.
    Absent,
    /// This file.
    File(FileId, InodeNo),
    /// Something that was not looked at.
    Unknown,
}

/// A name, and the two grounds on which it may be true.
#[derive(Debug)]
struct Known {
    name: Name,
    /// It is while the directory has had fewer losses than this.
    before: u64,
    /// It is during this tenure of its file.
    during: Option<Tenure>,
}

// === impl Name ===

impl From<&Entry> for Name {
    fn from(entry: &Entry) -> Self {
        Self::File(entry.file.detached(), entry.attr.ino)
    }
}

// === impl Known ===

impl Known {
    /// Its file, if it is true whatever has become of the directory's lease.
    fn lasting(&self, tenures: Tenures<'_>) -> Option<InodeNo> {
        let Name::File(_, ino) = self.name else { return None };
        (self.during? == tenures(ino)?).then_some(ino)
    }

    fn is_true(&self, losses: u64, tenures: Tenures<'_>) -> bool {
        losses < self.before || self.lasting(tenures).is_some()
    }
}

// === impl Directory ===

impl Directory {
    /// One of which nothing is known yet.
    pub(super) fn reached_by(file: &FileId) -> Self {
        Self { reached: Some(file.detached()), ..Self::default() }
    }

    /// About how many bytes it takes.
    pub(super) fn weight(&self) -> usize {
        let thinned = self.thinned.as_ref().map_or(0, |old| old.listing.len() + old.removed.len());
        let listed = self.listing.as_ref().map_or(thinned, |listing| listing.len());
        size_of::<Self>() + self.names.len() * NAME_BYTES + listed * ENTRY_BYTES
    }

    /// What stands behind a name, if that is known.
    pub(super) fn name(&self, name: &FileName, tenures: Tenures<'_>) -> Option<Name> {
        match self.names.get(name).filter(|known| known.is_true(self.losses, tenures)) {
            Some(known) => Some(known.name.clone()),
            None => self.is_complete.then_some(Name::Absent),
        }
    }

    /// The same for who may not use the directory's lease.
    pub(super) fn lasting_name(&self, name: &FileName, tenures: Tenures<'_>) -> Option<Name> {
        let known = self.names.get(name)?;
        known.lasting(tenures).map(|_| known.name.clone())
    }

    /// Its names that lead to known files, in no order, if it is known to have no others, and they are not too many.
    pub(super) fn files(&self) -> Option<impl Iterator<Item = (&FileName, InodeNo)>> {
        (self.is_complete && self.names.len() <= MOST_MENDED).then(|| {
            self.names.iter().filter_map(|(name, known)| match known.name {
                Name::File(_, ino) => Some((name, ino)),
                Name::Absent | Name::Unknown => None,
            })
        })
    }

    /// Whether it is known to have no names.
    pub(super) fn is_empty(&self) -> bool {
        self.is_complete && self.names.is_empty()
    }

    /// Whether a name is known with the attributes of its file.
    pub(super) fn describes(&self, name: &FileName, tenures: Tenures<'_>) -> bool {
        matches!(self.name(name, tenures), Some(Name::File(_, ino)) if tenures(ino).is_some())
    }

    /// Whether that seems to hold for many.
    pub(super) fn describes_many(&self, tenures: Tenures<'_>) -> bool {
        let sample = self.names.keys().take(SAMPLE).filter(|name| self.describes(name, tenures));
        self.names.len() >= SAMPLE && sample.count() >= SAMPLE / 4
    }

    /// Of one with fewer names than that, all of which are known to lead to files: those whose attributes are not.
    pub(super) fn undescribed_of_few(&self, tenures: Tenures<'_>) -> Option<Vec<InodeNo>> {
        let files: Vec<_> = self.files().filter(|_| self.names.len() < SAMPLE)?.collect();
        let undescribed = files.iter().map(|(_, ino)| *ino).filter(|ino| tenures(*ino).is_none());
        (files.len() == self.names.len()).then(|| undescribed.collect())
    }

    /// Notes what an answer said under the directory's lease.
    pub(super) fn set(&mut self, name: &FileName, found: Name) {
        if found == Name::Absent {
            if self.is_complete {
                return drop(self.names.remove(name));
            }
            self.count_absent();
        }
        let known = Known { name: found, before: self.losses + 1, during: None };
        self.names.insert(name.detached(), known);
    }

    /// The same of an entry of a listing. One without attributes leaves what is known of its file.
    pub(super) fn set_listed(&mut self, listed: &DirEntry, tenures: Tenures<'_>) {
        if let Some(entry) = &listed.entry {
            return self.set(&listed.name, entry.into());
        }
        match self.names.get_mut(&listed.name) {
            Some(known) if self.losses < known.before => {}
            Some(known) if known.lasting(tenures) == Some(listed.ino) => {
                known.before = self.losses + 1;
            }
            Some(_) | None => self.set(&listed.name, Name::Unknown),
        }
    }

    /// Notes a name that came with the lease of its file's attributes. What the directory's lease says comes first.
    pub(super) fn set_lasting(&mut self, name: &FileName, entry: &Entry, tenures: Tenures<'_>) {
        let during = tenures(entry.attr.ino);
        match self.names.get_mut(name) {
            Some(known) if matches!(&known.name, Name::File(file, _) if *file == entry.file) => {
                known.during = during;
            }
            Some(known) if self.losses < known.before => {}
            Some(_) | None if self.is_complete => {}
            Some(_) | None => {
                self.sort_out(tenures);
                self.names.insert(name.detached(), Known { name: entry.into(), before: 0, during });
            }
        }
    }

    /// Corrects a name after a change of one's own, by which it gets this version.
    pub(super) fn change(&mut self, name: &FileName, found: Name, version: u64) {
        self.version = version;
        let whole = self.listing.take().filter(|listing| listing.len() <= MOST_MENDED);
        let whole = whole.map(|listing| Thinned { listing, removed: Vec::new() });
        let before = whole.or(self.thinned.take());
        if found == Name::Absent && self.is_complete {
            // One that was made later comes twice: when it is answered, and when it is done.
            let removed = self.names.remove_entry(name);
            self.thinned = before.map(|mut thinned| {
                thinned.removed.extend(removed.map(|(name, _)| name));
                thinned
            });
        } else {
            self.set(name, found);
        }
    }

    /// Takes removed names out of the listing. That goes through all entries, so it is left until somebody lists them.
    pub(super) fn mend_listing(&mut self) {
        let Some(Thinned { listing, mut removed }) = self.thinned.take() else { return };
        removed.sort_unstable();
        let mut entries = Arc::unwrap_or_clone(listing);
        entries.retain(|entry| removed.binary_search(&entry.name).is_err());
        entries.shrink_to_fit();
        self.listing = Some(Arc::new(entries));
    }

    /// All of it was listed under its lease.
    pub(super) fn complete(&mut self, listing: Arc<Vec<DirEntry>>) {
        (self.is_complete, self.listing, self.thinned) = (true, Some(listing), None);
        self.names.retain(|_, known| self.losses < known.before && known.name != Name::Absent);
    }

    /// Its lease is lost. Whether names are left.
    pub(super) fn lose(&mut self, tenures: Tenures<'_>) -> bool {
        self.losses += 1;
        (self.version, self.listing, self.thinned, self.is_complete) = (0, None, None, false);
        self.sort_out(tenures);
        !self.names.is_empty()
    }

    fn count_absent(&mut self) {
        if self.absent >= MOST_ABSENT.max(self.names.len() / 2) {
            self.names.retain(|_, known| known.name != Name::Absent);
            self.absent = 0;
        }
        self.absent += 1;
    }

    fn sort_out(&mut self, tenures: Tenures<'_>) {
        if self.names.len() >= self.room {
            self.names.retain(|_, known| known.is_true(self.losses, tenures));
            self.room = 2 * self.names.len();
            self.names.shrink_to(self.room);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_names_do_not_pile_up() {
        let name = |number: usize| FileName::parse(number.to_string().into_bytes()).unwrap();
        let (mut partial, mut whole) = (Directory::default(), Directory::default());
        whole.complete(Arc::default());
        for (directory, most) in [(&mut partial, MOST_ABSENT), (&mut whole, 0)] {
            directory.set(&name(0), Name::Unknown);
            for missing in (1..3 * MOST_ABSENT).map(name) {
                directory.set(&missing, Name::Absent);
                assert_eq!(directory.name(&missing, &|_| None), Some(Name::Absent));
                assert!(directory.names.len() <= most + 1);
            }
            assert_eq!(directory.name(&name(0), &|_| None), Some(Name::Unknown));
        }
    }
}
