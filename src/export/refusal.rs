//! Opens that the kernel refuses on account of a lease or a delegation, in place of letting them wait.
//!
//! It does so for O_NONBLOCK, and under a delegation for O_RDONLY with O_TRUNC (fs/locks.c, `__break_lease`). The holder is
//! mostly mfsd: for a node that keeps writes back, or for the moment that it takes to look who has a file open. On one machine
//! there would be no such lease, so no program of a mount may be told of it. Whose a lease is the kernel does not say to who
//! opens; those of other programs are waited for as well.

use std::time::Duration;

use crate::clock::since_boot;
use crate::types::Errno;

/// How long an open is tried: longer than it takes to revoke a lease.
const LONGEST: Duration = Duration::from_secs(28);

/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(2);

/// Opens a file, again and again while that is refused: the first attempt has told the holder. May block.
///
/// # Errors
/// Those of `open`; EAGAIN only after [`LONGEST`].
pub(super) fn past_leases<T>(open: impl Fn() -> Result<T, Errno>) -> Result<T, Errno> {
    let mut deadline = None;
    loop {
        let opened = open();
        if !matches!(opened, Err(Errno::Again)) {
            return opened;
        }
        let now = since_boot();
        if now >= *deadline.get_or_insert(now + LONGEST) {
            return opened;
        }
        #[allow(clippy::disallowed_methods)] // on a thread that may block
        std::thread::sleep(PAUSE);
    }
}
