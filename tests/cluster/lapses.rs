//! Locks and open files between one session and the next: nobody goes on as if he held what another has had.

use std::time::Duration;

use mfs_tests::{Setup, eventually};

use super::daemon_restart::locks_at;

const LIMIT: Duration = Duration::from_secs(90);

#[test]
fn after_a_restart_the_holder_of_a_lock_comes_before_who_waits() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    // Its lock is the last of what it establishes again.
    let holder = "import fcntl, os, sys
others = [os.open('/mfs/n1/data/%d' % n, os.O_CREAT | os.O_RDWR) for n in range(200)]
fd = os.open('/mfs/n1/data/f', os.O_CREAT | os.O_RDWR)
fcntl.flock(fd, fcntl.LOCK_EX)
print('begun', flush=True); sys.stdin.readline()
os.write(fd, b'holder\\n'); os.fsync(fd)";
    let mut waiter = None;
    n2.run_paused(holder, &[], || {
        let line = "flock /mfs/n1/data/f sh -c 'echo waiter >>/mfs/n1/data/f'";
        waiter = Some(n3.command("sh").args(["-c", line]).spawn().expect("mfs lab exec starts"));
        for _ in 0..2 {
            eventually("one waits", LIMIT, || n1.run("mfs locks").contains("wait"));
            n1.kill_daemon();
            n1.start();
        }
    });
    assert!(waiter.expect("it was begun").wait().expect("it is a child").success());
    assert_eq!(n1.run("cat /data/f"), "holder\nwaiter");
}

#[test]
fn after_a_long_cut_only_the_locks_on_what_has_changed_are_lost() {
    let cluster = Setup::nodes(2).mounted("dfsa=1,hard").up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.run("cd /data && echo 0 >same && echo 0 >changed && : >log");
    let program = "import fcntl, os, sys, threading, time
os.chdir('/mfs/n1/data')
files = [os.open(name, os.O_RDWR | os.O_CREAT) for name in ['same', 'changed', '../var/tmp/removed']]
for fd in files[:2]: fcntl.flock(fd, fcntl.LOCK_EX)
os.unlink('../var/tmp/removed'); os.write(files[2], b'0'); os.fsync(files[2])
log, count = os.open('log', os.O_WRONLY | os.O_APPEND), [0]
def append():
    while not os.path.exists('/tmp/stop'): count[0] += os.write(log, b'x')
    count.append('ended')
appender = threading.Thread(target=append); appender.start()
print('begun', flush=True); sys.stdin.readline()
appender.join()
for fd in files:
    try: os.pwrite(fd, b'1', 0); os.fsync(fd); print('written')
    except OSError as error: print(error.errno)
print(count == [os.stat('log').st_size, 'ended'])";
    let said = n2.run_paused(program, &[], || {
        n2.partition();
        eventually("the session is over", LIMIT, || {
            n1.try_run("flock -n /data/changed sh -c 'echo 7 >/data/changed'").status.success()
        });
        n2.heal();
        n2.run("touch /tmp/stop");
    });
    assert_eq!(said, "written\n5\nwritten\nTrue");
    assert_eq!(n1.run("cat /data/same /data/changed"), "1\n7");
}

/// Nobody else has the files open, so their home knows of no lock. It lets others in when the lease is over, before the session is.
#[test]
fn so_it_is_with_the_locks_of_who_was_alone() {
    let cluster = Setup::nodes(2).mounted("dfsa=1,hard").keeping().up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let program = "import fcntl, os
os.chdir('/mfs/n1/data')
changes = {'write': lambda fd: (os.pwrite(fd, b'1', 0), os.fsync(fd)), 'cut': lambda fd: os.ftruncate(fd, 1)}
files = {}
for name in (f'{fate}.{lock}.{change}' for fate in ('changed', 'same') for lock in ('flock', 'lockf') for change in changes):
    fd = files[name] = os.open(name, os.O_RDWR | os.O_CREAT)
    os.write(fd, b'0\\n'); os.fsync(fd); getattr(fcntl, name.split('.')[1])(fd, fcntl.LOCK_EX)
# It counts on its lock also when it writes through another open.
for name in ('changed.lockf.write.again', 'same.lockf.write.again'):
    fd = os.open(name, os.O_RDWR | os.O_CREAT)
    os.write(fd, b'0\\n'); os.fsync(fd); fcntl.lockf(fd, fcntl.LOCK_EX); files[name] = os.open(name, os.O_RDWR)
print('begun', flush=True); input()
for name, fd in files.items():
    try: changes[name.split('.')[2]](fd); print(0, end='')
    except OSError as error: print(error.errno, end='')
for name in list(files)[:4]: getattr(fcntl, name.split('.')[1])(os.open(name, os.O_RDWR), fcntl.LOCK_EX | fcntl.LOCK_NB)";
    let said = n2.run_paused(program, &[], || {
        assert_eq!(n2.sent("SetLock"), 0);
        n2.partition();
        n1.run(
            "cd /data && for f in changed.*; do flock -n $f sh -c \"echo 77 >$f\" || exit; done",
        );
        n2.heal();
    });
    assert_eq!(said, "5555000050");
    assert_eq!(n1.run("cd /data && cat changed.* | uniq"), "77");
}

