//! `Criu`: the program that makes images of running processes, and its calls (criu(8)).
//!
//! It is found when the daemon starts: `MFS_CRIU`, then PATH, then the private copy in the state directory.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail};
use mfs::jobs::first_error;
use mfs::jobs::migration::Memory;
use mfs::procfs;
use mfs::types::{Caller, NodeName};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;

use super::init::{beside_this, named};
use super::obstacles::Movable;
use super::pages::Answered;
use super::{processes, sys, timers, watches};
use crate::arguments::CriuPlaces;

/// The oldest version that works on kernels of today: older ones do not know their vDSO.
const OLDEST: (u32, u32) = (4, 1);

/// The oldest version that can have memory follow here: with it, what a page server is asked has its present form.
const OLDEST_POST_COPY: (u32, u32) = (4, 2);

/// What the kernel must be able to do for it, as `criu check` names it.
const POST_COPY_FEATURES: [&str; 2] = ["uffd", "uffd-noncoop"];

/// Below the state directory: where set-up unpacks a private copy.
const PRIVATE: &str = "criu/criu";

/// Largest file without a name that goes along in the images, bytes.
const GHOST_LIMIT: u64 = 1 << 30;

/// How long it may take to say its version.
const VERSION_PATIENCE: Duration = Duration::from_secs(5);

/// How long it may take to try the kernel.
const CHECK_PATIENCE: Duration = Duration::from_secs(30);

/// How long making images may take: as long as a disk takes for more memory than anybody moves.
const DUMP_PATIENCE: Duration = Duration::from_secs(900);

/// How often images are tried that fail for a moment only.
const ATTEMPTS: u32 = 4;

/// The log of a dump, beside the images.
pub(super) const DUMP_LOG: &str = "dump.log";

/// A CRIU that can be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Criu {
    program: PathBuf,
    /// It can have memory follow, here.
    pub(super) post_copy: bool,
}

/// What becomes of processes of which images were made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Then {
    /// They stay stopped.
    Stopped,
    /// They run on, when they have passed the gate (`Held`). Who was stopped before stays so.
    RunsOn,
}

/// Processes of which images are made.
#[derive(Debug, Clone, Copy)]
pub(super) struct Tree<'a> {
    /// The first of their namespace.
    pub(super) first: u32,
    pub(super) movable: Movable,
    /// Whose job it is.
    pub(super) home: &'a NodeName,
    pub(super) user: &'a Caller,
}

// === impl Criu ===

impl Criu {
    /// Looks for one.
    ///
    /// # Errors
    /// Says what was found, and what to install.
    pub(super) async fn find(places: &CriuPlaces, state_dir: &Path) -> anyhow::Result<Self> {
        let mut found = None;
        for program in candidates(places, state_dir) {
            match version(&program).await {
                Some(version) if version >= OLDEST => {
                    check(&program).await?;
                    let post_copy = version >= OLDEST_POST_COPY && has_features(&program).await;
                    return Ok(Self { program, post_copy });
                }
                Some((major, minor)) => found = found.or(Some((program, major, minor))),
                None => {}
            }
        }
        let (major, minor) = OLDEST;
        // It is looked for at each move until there is one: a restart, which ends jobs, is not needed.
        let remedy = match &places.named {
            Some(named) => format!(
                "put CRIU {major}.{minor} or later at {}, where alone mfsd looks (MFS_CRIU); the next move finds it",
                named.display()
            ),
            None => format!(
                "install CRIU {major}.{minor} or later (Debian 13: apt install criu), or unpack a private one by \
                 scripts/criu {}; the next move finds it",
                state_dir.join("criu").display()
            ),
        };
        match found {
            Some((program, found, part)) => {
                bail!("{} is version {found}.{part}, which is too old: {remedy}", program.display())
            }
            None => bail!("there is no CRIU, which moves jobs: {remedy}"),
        }
    }

    /// The program.
    pub(super) fn program(&self) -> &Path {
        &self.program
    }

    /// Stops all processes of a namespace and makes images of them. If their memory follows, most of it is left out.
    ///
    /// # Errors
    /// In CRIU's words, why it could not. The processes run on.
    pub(super) async fn dump(
        &self,
        tree: Tree<'_>,
        images: &Path,
        memory: Memory,
        then: Then,
    ) -> anyhow::Result<()> {
        let mut attempts = 1..ATTEMPTS;
        loop {
            match self.dump_once(tree, images, memory, then).await {
                Err(error) if is_passing(&error) && attempts.next().is_some() => {
                    tracing::info!("images of a job are tried once more: {error:#}");
                    clear(images).context("its images cannot be made anew")?;
                }
                dumped => return dumped,
            }
        }
    }

