//! Names that the kernel misses without asking.
//!
//! Not here: that each way to make one is seen (`coherence absences::`).

use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};

const LONG: Duration = Duration::from_secs(60);

/// Looks for twenty names fifty times.
const SEARCH: &str = "python3 -I -c \"import os
assert not any(os.path.exists(f'/mfs/n1/data/d/{n % 20}') for n in range(1000))\"";

fn count(node: Node<'_>, metric: &str) -> u64 {
    node.mount_figures()[metric].as_u64().expect("a count")
}

/// Searches until the kernel of a node does that by itself.
fn search(node: Node<'_>) {
    eventually("the kernel misses the names by itself", LONG, || {
        let before = count(node, "mfs_mount_requests_total");
        node.run(SEARCH);
        count(node, "mfs_mount_requests_total") - before < 100
    });
}

fn with_directory(nodes: u32) -> Cluster {
    let cluster = Setup::nodes(nodes).up();
    cluster.node(1).run("mkdir /data/d");
    cluster
}

#[test]
fn a_search_in_a_quiet_directory_is_repeated_without_requests() {
    let cluster = with_directory(2);
    for number in [1, 2] {
        search(cluster.node(number));
    }
}

/// n2 cannot tell its kernel: a program there keeps the directory locked, and waits for n3.
#[test]
fn who_looks_into_a_locked_directory_waits_and_finds_what_has_come() {
    let cluster = with_directory(3);
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    search(n3);
    search(n2);
    n3.stop();
    let beside = |line| n2.command("sh").args(["-c", line]).spawn().expect("mfs lab exec starts");
    let mut maker = beside("mkdir /mfs/n1/data/d/made");
    let is_waiting = || n1.daemon_figures()["mfs_server_changes_waiting"].as_u64() > Some(0);
    eventually("the change waits", LONG, is_waiting);
    n1.run("touch /data/d/7");
    let mut looker = beside(
        "python3 -I -c \"import os, threading
threading.Timer(0.5, lambda: open('/run/has-looked', 'w')).start()
os.stat('/mfs/n1/data/d/7')\"",
    );
    eventually("it has looked", LONG, || n2.path("/run/has-looked").exists());
    n3.start();
    assert!(looker.wait().expect("it is a child").success());
    assert!(maker.wait().expect("it is a child").success());
}

/// Each way has a thread and two directories of its own; prints those that miss `x` when it has come.
const FINDERS: &str = "import ctypes, errno, os, threading, time
libc = ctypes.CDLL(None, use_errno=True)
def checked(result):
    if result < 0: raise OSError(ctypes.get_errno(), '')
ways = dict(
    access=lambda path: checked(libc.access(path.encode(), os.F_OK)),
    watch=lambda path: checked(libc.inotify_add_watch(watches, path.encode(), 2)),
    execve=lambda path: os.execv(path, ['x']), getxattr=lambda path: os.getxattr(path, 'user.x'),
    listxattr=os.listxattr, readlink=os.readlink, chdir=os.chdir, chroot=os.chroot, statfs=os.statvfs)
watches, missed = libc.inotify_init(), []
directories = {way: [f'/mfs/n1/data/d/{way}-{n}' for n in (1, 2)] for way in ways}
for both in directories.values(): [os.mkdir(directory) for directory in both]
time.sleep(1.1)
for _ in range(50):
    for directory in sum(directories.values(), []): assert not os.listdir(directory) and not os.access(directory + '/x', os.F_OK)
    time.sleep(0.02)
def find(way):
    for directory in directories[way]:
        try: ways[way](directory + '/x')
        except OSError as error: missed.extend([way] * (error.errno in (errno.ENOENT, errno.ESTALE)))
print('begun', flush=True); input()
threads = [threading.Thread(target=find, args=[way]) for way in ways]
[thread.start() for thread in threads]; [thread.join() for thread in threads]
print(sorted(missed))";

/// A thread that was sent back in the first directory could not be in the second.
#[test]
fn who_only_looks_for_a_name_finds_what_has_come_though_the_kernel_is_told_late() {
    let cluster = with_directory(2);
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let late = (1..=18).map(|turn| format!("expire@{turn}=lag")).collect::<Vec<_>>().join(",");
    n2.remount("dfsa=1", &[&*late; 5]);
    let make = || drop(n1.run("cd /mfs/n1/data/d && for name in *; do : >$name/x; done"));
    assert_eq!(n2.run_paused(FINDERS, &[], make), "[]");
    // Else the kernel has missed no name by itself. It does for 5 s only, so a slow run need not have all.
    n2.run("grep -q 'fail point expire' /run/mfs/mfs-fuse.log");
}

/// setxattr(2) locks a directory before the kernel asks for its attributes.
#[test]
fn who_has_locked_a_directory_himself_is_not_refused() {
    let cluster = with_directory(2);
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.run("mkdir /data/d/a /data/d/b /data/d/c && sleep 1.1");
    let program = "import os
os.chdir('/mfs/n1/data/d')
assert not any(os.path.exists(name + '/x') for name in 'abcabc')
print('begun', flush=True)
input()
for name in 'abc': os.setxattr(name, 'user.mark', b'')
print(all(os.path.exists(name + '/x') for name in 'abc'))";
    let make = || drop(n1.run("cd /mfs/n1/data/d && touch a/x b/x c/x"));
    assert_eq!(n2.run_paused(program, &[], make), "True");
}
