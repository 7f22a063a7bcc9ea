//! Mapped files whose pages the kernel drops again and again, as those of gdbm and Tokyo Cabinet: the mount has copies.

use mfs_tests::{Cluster, Setup};

/// Maps a file of 100 pages, and has it read so often that it is copied.
const BEGIN: &str = "import ctypes, mmap, os, random
path, P = '/mfs/n2/data/f', 4096
f = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC); os.ftruncate(f, 100 * P)
def anew(): return mmap.mmap(f, 0)
for _ in range(4): anew()[:]
";

fn run(cluster: &Cluster, program: &str) {
    cluster.node(1).run(&format!("python3 -I -c \"{BEGIN}{program}\""));
}

fn fetched(cluster: &Cluster) -> u64 {
    cluster.node(1).mount_figures()["mfs_client_read_bytes_total"].as_u64().expect("a count")
}

/// Without copies each step would fetch it.
#[test]
#[ignore = "make test-long"]
fn a_file_that_grows_by_200_steps_is_fetched_a_few_times() {
    let cluster = Setup::nodes(2).up();
    for grow in ["os.ftruncate(f, size + 5000)", "os.pwrite(f, bytes(5000), size)"] {
        let before = fetched(&cluster);
        let program = format!(
            "for step in range(200):
    size = os.fstat(f).st_size; {grow}; os.pwrite(f, b'head', 0)
    with anew() as m: assert m[:].count(b'x') == 2 * step; m[9 + step * 1000] = m[size] = 120"
        );
        run(&cluster, &program);
        let times = (fetched(&cluster) - before) / (100 * 4096 + 100 * 5000);
        assert!(times < 30, "by {grow}: {times} times");
        assert_eq!(cluster.node(2).run("tr -dc x </data/f | wc -c"), "400");
    }
}

#[test]
#[ignore = "make test-long"]
fn whatever_is_done_here_it_has_the_bytes_of_a_local_file() {
    let program = "
dice, own = random.Random(1), os.memfd_create('own'); os.ftruncate(own, 100 * P)
def store(f):
    with mmap.mmap(f, 0) as m: m[at:at + len(data)] = data[:size - at]
def store_and_cut(f):
    with mmap.mmap(f, 0) as m: m[at] = m[0] = data[0]; os.ftruncate(f, at + 1); os.ftruncate(f, size)
def store_and_write(f):
    with mmap.mmap(f, 0) as m: m[at] = data[-1]; os.pwrite(f, data, max(0, at - 9))
def punch(f): assert ctypes.CDLL(None).fallocate(f, 3, ctypes.c_long(at), ctypes.c_long(len(data))) == 0
def empty(f): os.close(os.open(f'/proc/self/fd/{f}', os.O_RDWR | os.O_TRUNC)); os.ftruncate(f, size)
def write(f): os.pwrite(f, data, at)
def write_pages(f): os.pwrite(f, data, at // P * P)
def append(f): os.pwrite(f, data, size)
def lengthen(f): os.ftruncate(f, size + len(data))
def shorten(f): os.ftruncate(f, max(P, size - len(data)))
often = [store, store, store_and_cut, store_and_write, write, write_pages, append, lengthen, shorten, shorten]
for step in range(1000):
    size = os.fstat(own).st_size
    at, data = dice.randrange(size), dice.randbytes(dice.choice([1, P, 3 * P + 7]))
    change = dice.choice(often * 4 + [punch, empty]); change(own); change(f)
    assert anew()[:] == os.pread(own, 1 << 24, 0), (step, change)
os.fsync(f); open('/mfs/n2/data/own', 'wb').write(os.pread(own, 1 << 24, 0))";
    let cluster = Setup::nodes(2).up();
    run(&cluster, program);
    cluster.node(2).run("cmp /data/f /data/own");
}

#[test]
fn what_others_write_is_loaded() {
    let cluster = Setup::nodes(3).up();
    let program = format!(
        "{BEGIN}anew()[:4] = b'xxxx'; anew()[:]; print('begun', flush=True); input(); print({{anew()[:4] for _ in range(4)}})"
    );
    for other in [3, 2] {
        let write = || drop(cluster.node(other).run("printf yy 1<>/mfs/n2/data/f"));
        assert_eq!(cluster.node(1).run_paused(&program, &[], write), "{b'yyxx'}", "n{other}");
    }
}

#[test]
fn a_store_that_found_no_room_at_home_is_not_loaded_again() {
    let cluster = Setup::nodes(2).up();
    cluster
        .node(2)
        .run("mount -t tmpfs -o size=64k small /data && head -c 64k /dev/zero >/data/all");
    let program = "
try: m = anew(); m[0] = 1; m.flush(); os.fsync(f)
except OSError: m.madvise(mmap.MADV_DONTNEED); os.posix_fadvise(f, 0, 0, os.POSIX_FADV_DONTNEED); assert m[0] == 0
else: assert False";
    run(&cluster, program);
}
