//! A node that goes away with data that programs have stored through mappings and nobody has written: when it
//! is back it writes it, unless others have changed the file meanwhile; then it is in a conflict copy, and the
//! programs are told.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStdout, Stdio};
use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};

const LONG: Duration = Duration::from_secs(60);

/// Opens a file twice and stores into two pages of it. When it is told to, prints what fsync(2) says, by turns
/// through both, then what close(2) says: 0 or the error.
const STORER: &str = "
import mmap, os, sys, time
def said(call, *words):
    try: call(*words)
    except OSError as error: return error.errno
    return 0
first, second, third = [os.open(sys.argv[1], os.O_RDWR) for _ in range(3)]
there = mmap.mmap(first, 0)
there[10:14], there[9000:9004] = b'mine', b'also'
print('stored', flush=True)
while not os.path.exists('/tmp/go'): time.sleep(0.02)
fsyncs = [said(os.fsync, fd) for fd in (first, first, second, second)]
print(fsyncs, [said(os.close, fd) for fd in (first, second, third)])";

/// A program of n1 that has stored into /data/f of n3.
struct Storer {
    child: Child,
    said: BufReader<ChildStdout>,
}

// === impl Storer ===

impl Storer {
    /// Makes the file, of three pages of dots, and has it stored into.
    fn start(cluster: &Cluster) -> Self {
        cluster.node(3).run("mkdir -p /data && printf '%12288s' | tr ' ' . >/data/f");
        let mut command = cluster.node(1).command("python3");
        let command = command.args(["-c", STORER, "/mfs/n3/data/f"]).stdout(Stdio::piped());
        let mut child = command.spawn().expect("mfs lab exec starts");
        let mut said = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut line = String::new();
        said.read_line(&mut line).expect("a line");
        assert_eq!(line, "stored\n");
        Self { child, said }
    }

    /// What it was told by its calls.
    fn end(mut self, n1: Node<'_>) -> String {
        n1.run("touch /tmp/go");
        let mut rest = String::new();
        self.said.read_to_string(&mut rest).expect("text");
        assert!(self.child.wait().expect("it is a child").success());
        rest
    }
}

/// EIO for each open once: for two by fsync(2), for the third by close(2).
const TOLD: &str = "[5, 0, 5, 0] [0, 0, 5]\n";

const NOT_TOLD: &str = "[0, 0, 0, 0] [0, 0, 0]\n";

fn bytes(node: Node<'_>, file: &str, offset: usize, length: usize) -> String {
    let skip = offset + 1;
    node.run(&format!("tail -c +{skip} {file} | head -c {length} | tr '\\0' 0"))
}

/// The file has what others have written, and the copy what was stored.
fn both_are_kept(n3: Node<'_>, others: &str) {
    let copy = "/data/f.mfs-conflict-n1-1";
    eventually("what was stored is in a conflict copy", LONG, || {
        n3.try_run(&format!("grep -q also {copy}")).status.success()
    });
    assert_eq!(bytes(n3, "/data/f", 0, 14), others);
    assert_eq!(bytes(n3, "/data/f", 9000, 4), "....");
    assert_eq!(bytes(n3, copy, 10, 4), "mine");
    assert_eq!(bytes(n3, copy, 5000, 4), "0000", "a hole where nothing was stored");
    assert_eq!(bytes(n3, copy, 9000, 4), "also");
    assert_eq!(n3.run("ls /data | grep -c conflict; stat -c '%a %u' /data/*conflict*"), "1\n600 0");
}

#[test]
fn what_was_stored_is_kept_apart_if_another_node_has_written_meanwhile() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    let storer = Storer::start(&cluster);
    n1.stop();
    // Returns when n1's lease is over.
    n2.run("printf theirs | dd of=/mfs/n3/data/f conv=notrunc status=none");
    n1.start();
    both_are_kept(n3, "theirs........");
    assert_eq!(storer.end(n1), TOLD);
    assert_eq!(n3.daemon_figures()["mfs_server_conflict_copies_total"], 1);
    assert_eq!(n1.run("head -c 6 /mfs/n3/data/f"), "theirs");
}

