//! flock(2) as HDF5 and lock files use it: what it costs, and that it excludes all the same.
//!
//! Not here: what all families of locks have in common (`locks`).

use std::collections::BTreeMap;

use super::quiet::Quiet;
use super::stage::{Two, cases};
use super::sweeps::at_home;

cases! {
    REMOTE:
        who_is_alone_with_a_file_locks_it_without_a_message,
        his_lock_is_there_for_who_comes_and_goes_when_he_says,
        so_is_one_beside_a_lock_of_all_bytes,
        a_shared_lock_goes_with_the_opening_and_nothing_is_read_again,
        that_lock_excludes_and_is_excluded,
        a_mapping_under_it_grows_with_its_file;
}

/// `OTHER` is the directory as another mount has it. `tell` has the home learn what is locked, and leaves the lease.
const BEGIN: &str = "
import os, struct
from fcntl import *
def may(path, how, lock=flock):
    f = os.open(path, os.O_RDONLY)
    try: lock(f, how | LOCK_NB); lock(f, LOCK_UN); return True
    except BlockingIOError: return False
    finally: os.close(f)
def free(path): return may(path, LOCK_SH), may(path, LOCK_EX)
WHOLE = struct.pack('hhqqi4x', F_WRLCK, 0, 0, 0, 0)
def tell(f): fcntl(f, F_OFD_GETLK, WHOLE)
def alone(name, access=os.O_RDWR): return os.open(name, os.O_CREAT | access)
ACCESSES = os.O_RDWR, os.O_WRONLY
";

fn sent_by(two: &Two<'_>, program: &str) -> BTreeMap<String, u64> {
    let (quiet, other) = (Quiet::mount(two), two.through("/mfs"));
    let line = format!("python3 -I -c \"OTHER = '{}/'{BEGIN}{program}\"", other.display());
    quiet.sent_by(|| drop(quiet.run(&line)))
}

fn count(sent: &BTreeMap<String, u64>, operation: &str) -> u64 {
    sent.get(operation).copied().unwrap_or(0)
}

fn who_is_alone_with_a_file_locks_it_without_a_message(two: &Two<'_>) {
    let program = "
for name in range(50):
    f = alone(str(name), ACCESSES[name % 2])
    for how in (LOCK_EX, LOCK_UN, LOCK_SH | LOCK_NB): flock(f, how)
    os.write(f, b'x'); os.close(f)";
    let sent = sent_by(two, program);
    assert!(count(&sent, "SetLock") < 25, "{sent:?}");
    at_home(two, "for name in *; do flock -w 30 $name test -s $name || exit; done");
}

fn his_lock_is_there_for_who_comes_and_goes_when_he_says(two: &Two<'_>) {
    let program = "
from itertools import product
left = {LOCK_EX: (False, False), LOCK_SH: (True, False), LOCK_UN: (True, True)}
for number, (access, way, first, is_told, then) in enumerate(product(ACCESSES, ('', OTHER), left, (False, True), left)):
    f, path = alone(str(number), access), way + str(number)
    flock(f, LOCK_EX); flock(f, first)
    if is_told: tell(f)
    else: assert free(path) == left[first], (way, first)
    flock(f, then)
    assert free(path) == left[then], (way, first, is_told, then)";
    sent_by(two, program);
}

/// The home knows of the one when the other is taken.
fn so_is_one_beside_a_lock_of_all_bytes(two: &Two<'_>) {
    let program = "
steps = [lambda f: (fcntl(f, F_OFD_SETLK, WHOLE), tell(f)), lambda f: flock(f, LOCK_EX)]
for access in ACCESSES:
    for order in (1, -1):
        name = f'{access}.{order}'; f = alone(name, access)
        for step in steps[::order]: step(f)
        assert not may(OTHER + name, LOCK_SH) and not may(OTHER + name, LOCK_SH, lockf), name";
    sent_by(two, program);
}

fn a_shared_lock_goes_with_the_opening_and_nothing_is_read_again(two: &Two<'_>) {
    at_home(two, "for name in $(seq 50); do echo $name >$name; done");
    let program = "
for name in sorted(os.listdir()):
    with open(name) as f: flock(f, LOCK_SH | LOCK_NB); assert f.read().split() == [name]";
    let sent = sent_by(two, program);
    assert!(count(&sent, "SetLock") < 25 && count(&sent, "Read") < 25, "{sent:?}");
}

fn that_lock_excludes_and_is_excluded(two: &Two<'_>) {
    at_home(two, "echo text >f");
    let program = "
open('f').read()
for way in ('', OTHER) * 2:
    with open('f') as ours: flock(ours, LOCK_SH); assert free(way + 'f') == (True, False), way
    with open(way + 'f') as theirs, open('f') as ours:
        flock(theirs, LOCK_EX); assert not may('f', LOCK_SH), way
        flock(theirs, LOCK_UN); flock(ours, LOCK_SH | LOCK_NB); assert not may(way + 'f', LOCK_EX), way
        flock(ours, LOCK_UN); assert may(way + 'f', LOCK_EX), way";
    sent_by(two, program);
}

/// No page of it was read at its home. The kernel ends a program that loads from beyond the length that it knows.
fn a_mapping_under_it_grows_with_its_file(two: &Two<'_>) {
    at_home(two, "echo text >f");
    let program = "
import ctypes, mmap
libc = ctypes.CDLL(None); libc.mmap.restype = ctypes.POINTER(ctypes.c_char)
os.stat('f'); f = os.open('f', os.O_RDONLY); flock(f, LOCK_SH)
there = libc.mmap(None, 1 << 16, mmap.PROT_READ, mmap.MAP_SHARED, f, None)
assert there[0] == b't'
other = os.open(OTHER + 'f', os.O_WRONLY)
for at in (20_000, 0, 60_000): os.pwrite(other, b'n', at); assert there[at] == b'n', at";
    sent_by(two, program);
}
