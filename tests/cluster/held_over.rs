//! Shared locks of who takes them again and again, as sqlite does for each query of a database that is open for reading alone.

use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};

use crate::daemon_restart::locks_at;
use crate::stopped::while_stopped;

const LONG: Duration = Duration::from_secs(30);

/// The sum of all rows is 0. A reader that comes between the two halves of a change would see another.
const BASE: &str = "
import select, sqlite3, sys, time
def connect(mode, top='/mfs/n2/data'): return sqlite3.connect(f'file:{top}/f?mode={mode}', uri=True, isolation_level=None, timeout=60)
def ask(base): assert base.execute('SELECT sum(i) FROM t').fetchall() == [(0,)]
def pause(): print('begun', flush=True); input()
";

fn python(node: Node<'_>, program: &str) {
    node.run(&format!("python3 -I -c \"{BASE}{program}\""));
}

pub(super) fn with_base(setup: Setup) -> Cluster {
    let cluster = setup.up();
    let make = "connect('rwc').execute('CREATE TABLE t AS WITH n(k) AS (SELECT 1 UNION ALL SELECT k + 1 FROM n WHERE k < 200) SELECT 0 AS i, zeroblob(900) FROM n')";
    python(cluster.node(2), make);
    cluster
}

fn is_locked(cluster: &Cluster) -> bool {
    locks_at(cluster.node(2), "OFDLCK") > 0
}

#[test]
fn queries_take_no_messages() {
    for setup in [Setup::nodes(2), Setup::nodes(2).mfs_only()] {
        let cluster = with_base(setup);
        let n1 = cluster.node(1);
        python(n1, "base = connect('ro')\nfor _ in range(1000): ask(base)");
        let first = n1.sent("SetLock");
        assert!(first < 400, "{first} for 4,000 calls");
        python(n1, "for _ in range(100): base = connect('ro'); ask(base); ask(base); base.close()");
        let second = n1.sent("SetLock") - first;
        assert!(second < 600, "{second} for 1,200 calls");
    }
}

#[test]
fn what_the_program_has_released_goes_by_itself_and_the_rest_stays() {
    let cluster = with_base(Setup::nodes(2));
    let queries = "base = connect('ro')\nfor _ in range(50): ask(base)\n";
    let n1 = cluster.node(1);
    n1.run_paused(&format!("{BASE}{queries}pause()"), &[], || {
        eventually("nothing is held", LONG, || !is_locked(&cluster));
    });
    let holds =
        format!("{BASE}{queries}base.execute('BEGIN'); ask(base); time.sleep(0.5); pause()");
    n1.run_paused(&holds, &[], || assert!(is_locked(&cluster)));
}

#[test]
#[ignore = "make test-long"]
fn readers_and_writers_everywhere_take_turns() {
    let cluster = with_base(Setup::nodes(3));
    let reader = format!(
        "{BASE}base = connect('ro'); print('begun', flush=True)
while not select.select([sys.stdin], [], [], 0)[0]: ask(base)
print(base.execute('SELECT max(i) FROM t').fetchone()[0])"
    );
    let write = |number, top| {
        let program = format!(
            "for _ in range(15):
    base = connect('rw', '{top}')
    base.executescript('BEGIN; UPDATE t SET i = i + 1 WHERE rowid = 1; UPDATE t SET i = i - 1 WHERE rowid = 200; COMMIT')
    base.close(); time.sleep(0.1)"
        );
        python(cluster.node(number), &program);
    };
    let last = cluster.node(1).run_paused(&reader, &[], || {
        (1..=3).for_each(|number| write(number, "/mfs/n2/data"));
        write(2, "/data");
    });
    assert_eq!(last, "60");
}

#[test]
fn a_lock_that_is_held_outlives_a_restart() {
    let cluster = with_base(Setup::nodes(2));
    let program = format!(
        "{BASE}base = connect('ro')
for _ in range(50): ask(base)
base.execute('BEGIN'); ask(base); pause(); ask(base); base.execute('COMMIT'); ask(base)"
    );
    cluster.node(1).run_paused(&program, &[], || {
        cluster.node(2).kill_daemon();
        cluster.node(2).start();
        eventually("it is held again", LONG, || is_locked(&cluster));
    });
    assert!(!is_locked(&cluster));
}

#[test]
fn who_closes_while_the_home_stands_still_can_be_killed_and_leaves_no_lock() {
    let cluster = Setup::nodes(2).mounted("hard").patient().up();
    cluster.node(2).run("echo text >/data/f");
    let program = "
f = os.open('f', os.O_RDONLY); done, tell = os.pipe()
if not (child := os.fork()):
    for count in range(10 ** 9):
        lockf(f, LOCK_SH); os.pread(f, 1, 0); lockf(f, LOCK_UN)
        if count == 100: os.write(tell, b'.')
os.read(done, 1); pause(); os.kill(child, signal.SIGKILL); os.wait(); go_on()
other = os.open('f', os.O_RDWR); signal.alarm(20); lockf(other, LOCK_EX)";
    while_stopped(&cluster, program);
}

/// Who held a lock on a file that has changed meanwhile is told EIO; he held none.
#[test]
fn a_long_cut_between_two_queries_costs_nothing() {
    let cluster = with_base(Setup::nodes(2));
    let n1 = cluster.node(1);
    let program = format!(
        "{BASE}import os
base = connect('ro')
for _ in range(50): ask(base)
print('begun', flush=True)
while not os.path.exists('/tmp/cut'): ask(base); time.sleep(0.02)
input(); print(base.execute('SELECT count(*) FROM t').fetchone()[0])"
    );
    let rows = n1.run_paused(&program, &[], || {
        n1.partition();
        n1.run("touch /tmp/cut");
        python(cluster.node(2), "connect('rw').execute('DELETE FROM t WHERE rowid > 7')");
        n1.heal();
        eventually("it is back", LONG, || n1.try_run("touch /mfs/n2/data/back").status.success());
    });
    assert_eq!(rows, "7");
}