#[test]
fn what_was_stored_is_written_if_nobody_has_changed_the_file_meanwhile() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    let storer = Storer::start(&cluster);
    n1.stop();
    // Returns when n1's lease is over; of what was stored nobody knows yet.
    assert_eq!(n2.run("head -c 14 /mfs/n3/data/f && chmod 640 /mfs/n3/data/f"), "..............");
    n1.start();
    eventually("what was stored is written", LONG, || {
        n3.try_run("grep -q mine /data/f && grep -q also /data/f").status.success()
    });
    assert_eq!(storer.end(n1), NOT_TOLD);
    assert_eq!(n3.run("ls /data"), "f");
    assert_eq!(bytes(n2, "/mfs/n3/data/f", 8998, 8), "..also..");
}

#[test]
fn what_was_stored_is_kept_apart_if_a_local_process_has_written_meanwhile() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    let storer = Storer::start(&cluster);
    n1.stop();
    n3.run("printf local | dd of=/data/f conv=notrunc status=none");
    assert_eq!(n2.run("head -c 14 /mfs/n3/data/f"), "local.........");
    n1.start();
    both_are_kept(n3, "local.........");
    assert_eq!(storer.end(n1), TOLD);
}

#[test]
fn what_was_stored_is_kept_apart_if_others_have_written_while_the_node_was_cut_off() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    let storer = Storer::start(&cluster);
    n1.partition();
    n2.run("printf theirs | dd of=/mfs/n3/data/f conv=notrunc status=none");
    n1.heal();
    both_are_kept(n3, "theirs........");
    assert_eq!(storer.end(n1), TOLD);
}

#[test]
fn what_was_stored_is_written_when_the_node_is_not_cut_off_any_more() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    let mut storer = Storer::start(&cluster);
    n1.partition();
    assert_eq!(n2.run("head -c 14 /mfs/n3/data/f"), "..............");
    // Nothing is left of the program, and little of what it had open.
    n1.run("kill -KILL $(pgrep -x -o python3)");
    storer.child.wait().unwrap();
    n1.heal();
    eventually("what was stored is written", LONG, || {
        n3.try_run("grep -q mine /data/f && grep -q also /data/f").status.success()
    });
    assert_eq!(n3.run("ls /data"), "f");
    assert_eq!(bytes(n1, "/mfs/n3/data/f", 8998, 8), "..also..");
}

#[test]
fn a_restart_of_the_homes_mfsd_is_taken_for_no_change() {
    let cluster = Setup::nodes(3).up();
    let [n1, _, n3] = [1, 2, 3].map(|number| cluster.node(number));
    let storer = Storer::start(&cluster);
    n3.kill_daemon();
    n3.start();
    eventually("what was stored is written", LONG, || {
        n3.try_run("grep -q mine /data/f && grep -q also /data/f").status.success()
    });
    assert_eq!(storer.end(n1), NOT_TOLD);
    assert_eq!(n3.run("ls /data"), "f");
}

/// Size and time of the file are as they were: that somebody has written it, the next daemon knows by notes alone.
#[test]
fn what_was_stored_is_kept_apart_if_others_have_written_before_a_restart_of_the_homes_mfsd() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    let storer = Storer::start(&cluster);
    n1.stop();
    n3.run("touch -r /data/f /tmp/times");
    n2.run("printf theirs | dd of=/mfs/n3/data/f conv=notrunc status=none");
    n3.run("touch -r /tmp/times /data/f");
    n3.kill_daemon();
    n3.start();
    n1.start();
    both_are_kept(n3, "theirs........");
    assert_eq!(storer.end(n1), TOLD);
}

