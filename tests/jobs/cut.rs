//! Jobs whose way to their home is cut, or whose home's daemon begins anew.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;
use std::time::Duration;

use mfs_tests::{Node, Setup, eventually, pause};

use super::jobs;
use super::moving::Moving;
use super::post_copy::start_with_failing_criu;

const LONG: Duration = Duration::from_secs(120);

/// A daemon that is away for so long takes nothing from a job.
const AWAY: Duration = Duration::from_secs(30);

#[test]
fn a_home_that_is_away_for_a_while_takes_nothing_from_a_job() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.run("mkdir -p /data");
    // It says what it misses of the mount points that its view is made of, each time.
    let program = "import os, signal, sys, time\n\
                   def end(*_): print('end', file=sys.stderr); sys.exit(5)\n\
                   signal.signal(signal.SIGTERM, end)\n\
                   i = 0\n\
                   while True:\n\
                   \x20 i += 1\n\
                   \x20 for place in '/proc/self', '/sys/kernel', '/dev/null', '/mfs/n2':\n\
                   \x20   if not os.path.exists(place): print('stripped of', place)\n\
                   \x20 print('line', i, flush=True)\n\
                   \x20 time.sleep(0.05)\n";
    let mut job = n1.command("sh");
    let line = "cd /data && exec mfs run -n n2 -- python3 -c \"$0\" >shown 2>complaints";
    let mut job = job.args(["-c", line, program]).spawn().expect("it starts");
    eventually("it runs", LONG, || n1.try_run("cat /data/shown").stdout.contains("line 3"));
    n1.run("cd /data && mfs run --detach -n n2 -- sh -c 'until test -e stop; do sleep 0.1; done; echo done'");
    eventually("both run", LONG, || jobs(n1).iter().filter(|job| job["pid"] != 0).count() == 2);
    n1.kill_daemon();
    pause(AWAY);
    n1.start();
    eventually("both are listed", LONG, || jobs(n2).len() == 2);
    // What it needed of its home meanwhile it has waited for.
    let shown = n1.run("tail -n 1 /data/shown");
    eventually("it goes on", LONG, || n1.run("tail -n 1 /data/shown") != shown);
    // A signal reaches it, although the way there may not be found again yet.
    n1.run("mfs kill -s TERM n1.1");
    let status = job.wait().expect("it was started");
    let complaints = n1.run("cat /data/complaints");
    assert_eq!(status.code(), Some(5), "{complaints}");
    let shown = n1.run("cat /data/shown");
    let lines: Vec<&str> = shown.lines().collect();
    let expected: Vec<String> = (1..=lines.len()).map(|number| format!("line {number}")).collect();
    assert_eq!(lines, expected, "each line once, in order, and no mount point was missing");
    assert!(complaints.contains("waiting for mfsd") && complaints.ends_with("end"), "{complaints}");
    n1.run("touch /data/stop");
    assert_eq!(n1.run("mfs wait n1.2; cat /data/mfs-n1.2.out"), "done");
    // Numbers are not given twice.
    assert_eq!(n1.run("mfs run -n n2 -- true; cd /data; mfs run --detach -- true"), "n1.4");
}

#[test]
fn input_arrives_once_although_the_daemon_begins_anew() {
    let cluster = Setup::nodes(2).up();
    let n1 = cluster.node(1);
    let mut job = n1.command("mfs");
    let job = job.args(["run", "-n", "n2", "--", "sh", "-c", "sleep 1; cat"]);
    let job = job.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut job = job.spawn().expect("it starts");
    let mut input = job.stdin.take().expect("it is piped");
    // More than what is on the way at any time, so that each cut meets some of it.
    let sent: Vec<u8> = (0..4_000_000_u32).flat_map(|number| number.to_le_bytes()).collect();
    let copy = sent.clone();
    let writer = std::thread::spawn(move || input.write_all(&copy));
    eventually("it runs", LONG, || jobs(n1).iter().any(|job| job["pid"] != 0));
    let reader = std::thread::spawn(move || job.wait_with_output().expect("it was started"));
    for _ in 0..4 {
        n1.kill_daemon();
        n1.start();
        pause(Duration::from_millis(700));
    }
    writer.join().expect("no panic").expect("all is taken");
    let output = reader.join().expect("no panic");
    assert!(output.status.success());
    assert!(output.stdout == sent, "{} bytes of {}", output.stdout.len(), sent.len());
}

