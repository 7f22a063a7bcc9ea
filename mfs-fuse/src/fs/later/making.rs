//! `Making`: having the home make a file that a program was answered for, by one message as a rule.
//!
//! A home that is away is waited for as with `hard`, so that the session knows what has become of the request. Its lease is over by then, and somebody else may have made a file of this
//! name: then this one becomes a conflict copy beside that, so that neither is lost.

use std::convert::Infallible;
use std::os::unix::ffi::OsStringExt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use mfs::client::Answered;
use mfs::clock::since_boot;
use mfs::export::name_of_copy;
use mfs::lease::Stamp;
use mfs::telemetry::metrics::MOUNT_WRITES_APART;
use mfs::types::op::{self, Call, Contents};
use mfs::types::{Caller, DataVersion, Errno, FileName, OpenFlags, OpenId};
use tokio::time::timeout;

use super::UnderWay;
use super::unmade::{Stage, Unmade};
use crate::fs::backing::{Backing, Origin};
use crate::fs::cache::Deferred;
use crate::fs::handle_map::Handle;
use crate::fs::home_open::HomeOpen;
use crate::fs::inode_map::Subject;
use crate::fs::io::attr_of;
use crate::fs::remote::Remote;
use crate::fs::write_back::{RETRY, is_away};
use crate::fs::write_behind::LATEST;
use crate::fs::{MountedFs, Place};

/// How many names of conflict copies are tried.
const MOST_COPIES: u32 = 100;

/// All that it takes.
#[derive(Debug)]
pub(super) struct Making {
    pub(super) fs: Arc<MountedFs>,
    pub(super) unmade: Arc<Unmade>,
    pub(super) under_way: UnderWay,
    pub(super) remote: Remote,
    pub(super) caller: Caller,
    /// As the program has asked for it.
    pub(super) create: op::Create,
}

/// What a home has said to a creation.
#[derive(Debug)]
struct Created {
    answer: Answered<op::Opened>,
    /// By which number it has the file open.
    open: OpenId,
    stamp: Stamp,
}

// === impl Making ===

impl Making {
    /// Waits for what is to be in the file, and has it made.
    pub(super) async fn run(self, deferred: Deferred) {
        let _ = timeout(LATEST, self.under_way.due(self.unmade.closed.notified())).await; // either way
        let contents = self.unmade.take(since_boot());
        let is_empty = contents.data.is_empty() && !contents.closes;
        self.under_way.later.habits.note(self.unmade.maker.tid, |habit| habit.note(is_empty));
        let mut made = self.make(&self.create.name, &contents).await;
        let is_copy = made.answer.result == Err(Errno::Exist);
        if is_copy {
            made = self.make_copy(&contents, made).await;
        }
        let told = if is_copy { Err(Errno::Io) } else { made.answer.result.clone().map(drop) };
        let filled = match &made.answer.result {
            Ok(opened) if !opened.filled => {
                self.fill(made.open, DataVersion::of(&opened.entry.attr), &contents).await
            }
            Ok(_) | Err(_) => Ok(()),
        };
        let failed = told.and(filled).err();
        let named = made.answer.clone().map(|opened| opened.entry);
        let named = Answered { result: told.and(named.result), ..named };
        deferred.end(since_boot(), &named, named.result.as_ref().ok());
        if let Some(errno) = failed {
            self.fs.has_not_done(&self.under_way.change, errno);
        }
        let is_closed = self.enter(made, failed);
        if is_closed && let Some(leaving) = self.fs.let_go(self.unmade.fh) {
            self.fs.release(leaving).await;
        }
    }

    /// Has a new file made under this name; EEXIST if another has it.
    async fn make(&self, name: &FileName, contents: &Contents) -> Created {
        let flags = (self.create.flags - OpenFlags::TRUNCATE) | OpenFlags::EXCLUSIVE;
        let contents = Some(Box::new(contents.clone()));
        let anew = op::Create { name: name.clone(), flags, contents, ..self.create.clone() };
        let made = self.ask(&anew).await;
        // Nobody knows whether it was made, as when the session was lost. If it was, there is a copy without need.
        if made.answer.result == Err(Errno::Io) { self.ask(&anew).await } else { made }
    }