#[test]
fn what_was_stored_into_a_file_that_others_have_removed_is_kept_beside_where_it_was() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    for (by, remove) in [
        (n2, "rm /mfs/n3/data/f"),
        (n3, "rm /data/f"),
        (n2, "echo another >/mfs/n3/data/new && mv /mfs/n3/data/new /mfs/n3/data/f"),
    ] {
        n1.run("rm -f /tmp/cut /tmp/go");
        let storer = Storer::start(&cluster);
        n1.stop();
        n2.run("cat /mfs/n3/data/f >/tmp/seen"); // returns when n1's lease is over
        by.run(remove);
        n1.start();
        let copy = "/data/f.mfs-conflict-n1-1";
        eventually("what was stored is in a conflict copy", LONG, || {
            n3.try_run(&format!("grep -q also {copy}")).status.success()
        });
        assert_eq!(bytes(n3, copy, 10, 4), "mine");
        assert_eq!(storer.end(n1), TOLD);
        n3.run("rm -r /data/*");
    }
}

/// Of a file that its own program has removed nobody misses anything, as on one machine.
#[test]
fn what_was_stored_into_a_file_that_its_own_node_has_removed_leaves_nothing() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    let storer = Storer::start(&cluster);
    n1.run("rm /mfs/n3/data/f");
    n1.stop();
    n2.run("cat /mfs/n3/etc/hostname; mkdir /mfs/n3/data/after"); // returns when n1's lease is over
    n1.start();
    assert_eq!(storer.end(n1), NOT_TOLD);
    assert_eq!(n3.run("ls /data"), "after");
}

#[test]
fn what_was_stored_into_a_file_that_was_removed_while_there_was_no_mfsd_is_kept_beside_where_it_was()
 {
    let cluster = Setup::nodes(3).up();
    let [n1, n3] = [1, 3].map(|number| cluster.node(number));
    let storer = removed_between_two(&cluster, "rm /data/f");
    assert_eq!(storer.end(n1), TOLD);
    assert_eq!(bytes(n3, "/data/f.mfs-conflict-n1-1", 10, 4), "mine");
}

/// Without the caretaker, nobody has the file any more.
#[test]
fn what_was_stored_into_a_file_that_is_gone_is_told_to_be_lost() {
    let cluster = Setup::nodes(3).up();
    let [n1, n3] = [1, 3].map(|number| cluster.node(number));
    let storer = removed_between_two(&cluster, "pkill mfs-caretaker; rm /data/f");
    // ESTALE: the opens are lost, too.
    assert_eq!(storer.end(n1), "[116, 116, 116, 116] [116, 116, 116]\n");
    n3.run("grep -q '/data/f: what n1 had stored in it and not written, if anything, is lost' /run/mfs/mfsd.log");
    assert_eq!(n3.run("ls /data"), "");
}

/// A file is removed between two daemons of its home, while the node that stores into it stands still.
fn removed_between_two(cluster: &Cluster, remove: &str) -> Storer {
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    let storer = Storer::start(cluster);
    n1.stop();
    n2.run("cat /mfs/n3/data/f >/tmp/seen");
    n3.kill_daemon();
    n3.run(remove);
    n3.start();
    n1.start();
    storer
}

/// Writes, and writes the same place anew as soon as that is possible again; says what is there in the end.
const REWRITER: &str = "
import os, sys, time
fd = os.open(sys.argv[1], os.O_RDWR)
os.pwrite(fd, b'any', 0)
print('begun', flush=True)
# A lease that is not used is given back.
while not os.path.exists('/tmp/cut'): os.pwrite(fd, b'any', 0); time.sleep(0.01)
os.pwrite(fd, b'old', 0)
while not os.path.exists('/tmp/go'): time.sleep(0.01)
while True:
    try: os.pwrite(fd, b'new', 0); break
    except OSError: time.sleep(0.005)
time.sleep(2)
print(os.pread(fd, 3, 0).decode())";

