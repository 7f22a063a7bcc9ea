//! Files that are open for reading here and may be made longer elsewhere: the kernel is made to look.
//!
//! The kernel asks how long a file is when a program reads it or looks at it, but not when it maps it, sends
//! it (sendfile(2)) or copies it (copy_file_range(2)): there it goes by the length that it knows. Who has
//! mapped pages of a file is told by its home before whoever made it longer is answered (`pages`). Who merely
//! has it open is not, or every line of a log would wait for all who follow it. But as long as the home grants
//! the attributes of the file, it asks for them back before they change; so from then on it is looked until
//! they are granted anew. That is a moment later, and a second at most, since files that change without pause
//! are not leased.
//!
//! Lock order: `Growing::open` and `OpenFile::checked` are leaves.

use std::collections::hash_map::Entry;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use foldhash::HashMap;
use futures_util::future::BoxFuture;
use mfs::clock::since_boot;
use mfs::sync::Mutex;
use mfs::telemetry::metrics::MOUNT_LENGTH_CHECKS;
use mfs::types::{Attr, Caller, DataVersion, Errno, FileKind, InodeNo, NodeId};

use super::cache::Cache;
use super::handle_map::Fh;
use super::missed::Use;
use super::{Asker, MountedFs, Request};

/// After a change was announced: how long until it is looked first, again, and then each time.
const PAUSES: [Duration; 4] = [
    Duration::from_millis(2),
    Duration::from_millis(20),
    Duration::from_millis(200),
    Duration::from_secs(1),
];

/// A file by its home and its number there.
type Key = (NodeId, InodeNo);

/// The files that are open for reading.
#[derive(Debug, Default)]
pub struct Growing {
    /// Whose part this is.
    fs: OnceLock<Weak<MountedFs>>,
    open: Mutex<HashMap<Key, OpenFor>>,
}

#[derive(Debug)]
struct OpenFor {
    ino: InodeNo,
    opens: usize,
    /// Somebody looks until its attributes are leased.
    followed: bool,
}

/// An open for reading; the file is followed until this is dropped.
#[derive(Debug)]
pub struct Following {
    cache: Arc<Cache>,
    key: Key,
}

// === impl Growing ===

impl Growing {
    /// Looks by asking this file system.
    pub(super) fn look_by(&self, fs: &Arc<MountedFs>) {
        let _ = self.fs.set(Arc::downgrade(fs));
    }

    /// The attributes of a file are not known any more: if it is open for reading, the kernel looks how long
    /// it is until they are.
    pub fn follow(&self, key: Key) {
        let Some(fs) = self.fs.get().cloned() else { return };
        let Some(ino) = self.begin(key) else { return };
        tokio::spawn(async move {
            let longest = PAUSES[PAUSES.len() - 1];
            for pause in PAUSES.into_iter().chain(std::iter::repeat(longest)) {
                tokio::time::sleep(pause).await;
                let (node, home) = key;
                let Some(fs) = fs.upgrade() else { return };
                let cache = &fs.cache;
                if !cache.growing.is_open(key) {
                    return;
                }
                fs.look_at(ino).await;
                // Before it is looked whether it is leased: who asks for the lease from now on is heard.
                cache.growing.rest(key);
                let known = cache.node(node);
                let leased = known.attr_if_held(since_boot(), home).is_some();
                // A node that grants nothing is not asked for ever.
                if leased || !known.is_granting() || cache.growing.begin(key).is_none() {
                    return;
                }
            }
        });
    }

    /// The attributes of all files of a node are not known any more.
    pub fn follow_all(&self, node: NodeId) {
        let open = self.open.lock();
        let of_node: Vec<Key> = open.keys().filter(|(home, _)| *home == node).copied().collect();
        drop(open);
        of_node.into_iter().for_each(|key| self.follow(key));
    }

    /// What finds out how long a file of the kernel is now.
    pub fn length(&self) -> impl FnOnce(InodeNo) -> BoxFuture<'static, Option<u64>> + use<> {
        let fs = self.fs.get().cloned();
        move |ino| Box::pin(async move { fs?.upgrade()?.length_of(ino).await })
    }

    /// Whether somebody must begin to look, and at which number.
    fn begin(&self, key: Key) -> Option<InodeNo> {
        let mut open = self.open.lock();
        let file = open.get_mut(&key).filter(|file| !file.followed)?;
        file.followed = true;
        Some(file.ino)
    }

    /// Nobody looks for now.
    fn rest(&self, key: Key) {
        if let Some(file) = self.open.lock().get_mut(&key) {
            file.followed = false;
        }
    }

    fn is_open(&self, key: Key) -> bool {
        self.open.lock().contains_key(&key)
    }
}

// === impl Following ===

