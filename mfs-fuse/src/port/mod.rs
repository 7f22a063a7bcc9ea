//! `Port`: what every request of the kernel needs, and the way from a reader thread to tokio and back.
//!
//! Not here: the requests themselves (`dispatch`), which changes are answered before they are made (`changes`), and what is in files (`data`).

mod changes;
mod data;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use mfs::eager;
use mfs::telemetry::metrics::{MOUNT_REQUESTS, MOUNT_REQUESTS_WAITING};
use mfs::types::{Access, Attr, Errno, FileName, InodeNo, OpenFlags};

use crate::contain;
use crate::escort::Company;
use crate::fs::handle_map::{Fh, Leaving};
use crate::fs::interruptions::Interruptions;
use crate::fs::process::Asker;
use crate::fs::turns::Turns;
use crate::fs::{AttributedPage, MountedFs, Named, Opened, OpenedDirectory, Page, Request};
use crate::passthrough::{OpenReply, Passthrough};
use crate::read_ahead::ReadAhead;
use crate::reply::{self, AttrReply, Reply};

/// Most bytes that a thread which reads requests copies or allocates: as many as one write has.
const BRIEF: u64 = 1 << 20;

/// The kernel's port to a mounted cluster.
#[derive(Debug)]
pub(crate) struct Port {
    pub(crate) fs: Arc<MountedFs>,
    pub(crate) runtime: tokio::runtime::Handle,
    /// Which of the threads that read requests work on.
    pub(crate) turns: Turns,
    pub(crate) interruptions: Interruptions,
    pub(crate) passthrough: Arc<Passthrough>,
    pub(crate) read_ahead: Arc<ReadAhead>,
    /// How deep file systems may be stacked below backing files: 1; 0 where no file is given to the kernel.
    pub(crate) stack_depth: u32,
    /// What every open is given besides what it asks for itself: the mount's `sync`.
    pub(crate) always: OpenFlags,
}

// === impl Port ===

impl Port {
    /// One that gives the kernel no file, and lets so many of the threads that read requests work on.
    pub(crate) fn new(fs: Arc<MountedFs>, runtime: tokio::runtime::Handle, turns: usize) -> Self {
        let (interruptions, passthrough, read_ahead) = Default::default();
        let (turns, always) = (Turns::new(turns), OpenFlags::empty());
        Self { fs, runtime, turns, interruptions, passthrough, read_ahead, stack_depth: 0, always }
    }

