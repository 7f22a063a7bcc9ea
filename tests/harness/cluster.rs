//! `Cluster`: a laboratory of a test. It comes up with the value and goes down with it, and then leaves
//! nothing behind: no process, no mount, no interface, no directory.

use std::panic::Location;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::Value;

use crate::{Machine, Node, binary, programs};

/// How a cluster is to be.
#[derive(Debug, Clone)]
pub struct Setup {
    /// Number of nodes, n1 and so on.
    pub nodes: u32,
    /// Fourth field of the nodes' fstab line; as in fstab.example if `None`.
    pub mount_options: Option<String>,
    /// Nodes without mfsd and without /mfs, for tests of forming a cluster.
    pub bare: bool,
    /// Processors that each node may use; not limited if `None`.
    pub cpus: Option<String>,
    /// Nothing is encrypted between the nodes.
    pub plaintext: bool,
    /// Local processes use files through /mfs alone.
    pub mfs_only: bool,
    /// Mounts do not give up a node that stands still.
    pub patient: bool,
    /// Mounts do not give back the leases to keep back changes that nobody uses.
    pub keeping: bool,
}

/// A running laboratory.
#[derive(Debug)]
pub struct Cluster {
    name: String,
    setup: Setup,
    before: Machine,
}

/// Gibibytes.
const DISK: &str = "32";

/// Makes the names of one process's clusters differ.
static COUNT: AtomicU32 = AtomicU32::new(1);

// === impl Setup ===

impl Setup {
    /// So many nodes, mounted as the example says.
    pub const fn nodes(nodes: u32) -> Self {
        Self {
            nodes,
            mount_options: None,
            bare: false,
            cpus: None,
            plaintext: false,
            mfs_only: false,
            patient: false,
            keeping: false,
        }
    }

    /// With these mount options.
    #[must_use]
    pub fn mounted(mut self, options: &str) -> Self {
        self.mount_options = Some(options.to_owned());
        self
    }

    /// With so many processors each.
    #[must_use]
    pub fn cpus(mut self, cpus: &str) -> Self {
        self.cpus = Some(cpus.to_owned());
        self
    }

    /// Without encryption.
    #[must_use]
    pub fn plaintext(mut self) -> Self {
        self.plaintext = true;
        self
    }

    /// With files that local processes use through /mfs alone.
    #[must_use]
    pub const fn mfs_only(mut self) -> Self {
        self.mfs_only = true;
        self
    }

    /// With mounts that do not take a node for away because it is stopped. Else they do after about two seconds, which a busy machine
    /// may take for what a test does meanwhile. Leases and `timeo` still run out; a mount that is made anew is as usual, unless by [`Node::remount`].
    #[must_use]
    pub const fn patient(mut self) -> Self {
        self.patient = true;
        self
    }

    /// With mounts that keep their leases to keep back changes until those are recalled or run out. Else an unused one ends after
    /// one or two seconds, and a program that was to go on without its home waits for it.
    #[must_use]
    pub const fn keeping(mut self) -> Self {
        self.keeping = true;
        self
    }

    /// The fail points that make mounts so.
    fn points(&self) -> Vec<&'static str> {
        let points = [(self.patient, "give-up=skip"), (self.keeping, "idle=skip")];
        points.into_iter().filter_map(|(is_armed, point)| is_armed.then_some(point)).collect()
    }

    /// Without a cluster on the nodes.
    #[must_use]
    pub const fn bare(mut self) -> Self {
        self.bare = true;
        self
    }

    /// Brings it up; returns when every node sees every other.
    ///
    /// # Panics
    /// If it does not come up: with what `mfs lab up` said.
    #[track_caller]
    pub fn up(self) -> Cluster {
        Cluster::up(self)
    }
}

// === impl Cluster ===

