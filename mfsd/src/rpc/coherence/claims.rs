//! `Claims`: the files that the mount of this node which changes files by itself (dfsa=1) is to leave to this daemon,
//! since somebody else remembers something of them, runs them, or is about to change them (`mfs::consent`).

use std::sync::Arc;

use foldhash::{HashMap, HashSet};
use mfs::consent::{Claim, Consent};
use mfs::lease::{Event, Grantor, Touch};
use mfs::types::{Incarnation, InodeNo, Leases, SessionId};

use super::Coherence;

/// The files, and whose sessions are no reason to claim one.
pub(super) struct Claims {
    pub(super) consent: Arc<Consent>,
    files: HashSet<(InodeNo, Claim)>,
    /// The sessions of mounts of this node.
    mounts: HashMap<SessionId, Incarnation>,
}

/// A file that is claimed whatever is leased, until this is dropped.
#[derive(Debug)]
#[must_use = "the claim ends when this is dropped"]
pub(in crate::rpc) struct ClaimHold {
    consent: Arc<Consent>,
    ino: InodeNo,
}

// === impl Coherence ===

impl Coherence {
    /// Has all changes of a file left to this daemon.
    pub(in crate::rpc) fn claim(&self, ino: InodeNo) -> ClaimHold {
        self.consent.claim(ino, Claim::Contents);
        ClaimHold { consent: Arc::clone(&self.consent), ino }
    }
}

impl Drop for ClaimHold {
    fn drop(&mut self) {
        self.consent.disclaim(self.ino, Claim::Contents);
    }
}

// === impl Claims ===

impl Claims {
    pub(super) fn new(consent: Arc<Consent>) -> Self {
        Self { consent, files: HashSet::default(), mounts: HashMap::default() }
    }

    /// A session of a mount of this node has begun.
    pub(super) fn know(&mut self, session: SessionId, client: Incarnation) {
        self.mounts.insert(session, client);
    }

    pub(super) fn forget(&mut self, session: SessionId) {
        self.mounts.remove(&session);
    }

    /// The session of the mount that changes files by itself: what it remembers itself it corrects.
    pub(super) fn own_session(&self) -> Option<SessionId> {
        self.mounts.keys().copied().filter(|session| self.is_own(*session)).max()
    }

    fn is_own(&self, session: SessionId) -> bool {
        self.mounts.get(&session).is_some_and(|client| self.consent.is_of(*client))
    }

    /// Before a session is granted these leases on a file that was looked at when so many changes had ended: whether
    /// that is as it was.
    pub(super) fn admit(&mut self, session: SessionId, touch: Touch, changes: u64) -> bool {
        self.add(session, touch);
        self.consent.is_settled(touch.0, changes)
    }

    /// Before an event that announces changes.
    pub(super) fn announce(&mut self, event: &Event) {
        match event {
            Event::Change { session: Some(session), touches, .. }
            | Event::Lasting { session: Some(session), touches, .. } => {
                touches.iter().for_each(|touch| self.add(*session, *touch));
            }
            Event::Fill { session, ino, .. } => self.add(*session, (*ino, Leases::DATA)),
            _ => {}
        }
    }

    fn add(&mut self, session: SessionId, (ino, leases): Touch) {
        if !self.consent.is_given() || self.is_own(session) {
            return;
        }
        for claim in claims_of(leases) {
            if self.files.insert((ino, claim)) {
                self.consent.claim(ino, claim);
            }
        }
    }

    /// Gives up those of the files that nobody else remembers or changes.
    pub(super) fn free(&mut self, files: &[InodeNo], grantor: &Grantor) {
        if self.files.is_empty() {
            return;
        }
        for &ino in files {
            let claims = [Claim::Contents, Claim::Name].map(|claim| (ino, claim));
            if !claims.iter().any(|claim| self.files.contains(claim)) {
                continue;
            }
            let held = grantor.holders(ino);
            let changes = grantor.changes_of(ino).into_iter();
            let changed = changes.filter_map(|(_, session, leases, _)| Some((session?, leases)));
            let of_others = held.chain(changed).filter(|(session, _)| !self.is_own(*session));
            let leases = of_others.fold(Leases::empty(), |all, (_, leases)| all | leases);
            let kept: Vec<_> = claims_of(leases).collect();
            for (ino, claim) in claims {
                if !kept.contains(&claim) && self.files.remove(&(ino, claim)) {
                    self.consent.disclaim(ino, claim);
                }
            }
        }
    }
}

/// Why a file is claimed that somebody holds this on, or changes this of.
fn claims_of(leases: Leases) -> impl Iterator<Item = Claim> {
    let contents = !(leases - Leases::PLACE).is_empty();
    let name = leases.contains(Leases::PLACE);
    contents.then_some(Claim::Contents).into_iter().chain(name.then_some(Claim::Name))
}
