//! Many locks, threads and names on one file or directory: what they cost stays bounded, and nothing is lost.

use libc::O_RDWR;

use super::actor::{EXCLUSIVE, FREE, Family, SHARED};
use super::quiet::Quiet;
use super::stage::{Two, cases};

cases! {
    REMOTE:
        a_lock_that_is_split_into_thousands_still_excludes,
        ranges_side_by_side_are_one_lock,
        a_lock_is_handed_on_among_hundreds,
        threads_that_look_into_a_directory_wait_for_one_listing,
        a_large_directory_with_a_new_name_is_listed_anew_once;
}

/// What its home would not take is refused at once, not lost when that is told.
fn a_lock_that_is_split_into_thousands_still_excludes(two: &Two<'_>) {
    const HOLES: i64 = 4_095;
    two.given("f", b"");
    let ours = two.a.open("f", O_RDWR).unwrap();
    two.a.pwrite(ours, b"alone", 0).unwrap();
    two.a.lock(Family::Process, ours, EXCLUSIVE).unwrap();
    let split = |hole: &i64| two.a.lock_range(Family::Process, ours, FREE, (2 * hole, 1), false);
    assert_eq!((1..2 * HOLES).take_while(|hole| split(hole).is_ok()).last(), Some(HOLES));
    let theirs = two.b.open("f", O_RDWR).unwrap();
    let may = |at| two.b.lock_range(Family::Process, theirs, SHARED, (at, 1), false).is_ok();
    assert_eq!([1, 2, 2 * HOLES, 2 * HOLES + 2].map(may), [false, true, true, false]);
    two.a.pwrite(ours, b"still", 0).unwrap();
    two.a.close(ours).unwrap();
    two.b.close(theirs).unwrap();
}

fn ranges_side_by_side_are_one_lock(two: &Two<'_>) {
    let quiet = Quiet::mount(two);
    let program = "import fcntl; f = open('f', 'w+'); \
        [fcntl.lockf(f, fcntl.LOCK_EX | fcntl.LOCK_NB, 8, 8 * record) for record in range(500)]";
    let sent = quiet.sent_by(|| drop(quiet.run(&format!("python3 -c \"{program}\""))));
    assert!(sent.get("SetLock").copied().unwrap_or(0) < 100, "{sent:?}");
}

/// More than may wait at its home at once: who unlocks does not queue behind them, until their time is over and they ask again.
fn a_lock_is_handed_on_among_hundreds(two: &Two<'_>) {
    let program = "import fcntl, threading, time; first, had = open('f', 'w'), []\n\
        def wait(f): fcntl.flock(f, fcntl.LOCK_EX); had.append(f); fcntl.flock(f, fcntl.LOCK_UN)\n\
        threads = [threading.Thread(target=wait, args=[open('f')]) for _ in range(200)]\n\
        fcntl.flock(first, fcntl.LOCK_EX); [thread.start() for thread in threads]; time.sleep(1); assert not had\n\
        fcntl.flock(first, fcntl.LOCK_UN); [thread.join() for thread in threads]; print(len(had))";
    for node in [two.node_of_a(), two.home().0] {
        let line = format!("timeout 60 python3 -I -c \"{program}\"");
        assert_eq!(Quiet::mount_at(node, two).run(&line), "200");
    }
}

fn threads_that_look_into_a_directory_wait_for_one_listing(two: &Two<'_>) {
    let (home, directory) = two.home();
    home.run(&format!("cd {} && seq 1000 | xargs touch", directory.display()));
    let quiet = Quiet::mount(two);
    let program = "import os, threading; ready = threading.Barrier(3)\n\
        def look(first): ready.wait(); [os.stat(str(name + 1)) for name in range(first, 1000, 3)]\n\
        for first in range(3): threading.Thread(target=look, args=[first]).start()";
    let sent = quiet.sent_by(|| drop(quiet.run(&format!("python3 -I -c \"{program}\""))));
    assert!(sent["ReadDir"] == 1 && sent["Lookup"] < 64, "{sent:?}");
}

/// The kernel knows its files, so it is given `.` and `..` alone at first.
fn a_large_directory_with_a_new_name_is_listed_anew_once(two: &Two<'_>) {
    let (home, directory) = two.home();
    home.run(&format!("cd {} && seq 2500 | xargs touch", directory.display()));
    let quiet = Quiet::mount(two);
    quiet.run("ls -l >/dev/null");
    let line = ": >new && ls -U | sort -u | wc -l";
    let sent = quiet.sent_by(|| assert_eq!(quiet.run(line), "2501"));
    assert_eq!(sent.get("ReadDir"), Some(&3), "{sent:?}");
}
