//! A file that one user has open for writing several times, and not each time in the same way.

use mfs_tests::{Cluster, Setup};

use crate::images::with_devices;
use crate::overtaking::restart;

/// Holds a new file as mkstemp(3) does.
const BEGIN: &str = "import errno, fcntl
from os import *
chdir('/mfs/n2/data')
def fails(call, *arguments):
    try: call(*arguments)
    except OSError as error: return errno.errorcode[error.errno]
def pause(): print('begun', flush=True); input()
fails(unlink, 'f'); first = open('f', O_RDWR | O_CREAT | O_EXCL, 0o644)
";

fn run(cluster: &Cluster, program: &str) -> String {
    cluster.node(1).run(&format!("python3 -I -c \"{BEGIN}{program}\""))
}

fn run_paused(cluster: &Cluster, program: &str, meanwhile: impl FnOnce()) -> String {
    cluster.node(1).run_paused(&format!("{BEGIN}{program}"), &[], meanwhile)
}

#[test]
fn what_is_written_goes_home_together() {
    for setup in [Setup::nodes(2), Setup::nodes(2).mfs_only()] {
        let cluster = setup.up();
        for opens in [
            "f = open('f', O_WRONLY | O_TRUNC)",
            "f = open('f', O_RDWR)",
            "f = first; open('f', O_WRONLY | O_DSYNC)",
            "close(first); open('f', O_WRONLY | O_TRUNC); f = open('f', O_WRONLY)",
        ] {
            let before = cluster.node(1).sent("Write");
            run(&cluster, &format!("{opens}\nfor _ in range(300): write(f, bytes(10))"));
            let sent = cluster.node(1).sent("Write") - before;
            assert!(sent < 100, "{opens}: {sent} of 300");
            assert_eq!(cluster.node(2).run("wc -c </mfs/n2/data/f"), "3000");
        }
    }
}

#[test]
fn each_open_does_what_its_own_flags_and_rights_say() {
    let cluster = Setup::nodes(2).up();
    cluster.node(2).run("chmod 777 /data");
    for program in [
        "write(first, b'long'); write(open('f', O_WRONLY | O_TRUNC), b'x'); assert pread(first, 9, 0) == b'x'",
        "utime('f', (1, 1)); open('f', O_WRONLY | O_TRUNC); assert stat('f').st_mtime > 1",
        "assert fails(read, open('f', O_WRONLY), 1) == 'EBADF'",
        "close(first); write(open('f', O_WRONLY), b'x'); assert read(open('f', O_RDWR), 9) == b'x'",
        "setuid(1000); open('g', O_RDWR | O_CREAT, 0o444); assert fails(open, 'g', O_WRONLY | O_TRUNC) == 'EACCES'",
        "setuid(1000); fchmod(open('h', O_RDWR | O_CREAT), 0o4700); open('h', O_WRONLY | O_TRUNC); assert stat('h').st_mode == 0o100700",
    ] {
        run(&cluster, program);
    }
}

#[test]
fn their_locks_exclude_each_other_also_without_a_name() {
    let program = "second = open('f', O_WRONLY | O_TRUNC); unlink('f')
def lock(f): return fails(fcntl.flock, f, fcntl.LOCK_EX | fcntl.LOCK_NB)
print(lock(second), lock(first), close(second), lock(first))";
    assert_eq!(run(&Setup::nodes(2).up(), program), "None EAGAIN None None");
}

#[test]
fn who_has_written_alone_and_closes_leaves_nobody_at_home_to_wait() {
    let cluster = Setup::nodes(2).up();
    let look = || assert_eq!(cluster.node(2).run("dd if=/data/f iflag=nonblock status=none"), "x");
    run_paused(&cluster, "f = open('f', O_WRONLY); write(f, b'x'); close(f); pause()", look);
}

/// cachestat(2), Linux 6.5, tells how many pages are not on the disk.
#[test]
fn what_is_changed_with_o_dsync_is_on_the_disk() {
    let cluster = Setup::nodes(2).up();
    let n2 = cluster.node(2);
    with_devices(n2, "mkfs.ext4 -q $image 16M; mount $image /data; echo small >/data/g");
    let pages =
        "python3 -Ic \"import ctypes, os; whole, seen = ((ctypes.c_uint64 * n)() for n in (2, 5))
assert ctypes.CDLL(None).syscall(451, os.open('/data/f', 0), whole, seen, 0) == 0
print(os.stat('/data/f').st_size, seen[1] + seen[2])\"";
    for change in ["write(f, b'123456')", "copy_file_range(open('g', 0), f, 6)"] {
        let program = format!("f = open('f', O_WRONLY | O_DSYNC); {change}; pause()");
        run_paused(&cluster, &program, || assert_eq!(n2.run(pages), "6 0", "{change}"));
    }
}

#[test]
fn what_may_be_a_failed_sync_is_told_once_through_each() {
    let cluster = Setup::nodes(2).up();
    cluster.node(2).run("mount -t tmpfs -o size=64k small /data");
    let program = "second = open('f', O_WRONLY | O_DSYNC)
write(second, bytes(64 << 10))
print(fails(write, second, b'x'), fails(pwrite, second, b'x', 0), fails(fsync, first))";
    assert_eq!(run(&cluster, program), "ENOSPC None ENOSPC");
}

#[test]
fn the_second_outlives_the_first_and_a_restart() {
    let cluster = Setup::nodes(2).up();
    let n2 = cluster.node(2);
    let program = "write(first, b'old'); f = open('f', O_WRONLY | O_TRUNC); close(first)
write(f, b'a'); pause(); write(f, b'b'); close(f)";
    run_paused(&cluster, program, || restart(n2));
    assert_eq!(n2.run("cat /data/*"), "ab");
}
