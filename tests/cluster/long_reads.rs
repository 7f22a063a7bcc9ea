//! Reading for long through an open for writing, as Fortran programs and databases do: that is fetched ahead, and keeps no
//! process of the home out.

use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};

const LONG: Duration = Duration::from_secs(60);

/// Each page of the file has its number.
const MAKE: &str = "printf '%4096d' $(seq 0 1999) >/data/f";

const BEGIN: &str = "import fcntl, os, select, sys, time
f = os.open('/mfs/n2/data/f', os.O_RDWR)
def check(page): assert int(os.pread(f, 4096, page * 4096)) == page
";

/// Reads on from before the test is told until it answers; then prints the first bytes.
const READ_ON: &str = "
for page in range(100): check(page)
print('begun', flush=True)
while not select.select([sys.stdin], [], [], 0.002)[0]: os.pread(f, 3, 0); check(1)
print(os.pread(f, 3, 0).decode())";

fn with_file(setup: Setup) -> Cluster {
    let cluster = setup.up();
    cluster.node(2).run(MAKE);
    cluster
}

fn porters(home: Node<'_>) -> u64 {
    home.daemon_figures()["mfs_server_porters"].as_u64().expect("it is counted")
}

fn await_porter(home: Node<'_>) {
    eventually("the reader has the lease", LONG, || porters(home) == 1);
}

#[test]
fn it_is_fetched_ahead_after_a_pause_and_for_longer_than_a_second() {
    for setup in [Setup::nodes(2), Setup::nodes(2).mfs_only()] {
        let cluster = with_file(setup);
        let n1 = cluster.node(1);
        let scan = "time.sleep(2)\nfor page in range(2000): check(page); time.sleep(0.003)";
        n1.run(&format!("python3 -I -c \"{BEGIN}{scan}\""));
        let sent = &n1.mount_figures()["mfs_client_requests_sent_total"];
        let count = |kind| sent[kind].as_u64().unwrap_or(0);
        assert!(count("Read") < 400 && count("Write") == 0, "{sent}");
        assert!((1..4).contains(&count("SetLock")), "it is not asked for each second: {sent}");
        eventually("no porter is left", LONG, || porters(cluster.node(2)) == 0);
    }
}

/// As the processes of PostgreSQL do.
#[test]
fn it_is_fetched_for_all_who_have_it_open() {
    for setup in [Setup::nodes(2), Setup::nodes(2).mfs_only()] {
        let cluster = with_file(setup);
        let n1 = cluster.node(1);
        let scan = "time.sleep(2)
for first in range(4):
    if not os.fork():
        f = os.open('/mfs/n2/data/f', os.O_RDWR)
        for page in range(2000): check((500 * first + page) % 2000)
        os._exit(0)
for _ in range(4): assert os.wait()[1] == 0";
        n1.run(&format!("python3 -I -c \"{BEGIN}{scan}\""));
        assert!(n1.sent("Read") < 1_600, "{} for 8,000 readings", n1.sent("Read"));
        eventually("no porter is left", LONG, || porters(cluster.node(2)) == 0);
    }
}

/// To lock the file its home opens it once more, for which the porter would let that wait, too.
#[test]
fn of_those_who_have_it_open_one_may_write_and_lock() {
    let cluster = with_file(Setup::nodes(2));
    let n2 = cluster.node(2);
    let program = format!(
        "{BEGIN}other = os.open('/mfs/n2/data/f', os.O_RDWR); time.sleep(2){READ_ON}
os.pwrite(other, b'one', 0); print(os.pread(f, 3, 0).decode())
fcntl.lockf(other, fcntl.LOCK_EX); os.pwrite(other, b'two', 0); print(os.pread(f, 3, 0).decode())"
    );
    let said = cluster.node(1).run_paused(&program, &[], || {
        await_porter(n2);
        n2.run("printf old | dd of=/data/f oflag=nonblock conv=notrunc");
        await_porter(n2);
    });
    assert_eq!((&*said, &*n2.run("head -c 3 /data/f")), ("old\none\ntwo", "two"));
}

