//! What answers say, as far as it may be remembered: with the leases that came with them.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use mfs::client::Answered;
use mfs::lease::Stamp;
use mfs::types::op::{Entry, Listing, Opened};
use mfs::types::{Attr, Errno, FileName, InodeNo, Leases, OpenFlags, XattrName, Xattrs};

use super::deferred::KeptNames;
use super::heard::Heard;
use super::memory::{Memory, bare};
use super::node::{Collecting, Inner, NodeCache, Reached};
use super::proofs::Proven;

// === impl NodeCache ===

impl NodeCache {
    /// Attributes came, by `GetAttr` or `Open`.
    pub fn note_attr(&self, now: Duration, stamp: Stamp, answer: &Answered<Attr>) {
        let Ok(attr) = &answer.result else { return };
        self.note(now, stamp, attr.ino, answer.leases & Leases::ATTRIBUTES, |memory| {
            memory.set_attr(attr);
        });
        self.note(now, stamp, attr.ino, answer.leases & Leases::PLACE, |memory| {
            memory.set_permissions(attr);
        });
    }

    /// Attributes came beside an answer.
    pub fn note_changed(&self, now: Duration, stamp: Stamp, attr: &Attr) {
        self.note(now, stamp, attr.ino, Leases::ATTRIBUTES, |memory| memory.set_attr(attr));
    }

    /// A user opened a file for reading.
    pub fn note_open(
        &self,
        now: Duration,
        stamp: Stamp,
        (uid, flags): (u32, OpenFlags),
        answer: &Answered<Opened>,
    ) {
        let Ok(Opened { entry: Entry { attr, .. }, proof, data, .. }) = &answer.result else {
            return;
        };
        self.note(now, stamp, attr.ino, answer.leases & Leases::ATTRIBUTES, |memory| {
            memory.set_attr(attr);
        });
        let room = self.room.load(Relaxed);
        self.note(now, stamp, attr.ino, answer.leases & Leases::HANDLE, |memory| {
            memory.begin_contents(attr.ino, attr.size);
            memory.add_contents(attr.ino, 0, data, room);
            if !flags.intersects(OpenFlags::AHEAD | OpenFlags::NOATIME)
                && let Some(contents) = memory.contents(attr.ino)
            {
                contents.heard = Some(Heard { at: now, atime: attr.atime });
            }
            if let Some(proof) = proof {
                let flags = flags - OpenFlags::HINTS;
                memory.add_proof(
                    attr.ino,
                    uid,
                    Proven { flags, proof: proof.clone(), ctime: attr.ctime },
                );
            }
        });
    }

    /// The same open was read at these offsets, before its answer was taken note of.
    pub fn note_stretches(
        &self,
        now: Duration,
        stamp: Stamp,
        (ino, leases): (InodeNo, Leases),
        stretches: &[(u64, Bytes)],
    ) {
        let room = self.room.load(Relaxed);
        self.note(now, stamp, ino, leases & Leases::HANDLE, |memory| {
            stretches
                .iter()
                .for_each(|(offset, data)| memory.add_contents(ino, *offset, data, room));
        });
    }

    /// A file was read; `stamp` is what [`Self::reading`] gave.
    pub fn note_data(&self, now: Duration, stamp: Stamp, ino: InodeNo, offset: u64, data: &Bytes) {
        let room = self.room.load(Relaxed);
        self.with(|inner| {
            if !inner.is_off() && inner.holder.has_kept(now, stamp, ino, Leases::HANDLE) {
                inner.memory.add_contents(ino, offset, data, room);
            }
        });
    }

    /// A name was looked up.
    pub fn note_lookup(
        &self,
        now: Duration,
        stamp: Stamp,
        parent: Reached<'_>,
        name: &FileName,
        answer: &Answered<Entry>,
    ) {
        let Reached { home: parent, file } = parent;
        let found = match &answer.result {
            Ok(entry) => Some(entry),
            Err(Errno::NoEnt) => None,
            Err(_) => return,
        };
        self.note(now, stamp, parent, answer.leases & Leases::DIRECTORY, |memory| {
            memory.reach(parent, file);
            memory.set_name(parent, name, found);
        });
        if let Some(entry) = found {
            let leases = answer.leases & Leases::ATTRIBUTES;
            self.note(now, stamp, entry.attr.ino, leases, |memory| {
                memory.set_attr(&entry.attr);
                memory.set_lasting(parent, file, &[(name, entry)]);
            });
            self.found_again(now, stamp, (entry.attr.ino, leases), (parent, name));
        }
    }

    /// A symbolic link was read.
    pub fn note_target(&self, now: Duration, stamp: Stamp, ino: InodeNo, answer: &Answered<Bytes>) {
        let Ok(target) = &answer.result else { return };
        self.note(now, stamp, ino, answer.leases & Leases::ATTRIBUTES, |memory| {
            memory.set_target(ino, target);
        });
    }

