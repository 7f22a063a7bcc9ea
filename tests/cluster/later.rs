//! Where nobody uses a tree but through mounts (`local = "mfs-only"`), programs are answered before the home has done
//! what they ask. What becomes of it when the home does not answer, is killed, or refuses.

use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};

const LONG: Duration = Duration::from_secs(60);

/// A directory of n2 with 40 files, which n1 has made, and may remove by itself.
fn filled() -> Cluster {
    filled_in(Setup::nodes(2).patient())
}

fn filled_in(setup: Setup) -> Cluster {
    let cluster = setup.mfs_only().keeping().up();
    cluster.node(2).run("mkdir -p /data && chmod 777 /data");
    cluster.node(1).run(
        "mkdir /mfs/n2/data/d && cd /mfs/n2/data/d && for n in $(seq 40); do echo $n >$n; done",
    );
    cluster
}

/// Removes files, each by a system call of its own, from the 11th on to this one; and writes one and closes it.
fn change(last: u32) -> String {
    let made = "f = os.open('/mfs/n2/data/d/1', os.O_WRONLY)";
    let steps =
        "print('begun', flush=True); sys.stdin.readline(); os.write(f, b'new'); os.close(f)";
    let removal = format!("[os.unlink(f'/mfs/n2/data/d/{{n}}') for n in range(11, {last} + 1)]");
    format!(
        "import os, sys; os.listdir('/mfs/n2/data/d'); {made}; {steps}; {removal}; print('done')"
    )
}

/// `then` is done to n2 when the program has all that it needs. Whether the program ends while n2 is so.
fn changed_meanwhile(cluster: &Cluster, last: u32, then: impl FnOnce()) -> String {
    cluster.node(1).run_paused(&change(last), &[], then)
}

fn is_done(cluster: &Cluster, left: &str) {
    let n2 = cluster.node(2);
    assert_eq!(n2.run("ls /mfs/n2/data/d | sort -n | xargs"), left);
    assert_eq!(n2.run("cat /mfs/n2/data/d/1"), "new");
    eventually("all is done at the home", LONG, || n2.run("ls /data/d | sort -n | xargs") == left);
}

/// A program that removes files and closes what it has written does not wait for a home that does not answer.
#[test]
fn who_removes_and_closes_does_not_wait_for_the_home() {
    let cluster = filled();
    let n2 = cluster.node(2);
    let said = changed_meanwhile(&cluster, 40, || n2.stop());
    assert_eq!(said, "done");
    assert_eq!(n2.root().join("data/d").read_dir().expect("it is there").count(), 40);
    n2.start();
    is_done(&cluster, "1 2 3 4 5 6 7 8 9 10");
}

/// Nor in a directory that takes several messages to list; and the leases on files that were read go with their removals.
#[test]
fn who_clears_a_large_directory_does_not_wait_and_is_asked_for_nothing() {
    let cluster = Setup::nodes(2).mfs_only().keeping().patient().up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("mkdir -p /data/d && cd /data/d && for n in $(seq 2500); do echo $n >$n; done");
    let program = "import os, sys; os.chdir('/mfs/n2/data/d')
names = [str(n) for n in range(1, 13)]
for name in names: open(name).read()
os.listdir(); print('begun', flush=True); sys.stdin.readline()
for name in names: os.unlink(name)
print('done')";
    let recalls = || n1.mount_figures()["mfs_client_recalls_received_total"].as_u64().unwrap_or(0);
    assert_eq!(n1.run_paused(program, &[], || n2.stop()), "done");
    let before = recalls();
    n2.start();
    eventually("all is done at the home", LONG, || n2.run("ls /data/d | wc -l") == "2488");
    assert!(recalls() < before + 6, "{before} before: {}", n1.mount_figures());
}

/// As cp(1) and install(1) do. The close has sent the bytes by then, or is about to.
#[test]
fn who_looks_at_what_he_has_just_closed_is_told_by_the_answer_to_its_bytes() {
    let cluster = filled();
    let n1 = cluster.node(1);
    let before = n1.sent("GetAttr");
    n1.run("cd $(mktemp -d) && for n in $(seq 40); do seq $n >$n; done && cp * /mfs/n2/data/d");
    let asked = n1.sent("GetAttr") - before;
    assert!(asked < 10, "{asked} for 40 files");
    cluster.node(2).run("seq 40 | cmp - /mfs/n2/data/d/40");
}

/// What was answered is done when the home's mfsd is killed before it has heard of it.
#[test]
fn what_was_answered_outlives_the_daemon_of_the_home() {
    let cluster = filled();
    let n2 = cluster.node(2);
    let said = changed_meanwhile(&cluster, 40, || n2.stop());
    assert_eq!(said, "done");
    n2.kill_daemon();
    n2.start();
    is_done(&cluster, "1 2 3 4 5 6 7 8 9 10");
}

