//! Directories that a program removes or sets before their home hears of it (`local = "mfs-only"`): that it does not wait, and what becomes of
//! them when the home is killed, cut off, or refuses.

use std::time::Duration;

use mfs_tests::{Cluster, Setup, eventually};

const LONG: Duration = Duration::from_secs(60);

/// How all programs begin: in `/data/top` of n2. `clear` goes about it as rm(1) does, and `listed` has leased what it needs for that.
const BEGINNING: &str = "import errno, os, signal, stat, sys, time
signal.alarm(90); os.chdir('/mfs/n2/data/top'); top = os.open('.', os.O_RDONLY)
def pause(): print('begun', flush=True); sys.stdin.readline()
def listed(place):
    for entry in list(os.scandir(place)):
        if entry.is_dir(): listed(entry.path)
def clear(name, above=top):
    if not stat.S_ISDIR(os.lstat(name, dir_fd=above).st_mode): return os.unlink(name, dir_fd=above)
    inside = os.open(name, os.O_RDONLY, dir_fd=above)
    for entry in [entry.name for entry in os.scandir(f'/proc/self/fd/{inside}')]: clear(entry, inside)
    os.close(inside); os.rmdir(name, dir_fd=above)
def told(call, *words):
    try: call(*words); return 'done'
    except OSError as error: return errno.errorcode[error.errno]
";

/// With a tree that this line has made in `/data/top` of n2.
fn given(nodes: u32, line: &str) -> Cluster {
    given_in(Setup::nodes(nodes).keeping().patient(), line)
}

fn given_in(setup: Setup, line: &str) -> Cluster {
    let cluster = setup.mfs_only().up();
    cluster.node(2).run(&format!("mkdir -p /data/top && cd /data/top && {line}"));
    cluster
}

/// Runs a program on n1; `then` is done when it pauses. What it says after that.
fn run(cluster: &Cluster, program: &str, then: impl FnOnce()) -> String {
    cluster.node(1).run_paused(&format!("{BEGINNING}{program}"), &[], then)
}

fn left(cluster: &Cluster, below: &str) -> String {
    cluster.node(2).run(&format!("cd {below}/data/top && find -mindepth 1 | sort | xargs"))
}

/// Nor for a stat(2) through a directory in which something is under way.
#[test]
fn who_removes_a_tree_does_not_wait_and_it_goes_though_the_home_is_killed() {
    let cluster = given(
        2,
        "for d in t/a t/b/c t/b/d; do mkdir -p $d; touch $d/1 $d/2; done; mkdir t/e stays",
    );
    let n2 = cluster.node(2);
    let program =
        "listed('.'); pause(); clear('t'); print(told(os.lstat, 't'), told(os.lstat, 'stays'))";
    assert_eq!(run(&cluster, program, || n2.stop()), "ENOENT done");
    assert!(n2.root().join("data/top/t/b/c/1").exists());
    n2.kill_daemon();
    n2.start();
    assert_eq!(left(&cluster, "/mfs/n2"), "./stays");
    assert_eq!(left(&cluster, ""), "./stays");
}

/// The tree is remembered, and its leases are over, when the program begins.
#[test]
fn the_leases_of_a_tree_are_there_before_who_removes_it() {
    let cluster =
        given_in(Setup::nodes(2).patient(), "for d in a b c d; do mkdir $d; touch $d/1 $d/2; done");
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    // Its five leases end, and no later ones.
    n1.remount("dfsa=1", &["idle@6=skip"]);
    let program = "import json, subprocess
def listings():
    figures = json.loads(subprocess.check_output(['mfs', 'stats', '--json'], cwd='/'))['mounts'][0]['metrics']
    return figures['mfs_client_requests_sent_total']['ReadDir']
listed('.'); time.sleep(3.5); first, *others = os.listdir(); before = listings()
clear(first); assert any(listings() == before + 5 for _ in range(100))
for name in others: os.statvfs(name)
pause(); [clear(name) for name in others]; print('done')";
    assert_eq!(run(&cluster, program, || n2.stop()), "done");
    n2.start();
    assert_eq!(n1.run("ls /mfs/n2/data/top"), "");
}

#[test]
fn what_stays_in_a_tree_is_told_of_by_the_directory_above_it() {
    // In memory: on the disk an immutable file would keep the laboratory from being removed.
    let cluster = given(
        2,
        "mount -t tmpfs own . && cd /data/top && mkdir -p t/a/b t/c && touch t/a/b/1 t/c/2 && chattr +i t/a/b/1",
    );
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    // Else the program would hear of the first refusal, and wait for the home from then on.
    run(&cluster, "listed('.'); pause(); clear('t')", || n2.stop());
    n2.start();
    let synced = [(); 2].map(|()| n1.try_run("sync /mfs/n2/data/top"));
    assert!(synced[0].stderr.contains("not empty") && synced[1].status.success(), "{synced:?}");
    assert_eq!(n1.run("ls /mfs/n2/data/top/t"), "a");
    assert_eq!(left(&cluster, "/mfs/n2"), "./t ./t/a ./t/a/b ./t/a/b/1");
}

#[test]
fn what_is_known_to_be_refused_is_refused_at_once() {
    let cluster = given(2, "mkdir full new point && touch full/1 && mount -t tmpfs none point");
    let program = "listed('.'); pause(); os.open('new/1', os.O_CREAT | os.O_WRONLY)
print(*[told(os.rmdir, name) for name in ['point', 'new', 'full']], told(os.fsync, top))";
    assert_eq!(run(&cluster, program, || ()), "EBUSY ENOTEMPTY ENOTEMPTY done");
}

