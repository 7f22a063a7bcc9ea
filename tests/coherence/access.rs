//! Readings of another node's files: what they do to the time of access, and what they cost where they do nothing to it.

use super::messages::Quiet;
use super::stage::{Two, cases};

cases! {
    REMOTE:
        where_the_time_is_not_kept_nobody_asks_for_it_until_it_is,
        small_readings_of_what_is_in_memory_wake_no_thread_of_the_home,
        a_length_that_was_written_here_is_told_by_one_request;
}

fn where_the_time_is_not_kept_nobody_asks_for_it_until_it_is(two: &Two<'_>) {
    let quiet = Quiet::mount(two);
    let (home, directory) = two.home();
    let there = |line: &str| home.run(&format!("cd {} && {line}", directory.display()));
    there(
        "mkdir disk && mount -t tmpfs -o noatime disk disk && cd disk \
         && for n in $(seq 20) f; do head -c 200K /dev/zero >$n; done && touch -d @1000 *",
    );
    quiet.run("sleep 1.2 && ls -l disk");
    let sent = quiet.sent_by(|| drop(quiet.run("cd disk && cat $(seq 20) >/dev/null")));
    there("mount -o remount,relatime,atime disk");
    // Its home takes note of that before it answers anything.
    let time = quiet.run("cd disk && touch other && cat f >/dev/null && stat -c %X f");
    there("umount -l disk");
    assert!(sent.get("GetAttr").is_none_or(|count| *count < 10), "20 files took {sent:?}");
    assert_ne!(time, "1000");
}

fn small_readings_of_what_is_in_memory_wake_no_thread_of_the_home(two: &Two<'_>) {
    let (home, directory) = two.home();
    let there = |line: &str| home.run(&format!("cd {} && {line}", directory.display()));
    there("head -c 64M /dev/zero >f");
    // Not every file system can say whether it would have to wait.
    let probe = "import os; os.preadv(os.open('f', os.O_RDONLY), [bytearray(1)], 0, os.RWF_NOWAIT)";
    let can_tell =
        there(&format!("python3 -c \"{probe}\" 2>/dev/null && echo yes || echo no")) == "yes";
    let quiet = Quiet::mount(two);
    let in_place = || home.daemon_figures()["mfs_server_reads_in_place_total"].as_u64().unwrap();
    let before = in_place();
    let program = "import os; f = os.open('f', os.O_RDONLY); os.posix_fadvise(f, 0, 0, os.POSIX_FADV_RANDOM)\n\
        for n in range(64): assert os.pread(f, 4096, n << 20) == bytes(4096)";
    quiet.run(&format!("python3 -c \"{program}\""));
    let count = in_place() - before;
    assert_eq!(count > 32, can_tell, "{count} of 64");
}

/// To make sure that the kernel knows a length would take two more.
fn a_length_that_was_written_here_is_told_by_one_request(two: &Two<'_>) {
    let quiet = Quiet::mount(two);
    let program = "import os; f = os.open('f', os.O_RDWR | os.O_CREAT)\n\
        for n in range(100): os.write(f, b'x'); assert os.fstat(f).st_size == n + 1";
    let line = format!("python3 -c \"{program}\"");
    let [count] = quiet.raised_by(&line, ["mfs_mount_requests_total"]);
    assert!(count < 300, "{count} for 100 writes and 100 looks");
}
