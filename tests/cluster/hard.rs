//! Mounts with `hard`, whose home stands still while pages are to be written back: programs can be killed, and nothing is given up.

use std::time::Duration;

use mfs_tests::{Cluster, Setup, eventually, pause};

use crate::stopped::{BEGIN, await_hold, hold_at, while_stopped};

/// `write_back` returns when the kernel has its answers, and asks the mount for nothing else (sync_file_range(2)).
const MAPPED: &str = "
def write_back(): assert not ctypes.CDLL(None).sync_file_range(f, ctypes.c_long(0), ctypes.c_long(0), 7)
f = os.open('f', os.O_RDWR); there = mmap.mmap(f, 0); there[0]; there[-1]
";

fn with_file() -> Cluster {
    let cluster = Setup::nodes(3).mounted("hard,timeo=1").patient().up();
    cluster.node(2).run("printf %8192s | tr ' ' . >/data/f");
    cluster
}

/// What is not a dot in the files of n2, as n3 sees them.
fn stored(cluster: &Cluster) -> String {
    cluster.node(3).run("cat /mfs/n2/data/* | tr -d .")
}

#[test]
#[ignore = "make test-long"]
fn who_has_stored_can_be_killed_and_loses_nothing() {
    for waits in ["os.close(f)", "there.flush()", "os.fsync(f)", "time.sleep(60)"] {
        let cluster = with_file();
        let program = format!(
            "{MAPPED}pause()
def store(): there[:1] = b'a'; there[-1:] = b'z'; {waits}
killed(store); go_on()"
        );
        while_stopped(&cluster, &program);
        eventually("it is there", Duration::from_secs(30), || stored(&cluster) == "az");
    }
}

#[test]
fn the_last_of_many_stores_into_a_page_stays() {
    let cluster = with_file();
    let program = format!(
        "{MAPPED}pause()
for number in range(1000): there[:3] = b'%03d' % number; write_back()
go_on(); there.flush()"
    );
    while_stopped(&cluster, &program);
    assert_eq!(cluster.node(2).run("cat /data/* | tr -d ."), "999");
}

#[test]
fn stores_do_not_hang_behind_a_write_that_was_kept_back() {
    let cluster = with_file();
    let program = format!(
        "{MAPPED}os.pwrite(f, b'x', 4096); there[0]; pause()
os.pwrite(f, b'z', 4096); there[:1] = b'a'; write_back(); go_on(); os.fsync(f)"
    );
    while_stopped(&cluster, &program);
    assert_eq!(cluster.node(2).run("cat /data/* | tr -d ."), "az");
}

#[test]
fn what_is_read_afterwards_has_the_stores() {
    let cluster = with_file();
    let program = format!(
        "{MAPPED}pause()
for number in range(1000): there[:3] = b'%03d' % number; write_back()
there.madvise(mmap.MADV_DONTNEED); os.posix_fadvise(f, 0, 0, os.POSIX_FADV_DONTNEED); go_on()
assert there[:3] == b'999', there[:3]"
    );
    while_stopped(&cluster, &program);
}

#[test]
fn a_full_disk_is_told_though_the_kernel_has_had_its_answer() {
    let cluster = Setup::nodes(2).mounted("hard,timeo=1").patient().up();
    let n2 = cluster.node(2);
    n2.run("mount -t tmpfs -o size=64k small /data && truncate -s 8k /data/f");
    n2.run("head -c 64k /dev/zero >/data/rest");
    let program = format!(
        "{MAPPED}pause()
there[:1] = b'a'; write_back(); go_on()
assert (said(os.fsync, f), said(os.fsync, f)) == ({}, None)",
        libc::ENOSPC
    );
    while_stopped(&cluster, &program);
}

/// Beside a local process no page is leased, and the lock alone orders stores.
#[test]
fn a_lock_is_not_released_before_what_was_stored_under_it_is_written() {
    let cluster = with_file();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    hold_at(&cluster, "apply:Write");
    let storer = format!(
        "{BEGIN}f = os.open('f', os.O_RDWR); lockf(f, LOCK_EX); there = mmap.mmap(f, 0); there[:1] = b'a'
pause(); lockf(f, LOCK_UN)"
    );
    let local =
        "import fcntl; file = open('/data/f', 'r+b', 0); print('begun', flush=True); input()
fcntl.lockf(file, fcntl.LOCK_EX); print(file.read(1).decode())";
    std::thread::scope(|scope| {
        let seen = n2.run_paused(local, &[], || {
            scope.spawn(|| n1.run_paused(&storer, &[], || ()));
            await_hold(&cluster);
            scope.spawn(|| {
                // For longer than `timeo`.
                pause(Duration::from_secs(3));
                n2.run("echo >/run/mfs/go-on");
            });
        });
        assert_eq!(seen, "a");
    });
}

#[test]
fn timeo_is_not_waited_for_when_the_home_has_fallen_silent() {
    let cluster = Setup::nodes(2).mounted("hard,timeo=600").up();
    cluster.node(2).run("printf %8192s | tr ' ' . >/data/f");
    while_stopped(
        &cluster,
        &format!("{MAPPED}there[:1] = b'a'; pause(); write_back(); go_on(); there.flush()"),
    );
    assert_eq!(cluster.node(2).run("cat /data/* | tr -d ."), "a");
}
