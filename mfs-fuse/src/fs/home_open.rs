//! `HomeOpen`: what the home of a file has open, for one open of this mount or for several.
//!
//! What is written may be kept back while a file is open at its home once (`write_behind`). Threads and processes that
//! write a file together open it each for itself. So who would be let open it as another was uses what that one has open
//! (`write_opens`).
//!
//! Who locks the file has an open for himself (`share`). But locks of ranges belong to a process (fcntl(2)), so its opens may share
//! one for those, as the connections of a pool to one sqlite database do.
//!
//! Lock order: `Shared::openers` before `share::Common::users`.

use std::sync::{Arc, OnceLock};

use mfs::sync::Mutex;
use mfs::types::op;
use mfs::types::{Access, Caller, Errno, FileKind, OpenFlags, OpenId, OpenProof};
use tokio::sync::RwLock;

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
    /// Shared by those who read through it and have no part in it (`beside_writer`).
    readers: RwLock<()>,
    openers: Mutex<Openers>,
    /// Why none of the opens of [`Openers::Locking`] can be used any more.
    lost: OnceLock<Errno>,
}

/// Who has made the opens that use the same.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Openers {
    /// One process.
    #[default]
    One,
    /// One process, and ranges are locked through what they share: no other comes.
    Locking,
    Several,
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
        let (used, readers, openers, lost) = Default::default();
        Self(Share::new(Shared { number, admission, used, readers, openers, lost }))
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

    /// Is held, shared, by who reads through it without a part in it.
    pub(super) fn readers(&self) -> &RwLock<()> {
        &self.0.common().readers
    }

    /// What shows that it was let be opened, if others may be let use it.
    pub(super) fn proof(&self) -> Option<&OpenProof> {
        self.0.common().admission.as_ref()?.proof.as_ref()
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

    /// Whether all who use it are of one process, and will be: asked by who is about to lock a range for his process.
    pub(super) fn is_of_one_process(&self) -> bool {
        let mut openers = self.0.common().openers.lock();
        if *openers == Openers::One {
            *openers = Openers::Locking;
        }
        *openers == Openers::Locking
    }

    /// Locks are lost. Those of a process it may count on through any of its opens.
    pub(super) fn lose(&self, errno: Errno) {
        if *self.0.common().openers.lock() == Openers::Locking {
            let _ = self.0.common().lost.set(errno); // the first reason stands
        }
    }

    /// Why it cannot be used any more, by [`Self::lose`].
    pub(super) fn lost(&self) -> Option<Errno> {
        self.0.common().lost.get().copied()
    }

    /// Whether others may be let use it. Then its home has it open without any flag.
    pub(super) fn is_plain(&self) -> bool {
        self.0.common().admission.is_some()
    }

    /// Lets one more open for writing use it, if it was admitted for that much. `is_same_process`: as has made this one.
    pub(super) fn share(
        &self,
        (access, flags): (Access, OpenFlags),
        is_same_process: bool,
    ) -> Option<Self> {
        let Shared { admission, openers, .. } = self.0.common();
        admission.as_ref().filter(|first| first.access.reads() || !access.reads())?;
        let mut openers = openers.lock();
        // O_TRUNC would change the data, whatever has become of the locks (`write_behind::doubt`).
        if *openers == Openers::Locking && !(is_same_process && flags.is_empty()) {
            return None;
        }
        let share = self.0.join()?;
        if !is_same_process {
            *openers = Openers::Several;
        }
        Some(Self(share))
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
            let is_beside = || of_file.as_open().is_some_and(|it| self.writer_beside(it).is_some());
            *other != fh && (HomeOpen::is_same_of(handle, of_file) || is_beside())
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

    /// For another process.
    fn share(open: &HomeOpen, access: Access) -> Option<HomeOpen> {
        open.share((access, OpenFlags::empty()), false)
    }

    #[test]
    fn ranges_are_locked_through_what_one_process_alone_uses() {
        let again = |open: &HomeOpen, flags| open.share((Access::Write, flags), true);
        let first = opened();
        assert!(first.is_of_one_process());
        assert!(
            share(&first, Access::Write).is_none() && again(&first, OpenFlags::TRUNCATE).is_none()
        );
        let second = again(&first, OpenFlags::empty()).unwrap();
        second.lose(Errno::Io);
        assert_eq!(first.lost(), Some(Errno::Io));
        let first = opened();
        let other = share(&first, Access::Write).unwrap();
        assert!(!first.is_of_one_process() && !other.is_of_one_process());
        other.lose(Errno::Io);
        assert_eq!(first.lost(), None);
    }

    #[test]
    fn the_last_who_uses_it_closes_it() {
        let first = opened();
        assert!(share(&first, Access::ReadWrite).is_none(), "that was not asked for");
        let second = share(&first, Access::Write).unwrap();
        assert!(second.is_same(&first) && first.is_used_by_others());
        assert!(!first.end() && !first.end(), "the other goes on");
        let third = share(&second, Access::Write).unwrap();
        assert!(!second.end() && third.end() && third.was_last() && !second.was_last());
        assert!(share(&third, Access::Write).is_none(), "it is closed");
    }

    #[test]
    fn who_locks_the_file_is_alone_or_is_not() {
        let (first, other) = (opened(), opened());
        assert!(first.is_alone());
        assert!(share(&first, Access::Write).is_none(), "its lock is not another's");
        let second = share(&other, Access::Write).unwrap();
        assert!(!other.is_alone());
        assert!(!second.end());
        assert!(!other.is_alone(), "its locks are where it has taken them first");
        assert!(share(&OpenId::FIRST.into(), Access::Write).is_none());
    }
}
