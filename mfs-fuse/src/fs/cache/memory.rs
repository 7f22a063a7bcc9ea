//! `Memory`: what is remembered of one node's files, by their numbers there. It knows no leases: who holds
//! it drops what is not covered any more. Nothing is shared with the messages that values came in, since a
//! name of a few bytes would keep a message of a megabyte.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use foldhash::{HashMap, HashSet};
use mfs::types::op::{DirEntry, Entry};
use mfs::types::{Attr, FileId, FileKind, FileName, InodeNo, Leases, XattrName, Xattrs};

use super::contents::Contents;
use super::directory::{Directory, Name, Tenure, Tenures};
use super::pattern::Plan;
use super::permissions::Permissions;
use super::proofs::{Proofs, Proven};
use super::scatter::Tally;

/// Longest value of an extended attribute that is remembered: access control lists and capabilities are
/// shorter.
const LONGEST_XATTR: usize = 1_024;

/// Most extended attributes remembered of a file, those included that it does not have.
const MOST_XATTRS: usize = 16;

/// About what a file takes beside its bytes; it has places in several tables, too.
const FILE_BYTES: usize = size_of::<Remembered>() + 128;

/// Everything remembered of a node.
#[derive(Debug, Default)]
pub(super) struct Memory {
    files: HashMap<InodeNo, Box<Remembered>>,
    /// The files in the order in which they came; some may be gone.
    order: VecDeque<InodeNo>,
    /// Those of which something was read, likewise.
    read: VecDeque<InodeNo>,
    /// About what it takes without contents, and what those take.
    bytes: usize,
    content_bytes: usize,
    /// Counts versions of directories, and tenures.
    last_version: u64,
    pub(super) tally: Tally,
}

#[derive(Debug, Default)]
struct Remembered {
    attr: Option<Attr>,
    tenure: Option<Tenure>,
    target: Option<Bytes>,
    /// Values by name; `None`: there is none.
    xattrs: Vec<(XattrName, Option<Bytes>)>,
    xattr_names: Option<Bytes>,
    directory: Option<Box<Directory>>,
    permissions: Option<Box<Permissions>>,
    contents: Option<Contents>,
    /// Who may open it again.
    proofs: Proofs,
    bytes: usize,
    content_bytes: usize,
    /// Used since it was last looked at for eviction.
    used: bool,
    /// Read since then.
    was_read: bool,
}

// === impl Memory ===

impl Memory {
    /// About how many bytes it takes without the contents of files.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// About how many bytes those take.
    pub(super) const fn content_bytes(&self) -> usize {
        self.content_bytes
    }

    /// Forgets everything.
    pub(super) fn clear(&mut self) {
        *self = Self { last_version: self.last_version, ..Self::default() };
    }

    /// Frees the room of what was forgotten.
    pub(super) fn shrink(&mut self) {
        self.files.shrink_to_fit();
        self.order.shrink_to_fit();
    }

    /// Drops what lies under these leases.
    pub(super) fn drop_under(&mut self, ino: InodeNo, leases: Leases) {
        let mut has_names = true;
        if leases.contains(Leases::DIRECTORY) {
            self.work_on(ino, |known, tenures| has_names = known.lose(tenures));
        }
        let Some(file) = self.files.get_mut(&ino) else { return };
        if leases.contains(Leases::ATTRIBUTES) {
            (file.attr, file.tenure) = (None, None);
            file.target = None;
            file.xattrs = Vec::new();
            file.xattr_names = None;
        }
        if leases.contains(Leases::PLACE) {
            file.permissions = None;
        }
        if !has_names {
            file.directory = None;
        }
        if leases.contains(Leases::HANDLE) {
            file.contents = None;
            file.proofs = Proofs::default();
        }
        if file.is_empty() {
            self.forget(ino);
        } else {
            self.weigh(ino);
        }
    }

    /// Drops the names of a directory, also those that outlast its lease, unless it is listed or was changed under that.
    pub(super) fn drop_lasting(&mut self, directory: InodeNo) {
        let file = self.files.get_mut(&directory);
        if file.and_then(|file| file.directory.take_if(|known| known.version == 0)).is_some() {
            self.drop_under(directory, Leases::DIRECTORY);
        }
    }

