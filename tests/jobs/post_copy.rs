//! Jobs with large memories, which follow when they run at their new node already.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually, pause};
use serde_json::Value;

use super::held_up::HeldUp;
use super::moving::{LONG, Moving};
use super::{jobs, text};

/// A memory of many mebibytes of which no two pages are the same, looked at by children that are begun all the while;
/// with threads, locks, a file that was removed, memory that processes share, and a file that is mapped.
const PROGRAM: &str = r#"
import fcntl, hashlib, mmap, os, sys, threading, time
size = int(sys.argv[1]) << 20
memory = bytearray(os.urandom(4096)) * (size // 4096)
for at in range(0, size, 4096): memory[at:at + 8] = at.to_bytes(8, "little")
digest = hashlib.sha256(memory).digest()
shared = mmap.mmap(-1, 1 << 20); shared.write(b"s" * (1 << 20))
mapped = open("/data/mapped", "w+b"); mapped.truncate(8192); file = mmap.mmap(mapped.fileno(), 8192); file[0:4] = b"here"
removed = open("/data/removed", "w+"); removed.write("kept"); removed.flush(); os.unlink("/data/removed")
locked = open("/data/locked", "w"); fcntl.lockf(locked, fcntl.LOCK_EX)
ticks, stop = 0, False
def tick():
    global ticks
    while not stop: ticks += 1; time.sleep(0.01)
threads = [threading.Thread(target=tick) for _ in range(3)]
[thread.start() for thread in threads]
open("/data/ready", "w").close()
children = bad = 0
while not os.path.exists("/data/enough"):
    child = os.fork()
    if child == 0:
        shared[children % (1 << 20)] = 7
        # One page of 16, others each time: all of them are compared at the end.
        looked_at = range(children % 16 * 4096, size, 16 * 4096)
        os._exit(any(memory[at:at + 8] != at.to_bytes(8, "little") for at in looked_at))
    bad += os.waitpid(child, 0)[1] != 0; children += 1; time.sleep(0.05)
stop = True
[thread.join() for thread in threads]
removed.seek(0)
assert bad == 0 and children > 0 and ticks > 0, (bad, children, ticks)
assert hashlib.sha256(memory).digest() == digest
assert bytes(shared[:2]) == b"\7\7"[:min(children, 2)] + b"s"[:children < 2] and file[0:4] == b"here" and removed.read() == "kept"
print("fine"); sys.exit(9)
"#;

/// Begins the program on n2, with a memory of so many mebibytes.
fn begin(cluster: &Cluster, mebibytes: u32) -> Moving<'_> {
    cluster.node(1).run(&format!("cat >/data/program.py <<'EOF'\n{PROGRAM}\nEOF"));
    Moving::begin(cluster, &format!("exec python3 /data/program.py {mebibytes}"))
}

/// Moves the job; what is told of it.
fn migrate(job: &Moving<'_>, to: &str) -> Value {
    let told = job.n1.run(&format!("timeout 120 mfs migrate --json {} {to}", job.id));
    serde_json::from_str(&told).expect("it prints JSON")
}

fn is_fine(job: Moving<'_>) {
    let output = job.end();
    let ended = (text(&output.stdout), output.status.code());
    assert_eq!(ended, ("fine".to_owned(), Some(9)), "{output:?}");
}

/// Nothing of a move is left on these nodes.
pub(super) fn nothing_is_left(cluster: &Cluster, nodes: &[u32]) {
    for number in nodes {
        let node = cluster.node(*number);
        let is_clean = || {
            let left = node.try_run("ls /var/lib/mfs/images; pgrep -f 'lazy-page[s]'").stdout;
            left.trim().is_empty()
        };
        eventually("nothing is left", LONG, is_clean);
    }
}

