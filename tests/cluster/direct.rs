//! What a mount changes of its own node's files by itself (dfsa=1): without a message, and seen by others at once.

use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};

/// Changes names, modes and contents in a directory for a while, as fast as it can.
const CHANGE: &str = "
import os, random, sys, time
os.chdir(sys.argv[1])
names, end = ['f%d' % n for n in range(6)], time.time() + 0.3
def make(name): os.close(os.open(name, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o644))
def write(name):
    with open(name, 'w') as file: file.write('x' * random.randrange(5000))
while time.time() < end:
    one, other = random.sample(names, 2)
    change = random.choice([
        lambda: make(one), lambda: write(one), lambda: os.rename(one, other), lambda: os.unlink(one),
        lambda: os.link(one, other), lambda: os.chmod(one, random.choice([0o600, 0o644, 0o755])),
        lambda: os.symlink('elsewhere', one), lambda: os.utime(one, (1, random.randrange(10**9)), follow_symlinks=False)])
    try: change()
    except (FileExistsError, FileNotFoundError): pass
";

/// Looks at everything there now and then: what is looked at all the time is changed through mfsd.
const LOOK: &str = "
import os, random, sys, time
os.chdir(sys.argv[1])
end = time.time() + 0.3
while time.time() < end:
    for name in os.listdir('.') + ['f1', 'f2']:
        try: os.lstat(name); open(name).read()
        except OSError: pass
    time.sleep(random.random() / 50)
";

/// The root of a node is one. Its files are opened at mfsd (`unpassed`).
const OVERLAY: &str = "/var/tmp/d";

const SHOW: &str = "find . -printf '%P %y %m %n %s %T@ %l\\n' | sort";

fn python(node: Node<'_>, program: &str, directory: &str) -> std::process::Child {
    let python = node.command("python3").args(["-c", program, directory]).spawn();
    python.expect("mfs lab exec starts")
}

/// How many changes a mount has asked mfsd for.
fn asked(node: Node<'_>) -> u64 {
    let sent = &node.mount_figures()["mfs_client_requests_sent_total"];
    let changes = ["Create", "Unlink", "Rename", "Link", "SetAttributes", "MakeSymlink"];
    changes.iter().filter_map(|operation| sent[*operation].as_u64()).sum()
}

fn made_here(node: Node<'_>) -> u64 {
    let done = &node.mount_figures()["mfs_mount_direct_operations_total"];
    ["Unlink", "RemoveDir", "Rename"].iter().filter_map(|operation| done[*operation].as_u64()).sum()
}

/// As soon as mfsd knows who may remember something from before.
pub(super) fn with_consent() -> Cluster {
    with_consent_in("/data/d")
}

fn with_consent_in(directory: &str) -> Cluster {
    let cluster = Setup::nodes(3).up();
    let n2 = cluster.node(2);
    n2.run(&format!("mkdir {directory}"));
    eventually("files are changed directly", Duration::from_secs(60), || {
        n2.run(&format!("cd /mfs/n2{directory} && mkdir x && rmdir x"));
        made_here(n2) > 0
    });
    cluster
}

#[test]
fn what_nobody_else_remembers_is_changed_without_a_message() {
    let cluster = with_consent();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let before = asked(n2);
    let line = "cd /mfs/n2/data/d && for i in $(seq 40); do
        echo text >a && ln -s a l && chmod 600 a && mv a b && ln b c && rm b c l; done";
    n2.run(line);
    assert_eq!(asked(n2), before, "{}", n2.mount_figures());
    // Now somebody does, and is asked to forget it.
    n1.run("ls -l /mfs/n2/data/d");
    n2.run("touch /mfs/n2/data/d/new");
    assert_eq!(asked(n2), before + 1, "{}", n2.mount_figures());
    assert_eq!(n1.run("ls /mfs/n2/data/d"), "new");
}

