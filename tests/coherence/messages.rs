//! Network messages: what a mount sends to nodes while something is done, by its own counters, and what
//! must not send any: looking again at what nobody has changed.

use super::quiet::{DIRECT, Quiet};
use super::stage::{Two, cases};

cases! {
    REMOTE:
        a_write_is_counted,
        an_append_of_a_mebibyte_is_one_message,
        what_is_written_piece_by_piece_goes_home_together,
        a_small_file_is_read_by_its_opening,
        a_large_file_is_read_by_a_message_for_each_mebibyte,
        a_file_is_made_written_and_closed_by_two_messages,
        a_look_before_closing_takes_no_message_of_its_own,
        an_archive_is_unpacked_by_two_messages_for_each_file,
        what_was_made_is_looked_at_moved_and_removed_by_one_message_each,
        many_files_are_looked_at_by_few_messages,
        a_walk_by_names_lists_small_directories,
        a_large_directory_is_listed_ahead_once,
        a_thousand_files_are_listed_by_one_message,
        a_large_directory_is_listed_by_a_message_for_each_thousand_files,
        a_second_stat_sends_no_message,
        a_second_look_for_what_is_missing_sends_no_message,
        what_is_looked_at_often_the_kernel_finds_by_itself,
        what_is_listed_the_kernel_need_not_look_up,
        a_second_ls_sends_no_message,
        a_second_ls_over_mounts_asks_for_what_cannot_be_remembered,
        a_second_cat_sends_no_message,
        what_was_read_the_kernel_reads_again_by_itself,
        what_is_read_piece_by_piece_is_not_asked_for_its_attributes_each_time,
        what_a_database_maps_is_kept_from_one_transaction_to_the_next,
        who_is_alone_with_a_database_sends_what_he_writes_and_nothing_else,
        threads_that_write_a_file_together_send_what_they_write_together,
        what_was_just_written_is_read_without_a_message,
        a_second_backup_sends_no_message,
        a_second_git_status_sends_no_message,
        a_second_run_of_a_program_sends_no_message,
        what_is_open_in_very_many_ways_its_home_knows,
        a_second_readlink_sends_no_message,
        a_second_getfattr_sends_no_message,
        own_files_are_forgotten_only_if_reading_changes_their_time,
        a_second_look_at_the_own_node_lists_nothing_anew;
}

/// The counters count: else all others of this file would say nothing.
fn a_write_is_counted(two: &Two<'_>) {
    two.given("f", b"text");
    let quiet = Quiet::mount(two);
    quiet.run("cat f");
    let sent = quiet.sent_by(|| drop(quiet.run("echo more > f && sync f")));
    assert!(sent.values().sum::<u64>() > 0, "writing sent {sent:?}");
}

/// Two would be two appends, and another's could come between. The program's buffer begins inside a page.
fn an_append_of_a_mebibyte_is_one_message(two: &Two<'_>) {
    two.given("f", b"");
    let quiet = Quiet::mount(two);
    let program = "import os, sys; f = os.open('f', os.O_WRONLY | os.O_APPEND); \
        assert os.write(f, memoryview(bytes(1048577 + 64))[64:1048640]) == 1048576";
    let sent = quiet.sent_by(|| drop(quiet.run(&format!("python3 -c \"{program}\""))));
    assert_eq!(sent.get("Write"), Some(&1), "{sent:?}");
}

/// Also if it is synced, which takes no other message.
fn what_is_written_piece_by_piece_goes_home_together(two: &Two<'_>) {
    two.given("f", &vec![7; 4 << 20]);
    let quiet = Quiet::mount(two);
    let program = "import os; f = os.open('f', os.O_WRONLY); \
        [os.pwrite(f, b'12345', 7919 * n % 1000 * 4096) for n in range(900)]; os.fsync(f); \
        [os.write(f, b'x' * 1000) for _ in range(900)]; os.close(f)";
    let sent = quiet.sent_by(|| drop(quiet.run(&format!("python3 -c \"{program}\""))));
    let written = sent.get("Write").copied().unwrap_or(0);
    assert!((2..20).contains(&written) && !sent.contains_key("Sync"), "{sent:?}");
    let at_home = two.b.get("f").unwrap();
    assert_eq!((&at_home[..5], &at_home[899_999..900_001]), (&b"xxxxx"[..], &b"x\x07"[..]));
}

