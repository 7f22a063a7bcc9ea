//! What a mount remembers under leases costs no message, and is never old.

use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};
use serde_json::Value;

/// What ends a wait that would never end.
const LONG: Duration = Duration::from_secs(60);

/// Requests that the mount has sent, by what `mfs stats --json` prints.
fn sent(figures: &str) -> i64 {
    let figures: Value = serde_json::from_str(figures).expect("mfs stats prints JSON");
    let sent = &figures["mounts"][0]["metrics"]["mfs_client_requests_sent_total"];
    let by_operation = sent.as_object().expect("some were sent");
    by_operation.values().filter_map(Value::as_i64).sum()
}

/// How many requests a line of shell takes in a directory, after another one.
pub(super) fn requests_of(node: Node<'_>, directory: &str, before: &str, line: &str) -> i64 {
    // In one shell: the way to the directory may lead over file systems that cannot be watched.
    let figures = node.run(&format!(
        "cd {directory} && {{ {before}; }} >/dev/null; mfs stats --json; echo; echo ---; \
         {{ {line}; }} >/dev/null; mfs stats --json"
    ));
    let (first, second) = figures.split_once("---").expect("both were printed");
    sent(second) - sent(first)
}

#[test]
fn what_nobody_changed_is_asked_for_once() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("mkdir /data/d && cd /data/d && touch $(seq 1000) && ln -s 1 link");
    let directory = "/mfs/n2/data/d";
    for line in ["stat 1", "ls -l", "readlink link", "test -e absent", "stat $(seq 1000)"] {
        // Twice before: what was asked for until the connection was up is not remembered.
        let before = format!("{line}; {line}");
        assert_eq!(requests_of(n1, directory, &before, line), 0, "{line}: {}", n1.mount_figures());
    }
    assert_eq!(n1.run("ls /mfs/n2/data/d | wc -l"), "1001");
    // With a listing come the attributes of all files; those that are listed first the kernel has itself from then on.
    n2.run("mkdir /data/e && cd /data/e && touch $(seq 1000)");
    assert_eq!(requests_of(n1, "/mfs/n2/data/e", "ls; stat 1", "stat $(seq 1000)"), 0);
    let figures = n1.mount_figures();
    let hits = figures["mfs_mount_cache_hits_total"].as_object().expect("there were some");
    assert!(hits.values().filter_map(Value::as_i64).sum::<i64>() > 1_000, "{figures}");
}

/// Fewer where fewer may be guarded, as mfsd may have less than 52,000 descriptors. Their times and numbers are not
/// those that git has noted at home, so that it reads them all. They lie on the tree's own file system: what is mounted
/// below it is not kept busy for long.
#[test]
#[ignore = "make test-long"]
fn ten_thousand_files_that_nobody_changed_are_looked_at_and_read_again_without_asking() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let limit = n2.daemon_figures()["mfs_server_files_guarded_limit"].as_u64().unwrap_or(0);
    let directories = (limit * 9 / 1_000).min(100);
    assert!(directories > 30, "only {limit} files may be guarded");
    n2.run(&format!(
        "mkdir -p /srv/d && cd /srv/d && git init -q . && for d in $(seq {directories}); do
           mkdir $d && (cd $d && for f in $(seq 100); do echo $d $f >$f; done); done
         git add . && git -c user.name=x -c user.email=x@x -c gc.auto=0 commit -qm one",
    ));
    let git = "git --no-optional-locks -c safe.directory='*' status --porcelain";
    for line in [git, "for d in [0-9]*; do cat $d/*; done"] {
        let sent = requests_of(n1, "/mfs/n2/srv/d", &format!("{line}; {line}"), line);
        assert!(sent <= 100, "{sent} requests for `{line}`: {}", n1.mount_figures());
    }
    let figures = n2.daemon_figures();
    assert!(figures["mfs_server_files_guarded"].as_u64() >= Some(directories * 100), "{figures}");
}

