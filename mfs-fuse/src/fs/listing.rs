//! Listing directories: what is fetched of them, and what the kernel is given.

use std::sync::Arc;

use mfs::client::Answered;
use mfs::clock::since_boot;
use mfs::eager;
use mfs::types::op::{self, DirEntry};
use mfs::types::{Access, Errno, FileId, FileKind, InodeNo, OpenFlags};
use mfs::wire::features;
use tokio::sync::oneshot;

use super::ahead::Missed;
use super::backing::{Backing, Origin};
use super::cache::{Collecting, NodeCache, Reached};
use super::handle_map::{
    Coming, Detail, Fetched, Fh, Handle, Listed, OpenFile, Opener, Stretch, SyntheticEntry,
};
use super::inode_map::Subject;
use super::process::Asker;
use super::write_back::is_away;
use super::{MountedFs, Request, root};

/// Entries fetched at once: about what the kernel's own buffers take, so that little is fetched in vain.
pub(super) const LISTING_STRETCH: u32 = 1_024;

/// A directory of no more bytes is likely to fit into one message: ext4 has 1,500 entries there at most, tmpfs 1,640.
pub(super) const SMALL_DIRECTORY: u64 = 32 << 10;

/// Most entries offered to the kernel at once: more than fit into its buffer are copied in vain.
const PAGE: usize = 512;

/// Name, number, kind, and the offset after which to go on.
pub(super) type PageEntry = (Vec<u8>, InodeNo, FileKind, u64);

/// A stretch of a directory for the kernel.
#[derive(Debug, PartialEq, Eq)]
pub struct Page {
    /// In the directory's order.
    pub entries: Vec<PageEntry>,
}

// === impl MountedFs ===

impl MountedFs {
    /// Begins a page at this offset: with what every directory has.
    pub(super) fn begin_page(&self, ino: InodeNo, offset: u64) -> (Page, Option<u64>) {
        let parent = self.inodes.shown_parent(ino).unwrap_or(root::PARENT);
        let page = Page { entries: dots(ino, parent, offset) };
        let from = cookie_of(offset + page.entries.len() as u64);
        (page, from)
    }

    /// Opens a directory. A synthetic one is shown as it is now.
    pub async fn opendir(self: &Arc<Self>, request: &Request, ino: InodeNo) -> Result<Fh, Errno> {
        let listing = match self.subject(ino)? {
            Subject::Top => self.list_top(),
            Subject::Magic => self.list_magic(request.asker),
            Subject::Link { .. } => return Err(Errno::NotDir),
            Subject::NodeRoot(_) | Subject::File { .. } => {
                let place = self.place(&request.origin(), ino, Errno::IsDir).await;
                // Directories of other nodes are remembered as they are read.
                if let Ok(place) = place
                    && matches!(place.backing, Backing::Local(_))
                    && self.list_ahead(request, ino, &place, Missed::add_all).await
                    && let Some(fh) = self.known_directory(request.asker, ino)
                {
                    return Ok(fh);
                }
                let opened = self.open(request, ino, Access::Read, OpenFlags::empty()).await;
                let opened = opened.map(|opened| opened.fh);
                return self.or_removed(request, ino, opened, |attr| {
                    self.open_removed(request, ino, attr)
                });
            }
        };
        Ok(self.handles.insert(Handle::Synthetic(listing)))
    }

    /// Lists a directory from an offset on.
    pub async fn readdir(
        self: &Arc<Self>,
        asker: Asker,
        ino: InodeNo,
        fh: Fh,
        offset: u64,
    ) -> Result<Page, Errno> {
        let handle = self.handle(asker, fh).await?;
        let (mut page, from) = self.begin_page(ino, offset);
        let Some(from) = from else { return Ok(page) };
        match &*handle {
            Handle::Synthetic(entries) => page.add_synthetic(entries, from),
            Handle::Open(open) => {
                let mut listed = open.listing.lock().await;
                listed.turn_to(offset);
                let keeping = self.begin_keeping(ino, fh, offset);
                let mut is_known = self.go_on(open, asker, &mut listed, from, &mut page);
                let mut flight = None;
                if !is_known && from == 0 && self.cache.node(open.node).is_granting() {
                    flight = self.flights.begin((open.node, open.home)).await;
                    is_known = self.go_on(open, asker, &mut listed, from, &mut page);
                }
                if !is_known && from == 0 && self.lists_at_server(open, asker).await {
                    is_known = self.go_on(open, asker, &mut listed, from, &mut page);
                }
                if !is_known {
                    if from == 0 && matches!(open.backing, Backing::Remote(_)) {
                        self.cache.node(open.node).note_miss(since_boot(), open.home);
                    }
                    self.fetch((&handle, open), asker, from, &mut listed).await?;
                    self.go_on(open, asker, &mut listed, from, &mut page);
                }
                self.end_keeping(ino, keeping, Some(&listed));
                drop(flight);
                self.prefetch(asker, fh).into_iter().for_each(eager::spawn);
            }
        }
        Ok(page)
    }

