//! `HomeOpen`: what the home of a file has open, for one open of this mount or for several.
//!
//! What is written may be kept back while a file is open at its home once (`write_behind`). Threads and processes that
//! write a file together open it each for itself. So who would be let open it as another was uses what that one has open
//! (`write_opens`).

use std::sync::Arc;

use mfs::types::op;
use mfs::types::{Access, Caller, Errno, FileKind, OpenFlags, OpenId};

use super::MountedFs;
use super::handle_map::{Fh, Handle, OpenFile};
use super::process::Asker;
use super::share::Share;
use super::write_behind::Used;

/// An open's part in what its file's home has open.
#[derive(Debug)]
pub struct HomeOpen(Share<Shared>);

#[derive(Debug)]
struct Shared {
    number: OpenId,
    /// How it was opened, with the proof of that, if others may be let use it.
    admission: Option<op::Open>,
    used: Used,
}

// === impl HomeOpen ===

impl From<OpenId> for HomeOpen {
    /// Of one open alone.
    fn from(number: OpenId) -> Self {
        Self::new(number, None)
    }
}

impl HomeOpen {
    /// What a home has opened or made under a number, by its answer.
    pub(super) fn answered(
        number: OpenId,
        (access, flags): (Access, OpenFlags),
        opened: &op::Opened,
    ) -> Self {
        let (op::Opened { entry, proof, .. }, flags) = (opened, flags - OpenFlags::DONE_AT_FIRST);
        let is_plain = entry.attr.kind == FileKind::Regular && access.writes() && flags.is_empty();
        let again = || op::Open {
            proof: proof.clone(),
            ..op::Open::new(entry.file.clone(), number, access, flags)
        };
        Self::new(number, (is_plain && proof.is_some()).then(again))
    }

    fn new(number: OpenId, admission: Option<op::Open>) -> Self {
        Self(Share::new(Shared { number, admission, used: Used::default() }))
    }

    /// By which number the home knows it.
    pub fn number(&self) -> OpenId {
        self.0.common().number
    }

    /// What it has open for itself beside that, to lock the file.
    pub fn apart(&self) -> Option<OpenId> {
        self.0.apart.number()
    }

    /// What it was used for since it was closed by one of those who do.
    pub fn used(&self) -> &Used {
        &self.0.common().used
    }

    /// Whether others use it, too.
    pub fn is_used_by_others(&self) -> bool {
        self.0.is_used_by_others()
    }

    /// Whether both use the same.
    pub fn is_same(&self, other: &Self) -> bool {
        self.0.id() == other.0.id()
    }

    /// Whether two opens do.
    pub fn is_same_of(one: &Handle, other: &Handle) -> bool {
        let home = one.as_open().and_then(OpenFile::home_open);
        let other = other.as_open().and_then(OpenFile::home_open);
        home.zip(other).is_some_and(|(home, other)| home.is_same(other))
    }

    /// Whether nobody else uses it, nor will: found out when it is asked first, by who is about to lock the file.
    pub fn is_alone(&self) -> bool {
        self.0.is_alone()
    }

    /// Whether others may be let use it. Then its home has it open without any flag.
    pub(super) fn is_plain(&self) -> bool {
        self.0.common().admission.is_some()
    }

    /// Lets one more open for writing use it, if it was admitted for that much.
    pub(super) fn share(&self, access: Access) -> Option<Self> {
        self.0
            .common()
            .admission
            .as_ref()
            .filter(|first| first.access.reads() || !access.reads())?;
        self.0.join().map(Self)
    }

    /// The open is over. Whether its home is to be told: nobody uses what it has open any more, or that was for this one.
    #[must_use = "the home may have to be told"]
    pub(super) fn end(&self) -> bool {
        self.0.end()
    }

    /// Of an open that is over: whether nobody uses what its home has open.
    pub(super) fn was_last(&self) -> bool {
        self.0.was_last()
    }

    /// What its home is to close, now that it is over.
    pub(super) async fn left(&self) -> Vec<OpenId> {
        self.0.left(Some(self.number())).await
    }

    /// [`Self::alone`] where nothing is to be opened for it.
    pub(super) fn unshared(&self) -> Option<OpenId> {
        (!self.is_plain() || self.is_alone()).then(|| self.number())
    }

    /// The number of an open that is nobody else's, to lock the file.
    pub(super) async fn alone(&self, open: &OpenFile, asker: Asker) -> Result<OpenId, Errno> {
        let admission = match &self.0.common().admission {
            Some(admission) if !self.is_alone() => admission,
            _ => return Ok(self.number()),
        };
        let telling = async || {
            let number = open.backing.new_open();
            let again = op::Open { open: number, ..admission.clone() };
            open.backing.call(&open.origin(asker), again).await?;
            Ok(number)
        };
        self.0.apart.tell(telling).await
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// fsync(2) has failed through one open. The kernel of the home says so once to each open that it knows: who uses the
    /// same is told here.
    pub(super) fn tell_others(&self, fh: Fh, handle: &Handle, errno: Errno) {
        let Some(open) = handle.as_open() else { return };
        let is_other = |(other, of_file): &(Fh, Arc<Handle>)| {
            *other != fh && HomeOpen::is_same_of(handle, of_file)
        };
        let others = self.handles.all_of(open.ino).into_iter().filter(is_other);
        let others: Vec<Fh> = others.map(|(other, _)| other).collect();
        if !others.is_empty() {
            self.conflicts.owe((open.node, open.home), others, errno);
        }
    }
}

/// Whether both have the same rights.
pub(super) fn is_same_user(one: &Caller, other: &Caller) -> bool {
    let user = |caller: &Caller| Caller { pid: 0, umask: 0, ..caller.clone() };
    user(one) == user(other)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mfs::types::FileId;

    use super::*;

    fn opened() -> HomeOpen {
        let file = FileId::from_bytes(Bytes::from_static(b"file")).unwrap();
        let (open, access, flags) = (OpenId::FIRST, Access::Write, OpenFlags::empty());
        HomeOpen::new(open, Some(op::Open::new(file, open, access, flags)))
    }

    #[test]
    fn the_last_who_uses_it_closes_it() {
        let first = opened();
        assert!(first.share(Access::ReadWrite).is_none(), "that was not asked for");
        let second = first.share(Access::Write).unwrap();
        assert!(second.is_same(&first) && first.is_used_by_others());
        assert!(!first.end() && !first.end(), "the other goes on");
        let third = second.share(Access::Write).unwrap();
        assert!(!second.end() && third.end() && third.was_last() && !second.was_last());
        assert!(third.share(Access::Write).is_none(), "it is closed");
    }

    #[test]
    fn who_locks_the_file_is_alone_or_is_not() {
        let (first, other) = (opened(), opened());
        assert!(first.is_alone());
        assert!(first.share(Access::Write).is_none(), "its lock is not another's");
        let second = other.share(Access::Write).unwrap();
        assert!(!other.is_alone());
        assert!(!second.end());
        assert!(!other.is_alone(), "its locks are where it has taken them first");
        assert!(HomeOpen::from(OpenId::FIRST).share(Access::Write).is_none());
    }
}
