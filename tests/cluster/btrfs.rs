//! A home whose files lie in subvolumes of Btrfs, as distributions install it; and their snapshots.

use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};

use crate::images::with_devices;
use crate::remembered::requests_of;

const LONG: Duration = Duration::from_secs(60);

/// Nodes of which the second has a subvolume mounted at `/data/sub`, and has done something in it. The top level is not mounted.
fn with_subvolume(setup: Setup, line: &str) -> Cluster {
    let cluster = setup.up();
    with_devices(
        cluster.node(2),
        "mkdir top sub; truncate -s 256M $image; mkfs.btrfs -q $image; mount $image top
         btrfs subvolume create top/@; mount --bind top/@ sub; umount -l top
         echo none /data/sub none noauto,x-mfs.hold >>/etc/fstab",
    );
    cluster.node(2).run(&format!("set -e; cd /data/sub; {line}"));
    cluster
}

/// Returns when the file `f` in a directory below `/data` is listed and read without asking.
fn remember(n1: Node<'_>, directory: &str) {
    let (directory, line) = (format!("/mfs/n2/data/{directory}"), "ls -l && cat f");
    n1.run(&format!("cd {directory} && {line}"));
    eventually("it is remembered", LONG, || requests_of(n1, &directory, line, line) == 0);
}

#[test]
fn subvolumes_are_remembered_and_local_changes_in_them_are_seen() {
    let made =
        "echo old >f; btrfs subvolume snapshot . copy; btrfs subvolume create nested; cp f nested";
    let cluster = with_subvolume(Setup::nodes(2), made);
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    for directory in ["sub", "sub/copy", "sub/nested"] {
        remember(n1, directory);
        // Only the first is to a file that mfsd keeps open.
        for change in ["echo longer >f", "echo more >>f", "chmod 600 f", "mv f g", "rm g"] {
            let look = format!("data/{directory} && ls -gG --full-time");
            n1.run(&format!("cd /mfs/n2/{look}"));
            let there = n2.run(&format!("cd /data/{directory} && {change} && cd /{look}"));
            eventually(change, LONG, || n1.run(&format!("cd /mfs/n2/{look}")) == there);
        }
    }
}

#[test]
fn a_file_is_one_through_mounts_of_different_subvolumes() {
    let made = "btrfs subvolume create in; echo old >in/f; mkdir ../in; mount --bind in ../in";
    let cluster = with_subvolume(Setup::nodes(3), made);
    let n1 = cluster.node(1);
    n1.run("cd /mfs/n2/data && test in/f -ef sub/in/f");
    remember(n1, "sub/in");
    cluster.node(3).run("cd /mfs/n2/data/in && echo new >f && echo other >g");
    assert_eq!(n1.run("cat /mfs/n2/data/sub/in/*"), "new\nother");
}

#[test]
fn a_deleted_subvolume_is_forgotten_with_all_in_it() {
    let made = "btrfs subvolume create in; mkdir in/d; cd in/d; echo text >f; touch $(seq 100)";
    let cluster = with_subvolume(Setup::nodes(2), made);
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    remember(n1, "sub/in/d");
    let within =
        "import os; os.chdir('/mfs/n2/data/sub/in/d'); os.stat('1'); file = open('f', 'r+')
print('begun', flush=True); input()
import signal; signal.alarm(60)
while os.path.exists('1'): pass
print(file.read())";
    let said = n1.run_paused(within, &[], || drop(n2.run("btrfs subvolume delete /data/sub/in")));
    assert_eq!(said, "text");
    eventually("its space is freed", LONG, || {
        n2.run("btrfs filesystem sync /data/sub && btrfs subvolume list -d /data/sub").is_empty()
    });
}

