//! Files that the kernel has found without asking (`cache::names`), and that may be elsewhere by now.
//!
//! Who has come by a name that leads elsewhere is answered ESTALE: the kernel then looks up the whole path once more,
//! with a question for each name (fs/namei.c, LOOKUP_REVAL). Who has come by a descriptor has what it has, and is
//! answered. Who stands in a directory comes to it again, and is answered then. No name of before leads to the second
//! number that a directory gets within rename(2) (`moved`); and as each attempt gets another, a second ESTALE would follow.

use std::sync::Arc;
use std::time::Duration;

use mfs::clock::since_boot;
use mfs::types::{Attr, Errno, FileKind, InodeNo, op};
use tokio::task::JoinHandle;

use super::cache::{NamedAt, NodeCache, Reached, Told};
use super::inode_map::Subject;
use super::missed::Use;
use super::process::Asker;
use super::{MountedFs, Request};

/// How long who asks waits at most until the kernel has taken note that a name leads elsewhere. That waits itself for
/// whoever changes the directory through the mount, perhaps for who asks.
pub(super) const PATIENCE: Duration = Duration::from_millis(50);

/// Most names of one file that a thread which reads requests looks at.
const MOST_SEEN: usize = 4;

// === impl MountedFs ===

impl MountedFs {
    /// Whether the kernel may have come to a file by a name that leads elsewhere by now.
    pub(super) fn is_doubtful(&self, ino: InodeNo) -> bool {
        let Some(Subject::File { node, home, .. }) = self.inodes.find(ino) else { return false };
        !self.cache.node(node).doubts(since_boot(), home, Duration::ZERO).is_empty()
    }

    /// What is `known` of a file, if no name of it is in doubt. Only an answer counts as a use: without one [`Self::find_again`] comes
    /// next, and a name may be in doubt by then.
    pub(super) fn unless_doubtful<T>(
        &self,
        (asker, ino): (Asker, InodeNo),
        how: Use,
        known: impl FnOnce() -> Option<T>,
    ) -> Option<T> {
        if self.is_doubtful(ino) {
            return None;
        }
        let known = known()?;
        self.cares_since(asker, ino, how);
        Some(known)
    }

    /// Whether a file is this node's, and is seen to have all the names that are in doubt. No answer of mfsd would end that.
    pub(super) fn sees_names(&self, ino: InodeNo) -> bool {
        let Some(Subject::File { node, home, .. }) = self.inodes.find(ino) else { return false };
        if !self.is_used_directly(ino) {
            return false;
        }
        let (cache, now) = (self.cache.node(node), since_boot());
        let doubts = cache.doubts(now, home, Duration::ZERO);
        doubts.len() <= MOST_SEEN
            && cache.confirm(now, (home, &doubts), |at| {
                let seen =
                    self.inodes.find(at.parent).and_then(|parent| self.seen(&parent, &at.name));
                matches!(seen, Some(Ok(entry)) if entry.attr.ino == home)
            })
    }

    /// Makes sure that who has come to a file by a name finds it there.
    ///
    /// # Errors
    /// ESTALE if the name leads elsewhere.
    pub(super) async fn find_again(&self, request: &Request, ino: InodeNo) -> Result<(), Errno> {
        self.find_for(request, ino, Use::Other).await
    }

    async fn find_for(&self, request: &Request, ino: InodeNo, how: Use) -> Result<(), Errno> {
        let Some(Subject::File { node, home, .. }) = self.inodes.find(ino) else { return Ok(()) };
        let cache = self.cache.node(node);
        let since = self.cares_since(request.asker, ino, how);
        let is_directory = || self.last_seen(ino).is_some();
        if since == Duration::MAX && is_directory() && self.is_doubtful(ino) {
            self.has_passed(request.asker, ino);
        }
        let mut doubts = cache.doubts(since_boot(), home, since);
        doubts.retain(|at| !self.has_begun_since(request.asker, &cache, home, at));
        if doubts.is_empty() || self.inodes.is_beside(ino) || !request.asker.goes_by_path() {
            return Ok(());
        }
        let mut elsewhere = Vec::new();
        for at in doubts {
            if !self.leads(request, &cache, &at, home).await {
                elsewhere.push(at);
            }
        }
        if elsewhere.is_empty() {
            return Ok(());
        }
        for at in elsewhere.iter().filter(|_| is_directory()) {
            self.moves.unsettle(since_boot(), (at.parent, &at.name));
        }
        elsewhere.retain(|at| !cache.is_over(home, at));
        // Who renames a directory has locked the one it is in.
        if !elsewhere.is_empty() && !request.asker.is_in_rename() {
            self.expire(&cache, home, elsewhere, Told::Late).await;
        }
        self.send_back(request.asker, ino);
        Err(Errno::Stale)
    }

    /// Whether a thread was sent back after the kernel was told of a name, and so cannot have come by that. One call may meet several
    /// such, as by `..`, and has no third try. The kernel may believe a young name again, but not within that call.
    fn has_begun_since(
        &self,
        asker: Asker,
        cache: &NodeCache,
        home: InodeNo,
        at: &NamedAt,
    ) -> bool {
        self.sent_back_at(asker).is_some_and(|time| cache.had_expired(time, home, at))
            && (cache.is_over(home, at) || self.is_trying_again(asker))
    }

