//! `Records`: what this node's jobs are, in its state directory, so that a daemon that begins anew goes on with
//! those that run on other nodes, and knows how the last have ended.

use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

use mfs_proto::v1;
use prost::Message;

/// Below the state directory.
const RECORDS: &str = "jobs";

/// The last number that a job was given.
const LAST: &str = "last";

/// Behind the number of one that has ended.
const ENDED: &str = ".ended";

/// A directory with a file for each job.
#[derive(Debug, Clone)]
pub(super) struct Records {
    directory: PathBuf,
}

// === impl Records ===

impl Records {
    /// Those of a state directory, which is root's alone.
    pub(super) fn new(state_dir: &Path) -> Self {
        Self { directory: state_dir.join(RECORDS) }
    }

    /// The jobs of the last run, and the last number that was given. What is spoilt is taken away.
    pub(super) fn load(&self) -> (u64, Vec<v1::JobRecord>) {
        let last = fs::read_to_string(self.directory.join(LAST)).unwrap_or_default();
        let mut last = last.trim().parse().unwrap_or(0);
        let mut records = Vec::new();
        for entry in fs::read_dir(&self.directory).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let Some(number) = name.to_str().and_then(|name| name.parse::<u64>().ok()) else {
                continue;
            };
            last = last.max(number);
            let read = fs::read(entry.path()).ok();
            match read.and_then(|bytes| v1::JobRecord::decode(&bytes[..]).ok()) {
                Some(record) if record.start.as_ref().is_some_and(|it| it.number == number) => {
                    records.push(record);
                }
                _ => {
                    tracing::warn!("the record of job {number} is spoilt; the job is given up");
                    self.remove(number);
                }
            }
        }
        (last, records)
    }

    /// Those that have ended, with their numbers and when that was, the oldest first.
    pub(super) fn ended(&self) -> Vec<(SystemTime, u64, v1::Job)> {
        let read = |entry: fs::DirEntry| {
            let number = entry.file_name().to_str()?.strip_suffix(ENDED)?.parse().ok()?;
            let job = v1::Job::decode(&fs::read(entry.path()).ok()?[..]).ok()?;
            Some((entry.metadata().ok()?.modified().ok()?, number, job))
        };
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let mut ended: Vec<_> = entries.filter_map(read).collect();
        ended.sort_by_key(|(at, number, _)| (*at, *number));
        ended
    }

    /// One has ended, and is remembered.
    pub(super) fn end(&self, number: u64, job: &v1::Job) {
        self.replace(&format!("{number}{ENDED}"), &job.encode_to_vec());
    }

    /// One that has ended is not remembered any more.
    pub(super) fn forget(&self, number: u64) {
        let _ = fs::remove_file(self.directory.join(format!("{number}{ENDED}"))); // or it was not written
    }

    /// A number is given to a job; it is not given again.
    pub(super) fn number(&self, number: u64) {
        self.replace(LAST, format!("{number}\n").as_bytes());
    }

    /// What is known of a job now. `false`: it could not be written, and what was known before stands.
    pub(super) fn write(&self, record: &v1::JobRecord) -> bool {
        let number = record.start.as_ref().map_or(0, |start| start.number);
        self.replace(&number.to_string(), &record.encode_to_vec())
    }

    /// One does not run any more.
    pub(super) fn remove(&self, number: u64) {
        let _ = fs::remove_file(self.directory.join(number.to_string())); // or there was none
    }

    /// All or nothing. Not flushed: what the machine forgets has ended with it.
    fn replace(&self, name: &str, content: &[u8]) -> bool {
        let (path, fresh) = (self.directory.join(name), self.directory.join(format!("{name}.new")));
        let written = || -> io::Result<()> {
            fs::DirBuilder::new().mode(0o700).recursive(true).create(&self.directory)?;
            let mut options = fs::OpenOptions::new();
            let mut file =
                options.write(true).create(true).truncate(true).mode(0o600).open(&fresh)?;
            io::Write::write_all(&mut file, content)?;
            fs::rename(&fresh, &path)
        };
        let written = written();
        if let Err(error) = &written {
            // The job is not worse off as long as this daemon runs.
            tracing::warn!("{} cannot be written: {error}", path.display());
        }
        written.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_is_found_again() {
        let state = tempfile::tempdir().unwrap();
        let records = Records::new(state.path());
        assert_eq!(records.load(), (0, vec![]));
        let record = |number| {
            let start = v1::StartJob { number, ..v1::StartJob::default() };
            v1::JobRecord { start: Some(start), node: "n2".into(), ..v1::JobRecord::default() }
        };
        records.number(8);
        records.write(&record(7));
        records.write(&record(6));
        records.remove(6);
        assert_eq!(records.load(), (8, vec![record(7)]));
        fs::write(records.directory.join("9"), b"garbage").unwrap();
        assert_eq!(records.load(), (9, vec![record(7)]));
        assert!(!records.directory.join("9").exists());
    }
}
