//! Files that come and go leave nothing behind in a mount or at their home, which may run for months.

use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually, pause};

/// What ends a wait that would never end.
const LONG: Duration = Duration::from_secs(60);

/// Does steps of `churn.py` for 150 names each.
fn churn(node: Node<'_>, directory: &str, steps: &str) {
    let mut python = node.command("python3");
    python.args(["-Ic", include_str!("churn.py"), directory, "150"]).args(steps.split(' '));
    let output = python.output().expect("mfs lab exec starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// The leases that n1 has granted, and the bytes that all mounts remember. Uses these: idle ones forget everything anyway.
fn kept(cluster: &Cluster) -> (u64, u64) {
    pause(Duration::from_millis(500)); // mounts count four times a second
    let bytes = cluster.nodes().map(|node| {
        node.run("stat /mfs/n1/data/d");
        node.mount_figures()["mfs_mount_cache_bytes"].as_u64().expect("a count")
    });
    let bytes = bytes.sum();
    (cluster.node(1).daemon_figures()["mfs_server_leases"].as_u64().expect("a count"), bytes)
}

/// `work` gets the own node of `/data/d`, and another one.
fn leaves_nothing(work: impl Fn(Node<'_>, Node<'_>)) {
    let cluster = Setup::nodes(2).up();
    cluster.node(1).run("mkdir /data/d");
    // What would be listed ahead some time is there from the beginning.
    cluster.nodes().for_each(|node| drop(node.run("cd /mfs/n1; ls -l . . . data data/d")));
    eventually("mounts remember", LONG, || kept(&cluster).1 > 0);
    let before = kept(&cluster);
    work(cluster.node(1), cluster.node(2));
    eventually("all is given back", LONG, || {
        let (leases, bytes) = kept(&cluster);
        leases < before.0 + 100 && bytes < before.1 + 80_000
    });
}

const DIRECTORY: &str = "/mfs/n1/data/d";

#[test]
#[ignore = "make test-long"]
fn files_that_a_mount_has_made_and_removed() {
    let steps = "replace store link remove_tree miss look remove remove remove remove";
    leaves_nothing(|own, other| {
        [own, other].into_iter().for_each(|node| churn(node, DIRECTORY, steps))
    });
}

#[test]
fn files_that_are_used_after_their_removal() {
    leaves_nothing(|_, other| churn(other, DIRECTORY, "look scratch"));
}

#[test]
fn directories_that_are_replaced() {
    leaves_nothing(|own, _| churn(own, DIRECTORY, "look replace_directory"));
}

#[test]
fn files_that_another_node_removes() {
    leaves_nothing(|own, other| {
        churn(other, DIRECTORY, "produce");
        churn(own, DIRECTORY, "consume look");
    });
}

#[test]
fn trees_that_are_removed_beside_the_mounts() {
    leaves_nothing(|own, other| {
        churn(other, DIRECTORY, "tree look");
        churn(own, "/data/d", "consume");
    });
}

#[test]
fn removed_files_without_handles_are_let_go_unless_they_are_open() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.run("mkdir /data/d && mount -t ramfs none /data/d");
    let is_held = |name: &str| {
        n1.run("ls -l /proc/[0-9]*/fd 2>/dev/null || true")
            .contains(&format!("/d/{name} (deleted)"))
    };
    let program = "import os
os.chdir('/mfs/n1/data/d')
used = os.open('used', os.O_RDWR | os.O_CREAT)
open('closed', 'w').close()
os.unlink('used')
os.unlink('closed')
print('begun', flush=True)
input()
open(f'/proc/self/fd/{used}').close()";
    n2.run_paused(program, &[], || {
        eventually("the closed one is let go", LONG, || !is_held("closed"));
        assert!(is_held("used"));
    });
    eventually("the other is, too", LONG, || !is_held("used"));
}
