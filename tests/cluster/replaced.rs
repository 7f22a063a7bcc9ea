//! Names that another node replaces while they are used. The kernel tries a system call once more after ESTALE, and tells the
//! program of a second one: on one machine there is none.

use std::process::{Child, Stdio};
use std::time::Duration;

use mfs_tests::{Node, Setup, eventually};

const LONG: Duration = Duration::from_secs(60);

/// Each argument but the first is a process that does the things it names, in directories of n3: so many times, or with 0 until it is
/// told to stop. They say what else than ENOENT and its like they were told, and what has never succeeded.
const HANDS: &str = r#"
import ctypes, errno, itertools, os, random, sys, time
os.chdir("/mfs/n3/data")
os.umask(0)
libc = ctypes.CDLL(None, use_errno=True)
def call(result):
    if result: raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
name = lambda last="ab": "%s/%s" % (random.choice("pq"), random.choice(last))
own = lambda: "r/%s-%d" % (os.uname().nodename, os.getpid())
pause = lambda: time.sleep(random.random() * 0.004)

def replace(): open(own(), "a").close(); pause(); os.rename(own(), name())
def move(): pause(); os.rename(name(), name())
def swap(): pause(); call(libc.renameat2(-100, b"p", -100, b"q", 2))
def remake():
    try: os.rmdir("p/d")
    except OSError: pass
    os.mkdir("p/d"); pause()

def read(): open(name()).close()
def write(): open(name(), "r+").close()
def access(): call(libc.access(name().encode(), os.R_OK))
def label(): os.setxattr(name(), "user.a", b"1")
def ask(): os.getxattr(name(), "user.a")
def link(): os.link(name(), own()); os.unlink(own())
def follow(): open(name("s")).close()
def make(): os.mkdir(new := name([str(turn)])); os.rmdir(new)
def enter(): open(own(), "a").close(); os.rename(own(), new := "p/d/%d" % os.getpid()); os.unlink(new); pause(); pause()

turns = int(sys.argv[1])
for kinds in sys.argv[2:]:
    if os.fork() == 0:
        random.seed()
        undone = set(kinds.split(","))
        if turns: os.setgid(1000); os.setuid(1000)
        for turn in range(turns) if turns else itertools.count():
            if os.path.exists("/tmp/done"): break
            kind = random.choice(kinds.split(","))
            try: globals()[kind](); undone.discard(kind)
            except OSError as error:
                # A directory that begins to move is a limit (docs/SEMANTICS.md).
                begins = error.errno == errno.ESTALE and kind in ("follow", "make") and turn < 20
                if error.errno not in (errno.ENOENT, errno.EEXIST, errno.ENODATA) and not begins: print(kind, error, flush=True)
        if undone: print("never done:", undone, flush=True)
        os._exit(0)
sys.exit(any([os.wait()[1] for _ in sys.argv[2:]]))
"#;

fn begin(node: Node<'_>, turns: u32, hands: &[&str]) -> Child {
    let mut command = node.command("python3");
    command.args(["-c", HANDS, &turns.to_string()]).args(hands);
    command.stdout(Stdio::piped()).spawn().expect("mfs lab exec starts")
}

fn said(hands: Child) -> String {
    let ended = hands.wait_with_output().expect("it is a child");
    assert!(ended.status.success());
    String::from_utf8(ended.stdout).expect("text")
}

/// What the `users` on n2, who own nothing, are told while root does the `changes` on n1.
fn told(changes: &[&str], turns: u32, users: &[&str]) -> String {
    let cluster = Setup::nodes(3).up();
    let home = cluster.node(3);
    home.run(
        "cd /data && umask 0 && mkdir p q r && touch p/a p/b q/a q/b && ln -s a p/s && ln -s a q/s",
    );
    let look = || home.run("stat -c %z /data/p");
    let (before, changing) = (look(), begin(cluster.node(1), 0, changes));
    eventually("names are being changed", LONG, || look() != before);
    let users = said(begin(cluster.node(2), turns, users));
    cluster.node(1).run("touch /tmp/done");
    users + &said(changing)
}

/// The kernel asks for the attributes of his file, then for its access control list, and then for what he wants.
#[test]
fn who_does_not_own_a_file_that_is_being_replaced_is_not_told_estale() {
    let users = ["read", "write", "access", "label,ask"];
    assert_eq!(told(&["replace", "replace", "move"], 200, &users), "");
}

/// The kernel would take ESTALE for a refusal (proc_sys_fs(5), `protected_hardlinks`).
#[test]
#[ignore = "make test-long"]
fn nor_is_he_refused_a_link_to_it() {
    assert_eq!(told(&["replace", "replace", "replace"], 120, &["link", "link", "link"]), "");
}

#[test]
#[ignore = "make test-long"]
fn nor_is_he_told_estale_in_directories_that_keep_changing_places() {
    assert_eq!(told(&["swap", "swap"], 180, &["follow", "follow", "follow", "make"]), "");
}

#[test]
#[ignore = "make test-long"]
fn nor_in_one_that_is_removed_and_made_again() {
    assert_eq!(told(&["remake", "remake"], 150, &["enter", "enter", "enter"]), "");
}

/// It has no name in doubt when the mount takes the question, and has one a moment later.
#[test]
fn a_file_that_moves_while_it_is_looked_at_a_second_time_is_shown() {
    let cluster = Setup::nodes(2).patient().up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("cd /data && mkdir d && echo 1 >d/a && echo 22 >d/b && echo 333 >d/c");
    n1.run("mkfifo /run/mfs/go-on");
    n1.remount("dfsa=1", &["undoubted:Again=hold"]);
    // He has missed a file, as far as the mount can tell in this very call. If it sends him back he finds the next one.
    let program = "import os
os.chdir('/mfs/n2/data/d')
gone = os.open('a', os.O_PATH)
os.system('rm a')
try: os.fstat(gone)
except OSError: print(os.stat('b').st_size)";
    let mut looks = n1.command("python3");
    let looks = looks.args(["-c", program]).stdout(Stdio::piped()).spawn().unwrap();
    eventually("he asks", LONG, || n1.run("cat /run/mfs/mfs-fuse.log").contains("point undoubted"));
    n1.run("ls -l /mfs/n2/data/d && stat /mfs/n2/data/d/b");
    n2.run("cd /mfs/n2/data/d && mv b e && mv c b");
    n1.run("echo >/run/mfs/go-on");
    assert_eq!(said(looks), "3\n");
}