    async fn dump_once(
        &self,
        tree: Tree<'_>,
        images: &Path,
        memory: Memory,
        then: Then,
    ) -> anyhow::Result<()> {
        let Tree { first, movable, home, user } = tree;
        let mut command = self.called_for(home, user)?;
        command.arg("dump");
        // Held until CRIU has ended: it says good-bye.
        let _ours = match memory {
            Memory::InImages => None,
            Memory::Follows => {
                let Answered { ours, theirs } = Answered::at_once()?;
                command.args(["--lazy-pages", "--ps-socket"]).arg(sys::FIRST.to_string());
                sys::pass(command.as_std_mut(), vec![theirs]);
                Some(ours)
            }
        };
        command.arg("--tree").arg(first.to_string());
        command.arg("--images-dir").arg(images).args(["-o", DUMP_LOG, "-v2"]);
        command.args(["--manage-cgroups=ignore", "--file-locks"]);
        match then {
            Then::Stopped => command.arg("--leave-stopped"),
            Then::RunsOn => {
                command.arg("--leave-running").arg("--action-script").arg(beside_this()?)
            }
        };
        // Whoever restores it makes its devices anew, and takes none from images.
        for external in ["mnt[/]:root", "mnt[/mfs]:mfs", "mnt[/dev]:dev"] {
            command.args(["--external", external]);
        }
        if movable.speaks_tcp {
            // Both ends of every connection stand still, so nothing is to be locked out meanwhile.
            command.args(["--tcp-established", "--network-lock", "skip"]);
        }
        command.arg("--ghost-limit").arg(GHOST_LIMIT.to_string());
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        // With a group of its own, all of it can be ended.
        command.process_group(0);
        let mut child = command
            .spawn()
            .with_context(|| format!("{} cannot be started", self.program.display()))?;
        let Ok(ended) = tokio::time::timeout(DUMP_PATIENCE, child.wait()).await else {
            let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
            group.map(|group| kill_process_group(group, Signal::KILL));
            bail!("it takes too long");
        };
        if ended?.success() {
            watches::check(images)?;
            super::terminals::check(images)?;
            processes::copy_program(first, images).context("its first process has no program")?;
            return timers::mend(images).context("its timers cannot be mended");
        }
        let log = procfs::read(images.join(DUMP_LOG)).unwrap_or_default();
        let last: Vec<_> = log.lines().rev().take(20).collect();
        tracing::debug!("CRIU has said, backwards: {}", last.join("; "));
        bail!("{}", first_error(&log))
    }

    /// A call of it in the name of a job's user: with the real ids of the user, and root in effect. So it may look at
    /// the user's files on nodes that do not trust this node's root, and at the limits of the user's
    /// processes where root lacks CAP_SYS_RESOURCE (prlimit(2)).
    fn called_for(&self, home: &NodeName, user: &Caller) -> anyhow::Result<Command> {
        let mut command = Command::new(beside_this()?);
        command.arg("call").args(named(home, user)).arg(&self.program);
        Ok(command)
    }
}

/// A signal came in the moment in which CRIU took hold of a process: it has let go of all, and the next attempt finds
/// them without it (compel_wait_task of CRIU).
fn is_passing(error: &anyhow::Error) -> bool {
    error.to_string().contains("task interruption")
}

/// Takes away what an attempt has left: it may be of processes that the next one does not find any more.
fn clear(images: &Path) -> io::Result<()> {
    for entry in fs::read_dir(images)? {
        let entry = entry?;
        let is_image = entry.path().extension().is_some_and(|extension| extension == "img");
        if is_image && entry.file_type()?.is_file() {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn candidates(places: &CriuPlaces, state_dir: &Path) -> Vec<PathBuf> {
    if let Some(named) = &places.named {
        return vec![named.clone()];
    }
    let usual = || OsString::from("/usr/sbin:/usr/bin:/sbin:/bin");
    let path = places.path.clone().unwrap_or_else(usual);
    let in_path = std::env::split_paths(&path).map(|directory| directory.join("criu"));
    in_path.chain([state_dir.join(PRIVATE)]).filter(|program| program.is_file()).collect()
}

async fn version(program: &Path) -> Option<(u32, u32)> {
    let mut command = Command::new(program);
    command.arg("--version").stdin(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(VERSION_PATIENCE, command.output()).await.ok()?.ok()?;
    parse_version(&String::from_utf8_lossy(&output.stdout))
}

/// Has it try this kernel. What it finds it keeps (/run/criu.kdat), so that later calls need not try again.
async fn check(program: &Path) -> anyhow::Result<()> {
    let mut command = Command::new(program);
    command.arg("check").stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(CHECK_PATIENCE, command.output()).await;
    let output = output.context("CRIU does not say whether it works on this kernel")??;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    bail!("{} does not work on this kernel: {}", program.display(), first_error(&said))
}

/// Whether memory can follow on this kernel.
async fn has_features(program: &Path) -> bool {
    let mut command = Command::new(program);
    command.arg("check");
    for feature in POST_COPY_FEATURES {
        command.args(["--feature", feature]);
    }
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
    let status = tokio::time::timeout(CHECK_PATIENCE, command.status()).await;
    matches!(status, Ok(Ok(status)) if status.success())
}

fn parse_version(said: &str) -> Option<(u32, u32)> {
    let line = said.lines().find_map(|line| line.strip_prefix("Version:"))?;
    let mut parts = line.trim().split(['.', '-']);
    let major = parts.next()?.parse().ok()?;
    Some((major, parts.next().and_then(|part| part.parse().ok()).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_attempt_has_left_is_taken_away() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["core-1.img", "pages-1.img", "dump.log", "gate-go"] {
            fs::write(directory.path().join(name), b"x").unwrap();
        }
        clear(directory.path()).unwrap();
        let left = fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().file_name());
        let mut left: Vec<_> = left.collect();
        left.sort();
        assert_eq!(left, ["dump.log", "gate-go"]);
        assert!(is_passing(&anyhow::anyhow!("Unexpected 34 task interruption, aborting")));
        assert!(!is_passing(&anyhow::anyhow!("it takes too long")));
    }

    #[test]
    fn versions_are_understood() {
        assert_eq!(parse_version("Version: 4.1.1\n"), Some((4, 1)));
        assert_eq!(parse_version("Version: 5\nGitID: v5\n"), Some((5, 0)));
        assert_eq!(parse_version("criu: not found"), None);
    }
}