    /// Whether a file is known to have no name, which is no use of it.
    pub(super) fn is_removed(&self, ino: InodeNo) -> bool {
        let attr = self.files.get(&ino).and_then(|file| file.attr.as_ref());
        attr.is_some_and(|attr| attr.nlink == 0)
    }

    /// Forgets the file that was used longest ago, roughly; says which.
    pub(super) fn evict(&mut self) -> Option<InodeNo> {
        while let Some(ino) = self.order.pop_front() {
            let Some(file) = self.files.get_mut(&ino) else { continue };
            if std::mem::take(&mut file.used) {
                self.order.push_back(ino);
            } else {
                self.forget(ino);
                return Some(ino);
            }
        }
        None
    }

    /// Forgets the contents of the file that was read longest ago, roughly; `false` if none are left.
    pub(super) fn evict_contents(&mut self) -> bool {
        while let Some(ino) = self.read.pop_front() {
            let Some(file) = self.files.get_mut(&ino) else { continue };
            let Some(contents) = file.contents.as_mut().filter(|known| known.weight() > 0) else {
                continue;
            };
            if std::mem::take(&mut file.was_read) {
                self.read.push_back(ino);
            } else {
                contents.clear();
                self.weigh(ino);
                return true;
            }
        }
        false
    }

    pub(super) fn attr(&mut self, ino: InodeNo) -> Option<Attr> {
        self.get(ino)?.attr.clone()
    }

    pub(super) fn permissions(&mut self, ino: InodeNo) -> Option<&mut Permissions> {
        self.get(ino)?.permissions.as_deref_mut()
    }

    pub(super) fn contents(&mut self, ino: InodeNo) -> Option<&mut Contents> {
        self.get(ino)?.contents.as_mut()
    }

    /// So many bytes of a file, or up to its end.
    pub(super) fn read(&mut self, ino: InodeNo, offset: u64, size: usize) -> Option<Bytes> {
        let file = self.get(ino)?;
        file.was_read = true;
        file.contents.as_ref()?.read(offset, size)
    }

    /// What is to be fetched for a reading of a file that may be read from memory.
    pub(super) fn plan(
        &mut self,
        now: Duration,
        ino: InodeNo,
        wanted: (u64, usize),
        room: (usize, bool),
    ) -> Option<Plan> {
        self.get(ino)?; // it counts as used
        Some(self.files.get_mut(&ino)?.contents.as_mut()?.plan(now, wanted, room, &mut self.tally))
    }

    pub(super) fn target(&mut self, ino: InodeNo) -> Option<Bytes> {
        self.get(ino)?.target.clone()
    }

    /// The value of an extended attribute; inside, `None` if there is none.
    pub(super) fn xattr(&mut self, ino: InodeNo, name: &XattrName) -> Option<Option<Bytes>> {
        let file = self.get(ino)?;
        if let Some(Attr { xattrs, .. }) = &file.attr {
            let value = xattrs.value(name.as_bytes());
            if value.is_some() || xattrs.lacks(name.as_bytes()) {
                return Some(value.cloned());
            }
        }
        let known = &file.xattrs;
        known.iter().find(|(known, _)| known == name).map(|(_, value)| value.clone())
    }

    pub(super) fn xattr_names(&mut self, ino: InodeNo, is_privileged: bool) -> Option<Bytes> {
        let file = self.get(ino)?;
        match file.attr.as_ref().map(|attr| &attr.xattrs) {
            // Who has asked for them may not have been shown all.
            None | Some(Xattrs::Unknown) => file.xattr_names.clone().filter(|_| !is_privileged),
            Some(told) => told.names(is_privileged),
        }
    }

    /// Whether what is known of a directory's names holds for who reaches it by this id.
    pub(super) fn is_reached(&self, directory: InodeNo, file: &FileId) -> bool {
        let known = self.files.get(&directory).and_then(|known| known.directory.as_ref());
        known.is_some_and(|known| known.reached.as_ref() == Some(file))
    }

    /// What is noted of a directory's names from now on was found by who has reached it by this id; what was known by
    /// another one is forgotten.
    pub(super) fn reach(&mut self, directory: InodeNo, file: &FileId) {
        if !self.is_reached(directory, file) {
            self.make(directory).directory = Some(Box::new(Directory::reached_by(file)));
            self.weigh(directory);
        }
    }

