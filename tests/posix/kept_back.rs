//! Writes that a mount has answered and its home has yet to hear of: they are in their place, in their order, and who has to
//! know of their loss is told.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt};

use rustix::fs::OFlags;
use rustix::io::ReadWriteFlags;

use super::place::{Case, Kind, Place};
use super::write::unmount;

pub(super) const CASES: &[(&str, Case)] = &[
    ("a_childs_end_takes_no_error_away", a_childs_end_takes_no_error_away),
    ("who_has_lost_something_is_told_and_no_other", who_has_lost_something_is_told_and_no_other),
    ("stores_go_where_they_belong", stores_go_where_they_belong),
    ("who_appends_later_overwrites_nobody", who_appends_later_overwrites_nobody),
    ("what_is_wanted_on_the_disk_is_at_home", what_is_wanted_on_the_disk_is_at_home),
    ("times_stay_when_the_owner_is_refused", times_stay_when_the_owner_is_refused),
    ("fsync_tells_what_a_close_has_said_to_nobody", fsync_tells_what_a_close_has_said_to_nobody),
    ("flags_that_are_cleared_are_gone", flags_that_are_cleared_are_gone),
];

/// A program that ends closes what it has inherited, and hears of no error.
fn a_childs_end_takes_no_error_away(place: &Place<'_>) {
    place.run_at_home("mkdir small && mount -t tmpfs -o size=300k none small");
    let ran = place.try_run(
        "python3 -c 'import os, subprocess
fd = os.open(\"small/f\", os.O_CREAT | os.O_RDWR)
for _ in range(8): os.write(fd, bytes(65536))
subprocess.run([\"true\"])
os.fsync(fd)'",
    );
    assert!(ran.stderr.contains("No space left"), "{:?}: {}", ran.status, ran.stderr);
    unmount(place, "small");
}

/// Commands that write one file, one after the other, as in a script: the first finds no room, the next one does.
fn who_has_lost_something_is_told_and_no_other(place: &Place<'_>) {
    place.run_at_home(
        "mkdir tight && mount -t tmpfs -o size=300k none tight && head -c 200000 /dev/zero >tight/full",
    );
    let said = place.run(
        "{ python3 -c 'import os, sys
try:
    for _ in range(50): os.write(1, bytes(4096))
    os.close(1)
except OSError as error: print(error.errno, file=sys.stderr)
os._exit(0)'; rm tight/full; /bin/echo last; echo $? >&2; } 2>&1 >tight/f",
    );
    assert_eq!(said, "28\n0");
    assert!(fs::read(place.at_home("tight/f")).unwrap().ends_with(b"last\n"));
    unmount(place, "tight");
}

/// The kernel writes pages back through any open of the file.
fn stores_go_where_they_belong(place: &Place<'_>) {
    place.python(
        "import mmap, os
fd = os.open('f', os.O_CREAT | os.O_RDWR | os.O_APPEND)
os.write(fd, b'.' * 100)
there = mmap.mmap(fd, 0)
there[0:1] = b'X'
there.flush()
os.fsync(fd)
os.close(fd)",
    );
    let text = fs::read_to_string(place.at_home("f")).unwrap();
    assert_eq!(text, format!("X{}", ".".repeat(99)));
}

/// O_APPEND that is set by fcntl(2), as by fdopen(3).
fn who_appends_later_overwrites_nobody(place: &Place<'_>) {
    fs::write(place.at("f"), "").unwrap();
    let mut file = OpenOptions::new().write(true).open(place.at("f")).unwrap();
    let mut at_home = OpenOptions::new().append(true).open(place.at_home("f")).unwrap();
    at_home.write_all(b"first ").unwrap();
    drop(at_home);
    rustix::fs::fcntl_setfl(&file, OFlags::APPEND).unwrap();
    file.write_all(b"second").unwrap();
    drop(file);
    assert_eq!(fs::read_to_string(place.at_home("f")).unwrap(), "first second");
}

/// RWF_DSYNC of pwritev2(2).
fn what_is_wanted_on_the_disk_is_at_home(place: &Place<'_>) {
    let file = fs::File::create(place.at("f")).unwrap();
    for (offset, flag) in [(0, ReadWriteFlags::DSYNC), (4, ReadWriteFlags::SYNC)] {
        let bytes = [std::io::IoSlice::new(b"text")];
        assert_eq!(rustix::io::pwritev2(&file, &bytes, offset, flag), Ok(4));
        assert_eq!(fs::metadata(place.at_home("f")).unwrap().len(), offset + 4);
    }
}

/// What a program has set before goes home with what it sets then.
fn times_stay_when_the_owner_is_refused(place: &Place<'_>) {
    place.python(
        "import os
os.setgid(1000); os.setuid(1000)
fd = os.open('f', os.O_CREAT | os.O_WRONLY)
os.write(fd, b'text')
os.utime(fd, (1, 1))
try: os.fchown(fd, 0, 0)
except PermissionError: pass
else: raise SystemExit('root has got it')
os.close(fd)",
    );
    assert_eq!(fs::metadata(place.at_home("f")).unwrap().mtime(), 1);
}

/// The kernel drops what closing says at the end of a process and in dup2(2), and a shell does.
fn fsync_tells_what_a_close_has_said_to_nobody(place: &Place<'_>) {
    place.run_at_home(
        "mkdir full && mount -t tmpfs -o size=64k none full && head -c 65536 /dev/zero >full/all",
    );
    let ways = [
        "exec 3>full/f && /bin/echo text >&3 && python3 -c 'import os; os.fsync(3)'",
        "python3 -c 'import os; fd = os.open(\"full/f\", os.O_WRONLY); os.dup2(fd, 1)
os.write(1, b\"text\"); os.dup2(2, 1); os.fsync(fd)'",
        "bash -c 'echo text >full/f && sync full/f'",
        "bash -c 'exec 3>full/f && echo text >&3 && sync full/f'",
    ];
    for way in ways {
        let ran = place.try_run(way);
        assert!(ran.stderr.contains("No space left"), "{way}: {:?}: {}", ran.status, ran.stderr);
    }
    place.run("echo text >full/f; rm full/all && /bin/echo again >full/f && sync full/f");
    unmount(place, "full");
}

/// By fcntl(2). dd(1) does that with O_DIRECT for its last block.
fn flags_that_are_cleared_are_gone(place: &Place<'_>) {
    place.run("head -c 5000 /dev/urandom >f && dd if=f of=g bs=4096 oflag=direct && cmp f g");
    // With passthrough the kernel goes by the flags of the opening.
    if place.kind != Kind::Direct {
        let mut file = OpenOptions::new().append(true).create(true).open(place.at("h")).unwrap();
        file.write_all(b"....").unwrap();
        rustix::fs::fcntl_setfl(&file, OFlags::empty()).unwrap();
        file.write_all_at(b"in", 1).unwrap();
        rustix::fs::fcntl_setfl(&file, OFlags::APPEND).unwrap();
        file.write_all_at(b"end", 0).unwrap();
        assert_eq!(fs::read_to_string(place.at_home("h")).unwrap(), ".in.end");
    }
}
