//! Programs of the own node (dfsa=1): its mount starts them without mfsd, and yet nobody writes what runs, nor does run what is written.

use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};

use crate::overtaking::restart;

const LONG: Duration = Duration::from_secs(60);

const PROGRAM: &str = "/mfs/n1/data/sleep";

/// Has the program run meanwhile.
const RUN: &str = "
import subprocess, sys
child = subprocess.Popen([sys.argv[1], '600'])
print('begun', flush=True)
input()
child.kill()
child.wait()
";

/// Has it open meanwhile, to append: of what may be kept back the mount knows anyway.
const WRITE: &str = "
import sys
with open(sys.argv[1], 'ab'):
    print('begun', flush=True)
    input()
";

/// As soon as n1 starts it without a message: not in the first moments of a daemon.
fn with_program() -> Cluster {
    let cluster = Setup::nodes(2).up();
    let n1 = cluster.node(1);
    n1.run("cp /bin/sleep /bin/true /data");
    run_until_unasked(n1);
    cluster
}

fn run_until_unasked(node: Node<'_>) {
    eventually("it is started without a message", LONG, || {
        let before = node.sent("Open");
        node.run(&format!("for n in 1 2 3; do {PROGRAM} 0; done"));
        node.sent("Open") == before
    });
}

fn is_written(node: Node<'_>) -> bool {
    node.run(&format!("(true 1<>{PROGRAM}) 2>/dev/null && echo yes || true")) == "yes"
}

#[test]
fn what_was_started_without_a_message_is_not_written_nor_after_a_restart() {
    let cluster = with_program();
    let (n1, n2, before) = (cluster.node(1), cluster.node(2), cluster.node(1).sent("Open"));
    let refused = || {
        for way in
            ["true 1<>", "true >", "python3 -c 'import os, sys; os.truncate(sys.argv[1], 0)' "]
        {
            let said = n2.refused(&format!("{way}{PROGRAM}"));
            assert!(said.contains("Text file busy"), "{way}: {said}");
        }
    };
    n1.run_paused(RUN, &[PROGRAM], || {
        // One that ends does not speak for the other.
        n1.run(&format!("{PROGRAM} 0"));
        assert_eq!(n1.sent("Open"), before);
        refused();
        restart(n1);
        refused();
    });
    n1.run("cmp /bin/sleep /data/sleep");
    eventually("it is written when it has ended", LONG, || is_written(n2));
}

#[test]
fn what_another_node_writes_is_not_started_while_mfsd_is_away() {
    for signal in ["KILL", "TERM"] {
        let cluster = with_program();
        let (n1, n2) = (cluster.node(1), cluster.node(2));
        n2.run_paused(WRITE, &[PROGRAM], || {
            n1.run(&format!("kill -{signal} $(pgrep -o -x mfsd)"));
            eventually("mfsd has ended", LONG, || !n1.has_daemon());
            // Else the kernel would tell of the writer, by what the caretaker keeps.
            n1.run("kill -KILL $(pgrep -x mfs-caretaker)");
            n1.run("/mfs/n1/data/true");
            // It waits for mfsd until it is killed.
            let ended = n1.run(&format!("timeout -s KILL 2 {PROGRAM} 0; echo $?"));
            assert_eq!(ended, "137", "{signal}");
            n1.start();
        });
    }
}

#[test]
fn what_a_mount_ran_that_was_killed_is_written() {
    let cluster = with_program();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.run_paused(RUN, &[PROGRAM], || {
        assert!(!is_written(n2));
        n1.run("kill -KILL $(pgrep -x mount.mfs)");
        eventually("mfsd has cleared up", LONG, || is_written(n2));
    });
}

/// What n3 is told for a command that reaches a new mfsd while the mount of n2 stands still.
fn refused_before_n2_is_back(cluster: &Cluster, line: &str) -> String {
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    n2.run("kill -STOP $(pgrep -x mount.mfs)");
    restart(n1);
    n3.run(&format!("stat {PROGRAM}"));
    let opens = || n3.sent("Open") + n3.sent("Create");
    let before = opens();
    std::thread::scope(|scope| {
        let said = scope.spawn(|| n3.refused(line));
        eventually("it has asked", LONG, || opens() > before);
        n2.run("kill -CONT $(pgrep -x mount.mfs)");
        said.join().expect("it is refused")
    })
}

#[test]
fn after_a_restart_who_writes_comes_before_who_would_run() {
    let cluster = Setup::nodes(3).up();
    cluster.node(1).run("cp /bin/sleep /data");
    cluster.node(2).run_paused(WRITE, &[PROGRAM], || {
        let said = refused_before_n2_is_back(&cluster, &format!("{PROGRAM} 0"));
        assert!(said.contains("Text file busy"), "{said}");
    });
}

/// Of this one not even the mfsd of before knew.
#[test]
fn after_a_restart_who_runs_comes_before_who_would_write() {
    let cluster = Setup::nodes(3).up();
    let n2 = cluster.node(2);
    cluster.node(1).run("cp /bin/sleep /data");
    run_until_unasked(n2);
    n2.run_paused(RUN, &[PROGRAM], || {
        let said = refused_before_n2_is_back(&cluster, &format!("true 1<>{PROGRAM}"));
        assert!(said.contains("Text file busy"), "{said}");
    });
}

/// A mount that has nothing to ask stops calling a home when its leases are over.
#[test]
fn who_runs_is_back_after_any_time() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.run("cp /bin/sleep /data");
    run_until_unasked(n2);
    n2.run_paused(RUN, &[PROGRAM], || {
        n1.kill_daemon();
        #[expect(clippy::disallowed_methods, reason = "the time that passes is what is tested")]
        std::thread::sleep(Duration::from_secs(15));
        n1.start();
        assert!(!is_written(n1));
    });
}