#[test]
fn what_others_write_meanwhile_is_read() {
    let cluster = with_file(Setup::nodes(3).mfs_only());
    for (writer, word) in [(2, "own"), (3, "far")] {
        let write = || drop(cluster.node(writer).run(&format!("printf {word} 1<>/mfs/n2/data/f")));
        let program = format!("{BEGIN}time.sleep(2){READ_ON}");
        assert_eq!(cluster.node(1).run_paused(&program, &[], write), word);
        cluster.node(1).run("printf '   ' 1<>/mfs/n2/data/f");
    }
}

#[test]
fn a_lock_of_the_reader_becomes_known_at_home() {
    let cluster = with_file(Setup::nodes(2).mfs_only());
    let program = format!("{BEGIN}fcntl.lockf(f, fcntl.LOCK_SH){READ_ON}");
    let line = "grep \"OFDLCK.*:$(stat -c %i /data/f) \" /proc/locks";
    cluster.node(1).run_paused(&program, &[], || {
        eventually("it is locked", LONG, || cluster.node(2).try_run(line).status.success());
    });
}

#[test]
fn it_keeps_nobody_out_who_does_not_wait() {
    let cluster = with_file(Setup::nodes(3));
    let n2 = cluster.node(2);
    let writers = [(2, "/data/f"), (2, "/mfs/n2/data/f"), (3, "/mfs/n2/data/f")];
    for (turn, (writer, path)) in writers.into_iter().enumerate() {
        let writer = cluster.node(writer);
        let said = cluster.node(1).run_paused(&format!("{BEGIN}{READ_ON}"), &[], || {
            await_porter(n2);
            writer.run(&format!("dd if={path} iflag=nonblock count=1"));
            await_porter(n2);
            writer.run(&format!("printf by{turn} | dd of={path} oflag=nonblock conv=notrunc"));
        });
        assert_eq!(said, format!("by{turn}"));
        eventually("no porter is left", LONG, || porters(n2) == 0);
        n2.run("printf '   ' 1<>/data/f");
    }
}

/// The usual lease gets a porter, too, when it has lasted; and the next at once.
#[test]
fn nor_does_who_has_long_been_writing() {
    let cluster = with_file(Setup::nodes(2));
    let n2 = cluster.node(2);
    let program = format!(
        "{BEGIN}print('begun', flush=True)
while not select.select([sys.stdin], [], [], 0.002)[0]: os.pwrite(f, b'new', 0)"
    );
    cluster.node(1).run_paused(&program, &[], || {
        await_porter(n2);
        let leases = "grep \"LEASE.*WRITE.*:$(stat -c %i /data/f) \" /proc/locks";
        for _ in 0..5 {
            eventually("the writer has it", LONG, || n2.try_run(leases).status.success());
            assert_eq!(n2.run("dd if=/data/f iflag=nonblock bs=3 count=1"), "new");
        }
    });
    eventually("no porter is left", LONG, || porters(n2) == 0);
}