#[test]
fn so_are_many_directories_in_a_row_but_not_those_that_are_filled() {
    let cluster = with_consent();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let direct = || n2.mount_figures()["mfs_mount_direct_operations_total"]["MakeDir"].as_u64();
    let filled = "import os
for n in range(20): os.mkdir(f'f{n}'); open(f'f{n}/file', 'x').close()";
    n2.run(&format!("cd /mfs/n2/data/d && chmod 2777 . && chgrp 7 . && python3 -c \"{filled}\""));
    assert_eq!(direct().unwrap_or(0), 0);
    let many = "import os
os.chdir('/mfs/n2/data/d'); os.setuid(1000); os.umask(0o027)
def make(names):
    for name in names: links = os.stat('.').st_nlink; os.mkdir(str(name)); assert os.stat('.').st_nlink == links + 1
make(range(40)); print('begun', flush=True); input(); make(['last'])";
    n2.run_paused(many, &[], || {
        assert!(direct() > Some(20), "{}", n2.mount_figures());
        // From now on another remembers the names, and is asked to forget them.
        assert_eq!(n1.run("cd /mfs/n2/data/d && ls | wc -l; test ! -e last"), "60");
    });
    let shown = n1.run("cd /mfs/n2/data/d && stat -c '%a %u %g' [0-9]* last | uniq -c | xargs");
    assert_eq!(shown, "41 2750 1000 7");
}

#[test]
fn a_program_is_made_without_a_message_and_runs_nowhere_until_it_is_closed() {
    let cluster = with_consent();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let before = asked(n2);
    n2.run("cd /mfs/n2/data/d && for i in $(seq 20); do cp /bin/true $i && ./$i || exit; done");
    assert_eq!(asked(n2), before, "{}", n2.mount_figures());
    let program = "import os
f = os.open('/mfs/n2/data/d/new', os.O_CREAT | os.O_WRONLY, 0o755)
os.write(f, open('/bin/true', 'rb').read()); print('begun', flush=True); input()";
    n2.run_paused(program, &[], || {
        for node in [n1, n2] {
            let said = node.refused("/mfs/n2/data/d/new");
            assert!(said.contains("Text file busy"), "{said}");
        }
    });
    n1.run("/mfs/n2/data/d/new");
}

#[test]
fn who_lists_files_that_local_processes_change_has_none_of_them_looked_at() {
    let cluster = with_consent();
    let n2 = cluster.node(2);
    let looks = || n2.mount_figures()["mfs_mount_direct_operations_total"]["Lookup"].as_u64();
    n2.run("cd /data/d && touch $(seq 30)");
    let before = looks().unwrap_or(0);
    let program = "import os
for turn in range(300):
    for name in os.listdir('/data/d'): os.utime('/data/d/' + name)
    open('/data/d/new', 'x').close(); assert len(os.listdir('.')) == 31; os.unlink('/data/d/new')";
    n2.run(&format!("cd /mfs/n2/data/d && python3 -c \"{program}\""));
    assert!(looks().unwrap_or(0) < before + 1_000, "{}", n2.mount_figures());
}

/// Nobody serves `m`, and the listing begins after the dots. The kernel wants attributes with a later page only if a name of the directory was looked up meanwhile.
#[test]
fn a_listing_ends_although_one_of_its_pages_begins_with_a_mount_that_hangs() {
    let cluster = Setup::nodes(2).mounted("dfsa=1,timeo=2").up();
    let program = "import ctypes, os, threading
libc, page, listed = ctypes.CDLL(None), ctypes.create_string_buffer(4096), []
os.makedirs('/data/d/m')
device = os.open('/dev/fuse', os.O_RDWR)
assert libc.mount(b'none', b'/data/d/m', b'fuse', 0, b'fd=%d,rootmode=40000,user_id=0,group_id=0' % device) == 0
open('/data/d/f', 'x').close()
directory = os.open('/mfs/n2/data/d', os.O_RDONLY)
os.stat('f', dir_fd=directory); os.unlink('/data/d/f'); os.lseek(directory, 2, os.SEEK_SET)
def read():
    while libc.getdents64(directory, page, 4096) > 0: listed.append(page.raw)
reader = threading.Thread(target=read); reader.start(); reader.join(60)
waits = reader.is_alive()
os.close(device)
assert not waits and any(b'm' + bytes(1) in raw[19:] for raw in listed)";
    cluster.node(2).run(&format!("python3 -c \"{program}\""));
}

