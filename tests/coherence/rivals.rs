//! Two mounts that change one directory at the same time: neither waits for a time to run out.

use super::messages::Quiet;
use super::stage::{Two, cases};
use super::sweeps::at_home;

cases! {
    REMOTE:
        each_removes_what_the_other_has_looked_at,
        a_directory_that_is_a_lock_is_not_followed;
}

const STALLED: &str = "mfs_mount_recalls_stalled_total";

/// As mdtest does. Each holds its kernel's lock on the directory while the home waits for the other.
fn each_removes_what_the_other_has_looked_at(two: &Two<'_>) {
    at_home(two, "bash -c 'touch {a,b}{1..200}'");
    let other = two.through("/mfs");
    let line =
        format!("ls -l . {0} >/dev/null && {{ rm {0}/a* & rm b* && wait $!; }}", other.display());
    let [stalled] = Quiet::mount(two).raised_by(&line, [STALLED]);
    assert!(stalled < 20, "{stalled} of 200");
    assert_eq!(at_home(two, "ls"), "");
}

fn a_directory_that_is_a_lock_is_not_followed(two: &Two<'_>) {
    let other = two.through("/mfs");
    let line = format!(
        "python3 -I -c \"import os\nfor _ in range(100): os.mkdir('d'); os.rmdir('{}/d')\"",
        other.display()
    );
    let [stalled] = Quiet::mount(two).raised_by(&line, [STALLED]);
    assert!(stalled < 20, "{stalled} of 100");
}
