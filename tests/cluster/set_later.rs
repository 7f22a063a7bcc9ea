//! Times, mode and owner that a program gives by its name to a file that it has just closed, and to the directories of a copy
//! (`local = "mfs-only"`): they go home with what is on its way, and nobody can tell.

use mfs_tests::{Cluster, eventually};

use super::made_later::{LONG, cluster, has_all, run};

/// `unpack` makes what `put` does, as unzip(1); or with a look at each new file, for which that is made at once, as Python's tarfile.
const UNPACK: &str = "pause()
def unpack(n, looks):
    name = str(n); f = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    if looks: os.fstat(f)
    os.write(f, text(n)); os.close(f)
    os.chown(name, 1000, 100); os.chmod(name, 0o400); os.utime(name, (n, n))
";

const WAYS: [&str; 2] = ["False", "True"];

/// Runs a program in a new directory, until it takes fewer messages of these kinds than `most`: a machine may be too busy for
/// what waits some milliseconds. The name of that directory.
fn takes_few(cluster: &Cluster, program: &str, kinds: &[&str], most: u64) -> String {
    let sent = || kinds.iter().map(|kind| cluster.node(1).sent(kind)).sum::<u64>();
    let mut name = String::new();
    eventually("it takes few messages", LONG, || {
        name = cluster.node(2).run("mktemp -u XXXXXXXX");
        let before = sent();
        run(cluster, &name, program, || {});
        sent() - before < most
    });
    name
}

/// One by one they would be 300.
#[test]
fn what_is_set_of_a_closed_file_goes_with_its_bytes() {
    let cluster = cluster(2);
    for looks in WAYS {
        let program = format!("{UNPACK}for n in range(100): unpack(n, {looks})");
        let name = takes_few(&cluster, &program, &["SetAttributes"], 150);
        let n2 = cluster.node(2);
        assert!(has_all(n2, &format!("/mfs/n2/data/{name}"), 100));
        assert!(has_all(n2, &format!("/data/{name}"), 100));
    }
}

/// Only after each third file, so that he is waited for.
#[test]
fn who_looks_at_once_sees_it_set() {
    let cluster = cluster(2);
    cluster.node(1).run("mkdir /other && mount -t mfs mfs /other");
    for (looks, mount) in WAYS.into_iter().flat_map(|way| [(way, "mfs"), (way, "other")]) {
        let name = format!("{looks}-{mount}");
        let program = format!(
            "{UNPACK}numbers = {{}}
for n in range(90):
    unpack(n, {looks})
    if n % 3 < 2: continue
    path = f'/{mount}/n2/data/{name}/{{n}}'; s = os.stat(path); numbers[n] = s.st_ino
    assert (s.st_mode, s.st_uid, s.st_mtime, s.st_size) == (0o100400, 1000, n, len(text(n))), s
    assert open(path, 'rb').read() == text(n)
assert all(entry.inode() == numbers.get(int(entry.name), entry.inode()) for entry in os.scandir())"
        );
        run(&cluster, &name, &program, || {});
        assert!(has_all(cluster.node(2), &format!("/mfs/n2/data/{name}"), 90));
    }
}

#[test]
fn a_script_runs_as_soon_as_it_has_its_mode() {
    let program = "import subprocess; pause()
for n in range(30):
    with open(str(n), 'w') as file: file.write(f'#!/bin/sh\\nexit {n}')
    os.chmod(str(n), 0o755)
    if n % 3 == 2: assert subprocess.run(f'./{n}').returncode == n";
    run(&cluster(2), "d", program, || {});
}

/// One by one they would be 100.
#[test]
fn the_directories_of_a_copy_get_their_modes_later() {
    let cluster = cluster(2);
    let n1 = cluster.node(1);
    n1.run("mkdir /tmp/old; cd /tmp/old; seq 49 | xargs mkdir; chmod 750 1*; chmod +t 2; chmod g+s 3; touch -d @7 *");
    let program = "pause(); assert os.system('cp -a /tmp/old new') == 0";
    let name = takes_few(&cluster, program, &["SetXattr", "RemoveXattr"], 40);
    let [old, new] = ["/tmp/old".to_owned(), format!("/mfs/n2/data/{name}/new")];
    let look = |at| format!("cd {at}; stat -c '%n %a %Y' *");
    assert_eq!(cluster.node(2).run(&look(new)), n1.run(&look(old)));
}