/// Lets only some of what CRIU is called for fail on a node.
pub(super) fn start_with_failing_criu(node: Node<'_>, case: &str) {
    let real = mfs_tests::criu();
    let failing = other_criu(node);
    node.run(&format!(
        "printf '%s\\n' '#!/bin/sh' 'case $1 in {case}; esac' 'exec {} \"$@\"' >{failing} && chmod 755 {failing}",
        real.display()
    ));
    node.kill_daemon();
    node.start_with_criu(&failing);
}

/// Where a node may have a script in the place of CRIU. Beside the real one: of /tmp, a restore sees only the directory that
/// its CRIU lies in.
pub(super) fn other_criu(node: Node<'_>) -> String {
    let directory = Path::new("/").join(mfs_tests::criu()).with_file_name("other");
    node.run(&format!("mkdir -p {}", directory.display()));
    format!("{}/criu", directory.display())
}

#[test]
#[ignore = "make test-long"]
fn a_large_memory_follows_a_job_that_runs_already() {
    let cluster = Setup::nodes(3).up();
    let job = begin(&cluster, 100);
    for to in ["n3", "n1", "n2", "n1", "n3"] {
        let told = migrate(&job, to);
        assert_eq!(jobs(job.n1)[0]["node"], *to);
        // What is copied while it stands still does not grow with its memory.
        let [before, after] = ["image_bytes", "followed_bytes"].map(|name| told[name].as_u64());
        assert!(before < Some(16 << 20), "{told}");
        assert!(after >= Some(100 << 20), "{told}");
    }
    assert_eq!(jobs(job.n1)[0]["migrations"], 5);
    // A person sees it come.
    let line = format!(
        "script -qec 'stty cols 80; timeout 120 mfs migrate {} n2' /dev/null </dev/null",
        job.id
    );
    let shown = job.n1.run(&line);
    assert!(shown.contains("drain"), "{shown}");
    // The lock is its own wherever it is.
    let locked = "flock -n /data/other true; python3 -c \"import fcntl; fcntl.lockf(open('/data/locked', 'w'), \
                  fcntl.LOCK_EX | fcntl.LOCK_NB)\"";
    assert!(!job.n1.try_run(locked).status.success());
    is_fine(job);
    nothing_is_left(&cluster, &[1, 2, 3]);
}