    /// The same for what the kernel checks permissions by. Of a file that is to get another name it would take ESTALE for a refusal
    /// (fs/namei.c, `safe_hardlink_source`): that is made sure of with the LINK.
    pub(super) async fn find_to_check(
        &self,
        request: &Request,
        ino: InodeNo,
        how: Use,
    ) -> Result<(), Errno> {
        let is_linked = self.is_doubtful(ino) && self.is_to_be_linked(request.asker, ino);
        if is_linked { Ok(()) } else { self.find_for(request, ino, how).await }
    }

    /// Whether the kernel asks about a file to see whether the thread may give it another name (proc_sys_fs(5), `protected_hardlinks`).
    pub(super) fn is_to_be_linked(&self, asker: Asker, ino: InodeNo) -> bool {
        !self.inodes.is_directory(ino) && asker.is_in_link()
    }

    /// What it is told then of one that is gone, so that it comes to the LINK. It asks so of regular files only. Not of one that is open,
    /// whose pages it would drop.
    pub(super) fn attr_to_link(&self, asker: Asker, ino: InodeNo) -> Option<Attr> {
        let (kind, any) = (FileKind::Regular, self.synthetic_attr(&Subject::Magic));
        (self.is_to_be_linked(asker, ino) && !self.handles.is_open(ino)).then_some(Attr {
            ino,
            kind,
            mode: 0o600,
            nlink: 1,
            uid: asker.uid,
            ..any
        })
    }

    /// Asks the home whether a name leads to a file.
    async fn leads(
        &self,
        request: &Request,
        cache: &NodeCache,
        at: &NamedAt,
        home: InodeNo,
    ) -> bool {
        let origin = request.origin();
        // The kernel has forgotten the directory, or it is gone: nobody comes by the name.
        let Ok(place) = self.place(&origin, at.parent, Errno::NotDir).await else { return false };
        let lookup = op::Lookup { parent: place.file.clone(), name: at.name.clone(), keep: false };
        let stamp = cache.stamp();
        let answer = place.backing.call_leased(&origin, lookup).await;
        let parent = Reached { home: at.home, file: &place.file };
        cache.note_lookup(since_boot(), stamp, parent, &at.name, &answer);
        match &answer.result {
            Ok(entry) if entry.attr.ino == home => true,
            Ok(_) | Err(Errno::NoEnt | Errno::NotDir | Errno::Stale) => false,
            // What is asked for will say so itself.
            Err(_) => true,
        }
    }

    /// Has the kernel ask before it finds a file by these names again, and waits for a moment until it does.
    async fn expire(&self, cache: &Arc<NodeCache>, home: InodeNo, names: Vec<NamedAt>, told: Told) {
        // It goes on by itself.
        let _ = tokio::time::timeout(PATIENCE, self.begin_expiry(cache, home, names, told)).await;
    }

    fn begin_expiry(
        &self,
        cache: &Arc<NodeCache>,
        home: InodeNo,
        names: Vec<NamedAt>,
        told: Told,
    ) -> JoinHandle<()> {
        let (pages, cache) = (Arc::clone(&self.cache.pages), Arc::clone(cache));
        let expire = move || {
            pages.expire(&names.iter().map(NamedAt::known).collect::<Vec<_>>());
            cache.has_expired(since_boot(), (home, &names), told);
        };
        tokio::task::spawn_blocking(expire)
    }

    /// mfsd has given a file this name, and may have recalled its attributes for that. The kernel was told of the old name then,
    /// and takes its belief along to the new one, which no later recall would end. Does not wait: the renaming has the directory locked.
    pub(super) fn expire_unleased(&self, cache: &Arc<NodeCache>, home: InodeNo, at: NamedAt) {
        if cache.attr_if_held(since_boot(), home).is_none() && cache.believed(home).contains(&at) {
            drop(self.begin_expiry(cache, home, vec![at], Told::InTime));
        }
    }

    /// This mount has moved a name of a file, or with `None` removed it. Nothing is recalled for that, and the kernel sees to the
    /// one place alone. At others it would say ENOTDIR or EISDIR by the old name, without a question.
    pub(super) async fn has_moved_name(
        &self,
        cache: &Arc<NodeCache>,
        home: InodeNo,
        from: &NamedAt,
        to: Option<&NamedAt>,
    ) {
        cache.has_renamed(home, from, to);
        let elsewhere = cache.believed_elsewhere(home, from);
        if elsewhere.is_empty() {
            return;
        }
        // Two who change the directory at two places would wait for each other.
        let locked = &self.cache.pages.locked;
        let _hold = locked.hold(from.parent);
        if elsewhere.iter().any(|at| locked.has(at.parent)) {
            drop(self.begin_expiry(cache, home, elsewhere, Told::Late));
        } else {
            self.expire(cache, home, elsewhere, Told::InTime).await;
        }
    }

    /// Has the kernel ask before it finds a directory again by any name.
    pub(super) async fn unname(&self, ino: InodeNo) {
        let Some(Subject::File { node, home, .. }) = self.inodes.find(ino) else { return };
        let cache = self.cache.node(node);
        let names = cache.believed(home);
        if !names.is_empty() {
            self.expire(&cache, home, names, Told::InTime).await;
        }
    }
}
