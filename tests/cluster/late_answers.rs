//! Answers of a home that arrive late, when the kernel that gets them has been told something newer; or never.

use std::thread;
use std::time::Duration;

use mfs_tests::{Cluster, Setup, eventually};

const LONG: Duration = Duration::from_secs(60);

/// Maps two pages of a file that has one by then, and loads from the second as soon as it is there, until it is told to stop.
const LOADER: &str = "
import mmap, os, time
pages = mmap.mmap(os.open('/mfs/n3/data/f', os.O_RDONLY), 8192, prot=mmap.PROT_READ)
pages[0]; open('/tmp/mapped', 'w').close()
while not os.path.exists('/tmp/grown'): time.sleep(0.02)
pages[4096]; open('/tmp/loaded', 'w').close()
while not os.path.exists('/tmp/stop'): pages[4096]";

/// A node changes a file that another makes longer, and learns of that first.
#[test]
fn a_late_answer_cuts_no_mapping_short() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    n3.run("mkdir -p /data/other /run/mfs && mkfifo /run/mfs/go-on");
    let changes = [("SetAttributes", "chmod 600 f"), ("Link", "ln f other/linked")];
    for (operation, change) in changes {
        n1.run("rm -f /tmp/mapped /tmp/grown /tmp/loaded /tmp/stop");
        n3.run("rm -f /data/f && head -c 8192 /dev/zero >/data/f");
        n3.kill_daemon();
        n3.start_failing(&format!("reply:{operation}=hold"));
        eventually("n1 sees it", LONG, || n1.try_run("test -e /mfs/n3/data/f").status.success());
        let mut loader = n1.command("python3").args(["-c", LOADER]).spawn().expect("it starts");
        eventually("it has mapped it", LONG, || n1.path("/tmp/mapped").exists());
        // Not by truncate(1), which does not wait until others have let go of the file.
        n3.run("dd if=/dev/null of=/data/f bs=4096 seek=1 status=none");
        let change = format!("cd /mfs/n3/data && {change}");
        let mut change = n1.command("sh").args(["-c", &change]).spawn().expect("it starts");
        eventually("it is changed", LONG, || {
            n3.run("cat /run/mfs/mfsd.log").contains(&format!("fail point reply of {operation:?}"))
        });
        n2.run("head -c 4096 /dev/zero >>/mfs/n3/data/f");
        n1.run("touch /tmp/grown");
        eventually("it has loaded", LONG, || n1.path("/tmp/loaded").exists());
        n3.run("echo >/run/mfs/go-on");
        assert!(change.wait().expect("it is a child").success());
        // For the kernel to take it in, and for whoever sets it right.
        n1.run("sleep 1 && touch /tmp/stop");
        let ended = loader.wait().expect("it is a child");
        assert!(ended.success(), "{operation}: {ended}");
    }
}

/// A cluster in which n3 holds back its answers to two mkdir(2), and leases to n1 what is in /data.
fn with_held_mkdirs() -> Cluster {
    let cluster = Setup::nodes(3).up();
    let [n1, n3] = [1, 3].map(|number| cluster.node(number));
    n3.run("cd /data && mkdir -p a/b && touch a/f && ln -s a/f link && mkfifo /run/mfs/go-on");
    n3.kill_daemon();
    n3.start_failing("reply:MakeDir@2=hold,reply:MakeDir=hold");
    eventually("n3 gives leases", LONG, || {
        n1.try_run("ls /mfs/n3/data && mfs why /mfs/n3/data --json").stdout.contains("directory")
    });
    cluster
}

/// What a program of n1 prints by its `last` line. After its `first` it keeps /data and /data/a locked by those mkdir(2), so its kernel cannot
/// be told of the `moves` of n2. These are followed by `then`.
fn after_moves(cluster: &Cluster, [first, moves, last]: [&str; 3], then: impl FnOnce()) -> String {
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    // A name that is younger than a second stays in doubt anyway. In a quiet directory all would wait until the kernel forgets that d is missing.
    let program = format!(
        "import os, threading, time
os.chdir('/mfs/n3/data'); a = os.open('a', os.O_RDONLY); {first}; time.sleep(1.1); os.mknod('new'); os.stat('.')
makers = [threading.Thread(target=os.mkdir, args=['d'], kwargs=dict(dir_fd=at)) for at in [a, None]]
for maker in makers: maker.start()
print('begun', flush=True); input(); {last}"
    );
    n1.run_paused(&program, &[], || {
        let held = || n3.run("cat /run/mfs/mfsd.log").matches("fail point").count();
        eventually("both are made", LONG, || held() == 2);
        n2.run(&format!("cd /mfs/n3/data && {moves}"));
        then();
    })
}

/// The kernel passes the old name, and is told of it before the mount comes to the question for the target.
#[test]
fn a_moved_link_is_not_followed_by_who_has_just_passed_its_name() {
    // On a very slow machine the name has run out by then, and nobody asks for the target: such a try shows nothing.
    assert!((0..5).any(|_| passes_moved_link()), "the kernel never went by the old name");
}

