//! Attributes that are set of a file while what was written there is kept back: they go home with that, as tar(1) sets
//! times, owner and mode of each file that it has written.
//!
//! At its home a file has a new owner or mode as soon as who has set it is answered: then all goes home at once, by
//! one message. Times are those of what was written, and wait with it; so does what the file has already.

use std::sync::Arc;

use mfs::clock::since_boot;
use mfs::types::{Attr, Caller, Errno, InodeNo, SetAttr, SetTime, Timestamp, Xattrs};
use mfs::wire::features;

use super::{Batch, Key, MountedFs, WriteBehind, unless_killed};
use crate::fs::Request;
use crate::fs::cache::NodeCache;
use crate::fs::handle_map::Handle;
use crate::fs::home_open::is_same_user;
use crate::fs::inode_map::Subject;
use crate::fs::process::Asker;

/// Bits of a mode that a change of owner takes away.
pub(super) const SET_ID: u16 = 0o6000;

/// The bit by which nobody may remove the files of others from a directory.
const STICKY: u16 = 0o1000;

// === impl MountedFs ===

impl MountedFs {
    /// [`Self::setattr`] of what may wait; does not. `None`: it takes the usual way.
    pub fn set_later(&self, asker: Asker, ino: InodeNo, set: &SetAttr) -> Option<Attr> {
        if let Some(attr) = self.set_unmade(asker, ino, set) {
            return Some(attr);
        }
        let Subject::File { node, home, .. } = self.inodes.find(ino)? else { return None };
        self.note_setting(asker, (node, home));
        let cache = self.cache.node(node);
        if !cache.has(features::SETS) || !cache.is_valid(since_boot()) {
            return None;
        }
        // What was stored through a mapping goes home before a time does.
        if set.mtime.is_some() && self.cache.pages.may_be_stored_into((node, home))
            || self.backlog.early.has((node, home))
        {
            return None;
        }
        let writer = || self.handles.any_of(ino, true);
        let defers = cache.defers(since_boot(), asker.uid);
        let attr = self.cache.behind.set((node, home), asker, set, defers, &cache, writer)?;
        Some(Attr { ino, ..attr })
    }

    /// Sets attributes of a file by the message with which what is kept back of it goes home. Whether it did: else they
    /// are to be set alone.
    ///
    /// # Errors
    /// Why they could not be set; EINTR if who waits is killed.
    pub(in crate::fs) async fn set_with_kept(
        self: &Arc<Self>,
        request: &Request,
        key: Key,
        set: &SetAttr,
    ) -> Result<bool, Errno> {
        let asker = request.asker;
        if set.size.is_some() || !self.cache.node(key.0).has(features::SETS) {
            return Ok(false);
        }
        let Some(turn) = unless_killed(asker, self.cache.behind.turn(key)).await? else {
            return Ok(false);
        };
        let Some(is_written) = self.cache.behind.set_now(key, &request.caller, set) else {
            return Ok(false);
        };
        // Who has set the owner or mode of what he has written mostly closes it next.
        let (behind, cache) = (&self.cache.behind, self.cache.node(key.0));
        let last = if is_written { behind.take_last(key, None, &cache) } else { None };
        let taken = last.or_else(|| behind.take(key));
        let Some(taken) = taken else { return Ok(false) };
        match unless_killed(asker, self.send_anyway(key, taken, None, turn)).await? {
            Ok(written) if written.apart.is_none() => written.unset.map_or(Ok(true), Err),
            // What has become of what was written, fsync(2) and close(2) tell.
            Ok(_) | Err(_) => Ok(false),
        }
    }
}

// === impl WriteBehind ===

impl WriteBehind {
    /// Whether a file that is leased is known to have no access control list, and no bits in its mode that one would leave there.
    pub(in crate::fs) fn has_mode_alone(&self, key: Key) -> bool {
        let files = self.files.lock();
        let Some(file) = files.get(&key).filter(|file| file.leased) else { return false };
        let set = file.batch.as_ref().and_then(|batch| batch.set.mode);
        file.attr
            .as_ref()
            .is_some_and(|attr| attr.xattrs.lacks(Xattrs::ACL) && set.unwrap_or(attr.mode) <= 0o777)
    }

    /// Keeps what is set of a file. What it is like then; `None`: it is not to be kept.
    fn set(
        &self,
        key: Key,
        asker: Asker,
        set: &SetAttr,
        defers: bool,
        cache: &Arc<NodeCache>,
        writer: impl FnOnce() -> Option<Arc<Handle>>,
    ) -> Option<Attr> {
        let mut files = self.files.lock();
        let file = files.get_mut(&key).filter(|file| file.leased)?;
        if file.batch.is_none() {
            file.look(since_boot(), key, cache, &self.seen_bytes);
        }
        // An access control list changes with the mode, and is asked for past what is kept back.
        let defers =
            |attr: &Attr| defers && attr.xattrs.lacks(Xattrs::ACL) && !shuts_out(set, attr);
        let attr = file.attr.as_ref().filter(|attr| may_wait(set, attr, defers(attr)))?;
        if file.batch.is_none() {
            // It is about to be written.
            let writer =
                writer().filter(|handle| writes_behind(handle) && is_of(handle, asker, set))?;
            file.batch = Some(Batch::begin(since_boot(), key, &writer, cache));
        }
        let batch = file.batch.as_mut().filter(|batch| is_of(&batch.handle, asker, set))?;
        batch.set = batch.set.followed_by(set);
        Some(foreseen(attr, &batch.set, batch.parts.end()))
    }

