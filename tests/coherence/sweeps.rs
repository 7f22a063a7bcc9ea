//! Programs that go through many files, as tar(1), grep(1) and rm(1) do: what the mount fetches ahead
//! for them, by its own counters, and that nobody can tell.

use std::time::Duration;

use mfs_tests::{Node, eventually};

use super::quiet::{DIRECT, Quiet};
use super::stage::{Two, cases};

cases! {
    REMOTE:
        who_reads_file_after_file_finds_the_next_ones_there,
        so_does_who_sorts_them,
        so_does_who_shuffles_them_once_he_has_read_many,
        so_does_who_opens_each_as_it_is_listed,
        so_does_who_has_written_them,
        so_does_who_writes_beside_them,
        what_was_fetched_ahead_is_as_new_as_its_file,
        nothing_is_fetched_ahead_while_nothing_may_be_remembered,
        medium_files_come_with_their_opening_if_they_are_read_to_their_ends,
        many_of_them_are_fetched_ahead_but_few_in_vain,
        what_is_written_while_it_is_fetched_ahead_is_read,
        who_lists_a_tree_finds_the_next_directories_there,
        so_does_who_lists_a_tree_of_his_own_node,
        a_walk_by_names_through_the_own_node_lists_its_directories,
        a_large_directory_of_the_own_node_is_remembered_after_one_look,
        its_listing_goes_on_before_a_name_is_missed,
        the_kernel_is_primed_with_files_that_are_as_new_as_any,
        it_is_primed_while_a_large_directory_is_listed,
        a_huge_directory_is_not_listed_for_some_of_its_names,
        who_reads_all_over_a_file_gets_it_by_few_messages,
        what_the_kernel_has_preloaded_is_as_new_as_its_file,
        the_kernel_lists_an_unchanged_directory_by_itself,
        a_change_is_listed_though_the_time_of_the_directory_is_set_back,
        what_was_read_is_removed_without_a_recall;
}

/// What was fetched ahead, and how much of it was used.
pub(super) const PREFETCHES: [&str; 2] =
    ["mfs_mount_prefetches_total", "mfs_mount_prefetches_used_total"];

pub(super) const REQUESTS: &str = "mfs_mount_requests_total";

/// Python that opens the file `f` of 16 MiB, and knows its pages in no order.
const ALL_OVER: &str = "import os; f = os.open('f', os.O_RDONLY); os.posix_fadvise(f, 0, 0, os.POSIX_FADV_RANDOM)\n\
    pages = [n * 2654435761 % 4096 for n in range(4096)]";

/// Runs shell in the case's directory at its home.
pub(super) fn at_home(two: &Two<'_>, line: &str) -> String {
    let (home, directory) = two.home();
    home.run(&format!("cd {} && {line}", directory.display()))
}

/// 400 files that hold their names, whose times of access reading would not change (`relatime`, mount(8)).
fn given_files(two: &Two<'_>) {
    at_home(two, "for n in $(seq 400); do echo $n >$n; done && touch -a -d tomorrow *");
}

fn who_reads_file_after_file_finds_the_next_ones_there(two: &Two<'_>) {
    given_files(two);
    let line = "test $(cat $(ls -U) | sort -u | wc -l) = 400";
    let batched = || two.home().0.daemon_figures()["mfs_server_fetches_batched_total"].as_u64();
    let before = batched();
    let [fetched, used] = Quiet::mount(two).raised_by(line, PREFETCHES);
    assert!(used > 150 && fetched <= 400, "{used} of {fetched} were used");
    assert!(batched() > before, "the home took each by itself");
}

/// By name as a shell does, and by number as cp(1). Fetched as they are listed, a sixth of these would be there.
fn so_does_who_sorts_them(two: &Two<'_>) {
    at_home(two, "for n in $(seq 3000); do echo $n >$n; done && touch -a -d tomorrow *");
    for key in ["entry.name", "entry.inode()"] {
        let sorted = format!("sorted(os.scandir(), key=lambda entry: {key})[:500]");
        let read =
            format!("all(entry.stat().st_size == len(open(entry).read()) for entry in {sorted})");
        let line = format!("python3 -I -c 'import os; assert {read}'");
        let [fetched, used] = Quiet::mount(two).raised_by(&line, PREFETCHES);
        assert!(used > 200, "by {key}: {used} of {fetched} were used");
    }
}

