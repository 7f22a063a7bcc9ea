//! What a daemon asks of its tree to find out what the one before it did: names, attributes and ends of
//! files as they are, without a caller whose rights would count.

use std::os::fd::AsFd;
use std::sync::Arc;

use bytes::Bytes;
use rustix::fs::{OFlags, StatVfsMountFlags, StatxAttributes};

use super::Export;
use super::execute::Opens;
use super::mounts::{reopen, stat};
use super::open_file::OpenFile;
use super::proof::Admission;
use super::sys::check_access;
use super::tenant::Tenant;
use super::tree::{Found, Node};
use crate::types::op::{Create, Entry, Open, Opened};
use crate::types::{AccessMode, Attr, Caller, Errno, FileId, FileKind, FileName, OpenFlags};

// === impl Export ===

impl Export {
    /// Whether nobody who has come to a directory by this id may take a name from it: it is mounted so there, lies in a read-only subvolume, or is immutable or
    /// append-only (chattr(1)). Where that cannot be found out, it is taken to be.
    pub fn is_fixed(&self, directory: &FileId) -> bool {
        let Ok(Node::File(found)) = self.tree.find(directory) else { return true };
        let (Ok(mount), Ok(own)) = (rustix::fs::fstatvfs(&found), stat(found.as_fd())) else {
            return true;
        };
        mount.f_flag.contains(StatVfsMountFlags::RDONLY)
            || own.stx_attributes.intersects(StatxAttributes::IMMUTABLE | StatxAttributes::APPEND)
            || check_access(&found, AccessMode::WRITE).map_err(Errno::from) == Err(Errno::RoFs)
    }

    /// The file that has a name, if there is one.
    ///
    /// # Errors
    /// ESTALE if the directory is gone; others that leave it open whether there is one.
    pub fn entry_of_name(&self, parent: &FileId, name: &FileName) -> Result<Option<Entry>, Errno> {
        let parent = self.tree.find_dir(parent)?;
        match self.tree.step_permitted(&parent, name) {
            Ok(node) => self.tree.entry(&node).map(Some),
            Err(Errno::NoEnt) => Ok(None),
            Err(errno) => Err(errno),
        }
    }

    /// The attributes of a file.
    ///
    /// # Errors
    /// ESTALE if it is gone.
    pub fn attr_of(&self, file: &FileId) -> Result<Attr, Errno> {
        self.get_attr(file)
    }

    /// What a symbolic link says.
    ///
    /// # Errors
    /// Those of readlink(2).
    pub fn target_of(&self, file: &FileId) -> Result<Bytes, Errno> {
        self.read_link(file)
    }

    /// The bytes of a regular file from `offset` on, `limit` at most.
    ///
    /// # Errors
    /// Those of open(2) and pread(2).
    pub fn bytes_of(&self, file: &FileId, offset: u64, limit: usize) -> Result<Vec<u8>, Errno> {
        let fd = reopen(self.regular(file)?.as_fd(), OFlags::RDONLY | OFlags::CLOEXEC)?;
        let mut bytes = vec![0; limit];
        let mut done = 0;
        while done < limit {
            match rustix::io::pread(&fd, &mut bytes[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(size) => done += size,
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        bytes.truncate(done);
        Ok(bytes)
    }

    /// Cuts a regular file off at `size`.
    ///
    /// # Errors
    /// Those of open(2) and ftruncate(2).
    pub fn cut_off(&self, file: &FileId, size: u64) -> Result<(), Errno> {
        let fd = reopen(self.regular(file)?.as_fd(), OFlags::WRONLY | OFlags::CLOEXEC)?;
        Ok(rustix::fs::ftruncate(fd, size)?)
    }

    /// Opens the file that a `Create` of this caller has made before a restart, whatever its permissions are.
    ///
    /// # Errors
    /// Those of open(2); ESTALE if it is gone. EEXIST if contents came with it, and it has other bytes than those or the
    /// first of them: they would be written once more, over what others have.
    pub fn take_up(
        &self,
        caller: &Caller,
        create: &Create,
        file: &FileId,
        opens: &dyn Opens,
    ) -> Result<Opened, Errno> {
        let tenant: &Arc<Tenant> = opens.tenant();
        let Create { open, access, flags, .. } = *create;
        let flags = flags - OpenFlags::DONE_AT_FIRST;
        let admission = Admission { file, access, flags, uid: caller.uid, holder: tenant.holder };
        let proof = admission.prove(&self.tree.seal);
        let again = Open { proof, ..Open::new(file.clone(), open, access, flags) };
        let opened = self.open_kept(caller, &again, opens)?;
        // After that: what is written from now on its version tells.
        if let Some(contents) = &create.contents {
            let found = self.bytes_of(file, 0, contents.data.len() + 1);
            if !found.is_ok_and(|found| contents.data.starts_with(&found)) {
                opens.forget(open);
                return Err(Errno::Exist);
            }
        }
        Ok(opened)
    }

    fn regular(&self, file: &FileId) -> Result<Found, Errno> {
        match self.tree.find(file)? {
            Node::File(found) if found.kind()? == FileKind::Regular => Ok(found),
            Node::File(_) | Node::Barred(_) => Err(Errno::Inval),
        }
    }
}

impl OpenFile {
    /// Whether every write through it goes to the end of the file.
    pub fn appends(&self) -> bool {
        self.flags().contains(OpenFlags::APPEND)
    }
}
