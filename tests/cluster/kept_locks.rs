//! Locks on files of which a mount keeps something back: none waits for its own lease, and none stays behind.

use std::time::Duration;

use mfs_tests::{Setup, eventually};

use super::daemon_restart::locks_at;
use super::stopped::{BEGIN, all_recalls_were_answered, while_stopped};

const LONG: Duration = Duration::from_secs(30);

#[test]
fn the_lock_of_a_second_owner_is_told_when_the_first_has_unlocked_his_range() {
    let cluster = Setup::nodes(2).up();
    let program = "f = os.open('f', os.O_CREAT | os.O_RDWR); os.write(f, b'x')
for how in (LOCK_EX | LOCK_NB, LOCK_UN): lockf(f, how, 1); tell(f)
fcntl(f, F_OFD_SETLK, BYTE); pause()";
    cluster.node(1).run_paused(&format!("{BEGIN}{program}"), &[], || {
        cluster.node(2).run("cat /data/f");
        assert_eq!(locks_at(cluster.node(2), "OFDLCK"), 1);
    });
    all_recalls_were_answered(&cluster);
}

#[test]
fn who_has_locked_through_two_opens_leaves_nothing_open() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("cp /bin/true /data");
    let program = "files = [os.open('true', os.O_RDWR) for _ in range(2)]
for f in files: lockf(f, LOCK_EX, 1); lockf(f, LOCK_UN, 1)
for f in files: os.close(f)
pause()";
    n1.run_paused(&format!("{BEGIN}{program}"), &[], || {
        eventually("it can be run", LONG, || n2.try_run("/data/true").status.success());
    });
}

/// They are more than the home has threads for one node.
#[test]
fn many_who_only_write_lock_their_files_at_once() {
    let cluster = Setup::nodes(2).patient().up();
    let program = "files = [os.open(str(n), os.O_CREAT | os.O_WRONLY) for n in range(40)]
for f in files: os.write(f, b'x')
pause(); together(lambda f: (os.write(f, b'x'), lockf(f, LOCK_EX)), files)";
    while_stopped(&cluster, program);
    all_recalls_were_answered(&cluster);
}

/// They are more than a session has under way.
#[test]
fn a_lock_is_told_before_the_opens_that_wait_for_it() {
    let cluster = Setup::nodes(2).patient().up();
    cluster.node(2).run("echo >/data/f");
    let program = "f = os.open('f', os.O_RDWR); lockf(f, LOCK_EX); os.stat('f')
pause(); together(lambda _: os.open('f', os.O_WRONLY | os.O_APPEND), range(200))";
    while_stopped(&cluster, program);
    all_recalls_were_answered(&cluster);
}

#[test]
fn an_open_is_told_before_those_that_wait_for_it() {
    let cluster = Setup::nodes(2).patient().up();
    cluster.node(2).run("echo >/data/f");
    let program = "open('f').read(); f = open('f')
pause(); together(lambda _: os.open('f', os.O_WRONLY | os.O_APPEND), range(200))";
    while_stopped(&cluster, program);
    all_recalls_were_answered(&cluster);
}

#[test]
fn who_is_killed_while_he_closes_a_file_keeps_no_lock() {
    let cluster = Setup::nodes(2).patient().up();
    let program = "f = os.open('f', os.O_CREAT | os.O_RDWR)
if not os.fork():
    lockf(f, LOCK_EX); tell(f); os.write(f, b'x'); pause()
    signal.alarm(1); os.write(f, b'x'); os.close(f); os._exit(0)
os.wait(); go_on()
signal.alarm(30); lockf(f, LOCK_EX)";
    while_stopped(&cluster, program);
}

/// On Linux 6.18 no signal ends that close(2) before the writing back of its page has timed out.
#[test]
fn locks_through_two_opens_go_with_the_last_though_closing_has_failed() {
    let cluster = Setup::nodes(2).mounted("dfsa=1,timeo=3").patient().up();
    let program = "if not os.fork():
    files = [os.open('f', os.O_CREAT | os.O_RDWR) for _ in range(2)]
    for at, f in enumerate(files): lockf(f, LOCK_EX, 1, at); tell(f)
    os.write(f, b'x'); there = mmap.mmap(f, 1); there[0]; pause()
    there[0] = 1; signal.alarm(1); os.close(f); os._exit(0)
os.wait(); time.sleep(0.2); go_on()";
    while_stopped(&cluster, program);
    let lock =
        "python3 -c 'from fcntl import *; lockf(open(\"/data/f\", \"a\"), LOCK_EX | LOCK_NB)'";
    eventually("it is free", LONG, || cluster.node(2).try_run(lock).status.success());
}

#[test]
fn a_lock_is_taken_anew_after_an_unlocking_that_was_given_up() {
    let cluster = Setup::nodes(2).mounted("dfsa=1,timeo=1").patient().up();
    let program =
        "f = os.open('f', os.O_CREAT | os.O_RDWR); other = os.open('f', os.O_WRONLY | os.O_APPEND)
if not os.fork():
    os.close(other); lockf(f, LOCK_EX); pause()
    assert said(lockf, f, LOCK_UN); go_on(); time.sleep(2)
    os.write(f, b'x'); lockf(f, LOCK_EX)
    if not os.fork(): os._exit(not said(lockf, os.open('f', os.O_RDWR), LOCK_EX | LOCK_NB))
    os._exit(os.wait()[1] != 0)
while not os.path.exists('/tmp/asked'): time.sleep(0.01)
os.close(other); assert os.wait()[1] == 0";
    while_stopped(&cluster, program);
}

#[test]
fn flock_of_a_program_of_32_bits_meets_that_of_others() {
    // exit(-flock(0, LOCK_EX | LOCK_NB)); no library of 32 bits need be installed.
    const PROGRAM: &str =
        ".globl _start; _start: mov $143, %eax; mov $0, %ebx; mov $6, %ecx; int $0x80
        sub %eax, %ebx; mov $1, %eax; int $0x80";
    let cluster = Setup::nodes(2).up();
    cluster.node(2).run("touch /data/f");
    for node in cluster.nodes() {
        let said = node.run(&format!(
            "cd /data && echo '{PROGRAM}' | gcc -m32 -nostdlib -static -x assembler -o lock - &&
             for other in 'flock /mfs/n2/data/f' ''; do $other ./lock <>/mfs/n2/data/f && echo 0 || echo $?; done"
        ));
        assert_eq!(said, "11\n0", "EWOULDBLOCK, unless it is free");
    }
}

/// The first goes with the opening. The second is of who is alone with the file, if the new daemon leases it by then.
#[test]
fn locks_of_flock_are_listed_and_held_on_over_a_restart_of_their_home() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("echo text >/data/f");
    for program in [
        "os.stat('f'); f = open('f'); flock(f, LOCK_SH); open('/tmp/pid', 'w').write(str(os.getpid())); pause()",
        "f = open('f', 'r+'); flock(f, LOCK_EX); open('/tmp/pid', 'w').write(str(os.getpid())); pause()",
    ] {
        n1.run_paused(&format!("{BEGIN}{program}"), &[], || {
            n2.kill_daemon();
            n2.start();
            eventually("it is held again", LONG, || locks_at(n2, "FLOCK") == 1);
            n2.refused("flock -n /data/f true");
            let (listed, pid) = (n2.run("mfs locks --json"), n1.run("cat /tmp/pid"));
            assert!(listed.replace(' ', "").contains(&format!("\"pid\":{pid}")), "{listed}");
        });
        n2.run("flock -w 30 /data/f true");
    }
}