/// With the two files for each miss that others earn, about 170 of his 700 would be there.
fn so_does_who_shuffles_them_once_he_has_read_many(two: &Two<'_>) {
    at_home(two, "for n in $(seq 3000); do echo $n >$n; done && touch -a -d tomorrow *");
    let read = |count: u32| {
        let names = format!("random.Random(1).sample(os.listdir(), {count})");
        let read = format!("all(name == open(name).read().strip() for name in {names})");
        let line = format!("python3 -I -c 'import os, random; assert {read}'");
        Quiet::mount(two).raised_by(&line, PREFETCHES)
    };
    let [fetched, _] = read(150);
    assert!(fetched < 300, "{fetched} were fetched for who wants few");
    let [fetched, used] = read(700);
    assert!(used > 250, "{used} of {fetched} were used");
}

/// He stops before the listing is whole. The second half of his files lie in a later stretch of it than the first.
fn so_does_who_opens_each_as_it_is_listed(two: &Two<'_>) {
    at_home(two, "for n in $(seq 4000); do echo $n >$n; done && touch -a -d tomorrow *");
    let entries = "itertools.islice(os.scandir(), 700, 1400)";
    let read = format!("all(entry.name == open(entry).read().strip() for entry in {entries})");
    let line = format!("python3 -I -c 'import itertools, os; assert {read}'");
    let [fetched, used] = Quiet::mount(two).raised_by(&line, PREFETCHES);
    assert!(used > 350, "{used} of {fetched} were used");
}

/// Without a listing, in the order in which they were made; and each is read as it is by then.
fn so_does_who_has_written_them(two: &Two<'_>) {
    let quiet = Quiet::mount(two);
    quiet.run("mkdir d && for n in $(seq 400); do echo $n >d/$n; done");
    let line = "test $(cd d && cat $(seq 300) | sort -u | wc -l) = 300";
    let [fetched, used] = quiet.raised_by(line, PREFETCHES);
    assert!(used > 100 && fetched > used, "{used} of {fetched} were used");
    at_home(two, "for n in $(seq 400); do echo new 1<>d/$n; done");
    assert_eq!(quiet.run("cd d && cat $(seq 400) | sort -u"), "new");
}

/// The shell lists the directory, and then makes a name there.
fn so_does_who_writes_beside_them(two: &Two<'_>) {
    given_files(two);
    let line = "cat * >all && test $(sort -u all | wc -l) = 400";
    let [fetched, used] = Quiet::mount(two).raised_by(line, PREFETCHES);
    assert!(used > 150, "{used} of {fetched} were used");
}

fn what_was_fetched_ahead_is_as_new_as_its_file(two: &Two<'_>) {
    given_files(two);
    let quiet = Quiet::mount(two);
    let [fetched, used] = quiet.raised_by("cat $(ls -U | head -n 200) >/dev/null", PREFETCHES);
    assert!(fetched > used, "{used} of {fetched} were used");
    at_home(two, "for n in $(seq 400); do echo new 1<>$n; done");
    assert_eq!(quiet.run("cat * | sort -u"), "new");
}

/// As when the home has no descriptors left for leases: each file would be opened twice.
fn nothing_is_fetched_ahead_while_nothing_may_be_remembered(two: &Two<'_>) {
    let writer = two.at_home();
    given_files(two);
    (1..=400).for_each(|name| _ = writer.open(&name.to_string(), libc::O_WRONLY).unwrap());
    let line = "test $(cat $(ls -U | head -n 150) | sort -u | wc -l) = 150";
    assert_eq!(Quiet::mount(two).raised_by(line, PREFETCHES), [0, 0]);
}

