//! A home that answers while its disk does not: threads of its mfsd are held where they would wait for that.

use std::process::Child;
use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually, pause};

const LONG: Duration = Duration::from_secs(60);

/// Nodes of which the second has an empty `/data/f`, and holds the first so many operations of a kind.
fn holding(setup: Setup, operation: &str, count: usize) -> Cluster {
    let cluster = setup.up();
    let home = cluster.node(2);
    home.run("touch /data/f && mkfifo /run/mfs/go-on");
    home.kill_daemon();
    home.start_failing(&vec![format!("apply:{operation}=hold"); count].join(","));
    eventually("n1 may keep writes back", LONG, || {
        let held = "exec 3>/mfs/n2/data/f; mfs why /mfs/n2/data/f --json";
        cluster.node(1).try_run(held).stdout.contains("behind")
    });
    // Its release comes after close(2); beside that open another one gets no lease.
    eventually("n2 has closed it", LONG, || home.daemon_figures()["mfs_server_opens"] == 0);
    cluster
}

fn begin(node: Node<'_>, line: &str) -> Child {
    let line = format!("cd /mfs/n2/data && {line}");
    node.command("sh").args(["-c", &line]).spawn().expect("it starts")
}

/// Does something when so many operations are held; then lets them go on.
fn while_held<T>(cluster: &Cluster, count: usize, then: impl FnOnce() -> T) -> T {
    eventually("they are held", LONG, || {
        cluster.node(2).run("cat /run/mfs/mfsd.log").matches("fail point apply").count() == count
    });
    let done = then();
    cluster.node(2).run("exec 3>/run/mfs/go-on; rm /run/mfs/go-on");
    done
}

fn succeeds(mut child: Child) -> bool {
    child.wait().expect("it is a child").success()
}

#[test]
fn a_long_sync_neither_fails_nor_keeps_others_from_its_file() {
    let cluster = holding(Setup::nodes(3).mounted("timeo=6"), "Sync", 1);
    let writer =
        begin(cluster.node(1), "dd if=/dev/zero of=f bs=1MB count=20 conv=fsync status=none");
    while_held(&cluster, 1, || {
        assert_eq!(cluster.node(3).run("wc -c </mfs/n2/data/f"), "20000000");
        pause(Duration::from_secs(8));
    });
    assert!(succeeds(writer));
}

#[test]
fn nobody_is_cut_off_for_a_write_that_its_home_holds_up() {
    let cluster = holding(Setup::nodes(3), "Write", 1);
    let writer = begin(cluster.node(1), "/bin/echo text >f");
    let reader = while_held(&cluster, 1, || {
        let reader = begin(cluster.node(3), "cat f | grep -q text");
        pause(Duration::from_secs(14));
        reader
    });
    assert_eq!(cluster.node(2).daemon_figures()["mfs_server_recalls_unanswered_total"], 0);
    assert!(succeeds(writer) && succeeds(reader));
}

#[test]
fn changes_that_stand_still_keep_nobody_from_reading() {
    let cluster = holding(Setup::nodes(2), "MakeDir", 24);
    cluster.node(2).run("cd /data && mkdir $(seq 30)");
    // All are looked up first.
    let makers =
        begin(cluster.node(1), "ls -R >/dev/null && seq 30 | xargs -P 30 -I {} mkdir {}/d");
    while_held(&cluster, 24, || assert_eq!(cluster.node(1).run("cat /mfs/n2/etc/hostname"), "n2"));
    assert!(succeeds(makers));
}

#[test]
fn direct_writes_within_a_file_need_not_wait_for_each_other() {
    let cluster = holding(Setup::nodes(2).mounted("hard,parallel_dio"), "Write", 2);
    cluster.node(2).run("dd if=/dev/zero of=/data/image bs=4k count=2 status=none");
    let write = "dd if=/bin/sh of=image bs=4k count=1 skip={} seek={} oflag=direct conv=notrunc status=none";
    let writers = begin(cluster.node(1), &format!("seq 0 1 | xargs -P 2 -I {{}} {write}"));
    while_held(&cluster, 2, || {});
    assert!(succeeds(writers));
    cluster.node(2).run("cmp -n 8192 /bin/sh /data/image");
}

#[test]
fn a_reader_waits_for_stores_whose_writing_has_timed_out() {
    let cluster = holding(Setup::nodes(3).mounted("timeo=2"), "Write", 1);
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    n2.run("truncate -s 1M /data/f");
    n3.run("umount /mfs && mount -t mfs -o hard mfs /mfs");
    let program = "import mmap, os
there = mmap.mmap(os.open('/mfs/n2/data/f', os.O_RDWR), 0); there[:5], there[-4:] = b'first', b'last'
print('begun', flush=True); input()";
    n1.run_paused(program, &[], || {
        let reader = begin(n3, "test \"$(tr -d '\\0' <f)\" = firstlast");
        while_held(&cluster, 1, || {
            eventually("n1 has given up waiting", LONG, || {
                n1.run("cat /run/mfs/mfs-fuse.log").contains("stored bytes are kept here")
            });
        });
        assert!(succeeds(reader));
    });
}
