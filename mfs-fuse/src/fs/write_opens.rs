//! Opening a file to write it or to empty it: by what its home has open already, where that serves (`home_open`).
//!
//! Programs hold the descriptor of mkstemp(3) and write by the name; LMDB has a second one with O_DSYNC. Whether the second
//! opener may, the kernel has found out before it asks, by attributes that are leased or just came from home; but it does not know
//! whom the home takes root for.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use mfs::clock::since_boot;
use mfs::types::{Errno, FileKind, InodeNo, Leases, NodeId, OpenFlags, SetAttr, op};
use mfs::wire::features;

use super::backing::Backing;
use super::cache::Changing;
use super::handle_map::Handle;
use super::home_open::{HomeOpen, is_same_user};
use super::io::attr_of;
use super::pages::Key;
use super::write_behind::unless_killed;
use super::{MountedFs, Opened, Place, Request};

/// Among so many opens of a file one is looked for that can be shared.
pub(super) const CANDIDATES: usize = 64;

// === impl MountedFs ===

impl MountedFs {
    /// Opens a file to be written, or with O_TRUNC.
    pub(super) async fn open_to_write(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
        place: Place,
        call: op::Open,
    ) -> Result<Opened, Errno> {
        let (key, asker) = ((place.node, place.home), request.asker);
        if call.flags.contains(OpenFlags::TRUNCATE) {
            self.follow_given_up(asker, key).await?;
            // They might be written back after it.
            self.write_pages(asker, key).await?;
            self.settle_closed(asker, key).await?;
        }
        if !self.may_share(&place, &call) {
            return self.open_anew(request, ino, place, call).await;
        }
        // Threads that begin together wait for the first. A truncation may take long, and takes a message anyway.
        let _turn = if call.flags.is_empty() {
            Some(unless_killed(asker, self.openings.turn(key)).await?)
        } else {
            None
        };
        match self.open_shared(request, ino, &place, &call).await? {
            Some(opened) => Ok(opened),
            None => self.open_anew(request, ino, place, call).await,
        }
    }

    /// Whether anything was written through another open that uses the same at its home.
    pub(super) fn do_others_write(&self, ino: InodeNo, handle: &Arc<Handle>) -> bool {
        self.handles.latest_writers(ino, CANDIDATES).iter().any(|(_, other)| {
            !Arc::ptr_eq(handle, other)
                && HomeOpen::is_same_of(handle, other)
                && other.as_open().is_some_and(|other| other.writer.load(Relaxed) != 0)
        })
    }

    /// Whether all that the flags ask for can be done through an open without any.
    fn may_share(&self, place: &Place, call: &op::Open) -> bool {
        let mut possible = OpenFlags::TRUNCATE;
        // Older homes may ignore a sync that comes with a write.
        possible.set(OpenFlags::SYNCS, self.cache.node(place.node).has(features::SYNCS));
        matches!(place.backing, Backing::Remote(_))
            && call.access.writes()
            && possible.contains(call.flags)
    }

    /// Has the home open it.
    async fn open_anew(
        &self,
        request: &Request,
        ino: InodeNo,
        place: Place,
        call: op::Open,
    ) -> Result<Opened, Errno> {
        let (key, cache) = ((place.node, place.home), self.cache.node(place.node));
        let (number, asked) = (call.open, (call.access, call.flags));
        let empties = call.flags.contains(OpenFlags::TRUNCATE);
        let own = if empties {
            self.change(place.node, place.home)
        } else {
            // What is written without its home changes unseen, from now on.
            let unseen = matches!(place.backing, Backing::Local(_));
            let changed = if unseen { Leases::ATTRIBUTES } else { Leases::empty() };
            Changing::begin(cache.clone(), &[(place.home, Leases::HANDLE | changed)])
        };
        let hint = self.ask_for_beginning(request.asker, &place, &call);
        let flags = call.flags | hint | self.forgo_to_write(request.asker, &place).await;
        let (stamp, open) = (cache.stamp(), op::Open { flags, ..call });
        let sent = since_boot();
        let answer = place.backing.call_leased(&request.origin(), open).await;
        let opened = answer.result.clone();
        let answer = answer.map(attr_of);
        self.may_write_behind(place.node, stamp, &answer);
        self.cache.behind.has_waited(key, request.asker, sent);
        if empties {
            own.end_attr(since_boot(), &answer);
            self.note_emptied(key, ino, opened.is_ok());
        } else {
            own.end(since_boot(), &answer);
            cache.note_attr(since_boot(), stamp, &answer);
        }
        let opened = opened?;
        self.take_beginning(key, stamp, &opened.data);
        let (found, home) =
            ((ino, opened.entry.attr.kind), HomeOpen::answered(number, asked, &opened));
        if !empties {
            home.used().opened_by(request.asker.tid);
        }
        let made = self.opened(request.caller.clone(), found, place, home, asked);
        self.came_with(made.fh, request.asker, &opened.data);
        Ok(made)
    }

