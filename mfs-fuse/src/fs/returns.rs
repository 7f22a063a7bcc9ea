//! Giving leases back unasked, where they are in the way of what programs of this mount do.
//!
//! Not here: those of files that the kernel has forgotten (`forgotten`), and that of a writer who closes (`write_behind`).

use mfs::types::{Leases, OpenFlags};
use mfs::wire::features;

use super::backing::Backing;
use super::handle_map::OpenFile;
use super::pages::Key;
use super::process::Asker;
use super::write_behind::unless_killed;
use super::{MountedFs, Place};

// === impl MountedFs ===

impl MountedFs {
    /// Lets go of what rests on the lease to open a file unasked that loses a name, unless it is in use; whether it did. To be
    /// called during a change that touches the lease, so that nobody opens the file by it any more.
    pub(super) fn forgo_handle(&self, key: Key) -> bool {
        if self.uses_handle(key) {
            return false;
        }
        // Not waited for: pages that are on their way out no open is let use.
        self.cache.pages.abandon(key, |ino| self.handles.is_open(ino));
        true
    }

    /// The same for a file that is opened for writing: the flags that say so. Its pages are waited for, since no write is kept
    /// back beside them.
    pub(super) async fn forgo_to_write(&self, asker: Asker, place: &Place) -> OpenFlags {
        let key = (place.node, place.home);
        let is_understood = matches!(place.backing, Backing::Remote(_))
            && self.cache.node(place.node).has(features::RETURNS);
        if !is_understood || self.uses_handle(key) {
            return OpenFlags::empty();
        }
        if let Some(forgone) = self.cache.pages.forgo(key)
            && unless_killed(asker, forgone).await.is_err()
        {
            return OpenFlags::empty();
        }
        OpenFlags::RETURNS
    }

    /// A file is read or written at its home. Beside leased pages nothing is kept back or read ahead, and those of a mapping
    /// outlast it for as long as the kernel knows the file: so they go if nobody uses them.
    pub(super) fn pass_pages(&self, open: &OpenFile) {
        if open.writes_behind
            && self.cache.pages.pass((open.node, open.home))
            && let Some(returns) = self.cache.returns_of(open.node)
        {
            returns.give_back(0, vec![(open.home, Leases::DATA)]);
        }
    }

    fn uses_handle(&self, key: Key) -> bool {
        !self.handles.here(key.0, Some(key.1)).is_empty()
            || self.cache.pages.is_open(key)
            || self.held_over.has(key, None)
    }
}
