//! Leases on single directories of the own node (dfsa=1) that many paths lead through, where no listing brings them (`ahead`).
//!
//! Without one each such path takes two or three requests of the kernel more. Nobody waits for mfsd, and nothing depends on it.

use mfs::clock::since_boot;
use mfs::types::{FileName, op};

use super::ahead::{LONGEST, Missed};
use super::backing::{Backing, Origin};
use super::inode_map::Subject;
use super::{MountedFs, Place, Request};

// === impl MountedFs ===

impl MountedFs {
    /// Has mfsd asked for the attributes of a directory of this node, if that is due; nobody waits for it. Its names have outlasted
    /// its lease, so none is missed that would have it listed. Or for those of any file, to begin a session (`cache::idle`).
    pub(super) fn lease_again(&self, request: &Request, subject: &Subject) {
        let Some((node, file, home)) = self.at_home(subject) else { return };
        let Some(local) = self.nodes.local(node) else { return };
        let (cache, now) = (self.cache.node(node), since_boot());
        let is_due = cache.asks_for_session(now)
            || (cache.has_names_of(home) && cache.missed(now, home, Missed::take_looks).is_some());
        let Some(server) = local.server().filter(|_| is_due).cloned() else { return };
        let (nobody, caller) = (request.asker.detached(), request.caller.clone());
        tokio::spawn(async move {
            let (stamp, origin) = (cache.stamp(), Origin::of(nobody, &caller));
            let asking = server.call_leased(&origin, op::GetAttr { file, open: None });
            if let Ok(answer) = tokio::time::timeout(LONGEST, asking).await {
                cache.note_attr(since_boot(), stamp, &answer);
            }
        });
    }

    /// The same for a name. Its directory may be one that is searched but not listed (mode 711), or was listed too often.
    pub(super) fn lease_name(&self, request: &Request, place: &Place, name: &FileName) {
        let Backing::Local(local) = &place.backing else { return };
        let cache = self.cache.node(place.node);
        let is_due = cache.missed(since_boot(), place.home, Missed::take_passes).is_some();
        let Some(server) = local.server().filter(|_| is_due).cloned() else { return };
        let (nobody, caller) = (request.asker.detached(), request.caller.clone());
        let (place, name) = (place.clone(), name.clone());
        tokio::spawn(async move {
            let (stamp, origin) = (cache.stamp(), Origin::of(nobody, &caller));
            let lookup = op::Lookup { parent: place.file.clone(), name: name.clone(), keep: false };
            if let Ok(answer) =
                tokio::time::timeout(LONGEST, server.call_leased(&origin, lookup)).await
            {
                cache.note_lookup(since_boot(), stamp, place.reached(), &name, &answer);
            }
        });
    }
}
