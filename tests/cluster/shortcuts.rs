//! What a mount answers without asking the home is what the home would have said.

use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};

const LONG: Duration = Duration::from_secs(30);

fn python(node: Node<'_>, program: &str) -> String {
    node.run(&format!("python3 -c \"import os, time\n{program}\""))
}

#[test]
fn roots_group_gets_nothing_from_memory_that_its_home_refuses() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("install -d -m 750 -o 1000 -g 0 /data/d && echo secret >/data/d/f");
    n2.configure("trust_root = false");
    eventually("n1 finds it again", LONG, || n1.try_run("ls /mfs/n2/data").status.success());
    for line in ["cat /mfs/n2/data/d/f", "ls /mfs/n2/data/d"] {
        n1.run("setpriv --reuid 1000 --regid 1000 --clear-groups ls -l /mfs/n2/data/d");
        let said = n1.refused(&format!("setpriv --reuid 1001 --regid 0 --clear-groups {line}"));
        assert!(said.contains("Permission denied"), "{said}");
    }
}

#[test]
fn who_may_only_list_a_directory_takes_no_working_directory_from_others() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("mkdir -p /data/d/below && chmod 744 /data/d");
    // The lookup between has the kernel ask for attributes with the rest of the listing.
    let program = "import ctypes, os
d, room = '/mfs/n2/data/d', ctypes.create_string_buffer(4096)
os.chdir(d + '/below'); print('begun', flush=True); input()
def read(): os.seteuid(1001); size = ctypes.CDLL(None).getdents64(listed, room, 4096); os.seteuid(0); return room.raw[:size]
os.seteuid(1001); listed = os.open(d, os.O_RDONLY)
entries = read(); os.stat(d + '/new'); entries += read() + read()
print(os.getcwd(), os.stat('.').st_ino.to_bytes(8, 'little') in entries)";
    let change = || drop(n2.run("cd /mfs/n2/data/d && touch below new"));
    assert_eq!(n1.run_paused(program, &[], change), "/mfs/n2/data/d/below True");
}

#[test]
fn a_write_that_is_kept_back_takes_capabilities_away() {
    let cluster = Setup::nodes(2).up();
    let line = ": >/data/f; setfattr -n security.capability -v 0x0100000200200000000000000000000000000000 /data/f";
    cluster.node(2).run(line);
    let program =
        "f = os.open('/mfs/n2/data/f', os.O_WRONLY); os.write(f, b'x'); print(os.listxattr(f))";
    assert_eq!(python(cluster.node(1), program), "[]");
}

#[test]
fn nothing_is_put_off_in_an_immutable_directory() {
    let cluster = Setup::nodes(2).mfs_only().up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("mkdir /data/d && chattr +i /data/d");
    let ran = n1.try_run("cd /mfs/n2/data/d && ls && echo text >f");
    // First: nobody could remove the laboratory.
    n2.run("chattr -i /data/d");
    assert!(ran.stderr.contains("Operation not permitted"), "{ran:?}");
}

#[test]
fn a_file_that_is_given_away_keeps_the_mode_and_time_that_were_set_before() {
    let cluster = Setup::nodes(2).mfs_only().up();
    let program = "import os; os.mkdir('d'); f = os.open('d/f', os.O_CREAT | os.O_WRONLY, 0o644)
os.fchmod(f, 0o600); os.write(f, b'secret'); os.utime(f, (5, 5)); os.fchown(f, 1000, 50)";
    let line =
        format!("cd /mfs/n2/data && setpriv --bounding-set=-fowner python3 -c \"{program}\"");
    cluster.node(1).run(&line);
    assert_eq!(cluster.node(1).run("stat -c '%a %u:%g %Y' /mfs/n2/data/d/f"), "600 1000:50 5");
}

