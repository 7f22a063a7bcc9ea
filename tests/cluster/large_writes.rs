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

fn copy(n1: Node<'_>) -> Child {
    let mut command = n1.command("dd");
    let command = command.args(["if=/tmp/source", "of=/mfs/n2/data/d/f", "bs=1M", "status=none"]);
    command.stderr(Stdio::piped()).spawn().expect("mfs lab exec starts")
}

/// What dd(1) has said, once mfsd was killed, `meanwhile` was done at its node, and it was started again.
fn copied_over_a_kill(cluster: &Cluster, meanwhile: &str) -> String {
    let (copying, n2) = (copy(cluster.node(1)), cluster.node(2));
    eventually("mfsd is killed at its fail point", LONG, || !n2.has_daemon());
    n2.run(meanwhile);
    n2.start();
    let ended = copying.wait_with_output().expect("it is a child");
    String::from_utf8_lossy(&ended.stderr).into_owned()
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
fn a_kill_in_the_middle_of_writing_is_not_noticed() {
    let cluster = cluster();
    for (bytes, message) in [("100", 1), ("12M", 3)] {
        for point in ["apply", "applied", "reply", "replied"] {
            failing(&cluster, bytes, &format!("{point}:Write@{message}=kill"));
            assert_eq!(copied_over_a_kill(&cluster, "true"), "", "{point} of {bytes}");
            cluster.node(1).run("cmp /tmp/source /mfs/n2/data/d/f");
            assert_eq!(cluster.node(2).run("ls /data/d"), "f", "{point} of {bytes}");
        }
    }
}

#[test]
fn what_a_local_process_writes_right_after_such_a_kill_is_not_overwritten() {
    let cluster = cluster();
    failing(&cluster, "100", "applied:Write=kill");
    let said = copied_over_a_kill(&cluster, "printf theirs 1<>/data/d/f");
    assert!(said.contains("Input/output error"), "{said}");
    assert_eq!(cluster.node(2).run("head -c 6 /data/d/f"), "theirs");
    cluster.node(1).run("cmp /tmp/source /mfs/n2/data/d/f.mfs-conflict-n1-1");
}