#[test]
fn connections_that_are_cut_are_made_anew_and_nothing_is_lost() {
    let cluster = Setup::nodes(2).up();
    let n1 = cluster.node(1);
    let mut job = n1.command("mfs");
    let line = "i=0; while [ $i -lt 400 ]; do i=$((i + 1)); echo $i; sleep 0.01; done; exit 6";
    let job = job.args(["run", "-n", "n2", "--", "sh", "-c", line]).stdout(Stdio::piped());
    let mut job = job.spawn().expect("it starts");
    let mut shown = BufReader::new(job.stdout.take().expect("it is piped")).lines();
    let mut next = || shown.next().map(|line| line.expect("it is text"));
    for number in 1..=400_u32 {
        assert_eq!(next().as_deref(), Some(&*number.to_string()));
        // All connections of the node, those of mounts, too (tcp_diag, ss(8)).
        if number % 50 == 0 {
            let cut = n1.run("ss -K -H -t state established");
            assert!(!cut.is_empty(), "there was something to cut");
        }
    }
    assert_eq!(next(), None);
    assert_eq!(job.wait().expect("it was started").code(), Some(6));
}

/// Each node takes the other for dead.
fn cut_off(home: Node<'_>, node: Node<'_>) {
    node.partition();
    eventually("each takes the other for dead", LONG, || {
        let looks_dead = |here: Node<'_>, other: Node<'_>| {
            here.run("mfs nodes")
                .lines()
                .any(|line| line.contains(&other.name()) && line.contains("dead"))
        };
        looks_dead(home, node) && looks_dead(node, home)
    });
}

#[test]
fn a_job_runs_on_while_its_node_is_cut_off() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.run("mkdir -p /data");
    let program = "i=0; while :; do i=$((i + 1)); echo $i; sleep 0.05; done";
    let line = "cd /data && exec mfs run -n n2 -- sh -c \"$0\" >shown 2>complaints";
    let mut job = n1.command("sh").args(["-c", line, program]).spawn().expect("it starts");
    eventually("it runs", LONG, || n1.run("cat /data/shown || true").lines().count() > 3);
    cut_off(n1, n2);
    eventually("it is said", LONG, || n1.run("cat /data/complaints").contains("does not answer"));
    assert!(job.try_wait().expect("it is a child").is_none());
    let shown = n1.run("tail -n 1 /data/shown");
    n2.heal();
    eventually("it goes on", LONG, || n1.run("tail -n 1 /data/shown") != shown);
    n1.run("mfs kill n1.1");
    assert_eq!(job.wait().expect("it was started").signal(), Some(15));
    let shown = n1.run("cat /data/shown");
    let expected = (1..=shown.lines().count()).map(|number| number.to_string());
    assert_eq!(shown.lines().collect::<Vec<_>>(), expected.collect::<Vec<_>>());
}

#[test]
fn nobody_has_to_wait_for_a_node_that_is_cut_off() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let begin = || {
        let line = "cd /tmp && exec mfs run -n n2 -- sleep 1000 2>complaints";
        let job = n1.command("sh").args(["-c", line]).spawn().expect("it starts");
        eventually("it runs", LONG, || jobs(n1).iter().any(|job| job["pid"] != 0));
        job
    };
    let mut first = begin();
    cut_off(n1, n2);
    eventually("it is said", LONG, || n1.run("cat /tmp/complaints").contains("does not answer"));
    n1.run("mfs kill n1.1");
    first.wait().expect("it was started");
    n2.heal();
    eventually("it ends there, too", LONG, || !n2.try_run("pgrep -x sleep").status.success());
    // Before anybody knows that the node is cut off.
    let mut second = begin();
    n2.partition();
    n1.run("mfs kill n1.2");
    second.wait().expect("it was started");
    assert_eq!(n1.run("cat /tmp/complaints"), "", "and nobody has waited");
    n2.heal();
    eventually("it ends there, too", LONG, || !n2.try_run("pgrep -x sleep").status.success());
}