/// A large memory, some of it locked, and a thread whose stack pointer stays at the beginning of a page.
const AT_A_PAGE: &str = r#"
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>
register uintptr_t stack asm("sp");
static volatile uintptr_t page, beyond = 1;
static void *stay(void *unused) {
    volatile char below[page + stack % page];
    for (;;) below[0] = beyond = stack % page;
}
int main(void) {
    size_t words = (101 << 20) / 8;
    uint64_t *memory = mmap(0, words * 8, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    for (size_t at = 0; at < words; at++) memory[at] = at;
    if (mlock(memory + (1 << 20), 1 << 16)) return 1;
    pthread_t thread;
    page = getpagesize();
    pthread_create(&thread, 0, stay, 0);
    while (beyond) usleep(1000);
    close(creat("/data/ready", 0644));
    while (access("/data/enough", F_OK)) usleep(10000);
    for (size_t at = 0; at < words; at++) if (memory[at] != at) return 2;
    puts("fine");
    return 9;
}
"#;

#[test]
fn memory_follows_wherever_a_stack_pointer_is() {
    let cluster = Setup::nodes(2).up();
    cluster.node(1).run(&format!("gcc -pthread -o /data/program -x c - <<'EOF'\n{AT_A_PAGE}\nEOF"));
    let job = Moving::begin(&cluster, "exec /data/program");
    for to in ["n1", "n2"] {
        let told = migrate(&job, to);
        assert!(told["image_bytes"].as_u64().expect("a size") < 16 << 20, "{told}");
        assert!(told["followed_bytes"].as_u64() >= Some(100 << 20), "{told}");
    }
    is_fine(job);
}

#[test]
#[ignore = "make test-long"]
fn a_target_that_fails_leaves_a_large_job_where_it_was() {
    let cluster = Setup::nodes(3).up();
    let job = begin(&cluster, 100);
    // CRIU cannot restore it, or cannot have its memory follow: the second is found out when the first waits for it.
    for case in ["restore) sleep 0.5; exit 1", "lazy-pages) exit 1"] {
        start_with_failing_criu(cluster.node(3), case);
        let refused = job.n1.refused(&format!("timeout 120 mfs migrate {} n3", job.id));
        assert!(refused.contains("runs on where it was"), "{case}: {refused}");
        assert_eq!(jobs(job.n1)[0]["node"], "n2");
        nothing_is_left(&cluster, &[2, 3]);
    }
    // A target that has no post-copy gets all at once.
    start_with_failing_criu(cluster.node(3), "check) [ \"$2\" = --feature ] && exit 1");
    let told = migrate(&job, "n3");
    assert!(told["image_bytes"].as_u64() > Some(100 << 20), "{told}");
    let told = migrate(&job, "n1");
    assert!(told["followed_bytes"].as_u64() == Some(0), "n3 cannot leave it behind: {told}");
    migrate(&job, "n2");
    is_fine(job);
}

#[test]
fn memory_that_cannot_be_left_out_goes_with_the_images() {
    let cluster = Setup::nodes(2).up();
    start_with_failing_criu(
        cluster.node(2),
        "dump) case \"$*\" in *--lazy-pages*) exit 1;; esac ;",
    );
    let job = begin(&cluster, 100);
    let told = migrate(&job, "n1");
    assert!(told["image_bytes"].as_u64() > Some(100 << 20), "{told}");
    assert_eq!(told["followed_bytes"].as_u64(), Some(0));
    is_fine(job);
    nothing_is_left(&cluster, &[1, 2]);
}

#[test]
#[ignore = "make test-long"]
fn memory_is_counted_that_has_come_before_the_job_is_known_to_run() {
    let cluster = Setup::nodes(2).up();
    // The keeper gets the number of the first process only when nobody fetches pages any more.
    let late = "restore) for word; do [ \"$last\" = --images-dir ] && images=$word; last=$word; done; \
                mkfifo $images/first.pid; set -- \"$@\" --pidfile late.pid; \
                (while pgrep -f \" lazy-page[s] \"; do sleep 0.1; done; cat $images/late.pid >$images/first.pid) & :";
    start_with_failing_criu(cluster.node(1), late);
    let job = begin(&cluster, 100);
    let told = migrate(&job, "n1");
    assert!(told["followed_bytes"].as_u64() >= Some(100 << 20), "{told}");
    is_fine(job);
}

#[test]
#[ignore = "make test-long"]
fn an_ordinary_users_memory_follows() {
    let cluster = Setup::nodes(2).up();
    let n1 = cluster.node(1);
    n1.run(&format!("chmod 1777 /data; cat >/data/program.py <<'EOF'\n{PROGRAM}\nEOF"));
    let user = "setpriv --reuid 1000 --regid 1000 --clear-groups";
    let job = Moving::begin_as(&cluster, user, "exec python3 /data/program.py 100");
    for to in ["n1", "n2"] {
        let told = migrate(&job, to);
        let logs = || [1, 2].map(|node| cluster.node(node).run("tail -n 20 /run/mfs/mfsd.log"));
        assert!(told["followed_bytes"].as_u64() >= Some(100 << 20), "{told}: {:#?}", logs());
    }
    is_fine(job);
}

#[test]
#[ignore = "make test-long"]
fn guests_are_expelled_when_their_memory_has_left_too() {
    let cluster = Setup::nodes(3).up();
    let held_up = HeldUp::after(cluster.node(3), 32);
    let job = begin_parent(&cluster);
    let migrate = held_up.takes(&job);
    let mut expel = cluster.node(2).command("timeout");
    let expel = expel.args(["120", "mfs", "expel"]).stdout(Stdio::piped()).spawn();
    let mut expel = expel.expect("it starts");
    pause(Duration::from_secs(2));
    assert_eq!(expel.try_wait().expect("it was started"), None, "it waits for the memory");
    held_up.goes_on();
    let expelled = expel.wait_with_output().expect("it was started");
    assert!(expelled.status.success(), "{expelled:?}");
    let said = text(&expelled.stdout);
    assert!(said.contains(&format!("job {} runs on node n3 now", job.id)), "{said}");
    cluster.node(2).kill();
    assert!(migrate.wait_with_output().expect("it was started").status.success());
    job.n1.run("touch /data/fork /data/look");
    let output = job.end();
    assert_eq!((text(&output.stdout), output.status.code()), (String::new(), Some(9)));
}

#[test]
#[ignore = "make test-long"]
fn a_job_is_lost_with_the_memory_that_does_not_follow() {
    let cluster = Setup::nodes(3).up();
    for goes in [2, 3] {
        cluster.node(1).run("rm -f /data/ready");
        let held_up = HeldUp::after(cluster.node(3), 32);
        let job = begin(&cluster, 100);
        let migrate = held_up.takes(&job);
        cluster.node(goes).kill_daemon();
        held_up.goes_on();
        let told = migrate.wait_with_output().expect("it was started");
        assert!(text(&told.stdout).contains("is lost"), "{}", text(&told.stdout));
        assert_eq!(told.status.code(), Some(1));
        let output = job.command.wait_with_output().expect("it was started");
        assert_eq!(output.status.code(), Some(137), "{output:?}");
        assert_eq!(text(&output.stdout), "", "it never goes on without it");
        cluster.node(goes).start();
        nothing_is_left(&cluster, &[1, 2, 3]);
        eventually("no process is left", Duration::from_secs(20), || {
            [2, 3].into_iter().all(|node| {
                let left = cluster.node(node).try_run("pgrep -f '/data/program.p[y]'").stdout;
                left.trim().is_empty()
            })
        });
    }
}

/// A large memory at rest. Begins a child when it is told to, which looks at the memory when it is told to.
/// Until then neither needs anything that follows: the rest of their memory is locked, and so goes with the images.
const PARENT: &str = r#"
#include <fcntl.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>
static void await(const char *name) { while (access(name, F_OK)) usleep(10000); }
int main(void) {
    if (mlockall(MCL_CURRENT)) return 1;
    size_t size = 100 << 20;
    char *memory = memset(mmap(0, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0), 'x', size);
    close(creat("/data/ready", 0644));
    await("/data/fork");
    if (fork() == 0) {
        close(creat("/data/child", 0644));
        await("/data/look");
        while (size) if (memory[--size] != 'x') _exit(write(1, "other memory\n", 13));
        _exit(0);
    }
    int status;
    return wait(&status) > 0 && status == 0 ? 9 : 2;
}
"#;

/// Begins it on n2.
pub(super) fn begin_parent(cluster: &Cluster) -> Moving<'_> {
    cluster.node(1).run(&format!("gcc -o /data/parent -x c - <<'EOF'\n{PARENT}\nEOF"));
    Moving::begin(cluster, "exec /data/parent")
}