    /// Lists a directory of this node at mfsd, if that is due: whoever lists it wants to know more of its files.
    async fn lists_at_server(self: &Arc<Self>, open: &OpenFile, asker: Asker) -> bool {
        if !matches!(open.backing, Backing::Local(_)) {
            return false;
        }
        self.cache.node(open.node).note_miss(since_boot(), open.home);
        let request = Request::of(asker);
        match self.place(&request.origin(), open.ino, Errno::NotDir).await {
            Ok(place) => self.list_ahead(&request, open.ino, &place, Missed::add_all).await,
            Err(_) => false, // removed: it is listed through its open
        }
    }

    /// Gives what is known of a directory after this cookie; `false` if it must be fetched.
    pub(super) fn go_on(
        &self,
        open: &OpenFile,
        asker: Asker,
        listed: &mut Listed,
        from: u64,
        page: &mut Page,
    ) -> bool {
        if let Some(rest) = listed.fetched.as_mut().and_then(|fetched| fetched.following(from)) {
            page.add(rest);
            return true;
        }
        if from != 0 {
            return false;
        }
        let cache = self.cache.node(open.node);
        cache.mend_listing(open.home);
        let known = self.id_of(open).and_then(|file| {
            cache.listing(since_boot(), asker.uid, Reached { home: open.home, file: &file })
        });
        let Some(entries) = known else { return false };
        let all = Fetched { after: 0, entries, end: true, next: 0 };
        let rest = listed.fetched.insert(all).following(from);
        rest.map(|rest| page.add(rest)).is_some()
    }

    /// The id that an open file or directory was reached by.
    pub(super) fn id_of(&self, open: &OpenFile) -> Option<FileId> {
        self.at_home(&self.inodes.find(open.ino)?).map(|(_, file, _)| file)
    }

    /// Asks for the stretch of a directory after this cookie.
    pub(super) async fn ask_for(
        &self,
        open: &OpenFile,
        asker: Asker,
        after: u64,
        detail: Detail,
    ) -> Result<Stretch, Errno> {
        if after == 0
            && let Some(whole) = self.ask_for_whole(open, asker, detail).await
        {
            return Ok(whole);
        }
        let directory = op::Directory::Open(open.bring_home(asker).await?);
        // With the attributes, `ls -l` need not ask for each file; without a lease they are old at once.
        let attributes = detail == Detail::Attributes
            && self.cache.node(open.node).is_granting()
            && matches!(open.backing, Backing::Remote(_));
        let call = op::ReadDir { directory, cookie: after, limit: LISTING_STRETCH, attributes };
        Ok(self.ask_to_list(open, asker, call).await)
    }

    /// Asks for all of a small directory that its home does not know to be open, and need not. `None` if it is to be opened
    /// after all: in some file systems (overlays) only one open goes on where it has stopped, whatever is changed meanwhile.
    async fn ask_for_whole(
        &self,
        open: &OpenFile,
        asker: Asker,
        detail: Detail,
    ) -> Option<Stretch> {
        let Opener::Here(here) = &open.opener else { return None };
        let cache = self.cache.node(open.node);
        let is_possible = cache.is_granting()
            && cache.has(features::LISTS)
            && matches!(open.backing, Backing::Remote(_))
            && !open.is_at_home();
        if !is_possible || here.attr.as_ref()?.size > SMALL_DIRECTORY {
            return None;
        }
        let stretch = self.ask_to_list(open, asker, whole(here.file.clone(), detail)).await;
        let is_all =
            stretch.1.result.as_ref().map_or_else(|errno| is_away(*errno), |listing| listing.end);
        is_all.then_some(stretch)
    }

    async fn ask_to_list(&self, open: &OpenFile, asker: Asker, call: op::ReadDir) -> Stretch {
        let settled = self.settle_later(asker, (open.node, open.home)).await;
        if matches!(open.backing, Backing::Remote(_)) {
            self.note_access(open);
        }
        let stamp = self.cache.node(open.node).stamp();
        if let Err(errno) = settled {
            return (stamp, Answered::without(Err(errno)));
        }
        let answer = open.backing.call_leased(&open.origin(asker), call).await;
        if let Backing::Local(local) = &open.backing {
            self.note_own_access(local, open);
        }
        (stamp, answer)
    }