/// A file that finds no room among the guarded ones takes three requests, and more than half of these would not.
#[test]
#[ignore = "make test-long"]
fn more_files_than_may_be_guarded_take_one_request_each_and_are_never_old() {
    reads_more_than_may_be_guarded(100, 1);
}

/// Fetched far ahead of their reader, those that find no room would be recalled unused, and take two requests. On an overloaded
/// machine that still happens now and then (docs/OPTIMISATIONS.md), so a new mount tries again.
#[test]
#[ignore = "make test-long"]
fn so_do_those_of_one_directory() {
    reads_more_than_may_be_guarded(1, 4);
}

/// Reads all files twice. Prints what the second round has opened at the home, and how many of those it has waited for.
const ROUNDS: &str = "
import glob, json, random, subprocess, sys
def counts():
    figures = json.loads(subprocess.check_output(['mfs', 'stats', '--json']))['mounts'][0]['metrics']
    opens = figures['mfs_client_requests_sent_total']['Open']
    return opens, opens - figures['mfs_mount_prefetches_total']
names = sorted(glob.glob('/mfs/n2/srv/d/*/*'))
for _ in range(2):
    if sys.argv[1] == 'shuffled': random.shuffle(names)
    open(names[0]).close(); before = counts()
    assert {open(name).read() for name in names} == {'old\\n'}
print(*(after - before for before, after in zip(before, counts())))";

/// Of 3,000 files 1,144 find no room. Where the home has to guess which were read, about 2,000 are opened again for a sorted reader, and a
/// shuffled one waits for each of 1,370. On an overloaded machine a pause may end the sweep, so a new mount tries again.
#[test]
fn who_reads_more_files_than_may_be_guarded_again_has_those_fetched_ahead_that_found_no_room() {
    let cluster = with_little_room(1, 3_000);
    let n1 = cluster.node(1);
    for order in ["shuffled", "sorted"] {
        let mut seen = Vec::new();
        let is_few = |_| {
            n1.run("umount /mfs && mount /mfs");
            let said = n1.command("python3").args(["-c", ROUNDS, order]).output().expect("it runs");
            assert!(said.status.success(), "{said:?}");
            let said = String::from_utf8_lossy(&said.stdout);
            seen.extend(
                said.split_whitespace().map(|count| count.parse::<i64>().expect("a count")),
            );
            matches!(seen[..], [.., 1_144..1_700, ..1_000])
        };
        assert!((0..4).any(is_few), "{order}: {seen:?}");
    }
}

