//! `Accesses`: files that were read from memory while a new time of access was due, until their home has heard of it.
//!
//! Those are files that were fetched ahead, which leaves the time alone, and files that have been remembered for a day. Many go by one
//! message, which the reader does not wait for. Who changes such a file does: its home passes over a file that has changed, since
//! `tar --atime-preserve` may have set the time back.
//!
//! Lock order: `Accesses::untold` before `Report::files`, which is a leaf.

use std::sync::Arc;
use std::time::Duration;

use mfs::clock::since_boot;
use mfs::sync::Mutex;
use mfs::types::op::{Accessed, NoteAccess};
use mfs::types::{Attr, Caller, FileId, NodeId};
use mfs::wire::features;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::backing::Backing;
use super::handle_map::Fh;
use super::io::is_due;
use super::pages::Key;
use super::{MountedFs, Request};

/// How long the first file of a report waits for others.
const GATHERING: Duration = Duration::from_millis(20);

/// Longest wait for a report. A home that takes longer may be away, and the operation that waits has a time limit of its own.
const PATIENCE: Duration = Duration::from_secs(1);

/// The reports that are not answered yet: one or two for each reader.
#[derive(Debug, Default)]
pub(super) struct Accesses {
    untold: Mutex<Vec<Arc<Report>>>,
}

/// What goes by one message.
#[derive(Debug)]
struct Report {
    node: NodeId,
    reader: Caller,
    /// With their attributes when they were opened. None is added once it is `leaving`.
    files: Mutex<Vec<(FileId, Attr)>>,
    leaving: CancellationToken,
    answered: CancellationToken,
}

// === impl Accesses ===

impl Accesses {
    /// Waits until the home of a file has heard that it was read.
    pub(super) async fn settle(&self, (node, home): Key) {
        let has_file = |report: &Report| {
            report.node == node && report.files.lock().iter().any(|(_, attr)| attr.ino == home)
        };
        self.settle_where(has_file).await;
    }

    /// The same of all files.
    pub(super) async fn settle_all(&self) {
        self.settle_where(|_| true).await;
    }

    async fn settle_where(&self, is_wanted: impl Fn(&Report) -> bool) {
        let wanted: Vec<_> =
            self.untold.lock().iter().filter(|report| is_wanted(report)).cloned().collect();
        if wanted.is_empty() {
            return;
        }
        wanted.iter().for_each(|report| report.leaving.cancel());
        let answered = async {
            for report in &wanted {
                report.answered.cancelled().await;
            }
        };
        // Boxed: nearly every operation comes by here, and its future would have the room for this.
        let _ = Box::pin(timeout(PATIENCE, answered)).await; // either way it goes on
    }

    /// Adds a file. Gives a report that was begun for it: the caller sends that.
    fn add(&self, node: NodeId, reader: &Caller, file: (FileId, Attr)) -> Option<Arc<Report>> {
        // As with `find -exec`, each file may have a process of its own.
        let reader = Caller { pid: 0, ..reader.clone() };
        let mut untold = self.untold.lock();
        if let Some(report) = untold.iter().rfind(|r| r.node == node && r.reader == reader) {
            let mut files = report.files.lock();
            if files.len() < Accessed::MOST && !report.leaving.is_cancelled() {
                files.push(file);
                return None;
            }
        }
        let (files, (leaving, answered)) = (Mutex::new(vec![file]), Default::default());
        let report = Arc::new(Report { node, reader, files, leaving, answered });
        untold.push(Arc::clone(&report));
        Some(report)
    }

    fn end(&self, report: &Arc<Report>) {
        self.untold.lock().retain(|other| !Arc::ptr_eq(other, report));
        report.answered.cancel();
    }
}

// === impl Report ===

impl Report {
    /// Its files, when it is time to leave.
    async fn gather(&self) -> Vec<(FileId, Attr)> {
        let _ = timeout(GATHERING, self.leaving.cancelled()).await; // either way it leaves
        self.leaving.cancel();
        self.files.lock().clone()
    }
}

// === impl MountedFs ===

impl MountedFs {
    /// A file was opened: what tells its home that it is read, unless that is seen to or needless. To be called before the opener is
    /// answered. The readings themselves the kernel may do alone.
    pub fn tell_access(
        self: &Arc<Self>,
        fh: Fh,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let handle = self.handles.find(fh)?;
        let open = handle.as_open()?;
        // Beside a writer it is read at home, if at all.
        let here = open.as_here().filter(|here| here.writer.is_none())?;
        let attr = here.attr.as_ref().filter(|attr| !here.keeps_atime && is_due(attr))?;
        let cache = self.cache.node(open.node);
        if !cache.has(features::ACCESSES) || !cache.begin_access(since_boot(), attr) {
            return None;
        }
        let file = (here.file.clone(), attr.clone());
        let report = self.accesses.add(open.node, open.caller(), file)?;
        let (fs, backing) = (Arc::clone(self), open.backing.clone());
        Some(async move { fs.send_report(&backing, report).await })
    }

    async fn send_report(&self, backing: &Backing, report: Arc<Report>) {
        let read = report.gather().await;
        let files = read
            .iter()
            .map(|(file, attr)| Accessed { file: file.clone(), ctime: attr.ctime })
            .collect();
        let reader = Request::unawaited(report.reader.clone());
        let times = backing.call(&reader.origin(), NoteAccess { files }).await.unwrap_or_else(|error| {
            tracing::debug!(%error, node = %report.node.short(), "times of access stay as they were");
            Vec::new()
        });
        let before = read.iter().map(|(_, attr)| attr);
        self.cache.node(report.node).end_accesses(since_boot(), before, &times);
        self.accesses.end(&report);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::fs::cache::tests::entry;

    fn key(number: u64) -> Key {
        (NodeId::from_digest([1; 32]), entry(number, 0).attr.ino)
    }

    fn read(accesses: &Accesses, uid: u32, number: u64) -> Option<Arc<Report>> {
        let (reader, file) = (Caller::user(uid, uid, &[]), entry(number, 0));
        accesses.add(
            key(number).0,
            &Caller { pid: number as u32, ..reader },
            (file.file, file.attr),
        )
    }

    #[test]
    fn a_report_is_of_one_user_and_no_longer_than_a_message() {
        let accesses = Accesses::default();
        let begun = (2..).take(Accessed::MOST + 1).filter_map(|number| read(&accesses, 7, number));
        let begun: Vec<_> =
            begun.chain(std::iter::once_with(|| read(&accesses, 8, 2)).flatten()).collect();
        let lengths: Vec<_> = begun.iter().map(|report| report.files.lock().len()).collect();
        assert_eq!(lengths, [Accessed::MOST, 1, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn who_waits_for_a_file_has_its_report_leave_at_once() {
        let (accesses, began) = (Accesses::default(), Instant::now());
        let report = read(&accesses, 7, 2).unwrap();
        let send = async {
            report.gather().await;
            assert!(read(&accesses, 7, 3).is_some(), "it is too late for that one");
            accesses.end(&report);
        };
        tokio::join!(send, accesses.settle(key(2)));
        accesses.settle(key(2)).await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        accesses.settle(key(3)).await;
        assert_eq!(began.elapsed(), PATIENCE, "nobody answers");
    }
}
