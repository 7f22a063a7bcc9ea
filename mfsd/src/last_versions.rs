//! What the files were like, when mfsd ended, that nobody but mfsd could write.
//!
//! A daemon that is killed while it writes a file has changed it, and not noted into what. The next one would take that for
//! the work of a local process, and put the rest of what is written into a conflict copy (`rpc::writers`). But the kernel's
//! write lease on the file (fcntl(2), "Leases") lasts until the caretaker closes it, and no local process opens it before
//! that. So the caretaker looks first, and leaves what it has seen in the runtime directory: a line of numbers for each file.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use mfs::types::{DataVersion, Timestamp};

fn place(runtime: &Path) -> PathBuf {
    runtime.join("last-versions")
}

/// Leaves them to the next daemon.
///
/// # Errors
/// Those of open(2) and write(2).
pub(crate) fn leave(runtime: &Path, versions: &[DataVersion]) -> io::Result<()> {
    let line = |DataVersion { ctime, mtime, size }: &DataVersion| {
        format!("{} {} {} {} {size}\n", ctime.seconds, ctime.nanos, mtime.seconds, mtime.nanos)
    };
    let mut options = OpenOptions::new();
    let mut file =
        options.write(true).create(true).truncate(true).mode(0o600).open(place(runtime))?;
    file.write_all(versions.iter().map(line).collect::<String>().as_bytes())
}

/// What the caretaker of the daemon before has left, once; nothing if it was ended with that one.
pub(crate) fn take(runtime: &Path) -> Vec<DataVersion> {
    let text = fs::read_to_string(place(runtime)).unwrap_or_default();
    let _ = fs::remove_file(place(runtime)); // there may be none
    text.split_inclusive('\n').filter_map(parse).collect()
}

fn parse(line: &str) -> Option<DataVersion> {
    let mut words = line.strip_suffix('\n')?.split(' ');
    let mut time = || {
        Some(Timestamp { seconds: words.next()?.parse().ok()?, nanos: words.next()?.parse().ok()? })
    };
    let (ctime, mtime) = (time()?, time()?);
    Some(DataVersion { ctime, mtime, size: words.next()?.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_is_taken_once() {
        let runtime = tempfile::tempdir().unwrap();
        let (ctime, mtime) =
            (Timestamp { seconds: 1, nanos: 2 }, Timestamp { seconds: -3, nanos: 4 });
        let versions = [5, 6].map(|size| DataVersion { ctime, mtime, size });
        leave(runtime.path(), &versions).unwrap();
        assert_eq!(take(runtime.path()), versions);
        assert_eq!(take(runtime.path()), []);
    }

    #[test]
    fn a_line_that_was_cut_off_tells_nothing() {
        assert!(parse("1 2 3 4 56\n").is_some());
        assert_eq!([parse("1 2 3 4 5"), parse("1 2 3 4\n")], [None; 2]);
    }
}