/// And is closed at its home by then.
fn a_small_file_is_read_by_its_opening(two: &Two<'_>) {
    two.given("f", b"text");
    let quiet = Quiet::mount(two);
    quiet.run("ls");
    let sent = quiet.sent_by(|| assert_eq!(quiet.run("cat f"), "text"));
    assert_eq!(sent, [("Open".to_owned(), 1)].into());
}

/// However small the pieces are that it is read in, and it is remembered. Some kernels reclaim pages though there is memory enough
/// (Documentation/admin-guide/mm/damon/reclaim.rst); cachestat(2) counts those of the file, and none that the mount has had dropped.
fn a_large_file_is_read_by_a_message_for_each_mebibyte(two: &Two<'_>) {
    two.given("f", &vec![7; 16 << 20]);
    let program = "import ctypes, os; f = os.open('f', 0)
def reclaimed():
    whole, seen = ((ctypes.c_uint64 * n)() for n in (2, 5))
    assert ctypes.CDLL(None).syscall(451, f, whole, seen, 0) == 0
    return seen[3]
pages = reclaimed()
while os.read(f, 8192): pass
print(pages + reclaimed())";
    let quiet = Quiet::mount(two);
    quiet.run("ls");
    let read = || {
        let mut reclaimed = String::new();
        let sent = quiet.sent_by(|| reclaimed = quiet.run(&format!("python3 -c \"{program}\"")));
        (sent.get("Read").copied().unwrap_or(0), reclaimed != "0")
    };
    let (first, _) = read();
    assert!((16..22).contains(&first), "{first} messages");
    let again = (0..4).map(|_| read()).find(|(_, has_reclaimed)| !has_reclaimed);
    assert_eq!(again, Some((0, false)));
}

/// Nothing is asked of a directory that was listed, nor of one that this mount has changed itself.
/// That one was closed its home hears with the next request, unless that comes late.
fn a_file_is_made_written_and_closed_by_two_messages(two: &Two<'_>) {
    two.given("other", b"text");
    let quiet = Quiet::mount(two);
    quiet.run("ls");
    let program = "for n in range(300): open(f'f{n}', 'w').write('text')";
    let mut sent = quiet.sent_by(|| drop(quiet.run(&format!("python3 -c \"{program}\""))));
    let released = sent.remove("Release").unwrap_or(0);
    let expected = [("Create", 300), ("Write", 300)];
    assert_eq!(sent, expected.map(|(name, count)| (name.to_owned(), count)).into());
    assert!(released < 300, "{released} messages for the closing");
}

/// As git checks files out. Who writes on after his look has that kept back again, at once if he did with his last file, as numpy.save.
fn a_look_before_closing_takes_no_message_of_its_own(two: &Two<'_>) {
    let quiet = Quiet::mount(two);
    let written = |(files, looks, going_on): (u32, u32, u32)| {
        let program = format!(
            "import os
for n in range({files}):
    f = os.open(f'{looks}-{going_on}-{{n}}', os.O_WRONLY | os.O_CREAT, 0o644)
    for look in range({looks}):
        for _ in range(5): os.write(f, b'x')
        assert os.fstat(f).st_size == 5 * look + 5
    if n < {going_on}: os.write(f, b'y'); os.write(f, b'z')
    os.close(f)"
        );
        quiet.sent_by(|| drop(quiet.run(&format!("python3 -c \"{program}\""))))["Write"]
    };
    for way in [(100, 1, 0), (1, 100, 0), (50, 1, 50), (99, 1, 1)] {
        let messages = written(way);
        assert!((100..120).contains(&messages), "{messages} for {way:?}");
    }
    let in_turns = "import os; from concurrent.futures import ThreadPoolExecutor
def save(n):
    f = os.open(str(n), os.O_WRONLY | os.O_CREAT, 0o644)
    os.write(f, b'x'); os.fstat(f); os.write(f, b'y'); os.write(f, b'z'); os.close(f)
threads = [ThreadPoolExecutor(1), ThreadPoolExecutor(1)]
for n in range(50): threads[n % 2].submit(save, n).result()";
    let sent = quiet.sent_by(|| drop(quiet.run(&format!("python3 -c \"{in_turns}\""))));
    assert!((100..120).contains(&sent["Write"]), "each of two threads has its habit: {sent:?}");
    assert_eq!(two.b.get("100-0-0").unwrap(), [b'x'; 500]);
    assert_eq!(two.b.get("1-50-49").unwrap(), b"xxxxxyz");
}