/// Whether the kernel has gone by the old name. The link must not be followed either way.
fn passes_moved_link() -> bool {
    let cluster = with_held_mkdirs();
    let [n1, n3] = [1, 3].map(|number| cluster.node(number));
    let slowly = ["readlink=lag"; 10].join(",");
    n1.run(&format!("umount /mfs && MFS_FAIL={slowly} mount /mfs"));
    let asked = "grep -q readlink /run/mfs/mfs-fuse.log";
    let go_on = || {
        n1.try_run(&format!("timeout 3 sh -c 'until {asked}; do sleep 0.02; done'"));
        n3.run("echo >/run/mfs/go-on");
    };
    let steps = ["os.lstat('link')", "mv link moved", "print(os.path.exists('link'))"];
    let is_followed =
        thread::scope(|scope| after_moves(&cluster, steps, || _ = scope.spawn(go_on)));
    assert_eq!(is_followed, "False");
    n1.try_run(asked).status.success()
}

/// The kernel goes along a path twice at most, so it must not be sent back for each of them.
#[test]
fn directories_whose_old_names_have_expired_late_are_passed_together() {
    let cluster = with_held_mkdirs();
    let steps = [
        "b = os.open('a/b', os.O_RDONLY)",
        "mv a/b a/y && mv a x",
        "[maker.join() for maker in makers]; time.sleep(1); print(os.stat('../f', dir_fd=b).st_size)",
    ];
    let go_on = || _ = cluster.node(3).run("echo >/run/mfs/go-on");
    assert_eq!(after_moves(&cluster, steps, go_on), "0");
}

/// The home has written what a close has brought, and is given up before it can say so: the mount writes it again.
#[test]
fn a_lost_answer_to_a_close_makes_a_conflict_only_with_what_others_wrote() {
    for (meanwhile, left) in
        [("true", "f:text"), ("echo other >f", "f:other\nf.mfs-conflict-n1-1:text")]
    {
        let cluster = Setup::nodes(2).up();
        let (n1, n2) = (cluster.node(1), cluster.node(2));
        n2.run("touch /data/f && mkfifo /run/mfs/go-on");
        n2.kill_daemon();
        n2.start_failing("applied:Write=hold");
        eventually("n1 may keep writes back", LONG, || {
            let held = "exec 3>/mfs/n2/data/f; mfs why /mfs/n2/data/f --json";
            n1.try_run(held).stdout.contains("behind")
        });
        // Its release comes after close(2); beside that open another one gets no lease.
        eventually("n2 has closed it", LONG, || n2.daemon_figures()["mfs_server_opens"] == 0);
        let line = "/bin/echo text >/mfs/n2/data/f 2>/dev/null";
        let mut writer = n1.command("sh").args(["-c", line]).spawn().expect("it starts");
        eventually("it is written", LONG, || {
            n2.run("cat /run/mfs/mfsd.log").contains("fail point applied of")
        });
        n1.partition();
        n2.run("exec 3>/run/mfs/go-on; rm /run/mfs/go-on");
        assert!(
            !writer.wait().expect("it is a child").success(),
            "it is told that the home is away"
        );
        n2.run(&format!("cd /data && {meanwhile}"));
        n1.heal();
        let synced = n1.try_run("sync /mfs/n2/data/f");
        assert_eq!(n2.run("cd /data && grep -H . f*"), left);
        assert!(synced.status.success() || left.contains("conflict"), "{synced:?}");
    }
}

/// A cluster in which n2 holds back its answer to the second request for a lock on /data/f.
fn with_held_lock() -> Cluster {
    let cluster = Setup::nodes(2).up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    n2.run("echo text >/data/f && mkdir -p /run/mfs && mkfifo /run/mfs/go-on");
    n2.kill_daemon();
    n2.start_failing("applied:SetLock@2=hold");
    eventually("n1 sees it", LONG, || n1.try_run("test -e /mfs/n2/data/f").status.success());
    cluster
}

/// It could not be made an exclusive one again.
#[test]
fn a_lock_that_is_made_a_shared_one_is_not_given_up_for_a_signal() {
    let cluster = with_held_lock();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    let program = "import fcntl, os, signal
f = os.open('/mfs/n2/data/f', os.O_RDONLY); fcntl.flock(f, fcntl.LOCK_EX)
signal.signal(signal.SIGALRM, lambda *_: None); signal.setitimer(signal.ITIMER_REAL, 0.05, 0.05)
print('begun', flush=True); fcntl.flock(f, fcntl.LOCK_SH); signal.setitimer(signal.ITIMER_REAL, 0)
input(); fcntl.flock(f, fcntl.LOCK_UN); print(os.read(f, 4))";
    let said = n1.run_paused(program, &[], || {
        n2.run("flock -s /data/f sh -c 'sleep 1; echo >/run/mfs/go-on; sleep 1'");
    });
    assert_eq!(said, "b'text'");
}

/// Made again, it could be overtaken by its first copy, which would release a later lock.
#[test]
fn an_unlocking_is_not_given_up_for_a_signal() {
    let cluster = with_held_lock();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    // Python would call again by itself.
    let program = "import ctypes, fcntl, os, signal
f = os.open('/mfs/n2/data/f', os.O_RDONLY); fcntl.flock(f, fcntl.LOCK_EX)
signal.signal(signal.SIGALRM, lambda *_: None); signal.setitimer(signal.ITIMER_REAL, 0.05, 0.05)
print('begun', flush=True); said = ctypes.CDLL(None).flock(f, fcntl.LOCK_UN); signal.setitimer(signal.ITIMER_REAL, 0)
input(); print(said)";
    let said = n1.run_paused(program, &[], || {
        n2.run("flock /data/f sh -c 'sleep 1; echo >/run/mfs/go-on'");
    });
    assert_eq!(said, "0");
}