/// Loses what `home` says to a node meanwhile: the connections that it thinks it has end before there is a way again.
pub(super) fn lose(home: Node<'_>, node: Node<'_>, say: impl FnOnce()) {
    let address = node.run("hostname -I");
    node.partition();
    say();
    home.run(&format!("{CUT} dst {address}"));
    node.heal();
}

/// Ends all connections of a node, those of mounts, too (tcp_diag, ss(8)).
const CUT: &str = "ss -K -H -t state established";

/// How long what was said takes to leave a node, or more.
const SAID: Duration = Duration::from_secs(1);

#[test]
fn signals_arrive_once_although_the_way_is_cut_under_them() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let line = "
        trap 'echo USR1 >>/data/heard; echo USR1: $? >&2' USR1
        trap 'echo USR2 >>/data/heard; echo USR2: $? >&2' USR2
        touch /data/ready
        until test -e /data/enough; do sleep 0.05; done";
    n1.run("mkdir -p /data");
    let mut job = Moving::begin(&cluster, line);
    // A failure then shows whether the signal was lost or the line.
    let said = BufReader::new(job.command.stderr.take().expect("it is piped"));
    std::thread::spawn(|| said.lines().map_while(Result::ok).for_each(|line| eprintln!("{line}")));
    let mut expected = Vec::new();
    let mut sends = |signal: &'static str| {
        n1.run(&format!("mfs kill -s {signal} {}", job.id));
        expected.push(signal);
        expected.join("\n")
    };
    let hears = |expected: String| {
        eventually(&format!("it hears {expected:?}"), LONG, || {
            let heard = n1.try_run("cat /data/heard").stdout;
            assert!(expected.starts_with(heard.trim()), "{heard:?} instead of {expected:?}");
            heard.trim() == expected
        });
    };
    for _ in 0..3 {
        hears(sends("USR1"));
        let mut expected = String::new();
        lose(n1, n2, || {
            expected = sends("USR2");
            pause(SAID);
        });
        hears(expected);
    }
    hears(sends("USR1"));
    assert!(job.end().status.success());
}

/// A call begins every tenth of a second, so that some have only just been sent when the home is given up.
#[test]
fn calls_wait_for_a_home_that_is_cut_off_whenever_they_have_begun() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let line = r#"python3 -c "
import os, time, concurrent.futures as futures
files = [os.open(f'f{n}', os.O_CREAT | os.O_WRONLY | os.O_APPEND) for n in range(60)]
def append(n): time.sleep(1 + n / 10); os.write(files[n], b'x')
os.mkdir('ready')
list(futures.ThreadPoolExecutor(60).map(append, range(60)))
""#;
    let job = Moving::begin(&cluster, line);
    eventually("it appends", LONG, || n1.try_run("test -s /data/f1").status.success());
    n2.partition();
    eventually("the home is given up", LONG, || !n2.try_run("touch /mfs/n1/data").status.success());
    n2.heal();
    let output = job.end();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(n1.run("stat -c %s /data/f* | uniq"), "1");
}

/// The home waits for a node that stands still, until that one's lease is over.
#[test]
fn calls_wait_for_a_home_that_gets_to_them_late() {
    let cluster = Setup::nodes(3).mounted("timeo=2").up();
    let n3 = cluster.node(3);
    let job = Moving::begin(
        &cluster,
        "mkdir d ready; until test -e enough; do sleep 0.1; done; mkdir d/new",
    );
    n3.run("ls -l /mfs/n1/data/d /mfs/n1/data/d");
    n3.stop();
    let output = job.end();
    assert!(output.status.success(), "{output:?}");
    cluster.node(1).run("test -d /data/d/new");
}

#[test]
fn input_that_has_ended_is_whole_although_the_way_is_cut_under_its_end() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let mut job = n1.command("mfs");
    let job = job.args(["run", "-n", "n2", "--", "cat"]);
    let mut job = job.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut input = job.stdin.take().expect("it is piped");
    let mut output = BufReader::new(job.stdout.take().expect("it is piped")).lines();
    let mut next = || output.next().map(|line| line.expect("it is text"));
    input.write_all(b"one\n").expect("it is taken");
    assert_eq!(next().as_deref(), Some("one"));
    lose(n1, n2, || {
        input.write_all(b"two\n").expect("it is taken");
        drop(input);
        pause(SAID);
    });
    assert_eq!((next().as_deref(), next()), (Some("two"), None));
    assert!(job.wait().expect("it was started").success());
}

