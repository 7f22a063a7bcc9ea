//! Requests of the kernel that a reading, a listing or a change could leave for the next program, and does not.

use mfs_tests::{Cluster, Node, Setup};
use serde_json::Value;

const TOP: &str = "/mfs/n1/data/top";

/// Ten directories of n1 with thirty files each.
fn filled() -> Cluster {
    filled_as(Setup::nodes(2))
}

fn filled_as(setup: Setup) -> Cluster {
    let cluster = setup.up();
    cluster.node(1).run(
        "mkdir -p /data/top && mount -t tmpfs -o relatime top /data/top && cd /data/top && \
         for d in $(seq 10); do mkdir $d; for f in $(seq 30); do echo $d >$d/$f; done; done",
    );
    cluster
}

/// How many requests a line of shell takes, after another one.
fn asked(node: Node<'_>, before: &str, line: &str) -> u64 {
    let said = node.run(&format!(
        "set -e; cd {TOP}; {{ {before}; }} >/dev/null; mfs stats --json; {{ {line}; }} >/dev/null; mfs stats --json"
    ));
    let count = |figures: serde_json::Result<Value>| {
        let metrics = &figures.expect("mfs stats prints JSON")["mounts"][0]["metrics"];
        metrics["mfs_mount_requests_total"].as_u64().expect("a count")
    };
    let counts: Vec<_> = serde_json::Deserializer::from_str(&said).into_iter().map(count).collect();
    counts[1] - counts[0]
}

#[test]
fn files_that_were_read_or_changed_come_with_the_next_listing() {
    let cluster = filled();
    for node in [cluster.node(1), cluster.node(2)] {
        for before in ["grep -r . .", "chmod -R u+w ."] {
            let asked = asked(node, before, "du -s");
            assert!(asked < 250, "{}, after {before}: {asked}", node.name());
        }
    }
}

#[test]
fn an_own_directory_that_was_just_made_is_not_looked_up() {
    let line = "for d in $(seq 100); do mkdir 1/d$d; test -d 1/d$d; done";
    let asked = asked(filled().node(1), "ls -l . 1", line);
    assert!(asked < 360, "LOOKUP, MKDIR and GETATTR of the parent for each: {asked}");
}

#[test]
fn an_own_directory_stays_remembered_when_it_is_listed_or_a_change_is_refused() {
    let cluster = filled();
    // By one program: after each pause the directory would be leased anew.
    for step in ["os.link('1/1', f'1/l{n}'); os.listdir('1')", "libc.rmdir(b'1/full')"] {
        let line = format!(
            "python3 -I -c \"import ctypes, os; libc = ctypes.CDLL(None)\n\
             for n in range(50): {step}; [os.stat('1/2') for _ in range(20)]\""
        );
        let asked = asked(cluster.node(1), "mkdir -p 1/full/d; ls -l . 1", &line);
        assert!(asked < 700, "{step}: {asked}");
    }
}

#[test]
fn it_shows_the_time_of_access_that_its_listing_has_left() {
    let program = format!(
        "import os; d = '{TOP}/1'
for n in range(50):
    os.link(d + '/1', f'{{d}}/l{{n}}'); os.utime(d, (5, 9)); os.stat(d); os.listdir(d)
    assert os.stat(d).st_atime_ns == os.stat('/data/top/1').st_atime_ns > 10**10, n"
    );
    filled().node(1).run(&format!("ls -l {TOP} && python3 -I -c \"{program}\""));
}

/// The parent is not on the way, so nothing brings its lease back.
#[test]
fn changes_of_an_own_directory_leave_its_name_in_no_doubt_when_its_parent_is_not_remembered() {
    let cluster = filled();
    for (d, change) in [(1, ": >new"), (2, "mkdir new"), (3, "chmod +t .")] {
        let before = format!(
            "ls -l . {d}; chmod u+w *; cd {d}; mkdir /data/top/beside{d}; sleep 1.2; {change}"
        );
        let asked = asked(cluster.node(1), &before, "for n in $(seq 1000); do test -f 2; done");
        assert!(asked < 300, "{change}: {asked}");
    }
}