#[test]
fn an_own_file_that_is_opened_too_late_is_closed_again() {
    let cluster = Setup::nodes(1).mounted("dfsa=1,timeo=2").up();
    let n1 = cluster.node(1);
    let program = "import fcntl, signal; signal.signal(signal.SIGIO, signal.SIG_IGN)
fcntl.fcntl(os.open('/data/late', os.O_CREAT | os.O_RDWR), fcntl.F_SETLEASE, fcntl.F_WRLCK)
try: open('/mfs/n1/data/late')
except TimeoutError: print('given up')";
    assert_eq!(python(n1, program), "given up");
    let alone = "python3 -c \"import fcntl; fcntl.fcntl(open('/data/late'), fcntl.F_SETLEASE, fcntl.F_WRLCK)\"";
    eventually("nobody has it open", LONG, || n1.try_run(alone).status.success());
}

/// With two opens of mfsd the kernel cannot tell it who else has the file open.
#[test]
fn a_local_reader_is_not_forgotten_when_he_closes_a_second_open() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("echo 0 >/data/f");
    let storer = "import mmap, os, time
files = [os.open('/mfs/n2/data/f', how) for how in (os.O_RDWR, os.O_WRONLY | os.O_APPEND)]
there = mmap.mmap(files[0], 1); there[:] = b'1'; print('begun', flush=True)
while not os.path.exists('/mfs/n2/data/go'): time.sleep(0.02)
there[:] = b'2'; input()";
    // The kernel would write it back by itself after 30 s.
    let reader = "import signal; f = os.open('/data/f', os.O_RDONLY)
time.sleep(0.5); open('/data/f').close(); time.sleep(0.5); os.mkdir('/data/go'); signal.alarm(15)
while os.pread(f, 1, 0) != b'2': time.sleep(0.02)";
    n1.run_paused(storer, &[], || drop(python(n2, reader)));
}

#[test]
fn a_mode_that_goes_with_kept_bytes_is_set_with_the_groups_of_now() {
    let cluster = Setup::nodes(2).up();
    cluster.node(2).run("install -o 1000 -g 2000 /dev/null /data/f");
    let program = "os.setgroups([]); os.setegid(1000); os.seteuid(1000)
f = os.open('/mfs/n2/data/f', os.O_WRONLY)
os.seteuid(0); os.setgroups([2000]); os.seteuid(1000)
os.write(f, b'a'); os.write(f, b'b'); os.fchmod(f, 0o2755)";
    python(cluster.node(1), program);
    assert_eq!(cluster.node(2).run("stat -c %a /data/f"), "2755");
}

#[test]
fn what_was_stored_is_no_hole() {
    let cluster = Setup::nodes(2).up();
    let program = "import mmap; f = os.open('/mfs/n2/data/f', os.O_RDWR | os.O_CREAT); os.ftruncate(f, 64 << 20)
there = mmap.mmap(f, 0); there[32 << 20] = 1; print(os.lseek(f, 32 << 20, os.SEEK_DATA) >> 20)";
    assert_eq!(python(cluster.node(1), program), "32");
}

/// How many messages n1 sends for the rest of a program after its first part; n2 runs a line between.
fn messages(cluster: &Cluster, first: &str, between: &str, rest: &str) -> u64 {
    let n1 = cluster.node(1);
    let sent = || {
        let all = n1.mount_figures()["mfs_client_requests_sent_total"].clone();
        all.as_object()
            .expect("by operation")
            .values()
            .filter_map(|count| count.as_u64())
            .sum::<u64>()
    };
    let program = format!(
        "import os; os.chdir('/mfs/n2/data')\n{first}\nprint('begun', flush=True); input()\n{rest}"
    );
    let mut before = 0;
    n1.run_paused(&program, &[], || {
        cluster.node(2).run(between);
        before = sent();
    });
    sent() - before
}

#[test]
fn a_file_is_remembered_though_another_has_set_its_times_while_it_was_written() {
    let cluster = Setup::nodes(2).up();
    let first = "f = os.open('f', os.O_CREAT | os.O_WRONLY, 0o644); os.write(f, b'x'); os.fsync(f)
os.setegid(1); os.utime(f, (1, 1)); os.close(f)";
    let sent = messages(&cluster, first, "sleep 2", "for _ in range(200): os.stat('f')");
    assert!(sent < 50, "{sent}");
}

#[test]
fn who_has_opened_a_file_beside_its_writer_reads_ahead_when_that_is_gone() {
    let cluster = Setup::nodes(2).up();
    cluster.node(2).run("truncate -s 4M /data/f");
    let first = "with open('f', 'a'): f = os.open('f', os.O_RDONLY)";
    let sent = messages(&cluster, first, "sleep 2", "while os.read(f, 4096): pass");
    assert!(sent < 250, "{sent} for 1,024 readings");
}