    /// Begins an operation on this thread, which sends what it asks of a home; it goes on, and is answered, on tokio.
    ///
    /// If it panics, EIO is the answer; nothing else is hurt.
    pub(crate) fn answer<T, R, F, W>(&self, name: &'static str, reply: R, work: W)
    where
        T: Send + 'static,
        R: Reply<T>,
        F: Future<Output = Result<T, Errno>> + Send,
        W: FnOnce(Arc<MountedFs>) -> F + Send + 'static,
    {
        self.begin(self.task(name, reply, work));
    }

    /// The same for an operation on a file, or in a directory, that this thread does itself as far as it can if that is
    /// the own node's.
    pub(crate) fn answer_in<T, R, F, W>(&self, ino: InodeNo, name: &'static str, reply: R, work: W)
    where
        T: Send + 'static,
        R: Reply<T>,
        F: Future<Output = Result<T, Errno>> + Send,
        W: FnOnce(Arc<MountedFs>) -> F + Send + 'static,
    {
        self.answer_itself(self.fs.is_used_directly(ino), name, reply, work);
    }

    /// The same, and this thread does it if `itself` says so.
    pub(crate) fn answer_itself<T, R, F, W>(
        &self,
        itself: bool,
        name: &'static str,
        reply: R,
        work: W,
    ) where
        T: Send + 'static,
        R: Reply<T>,
        F: Future<Output = Result<T, Errno>> + Send,
        W: FnOnce(Arc<MountedFs>) -> F + Send + 'static,
    {
        if !itself {
            return self.answer(name, reply, work);
        }
        Company::rise();
        let mut task = Box::pin(self.task(name, reply, work));
        // Not eagerly: what it has woken would wait for the disk with it.
        let is_done = self.turns.take().is_some_and(|turn| {
            let _runtime = self.runtime.enter();
            turn.begin(task.as_mut())
        });
        if !is_done {
            self.runtime.spawn(task);
        }
    }

    /// Whether so many bytes of a file are copied or allocated in less time than it is worth to hand that to another thread.
    pub(crate) fn is_brief(&self, ino: InodeNo, length: u64) -> bool {
        length <= BRIEF && self.fs.is_used_directly(ino)
    }

    /// Does as much of a task as needs no waiting, and leaves the rest to tokio.
    fn begin(&self, task: impl Future<Output = ()> + Send + 'static) {
        Company::rise();
        let _runtime = self.runtime.enter();
        eager::at_once(|| eager::spawn(task));
    }

    fn task<T, R, F, W>(
        &self,
        name: &'static str,
        reply: R,
        work: W,
    ) -> impl Future<Output = ()> + Send + 'static
    where
        T: Send + 'static,
        R: Reply<T>,
        F: Future<Output = Result<T, Errno>> + Send,
        W: FnOnce(Arc<MountedFs>) -> F + Send + 'static,
    {
        MOUNT_REQUESTS.add_one();
        let waiting = MOUNT_REQUESTS_WAITING.hold();
        let (fs, company) = (self.fs.clone(), Company::here());
        async move {
            // A task is copied several times until it runs, and an operation is thousands of bytes.
            let result = contain::operation(name, Box::pin(work(fs))).await;
            drop(waiting);
            reply::finish(name, company, reply, result);
        }
    }

    /// Answers at once what is known here.
    pub(crate) fn answer_known<T, R: Reply<T>>(
        name: &'static str,
        reply: R,
        result: Result<T, Errno>,
    ) {
        MOUNT_REQUESTS.add_one();
        reply::finish(name, Company::here(), reply, result);
    }

    /// Answers that a file or directory is open without its home, and then sees to what may be wanted next.
    fn answer_open<T>(
        &self,
        name: &'static str,
        (asker, fh): (Asker, Fh),
        reply: impl Reply<T>,
        opened: T,
    ) {
        let prefetch = self.fs.prefetch(asker, fh);
        Self::answer_known(name, reply, Ok(opened));
        if let Some(prefetch) = prefetch {
            self.begin(prefetch);
        }
    }

    /// Tells what a file is like, at once if that is known. Only who is about to read through an open names it
    /// (fs/fuse/file.c): what the kernel keeps of the file, which may be old.
    pub(crate) fn tell_attr<R>(&self, asker: Asker, ino: InodeNo, open: Option<Fh>, reply: R)
    where
        AttrReply<R>: Reply<(Attr, Duration)> + Reply<Attr>,
    {
        let reply = self.attr_reply(reply);
        self.fs.outdate_own_look(asker, ino);
        if let Some(fh) = open.filter(|fh| self.fs.reads_old(*fh)) {
            return self.answer("getattr", reply, move |fs| async move {
                fs.unless_missed(asker, ino, fs.getattr_to_read(asker, ino, fh).await)
            });
        }
        if self.fs.lists_old(ino, None) && asker.may_be_listing() {
            return self.answer("getattr", reply, move |fs| async move {
                fs.end_absences(asker, ino).await?;
                fs.drop_listing(ino).await;
                fs.getattr(&Request::of(asker), ino, None).await
            });
        }
        if self.fs.has_old_absences(ino) {
            return self.answer("getattr", reply, move |fs| async move {
                fs.end_absences(asker, ino).await?;
                if let Some(known) = fs.attr_at_once(asker, ino) {
                    return Ok(known);
                }
                let attr = fs.getattr_anew(&Request::of(asker), ino, open).await;
                fs.unless_missed(asker, ino, attr).map(|attr| fs.lend_if_held(attr))
            });
        }
        let sought = match open.and_then(|fh| self.fs.attr_to_seek(asker, fh)) {
            Some((attr, true)) => return Self::answer_known("getattr", reply, Ok(attr)),
            Some((attr, false)) => Some((attr, Duration::ZERO)),
            None => None,
        };
        let known = sought.or_else(|| self.fs.attr_at_once(asker, ino));
        let is_enough = |attr: &Attr| match open {
            Some(fh) => self.fs.is_taken_in(fh, attr),
            None => !self.fs.has_grown(asker, attr),
        };
        match known.inspect(|(attr, _)| self.fs.has_looked_at(asker, attr)) {
            Some(known) if is_enough(&known.0) && self.fs.spare_pages_at_once(asker, &known.0) => {
                Self::answer_known("getattr", reply, Ok(known));
            }
            Some(known) => self.answer("getattr", reply, move |fs| async move {
                let known = fs.taken_in(ino, open, known).await;
                fs.spare_pages(asker, &known.0).await;
                Ok(known)
            }),
            None => self.answer("getattr", reply, move |fs| async move {
                let attr = fs.getattr_anew(&Request::of(asker), ino, open).await;
                if let Ok(attr) = &attr {
                    fs.spare_pages(asker, attr).await;
                }
                fs.unless_missed(asker, ino, attr).map(|attr| fs.lend_if_held(attr))
            }),
        }
    }

    /// Opens a directory, at once if its home need not know.
    pub(crate) fn open_directory(
        &self,
        asker: Asker,
        ino: InodeNo,
        reply: impl Reply<OpenedDirectory>,
    ) {
        if let Some(fh) = self.fs.open_to_prime(asker, ino) {
            return Self::answer_known(
                "opendir",
                reply,
                Ok(OpenedDirectory { fh, is_kept: false }),
            );
        }
        if let Some(fh) = self.fs.known_directory(asker, ino) {
            return self.answer_open(
                "opendir",
                (asker, fh),
                reply,
                self.fs.opened_directory(ino, fh),
            );
        }
        self.answer("opendir", reply, move |fs| async move {
            let fh = fs.unless_missed(asker, ino, fs.opendir(&Request::of(asker), ino).await)?;
            Ok(fs.opened_directory(ino, fh))
        });
    }

    /// Finds a name, at once if it is remembered or can be seen.
    pub(crate) fn look_up(
        &self,
        (asker, parent): (Asker, InodeNo),
        name: Result<FileName, Errno>,
        reply: impl Reply<Named>,
    ) {
        if let Some(first) = self.fs.before_lookup(asker, parent, name.as_ref().ok()) {
            return self.answer("lookup", reply, move |fs| async move {
                let name = name?;
                let _search = fs.seek_name(parent, &name);
                first.await;
                find(&fs, (asker, parent), name).await
            });
        }
        let known = name.as_ref().ok().filter(|_| !self.fs.has_missed(asker));
        if let Some(priming) = known.and_then(|_| self.fs.prime(asker, parent)) {
            return self.answer("lookup", reply, move |fs| async move {
                let name = name?;
                let _search = fs.seek_name(parent, &name);
                priming.await;
                match fs.entry_at_once(asker, parent, &name) {
                    Some(known) => fs.named(parent, &name, known),
                    None => find(&fs, (asker, parent), name).await,
                }
            });
        }
        if let Some(name) = known
            && let Some(known) = self.fs.entry_at_once(asker, parent, name)
        {
            let known = known.inspect(|found| self.fs.has_looked_up(parent, found));
            let prefetch = self.fs.prefetch_for_name(asker, parent);
            match self.fs.named(parent, name, known) {
                Ok(Named::Found(attr, believed)) if !self.fs.spare_pages_at_once(asker, &attr) => {
                    self.answer("lookup", reply, move |fs| async move {
                        fs.spare_pages(asker, &attr).await;
                        Ok(Named::Found(attr, believed))
                    });
                }
                named => Self::answer_known("lookup", reply, named),
            }
            return prefetch.into_iter().for_each(|prefetch| self.begin(prefetch));
        }
        self.answer(
            "lookup",
            reply,
            move |fs| async move { find(&fs, (asker, parent), name?).await },
        );
    }

    /// Lists a directory, at once as far as it is remembered.
    pub(crate) fn list(
        &self,
        asker: Asker,
        (ino, fh): (InodeNo, Fh),
        offset: u64,
        reply: impl Reply<Page>,
    ) {
        if let Some(page) = self.fs.known_page(asker, ino, fh, offset) {
            return Self::answer_known("readdir", reply, Ok(page));
        }
        self.answer_itself(self.fs.is_soon_listed(ino), "readdir", reply, move |fs| async move {
            fs.readdir(asker, ino, fh, offset).await
        });
    }

    /// The same with the attributes of its files.
    pub(crate) fn list_attributed(
        &self,
        asker: Asker,
        (ino, fh): (InodeNo, Fh),
        offset: u64,
        reply: impl Reply<AttributedPage>,
    ) {
        // The kernel asks so at the beginning in any case, and further on only if the files are used.
        if offset > 0
            && let Some(listing) = self.fs.list_beside(asker, ino)
        {
            self.begin(listing);
        }
        let mut known = self.fs.known_attributed(asker, ino, fh, offset);
        if let Some(page) = known.take_if(AttributedPage::is_ready) {
            return Self::answer_known("readdirplus", reply, Ok(page));
        }
        // Further on a page may begin with a name that is looked up, and leads into another file system.
        let itself = offset == 0 && known.is_none() && self.fs.is_soon_listed(ino);
        self.answer_itself(itself, "readdirplus", reply, move |fs| async move {
            fs.readdir_attributed(asker, (ino, fh), offset, known).await
        });
    }

    /// The open is out of the table before the next request is read; its home is told afterwards.
    pub(crate) fn release_open(
        &self,
        name: &'static str,
        (ino, fh): (InodeNo, Fh),
        reply: impl Reply<()>,
    ) {
        // What that wakes runs on this thread.
        if eager::at_once(|| self.fs.release_unmade(fh).then(Company::rise).is_some()) {
            return Self::answer_known(name, reply, Ok(()));
        }
        let is_left = |leaving: &Leaving| leaving.end() && !self.fs.release_at_once(leaving);
        let Some(leaving) = self.fs.let_go(fh).filter(is_left) else {
            return Self::answer_known(name, reply, Ok(()));
        };
        self.answer_in(ino, name, reply, move |fs| async move {
            fs.release(leaving).await;
            Ok(())
        });
    }

    /// Opens a file, at once if its home need not know.
    pub(crate) fn open_file(
        &self,
        (asker, ino): (Asker, InodeNo),
        (access, flags): (Access, OpenFlags),
        reply: impl Reply<Opened>,
    ) {
        if let Some(opened) = self.known_open(asker, ino, access, flags) {
            self.fs.has_opened(asker);
            self.fs.tell_access(opened.fh).into_iter().for_each(|report| self.begin(report));
            return self.answer_open("open", (asker, opened.fh), reply, opened);
        }
        let work = move |fs: Arc<MountedFs>| async move {
            let request = Request::of(asker);
            let open = fs.when_settled(|| fs.open(&request, ino, access, flags));
            let opened = fs.unless_missed(asker, ino, open.await);
            if let Ok(opened) = &opened {
                fs.has_opened(asker);
                fs.tell_access(opened.fh).into_iter().for_each(eager::spawn);
                fs.prefetch(asker, opened.fh).into_iter().for_each(eager::spawn);
            }
            opened
        };
        // A reader who has come so far may have met a lease, for which this thread must not wait.
        if access.writes() || flags.contains(OpenFlags::EXECUTE) {
            self.answer_in(ino, "open", reply, work);
        } else {
            self.answer("open", reply, work);
        }
    }

    /// An open without its home, or of a file that is here. One that is given up again before the kernel hears of it is ended.
    fn known_open(
        &self,
        asker: Asker,
        ino: InodeNo,
        access: Access,
        flags: OpenFlags,
    ) -> Option<Opened> {
        if let Some(own) = self.fs.open_to_preload(asker, ino) {
            return Some(own);
        }
        match self.fs.known_open(asker, ino, access, flags) {
            None => self.fs.open_at_once(asker, ino, access, flags),
            Some(Ok(opened)) => Some(opened),
            Some(Err(given_up)) => {
                if given_up.end() {
                    let fs = self.fs.clone();
                    self.runtime.spawn(async move { fs.release(given_up).await });
                }
                None
            }
        }
    }

    /// The answer to who asks for attributes.
    pub(crate) fn attr_reply<R>(&self, reply: R) -> AttrReply<R> {
        AttrReply { reply, inodes: Arc::clone(&self.fs.inodes) }
    }

    /// The answer to an open, which may give the file to the kernel.
    pub(crate) fn open_reply<R>(&self, reply: R, asker: Asker, access: Access) -> OpenReply<R> {
        let (passthrough, read_ahead) = (self.passthrough.clone(), self.read_ahead.clone());
        OpenReply { reply, passthrough, read_ahead, opener: (asker.tid, access) }
    }
}

/// Looks a name up in the usual way.
async fn find(
    fs: &Arc<MountedFs>,
    (asker, parent): (Asker, InodeNo),
    name: FileName,
) -> Result<Named, Errno> {
    let _search = fs.seek_name(parent, &name);
    let found = fs.lookup(&Request::of(asker), parent, name.clone()).await;
    if let Ok((attr, _)) = &found {
        fs.spare_pages(asker, attr).await;
    }
    fs.named(parent, &name, found)
}