fn medium_files_come_with_their_opening_if_they_are_read_to_their_ends(two: &Two<'_>) {
    at_home(two, "for n in $(seq 100); do head -c $((262145 - n)) /dev/urandom >$n; done");
    for (line, reads) in [("head -c 9 * | md5sum", 100..200), ("md5sum *", 0..80)] {
        let (quiet, expected) = (Quiet::mount(two), at_home(two, line));
        let sent = quiet.sent_by(|| assert_eq!(quiet.run(line), expected));
        assert!(reads.contains(&sent["Read"]), "{line}: {sent:?}");
    }
}

/// Those that come with their opening and those that do not. Each is read as it is now, though it changes after it was fetched.
fn many_of_them_are_fetched_ahead_but_few_in_vain(two: &Two<'_>) {
    for size in [100_000, 300_000] {
        at_home(two, &format!("head -c {} /dev/urandom | split -b {size} - {size}", 350 * size));
        let (quiet, line) = (Quiet::mount(two), "cat $(ls -U | head -n 300) | md5sum");
        let line = format!("test \"$({line})\" = '{}'", at_home(two, line));
        let [fetched, used] = quiet.raised_by(&line, PREFETCHES);
        assert!(used > 60 && fetched <= used + 48, "{size}: {used} of {fetched} were used");
        at_home(two, "for name in *; do echo new 1<>$name; done");
        assert_eq!(quiet.run("cat * | md5sum"), at_home(two, "cat * | md5sum"));
        at_home(two, "rm *");
    }
}

/// Written through another mount at different distances before its reader, so that this meets fetches at all their steps.
fn what_is_written_while_it_is_fetched_ahead_is_read(two: &Two<'_>) {
    at_home(two, "truncate -s 1100K $(seq 100 359)");
    let program = format!(
        "import os; names, written = os.listdir(), set()\n\
        for at, name in enumerate(names):\n\
        \x20if at > 100 and at % 3 == 0 and (ahead := names[at:][at % 20:][:1]): \
            f = os.open('{}/' + ahead[0], os.O_WRONLY); os.pwrite(f, b'n', 0); os.pwrite(f, b'n', 1 << 20); os.close(f); \
            written.update(ahead)\n\
        \x20assert open(name, 'rb').read().count(b'n') == 2 * (name in written), name",
        two.through("/mfs").display()
    );
    let line = format!("python3 -I -c \"{program}\"");
    let [fetched, _] = Quiet::mount(two).raised_by(&line, PREFETCHES);
    assert!(fetched > 0, "nothing was fetched ahead");
}

fn who_lists_a_tree_finds_the_next_directories_there(two: &Two<'_>) {
    lists_a_tree(two, two.node_of_a());
}

fn so_does_who_lists_a_tree_of_his_own_node(two: &Two<'_>) {
    lists_a_tree(two, two.home().0);
}

fn lists_a_tree<'s>(two: &Two<'s>, node: Node<'s>) {
    at_home(two, "bash -c 'mkdir -p {1..60}/{1..5} && touch {1..60}/{1..5}/f'");
    let line = "test $(find -name f | wc -l) = 300";
    let [fetched, used] = Quiet::mount_at(node, two).raised_by(line, PREFETCHES);
    assert!(used > 100 && fetched <= 360, "{used} of {fetched} were used");
}

/// Else the kernel may believe none of these names, and asks for each of them each time.
fn a_walk_by_names_through_the_own_node_lists_its_directories(two: &Two<'_>) {
    at_home(two, "bash -c 'mkdir {1..100} && touch {1..100}/{1..8}'");
    let quiet = Quiet::mount_at(two.home().0, two);
    let sent = quiet.sent_by(|| drop(quiet.run("bash -c 'stat -c %s {1..100}/{1..8}'")));
    assert!(sent["ReadDir"] > 50, "{sent:?}");
}

/// What is only looked at the kernel may not believe: the next `ls -l` would ask for each file again.
fn a_large_directory_of_the_own_node_is_remembered_after_one_look(two: &Two<'_>) {
    at_home(two, "seq 3000 | xargs touch");
    let quiet = Quiet::mount_at(two.home().0, two);
    let line = "test $(ls -l | wc -l) = 3001";
    let directly = quiet.counted_by(DIRECT, || drop(quiet.run(line)));
    assert!(directly.get("Lookup").is_none_or(|names| *names < 200), "{directly:?}");
}