/// What waits for its node to come back is written before what comes later.
#[test]
fn what_was_written_before_a_cut_does_not_undo_what_was_written_after_it() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("mkdir -p /data && echo ... >/data/f");
    for _ in 0..3 {
        n1.run("rm -f /tmp/cut /tmp/go");
        let mut command = n1.command("python3");
        let command = command.args(["-c", REWRITER, "/mfs/n2/data/f"]).stdout(Stdio::piped());
        let mut child = command.spawn().expect("mfs lab exec starts");
        let mut said = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut line = String::new();
        said.read_line(&mut line).expect("a line");
        n2.partition();
        n1.run("touch /tmp/cut");
        let waits = || {
            let log = n1.run("cat /run/mfs/mfs-fuse.log");
            log.matches("stored bytes are kept here").count() > 0
        };
        eventually("what is written waits for its node", LONG, waits);
        n1.run("touch /tmp/go; : >/run/mfs/mfs-fuse.log");
        n2.heal();
        line.clear();
        said.read_line(&mut line).expect("a line");
        assert_eq!(line, "new\n");
        assert!(child.wait().expect("it is a child").success());
        assert_eq!(n2.run("head -c 3 /data/f"), "new");
    }
}

/// Writes three files on and on, each through one open, until it is told that their home is away.
const WRITER: &str = "
import os, threading, time
with open('/tmp/writer', 'w') as file: print(os.getpid(), file=file)
def write(name):
    file = os.open('/mfs/n2/data/' + name, os.O_WRONLY | os.O_CREAT)
    os.write(file, name.encode()); os.mkdir('/tmp/wrote-' + name)
    while True: os.pwrite(file, name.encode(), 0); time.sleep(0.01)
for name in ('changed', 'removed', 'left'): threading.Thread(target=write, args=[name]).start()";

/// The mount opens each again before it brings what it has kept back, and nobody else has them open then.
#[test]
fn what_was_kept_back_beyond_its_session_overwrites_nothing_of_local_processes() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    // A file system that mfsd holds: on another, what is removed does not outlast the session.
    n2.run("echo 'none /data none noauto,x-mfs.hold 0 0' >>/etc/fstab");
    n2.kill_daemon();
    n2.start();
    eventually("n1 finds it again", LONG, || n1.try_run("ls /mfs/n2/data").status.success());
    let mut writer =
        n1.command("python3").args(["-c", WRITER]).stderr(Stdio::null()).spawn().unwrap();
    eventually("n1 keeps all of them back", LONG, || {
        n2.try_run("grep -c 'LEASE.*WRITE' /proc/locks").stdout.trim() == "3"
            && n1.try_run("ls -d /tmp/wrote-*").stdout.lines().count() == 3
    });
    n1.partition();
    n2.run("cd /data && echo local >changed && cat removed && rm removed");
    eventually("its session is over", LONG, || {
        n2.daemon_figures()["mfs_server_sessions_expired_total"] != 0
    });
    n1.try_run("kill -KILL $(cat /tmp/writer)");
    writer.wait().unwrap();
    n1.heal();
    eventually("both are kept apart", LONG, || {
        assert_eq!(n2.run("cat /data/changed"), "local");
        n2.try_run("cat /data/*conflict*").stdout == "changedremoved"
    });
    assert_eq!(n1.run("cd /mfs/n2/data && sync left && cat left*"), "left");
    // A copy is seen before it is synced, and the mount hears of it after that.
    let logged = || n1.run("cat /run/mfs/mfs-fuse.log").matches("mfs-conflict").count();
    eventually("the mount has heard of both", LONG, || logged() >= 2);
    assert_eq!(logged(), 2, "once for each copy");
}

/// Stores into 2,000 pages, and then reads others that it has not seen yet.
const ROAMER: &str = "
import mmap, os, time
there = mmap.mmap(os.open('/mfs/n2/data/f', os.O_RDWR), 0)
for page in range(2000): there[page << 12] = ord('m')
there.madvise(mmap.MADV_RANDOM)
open('/tmp/stored', 'w').close()
for place in range(16 << 20, len(there), 1 << 20):
    if os.path.exists('/tmp/go'): break
    there[place]; time.sleep(0.005)";

