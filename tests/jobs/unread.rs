//! Jobs whose output nobody reads for now, as behind `| less`.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use mfs_tests::{Cluster, Setup, eventually};

use super::moving::{LONG, Moving};
use super::{jobs, text};

/// Far more lines than are kept anywhere.
const LINES: usize = 2_000_000;

/// A job that waits in write(2), as its command does.
fn unread(cluster: &Cluster) -> Moving<'_> {
    cluster.node(1).run("rm -f /data/ready");
    let job = Moving::begin(cluster, &format!("echo >ready; exec seq {LINES}"));
    let writes = "grep -q pipe_write /proc/$(pgrep -f '^mfs run')/task/*/wchan";
    eventually("the pipe is full", LONG, || job.n1.try_run(writes).status.success());
    let written = || cluster.node(2).run("sleep 0.2; grep wchar /proc/$(pgrep -x seq)/io");
    eventually("the program waits", LONG, || written() == written());
    job
}

/// How it ends while nothing is read.
fn ends(job: &mut Moving<'_>) -> ExitStatus {
    let mut status = None;
    eventually("it ends", LONG, || {
        status = job.command.try_wait().expect("it was started");
        status.is_some()
    });
    status.expect("it has ended")
}

/// How many bytes it has shown, of which none may be missing.
fn shown(job: Moving<'_>) -> usize {
    let output = job.end();
    let all: String = (1..=LINES).flat_map(|line| [line.to_string(), "\n".to_owned()]).collect();
    assert!(all.as_bytes().starts_with(&output.stdout), "{}", text(&output.stderr));
    assert!(!output.status.success() || output.stdout.len() == all.len());
    output.stdout.len()
}

#[test]
fn a_signal_ends_it_and_what_it_has_written_can_be_read_afterwards() {
    let cluster = Setup::nodes(2).up();
    for by_its_command in [true, false] {
        let mut job = unread(&cluster);
        let written = cluster.node(2).run("sed -n 's/^wchar: //p' /proc/$(pgrep -x seq)/io");
        let kill = format!("mfs kill {}", job.id);
        job.n1.run(if by_its_command { "pkill -f '^mfs run'" } else { &kill });
        assert_eq!(ends(&mut job).signal(), Some(libc::SIGTERM));
        assert!(jobs(job.n1).is_empty());
        // The shell before it has written one byte to another file.
        assert!(shown(job) + 1 >= written.parse().expect("it is a number"));
    }
}

#[test]
fn it_is_stopped_and_continued() {
    let cluster = Setup::nodes(2).up();
    let job = unread(&cluster);
    let state = || job.n1.run("ps -o state= $(pgrep -f '^mfs run')");
    job.n1.run(&format!("mfs kill -s STOP {}", job.id));
    eventually("both stop", LONG, || jobs(job.n1)[0]["state"] == "stopped" && state() == "T");
    job.n1.run(&format!("mfs kill -s CONT {}", job.id));
    eventually("both go on", LONG, || jobs(job.n1)[0]["state"] == "running" && state() != "T");
    assert!(shown(job) > 7 * LINES);
}

/// Each move takes along what lay in its pipe, which it fills again.
#[test]
#[ignore = "make test-long"]
fn it_moves_until_too_much_is_kept_and_loses_nothing() {
    let cluster = Setup::nodes(3).up();
    let job = unread(&cluster);
    job.migrate("n1");
    let refused = ["n3", "n2"].into_iter().cycle().take(40).find_map(|to| {
        let moved = job.n1.try_run(&format!("timeout 60 mfs migrate {} {to}", job.id));
        (!moved.status.success()).then_some(moved.stderr)
    });
    let refused = refused.expect("not all can be kept");
    assert!(refused.contains("runs on where it was: nobody reads its output"), "{refused}");
    assert!(shown(job) > 7 * LINES);
}
