//! `HomeOpen`: what the home of a file has open, for one open of this mount or for several.
//!
//! What is written may be kept back while a file is open at its home once (`write_behind`). Threads and processes that
//! write a file together open it each for itself. So who would be let open it just as another was uses what that one has
//! open. Whether he may, the kernel has found out before it asks, by attributes that are leased or just came from home; but
//! it does not know whom the home takes root for.
//!
//! Locks belong to an open, and go with it. Who wants one is alone with what he has open, or opens the file once more.
//!
//! Lock order: `Shared::users` is a leaf.

use std::sync::{Arc, OnceLock};

use mfs::clock::since_boot;
use mfs::sync::Mutex;
use mfs::types::op;
use mfs::types::{Caller, Errno, FileKind, InodeNo, Leases, NodeId, OpenFlags, OpenId, OpenProof};

use super::backing::Backing;
use super::cache::Changing;
use super::handle_map::{Fh, Handle, OpenFile};
use super::io::attr_of;
use super::process::Asker;
use super::told::Told;
use super::write_behind::{Used, unless_killed};
use super::{MountedFs, Opened, Place, Request};

/// Among so many opens of a file one is looked for that can be shared.
const CANDIDATES: usize = 64;

/// An open's part in what its file's home has open.
#[derive(Debug)]
pub struct HomeOpen {
    shared: Arc<Shared>,
    /// Of an open that is over: whether it was the last.
    was_last: OnceLock<bool>,
    /// Of an open that has locked the file, or may have: whether nobody else uses what its home has open, nor will.
    is_alone: OnceLock<bool>,
    /// What it has open for itself else.
    apart: Told,
}

#[derive(Debug)]
struct Shared {
    number: OpenId,
    /// How it was opened, if others may be let use it.
    admission: Option<Admission>,
    users: Mutex<Users>,
    used: Used,
}

#[derive(Debug)]
struct Users {
    count: usize,
    /// The one that there is has locked the file, or may: no others come.
    is_closed: bool,
}

/// How a file was opened to be written.
#[derive(Debug)]
pub(super) struct Admission {
    call: op::Open,
    proof: OpenProof,
}

// === impl HomeOpen ===

impl From<OpenId> for HomeOpen {
    /// Of one open alone.
    fn from(number: OpenId) -> Self {
        Self::new(number, None)
    }
}

impl HomeOpen {
    fn new(number: OpenId, admission: Option<Admission>) -> Self {
        let users = Mutex::new(Users { count: 1, is_closed: false });
        Self::of(Arc::new(Shared { number, admission, users, used: Used::default() }))
    }

    fn of(shared: Arc<Shared>) -> Self {
        let (was_last, is_alone) = (OnceLock::new(), OnceLock::new());
        Self { shared, was_last, is_alone, apart: Told::default() }
    }

    /// By which number the home knows it.
    pub fn number(&self) -> OpenId {
        self.shared.number
    }

    /// What it has open for itself beside that, to lock the file.
    pub fn apart(&self) -> Option<OpenId> {
        self.apart.number()
    }

    /// What it was used for since it was closed by one of those who do.
    pub fn used(&self) -> &Used {
        &self.shared.used
    }

    /// Whether others use it, too.
    pub fn is_used_by_others(&self) -> bool {
        self.shared.users.lock().count > 1
    }

    /// Whether both use the same.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// Whether two opens do.
    pub fn is_same_of(one: &Handle, other: &Handle) -> bool {
        let home = one.as_open().and_then(OpenFile::home_open);
        let other = other.as_open().and_then(OpenFile::home_open);
        home.zip(other).is_some_and(|(home, other)| home.is_same(other))
    }

    /// Whether nobody else uses it, nor will: found out when it is asked first, by who is about to lock the file.
    pub fn is_alone(&self) -> bool {
        *self.is_alone.get_or_init(|| {
            let mut users = self.shared.users.lock();
            users.is_closed |= users.count == 1;
            users.is_closed
        })
    }

    /// Lets one more open use it, if that was admitted just so.
    fn share(&self, call: &op::Open) -> Option<Self> {
        let is_alike = |admitted: &&Admission| {
            let op::Open { access, flags, .. } = &admitted.call;
            (*access, *flags) == (call.access, call.flags)
        };
        self.shared.admission.as_ref().filter(is_alike)?;
        let mut users = self.shared.users.lock();
        if users.is_closed || users.count == 0 {
            return None;
        }
        users.count += 1;
        drop(users);
        Some(Self::of(Arc::clone(&self.shared)))
    }

    /// The open is over. Whether its home is to be told: nobody uses what it has open any more, or that was for this one.
    #[must_use = "the home may have to be told"]
    pub(super) fn end(&self) -> bool {
        let was_last = self.was_last.get_or_init(|| {
            let mut users = self.shared.users.lock();
            users.count -= 1;
            users.count == 0
        });
        self.apart.end() | was_last
    }

    /// Of an open that is over: whether nobody uses what its home has open.
    pub(super) fn was_last(&self) -> bool {
        self.was_last.get() == Some(&true)
    }

    /// What its home is to close, now that it is over.
    pub(super) async fn left(&self) -> Vec<OpenId> {
        let shared = self.was_last().then(|| self.number());
        let apart = if self.apart.end() { self.apart.known().await } else { None };
        apart.into_iter().chain(shared).collect()
    }

