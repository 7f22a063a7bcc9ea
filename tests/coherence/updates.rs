//! Files that are open for reading and writing, as those of databases: what reading them costs, and that it tells the truth.

use std::collections::BTreeMap;

use super::quiet::Quiet;
use super::stage::{Two, cases};

cases! {
    REMOTE:
        what_is_read_in_sequence_is_fetched_ahead,
        so_is_what_is_read_backwards,
        and_what_is_read_all_over,
        and_what_is_changed_block_by_block,
        a_file_without_a_name_is_fetched_ahead,
        a_reading_sends_nothing_home_that_is_kept_back,
        what_was_fetched_ahead_goes_when_another_writes,
        threads_read_what_they_have_written,
        the_end_is_sought_without_a_message,
        the_end_is_where_another_has_put_it_and_a_look_after_a_seek_is_exact,
        who_cuts_and_writes_by_turns_is_not_asked_for_capabilities,
        who_reads_on_after_a_close_is_read_ahead_for,
        that_reading_changes_no_time_and_leaves_the_file_closed,
        what_is_written_after_a_close_a_lock_and_a_synced_write_is_seen,
        who_reads_the_beginnings_gets_them_with_the_openings,
        such_a_beginning_is_not_used_after_a_change,
        who_only_writes_gets_none,
        a_listing_after_an_own_change_leaves_what_is_kept_back;
}

/// Opens a file of 1,000 pages, whose bytes are in `model`, too.
const BEGIN: &str = "
import os, random
model = bytearray(random.Random(1).randbytes(1000 * 4096))
def write(at, data): os.pwrite(f, data, at); model[at:at + len(data)] = data
def check(at, size): assert os.pread(f, size, at) == model[at:at + size], (at, size)
with open('f', 'wb') as new: new.write(model)
os.statvfs('.')  # with it the home hears that this is closed
f = os.open('f', os.O_RDWR)
";

/// Reads all pages. The lease lasts for a second after a write, however slow the machine.
const SCAN: &str = "
for page in range(1000):
    if page % 50 == 0: write(0, b'x')
    check(page * 4096, 4096)
";

fn sent_by(two: &Two<'_>, program: &str) -> BTreeMap<String, u64> {
    let quiet = Quiet::mount(two);
    quiet.sent_by(|| drop(quiet.run(&format!("python3 -I -c \"{BEGIN}{program}\""))))
}

fn what_is_read_in_sequence_is_fetched_ahead(two: &Two<'_>) {
    let sent = sent_by(two, SCAN);
    assert!(sent["Read"] < 200, "{sent:?}");
}

/// By records that lie across pages, and over writes that are kept back.
fn so_is_what_is_read_backwards(two: &Two<'_>) {
    let program = "
for record in reversed(range(1000)):
    if record % 50 == 49: write((record - 20) * 4000, b'new')
    check(record * 4000, 4000)";
    let sent = sent_by(two, program);
    assert!(sent["Read"] < 200, "{sent:?}");
}

/// Every other page, so that none is beside a known one; and over writes that are kept back.
fn and_what_is_read_all_over(two: &Two<'_>) {
    let program = "
pages = random.Random(2).sample(range(0, 1000, 2), 500)
for step, page in enumerate(pages):
    if step % 10 == 0: write(pages[(step + 5) % 500] * 4096 + 7, b'new')
    check(page * 4096, 4096)";
    let sent = sent_by(two, program);
    assert!(sent["Read"] < 250, "{sent:?}");
}

fn and_what_is_changed_block_by_block(two: &Two<'_>) {
    let program = "
for at in range(0, 4_000_000, 40_000): check(at, 40_000); write(at, random.randbytes(40_000))
os.close(f)
assert open('f', 'rb').read() == model";
    let sent = sent_by(two, program);
    assert!(sent["Read"] < 60, "{sent:?}");
}