impl Cluster {
    #[track_caller]
    fn up(setup: Setup) -> Self {
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("t-{}-{number}", std::process::id());
        let nodes = setup.nodes.to_string();
        // A test that is killed takes its laboratory with it.
        let own = std::process::id().to_string();
        let mut words = vec!["up", "--name", &name, "--nodes", &nodes, "--with-pid", &own];
        // Else each daemon would hear of the files of all tests beside it.
        words.extend(["--disk", DISK]);
        if let Some(options) = &setup.mount_options {
            words.extend(["--mount-options", options]);
        }
        if let Some(cpus) = &setup.cpus {
            words.extend(["--cpus", cpus]);
        }
        if setup.plaintext {
            words.extend(["--transport", "plaintext"]);
        }
        if setup.mfs_only {
            words.push("--mfs-only");
        }
        if setup.bare {
            words.push("--bare");
        }
        let before = Machine::look();
        let points = setup.points().join(",");
        let armed = (!points.is_empty()).then_some(("MFS_FAIL", points.as_str()));
        let output = lab_with(&words, armed.as_slice());
        let place = Location::caller();
        assert!(output.status.success(), "{place}: mfs lab {}: {}", words.join(" "), said(&output));
        Self { name, setup, before }
    }

    /// The laboratory's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The fail points that all its mounts have.
    pub(crate) fn points(&self) -> Vec<&'static str> {
        self.setup.points()
    }

    /// The node n`number`.
    pub fn node(&self, number: u32) -> Node<'_> {
        assert!((1..=self.setup.nodes).contains(&number), "there is no n{number}");
        Node::new(self, number)
    }

    /// All nodes.
    pub fn nodes(&self) -> impl Iterator<Item = Node<'_>> {
        (1..=self.setup.nodes).map(|number| self.node(number))
    }

    /// What `mfs lab ls --json` says of it.
    pub fn describe(&self) -> Value {
        let output = lab(&["ls", "--name", &self.name, "--json"]);
        assert!(output.status.success(), "mfs lab ls: {}", said(&output));
        let [own]: [Value; 1] =
            serde_json::from_slice(&output.stdout).expect("an array of one laboratory");
        own
    }

    /// `mfs lab COMMAND --name THIS NODE`.
    pub(crate) fn change(&self, command: &[&str], node: &str) {
        self.change_with(command, node, &[]);
    }

    /// As [`Self::change`], with more in the environment of what it starts.
    pub(crate) fn change_with(&self, command: &[&str], node: &str, more: &[(&str, &str)]) {
        let mut words = command.to_vec();
        words.extend(["--name", &self.name, node]);
        let output = lab_with(&words, more);
        assert!(output.status.success(), "mfs lab {}: {}", words.join(" "), said(&output));
    }

    /// Prints what its processes wait for and the end of its logs: a seldom failure may not come again.
    fn print_state(&self) {
        let line = "ps -eo pid,ppid,stat,wchan:24,comm | head -n 40; tail -n 15 /run/mfs/*.log";
        for node in self.nodes() {
            if let Ok(output) = node.command("timeout").args(["5", "sh", "-c", line]).output() {
                eprintln!("{}:\n{}", node.name(), String::from_utf8_lossy(&output.stdout));
            }
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_state();
        }
        let output = lab(&["down", "--name", &self.name]);
        let complaint = if output.status.success() {
            self.before.left_behind(&self.name)
        } else {
            vec![format!("mfs lab down --name {}: {}", self.name, said(&output))]
        };
        // A second panic would end the process and hide the first.
        if !complaint.is_empty() {
            let complaint = format!("the laboratory left:\n  {}", complaint.join("\n  "));
            if std::thread::panicking() {
                eprintln!("{complaint}");
            } else {
                panic!("{complaint}");
            }
        }
    }
}

/// Runs `mfs lab`.
fn lab(words: &[&str]) -> Output {
    lab_with(words, &[])
}

fn lab_with(words: &[&str], environment: &[(&str, &str)]) -> Output {
    let mut command = Command::new(binary("mfs"));
    command.arg("lab").args(words).stdin(std::process::Stdio::null());
    programs::with_criu(&mut command);
    command.envs(environment.iter().copied());
    command.output().expect("mfs starts")
}

/// All that a program printed.
fn said(output: &Output) -> String {
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    format!("{}; {} {}", output.status, text(&output.stdout), text(&output.stderr))
}
