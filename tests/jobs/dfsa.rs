//! Jobs that are moved to the node where their data lies: they use it as any program of that node does.

use std::time::Duration;

use mfs_tests::{Node, Setup, eventually};

use super::moving::Moving;
use super::text;

const LONG: Duration = Duration::from_secs(60);

/// Reads and writes a file of n3 that it holds open, and one that it opens each time; counts its rounds there.
const PROGRAM: &str = r#"
import os
held = os.open("/mfs/n3/data/held", os.O_RDWR)
rounds = os.open("/mfs/n3/data/rounds", os.O_RDWR | os.O_CREAT)
open("/data/ready", "w").close()
count = 0
while not os.path.exists("/data/enough"):
    data = os.pread(held, 1 << 18, 0)
    assert len(data) == 1 << 18
    os.pwrite(held, data, 1 << 18)
    again = os.open("/mfs/n3/data/opened", os.O_RDWR)
    os.pwrite(again, os.pread(again, 1 << 18, 0), 1 << 18)
    os.close(again)
    count += 1
    os.pwrite(rounds, b"%9d" % count, 0)
print("all read and written")
"#;

/// The READs and WRITEs that a node's mount has sent to homes or done itself: what passes it by is not counted.
fn served(node: Node<'_>) -> i64 {
    let figures = node.mount_figures();
    let of = |name: &str, operation: &str| figures[name][operation].as_i64().unwrap_or(0);
    ["mfs_client_requests_sent_total", "mfs_mount_direct_operations_total"]
        .into_iter()
        .flat_map(|name| [of(name, "Read"), of(name, "Write")])
        .sum()
}

fn passed_by(node: Node<'_>) -> i64 {
    node.mount_figures()["mfs_mount_passthrough_opens_total"].as_i64().unwrap_or(0)
}

#[test]
fn a_job_that_is_moved_to_its_data_reads_and_writes_it_without_the_mount() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    n3.run("cd /data && head -c 524288 /dev/urandom >held && cp held opened");
    n1.run(&format!("cat >/data/job.py <<'EOF'\n{PROGRAM}\nEOF"));
    let rounds = || n3.run("cat /data/rounds").trim().parse::<i64>().unwrap_or(0);
    let pass = |more: i64| {
        let begin = rounds();
        eventually("it goes on", LONG, || rounds() >= begin + more);
        rounds() - begin
    };
    let job = Moving::begin(&cluster, "exec python3 /data/job.py");
    pass(1);
    let before = served(n2);
    let passed = pass(10);
    let far = served(n2) - before;
    // One write goes home with each close. Those to the open files may be kept back, by how often this test looks.
    assert!(far >= passed - 1, "{far} READs and WRITEs for {passed} rounds");
    job.migrate("n3");
    // What it has mapped and not used since comes from its home.
    pass(10);
    let before = (served(n3), passed_by(n3));
    let passed = pass(50);
    let (near, opens) = (served(n3) - before.0, passed_by(n3) - before.1);
    assert_eq!(near, 0, "READs and WRITEs for {passed} rounds: {}", n3.mount_figures());
    assert!(opens >= passed - 1, "{opens} opens for {passed} rounds");
    let output = job.end();
    assert_eq!(text(&output.stderr), "");
    assert_eq!(text(&output.stdout), "all read and written");
    n3.run("cd /data && for f in held opened; do head -c 262144 $f >half && tail -c 262144 $f | cmp - half; done");
}