/// Its attributes, and so its length, went with the name.
fn a_file_without_a_name_is_fetched_ahead(two: &Two<'_>) {
    let program = "os.unlink('f')\nfor at in range(0, 300 * 512, 512): check(at, 512)";
    let sent = sent_by(two, program);
    assert!(sent["Read"] < 200, "{sent:?}");
}

fn a_reading_sends_nothing_home_that_is_kept_back(two: &Two<'_>) {
    let program =
        "for page in range(999, 0, -2): write(page * 4096 + 9, b'new'); check(page * 4096, 4096)";
    let sent = sent_by(two, program);
    assert!(sent["Write"] < 200, "{sent:?}");
}

fn what_was_fetched_ahead_goes_when_another_writes(two: &Two<'_>) {
    let program = format!(
        "
for at in range(100, 120):
    write(0, b'x'); check(1, 9)
    with open('{}/f', 'r+b') as other: other.seek(at); other.write(b'y')
    assert os.pread(f, 1, at) == b'y'",
        two.through("/mfs").display()
    );
    sent_by(two, &program);
}

/// Each has stripes of its own, into which the others fetch ahead. Large writes are kept back, but not kept for reading.
fn threads_read_what_they_have_written(two: &Two<'_>) {
    let program = "
from concurrent.futures import ThreadPoolExecutor
def work(thread):
    for _ in range(1000):
        stripe = (4 * random.randrange(3) + thread) * 50_000
        size = random.choice([1, 700, 4096, 40_000])
        at = stripe + random.randrange(50_000 - size)
        write(at, random.randbytes(size)) if random.randrange(2) else check(at, size)
list(ThreadPoolExecutor(4).map(work, range(4)))
os.close(f)
assert open('f', 'rb').read() == model";
    sent_by(two, program);
}

fn the_end_is_sought_without_a_message(two: &Two<'_>) {
    let program = "
for _ in range(300): write(len(model), b'more'); assert os.lseek(f, 0, os.SEEK_END) == len(model)";
    let sent = sent_by(two, program);
    assert!(sent["Write"] < 100, "{sent:?}");
}

fn the_end_is_where_another_has_put_it_and_a_look_after_a_seek_is_exact(two: &Two<'_>) {
    let program = format!(
        "
other = '{}/f'
told = lambda stat: (stat.st_size, stat.st_blocks, stat.st_mtime_ns, stat.st_ctime_ns)
for length in (5, 70_000, 0, 9):
    for at in (1, 2, 3): write(len(model) + 5000, b'x'); os.lseek(f, 0, os.SEEK_END)
    assert told(os.fstat(f)) == told(os.stat(other))
    os.truncate(other, length)
    for at in (0, 1, 20): os.pwrite(f, b'x', at); assert os.lseek(f, 0, os.SEEK_END) == max(length, at + 1)",
        two.through("/mfs").display()
    );
    sent_by(two, &program);
}

/// The kernel wants to know them before each cut.
fn who_cuts_and_writes_by_turns_is_not_asked_for_capabilities(two: &Two<'_>) {
    let sent = sent_by(two, "for at in range(60): os.ftruncate(f, at + 1); os.pwrite(f, b'x', at)");
    assert!(sent.get("GetXattr").is_none_or(|count| *count < 20), "{sent:?}");
}

/// As ar(1) and strip(1) do.
fn who_reads_on_after_a_close_is_read_ahead_for(two: &Two<'_>) {
    let program = "
for _ in range(8):
    write(0, b'x'); write(1, b'y'); os.close(os.dup(f))
    for page in range(50): check(page * 4096, 4096)";
    let sent = sent_by(two, program);
    assert!(sent["Read"] < 250, "{sent:?}");
}