/// A new directory is known to be empty, and times, owner and mode go home with what was written.
fn an_archive_is_unpacked_by_two_messages_for_each_file(two: &Two<'_>) {
    let quiet = Quiet::mount(two);
    let home = two.home().0;
    let archive = home.run(
        "cd $(mktemp -d) && mkdir d && for n in $(seq 100); do echo $n > d/$n; done \
         && tar -cz d | base64 -w0 && rm -r $PWD",
    );
    let unpack = format!("echo {archive} | base64 -d | tar -xz");
    let mut sent = quiet.sent_by(|| drop(quiet.run(&unpack)));
    // A closing takes a message whenever tar pauses for 5 ms, which the scheduler decides.
    let released = sent.remove("Release").unwrap_or(0);
    assert!(released < 100, "{released} messages for the closing");
    let expected = [("Create", 100), ("Write", 100), ("MakeDir", 1)];
    for (name, count) in expected {
        assert_eq!(sent.get(name), Some(&count), "{name} of {sent:?}");
    }
    let others = sent.values().sum::<u64>() - 201;
    assert!(others <= 10, "{sent:?}");
    // Contents, modes, owners and times.
    assert_eq!(quiet.run(&format!("echo {archive} | base64 -d | tar -dz 2>&1")), "");
}

/// The answers to changes tell what is changed.
fn what_was_made_is_looked_at_moved_and_removed_by_one_message_each(two: &Two<'_>) {
    two.given("other", b"text");
    let quiet = Quiet::mount(two);
    quiet.run("ls && echo text > f");
    let line = "stat -c %s f && mv f g && stat -c %s g && rm g && test ! -e g && test ! -e f";
    let sent = quiet.sent_by(|| assert_eq!(quiet.run(line), "5\n5"));
    let expected = [("Rename", 1), ("Unlink", 1)];
    assert_eq!(sent, expected.map(|(name, count)| (name.to_owned(), count)).into());
}

fn many_files_are_looked_at_by_few_messages(two: &Two<'_>) {
    two.a.shell("for n in $(seq 500); do : > f$n; done");
    let quiet = Quiet::mount(two);
    let line = "for n in $(seq 500); do test -e f$n || echo $n is missing; done";
    let sent = quiet.sent_by(|| assert_eq!(quiet.run(line), ""));
    assert!(sent.values().sum::<u64>() <= 30, "500 files took {sent:?}");
}

/// As git goes through its index. Who wants one file of each directory lists none but the one above them.
fn a_walk_by_names_lists_small_directories(two: &Two<'_>) {
    let (home, directory) = two.home();
    let make = "mkdir -p {a,b}/{1..100} && touch {a,b}/{1..100}/{1..8}";
    home.run(&format!("cd {} && bash -c '{make}'", directory.display()));
    let quiet = Quiet::mount(two);
    let look = |names| quiet.sent_by(|| drop(quiet.run(&format!("bash -c 'stat -c %s {names}'"))));
    let sent = look("a/{1..100}/1");
    assert!(sent["ReadDir"] < 5, "{sent:?}");
    let sent = look("b/{1..100}/{1..8}");
    assert!(sent["Lookup"] < 400, "800 files took {sent:?}");
}