/// The first stretch has 1,024 entries.
fn its_listing_goes_on_before_a_name_is_missed(two: &Two<'_>) {
    at_home(two, "seq 1500 | xargs touch");
    let quiet = Quiet::mount_at(two.home().0, two);
    let program = "import os; [entry.stat() for _, entry in zip(range(700), os.scandir())]";
    quiet.run(&format!("python3 -I -c '{program}'"));
    let listings = || quiet.counts("mfs_client_requests_sent_total")["ReadDir"];
    eventually("the second stretch is asked for", Duration::from_secs(60), || listings() > 1);
}

/// All names are read before one is used, as by du(1): the kernel would look up each. The last fifth nobody has used when it is changed.
fn the_kernel_is_primed_with_files_that_are_as_new_as_any(two: &Two<'_>) {
    for (directory, node) in [("other", two.node_of_a()), ("own", two.home().0)] {
        at_home(two, &format!("mkdir {directory} && cd {directory} && seq 1500 | xargs touch"));
        let program = format!(
            "import os; names = os.listdir(); [os.stat(name) for name in names[:1200]]\n\
            gone, grown, replaced, moved = (os.path.join('{}/{directory}', name) for name in names[-4:])\n\
            os.truncate(grown, 7); assert os.stat(names[-3]).st_size == 7\n\
            os.unlink(gone); assert not os.path.exists(names[-4])\n\
            os.rename(moved, replaced); assert os.stat(names[-2]).st_ino == os.stat(replaced).st_ino\n\
            assert sorted(os.listdir()) == sorted(names[:-4] + names[-3:-1])",
            two.through("/mfs").display()
        );
        let line = format!("cd {directory} && python3 -I -c \"{program}\"");
        let [requests] = Quiet::mount_at(node, two).raised_by(&line, [REQUESTS]);
        assert!(requests < 900, "1,200 files of the {directory} node took {requests} requests");
    }
}

/// Who knows the names has it listed by missing some. After the listing, priming would begin with his 188th lookup, so that each of the
/// last hundred took a request. On a busy machine it may be given up: then a new mount tries again.
///
/// On the own node the listing also goes on for who has hit 32 names of its first stretch.
fn it_is_primed_while_a_large_directory_is_listed(two: &Two<'_>) {
    let (other, own) = (two.node_of_a(), two.home().0);
    for (directory, node, hits) in [("other", other, 0), ("own", own, 0), ("mixed", own, 40)] {
        at_home(two, &format!("mkdir {directory} && cd {directory} && seq 3000 | xargs touch"));
        let listed = at_home(two, &format!("ls -U {directory}"));
        let listed: Vec<_> = listed.lines().collect();
        let names = [&listed[2_000..2_056], &listed[..hits], &listed[2_056..2_150 - hits]].concat();
        let names = names.join(" ");
        eventually(
            &format!("priming of the directory {directory}"),
            Duration::from_secs(120),
            || {
                let quiet = Quiet::mount_at(node, two);
                quiet.run(&format!("cd {directory} && stat -c %s {names} >/dev/null"));
                let line = format!("cd {directory} && stat -c %s $(seq 2901 3000) >/dev/null");
                let [requests] = quiet.raised_by(&line, [REQUESTS]);
                let size =
                    at_home(two, &format!("cd {directory} && echo >>2000 && stat -c %s 2000"));
                assert_eq!(quiet.run(&format!("stat -c %s {directory}/2000")), size);
                requests < 50
            },
        );
    }
}

/// Long names make it so by few entries.
fn a_huge_directory_is_not_listed_for_some_of_its_names(two: &Two<'_>) {
    let program = "import os; [os.link('f', f'd/{n:0250}') for n in range(33000)]";
    at_home(two, &format!("mkdir d && touch f && python3 -c \"{program}\""));
    let size: u64 = at_home(two, "stat -c %s d").parse().unwrap();
    assert!(size > 8 << 20, "this file system makes {size} bytes of it");
    let quiet = Quiet::mount(two);
    let sent = quiet.sent_by(|| drop(quiet.run("cd d && stat -c %s $(seq -f %0250.0f 100)")));
    assert!(sent["Lookup"] >= 100 && !sent.contains_key("ReadDir"), "{sent:?}");
}

