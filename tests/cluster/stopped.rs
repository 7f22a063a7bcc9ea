//! A home that stands still for a moment: what has gathered meanwhile, or was given up, is done in order afterwards.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use mfs_tests::{Cluster, Setup, eventually};

const LONG: Duration = Duration::from_secs(30);

/// Flags that empty a file: through what its home has open already, and by another open there.
const TRUNCATING: [&str; 2] =
    ["os.O_WRONLY | os.O_TRUNC", "os.O_WRONLY | os.O_TRUNC | os.O_NOATIME"];

/// `tell` has the home learn what is locked. `together` has calls come to a home that is stopped (`while_stopped`).
pub(super) const BEGIN: &str = "
import ctypes, mmap, os, signal, struct, time
from concurrent.futures import ThreadPoolExecutor
from fcntl import *
os.chdir('/mfs/n2/data')
BYTE = struct.pack('hhqqi4x', F_WRLCK, 0, 0, 1, 0)
def tell(file): fcntl(file, F_GETLK, BYTE)
def pause(): print('begun', flush=True); input()
def said(call, *words):
    try: call(*words)
    except OSError as error: return error.errno
def killed(call, *words):
    if not os.fork(): signal.setitimer(signal.ITIMER_REAL, 0.2); call(*words); os._exit(0)
    assert os.wait()[1] == signal.SIGALRM
def go_on(): open('/tmp/asked', 'w').close()
def together(call, all):
    results = ThreadPoolExecutor(len(all)).map(call, all)
    time.sleep(0.2); go_on(); list(results)
";

/// Runs a program on n1; n2 stands still from its `pause` until its `go_on`. Unless the cluster is `patient`, n2 is soon given up.
pub(super) fn while_stopped(cluster: &Cluster, program: &str) {
    let n2 = cluster.node(2);
    run_until_asked(cluster, &format!("{BEGIN}{program}"), || n2.stop(), || n2.start());
}

/// Runs a program on n1, and does one thing at its `pause`, and another after its `go_on`.
fn run_until_asked(
    cluster: &Cluster,
    program: &str,
    paused: impl FnOnce(),
    asked: impl FnOnce() + Send,
) {
    let n1 = cluster.node(1);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let has_asked = || n1.try_run("test -e /tmp/asked").status.success();
            let waited =
                catch_unwind(AssertUnwindSafe(|| eventually("it has asked", LONG, has_asked)));
            // Also if it has not: under `hard` the program would never end.
            asked();
            assert!(waited.is_ok(), "it has not asked");
        });
        n1.run_paused(program, &[], paused);
    });
}

/// Starts mfsd of n2 anew: its thread that reaches this fail point stands still until /run/mfs/go-on is written.
pub(super) fn hold_at(cluster: &Cluster, point: &str) {
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("mkfifo /run/mfs/go-on");
    n2.kill_daemon();
    n2.start_failing(&format!("{point}=hold"));
    eventually("n1 finds it again", LONG, || n1.try_run("stat /mfs/n2/data").status.success());
}

pub(super) fn await_hold(cluster: &Cluster) {
    let is_held = || cluster.node(2).run("cat /run/mfs/mfsd.log").contains(": Hold");
    eventually("it is held", LONG, is_held);
}

pub(super) fn all_recalls_were_answered(cluster: &Cluster) {
    assert_eq!(cluster.node(2).daemon_figures()["mfs_server_recalls_unanswered_total"], 0);
}

#[test]
fn a_truncation_of_who_was_killed_takes_nothing_that_was_written_after_his_end() {
    for flags in TRUNCATING {
        let cluster = Setup::nodes(2).patient().up();
        cluster.node(2).run("echo before >/data/f");
        let program = format!(
            "f = os.open('f', os.O_RDWR); os.stat('f'); pause()
killed(os.open, 'f', {flags})
together(lambda data: os.write(f, data), [b'new']); time.sleep(1); os.fsync(f)"
        );
        while_stopped(&cluster, &program);
        assert_eq!(cluster.node(2).run("cat /data/f"), "new");
    }
}

#[test]
fn a_hole_of_who_was_killed_is_seen_by_mappings() {
    let cluster = Setup::nodes(2).patient().up();
    cluster.node(2).run("printf %4096s >/data/f");
    let program = "f = os.open('f', os.O_RDWR); there = mmap.mmap(f, 0); there[0]; os.fstat(f); there[0]; pause()
killed(ctypes.CDLL(None).fallocate, f, 3, ctypes.c_long(0), ctypes.c_long(4096)); go_on(); signal.alarm(20)
while there[0]: time.sleep(0.02)";
    while_stopped(&cluster, program);
}