/// In parts, as more and more of its names are looked up; together they are its listing.
fn a_large_directory_is_listed_ahead_once(two: &Two<'_>) {
    let (home, directory) = two.home();
    home.run(&format!("cd {} && seq 3000 | xargs touch", directory.display()));
    let quiet = Quiet::mount(two);
    let line = "stat $(seq 500) >/dev/null && ls | sort -u | wc -l";
    let sent = quiet.sent_by(|| assert_eq!(quiet.run(line), "3000"));
    assert_eq!(sent.get("ReadDir"), Some(&3), "{sent:?}");
}

/// Its home never hears that the directory is open.
fn a_thousand_files_are_listed_by_one_message(two: &Two<'_>) {
    let (home, directory) = two.home();
    home.run(&format!("cd {} && seq 1000 | xargs touch", directory.display()));
    let quiet = Quiet::mount(two);
    quiet.run("true");
    let sent = quiet.sent_by(|| drop(quiet.run("ls -l")));
    assert_eq!(sent, [("ReadDir".to_owned(), 1)].into());
}

/// Each of which is asked for while what came before is looked at, and none twice.
fn a_large_directory_is_listed_by_a_message_for_each_thousand_files(two: &Two<'_>) {
    two.maker().shell("mkdir d && cd d && seq 5000 | xargs touch");
    let quiet = Quiet::mount(two);
    quiet.run("ls");
    let sent = quiet.sent_by(|| assert_eq!(quiet.run("ls -l d | wc -l"), "5001"));
    assert_eq!(sent.get("ReadDir"), Some(&5), "{sent:?}");
}

fn a_second_stat_sends_no_message(two: &Two<'_>) {
    two.given("f", b"text");
    Quiet::mount(two).silent_again("stat -c '%s %y' f");
}

/// Names and attributes, as long as they are leased.
fn what_is_looked_at_often_the_kernel_finds_by_itself(two: &Two<'_>) {
    // Too few to be primed: each is looked up.
    two.a.shell("mkdir d && cd d && for n in $(seq 100); do echo $n > $n; done");
    let quiet = Quiet::mount(two);
    let program = "import os; [os.stat(f'd/{n}') for _ in range(20) for n in range(1, 101)]";
    let before = quiet.requests();
    quiet.run(&format!("python3 -c \"{program}\""));
    let asked = quiet.requests() - before;
    assert!((100..=1_000).contains(&asked), "{asked} requests for 2000 looks at 100 files");
}

fn a_second_look_for_what_is_missing_sends_no_message(two: &Two<'_>) {
    Quiet::mount(two).silent_again("test ! -e missing && test ! -e missing/below");
}

fn what_is_listed_the_kernel_need_not_look_up(two: &Two<'_>) {
    two.a.shell("mkdir d && touch $(seq -f d/%g 100)");
    let quiet = Quiet::mount(two);
    let program = "import os; print(sum(e.stat().st_nlink for e in os.scandir('d')))";
    let before = quiet.requests();
    assert_eq!(quiet.run(&format!("python3 -c \"{program}\"")), "100");
    let asked = quiet.requests() - before;
    assert!(asked < 50, "{asked} requests for 100 files that were listed");
}

fn a_second_ls_sends_no_message(two: &Two<'_>) {
    for number in 0..30 {
        two.given(&format!("f-{number}"), b"text");
    }
    let quiet = Quiet::mount(two);
    quiet.silent_again("ls -l");
    let before = quiet.requests();
    quiet.run("ls -l");
    let asked = quiet.requests() - before;
    assert!((1..25).contains(&asked), "{asked} requests for 30 files");
}

