//! A program that works alone is served on its own processor, and nothing of that stays.

use std::time::Duration;

use mfs_tests::{Node, Setup, eventually};

/// Opens one file again and again, and fails if its own processors or policy are ever others.
const ALONE: &str = r#"python3 -c '
import os
own = lambda: (os.sched_getaffinity(0), os.sched_getscheduler(0))
before = own()
for _ in range(2000):
    os.close(os.open("/mfs/n2/data/f", os.O_RDONLY))
    assert own() == before
'"#;

/// Prints how many different settings the threads of the mount have.
const SETTINGS: &str = r#"python3 -c '
import os, sys
threads = map(int, os.listdir(f"/proc/{sys.argv[1]}/task"))
print(len({(*os.sched_getaffinity(one), os.sched_getscheduler(one), os.getpriority(0, one)) for one in threads}))
' $(pgrep -xo mount.mfs)"#;

const PATIENCE: Duration = Duration::from_secs(60);

fn escorted(node: Node<'_>) -> u64 {
    node.mount_figures()["mfs_mount_requests_escorted_total"].as_u64().expect("it is counted")
}

#[test]
fn a_program_has_an_escort_and_afterwards_all_threads_are_alike() {
    let cluster = Setup::nodes(2).up();
    cluster.node(2).run("echo >/data/f");
    for node in cluster.nodes() {
        let has_choice = node.run("nproc") != "1";
        eventually("a program has an escort", PATIENCE, || {
            node.run(ALONE);
            (escorted(node) > 0) == has_choice
        });
        // A thread may end while they are looked at.
        let are_alike = || node.try_run(SETTINGS).stdout.trim() == "1";
        eventually("all threads are alike", PATIENCE, are_alike);
    }
}

#[test]
fn it_has_none_if_that_is_unwanted_or_could_not_be_undone() {
    let cluster = Setup::nodes(2).up();
    let node = cluster.node(2);
    node.run("echo >/data/f");
    for mount in [
        "mount -o escort=0 /mfs",
        "setpriv --bounding-set=-sys_nice prlimit --nice=0 mount /mfs",
        "chrt --batch 0 mount /mfs",
    ] {
        node.run(&format!("umount /mfs && {mount} && {ALONE}"));
        assert_eq!(escorted(node), 0, "{mount}");
    }
}

/// The reader would not get to the release, and so to the lock, while the program goes on.
#[test]
fn it_has_none_when_it_closes_what_holds_a_lock() {
    let cluster = Setup::nodes(2).up();
    cluster.node(2).run("echo >/data/f");
    let closes = r#"python3 -c '
import fcntl, os
file = os.open("/mfs/n2/data/f", os.O_RDONLY)
fcntl.flock(file, fcntl.LOCK_EX)
for _ in range(20000):
    os.close(os.dup(file))
'"#;
    for node in cluster.nodes() {
        node.run(closes);
        assert_eq!(escorted(node), 0);
    }
}