    /// What stands behind a name, if that is known.
    pub(super) fn name(&mut self, directory: InodeNo, name: &FileName) -> Option<Name> {
        self.get(directory)?;
        self.look_into(directory, |known, tenures| known.name(name, tenures))?
    }

    /// The same, if that does not rest on the directory's lease.
    pub(super) fn lasting_name(&mut self, directory: InodeNo, name: &FileName) -> Option<Name> {
        self.get(directory)?;
        self.look_into(directory, |known, tenures| known.lasting_name(name, tenures))?
    }

    /// Looks at what is known of a directory, which is no use of it.
    pub(super) fn look_into<T>(
        &self,
        directory: InodeNo,
        look: impl FnOnce(&Directory, Tenures<'_>) -> T,
    ) -> Option<T> {
        let known = self.files.get(&directory)?.directory.as_ref()?;
        Some(look(known, &|ino| self.tenure(ino)))
    }

    /// The version of what is known of a directory, as [`Self::add_stretch`] says it.
    pub(super) fn version(&self, directory: InodeNo) -> Option<u64> {
        Some(self.files.get(&directory)?.directory.as_ref()?.version)
    }

    /// The whole of a directory.
    pub(super) fn listing(&mut self, directory: InodeNo) -> Option<Arc<Vec<DirEntry>>> {
        self.get(directory)?.directory.as_ref()?.listing.clone()
    }

    pub(super) fn set_attr(&mut self, attr: &Attr) {
        self.last_version += 1;
        let new = Tenure::new(self.last_version);
        let file = self.make(attr.ino);
        file.tenure = file.tenure.or(new);
        file.attr = Some(attr.clone());
        file.permissions.iter_mut().for_each(|permissions| permissions.note_leased());
        self.weigh(attr.ino);
    }

    /// Of a file whose attributes are remembered; that is no use of them.
    pub(super) fn kind(&self, ino: InodeNo) -> Option<FileKind> {
        Some(self.files.get(&ino)?.attr.as_ref()?.kind)
    }

    /// The time in which a file's attributes are remembered, if they are.
    pub(super) fn tenure(&self, ino: InodeNo) -> Option<Tenure> {
        self.files.get(&ino)?.tenure
    }

    /// That goes on, if an own change which has ended it has brought them anew.
    pub(super) fn resume(&mut self, ino: InodeNo, tenure: Tenure) {
        if let Some(file) = self.files.get_mut(&ino) {
            let goes_on = file.attr.as_ref().is_some_and(has_one_name);
            file.tenure = goes_on.then_some(tenure).or(file.tenure);
        }
    }

    pub(super) fn set_permissions(&mut self, attr: &Attr) {
        match &mut self.make(attr.ino).permissions {
            Some(known) => known.note_refused(attr),
            none => *none = Some(Box::new(Permissions::new(attr))),
        }
        self.weigh(attr.ino);
    }

    /// A file may be read from memory from now on, as far as it is known; it is so long.
    pub(super) fn begin_contents(&mut self, ino: InodeNo, length: u64) {
        let file = self.make(ino);
        file.contents.get_or_insert_with(|| Contents::new(length));
        self.weigh(ino);
    }

    /// Notes that a user was let open such a file.
    pub(super) fn add_proof(&mut self, ino: InodeNo, uid: u32, proven: Proven) {
        self.make(ino).proofs.add(uid, proven);
        self.weigh(ino);
    }

    /// How a user was let open a file, to run it or to read it.
    pub(super) fn proof(&mut self, ino: InodeNo, uid: u32, runs: bool) -> Option<Proven> {
        self.get(ino)?.proofs.of(uid, runs).cloned()
    }

    /// Notes what was read of such a file.
    pub(super) fn add_contents(&mut self, ino: InodeNo, offset: u64, data: &Bytes, room: usize) {
        if let Some(contents) = self.files.get_mut(&ino).and_then(|file| file.contents.as_mut()) {
            let was_empty = contents.weight() == 0;
            contents.add(offset, data, room);
            if was_empty && contents.weight() > 0 {
                line_up(&mut self.read, &self.files, ino);
            }
            self.weigh(ino);
        }
    }

    /// See [`Contents::note_given`].
    pub(super) fn note_given(&mut self, ino: InodeNo, given: Range<u64>) {
        if self.contents(ino).is_some_and(|contents| contents.note_given(given)) {
            self.weigh(ino);
        }
    }

    pub(super) fn set_target(&mut self, ino: InodeNo, target: &[u8]) {
        self.make(ino).target = Some(Bytes::copy_from_slice(target));
        self.weigh(ino);
    }

    pub(super) fn set_xattr(&mut self, ino: InodeNo, name: &XattrName, value: Option<&[u8]>) {
        let file = self.make(ino);
        file.xattrs.retain(|(known, _)| known != name);
        let fits = value.is_none_or(|value| value.len() <= LONGEST_XATTR);
        if fits && file.xattrs.len() < MOST_XATTRS {
            file.xattrs.push((name.clone(), value.map(Bytes::copy_from_slice)));
        }
        self.weigh(ino);
    }

    pub(super) fn set_xattr_names(&mut self, ino: InodeNo, names: &[u8]) {
        if names.len() <= LONGEST_XATTR {
            self.make(ino).xattr_names = Some(Bytes::copy_from_slice(names));
            self.weigh(ino);
        }
    }

    /// Notes what an answer said of a name.
    pub(super) fn set_name(&mut self, directory: InodeNo, name: &FileName, found: Option<&Entry>) {
        self.work_on(directory, |known, _| known.set(name, found.map_or(Name::Absent, Name::from)));
    }

    /// Notes names whose attributes were just stored from the same answer.
    pub(super) fn set_lasting(
        &mut self,
        directory: InodeNo,
        file: &FileId,
        names: &[(&FileName, &Entry)],
    ) {
        let mut names = names
            .iter()
            .filter(|(_, entry)| entry.attr.owns_name && has_one_name(&entry.attr))
            .peekable();
        if names.peek().is_some() && self.version(directory).is_none() {
            self.reach(directory, file);
        }
        if self.is_reached(directory, file) {
            self.work_on(directory, |known, tenures| {
                names.for_each(|(name, entry)| known.set_lasting(name, entry, tenures));
            });
        }
    }

    /// Corrects a name after a change of one's own: what was fetched of the listing is old.
    pub(super) fn change_name(&mut self, directory: InodeNo, name: &FileName, found: Name) {
        self.last_version += 1;
        let version = self.last_version;
        self.work_on(directory, |known, _| known.change(name, found, version));
    }

    /// Notes a stretch of a directory. The first one (`version` 0) begins a listing; says its version, to
    /// be given with the next one.
    pub(super) fn add_stretch(
        &mut self,
        directory: InodeNo,
        version: u64,
        entries: &[DirEntry],
    ) -> u64 {
        self.last_version += 1;
        let new = self.last_version;
        let known = self.make(directory).directory.get_or_insert_default();
        if version == 0 && known.version == 0 {
            known.version = new;
        }
        let version = if version == 0 { known.version } else { version };
        self.work_on(directory, |known, tenures| {
            entries.iter().for_each(|entry| known.set_listed(entry, tenures));
        });
        version
    }

    /// All of a directory was fetched, beginning with this version of it: unless it is another one now, its
    /// names are known.
    pub(super) fn complete(
        &mut self,
        directory: InodeNo,
        version: u64,
        listing: Arc<Vec<DirEntry>>,
    ) {
        if self.version(directory) == Some(version) {
            self.work_on(directory, |known, _| known.complete(listing));
        }
    }

    /// A directory is new, and has no names.
    pub(super) fn set_empty(&mut self, directory: InodeNo) {
        let version = self.add_stretch(directory, 0, &[]);
        self.complete(directory, version, Arc::default());
    }

    /// Changes what is known of a directory, if anything is.
    pub(super) fn work_on(
        &mut self,
        directory: InodeNo,
        work: impl FnOnce(&mut Directory, Tenures<'_>),
    ) {
        let known = self.files.get_mut(&directory).and_then(|file| file.directory.take());
        let Some(mut known) = known else { return };
        work(&mut known, &|ino| self.tenure(ino));
        self.files.entry(directory).and_modify(|file| file.directory = Some(known));
        self.weigh(directory);
    }

    fn get(&mut self, ino: InodeNo) -> Option<&mut Remembered> {
        let file = self.files.get_mut(&ino)?;
        file.used = true;
        Some(file)
    }

    fn make(&mut self, ino: InodeNo) -> &mut Remembered {
        if !self.files.contains_key(&ino) {
            line_up(&mut self.order, &self.files, ino);
        }
        // Else what is listed ahead of who walks a large tree would go before all that he has left behind.
        let new = || Box::new(Remembered { used: true, ..Remembered::default() });
        self.files.entry(ino).or_insert_with(new)
    }

    fn forget(&mut self, ino: InodeNo) {
        if let Some(file) = self.files.remove(&ino) {
            self.bytes -= file.bytes;
            self.content_bytes -= file.content_bytes;
        }
    }

    /// Counts anew what a file takes.
    fn weigh(&mut self, ino: InodeNo) {
        if let Some(file) = self.files.get_mut(&ino) {
            let weight = file.weight();
            self.bytes = self.bytes - file.bytes + weight;
            file.bytes = weight;
            let contents = file.contents.as_ref().map_or(0, Contents::weight);
            self.content_bytes = self.content_bytes - file.content_bytes + contents;
            file.content_bytes = contents;
        }
    }
}

// === impl Remembered ===

impl Remembered {
    fn is_empty(&self) -> bool {
        self.attr.is_none()
            && self.target.is_none()
            && self.xattrs.is_empty()
            && self.xattr_names.is_none()
            && self.directory.is_none()
            && self.permissions.is_none()
            && self.contents.is_none()
            && self.proofs.weight() == 0
    }

    fn weight(&self) -> usize {
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let xattrs: usize = self.xattrs.iter().map(|(_, value)| 128 + length(value)).sum();
        let directory = self.directory.as_deref().map_or(0, Directory::weight);
        FILE_BYTES
            + length(&self.target)
            + length(&self.xattr_names)
            + xattrs
            + self.attr.as_ref().map_or(0, |attr| attr.xattrs.weight())
            + directory
            + self.permissions.as_deref().map_or(0, size_of_val)
            + self.proofs.weight()
    }
}

/// No others last: an overlay may part one name of a file from the rest, and then speaks of another file.
fn has_one_name(attr: &Attr) -> bool {
    attr.nlink == 1 || attr.kind == FileKind::Directory
}

/// Puts a file at the end of a queue of files. What was forgotten leaves its place behind, for a while.
fn line_up(queue: &mut VecDeque<InodeNo>, files: &HashMap<InodeNo, Box<Remembered>>, ino: InodeNo) {
    queue.push_back(ino);
    if queue.len() > 2 * files.len() + 64 {
        let mut seen = HashSet::default();
        queue.retain(|known| (files.contains_key(known) || *known == ino) && seen.insert(*known));
    }
}

/// Entries of a listing as they are remembered: without ids, attributes and targets, which have their own place.
pub(super) fn bare(entries: &[DirEntry]) -> impl Iterator<Item = DirEntry> {
    entries.iter().map(|entry| DirEntry {
        name: entry.name.detached(),
        entry: None,
        target: None,
        ..entry.clone()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOM: usize = 1 << 20;

    /// Reads a file that was forgotten, as when its lease is asked back.
    fn read_anew(memory: &mut Memory, ino: InodeNo, data: &Bytes) {
        memory.drop_under(ino, Leases::HANDLE);
        memory.begin_contents(ino, data.len() as u64);
        memory.add_contents(ino, 0, data, ROOM);
    }

    #[test]
    fn what_is_read_and_forgotten_again_and_again_takes_no_more_room() {
        let mut memory = Memory::default();
        let [empty, short] = [1, 2].map(|number| InodeNo::new(number).unwrap());
        for _ in 0..1_000 {
            read_anew(&mut memory, empty, &Bytes::new());
            read_anew(&mut memory, short, &Bytes::from_static(b"text"));
        }
        assert!(memory.read.len() < 100 && memory.order.len() < 100);
        assert_eq!(memory.read(short, 0, 4).as_deref(), Some(&b"text"[..]));
        assert!(memory.evict_contents() && !memory.evict_contents());
        assert_eq!((memory.content_bytes(), memory.read(short, 0, 4)), (0, None));
    }
}
