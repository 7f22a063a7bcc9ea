//! Files that many processes of a node hold open for reading, as the ranks of a parallel program do with its libraries.

use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};

use crate::overtaking::restart;

/// After this, files that were `seen` are opened without a message.
const BEGIN: &str = "import errno, fcntl, resource, subprocess
from os import *
resource.setrlimit(resource.RLIMIT_NOFILE, (8000, 8000)); chdir('/mfs/n2/data')
def fails(call, *arguments):
    try: call(*arguments)
    except OSError as error: return errno.errorcode[error.errno]
def pause(): print('begun', flush=True); input()
def seen(name): f = open(name, 0); read(f, 9); close(f); return name
def opens(name, count): return [open(name, 0) for _ in range(count)]
";

/// n2 has files of these names, which hold that name, on a file system where leases last until somebody wants the file.
fn given(names: &str) -> Cluster {
    let cluster = Setup::nodes(2).up();
    cluster
        .node(2)
        .run("echo none /data none noauto,x-mfs.hold >>/etc/fstab; mount --bind /data /data");
    cluster.node(2).run(&format!("cd /mfs/n2/data; for f in {names}; do printf $f >$f; done"));
    cluster
}

fn run_paused(cluster: &Cluster, program: &str, meanwhile: impl FnOnce()) -> String {
    cluster.node(1).run_paused(&format!("{BEGIN}{program}"), &[], meanwhile)
}

fn has_open(home: Node<'_>, count: u64) {
    let is_so = || home.daemon_figures()["mfs_server_opens"] == count;
    eventually(&format!("the home has {count} opens"), Duration::from_secs(60), is_so);
}

/// More than a mount makes of one file, and of all, if each is one at the home.
#[test]
fn thousands_take_a_message_and_a_descriptor_for_each_file() {
    let cluster = given("$(seq 20)");
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let program = "held = {name: opens(seen(name), 300) for name in listdir()}; pause()
for name, files in held.items():
    for f in files: assert read(f, 9) == name.encode() and fstat(f).st_nlink == 0; close(f)";
    run_paused(&cluster, program, || {
        n2.run("rm /mfs/n2/data/*");
        has_open(n2, 20);
    });
    let sent = n1.sent("Open");
    assert!(sent <= 5 * 20, "{sent} of 6,000 opens were a message");
    has_open(n2, 0);
}

#[test]
fn the_last_outlives_the_others_and_a_restart() {
    let cluster = given("f");
    let n2 = cluster.node(2);
    let program = "*others, last = opens(seen('f'), 5); close(others.pop(0)); pause()
for f in others: close(f)
print(read(last, 9).decode())";
    let said = run_paused(&cluster, program, || {
        restart(n2);
        has_open(n2, 1);
        n2.run("printf more >>/mfs/n2/data/f; rm /mfs/n2/data/f");
    });
    assert_eq!(said, "fmore");
    has_open(n2, 0);
}

#[test]
fn each_has_its_own_lock_which_goes_with_it() {
    let program = "setuid(1000); first, second, third = opens(seen('f'), 3); pause()
def lock(f): return fails(fcntl.flock, f, fcntl.LOCK_EX | fcntl.LOCK_NB)
print(lock(first), lock(second), close(first), lock(second), lock(third), close(second), lock(third), read(third, 9).decode())";
    for meanwhile in ["true", "chmod 0 f", "rm f"] {
        let cluster = given("f");
        let n2 = cluster.node(2);
        let said = run_paused(&cluster, program, || {
            n2.run(&format!("cd /mfs/n2/data; {meanwhile}"));
        });
        assert_eq!(said, "None EAGAIN None None EAGAIN None None f", "{meanwhile}");
        has_open(n2, 0);
    }
}

#[test]
fn a_lock_of_a_range_goes_when_its_process_closes_any_of_them() {
    let cluster = given("f");
    let is_free = "python3 -Ic \"import fcntl; fcntl.lockf(open('/data/f', 'r+'), fcntl.LOCK_EX | fcntl.LOCK_NB)\"";
    for (then, is_gone) in [("pass", false), ("close(first)", true), ("close(second)", true)] {
        let program = format!(
            "first, second, _ = opens(seen('f'), 3); fcntl.lockf(first, fcntl.LOCK_SH); {then}; pause()"
        );
        run_paused(&cluster, &program, || {
            assert_eq!(cluster.node(2).try_run(is_free).status.success(), is_gone, "{then}");
        });
    }
}

#[test]
fn those_of_different_users_stay_apart() {
    let cluster = given("f");
    let program = "held = []
for user in [1000, 1001, 1000, 1001]: seteuid(user); held += opens(seen('f'), 3); seteuid(0)
pause()";
    run_paused(&cluster, program, || {
        cluster.node(2).run("rm /mfs/n2/data/f");
        has_open(cluster.node(2), 2);
    });
}

#[test]
fn a_program_is_busy_until_the_last_who_runs_it_has_ended() {
    let cluster = given("f");
    let n2 = cluster.node(2);
    n2.run("cp /bin/cat /mfs/n2/data/cat");
    let program = "def start():
    child = subprocess.Popen(['./cat'], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
    child.stdin.write(b'x'); child.stdout.read(1); return child
start().communicate(); *others, last = [start() for _ in range(3)]
for child in others: child.communicate()
pause(); last.communicate()";
    let write = "echo >>/mfs/n2/data/cat";
    run_paused(&cluster, program, || assert!(n2.refused(write).contains("busy")));
    has_open(n2, 0);
    n2.run(write);
}

/// As of workers that are started one after the other.
#[test]
fn those_that_the_home_knows_leave_room_for_more() {
    let cluster = given("f");
    let program = "seen('f')
for _ in range(300): fcntl.flock(open('f', 0), fcntl.LOCK_SH)
for _ in range(300): close(open('f', 0))
pause()";
    run_paused(&cluster, program, || has_open(cluster.node(2), 300));
    let sent = cluster.node(1).sent("Open");
    assert!(sent < 350, "{sent} for 300 opens that are locked, and 300 that are not");
}
