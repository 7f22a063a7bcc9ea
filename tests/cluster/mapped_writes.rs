//! Files that are read through a mapping and changed by system calls, as by LMDB, bbolt and SQLite with `mmap_size`.

use std::time::Duration;

use mfs_tests::{Cluster, Setup, pause};

/// Maps a file of 400 pages of zeros, and loads them all.
const BEGIN: &str = "import ctypes, errno, mmap, os, threading
path, P = '/mfs/n2/data/f', 4096
f = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC); os.ftruncate(f, 400 * P)
m = mmap.mmap(f, 0); m[:]
def put(page, byte): os.pwrite(f, bytes([byte]) * P, page * P)
";

fn run(cluster: &Cluster, program: &str) {
    cluster.node(1).run(&format!("python3 -I -c \"{BEGIN}{program}\""));
}

#[test]
fn what_is_written_goes_home_together_and_is_not_fetched_again() {
    let cluster = Setup::nodes(2).up();
    run(&cluster, "for page in range(0, 400, 2): put(page, 120); assert m[page * P] == 120");
    let sent = ["Write", "Read"].map(|kind| cluster.node(1).sent(kind));
    assert!(sent.iter().all(|count| *count < 100), "of 200: {sent:?}");
    assert_eq!(cluster.node(2).run("tr -dc x </data/f | wc -c"), (200 * 4096).to_string());
}

#[test]
fn what_is_changed_otherwise_after_it_is_loaded() {
    let cluster = Setup::nodes(2).up();
    for change in [
        "os.pwrite(f, bytes(1), 7 * P + 9)",
        "os.ftruncate(f, 0); os.ftruncate(f, 400 * P)",
        "os.open(path, os.O_RDWR | os.O_TRUNC); put(399, 1)",
        "ctypes.CDLL(None).fallocate(f, 3, ctypes.c_long(7 * P), ctypes.c_long(P))",
        "m[7 * P + 9] = 0; m.flush(); m.madvise(mmap.MADV_DONTNEED); os.posix_fadvise(f, 0, 0, os.POSIX_FADV_DONTNEED)",
    ] {
        // Else the kernel would read more than was written.
        run(
            &cluster,
            &format!("m.madvise(mmap.MADV_RANDOM); put(7, 1); {change}; assert m[7 * P + 9] == 0"),
        );
    }
}

#[test]
fn others_see_it_at_once_and_what_they_write_over_it_is_loaded() {
    let cluster = Setup::nodes(3).up();
    let program = format!(
        "{BEGIN}m.madvise(mmap.MADV_RANDOM); put(0, 120); print('begun', flush=True); input(); print(m[:4])"
    );
    for (other, file) in [(3, "/mfs/n2/data/f"), (2, "/data/f")] {
        let write = || {
            assert_eq!(cluster.node(other).run(&format!("head -c 4 {file}")), "xxxx");
            cluster.node(3).run("printf yy 1<>/mfs/n2/data/f");
        };
        assert_eq!(cluster.node(1).run_paused(&program, &[], write), "b'yyxx'");
    }
}

#[test]
#[ignore = "make test-long"]
fn a_writer_loads_what_he_wrote_while_another_process_loads_that_page() {
    let program = "
if not os.fork():
    while not m[0]: m[7 * P]
    os._exit(0)
try:
    for n in range(1000): put(7, n % 251); assert m[7 * P] == n % 251, n
finally: put(0, 1); os.wait()";
    run(&Setup::nodes(2).up(), program);
}

#[test]
fn who_lengthens_it_on_a_full_disk_is_told_by_that_write() {
    let cluster = Setup::nodes(2).up();
    cluster
        .node(2)
        .run("mount -t tmpfs -o size=64k small /data && head -c 64k /dev/zero >/data/all");
    let program = "
try: put(400, 1)
except OSError as error: assert error.errno == errno.ENOSPC
else: assert False";
    run(&cluster, program);
}

#[test]
fn what_was_stored_goes_home_together_when_it_gets_another_length() {
    let cluster = Setup::nodes(2).up();
    run(&cluster, "m[:] = b'x' * len(m); m.resize(800 * P); assert m[399 * P] == 120");
    let writes = cluster.node(1).sent("Write");
    assert!(writes < 200, "of 400 pages: {writes}");
    assert_eq!(cluster.node(2).run("tr -dc x </data/f | wc -c"), (400 * 4096).to_string());
}

/// Beside a local writer a page comes without a lease. The kernel lets go of it by itself before the mount has it dropped.
#[test]
fn a_byte_is_stored_that_an_earlier_copy_of_its_page_had() {
    let cluster = Setup::nodes(2).up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    n1.run("mkfifo /run/mfs/go-on && umount /mfs && MFS_FAIL=drop=hold mount -t mfs mfs /mfs");
    n2.run("mkfifo /run/go; (printf A; cat /run/go) >/data/f 2>&1 & until test -s /data/f; do sleep 0.01; done");
    let program = "import mmap, os
f = os.open('/mfs/n2/data/f', os.O_RDWR); there = mmap.mmap(f, 0); first = there[:1]
print('begun', flush=True); input()
there.madvise(mmap.MADV_DONTNEED); os.posix_fadvise(f, 0, 0, os.POSIX_FADV_DONTNEED)
print(first, there[:1]); there[:1] = first; there.flush()
open('/run/mfs/go-on', 'w').close()";
    let seen = n1.run_paused(program, &[], || {
        n2.run(": >/run/go; printf B 1<>/data/f");
        pause(Duration::from_secs(1));
    });
    assert_eq!((&*seen, &*n2.run("cat /data/f")), ("b'A' b'B'", "A"));
}
