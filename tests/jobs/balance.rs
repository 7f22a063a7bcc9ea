//! Jobs that are moved because that is better.

use std::time::Duration;

use mfs_tests::{Setup, eventually};

use super::jobs;

/// Moves are decided each second, of jobs that have run for some, and take a moment.
const LONG: Duration = Duration::from_secs(180);

#[test]
fn busy_jobs_spread_while_they_run_and_those_that_are_to_stay_do_not() {
    let cluster = Setup::nodes(3).cpus("0.4").up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    // All begin at home, since nobody else takes them; then the others do.
    n2.run("mfs block");
    n3.run("mfs block");
    let known = || n1.run("mfs nodes --json").matches("\"blocked\"").count() == 2;
    eventually("n1 knows that they are blocked", LONG, known);
    let busy = "while :; do :; done";
    let line = format!(
        "for n in 1 2 3; do mfs run -- sh -c '{busy}' & done; mfs run --stay -- sh -c '{busy}' & wait"
    );
    let mut many = n1.command("sh").args(["-c", &line]).spawn().expect("it starts");
    eventually("all run at home", LONG, || {
        let all = jobs(n1);
        all.len() == 4 && all.iter().all(|job| job["pid"] != 0 && job["node"] == "n1")
    });
    n2.run("mfs unblock");
    n3.run("mfs unblock");
    eventually("they are spread over all nodes", LONG, || {
        let nodes: std::collections::BTreeSet<_> =
            jobs(n1).iter().map(|job| job["node"].to_string()).collect();
        nodes.len() == 3
    });
    let all = jobs(n1);
    let moved: Vec<_> = all.iter().filter(|job| job["migrations"] != 0).collect();
    for job in &moved {
        assert!(job["reason"].as_str().is_some_and(|reason| reason.contains("node n")), "{job}");
    }
    let stays = all.iter().filter(|job| job["migrations"] == 0 && job["node"] == "n1").count();
    assert!(stays >= 1 && !moved.is_empty(), "{all:?}");
    n1.run("mfs kill -s KILL $(mfs ps --json | grep -o 'n1\\.[0-9]*')");
    many.wait().expect("it was started");
}

#[test]
#[ignore = "make test-long"]
fn a_job_that_cannot_move_keeps_no_other_from_moving() {
    let cluster = Setup::nodes(2).cpus("0.4").up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    n2.run("mfs block");
    eventually("n1 knows it", LONG, || n1.run("mfs nodes --json").contains("\"blocked\""));
    // Somebody outside the job, whom it speaks with.
    let serve = "import socket\ns = socket.socket(); s.bind(('127.0.0.1', 7099)); s.listen()\n\
                 c, _ = s.accept(); c.recv(1)";
    let mut server = n1.command("python3").args(["-c", serve]).spawn().expect("it starts");
    let listens = || n1.try_run("grep -q ':1BBB' /proc/net/tcp").status.success();
    eventually("it listens", LONG, listens);
    let busy = "while :; do :; done";
    let mut tied = n1
        .command("mfs")
        .args(["run", "--", "bash", "-c", &format!("exec 3<>/dev/tcp/127.0.0.1/7099; {busy}")])
        .spawn()
        .expect("it starts");
    // Whoever has run for longer gains more by a move, so it is always the first to be chosen.
    eventually("it has run for a while", LONG, || {
        jobs(n1).iter().any(|job| job["age_ms"].as_u64() >= Some(30_000))
    });
    let line = format!("for n in 1 2; do mfs run -- sh -c '{busy}' & done; wait");
    let mut others = n1.command("sh").args(["-c", &line]).spawn().expect("it starts");
    eventually("all run at home", LONG, || {
        let all = jobs(n1);
        all.len() == 3 && all.iter().all(|job| job["pid"] != 0 && job["node"] == "n1")
    });
    n2.run("mfs unblock");
    eventually("another goes", LONG, || jobs(n1).iter().any(|job| job["node"] == "n2"));
    // After a minute it is tried again, then after two.
    let tried =
        n1.run("grep -c 'job n1.1 stays where it is: it has a connection' /run/mfs/mfsd.log");
    assert!(["1", "2", "3"].contains(&&*tried), "it was tried {tried} times");
    assert!(jobs(n1).iter().any(|job| job["id"] == "n1.1" && job["node"] == "n1"));
    n1.run("mfs kill -s KILL $(mfs ps --json | grep -o 'n1\\.[0-9]*')");
    for command in [&mut tied, &mut others, &mut server] {
        command.wait().expect("it was started");
    }
}

#[test]
#[ignore = "make test-long"]
fn jobs_go_to_the_node_with_the_larger_quota() {
    let cluster = Setup::nodes(2).cpus("0.2").up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    n2.run("cd /sys/fs/cgroup && if test -e cpu.max; then echo 80000 >cpu.max; else echo 80000 >cpu.cfs_quota_us; fi");
    n2.run("mfs block");
    eventually("n1 knows it", LONG, || n1.run("mfs nodes --json").contains("\"blocked\""));
    let line = "for n in 1 2; do mfs run -- sh -c 'while :; do :; done' & done; wait";
    let mut both = n1.command("sh").args(["-c", line]).spawn().expect("it starts");
    let on =
        |node: &str| jobs(n2).iter().filter(|job| job["pid"] != 0 && job["node"] == node).count();
    eventually("both run at home", LONG, || on("n1") == 2);
    n2.run("mfs unblock");
    // Between equal nodes one would stay; here half of the larger is twice the smaller.
    eventually("both have gone", LONG, || on("n2") == 2);
    n1.run("mfs kill -s KILL n1.1 n1.2");
    both.wait().expect("it was started");
}