/// Waits until a command on n1 prints this without asking anybody.
fn is_remembered(cluster: &Cluster, command: &str, output: &str) {
    let n1 = cluster.node(1);
    let sent = || n1.mount_figures()["mfs_client_requests_sent_total"].clone();
    eventually("it takes no message", LONG, || {
        let before = sent();
        assert!(!before.is_null());
        n1.run(command).trim() == output && sent() == before
    });
}

#[test]
fn a_directory_is_remembered_again_after_a_change_of_who_was_killed() {
    let cluster = Setup::nodes(2).patient().up();
    cluster.node(2).run("mkdir /data/d && touch /data/d/f");
    let program =
        "os.listdir('d'); os.stat('d/f'); os.stat('d'); pause(); killed(os.unlink, 'd/f'); go_on()";
    while_stopped(&cluster, program);
    is_remembered(&cluster, "ls /mfs/n2/data/d", "");
    cluster.node(1).refused("stat /mfs/n2/data/d/f");
}

/// The home stands still for so long that the connection is cut.
#[test]
fn a_file_is_remembered_again_after_an_outage() {
    let cluster = Setup::nodes(2).up();
    let program = "f = os.open('f', os.O_CREAT | os.O_RDWR); os.write(f, bytes(500_000)); os.fsync(f); pause()
os.write(f, bytes(500_000)); assert said(os.fsync, f); go_on(); signal.alarm(30)
while said(os.fsync, f): time.sleep(0.1)";
    while_stopped(&cluster, program);
    is_remembered(&cluster, "stat -c %s /mfs/n2/data/f", "1000000");
}

/// The removal is made long after the connection that brought it was cut, and recalls nothing from its own session.
#[test]
fn a_directory_is_remembered_again_after_an_outage_but_not_before_its_change_is_made() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("mkdir /data/d && touch /data/d/f");
    hold_at(&cluster, "apply:Unlink");
    n1.run_paused(
        &format!("{BEGIN}os.stat('d/f'); killed(os.unlink, 'd/f'); pause()"),
        &[],
        || {
            await_hold(&cluster);
        },
    );
    n2.stop();
    n1.refused("stat -f /mfs/n2/data/never-seen");
    n2.start();
    eventually("it is back", LONG, || n1.try_run("ls /mfs/n2/data/d").status.success());
    assert_eq!(n1.run("ls /mfs/n2/data/d").trim(), "f");
    n2.run("echo >/run/mfs/go-on");
    is_remembered(&cluster, "ls /mfs/n2/data/d", "");
}

/// Each truncation waits for a page that is being filled, and they are more than a session has under way.
#[test]
fn pages_are_filled_before_the_truncations_that_wait_for_them() {
    let cluster = Setup::nodes(2).patient().up();
    cluster.node(2).run("cd /data && truncate -s 64M $(seq 160)");
    let program = "files = [os.open(str(n), os.O_RDONLY) for n in range(1, 161)]
maps = [mmap.mmap(f, 0, prot=mmap.PROT_READ) for f in files]
for there in maps: there.madvise(mmap.MADV_RANDOM); there[0]
for n in range(1, 161): os.stat(str(n))
pause()
for f in files: os.posix_fadvise(f, 48 << 20, 4096, os.POSIX_FADV_WILLNEED)
together(lambda n: os.open(str(n), os.O_WRONLY | os.O_TRUNC), range(1, 161))";
    while_stopped(&cluster, program);
    all_recalls_were_answered(&cluster);
}

/// Runs a program of n1 that has mapped `f`, 16 KiB of `o`, by the home's 19th open. The home holds back one answer until the program's `go_on`.
fn while_held(setup: Setup, point: &str, program: &str) -> Cluster {
    let cluster = setup.up();
    let n2 = cluster.node(2);
    n2.run("printf %16384s | tr ' ' o >/data/f");
    hold_at(&cluster, &format!("reply:{point}"));
    // The laboratory has opened directories to see that the node is back.
    let opens =
        n2.daemon_figures()["mfs_server_requests_received_total"]["Open"].as_u64().unwrap_or(0);
    let program = format!(
        "{BEGIN}for _ in range({opens}, 18): os.close(os.open('f', os.O_WRONLY | os.O_APPEND))
f = os.open('f', os.O_RDWR); there = mmap.mmap(f, 0); begin = ThreadPoolExecutor().submit\n{program}"
    );
    run_until_asked(
        &cluster,
        &program,
        || await_hold(&cluster),
        || drop(n2.run("echo >/run/mfs/go-on")),
    );
    cluster
}

