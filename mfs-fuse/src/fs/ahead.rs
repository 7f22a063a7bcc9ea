//! Listing a directory in which many names are looked up that are not remembered: a thousand entries with their
//! attributes take one message, as one name does.
//!
//! A directory is listed again only when four times as many names were missed, or a moment after it was listed to its end:
//! where others change it all the time, so that nothing of it is remembered for long, listing it costs no more than what
//! was missed. Of a large directory little more than four entries are fetched for each name that was missed, and 108,544 in
//! all: a fixed number, about what any mount can remember. One of more than 8 MiB is not listed at all:
//! it is likely to hold several times as many, and whoever picks names there would want few of those that come first.
//!
//! Of the own node (dfsa=1), too, only mfsd says when something changes. So what is read of it again and again is listed
//! there, as if it were another node's. But nobody depends on it: without mfsd the files are used as before.
//!
//! Lock order: both parts of `Unfinished` are leaves.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, poll_fn};
use mfs::clock::since_boot;
use mfs::eager;
use mfs::sync::Mutex;
use mfs::types::{Access, Errno, FileId, InodeNo, NodeId, op};
use tokio::sync::watch;

use super::backing::Backing;
use super::handle_map::{Detail, Fetched, Listed, OpenFile, OpenedHere, Opener};
use super::listing::LISTING_STRETCH;
use super::priming::{SPAN, Stretches};
use super::process::Asker;
use super::{MountedFs, Place, Request};

/// Names of one directory that are missed before it is listed for the first time.
const FIRST: u32 = 16;

/// How many times as many are missed before the next time.
const GROWTH: u32 = 4;

/// Entries that are fetched for each name that was missed, at first: a bet of a tenth of a second or two that all are wanted.
const ENTRIES_AT_FIRST: u32 = 64;

/// The most entries that are bet so at a time.
const BET: u32 = 4_096;

/// Entries that are fetched for each name beyond that: together they cost about what its lookup did.
const ENTRIES_EACH: u32 = 4;

/// A directory that is not listed to its end when so many names were missed is a large one: 10,240 entries were fetched.
const LARGE: u32 = 256;

/// When so many were missed it is listed for the last time: 108,544 entries are fetched by then.
const LAST: u32 = 16_384;

/// A directory of more bytes is not listed: ext4 has some 350,000 short names there, or had once, as it does not shrink.
const HUGE: u64 = 8 << 20;

/// How long no name of a large directory is missed before it is one that was never listed.
const QUIET: Duration = Duration::from_secs(10);

/// How long anybody waits for mfsd to list a directory that is here: it may just be starting anew.
pub(super) const LONGEST: Duration = Duration::from_secs(1);

/// How long after it was listed to its end a small directory is one that was never listed.
const MOMENT: Duration = Duration::from_millis(100);

/// Looks at a directory of the own node before mfsd is asked for a lease on it: together they cost several times as much.
const LOOKS: u32 = 64;

/// So many looks at a new file are taken for those of its maker, who sets its times, owner and mode by its name, and renames it.
const MAKERS_LOOKS: u32 = 8;

/// How many more entries are to be fetched, and who is told of those that are there.
type Wanted = (u32, Option<Stretches>);

/// How often names of a directory were missed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Missed {
    names: u32,
    next: u32,
    /// When it was listed to its end.
    listed: Option<Duration>,
    /// When one was missed last.
    last: Duration,
    /// How often its own attributes were.
    looks: u32,
    /// How often directories in it were, as paths led through them.
    passes: u32,
    /// The file that this mount has made there last, and how many more looks at it are not counted.
    new: Option<(InodeNo, u32)>,
}

/// The directory that was listed last, if that was only in part: the next time it goes on from there.
#[derive(Debug, Default)]
pub(super) struct Unfinished {
    last: Mutex<Option<Part>>,
    /// The directory whose listing goes on beside who reads it. Who watches this hears of each stretch that has come.
    pub(super) beside: watch::Sender<Option<InodeNo>>,
}

/// What was fetched of a directory.
#[derive(Debug)]
struct Part {
    node: NodeId,
    file: FileId,
    listed: Listed,
    /// When the last of it came.
    at: Duration,
}