#[test]
fn files_of_an_overlay_are_changed_without_a_message_and_leave_nothing_open() {
    let cluster = with_consent_in(OVERLAY);
    let n2 = cluster.node(2);
    let run = |line: &str| n2.run(&format!("cd /mfs/n2{OVERLAY} && {line}"));
    n2.run(&format!("cd {OVERLAY} && for i in $(seq 30); do echo $i >guarded$i; done"));
    let open = || n2.run("ls -l /proc/[0-9]*/fd 2>/dev/null | grep -c /guarded; true");
    eventually("mfsd lets them be opened unasked", Duration::from_secs(60), || {
        run("for i in $(seq 30); do : <guarded$i; done");
        open() != "0"
    });
    let before = asked(n2);
    run(
        "for i in $(seq 30); do chmod 600 guarded$i && mv guarded$i guarded && rm guarded || exit; done",
    );
    assert!(asked(n2) < before + 30, "{}", n2.mount_figures());
    eventually("their blocks are free", Duration::from_secs(60), || open() == "0");
    // mfsd hears that a program is closed when it is made one.
    let before = asked(n2);
    run(": >program && sleep 0.1 && chmod 755 program");
    assert_eq!(asked(n2), before + 2, "{}", n2.mount_figures());
    // What is kept back of a file goes with it.
    let line = "exec 3>a; echo one >&3; chmod 640 a; mv a b; echo two >&3; stat -c %a b; cat b";
    assert_eq!(run(line), "640\none\ntwo");
}

/// The attributes of a directory may be leased without its names.
#[test]
fn a_name_that_was_made_directly_does_not_outlast_its_renaming() {
    let cluster = with_consent();
    let line = "m=/mfs/n2/data/d; cd /data/d; touch keep; sleep 1.2; ls -l $m; touch other; sleep 1.2
        stat $(yes $m | sed 200q); sleep 0.2; echo old >$m/log; mv log log.1; sleep 1.2; ls -l $m; ls -l $m
        echo new >$m/log";
    cluster.node(2).run(line);
    assert_eq!(cluster.node(2).run("cd /data/d; cat log.1 log"), "old\nnew");
}

#[test]
fn a_file_that_is_there_is_written_without_a_message() {
    let cluster = with_consent();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let opens = || n2.mount_figures()["mfs_client_requests_sent_total"]["Open"].as_u64();
    let before = opens().unwrap_or(0);
    // Listed, its attributes are remembered.
    n2.run(
        "cd /mfs/n2/data/d && : >f && for i in $(seq 40); do
        ls -l && echo a >f && { echo b; chmod 600 f; echo c; [ $(stat -c %s f) = 6 ]; } >>f || exit; done",
    );
    assert!(opens().unwrap_or(0) < before + 10, "{}", n2.mount_figures());
    for text in ["one", "three", "x"] {
        n2.run(&format!("printf {text} >/mfs/n2/data/d/f"));
        assert_eq!(
            n1.run("cd /mfs/n2/data/d; stat -c %s f; cat f"),
            format!("{}\n{text}", text.len())
        );
    }
}

#[test]
fn a_file_that_is_written_so_has_its_capabilities_until_then() {
    let cluster = with_consent();
    let line = "setfattr -n security.capability -v 0x0100000200200000000000000000000000000000 f
        has() { getfattr -n security.capability f 2>&1 | grep -c =; }; exec 3>>f; has; echo >&3; has; true";
    assert_eq!(cluster.node(2).run(&format!("cd /mfs/n2/data/d; : >f; {line}")), "1\n0");
}

/// Who has a pid namespace of its own, as a job, has its locks taken by mfsd, which opens the file only then.
#[test]
fn a_file_that_has_lost_its_mode_is_locked_through_what_is_open() {
    let cluster = with_consent();
    cluster.node(2).run(
        "cd /mfs/n2/data/d && : >f && chown 7 f && unshare -fp setpriv --reuid 7 sh -c 'exec 3<>f; chmod 0 f; flock 3'",
    );
}