/// Each of those readings is answered with a new lease, and with the version that others have made.
#[test]
fn what_was_stored_overwrites_nothing_for_being_read_on() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("truncate -s 64G /data/f");
    let mut roamer = n1.command("python3").args(["-c", ROAMER]).spawn().unwrap();
    eventually("it has stored", LONG, || n1.try_run("test -e /tmp/stored").status.success());
    n1.stop();
    // Returns when n1's lease is over.
    n2.run("dd if=/dev/zero of=/mfs/n2/data/f bs=1M count=8 conv=notrunc status=none");
    n1.start();
    let stored = |file| n2.try_run(&format!("head -c 8M {file} | tr -cd m")).stdout.len();
    eventually("all is kept apart", LONG, || {
        assert_eq!(stored("/data/f"), 0, "pages that were overwritten");
        stored("-q /data/*conflict*") == 2_000
    });
    n1.run("touch /tmp/go");
    assert!(roamer.wait().unwrap().success());
}

#[test]
fn who_has_removed_one_name_has_not_given_up_what_he_stores() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("cd /data && echo .... >f && ln f second");
    let program = "import mmap, os; os.chdir('/mfs/n2/data')
there = mmap.mmap(os.open('f', os.O_RDWR), 0); there[0]
os.unlink('second'); there[:4] = b'mine'; print('begun', flush=True); input()";
    n1.run_paused(program, &[], || {
        n1.stop();
        n2.run("cd /mfs/n2/data && cat f && rm f");
        n1.start();
    });
    eventually("it is kept apart", LONG, || {
        n2.try_run("cat /data/*conflict*").stdout.trim() == "mine"
    });
}

/// Beside a local writer no page is leased. The moment until it is dropped is made to last.
#[test]
fn what_was_stored_without_a_lease_is_kept_apart_if_the_node_is_cut_off() {
    let cluster = Setup::nodes(3).up();
    let [n1, n3] = [1, 3].map(|number| cluster.node(number));
    n1.run("mkfifo /run/mfs/go-on && umount /mfs && MFS_FAIL=drop=hold mount -t mfs -o timeo=2 mfs /mfs");
    let logged = |words: &str| n1.run("cat /run/mfs/mfs-fuse.log").contains(words);
    let local = "file = open('/data/f', 'w'); print('begun', flush=True); input()";
    n3.run_paused(local, &[], || {
        let storer = Storer::start(&cluster);
        eventually("its pages are about to go", LONG, || logged("fail point drop"));
        n1.partition();
        n1.run("echo >/run/mfs/go-on");
        eventually("they wait for their home", LONG, || {
            assert!(!logged("what was written here is lost"));
            logged("stored bytes are kept here")
        });
        n3.run("printf local | dd of=/data/f conv=notrunc status=none");
        n1.heal();
        let copy = "/data/f.mfs-conflict-n1-1";
        eventually("they are kept apart", LONG, || {
            n3.try_run(&format!("grep -q mine {copy}")).status.success()
        });
        assert_eq!(bytes(n3, copy, 8, 8), "..mine..");
        assert_eq!(bytes(n3, "/data/f", 0, 8), "local...");
        // With `timeo=2` a sync does not wait long for either.
        eventually("the mount has heard of it, and both connections are back", LONG, || {
            logged("mfs-conflict") && n1.try_run("touch /mfs/n3/data/back").status.success()
        });
        assert_eq!(storer.end(n1), TOLD);
        n3.run("grep -q also /data/f*");
    });
}

#[test]
fn a_second_conflict_leaves_the_copy_of_the_first_alone() {
    let cluster = Setup::nodes(3).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("echo . >/data/f");
    for turn in [1, 2] {
        let program = format!(
            "import mmap, os; there = mmap.mmap(os.open('/mfs/n2/data/f', os.O_RDWR), 0)
there[:1] = b'{turn}'; print('begun', flush=True); input()"
        );
        n1.run_paused(&program, &[], || {
            n1.stop();
            // The reading returns when n1's lease is over.
            cluster.node(3).run("cat /mfs/n2/data/f");
            n2.run("echo . >/data/f");
            n1.start();
            eventually("it is kept apart", LONG, || {
                n2.try_run(&format!("grep -q {turn} /data/*conflict*")).status.success()
            });
        });
    }
    assert_eq!(n2.run("cat /data/f*"), ".\n1\n2");
}
