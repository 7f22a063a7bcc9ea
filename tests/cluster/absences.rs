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

/// A thread that was sent back in the first directory could not be in the second.
#[test]
fn who_asks_for_access_finds_what_has_come_though_the_kernel_is_told_late() {
    let cluster = with_directory(2);
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.remount("dfsa=1", &["expire@1=lag,expire@2=lag"; 5]);
    n1.run("mkdir /data/d/a /data/d/b && sleep 1.1");
    let program = "import os, time
os.chdir('/mfs/n1/data/d')
for name in 'ab' * 50: assert not os.listdir(name) and not os.access(name + '/x', os.F_OK); time.sleep(0.02)
print('begun', flush=True); input()
print([os.access(name + '/x', os.F_OK) for name in 'ab'])";
    let make = || drop(n1.run("cd /mfs/n1/data/d && touch a/x b/x"));
    assert_eq!(n2.run_paused(program, &[], make), "[True, True]");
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
