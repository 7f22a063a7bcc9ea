//! Making a regular file and opening it, while the program waits.
//!
//! Not here: those that are made later (`later`).

use std::sync::Arc;

use mfs::client::Answered;
use mfs::clock::since_boot;
use mfs::types::{Access, Attr, Errno, FileName, InodeNo, OpenFlags, OpenId, op};

use super::backing::{Backing, Origin};
use super::home_open::HomeOpen;
use super::inode_map::Subject;
use super::{Believed, MountedFs, Opened, Place, Request};

// === impl MountedFs ===

impl MountedFs {
    /// Makes a regular file (or finds it) and opens it.
    pub async fn create(
        self: &Arc<Self>,
        request: &Request,
        parent: InodeNo,
        name: FileName,
        mode: u16,
        access: Access,
        flags: OpenFlags,
    ) -> Result<((Attr, Believed), Opened), Errno> {
        let origin = request.origin();
        let in_magic = self.subject(parent)? == Subject::Magic;
        let mut place = if in_magic {
            self.node_root(&origin, self.magic_home()?).await?
        } else {
            self.place(&origin, parent, Errno::Perm).await?
        };
        if let Backing::Local(local) = &place.backing
            && local.only_looks_at(&place.file)
            && let Some(at_server) = place.backing.at_server()
        {
            place.backing = at_server;
        }
        let open = place.backing.new_open();
        let call = op::Create {
            parent: place.file.clone(),
            name: name.clone(),
            open,
            mode,
            access,
            flags,
            contents: None,
        };
        let own = self.change_name(&place, &name);
        let (stamp, asked) = (self.cache.node(place.node).stamp(), since_boot());
        let locked = self.cache.pages.locked.hold(parent);
        let (answer, open) = make_or_find(&place.backing, &origin, call).await;
        drop(locked);
        let answered = |opened| HomeOpen::answered(open, (access, flags), opened);
        let open = answer.result.as_ref().map_or_else(|_| open.into(), answered);
        let answer = answer.map(|opened| opened.entry);
        self.may_write_behind(place.node, stamp, &answer.clone().map(|entry| entry.attr));
        own.end_made(since_boot(), place.home, &name, &answer);
        let entry = answer.result.map_err(|errno| self.gone(&place, errno))?;
        if in_magic {
            self.selections.made(request.asker, place.node, name.clone());
        }
        self.touch_root(request, &place);
        let place =
            Place { file: entry.file.clone(), home: entry.attr.ino, is_root: false, ..place };
        let file = Subject::File { node: place.node, file: place.file.clone(), home: place.home };
        let is_new = self.inodes.number_of(&file).is_none();
        let mut attr = self.admit(place.node, entry);
        let (node, home) = (place.node, place.home);
        self.cache.behind.has_waited((node, home), request.asker, asked);
        self.cache.pages.changed((node, home));
        if !is_new {
            attr = self.believed_anyhow(request, (node, home), attr).await;
        }
        let (caller, found) = (request.caller.clone(), (attr.ino, attr.kind));
        let opened = self.opened(caller, found, place, open, (access, flags));
        // The kernel asks for its attributes within the same call (fs/namei.c, `may_open`), and would not try a third time.
        if self.has_missed(request.asker) {
            self.has_found(request.asker, attr.ino);
            return Ok(((attr, Believed::NOTHING), opened));
        }
        Ok((self.trust_made((parent, &name), node, (home, is_new), attr), opened))
    }
}

/// Makes a file, or opens the one that is there; says under which number. The kernel has found none a moment ago: who
/// makes a new one changes no file that its home would first have to look for.
async fn make_or_find(
    backing: &Backing,
    origin: &Origin<'_>,
    create: op::Create,
) -> (Answered<op::Opened>, OpenId) {
    let (open, flags) = (create.open, create.flags);
    if matches!(backing, Backing::Local(_)) || flags.contains(OpenFlags::EXCLUSIVE) {
        return (backing.call_leased(origin, create).await, open);
    }
    let anew = (flags - OpenFlags::TRUNCATE) | OpenFlags::EXCLUSIVE;
    let made = backing.call_leased(origin, op::Create { flags: anew, ..create.clone() }).await;
    // EIO: nobody knows whether it was made, as after a restart of its home.
    if !matches!(made.result, Err(Errno::Exist | Errno::Io)) {
        return (made, open);
    }
    let open = backing.new_open();
    (backing.call_leased(origin, op::Create { open, ..create }).await, open)
}
