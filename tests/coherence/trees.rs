//! Programs that go through many small directories: fetching ahead goes on from one to the next, stays near them, and nobody can tell.

use super::quiet::Quiet;
use super::stage::{Two, cases};
use super::sweeps::{PREFETCHES, at_home};

cases! {
    REMOTE:
        directories_that_lie_side_by_side_are_listed_ahead,
        so_are_those_of_who_goes_by_names,
        but_not_for_one_name_in_each,
        nor_are_large_ones,
        the_first_file_of_a_directory_is_fetched_ahead_too,
        what_was_fetched_in_directories_further_on_is_as_new_as_they,
        who_reads_one_directory_has_nothing_fetched_beside_it_and_little_below;
}

/// Files, named as by bash(1).
fn given(two: &Two<'_>, files: &str) {
    let make = format!("mkdir -p $(dirname {files}) && for f in {files}; do echo old >$f; done");
    at_home(two, &format!("bash -c '{make}'"));
}

/// Through another node and through the own, so many are found there at least.
fn finds_there(two: &Two<'_>, line: &str, least: u64) {
    for node in [two.node_of_a(), two.home().0] {
        let [fetched, used] = Quiet::mount_at(node, two).raised_by(line, PREFETCHES);
        assert!(used >= least, "{}: {used} of {fetched} were used", node.name());
    }
}

fn directories_that_lie_side_by_side_are_listed_ahead(two: &Two<'_>) {
    given(two, "{1..300}/f");
    finds_there(two, "test $(find -name f | wc -l) = 300", 100);
}

fn so_are_those_of_who_goes_by_names(two: &Two<'_>) {
    given(two, "{1..300}/{1..4}");
    finds_there(two, "bash -c 'stat -c %s {1..300}/{1..4}'", 50);
}

fn but_not_for_one_name_in_each(two: &Two<'_>) {
    given(two, "{1..150}/{1..4}");
    let line = "bash -c 'stat -c %s {1..150}/1'";
    assert_eq!(Quiet::mount(two).raised_by(line, PREFETCHES), [0, 0]);
}

/// A lead of them would have more files than are remembered. That a directory was listed shows in its time of access.
fn nor_are_large_ones(two: &Two<'_>) {
    at_home(two, "mkdir disk && mount -t tmpfs -o relatime disk disk");
    given(two, "disk/{1..150}/f disk/small/f disk/large/{1..300}");
    at_home(two, "touch -a -d @1000 disk/small disk/large");
    Quiet::mount(two).run("ls -l disk/[0-9]*");
    let listed =
        at_home(two, "find disk/small disk/large -maxdepth 0 -newerat @1000; umount -l disk");
    assert_eq!(listed, "disk/small");
}

fn the_first_file_of_a_directory_is_fetched_ahead_too(two: &Two<'_>) {
    given(two, "{1..5}/{1..6}/{1..10}/f");
    let quiet = Quiet::mount(two);
    quiet.run("du -s");
    let line = "test $(find -type f -exec cat {} + | wc -l) = 300";
    let [fetched, used] = quiet.raised_by(line, PREFETCHES);
    assert!(used > 100, "{used} of {fetched} were used");
}

fn what_was_fetched_in_directories_further_on_is_as_new_as_they(two: &Two<'_>) {
    given(two, "{1..200}/f");
    let quiet = Quiet::mount(two);
    let line = "cat $(find -type f | head -n 120) >/dev/null";
    let [fetched, used] = quiet.raised_by(line, PREFETCHES);
    assert!(fetched > used, "{used} of {fetched} were used");
    at_home(two, "for f in */f; do echo new 1<>$f; done");
    assert_eq!(quiet.run("cat */f | uniq -c | xargs"), "200 new");
}

fn who_reads_one_directory_has_nothing_fetched_beside_it_and_little_below(two: &Two<'_>) {
    given(two, "{flat,beside,deep}/f{1..200} deep/{1..10}/{1..50}");
    // Below it, a lead of 128 and one batch.
    for (directory, in_vain) in [("flat", 0), ("deep", 128 + 16)] {
        let line = format!("du -s && cat {directory}/f*");
        let quiet = Quiet::mount(two);
        let sent = quiet.sent_by(|| drop(quiet.run(&line)));
        assert!((200..210 + in_vain).contains(&sent["Open"]), "{directory}: {sent:?}");
    }
}
