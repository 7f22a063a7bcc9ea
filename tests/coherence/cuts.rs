//! ftruncate(2) after writing: to the length that the file has it takes no message, and does all that it does on one machine.

use super::quiet::Quiet;
use super::stage::{Two, cases};

cases! {
    REMOTE:
        a_cut_at_the_end_takes_no_message,
        a_cut_elsewhere_is_made,
        a_cut_at_the_end_sets_the_time,
        a_cut_at_the_end_frees_what_was_allocated_beyond;
    LATER_REMOTE:
        a_new_file_that_is_cut_at_its_end_is_made_later_with_its_time;
}

const BEGIN: &str = "
import os
def new(name):
    f = os.open(f'{name}', os.O_RDWR | os.O_CREAT); os.write(f, b'text'); return f
";

fn run(quiet: &Quiet<'_>, program: &str) -> String {
    quiet.run(&format!("python3 -I -c \"{BEGIN}{program}\""))
}

fn a_cut_at_the_end_takes_no_message(two: &Two<'_>) {
    let quiet = Quiet::mount(two);
    let program = "for name in range(60): f = new(name); os.ftruncate(f, 4); os.close(f)";
    let sent = quiet.sent_by(|| drop(run(&quiet, program)));
    assert!(sent.get("SetAttributes").is_none_or(|count| *count < 20), "{sent:?}");
    assert_eq!(two.at_home().shell("cat *"), "text".repeat(60));
}

/// Also where the file was longer than what was written.
fn a_cut_elsewhere_is_made(two: &Two<'_>) {
    two.at_home().shell("truncate -s 9 sparse");
    let program = "
for name, size in [('shorter', 3), ('longer', 5), ('empty', 0), ('sparse', 4)]:
    f = new(name); os.ftruncate(f, size); os.close(f)";
    run(&Quiet::mount(two), program);
    assert_eq!(
        two.at_home().shell("echo $(stat -c %s shorter longer empty sparse)").trim(),
        "3 5 0 4"
    );
}

fn a_cut_at_the_end_sets_the_time(two: &Two<'_>) {
    let program = "
for name in range(5):
    f = new(name); os.utime(f, (7, 7)); os.ftruncate(f, 4); os.close(f)
    assert os.stat(f'{name}').st_atime == 7 < os.stat(f'{name}').st_mtime";
    run(&Quiet::mount(two), program);
}

fn a_cut_at_the_end_frees_what_was_allocated_beyond(two: &Two<'_>) {
    two.at_home().shell("touch f && fallocate --keep-size -l 1M f");
    run(&Quiet::mount(two), "f = new('f'); os.ftruncate(f, 4); os.close(f)");
    assert_eq!(two.at_home().shell("find f -printf %k"), "4");
}

fn a_new_file_that_is_cut_at_its_end_is_made_later_with_its_time(two: &Two<'_>) {
    let quiet = Quiet::mount(two);
    let program = "
os.mkdir('d'); os.chdir('d')
for name in range(60): f = new(name); os.utime(f, (7, 7)); os.ftruncate(f, 4); os.close(f)
assert all(os.stat(name).st_atime == 7 < os.stat(name).st_mtime for name in os.listdir())";
    let sent = quiet.sent_by(|| drop(run(&quiet, program)));
    let after = ["Write", "SetAttributes"].iter().filter_map(|operation| sent.get(*operation));
    assert!(after.sum::<u64>() < 30, "{sent:?}");
    assert_eq!(quiet.run("cat d/*"), "text".repeat(60));
}