    /// The number of an open that is nobody else's, to lock the file.
    pub(super) async fn alone(&self, open: &OpenFile, asker: Asker) -> Result<OpenId, Errno> {
        let admission = match &self.shared.admission {
            Some(admission) if !self.is_alone() => admission,
            _ => return Ok(self.number()),
        };
        let telling = async || {
            let number = open.backing.new_open();
            let proof = Some(admission.proof.clone());
            let again = op::Open { open: number, proof, ..admission.call.clone() };
            open.backing.call(&open.origin(asker), again).await?;
            Ok(number)
        };
        self.apart.tell(telling).await
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// Opens a file to be written, and not shorter than it is.
    pub(super) async fn open_to_write(
        &self,
        request: &Request,
        ino: InodeNo,
        place: Place,
        call: op::Open,
    ) -> Result<Opened, Errno> {
        let (key, cache) = ((place.node, place.home), self.cache.node(place.node));
        let asked = (call.access, call.flags);
        // What is written without its home changes unseen, from now on.
        let unseen = matches!(place.backing, Backing::Local(_));
        let _turn = if unseen || !is_shared(call.flags) {
            None
        } else {
            let turn = unless_killed(request.asker, self.openings.turn(key)).await?;
            if let Some(home) = self.share_open(request, (place.node, ino), &call) {
                let (caller, found) = (request.caller.clone(), (ino, FileKind::Regular));
                return Ok(self.opened(caller, found, place, home, asked));
            }
            Some(turn)
        };
        let changed = if unseen { Leases::ATTRIBUTES } else { Leases::empty() };
        let own = Changing::begin(cache.clone(), &[(place.home, Leases::HANDLE | changed)]);
        let flags = call.flags | self.forgo_to_write(request.asker, &place, &own).await;
        let (stamp, open) = (cache.stamp(), op::Open { flags, ..call.clone() });
        let answer = place.backing.call_leased(&request.origin(), open).await;
        let opened = answer.result.clone();
        let answer = answer.map(attr_of);
        self.may_write_behind(place.node, stamp, &answer);
        own.end(since_boot(), &answer);
        cache.note_attr(since_boot(), stamp, &answer);
        let opened = opened?;
        let found = (ino, opened.entry.attr.kind);
        let home = Self::home_open(call, &opened);
        Ok(self.opened(request.caller.clone(), found, place, home, asked))
    }

    /// What a file's home has open for the same user who was let open it in the same way, if he would be again.
    fn share_open(
        &self,
        request: &Request,
        (node, ino): (NodeId, InodeNo),
        call: &op::Open,
    ) -> Option<HomeOpen> {
        if !self.cache.node(node).trusts(request.caller.uid) {
            return None;
        }
        self.handles.latest_writers(ino, CANDIDATES).into_iter().find_map(|handle| {
            let open = handle.as_open().filter(|open| open.check().is_ok())?;
            let home = open.home_open()?;
            is_same_user(open.caller(), &request.caller).then(|| home.share(call)).flatten()
        })
    }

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

    /// What a home has opened to be written, by its answer.
    fn home_open(call: op::Open, opened: &op::Opened) -> HomeOpen {
        let may_share = opened.entry.attr.kind == FileKind::Regular && is_shared(call.flags);
        let (number, proof) = (call.open, opened.proof.clone().filter(|_| may_share));
        HomeOpen::new(number, proof.map(|proof| Admission { call, proof }))
    }
}

/// Whether what is opened to be written with these flags others may use, too.
const fn is_shared(flags: OpenFlags) -> bool {
    flags.is_empty()
}

/// Whether both have the same rights.
pub(super) fn is_same_user(one: &Caller, other: &Caller) -> bool {
    let user = |caller: &Caller| Caller { pid: 0, umask: 0, ..caller.clone() };
    user(one) == user(other)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mfs::types::{Access, FileId};

    use super::*;

    fn call(access: Access) -> op::Open {
        let file = FileId::from_bytes(Bytes::from_static(b"file")).unwrap();
        op::Open { file, open: OpenId::FIRST, access, flags: OpenFlags::empty(), proof: None }
    }

    fn opened() -> HomeOpen {
        let proof = OpenProof::from_bytes(Bytes::from_static(b"proof")).unwrap();
        HomeOpen::new(OpenId::FIRST, Some(Admission { call: call(Access::Write), proof }))
    }

    #[test]
    fn the_last_who_uses_it_closes_it() {
        let first = opened();
        assert!(first.share(&call(Access::ReadWrite)).is_none(), "that was not asked for");
        let second = first.share(&call(Access::Write)).unwrap();
        assert!(second.is_same(&first) && first.is_used_by_others());
        assert!(!first.end() && !first.end(), "the other goes on");
        let third = second.share(&call(Access::Write)).unwrap();
        assert!(!second.end() && third.end() && third.was_last() && !second.was_last());
        assert!(third.share(&call(Access::Write)).is_none(), "it is closed");
    }

    #[test]
    fn who_locks_the_file_is_alone_or_is_not() {
        let (first, other) = (opened(), opened());
        assert!(first.is_alone());
        assert!(first.share(&call(Access::Write)).is_none(), "its lock is not another's");
        let second = other.share(&call(Access::Write)).unwrap();
        assert!(!other.is_alone());
        assert!(!second.end());
        assert!(!other.is_alone(), "its locks are where it has taken them first");
        assert!(HomeOpen::from(OpenId::FIRST).share(&call(Access::Write)).is_none());
    }
}
