//! Reading a file that is open for writing here and nowhere else, as databases do even when they only search.
//!
//! Reading does not prolong the usual lease (`IDLE`): all that time a process at the home that opens the file with O_NONBLOCK, as tar(1)
//! does, would be refused. Who reads on after its end asks for one with a porter, which lets these wait, and prolongs that. Where there are
//! no such processes (`local = "mfs-only"`) any will do.
//!
//! Not here: what is known of it, and how much is fetched (`seen`).

use std::sync::Arc;

use bytes::Bytes;
use mfs::clock::since_boot;
use mfs::types::op::{self, LockFamily, LockKind, LockRange, Taking};
use mfs::types::{Errno, LockOwner};
use mfs::wire::features;

use super::File;
use super::seen::{MOST_ASKED, Reserving, Wanted};
use crate::fs::MountedFs;
use crate::fs::handle_map::OpenFile;
use crate::fs::process::Asker;
use crate::fs::write_back::is_away;

/// Owns no lock: the kernel's owners are addresses, scrambled over all 64 bits (fs/fuse/file.c, `fuse_lock_owner_id`).
const NOBODY: LockOwner = LockOwner(0);

// === impl MountedFs ===

impl MountedFs {
    /// What a reading gives, if all of it is known.
    pub(in crate::fs) fn known_written(
        &self,
        open: &OpenFile,
        offset: u64,
        size: u32,
    ) -> Option<Bytes> {
        self.note_beginning(open, offset);
        let is_mfs_only = self.is_mfs_only(open);
        self.while_alone(open, |file| {
            let data = file.seen.as_ref()?.read(offset, size as usize)?;
            // Its home hears of locks when the lease ends, and `mfs locks` is to show them.
            if (is_mfs_only || file.is_lasting) && file.locks.is_none() {
                file.used = since_boot();
            }
            Some(data)
        })
    }

    /// Fetches what a reading wants, and what is likely to be wanted next. `None`: it is to be read by itself.
    ///
    /// # Errors
    /// Those of reaching the home.
    pub(in crate::fs) async fn read_written(
        self: &Arc<Self>,
        open: &OpenFile,
        asker: Asker,
        (offset, size): (u64, u32),
    ) -> Result<Option<Bytes>, Errno> {
        self.lease_to_read(open, asker, size).await?;
        let most = self.cache.node(open.node).largest_whole();
        let reserve = |bytes| self.cache.behind.reserve.take(bytes, most);
        let plan = || self.while_alone(open, |file| file.plan((offset, size), &reserve));
        let mut wanted = plan();
        if wanted.is_none() && self.while_alone(open, |_| Some(())).is_some() {
            self.settle_backlog(asker, open).await?;
            if self.while_alone(open, |file| Some(file.asks_for_length())) == Some(true) {
                self.refresh(open, asker).await;
            }
            wanted = plan();
        }
        if let Some(wanted) = wanted {
            unless_unanswered(self.fetch_unseen(open, asker, wanted).await)?;
        }
        Ok(self.known_written(open, offset, size))
    }

    /// Asks for the lease again for who has closed one descriptor of a file and reads it through another: ar(1) and strip(1) copy
    /// all that they have made so, 8 KiB at a time. And for whoever reads on in small pieces. It comes with the answer to a
    /// lock (`locks`), and that of nobody changes nothing.
    async fn lease_to_read(&self, open: &OpenFile, asker: Asker, size: u32) -> Result<(), Errno> {
        let Some(home) = open.home_open().filter(|_| open.writes_behind) else { return Ok(()) };
        let (key, now) = ((open.node, open.home), since_boot());
        let may_last = self.is_mfs_only(open) || self.cache.node(open.node).has(features::PORTERS);
        let is_missed = size <= MOST_ASKED && may_last && !self.cache.behind.has(key);
        let anew = (is_missed && home.used().misses_lease()).then_some(now);
        let Some(used) = anew.or_else(|| home.used().reads_on(now)) else { return Ok(()) };
        let is_usable = open.check().is_ok() && self.is_plain(key);
        // One without a porter must go back with the next close, which it need not while others use the same open.
        let would_stay = anew.is_none() && home.is_used_by_others();
        if !is_usable || would_stay || self.cache.behind.has(key) {
            return Ok(());
        }
        if anew.is_none() {
            home.used().writes(0); // so that the next close gives it back
        }
        let nothing = op::SetLock {
            open: home.number(),
            owner: NOBODY,
            family: LockFamily::Range,
            kind: LockKind::Unlock,
            range: LockRange { start: 0, end: 0 },
            wait: false,
            taking: Taking { reads_on: anew.is_some(), ..Taking::default() },
        };
        unless_unanswered(self.ask_for_lock(open, &open.origin(asker), nothing).await)?;
        if let Some(file) = self.cache.behind.files.lock().get_mut(&key) {
            file.used = used;
            home.used().has_lease();
        }
        Ok(())
    }

    fn is_mfs_only(&self, open: &OpenFile) -> bool {
        self.cache.node(open.node).has(features::DEFERS)
    }

    async fn fetch_unseen(
        &self,
        open: &OpenFile,
        asker: Asker,
        wanted: Wanted,
    ) -> Result<(), Errno> {
        let Wanted { offset, size, age } = wanted;
        let read = op::Read { open: open.bring_home(asker).await?, offset, size, pages: false };
        let asked = since_boot();
        let data = open.backing.call(&open.origin(asker), read).await?.data;
        self.while_alone(open, |file| {
            if let Some(price) = &mut file.price {
                price.add(asker.tid, since_boot().saturating_sub(asked));
            }
            file.seen.as_mut().map(|seen| seen.add_read(age, offset, &data))
        });
        self.note_access(open);
        self.carried(open, asker, data.len());
        Ok(())
    }

    /// Works on what is known of an open's file, if nobody else can change that.
    pub(super) fn while_alone<T>(
        &self,
        open: &OpenFile,
        work: impl FnOnce(&mut File) -> Option<T>,
    ) -> Option<T> {
        let key = (open.node, open.home);
        let is_usable = open.writes_behind && open.check().is_ok();
        if !is_usable || !self.is_plain(key) {
            return None;
        }
        let (behind, cache, now) = (&self.cache.behind, self.cache.node(open.node), since_boot());
        let mut files = behind.files.lock();
        let file = files.get_mut(&key).filter(|file| file.leased && cache.is_valid(now))?;
        file.look(now, key, &cache, &behind.seen_bytes);
        work(file)
    }
}

// === impl File ===

impl File {
    /// What to fetch for a reading, if each byte that was written is at home or seen here: then what is kept back may stay so.
    fn plan(&mut self, (offset, size): (u64, u32), reserve: Reserving<'_>) -> Option<Wanted> {
        let wanted = self.seen.as_mut()?.plan(offset, size, reserve)?;
        let is_seen = self.batch.as_ref().is_none_or(|batch| batch.seen_at == Some(wanted.age));
        (is_seen && self.turn.try_lock().is_ok()).then_some(wanted)
    }

    /// Whether nothing is seen for want of its length. It says so once: the home may not let that be remembered.
    fn asks_for_length(&mut self) -> bool {
        self.seen.is_none() && !std::mem::replace(&mut self.is_length_asked, true)
    }
}

/// A reading goes on by itself whatever the home has refused on the way: he has not asked for that. But he does not wait twice.
fn unless_unanswered(result: Result<(), Errno>) -> Result<(), Errno> {
    result.or_else(|errno| if is_away(errno) || errno == Errno::Intr { Err(errno) } else { Ok(()) })
}
