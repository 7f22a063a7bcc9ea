//! `Writer`: a client that stores into pages of a file, and what others have done with the file since.

use std::path::PathBuf;
use std::time::Duration;

use mfs::export::InodeKey;
use mfs::types::{DataVersion, SessionId};

use super::super::session::Owner;
use super::super::tree::Anchor;
use super::Turn;

/// Bytes without a version are of the same conflict as those before if they follow them within this.
const ONE_CONFLICT: Duration = Duration::from_secs(3);

/// A file that has writers.
#[derive(Debug, Default)]
pub(super) struct File {
    pub(super) writers: Vec<Writer>,
    pub(super) turn: Turn,
}

/// A writer of one file.
#[derive(Debug)]
pub(super) struct Writer {
    /// What of it the next daemon is to know.
    pub(super) known: Known,
    /// Where that is written down; `None` where there was no room.
    pub(super) noted: Option<usize>,
    /// It has lost its session: the file is to stay until it is known what it had stored.
    pub(super) anchor: Option<Anchor>,
    /// How many changes of its own are under way.
    pub(super) changes: usize,
    /// When something went into its conflict copy last.
    pub(super) copied: Option<Duration>,
}

/// What is known of a writer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::rpc) struct Known {
    pub(super) owner: Owner,
    /// The session that the lease was granted to last.
    pub(super) session: SessionId,
    /// What it was granted the lease on.
    pub(super) since: DataVersion,
    /// The latest that it has made.
    pub(super) latest: DataVersion,
    /// The file, while it is making a later one.
    pub(super) changing: Option<InodeKey>,
    pub(super) others: Others,
    /// Others had changed the file before this lease, and after an earlier one that was lost.
    pub(super) renewed: bool,
    /// It has taken the last name of the file away itself, or there was none when it was granted the lease.
    pub(super) removed: bool,
    /// When it was last known to hold the lease.
    pub(super) at: Duration,
    /// Where its bytes go that do not go into the file.
    pub(super) copy: Option<PathBuf>,
    /// That copy is for what was stored into versions from before this time of change, nanoseconds: of later ones the conflict is another.
    pub(super) parted: u64,
    /// Where the file was.
    pub(super) place: Option<PathBuf>,
}

/// What others have done with the file meanwhile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Others {
    Nothing,
    /// Something beside this daemon, perhaps to its data.
    Perhaps,
    Changed,
}

// === impl File ===

impl File {
    pub(super) fn find(&mut self, owner: &Owner) -> Option<&mut Writer> {
        self.writers.iter_mut().find(|writer| writer.known.owner == *owner)
    }

    /// Something was done with the file of which nobody knows whether it changed the data.
    pub(super) fn doubt(&mut self) {
        self.writers.iter_mut().for_each(|writer| writer.known.doubt());
    }
}

// === impl Writer ===

impl Writer {
    pub(super) const fn new(known: Known) -> Self {
        Self { known, noted: None, anchor: None, changes: 0, copied: None }
    }

    /// The copy for what was stored into this version, if there is one.
    pub(super) fn copy_for(&mut self, now: Duration, stored: DataVersion) -> Option<PathBuf> {
        let goes_on = self.copied.replace(now).is_some_and(|last| now < last + ONE_CONFLICT);
        let fits = if stored == DataVersion::UNKNOWN {
            goes_on
        } else {
            nanoseconds(stored) < self.known.parted
        };
        self.known.copy.clone().filter(|_| fits)
    }
}

// === impl Known ===

impl Known {
    /// A client that was granted the lease just now.
    pub(super) const fn new(
        (owner, session): (Owner, SessionId),
        version: DataVersion,
        now: Duration,
    ) -> Self {
        Self {
            owner,
            session,
            since: version,
            latest: version,
            changing: None,
            others: Others::Nothing,
            renewed: false,
            removed: false,
            at: now,
            copy: None,
            parted: 0,
            place: None,
        }
    }

    /// A copy was made for what was `stored` into one version, when the file was `found` in another.
    pub(super) fn part(&mut self, copy: PathBuf, stored: DataVersion, found: DataVersion) {
        let is_earlier = stored != DataVersion::UNKNOWN && stored.ctime < self.since.ctime;
        let next = if is_earlier { self.since } else { found };
        self.parted = nanoseconds(next).max(nanoseconds(stored).saturating_add(1));
        self.copy = Some(copy);
    }

    pub(super) fn doubt(&mut self) {
        if self.others == Others::Nothing {
            self.others = Others::Perhaps;
        }
    }
}

/// Its time of change, since 1970.
fn nanoseconds(DataVersion { ctime, .. }: DataVersion) -> u64 {
    let seconds = u64::try_from(ctime.seconds).unwrap_or(0);
    seconds.saturating_mul(1_000_000_000).saturating_add(ctime.nanos.into())
}