    /// Has the home look at what follows while what has come is taken in, and given to the kernel.
    fn fetch_next(
        self: &Arc<Self>,
        handle: &Arc<Handle>,
        asker: Asker,
        (_, came): &Stretch,
        listed: &mut Listed,
    ) {
        let going_on = came.result.as_ref().ok().filter(|listing| !listing.end);
        let last = going_on.and_then(|listing| Some(listing.entries.last()?.cookie));
        let is_remote =
            handle.as_open().is_some_and(|open| matches!(open.backing, Backing::Remote(_)));
        let Some(after) = last.filter(|_| is_remote) else { return };
        let (sender, answer) = oneshot::channel();
        listed.coming = Some(Coming { after, answer });
        let (fs, handle, detail) = (Arc::clone(self), Arc::clone(handle), listed.detail);
        let asking = async move {
            if let Some(open) = handle.as_open()
                && let Ok(stretch) = fs.ask_for(open, asker, after, detail).await
                && stretch.1.result.is_ok()
            // else who reads on asks himself: it may be over, as a signal
            {
                let _ = sender.send(stretch); // nobody reads on
            }
        };
        // The request leaves before this thread is busy with the other.
        eager::at_once(|| eager::spawn(asking));
    }

    /// Fetches the stretch of a directory after this cookie.
    async fn fetch(
        self: &Arc<Self>,
        (handle, open): (&Arc<Handle>, &OpenFile),
        asker: Asker,
        after: u64,
        listed: &mut Listed,
    ) -> Result<(), Errno> {
        open.meet(asker);
        let coming = match listed.coming.take().filter(|coming| coming.after == after) {
            Some(coming) => coming.answer.await.ok(),
            None => None,
        };
        let cache = self.cache.node(open.node);
        let is_written = |file| self.cache.behind.has((open.node, file));
        if after == 0
            && matches!(open.backing, Backing::Remote(_))
            && (cache.describes_many(open.home) || cache.describes_all(open.home, is_written))
        {
            listed.detail = Detail::Names;
        }
        let mut stretch = match coming {
            Some(stretch) => stretch,
            None => self.ask_for(open, asker, after, listed.detail).await?,
        };
        self.fetch_next(handle, asker, &stretch, listed);
        if listed.detail == Detail::Names
            && let Ok(listing) = &stretch.1.result
            && !cache.describes_most((open.home, &listing.entries), is_written)
        {
            (listed.detail, listed.coming) = (Detail::Attributes, None);
            stretch = self.ask_for(open, asker, after, listed.detail).await?;
            self.fetch_next(handle, asker, &stretch, listed);
        }
        self.take_in(open, asker, (after, stretch), listed).await?;
        if let Some(part) = listed.fetched.as_ref().filter(|fetched| after != 0 || !fetched.end)
            && matches!(open.backing, Backing::Remote(_))
        {
            cache.note_stretch(open.home, &part.entries);
        }
        Ok(())
    }

    /// Remembers the stretch that has come after this cookie.
    pub(super) async fn take_in(
        &self,
        open: &OpenFile,
        asker: Asker,
        (after, (stamp, answer)): (u64, Stretch),
        listed: &mut Listed,
    ) -> Result<(), Errno> {
        let cache = self.cache.node(open.node);
        let (leases, changed, listing) = (answer.leases, answer.changed, answer.result?);
        if after == 0 {
            listed.collecting = Some(Collecting::default());
        } else if listed.fetched.as_ref().is_none_or(|last| last.last() != Some(after)) {
            listed.collecting = None;
        }
        let collecting = &mut listed.collecting;
        if let Some(file) = self.id_of(open) {
            let directory = Reached { home: open.home, file: &file };
            cache.note_listing(since_boot(), stamp, directory, &listing, leases, collecting);
        }
        changed.into_iter().for_each(|attr| cache.note_changed(since_boot(), stamp, &attr));
        self.cache.trim();
        if listing.end {
            self.refresh(open, asker).await;
        }
        let entries = Arc::new(listing.entries);
        listed.fetched = Some(Fetched { after, entries, end: listing.end, next: 0 });
        Ok(())
    }
}

// === impl Listed ===

impl Listed {
    /// The kernel reads on from this offset. Who goes back to the beginning (rewinddir(3)) is to see what has changed.
    pub(super) fn turn_to(&mut self, offset: u64) {
        if offset == 0 {
            self.fetched = None;
        }
    }
}

// === impl Fetched ===

impl Fetched {
    /// The cookie of its last entry.
    pub(super) fn last(&self) -> Option<u64> {
        self.entries.last().map(|entry| entry.cookie)
    }

