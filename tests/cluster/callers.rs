//! Callers of which `/proc` does not show what it shows of others.

use std::process::Command;

use mfs_tests::{Node, Setup};

fn run(node: Node<'_>, program: &str) {
    let python = ["python3", "-c", include_str!("callers.py"), program, "/mfs/n2/data"];
    let status = node.command("timeout").args(["-s", "KILL", "60"]).args(python).status();
    assert!(status.expect("mfs lab exec starts").success(), "on {}", node.name());
}

#[test]
fn io_uring_sees_the_time_of_a_directory_in_which_a_file_is_made_later() {
    run(Setup::nodes(2).mfs_only().up().node(1), "looks_by_ring");
}

#[test]
fn a_process_stops_while_its_second_thread_waits_for_a_lock() {
    Setup::nodes(2).up().nodes().for_each(|node| run(node, "stops_a_waiter"));
}

#[test]
fn a_debugger_stops_who_waits_for_a_lock_and_he_waits_on() {
    Setup::nodes(2).up().nodes().for_each(|node| run(node, "traces_a_waiter"));
}

#[test]
fn who_cannot_be_seen_has_both_families_of_locks_and_is_interrupted() {
    for node in Setup::nodes(2).up().nodes() {
        let mut outside = Command::new("timeout");
        outside.args(["-s", "KILL", "60", "python3", "-c", include_str!("callers.py")]);
        let status = outside.arg("locks_unseen").arg(node.path("/mfs/n2/data")).status();
        assert!(status.expect("there is timeout(1)").success(), "through {}", node.name());
    }
}

#[test]
fn what_the_kernel_can_do_without_is_not_warned_of() {
    let cluster = Setup::nodes(2).up();
    cluster.node(1).run(
        "cd /mfs/n2/data && stat -c %w . && python3 -c 'import select, tempfile
file = tempfile.TemporaryFile(dir=\".\"); assert select.select([file], [], [])[0]'",
    );
    let log = cluster.node(1).run("cat /run/mfs/mfs-fuse.log");
    assert!(log.contains("mounted") && !log.contains("Not Implemented"), "{log}");
}

#[test]
fn users_of_an_overlay_see_its_layers_with_their_rights() {
    let cluster = Setup::nodes(2).up();
    cluster.node(2).run(
        r#"cd /data && mkdir -p top/own top/emptied bottom/emptied && touch bottom/emptied/gone &&
        python3 -c 'import os; os.setxattr("top/emptied", "trusted.overlay.opaque", b"y")' &&
        echo mine >top/own/f && chown -R 1000 top/own && chmod -R go= top/own"#,
    );
    let user = |id: u32, line| format!("setpriv --reuid={id} --regid={id} --clear-groups {line}");
    for node in cluster.nodes() {
        node.run(
            "cd /data && mkdir upper work all && mount -t overlay none all \
             -o lowerdir=/mfs/n2/data/top:/mfs/n2/data/bottom,upperdir=upper,workdir=work",
        );
        assert_eq!(node.run(&user(1000, "cat /data/all/own/f")), "mine");
        assert_eq!(node.run(&user(1000, "ls /data/all/emptied")), "");
        node.run(&user(1000, "sh -c 'echo more >>/data/all/own/f'"));
        assert_eq!(node.run("cat /data/upper/own/f"), "mine\nmore");
        let refused = node.refused(&user(1001, "cat /data/all/own/f"));
        assert!(refused.contains("Permission denied"), "{refused}");
    }
}

/// access(2) is made as root in the thread of another user, too.
#[test]
fn root_without_capabilities_gains_none_by_passing_for_an_overlay() {
    let cluster = Setup::nodes(2).up();
    cluster.node(2).run("install -m 600 -o 1000 /dev/null /data/f");
    let ask = r#"python3 -c 'import os; os.seteuid(7); print(os.access("/mfs/n2/data/f", 4))'"#;
    for node in cluster.nodes() {
        assert_eq!(node.run(ask), "True");
        assert_eq!(node.run(&format!("setpriv --bounding-set=-all,+setuid {ask}")), "False");
    }
}

/// Kernels that close descriptors while `/proc/PID/stat` is locked have the mount wait there, if it looks.
#[test]
fn a_program_is_started_although_the_home_of_a_file_that_closes_then_is_away() {
    let cluster = Setup::nodes(2).up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    let program = "import os, subprocess
log = os.open('/mfs/n2/data/log', os.O_WRONLY | os.O_CREAT | os.O_APPEND); print('begun', flush=True); input()
subprocess.run(['echo', 'started'], close_fds=False)";
    let said = n1.run_paused(program, &[], || {
        n2.partition();
        n1.run("until touch /mfs/n2/data 2>&1 | grep -q down; do sleep 0.1; done");
    });
    assert_eq!(said, "started");
}

/// The same lock, of an ancestor. A descriptor leaves the table of its process before it is closed.
#[test]
fn a_selection_is_found_while_who_has_made_it_waits_in_execve() {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").expect("there is /proc");
    let version: Vec<u32> = release.split(['.', '-']).map_while(|part| part.parse().ok()).collect();
    if version[..] < [6, 9][..] {
        return eprintln!("NOT RUN: before Linux 6.9 only /proc/PID/stat tells processes apart");
    }
    let cluster = Setup::nodes(2).mounted("hard").up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    let program = "import fcntl, os, time
def until(is_so):
    while not is_so(): time.sleep(0.01)
parent = os.getpid(); os.setxattr('/mfs', 'system.mfs.selected', b'%d n2' % parent)
log = os.open('/mfs/n2/data/log', os.O_WRONLY | os.O_CREAT | os.O_APPEND); fcntl.lockf(log, fcntl.LOCK_EX)
print('begun', flush=True); until(lambda: os.path.exists('/data/go'))
if os.fork(): os.execvp('head', ['head', '-n1'])
until(lambda: not os.path.lexists(f'/proc/{parent}/fd/{log}'))
os.mkdir('/data/' + os.readlink('/mfs/selected'))";
    let mut found = false;
    n1.run_paused(program, &[], || {
        n2.stop();
        let wait = "mkdir /data/go; timeout 60 sh -c 'until [ -d /data/n2 ]; do sleep 0.05; done'";
        found = n1.try_run(wait).status.success();
        n2.start();
    });
    assert!(found);
}

/// mmap(2) waits for pages that are being read ahead, while `/proc/PID/cmdline` is locked.
#[test]
fn in_a_container_a_file_is_mapped_while_it_is_read_ahead() {
    let cluster = Setup::nodes(2).up();
    cluster.node(2).run("cd /data && truncate -s 1M $(seq 10)");
    cluster.node(1).run(
        "unshare --pid --fork python3 -c \"import mmap, os
for name in range(1, 11):
    f = os.open(f'/mfs/n2/data/{name}', os.O_RDWR); os.posix_fadvise(f, 0, 1 << 20, os.POSIX_FADV_WILLNEED)
    assert mmap.mmap(f, 4096, mmap.MAP_PRIVATE)[0] == 0\"",
    );
}
