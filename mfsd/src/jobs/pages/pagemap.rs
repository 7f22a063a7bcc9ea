//! `Pagemap`: which pages of a process are in its images, and which follow.
//!
//! CRIU means to keep the top of each stack in the images, but compares the offsets of addresses in their pages instead
//! of the pages (`is_stack` in its criu/mem.c, 4.2). So it keeps none of them; and of a process in which a stack pointer
//! is at the beginning of a page, it keeps all memory. That befalls about one in some hundred, and a thread that sleeps
//! stays so. What should have been left out of such images is taken out here.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::super::image::{HEAD, Value, entries, fields, put_entry, put_number};

/// In `pagemap_head` (CRIU's images/pagemap.proto): the number in the name of the image that has the pages.
const PAGES_IMAGE: u64 = 1;
/// In `pagemap_entry`: the first address; pages, as older and as newer ones have it; flags.
const ADDRESS: u64 = 1;
const PAGES: [u64; 2] = [2, 5];
const FLAGS: u64 = 4;
/// Two of the flags: it is not in the images; it is.
const FOLLOWS: u64 = 1 << 1;
const PRESENT: u64 = 1 << 2;

/// In `mm_entry` (images/mm.proto): a mapping.
const MAPPING: u64 = 14;
/// In `vma_entry` (images/vma.proto): its addresses, the flags of mmap(2), and what CRIU takes it for.
const START: u64 = 1;
const END: u64 = 2;
const MAP_FLAGS: u64 = 6;
const STATUS: u64 = 7;
/// Of the last (criu/include/image.h): regular and privately anonymous; the heap, or not accounted.
const ORDINARY: u64 = 1 | 1 << 9;
const WITHOUT_EFFECT: u64 = 1 << 5 | 1 << 18;

/// The image `pagemap-PROCESS.img`.
#[derive(Debug, PartialEq, Eq)]
struct Pagemap {
    /// Its first words and its first entry, as they were.
    head: Vec<u8>,
    pages_image: u64,
    /// In the order of the bytes in that image.
    runs: Vec<Run>,
}

/// Pages that lie side by side and fare alike.
#[derive(Debug, PartialEq, Eq)]
struct Run {
    addresses: Range<u64>,
    flags: u64,
}

/// Bytes of memory that these images do not hold.
///
/// # Errors
/// They cannot be read, or are none.
pub(in super::super) fn following(images: &Path) -> io::Result<u64> {
    processes(images)?.iter().map(|(path, _)| Ok(Pagemap::read(path)?.following())).sum()
}

/// Takes the memory out of the images of each process of which CRIU has left nothing out. Blocks.
///
/// # Errors
/// They cannot be read or written, or are none; they are not to be used then.
pub(in super::super) fn leave_out(images: &Path) -> io::Result<()> {
    for (path, process) in processes(images)? {
        let mut pagemap = Pagemap::read(&path)?;
        if pagemap.following() > 0 {
            continue;
        }
        let mappings = fs::read(images.join(format!("mm-{process}.img")))?;
        let kept = pagemap.leave_out(&ordinary_mappings(&mappings).ok_or_else(strange)?);
        keep_only(&images.join(format!("pages-{}.img", pagemap.pages_image)), &kept)?;
        fs::write(path, pagemap.to_image())?;
    }
    Ok(())
}

/// The pagemaps of processes with the numbers of these. Shared memory has some, too, of which nothing follows.
fn processes(images: &Path) -> io::Result<Vec<(PathBuf, u32)>> {
    let number = |name: &str| name.strip_prefix("pagemap-")?.strip_suffix(".img")?.parse().ok();
    let mut found = Vec::new();
    for entry in fs::read_dir(images)? {
        let entry = entry?;
        found.extend(entry.file_name().to_str().and_then(number).map(|it| (entry.path(), it)));
    }
    Ok(found)
}

/// The mappings whose memory can surely follow, in the order of their addresses; `None`: it is no image.
fn ordinary_mappings(image: &[u8]) -> Option<Vec<Range<u64>>> {
    let is_ordinary = |flags, status| {
        flags & !(libc::MAP_NORESERVE as u64) == (libc::MAP_PRIVATE | libc::MAP_ANONYMOUS) as u64
            && status & !WITHOUT_EFFECT == ORDINARY
    };
    let mut found = Vec::new();
    for field in fields(entries(image).next()??) {
        let field = field?;
        if let (MAPPING, Value::Bytes(mapping)) = (field.number, field.value) {
            let [start, end, flags, status] = numbers(mapping, [START, END, MAP_FLAGS, STATUS])?;
            found.extend(is_ordinary(flags, status).then_some(start..end));
        }
    }
    Some(found)
}

/// The values of these fields, 0 for those that are missing; `None`: it is no message.
fn numbers<const N: usize>(message: &[u8], wanted: [u64; N]) -> Option<[u64; N]> {
    let mut values = [0; N];
    for field in fields(message) {
        let field = field?;
        let place = wanted.iter().position(|number| *number == field.number);
        if let (Some(place), Value::Number(value)) = (place, field.value) {
            values[place] = value;
        }
    }
    Some(values)
}

