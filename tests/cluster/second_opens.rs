//! A file that one user has open for writing, and opens again: in another way, or to read it.

use std::time::Duration;

use mfs_tests::{Cluster, Setup, eventually};

use crate::images::with_devices;
use crate::overtaking::restart;

const LIMIT: Duration = Duration::from_secs(90);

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
write(second, bytes(64 << 10)); reader = open('f', O_RDONLY)
print(fails(write, second, b'x'), fails(pwrite, second, b'x', 0), fails(fsync, first), fails(fsync, reader))";
    assert_eq!(run(&cluster, program), "ENOSPC None ENOSPC ENOSPC");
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

/// As git index-pack does.
#[test]
fn a_reader_beside_the_writer_takes_few_messages() {
    let cluster = Setup::nodes(2).up();
    let sent = || cluster.node(1).sent("Read") + cluster.node(1).sent("Write");
    for program in [
        "data = urandom(1 << 20); write(first, data); f = open('f', O_RDONLY)
for n in range(1000): at = n * 7919 % 1024 << 10; assert pread(f, 99, at) == data[at:at + 99]",
        "f = open('f', O_RDONLY | O_NONBLOCK)
for n in range(1000): write(first, b'%d' % n); assert read(f, 99) == b'%d' % n",
    ] {
        let before = sent();
        run(&cluster, program);
        assert!(sent() - before < 300, "{program}: {} for 1000", sent() - before);
    }
}

#[test]
fn a_reader_beside_the_writer_has_an_open_of_his_own() {
    let cluster = Setup::nodes(2).up();
    cluster.node(2).run("chmod 777 /data");
    for program in [
        "import mmap; assert mmap.mmap(f, 0, prot=mmap.PROT_READ)[:] == b'text'",
        "write(first, b's'); assert lseek(f, 0, SEEK_END) == 5; ftruncate(first, 1); assert pread(f, 9, 0) == b't'",
        "fcntl.flock(first, fcntl.LOCK_EX); assert fails(fcntl.flock, f, fcntl.LOCK_SH | fcntl.LOCK_NB) == 'EAGAIN'",
        "setuid(1000); open('g', O_RDWR | O_CREAT, 0o200); assert fails(open, 'g', O_RDONLY) == 'EACCES'",
        // All of them are told at once, and wait for the lock to be.
        "fcntl.flock(first, fcntl.LOCK_EX); [open('f', O_RDONLY) for _ in range(200)]; ftruncate(first, 1)
write(first, b's'); fsync(first); assert read(f, 9) == b't' + bytes(3) + b's'",
        // Nobody writes it any more.
        "pwrite(first, b'#!/bin/true', 0); fchmod(first, 0o755); close(first); assert system('./f') == 0",
    ] {
        run(&cluster, &format!("write(first, b'text'); f = open('f', O_RDONLY)\n{program}"));
    }
    assert_eq!(cluster.node(2).daemon_figures()["mfs_server_recalls_unanswered_total"], 0);
}

#[test]
fn closing_the_reader_ends_the_locks_of_its_process() {
    let cluster = Setup::nodes(2).up();
    let take = "python3 -Ic \"import fcntl; fcntl.lockf(open('/data/f', 'w'), fcntl.LOCK_EX | fcntl.LOCK_NB)\"";
    // The second has the home told of the lock.
    for then in ["", "fcntl.fcntl(first, fcntl.F_GETLK, bytes(32))"] {
        let program = format!(
            "f = open('f', O_RDONLY); fcntl.lockf(first, fcntl.LOCK_EX)\n{then}\nclose(f); pause()"
        );
        run_paused(&cluster, &program, || drop(cluster.node(2).run(take)));
    }
}

