//! Jobs that are stopped and continued by others than their command. Not here: ctrl-Z and `fg` (`terminal`).

use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use mfs_tests::{Cluster, Setup, eventually, pause};

use super::moving::{LONG, Moving};
use super::{jobs, text};

/// Ends with more output than is kept for a command that does not read. Not by dash: who waits in vfork(2) for a stopped child
/// never stops.
pub(super) const PROGRAM: &str =
    "exec bash -c 'echo >ready; until test -e enough; do sleep 0.05; done; seq 1000000; exit 7'";

/// Longer than a new daemon waits for a command that has ended.
const LONG_AWAY: Duration = Duration::from_secs(33);

/// Waits until the job and its command are both stopped, or both not.
fn comes_to_be(job: &Moving<'_>, state: &str) {
    let is_stopped = || job.n1.run("ps -o state= $(pgrep -f '^mfs run')") == "T";
    let is_so = || jobs(job.n1)[0]["state"] == state && is_stopped() == (state == "stopped");
    eventually(&format!("both are {state}"), LONG, is_so);
}

fn signal(job: &Moving<'_>, name: &str) {
    job.n1.run(&format!("mfs kill -s {name} {}", job.id));
}

fn stopped(cluster: &Cluster) -> Moving<'_> {
    cluster.node(1).run("chmod 1777 /data; rm -f /data/ready /data/enough");
    let job =
        Moving::begin_as(cluster, "setpriv --reuid 1000 --regid 1000 --clear-groups", PROGRAM);
    signal(&job, "STOP");
    comes_to_be(&job, "stopped");
    job
}

fn ends_well(job: Moving<'_>) {
    comes_to_be(&job, "running");
    let output = job.end();
    assert_eq!((text(&output.stdout).lines().count(), output.status.code()), (1_000_000, Some(7)));
}

#[test]
fn a_command_goes_on_with_its_job_whoever_has_continued_that() {
    let cluster = Setup::nodes(2).up();
    let job = stopped(&cluster);
    signal(&job, "CONT");
    ends_well(job);

    let job = stopped(&cluster);
    cluster.node(2).run("pkill -CONT -U 1000");
    ends_well(job);

    let job = stopped(&cluster);
    job.migrate("n1");
    comes_to_be(&job, "stopped");
    signal(&job, "CONT");
    ends_well(job);
}

#[test]
fn a_command_ends_with_its_stopped_job() {
    let cluster = Setup::nodes(2).up();
    for is_lost in [false, true] {
        let mut job = stopped(&cluster);
        if is_lost {
            cluster.node(2).kill_daemon()
        } else {
            signal(&job, "KILL")
        }
        let mut status = None;
        eventually("it ends", LONG, || {
            status = job.command.try_wait().expect("it was started");
            status.is_some()
        });
        let how = status.map(|status| (status.code(), status.signal()));
        assert_eq!(how, Some(if is_lost { (Some(137), None) } else { (None, Some(9)) }));
    }
}

/// What a command says when it is woken must not continue a job that was stopped again meanwhile.
#[test]
fn the_last_of_many_signals_holds() {
    let cluster = Setup::nodes(2).up();
    let (job, n2) = (stopped(&cluster), cluster.node(2));
    let program = n2.run("pgrep -o -f '^bash -c'");
    for _ in 0..5 {
        n2.run(&format!(
            "for _ in $(seq 200); do kill -CONT {program}; kill -STOP {program}; done"
        ));
        let is_stopped = || n2.run(&format!("sleep 0.3; ps -o state= {program}")) == "T";
        eventually("it stays stopped", LONG, is_stopped);
        comes_to_be(&job, "stopped");
    }
    bring_to_the_foreground(&job);
    ends_well(job);
}

fn bring_to_the_foreground(job: &Moving<'_>) {
    job.n1.run("pkill -CONT -f '^mfs run'");
}

fn home_begins_anew(job: &Moving<'_>) {
    job.n1.kill_daemon();
    job.n1.start();
    eventually("it is found", LONG, || jobs(job.n1)[0]["pid"] != 0);
}

#[test]
fn a_command_that_is_stopped_is_waited_for_by_a_new_daemon() {
    let cluster = Setup::nodes(2).up();
    let job = stopped(&cluster);
    home_begins_anew(&job);
    home_begins_anew(&job);
    pause(LONG_AWAY);
    comes_to_be(&job, "stopped");
    bring_to_the_foreground(&job);
    ends_well(job);
}

#[test]
fn a_command_that_waits_for_its_reader_keeps_its_job_at_a_new_daemon() {
    let cluster = Setup::nodes(2).up();
    let job = Moving::begin(&cluster, PROGRAM);
    job.n1.run("echo >/data/enough");
    let writes = "grep -q pipe_write /proc/$(pgrep -f '^mfs run')/task/*/wchan";
    eventually("the pipe is full", LONG, || job.n1.try_run(writes).status.success());
    home_begins_anew(&job);
    pause(LONG_AWAY);
    ends_well(job);
}

#[test]
#[ignore = "make test-long"]
fn a_new_daemon_continues_a_command_and_its_job_together() {
    let cluster = Setup::nodes(3).up();
    let job = stopped(&cluster);
    job.migrate("n3");
    home_begins_anew(&job);
    comes_to_be(&job, "stopped");
    signal(&job, "CONT");
    ends_well(job);

    for continues in [1, 2] {
        let job = stopped(&cluster);
        job.n1.kill_daemon();
        cluster.node(continues).run("pkill -CONT -U 1000");
        job.n1.start();
        ends_well(job);
    }

    let job = stopped(&cluster);
    home_begins_anew(&job);
    signal(&job, "KILL");
    assert_eq!(job.command.wait_with_output().expect("it was started").status.signal(), Some(9));
}

/// That it was continued once says nothing of a job that was stopped while no daemon heard it.
#[test]
fn a_new_daemon_leaves_a_job_stopped_that_nobody_has_continued() {
    let cluster = Setup::nodes(2).up();
    let (job, n2) = (stopped(&cluster), cluster.node(2));
    bring_to_the_foreground(&job);
    let state = || n2.run("ps -o state= $(pgrep -o -f '^bash -c')");
    eventually("it goes on", LONG, || state() != "T");
    job.n1.kill_daemon();
    n2.run("pkill -STOP -o -f '^bash -c'");
    job.n1.start();
    comes_to_be(&job, "stopped");
    assert_eq!(state(), "T");
    bring_to_the_foreground(&job);
    ends_well(job);
}