#[test]
fn who_has_missed_a_file_finds_the_next_ones_in_memory() {
    let cluster = Setup::nodes(2).up();
    cluster.node(2).run("cd /data && mkdir d && touch gone $(seq -f d/%g 500)");
    let rest = "try: os.fstat(gone)
except OSError: pass
for n in range(1, 501): os.stat(f'd/{n}')";
    let sent = messages(
        &cluster,
        "gone = os.open('gone', os.O_PATH)",
        "rm /mfs/n2/data/gone; sleep 2",
        rest,
    );
    assert!(sent < 250, "{sent} for 500 files");
}

/// A second mount of n1 stands for another node.
const SECOND: &str = "mkdir /tmp/b && mount -t mfs mfs /tmp/b";

#[test]
fn one_call_passes_two_directories_that_another_has_renamed() {
    let cluster = Setup::nodes(2).up();
    cluster.node(1).run(SECOND);
    let program = "os.chdir('/mfs/n2/data')
def moved(*names):
    for name in names: os.mkdir(name); open(name + '/x', 'w').close(); os.stat(name)
    for name in reversed(names): os.rename('/tmp/b/n2/data/' + name, '/tmp/b/n2/data/' + name + '2')
moved('a', 'b'); os.rename('a2/x', 'b2/y')
moved('c', 'c/d'); open('c2/d2/new', 'w')
print([name for name in ('a', 'b', 'c', 'c2/d') if os.path.exists(name)])";
    assert_eq!(python(cluster.node(1), program), "[]");
}

#[test]
fn what_was_stored_goes_home_before_a_sync_a_time_and_a_set_id_bit() {
    let cluster = Setup::nodes(2).up();
    cluster.node(1).run(SECOND);
    cluster.node(2).run("chown 1000 /data");
    let program = "import mmap; os.setuid(1000)
def stored(name):
    own, other = [os.open(way + name, os.O_RDWR | os.O_CREAT) for way in ('/mfs/n2/data/', '/tmp/b/n2/data/')]
    os.ftruncate(own, 1 << 20); time.sleep(1.2); there = mmap.mmap(own, 0); there[0] = 1
    return own, other, there
own, other, there = stored('synced'); os.fsync(other); print(os.fstat(other).st_blocks > 0)
own, other, there = stored('dated'); os.utime(other, (5, 5)); there.flush(); print(os.fstat(own).st_mtime)
own, other, there = stored('set-id'); os.fchmod(own, 0o4755); there.flush(); print(oct(os.fstat(other).st_mode))";
    assert_eq!(python(cluster.node(1), program), "True\n5.0\n0o104755");
}

#[test]
fn a_removed_directory_keeps_the_time_that_it_was_seen_with_last() {
    let cluster = Setup::nodes(2).up();
    let program = "os.chdir('/mfs/n2/data'); os.mkdir('d'); d = os.open('d', os.O_RDONLY); time.sleep(0.05)
os.mkdir('d/e'); os.rmdir('d/e'); seen = os.fstat(d).st_mtime_ns; os.rmdir('d'); print(os.fstat(d).st_mtime_ns >= seen)";
    assert_eq!(python(cluster.node(1), program), "True");
}

/// The kernel takes any error of its look at the file for a refusal.
#[test]
fn a_user_links_a_file_that_another_mount_has_just_renamed() {
    let cluster = Setup::nodes(2).up();
    let program = "import os; os.umask(0); os.mkdir('d')
for n in range(20):
    os.mknod(f'd/old{n}', 0o666); os.stat(f'd/old{n}')
    os.rename(f'/two/n2/data/d/old{n}', f'/two/n2/data/d/new{n}')
    os.seteuid(1000); os.link(f'd/new{n}', f'd/link{n}'); os.seteuid(0)";
    cluster.node(1).run(&format!(
        "mkdir /two && mount -t mfs mfs /two && cd /mfs/n2/data && python3 -I -c \"{program}\""
    ));
}