    /// An extended attribute was read.
    pub fn note_xattr(
        &self,
        now: Duration,
        stamp: Stamp,
        ino: InodeNo,
        name: &XattrName,
        answer: &Answered<Bytes>,
    ) {
        let value = match &answer.result {
            // Of these the kernel does not know who may see them.
            _ if name.as_bytes().starts_with(Xattrs::TRUSTED) => return,
            Ok(value) => Some(&value[..]),
            Err(Errno::NoData) => None,
            Err(_) => return,
        };
        self.note(now, stamp, ino, answer.leases & Leases::ATTRIBUTES, |memory| {
            memory.set_xattr(ino, name, value);
        });
    }

    /// The names of extended attributes were read; `names` as listxattr(2) gives them.
    pub fn note_xattr_names(
        &self,
        now: Duration,
        stamp: Stamp,
        ino: InodeNo,
        names: &[u8],
        leases: Leases,
    ) {
        self.note(now, stamp, ino, leases & Leases::ATTRIBUTES, |memory| {
            memory.set_xattr_names(ino, names);
        });
    }

    /// A stretch of a directory was read. `collecting` is what came before it, as far as it belongs
    /// together; `None` if that is not known.
    pub fn note_listing(
        &self,
        now: Duration,
        stamp: Stamp,
        directory: Reached<'_>,
        listing: &Listing,
        leases: Leases,
        collecting: &mut Option<Collecting>,
    ) {
        self.with(|inner| {
            let mut described = Vec::new();
            for listed in listing.entries.iter().filter(|listed| !listed.unleased) {
                let Some(entry) = &listed.entry else { continue };
                inner.note(now, stamp, entry.attr.ino, leases & Leases::ATTRIBUTES, |memory| {
                    memory.set_attr(&entry.attr);
                    if let Some(target) = &listed.target {
                        memory.set_target(entry.attr.ino, target);
                    }
                    described.push((&listed.name, entry));
                });
            }
            *collecting = collecting.take().and_then(|so_far| {
                inner.collect((now, stamp), directory, (listing, leases), so_far)
            });
            inner.memory.set_lasting(directory.home, directory.file, &described);
        });
    }

    /// Whether the attributes of a file are still those that a request of `stamp` was told.
    pub fn has_kept_attr(&self, now: Duration, stamp: Stamp, ino: InodeNo) -> bool {
        self.inner.lock().holder.has_kept(now, stamp, ino, Leases::ATTRIBUTES)
    }

    /// Whether they were neither asked back nor changed by this mount since then, be they leased or not.
    pub fn is_undisturbed(&self, now: Duration, stamp: Stamp, ino: InodeNo) -> bool {
        self.inner.lock().holder.is_undisturbed(now, stamp, (ino, Leases::ATTRIBUTES))
    }

    /// Whether what has come of a directory so far is remembered still, and nobody has changed it.
    pub fn has_still(&self, directory: InodeNo, so_far: &Collecting) -> bool {
        self.inner.lock().memory.version(directory) == Some(so_far.version)
    }

    /// Attributes of a file may have changed by a reading of this mount's own: its time of access.
    pub fn drop_attr(&self, ino: InodeNo) {
        let lent = self.with(|inner| {
            inner.holder.release(ino, Leases::ATTRIBUTES);
            inner.memory.drop_under(ino, Leases::ATTRIBUTES);
            inner.lent.take(ino)
        });
        self.kernel.ask_again_now(&lent);
    }

    fn note(
        &self,
        now: Duration,
        stamp: Stamp,
        ino: InodeNo,
        leases: Leases,
        store: impl FnOnce(&mut Memory),
    ) {
        if !leases.is_empty() {
            self.with(|inner| inner.note(now, stamp, ino, leases, store));
        }
    }
}

// === impl Inner ===

impl Inner {
    /// Adds a stretch of a directory to those before it. Gives them back if more are to come, and they may be remembered.
    fn collect(
        &mut self,
        (now, stamp): (Duration, Stamp),
        Reached { home: ino, file }: Reached<'_>,
        (listing, leases): (&Listing, Leases),
        mut collected: Collecting,
    ) -> Option<Collecting> {
        let mut granted = false;
        let names = leases & (Leases::DIRECTORY | Leases::WRITE_BEHIND);
        self.note(now, stamp, ino, names, |memory| {
            memory.reach(ino, file);
            collected.version = memory.add_stretch(ino, collected.version, &listing.entries);
            granted = true;
        });
        if !granted {
            return None;
        }
        if names.contains(Leases::WRITE_BEHIND) {
            self.kept_names.insert(ino, KeptNames::new(file, now));
        }
        collected.entries.extend(bare(&listing.entries));
        if !listing.end {
            return Some(collected);
        }
        collected.entries.shrink_to_fit();
        self.memory.complete(ino, collected.version, Arc::new(collected.entries));
        None
    }
}
