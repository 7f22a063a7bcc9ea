//! Fetching more of a file than a reading asks for, where it is read piece by piece: what comes next, or a stretch of
//! it that is read here and there, takes one message then. What is fetched is remembered as what was read is, or kept by
//! the kernel (`preloads`).

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use mfs::clock::since_boot;
use mfs::lease::Stamp;
use mfs::types::op;

use super::MountedFs;
use super::backing::Backing;
use super::cache::{First, STRETCH};
use super::handle_map::{Fh, Handle, OpenFile};
use super::process::Asker;

/// A reading for the page cache of at least so many bytes is part of many: the kernel reads ahead by itself.
pub(super) const READ_AHEAD: u32 = 64 << 10;

// === impl MountedFs ===

impl MountedFs {
    /// Fetches what is worth it before a reading is answered. Whether it may be remembered now.
    pub(super) async fn fetch_around(
        self: &Arc<Self>,
        (fh, handle): (Fh, &Arc<Handle>),
        asker: Asker,
        (offset, size): (u64, u32),
        pages: bool,
    ) -> bool {
        let Some(open) = handle.as_open() else { return false };
        let is_remote = matches!(open.backing, Backing::Remote(_));
        if !is_remote || open.access.writes() || (pages && size >= READ_AHEAD) {
            return false;
        }
        let cache = self.cache.node(open.node);
        let mut is_fetched = false;
        // It may concern so many stretches; what is not there then is read by itself.
        for _ in 0..=u64::from(size).div_ceil(STRETCH) {
            let wanted = (offset, size as usize);
            let Some(mut plan) = cache.plan(since_boot(), open.home, wanted, pages) else { break };
            if matches!(plan.first, First::Preload) {
                plan.ahead = self.preload((open.ino, fh), plan.ahead).await;
            }
            is_fetched |= !plan.ahead.is_empty();
            for fetch in plan.ahead {
                // Whoever asked is not waited for, and may be gone before it is there.
                let nobody = asker.detached();
                let (fs, handle) = (Arc::clone(self), Arc::clone(handle));
                tokio::spawn(async move {
                    fs.fetch_bytes(&handle, nobody, fetch.range.clone()).await;
                    drop(fetch);
                });
            }
            match plan.first {
                First::Nothing => break,
                // Its home need not lease again what is leased, and so answers sooner.
                First::Itself | First::Preload
                    if pages && self.cache.pages.is_leased((open.node, open.home)) =>
                {
                    self.fetch_bytes(handle, asker, offset..offset.saturating_add(size.into()))
                        .await;
                    return true;
                }
                First::Itself | First::Preload => break,
                First::Wait(mut over) => {
                    let _ = over.changed().await; // dropped: it is over
                }
                First::Fetch(fetch) => self.fetch_bytes(handle, asker, fetch.range.clone()).await,
            }
            is_fetched = true;
        }
        is_fetched
    }

    /// Fetches bytes of an open file to be remembered. Without effect if that fails: then who wants them reads them.
    async fn fetch_bytes(&self, handle: &Handle, asker: Asker, range: Range<u64>) {
        let Some(open) = handle.as_open() else { return };
        if let Some((stamp, data)) = self.read_leased(open, asker, &range).await {
            self.cache.node(open.node).note_data(
                since_boot(),
                stamp,
                open.home,
                range.start,
                &data,
            );
            self.cache.trim();
        }
    }

    /// Reads bytes of a file that nobody may write, and says since when that must have been so for them to be true.
    pub(super) async fn read_leased(
        &self,
        open: &OpenFile,
        asker: Asker,
        range: &Range<u64>,
    ) -> Option<(Stamp, Bytes)> {
        let (cache, began) = (self.cache.node(open.node), since_boot());
        let stamp = cache.reading(began, open.home)?;
        let number = open.bring_home(asker).await.ok()?;
        let size = u32::try_from(range.end - range.start).unwrap_or(u32::MAX);
        let read = op::Read { open: number, offset: range.start, size, pages: false };
        let data = open.backing.call(&open.origin(asker), read).await.ok()?.data;
        cache.note_fetched(since_boot(), data.len(), began);
        self.carried(open, asker, data.len());
        Some((stamp, data))
    }
}