#[test]
fn the_reader_sees_what_others_write_and_outlives_writer_name_and_permissions() {
    let cluster = Setup::nodes(2).up();
    let n2 = cluster.node(2);
    n2.run("chmod 777 /data");
    for (change, restarts, expected) in [
        ("echo new >>g; chmod 0 g", true, "b'oldnew\\n'"),
        ("echo new >>g; rm g", false, "b'oldnew\\n'"),
        // These do not open it, so the mount hears nothing.
        ("chmod 0 g; rm g", false, "b'old'"),
    ] {
        let program = "setuid(1000); fails(unlink, 'g'); w = open('g', O_RDWR | O_CREAT, 0o444); write(w, b'old')
f = open('g', O_RDONLY); assert pread(f, 9, 0) == b'old'; pause()
seen = pread(f, 9, 0); close(w)
import time; time.sleep(0.3); assert pread(f, 9, 0) == seen; print(seen)";
        let said = run_paused(&cluster, program, || {
            n2.run(&format!("cd /data; {change}"));
            if restarts {
                restart(n2);
            }
        });
        assert_eq!(said, expected, "{change}");
    }
}

#[test]
fn connections_of_one_process_to_a_database_take_few_messages() {
    let cluster = Setup::nodes(2).up();
    let program = "import sqlite3
pool = [sqlite3.connect('db', isolation_level=None)]
pool[0].execute('create table t as select 1')
pool += [sqlite3.connect('db') for _ in range(2)]
print(sum(pool[n % 3].execute('select * from t').fetchall()[0][0] for n in range(300)))";
    assert_eq!(run(&cluster, program), "300");
    let sent = ["SetLock", "Read"].map(|operation| cluster.node(1).sent(operation));
    assert!(sent.iter().sum::<u64>() < 300, "{sent:?}");
}

#[test]
fn ranges_that_are_locked_through_one_open_at_the_home_keep_their_holders() {
    let cluster = Setup::nodes(2).up();
    let begin = "import struct
def lock(f): return fails(fcntl.lockf, f, fcntl.LOCK_EX | fcntl.LOCK_NB, 1)
def own(f): return fails(fcntl.fcntl, f, fcntl.F_OFD_SETLK, struct.pack('hhqqq', fcntl.F_WRLCK, 0, 0, 1, 0))
def child(work): return waitpid(fork() or _exit(work() == 'EAGAIN'), 0)[1] != 0
";
    for program in [
        "lock(first); f = open('f', O_RDWR); assert lock(f) is None and own(f) == 'EAGAIN'",
        "lock(first); f = open('f', O_RDWR); assert child(lambda: lock(f)) and child(lambda: lock(open('f', O_RDWR)))",
        "f = open('f', O_RDWR); lock(first); lock(f); close(f); assert not child(lambda: lock(first))",
        "lock(first); f = open('f', O_RDWR); close(first); assert own(f) is None and own(open('f', O_RDWR)) == 'EAGAIN'",
    ] {
        run(&cluster, &format!("{begin}{program}"));
    }
    let take = "python3 -Ic \"import fcntl; fcntl.lockf(open('/data/f', 'a'), fcntl.LOCK_EX | fcntl.LOCK_NB)\"";
    let program =
        format!("{begin}lock(first); f = open('f', O_RDWR); close(first); lock(f); pause()");
    run_paused(&cluster, &program, || {
        let n2 = cluster.node(2);
        assert!(n2.refused(take).contains("BlockingIOError"));
        restart(n2);
        assert!(
            cluster
                .node(1)
                .refused(&take.replace("/data", "/mfs/n2/data"))
                .contains("BlockingIOError")
        );
    });
}

#[test]
fn the_reader_keeps_a_file_without_a_name_whose_writer_has_closed_it_during_a_cut() {
    let cluster = Setup::nodes(2).mounted("dfsa=1,timeo=1").up();
    let n1 = cluster.node(1);
    let program = "import os.path, time
def wait_for(name):
    while not os.path.exists(name): time.sleep(0.05)
write(first, b'text'); fsync(first); f = open('f', O_RDONLY); unlink('f'); print('begun', flush=True)
wait_for('/tmp/cut'); fails(close, first); mknod('/tmp/closed'); input(); print(read(f, 9))";
    let said = run_paused(&cluster, program, || {
        n1.partition();
        n1.run("touch /tmp/cut; until test -e /tmp/closed; do sleep 0.05; done; sleep 3");
        n1.heal();
        eventually("the home is back", LIMIT, || {
            n1.try_run("mkdir -p /mfs/n2/data/d").status.success()
        });
    });
    assert_eq!(said, "b'text'");
}
