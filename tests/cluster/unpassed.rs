//! Files of the own node (dfsa=1) that the kernel does not take as backing files: they go through mfsd.

use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};

/// Makes a file, stores into a mapping of it, waits, and says what is there then.
const MAP: &str = "
import mmap, os, sys
file = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT | os.O_EXCL)
os.write(file, b'.' * 4096)
mapping = mmap.mmap(file, 4096)
mapping[4:8] = b'mine'
print('begun', flush=True)
input()
print(mapping[:8].decode())
";

/// n2 writes beside what n1 has stored through `mount`; both stay.
fn nothing_is_lost(cluster: &Cluster, mount: &str, path: &str) {
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let write = || drop(n2.run(&format!("printf your 1<>/mfs/n1{path}")));
    assert_eq!(n1.run_paused(MAP, &[&format!("{mount}/n1{path}")], write), "yourmine", "{path}");
    assert_eq!(n1.run(&format!("head -c 8 {path}")), "yourmine", "{path}");
}

/// How often a mount has opened or read a file, by itself or by a message.
fn fetched(node: Node<'_>) -> u64 {
    let figures = node.mount_figures();
    let ways = ["mfs_mount_direct_operations_total", "mfs_client_requests_sent_total"];
    let counts = ways.iter().flat_map(|way| ["Open", "Read"].map(|kind| &figures[*way][kind]));
    counts.filter_map(serde_json::Value::as_u64).sum()
}

#[test]
fn a_mapping_of_a_file_of_an_overlay_loses_no_write_of_another_node() {
    let cluster = Setup::nodes(2).up();
    assert_eq!(cluster.node(1).run("stat -f -c %T / /var/tmp"), "overlayfs\noverlayfs");
    for path in ["/var/tmp/mapped-file", "/mapped-file"] {
        nothing_is_lost(&cluster, "/mfs", path);
    }
}

#[test]
fn nor_does_one_where_the_mount_has_no_passthrough() {
    let cluster = Setup::nodes(2).up();
    let n1 = cluster.node(1);
    n1.run("mkdir /synced && mount -t mfs -o dfsa=1,sync mfs /synced");
    nothing_is_lost(&cluster, "/synced", "/data/one");
    n1.configure("without = [\"passthrough\"]");
    n1.run("mkdir /anew && mount -t mfs -o dfsa=1 mfs /anew");
    nothing_is_lost(&cluster, "/anew", "/data/other");
}

#[test]
fn a_program_of_an_overlay_is_started_again_from_what_the_kernel_keeps() {
    let cluster = Setup::nodes(1).up();
    let n1 = cluster.node(1);
    // Nothing is leased in the first moments of a daemon.
    eventually("nothing is opened or read", Duration::from_secs(30), || {
        let before = fetched(n1);
        n1.run("chroot /mfs/n1 /bin/true");
        before > 0 && fetched(n1) == before
    });
}

#[test]
fn the_way_through_an_overlay_to_other_files_does_not_wait_for_mfsd() {
    let cluster = Setup::nodes(1).up();
    let n1 = cluster.node(1);
    n1.run("echo text >/mfs/n1/data/f");
    n1.kill_daemon();
    n1.run("echo more >/data/g");
    assert_eq!(n1.run("cat /mfs/n1/data/f /mfs/n1/data/g"), "text\nmore");
}
