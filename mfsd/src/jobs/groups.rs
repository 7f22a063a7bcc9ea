//! Control groups of jobs (cgroups(7), version 2): one for each, below the daemon's own, with all its processes.
//! Where there is no such hierarchy, or it may not be written, jobs run without.

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mfs::jobs::JobId;

/// Names of groups of jobs begin so; the job and a number follow.
const PREFIX: &str = "mfs-job-";

/// Where systemd puts the daemon (`DelegateSubgroup=` in dist/mfsd.service, since systemd 254), so that the group above may
/// have controllers for those below: a group with processes may not ("no internal processes"). The daemon does not go
/// there by itself: systemd could not start it again in a group that has both controllers and jobs.
const LEAF: &str = "mfsd-daemon";

/// Most groups of one job at a time: those of its past stays here go a moment after it.
const MOST: u32 = 100;

/// How often it is tried to remove a group, and how long in between: as long as processes take that end in order.
const ATTEMPTS: u32 = 200;
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(50);

/// After how many attempts what is left in a group is killed: later than a keeper has ended its job by itself.
const LAST_WORD: u32 = 160;

/// Where groups are made.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// The daemon's own group; none: no groups are made.
    own: Option<PathBuf>,
}

/// The group of a job. Dropped, it is removed when its processes have ended; those that have not soon are killed.
#[derive(Debug)]
#[must_use = "the group is removed when this is dropped"]
pub(super) struct Group {
    path: PathBuf,
}

// === impl Groups ===

impl Groups {
    /// Below the group of this process. What a killed daemon has left there is removed.
    pub(super) fn new() -> Self {
        let Some(group) = mfs::cgroup::own_group() else {
            tracing::debug!("jobs have no control groups: there is no hierarchy of version 2");
            return Self::default();
        };
        let above = group.parent().filter(|_| group.ends_with(LEAF));
        let own = above.unwrap_or(&group);
        for left in fs::read_dir(own).into_iter().flatten().flatten() {
            if left.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes()) {
                remove_later(left.path(), false);
            }
        }
        let shared =
            above.map_or_else(|| Err(io::Error::other("mfsd has no leaf")), share_processors);
        match shared {
            Ok(()) => {
                // Whoever uses files of this node does not wait for its jobs.
                let nice = rustix::process::getpriority_process(None).unwrap_or(0);
                let _ = fs::write(group.join("cpu.weight.nice"), nice.to_string());
            }
            Err(error) => tracing::debug!("control groups of jobs have no weight: {error}"),
        }
        Self { own: Some(own.to_owned()) }
    }

    /// A new one for a job of this nice value.
    pub(super) fn make(&self, id: &JobId, nice: i32) -> Option<Group> {
        let own = self.own.as_ref()?;
        let made = (1..=MOST).find_map(|number| {
            let path = own.join(format!("{PREFIX}{id}-{number}"));
            match fs::create_dir(&path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => None,
                made => Some(made.map(|()| Group { path })),
            }
        })?;
        match made {
            Ok(group) => {
                // There is no such file where groups have no weight.
                let _ = fs::write(group.path.join("cpu.weight.nice"), nice.to_string());
                Some(group)
            }
            Err(error) => {
                tracing::debug!("job {id} has no control group: {error}");
                None
            }
        }
    }
}

/// Has the groups below this one share the processors by weight, if it may and has no processes.
fn share_processors(own: &Path) -> io::Result<()> {
    let has_cpu = |name: &str| {
        let text = fs::read_to_string(own.join(name))?;
        io::Result::Ok(text.split_ascii_whitespace().any(|controller| controller == "cpu"))
    };
    if has_cpu("cgroup.subtree_control")? {
        return Ok(());
    }
    if !has_cpu("cgroup.controllers")? {
        return Err(io::Error::other("the group of mfsd has no controller cpu"));
    }
    if !fs::read_to_string(own.join("cgroup.procs"))?.is_empty() {
        return Err(io::Error::other("the group of mfsd has processes"));
    }
    fs::write(own.join("cgroup.subtree_control"), "+cpu")
}

/// Removes a group when it is empty.
fn remove_later(path: PathBuf, may_kill: bool) {
    // Without a runtime the daemon is about to end; the next one removes it.
    let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
    runtime.spawn(async move {
        for attempt in 0..ATTEMPTS {
            match fs::remove_dir(&path) {
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {}
                _ => return,
            }
            if may_kill && attempt >= LAST_WORD {
                // Kernels before 5.14 have no such file.
                let _ = fs::write(path.join("cgroup.kill"), "1");
            }
            tokio::time::sleep(BETWEEN_ATTEMPTS).await;
        }
        tracing::info!("the control group {} is not empty, and stays", path.display());
    });
}

// === impl Group ===

impl Group {
    /// The file through which a process joins it.
    pub(super) fn door(&self) -> io::Result<OwnedFd> {
        let file = File::options().write(true).open(self.path.join("cgroup.procs"))?;
        Ok(file.into())
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        remove_later(std::mem::take(&mut self.path), true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processors_are_shared_by_weight_where_that_may_be() {
        let own = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(own.path().join(name), text).unwrap();
        let read = |name: &str| fs::read_to_string(own.path().join(name)).unwrap();
        write("cgroup.subtree_control", "");
        write("cgroup.controllers", "memory pids\n");
        write("cgroup.procs", "1\n");
        assert!(share_processors(own.path()).unwrap_err().to_string().contains("no controller"));
        write("cgroup.controllers", "cpu memory pids\n");
        assert!(share_processors(own.path()).unwrap_err().to_string().contains("has processes"));
        write("cgroup.procs", "");
        share_processors(own.path()).unwrap();
        assert_eq!(read("cgroup.subtree_control"), "+cpu");
        // What is so already stays so.
        write("cgroup.subtree_control", "cpu\n");
        share_processors(own.path()).unwrap();
        assert_eq!(read("cgroup.subtree_control"), "cpu\n");
    }

    #[test]
    fn each_stay_of_a_job_has_a_group_of_its_own() {
        let own = tempfile::tempdir().unwrap();
        let groups = Groups { own: Some(own.path().to_owned()) };
        let id = JobId { home: "n1".parse().unwrap(), number: 3 };
        let made = [0, 5].map(|nice| groups.make(&id, nice).unwrap());
        let names = made.each_ref().map(|group| group.path.file_name().unwrap().to_owned());
        assert_eq!(names, ["mfs-job-n1.3-1", "mfs-job-n1.3-2"]);
        assert_eq!(fs::read_to_string(made[1].path.join("cpu.weight.nice")).unwrap(), "5");
        assert!(Groups::default().make(&id, 0).is_none());
        let gone = Groups { own: Some(own.path().join("gone")) };
        assert!(gone.make(&id, 0).is_none());
    }
}
