//! Requests that change names and attributes: answered at once where their home may do that later (`fs::later`), else when it is done.

use bytes::Bytes;
use mfs::types::{
    Access, Attr, Errno, FileName, InodeNo, OpenFlags, SetAttr, SetXattrMode, XattrName,
};

use super::Port;
use crate::fs::handle_map::Fh;
use crate::fs::process::Asker;
use crate::fs::{Believed, Opened, Request};
use crate::reply::Reply;

// === impl Port ===

impl Port {
    /// Makes a file and opens it, and lets its home do that later if it may.
    pub(crate) fn create_file(
        &self,
        (asker, umask): (Asker, u32),
        (parent, name): (InodeNo, Result<FileName, Errno>),
        mode: u16,
        (access, flags): (Access, OpenFlags),
        reply: impl Reply<((Attr, Believed), Opened)>,
    ) {
        let later =
            |name| self.fs.create_later((asker, umask), (parent, name), mode, (access, flags));
        if let Some((attr, opened, work)) = name.as_ref().ok().and_then(later) {
            Self::answer_known("create", reply, Ok(((attr, Believed::NOTHING), opened)));
            return self.begin(work);
        }
        self.answer_in(parent, "create", reply, move |fs| async move {
            let (request, name) = (Request::of(asker).with_umask(umask), name?);
            fs.when_settled(|| fs.create(&request, parent, name.clone(), mode, access, flags)).await
        });
    }

    /// Sets attributes, and lets their home do it later if that may be.
    pub(crate) fn set_attributes(
        &self,
        (asker, ino): (Asker, InodeNo),
        handle: Option<Fh>,
        set: SetAttr,
        reply: impl Reply<Attr>,
    ) {
        let cut = || self.fs.cut_later(handle?, &set);
        if let Some(attr) = self.fs.set_later(asker, ino, &set).or_else(cut) {
            return Self::answer_known("setattr", reply, Ok(attr));
        }
        if let Some((attr, work)) = self.fs.set_directory_later(asker, ino, &set) {
            Self::answer_known("setattr", reply, Ok(attr));
            return work.into_iter().for_each(|work| self.begin(work));
        }
        self.answer_itself(
            self.fs.may_change_directly(ino),
            "setattr",
            reply,
            move |fs| async move {
                let request = Request::of(asker);
                let change = fs.when_settled(|| fs.setattr(&request, ino, handle, set.clone()));
                fs.unless_missed(asker, ino, change.await)
            },
        );
    }

    /// Sets an extended attribute, and lets its home do it later if it is a mode that may wait.
    pub(crate) fn set_extended(
        &self,
        (asker, ino): (Asker, InodeNo),
        (name, value): (Result<XattrName, Errno>, &[u8]),
        mode: Result<SetXattrMode, Errno>,
        reply: impl Reply<()>,
    ) {
        if let Some(set) = name.as_ref().ok().and_then(|name| self.fs.as_chmod(ino, name, value))
            && let Some((_, work)) = self.fs.set_directory_later(asker, ino, &set)
        {
            self.fs.has_set_minimal_list(asker, ino);
            Self::answer_known("setxattr", reply, Ok(()));
            return work.into_iter().for_each(|work| self.begin(work));
        }
        let value = Bytes::copy_from_slice(value);
        self.answer_in(ino, "setxattr", reply, move |fs| async move {
            let set = fs.setxattr(&Request::of(asker), ino, name?, value, mode?).await;
            fs.unless_missed(asker, ino, set)
        });
    }

    /// Removes a file, and lets its home do it later if that may be.
    pub(crate) fn remove_file(
        &self,
        (asker, parent): (Asker, InodeNo),
        name: Result<FileName, Errno>,
        reply: impl Reply<()>,
    ) {
        let removed = name.as_ref().ok();
        removed.into_iter().for_each(|name| self.fs.unlinks((parent, name)));
        if let Some(work) = removed.and_then(|name| self.fs.unlink_later(asker, parent, name)) {
            self.fs.has_removed_in(parent);
            Self::answer_known("unlink", reply, Ok(()));
            return self.begin(work);
        }
        self.answer_itself(
            self.fs.may_change_directly(parent),
            "unlink",
            reply,
            move |fs| async move { fs.unlink(&Request::of(asker), parent, name?).await },
        );
    }

    /// The same of a directory.
    pub(crate) fn remove_directory(
        &self,
        (asker, parent): (Asker, InodeNo),
        name: Result<FileName, Errno>,
        reply: impl Reply<()>,
    ) {
        let removed = name.as_ref().ok();
        if let Some(work) = removed.and_then(|name| self.fs.rmdir_later(asker, parent, name)) {
            self.fs.has_removed_in(parent);
            Self::answer_known("rmdir", reply, Ok(()));
            return self.begin(work);
        }
        self.answer_itself(
            self.fs.may_change_directly(parent),
            "rmdir",
            reply,
            move |fs| async move { fs.rmdir(&Request::of(asker), parent, name?).await },
        );
    }
}
