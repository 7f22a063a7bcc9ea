//! Jobs of which images are kept: they go on when their node dies, once, from a state that is no older than the last
//! image.

use std::io::{BufRead, BufReader};
use std::process::{Child, Output, Stdio};
use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually, pause};
use serde_json::Value;

use super::cut::lose;
use super::{jobs, shell, text};

const LONG: Duration = Duration::from_secs(90);

const AS_USER: &str = "setpriv --reuid 1000 --regid 1000 --clear-groups";

/// Counts on standard output and in a file that grows, until it is told that it is enough.
const COUNTER: &str = "
    exec 7>>/data/log
    n=0
    while ! test -e /data/enough; do n=$((n+1)); echo $n >&7; echo $n; echo >/data/ready; sleep 0.05; done
    exit 7";

/// A job of n1 of which an image is made every second.
struct Kept<'a> {
    n1: Node<'a>,
    command: Child,
    id: String,
}

// === impl Kept ===

impl<'a> Kept<'a> {
    /// Begins a line of shell as a job on n2, and waits until it has written `ready`.
    fn begin(cluster: &'a Cluster, line: &str) -> Self {
        Self::begin_as(cluster, "", "1", line)
    }

    fn begin_as(cluster: &'a Cluster, before: &str, seconds: &str, line: &str) -> Self {
        let n1 = cluster.node(1);
        n1.run(&format!("chmod 1777 /data; cat >/data/job.sh <<'EOF'\n{line}\nEOF"));
        // A job ignores what its command does, and the tests may run under nohup(1).
        let run = format!(
            "cd /data && exec env --default-signal=HUP {before} mfs run --checkpoint {seconds} -n n2 -- sh /data/job.sh"
        );
        let mut command = n1.command("sh");
        command.args(["-c", &run]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let command = command.spawn().expect("it starts");
        eventually("it is ready", LONG, || n1.path("/data/ready").exists());
        let id = jobs(n1)[0]["id"].as_str().expect("it has one").to_owned();
        Self { n1, command, id }
    }

    fn shown(&self) -> Value {
        jobs(self.n1).into_iter().find(|job| job["id"] == self.id).expect("it runs")
    }

    /// Waits until there is an image whose making has begun after this call.
    fn has_a_new_image(&self) {
        has_a_new_image(self.n1);
    }

    fn is_restarted(&self, times: u64) {
        eventually("it is restarted", LONG, || self.shown()["restarts"] == times);
    }

    /// Lets it come to its end.
    fn end(self) -> Output {
        self.n1.run("echo >/data/enough");
        self.command.wait_with_output().expect("it was started")
    }
}

fn has_a_new_image(home: Node<'_>) {
    let made = || home.daemon_figures()["mfs_jobs_checkpoints_total"].as_u64().unwrap_or(0);
    let before = made();
    // The first to come may be under way already.
    eventually("there is a new image", LONG, || made() >= before + 2);
}

/// How far a counter has come.
fn counted(n1: Node<'_>) -> u64 {
    n1.run("tail -n 1 /data/log").parse().expect("a number")
}

/// A counter's output: each number follows the one before, but where it has gone on from an image. None of these is
/// older than what was counted before it was made, and nothing is left out: what was written goes before the image.
fn goes_on(output: &Output, images: &[u64]) {
    let numbers = text(&output.stdout);
    let numbers: Vec<u64> = numbers.lines().map(|line| line.parse().expect("a number")).collect();
    let mut images = images.iter();
    for pair in numbers.windows(2) {
        if pair[1] != pair[0] + 1 {
            let oldest = images.next().expect("it went on once for each node that died");
            assert!(pair[1] > *oldest && pair[1] <= pair[0], "{pair:?}, {oldest}");
        }
    }
    assert_eq!(output.status.code(), Some(7), "{}", text(&output.stderr));
}

fn nothing_is_left(cluster: &Cluster, nodes: &[u32]) {
    for node in nodes {
        let images = || cluster.node(*node).try_run("ls /var/lib/mfs/images").stdout;
        eventually("no image is left", LONG, || images().trim().is_empty());
    }
}

#[test]
#[ignore = "make test-long"]
fn images_are_made_although_the_word_for_the_first_is_lost() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let job = Kept::begin_as(&cluster, "", "5", COUNTER);
    eventually("it is nearly time", LONG, || job.shown()["age_ms"].as_u64() > Some(4_000));
    lose(n1, n2, || pause(Duration::from_secs(2)));
    job.has_a_new_image();
    goes_on(&job.end(), &[]);
}