    /// What follows the entry with this cookie, if that is known: the end counts as known.
    pub(super) fn following(&mut self, cookie: u64) -> Option<&[DirEntry]> {
        let start = if cookie == self.after {
            0
        } else {
            let likely = self.next.saturating_sub(1);
            let mut order = (likely..self.entries.len()).chain(0..likely);
            order.find(|at| self.entries.get(*at).is_some_and(|entry| entry.cookie == cookie))? + 1
        };
        let end = self.entries.len().min(start + PAGE);
        self.next = start;
        let rest = &self.entries[start..end];
        if rest.is_empty() && !self.end { None } else { Some(rest) }
    }
}

// === impl Page ===

impl Page {
    pub(super) fn add(&mut self, entries: &[DirEntry]) {
        self.entries.extend(entries.iter().map(|entry| {
            (entry.name.as_bytes().to_vec(), entry.ino, entry.kind, offset_after(entry.cookie))
        }));
    }

    fn add_synthetic(&mut self, entries: &[SyntheticEntry], from: u64) {
        let places = entries.iter().zip(1_u64..).filter(|(_, cookie)| *cookie > from);
        self.entries.extend(places.map(|(entry, cookie)| {
            (entry.name.clone(), entry.ino, entry.kind, offset_after(cookie))
        }));
    }
}

/// The request for all of a small directory that is not open.
fn whole(directory: FileId, detail: Detail) -> op::ReadDir {
    let (directory, limit) = (op::Directory::File(directory), 2 * LISTING_STRETCH);
    op::ReadDir { directory, cookie: 0, limit, attributes: detail == Detail::Attributes }
}

/// Lists such a directory, only to remember it. Without effect if it fails: then who wants it asks for it.
pub(super) async fn list_whole(
    cache: &NodeCache,
    (backing, origin): (&Backing, &Origin<'_>),
    directory: Reached<'_>,
    detail: Detail,
) {
    let stamp = cache.stamp();
    let answer = backing.call_leased(origin, whole(directory.file.clone(), detail)).await;
    let Ok(listing) = &answer.result else { return };
    let (now, from_start) = (since_boot(), &mut Some(Collecting::default()));
    cache.note_listing(now, stamp, directory, listing, answer.leases, from_start);
    answer.changed.iter().for_each(|attr| cache.note_changed(now, stamp, attr));
}

/// `.` and `..` as far as they come at or after this offset; they are the offsets 1 and 2.
fn dots(ino: InodeNo, parent: InodeNo, offset: u64) -> Vec<PageEntry> {
    [(&b"."[..], ino), (b"..", parent)]
        .into_iter()
        .zip(1..)
        .filter(|(_, place)| *place > offset)
        .map(|((name, ino), place)| (name.to_vec(), ino, FileKind::Directory, place))
        .collect()
}

/// The kernel's offset after the entry with this cookie. Two offsets are taken by `.` and `..`; the highest
/// cookie, with which ext4 and btrfs end a directory, stays what it is.
const fn offset_after(cookie: u64) -> u64 {
    if cookie >= LAST_OFFSET - 2 { LAST_OFFSET } else { cookie + 2 }
}

/// The cookie that an offset stands for; `None` before the end of `.` and `..`.
const fn cookie_of(offset: u64) -> Option<u64> {
    match offset {
        0 | 1 => None,
        LAST_OFFSET => Some(LAST_OFFSET),
        offset => Some(offset - 2),
    }
}

/// The highest offset that lseek(2) takes.
const LAST_OFFSET: u64 = i64::MAX as u64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_and_cookies_belong_together() {
        for cookie in [0, 1, 2, 77, 1 << 40, LAST_OFFSET] {
            assert_eq!(cookie_of(offset_after(cookie)), Some(cookie));
        }
        assert_eq!(cookie_of(1), None);
    }

    #[test]
    fn the_dots_come_first_and_once() {
        let ino = InodeNo::new(9).unwrap();
        let names = |offset| dots(ino, ino, offset).into_iter().map(|d| d.0).collect::<Vec<_>>();
        assert_eq!(names(0), [b".".to_vec(), b"..".to_vec()]);
        assert_eq!(names(1), [b"..".to_vec()]);
        assert!(names(2).is_empty());
        assert!(names(LAST_OFFSET).is_empty());
    }

    #[test]
    fn a_synthetic_directory_goes_on_where_it_stopped() {
        let entry = |name: &str| SyntheticEntry {
            name: name.as_bytes().to_vec(),
            ino: InodeNo::new(5).unwrap(),
            kind: FileKind::Directory,
        };
        let entries = [entry("a"), entry("b"), entry("c")];
        let mut first = Page { entries: Vec::new() };
        first.add_synthetic(&entries, 0);
        assert_eq!(first.entries.len(), 3);
        let mut rest = Page { entries: Vec::new() };
        rest.add_synthetic(&entries, cookie_of(first.entries[0].3).unwrap());
        assert_eq!(rest.entries[..], first.entries[1..]);
    }
}
