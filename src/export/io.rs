//! Reading, writing and what else is done with the data of an open file.

use std::io::{IoSlice, IoSliceMut};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use rustix::buffer::spare_capacity;
use rustix::fs::{FallocateFlags, OFlags, SeekFrom, Timespec, Timestamps, UTIME_OMIT};
use rustix::io::ReadWriteFlags;

use super::Export;
use super::impersonate::Impersonation;
use super::mounts::reopen;
use super::open_file::{Body, OpenFile};
use crate::clock;
use crate::telemetry::metrics as m;
use crate::types::op::{self, ReadData, Written};
use crate::types::{Caller, Capabilities, Errno, FallocateMode, OpenFlags, SeekWhence};

/// What O_DIRECT wants buffers aligned to; enough for every device with pages of 4 KiB.
const DIRECT_ALIGNMENT: usize = 4096;

/// Most bytes that one call copies within the node: it must come back soon enough to notice that the
/// caller has gone.
const MOST_COPIED: u64 = 64 << 20;

/// How coarse the times of files are.
const TICK: Duration = Duration::from_millis(4);

/// How bytes are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    /// Where the offset says.
    InPlace,
    /// At its end.
    Appends,
    /// Where they belong: they were stored through a mapping.
    Pages,
}

impl OpenFile {
    /// Reads up to `size` bytes, [`Export::MAX_IO`] at most; fewer only at the end of the file.
    ///
    /// # Errors
    /// Those of pread(2).
    pub fn read(&self, offset: u64, size: u32) -> Result<ReadData, Errno> {
        let fd = self.descriptor()?;
        let size = size.min(Export::MAX_IO) as usize;
        if self.flags().contains(OpenFlags::DIRECT) {
            return self.read_direct(offset, size);
        }
        if size == 0 {
            // What cannot be read says so all the same.
            rustix::io::pread(fd, &mut [0_u8; 0][..], offset)?;
        }
        let mut buffer = Vec::with_capacity(size);
        while buffer.len() < size {
            let at = offset.checked_add(buffer.len() as u64).ok_or(Errno::Inval)?;
            match rustix::io::pread(fd, spare_capacity(&mut buffer), at) {
                Ok(0) => break,
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                // What was read before an error is an answer; the error comes with the next read.
                Err(_) if !buffer.is_empty() => break,
                Err(error) => return Err(error.into()),
            }
        }
        buffer.truncate(size);
        m::SERVER_READ_BYTES.add(buffer.len() as u64);
        Ok(ReadData { data: buffer.into(), version: None })
    }

    /// The same if all of it is in memory: for a thread that must not wait (RWF_NOWAIT, preadv2(2)). `None` also where the file
    /// system cannot tell, and for all errors.
    pub fn read_at_once(&self, offset: u64, size: u32) -> Option<ReadData> {
        let Body::File(fd) = &self.0.body else { return None };
        // No file has such an offset; the last one would mean the position of the description.
        let is_far = offset.saturating_add(size.into()) > i64::MAX.cast_unsigned();
        if size == 0 || is_far || self.flags().contains(OpenFlags::DIRECT) {
            return None;
        }
        let (mut buffer, mut length) = (vec![0; size.min(Export::MAX_IO) as usize], 0);
        while length < buffer.len() {
            let (rest, at) =
                (&mut [IoSliceMut::new(&mut buffer[length..])], offset + length as u64);
            match rustix::io::preadv2(fd, rest, at, ReadWriteFlags::NOWAIT).ok()? {
                0 => break,
                read => length += read,
            }
        }
        buffer.truncate(length);
        m::SERVER_READ_BYTES.add(length as u64);
        Some(ReadData { data: buffer.into(), version: None })
    }

