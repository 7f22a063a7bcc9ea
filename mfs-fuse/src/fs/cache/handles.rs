//! `HandleRecall`: the leases to open files unasked that one recall wants back.
//!
//! Each is returned when the kernel does not read its file by itself any more, no lock is held over, and the home knows of all opens. A home that makes
//! room asks for many that nobody uses: those are returned by one message.

use std::sync::{Arc, Weak};

use futures_util::future::OptionFuture;
use mfs::client::Returns;
use mfs::types::Leases;
use tokio::sync::oneshot;

use super::{Cache, Openings};
use crate::fs::MountedFs;
use crate::fs::pages::{Key, Pages, Unused};

/// One recall while its files are gone through. What it has gathered is begun when it is dropped.
pub(super) struct HandleRecall<'a> {
    pages: &'a Arc<Pages>,
    fs: Option<Arc<MountedFs>>,
    way: WayBack,
    unused: Vec<Unused>,
}

#[derive(Clone)]
struct WayBack {
    opens: Option<Arc<dyn Openings>>,
    recall: u64,
    returns: Returns,
}

// === impl HandleRecall ===

impl<'a> HandleRecall<'a> {
    pub(super) fn new(cache: &'a Cache, recall: u64, returns: Returns) -> Self {
        let way = WayBack { opens: cache.opens.get().cloned(), recall, returns };
        let fs = cache.finder.get().and_then(Weak::upgrade);
        Self { pages: &cache.pages, fs, way, unused: Vec::new() }
    }

    /// Whether that of this file can be returned at once; else it is seen to.
    pub(super) fn give_back(&mut self, key: Key) -> bool {
        if let Some(fs) = self.fs.as_ref().filter(|fs| fs.held_over.has(key, None)).cloned() {
            let (way, forgone) = (self.way.clone(), self.pages.forgo(key));
            tokio::spawn(async move {
                fs.release_held_over(key, None).await;
                way.give_back_after(key, forgone);
            });
            return false;
        }
        if let Some(unused) = self.pages.forgo_unused(key) {
            self.unused.push(unused);
            return false;
        }
        let Some(forgone) = self.pages.forgo(key) else { return self.way.tell_opens(key) };
        self.way.give_back_after(key, Some(forgone));
        false
    }
}

impl Drop for HandleRecall<'_> {
    fn drop(&mut self) {
        if !self.unused.is_empty() {
            let (way, unused) = (self.way.clone(), std::mem::take(&mut self.unused));
            self.pages.drop_unused(unused, move |unused| way.give_back_together(unused));
        }
    }
}

// === impl WayBack ===

impl WayBack {
    /// See [`Openings::give_back`].
    fn tell_opens(&self, (node, home): Key) -> bool {
        let opens = self.opens.as_ref();
        opens.is_none_or(|opens| opens.give_back(node, home, self.recall, &self.returns))
    }

    fn give_back_after(&self, key: Key, forgone: Option<oneshot::Receiver<()>>) {
        let way = self.clone();
        tokio::spawn(async move {
            let _ = OptionFuture::from(forgone).await; // dropped: it is over
            if way.tell_opens(key) {
                way.returns.give_back(way.recall, vec![(key.1, Leases::HANDLE)]);
            }
        });
    }

    fn give_back_together(&self, unused: Vec<Unused>) {
        let mut files = Vec::new();
        for mut pages in unused {
            if !pages.is_gone() {
                self.give_back_after(pages.key, Some(pages.gone));
            } else if self.tell_opens(pages.key) {
                files.push((pages.key.1, Leases::HANDLE));
            }
        }
        if !files.is_empty() {
            self.returns.give_back(self.recall, files);
        }
    }
}
