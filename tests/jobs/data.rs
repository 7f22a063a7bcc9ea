//! Jobs that are moved to the node where their data lies, by balancing.

use std::process::{Child, Stdio};
use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};

use super::{jobs, text};

const LONG: Duration = Duration::from_secs(120);

/// Reads a file of n3 again and again, and has the kernel, which alone remembers it, forget it each time; and three times
/// as much of the disk of its home, if there is a file for it.
const READS: &str = r#"
import mmap, os
big = os.open("/mfs/n3/data/big", os.O_RDONLY)
own = os.open("/data/own", os.O_RDONLY | os.O_DIRECT) if os.path.exists("/data/own") else None
page = mmap.mmap(-1, 1 << 20)
while not os.path.exists("/data/enough"):
    for at in range(0, 64 << 20, 1 << 20):
        assert len(os.pread(big, 1 << 20, at)) == 1 << 20
        for again in range(3 if own else 0):
            assert os.preadv(own, [page], at) == 1 << 20
    os.posix_fadvise(big, 0, 0, os.POSIX_FADV_DONTNEED)
print("all done")
"#;

/// Writes a file of n3 again and again.
const WRITES: &str = r#"
import os
out = os.open("/mfs/n3/data/out", os.O_WRONLY | os.O_CREAT)
data = os.urandom(1 << 20)
while not os.path.exists("/data/enough"):
    for at in range(0, 64 << 20, 1 << 20):
        assert os.pwrite(out, data, at) == 1 << 20
print("all done")
"#;

/// Begins a program at home, since nobody else takes it then.
fn begin(cluster: &Cluster, program: &str) -> Child {
    let [n1, n3] = [1, 3].map(|number| cluster.node(number));
    n3.run("head -c 67108864 /dev/urandom >/data/big");
    n1.run(&format!("cat >/data/job.py <<'EOF'\n{program}\nEOF"));
    for number in [2, 3] {
        cluster.node(number).run("mfs block");
    }
    let known = || n1.run("mfs nodes --json").matches("\"blocked\"").count() == 2;
    eventually("n1 knows that they are blocked", LONG, known);
    let mut command = n1.command("mfs");
    command.args(["run", "--", "python3", "/data/job.py"]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let command = command.spawn().expect("it starts");
    eventually("it runs at home", LONG, || {
        jobs(n1).iter().any(|job| job["pid"] != 0 && job["node"] == "n1")
    });
    for number in [2, 3] {
        cluster.node(number).run("mfs unblock");
    }
    command
}

/// Lets it come to its end.
fn end(n1: Node<'_>, command: Child) {
    n1.run("echo >/data/enough");
    let output = command.wait_with_output().expect("it was started");
    assert_eq!((text(&output.stderr), text(&output.stdout)), (String::new(), "all done".into()));
}

fn is_moved_to_n3(program: &str) {
    let cluster = Setup::nodes(3).up();
    let command = begin(&cluster, program);
    let n1 = cluster.node(1);
    eventually("it is moved", LONG, || jobs(n1)[0]["migrations"] == 1);
    let job = jobs(n1).remove(0);
    assert_eq!((&job["node"], &job["reason"]), (&"n3".into(), &"its data is on n3".into()));
    end(n1, command);
}

#[test]
#[ignore = "make test-long"]
fn a_job_that_reads_a_file_of_a_node_again_and_again_is_moved_there() {
    is_moved_to_n3(READS);
}

#[test]
#[ignore = "make test-long"]
fn a_job_that_writes_a_file_of_a_node_again_and_again_is_moved_there() {
    is_moved_to_n3(WRITES);
}

#[test]
#[ignore = "make test-long"]
fn a_job_that_reads_more_from_the_disk_of_its_node_stays() {
    let cluster = Setup::nodes(3).up();
    let n1 = cluster.node(1);
    n1.run("head -c 67108864 /dev/urandom >/data/own");
    let command = begin(&cluster, READS);
    // Each second in which it is old enough to be moved, balancing looks at it with the chance of a half.
    let is_old = || jobs(n1)[0]["age_ms"].as_u64().is_some_and(|age| age >= 20_000);
    eventually("it could have been moved for a quarter of a minute", LONG, is_old);
    assert_eq!((&jobs(n1)[0]["node"], &jobs(n1)[0]["migrations"]), (&"n1".into(), &0.into()));
    end(n1, command);
}