fn who_reads_all_over_a_file_gets_it_by_few_messages(two: &Two<'_>) {
    at_home(two, "seq -f %015.0f 0 1048575 >f");
    let quiet = Quiet::mount(two);
    let program =
        format!("{ALL_OVER}\nfor at in pages: assert int(os.pread(f, 15, at << 12)) == at << 8");
    let mut requests = 0;
    let sent = quiet
        .sent_by(|| [requests] = quiet.raised_by(&format!("python3 -c \"{program}\""), [REQUESTS]));
    // One for each mebibyte, and the pages that are missed until it is there.
    assert!(sent["Read"] < 200, "4,096 readings took {sent:?}");
    assert!(requests < 1_000, "4,096 readings took {requests} requests of the kernel");
}

/// Written through another mount after ever more readings, so that this meets preloads at all their steps.
fn what_the_kernel_has_preloaded_is_as_new_as_its_file(two: &Two<'_>) {
    let counts = ["32", "33", "36", "99"];
    at_home(
        two,
        &format!("for n in {}; do mkdir $n && truncate -s 16M $n/f; done", counts.join(" ")),
    );
    let quiet = Quiet::mount(two);
    for count in counts {
        let program = format!(
            "{ALL_OVER}\n\
            for at in pages[:{count}]: assert os.pread(f, 1, at << 12) == bytes(1)\n\
            other, some = os.open('{}/{count}/f', os.O_WRONLY), range(77, 4096, 256)\n\
            for at in some: os.pwrite(other, b'n', at << 12)\n\
            os.close(other)\n\
            for at in some: assert os.pread(f, 1, at << 12) == b'n'",
            two.through("/mfs").display()
        );
        quiet.run(&format!("cd {count} && python3 -c \"{program}\""));
    }
}

/// Opening and releasing are left of five requests.
fn the_kernel_lists_an_unchanged_directory_by_itself(two: &Two<'_>) {
    at_home(two, "bash -c 'mkdir {1..10} && touch {1..10}/{1..5}'");
    let line = "python3 -c 'import os; assert all(len(os.listdir(str(1 + n % 10))) == 5 for n in range(500))'";
    for node in [two.node_of_a(), two.home().0] {
        let [requests] = Quiet::mount_at(node, two)
            .raised_by(&format!("ls -l >/dev/null && {line}"), [REQUESTS]);
        assert!(requests < 2_000, "500 listings took {requests} requests of the kernel");
    }
}

/// As rsync(1) and tar(1) do it; the kernel would go by that time alone. By its name it is opened anew, by a descriptor rewound.
fn a_change_is_listed_though_the_time_of_the_directory_is_set_back(two: &Two<'_>) {
    at_home(two, "mkdir anew rewound && touch -d @1000 anew rewound");
    // After the pause it is leased again, and by the looks the kernel could be lent its attributes.
    let program = format!(
        "import os, time; names = 'anew', 'rewound'; ways = 'anew', os.open('rewound', os.O_RDONLY)\n\
        print(*map(os.listdir, ways))\n\
        for there in ('{}/' + name for name in names): os.mknod(there + '/new'); os.utime(there, (1000, 1000))\n\
        time.sleep(1.2); [(os.listdir(name), os.stat(name)) for name in 2 * names]\n\
        print(*map(os.listdir, ways))",
        two.through("/mfs").display()
    );
    let said = Quiet::mount(two).run(&format!("python3 -c \"{program}\""));
    assert_eq!(said, "[] []\n['new'] ['new']");
}

/// A recall would be a second round trip for each.
fn what_was_read_is_removed_without_a_recall(two: &Two<'_>) {
    at_home(two, "for n in $(seq 50); do echo $n >$n; done");
    let quiet = Quiet::mount(two);
    quiet.run("cat * >/dev/null");
    let [recalls] = quiet.raised_by("rm *", ["mfs_client_recalls_received_total"]);
    assert!(recalls < 25, "{recalls} recalls for 50 files");
}
