//! Files of which several messages are under way at once, and what a kill of their home's mfsd does to them.

use std::process::{Child, Stdio};
use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};

const LONG: Duration = Duration::from_secs(60);

/// n1 has a file of so many bytes, and the mfsd of n2 these fail points.
fn failing(cluster: &Cluster, bytes: &str, points: &str) {
    cluster.node(1).run(&format!("head -c {bytes} /dev/urandom >/tmp/source"));
    let n2 = cluster.node(2);
    n2.kill_daemon();
    n2.run("rm -rf /data/d && mkdir /data/d");
    n2.start_failing(points);
    // Nothing is kept back while mounts may write what they had from before a restart.
    let probe = "f=$(mktemp -u -p /mfs/n2/data) && exec 3>$f && mfs why --json $f";
    eventually("writes are kept back", LONG, || {
        cluster.node(1).run(probe).contains("write-behind")
    });
}

const COPY: &str = "dd if=/tmp/source of=/mfs/n2/data/d/f bs=1M status=none";

/// Has n1 run a command, and waits until that has killed the mfsd of n2.
fn until_killed(cluster: &Cluster, line: &str) -> Child {
    let mut command = cluster.node(1).command("sh");
    let child = command.args(["-c", line]).stderr(Stdio::piped()).spawn();
    await_kill(cluster.node(2));
    child.expect("mfs lab exec starts")
}

fn await_kill(node: Node<'_>) {
    eventually("mfsd is killed at its fail point", LONG, || !node.has_daemon());
}

/// What a command says, now that the mfsd of n2 is started again.
fn said(cluster: &Cluster, command: Child) -> String {
    cluster.node(2).start();
    let ended = command.wait_with_output().expect("it is a child");
    String::from_utf8_lossy(&ended.stderr).into_owned()
}

/// The command ends without a word, and leaves a copy of the source and nothing else.
fn is_not_noticed(cluster: &Cluster, command: Child, case: &str) {
    assert_eq!(said(cluster, command), "", "{case}");
    cluster.node(1).run("cmp /tmp/source /mfs/n2/data/d/f");
    assert_eq!(cluster.node(2).run("ls /data/d"), "f", "{case}");
}

fn cluster() -> Cluster {
    Setup::nodes(2).mounted("dfsa=1,hard").up()
}

/// The first mebibyte leaves alone; those that gather while it is under way leave together, and wait for each other.
#[test]
fn what_is_written_meanwhile_goes_home_together_and_in_order() {
    let cluster = cluster();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("mkfifo /run/mfs/go-on");
    failing(&cluster, "6M", "apply:Write@1=hold,apply:Write@2=hold");
    let figure = |name: &str| n1.mount_figures()[name].clone();
    let sent = || figure("mfs_client_requests_sent_total")["Write"].as_u64().unwrap_or(0);
    let program = "import os
source, f = open('/tmp/source', 'rb'), os.open('/mfs/n2/data/d/f', os.O_WRONLY | os.O_CREAT)
for part in range(6):
    os.write(f, source.read(1 << 20))
    open(f'/tmp/written-{part}', 'w').close()
os.close(f)";
    let mut writer = n1.command("python3").args(["-c", program]).spawn().expect("it starts");
    let has_written = || n1.try_run("test -e /tmp/written-4").status.success();
    eventually("five are written, though the home has not begun", LONG, has_written);
    n2.run(": >/run/mfs/go-on");
    eventually("four are sent before the first of them is answered", LONG, || sent() == 5);
    assert_eq!(n2.run("stat -c %s /data/d/f"), "1048576", "none overtakes");
    n2.run(": >/run/mfs/go-on");
    assert!(writer.wait().expect("it is a child").success());
    n1.run("cmp /tmp/source /mfs/n2/data/d/f");
}

/// Also when the file was changed by a write of which the killed daemon had noted nothing.
#[test]
#[ignore = "make test-long"]
fn a_kill_in_the_middle_of_writing_is_not_noticed() {
    let cluster = cluster();
    for (bytes, message) in [("100", 1), ("12M", 3)] {
        for point in ["apply", "applied", "reply", "replied"] {
            failing(&cluster, bytes, &format!("{point}:Write@{message}=kill"));
            is_not_noticed(&cluster, until_killed(&cluster, COPY), &format!("{point} of {bytes}"));
        }
    }
}

/// The second daemon is killed before the write has come again, or in it.
#[test]
fn two_kills_in_one_write_are_not_noticed() {
    let cluster = cluster();
    for second in ["apply:Open=kill", "applied:Write=kill"] {
        failing(&cluster, "100", "applied:Write=kill");
        let copying = until_killed(&cluster, COPY);
        cluster.node(2).start_failing(second);
        await_kill(cluster.node(2));
        is_not_noticed(&cluster, copying, second);
    }
}

/// The file is open twice, so that its home has no write lease of the kernel on it.
#[test]
fn a_kill_in_writing_what_was_stored_through_a_mapping_is_not_noticed() {
    let cluster = cluster();
    failing(&cluster, "100", "applied:Write=kill");
    cluster.node(2).run("truncate -s 100 /data/d/f");
    let store = "python3 -c \"import mmap
other = open('/mfs/n2/data/d/f', 'rb'); other.read(1)
with open('/mfs/n2/data/d/f', 'r+b') as f, mmap.mmap(f.fileno(), 0) as there:
    there[:] = open('/tmp/source', 'rb').read()
    there.flush()\"";
    is_not_noticed(&cluster, until_killed(&cluster, store), "");
}

/// It is the reader for whom what was kept back is written.
#[test]
fn a_kill_while_a_local_process_waits_to_read_is_not_noticed() {
    let cluster = cluster();
    failing(&cluster, "100", "applied:Write=kill");
    let write = "python3 -c \"import os, time
f = os.open('/mfs/n2/data/d/f', os.O_WRONLY | os.O_CREAT)
os.write(f, open('/tmp/source', 'rb').read())
os.mkdir('/mfs/n2/data/written')
while not os.path.exists('/tmp/go'): time.sleep(0.02)
os.close(f)\"";
    let mut reader = cluster.node(2).command("sh");
    let read = "until [ -e /data/written ]; do sleep 0.01; done; cat /data/d/f >/dev/null";
    let mut reader = reader.args(["-c", read]).spawn().expect("mfs lab exec starts");
    let writing = until_killed(&cluster, write);
    cluster.node(1).run("touch /tmp/go");
    is_not_noticed(&cluster, writing, "");
    assert!(reader.wait().expect("it is a child").success());
}

#[test]
fn what_a_local_process_writes_right_after_such_a_kill_is_not_overwritten() {
    let cluster = cluster();
    failing(&cluster, "100", "applied:Write=kill");
    let copying = until_killed(&cluster, COPY);
    cluster.node(2).run("printf theirs 1<>/data/d/f");
    let said = said(&cluster, copying);
    assert!(said.contains("Input/output error"), "{said}");
    assert_eq!(cluster.node(2).run("head -c 6 /data/d/f"), "theirs");
    cluster.node(1).run("cmp /tmp/source /mfs/n2/data/d/f.mfs-conflict-n1-1");
}
