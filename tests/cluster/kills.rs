//! Real programs at work in one directory while its home's mfsd is killed again and again, wherever it happens to be.
//!
//! `KILLS` says how often (8); `make soak` asks for hundreds. The tests at fail points (`crashes`, `large_writes`) bring
//! about what somebody has thought of; this is for the rest.

use std::process::Stdio;
use std::thread;
use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup};

use crate::held_over::with_base;

/// What is worked with: a tree, as an archive and as a repository, and a large file.
const PREPARE: &str = "mkdir -p /tmp/tree && cd /tmp/tree
for d in $(seq 10); do mkdir $d; for f in $(seq 10); do seq $((d * f * 40)) >$d/$f; done; done
tar cf /tmp/tree.tar . && git init -q && git add . && git -c user.name=a -c user.email=a@b commit -qm all
head -c 20M /dev/urandom >/tmp/large";

/// Each checks what it has made, and says what is wrong. They go on until /tmp/enough is there.
const WORK: &str = r#"cd /mfs/n2/data/d
again() { until [ -e /tmp/enough ]; do "$@" || { echo "$* has failed" >&2; return; }; echo "$*" >>/tmp/turns; done; }
unpack() { mkdir t && tar xf /tmp/tree.tar -C t && tar df /tmp/tree.tar -C t && rm -r t; }
clone() { git clone -q file:///tmp/tree g && git -C g fsck --no-progress && git -C g diff --exit-code && rm -rf g; }
copy() { cp /tmp/large c && cmp /tmp/large c && dd if=/tmp/large of=c bs=256k conv=fsync status=none && cmp /tmp/large c && rm c; }
insert() { python3 -c "
import sqlite3
base = sqlite3.connect('$1', isolation_level=None)
base.execute('pragma journal_mode=$1')
base.execute('create table rows(a, b)')
for row in range(200): base.execute('insert into rows values(?, ?)', (row, 'x' * 900))
assert base.execute('pragma integrity_check').fetchone() == ('ok',)
assert base.execute('select count(*) from rows').fetchone() == (200,)
base.close()" && rm "$1"; }
again unpack & again clone & again copy & again insert wal & again insert delete & wait"#;

/// Reads, or with `rw` moves one from a row to another, until /tmp/enough is there; says how often. The sum of all rows is 0.
const SHARE: &str = "import os, sqlite3, sys, time
connect = lambda: sqlite3.connect('file:/mfs/n2/data/f?mode=' + sys.argv[1], uri=True, isolation_level=None, timeout=600)
base, turns = connect(), 0
while not turns or not os.path.exists('/tmp/enough'):
    assert base.execute('SELECT sum(i) FROM t').fetchall() == [(0,)]
    if sys.argv[1] == 'rw':
        base.executescript('BEGIN IMMEDIATE; UPDATE t SET i = i + 1 WHERE rowid = 1; UPDATE t SET i = i - 1 WHERE rowid = 200; COMMIT')
        base.close(); time.sleep(0.1); base = connect()
    turns += 1
print(turns)";

/// Kills the mfsd of a node again and again; says how often.
fn kill_often(home: Node<'_>) -> u64 {
    let kills = std::env::var("KILLS").map_or(8, |kills| kills.parse().expect("KILLS is a number"));
    for kill in 0..kills {
        // Mostly while mounts still take back what they had; now and then when they keep things back again.
        let pause = if kill % 8 == 0 { 2_000 } else { kill * 173 % 700 };
        #[expect(clippy::disallowed_methods, reason = "it chooses a moment, and decides nothing")]
        thread::sleep(Duration::from_millis(pause));
        home.kill_daemon();
        home.start();
    }
    kills
}

fn nothing_is_noticed(cluster: &Cluster) {
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.run(PREPARE);
    n2.run("mkdir -p /data/d");
    let mut work = n1.command("sh");
    let work = work.args(["-c", WORK]).stderr(Stdio::piped()).spawn().expect("mfs lab exec starts");
    let kills = kill_often(n2);
    n1.run("touch /tmp/enough");
    let ended = work.wait_with_output().expect("it is a child");
    assert_eq!(String::from_utf8_lossy(&ended.stderr), "");
    let turns = n1.run("sort /tmp/turns | uniq -c");
    println!("{kills} kills; turns:\n{turns}");
    assert_eq!(turns.lines().count(), 5, "each program has worked");
    assert_eq!(n1.run("ls -A /mfs/n2/data/d"), "");
    assert_eq!(n2.run("ls -A /data/d; find /.mfs-conflicts 2>/dev/null || true"), "");
}

#[test]
#[ignore = "make test-long"]
fn programs_notice_no_kill() {
    nothing_is_noticed(&Setup::nodes(2).mounted("dfsa=1,hard").up());
}

#[test]
#[ignore = "make test-long"]
fn nor_do_they_where_changes_are_kept_back_beyond_their_calls() {
    nothing_is_noticed(&Setup::nodes(2).mounted("dfsa=1,hard").mfs_only().up());
}

/// A reader and a writer on each node, the home among them.
fn no_transaction_is_lost(setup: Setup) {
    let cluster = with_base(setup.mounted("dfsa=1,hard"));
    let begin = |node: Node<'_>, mode| {
        let mut python = node.command("python3");
        python.args(["-I", "-c", SHARE, mode]).stdout(Stdio::piped()).stderr(Stdio::piped());
        (node.name(), mode, python.spawn().expect("mfs lab exec starts"))
    };
    let programs: Vec<_> =
        cluster.nodes().flat_map(|node| ["ro", "rw"].map(|mode| begin(node, mode))).collect();
    let kills = kill_often(cluster.node(2));
    cluster.nodes().for_each(|node| drop(node.run("touch /tmp/enough")));
    let mut written = 0;
    for (node, mode, program) in programs {
        let ended = program.wait_with_output().expect("it is a child");
        assert_eq!(String::from_utf8_lossy(&ended.stderr), "", "{mode} on {node}");
        let turns: u64 = String::from_utf8_lossy(&ended.stdout).trim().parse().expect("a number");
        println!("{kills} kills; {mode} on {node}: {turns} turns");
        written += if mode == "rw" { turns } else { 0 };
    }
    let asked = "cd /mfs/n2/data; sqlite3 f 'PRAGMA integrity_check; SELECT max(i) FROM t'; ls -A";
    assert_eq!(cluster.node(2).run(asked), format!("ok\n{written}\nf"));
}

#[test]
#[ignore = "make test-long"]
fn readers_and_writers_of_one_database_notice_no_kill() {
    no_transaction_is_lost(Setup::nodes(3));
}

#[test]
#[ignore = "make test-long"]
fn nor_do_those_where_its_journal_is_made_and_removed_later() {
    no_transaction_is_lost(Setup::nodes(3).mfs_only());
}