    /// Has it made beside the file that has its name; `refused` is what was said to that.
    async fn make_copy(&self, contents: &Contents, mut refused: Created) -> Created {
        let view = self.fs.nodes.view();
        let own = view.as_ref().and_then(|view| view.by_id(view.me()));
        let by = own.map_or_else(|| "mount".to_owned(), |own| own.name.to_string());
        for number in 1..=MOST_COPIES {
            let copy = name_of_copy(self.create.name.as_os(), &by, number);
            let Ok(name) = FileName::parse(copy.into_vec()) else { break };
            let made = self.make(&name, contents).await;
            if made.answer.result.is_ok() {
                self.note_copy(name.as_bytes());
            }
            if made.answer.result != Err(Errno::Exist) {
                return made;
            }
            refused = made;
        }
        refused
    }

    /// Writes and sets what the home has not taken with the creation; so it is heard why, if it cannot.
    ///
    /// No lease need have kept others from the file since it was `made`. If they have written it, the home makes a copy.
    async fn fill(
        &self,
        open: OpenId,
        made: DataVersion,
        contents: &Contents,
    ) -> Result<(), Errno> {
        let Some(write) = contents.write(open) else { return Ok(()) };
        let written = self.insist(op::Write { known: Some(made), ..write }).await.result?;
        if let Some(copy) = written.apart {
            self.note_copy(&copy);
            return Err(Errno::Io);
        }
        written.unset.map_or(Ok(()), Err)
    }

    fn note_copy(&self, copy: &[u8]) {
        MOUNT_WRITES_APART.add_one();
        tracing::warn!(
            node = %self.under_way.change.directory.0.short(),
            "{:?} there holds what was written here: others had made or written that file meanwhile",
            String::from_utf8_lossy(copy)
        );
    }

    /// Enters the file into the tables of the mount. Whether its program has closed it.
    fn enter(&self, made: Created, failed: Option<Errno>) -> bool {
        let (fs, Unmade { ino, fh, .. }) = (&self.fs, &*self.unmade);
        let node = self.under_way.change.directory.0;
        let mut state = self.unmade.state.lock();
        let opened = match &made.answer.result {
            Ok(opened) => opened,
            Err(errno) => {
                state.stage =
                    Stage::Refused(if *errno == Errno::Stale { Errno::Io } else { *errno });
                if state.is_closed {
                    fs.unmade.remove(*fh);
                }
                return false;
            }
        };
        let (file, home) = (opened.entry.file.clone(), opened.entry.attr.ino);
        fs.inodes.made(*ino, &Subject::File { node, file: file.clone(), home });
        if opened.filled {
            let answer = made.answer.clone().map(attr_of);
            fs.may_write_behind(node, made.stamp, &answer);
            fs.cache.node(node).note_attr(since_boot(), made.stamp, &answer);
            fs.cache.trim();
        }
        if opened.closed {
            fs.inodes.retire(*ino);
        } else {
            let backing = Backing::Remote(self.remote.clone());
            let place = Place { node, file, home, backing, is_root: false };
            let (found, asked) = ((*ino, true), (self.create.access, self.create.flags));
            let open = HomeOpen::answered(made.open, asked, opened);
            let open = fs.open_file(self.caller.clone(), found, place, open, asked);
            open.writer.store(self.unmade.maker.tid, Relaxed);
            open.job.set_none();
            open.home_open().into_iter().for_each(|home| home.used().writes(0));
            fs.handles.insert_as(*fh, Handle::Open(Box::new(open)));
            failed.into_iter().for_each(|errno| fs.conflicts.owe((node, home), vec![*fh], errno));
        }
        state.stage = Stage::Made;
        fs.unmade.remove(*fh);
        state.is_closed
    }

    async fn ask(&self, create: &op::Create) -> Created {
        let node = self.under_way.change.directory.0;
        let (open, stamp) = (self.remote.new_open(), self.fs.cache.node(node).stamp());
        let create = op::Create { open, ..create.clone() };
        Created { answer: self.insist(create).await, open, stamp }
    }

    /// Waits for the answer however long the home is away.
    async fn insist<C: Call>(&self, call: C) -> Answered<C::Output> {
        let (patient, origin) = (self.remote.without_time_limit(), self.origin());
        tokio::select! {
            biased;
            answer = patient.call_leased(&origin, call) => answer,
            never = self.tell_while_away() => match never {},
        }
    }

    /// Has programs that wait for the file hear what they would if they asked its home themselves.
    async fn tell_while_away(&self) -> Infallible {
        loop {
            tokio::time::sleep(RETRY).await;
            let look = op::StatFsOf { file: self.create.parent.clone() };
            if let Err(errno) = self.remote.call(&self.origin(), look).await
                && is_away(errno)
            {
                self.under_way.failed.send_replace(errno);
            }
        }
    }

    /// Who has asked may have ended.
    fn origin(&self) -> Origin<'_> {
        Origin::of(self.unmade.maker.detached(), &self.caller)
    }
}
