//! `Siblings`: which threads make one directory after the other, and put nothing into them.
//!
//! A new directory of the own node is made by mfsd, whose answer leases it: else each path through it takes two requests more. That takes
//! twice as long as making it here (`direct`), and is in vain for who makes a thousand, or one as a lock.

use mfs::types::FileId;
use mfs::types::op::Operation;

use super::by_thread::ByThread;

/// So many are made by mfsd all the same: a program that lays out a few mostly fills them next.
const FEW: u32 = 8;

/// In which directory each thread has made its last ones, and how many.
#[derive(Debug, Default)]
pub(super) struct Siblings(ByThread<(FileId, u32)>);

// === impl Siblings ===

impl Siblings {
    /// Takes note of a change by a thread. Whether it makes a directory that is likely to be filled.
    pub(super) fn wants_lease(&self, thread: u32, operation: &Operation) -> bool {
        match operation {
            Operation::MakeDir(new) => self.0.renew(thread, |last| {
                let before = last.take().filter(|(parent, _)| *parent == new.parent);
                let count = before.map_or(0, |(_, count)| count);
                *last = Some((new.parent.clone(), count.saturating_add(1)));
                count < FEW
            }),
            Operation::Create(_)
            | Operation::MakeNode(_)
            | Operation::MakeSymlink(_)
            | Operation::Link(_) => {
                self.0.with(thread, |(_, count)| *count = 0);
                false
            }
            _ => false,
        }
    }
}