#[test]
fn what_was_stored_before_a_truncation_is_not_written_after_it() {
    for (flags, point) in TRUNCATING.into_iter().zip(["SetAttributes", "Open@20"]) {
        let program = format!(
            "there[5000] = 1; cut = begin(os.open, 'f', {flags})
pause(); together(lambda _: there.flush(), [0]); cut.result()"
        );
        let cluster = while_held(Setup::nodes(2), point, &program);
        assert_eq!(cluster.node(2).run("stat -c %s /data/f"), "0");
    }
}

#[test]
fn what_is_stored_beside_a_copy_that_is_under_way_stays() {
    let program = "os.pwrite(f, b'copy', 9000); copy = begin(os.copy_file_range, f, f, 4, 9000, 2)
pause(); there[:1] = b'm'; go_on(); copy.result(); there.flush()";
    let cluster = while_held(Setup::nodes(2), "CopyRange", program);
    assert_eq!(cluster.node(2).run("head -c 7 /data/f"), "mocopyo");
}

/// While the first message lags more gathers than one takes.
#[test]
fn a_file_is_remembered_again_after_writes_whose_time_was_over() {
    let program = "g = os.open('g', os.O_CREAT | os.O_RDWR)
for _ in range(6): os.write(g, bytes(500_000))
said(os.fsync, g); pause(); go_on(); signal.alarm(30)
while said(os.fsync, g): time.sleep(0.1)";
    let setup = Setup::nodes(2).mounted("dfsa=1,timeo=2");
    let cluster = while_held(setup, "Write=lag,reply:Write@2", program);
    is_remembered(&cluster, "stat -c %s /mfs/n2/data/g", "3000000");
}

/// Both ask for more pages than they may at once, of two files, in another order; a third node has those, and stands still.
#[test]
fn two_nodes_that_read_ahead_crosswise_do_not_wait_for_each_other() {
    let cluster = Setup::nodes(4).patient().up();
    let [n1, n2, n3, n4] = [1, 2, 3, 4].map(|number| cluster.node(number));
    n2.run("truncate -s 1M /data/x /data/y");
    let reader = format!(
        "{BEGIN}import sys
one, other = [os.open(name, os.O_RDWR) for name in sys.argv[1:]]
def ask(f, page): os.posix_fadvise(f, page * 8192, 4096, os.POSIX_FADV_WILLNEED); time.sleep(0.01)
def when(name):
    while not os.path.exists(name): time.sleep(0.01)
print('begun', flush=True); when('/tmp/first'); ask(one, 0); when('/tmp/rest')
for page in range(1, 17): ask(other, page)
ask(one, 40); go_on(); input(); mmap.mmap(one, 0)[40 * 8192]"
    );
    let holder = format!(
        "{BEGIN}maps = [mmap.mmap(os.open(name, os.O_RDWR), 0) for name in 'xy']; [there[0] for there in maps]; pause()"
    );
    let cross = || {
        n4.stop();
        for line in [
            "touch /tmp/first; sleep 0.05",
            "touch /tmp/rest",
            "until test -e /tmp/asked; do sleep 0.02; done",
        ] {
            [n1, n3].iter().for_each(|node| drop(node.run(line)));
        }
        n4.start();
    };
    n1.run_paused(&reader, &["x", "y"], || {
        n3.run_paused(&reader, &["y", "x"], || drop(n4.run_paused(&holder, &[], cross)));
    });
    all_recalls_were_answered(&cluster);
}

#[test]
fn what_was_kept_back_waits_for_an_open_that_takes_long_after_a_restart() {
    let cluster = Setup::nodes(2).mounted("hard").up();
    let n2 = cluster.node(2);
    n2.run("touch /data/f && mkfifo /run/mfs/go-on");
    let program = "f = os.open('f', os.O_WRONLY); pause()
os.write(f, b'text'); go_on(); os.fsync(f)";
    let restart = || {
        n2.kill_daemon();
        // The looks of the laboratory wait for what n1 has kept back, so that its open is the first.
        n2.start_failing("apply:Open=hold");
        // It is made when n1 has stopped waiting for the file.
        cluster.node(1).run("mkdir /mfs/n2/data/d");
        n2.run("echo >/run/mfs/go-on");
    };
    run_until_asked(&cluster, &format!("{BEGIN}{program}"), || n2.stop(), restart);
    assert_eq!(n2.run("cat /data/f"), "text");
}