#[test]
fn a_command_that_has_stopped_with_its_job_goes_on_with_an_earlier_image() {
    let cluster = Setup::nodes(2).up();
    let n1 = cluster.node(1);
    let job = Kept::begin_as(&cluster, "", "5", super::stops::PROGRAM);
    eventually("there is an image", LONG, || job.shown()["checkpoint_age_s"].is_u64());
    n1.run(&format!("mfs kill -s STOP {}", job.id));
    let is_stopped = || n1.run("ps -o state= $(pgrep -f '^mfs run')") == "T";
    eventually("its command stops", LONG, is_stopped);
    cluster.node(2).kill();
    job.is_restarted(1);
    // On a slow machine there was time for one more image.
    if job.shown()["state"] == "stopped" {
        n1.run(&format!("mfs kill -s CONT {}", job.id));
    }
    eventually("its command goes on", LONG, || !is_stopped());
    assert_eq!(job.end().status.code(), Some(7));
}

#[test]
#[ignore = "make test-long"]
fn a_stopped_job_that_a_new_daemon_has_to_restart_waits_until_it_is_continued() {
    let cluster = Setup::nodes(2).up();
    let n1 = cluster.node(1);
    let job = Kept::begin(&cluster, super::stops::PROGRAM);
    job.has_a_new_image();
    n1.run(&format!("mfs kill -s STOP {}", job.id));
    eventually("its command stops", LONG, || n1.run("ps -o state= $(pgrep -f '^mfs run')") == "T");
    n1.kill_daemon();
    eventually("it is ended", LONG, || !cluster.node(2).try_run("pgrep -x bash").status.success());
    n1.start();
    eventually("it waits", LONG, || job.shown()["state"] == "restarts");
    n1.run(&format!("mfs kill -s CONT {}", job.id));
    job.is_restarted(1);
    assert_eq!(job.end().status.code(), Some(7));
}

#[test]
fn a_job_goes_on_although_that_cannot_be_told() {
    let cluster = Setup::nodes(2).up();
    let job = Kept::begin_as(&cluster, "sh -c 'exec \"$@\" 2>/dev/full' -", "1", COUNTER);
    job.has_a_new_image();
    cluster.node(2).kill_daemon();
    job.is_restarted(1);
    assert_eq!(job.end().status.code(), Some(7));
}

#[test]
#[ignore = "make test-long"]
fn a_job_goes_on_when_its_nodes_die_one_after_the_other() {
    let cluster = Setup::nodes(3).up();
    let n1 = cluster.node(1);
    let job = Kept::begin_as(&cluster, AS_USER, "1", COUNTER);
    let first = counted(n1);
    job.has_a_new_image();
    cluster.node(2).kill();
    job.is_restarted(1);
    n1.run(&format!(
        "timeout 60 mfs migrate {} n3 || mfs ps --json | grep '\"node\": \"n3\"'",
        job.id
    ));
    let second = counted(n1);
    job.has_a_new_image();
    cluster.node(3).kill_daemon();
    job.is_restarted(2);
    assert_eq!(job.shown()["node"], "n1");
    let output = job.end();
    goes_on(&output, &[first, second]);
    let said = text(&output.stderr);
    let told: Vec<_> = said.lines().map(|line| line.split(" of ").next()).collect();
    let sentence = |node| format!("mfs: node {node} is gone; job n1.1 goes on from its state");
    assert_eq!(told, [Some(&*sentence("n2")), Some(&*sentence("n3"))], "{said}");
    nothing_is_left(&cluster, &[1]);
}

/// A node that is cut off ends its copy before another lets one go.
#[test]
#[ignore = "make test-long"]
fn of_a_job_whose_node_is_cut_off_there_are_never_two() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    let job = Kept::begin(&cluster, COUNTER);
    let before = counted(n1);
    job.has_a_new_image();
    let runs_on_n2 = || n2.try_run("pgrep -f 'sh /data/job.s[h]'").status.success();
    assert!(runs_on_n2());
    n2.partition();
    eventually("it runs elsewhere", LONG, || job.shown()["state"] == "restarts");
    job.is_restarted(1);
    assert!(!runs_on_n2());
    n2.heal();
    let output = job.end();
    goes_on(&output, &[before]);
    nothing_is_left(&cluster, &[1, 2, 3]);
}

