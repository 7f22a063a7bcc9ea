//! ftruncate(2) after writing: to the length that the file has it takes no message, to another it goes with the bytes, and it does all that it does on one machine.

use super::quiet::Quiet;
use super::stage::{Two, cases};

cases! {
    REMOTE:
        a_cut_at_the_end_takes_no_message,
        a_cut_elsewhere_is_made,
        a_cut_goes_with_what_was_written,
        so_it_does_under_locks_that_the_home_does_not_know,
        who_has_cut_a_file_finds_nothing_of_what_was_beyond,
        a_cut_that_fails_takes_no_bytes_along,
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

/// Has each of 40 files that were longer changed to "text", mostly without a message for a lock or a size. How many writes that takes.
fn rewritten(two: &Two<'_>, change: &str) -> u64 {
    two.at_home().shell("for f in $(seq 40); do printf 'what was there' >$f; done");
    let quiet = Quiet::mount(two);
    let program = format!(
        "import fcntl
for n, name in enumerate(os.listdir()): f = os.open(name, os.O_RDWR); {change}; os.close(f)"
    );
    let sent = quiet.sent_by(|| drop(run(&quiet, &program)));
    let alone = ["SetAttributes", "SetLock"].iter().filter_map(|operation| sent.get(*operation));
    assert!(alone.sum::<u64>() < 15, "{sent:?}");
    assert_eq!(two.at_home().shell("cat *"), "text".repeat(40));
    sent["Write"]
}

/// And so does the lease. Root's sqlite gives a file the owner that it has.
fn a_cut_goes_with_what_was_written(two: &Two<'_>) {
    let owner = "n % 2 and os.fchown(f, os.getuid(), os.getgid())";
    let writes = rewritten(two, &format!("{owner}; os.write(f, b'text'); os.ftruncate(f, 4)"));
    assert!(writes < 60, "{writes}");
}

fn so_it_does_under_locks_that_the_home_does_not_know(two: &Two<'_>) {
    let lock = "(fcntl.flock, fcntl.lockf)[n % 2](f, fcntl.LOCK_EX)";
    rewritten(two, &format!("{lock}; os.ftruncate(f, 0); os.write(f, b'text')"));
}

fn who_has_cut_a_file_finds_nothing_of_what_was_beyond(two: &Two<'_>) {
    let program = "import fcntl, random
random.seed(1)
for name in range(4):
    f, twin = new(name), os.memfd_create(''); os.write(twin, b'text')
    if name % 2: fcntl.flock(f, fcntl.LOCK_EX)
    for _ in range(300):
        at, data = random.randrange(9000), random.randbytes(random.randrange(1, 3000))
        write, cut = lambda f: os.pwrite(f, data, at), lambda f: os.ftruncate(f, at)
        act = random.choice([write, write, cut, lambda f: os.pread(f, 9000, at // 2), lambda f: os.lseek(f, 0, 2), lambda f: os.fstat(f).st_size])
        assert act(f) == act(twin)
    os.close(f); assert open(f'{name}', 'rb').read() == os.pread(twin, 20000, 0)";
    run(&Quiet::mount(two), program);
}

fn a_cut_that_fails_takes_no_bytes_along(two: &Two<'_>) {
    let program = "import errno
f = new('f')
try: os.ftruncate(f, 2 ** 63 - 1)
except OSError as error: assert error.errno == errno.EFBIG
else: os.ftruncate(f, 4)
os.fsync(f)";
    run(&Quiet::mount(two), program);
    assert_eq!(two.at_home().shell("cat f"), "text");
}

/// So does one elsewhere.
fn a_cut_at_the_end_sets_the_time(two: &Two<'_>) {
    let program = "
for name in range(10):
    f = new(name); os.utime(f, (7, 7)); os.ftruncate(f, 4 - name % 2); os.close(f)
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