/// Writes a word into so many files in each of so many directories.
fn write_all(home: Node<'_>, (directories, files): (u32, u32), word: &str) {
    home.run(&format!(
        "for d in $(seq {directories}); do mkdir -p /srv/d/$d && cd /srv/d/$d
           for f in $(seq {files}); do echo {word} 1<>$f; done; done; touch -a -d tomorrow /srv/d/*/*"
    ));
}

/// A cluster whose n2 has such files, and may guard fewer than 2,000.
fn with_little_room(directories: u32, files: u32) -> Cluster {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.kill_daemon();
    n2.run("ulimit -n 8192; mfsd --detach </dev/null >>/run/mfs/mfsd.log 2>&1 & sleep 0.1");
    write_all(n2, (directories, files), "old");
    eventually("files are guarded again", LONG, || {
        n1.try_run("cat /mfs/n2/srv/d/1/1").stdout == "old\n"
            && n2.daemon_figures()["mfs_server_files_guarded"].as_u64() > Some(0)
    });
    assert!(
        n2.daemon_figures()["mfs_server_files_guarded_limit"].as_u64().expect("a count") < 2_000
    );
    cluster
}

fn reads_more_than_may_be_guarded(directories: u32, tries: u32) {
    let files = 4_000 / directories;
    let cluster = with_little_room(directories, files);
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let with_new_mount = || {
        n1.run("umount /mfs && mount /mfs");
        requests_of(n1, "/mfs/n2/srv/d", "ls -lR", "cat */*")
    };
    let is_few = |sent| (3_999..6_000).contains(&sent);
    assert!((0..tries).any(|_| is_few(with_new_mount())), "{}", n1.mount_figures());
    write_all(n2, (directories, files), "new");
    assert_eq!(n1.run("cat /mfs/n2/srv/d/*/* | uniq -c | xargs"), "4000 new");
}

#[test]
fn what_another_mount_changes_is_seen_at_once() {
    let cluster = Setup::nodes(3).up();
    let (n1, n2, n3) = (cluster.node(1), cluster.node(2), cluster.node(3));
    n2.run("mkdir /data/d && echo 1 >/data/d/f");
    for other in [n2, n3] {
        let look = || n1.run("cd /mfs/n2/data/d && stat -c '%s %a' f; ls; cat f");
        look();
        for size in 2..6 {
            other.run(&format!("cd /mfs/n2/data/d && printf '%0{size}d' 7 >f && chmod 6{size}0 f"));
            assert_eq!(look(), format!("{size} 6{size}0\nf\n{:0size$}", 7), "{}", other.name());
        }
        other.run("cd /mfs/n2/data/d && touch new && mkdir sub");
        assert_eq!(n1.run("ls /mfs/n2/data/d"), "f\nnew\nsub");
        other.run("cd /mfs/n2/data/d && mv new sub/moved && ln sub/moved hard");
        assert_eq!(
            n1.run("cd /mfs/n2/data/d && ls && stat -c %h hard sub/moved"),
            "f\nhard\nsub\n2\n2"
        );
        other.run("cd /mfs/n2/data/d && rm hard");
        assert_eq!(
            n1.run("cd /mfs/n2/data/d && stat -c %h sub/moved; ls; ls sub"),
            "1\nf\nsub\nmoved"
        );
        other.run("rm -r /mfs/n2/data/d/sub");
        assert_eq!(n1.run("ls /mfs/n2/data/d"), "f");
    }
}

#[test]
fn a_file_that_its_own_node_writes_past_the_server_is_seen_as_it_is() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("touch /data/f");
    n1.run("stat /mfs/n2/data/f");
    // One open for all of it: the server is told of it once.
    let sizes = n2.run(
        "exec 3>/mfs/n2/data/f; for i in 1 2 3; do echo line >&3; stat -c %s /mfs/n2/data/f; done",
    );
    assert_eq!(sizes, "5\n10\n15");
    assert_eq!(n1.run("stat -c %s /mfs/n2/data/f"), "15");
}

#[test]
fn the_data_of_what_the_kernel_forgets_is_given_back() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    // Too large to come with their opening: then their pages would need no lease of their own.
    n2.run(
        "mkdir /data/d && cd /data/d && for f in $(seq 100); do head -c 300000 /dev/zero >$f; done",
    );
    let data_of_n1 = || {
        let held: Value = serde_json::from_str(&n2.run("mfs why /data/d/50 --json")).unwrap();
        let leases = held["leases"].as_array().unwrap().clone();
        let is_data = |lease: &Value| lease["leases"].to_string().contains("data");
        leases.iter().any(|lease| lease["node"] == "n1" && is_data(lease))
    };
    let load = "import mmap
for name in range(1, 101):
    with open(f'/mfs/n2/data/d/{name}') as file:
        mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ)[0]";
    eventually("n1 keeps pages of the files", LONG, || {
        n1.run(&format!("python3 -c \"{load}\""));
        data_of_n1()
    });
    let recalls = || n1.mount_figures()["mfs_client_recalls_received_total"].as_i64().unwrap();
    let before = recalls();
    // A remount drops every name that nobody uses (fs/super.c, reconfigure_super), and its file with it.
    let forget =
        "import ctypes; assert ctypes.CDLL(None).mount(None, b'/mfs', None, 32, None) == 0";
    n1.run(&format!("python3 -c \"{forget}\""));
    eventually("they are given back", LONG, || !data_of_n1());
    assert!(recalls() - before < 10, "each by itself: {}", n1.mount_figures());
}

