//! Reading for long through an open for writing, as Fortran programs and databases do: with `local = "mfs-only"` that is fetched
//! ahead. Elsewhere the lease would be in the way of processes at the home.

use std::time::Duration;

use mfs_tests::{Cluster, Setup, eventually};

const LONG: Duration = Duration::from_secs(60);

/// Each page of the file has its number.
const BEGIN: &str = "import fcntl, os, select, sys, time
f = os.open('/mfs/n2/data/f', os.O_RDWR)
def check(page): assert int(os.pread(f, 4096, page * 4096)) == page
";

/// Reads on from before the test is told until it answers; then prints the first bytes.
const READ_ON: &str = "
for page in range(100): check(page)
print('begun', flush=True)
while not select.select([sys.stdin], [], [], 0.002)[0]: os.pread(f, 3, 0); check(1)
print(os.pread(f, 3, 0).decode())";

fn with_file(setup: Setup) -> Cluster {
    let cluster = setup.up();
    cluster.node(2).run("printf '%4096d' $(seq 0 1999) >/data/f");
    cluster
}

#[test]
fn it_is_fetched_ahead_after_a_pause_and_for_longer_than_a_second() {
    let cluster = with_file(Setup::nodes(2).mfs_only());
    let n1 = cluster.node(1);
    let scan = "time.sleep(2)\nfor page in range(2000): check(page); time.sleep(0.003)";
    n1.run(&format!("python3 -I -c \"{BEGIN}{scan}\""));
    let sent = &n1.mount_figures()["mfs_client_requests_sent_total"];
    let count = |kind| sent[kind].as_u64().unwrap_or(0);
    assert!(count("Read") < 400 && count("Write") == 0, "{sent}");
    assert!((1..4).contains(&count("SetLock")), "the lease is not asked for each second: {sent}");
}

#[test]
fn what_others_write_meanwhile_is_read() {
    let cluster = with_file(Setup::nodes(3).mfs_only());
    for (writer, word) in [(2, "own"), (3, "far")] {
        let write = || drop(cluster.node(writer).run(&format!("printf {word} 1<>/mfs/n2/data/f")));
        let program = format!("{BEGIN}time.sleep(2){READ_ON}");
        assert_eq!(cluster.node(1).run_paused(&program, &[], write), word);
        cluster.node(1).run("printf '   ' 1<>/mfs/n2/data/f");
    }
}

#[test]
fn a_lock_of_the_reader_becomes_known_at_home() {
    let cluster = with_file(Setup::nodes(2).mfs_only());
    let program = format!("{BEGIN}fcntl.lockf(f, fcntl.LOCK_SH){READ_ON}");
    let line = "grep \"OFDLCK.*:$(stat -c %i /data/f) \" /proc/locks";
    cluster.node(1).run_paused(&program, &[], || {
        eventually("it is locked", LONG, || cluster.node(2).try_run(line).status.success());
    });
}

#[test]
fn elsewhere_it_keeps_nobody_out_who_does_not_wait() {
    let cluster = with_file(Setup::nodes(2));
    let n2 = cluster.node(2);
    let line = "! grep \"LEASE.*:$(stat -c %i /data/f) \" /proc/locks";
    cluster.node(1).run_paused(&format!("{BEGIN}{READ_ON}"), &[], || {
        eventually("the lease is over", LONG, || n2.try_run(line).status.success());
        n2.run("sleep 0.5; dd if=/data/f iflag=nonblock count=1");
    });
}
