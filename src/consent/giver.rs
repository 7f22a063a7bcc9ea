//! mfsd's side.
//!
//! Lock order: `Given::claims` is a leaf.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use foldhash::HashMap;
use rustix::fs::{FlockOperation, fcntl_lock};
use smallvec::SmallVec;

use super::{Claim, Claimed, Of, SLICES, Table, Use, Whole, bits, open, part_of, slice_of};
use crate::clock;
use crate::sync::Mutex;
use crate::types::{Incarnation, InodeNo};

/// Longest wait for a change that is being made: a system call.
const PATIENCE: Duration = Duration::from_millis(100);

/// Between two looks.
const PAUSE: Duration = Duration::from_micros(50);

/// Of which files others remember something, told to the mount that changes by itself what nobody does.
#[derive(Debug)]
pub struct Consent(Option<Given>);

#[derive(Debug)]
struct Given {
    table: Table,
    file: File,
    /// Whose claims are this one's.
    by: u32,
    /// By part, what each claim has set in its filters, which cannot take one back by themselves.
    claims: Mutex<HashMap<(usize, Claim), Claims>>,
}

/// The slice and the bits of each.
type Claims = SmallVec<[(u8, u32); 2]>;

// === impl Consent ===

impl Consent {
    /// Takes over the table; nothing is consented to until [`Self::permit`].
    ///
    /// # Errors
    /// Those of open(2) and mmap(2).
    pub fn open(runtime: &Path) -> io::Result<Self> {
        let file = open(runtime, true)?;
        let table = Table::of(&file)?;
        // First: who finds a claim gone finds this.
        table.whole(Whole::Closed).store(1, SeqCst);
        let takeovers = table.whole(Whole::Takeovers).fetch_add(1, SeqCst) + 1;
        let Claimed { files: by, .. } = takeovers.into();
        table.fill(&Table::CLAIMS, Claimed { by, files: 0 }.into());
        table.fill_uses(Use::Writers, Claimed { by, files: 0 }.into());
        Ok(Self(Some(Given { table, file, by, claims: Mutex::default() })))
    }

    /// Without a table: all mounts ask for everything.
    pub const fn nowhere() -> Self {
        Self(None)
    }

    /// Nobody remembers anything from before that is not claimed.
    pub fn permit(&self) {
        if let Some(table) = self.table() {
            table.whole(Whole::Closed).store(0, SeqCst);
        }
    }

    /// Makes an end of what a mount was doing that was killed. To be called at intervals.
    pub fn look_after_mount(&self) {
        let Some(Given { table, file, .. }) = &self.0 else { return };
        let has_mount = table.whole(Whole::Client).load(SeqCst) != 0;
        // While this is locked no other mount takes its place.
        if has_mount && fcntl_lock(file, FlockOperation::NonBlockingLockExclusive).is_ok() {
            table.whole(Whole::Client).store(0, SeqCst);
            table.whole(Whole::Process).store(0, SeqCst);
            table.end_doings();
            // Closed, it is unlocked, too.
            let _ = fcntl_lock(file, FlockOperation::NonBlockingUnlock);
        }
    }

    pub(super) const fn table(&self) -> Option<&Table> {
        match &self.0 {
            Some(given) => Some(&given.table),
            None => None,
        }
    }

    /// Whose claims are this one's.
    pub(super) fn by(&self) -> Option<u32> {
        self.0.as_ref().map(|given| given.by)
    }

    /// Whether there is a table.
    pub const fn is_given(&self) -> bool {
        self.0.is_some()
    }

    /// Whether this client is the mount that changes files by itself.
    pub fn is_of(&self, client: Incarnation) -> bool {
        self.table().is_some_and(|table| table.whole(Whole::Client).load(SeqCst) == client.get())
    }

    /// The process of that mount; 0: there is none.
    pub fn process(&self) -> u32 {
        let process = self.table().map(|table| table.whole(Whole::Process).load(SeqCst));
        process.and_then(|process| process.try_into().ok()).unwrap_or(0)
    }

    /// Somebody is about to remember something of a file, or to change it.
    pub fn claim(&self, ino: InodeNo, claim: Claim) {
        self.change(ino, claim, |claims| claims.push((slice_of(ino), bits(ino))));
    }

    /// Nobody does any more.
    pub fn disclaim(&self, ino: InodeNo, claim: Claim) {
        self.change(ino, claim, |claims| {
            if let Some(at) = claims.iter().position(|other| *other == (slice_of(ino), bits(ino))) {
                claims.swap_remove(at);
            }
        });
    }

    fn change(&self, ino: InodeNo, claim: Claim, change: impl FnOnce(&mut Claims)) {
        let Some(given) = &self.0 else { return };
        let mut parts = given.claims.lock();
        let claims = parts.entry((part_of(ino), claim)).or_default();
        change(claims);
        let mut slices = [0; SLICES];
        claims.iter().for_each(|(slice, bits)| slices[usize::from(*slice)] |= bits);
        for (slice, files) in (0..).zip(slices) {
            let word = given.table.slice(ino, claim.into(), slice);
            let claimed = Claimed { by: given.by, files }.into();
            // Mostly one differs, and a store costs many loads.
            if word.load(SeqCst) != claimed {
                word.store(claimed, SeqCst);
            }
        }
        let claimed =
            Claimed { by: given.by, files: slices.iter().fold(0, |all, bits| all | bits) };
        if claims.is_empty() {
            parts.remove(&(part_of(ino), claim));
        }
        // Fails where a later daemon has the table.
        let _ = given.table.part(ino, claim.into()).fetch_update(SeqCst, SeqCst, |word| {
            (Claimed::from(word).by == given.by).then_some(claimed.into())
        });
    }

    /// How many changes have ended; to be taken before a file is looked at.
    pub fn changes(&self) -> u64 {
        self.table().map_or(0, |table| table.whole(Whole::Ended).load(SeqCst))
    }

    /// Whether a file, which was claimed before this is called, is as it was then.
    pub fn is_settled(&self, ino: InodeNo, changes: u64) -> bool {
        self.table().is_none_or(|table| {
            let is_none = |word| table.part(ino, word).load(SeqCst) == 0;
            is_none(Of::Changes)
                && is_none(Of::Writers)
                && table.part(ino, Of::Last).load(SeqCst) <= changes
        })
    }

    /// Whether a change of a file is being made, or has ended after so many.
    pub fn has_changed(&self, ino: InodeNo, changes: u64) -> bool {
        self.table().is_some_and(|table| {
            table.part(ino, Of::Changes).load(SeqCst) > 0
                || table.part(ino, Of::Last).load(SeqCst) > changes
        })
    }

    /// Waits until no change of a claimed file is being made: no other will begin. Blocks.
    pub fn wait_for_changes(&self, ino: InodeNo) {
        let Some(table) = self.table() else { return };
        let is_changing = || table.part(ino, Of::Changes).load(SeqCst) > 0;
        if !is_changing() {
            return;
        }
        let until = clock::now() + PATIENCE;
        while is_changing() && clock::now() < until {
            #[allow(clippy::disallowed_methods)] // on a thread that may block
            std::thread::sleep(PAUSE);
        }
    }
}

impl From<Claim> for Of {
    fn from(claim: Claim) -> Self {
        match claim {
            Claim::Contents => Self::Contents,
            Claim::Name => Self::Names,
        }
    }
}
