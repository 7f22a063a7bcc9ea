//! `LostOpens`: the opens that could not be established again, for who uses them without asking their sessions.
//!
//! Lock order: its lock is a leaf.

use foldhash::HashMap;

use crate::sync::RwLock;
use crate::types::{Errno, OpenId};

/// Those of all nodes, each with what it fails with, until it is released.
#[derive(Debug, Default)]
pub(super) struct LostOpens(RwLock<HashMap<OpenId, Errno>>);

// === impl LostOpens ===

impl LostOpens {
    pub(super) fn add(&self, open: OpenId, errno: Errno) {
        self.0.write().insert(open, errno);
    }

    pub(super) fn remove(&self, open: OpenId) {
        if self.check(open).is_err() {
            self.0.write().remove(&open);
        }
    }

    pub(super) fn check(&self, open: OpenId) -> Result<(), Errno> {
        self.0.read().get(&open).map_or(Ok(()), |errno| Err(*errno))
    }
}