#[test]
fn a_file_system_whose_files_are_remembered_can_be_unmounted() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("mkdir /data/m && mount -t tmpfs tmpfs /data/m && echo text >/data/m/f");
    for _ in 0..3 {
        assert_eq!(n1.run("cat /mfs/n2/data/m/f"), "text");
    }
    eventually("it is unmounted", LONG, || n2.try_run("umount /data/m").status.success());
}

/// That the file of the other is opened anew shows that the time is over for which files are kept on those that come and go.
#[test]
fn what_was_read_of_a_file_system_in_fstab_stays_remembered() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run(
        "mkdir /srv/home /srv/stick && echo 'tmpfs /srv/home tmpfs defaults 0 0' >>/etc/fstab
         echo 'tmpfs /srv/stick tmpfs x-mfs.nohold 0 0' >>/etc/fstab
         mount /srv/home && mount /srv/stick && echo text >/srv/stick/f
         for f in $(seq 50); do echo $f >/srv/home/$f; done",
    );
    n1.run("cd /mfs/n2/srv && for _ in 1 2 3; do cat home/* stick/f; done");
    let opens = || n1.mount_figures()["mfs_client_requests_sent_total"]["Open"].as_u64();
    let first = opens().expect("they were opened");
    eventually("it is opened anew", LONG, || {
        n1.run("cat /mfs/n2/srv/stick/f");
        opens() > Some(first)
    });
    let before = opens();
    assert_eq!(n1.run("cat /mfs/n2/srv/home/* | wc -l"), "50");
    assert_eq!(opens(), before);
    n2.refused("umount /srv/home");
    n2.kill_daemon();
    eventually("without mfsd it is, too", LONG, || n2.try_run("umount /srv/home").status.success());
}

/// As libraries are, which every process of every node has mapped.
#[test]
fn what_processes_of_its_home_read_too_is_kept_by_all_who_map_it() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    n1.run("head -c 65536 /dev/urandom >/srv/library");
    let maps = "python3 -c 'import mmap, sys; f = open(\"/mfs/n1/srv/library\", \"rb\"); \
                m = mmap.mmap(f.fileno(), 0, prot=mmap.PROT_READ); \
                sum(m[::4096]); open(\"/ready\", \"w\").close(); sys.stdin.read()'";
    let mut holders: Vec<_> = [n2, n3]
        .map(|node| {
            let mut holder = node.command("sh");
            holder.args(["-c", maps]).stdin(std::process::Stdio::piped());
            holder.spawn().expect("it starts")
        })
        .into();
    for node in [n2, n3] {
        eventually("it is mapped", LONG, || node.try_run("test -e /ready").status.success());
    }
    let mut local = n1.command("sh");
    local
        .args(["-c", "exec 4</srv/library; echo >/srv/open; exec cat"])
        .stdin(std::process::Stdio::piped());
    holders.push(local.spawn().expect("it starts"));
    eventually("it is open at home", LONG, || n1.try_run("test -e /srv/open").status.success());
    // Each round maps it anew, and takes its pages from what the kernel keeps.
    let round = "python3 -c 'import mmap, time\nfor _ in range(40):\n  f = open(\"/mfs/n1/srv/library\", \"rb\")\n  \
                 m = mmap.mmap(f.fileno(), 0, prot=mmap.PROT_READ); sum(m[::4096]); m.close(); time.sleep(0.05)'";
    let read =
        || n2.mount_figures()["mfs_client_requests_sent_total"]["Read"].as_i64().unwrap_or(0);
    let before = read();
    n2.run(round);
    assert!(read() - before <= 2, "{} times 64 KiB were read again", read() - before);
    for mut holder in holders {
        drop(holder.stdin.take());
        holder.wait().expect("it was started");
    }
}

