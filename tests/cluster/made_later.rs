//! Files that a program makes, writes and closes before their home hears of them (`local = "mfs-only"`): what that takes, and
//! what becomes of them when the home is killed, cut off, or refuses.

use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};

pub(super) const LONG: Duration = Duration::from_secs(60);

const UNANSWERED: &str = "mfs_server_recalls_unanswered_total";

/// How all programs begin: in a new directory of n2. `put` makes a file that only its owner may read, as tar(1) does.
const BEGINNING: &str = "import errno, os, sys
os.mkdir(sys.argv[1]); os.chdir(sys.argv[1])
def pause(): print('begun', flush=True); sys.stdin.readline()
def text(n): return b'%d ' % n * 1000
def put(n):
    f = os.open(str(n), os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    os.write(f, text(n)); os.utime(f, (n, n)); os.fchown(f, 1000, 100); os.fchmod(f, 0o400); os.close(f)
def told(call, *words):
    try: call(*words); return 'done'
    except OSError as error: return errno.errorcode[error.errno]
";

pub(super) fn cluster(nodes: u32) -> Cluster {
    with_data(Setup::nodes(nodes))
}

/// For a program that is to go on without its home, however long it has paused.
fn patient() -> Cluster {
    with_data(Setup::nodes(2).keeping().patient())
}

fn with_data(setup: Setup) -> Cluster {
    let cluster = setup.mfs_only().up();
    cluster.node(2).run("mkdir -p /data && chmod 777 /data");
    cluster
}

/// Runs a program on n1 in `/data/NAME` of n2; `then` is done when it pauses. What it says after that.
pub(super) fn run(cluster: &Cluster, name: &str, program: &str, then: impl FnOnce()) -> String {
    cluster.node(1).run_paused(
        &format!("{BEGINNING}{program}"),
        &[&format!("/mfs/n2/data/{name}")],
        then,
    )
}

/// Has n2's mfsd stand still at this fail point, until `/run/mfs/go-on` is written there.
fn hold(cluster: &Cluster, point: &str) {
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("mkfifo /run/mfs/go-on");
    n2.kill_daemon();
    n2.start_failing(point);
    eventually("n1 finds it again", LONG, || n1.try_run("ls /mfs/n2/data").status.success());
}

/// Whether a directory has the files that `put` makes of the numbers below this one, and no others.
pub(super) fn has_all(node: Node<'_>, directory: &str, files: u32) -> bool {
    let look = format!(
        "import os; os.chdir('{directory}')
assert sorted(map(int, os.listdir())) == list(range({files}))
for n in range({files}):
    s = os.stat(str(n))
    assert (s.st_mode, s.st_uid, s.st_gid, s.st_mtime) == (0o100400, 1000, 100, n)
    assert open(str(n), 'rb').read() == b'%d ' % n * 1000"
    );
    node.try_run(&format!("python3 -c \"{look}\"")).status.success()
}

/// Its bytes, its attributes and its closing go with its creation; and the program does not wait even for that.
#[test]
fn a_small_file_is_made_written_and_closed_by_one_message_that_nobody_waits_for() {
    let cluster = patient();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    // Not stopped: to a home that is silent for long all would be sent again.
    hold(&cluster, "apply:Create@1=hold");
    let program = "pause(); [put(n) for n in range(40)]; print('done')";
    assert_eq!(run(&cluster, "d", program, || {}), "done");
    assert_eq!(n2.root().join("data/d").read_dir().expect("it is there").count(), 0);
    let figure = |name: &str| n2.daemon_figures()[name].as_u64().expect("a number");
    eventually("others wait their turn", LONG, || figure("mfs_server_changes_delayed_total") > 8);
    n2.run("echo >/run/mfs/go-on");
    assert!(has_all(n2, "/mfs/n2/data/d", 40) && has_all(n2, "/data/d", 40));
    assert!(figure("mfs_server_changes_batched_total") >= 7, "{}", n2.daemon_figures());
    // Python looks for modules where it stands, by an opening and a closing.
    let counts = ["Create", "Write", "SetAttributes", "Flush", "Release"].map(|name| n1.sent(name));
    assert_eq!(counts, [40, 0, 0, 0, n1.sent("Open")], "{}", n1.mount_figures());
    assert_eq!(n1.mount_figures()["mfs_client_written_bytes_total"], 10 * 2_000 + 30 * 3_000);
}

/// As git does with each file that it checks out.
#[test]
fn who_looks_at_what_he_has_written_is_told_by_the_answer_to_its_creation() {
    let cluster = cluster(2);
    let program = "pause()
for n in range(40):
    f = os.open(str(n), os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    os.write(f, text(n)); assert os.fstat(f).st_size == len(text(n)); os.close(f)";
    run(&cluster, "d", program, || {});
    let n1 = cluster.node(1);
    assert_eq!(n1.sent("Create"), 40);
    // Some are of the directories on the way.
    assert!(n1.sent("GetAttr") < 20, "{}", n1.mount_figures());
}

/// Each pair is under way together, and as a rule done before the next.
#[test]
fn who_pauses_between_his_files_does_not_ask_for_their_directory_again() {
    let cluster = cluster(2);
    let program = "import time; pause()
for n in range(0, 80, 2): put(n); put(n + 1); time.sleep(0.03)";
    run(&cluster, "d", program, || {});
    let n1 = cluster.node(1);
    assert!(n1.sent("GetAttr") < 10, "{}", n1.mount_figures());
    assert!(has_all(cluster.node(2), "/mfs/n2/data/d", 80));
}

#[test]
fn but_he_is_refused_at_once_if_it_was_closed_meanwhile() {
    let cluster = cluster(2);
    cluster.node(1).run("mkdir /other && mount -t mfs mfs /other");
    let program = "import time; pause(); os.chmod('.', 0o777); os.setgid(100); os.setuid(1000)
for mount in 'mfs', 'other':
    os.mkdir(mount); os.chdir(mount); put(0); put(1); time.sleep(0.1)
    os.chmod(f'/{mount}/n2/data/d/{mount}', 0o500)
    print(told(put, 2), told(os.unlink, '0')); os.chdir('..')";
    assert_eq!(run(&cluster, "d", program, || {}), "EACCES EACCES\nEACCES EACCES");
}

/// The lease on a directory is given back when it is not used, and comes again with the next file.
#[test]
fn who_comes_back_to_a_directory_waits_for_the_first_file_alone() {
    let cluster = with_data(Setup::nodes(2).patient());
    let n2 = cluster.node(2);
    cluster.node(1).remount("dfsa=1", &["idle@2=skip"]);
    let program = "import time; time.sleep(3); put(0); pause(); [put(n) for n in range(1, 10)]";
    run(&cluster, "d", program, || n2.stop());
    n2.start();
    assert!(has_all(n2, "/mfs/n2/data/d", 10));
}

/// Before the creation, after it, and after the bytes that came with it.
#[test]
fn a_kill_of_the_home_at_any_step_of_it_is_not_noticed() {
    let cluster = cluster(2);
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.remount("hard", &[]);
    for point in ["apply:Create", "applied:Create", "apply:Write", "applied:Write", "reply:Create"]
    {
        n2.kill_daemon();
        n2.start_failing(&format!("{point}@5=kill"));
        eventually("n1 finds it again", LONG, || n1.try_run("ls /mfs/n2/data").status.success());
        let name = point.replace(':', "-");
        let program =
            "pause(); [put(n) for n in range(20)]; print(told(os.fsync, os.open('.', 0)))";
        std::thread::scope(|scope| {
            let running = scope.spawn(|| run(&cluster, &name, program, || {}));
            eventually("it is killed", LONG, || !n2.has_daemon());
            n2.start();
            assert_eq!(running.join().expect("it has run"), "done", "{point}");
        });
        assert!(has_all(n2, &format!("/data/{name}"), 20), "{point}");
    }
}

/// Its lease ends meanwhile, and another node makes files of two of the names: an empty one, as for a lock, is not its own.
#[test]
fn what_a_node_has_made_that_was_cut_off_comes_later_and_overwrites_nothing() {
    let cluster = with_data(Setup::nodes(3).keeping());
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    let program = "pause(); [put(n) for n in range(10)]; print('done')";
    assert_eq!(run(&cluster, "d", program, || n1.partition()), "done");
    n3.run("cd /mfs/n2/data/d && echo other >9 && touch 8");
    n1.heal();
    eventually("all has come", LONG, || n2.run("ls /data/d | wc -l") == "12");
    eventually("n1 hears of it", LONG, || {
        n1.try_run("sync /mfs/n2/data/d").stderr.contains("Input/output error")
    });
    n1.run("sync /mfs/n2/data/d");
    assert_eq!(n2.run("cd /mfs/n2/data/d && cat 8 9"), "other");
    n2.run("cd /mfs/n2/data/d && for n in 8 9; do mv $n.mfs-conflict-n1-1 $n; done");
    assert!(has_all(n2, "/data/d", 10));
}

/// The home is silent for longer than programs wait, and does it afterwards.
#[test]
fn what_was_made_unheard_is_found_again_and_not_made_twice() {
    let cluster = with_data(Setup::nodes(2).keeping());
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.remount("timeo=2", &[]);
    let program = "pause(); [put(n) for n in range(10)]; print(told(os.listdir))";
    let said = run(&cluster, "d", program, || n2.stop());
    assert!(["ETIMEDOUT", "EHOSTDOWN"].contains(&said.as_str()), "{said}");
    n2.start();
    eventually("n1 has all done", LONG, || n1.try_run("ls /mfs/n2/data/d").status.success());
    n1.run("sync /mfs/n2/data/d");
    assert!(has_all(n2, "/data/d", 10), "{}", n2.run("ls -l /data/d"));
}

/// By whatever is done next through its descriptor, and once by fsync(2) of the directory; the next program is refused itself.
#[test]
fn a_file_that_the_home_refuses_is_told_of() {
    let cluster = patient();
    let n2 = cluster.node(2);
    n2.run("mkdir /data/few && mount -t tmpfs -o nr_inodes=4 tmpfs /data/few");
    let program = "pause(); d = os.open('.', 0)
opens = [os.open(name, os.O_WRONLY | os.O_CREAT) for name in 'abc']
print(*[told(os.fstat, f) for f in opens], told(os.write, opens[2], b'x'), told(os.close, opens[2]))
print(told(os.fsync, d), told(os.fsync, d), *sorted(os.listdir()), told(os.open, 'd', os.O_WRONLY | os.O_CREAT))";
    let said = run(&cluster, "few/d", program, || {});
    assert_eq!(said, "done done ENOSPC ENOSPC ENOSPC\nENOSPC done a b ENOSPC");
}

/// Who goes on writing to a full disk hears of it himself, though he never syncs. What was lost before that, fsync(2) says:
/// of the directory if the file was made later, else of the file.
#[test]
fn a_full_disk_is_told_to_who_goes_on() {
    let cluster = cluster(2);
    cluster.node(2).run("mkdir /data/small && mount -t tmpfs -o size=64k tmpfs /data/small");
    let program = "pause(); said = [told(put, n) for n in range(200)]
lost = [str(n) for n in range(200) if said[n] == 'done' and os.stat(str(n)).st_size == 0]
heard = [told(os.fsync, os.open(name, os.O_WRONLY)) for name in lost] + [told(os.fsync, os.open('.', 0))]
print(set(said[100:]), 'ENOSPC' in heard or not lost)";
    assert_eq!(run(&cluster, "small/d", program, || {}), "{'ENOSPC'} True");
}

/// All are made later, since the home stands still meanwhile.
#[test]
fn what_finds_no_room_after_it_was_closed_is_told_by_its_directory() {
    let cluster = patient();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("mkdir /data/small && mount -t tmpfs -o size=64k tmpfs /data/small");
    run(&cluster, "small/d", "pause(); [put(n) for n in range(30)]", || n2.stop());
    n2.start();
    eventually("n1 has all done", LONG, || n1.try_run("ls /mfs/n2/data/small/d").status.success());
    assert!(n1.refused("sync /mfs/n2/data/small/d").contains("No space left on device"));
    n1.run("sync /mfs/n2/data/small/d");
}

/// What is made just before the end of a mount is not lost with it.
#[test]
fn the_end_of_a_mount_waits_for_them() {
    let cluster = patient();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    run(&cluster, "d", "pause(); [put(n) for n in range(40)]", || n2.stop());
    n1.run("umount /mfs");
    n2.start();
    eventually("all has come", LONG, || has_all(n2, "/data/d", 40));
}

/// It says the same as on the file system itself: alone, and while another node looks at whatever it makes. `LATER_SEEDS` says
/// with how many seeds (2).
#[test]
fn a_program_cannot_tell_what_is_done_later() {
    let cluster = cluster(3);
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    let seeds = std::env::var("LATER_SEEDS").map_or(2, |text| text.parse().expect("a number"));
    for seed in 0..seeds {
        let said = |node: Node<'_>, directory: String| {
            let words = ["-c", include_str!("made_later.py"), &directory, &seed.to_string(), "800"];
            let output = node.command("python3").args(words).output().expect("mfs lab exec starts");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            String::from_utf8_lossy(&output.stdout).into_owned()
        };
        let wanted = said(n2, format!("/data/local-{seed}"));
        let got = std::thread::scope(|scope| {
            let running = scope.spawn(|| said(n1, format!("/mfs/n2/data/{seed}")));
            while seed % 2 == 1 && !running.is_finished() {
                n3.try_run(&format!("ls -lR /mfs/n2/data/{seed}"));
            }
            running.join().expect("it has run")
        });
        let differing = wanted.lines().zip(got.lines()).enumerate().find(|(_, (a, b))| a != b);
        assert!(wanted == got, "seed {seed}: {differing:?}");
    }
    assert!(n1.sent("Create") > 200 && n2.daemon_figures()[UNANSWERED] == 0);
}

#[test]
fn a_rename_over_a_directory_and_the_time_of_an_empty_file_go_by_what_was_answered() {
    let program = "import time
pause()
for name in 'edED': os.mkdir(name)
f = os.open('d/f', os.O_WRONLY | os.O_CREAT); os.write(f, b'text')
print(told(os.rename, 'e', 'd')); os.close(f)
open('D/f', 'w').close(); os.stat('D/f'); os.unlink('D/f')
print(told(os.rename, 'E', 'D'))
os.mkdir('m'); f = os.open('m/stamp', os.O_WRONLY | os.O_CREAT); time.sleep(0.1); os.close(f)
print(os.stat('m/stamp').st_mtime < os.stat('m/stamp').st_ctime)";
    assert_eq!(run(&cluster(2), "order", program, || ()), "ENOTEMPTY\ndone\nTrue");
}

/// The home has made it and could not say so. Somebody finds it, and writes as many bytes.
#[test]
fn what_was_made_unheard_is_not_filled_again_over_what_others_wrote() {
    let cluster = with_data(Setup::nodes(2).keeping());
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.remount("hard", &[]);
    n2.kill_daemon();
    n2.start_failing("reply:Create=kill");
    let program =
        "pause(); f = os.open('f', os.O_WRONLY | os.O_CREAT); os.write(f, b'mine'); os.close(f)";
    n1.run("ls /mfs/n2/data");
    run(&cluster, "d", program, || {});
    eventually("it is killed", LONG, || !n2.has_daemon());
    n1.partition();
    n2.start();
    n2.run("cd /data/d && grep -q mine f && printf ours >f");
    n1.heal();
    let synced = n1.try_run("sync /mfs/n2/data/d");
    assert_eq!(n2.run("cd /data/d && grep -H . f*"), "f:ours\nf.mfs-conflict-n1-1:mine");
    assert!(synced.stderr.contains("Input/output error"), "{synced:?}");
}

/// As sed(1), git(1) and Python put files into their places; stdio looks at a new file first, which has it made.
#[test]
fn who_comes_back_to_a_new_file_by_its_name_finds_it_whole_without_a_lookup() {
    let cluster = cluster(2);
    let program = "pause()
for n in range(200):
    f = os.open('new', os.O_WRONLY | os.O_CREAT | os.O_EXCL)
    if n % 2: os.fstat(f)
    os.write(f, text(n)); os.close(f); os.rename('new', str(n))
    assert os.stat(str(n)).st_size == len(text(n))";
    run(&cluster, "d", program, || {});
    let (n1, figures) = (cluster.node(1), cluster.node(1).mount_figures());
    let recalls = figures["mfs_client_recalls_received_total"].as_u64().expect("a count");
    assert!(n1.sent("Lookup") < 50 && recalls < 50, "{figures}");
}

/// As unzip(1) sets the times of each. What the answer to its creation has told holds no longer than until another changes it.
#[test]
fn so_does_who_has_set_its_attributes() {
    let cluster = cluster(2);
    let program = "import time
for n in range(200): put(n); time.sleep(0.01 * (n % 2)); assert os.stat(str(n)).st_mtime == n
pause(); print({os.stat(str(n)).st_mode & 0o777 for n in range(200)})";
    let modes = run(&cluster, "d", program, || {
        let n1 = cluster.node(1);
        assert!(n1.sent("Lookup") + n1.sent("ReadDir") < 30, "{}", n1.mount_figures());
        cluster.node(2).run("chmod 7 /mfs/n2/data/d/*");
    });
    assert_eq!(modes, "{7}");
}

/// The home answers all else, as when one of its disks stands still.
#[test]
fn who_waits_for_a_creation_that_is_held_up_has_his_time_limit_and_it_is_made_all_the_same() {
    let cluster = patient();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    hold(&cluster, "apply:Create@1=hold");
    n1.run("mkdir /mfs/n2/data/after-the-grace-period");
    n1.remount("timeo=3", &[]);
    let program = "import signal; signal.alarm(40)
f = os.open('f', os.O_WRONLY | os.O_CREAT); os.write(f, b'text')
said = told(os.fstat, f), told(os.stat, 'f'); pause(); print(*said)";
    let said = run(&cluster, "d", program, || drop(n2.run("echo >/run/mfs/go-on")));
    assert_eq!(said, "ETIMEDOUT ETIMEDOUT");
    assert_eq!(n2.run("cat /mfs/n2/data/d/f"), "text");
}

/// Else a machine that fails then would leave an empty file in the place of a whole one.
#[test]
fn a_closed_file_replaces_another_only_when_its_home_has_its_bytes() {
    let cluster = cluster(2);
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    hold(&cluster, "apply:Write@1=hold");
    n2.run("echo old >/data/f");
    // The question for the figures is one of them.
    let waits = || n1.mount_figures()["mfs_mount_requests_waiting"].as_u64() >= Some(3);
    std::thread::scope(|scope| {
        scope.spawn(|| n1.run("cd /mfs/n2/data && python3 -c \"import os; open('g', 'w').write('new'); os.rename('g', 'f')\""));
        eventually("the close and the rename wait", LONG, || {
            n1.sent("Write") > 0 && (waits() || n1.sent("Rename") > 0)
        });
        let meanwhile = (n1.sent("Rename"), n2.run("cat /data/f"));
        n2.run("echo >/run/mfs/go-on");
        assert_eq!(meanwhile, (0, "old".to_owned()));
    });
    assert_eq!(n2.run("cat /data/f"), "new");
}

/// Has `driver` call `make` 300 times, which looks at its new file at once. Made later, each would be waited for all the same, and
/// take eight requests of the kernel in place of six.
fn are_made_at_once(driver: &str) {
    let cluster = cluster(2);
    let make = "def make(n):
    f = os.open(str(n), os.O_WRONLY | os.O_CREAT | os.O_EXCL)
    os.fstat(f); os.write(f, text(n)); os.close(f)";
    run(&cluster, "d", &format!("{make}\n{driver}"), || {});
    let figures = cluster.node(1).mount_figures();
    let requests = figures["mfs_mount_requests_total"].as_u64().expect("a count");
    assert!(requests < 7 * 300, "{figures}");
}

#[test]
fn the_files_of_who_looks_at_each_at_once_are_not_made_later() {
    are_made_at_once("pause()\nfor n in range(300): make(n)");
}

#[test]
fn nor_are_those_of_two_who_do_so_in_turns() {
    are_made_at_once(
        "from concurrent.futures import ThreadPoolExecutor
pause(); threads = [ThreadPoolExecutor(1), ThreadPoolExecutor(1)]
for n in range(300): threads[n % 2].submit(make, n).result()",
    );
}

/// As pip does with each that it compiles.
#[test]
fn a_file_that_was_written_and_renamed_is_looked_at_without_a_message() {
    let cluster = cluster(2);
    let program = "pause()
for n in range(100):
    with open('new', 'wb') as file: file.write(text(n))
    os.rename('new', str(n)); assert os.stat(str(n)).st_size == len(text(n))";
    run(&cluster, "d", program, || {});
    let n1 = cluster.node(1);
    assert_eq!(n1.sent("Rename"), 100);
    assert!(n1.sent("GetAttr") + n1.sent("Lookup") < 40, "{}", n1.mount_figures());
}

/// Else a call would wait for a silent home twice, each time as long as `timeo=` says.
#[test]
fn a_lookup_is_sent_though_the_writes_of_its_file_are_not_answered() {
    let cluster = Setup::nodes(2).mounted("hard").mfs_only().up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    // The first one, of no bytes, goes with the creation.
    hold(&cluster, "apply:Write@2=hold");
    let program = "import threading
f = os.open('new', os.O_WRONLY | os.O_CREAT | os.O_EXCL); os.fstat(f); os.write(f, text(1))
renaming = threading.Thread(target=os.rename, args=('new', 'old')); renaming.start()
pause(); renaming.join(); print(os.stat('old').st_size)";
    let before = n1.sent("Lookup");
    let size = run(&cluster, "d", program, || {
        eventually("it is looked up", LONG, || n1.sent("Lookup") > before);
        assert_eq!(n2.path("/data/d/new").metadata().expect("it is there").len(), 0);
        n2.run("echo >/run/mfs/go-on");
    });
    assert_eq!(size, "2000");
}
