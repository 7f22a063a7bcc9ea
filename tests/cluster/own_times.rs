//! Looking at a mapped file that this mount has changed: the kernel keeps its pages, and still learns what else is new.

use mfs_tests::{Cluster, Setup};

/// Maps a file of 400 pages, and loads them all.
const BEGIN: &str = "import ctypes, mmap, os
path, P = '/mfs/n2/data/d/f', 4096
f = os.open(path, os.O_RDWR); m = mmap.mmap(f, 0); m[:]
def write(): os.pwrite(f, b'w' * P, 0)
def store(): m[P] ^= 1; m.flush()
";

fn cluster() -> Cluster {
    let cluster = Setup::nodes(2).up();
    cluster.node(2).run("mkdir /data/d && head -c 1600k /dev/zero | tr '\\0' . >/data/d/f");
    cluster
}

fn run(cluster: &Cluster, program: &str) -> String {
    cluster.node(1).run(&format!("python3 -I -c \"{BEGIN}{program}\""))
}

#[test]
fn it_is_not_fetched_again_and_has_the_time_of_its_home() {
    let cluster = cluster();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    for (change, looked_at) in [("write", "f"), ("store", "f"), ("store", "path")] {
        let before = n1.sent("Read");
        let program = format!(
            "for _ in range(60): {change}(); time = os.stat({looked_at}).st_mtime_ns; m[399 * P]\nprint(time)"
        );
        assert_eq!(run(&cluster, &program), n2.run("date -r /data/d/f +%s%N"));
        let reads = n1.sent("Read") - before;
        assert!(reads < 50, "{change} and look at {looked_at}, 60 times: {reads}");
    }
}

/// access(2) is answered by the kernel alone.
#[test]
fn a_new_mode_or_owner_counts_though_the_last_change_was_made_here() {
    let cluster = cluster();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    let program = format!(
        "{BEGIN}os.setresuid(1000, 0, 0); write(); os.fstat(f); before = os.access(path, os.R_OK)
print('begun', flush=True); input()
write(); os.fstat(f); print(before, os.access(path, os.R_OK))"
    );
    for change in ["chmod 0", "chown 1001"] {
        n2.run("chown 1000 /mfs/n2/data/d/f && chmod 600 /mfs/n2/data/d/f");
        let change = || drop(n2.run(&format!("{change} /mfs/n2/data/d/f")));
        assert_eq!(n1.run_paused(&program, &[], change), "True False");
    }
}

/// The kernel has other pages for each place, and frees only those of the place at which the hole is made.
#[test]
fn a_hole_that_is_made_at_another_place_of_a_bind_mount_is_seen_after_a_look() {
    let cluster = cluster();
    cluster.node(2).run("mkdir /data/bound && mount --bind /data/d /data/bound");
    let program = "
other = os.open('/mfs/n2/data/bound/f', os.O_RDWR)
assert ctypes.CDLL(None).fallocate(other, 3, ctypes.c_long(7 * P), ctypes.c_long(P)) == 0
write(); os.fstat(f); print(m[7 * P])";
    assert_eq!(run(&cluster, program), "0");
}
