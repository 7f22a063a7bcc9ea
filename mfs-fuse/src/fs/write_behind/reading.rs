//! Reading a file that is open for writing here and nowhere else, as databases do even when they only search.
//!
//! Reading does not prolong the lease (`IDLE`): all that time a process at the home that opens the file with O_NONBLOCK, as tar(1)
//! does, would be refused.
//!
//! Not here: what is known of it, and how much is fetched (`seen`).

use std::sync::Arc;

use bytes::Bytes;
use mfs::clock::since_boot;
use mfs::types::{Errno, op};

use super::File;
use super::seen::Wanted;
use crate::fs::MountedFs;
use crate::fs::handle_map::OpenFile;
use crate::fs::process::Asker;
use crate::fs::write_back::is_away;

// === impl MountedFs ===

impl MountedFs {
    /// What a reading gives, if all of it is known.
    pub(in crate::fs) fn known_written(
        &self,
        open: &OpenFile,
        offset: u64,
        size: u32,
    ) -> Option<Bytes> {
        self.while_alone(open, |file| file.seen.as_ref()?.read(offset, size as usize))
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
        let plan = || self.while_alone(open, |file| file.plan(offset, size));
        let mut wanted = plan();
        if wanted.is_none() && self.while_alone(open, |_| Some(())).is_some() {
            self.settle_backlog(asker, open).await?;
            if self.while_alone(open, |file| Some(file.asks_for_length())) == Some(true) {
                self.refresh(open, asker).await;
            }
            wanted = plan();
        }
        // Another error may be of bytes that he has not asked for.
        if let Some(wanted) = wanted
            && let Err(errno) = self.fetch_unseen(open, asker, wanted).await
            && (is_away(errno) || errno == Errno::Intr)
        {
            return Err(errno);
        }
        Ok(self.known_written(open, offset, size))
    }

    async fn fetch_unseen(
        &self,
        open: &OpenFile,
        asker: Asker,
        wanted: Wanted,
    ) -> Result<(), Errno> {
        let Wanted { offset, size, age } = wanted;
        let read = op::Read { open: open.bring_home(asker).await?, offset, size, pages: false };
        let data = open.backing.call(&open.origin(asker), read).await?.data;
        self.while_alone(open, |file| {
            file.seen.as_mut().map(|seen| seen.add_read(age, offset, &data))
        });
        self.note_access(open);
        self.carried(open, asker, data.len());
        Ok(())
    }

    /// Works on what is known of an open's file, if nobody else can change that.
    fn while_alone<T>(
        &self,
        open: &OpenFile,
        work: impl FnOnce(&mut File) -> Option<T>,
    ) -> Option<T> {
        let key = (open.node, open.home);
        let is_usable = open.writes_behind && open.check().is_ok();
        if !is_usable || self.cache.pages.is_known(key) || self.backlog.has(key) {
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
    fn plan(&mut self, offset: u64, size: u32) -> Option<Wanted> {
        let wanted = self.seen.as_mut()?.plan(offset, size)?;
        let is_seen = self.batch.as_ref().is_none_or(|batch| batch.seen_at == Some(wanted.age));
        (is_seen && self.turn.try_lock().is_ok()).then_some(wanted)
    }

    /// Whether nothing is seen for want of its length. It says so once: the home may not let that be remembered.
    fn asks_for_length(&mut self) -> bool {
        self.seen.is_none() && !std::mem::replace(&mut self.is_length_asked, true)
    }
}