/// One entry leads to another file system, one to the kernel's own, which is not watched.
fn a_second_ls_over_mounts_asks_for_what_cannot_be_remembered(two: &Two<'_>) {
    for number in 0..30 {
        two.given(&format!("f-{number}"), b"text");
    }
    let quiet = Quiet::mount(two);
    let (home, directory) = two.home();
    let there = |line: &str| home.run(&format!("cd {} && {line}", directory.display()));
    there("mkdir disk kernel && mount -t tmpfs disk disk && mount -t proc kernel kernel");
    let first = quiet.run("ls -l");
    let mut second = String::new();
    let sent = quiet.sent_by(|| second = quiet.run("ls -l"));
    // mfsd holds on to a mount for some seconds after its last use.
    there("umount -l disk kernel");
    assert_eq!(second, first);
    // Each call of ls for `kernel` looks its name up again; the 31 others cost nothing.
    assert!(sent.values().sum::<u64>() < 16, "the second ls sent {sent:?}");
}

fn a_second_cat_sends_no_message(two: &Two<'_>) {
    two.given("f", &vec![b'x'; 300_000]);
    Quiet::mount(two).silent_again("cat f | cksum");
}

/// In however small pieces, through the open that read it first and through others.
fn what_was_read_the_kernel_reads_again_by_itself(two: &Two<'_>) {
    two.given("f", &vec![7; 4 << 20]);
    let quiet = Quiet::mount(two);
    quiet.run("ls");
    let again = "dd bs=4k status=none of=/dev/null";
    quiet.run(&format!("{{ {again}; }} < f"));
    let program = "import os; f = os.open('f', os.O_RDONLY); \
        assert all(os.pread(f, 4096, 4096 * n) == bytes([7]) * 4096 for n in range(1024) for _ in range(4))";
    for line in [format!("{{ {again}; }} < f"), format!("python3 -c \"{program}\"")] {
        let before = quiet.requests();
        quiet.run(&line);
        let asked = quiet.requests() - before;
        assert!(asked < 200, "{asked} requests for `{line}`");
    }
}

/// Of a file system that is mounted with `noatime`, as many are.
fn what_is_read_piece_by_piece_is_not_asked_for_its_attributes_each_time(two: &Two<'_>) {
    let quiet = Quiet::mount(two);
    let (home, directory) = two.home();
    let there = |line: &str| home.run(&format!("cd {} && {line}", directory.display()));
    there("mkdir disk && mount -t tmpfs -o noatime disk disk && head -c 8M /dev/zero > disk/f");
    quiet.run("ls disk");
    let program = "import os; f = os.open('disk/f', os.O_RDONLY); \
        [os.pread(f, 4096, n << 17) for n in range(64)]";
    let sent = quiet.sent_by(|| drop(quiet.run(&format!("python3 -c \"{program}\""))));
    there("umount -l disk");
    assert!(sent.get("Read").copied().unwrap_or(0) >= 10, "{sent:?}");
    assert!(sent.get("GetAttr").copied().unwrap_or(0) < 5, "{sent:?}");
}

/// The locks that programs take for it are no reason to ask for it again. Its home knows of them, as somebody else has it
/// open.
fn what_a_database_maps_is_kept_from_one_transaction_to_the_next(two: &Two<'_>) {
    let quiet = Quiet::mount(two);
    let program = "import sqlite3, subprocess; base = sqlite3.connect('base', isolation_level=None); \
        base.execute('PRAGMA journal_mode = wal'); base.execute('CREATE TABLE rows(id)'); \
        other = subprocess.Popen('exec <base-shm; echo; exec sleep 60', shell=True, stdout=subprocess.PIPE); \
        other.stdout.readline(); \
        [base.execute('INSERT INTO rows VALUES(1)') for _ in range(60)]; other.kill()";
    let sent = quiet.sent_by(|| drop(quiet.run(&format!("python3 -c \"{program}\""))));
    assert!(sent.get("SetLock").copied().unwrap_or(0) >= 300, "{sent:?}");
    assert!(sent.get("Read").copied().unwrap_or(0) < 40, "{sent:?}");
}