/// Its node ends it when it has been without its home for some seconds.
#[test]
#[ignore = "make test-long"]
fn a_job_goes_on_when_its_home_is_back() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let job = Kept::begin(&cluster, COUNTER);
    let before = counted(n1);
    job.has_a_new_image();
    n1.kill_daemon();
    let runs_on_n2 = || n2.try_run("pgrep -f 'sh /data/job.s[h]'").status.success();
    eventually("its node ends it", LONG, || !runs_on_n2());
    n1.start();
    job.is_restarted(1);
    job.has_a_new_image();
    assert!(job.shown()["checkpoint_bytes"].as_u64() > Some(0));
    let output = job.end();
    goes_on(&output, &[before]);
    let said = text(&output.stderr);
    assert!(said.contains("mfsd of its home was away; job n1.1 goes on from its state"), "{said}");
    nothing_is_left(&cluster, &[1, 2]);
}

#[test]
#[ignore = "make test-long"]
fn a_job_goes_on_when_its_machine_was_started_anew() {
    let cluster = Setup::nodes(2).up();
    let n1 = cluster.node(1);
    n1.run(&format!("mkdir -p /data && cat >/data/job.sh <<'EOF'\n{COUNTER}\nEOF"));
    n1.run("cd /data && mfs run --detach --checkpoint 1 -n n1 -- sh /data/job.sh");
    eventually("it is ready", LONG, || n1.path("/data/ready").exists());
    has_a_new_image(n1);
    let last = counted(n1);
    n1.kill();
    n1.start();
    eventually("it goes on", LONG, || jobs(n1).iter().any(|job| job["restarts"] == 1));
    eventually("it has come further", LONG, || counted(n1) > last);
    n1.run("echo >/data/enough");
    assert_eq!(n1.try_run("timeout 60 mfs wait n1.1").status.code(), Some(7));
    nothing_is_left(&cluster, &[1]);
}

#[test]
fn without_an_image_a_job_is_lost_with_its_node() {
    let cluster = Setup::nodes(2).up();
    let job = Kept::begin_as(&cluster, "", "3600", COUNTER);
    assert_eq!(job.shown()["checkpoint_every_s"], 3600);
    assert_eq!(job.shown()["checkpoint_age_s"], Value::Null);
    cluster.node(2).kill_daemon();
    let output = job.command.wait_with_output().expect("it was started");
    assert_eq!(output.status.code(), Some(137));
    assert!(text(&output.stderr).contains("node n2 went away, and the job with it"), "{output:?}");
}

#[test]
fn a_job_of_which_there_can_be_no_image_runs_on_and_says_so() {
    let cluster = Setup::nodes(2).up();
    let n1 = cluster.node(1);
    let program = "import os, socket, time\ns = socket.create_server(('0.0.0.0', 7777))\n\
                   open('/data/ready', 'w').close()\n\
                   while not os.path.exists('/data/enough'): time.sleep(0.05)\nprint('fine')";
    n1.run(&format!("cat >/data/program.py <<'EOF'\n{program}\nEOF"));
    let job = Kept::begin(&cluster, "exec python3 /data/program.py");
    let failed = || n1.daemon_figures()["mfs_jobs_checkpoints_failed_total"].as_u64().unwrap_or(0);
    eventually("it was tried again", LONG, || failed() >= 3);
    assert_eq!(job.shown()["checkpoint_failure"], "others reach it at port 7777");
    let output = job.end();
    assert_eq!((text(&output.stdout), output.status.code()), ("fine".to_owned(), Some(0)));
    let said = text(&output.stderr);
    assert_eq!(said.lines().count(), 1, "{said}");
    assert!(said.contains("no new image of job n1.1, which runs on: others reach it"), "{said}");
    for nonsense in ["0", "-1", "soon"] {
        let refused = n1.refused(&format!("mfs run --checkpoint={nonsense} -- true"));
        assert!(refused.contains("a whole number from 1 to 4294967295"), "{refused}");
    }
}

