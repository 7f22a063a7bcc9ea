//! The disk of a lab: a file system of its own for the nodes' /data.
//!
//! fanotify(7) tells a home of every change in a file system that it exports. Labs that share the machine's hear of all that
//! the others do, and their work grows with the square of their number.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, bail};

use super::names::LabNode;
use super::state::{Home, Lab};

/// Makes the disk, of so many gibibytes. It takes room as it is written to.
pub(super) fn make(home: &Home, gibibytes: u16) -> anyhow::Result<()> {
    let image = image(home);
    File::create(&image)
        .and_then(|file| file.set_len(u64::from(gibibytes) << 30))
        .with_context(|| format!("cannot make {}", image.display()))?;
    // No journal, and no barriers below: a lab does not outlive a crash of the machine.
    let mut mkfs = Command::new("mkfs.ext4");
    mkfs.args(["-q", "-O", "^has_journal", "-E", "lazy_itable_init=1,nodiscard"]).arg(image);
    run(mkfs).context("cannot make the lab's disk, which takes mkfs.ext4 of e2fsprogs")
}

/// Mounts the disk, if one was made.
///
/// # Preconditions
/// The mount namespace is the keeper's own: mount and loop device go with the lab, however that ends.
pub(super) fn mount(home: &Home) -> anyhow::Result<()> {
    let (image, point) = (image(home), point(home));
    if !image.exists() {
        return Ok(());
    }
    fs::create_dir(&point).with_context(|| format!("cannot make {}", point.display()))?;
    let mut mount = Command::new("mount");
    mount.args(["-t", "ext4", "-o", "loop,nobarrier,noinit_itable"]).arg(image).arg(point);
    run(mount).context("cannot mount the lab's disk, which takes a loop device (modprobe loop)")
}

/// What is /data to a node, among the mounts of the keeper.
pub(super) fn data_of(lab: &Lab, node: LabNode) -> PathBuf {
    if image(&lab.home).exists() {
        point(&lab.home).join(node.to_string())
    } else {
        lab.home.node_dir(node).join("data")
    }
}

fn image(home: &Home) -> PathBuf {
    home.dir().join("disk.img")
}

fn point(home: &Home) -> PathBuf {
    home.dir().join("disk")
}

fn run(mut command: Command) -> anyhow::Result<()> {
    let output = command.stdin(Stdio::null()).output()?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        bail!("{}", said.lines().next().unwrap_or("it failed without a message"));
    }
    Ok(())
}
