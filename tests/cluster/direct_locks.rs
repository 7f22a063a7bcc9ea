//! Locks that a node's own mount (dfsa=1) takes by itself; also while its mfsd is away, and with it the locks of all other mounts.

use std::time::Duration;

use mfs_tests::{Cluster, Node, eventually};

use crate::daemon_restart::{locks_at, stop_daemon};
use crate::direct::with_consent;

const LONG: Duration = Duration::from_secs(60);

/// `said` ends a call that waits by an alarm.
const BASE: &str = "
import errno, fcntl, os, signal, struct
os.chdir('/mfs/n2/data')
def pause(): print('begun', flush=True); input()
def ring(*_): raise OSError(errno.EINTR, '')
signal.signal(signal.SIGALRM, ring)
def said(call, *arguments, seconds=20):
    try: signal.alarm(seconds); call(*arguments); signal.alarm(0); return 'done'
    except OSError as error: return errno.errorcode[error.errno]
SHARED = fcntl.LOCK_SH | fcntl.LOCK_NB
";

/// Has n1 hold both kinds of lock on /data/f of n2 meanwhile. It must still hold them afterwards.
fn while_held(cluster: &Cluster, then: impl FnOnce()) {
    let holder = format!(
        "{BASE}f = os.open('f', os.O_RDWR | os.O_APPEND)
fcntl.flock(f, fcntl.LOCK_EX); fcntl.lockf(f, fcntl.LOCK_EX); pause()
os.write(f, b'holder\\n'); os.fsync(f)"
    );
    cluster.node(2).run("touch /data/f /data/other");
    cluster.node(1).run_paused(&holder, &[], then);
}

fn end_locks(home: Node<'_>, end: fn(Node<'_>)) {
    end(home);
    eventually("the locks went with mfsd", LONG, || {
        locks_at(home, "FLOCK") + locks_at(home, "OFDLCK") == 0
    });
}

#[test]
fn what_another_has_locked_waits_for_mfsd_and_nothing_else_does() {
    let contender = format!(
        "{BASE}f, other = [os.open(name, os.O_RDONLY) for name in ['f', 'other']]; pause()
ask = struct.pack('hhqqi4x', fcntl.F_RDLCK, 0, 0, 0, 0)
calls = [(fcntl.flock, SHARED), (fcntl.lockf, SHARED), (fcntl.lockf, fcntl.LOCK_UN)]
print(*[said(call, f, how, seconds=1 if how == SHARED else 20) for call, how in calls])
print(*[said(call, other, how) for call, how in calls], said(fcntl.fcntl, other, fcntl.F_GETLK, ask))"
    );
    let ends: [fn(Node<'_>); 2] = [|home| home.kill_daemon(), stop_daemon];
    for end in ends {
        let cluster = with_consent();
        let home = cluster.node(2);
        while_held(&cluster, || {
            let said = home.run_paused(&contender, &[], || end_locks(home, end));
            assert_eq!(said, "EINTR EINTR done\ndone done done done");
            home.start();
        });
    }
}

#[test]
fn no_lock_is_called_free_meanwhile_and_the_wait_has_its_limit() {
    let cluster = with_consent();
    let home = cluster.node(2);
    home.remount("dfsa=1,timeo=2", &[]);
    let asker = format!(
        "{BASE}f = os.open('f', os.O_RDONLY); pause()
print(said(fcntl.fcntl, f, fcntl.F_GETLK, struct.pack('hhqqi4x', fcntl.F_RDLCK, 0, 0, 0, 0)))"
    );
    while_held(&cluster, || {
        let said = home.run_paused(&asker, &[], || end_locks(home, |home| home.kill_daemon()));
        assert_eq!(said, "ETIMEDOUT");
        home.start();
    });
}

#[test]
fn who_waits_comes_after_the_holder_also_through_a_second_mount() {
    let cluster = with_consent();
    let home = cluster.node(2);
    home.run("mkdir /tmp/second && mount -t mfs -o dfsa=1 mfs /tmp/second");
    eventually("both use files directly", LONG, || {
        let counts = "stat /mfs/n2/data/none /tmp/second/n2/data/none; mfs stats | grep -c 'direct_operations_total Lookup'";
        home.try_run(counts).stdout == "2\n"
    });
    let mut waiters = Vec::new();
    while_held(&cluster, || {
        for (number, top) in ["/mfs", "/tmp/second"].into_iter().enumerate() {
            let file = format!("{top}/n2/data/f");
            let line =
                format!("exec <{file}; touch /tmp/{number}; flock 0 && echo waiter >>{file}");
            waiters.push(home.command("sh").args(["-c", &line]).spawn().expect("it starts"));
        }
        eventually("both have it open", LONG, || home.try_run("ls /tmp/0 /tmp/1").status.success());
        home.kill_daemon();
        home.run("sleep 0.5"); // time to take it, for who would
        home.start();
        let asked = "flock -n -E 7 /mfs/n2/data/f true";
        assert_eq!(home.try_run(asked).status.code(), Some(7));
    });
    assert!(waiters.iter_mut().all(|waiter| waiter.wait().expect("it is a child").success()));
    assert_eq!(home.run("umount /tmp/second; cat /data/f"), "holder\nwaiter\nwaiter");
}

#[test]
fn a_lock_on_what_nobody_else_knows_of_excludes_all_and_goes_with_any_close() {
    let cluster = with_consent();
    let [n1, home] = [1, 2].map(|number| cluster.node(number));
    let try_it = "import fcntl, sys; fcntl.lockf(open(sys.argv[1]), fcntl.LOCK_SH | fcntl.LOCK_NB)";
    for (name, close, is_held) in [("held", "", true), ("closed", "os.close(os.dup(f))", false)] {
        let holder = format!(
            "{BASE}f = os.open('{name}', os.O_RDWR | os.O_CREAT); fcntl.lockf(f, fcntl.LOCK_EX)\n{close}\npause()"
        );
        home.run_paused(&holder, &[], || {
            for (node, top) in [(home, "/mfs/n2/data"), (home, "/data"), (n1, "/mfs/n2/data")] {
                let tried = node.try_run(&format!("python3 -c \"{try_it}\" {top}/{name}"));
                let told = (tried.status.success(), tried.stderr.contains("BlockingIOError"));
                assert_eq!(told, (!is_held, is_held), "{top}/{name}: {tried:?}");
            }
        });
    }
}