    /// Opens it by what its home has open. `None` if nothing serves.
    async fn open_shared(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
        place: &Place,
        call: &op::Open,
    ) -> Result<Option<Opened>, Errno> {
        let Some(home) = self.share_open(request, (place.node, ino), call) else { return Ok(None) };
        let emptied = if call.flags.contains(OpenFlags::TRUNCATE) {
            self.empty_through(request, ino, place, &home).await
        } else {
            Ok(())
        };
        let (caller, found) = (request.caller.clone(), (ino, FileKind::Regular));
        let opened = self.opened(caller, found, place.clone(), home, (call.access, call.flags));
        let Err(errno) = emptied else { return Ok(Some(opened)) };
        // The others may have closed it meanwhile.
        if let Some(leaving) = self.let_go(opened.fh) {
            let fs = Arc::clone(self);
            tokio::spawn(async move { fs.release(leaving).await });
        }
        // What they had open may be lost, which is nothing to who opens it now.
        if matches!(errno, Errno::Io | Errno::Stale | Errno::BadF) { Ok(None) } else { Err(errno) }
    }

    /// What a file's home has open for the same user, if he would be let open it again.
    fn share_open(
        &self,
        request: &Request,
        (node, ino): (NodeId, InodeNo),
        call: &op::Open,
    ) -> Option<HomeOpen> {
        if !self.cache.node(node).trusts(request.caller.uid) {
            return None;
        }
        self.handles.latest_writers(ino, CANDIDATES).into_iter().find_map(|(_, handle)| {
            let open =
                handle.as_open().filter(|open| open.writes_behind && open.check().is_ok())?;
            let home = open.home_open()?;
            let (first, next) = (open.caller(), &request.caller);
            let is_same_process = first.pid != 0 && first.pid == next.pid;
            is_same_user(first, next)
                .then(|| home.share((call.access, call.flags), is_same_process))?
        })
    }

    /// Does what O_TRUNC does by ftruncate(2), which sets times and takes set-id bits alike (fs/open.c, `do_truncate`).
    async fn empty_through(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
        place: &Place,
        home: &HomeOpen,
    ) -> Result<(), Errno> {
        let (key, set) =
            ((place.node, place.home), SetAttr { size: Some(0), ..SetAttr::default() });
        let call = op::SetAttributes {
            file: place.file.clone(),
            open: Some(home.number()),
            set,
            seen: None,
        };
        let own = self.change(place.node, place.home);
        let answer = place.backing.call_leased(&request.origin(), call).await;
        own.end_attr(since_boot(), &answer);
        self.note_emptied(key, ino, answer.result.is_ok());
        answer.result?;
        // The kernel has let others write meanwhile, as it does not during ftruncate(2). What their answers tell may be older.
        self.write_kept_for(request.asker, key, None).await?;
        self.cache.behind.changes(key);
        Ok(())
    }

    /// A file was emptied, or may have been.
    fn note_emptied(&self, key: Key, ino: InodeNo, is_sure: bool) {
        self.cache.pages.changed(key);
        self.inodes.may_end_at(ino, 0);
        if is_sure {
            self.conflicts.settle(key);
        }
    }
}