/// So a cluster is unless it was founded with `--trust-root`.
#[test]
fn where_root_is_nobody_as_much_is_remembered_and_root_gains_nothing() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.configure("trust_root = false");
    n2.run(
        "mkdir -p /srv/d/open /srv/d/own /srv/d/acl /srv/d/roots && cd /srv/d
         for file in open/f open/own own/f acl/f roots/f; do echo text >$file; done
         setfattr -n user.a -v 1 open/own && setfacl -m u:65534:0 acl
         chown 1000 own open/own && chmod 700 own open/own roots",
    );
    let (directory, user) = ("/mfs/n2/srv/d", "setpriv --reuid 1000 --regid 1000 --clear-groups");
    for line in ["stat open/f", "ls -l open", "cat open/f", &format!("{user} cat own/f")] {
        assert_eq!(
            requests_of(n1, directory, &format!("{line}; {line}"), line),
            0,
            "{line}: {}",
            n1.mount_figures()
        );
    }
    let asked = || n1.mount_figures()["mfs_mount_requests_total"].as_u64().expect("a count");
    let before = asked();
    n1.run(&format!("cd {directory} && {user} stat $(yes open/f | head -n 1000)"));
    let asked = asked() - before;
    assert!(asked < 500, "the kernel has asked {asked} times for 1,000 looks at one file");
    for line in [
        "stat own/f",
        "ls own",
        "cat own/f",
        "cat open/own",
        "stat acl/f",
        "getfattr -n user.a open/own",
    ] {
        n1.run(&format!("cd {directory} && {user} {line} && {user} {line}"));
        let refused = n1.refused(&format!("cd {directory} && {line}"));
        assert!(refused.contains("Permission denied"), "{line}: {refused}");
    }
    assert!(n1.refused(&format!("exec <{directory}/roots")).contains("Permission denied"));
}

/// The mount takes its root for trusted, and so does not know by itself that he is refused.
#[test]
fn a_root_whom_the_export_squashes_loses_a_file_that_is_closed_to_others() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.configure("[export]\nsquash = \"all\"");
    n2.run("mkdir -p /srv/d && cd /srv/d && echo text >f && chown 7:7 f");
    eventually("it is remembered", LONG, || {
        requests_of(n1, "/mfs/n2/srv/d", "cat f", "cat f") == 0
    });
    n2.run("chmod 600 /srv/d/f");
    eventually("the mode is seen", LONG, || n1.run("stat -c %a /mfs/n2/srv/d/f") == "600");
    assert!(n1.refused("cat /mfs/n2/srv/d/f").contains("Permission denied"));
}

/// Whether the kernel knows F_GETDELEG.
const DELEGATES: &str =
    "python3 -c 'import fcntl, os; fcntl.fcntl(os.open(\"/\", 0), 1039, bytes(8))'";

/// `scripts/other-kernel` shows the half that this machine's kernel does not.
#[test]
fn a_strict_home_lets_remember_only_what_local_processes_wait_for() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.configure("[export]\nlocal = \"strict\"");
    let delegates = n2.try_run(DELEGATES).status.success();
    println!("the kernel has delegations: {delegates}");
    for (number, change) in ["chmod 600 d/f", "mkdir d/new", "mv d moved"].iter().enumerate() {
        let directory = format!("/data/{number}");
        n2.run(&format!("mkdir -p {directory}/d && echo text >{directory}/d/f"));
        let line = "ls -l d; cat d/f";
        let sent =
            requests_of(n1, &format!("/mfs/n2{directory}"), &format!("{line}; {line}"), line);
        assert_eq!(sent == 0, delegates, "{sent} requests");
        n1.stop();
        let changed = n2.try_run(&format!("cd {directory} && timeout 2 {change}"));
        n1.start();
        assert_eq!(changed.status.code(), Some(if delegates { 124 } else { 0 }), "{change}");
    }
    // These open with O_NONBLOCK.
    for node in [n1, n2] {
        node.run("cd /mfs/n2/data/0/d && stat f && truncate -s 1 f && stat f && touch f");
    }
    n1.run("ls -lR /mfs/n2/data && rm -r /mfs/n2/data/[012]");
}