/// A listing goes on beside its reader until this is dropped.
struct Beside(watch::Sender<Option<InodeNo>>);

// === impl Missed ===

impl Default for Missed {
    fn default() -> Self {
        Self {
            names: 0,
            next: FIRST,
            listed: None,
            last: Duration::ZERO,
            looks: 0,
            passes: 0,
            new: None,
        }
    }
}

impl Missed {
    /// How many were.
    pub(super) const fn names(&self) -> u32 {
        self.names
    }

    /// Whether [`Self::add`] will say so next time.
    pub(super) const fn is_due(&self) -> bool {
        self.names.saturating_add(1) >= self.next
    }

    /// One more was missed. How many entries are to be fetched now, if any.
    pub(super) fn add(&mut self, now: Duration) -> Option<u32> {
        self.add_names(now, 1)
    }

    /// All were missed, as the directory is read: that counts as if it were due for the first time.
    pub(super) fn add_all(&mut self, now: Duration) -> Option<u32> {
        self.add_names(now, FIRST)
    }

    /// Its own attributes were missed. How often, if it is time to ask for them.
    pub(super) fn add_look(&mut self, _: Duration) -> Option<u32> {
        self.looks = self.looks.saturating_add(1);
        (self.looks >= LOOKS).then_some(self.looks)
    }

    /// They are asked for, if it is.
    pub(super) fn take_looks(&mut self, _: Duration) -> Option<u32> {
        (self.looks >= LOOKS).then(|| std::mem::take(&mut self.looks))
    }

    /// A directory in it was missed. How often some were, if it is time to ask for this one: those that are passed most are likeliest.
    pub(super) fn add_pass(&mut self, _: Duration) -> Option<u32> {
        self.passes = self.passes.saturating_add(1);
        (self.passes >= LOOKS).then_some(self.passes)
    }

    /// It is asked for, if it is.
    pub(super) fn take_passes(&mut self, _: Duration) -> Option<u32> {
        (self.passes >= LOOKS).then(|| std::mem::take(&mut self.passes))
    }

    /// The last one does not count: no listing would have spared it, as its home does not let it be remembered.
    pub(super) const fn discount(&mut self, _: Duration) -> Option<u32> {
        self.names = self.names.saturating_sub(1);
        None
    }

    /// A file was made there, on the own node.
    pub(super) const fn note_made(&mut self, file: InodeNo) -> Option<u32> {
        self.new = Some((file, MAKERS_LOOKS));
        None
    }

    /// A file is looked at. How many such looks are left, if this one does not count: who fills a directory gains nothing by a
    /// listing, which has only the files that he is done with.
    pub(super) fn take_makers_look(&mut self, file: InodeNo) -> Option<u32> {
        let (_, left) = self.new.as_mut().filter(|(new, _)| *new == file)?;
        *left = left.checked_sub(1)?;
        Some(*left)
    }

    /// The next one that is missed counts for all.
    pub(super) const fn hasten(&mut self, _: Duration) -> Option<u32> {
        self.names = self.names.saturating_add(FIRST - 1);
        None
    }

    /// One was removed, and the home was waited for. The lease for which the directory is listed comes with its last names, and
    /// only if nobody else looks there, so that is tried ever more seldom.
    pub(super) const fn add_removal(&mut self, _: Duration) -> Option<u32> {
        self.count(FIRST / 2)
    }

    /// The same by who has the directory open, and so is likely to clear it.
    pub(super) const fn add_clearing(&mut self, _: Duration) -> Option<u32> {
        self.count(FIRST)
    }

    /// It was listed to its end.
    pub(super) const fn note_listed(&mut self, now: Duration) {
        self.listed = Some(now);
    }

    fn add_names(&mut self, now: Duration, names: u32) -> Option<u32> {
        let is_over = if self.next <= LARGE * GROWTH {
            self.listed.is_some_and(|listed| listed + MOMENT <= now)
        } else {
            self.last + QUIET <= now
        };
        if is_over {
            *self = Self::default();
        }
        self.last = now;
        self.count(names)
    }

