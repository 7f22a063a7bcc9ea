//! What each operation changes, and what its answer may be remembered of: the one table of it.
//!
//! Not here: whose leases are in the way (`mfs::lease`), and what a client makes of an answer.

use mfs::types::op::{Directory, Entry, Operation, Outcome};
use mfs::types::{
    Access, Errno, FileId, FileKind, FileName, Leases, OpenFlags, OpenId, RenameFlags,
};
use mfs::wire::Failure;
use smallvec::{SmallVec, smallvec};

use super::run::Answer;

/// A file as an operation names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject<'a> {
    /// By its id.
    File(&'a FileId),
    /// By an open of the session.
    Open(OpenId),
}

/// A file that only its name tells: it is to be found out when nobody changes the directory any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Victim<'a> {
    pub(super) parent: &'a FileId,
    pub(super) name: &'a FileName,
    pub(super) leases: Leases,
}

/// What an operation changes and tells.
#[derive(Debug, Default)]
pub(super) struct Effects<'a> {
    /// What it changes.
    pub(super) changes: SmallVec<[(Subject<'a>, Leases); 3]>,
    /// What it changes by its names, as far as its client knows: that has stopped using it.
    pub(super) known: SmallVec<[(Subject<'a>, Leases); 2]>,
    /// What else it changes.
    pub(super) victims: SmallVec<[Victim<'a>; 2]>,
    /// The directories whose names the answer tells.
    pub(super) directories: SmallVec<[Subject<'a>; 2]>,
    /// The file whose attributes (or those of what it lists) the answer tells.
    pub(super) attributes: Option<Told<'a>>,
    /// The file or directory of which other sessions are to bring home first what their programs have done: it is brought to
    /// the disk, or that would undo what is set.
    pub(super) follows: Option<Subject<'a>>,
    /// It makes a file: the like of it the client may do later.
    pub(super) may_be_deferred: bool,
    /// It makes a directory, whose names are known then: there are none.
    pub(super) makes_directory: bool,
    /// The name that it gives a file which had another one.
    renames: Option<(&'a FileId, &'a FileName)>,
    /// The file that loses one of several names, as far as its client knows.
    pub(super) linked: Option<&'a FileId>,
    /// The error that tells something, too: that a name is not there, or stays.
    pub(super) telling_error: Option<Errno>,
    /// The open that it makes, if that is for reading or to run it and nothing else: the like of it the client may do
    /// itself.
    pub(super) opens_to_read: Option<OpenId>,
    /// The file that it opens.
    pub(super) opens: Option<&'a FileId>,
    /// The open through which its client writes, and may keep that back if nobody else looks at the file.
    pub(super) writes_through: Option<OpenId>,
    /// The open file whose data it reads, and whether to keep it.
    pub(super) looks: Option<(OpenId, Keeping)>,
    /// The open through which data may be written past this daemon from now on, until it is released.
    pub(super) writes_past: Option<OpenId>,
    /// The file that it may make longer.
    pub(super) lengthens: Option<Subject<'a>>,
    /// The file that it cuts off. That nobody may have opened unasked, nor its session: the kernel lets it
    /// wait, and with it the thread that it is done on, until all have returned that.
    pub(super) cuts_off: Option<&'a FileId>,
}

/// What becomes of data that is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Keeping {
    /// It is given to the program that asked.
    Once,
    /// It stays in the page cache of the client's kernel.
    Pages,
}

/// Whose attributes an answer tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Told<'a> {
    /// Of the file that the request names.
    Of(Subject<'a>),
    /// Of the file that the answer names.
    Answered,
    /// Of all entries that have attributes.
    Listed,
}

const NAMES: Leases = Leases::DIRECTORY;
const ATTRIBUTES: Leases = Leases::ATTRIBUTES;
/// What is written changes the size and times, too, and who reads it unasked must not go on.
const CONTENTS: Leases = Leases::CONTENTS;
/// Who has opened the file without a message tells its home before it may be opened no more.
const PERMISSIONS: Leases = Leases::ATTRIBUTES.union(Leases::HANDLE);
/// Who reads it unasked, or from what its kernel keeps, must not go on.
const WRITING: Leases = Leases::HANDLE.union(Leases::DATA_READ);
/// What changes the size and times of a file, too.
const UNTOLD: Leases = Leases::DIRECTORY.union(Leases::DATA);
/// A name made or removed also changes the directory's size and times.
const BOTH: Leases = Leases::DIRECTORY.union(Leases::ATTRIBUTES);
/// What gets another name has another time of change, and no kernel may follow the old one, if it is a directory.
const MOVED: Leases = Leases::ATTRIBUTES.union(Leases::PLACE);
/// A directory that is gone.
const REMOVED: Leases = BOTH.union(Leases::PLACE);

// === impl Effects ===

impl<'a> Effects<'a> {
    /// Those of an operation that a mount of this node (`local`) or another asks for.
    pub(super) fn of(operation: &'a Operation, local: bool) -> Self {
        // Who holds the place of a directory may go by its permissions.
        let set =
            if operation.changes_permissions() { PERMISSIONS | Leases::PLACE } else { ATTRIBUTES };
        match operation {
            Operation::Lookup(op) => Self {
                attributes: Some(Told::Answered),
                telling_error: Some(Errno::NoEnt),
                ..Self::telling(&[&op.parent])
            },
            Operation::GetAttr(op) => Self::of_file(subject(&op.file, op.open)),
            Operation::SetAttributes(op) => {
                let file = subject(&op.file, op.open);
                let changed = if op.set.size.is_some() { CONTENTS | set } else { set };
                let lengthens = op.set.size.map(|_| file);
                // What is open for writing nobody has opened so.
                let cuts_off = op.set.size.filter(|_| op.open.is_none()).map(|_| &op.file);
                let changes = smallvec![(file, changed)];
                let follows = op.set.is_undone_by_writing().then_some(file);
                Self { changes, lengthens, cuts_off, follows, ..Self::of_file(file) }
            }
            Operation::ReadLink(op) => Self::of_file(Subject::File(&op.file)),
            Operation::MakeNode(op) => Self::making(&op.parent),
            Operation::MakeDir(op) => Self { makes_directory: true, ..Self::making(&op.parent) },
            Operation::MakeSymlink(op) => Self::making(&op.parent),
            Operation::Link(op) => {
                let mut effects = Self::making(&op.parent);
                effects.changes.push((Subject::File(&op.file), ATTRIBUTES));
                effects
            }
            // As long as it is open it is there, if its home knows that it is.
            Operation::Unlink(op) => {
                let linked = op.known.first().filter(|_| op.linked);
                Self { linked, ..Self::removing(&op.parent, &op.name, PERMISSIONS) }
                    .knowing(&op.known, ATTRIBUTES)
            }
            Operation::RemoveDir(op) => {
                let removing = Self::removing(&op.parent, &op.name, REMOVED);
                Self { telling_error: Some(Errno::NotEmpty), ..removing }
                    .knowing(&op.known, REMOVED)
            }
            Operation::Rename(op) => {
                let exchanges = op.flags.contains(RenameFlags::EXCHANGE);
                let replaced = if exchanges { MOVED } else { REMOVED | Leases::HANDLE };
                let moved = Victim { parent: &op.parent, name: &op.name, leases: MOVED };
                let replaced =
                    Victim { parent: &op.new_parent, name: &op.new_name, leases: replaced };
                let parents: &[_] = match op.parent == op.new_parent {
                    true => &[&op.parent],
                    false => &[&op.parent, &op.new_parent],
                };
                let victims = smallvec![moved, replaced];
                let renames = Some((&op.new_parent, &op.new_name));
                Self { victims, renames, ..Self::changing(parents) }.knowing(&op.known, MOVED)
            }
            Operation::Open(op) => {
                let past = writes_past(local, op.access);
                let mut effects = Self::of_file(Subject::File(&op.file));
                if past || op.flags.contains(OpenFlags::TRUNCATE) {
                    effects.changes.push((Subject::File(&op.file), CONTENTS));
                }
                effects.cuts_off = op.flags.contains(OpenFlags::TRUNCATE).then_some(&op.file);
                let asked = op.flags - OpenFlags::EXECUTE;
                let plain = op.access == Access::Read && OpenFlags::HARMLESS.contains(asked);
                effects.opens_to_read = plain.then_some(op.open);
                effects.opens = Some(&op.file);
                // Who takes an open again does not look for a lease, and could not return it before he has taken all.
                let is_leased = op.proof.is_none() && writes_behind(op.access, op.flags);
                effects.writes_through = is_leased.then_some(op.open);
                effects.writing_past(past.then_some(op.open))
            }
            Operation::Create(op) => {
                let past = writes_past(local, op.access);
                // One that was deferred under a lost lease gets no new one: that would vouch for those that come with it.
                let may_be_deferred = op.contents.is_none();
                let mut effects = Self { may_be_deferred, ..Self::making(&op.parent) };
                let (parent, name) = (&op.parent, &op.name);
                if past || op.flags.contains(OpenFlags::TRUNCATE) {
                    effects.victims.push(Victim { parent, name, leases: CONTENTS });
                } else if op.access.writes() && !op.flags.contains(OpenFlags::EXCLUSIVE) {
                    effects.victims.push(Victim { parent, name, leases: WRITING });
                }
                effects.writes_through = writes_behind(op.access, op.flags).then_some(op.open);
                effects.writing_past(past.then_some(op.open))
            }
            Operation::Write(op) => {
                // What is written back was kept back under a lease of before.
                let is_new = !op.pages && op.known.is_none();
                let writes_through = (is_new && !op.returns).then_some(op.open);
                Self { writes_through, ..Self::of_data(op.open) }
            }
            Operation::Fallocate(op) => Self::of_data(op.open),
            Operation::CopyRange(op) => {
                Self { looks: Some((op.source, Keeping::Once)), ..Self::of_data(op.target) }
            }
            Operation::GetXattr(op) => Self {
                telling_error: Some(Errno::NoData),
                ..Self::of_file(Subject::File(&op.file))
            },
            Operation::SetXattr(op) => Self::of_xattr(&op.file, set),
            Operation::ListXattr(op) => Self::of_file(Subject::File(&op.file)),
            Operation::RemoveXattr(op) => Self::of_xattr(&op.file, set),
            Operation::ReadDir(op) => Self {
                directories: smallvec![match &op.directory {
                    Directory::Open(open) => Subject::Open(*open),
                    Directory::File(file) => Subject::File(file),
                }],
                attributes: op.attributes.then_some(Told::Listed),
                ..Self::default()
            },
            // The time of the last access is not kept coherent: a read would be a change.
            Operation::Read(op) => {
                let keeping = if op.pages { Keeping::Pages } else { Keeping::Once };
                Self { looks: Some((op.open, keeping)), ..Self::default() }
            }
            Operation::Seek(op) => {
                Self { looks: Some((op.open, Keeping::Once)), ..Self::default() }
            }
            Operation::Sync(op) => {
                Self { follows: Some(Subject::Open(op.open)), ..Self::default() }
            }
            Operation::SyncDir(op) => {
                Self { follows: Some(Subject::File(&op.file)), ..Self::default() }
            }
            Operation::Flush(_)
            | Operation::Release(_)
            | Operation::NoteAccess(_)
            | Operation::StatFsOf(_)
            | Operation::CheckAccess(_)
            | Operation::GetLock(_)
            | Operation::SetLock(_) => Self::default(),
        }
    }

    /// Whether it neither changes anything nor opens anything but for reading.
    pub(super) fn only_looks(&self) -> bool {
        self.changes.is_empty() && (self.opens.is_none() || self.opens_to_read.is_some())
    }

    /// Whether the answer tells something that may be remembered.
    pub(super) fn tells(&self, answer: &Answer) -> bool {
        match answer {
            Ok(_) => true,
            Err(Failure::File(errno)) => Some(*errno) == self.telling_error,
            Err(Failure::Protocol(_)) => false,
        }
    }

    /// The files that the request names and the answer tells of, with their kinds as far as they are known.
    pub(super) fn told(&self) -> impl Iterator<Item = (Subject<'a>, Option<FileKind>)> {
        let attributes = match self.attributes {
            Some(Told::Of(subject)) => Some(subject),
            Some(Told::Answered | Told::Listed) | None => None,
        };
        let directories = self.directories.iter().map(|file| (*file, Some(FileKind::Directory)));
        let written = self.untold().filter(|file| !self.directories.contains(file));
        let files = attributes.into_iter().chain(written).map(|file| (file, None));
        directories.chain(files)
    }

    /// The files whose names, data or extended attributes it changes and whose attributes the answer does not tell.
    pub(super) fn untold(&self) -> impl Iterator<Item = Subject<'a>> {
        let is_told = |file: &Subject<'a>| self.attributes == Some(Told::Of(*file));
        let tells_none = self.attributes.is_none();
        let changes =
            self.changes.iter().filter(move |(_, leases)| tells_none || leases.intersects(UNTOLD));
        changes.map(|(file, _)| *file).filter(move |file| !is_told(file))
    }

    /// The name of what it has moved, or was refused to remove. Its client has dropped the attributes of that.
    pub(super) fn named_after(&self, answer: &Answer) -> Option<(&'a FileId, &'a FileName)> {
        match answer {
            Ok(_) => self.renames,
            Err(_) => self.victims.first().map(|victim| (victim.parent, victim.name)),
        }
    }

    /// The files whose attributes the answer tells and that only it names.
    pub(super) fn found<'o>(&self, outcome: &'o mut Outcome) -> Vec<&'o mut Entry> {
        match (self.attributes, outcome) {
            (Some(Told::Answered), Outcome::Entry(entry)) => vec![entry],
            (Some(Told::Answered), Outcome::Opened(opened)) => vec![&mut opened.entry],
            (Some(Told::Listed), Outcome::Listing(listing)) => {
                listing.entries.iter_mut().filter_map(|entry| entry.entry.as_mut()).collect()
            }
            _ => vec![],
        }
    }

    /// Attributes that change unseen from now on are told for this moment alone.
    fn writing_past(self, open: Option<OpenId>) -> Self {
        let attributes = self.attributes.filter(|_| open.is_none());
        Self { writes_past: open, attributes, ..self }
    }

    fn telling(directories: &[&'a FileId]) -> Self {
        let directories = directories.iter().copied().map(Subject::File).collect();
        Self { directories, ..Self::default() }
    }

    fn of_file(file: Subject<'a>) -> Self {
        Self { attributes: Some(Told::Of(file)), ..Self::default() }
    }

    fn of_xattr(file: &'a FileId, changed: Leases) -> Self {
        Self { changes: smallvec![(Subject::File(file), changed)], ..Self::default() }
    }

    fn of_data(open: OpenId) -> Self {
        let file = Subject::Open(open);
        Self { changes: smallvec![(file, CONTENTS)], lengthens: Some(file), ..Self::default() }
    }

    fn changing(directories: &[&'a FileId]) -> Self {
        let changes = directories.iter().copied().map(|file| (Subject::File(file), BOTH)).collect();
        Self { changes, ..Self::telling(directories) }
    }

    /// Its client has stopped using what it remembers of these files, which it changes by their names.
    fn knowing(self, files: &'a [FileId], leases: Leases) -> Self {
        let known = files.iter().map(|file| (Subject::File(file), leases)).collect();
        Self { known, ..self }
    }

    fn making(parent: &'a FileId) -> Self {
        Self { attributes: Some(Told::Answered), ..Self::changing(&[parent]) }
    }

    fn removing(parent: &'a FileId, name: &'a FileName, leases: Leases) -> Self {
        let victims = smallvec![Victim { parent, name, leases }];
        Self { victims, ..Self::changing(&[parent]) }
    }
}

/// The bits that a lease of names and one of attributes have in a reply.
pub(super) const fn bits(names: bool, attributes: bool) -> Leases {
    match (names, attributes) {
        (true, true) => BOTH,
        (true, false) => NAMES,
        (false, true) => ATTRIBUTES,
        (false, false) => Leases::empty(),
    }
}

/// A mount of this node may write the data of what it opens itself, without a message (passthrough).
fn writes_past(local: bool, access: Access) -> bool {
    local && access.writes()
}

/// Whether what is written through such an open may be kept back.
fn writes_behind(access: Access, flags: OpenFlags) -> bool {
    access.writes() && !flags.intersects(OpenFlags::AT_ONCE)
}

/// What changes through an open changes the file that is open, whatever id came with it.
fn subject(file: &FileId, open: Option<OpenId>) -> Subject<'_> {
    open.map_or(Subject::File(file), Subject::Open)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mfs::types::op::{Create, GetAttr, Open, Rename, Unlink, Write};

    use super::*;

    fn file(name: &'static [u8]) -> FileId {
        FileId::from_bytes(Bytes::from_static(name)).expect("an id")
    }

    fn name(name: &str) -> FileName {
        FileName::parse(name.as_bytes().to_vec()).expect("a name")
    }

    #[test]
    fn a_rename_changes_both_directories_the_moved_and_the_replaced() {
        let rename = |flags| {
            Operation::from(Rename {
                parent: file(b"a"),
                name: name("x"),
                new_parent: file(b"b"),
                new_name: name("y"),
                flags,
                known: Vec::new(),
                returns: false,
            })
        };
        let operation = rename(RenameFlags::empty());
        let effects = Effects::of(&operation, false);
        let (a, b) = (file(b"a"), file(b"b"));
        let parents = [(Subject::File(&a), BOTH), (Subject::File(&b), BOTH)];
        assert_eq!(effects.changes[..], parents);
        let leases: Vec<_> = effects.victims.iter().map(|victim| victim.leases).collect();
        let replaced = REMOVED | Leases::HANDLE;
        assert_eq!(
            leases,
            [MOVED, replaced],
            "an empty directory may be replaced, or an open file"
        );
        let operation = rename(RenameFlags::EXCHANGE);
        let effects = Effects::of(&operation, false);
        let leases: Vec<_> = effects.victims.iter().map(|victim| victim.leases).collect();
        assert_eq!(leases, [MOVED, MOVED]);
    }

    #[test]
    fn an_open_changes_if_it_truncates_or_lets_data_be_written_unseen() {
        let open =
            |access, flags| Operation::from(Open::new(file(b"a"), OpenId::FIRST, access, flags));
        let truncating = OpenFlags::TRUNCATE;
        for (operation, local, changes, past) in [
            (open(Access::ReadWrite, OpenFlags::empty()), false, 0, false),
            (open(Access::ReadWrite, truncating), false, 1, false),
            (open(Access::Read, OpenFlags::empty()), true, 0, false),
            (open(Access::Write, OpenFlags::empty()), true, 1, true),
        ] {
            let effects = Effects::of(&operation, local);
            assert_eq!(effects.changes.len(), changes);
            assert_eq!(effects.writes_past.is_some(), past);
        }
    }

    #[test]
    fn only_what_may_exist_already_is_looked_for_by_name() {
        let create = |flags| {
            Operation::from(Create {
                parent: file(b"a"),
                name: name("x"),
                open: OpenId::FIRST,
                mode: 0,
                access: Access::Write,
                flags,
                contents: None,
            })
        };
        let found = |flags, local| {
            let operation = create(flags);
            let effects = Effects::of(&operation, local);
            effects.victims.iter().map(|victim| victim.leases).collect::<Vec<_>>()
        };
        assert_eq!(found(OpenFlags::EXCLUSIVE, false), []);
        assert_eq!(found(OpenFlags::empty(), false), [WRITING]);
        assert_eq!(found(OpenFlags::TRUNCATE, false), [CONTENTS]);
        assert_eq!(found(OpenFlags::empty(), true), [CONTENTS]);
        let unlink = Operation::from(Unlink {
            parent: file(b"a"),
            name: name("x"),
            known: Vec::new(),
            returns: false,
            seen: None,
            linked: false,
        });
        assert_eq!(Effects::of(&unlink, false).victims[0].leases, PERMISSIONS);
    }

    #[test]
    fn what_is_done_through_an_open_concerns_the_open_file() {
        let get = Operation::from(GetAttr { file: file(b"a"), open: Some(OpenId::FIRST) });
        let told = Effects::of(&get, false).attributes;
        assert_eq!(told, Some(Told::Of(Subject::Open(OpenId::FIRST))));
        let write = Write::new(OpenId::FIRST, 0, Bytes::new());
        let write = Operation::from(write);
        let changes = Effects::of(&write, false).changes;
        assert_eq!(changes[..], [(Subject::Open(OpenId::FIRST), CONTENTS)]);
    }
}