fn who_is_alone_with_a_database_sends_what_he_writes_and_nothing_else(two: &Two<'_>) {
    const TIMES: u64 = 100;
    let quiet = Quiet::mount(two);
    // Each transaction of one row, beside what the rest of the program sends.
    let sent = |mode: &str, before: &str| {
        let program = format!(
            "import sqlite3, subprocess; base = sqlite3.connect('{mode}', isolation_level=None); \
             base.execute('PRAGMA journal_mode = {mode}'); base.execute('CREATE TABLE rows(id)'); {before}; \
             [base.execute('INSERT INTO rows VALUES(1)') for _ in range({TIMES})]"
        );
        let sent = quiet.sent_by(|| drop(quiet.run(&format!("python3 -c \"{program}\""))));
        sent.into_iter()
            .map(|(kind, count)| (kind, count / TIMES))
            .filter(|(_, n)| *n > 0)
            .collect::<Vec<_>>()
    };
    let count = |counts: &[(&str, u64)]| -> Vec<(String, u64)> {
        counts.iter().map(|(kind, count)| ((*kind).to_owned(), *count)).collect()
    };
    // Also when nothing was done for a while, and its home has been told of the locks.
    let pause = "base.execute('INSERT INTO rows VALUES(1)'); __import__('time').sleep(1.6)";
    assert_eq!(sent("wal", pause), count(&[("Write", 1)]));
    // The journal is written, named on the disk, written again and removed; then the database is.
    let journal = [("Create", 1), ("SyncDir", 1), ("Unlink", 1), ("Write", 3)];
    // Also when somebody else has looked at it meanwhile.
    let look = "subprocess.run(['sqlite3', 'delete', 'SELECT * FROM rows'], check=True)";
    assert_eq!(sent("delete", look), count(&journal));
}

/// As linkers and archivers do.
fn what_was_just_written_is_read_without_a_message(two: &Two<'_>) {
    let quiet = Quiet::mount(two);
    let program = "import os; f = os.open('f', os.O_RDWR | os.O_CREAT); \
        [os.pwrite(f, b'%8d' % n, 8 * n) for n in range(500)]; \
        assert all(os.pread(f, 8, 8 * n) == b'%8d' % n for n in range(500)); \
        assert os.pread(f, 100, 4000) == b''";
    let sent = quiet.sent_by(|| drop(quiet.run(&format!("python3 -c \"{program}\""))));
    assert_eq!(sent.get("Read"), None, "{sent:?}");
    assert!(sent.get("Write").copied().unwrap_or(0) < 5, "{sent:?}");
}

/// Programs that are not to change the time of last access open with O_NOATIME.
fn a_second_backup_sends_no_message(two: &Two<'_>) {
    two.given("f", &vec![b'x'; 300_000]);
    Quiet::mount(two).silent_again("dd if=f iflag=noatime bs=64k status=none | cksum");
}

fn a_second_run_of_a_program_sends_no_message(two: &Two<'_>) {
    two.a.shell("cp /bin/cat program");
    let quiet = Quiet::mount(two);
    // Mapped through one open after the other, it stays in the kernel's memory.
    quiet.silent_again("./program /dev/null && ./program /dev/null");
}

fn a_second_git_status_sends_no_message(two: &Two<'_>) {
    let git = "git -c user.name=x -c user.email=x@example.org -c gc.auto=0";
    two.a.shell("git init -q . && mkdir d && for n in 1 2 3 4 5; do echo $n > d/$n; done");
    two.a.shell(&format!("git add d && {git} commit -q -m one"));
    // An index that is to be written anew is a change: what is asked for is looking.
    Quiet::mount(two).silent_again("git --no-optional-locks status --porcelain");
}

