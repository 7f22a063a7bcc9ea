//! Directories that were removed while a program stood in them.
//!
//! On one machine such a directory lives on, empty, as long as it is somebody's working directory. Its home
//! knows of no such use and says ESTALE, upon which the kernel asks once more. Who comes to it again comes by
//! a working directory or a descriptor, not by a name, and is answered here from what was last seen of it; so is
//! at once who is known to come by a descriptor, since his call is not tried again.
//!
//! Not what is open at its home: that is answered there.

use mfs::clock::since_boot;
use mfs::types::{Access, Attr, Errno, InodeNo, SetAttr, SetTime, Timestamp};

use super::handle_map::{Fh, Handle, OpenFile, OpenedHere, Opener};
use super::inode_map::Subject;
use super::{MountedFs, Request};

// === impl MountedFs ===

impl MountedFs {
    /// The answer about a file, or `instead` if it is a removed directory that the thread comes to again, or by a descriptor.
    pub(super) fn or_removed<T>(
        &self,
        request: &Request,
        ino: InodeNo,
        answer: Result<T, Errno>,
        instead: impl FnOnce(Attr) -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        match answer {
            Err(Errno::Stale)
                if self.has_missed(request.asker) || request.asker.goes_by_descriptor() =>
            {
                self.inodes.removed(ino).map_or(Err(Errno::Stale), instead)
            }
            Err(Errno::Stale) => {
                // He is sent back, and may find another one there.
                let place =
                    self.inodes.find(ino).and_then(|subject| self.inodes.place_of(&subject));
                if let Some((parent, name)) = place {
                    self.moves.unsettle(since_boot(), (parent, &name));
                }
                Err(Errno::Stale)
            }
            answer => answer,
        }
    }

    /// The attributes of what is gone at its home: those from when it was opened here alone, unless as new ones are known.
    pub(super) fn last_seen(&self, ino: InodeNo) -> Option<Attr> {
        let opened = self.handles.listed(ino).map(|attr| Attr { ino, nlink: 0, ..attr });
        opened.into_iter().chain(self.inodes.removed(ino)).max_by_key(|attr| attr.ctime)
    }

    /// What is known of a removed directory after a change; the kernel has checked that the caller may.
    pub(super) fn change_removed(attr: Attr, set: &SetAttr) -> Attr {
        let now = Self::now();
        let time = |set: Option<SetTime>, before: Timestamp| match set {
            None => before,
            Some(SetTime::Now) => now,
            Some(SetTime::To(time)) => time,
        };
        Attr {
            mode: set.mode.unwrap_or(attr.mode),
            uid: set.uid.unwrap_or(attr.uid),
            gid: set.gid.unwrap_or(attr.gid),
            atime: time(set.atime, attr.atime),
            mtime: time(set.mtime, attr.mtime),
            ctime: now.max(attr.ctime),
            ..attr
        }
    }

    /// Opens a removed directory, to be listed: that says ENOENT, as on one machine.
    pub(super) fn open_removed(
        &self,
        request: &Request,
        ino: InodeNo,
        attr: Attr,
    ) -> Result<Fh, Errno> {
        let Subject::File { node, file, home } = self.subject(ino)? else {
            return Err(Errno::Stale);
        };
        let backing = self.nodes.backing_of(node, &file)?;
        let here = OpenedHere::new(file, request.asker, Some(attr)).by(request.caller.clone());
        let opener = Opener::Here(Box::new(here));
        let open = OpenFile::new((node, home, ino), backing, Access::Read, opener, None);
        Ok(self.handles.insert(Handle::Open(Box::new(open))))
    }
}