/// Who runs it may hold no lease on it.
#[test]
fn a_program_that_has_lost_its_mode_is_not_written_while_it_runs() {
    let cluster = with_consent();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("cp /bin/sleep /data/d/sleep");
    let pid = n1.run("/mfs/n2/data/d/sleep 600 >/dev/null 2>&1 & echo $!");
    eventually("it sleeps", Duration::from_secs(60), || {
        n1.run(&format!("cat /proc/{pid}/wchan")).contains("nanosleep")
    });
    // A local writer takes all leases away.
    n2.run("chmod -x /mfs/n2/data/d/sleep; : >>/data/d/sleep; sleep 1");
    let said = n2.run("(: >/mfs/n2/data/d/sleep) 2>&1; true");
    n1.run(&format!("kill {pid}"));
    assert!(said.contains("busy"), "{said}");
}

/// However both meet: what others remember when it is over is what is there.
#[test]
#[ignore = "make test-long"]
fn what_others_look_at_meanwhile_is_not_old_afterwards() {
    change_and_look("/data/d", 15);
}

#[test]
#[ignore = "make test-long"]
fn nor_is_it_on_an_overlay() {
    change_and_look(OVERLAY, 8);
}

fn change_and_look(directory: &str, rounds: u32) {
    let (cluster, mounted) = (with_consent_in(directory), format!("/mfs/n2{directory}"));
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    let before = made_here(n2);
    for _ in 0..rounds {
        let looking = [n1, n3].map(|node| python(node, LOOK, &mounted));
        let changing = python(n2, CHANGE, &mounted);
        for mut child in looking.into_iter().chain([changing]) {
            assert!(child.wait().expect("it is a child").success());
        }
        let there = n2.run(&format!("cd {directory} && {SHOW}"));
        for node in [n1, n3, n2] {
            assert_eq!(node.run(&format!("cd {mounted} && {SHOW}")), there);
        }
    }
    assert!(made_here(n2) > before, "mfsd was asked for all: {}", n2.mount_figures());
}

/// A daemon that was killed has left claims of others, and the next one does not know them yet.
#[test]
fn a_restart_of_mfsd_leaves_nobody_with_what_was_before() {
    let cluster = with_consent();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    for round in 0..4 {
        let name = format!("/mfs/n2/data/d/r{round}");
        n2.run(&format!("echo {round} >{name}"));
        assert_eq!(
            n1.run(&format!("cat {name}; ls /mfs/n2/data/d | wc -l")),
            format!("{round}\n1")
        );
        n2.kill_daemon();
        if round % 2 == 0 {
            n2.start();
        }
        let mut removing = n2.command("rm").arg(&name).spawn().expect("mfs lab exec starts");
        if round % 2 == 1 {
            n2.start();
        }
        assert!(removing.wait().expect("it is a child").success());
        assert_eq!(n1.run("ls /mfs/n2/data/d"), "");
        n1.refused(&format!("cat {name}"));
    }
}

/// The direct access begins anew when mfsd has other settings; what is open was opened by the old one.
#[test]
fn new_settings_of_mfsd_take_nothing_from_the_mount() {
    use std::io::Write;
    let cluster = with_consent();
    let n2 = cluster.node(2);
    // The lock by which mfsd knows that the mount is there.
    let locks = "cat /proc/$(pidof mount.mfs)/fdinfo/* | grep -c \"POSIX .*:$(stat -c %i /run/mfs/consent) \"";
    assert_eq!(n2.try_run(locks).stdout, "1\n");
    let mut writer = n2.command("sh");
    let writer =
        writer.args(["-c", "exec >/mfs/n2/data/d/open; echo begun; read line; echo $line"]);
    let mut writer =
        writer.stdin(std::process::Stdio::piped()).spawn().expect("mfs lab exec starts");
    eventually("it is written", Duration::from_secs(60), || {
        n2.try_run("grep begun /data/d/open").status.success()
    });
    n2.run("mkdir -p /etc/mfs && printf '[export]\\nhidden = [\"/data/hidden\"]\\n' >>/etc/mfs/mfsd.toml");
    n2.kill_daemon();
    n2.start();
    eventually("files are changed directly again", Duration::from_secs(60), || {
        let before = made_here(n2);
        n2.run("touch /mfs/n2/data/d/x && rm /mfs/n2/data/d/x");
        made_here(n2) > before
    });
    writer.stdin.take().expect("it is piped").write_all(b"ended\n").expect("it reads");
    assert!(writer.wait().expect("it is a child").success());
    assert_eq!(n2.run("cat /data/d/open"), "begun\nended");
    assert_eq!(n2.try_run(locks).stdout, "1\n");
}

