//! What a mount has kept when the mfsd of its home is killed, or its connection cut: nothing that is done afterwards gets ahead of it.

use std::time::Duration;

use mfs_tests::{Node, Setup, eventually};

const LONG: Duration = Duration::from_secs(60);

pub(super) fn restart(node: Node<'_>) {
    node.kill_daemon();
    node.start();
}

pub(super) fn cut(node: Node<'_>) {
    node.run("ss -K -H -t state established");
}

/// As of tmpfile(3).
#[test]
fn a_file_that_never_had_a_name_while_it_was_stored_into_is_no_conflict() {
    let cluster = Setup::nodes(2).up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    // With O_SYNC it is not leased before it is mapped.
    let program = "import mmap, os
f = os.open('/mfs/n2/data/f', os.O_RDWR | os.O_CREAT | os.O_SYNC); os.unlink('/mfs/n2/data/f'); os.ftruncate(f, 4)
m = mmap.mmap(f, 0); m[:] = b'mine'
print('begun', flush=True); input()
os.fsync(f); print(os.pread(f, 4, 0))";
    assert_eq!(n1.run_paused(program, &[], || restart(n2)), "b'mine'");
    assert_eq!(n2.run("ls /data"), "");
}

/// What all files hold after n2 has made a `call`, which takes a message of this `kind`, while n1 has yet to write back
/// after a `mishap` at their home.
fn after(mishap: fn(Node<'_>), call: &str, kind: &str) -> String {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    n3.run("printf ........ >/data/f; touch /data/g; echo >/data/.h");
    for node in [n1, n2] {
        node.run("mkfifo /run/mfs/go-on && umount /mfs && MFS_FAIL=drop=hold mount /mfs");
    }
    // With its mapping n2 does not settle either. Else it would wait as it looks up the name.
    let other = format!(
        "import mmap, os; os.chdir('/mfs/n3/data'); f = os.open('f', os.O_WRONLY | os.O_SYNC)
m = mmap.mmap(os.open('.h', os.O_RDWR), 0); m[0]
print('begun', flush=True); input(); {call}"
    );
    let storer = "import mmap, os; f = os.open('/mfs/n3/data/f', os.O_RDWR)
m = mmap.mmap(f, 0); m[4:] = b'mine'
print('begun', flush=True); input(); os.fsync(f)";
    let has_called = || n2.sent(kind) > 0;
    std::thread::scope(|scope| {
        let (happened, has_happened) = std::sync::mpsc::channel::<()>();
        let meanwhile = || {
            mishap(n3);
            drop(happened);
            eventually("the call is on its way", LONG, has_called);
            // Time for it to be done, if it does not wait.
            n1.run("sleep 1; echo >/run/mfs/go-on");
            n2.run("echo >/run/mfs/go-on");
        };
        n2.run_paused(&other, &[], || {
            scope.spawn(|| n1.run_paused(storer, &[], meanwhile));
            let _ = has_happened.recv(); // it is dropped
        });
    });
    n3.run("cat /data/*")
}

#[test]
fn a_write_of_another_node_waits_for_what_was_stored() {
    assert_eq!(after(restart, "os.write(f, b'them')", "Write"), "themmine");
}

#[test]
fn so_it_does_after_a_cut() {
    assert_eq!(after(cut, "os.write(f, b'them')", "Write"), "themmine");
}

#[test]
fn so_does_what_takes_the_files_name() {
    assert_eq!(after(restart, "os.unlink('f')", "Unlink"), "");
    assert_eq!(after(restart, "os.rename('g', 'f')", "Rename"), "");
}

#[test]
fn a_name_of_before_may_become_a_directory() {
    let cluster = Setup::nodes(2).up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    n2.run("touch /data/name /data/other");
    n1.run("stat /mfs/n2/data/name");
    n2.kill_daemon();
    n2.run("rm /data/name && mkdir -p /data/name/below && echo new >/data/other");
    n2.start();
    // Data is read when the mount has settled.
    n1.run("cat /mfs/n2/data/other && stat /mfs/n2/data/name/below");
}

#[test]
fn a_reader_waits_for_what_could_not_be_written_while_the_home_was_away() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    // So much that it takes longer than the question of who reads its end.
    n3.run("truncate -s 16M /data/f");
    n2.run("umount /mfs && mount -t mfs -o hard mfs /mfs");
    // The pages stay for stores after the kill: the kernel may write back at any moment what is stored before.
    n1.run("mkfifo /run/mfs/go-on && umount /mfs && MFS_FAIL=drop=hold mount /mfs");
    let storer = "import mmap, os; m = mmap.mmap(os.open('/mfs/n3/data/f', os.O_RDWR), 0); m[:]
print('begun', flush=True); input(); m[:] = b'x' * len(m)";
    n1.run_paused(storer, &[], || n3.kill_daemon());
    n1.run("echo >/run/mfs/go-on && grep 'are kept here' /run/mfs/mfs-fuse.log");
    std::thread::scope(|scope| {
        scope.spawn(|| n3.start());
        assert_eq!(n2.run("tail -c 4 /mfs/n3/data/f"), "xxxx");
    });
}

/// With many files the kernel takes as long to be told as it is made to here.
#[test]
fn after_a_cut_a_change_waits_until_the_kernel_has_forgotten_attributes() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    n2.run("install -m 644 /dev/null /data/f");
    n3.run("stat /mfs/n2/data/f");
    let slowly = ["tell=lag"; 8].join(",");
    n1.run(&format!("umount /mfs && MFS_FAIL={slowly} mount -t mfs mfs /mfs"));
    let program = "import os
f = os.open('/mfs/n2/data/f', os.O_PATH); os.fstat(f); print('begun', flush=True); input()
print(oct(os.fstat(f).st_mode))";
    let mode = n1.run_paused(program, &[], || {
        cut(n1);
        n3.run("chmod 600 /mfs/n2/data/f");
    });
    assert_eq!(mode, "0o100600");
    n1.run("grep -q 'fail point tell' /run/mfs/mfs-fuse.log");
}
