//! A mount opens its own files to have the kernel read ahead in them, and its directories to prime it: that keeps it neither from going nor from dying.

use std::time::Duration;

use mfs_tests::{Setup, eventually};

const LONG: Duration = Duration::from_secs(60);

/// Reads so many pages all over the file `f`; from the 32nd on it is preloaded.
fn read(pages: usize) -> String {
    let program = format!(
        "import os; f = os.open('f', os.O_RDONLY); os.posix_fadvise(f, 0, 0, os.POSIX_FADV_RANDOM)\n\
        for at in (n * 2654435761 % 4096 for n in range({pages})): assert int(os.pread(f, 15, at << 12)) == at << 8"
    );
    format!("timeout 60 python3 -c \"{program}\"")
}

#[test]
fn a_mount_that_preloads_can_be_unmounted_detached_and_killed() {
    let cluster = Setup::nodes(2).up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    n2.run(
        "seq -f %015.0f 0 1048575 >/data/f && mkdir /data/d && cd /data/d && seq 500 | xargs touch",
    );
    n1.run("du /mfs/n2/data/d && umount /mfs && mount /mfs");
    n1.run(&format!("(cd /mfs/n2/data && {}) && umount /mfs && mount /mfs", read(32)));
    // It does not find itself at its place any more.
    n1.run(&format!("cd /mfs/n2/data && umount -l /mfs && du d && {}", read(4_096)));
    n1.run("MFS_FAIL=preload=kill mount /mfs");
    let said = n1.refused(&format!("cd /mfs/n2/data && {}", read(4_096)));
    assert!(said.contains("Errno"), "it has waited for the dead: {said}");
    assert!(n1.refused("ls /mfs").contains("not connected"));
}

#[test]
fn a_mount_with_little_memory_fetches_little_of_a_large_file() {
    const PAGES: u64 = 4_000;
    let cluster = Setup::nodes(2).up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    n2.run("truncate -s 512M /data/f");
    // The limit is only said: the machine may have its controller of memory elsewhere.
    n1.run(
        "mkdir /run/group && mount -t cgroup2 none /run/group && mount -t tmpfs none /run/group && cd /run/group && \
         echo 268435456 >memory.max && echo anon 0 >memory.stat && umount /mfs && mount /mfs",
    );
    n1.run(&format!(
        "python3 -c \"import os, random; random.seed(1); f = os.open('/mfs/n2/data/f', os.O_RDONLY)\n\
         os.posix_fadvise(f, 0, 0, os.POSIX_FADV_RANDOM)\n\
         for page in random.sample(range(1 << 17), {PAGES}): os.pread(f, 4096, page << 12)\""
    ));
    let read = n2.daemon_figures()["mfs_server_read_bytes_total"].as_u64().expect("a number");
    assert!(read < 2 * (PAGES << 12), "{read} bytes");
}

/// The kernel would take that name only when its lookup is answered, which may wait for the priming itself; and the mount would be
/// busy until then.
#[test]
fn priming_passes_over_a_name_that_another_thread_waits_for() {
    let cluster = Setup::nodes(2).up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    n2.run("mkfifo /run/mfs/go-on && mkdir /data/d && cd /data/d && seq 1000 | xargs touch");
    n2.kill_daemon();
    // After that of `d`; `data` is listed.
    n2.start_failing("reply:Lookup@2=hold");
    eventually("n2 gives leases", LONG, || {
        n1.try_run("ls /mfs/n2 && mfs why /mfs/n2 --json").stdout.contains("directory")
    });
    let line = "cd /mfs/n2/data/d && touch /tmp/there && stat 1000 >/dev/null";
    let mut waiting = n1.command("sh").args(["-c", line]).spawn().expect("it starts");
    eventually("its lookup is held", LONG, || {
        n2.run("cat /run/mfs/mfsd.log").contains("fail point")
    });
    assert!(n1.path("/tmp/there").exists(), "another lookup is held");
    n1.run("cd /mfs/n2/data/d && stat $(seq 999) >/dev/null");
    let threads = "cat /proc/$(pgrep -xo mount.mfs)/task/*/comm";
    eventually("priming has ended", LONG, || {
        let names = n1.try_run(threads);
        names.status.success() && !names.stdout.contains("mfs-ahead")
    });
    n2.run("echo >/run/mfs/go-on");
    assert!(waiting.wait().expect("it is a child").success());
}