    fn read_direct(&self, offset: u64, size: usize) -> Result<ReadData, Errno> {
        let fd = self.descriptor()?;
        let mut buffer = vec![0; size + DIRECT_ALIGNMENT];
        let skip = buffer.as_ptr().align_offset(DIRECT_ALIGNMENT);
        let read = rustix::io::pread(fd, &mut buffer[skip..skip + size], offset)?;
        m::SERVER_READ_BYTES.add(read as u64);
        let data = Bytes::from(buffer).slice(skip..skip + read);
        Ok(ReadData { data, version: None })
    }

    /// Gives the description the flags that its program has now (fcntl(2)), where it was opened with them. Appends do not rest on
    /// O_APPEND.
    fn follow_flags(&self, write: &op::Write, way: Way) -> Result<(), Errno> {
        let is_direct = self.flags().contains(OpenFlags::DIRECT);
        let has_ceased = way == Way::InPlace && self.appends();
        if way == Way::Pages || !is_direct && !has_ceased {
            return Ok(());
        }
        let (fd, _position) = (self.descriptor()?, self.0.position.lock());
        let before = rustix::fs::fcntl_getfl(fd)?;
        let mut flags = if has_ceased { before - OFlags::APPEND } else { before };
        flags.set(OFlags::DIRECT, is_direct && !write.buffered);
        if flags != before {
            rustix::fs::fcntl_setfl(fd, flags)?;
        }
        Ok(())
    }

    /// Acts as who opened it: the kernel counts quotas and reserved blocks, and takes set-id bits away, by the identity of the
    /// writing thread. The right to leave those bits does not go with a descriptor to whom it is given.
    pub(super) fn act_as_writer(&self, caller: &Caller) -> Result<Impersonation, Errno> {
        let opener = &self.0.opener;
        if (opener.capabilities - caller.capabilities).contains(Capabilities::FSETID) {
            return Impersonation::begin(&opener.without(Capabilities::FSETID));
        }
        Impersonation::begin(opener)
    }

    /// Writes the bytes, at the end of the file if `way` says so: then as one system
    /// call, wherever `offset` says. Fewer than given only if the file system has no more room.
    ///
    /// # Errors
    /// Those of pwrite(2).
    fn write(&self, caller: &Caller, offset: u64, data: &[u8], way: Way) -> Result<Written, Errno> {
        let fd = self.descriptor()?;
        let data = &data[..data.len().min(Export::MAX_IO as usize)];
        let is_direct = self.flags().contains(OpenFlags::DIRECT);
        // The kernel writes pages back through any open that the file has, and says where they belong.
        let is_apart = way == Way::Pages && (is_direct || self.appends());
        let plain = is_apart.then(|| reopen(fd, OFlags::WRONLY | OFlags::CLOEXEC)).transpose()?;
        let mut buffer = Vec::new();
        let data = if is_direct { aligned(&mut buffer, data) } else { data };
        let written = {
            let _as_writer = self.act_as_writer(caller)?;
            match &plain {
                Some(plain) => write_all(plain.as_fd(), offset, data),
                None if way == Way::Appends => {
                    let _position = self.0.position.lock();
                    append(fd.as_fd(), data)
                }
                None => write_all(fd.as_fd(), offset, data),
            }?
        };
        m::SERVER_WRITTEN_BYTES.add(u64::from(written.size));
        Ok(written)
    }

