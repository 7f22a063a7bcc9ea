//! The end of a session: what it owned is closed.

use std::sync::Arc;

use mfs::clock::since_boot;
use mfs::wire::features;

use super::super::open_table::Held;
use super::super::session::{Ended, Session};
use super::super::tree::Tree;
use super::Dispatch;

// === impl Dispatch ===

impl<T: Tree> Dispatch<T> {
    /// Ends a session whose client will not come back.
    pub(in crate::rpc) fn close(self: &Arc<Self>, session: &Session<T>) {
        self.once.intents.end(session.id, &session.owner);
        self.lapsed.end(&session.owner);
        self.close_files(session, false);
    }

    /// Ends a session whose client may have been cut off, and go on in another.
    pub(in crate::rpc) fn lapse(self: &Arc<Self>, session: &Session<T>) {
        self.once.intents.lapse(session.id);
        // Of another it would not be known when it has established all again.
        let settles = session.has(features::SETTLES);
        if settles {
            self.lapsed.begin(session.owner, since_boot());
        }
        self.close_files(session, settles);
    }

    fn close_files(self: &Arc<Self>, session: &Session<T>, are_noted: bool) {
        let Ended { opens, tenant } = session.end();
        let (dispatch, owner) = (Arc::clone(self), session.owner);
        self.tree.spawn(Box::new(move || {
            let files: Vec<_> = opens.iter().filter_map(|held| held.ino).collect();
            dispatch.anchor(&owner, &opens);
            if are_noted {
                let version = |held: &Held<_>| Some((held.ino?, T::version_of(&held.file).ok()?));
                let removed = opens.iter().filter(|held| T::is_removed(&held.file));
                let anchors = removed.filter_map(|held| dispatch.tree.anchor(&held.file)).collect();
                dispatch.lapsed.note(&owner, opens.iter().filter_map(version).collect(), anchors);
            }
            drop(opens);
            drop(tenant);
            for ino in files {
                dispatch.released(Some(ino));
            }
        }));
    }
}
