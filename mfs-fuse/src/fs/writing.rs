//! write(2): what is kept back (`write_behind`), what was stored through a mapping (`write_back`), and what the home is waited for.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use mfs::clock::since_boot;
use mfs::types::{DataVersion, Errno, op};

use super::MountedFs;
use super::handle_map::{Fh, Handle, OpenFile};
use super::home_open::HomeOpen;
use super::io::file_of;
use super::process::Asker;
use super::write_behind::{Used, attr_in};

/// How something is written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WriteWay {
    /// It was stored through a mapping.
    pub pages: bool,
    /// At the end of the file.
    pub appends: bool,
    /// Past the page cache of its home.
    pub direct: bool,
    /// It is on the disk when that is answered, as with fsync(2); `true`: without what only describes the file.
    pub sync: Option<bool>,
}

// === impl WriteWay ===

impl WriteWay {
    /// Whether its home may hear of it later.
    pub fn may_wait(self) -> bool {
        self == Self::default()
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// Somebody is about to write who may not leave set-id bits. He may have been given the descriptor by one who may.
    pub fn demote(&self, fh: Fh) {
        if let Some(Handle::Open(open)) = self.handles.find(fh).as_deref() {
            open.demote();
        }
    }

    /// Writes; says how many bytes.
    pub async fn write(
        self: &Arc<Self>,
        asker: Asker,
        fh: Fh,
        offset: u64,
        data: Bytes,
        way: WriteWay,
    ) -> Result<u32, Errno> {
        let handle = self.handle(asker, fh).await?;
        let open = file_of(&handle)?;
        if way.pages {
            self.write_rest((fh, open), offset.saturating_add(data.len() as u64)).await;
            return self.write_back(asker, (fh, &handle), offset, &data).await;
        }
        open.writer.store(asker.tid, Relaxed);
        let key = (open.node, open.home);
        let way = WriteWay { sync: way.sync.or(open.asks_for_sync), ..way };
        self.follow_given_up(asker, key).await?;
        let keep = |is_mapped| {
            way.may_wait()
                .then(|| self.keep_back(asker, (fh, &handle), offset, &data, is_mapped))?
        };
        if open.writes_behind && !self.cache.pages.is_known(key) {
            self.make_room(asker, key).await?;
            if let Some(size) = keep(false) {
                return Ok(size);
            }
        }
        self.pass_pages(open);
        let writing = self.cache.pages.begin_write(key, offset, data.len()).await;
        if writing.may_wait()
            && let Some(size) = keep(true)
        {
            writing.has_kept(&data).await;
            return Ok(size);
        }
        // Its sync is one of all the file, and hears of a loss in place of all who use the same open at the home.
        let is_fsync = way.sync.is_some() && open.writes_behind;
        let written = self.write_now(asker, open, offset, data.clone(), way).await;
        if is_fsync && let Err(errno @ (Errno::Io | Errno::NoSpc | Errno::DQuot)) = written {
            // The answer does not say whether the write has failed or the sync.
            self.tell_others(fh, &handle, errno);
            self.conflicts.settle(key);
        }
        let size = written?;
        if let Some(written) = data.get(..size as usize).filter(|_| !way.appends) {
            writing.has_written(written);
        }
        if is_fsync {
            self.conflicts.tell(fh, key)?;
        }
        Ok(size)
    }

    /// Writes, and waits for the home.
    async fn write_now(
        self: &Arc<Self>,
        asker: Asker,
        open: &OpenFile,
        offset: u64,
        data: Bytes,
        way: WriteWay,
    ) -> Result<u32, Errno> {
        let key = (open.node, open.home);
        self.settle_backlog(asker, open).await?;
        let written = loop {
            let locked = self.locks_to_write(asker, open).await?;
            let result = self.ask_to_write(asker, open, (offset, data.clone()), way, locked).await;
            if !self.cache.behind.is_refused(key, locked, &result) {
                break result?;
            }
        };
        self.cache.pages.wrote(key, None, written.version);
        if let Some(version) = written.version {
            self.cache.behind.knows(key, version);
        }
        self.inodes.reaches(open.ino, offset.saturating_add(written.size.into()));
        self.carried(open, asker, usize::try_from(written.size).unwrap_or(0));
        Ok(written.size)
    }

    /// The message for that, and the leases that go and come with it.
    async fn ask_to_write(
        &self,
        asker: Asker,
        open: &OpenFile,
        (offset, data): (u64, Bytes),
        way: WriteWay,
        locked: Option<DataVersion>,
    ) -> Result<op::Written, Errno> {
        let key = (open.node, open.home);
        let number = open.bring_home(asker).await?;
        let used = open.home_open().filter(|_| open.writes_behind).map(HomeOpen::used);
        if let Some(used) = used {
            used.writes(data.len());
            self.cache.behind.writes_on.note(asker.tid, used);
        }
        let is_last = used.is_some_and(Used::is_brief);
        let unleased = || self.cache.behind.begin_unleased(key, self.cache.node(open.node));
        let returning = is_last.then(unleased).flatten();
        let write = op::Write {
            open: number,
            offset,
            data,
            pages: false,
            known: None,
            more: Vec::new(),
            delay: Duration::ZERO,
            set: None,
            sync: way.sync.filter(|_| !open.syncs),
            returns: returning.is_some(),
            appends: Some(way.appends),
            buffered: !way.direct,
            locked: locked.map(Box::new),
        };
        let cache = self.cache.node(open.node);
        let (stamp, own) = (cache.stamp(), self.change(open.node, open.home));
        let asked = since_boot();
        let answer = open.backing.call_leased(&open.origin(asker), write).await;
        if open.writes_behind
            && let Some(attr) = attr_in(&answer.changed, open.home)
        {
            self.cache.behind.granted(&cache, stamp, open.node, answer.leases, attr, false);
            self.cache.behind.has_waited(key, asker, asked);
        }
        if let Some(returning) = returning {
            returning.end(since_boot(), &answer);
        }
        own.end(since_boot(), &answer);
        answer.result
    }
}