/// The first attempt may have failed because the job has just ended, or its node has.
#[test]
fn that_there_is_no_image_is_said_after_a_second_attempt() {
    let cluster = Setup::nodes(2).up();
    let n1 = cluster.node(1);
    // If nothing is said the alarm ends the job, and with it the wait.
    let line = "exec python3 -c '
import os, signal, socket, time
signal.alarm(90)
s = socket.create_server((\"0.0.0.0\", 7777))
open(\"/data/ready\", \"w\").close()
while not os.path.exists(\"/data/enough\"): time.sleep(0.05)'";
    let mut job = Kept::begin_as(&cluster, "", "5", line);
    let mut said = String::new();
    let error = job.command.stderr.as_mut().expect("it is a pipe");
    BufReader::new(error).read_line(&mut said).expect("it says something");
    assert!(said.contains("no new image of job n1.1, which runs on"), "{said}");
    assert!(n1.daemon_figures()["mfs_jobs_checkpoints_failed_total"].as_u64() >= Some(2));
    assert_eq!(job.end().status.code(), Some(0));
}

/// Nobody is brought back to be killed.
#[test]
fn a_job_that_waits_to_be_restarted_can_be_killed() {
    let cluster = Setup::nodes(2).up();
    let n1 = cluster.node(1);
    let job = Kept::begin(&cluster, COUNTER);
    job.has_a_new_image();
    cluster.node(2).kill_daemon();
    eventually("it waits", LONG, || job.shown()["state"] == "restarts");
    let refused = n1.refused(&format!("timeout 60 mfs migrate {} home", job.id));
    assert!(refused.contains("is restarted just now"), "{refused}");
    n1.run(&format!("mfs kill -s KILL {}", job.id));
    let output = job.command.wait_with_output().expect("it was started");
    assert_eq!(std::os::unix::process::ExitStatusExt::signal(&output.status), Some(9));
    nothing_is_left(&cluster, &[1]);
}

/// Moves and checkpoints wait for each other; what a job has stopped stays stopped.
#[test]
#[ignore = "make test-long"]
fn a_job_moves_between_its_checkpoints() {
    let cluster = Setup::nodes(3).up();
    let n1 = cluster.node(1);
    let line = "
        (while :; do echo >>/data/counted; sleep 0.01; done) & child=$!
        until test -s /data/counted; do sleep 0.01; done
        kill -STOP $child; wc -l </data/counted; echo >/data/ready
        while ! test -e /data/enough; do sleep 0.05; done
        wc -l </data/counted; kill -KILL $child; exit 3";
    let job = Kept::begin(&cluster, line);
    for to in ["n3", "n1", "n2", "n3"] {
        n1.run(&format!("timeout 60 mfs migrate {} {to}", job.id));
        job.has_a_new_image();
    }
    cluster.node(3).kill_daemon();
    job.is_restarted(1);
    assert_eq!(job.shown()["migrations"], 4);
    job.has_a_new_image();
    let output = job.end();
    let said = text(&output.stdout);
    let counted: Vec<_> = said.lines().collect();
    assert_eq!((counted.len(), output.status.code()), (2, Some(3)), "{said}");
    assert_eq!(counted[0], counted[1]);
}

/// Takes two locks, and says so when it is let go on.
const HOLDER: &str = "
    exec 8>/data/lock 9>/data/other; flock 8; flock 9; echo >/data/ready
    while ! test -e /data/enough; do sleep 0.05; done
    exit 7";

#[test]
#[ignore = "make test-long"]
fn locks_are_taken_anew_or_the_job_is_lost() {
    let cluster = Setup::nodes(3).up();
    let n1 = cluster.node(1);
    let free = || n1.try_run("flock -n /data/lock true").status.success();
    let job = Kept::begin(&cluster, HOLDER);
    job.has_a_new_image();
    assert!(!free());
    cluster.node(2).kill_daemon();
    job.is_restarted(1);
    assert!(!free());
    n1.run(&format!("timeout 60 mfs migrate {} n3", job.id));
    job.has_a_new_image();
    // Somebody waits for one of them, and gets it when the node that has it is gone for good.
    let mut rival = n1.command("flock").args(["/data/other", "sleep", "1000"]).spawn();
    let rival = rival.as_mut().expect("it starts");
    cluster.node(3).kill_daemon();
    let output = job.command.wait_with_output().expect("it was started");
    assert_eq!(output.status.code(), Some(137));
    let said = text(&output.stderr);
    assert!(said.contains("cannot go on from its last image"), "{said}");
    assert!(said.contains("another has a lock that it had"), "{said}");
    assert!(free());
    n1.run("pkill -x sleep");
    rival.wait().expect("it was started");
}

/// What lies in the pipe and on the way when an image is made belongs to it.
#[test]
fn input_that_was_not_read_is_not_lost() {
    let cluster = Setup::nodes(2).up();
    let n1 = cluster.node(1);
    let line = "head -c 3000000 /dev/zero | mfs run --checkpoint 1 -n n2 -- sh -c \
                'echo >/data/ready; until test -e /data/enough; do sleep 0.05; done; wc -c'";
    let output = std::thread::scope(|scope| {
        let run = scope.spawn(|| shell(n1, line, b""));
        eventually("it is ready", LONG, || n1.path("/data/ready").exists());
        for _ in 0..2 {
            has_a_new_image(n1);
        }
        cluster.node(2).kill();
        eventually("it is restarted", LONG, || jobs(n1)[0]["restarts"] == 1);
        n1.run("echo >/data/enough");
        run.join().expect("it does not panic")
    });
    assert_eq!(text(&output.stdout), "3000000", "{}", text(&output.stderr));
}

/// Two processes that speak over TCP, and a file that is gone.
pub(super) const SPEAKERS: &str = r#"
import os, socket, sys, time
serves = socket.create_server(("127.0.0.1", 0))
if os.fork() == 0:
    there = socket.create_connection(serves.getsockname())
    while said := there.recv(64): there.sendall(said.upper())
    os._exit(0)
here, _ = serves.accept(); serves.close()
reuses = here.getsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR)
removed = open("/data/removed", "w+"); removed.write("kept"); removed.flush(); os.unlink("/data/removed")
number = 0
while not os.path.exists("/data/enough"):
    number += 1; here.sendall(b"word %d" % number)
    assert here.recv(64) == b"WORD %d" % number
    open("/data/ready", "w").close(); time.sleep(0.02)
assert here.getsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR) == reuses
removed.seek(0); print(removed.read()); sys.exit(9)
"#;

/// A detached job tells nobody, and its end is remembered.
#[test]
#[ignore = "make test-long"]
fn connections_between_its_processes_and_removed_files_belong_to_an_image() {
    let cluster = Setup::nodes(2).up();
    let n1 = cluster.node(1);
    n1.run(&format!("mkdir -p /data && cat >/data/program.py <<'EOF'\n{SPEAKERS}\nEOF"));
    n1.run("cd /data && mfs run --detach --checkpoint 1 -n n2 -- python3 /data/program.py");
    eventually("it is ready", LONG, || n1.path("/data/ready").exists());
    has_a_new_image(n1);
    has_a_new_image(n1);
    cluster.node(2).kill();
    eventually("it is restarted", LONG, || jobs(n1)[0]["restarts"] == 1);
    has_a_new_image(n1);
    n1.run("echo >/data/enough");
    assert_eq!(n1.try_run("mfs wait n1.1").status.code(), Some(9));
    assert_eq!(n1.run("cat /data/mfs-n1.1.out"), "kept");
    nothing_is_left(&cluster, &[1]);
}

/// Images that cannot be written leave the job alone, and the ones before stay.
#[test]
#[ignore = "make test-long"]
fn a_full_disk_leaves_the_job_and_its_last_image_alone() {
    let cluster = Setup::nodes(2).up();
    let n1 = cluster.node(1);
    n1.run("mkdir -p /var/lib/mfs/images && mount -t tmpfs -o size=20m none /var/lib/mfs/images");
    let job = Kept::begin(&cluster, COUNTER);
    let before = counted(n1);
    job.has_a_new_image();
    n1.run("dd if=/dev/zero of=/var/lib/mfs/images/full bs=64k 2>/dev/null; true");
    let failure = || job.shown()["checkpoint_failure"].as_str().unwrap_or_default().to_owned();
    eventually("the disk is full", LONG, || failure().contains("no room for its images"));
    assert_eq!(n1.run("ls -d /var/lib/mfs/images/*/ | wc -l"), "1");
    cluster.node(2).kill_daemon();
    n1.run("rm /var/lib/mfs/images/full");
    job.is_restarted(1);
    let output = job.end();
    goes_on(&output, &[before]);
    assert_eq!(n1.run("ls /var/lib/mfs/images"), "");
}

#[test]
fn images_leave_room_where_the_daemon_keeps_its_state() {
    let cluster = Setup::nodes(2).up();
    let n2 = cluster.node(2);
    let place = "/var/lib/mfs/images";
    n2.run(&format!("mkdir -p {place} && mount -t tmpfs -o size=24m none {place}"));
    let line = "exec python3 -c '
import os, time
memory = os.urandom(32 << 20)
open(\"/data/ready\", \"w\").close()
while not os.path.exists(\"/data/enough\"): time.sleep(0.05)'";
    let job = Kept::begin(&cluster, line);
    let why = || job.shown()["checkpoint_failure"].as_str().map(str::to_owned);
    eventually("it is told why there is no image", LONG, || why().is_some());
    assert!(
        why().is_some_and(|why| why.contains("there is no room for its images")),
        "{:?}",
        why()
    );
    let refused = job.n1.refused(&format!("timeout 60 mfs migrate {} n1", job.id));
    assert!(refused.contains("runs on where it was: there is no room"), "{refused}");
    n2.run(&format!("umount {place}"));
    job.has_a_new_image();
    assert_eq!(job.end().status.code(), Some(0));
}
