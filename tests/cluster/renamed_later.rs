//! Files that are renamed after their programs were answered (`local = "mfs-only"`): what becomes of that when the home does not
//! answer, is killed, refuses, or has let others in meanwhile.

use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};

use crate::made_later::hold;

const LONG: Duration = Duration::from_secs(60);

/// Has all that a renaming in `d` and `e` needs.
const BASE: &str = "import os; os.chdir('/mfs/n2/data')
def look(): [os.stat(f'{d}/{name}') for d in 'de' for name in os.listdir(d)]
def pause(): print('begun', flush=True); input()
def said(call, *words):
    try: call(*words)
    except OSError as error: return error.strerror
";

/// Files 1 to 4 in /data/d of n2, which say their names, and an empty /data/e.
fn filled(setup: Setup) -> Cluster {
    let cluster = setup.mfs_only().keeping().up();
    cluster.node(2).run("mkdir /data/d /data/e && for n in 1 2 3 4; do echo $n >/data/d/$n; done");
    cluster
}

/// All files with what they say, below this way to /data.
fn shown(node: Node<'_>, top: &str) -> String {
    node.run(&format!("cd {top} && grep -r . d e | sort | xargs"))
}

#[test]
fn who_renames_does_not_wait_and_it_is_done_though_the_home_is_killed() {
    let cluster = filled(Setup::nodes(2).patient());
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let program = format!(
        "{BASE}look(); f = os.open('e/new', os.O_WRONLY | os.O_CREAT); os.stat('e/new'); pause()
os.write(f, b'saved'); os.close(f)
for old, new in [('d/1', 'd/5'), ('d/2', 'e/2'), ('d/3', 'd/4'), ('e/new', 'e/saved')]: os.rename(old, new)
print(said(os.rename, 'd/1', 'd/6'))"
    );
    assert_eq!(n1.run_paused(&program, &[], || n2.stop()), "No such file or directory");
    assert!(n2.path("/data/d/1").exists());
    n2.kill_daemon();
    n2.start();
    assert_eq!(shown(n2, "/mfs/n2/data"), "d/4:3 d/5:1 e/2:2 e/saved:saved");
    n1.run("sync /mfs/n2/data/d /mfs/n2/data/e");
}

#[test]
fn the_bytes_of_a_file_are_at_home_before_it_replaces_another() {
    let cluster = filled(Setup::nodes(2).patient());
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    hold(&cluster, "apply:Write@1=hold");
    let program = format!(
        "{BASE}look(); f = os.open('d/2', os.O_WRONLY)
os.write(f, b'new'); os.rename('d/2', 'd/1'); os.close(f); pause()"
    );
    n1.run_paused(&program, &[], || {
        eventually("its bytes are on their way", LONG, || n1.sent("Write") > 0);
        n1.run("sleep 0.1"); // longer than a batch waits
        let meanwhile = (n1.sent("Rename"), n2.run("cat /data/d/1"));
        n2.run("echo >/run/mfs/go-on");
        assert_eq!(meanwhile, (0, "1".to_owned()));
    });
    assert_eq!(n2.run("cat /mfs/n2/data/d/1"), "new");
}

#[test]
fn a_late_renaming_moves_and_replaces_nothing_that_others_have_made() {
    let cluster = filled(Setup::nodes(2));
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("cd /data && for n in 5 6; do echo $n >d/$n; done");
    n1.remount("timeo=2", &["idle=skip"]);
    let program = format!(
        "{BASE}look(); pause()
for old, new in [('d/1', 'e/1'), ('d/2', 'e/2'), ('d/3', 'd/4'), ('d/5', 'd/6')]: os.rename(old, new)
print(said(os.listdir, 'e') is not None)"
    );
    assert_eq!(n1.run_paused(&program, &[], || n1.partition()), "True", "who looks is told");
    n2.run("cd /mfs/n2/data && echo other >new && mv new d/1 && echo taken >e/2 && echo rewritten >d/4");
    n1.heal();
    let all = "d/1:other d/2:2 d/3:3 d/4:rewritten d/6:5 e/2:taken";
    eventually("the one that nobody has met is done", LONG, || shown(n2, "/data") == all);
    eventually("n1 is back", LONG, || {
        n1.try_run("ls /mfs/n2/data/d /mfs/n2/data/e").status.success()
    });
    for directory in ["d", "e"] {
        let synced = n1.refused(&format!("sync /mfs/n2/data/{directory}"));
        assert!(synced.contains("Input/output error"), "{synced}");
    }
    assert_eq!(shown(n1, "/mfs/n2/data"), all);
}

#[test]
fn a_refused_renaming_is_told_once_and_the_file_has_its_old_name() {
    let cluster = filled(Setup::nodes(2));
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("chattr +i /data/d/1");
    let program = format!(
        "{BASE}look(); d = os.open('d', os.O_RDONLY)
print([said(os.rename, 'd/1', 'd/2'), said(os.fsync, d), said(os.fsync, d)], [open(name).read() for name in ['d/1', 'd/2']])"
    );
    let ran = n1.try_run(&format!("python3 -c \"{program}\""));
    // First: nobody could remove the laboratory.
    n2.run("chattr -i /data/d/1");
    let told = "[None, 'Operation not permitted', None] ['1\\n', '2\\n']\n";
    assert_eq!(ran.stdout, told, "{}", ran.stderr);
}

/// It would wait for the last renaming, for its creation, and for its bytes.
#[test]
fn a_file_that_is_saved_again_and_again_goes_home_with_its_creation() {
    let cluster = filled(Setup::nodes(2));
    let n1 = cluster.node(1);
    let program = format!(
        "{BASE}look()
for n in range(100):
    f = os.open('d/lock', os.O_WRONLY | os.O_CREAT | os.O_EXCL); os.write(f, b'%d' % n); os.close(f); os.rename('d/lock', 'd/1')"
    );
    n1.run(&format!("python3 -c \"{program}\""));
    assert_eq!(cluster.node(2).run("cat /mfs/n2/data/d/1"), "99");
    let others = n1.sent("Write") + n1.sent("Lookup") + n1.sent("GetAttr");
    assert!(others < 50, "{}", n1.mount_figures());
}