/// For each line that it reads: works in a directory for a while, and says what did not work.
const WORK: &str = "
import os, sys
here = sys.argv[1]
if sys.argv[2] == 'inside': os.chdir(here); here = '.'
name = here + '/' + os.uname().nodename + sys.argv[2]
def make(flag): os.close(os.open(name, os.O_WRONLY | os.O_CREAT | flag, 0o644))
def do(call, *words):
    try: call(*words)
    except OSError as error: told.append((call.__name__, error.strerror))
os.stat(here)
print('begun', flush=True)
for line in sys.stdin:
    told = []
    for _ in range(20):
        do(os.stat, here); do(make, os.O_EXCL); do(make, os.O_APPEND); do(os.stat, name)
        do(os.rename, name, name + 'x'); do(os.link, name + 'x', name); do(os.unlink, name)
        do(os.unlink, name + 'x'); do(os.mkdir, name); do(os.listdir, name); do(os.rmdir, name)
    print(told, flush=True)
";

/// Who comes by a path, and who stands in a directory, on the node itself and elsewhere: what they do first they ask for
/// while there is no mfsd.
#[test]
#[ignore = "make test-long"]
fn who_works_in_a_tree_does_not_notice_that_its_mfsd_has_new_settings() {
    use std::io::{BufRead, BufReader, Write};
    let cluster = with_consent();
    let n2 = cluster.node(2);
    let ways = [(1, "outside"), (1, "inside"), (2, "outside"), (2, "inside")];
    let mut workers = ways.map(|(node, way)| {
        let mut python = cluster.node(node).command("python3");
        let python = python.args(["-c", WORK, "/mfs/n2/data/d", way]);
        let python = python.stdin(std::process::Stdio::piped());
        let python = python.stdout(std::process::Stdio::piped());
        let mut child = python.spawn().expect("mfs lab exec starts");
        let said = BufReader::new(child.stdout.take().expect("it is piped"));
        let tell = child.stdin.take().expect("it is piped");
        (child, tell, said.lines().map(|line| line.expect("text")))
    });
    for (_, _, said) in &mut workers {
        assert_eq!(said.next().as_deref(), Some("begun"));
    }
    for round in 0..3 {
        n2.run(&format!(
            "mkdir -p /etc/mfs && printf '[export]\nhidden = [\"/data/{round}\"]\n' >/etc/mfs/mfsd.toml"
        ));
        n2.kill_daemon();
        for (_, tell, _) in &mut workers {
            tell.write_all(b"\n").expect("it reads");
        }
        n2.start();
        for ((_, _, said), way) in workers.iter_mut().zip(ways) {
            assert_eq!(said.next().as_deref(), Some("[]"), "{way:?}");
        }
    }
    for (mut child, tell, _) in workers {
        drop(tell);
        assert!(child.wait().expect("it is a child").success());
    }
}

/// The direct access answers without mfsd, so also while that comes back with other ids.
#[test]
fn a_directory_that_was_found_just_before_new_settings_takes_names() {
    let cluster = with_consent();
    let n2 = cluster.node(2);
    n2.run("mkdir -p /etc/mfs /data/e && mkfifo /run/mfs/go-on");
    n2.run("umount /mfs && MFS_FAIL=found@2=hold mount /mfs");
    let late = ["-C", "/mfs/n2/data/d", "mkdir", "late"];
    let mut late = n2.command("env").args(late).spawn().expect("mfs lab exec starts");
    eventually("it is found by its old id", Duration::from_secs(60), || {
        n2.run("cat /run/mfs/mfs-fuse.log").contains("fail point found")
    });
    n2.run("printf '[export]\nhidden = [\"/data/hidden\"]\n' >/etc/mfs/mfsd.toml");
    n2.kill_daemon();
    n2.start();
    n2.run("mkdir /mfs/n2/data/e/x && echo >/run/mfs/go-on");
    assert!(late.wait().expect("it is a child").success());
    assert_eq!(n2.run("ls /data/d"), "late");
}