#[test]
fn a_child_never_sees_other_memory_when_the_rest_does_not_come() {
    let cluster = Setup::nodes(3).up();
    let (n1, n3) = (cluster.node(1), cluster.node(3));
    let held_up = HeldUp::after(n3, 32);
    let job = begin_parent(&cluster);
    let migrate = held_up.takes(&job);
    n1.run("touch /data/fork");
    eventually("it has a child", LONG, || n1.path("/data/child").exists());
    let [keeper, holder, pager] = ["mfs-init kee[p]", "mfs-init hol[d]", "criu lazy-page[s]"]
        .map(|words| n3.run(&format!("pgrep -f '{words}'")));
    // A process beside whoever keeps the job holds what it waits through, of the child, too.
    let held = |by| n3.run(&format!("ls -l /proc/{by}/fd | grep -c userfaultfd"));
    eventually("all are held", LONG, || held(&holder) == held(&pager));
    // Then nobody ends the job for a while.
    n3.run(&format!("kill -STOP {keeper} && kill -KILL {pager}"));
    eventually("CRIU is gone", LONG, || n3.run(&format!("ps -o state= {pager}")) == "Z");
    n1.run("touch /data/look");
    // Blocked, and in no system call (proc_pid_syscall(5)).
    let waits = "grep -q '^-1 ' /proc/$(pgrep -n -x parent)/syscall";
    eventually("the child waits, too", LONG, || n3.try_run(waits).status.success());
    assert_eq!(n3.run("pgrep -c -x parent"), "2");
    n3.run(&format!("kill -CONT {keeper}"));
    let told = migrate.wait_with_output().expect("it was started");
    assert!(text(&told.stdout).contains("the rest of its memory did not come"));
    let output = job.command.wait_with_output().expect("it was started");
    assert_eq!((text(&output.stdout), output.status.code()), (String::new(), Some(137)));
}

