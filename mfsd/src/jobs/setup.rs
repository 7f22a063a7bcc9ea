//! What the first process of a job is told, and where on this node the cluster is mounted, of whose trees the job's view
//! is made.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, anyhow};
use mfs::jobs::Setup;
use mfs::procfs;

use super::host::Hosted;
use crate::node::Node;

/// How long the cluster's mount may take to answer what it need ask nobody.
const PATIENCE: Duration = Duration::from_secs(5);

/// What its first process needs. Looks at mounts, so it may block.
pub(super) fn setup(job: Hosted, scratch: PathBuf) -> anyhow::Result<Setup> {
    let Hosted { home, program, caller, local_tmp, .. } = job;
    let cluster = find_cluster()?;
    match fs::create_dir(&scratch) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error.into()),
        _ => {}
    }
    Ok(Setup {
        view: cluster.join(home.as_str()),
        program,
        uid: caller.uid,
        gid: caller.gid,
        groups: caller.groups.to_vec(),
        cluster,
        scratch,
        host_name: home.to_string(),
        local_tmp,
    })
}

/// Whether this node can show a job its home's tree.
///
/// # Errors
/// Says why not, and which node.
pub(super) async fn check(node: &Node) -> Result<(), String> {
    let name = node.credentials().identity().name().clone();
    check_cluster().await.map_err(|error| format!("node {name}: {error:#}"))
}

/// Whether the cluster is mounted on this node, by a daemon that lives.
pub(super) async fn check_cluster() -> anyhow::Result<()> {
    let looking = tokio::task::spawn_blocking(|| {
        let place = find_cluster()?;
        // Not stat(2), which the kernel may answer for a daemon that is gone.
        rustix::fs::statfs(&place).map(drop).with_context(|| {
            let place = place.display();
            format!("the mount of the cluster is dead: `mount {place}` there mounts it anew")
        })
    });
    let looked = tokio::time::timeout(PATIENCE, looking).await;
    looked.context("the mount of the cluster does not answer")??
}

fn find_cluster() -> anyhow::Result<PathBuf> {
    let mounts = procfs::read("/proc/self/mounts")?;
    mounted(&mounts).ok_or_else(|| {
        anyhow!("the cluster is not mounted on this node, so there is no tree to show: mount /mfs")
    })
}

/// Where the cluster is mounted: at /mfs, or the first place.
fn mounted(mounts: &str) -> Option<PathBuf> {
    let places = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        let (place, kind) = (fields.next()?, fields.next()?);
        (kind == "fuse.mfs").then_some(place)
    });
    let places: Vec<&str> = places.collect();
    let usual = places.iter().find(|place| **place == "/mfs").or(places.first())?;
    Some(PathBuf::from(usual.replace("\\040", " ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_place_comes_first() {
        let mounts =
            "proc /proc proc rw 0 0\nmfs /other fuse.mfs rw 0 0\nmfs /mfs fuse.mfs rw 0 0\n";
        assert_eq!(mounted(mounts), Some(PathBuf::from("/mfs")));
        assert_eq!(mounted("mfs /a\\040b fuse.mfs rw 0 0\n"), Some(PathBuf::from("/a b")));
        assert_eq!(mounted("proc /proc proc rw 0 0\n"), None);
    }
}