#[test]
fn beyond_so_many_subvolumes_nothing_is_old_and_they_take_turns() {
    let made = "for n in $(seq 34); do btrfs subvolume create $n; touch $n/f; done";
    let cluster = with_subvolume(Setup::nodes(2), made);
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let sizes = || n1.run("stat -c %s /mfs/n2/data/sub/*/f | sort -u");
    assert_eq!([sizes(), sizes()], ["0", "0"]);
    n2.run("echo | tee /data/sub/*/f");
    eventually("all have grown", LONG, || sizes() == "1");
    // The last by name.
    n2.run("rm /data/sub/[1-8]*/f");
    remember(n1, "sub/9");
    n2.run("echo >>/data/sub/9/f");
    eventually("it has grown", LONG, || sizes() == "2");
}

#[test]
fn what_is_hidden_is_so_in_snapshots() {
    let made =
        "mkdir d; cd d; mkdir secret; touch secret/s replaced removed linked shown; ln linked link
        btrfs subvolume snapshot -r .. ../copy; rm replaced removed; touch replaced";
    let cluster = with_subvolume(Setup::nodes(2), made);
    let hidden =
        ["secret", "replaced", "removed", "linked"].map(|name| format!("/data/sub/d/{name}"));
    cluster.node(2).configure(&format!("[export]\nhidden = {hidden:?}"));
    for node in cluster.nodes() {
        let listed = |path| node.try_run(&format!("ls /mfs/n2/data/sub/{path}")).stdout;
        eventually("the originals are hidden", LONG, || listed("d").trim() == "shown");
        assert_eq!(listed("copy/d").trim(), "shown");
        for name in ["secret/s", "replaced", "removed", "linked", "link"] {
            let said = node.refused(&format!("cat /mfs/n2/data/sub/copy/d/{name}"));
            assert!(said.contains("No such file"), "{said}");
        }
    }
}

#[test]
fn the_state_directory_is_hidden_in_snapshots() {
    let cluster = with_subvolume(Setup::nodes(2), "touch shown");
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.kill_daemon();
    n2.run("cd /data/sub && cp -a /var/lib/mfs state && mount --bind state /var/lib/mfs");
    n2.start();
    n2.run("cd /data/sub && btrfs subvolume snapshot -r . copy && test -d copy/state");
    eventually("n1 finds it again", LONG, || n1.try_run("ls /mfs/n2/data").status.success());
    assert_eq!(n1.run("ls /mfs/n2/data/sub/copy"), "shown");
    assert!(n1.refused("ls /mfs/n2/data/sub/copy/state").contains("No such file"));
}

#[test]
fn nested_subvolumes_are_empty_directories_in_a_snapshot() {
    let made = "for n in a b; do btrfs subvolume create $n; done; for n in n1 n2; do btrfs subvolume snapshot . a/$n; done";
    let cluster = with_subvolume(Setup::nodes(2), made);
    for node in cluster.nodes() {
        let copy = format!("/mfs/n2/data/sub/a/{}", node.name());
        assert_eq!(node.run(&format!("cd {copy} && ! test a -ef b && find * -empty")), "a\nb");
        node.run(&format!("rm -r {copy}"));
    }
}

#[test]
fn nothing_is_changed_later_in_a_snapshot_that_may_only_be_read() {
    let made = "echo text >f; btrfs subvolume snapshot -r . copy";
    let cluster = with_subvolume(Setup::nodes(2).mfs_only(), made);
    let n1 = cluster.node(1);
    n1.run("ls /mfs/n2/data/sub");
    let said = n1.refused("cd /mfs/n2/data/sub/copy && ls -l && unlink f");
    assert!(said.contains("Read-only file system"), "{said}");
}

#[test]
fn who_hides_a_snapshot_does_not_hide_its_subvolume() {
    let cluster = with_subvolume(Setup::nodes(2), "touch f; btrfs subvolume snapshot -r . copy");
    cluster.node(2).configure("[export]\nhidden = [\"/data/sub/copy\"]");
    eventually("it alone is hidden", LONG, || {
        cluster.node(1).try_run("ls /mfs/n2/data/sub").stdout.trim() == "f"
    });
}
