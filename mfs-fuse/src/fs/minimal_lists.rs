//! `cp -a` and `mv` give a mode by an access control list that says no more (`acl::as_mode`), and then remove a default list that a
//! directory does not have (gnulib, `set_permissions`). The first may be done later where chmod(2) may; the second takes no message.

use std::sync::Arc;
use std::time::Duration;

use mfs::clock::since_boot;
use mfs::types::{Errno, FileKind, InodeNo, SetAttr, XattrName, Xattrs};

use super::by_thread::ByThread;
use super::process::Asker;
use super::{MountedFs, Request, acl};

/// For how long a home that has let a thread set a list is taken to let it remove one.
const JUST: Duration = Duration::from_millis(100);

/// Who has last set one on which file, and when.
#[derive(Debug, Default)]
pub(super) struct MinimalLists(ByThread<Option<(Asker, InodeNo, Duration)>>);

// === impl MountedFs ===

impl MountedFs {
    /// What setting an extended attribute of a directory comes to, if that is a change of its mode as long as it has no list.
    pub fn as_chmod(&self, ino: InodeNo, name: &XattrName, value: &[u8]) -> Option<SetAttr> {
        let permissions = acl::as_mode(name, value)?;
        let key = self.home_of(ino)?;
        let held = self.cache.node(key.0).attr_if_held(since_boot(), key.1);
        let attr = held.or_else(|| self.attr_before(key))?;
        let mode = Some(attr.mode & !0o777 | permissions);
        (attr.kind == FileKind::Directory).then(|| SetAttr { mode, ..SetAttr::default() })
    }

    /// Does the same to a file that is being written, since a mode goes home with its bytes. `None`: it is to be set as a list.
    pub(super) async fn chmod_kept(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
        permissions: u16,
    ) -> Option<Result<(), Errno>> {
        self.home_of(ino).filter(|key| {
            self.cache.node(key.0).is_valid(since_boot()) && self.cache.behind.has_mode_alone(*key)
        })?;
        let set = SetAttr { mode: Some(permissions), ..SetAttr::default() };
        Some(match self.set_later(request.asker, ino, &set) {
            Some(_) => Ok(()),
            None => self.setattr(request, ino, None, set).await.map(drop),
        })
    }

    /// A thread was let set such a list.
    pub fn has_set_minimal_list(&self, asker: Asker, ino: InodeNo) {
        self.minimal_lists.0.note(asker.tid, |last| *last = Some((asker, ino, since_boot())));
    }

    /// Whether [`Self::removexattr`] would succeed and change nothing. Only its last call shows that the home would not refuse it, as on a file
    /// system that is read-only.
    pub fn removes_nothing(&self, asker: Asker, ino: InodeNo, name: &XattrName) -> bool {
        let is_let = |(who, file, when)| {
            (who, file) == (asker, ino) && since_boot().saturating_sub(when) < JUST
        };
        &name.as_bytes()[..] == Xattrs::DEFAULT_ACL
            && self.minimal_lists.0.with(asker.tid, Option::take).flatten().is_some_and(is_let)
            && self.known_xattr(asker, ino, name) == Some(Err(Errno::NoData))
    }
}