/// Who wants to write it waits until its home knows of all opens that are not alike.
fn what_is_open_in_very_many_ways_its_home_knows(two: &Two<'_>) {
    two.given("f", b"text");
    let quiet = Quiet::mount(two);
    quiet.run("cat f");
    let program = "import os; opens = [os.setegid(group) or open('f') for group in range(300)]";
    let sent = quiet.sent_by(|| drop(quiet.run(&format!("python3 -c \"{program}\""))));
    let opens = sent.get("Open").copied().unwrap_or(0);
    assert!((1..=60).contains(&opens), "{opens} of 300 opens were a message");
}

fn a_second_readlink_sends_no_message(two: &Two<'_>) {
    two.given("f", b"text");
    two.maker().symlink("f", "link").unwrap();
    Quiet::mount(two).silent_again("readlink link");
}

fn a_second_getfattr_sends_no_message(two: &Two<'_>) {
    two.given("f", b"text");
    two.maker().set_attribute("f", "user.note", b"x").unwrap();
    Quiet::mount(two).silent_again("getfattr --only-values -n user.note f");
}

/// The kernel reads them without the mount.
fn own_files_are_forgotten_only_if_reading_changes_their_time(two: &Two<'_>) {
    let (home, directory) = two.home();
    let there = |line: &str| home.run(&format!("cd {} && {line}", directory.display()));
    there(
        "for way in noatime relatime; do mkdir $way && mount -t tmpfs -o $way disk $way \
         && seq 100 | split -l 1 - $way/ && touch -d @1000 $way/*; done",
    );
    let quiet = Quiet::mount_at(two.home().0, two);
    let times = |way| quiet.run(&format!("cat {way}/* >/dev/null && stat -c %X {way}/* | sort -u"));
    let changed = times("relatime");
    quiet.run("ls noatime && sleep 0.2");
    let mut kept = Vec::new();
    let sent = quiet.sent_by(|| kept.extend(["noatime"; 3].map(times)));
    there("umount -l noatime relatime");
    assert!(changed.lines().all(|time| time != "1000"), "{changed}");
    assert_eq!(kept, ["1000"; 3]);
    assert_eq!(sent.get("ReadDir"), None, "{sent:?}");
}

/// A mount with dfsa=1 remembers names and attributes of its own node as those of others.
fn a_second_look_at_the_own_node_lists_nothing_anew(two: &Two<'_>) {
    two.a.shell("mkdir d e && for n in 1 2 3 4 5; do echo $n > d/$n; done");
    let quiet = Quiet::mount_at(two.home().0, two);
    let look = "ls -lR . && du -s .";
    let directly = quiet.counted_by(DIRECT, || quiet.silent_again(look));
    let again = quiet.counted_by(DIRECT, || drop(quiet.run(look)));
    assert!(!directly.is_empty(), "nothing was looked at directly");
    // What is above the case's directory others may just be changing.
    let listed = ["Open", "ReadDir"].iter().any(|operation| again.contains_key(*operation));
    assert!(!listed, "looking again did {again:?}");
}

/// They open it each for itself, all at once.
fn threads_that_write_a_file_together_send_what_they_write_together(two: &Two<'_>) {
    let quiet = Quiet::mount(two);
    quiet.run("head -c 65536 /dev/zero >f; ls");
    let program = "import os, threading
def write(number):
    fd = os.open('f', os.O_RDWR)
    for turn in range(200): os.pwrite(fd, bytes([number]) * 8, (turn * 16 + number) % 8192 * 8)
    os.close(fd)
threads = [threading.Thread(target=write, args=(number,)) for number in range(1, 17)]
[thread.start() for thread in threads]
[thread.join() for thread in threads]";
    let sent = quiet.sent_by(|| drop(quiet.run(&format!("python3 -c \"{program}\""))));
    let of = |name| sent.get(name).copied().unwrap_or(0);
    assert!(of("Open") <= 4 && of("Write") <= 64, "{sent:?}");
    let (home, directory) = two.home();
    let written = format!("tr -d '\\0' <{}/f | wc -c", directory.display());
    assert_eq!(home.run(&written), "25600");
}