/// Small processes beside a large one, which change their memory when they are told to.
const FAMILY: &str = r#"
import os, time
def piece(size): return bytearray(os.urandom(4096)) * (size * 256)
def live(size):
    kept, pieces = piece(size), [piece(1) for _ in range(10)]
    sample = bytes(kept[:4096])
    open(f"/data/ready.{os.getpid()}", "w").close()
    while not os.path.exists("/data/enough"):
        if size == 1 and pieces and os.path.exists("/data/go"):
            pieces.pop()
            if not pieces: open(f"/data/gone.{os.getpid()}", "w").close()
        time.sleep(0.01)
    os._exit(any(kept[at:at + 4096] != sample for at in range(0, len(kept), 4096)))
children = []
for size in 1, 1, 450:
    child = os.fork()
    if child == 0: live(size)
    children.append(child)
while not all(os.path.exists(f"/data/ready.{child}") for child in children): time.sleep(0.01)
open("/data/ready", "w").close()
assert [os.waitpid(child, 0)[1] for child in children] == [0, 0, 0]
print("fine"); raise SystemExit(9)
"#;

/// CRIU gives the small ones their memory first, and is done with them then.
#[test]
#[ignore = "make test-long"]
fn a_process_that_has_its_memory_changes_it_while_that_of_others_follows() {
    let cluster = Setup::nodes(3).up();
    let n1 = cluster.node(1);
    n1.run(&format!("cat >/data/program.py <<'EOF'\n{FAMILY}\nEOF"));
    let held_up = HeldUp::after(cluster.node(3), 440);
    let job = Moving::begin(&cluster, "exec python3 /data/program.py");
    let migrate = held_up.takes(&job);
    let waits = "pager=$(pgrep -f 'criu lazy-page[s]')
        until [ $(ls -l /proc/$pager/fd | grep -c userfaultfd) = 1 ]; do sleep 0.01; done";
    cluster.node(3).run(waits);
    n1.run("touch /data/go");
    eventually("they have", LONG, || n1.try_run("ls /data/gone.*").stdout.lines().count() == 2);
    held_up.goes_on();
    let told = migrate.wait_with_output().expect("it was started");
    assert!(told.status.success(), "{told:?}");
    is_fine(job);
}

#[test]
fn a_job_is_lost_with_who_gives_it_its_memory() {
    let cluster = Setup::nodes(3).up();
    let held_up = HeldUp::after(cluster.node(3), 32);
    let job = begin(&cluster, 100);
    let migrate = held_up.takes(&job);
    cluster.node(3).run("kill -KILL $(pgrep -f 'criu lazy-page[s]')");
    let told = migrate.wait_with_output().expect("it was started");
    assert!(text(&told.stdout).contains("the rest of its memory did not come"));
    let output = job.command.wait_with_output().expect("it was started");
    assert_eq!((text(&output.stdout), output.status.code()), (String::new(), Some(137)));
    nothing_is_left(&cluster, &[1, 2, 3]);
}