    /// Writes the bytes, and then what was written after them, and sets what was set after that: whether it could be, the
    /// answer says. What was kept back for so long that it may matter (make(1) compares times) gets the time at which
    /// it was written.
    ///
    /// # Errors
    /// As `write`. Programs were told already that what was stored or kept back is written: of that nothing is
    /// left out without an error.
    pub fn write_in_order(&self, caller: &Caller, write: &op::Write) -> Result<Written, Errno> {
        let is_answered = write.pages || write.known.is_some() || !write.more.is_empty();
        let way = match () {
            () if write.pages => Way::Pages,
            () if write.is_append(self.appends()) => Way::Appends,
            () => Way::InPlace,
        };
        self.follow_flags(write, way)?;
        let written = if is_answered {
            self.write_all_of(caller, write, way)
        } else {
            self.write(caller, write.offset, &write.data, way)
        };
        // Of what was answered already nothing is left out because of another part.
        let unset = write.set.as_ref().filter(|_| is_answered || written.is_ok());
        let unset = || unset.and_then(|set| self.set(caller, set).err());
        let mut written = match written {
            Ok(written) => written,
            Err(errno) => {
                unset();
                return Err(errno);
            }
        };
        // Without that it is written all the same: not all file systems let this process set times.
        if write.delay >= TICK
            && let Err(errno) = self.set_back(write.delay)
        {
            tracing::debug!(%errno, "what was kept back has the time at which it came");
        }
        written.unset = unset();
        if let Some(data_only) = write.sync {
            self.sync(data_only)?;
        }
        Ok(written)
    }

    /// Writes all pieces. One that is refused takes no other along, as one beyond the largest size of a file.
    fn write_all_of(&self, caller: &Caller, write: &op::Write, way: Way) -> Result<Written, Errno> {
        let first = self.write_whole(caller, write.offset, &write.data, way);
        write.more.iter().fold(first, |before, piece| {
            let size = self.write_whole(caller, piece.offset, &piece.data, way)?.size;
            before.map(|before| Written { size: before.size + size, ..before })
        })
    }

    /// Writes all bytes. Where the file system takes a part of them, the next attempt says why.
    fn write_whole(
        &self,
        caller: &Caller,
        offset: u64,
        data: &[u8],
        way: Way,
    ) -> Result<Written, Errno> {
        let mut written = self.write(caller, offset, data, way)?;
        while let Some(rest) = data.get(written.size as usize..).filter(|rest| !rest.is_empty()) {
            match self.write(caller, offset + u64::from(written.size), rest, way)?.size {
                0 => return Err(Errno::NoSpc),
                more => written.size += more,
            }
        }
        Ok(written)
    }

