//! The text of files in `/proc` (proc(5)), and of logs that quote them.
//!
//! It need not be UTF-8. Names of mount points and sockets are any bytes, and that of a process is cut after fifteen of them, be it
//! within a character. Any user can so choose one, and must not make the rest of a file unreadable by that.

use std::path::Path;
use std::{fs, io};

/// What a file says, with U+FFFD for bytes that are no characters.
///
/// # Errors
/// Those of open(2) and read(2).
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&fs::read(path)?).into_owned())
}