impl Following {
    /// One more open for reading.
    pub fn begin(cache: &Arc<Cache>, key: Key, ino: InodeNo) -> Self {
        let mut open = cache.growing.open.lock();
        open.entry(key).or_insert(OpenFor { ino, opens: 0, followed: false }).opens += 1;
        drop(open);
        Self { cache: Arc::clone(cache), key }
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        let mut open = self.cache.growing.open.lock();
        let Entry::Occupied(mut file) = open.entry(self.key) else { return };
        file.get_mut().opens -= 1;
        if file.get().opens == 0 {
            file.remove();
        }
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// A file was opened for reading.
    pub(super) fn follow(&self, node: NodeId, home: InodeNo, ino: InodeNo) -> Following {
        let key = (node, home);
        let following = Following::begin(&self.cache, key, ino);
        let known = self.cache.node(node);
        if known.is_granting() && known.attr_if_held(since_boot(), home).is_none() {
            self.cache.growing.follow(key);
        }
        following
    }

    /// [`Self::getattr`] for the kernel, which drops the answer if one to another question has come since it asked, or
    /// it was told to forget what it knew (fs/fuse/inode.c, `fuse_change_attributes`). stat(2) then tells the answer all
    /// the same; but a seek to the end, a read beyond it, and what is mapped or copied next would go by a length of before. So
    /// that is set right first.
    pub async fn getattr_anew(
        self: &Arc<Self>,
        request: &Request,
        ino: InodeNo,
        fh: Option<Fh>,
    ) -> Result<Attr, Errno> {
        if fh.is_none() {
            self.find_to_check(request, ino, Use::Attributes).await?;
        }
        let asked = fh.is_none().then(|| self.about_to_ask(ino)).flatten();
        let attr = match self.getattr_after(request, ino, fh, fh.is_none()).await {
            Err(Errno::Stale) => return self.attr_to_link(request.asker, ino).ok_or(Errno::Stale),
            attr => attr?,
        };
        asked.into_iter().for_each(|asked| self.note_told_attr(request.asker, asked, &attr));
        self.has_looked_at(request.asker, &attr);
        if self.handles.is_open(ino)
            && (!request.asker.only_looks() || self.has_grown(request.asker, &attr))
        {
            self.settle_length(ino, attr.size).await;
        }
        Ok(attr)
    }

    /// Whether a program is about to be told of more bytes of a file than the kernel may know. If that is open for reading
    /// it would map or copy them next.
    pub fn has_grown(&self, asker: Asker, attr: &Attr) -> bool {
        self.inodes.may_be_shorter(attr)
            && self.home_of(attr.ino).is_some_and(|key| self.cache.growing.is_open(key))
            && !asker.is_own()
    }

    /// Attributes in an answer that the kernel believes whatever it was told since it asked (fs/fuse/dir.c: of chmod(2),
    /// link(2), open(2) by another name). If others may have made the file longer meanwhile it is asked once more: the
    /// kernel would cut mappings short, and lose what was stored there.
    pub(super) async fn believed_anyhow(
        self: &Arc<Self>,
        request: &Request,
        key: Key,
        attr: Attr,
    ) -> Attr {
        let (node, home) = key;
        let may_have_grown = attr.kind == FileKind::Regular
            && self.cache.pages.is_known(key)
            && self.cache.node(node).attr_if_held(since_boot(), home).is_none();
        if !may_have_grown {
            return attr;
        }
        // It is looked again when the kernel has taken in the answer.
        self.cache.growing.follow(key);
        self.getattr(request, attr.ino, None).await.unwrap_or(attr)
    }

    /// Answers who is about to read, map or copy by what is known, once the kernel knows how long the file is. It
    /// drops the answer if it is told meanwhile to ask again, and would read as far as it knew before.
    pub async fn taken_in(
        self: &Arc<Self>,
        ino: InodeNo,
        fh: Option<Fh>,
        known: (Attr, Duration),
    ) -> (Attr, Duration) {
        if self.settle_length(ino, known.0.size).await
            && let Some(handle) = fh.and_then(|fh| self.handles.find(fh))
            && let Some(open) = handle.as_open()
        {
            *open.checked.lock() = Some(DataVersion::of(&known.0));
        }
        known
    }

    /// Whether [`Self::taken_in`] has nothing to do: the file is as it was the last time. PostgreSQL seeks the end of each table
    /// for each query. The length alone would not tell: the kernel may have written beyond it since, and others have cut that off.
    pub fn is_taken_in(&self, fh: Fh, attr: &Attr) -> bool {
        let checked = self.handles.find(fh).and_then(|handle| *handle.as_open()?.checked.lock());
        checked == Some(DataVersion::of(attr)) && !self.inodes.may_be_shorter(attr)
    }

    /// Asks how long a file is that is open here, and has the kernel look if that is news.
    async fn look_at(self: &Arc<Self>, ino: InodeNo) {
        if let Some(length) = self.length_of(ino).await {
            self.settle_length(ino, length).await;
        }
    }

    async fn length_of(self: &Arc<Self>, ino: InodeNo) -> Option<u64> {
        let nobody = Request { asker: Asker { uid: 0, gid: 0, tid: 0 }, caller: Caller::root() };
        self.getattr(&nobody, ino, None).await.ok().map(|attr| attr.size)
    }

    /// Has the kernel look how long a file is, unless it knows this length. Whether it does afterwards.
    async fn settle_length(&self, ino: InodeNo, length: u64) -> bool {
        MOUNT_LENGTH_CHECKS.add_one();
        let Some(taken) = self.cache.pages.look_at(ino, length).await else { return false };
        self.inodes.reaches(ino, taken);
        taken == length
    }
}