fn that_reading_changes_no_time_and_leaves_the_file_closed(two: &Two<'_>) {
    let program = "
write(0, b'x'); os.utime(f, (7, 7)); os.close(os.dup(f))
for page in range(9): check(page * 4096, 4096)
os.close(f)";
    let quiet = Quiet::mount(two);
    quiet.run(&format!("python3 -I -c \"{BEGIN}{program}\""));
    assert_eq!(
        two.at_home().shell("dd if=f iflag=nonblock bs=1 count=1 status=none; stat -c %Y f"),
        "x7"
    );
}

/// The first write after a close asks for no lease; but the lock has brought one.
fn what_is_written_after_a_close_a_lock_and_a_synced_write_is_seen(two: &Two<'_>) {
    let program = format!(
        "
import fcntl
write(0, b'a'); os.close(os.dup(f))
fcntl.lockf(f, fcntl.LOCK_EX | fcntl.LOCK_NB)
os.pwritev(f, [b'b'], 1, os.RWF_DSYNC)
write(2, b'c')
assert open('{}/f', 'rb').read(3) == b'abc'",
        two.through("/mfs").display()
    );
    sent_by(two, &program);
}

/// Makes 40 files; `each` opens one after the other.
const MANY: &str = "
sizes = [0, 1, 5000, 32768, 32769, 100_000, 70, 4096] * 5
for number, size in enumerate(sizes):
    with open(str(number), 'wb') as new: new.write(model[number:number + size])
def each():
    for number, size in enumerate(sizes):
        os.statvfs('.'); g = os.open(str(number), os.O_RDWR)
        yield g, str(number), model[number:number + size]
        os.close(g)
";

fn who_reads_the_beginnings_gets_them_with_the_openings(two: &Two<'_>) {
    let program = "
for g, name, content in each():
    assert os.pread(g, 32768, 0) == content[:32768], name
    if name == '5': assert os.pread(g, 10, 32765) == content[32765:32775]
    os.pwrite(g, b'new', 1)
    assert os.pread(g, 9, 0) == (content[:1] or bytes(1)) + b'new' + content[4:9], name";
    let sent = sent_by(two, &format!("{MANY}{program}"));
    assert!(sent.get("Read").is_none_or(|count| *count < 15), "{sent:?}");
}

/// By another mount, by this one through another open, and by its name.
fn such_a_beginning_is_not_used_after_a_change(two: &Two<'_>) {
    let program = format!(
        "
for g, name, content in each():
    path = name if int(name) % 3 else '{}/' + name
    if int(name) % 5:
        with open(path, 'r+b') as other: other.write(b'other')
        assert os.pread(g, 9, 0) == b'other' + content[5:9], name
    else:
        os.truncate(path, 0); os.truncate(path, 4)
        assert os.pread(g, 9, 0) == bytes(4), name",
        two.through("/mfs").display()
    );
    sent_by(two, &format!("{MANY}{program}"));
}

/// It would give the file a new time of access.
fn who_only_writes_gets_none(two: &Two<'_>) {
    let program = "
check(0, 9)
for g, name, content in each(): os.pwrite(g, b'new', 0)";
    let quiet = Quiet::mount(two);
    let line = format!("python3 -I -c \"{BEGIN}{MANY}{program}\"");
    let [read] = quiet.raised_by(&line, ["mfs_client_read_bytes_total"]);
    // The beginning of `f`, and the two files after it: the third has 5,000 bytes.
    assert!(read < 32_768 + 5_000, "{read} bytes");
}

fn a_listing_after_an_own_change_leaves_what_is_kept_back(two: &Two<'_>) {
    let program = "
for turn in range(60):
    write(len(model), b'more')
    open(str(turn), 'x').close()
    assert sorted(os.listdir('.')) == [str(turn), 'f']
    os.unlink(str(turn))
assert [entry.stat().st_size for entry in os.scandir('.')] == [len(model)]";
    let quiet = Quiet::mount(two);
    let line = format!("python3 -I -c \"{BEGIN}{program}\"");
    let [recalls] = quiet.raised_by(&line, ["mfs_client_recalls_received_total"]);
    assert!(recalls < 20, "{recalls} recalls");
}
