//! Links on which a mebibyte takes seconds: a distant node, or one server for a thousand clients.

use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};

/// Gives a node a link of so many megabits a second and a round trip of 20 ms.
fn slow_down(node: Node<'_>, megabits: &str) {
    let link = ["-c", include_str!("../../scripts/bench/link.py"), megabits, "20", "0"];
    let made = node.command("python3").args(link).status();
    assert!(made.expect("mfs lab exec starts").success(), "the kernel needs CONFIG_TUN");
}

/// Nodes of which the first has such a link. It has listed /data of n2: of a name that is made there beside /mfs it hears 10 ms late.
fn linked(setup: Setup, megabits: &str) -> Cluster {
    let cluster = setup.up();
    slow_down(cluster.node(1), megabits);
    eventually("n2 is reached over it", Duration::from_secs(60), || {
        cluster.node(1).try_run("ls /mfs/n2/data").status.success()
    });
    cluster
}

fn assert_recalls_answered(cluster: &Cluster) {
    assert_eq!(cluster.node(2).daemon_figures()["mfs_server_recalls_unanswered_total"], 0);
}

#[test]
fn a_message_may_take_longer_than_a_ping() {
    let cluster = linked(Setup::nodes(2), "1.5");
    cluster.node(2).run("head -c 1M /dev/urandom >/mfs/n2/data/f");
    cluster.node(1).run("cd /mfs/n2/data && timeout 90 dd if=f of=g bs=1M iflag=direct");
    cluster.node(2).run("cmp /data/f /data/g");
}

#[test]
#[ignore = "make test-long"]
fn readings_that_queue_for_longer_than_the_timeout_succeed() {
    let cluster = linked(Setup::nodes(2).mounted("timeo=6"), "16");
    cluster.node(2).run("truncate -s 24M /mfs/n2/data/f");
    let read = "dd if=/mfs/n2/data/f of=/dev/null bs=1M count=1 iflag=direct skip={}";
    cluster.node(1).run(&format!("seq 0 23 | xargs -P 24 -I {{}} {read}"));
    let abandoned = &cluster.node(1).mount_figures()["mfs_client_requests_abandoned_total"];
    assert_eq!(abandoned["Read"].as_u64().unwrap_or(0), 0);
}

#[test]
#[ignore = "make test-long"]
fn a_recall_waits_for_stores_that_take_long_to_come_home() {
    let cluster = linked(Setup::nodes(3), "16");
    cluster.node(2).run("truncate -s 14M /mfs/n2/data/f");
    let program = "import mmap, os, sys
pages = mmap.mmap(os.open('/mfs/n2/data/f', os.O_RDWR), 0)
pages[:] = pages[:].replace(bytes(1), b'x')
print('begun', flush=True); sys.stdin.readline()";
    cluster.node(1).run_paused(program, &[], || {
        assert_eq!(cluster.node(3).run("tr -cd x </mfs/n2/data/f | wc -c"), (14 << 20).to_string());
    });
    assert_recalls_answered(&cluster);
    let writes = &cluster.node(1).mount_figures()["mfs_client_requests_sent_total"]["Write"];
    assert!(writes.as_u64().expect("a number") < 100, "{writes} for 3,584 pages");
}

/// They take 25 s, which nobody else would be let wait. The home counts whole messages, so each takes well under its patience.
#[test]
#[ignore = "make test-long"]
fn stores_that_nobody_waits_for_take_their_time_after_a_cut() {
    let cluster = Setup::nodes(2).up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    n2.run("truncate -s 12M /data/f");
    let program = "import fcntl, mmap, os
f = os.open('/mfs/n2/data/f', os.O_RDWR); fcntl.flock(f, fcntl.LOCK_EX)
pages = mmap.mmap(f, 0); pages[:] = pages[:].replace(bytes(1), b'x')
print('begun', flush=True); input(); os.fsync(f)";
    n1.run_paused(program, &[], || {
        slow_down(n1, "4");
        crate::overtaking::cut(n2);
    });
    assert_eq!(n2.run("ls /data; tr -cd x </data/f | wc -c"), format!("f\n{}", 12 << 20));
    assert_recalls_answered(&cluster);
}

#[test]
fn little_is_kept_back_for_a_slow_home() {
    let cluster = linked(Setup::nodes(2), "8");
    let program = "import os, sys
f = os.open('/mfs/n2/data/f', os.O_WRONLY | os.O_CREAT)
for _ in range(9): os.write(f, bytes(1 << 20))
print('begun', flush=True); sys.stdin.readline()";
    cluster.node(1).run_paused(program, &[], || {
        let come = cluster.node(2).path("/data/f").metadata().expect("it is there").len();
        assert!(come >= 7 << 20, "{come} bytes");
        assert_eq!(cluster.node(2).run("wc -c </data/f"), (9 << 20).to_string());
    });
    assert_recalls_answered(&cluster);
}
