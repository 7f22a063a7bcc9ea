//! A program that writes many files in turn keeps their leases, though its first round takes longer than an idle one lasts;
//! and what it has read of them.

use std::time::Duration;

use mfs_tests::{Node, Setup, eventually};

const LONG: Duration = Duration::from_secs(30);

const FILES: u64 = 20;

/// When its leases have ended it goes round until it is told; the first time each write waits.
const WRITE: &str = "while not os.path.exists('/tmp/go'): time.sleep(0.02)
for f in files: os.write(f, b'x')";

/// Each write brings a lease at once, and the reading under it waits.
const READ: &str = "for f in files: os.write(f, b'x'); os.pread(f, 1, 500_000)";

/// Goes on until it is told, and keeps its files open afterwards.
const GO_ROUND: &str = "open('/tmp/round', 'w').close()
while not os.path.exists('/tmp/enough'): [os.write(f, b'x') for f in files]; time.sleep(0.02)
input()";

/// How many files in /data keep out who does not wait.
fn leased(home: Node<'_>) -> usize {
    let line = "for n in $(stat -c %i /data/*); do grep -sh \"LEASE .* WRITE .*:$n \" /proc/[0-9]*/fdinfo/* | head -n 1; done";
    home.run(line).lines().count()
}

/// Whether the leases have stayed while the home took a tenth of a second for this operation on each file. All must end when the writing has.
fn are_kept_while_it_lags(operation: &str) -> bool {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let point = if operation == "Read" { "reply" } else { "apply" };
    let lags: Vec<_> = (1..=FILES).map(|n| format!("{point}:{operation}@{n}=lag")).collect();
    n2.kill_daemon();
    n2.start_failing(&lags.join(","));
    eventually("n1 finds it again", LONG, || n1.try_run("stat /mfs/n2/data").status.success());
    let (first, flags) = match operation {
        "Write" => (WRITE, "os.O_WRONLY"),
        "Read" => (READ, "os.O_RDWR"),
        _ => ("", "os.O_WRONLY"),
    };
    if first == READ {
        n2.run(&format!("for n in $(seq 0 {}); do yes | head -c 1M >/data/$n; done", FILES - 1));
    }
    let program = format!(
        "import os, time; files = [os.open(f'/mfs/n2/data/{{n}}', os.O_CREAT | {flags}) for n in range({FILES})]
print('begun', flush=True)\n{first}\n{GO_ROUND}"
    );
    let recalls =
        || n1.mount_figures()["mfs_client_recalls_received_total"].as_u64().expect("it is counted");
    let (mut before, mut ended) = (recalls(), 0);
    n1.run_paused(&program, &[], || {
        if first == WRITE {
            eventually("the leases of their creations end", LONG, || leased(n2) == 0);
            before = recalls();
            n1.run("touch /tmp/go");
        }
        eventually("it goes round", LONG, || n1.try_run("test -e /tmp/round").status.success());
        eventually("all are leased", LONG, || leased(n2) as u64 == FILES);
        ended = recalls() - before;
        n1.run("touch /tmp/enough");
        eventually("none is leased", LONG, || leased(n2) == 0);
        n2.run(
            "for f in /data/*; do dd if=$f iflag=nonblock status=none | grep -q x || exit; done",
        );
    });
    // Those of the directory count, too.
    ended < FILES / 5
}

/// A busy machine may hold the program up for a second. Without rounds a third of the leases end in each attempt.
#[test]
#[ignore = "make test-long"]
fn leases_outlast_the_waits_for_the_other_files_and_end_with_the_writing() {
    for operation in ["Create", "Write", "Read"] {
        assert!((0..3).any(|_| are_kept_while_it_lags(operation)), "{operation}");
    }
}

/// The room that files have in common takes the beginnings of 1,024. Each has a count, which the home sets anew in every seventh.
#[test]
#[ignore = "make test-long"]
fn who_reads_and_writes_many_files_in_turn_fetches_each_once_until_another_writes() {
    let cluster = Setup::nodes(2).keeping().patient().up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("cd /data && seq 0 1199 | xargs truncate -s 40000");
    let program = "import os, resource; resource.setrlimit(resource.RLIMIT_NOFILE, (2000, 2000))
files = [os.open(f'/mfs/n2/data/{n}', os.O_RDWR) for n in range(1200)]
def count():
    for f in files: os.pwrite(f, bytes([os.pread(f, 1, 0)[0] + 1]), 0)
count(); count(); count(); print('begun', flush=True); input(); count()
for f in files: os.close(f)";
    n1.run_paused(program, &[], || {
        assert!(n1.sent("Read") < 1_300, "{}", n1.mount_figures());
        n2.run("for n in $(seq 0 7 1199); do printf A 1<>/data/$n; done");
    });
    let look = "print(all(open(f'/data/{n}', 'rb').read(1) == (b'\\4' if n % 7 else b'B') for n in range(1200)))";
    assert_eq!(n2.run(&format!("python3 -c \"{look}\"")), "True");
}
