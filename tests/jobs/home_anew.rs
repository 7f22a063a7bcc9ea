//! A home that begins anew while the memory of its job follows.
//!
//! Apart from `post_copy`: tests begin in the order of their names, and this one is to wait its two minutes while others compute.

use std::time::Duration;

use mfs_tests::{Setup, eventually, pause};

use super::held_up::HeldUp;
use super::moving::LONG;
use super::post_copy::{begin_parent, nothing_is_left};
use super::{jobs, text};

/// Longer than a node keeps a job without a word of its home.
const LONG_WITHOUT_HOME: Duration = Duration::from_secs(130);

#[test]
#[ignore = "make test-long"]
fn memory_follows_although_the_home_begins_anew() {
    let cluster = Setup::nodes(3).up();
    let (n1, n2, n3) = (cluster.node(1), cluster.node(2), cluster.node(3));
    let held_up = HeldUp::after(n3, 32);
    let job = begin_parent(&cluster);
    let migrate = held_up.takes(&job);
    // Twice: who has the memory is known on.
    for _ in 0..2 {
        n1.kill_daemon();
        n1.start();
        eventually("it goes on", LONG, || jobs(n1).iter().any(|job| job["pid"] != 0));
    }
    migrate.wait_with_output().expect("it was started");
    pause(LONG_WITHOUT_HOME);
    held_up.goes_on();
    // Nobody needs the old node when all has come.
    let is_there = || n2.try_run("pgrep -x parent").status.success();
    assert!(is_there(), "its memory waits there");
    eventually("no process is left there", LONG, || !is_there());
    n1.run("touch /data/fork /data/look");
    let output = job.end();
    assert_eq!((text(&output.stdout), output.status.code()), (String::new(), Some(9)));
    nothing_is_left(&cluster, &[1, 2, 3]);
}