/// Counts until it is told that it is enough.
const COUNTER: &str = "
    touch /data/ready; i=0
    until test -e /data/enough; do i=$((i + 1)); echo $i; echo $i >/data/count; sleep 0.05; done";

/// Each number has come once, in order, also now.
fn counts(job: Moving<'_>) {
    let count = || job.n1.try_run("cat /data/count").stdout;
    let before = count();
    eventually("it runs on", LONG, || !["", &*before].contains(&&*count()));
    let output = job.end();
    let written = String::from_utf8(output.stdout).expect("it is text");
    let numbers = (1..=written.lines().count()).map(|number| number.to_string());
    assert!(output.status.success() && written.lines().eq(numbers), "each number once, in order");
}

#[test]
fn a_job_moves_although_the_word_to_stand_still_is_lost() {
    let cluster = Setup::nodes(3).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.run("mkdir -p /data");
    let job = Moving::begin(&cluster, COUNTER);
    let mut migrate = n1.command("timeout");
    let migrate = migrate.args(["60", "mfs", "migrate", &job.id, "n3"]).stdout(Stdio::piped());
    let mut moving = None;
    lose(n1, n2, || {
        moving = Some(migrate.spawn().expect("it starts"));
        pause(SAID);
    });
    let told = moving.expect("it was started").wait_with_output().expect("it was started");
    assert!(told.status.success(), "{told:?}");
    assert_eq!(jobs(n1)[0]["node"], "n3");
    counts(job);
}

#[test]
fn a_job_runs_on_although_the_word_for_that_is_lost() {
    let cluster = Setup::nodes(3).up();
    let (n1, n2, n3) = (cluster.node(1), cluster.node(2), cluster.node(3));
    n1.run("mkdir -p /data");
    start_with_failing_criu(n3, "restore) sleep 600");
    let job = Moving::begin(&cluster, COUNTER);
    let mut migrate = n1.command("timeout");
    let migrate = migrate.args(["60", "mfs", "migrate", &job.id, "n3"]).stderr(Stdio::piped());
    let migrate = migrate.spawn().expect("it starts");
    eventually("it is restored", LONG, || {
        n3.try_run("pgrep -f '/criu restor[e]'").status.success()
    });
    lose(n1, n2, || {
        n3.run(CUT);
        let told = migrate.wait_with_output().expect("it was started");
        let told = String::from_utf8_lossy(&told.stderr).into_owned();
        assert!(told.contains("runs on where it was"), "{told}");
    });
    counts(job);
}

/// In the one moment of a move in which nobody but the new node knows whether the job runs.
#[test]
fn a_way_that_is_cut_when_a_job_is_let_go_costs_nothing() {
    let cluster = Setup::nodes(3).up();
    let n1 = cluster.node(1);
    n1.kill_daemon();
    n1.start_failing("let-go=cut");
    let line = "touch ready; i=0; until test -e enough; do i=$((i + 1)); echo $i; sleep 0.05; done";
    let job = Moving::begin(&cluster, line);
    job.migrate("n3");
    let said = n1.run("tail -n 100 /run/mfs/mfsd.log");
    assert!(said.contains("fail point let-go"), "it was not cut: {said}");
    let output = job.end();
    let written = String::from_utf8(output.stdout).expect("it is text");
    let numbers = (1..=written.lines().count()).map(|number| number.to_string());
    assert!(output.status.success() && written.lines().eq(numbers), "each number once, in order");
}

