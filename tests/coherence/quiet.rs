//! `Quiet`: a mount for one case alone, and what it counts.

use std::collections::BTreeMap;

use mfs_tests::Node;
use serde_json::Value;

use super::stage::Two;

/// What a mount counts of its own node's files that it uses directly.
pub(super) const DIRECT: &str = "mfs_mount_direct_operations_total";

/// A mount of its own, so that what other programs of the node do is not counted.
#[derive(Debug)]
pub(super) struct Quiet<'s> {
    node: Node<'s>,
    mount: String,
    directory: String,
}

// === impl Quiet ===

impl<'s> Quiet<'s> {
    /// Mounts the cluster anew on the node of `a`.
    pub(super) fn mount(two: &Two<'s>) -> Self {
        Self::mount_at(two.node_of_a(), two)
    }

    /// The same on this node.
    pub(super) fn mount_at(node: Node<'s>, two: &Two<'s>) -> Self {
        let mount = "/mfs-quiet".to_owned();
        node.run(&format!("mkdir -p {mount} && mount -t mfs -o dfsa=1 mfs {mount}"));
        let directory = two.through(&mount).display().to_string();
        // What was made for the case asked for the leases on the directories above it, and those that are
        // asked for often are not leased for a second (src/lease/grantor).
        node.run("sleep 1.2");
        Self { node, mount, directory }
    }

    /// Runs shell in the case's directory through the mount.
    pub(super) fn run(&self, line: &str) -> String {
        self.node.run(&format!("cd {} && {line}", self.directory))
    }

    /// Does something; how many messages of each kind the mount sent for it.
    pub(super) fn sent_by(&self, act: impl FnOnce()) -> BTreeMap<String, u64> {
        self.counted_by("mfs_client_requests_sent_total", act)
    }

    /// Does something; by how much it raised the mount's counters of this name.
    pub(super) fn counted_by(&self, metric: &str, act: impl FnOnce()) -> BTreeMap<String, u64> {
        let before = self.counts(metric);
        act();
        let mut sent = self.counts(metric);
        for (operation, count) in &mut sent {
            *count -= before.get(operation).copied().unwrap_or(0);
        }
        sent.retain(|_, count| *count > 0);
        sent
    }

    /// Counters of the mount, by operation.
    pub(super) fn counts(&self, metric: &str) -> BTreeMap<String, u64> {
        let own = self.figure(metric);
        let counts = own.as_object().expect("it counts by operation");
        let count = |value: &Value| value.as_u64().expect("a count");
        counts.iter().map(|(operation, value)| (operation.clone(), count(value))).collect()
    }

    /// Requests of the kernel to the mount.
    pub(super) fn requests(&self) -> u64 {
        self.figure("mfs_mount_requests_total").as_u64().expect("a count")
    }

    fn figure(&self, metric: &str) -> Value {
        self.figures()[metric].clone()
    }

    /// Runs a line; by how much it raised these counters of the mount.
    pub(super) fn raised_by<const N: usize>(&self, line: &str, metrics: [&str; N]) -> [u64; N] {
        let before = self.figures();
        self.run(line);
        let after = self.figures();
        let count = |figures: &Value, metric| figures[metric].as_u64().expect("a count");
        metrics.map(|metric| count(&after, metric) - count(&before, metric))
    }

    /// All that the mount counts.
    fn figures(&self) -> Value {
        let json = self.node.run("mfs stats --json");
        let figures: Value = serde_json::from_str(&json).expect("it prints JSON");
        let mounts = figures["mounts"].as_array().expect("mounts are a list");
        let own = mounts.iter().find(|mount| mount["mountpoint"] == self.mount.as_str());
        own.expect("the mount is there")["metrics"].clone()
    }

    /// Runs a line twice; the second time must send nothing.
    #[track_caller]
    pub(super) fn silent_again(&self, line: &str) {
        let before = self.figures();
        let first = self.run(line);
        let between = self.figures();
        let mut second = String::new();
        let sent = self.sent_by(|| second = self.run(line));
        assert_eq!(second, first);
        assert!(
            sent.is_empty(),
            "the second `{line}` sent {sent:?}; the mount counted {before} before the first, {between} before the \
             second, {} after it",
            self.figures()
        );
    }
}

impl Drop for Quiet<'_> {
    fn drop(&mut self) {
        let ran = self.node.try_run(&format!("umount {}", self.mount));
        if !ran.status.success() && !std::thread::panicking() {
            panic!("{} cannot be unmounted: {}", self.mount, ran.stderr);
        }
    }
}