/// Each of these `changes` is begun under a lock just after the cut. Meanwhile a process of the home takes the lock of one file and keeps it, and
/// changes another. What the program was told, and what is in the files; that which was kept back of those two is in conflict copies.
fn begun_under_locks_during_a_cut(options: &str, changes: &str) -> (String, String) {
    let cluster = Setup::nodes(2).mounted(options).keeping().up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let program = "import fcntl, os, sys, threading, time
os.chdir('/mfs/n1/data')
changes = {'kept': lambda fd: (os.pwrite(fd, b'1', 0), os.fsync(fd)), 'cut': lambda fd: os.ftruncate(fd, 1),
    'synced': lambda fd: os.pwritev(fd, [b'1'], 0, os.RWF_DSYNC), 'allocated': lambda fd: os.posix_fallocate(fd, 0, 9),
    'kept-cut': lambda fd: (os.pwrite(fd, b'1', 0), os.ftruncate(fd, 1))}
files, said = {}, {}
for name in (f'{fate}.{lock}.{change}' for fate in ('changed', 'held', 'same') for lock in ('flock', 'lockf') for change in sys.argv[1].split()):
    files[name] = os.open(name, os.O_RDWR | os.O_CREAT)
for name, fd in files.items():
    os.write(fd, b'00'); os.fsync(fd); getattr(fcntl, name.split('.')[1])(fd, fcntl.LOCK_EX)
def change(name):
    while not os.path.exists('/tmp/cut'): time.sleep(0.02)
    try: changes[name.split('.')[2]](files[name]); said[name] = 'done'
    except OSError: said[name] = 'failed'
threads = [threading.Thread(target=change, args=[name]) for name in files]
for thread in threads: thread.start()
print('begun', flush=True); input()
for thread in threads: thread.join()
for name, fd in files.items():
    while True:
        try: os.fsync(fd); break
        except OSError as error:
            if error.errno == 5: said[name] = 'lost'; break
print(*sorted({name.split('.')[0] + ' ' + said[name] for name in files}), sep=', ')";
    let rival = "import fcntl, glob, os, time
for name in glob.glob('/data/changed.*') + glob.glob('/data/held.*'):
    fd = os.open(name, os.O_RDWR); getattr(fcntl, name.split('.')[1])(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    if 'changed' in name: os.write(fd, b'777'); os.close(fd)
open('/tmp/held', 'w')
while not os.path.exists('/tmp/over'): time.sleep(0.05)";
    let mut holder = None;
    let said = n2.run_paused(program, &[changes], || {
        assert_eq!(n2.sent("SetLock"), 0);
        n2.partition();
        n2.run("touch /tmp/cut");
        holder = Some(n1.command("python3").args(["-c", rival]).spawn().expect("it starts"));
        eventually("they are held", LIMIT, || n1.try_run("test -e /tmp/held").status.success());
        n2.heal();
    });
    let copies = || n1.run("ls /data | grep -c mfs-conflict || true");
    let kept = 4 * changes.matches("kept").count();
    eventually("what was kept back is home", LIMIT, || copies() == kept.to_string());
    n1.run("touch /tmp/over");
    assert!(holder.expect("it was begun").wait().expect("it is a child").success());
    let each =
        "for f in $(ls | grep -v conflict); do echo ${f%%.*} $(tr '\\0' . <$f); done | sort -u";
    (said, n1.run(&format!("cd /data && {each}")))
}

#[test]
fn what_is_under_way_does_not_pass_a_lock_that_another_has_had() {
    let (said, files) =
        begun_under_locks_during_a_cut("dfsa=1,hard", "kept synced cut kept-cut allocated");
    assert_eq!(said, "changed lost, held lost, same done");
    assert_eq!(files, "changed 777\nheld 00\nsame 0\nsame 00.......\nsame 1\nsame 10");
}

#[test]
fn nor_does_what_has_waited_for_the_home_to_be_back() {
    let (said, files) = begun_under_locks_during_a_cut("dfsa=1,timeo=2", "kept");
    assert_eq!(said, "changed lost, held lost, same failed");
    assert_eq!(files, "changed 777\nheld 00\nsame 10");
}

#[test]
fn a_cut_that_goes_with_kept_bytes_leaves_what_others_have_written_meanwhile() {
    let cluster = Setup::nodes(2).mounted("dfsa=1,hard").keeping().up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let program = "import os, time
fd = os.open('/mfs/n1/data/f', os.O_RDWR | os.O_CREAT); os.write(fd, b'00'); os.fsync(fd)
print('begun', flush=True)
while not os.path.exists('/tmp/cut'): time.sleep(0.02)
try: os.pwrite(fd, b'1', 0); os.ftruncate(fd, 1)
except OSError as error: print(error.errno)
input()";
    let said = n2.run_paused(program, &[], || {
        n2.partition();
        n2.run("touch /tmp/cut");
        n1.run("echo 777 >/data/f");
        n2.heal();
    });
    assert_eq!((&*said, &*n1.run("cat /data/f /data/f.*")), ("5", "777\n1"));
}

/// The home cannot tell at once that a new mode has left the data as it was.
#[test]
fn a_short_cut_takes_no_lock_from_who_is_alone_and_gives_him_none() {
    let cluster = Setup::nodes(2).mounted("dfsa=1,timeo=2").keeping().up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let program = "import errno, fcntl, os, time
os.chdir('/mfs/n1/data')
held, released = files = [os.open(name, os.O_RDWR | os.O_CREAT) for name in ('f', 'released')]
for fd in files: os.write(fd, b'0'); os.fsync(fd); fcntl.flock(fd, fcntl.LOCK_EX)
def said(call, *words):
    try: call(*words)
    except OSError as error: return error.errno
print('begun', flush=True)
while said(os.statvfs, '.') != errno.EHOSTDOWN: time.sleep(0.05)
said(fcntl.flock, released, fcntl.LOCK_UN)
open('/tmp/released', 'w'); input()
os.pwrite(held, b'1', 0); os.fsync(held)";
    n2.run_paused(program, &[], || {
        n2.partition();
        n1.run("chmod 600 /data/f");
        n2.run("until test -e /tmp/released; do sleep 0.05; done");
        n2.heal();
        eventually("it is held", LIMIT, || locks_at(n1, "FLOCK") == 1);
        n1.run("flock -w 30 /data/released true");
    });
    assert_eq!(n1.run("cat /data/f"), "1");
}

/// What is kept back for a node that stands still is no reason to keep back more.
#[test]
fn a_silent_node_keeps_no_writes_from_another() {
    let cluster = Setup::nodes(3).mounted("dfsa=1,hard").up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    let program = "import os, sys, threading, time
away = [os.open('/mfs/n3/data/%d' % n, os.O_CREAT | os.O_WRONLY) for n in range(16)]
well = [os.open('/mfs/n1/data/%d' % n, os.O_CREAT | os.O_WRONLY) for n in range(4)]
def write(files):
    while not os.path.exists('/tmp/stop'):
        for fd in files: os.write(fd, b'.')
        time.sleep(0.05)
threads = [threading.Thread(target=write, args=[files]) for files in [away, well]]
for thread in threads: thread.start()
print('begun', flush=True); sys.stdin.readline()
for thread in threads: thread.join()";
    n2.run_paused(program, &[], || {
        n3.stop();
        let least = || n1.run("stat -c %s /data/[0-3] | sort -n | sed -n 1p").parse::<u64>().ok();
        let wanted = least().map(|before| before + 40);
        eventually("all of them grow", LIMIT, || least() > wanted);
        n3.start();
        n2.run("touch /tmp/stop");
    });
}

/// Two opens of one user are one at the home, and the lock is on a third.
#[test]
fn a_lost_lock_fails_its_own_open_and_no_other() {
    let cluster = Setup::nodes(2).mounted("dfsa=1,hard").up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.run("cd /data && echo 0 >shared && echo 0 >alone");
    let program = "import fcntl, os; os.chdir('/mfs/n1/data')
other, shared, alone = [os.open(name, os.O_RDWR) for name in ['shared', 'shared', 'alone']]
for fd in (shared, alone): fcntl.flock(fd, fcntl.LOCK_EX)
def said(call):
    try: call()
    except OSError as error: return error.errno
def write(fd, data): os.pwrite(fd, data, 0); os.fsync(fd); os.fstat(fd)
print('begun', flush=True); input()
print(said(lambda: write(shared, b'late')), said(lambda: write(other, b'o')), said(lambda: os.fstat(os.open('alone', os.O_PATH))))";
    let said = n2.run_paused(program, &[], || {
        n2.partition();
        n1.run("cd /data && for f in shared alone; do flock $f sh -c \"echo 7777 >$f\"; done");
        n2.heal();
    });
    assert_eq!(said, "5 None None");
    assert_eq!(n1.run("cat /data/shared"), "o777");
}

#[test]
fn a_new_open_does_not_share_one_that_is_lost() {
    let cluster = Setup::nodes(2).mounted("dfsa=1,hard").up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.run("echo 0 >/data/f");
    let program = "import os; f = '/mfs/n1/data/f'; os.open(f, os.O_WRONLY)
print('begun', flush=True); input()
new = os.open(f, os.O_WRONLY); os.write(new, b'1'); os.fsync(new)";
    n2.run_paused(program, &[], || {
        n1.run("cat /data/f && chattr +i /data/f");
        n1.kill_daemon();
        n1.start();
        n2.try_run("mkdir /mfs/n1/data/after");
        n1.run("chattr -i /data/f");
        assert_eq!(n2.mount_figures()["mfs_client_reclaims_failed_total"], 1);
    });
    assert_eq!(n1.run("cat /data/f"), "1");
}