/// As in a scratch directory in which each job has its own.
#[test]
#[ignore = "make test-long"]
fn nor_is_the_name_of_a_remote_one_looked_up_for_each_new_file_while_its_parent_is_busy() {
    for setup in [Setup::nodes(2), Setup::nodes(2).mfs_only()] {
        let cluster = filled_as(setup);
        let n2 = cluster.node(2);
        n2.run(&format!(
            "mkdir /other && mount -t mfs mfs /other && cd {TOP} && ls -l . 1 && cd 1 && python3 -I -c \"import os\n\
             for n in range(200): os.mkdir(f'/other/n1/data/top/d{{n}}'); os.close(os.open(f'f{{n}}', os.O_CREAT | os.O_WRONLY))\" \
             && umount /other"
        ));
        let sent = &n2.mount_figures()["mfs_client_requests_sent_total"];
        let count = |kind| sent[kind].as_u64().unwrap_or(0);
        assert!(count("Create") > 100 && count("Lookup") + count("GetAttr") < 60, "{sent}");
    }
}

#[test]
fn attributes_come_with_a_new_extended_one_and_with_a_refusal_to_remove() {
    let cluster = filled();
    let n2 = cluster.node(2);
    let sent = || n2.sent("GetAttr");
    for step in ["os.setxattr('1', 'trusted.n', bytes(n))", "libc.rmdir(b'1')"] {
        let before = sent();
        n2.run(&format!(
            "cd {TOP} && python3 -I -c \"import ctypes, os; libc = ctypes.CDLL(None)\n\
             for n in range(100): {step}; os.stat('1')\""
        ));
        let more = sent() - before;
        assert!(more < 30, "{step}: {more}");
    }
}

#[test]
fn attributes_that_were_asked_of_the_home_are_not_asked_for_again() {
    // The attributes of a file that is replaced under one of its names are neither told nor kept.
    let line = "python3 -I -c \"import os; f = os.open('1/1', os.O_PATH)\n\
                for n in range(100): os.rename(f'1/m{n}', f'1/l{n}'); os.fstat(f); os.fstat(f)\"";
    let asked = asked(
        filled().node(2),
        "for n in $(seq 0 99); do ln 1/1 1/l$n; : >1/m$n; done; ls -l 1",
        line,
    );
    assert!(
        asked < 470,
        "LOOKUP, RENAME, and GETATTR of the directory and the file for each: {asked}"
    );
}

/// git puts each object into its place so.
#[test]
fn a_file_that_loses_one_of_its_names_stays_remembered_until_another_changes_it() {
    let cluster = filled();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run(&format!(
        "cd {TOP}/1 && ls -l && python3 -I -c \"import os\n\
         for n in range(100): os.link('1', f'l{{n}}'); os.unlink(f'l{{n}}'); assert os.stat('1').st_nlink == 1\""
    ));
    assert!(n2.sent("GetAttr") + n2.sent("Lookup") < 50, "{}", n2.mount_figures());
    n1.run(&format!("ln {TOP}/1/1 {TOP}/2/other"));
    let look = format!("stat -c '%h %z' {TOP}/1/1");
    assert_eq!(n2.run(&look), n1.run("stat -c '2 %z' /data/top/1/1"));
}

/// As rsync does.
#[test]
fn own_directories_are_not_listed_for_who_sets_up_each_new_file_by_its_name() {
    let cluster = filled();
    let n1 = cluster.node(1);
    n1.run(&format!(
        "cd {TOP} && python3 -I -c \"import os
for d in range(100, 200):
    os.mkdir(str(d))
    for f in (f'{{d}}/a', f'{{d}}/b'): open(f, 'w').close(); os.stat(f); os.utime(f); os.chmod(f, 0o600); os.rename(f, f + '.done')\""
    ));
    assert!(n1.sent("ReadDir") < 40, "{}", n1.mount_figures());
}

/// As PostgreSQL does for each query.
#[test]
fn who_seeks_the_end_of_an_own_file_waits_for_another_thread_once_for_each_change() {
    let cluster = filled();
    let n1 = cluster.node(1);
    let checks = || n1.mount_figures()["mfs_mount_length_checks_total"].as_u64().expect("a count");
    let program = "import os; f = os.open('1/1', os.O_RDWR)
for end in range(3, 13):
    os.pwrite(f, b'x', end - 1)
    for _ in range(100): assert os.lseek(f, 0, os.SEEK_END) == end";
    n1.run(&format!("cd {TOP}; python3 -Ic \"{program}\""));
    assert!((10..100).contains(&checks()), "{} for 1,000 seeks and ten writes", checks());
}
