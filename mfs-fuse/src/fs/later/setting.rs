//! `Setting`: times and mode of a directory, which tar(1) and cp(1) set when they are through with it.
//!
//! They go home together, after what was made in the directory: that would change its time again, and may need the old mode.
//! Nothing else begins there meanwhile. Who takes permissions from others, or gives the directory away, waits for the home.

use std::sync::Arc;

use mfs::client::Answered;
use mfs::clock::since_boot;
use mfs::sync::Mutex;
use mfs::types::{Attr, InodeNo, SetAttr, op};
use mfs::wire::features;

use super::{Later, Part};
use crate::fs::MountedFs;
use crate::fs::backing::{Backing, Origin};
use crate::fs::cache::Reached;
use crate::fs::inode_map::Subject;
use crate::fs::missed::Use;
use crate::fs::pages::Key;
use crate::fs::process::Asker;
use crate::fs::write_behind::{foreseen, may_wait, shuts_out};

/// What is being set of one directory.
#[derive(Debug)]
pub(super) struct Setting {
    set: SetAttr,
    /// Who may add to it: it is set with his rights. Nobody when it is sent.
    open_to: Option<Asker>,
}

// === impl Setting ===

impl Setting {
    /// What a directory will be like that was like this.
    pub(super) fn applied_to(&self, before: &Attr) -> Attr {
        foreseen(before, &self.set, 0)
    }
}

// === impl Later ===

impl Later {
    /// Adds to what somebody is setting of a directory, unless that is sent. Whether it did.
    fn add_to_setting(&self, directory: Key, asker: Asker, set: &SetAttr) -> bool {
        let changes = self.changes.lock();
        changes.iter().filter(|change| change.directory == directory).any(|change| {
            let Part::Attributes(setting) = &change.part else { return false };
            let mut setting = setting.lock();
            let is_open = setting.open_to == Some(asker);
            if is_open {
                setting.set = setting.set.followed_by(set);
            }
            is_open
        })
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// [`Self::setattr`] of a directory, if that may be done later: what it is like then, and what is to be waited for by nobody.
    /// `None`: it takes the usual way.
    pub fn set_directory_later(
        self: &Arc<Self>,
        asker: Asker,
        ino: InodeNo,
        set: &SetAttr,
    ) -> Option<(Attr, Option<impl Future<Output = ()> + Send + use<>>)> {
        let Subject::File { node, file, home } = self.inodes.find(ino)? else { return None };
        let (key, cache) = ((node, home), self.cache.node(node));
        let is_leased =
            || cache.makes_later(since_boot(), asker.uid, Reached { home, file: &file });
        if !cache.has(features::TREES) || !is_leased() || self.is_doubtful(ino) {
            return None;
        }
        let before = cache.attr_if_held(since_boot(), home).or_else(|| self.attr_before(key))?;
        let set = what_waits(set, &before)?;
        let attr = Attr { ino, ..foreseen(&before, &set, 0) };
        if self.cache.later.add_to_setting(key, asker, &set) {
            self.cares_since(asker, ino, Use::Other);
            return Some((attr, None));
        }
        let backing = self.nodes.backing_of(node, &file).ok()?;
        if set == SetAttr::default() || !matches!(backing, Backing::Remote(_)) {
            return None;
        }
        // The kernel lets nothing begin in a directory while it sets that.
        let inside = self.cache.later.inside(key);
        let setting = Part::Attributes(Mutex::new(Setting { set, open_to: Some(asker) }));
        let under_way = self.cache.later.begin((key, Some(before.clone())), setting, None)?;
        // Once more: a home that has asked for it meanwhile was not told to wait for this.
        is_leased().then_some(())?;
        self.cares_since(asker, ino, Use::Other); // as in `unless_doubtful`
        let (fs, meanwhile, caller) = (Arc::clone(self), self.change(node, home), asker.caller());
        let work = async move {
            under_way.due(async {}).await;
            inside.done().await;
            let Part::Attributes(setting) = &under_way.change.part else { return };
            let set = {
                let mut setting = setting.lock();
                setting.open_to = None;
                setting.set.clone()
            };
            // Anew: nothing would be remembered of the answer to a change that others have overlapped.
            meanwhile.end(since_boot(), &Answered::without(Ok(())));
            let own = fs.change(node, home);
            let call = op::SetAttributes { file, open: None, set, seen: Some(before.mode) };
            // Who has asked may have ended.
            let answer = backing.call_leased(&Origin::of(asker.detached(), &caller), call).await;
            own.end_attr(since_boot(), &answer);
            if let Err(errno) = answer.result {
                fs.has_not_done(&under_way.change, errno);
            }
        };
        Some((attr, Some(work)))
    }
}

/// What is to be set later of a directory that is like this, if all of it may be. Not the owner that it has: by then others
/// may have given it another.
fn what_waits(set: &SetAttr, before: &Attr) -> Option<SetAttr> {
    let keeps_owner =
        set.uid.is_none_or(|uid| uid == before.uid) && set.gid.is_none_or(|gid| gid == before.gid);
    // An access control list changes with the mode.
    let is_plain = set.mode.is_none() || before.xattrs.lacks_acls();
    (keeps_owner && is_plain && may_wait(set, before, true) && !shuts_out(set, before))
        .then(|| SetAttr { uid: None, gid: None, ..set.clone() })
}