/// As one that is a lock.
#[test]
fn a_late_removal_takes_no_directory_that_others_have_made() {
    let cluster = given_in(Setup::nodes(2).keeping(), "mkdir replaced same");
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.remount("hard", &[]);
    run(&cluster, "listed('.'); pause(); os.rmdir('replaced'); os.rmdir('same')", || {
        n1.partition()
    });
    n2.run("cd /mfs/n2/data/top && rmdir replaced && mkdir replaced");
    n1.heal();
    let synced = n1.try_run("sync /mfs/n2/data/top");
    assert_eq!(left(&cluster, "/mfs/n2"), "./replaced");
    assert!(synced.stderr.contains("Input/output error"), "{synced:?}");
}

/// n3 wants to change both directories after n1 was answered, and before it has asked.
#[test]
fn who_changes_a_tree_that_is_being_removed_waits_for_no_time_limit() {
    let cluster = given(3, "mkdir t && touch t/1");
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    let is_held =
        |node: mfs_tests::Node<'_>| node.run("cat /run/mfs/mfs-fuse.log").contains(": Hold");
    let hold = |node: mfs_tests::Node<'_>, point| {
        node.run("mkfifo /run/mfs/go-on");
        node.remount("dfsa=1", &[point]);
    };
    hold(n3, "send:MakeDir=hold");
    let mut other = n3.command("mkdir").arg("/mfs/n2/data/top/new").spawn().expect("it starts");
    eventually("n3 is about to ask for it", LONG, || is_held(n3));
    hold(n1, "send:RemoveDir=hold");
    run(&cluster, "os.mkdir('x'); os.unlink('t/1'); listed('.'); pause(); os.rmdir('t')", || ());
    eventually("n1 has answered more than it has asked for", LONG, || is_held(n1));
    let figure = |name: &str| n2.daemon_figures()[name].as_u64().expect("a number");
    let before = figure("mfs_server_changes_delayed_total");
    n3.run("echo >/run/mfs/go-on");
    eventually("n3 waits for n1", LONG, || figure("mfs_server_changes_delayed_total") > before);
    n1.run("echo >/run/mfs/go-on");
    assert!(other.wait().expect("it is a child").success());
    assert_eq!(left(&cluster, "/mfs/n2"), "./new ./x");
    assert_eq!(figure("mfs_server_recalls_unanswered_total"), 0);
}

/// As tar(1) leaves a directory. Its time is not that of the file which was made there just before.
#[test]
fn who_sets_times_and_mode_of_a_directory_does_not_wait() {
    let cluster = given(2, "true");
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let program =
        "os.mkdir('d', 0o700); pause(); os.close(os.open('d/f', os.O_CREAT | os.O_WRONLY))
os.utime('d', (1, 2)); os.chown('d', 0, 0); os.chmod('d', 0o555); print('done')";
    assert_eq!(run(&cluster, program, || n2.stop()), "done");
    n2.kill_daemon();
    n2.start();
    assert_eq!(n2.run("cd /mfs/n2/data/top; stat -c '%a %X %Y' d; ls d"), "555 1 2\nf");
    n1.run("sync /mfs/n2/data/top/d");
}

#[test]
fn a_late_mode_opens_no_directory_that_others_have_closed() {
    let cluster = given_in(Setup::nodes(2).keeping(), "mkdir -m 750 closed same");
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.remount("hard", &[]);
    let program = "listed('.'); pause(); os.chmod('closed', 0o755); os.chmod('same', 0o755)";
    run(&cluster, program, || n1.partition());
    n2.run("chmod 700 /mfs/n2/data/top/closed");
    n1.heal();
    let synced =
        ["closed", "same"].map(|name| n1.try_run(&format!("sync /mfs/n2/data/top/{name}")));
    assert_eq!(n1.run("cd /mfs/n2/data/top; stat -c %a closed same"), "700\n755");
    assert!(synced[0].stderr.contains("Input/output") && synced[1].status.success(), "{synced:?}");
}

#[test]
fn who_closes_a_directory_to_others_or_gives_it_away_is_not_answered_before_it_is() {
    let cluster = given(2, "mkdir d e f; mkdir -m 777 g");
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.remount("timeo=2", &[]);
    let program = "import concurrent.futures as futures
pool = futures.ThreadPoolExecutor(4)
listed('.'); pause(); calls = [(os.chmod, 'd', 0o700), (os.chown, 'e', 7, 7), (os.chmod, 'f', 0o775), (os.chmod, 'g', 0o1777)]
print(*pool.map(lambda call: told(*call) == 'done', calls))";
    assert_eq!(run(&cluster, program, || n2.stop()), "False False True False");
    n2.start();
}

/// For that its owner must be allowed to write it (rename(2), EACCES).
#[test]
fn a_directory_is_moved_after_its_mode_is_set() {
    let cluster = given(2, "chmod 777 . && mkdir -m 777 there");
    let program = "os.setgid(1000); os.setuid(1000); pause()
for name in 'abcde': os.mkdir(name, 0o555); os.chmod(name, 0o755); print(told(os.rename, name, f'there/{name}'), end=' ')";
    assert_eq!(run(&cluster, program, || ()), "done done done done done");
}