    const fn count(&mut self, names: u32) -> Option<u32> {
        self.names = self.names.saturating_add(names);
        if self.names < self.next || self.next > LAST {
            return None;
        }
        let (bet, earned) = (self.next * ENTRIES_AT_FIRST, BET + self.next * ENTRIES_EACH);
        self.next = if self.next < LAST { self.next * GROWTH } else { u32::MAX };
        Some(if bet < earned { bet } else { earned })
    }
}

// === impl Part ===

impl Part {
    fn is_of(&self, node: NodeId, file: &FileId) -> bool {
        self.node == node && self.file == *file
    }
}

// === impl Beside ===

impl Drop for Beside {
    fn drop(&mut self) {
        self.0.send_replace(None);
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// Lists a directory at its server if that is due, now that one or all of its names are not remembered, as `add`
    /// says. Whether it did, and soon enough.
    pub(super) async fn list_ahead(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
        place: &Place,
        add: fn(&mut Missed, Duration) -> Option<u32>,
    ) -> bool {
        self.list_telling(request, (ino, place), add, None).await
    }

    /// The same for a name. The kernel is primed meanwhile if this goes on with the first listing, and names are missed so fast
    /// that it would soon be anyway (`priming`).
    async fn list_for(
        self: &Arc<Self>,
        request: &Request,
        (ino, place): (InodeNo, &Place),
        add: fn(&mut Missed, Duration) -> Option<u32>,
    ) -> bool {
        let is_fresh =
            |part: &Part| part.is_of(place.node, &place.file) && since_boot() < part.at + SPAN;
        if !self.unfinished.last.lock().as_ref().is_some_and(is_fresh) {
            return self.list_ahead(request, ino, place, add).await;
        }
        let list = |told| self.list_telling(request, (ino, place), add, Some(told));
        self.prime_beside(request.asker, (ino, place), list).await
    }

    async fn list_telling(
        self: &Arc<Self>,
        request: &Request,
        (ino, place): (InodeNo, &Place),
        add: fn(&mut Missed, Duration) -> Option<u32>,
        told: Option<Stretches>,
    ) -> bool {
        if self.has_missed(request.asker) {
            return false;
        }
        let Some(backing) = place.backing.at_server() else { return false };
        let cache = self.cache.node(place.node);
        let Some(entries) = cache.missed(since_boot(), place.home, add) else { return false };
        if cache.attr_if_held(since_boot(), place.home).is_some_and(|attr| attr.size > HUGE) {
            return false;
        }
        let at_server = Place { backing, ..place.clone() };
        // Of the later parts few are used in the seconds for which the kernel believes them.
        let wanted = (entries, told.filter(|_| entries <= BET));
        if matches!(place.backing, Backing::Remote(_)) {
            // The later parts of a large directory take long, and hold few of the names that others want.
            let key = (place.node, place.home);
            let _flight = (entries <= BET).then(|| self.flights.try_begin(key));
            return self.list_at(request, ino, &at_server, wanted).await;
        }
        // It goes on by itself, so that what it opens is closed.
        let (fs, request) = (Arc::clone(self), request.clone());
        let listing =
            tokio::spawn(async move { fs.list_at(&request, ino, &at_server, wanted).await });
        matches!(tokio::time::timeout(LONGEST, listing).await, Ok(Ok(true)))
    }

    /// Waits for the listing of another node's directory, if one is under way. Else each thread of a program would ask for
    /// name after name meanwhile, and so have it listed once more. Whether it did.
    pub(super) async fn waits_for_listing(&self, asker: Asker, place: &Place) -> bool {
        matches!(place.backing, Backing::Remote(_))
            && !self.has_missed(asker)
            && self.flights.wait((place.node, place.home)).await
    }

    /// [`Self::list_ahead`] for a name that is not remembered.
    pub(super) async fn lists_for_name(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
        place: &Place,
    ) -> bool {
        // A walk through this node's tree was seen where its names were looked at (`glance`).
        let is_walked = matches!(place.backing, Backing::Remote(_))
            && self.cache.node(place.node).is_walked(since_boot(), place.home);
        if is_walked {
            self.list_ahead(request, ino, place, Missed::add_all).await
        } else {
            self.list_for(request, (ino, place), Missed::add).await
        }
    }

    /// Lists the directory in which the kernel has found a file of this node, if that is due. Whether it did.
    pub(super) async fn lists_around(
        self: &Arc<Self>,
        request: &Request,
        (node, file): (NodeId, InodeNo),
    ) -> bool {
        if self.nodes.local(node).is_none() {
            return false;
        }
        let cache = self.cache.node(node);
        let Some(at) = cache.believed(file).into_iter().next() else { return false };
        if !cache.is_listing_due(at.home) {
            return false;
        }
        match self.place(&request.origin(), at.parent, Errno::NotDir).await {
            Ok(place) => self.list_for(request, (at.parent, &place), Missed::add).await,
            Err(_) => false, // the kernel has forgotten it
        }
    }

    /// What goes on with the listing of a directory of this node, if that is unfinished, now that many of its files were looked
    /// up. Who takes them in their order misses none until all that were fetched are used up. `primes`: as [`Self::list_for`].
    pub(super) fn list_on(
        self: &Arc<Self>,
        asker: Asker,
        ino: InodeNo,
        (node, file): (NodeId, &FileId),
        primes: bool,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        self.nodes.local(node)?;
        self.unfinished.last.lock().as_ref().filter(|last| last.is_of(node, file))?;
        // Now: he may be answered before this begins.
        let (fs, request) = (Arc::clone(self), Request::of(asker));
        Some(async move {
            let Ok(place) = fs.place(&request.origin(), ino, Errno::NotDir).await else { return };
            if primes {
                fs.list_for(&request, (ino, &place), Missed::add_all).await;
            } else {
                fs.list_ahead(&request, ino, &place, Missed::add_all).await;
            }
        })
    }

    /// The same for who reads on in it with attributes, as `ls -l` does. He works on what has come while mfsd looks at what
    /// follows, and waits for one stretch at a time (`attributed`), for `LONGEST` in all.
    pub fn list_beside(
        self: &Arc<Self>,
        asker: Asker,
        ino: InodeNo,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let (node, file, _) = self.at_home(&self.inodes.find(ino)?)?;
        let listing = self.list_on(asker, ino, (node, &file), false)?;
        let place = &self.unfinished.beside;
        let is_free = place.send_if_modified(|now| now.is_none() && now.replace(ino).is_none());
        let beside = is_free.then(|| Beside(place.clone()))?;
        Some(async move {
            listing.await;
            drop(beside);
        })
    }

    async fn list_at(
        &self,
        request: &Request,
        ino: InodeNo,
        place: &Place,
        wanted: Wanted,
    ) -> bool {
        let attr = self.cache.node(place.node).attr_if_held(since_boot(), place.home);
        let here =
            OpenedHere::new(place.file.clone(), request.asker, attr).by(request.caller.clone());
        let (numbers, opener) = ((place.node, place.home, ino), Opener::Here(Box::new(here)));
        let open = OpenFile::new(numbers, place.backing.clone(), Access::Read, opener, None);
        // Who may not list it looks up one name after the other.
        let is_listed = self.fetch_ahead(request.asker, place, &open, wanted).await.is_ok();
        if let Some(number) = open.number()
            && let Err(error) =
                open.backing.call(&request.origin(), op::Release { open: number }).await
        {
            tracing::debug!(%error, "a directory that was listed ahead could not be released");
        }
        is_listed
    }

    /// Fetches so many more entries of an open directory.
    async fn fetch_ahead(
        &self,
        asker: Asker,
        place: &Place,
        open: &OpenFile,
        (entries, told): Wanted,
    ) -> Result<(), Errno> {
        let cache = self.cache.node(place.node);
        let is_same = |part: &mut Part| part.is_of(place.node, &place.file);
        let before = self.unfinished.last.lock().take_if(is_same).map(|part| part.listed);
        let is_true = |listed: &Listed| {
            listed.collecting.as_ref().is_some_and(|so_far| cache.has_still(place.home, so_far))
        };
        let mut listed = before.filter(is_true).unwrap_or_default();
        let tell = |listed: &Listed| {
            if let Some((told, fetched)) = told.as_ref().zip(listed.fetched.as_ref()) {
                told.add(&fetched.entries);
            }
        };
        tell(&listed);
        let mut after = listed.fetched.as_ref().and_then(Fetched::last).unwrap_or(0);
        let mut stretch = self.ask_for(open, asker, after, Detail::Attributes).await?;
        for left in (0..entries.div_ceil(LISTING_STRETCH)).rev() {
            // One that its home has cut short has taken seconds, for which somebody waits who wants one name.
            let is_full =
                |listing: &&op::Listing| listing.entries.len() > LISTING_STRETCH as usize / 2;
            let listing = stretch.1.result.as_ref().ok().filter(is_full);
            let going_on = listing.filter(|listing| !listing.end && left > 0);
            let Some(next) = going_on.and_then(|listing| Some(listing.entries.last()?.cookie))
            else {
                break;
            };
            // The home looks at the next stretch while this one is taken in, if the request leaves first.
            let mut asking = std::pin::pin!(self.ask_for(open, asker, next, Detail::Attributes));
            let asking = poll_fn(|context| eager::at_once(|| asking.as_mut().poll(context)));
            let taking = async {
                self.take_in(open, asker, (after, stretch), &mut listed).await?;
                self.unfinished.beside.send_modify(|_| {});
                tell(&listed);
                Ok(())
            };
            let (asked, taken) = join(asking, taking).await;
            (after, stretch) = (next, taken.and(asked)?);
        }
        self.take_in(open, asker, (after, stretch), &mut listed).await?;
        tell(&listed);
        if listed.fetched.as_ref().is_none_or(|fetched| fetched.end) {
            cache.has_listed(since_boot(), place.home);
            return Ok(());
        }
        *self.unfinished.last.lock() =
            Some(Part { node: place.node, file: place.file.clone(), listed, at: since_boot() });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_listed_seldom_and_further_each_time() {
        let (mut missed, now) = (Missed::default(), Duration::ZERO);
        let listed: Vec<_> = (1..=1_024).filter_map(|n| Some((n, missed.add(now)?))).collect();
        assert_eq!(listed, [(16, 1_024), (64, 4_096), (256, 5_120), (1_024, 8_192)]);
        let mut read = Missed::default();
        let listed: Vec<_> = (1..=64).filter_map(|n| Some((n, read.add_all(now)?))).collect();
        assert_eq!(listed, [(1, 1_024), (4, 4_096), (16, 5_120), (64, 8_192)]);
        let mut longest = Missed { names: u32::MAX - 1, next: u32::MAX, ..Missed::default() };
        assert_eq!((longest.add(now), longest.add(now)), (None, None));
    }

    #[test]
    fn what_is_too_large_to_be_remembered_is_not_listed_again_and_again() {
        let (mut missed, mut fetched) = (Missed::default(), 0);
        let mut now = Duration::ZERO;
        for names in 1..=1_000_000 {
            now += MOMENT / 100;
            fetched += missed.add(now).unwrap_or(0);
            assert!(fetched <= 6 * BET + 6 * names, "{fetched} entries for {names} names");
            if fetched >= 100_000 {
                missed.note_listed(now);
            }
        }
        assert_eq!(fetched, 108_544);
        let later = (0..FIRST).filter_map(|_| missed.add(now + QUIET));
        assert_eq!(later.count(), 1, "another program begins");
    }

    #[test]
    fn a_large_directory_is_not_listed_for_each_few_files_that_are_removed_there() {
        let (mut missed, mut listed) = (Missed::default(), Vec::new());
        for removed in 1..=1_000 {
            let now = removed * MOMENT;
            if missed.add_removal(now).is_some() {
                missed.note_listed(now);
                listed.push(removed);
            }
        }
        assert_eq!(listed, [2, 8, 32, 128, 512]);
    }

    #[test]
    fn a_directory_that_was_listed_to_its_end_may_soon_be_listed_again() {
        let mut missed = Missed::default();
        let mut miss = |names, now| (1..=names).filter_map(|_| missed.add(now)).count();
        assert_eq!(miss(16, Duration::ZERO), 1);
        missed.note_listed(Duration::ZERO);
        let mut miss = |names, now| (1..=names).filter_map(|_| missed.add(now)).count();
        assert_eq!(miss(47, MOMENT / 2), 0, "others change it, perhaps");
        assert_eq!(miss(15, MOMENT), 0);
        assert_eq!(miss(1, MOMENT), 1);
        assert_eq!(miss(47, 3 * MOMENT), 0, "it was not listed to its end this time");
    }
}
