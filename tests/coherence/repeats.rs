//! One file that is used again and again, in one way after another: no lease of before is in the way, and nothing old is read.

use super::quiet::Quiet;
use super::stage::{Two, cases};

cases! {
    REMOTE:
        what_is_opened_again_at_once_is_kept_back_again,
        a_writer_who_looks_through_a_second_open_keeps_his_lease,
        what_was_read_is_written_and_replaced_without_a_recall,
        who_has_it_open_meanwhile_reads_what_he_would_on_one_machine,
        what_survives_a_removal_is_read_anew_and_then_kept,
        what_was_mapped_once_is_kept_back_again,
        a_seek_to_the_end_opens_no_directory;
}

const BEGIN: &str = "
import mmap, os, time
def write(name, data, mode='wb'):
    with open(name, mode) as file: file.write(data)
def read(name):
    with open(name, 'rb') as file: return file.read()
write('f', b'first')
";

/// The line that runs a program, to which `there` is its directory as another mount shows it.
fn line(two: &Two<'_>, program: &str) -> String {
    format!("python3 -I -c \"there = '{}/'{BEGIN}{program}\"", two.through("/mfs").display())
}

fn writes_of(two: &Two<'_>, program: &str) -> u64 {
    let quiet = Quiet::mount(two);
    quiet.sent_by(|| drop(quiet.run(&line(two, program))))["Write"]
}

fn raised(two: &Two<'_>, metric: &str, program: &str) -> u64 {
    Quiet::mount(two).raised_by(&line(two, program), [metric])[0]
}

/// The home hears of a close by the next open, or after 5 ms by a message that races with it. So it is with a database that is opened for each query.
fn what_is_opened_again_at_once_is_kept_back_again(two: &Two<'_>) {
    let program = "
for turn in range(60):
    f = os.open('f', os.O_RDWR | (os.O_TRUNC if turn < 30 else 0))
    for _ in range(20): os.write(f, bytes([turn]))
    os.fsync(f); os.close(f); time.sleep(turn % 2 * 0.005)
assert read(there + 'f') == bytes([59] * 20)";
    let writes = writes_of(two, program);
    assert!(writes < 400, "{writes} messages for 1,200 writes");
}

fn a_writer_who_looks_through_a_second_open_keeps_his_lease(two: &Two<'_>) {
    let program = "
f = os.open('f', os.O_WRONLY)
for turn in range(30):
    for at in range(40): os.pwrite(f, bytes([turn]), at)
    assert read('f') == bytes([turn] * 40)
    os.truncate('f', 0)";
    let writes = writes_of(two, program);
    assert!(writes < 500, "{writes} messages for 1,200 writes");
}

fn what_was_read_is_written_and_replaced_without_a_recall(two: &Two<'_>) {
    let program = "
def replace(data): write('new', data); os.rename('new', 'f')
for change in (lambda data: write('f', data), lambda data: write('f', data, 'r+b'), replace):
    for turn in range(60):
        time.sleep(0.005)  # close(2) does not wait for its release
        change(b'%5d' % turn); assert read('f') == b'%5d' % turn";
    let recalls = raised(two, "mfs_client_recalls_received_total", program);
    assert!(recalls < 50, "{recalls} recalls for three times 60 changes");
}

fn who_has_it_open_meanwhile_reads_what_he_would_on_one_machine(two: &Two<'_>) {
    let program = "
def opened(name): write(name, b'first'); read(name); return os.open(name, os.O_RDONLY)
for mode in ('wb', 'r+b'):
    f = opened(mode); write(mode, b'other', mode)
    assert os.pread(f, 9, 0) == b'other'
f, moved = opened('old'), opened('new')
os.rename('new', 'old'); write(there + 'old', b'other')
assert (os.pread(f, 9, 0), os.pread(moved, 9, 0)) == (b'first', b'other')
read('f'); moved = opened('new')
os.rename('new', 'f'); write(there + 'f', b'other', 'r+b')
assert os.pread(moved, 9, 0) == b'other'";
    Quiet::mount(two).run(&line(two, program));
}

/// The kernel does not forget it, so its pages are still there when it is changed, in nothing that stat(2) shows.
fn what_survives_a_removal_is_read_anew_and_then_kept(two: &Two<'_>) {
    let program = "
for turn in range(6):
    name = str(turn)
    write(name, b'first'); os.utime(name, (7, 7)); os.link(name, 'second'); read(name); time.sleep(0.01)
    os.unlink('second'); write(there + name, b'other', 'r+b'); os.utime(there + name, (7, 7))
    time.sleep(turn / 10)
    assert [read(name) for _ in range(3)] == [b'other'] * 3
f = os.open(name, os.O_RDONLY)
for _ in range(3000): os.pread(f, 1, 0)";
    let requests = raised(two, "mfs_mount_requests_total", program);
    assert!(requests < 2_000, "{requests} requests for 3,000 readings");
}

fn what_was_mapped_once_is_kept_back_again(two: &Two<'_>) {
    let program = "
with open('f', 'r+b') as file, mmap.mmap(file.fileno(), 0) as pages: pages[:1] = b'F'
f = os.open('f', os.O_RDWR)
for at in range(1000): os.pwrite(f, b'x', 5 + at)
assert os.pread(f, 6, 0) == b'Firstx'
with mmap.mmap(f, 0) as pages: pages[1:2] = pages[-1:]
assert read(there + 'f') == b'Fxrst' + b'x' * 1000";
    let writes = writes_of(two, program);
    assert!(writes < 500, "{writes} messages for 1,000 writes");
}

/// The mount looks each time which length the kernel has.
fn a_seek_to_the_end_opens_no_directory(two: &Two<'_>) {
    let program = "
f = os.open('f', os.O_RDWR | os.O_APPEND)
for length in range(6, 306): os.write(f, b'x'); assert os.lseek(f, 0, os.SEEK_END) == length";
    let requests = raised(two, "mfs_mount_requests_total", program);
    assert!(requests < 1_100, "{requests} requests for 300 writes and seeks");
}