/// A home grants only so many leases, and a mount may be in use for months.
#[test]
fn leases_on_what_was_removed_are_given_back() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let leases = || {
        n1.run("ls /mfs/n2/data"); // those of a mount that is not used lapse anyway
        n2.daemon_figures()["mfs_server_leases"].as_u64().expect("a count")
    };
    n1.run("mkdir /mfs/n2/data/d && cd /mfs/n2/data/d && touch $(seq 200) && mkdir $(seq 201 400)");
    eventually("they are leased", LONG, || leases() > 300);
    n1.run("rm -r /mfs/n2/data/d");
    eventually("they are given back", LONG, || leases() < 100);
}

/// They are more than its home frees in one step.
#[test]
fn thousands_of_leases_go_with_their_mount() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    let figure = |name: &str| n2.daemon_figures()[name].as_u64().expect("a count");
    n2.run("cd /data && seq 3000 | xargs touch && echo text >last");
    let (leave, die) = (|| drop(n1.run("umount /mfs && mount /mfs")), || n1.kill());
    for go in [&leave as &dyn Fn(), &die] {
        eventually("they are leased", LONG, || {
            n1.run("cd /mfs/n2/data && ls -l && cat last");
            figure("mfs_server_leases") > 3_000 && figure("mfs_server_files_guarded") > 0
        });
        go();
        eventually("they are free", LONG, || {
            figure("mfs_server_leases") < 100 && figure("mfs_server_files_guarded") == 0
        });
    }
}

#[test]
fn old_files_make_room_for_new_ones() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.configure("[export]\nwatched_files = 200");
    n2.run("cd /data && mkdir old new && touch $(seq -f old/%g 300) $(seq -f new/%g 10)");
    let asks = |directory| requests_of(n1, directory, "stat *; stat *", "stat *");
    assert!(asks("/mfs/n2/data/old") >= 100, "there is room for 200");
    eventually("the new ones are remembered", LONG, || asks("/mfs/n2/data/new") == 0);
}

#[test]
fn an_own_file_is_opened_for_writing_without_asking_however_often() {
    let cluster = Setup::nodes(1).up();
    let line = r#"python3 -Ic 'opens = [open("f", "a") for _ in range(900)]' || exit"#;
    let sent = requests_of(cluster.node(1), "/mfs/n1/data", &format!("touch f; {line}"), line);
    assert!(sent < 50, "{sent} requests");
}

#[test]
fn a_mount_at_the_home_costs_nothing_where_nobody_has_looked() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n2.run("cd /data && mkdir -p far/away $(seq -f tree/%g 100) && echo under >far/away/f");
    let walk = || requests_of(n1, "/mfs/n2/data", ":", "ls -l; ls -lR tree");
    eventually("the tree is remembered", LONG, || walk() == 0);
    let (mount, unmount) = (
        "mount -t tmpfs none /data/far/away && echo over >/data/far/away/f",
        "umount -l /data/far/away",
    );
    for change in [mount, unmount] {
        n2.run(change);
        // Its answer comes behind all recalls.
        n1.run("touch /mfs/n2/data/tree/1");
        let sent = walk();
        assert!(sent < 20, "{sent} requests after {change}");
    }
    for (change, text) in [(":", "under"), (mount, "over"), (unmount, "under")] {
        n2.run(change);
        for node in [n1, n2] {
            let read = || node.try_run("cd /mfs/n2/data/far && ls -lR >/dev/null && cat away/f");
            eventually(text, LONG, || read().stdout.trim() == text);
        }
    }
}