    fn set_back(&self, delay: Duration) -> Result<(), Errno> {
        let now = clock::time_of_day().duration_since(SystemTime::UNIX_EPOCH);
        let written = now.unwrap_or_default().saturating_sub(delay);
        let time = Timespec {
            tv_sec: i64::try_from(written.as_secs()).map_err(|_| Errno::Inval)?,
            tv_nsec: written.subsec_nanos().into(),
        };
        let last_access = Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT };
        let times = Timestamps { last_access, last_modification: time };
        Ok(rustix::fs::futimens(self.descriptor()?, &times)?)
    }

    /// What was written reaches the disk; of a directory, its names.
    ///
    /// # Errors
    /// Those of fsync(2): also what earlier writes could not report.
    pub fn sync(&self, data_only: bool) -> Result<(), Errno> {
        let Some(fd) = self.as_fd() else { return Ok(()) };
        Ok(if data_only { rustix::fs::fdatasync(fd) } else { rustix::fs::fsync(fd) }?)
    }

    /// Allocates or frees space.
    ///
    /// # Errors
    /// Those of fallocate(2).
    pub fn fallocate(
        &self,
        caller: &Caller,
        mode: FallocateMode,
        offset: u64,
        length: u64,
    ) -> Result<(), Errno> {
        let fd = self.descriptor()?;
        let flags = [
            (FallocateMode::KEEP_SIZE, FallocateFlags::KEEP_SIZE),
            (FallocateMode::PUNCH_HOLE, FallocateFlags::PUNCH_HOLE),
            (FallocateMode::COLLAPSE_RANGE, FallocateFlags::COLLAPSE_RANGE),
            (FallocateMode::ZERO_RANGE, FallocateFlags::ZERO_RANGE),
            (FallocateMode::INSERT_RANGE, FallocateFlags::INSERT_RANGE),
            (FallocateMode::UNSHARE_RANGE, FallocateFlags::UNSHARE_RANGE),
        ]
        .into_iter()
        .filter(|(ours, _)| mode.contains(*ours))
        .fold(FallocateFlags::empty(), |set, (_, kernel)| set | kernel);
        let _as_writer = self.act_as_writer(caller)?;
        Ok(rustix::fs::fallocate(fd, flags, offset, length)?)
    }

    /// Finds data or a hole at or after `offset`.
    ///
    /// # Errors
    /// Those of lseek(2); ENXIO beyond the end.
    pub fn seek(&self, offset: u64, whence: SeekWhence) -> Result<u64, Errno> {
        let fd = self.descriptor()?;
        let _position = self.0.position.lock();
        if i64::try_from(offset).is_err() {
            return Err(Errno::NxIo);
        }
        Ok(match whence {
            SeekWhence::Data => rustix::fs::seek(fd, SeekFrom::Data(offset))?,
            SeekWhence::Hole => rustix::fs::seek(fd, SeekFrom::Hole(offset))?,
        })
    }

    /// Copies bytes to another open file of this node; perhaps fewer than asked.
    ///
    /// # Errors
    /// Those of copy_file_range(2).
    pub fn copy_range_to(
        &self,
        caller: &Caller,
        source_offset: u64,
        target: &Self,
        target_offset: u64,
        length: u64,
    ) -> Result<u64, Errno> {
        let (source, into) = (self.descriptor()?, target.descriptor()?);
        let length = usize::try_from(length.min(MOST_COPIED)).map_err(|_| Errno::Inval)?;
        let (mut from, mut to) = (source_offset, target_offset);
        let _as_writer = target.act_as_writer(caller)?;
        let copied =
            rustix::fs::copy_file_range(source, Some(&mut from), into, Some(&mut to), length)?;
        Ok(copied as u64)
    }

    /// A descriptor of it was closed: there is nothing to write back here.
    ///
    /// # Errors
    /// None at present: errors of writes were answered to the writes.
    pub fn flush(&self) -> Result<(), Errno> {
        match self.0.body {
            Body::File(_) | Body::Directory(..) | Body::Barred(_) => Ok(()),
        }
    }
}

/// A copy of the bytes in `buffer`, at an address that O_DIRECT takes.
fn aligned<'a>(buffer: &'a mut Vec<u8>, data: &[u8]) -> &'a [u8] {
    buffer.resize(data.len() + DIRECT_ALIGNMENT, 0);
    let skip = buffer.as_ptr().align_offset(DIRECT_ALIGNMENT);
    let aligned = &mut buffer[skip..skip + data.len()];
    aligned.copy_from_slice(data);
    aligned
}

/// Appends by one system call, which moves the position of the description.
fn append(fd: BorrowedFd<'_>, data: &[u8]) -> Result<Written, Errno> {
    // From the position on (pwritev2(2)).
    let (bytes, position) = ([IoSlice::new(data)], u64::MAX);
    let size = rustix::io::pwritev2(fd, &bytes, position, ReadWriteFlags::APPEND)?;
    let offset = rustix::fs::seek(fd, SeekFrom::Current(0))?.saturating_sub(size as u64);
    Ok(Written { size: size as u32, offset, ..Written::default() })
}

/// Writes until all is written or the file system takes no more.
pub(super) fn write_all(fd: BorrowedFd<'_>, offset: u64, data: &[u8]) -> Result<Written, Errno> {
    let mut done = 0;
    loop {
        let at = offset.checked_add(done as u64).ok_or(Errno::FBig)?;
        match rustix::io::pwrite(fd, &data[done..], at) {
            Ok(size) => done += size,
            Err(rustix::io::Errno::INTR) => continue,
            Err(_) if done > 0 => break,
            Err(error) => return Err(error.into()),
        }
        if done == data.len() {
            break;
        }
    }
    Ok(Written { size: done as u32, offset, ..Written::default() })
}