#[test]
fn a_home_that_ends_in_the_middle_of_a_move_leaves_one_job() {
    let cluster = Setup::nodes(3).up();
    let n1 = cluster.node(1);
    n1.run("mkdir -p /data");
    let line = "i=0; until test -e stop; do i=$((i + 1)); echo $i; sleep 0.05; done";
    n1.run(&format!("cd /data && mfs run --detach --stay --output out -n n2 -- sh -c '{line}'"));
    let runs = || jobs(n1).iter().any(|job| job["pid"] != 0 && job["state"] == "running");
    for round in 0..6_u64 {
        eventually("it runs", LONG, runs);
        let to = if round % 2 == 0 { "n3" } else { "n2" };
        let mut moving = n1.command("mfs");
        let moving = moving.args(["migrate", "n1.1", to]).stderr(Stdio::null());
        let mut moving = moving.spawn().expect("it starts");
        // Another moment of the move each time: whichever it is, one job is left.
        pause(Duration::from_millis(120 * round));
        n1.kill_daemon();
        n1.start();
        moving.wait().expect("it was started");
    }
    eventually("it runs", LONG, runs);
    n1.run("touch /data/stop");
    n1.run("mfs wait n1.1");
    let written = n1.run("cat /data/out");
    let last = written.lines().count();
    let expected: Vec<String> = (1..=last).map(|number| number.to_string()).collect();
    assert!(written.lines().eq(expected), "each number once, in order");
    for node in [cluster.node(2), cluster.node(3)] {
        eventually("nothing is left", LONG, || !node.try_run("pgrep -x mfs-init").status.success());
    }
}

/// CRIU that says late that a job runs which it has restored.
fn start_with_slow_criu(node: Node<'_>) {
    let script = "'#!/bin/sh' '[ $CRTOOLS_SCRIPT_ACTION != post-resume ] || sleep 2'";
    node.run(&format!("printf '%s\\n' {script} >/slow; chmod 755 /slow"));
    let real = mfs_tests::criu();
    let restore = format!("exec {} restore --action-script /slow \"$@\"", real.display());
    start_with_failing_criu(node, &format!("restore) shift; {restore}"));
}

#[test]
fn what_a_job_does_before_it_is_known_to_run_counts() {
    let cluster = Setup::nodes(3).up();
    start_with_slow_criu(cluster.node(3));
    let line = "
        echo >/data/ready; i=0
        until test $(readlink /mfs/here) = n3; do i=$((i + 1)); echo $i; sleep 0.05; done
        echo $((i + 1)); echo end >>/data/ends; exit 7";
    let job = Moving::begin(&cluster, line);
    // It may have ended by then.
    job.n1.try_run(&format!("timeout 60 mfs migrate {} n3", job.id));
    assert_eq!(job.n1.run("cat /data/ends"), "end");
    let output = job.end();
    let written = String::from_utf8(output.stdout).expect("it is text");
    let numbers = (1..=written.lines().count()).map(|number| number.to_string());
    assert!(written.lines().eq(numbers), "each number once, in order: {written}");
    assert_eq!(output.status.code(), Some(7));
}

#[test]
fn a_job_that_has_run_at_home_does_not_go_on_from_where_it_was() {
    let cluster = Setup::nodes(2).up();
    let n1 = cluster.node(1);
    start_with_slow_criu(n1);
    n1.run("mkdir -p /data");
    let line = "while sleep 0.05; do readlink /mfs/here >>/data/places; done";
    n1.run(&format!("cd /data && mfs run --detach --stay -n n2 -- sh -c '{line}'"));
    eventually("it runs", LONG, || n1.path("/data/places").exists());
    let mut moving = n1.command("mfs");
    let moving = moving.args(["migrate", "n1.1", "n1"]).stderr(Stdio::null());
    let mut moving = moving.spawn().expect("it starts");
    eventually("it has moved", LONG, || n1.run("cat /data/places").contains("n1"));
    n1.kill_daemon();
    n1.start();
    moving.wait().expect("it was started");
    assert_eq!(n1.try_run("mfs wait n1.1").status.code(), Some(137));
    let places = n1.run("uniq /data/places");
    assert_eq!(places, "n2\nn1", "two of it have run");
}

#[test]
fn a_job_stays_if_its_home_cannot_write_down_where_it_is() {
    let cluster = Setup::nodes(3).up();
    let job = Moving::begin(&cluster, COUNTER);
    job.n1.run("mkdir /var/lib/mfs/jobs/1.new");
    let refused = job.n1.refused(&format!("timeout 60 mfs migrate {} n3", job.id));
    assert!(refused.contains("cannot write down where it is"), "{refused}");
    job.n1.run("rmdir /var/lib/mfs/jobs/1.new");
    job.migrate("n3");
    counts(job);
}
