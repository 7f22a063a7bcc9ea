//! The text of files in `/proc` (proc(5)), and of logs that quote them.
//!
//! It need not be UTF-8. Names of mount points and sockets are any bytes, and that of a process is cut after fifteen of them, be it
//! within a character. Any user can so choose one, and must not make the rest of a file unreadable by that.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Most of these files are shorter, and so take one read(2) and one that finds the end.
const USUAL_LENGTH: usize = 2048;

/// What a file says, with U+FFFD for bytes that are no characters.
///
/// # Errors
/// Those of open(2) and read(2).
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    let mut bytes = Vec::with_capacity(USUAL_LENGTH);
    // Not as a `File`, which would ask for a size that these do not tell.
    File::open(path)?.take(u64::MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