/// Who waits for a reader whose node stands still is let in when the lease is over, and when mfsd is, with or without its caretaker.
#[test]
#[ignore = "make test-long"]
fn a_porter_holds_nobody_for_ever() {
    for killed in [None, Some("mfsd"), Some("'mfsd|mfs-caretaker'")] {
        let cluster = Setup::nodes(2).mounted("dfsa=1,hard").up();
        let (n1, n2) = (cluster.node(1), cluster.node(2));
        // Of its own: while somebody waits for a porter, other laboratories that watch the file system could not end.
        n2.run(&format!("mount -t tmpfs own /data && {MAKE}"));
        eventually("it is served", LONG, || n1.try_run("test -f /mfs/n2/data/f").status.success());
        n1.run_paused(&format!("{BEGIN}{READ_ON}"), &[], || {
            await_porter(n2);
            n1.stop();
            // A lease that mfsd has left may be there for a moment longer than its porter.
            let flag = if killed.is_some() { "noctty" } else { "nonblock" };
            let line =
                format!("timeout -s KILL 60 dd if=/data/f of=/dev/null iflag={flag} status=none");
            let mut opener = n2.command("sh").args(["-c", &line]).spawn().expect("it starts");
            if let Some(names) = killed {
                let waits = "grep fanotify /proc/$(pgrep -x dd)/wchan";
                eventually("it waits", LONG, || n2.try_run(waits).status.success());
                n2.run(&format!("kill -KILL $(pgrep -x {names})"));
            }
            assert!(opener.wait().expect("it is a child").success(), "{killed:?}");
            n2.start();
            n1.start();
        });
    }
}

#[test]
fn who_finds_no_porter_reads_without_a_lease() {
    let cluster = with_file(Setup::nodes(2));
    let n2 = cluster.node(2);
    n2.run("for n in $(seq 40); do seq 9 >/data/$n; done");
    let program = "import os, select, sys, time
files = [os.open('/mfs/n2/data/%d' % (n + 1), os.O_RDWR) for n in range(40)]
time.sleep(2)
def read():
    for f in files: assert os.pread(f, 2, 0) == b'1\\n'
for _ in range(70): read()
print('begun', flush=True)
while not select.select([sys.stdin], [], [], 0.02)[0]: read()";
    cluster.node(1).run_paused(program, &[], || {
        let leases = "for n in $(seq 40); do grep \"LEASE.*:$(stat -c %i /data/$n) \" /proc/locks; done | wc -l";
        eventually("as many as may be", LONG, || porters(n2) == 32 && n2.run(leases) == "32");
    });
}

/// It would have the file's attributes without a delegation.
#[test]
fn a_strict_home_leaves_the_file_neither_to_who_locks_it_nor_to_who_reads_on() {
    let cluster = with_file(Setup::nodes(2));
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("echo >/data/other");
    n2.configure("[export]\nlocal = \"strict\"");
    // As those of before have settled by then, a lease could be given.
    eventually("a new lock is taken", LONG, || {
        n1.try_run("flock /mfs/n2/data/other true").status.success()
    });
    let leases = "grep \"LEASE.*WRITE.*:$(stat -c %i /data/f) \" /proc/locks";
    for between in ["fcntl.lockf(f, fcntl.LOCK_SH)", "check(1)"] {
        let program = format!(
            "{BEGIN}for _ in range(100): {between}
print('begun', flush=True)
while not select.select([sys.stdin], [], [], 0.002)[0]: {between}"
        );
        // mfsd takes one for a moment to look who has a file open.
        n1.run_paused(&program, &[], || {
            let found = n2.run(&format!("for _ in $(seq 20); do {leases}; done | wc -l"));
            assert!(found.parse::<u32>().expect("a number") < 10, "{between}: {found}");
        });
    }
}

/// A handler on that thread would use a descriptor that it does not have.
#[test]
fn a_porter_takes_no_signal() {
    let cluster = with_file(Setup::nodes(2));
    let n2 = cluster.node(2);
    cluster.node(1).run_paused(&format!("{BEGIN}{READ_ON}"), &[], || {
        let line = "awk '/^Name:/ {name = $2} name == \"mfs-porter\" && /^SigBlk:/ {print $2; exit}' /proc/$(pgrep -x mfsd)/task/*/status";
        let mut blocked = String::new();
        eventually("it is at its post", LONG, || {
            blocked = if porters(n2) == 1 { n2.try_run(line).stdout } else { String::new() };
            !blocked.is_empty()
        });
        let blocked = u64::from_str_radix(blocked.trim(), 16).expect("a mask");
        assert_ne!(blocked & (1 << (libc::SIGTERM - 1)), 0);
    });
}