/// Makes a file of these of its bytes, one after the other.
fn keep_only(path: &Path, kept: &[Range<u64>]) -> io::Result<()> {
    let mut all = File::open(path)?;
    let permissions = all.metadata()?.permissions();
    fs::remove_file(path)?;
    let mut rest = File::create_new(path)?;
    rest.set_permissions(permissions)?;
    for bytes in kept {
        let length = bytes.end - bytes.start;
        all.seek(SeekFrom::Start(bytes.start))?;
        if io::copy(&mut (&all).take(length), &mut rest)? != length {
            return Err(strange());
        }
    }
    Ok(())
}

fn strange() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "an image of memory is not as it should be")
}

fn page() -> u64 {
    rustix::param::page_size() as u64
}

// === impl Pagemap ===

impl Pagemap {
    fn read(path: &Path) -> io::Result<Self> {
        Self::parse(&fs::read(path)?).ok_or_else(strange)
    }

    fn parse(image: &[u8]) -> Option<Self> {
        let mut entries = entries(image);
        let first = entries.next()??;
        let [pages_image] = numbers(first, [PAGES_IMAGE])?;
        let mut head = image[..HEAD].to_vec();
        put_entry(&mut head, first);
        let run = |entry: Option<&[u8]>| {
            let [start, older, newer, flags] =
                numbers(entry?, [ADDRESS, PAGES[0], PAGES[1], FLAGS])?;
            let end = start.checked_add(older.max(newer).checked_mul(page())?)?;
            Some(Run { addresses: start..end, flags })
        };
        Some(Self { head, pages_image, runs: entries.map(run).collect::<Option<_>>()? })
    }

    fn to_image(&self) -> Vec<u8> {
        let mut image = self.head.clone();
        for run in &self.runs {
            let pages = run.bytes() / page();
            let mut entry = Vec::new();
            put_number(&mut entry, ADDRESS, run.addresses.start);
            put_number(&mut entry, PAGES[0], pages.min(u32::MAX.into()));
            put_number(&mut entry, FLAGS, run.flags);
            put_number(&mut entry, PAGES[1], pages);
            put_entry(&mut image, &entry);
        }
        image
    }

    /// Bytes.
    fn following(&self) -> u64 {
        self.runs.iter().filter(|run| run.flags & FOLLOWS != 0).map(Run::bytes).sum()
    }

    /// Has all follow that lies in these mappings; the bytes of the image of pages that are still needed.
    fn leave_out(&mut self, mappings: &[Range<u64>]) -> Vec<Range<u64>> {
        let (mut kept, mut offset) = (Vec::new(), 0);
        for run in std::mem::take(&mut self.runs) {
            if run.flags & PRESENT == 0 {
                self.runs.push(run);
                continue;
            }
            // A run goes on from one mapping into the next.
            let Range { mut start, end } = run.addresses;
            while start < end {
                let next = mappings.get(mappings.partition_point(|it| it.end <= start));
                let (until, flags) = match next {
                    Some(mapping) if mapping.start <= start => (mapping.end, FOLLOWS),
                    Some(mapping) => (mapping.start, run.flags),
                    None => (end, run.flags),
                };
                let part = Run { addresses: start..until.min(end), flags };
                kept.extend((flags != FOLLOWS).then(|| offset..offset + part.bytes()));
                offset += part.bytes();
                start = part.addresses.end;
                self.runs.push(part);
            }
        }
        kept
    }
}

// === impl Run ===

impl Run {
    const fn bytes(&self) -> u64 {
        self.addresses.end - self.addresses.start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pages(range: Range<u64>) -> Range<u64> {
        range.start * page()..range.end * page()
    }

    fn pagemap(runs: &[(Range<u64>, u64)]) -> Pagemap {
        let (mut head, mut first) = (vec![0; HEAD], Vec::new());
        put_number(&mut first, PAGES_IMAGE, 2);
        put_entry(&mut head, &first);
        let run = |(range, flags)| Run { addresses: pages(range), flags };
        Pagemap { head, pages_image: 2, runs: runs.iter().cloned().map(run).collect() }
    }

    #[test]
    fn what_images_leave_out_is_counted() {
        let written = pagemap(&[(1..4, PRESENT), (4..9, FOLLOWS | PRESENT), (20..27, FOLLOWS)]);
        let image = written.to_image();
        assert_eq!(written.following(), 12 * page());
        assert_eq!(Pagemap::parse(&image), Some(written));
        assert_eq!(Pagemap::parse(&image[..image.len() - 1]), None);
    }

    #[test]
    fn runs_are_cut_where_mappings_begin_and_end() {
        let mut all = pagemap(&[(1..10, PRESENT), (12..14, PRESENT), (20..21, PRESENT)]);
        let kept = all.leave_out(&[3..5, 5..6, 8..15].map(pages));
        assert_eq!(kept, [0..2, 5..7, 11..12].map(pages));
        let left = [
            (1..3, PRESENT),
            (3..5, FOLLOWS),
            (5..6, FOLLOWS),
            (6..8, PRESENT),
            (8..10, FOLLOWS),
            (12..14, FOLLOWS),
            (20..21, PRESENT),
        ];
        assert_eq!(all, pagemap(&left));
    }
}
