//! Readings of another node's files: what they do to the time of access, and what they cost where they do nothing to it.

use std::time::Duration;

use mfs_tests::eventually;

use super::quiet::Quiet;
use super::stage::{Two, cases};
use super::sweeps::{PREFETCHES, at_home};

cases! {
    REMOTE:
        what_is_fetched_ahead_gets_a_new_time_when_it_is_read_and_only_then,
        so_does_a_file_that_is_too_large_to_come_with_its_opening,
        a_change_right_after_a_reading_comes_after_its_new_time,
        backups_that_keep_the_times_find_files_fetched_ahead,
        a_remembered_file_gets_a_new_time_when_its_old_one_is_due,
        a_beginning_that_comes_with_an_opening_gives_two_unread_files_a_new_time,
        own_files_stay_remembered_with_their_new_times,
        where_the_time_is_not_kept_nobody_asks_for_it_until_it_is,
        small_readings_of_what_is_in_memory_wake_no_thread_of_the_home,
        a_length_that_was_written_here_is_told_by_one_request;
}

const TIMES: &str = "stat -c '%x %z' disk/*";

const PATIENCE: Duration = Duration::from_secs(20);

/// Files in `disk`, which has `relatime`, that nobody has read for long.
struct Unread<'t, 's>(&'t Two<'s>);

impl<'t, 's> Unread<'t, 's> {
    /// Named as by bash(1); they belong to the user 1001.
    fn make(two: &'t Two<'s>, files: &str) -> Self {
        at_home(two, "mkdir disk && mount -t tmpfs -o relatime disk disk");
        let make = format!("mkdir -p $(dirname {files}) && for f in {files}; do echo $f >$f; done");
        at_home(
            two,
            &format!(
                "cd disk && bash -c '{make} && chown 1001 {files} && touch -a -d @1000 {files}'"
            ),
        );
        Self(two)
    }

    /// Waits until a mount shows the times that their home does.
    fn are_shown_by(&self, quiet: &Quiet<'_>) {
        eventually("the same times", PATIENCE, || quiet.run(TIMES) == at_home(self.0, TIMES));
    }

    /// Waits until these have a new time at their home, and no others; one in each line.
    fn are_read(&self, files: &str) {
        let find = "cd disk && find * -type f -newerat @1000 | sort";
        eventually(&format!("new times of {files}"), PATIENCE, || at_home(self.0, find) == files);
    }
}

impl Drop for Unread<'_, '_> {
    fn drop(&mut self) {
        let (home, directory) = self.0.home();
        home.try_run(&format!("umount -l {}/disk", directory.display()));
    }
}

fn what_is_fetched_ahead_gets_a_new_time_when_it_is_read_and_only_then(two: &Two<'_>) {
    let (used, reports) = read_some(two, &Unread::make(two, "{1..500}"));
    assert!(reports < used, "{reports} messages for {used} files");
}

/// It takes messages of its own, which would give it one.
fn so_does_a_file_that_is_too_large_to_come_with_its_opening(two: &Two<'_>) {
    let files = Unread::make(two, "{1..500}");
    at_home(two, "truncate -s 300000 disk/*");
    read_some(two, &files);
}

/// Reads 300 of them as another user; only these get new times. How many had been fetched ahead, and how many messages told of that.
fn read_some(two: &Two<'_>, files: &Unread<'_, '_>) -> (u64, u64) {
    let (quiet, chosen) = (Quiet::mount(two), "cd disk && ls -U | head -n 300");
    let line =
        format!("{chosen} | setpriv --reuid 1002 --regid 1002 --clear-groups xargs cat >/dev/null");
    let [fetched, used] = quiet.raised_by(&line, PREFETCHES);
    assert!(used > 100 && fetched > used, "{used} of {fetched} were used");
    files.are_read(&at_home(two, &format!("{chosen} | sort")));
    files.are_shown_by(&quiet);
    (used, quiet.counts("mfs_client_requests_sent_total")["NoteAccess"])
}

/// If the change came first, the home would pass over the file.
fn a_change_right_after_a_reading_comes_after_its_new_time(two: &Two<'_>) {
    let (_files, quiet) = (Unread::make(two, "{chmod,rename}/{1..150}"), Quiet::mount(two));
    let unread = [("chmod", "0o664"), ("rename", "'../' + f")].map(|(change, to)| {
        let program =
            format!("import os\nfor f in os.listdir(): open(f).read(); os.{change}(f, {to})");
        let line = format!("cd disk/{change} && python3 -c \"{program}\"");
        let [fetched, used] = quiet.raised_by(&line, PREFETCHES);
        assert!(used > 0, "{change}: none of {fetched} was used");
        at_home(two, "find disk -type f ! -newerat @1000 | wc -l")
    });
    assert_eq!(unread, ["150", "0"]);
}

/// tar(1) says O_NOATIME for `system`, and sets each time back for `replace`.
fn backups_that_keep_the_times_find_files_fetched_ahead(two: &Two<'_>) {
    let (files, quiet) = (Unread::make(two, "{system,replace}/{1..200}"), Quiet::mount(two));
    for way in ["system", "replace"] {
        let line = format!("bash -o pipefail -c 'tar c --atime-preserve={way} disk/{way} | cksum'");
        let [fetched, used] = quiet.raised_by(&line, PREFETCHES);
        assert!(used > 50, "{way}: {used} of {fetched} were used");
    }
    // Whatever was to be told of the others comes before this.
    quiet.run("cat disk/system/100");
    files.are_read("system/100");
}

/// Else who cleans up by that time, as systemd-tmpfiles(8) does, would remove a file that is read every day.
fn a_remembered_file_gets_a_new_time_when_its_old_one_is_due(two: &Two<'_>) {
    let (files, quiet) = (Unread::make(two, "f"), Quiet::mount(two));
    quiet.run("cat disk/f");
    let set_back = format!("touch -h -a -d @1000 {}/disk/f", two.through("/mfs").display());
    // The mount is not told of another's reading.
    for another in ["true", "cat disk/f"] {
        two.home().0.run(&set_back);
        assert_eq!(quiet.run("sleep 1.2 && stat -c %X disk/f"), "1000");
        at_home(two, another);
        quiet.run("cat disk/f");
        files.are_read("f");
        files.are_shown_by(&quiet);
    }
}

fn a_beginning_that_comes_with_an_opening_gives_two_unread_files_a_new_time(two: &Two<'_>) {
    let (files, quiet) = (Unread::make(two, "{1..6}"), Quiet::mount(two));
    let program = "import os
for name in '123456':
    f = os.open('disk/' + name, os.O_RDWR)
    if name < '3': os.read(f, 9)
    os.close(f)";
    quiet.run(&format!("python3 -c \"{program}\""));
    files.are_read("1\n2\n3\n4");
    files.are_shown_by(&quiet);
}

fn own_files_stay_remembered_with_their_new_times(two: &Two<'_>) {
    let (_files, quiet) = (Unread::make(two, "{1..200}"), Quiet::mount_at(two.home().0, two));
    quiet.run("ls -l disk && ls -l disk && cat disk/*");
    let sent = quiet.sent_by(|| assert_eq!(quiet.run(TIMES), at_home(two, TIMES)));
    assert!(!sent.contains_key("ReadDir"), "{sent:?}");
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