/// What is refused is told once, by the removal itself or by the next fsync(2) of the directory, and the file is there.
#[test]
fn what_the_home_refuses_is_told_once() {
    let cluster = filled();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    // It is closed there when somebody has looked.
    n2.run("cat /mfs/n2/data/d/40 && chattr +i /data/d/40");
    let program = "import os
d, told = '/mfs/n2/data/d', []
def do(call, *words):
    try: call(*words)
    except OSError as error: told.append(error.strerror)
os.listdir(d)
fd = os.open(d, os.O_RDONLY)
for n in range(21, 41): do(os.unlink, f'{d}/{n}')
for _ in range(2): do(os.fsync, fd)
print(told, os.path.exists(f'{d}/39'), os.path.exists(f'{d}/40'))";
    let ran = n1.try_run(&format!("python3 -c \"{program}\""));
    // First: nobody could remove the laboratory.
    n2.run("chattr -i /data/d/40");
    assert_eq!(ran.stdout, "['Operation not permitted'] False True\n", "{}", ran.stderr);
}

/// Whose root is not root there is refused at once: only the home knows what he may do.
#[test]
fn who_is_somebody_else_at_the_home_waits_for_its_answer() {
    let cluster = filled();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("sed -i '1i trust_root = false' /etc/mfs/mfsd.toml");
    n2.kill_daemon();
    n2.start();
    eventually("n1 finds it again", LONG, || n1.try_run("ls /mfs/n2/data/d").status.success());
    let refused = n1.refused("cd /mfs/n2/data/d && ls >/dev/null && rm 2 3 4 5 6");
    assert_eq!(refused.matches("Permission denied").count(), 5, "{refused}");
}

/// n3 removes a file where n1 is removing others: it is asked for after n1 was told that it may do so by itself, and
/// before n1 has asked for all that it has answered.
#[test]
fn who_removes_something_beside_others_waits_for_no_time_limit() {
    let cluster = filled_in(Setup::nodes(3).patient());
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    let is_stopped = |node: Node<'_>| {
        let state = "grep -q '^State:.T' /proc/$(pgrep -x -o mount.mfs)/status";
        node.try_run(state).status.success()
    };
    n3.run("mkfifo /run/mfs/go-on && umount /mfs && MFS_FAIL=send:Unlink=hold mount /mfs && touch /mfs/n2/data/d/own");
    let mut other = n3.command("rm").arg("/mfs/n2/data/d/own").spawn().expect("it starts");
    eventually("n3 is about to ask for it", LONG, || {
        n3.run("cat /run/mfs/mfs-fuse.log").contains("fail point send of \"Unlink\": Hold")
    });
    n1.remount("dfsa=1", &["send:Unlink@3=stop"]);
    let program = "import os; os.chdir('/mfs/n2/data/d'); os.mkdir('new'); os.rmdir('new')
for name in os.listdir(): os.stat(name)
for name in range(11, 41): os.unlink(str(name))";
    let mut removing = n1.command("python3").args(["-c", program]).spawn().expect("it starts");
    eventually("n1 has answered more than it has asked for", LONG, || is_stopped(n1));
    let figure = |name: &str| n2.daemon_figures()[name].as_u64().expect("a number");
    let before = figure("mfs_server_changes_delayed_total");
    n3.run("echo >/run/mfs/go-on");
    eventually("n3 waits for n1", LONG, || figure("mfs_server_changes_delayed_total") > before);
    n1.run("pkill -CONT -x mount.mfs");
    for child in [&mut removing, &mut other] {
        assert!(child.wait().expect("it is a child").success());
    }
    assert_eq!(n2.run("ls /mfs/n2/data/d | sort -n | xargs"), "1 2 3 4 5 6 7 8 9 10");
    assert_eq!(figure("mfs_server_recalls_unanswered_total"), 0);
}

/// A new file goes first, with which the lease on the directory must not come back.
#[test]
fn a_late_removal_takes_nothing_that_others_have_written() {
    let cluster = filled_in(Setup::nodes(2));
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.remount("hard", &[]);
    let program =
        "import os; os.chdir('/mfs/n2/data/d'); os.listdir(); [os.stat(name) for name in '123']
print('begun', flush=True); input()
os.close(os.open('made', os.O_WRONLY | os.O_CREAT)); [os.unlink(name) for name in '123']";
    n1.run_paused(program, &[], || n1.partition());
    n2.run("cd /mfs/n2/data/d && echo rewritten >1 && echo replaced >new && mv new 2");
    n1.heal();
    let synced = n1.try_run("sync /mfs/n2/data/d");
    assert_eq!(n1.run("cd /mfs/n2/data/d && cat made [123]"), "rewritten\nreplaced");
    assert!(synced.stderr.contains("Input/output error"), "{synced:?}");
}

#[test]
fn who_closes_a_file_to_others_is_not_answered_before_it_is() {
    let cluster = filled();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.remount("timeo=2", &[]);
    let program = "import os; f = os.open('/mfs/n2/data/d/1', os.O_WRONLY); os.fstat(f)
print('begun', flush=True); input()
try: os.fchmod(f, 0o600)
except OSError: print('refused')";
    assert_eq!(n1.run_paused(program, &[], || n2.stop()), "refused");
    n2.start();
}