    /// Adds what is set to what is about to be taken out. Whether that has data; `None` if there is nothing, or somebody else's.
    fn set_now(&self, key: Key, caller: &Caller, set: &SetAttr) -> Option<bool> {
        let mut files = self.files.lock();
        let batch = files.get_mut(&key).and_then(|file| file.batch.as_mut());
        // It is set with the groups and capabilities that its opener had.
        let is_his = |batch: &&mut Batch| {
            batch.handle.as_open().is_some_and(|open| is_same_user(open.caller(), caller))
        };
        batch.filter(is_his).map(|batch| {
            batch.set = batch.set.followed_by(set);
            batch.is_awaited = true;
            batch.parts.bytes() > 0
        })
    }
}

/// Whether an open is this user's: what is set may be set by the same. An owner only by the same process, since another may
/// have other groups or capabilities.
fn is_of(handle: &Handle, asker: Asker, set: &SetAttr) -> bool {
    let Some(opener) = handle.as_open().map(|open| open.caller()) else { return false };
    let is_same = || opener.pid == asker.tid || opener.pid == asker.pid();
    (opener.uid, opener.gid) == (asker.uid, asker.gid)
        && (set.uid.is_none() && set.gid.is_none() || is_same())
}

/// What a file will be like that is like this now, when this is set of it and it is written up to `end`; 0 if it is not written.
pub(in crate::fs) fn foreseen(attr: &Attr, set: &SetAttr, end: u64) -> Attr {
    let now = MountedFs::now();
    let time = |set: Option<SetTime>, else_: Timestamp| match set {
        Some(SetTime::To(time)) => time,
        Some(SetTime::Now) | None => else_,
    };
    Attr {
        mode: set.mode.unwrap_or(attr.mode),
        uid: set.uid.unwrap_or(attr.uid),
        gid: set.gid.unwrap_or(attr.gid),
        size: attr.size.max(end),
        atime: time(set.atime, attr.atime),
        mtime: time(set.mtime, if end == 0 { attr.mtime } else { now }),
        ctime: now,
        ..attr.clone()
    }
}

/// Whether it takes permissions from group or others. What is written next may be a secret, and would wait for a home that is
/// away for longer than what is set does.
pub(in crate::fs) fn shuts_out(set: &SetAttr, attr: &Attr) -> bool {
    set.mode.is_some_and(|mode| attr.mode & !mode & 0o077 != 0 || mode & !attr.mode & STICKY != 0)
}

fn writes_behind(handle: &Handle) -> bool {
    handle.as_open().is_some_and(|open| open.writes_behind && open.job.is_known())
}

/// Whether nobody at the home of a file that is like this could tell that this is not set of it yet; `defers`: nobody
/// there looks at it unasked.
pub(in crate::fs) fn may_wait(set: &SetAttr, attr: &Attr, defers: bool) -> bool {
    let is_given = |time: Option<SetTime>| time != Some(SetTime::Now); // by the clock of the home
    set.size.is_none()
        && set.mode.is_none_or(|mode| mode == attr.mode || (defers && mode & SET_ID == 0))
        && set.uid.is_none_or(|uid| uid == attr.uid || defers)
        && set.gid.is_none_or(|gid| gid == attr.gid || defers)
        && attr.mode & SET_ID == 0
        && is_given(set.atime)
        && is_given(set.mtime)
}

#[cfg(test)]
mod tests {
    use mfs::types::FileKind;

    use super::*;

    #[test]
    fn what_others_see_at_once_does_not_wait() {
        let attr = Attr {
            ino: InodeNo::FIRST,
            kind: FileKind::Regular,
            mode: 0o600,
            nlink: 1,
            uid: 1_000,
            gid: 100,
            size: 0,
            blocks: 0,
            block_size: 4_096,
            rdev: (0, 0),
            atime: Timestamp::default(),
            mtime: Timestamp::default(),
            ctime: Timestamp::default(),
            btime: None,
            xattrs: Xattrs::None,
            noatime: false,
            owns_name: true,
        };
        let nothing = SetAttr::default();
        let time = Some(SetTime::To(Timestamp::default()));
        let same = SetAttr { mode: Some(0o600), uid: Some(1_000), gid: Some(100), ..nothing };
        assert!(may_wait(&SetAttr { mtime: time, atime: time, ..same.clone() }, &attr, false));
        let others = [
            SetAttr { mode: Some(0o644), ..same.clone() },
            SetAttr { uid: Some(0), ..same.clone() },
            SetAttr { gid: Some(0), ..same.clone() },
            SetAttr { size: Some(0), ..same.clone() },
            SetAttr { mtime: Some(SetTime::Now), ..same.clone() },
        ];
        assert!(!others.iter().any(|other| may_wait(other, &attr, false)));
        let deferred = others.iter().filter(|other| may_wait(other, &attr, true));
        assert!(deferred.eq(&others[..3]), "nobody sees it");
        let set_id = Attr { mode: 0o4600, ..attr };
        assert!(!may_wait(&same, &set_id, true), "the bit goes with the owner");
    }
}
