//! What everyday work costs in messages: beside others in one directory, and by the tools that copy, edit and link files.

use std::collections::BTreeMap;

use super::quiet::Quiet;
use super::stage::{Two, cases};

cases! {
    REMOTE:
        a_new_file_does_not_make_the_others_unknown,
        an_own_directory_is_leased_again_though_no_name_is_missed,
        the_name_of_a_mount_point_goes_with_the_lease_of_its_directory,
        a_file_is_made_beside_others_by_three_messages,
        a_file_is_rewritten_and_read_by_three_messages,
        a_small_file_is_copied_with_its_mode_by_three_messages,
        a_mode_that_is_set_by_a_list_replaces_the_list_and_keeps_other_bits,
        a_directory_is_copied_without_removing_the_list_that_it_lacks,
        a_file_that_is_opened_to_be_given_its_mode_is_opened_once,
        and_stays_open_whatever_becomes_of_it,
        holes_of_a_new_file_are_read_without_a_message,
        a_hole_is_asked_for_once_while_nobody_writes,
        holes_of_small_files_are_asked_for_only_where_there_are_zeros,
        a_name_that_is_renamed_beside_others_is_taken_back_all_the_same,
        root_is_shown_the_attributes_that_a_user_was_not,
        a_directory_that_is_worked_off_is_listed_once;
}

/// The messages that a line takes, and their sum. `$other` is the same directory through another mount.
fn cost(two: &Two<'_>, quiet: &Quiet<'_>, line: &str) -> (u64, BTreeMap<String, u64>) {
    let line = format!("other={}; {line}", two.through("/mfs").display());
    let sent = quiet.sent_by(|| drop(quiet.run(&line)));
    (sent.values().sum(), sent)
}

fn a_new_file_does_not_make_the_others_unknown(two: &Two<'_>) {
    // The kernel asks for symbolic links each time.
    two.at_home().shell("seq 250 | xargs touch; seq -f /%g 251 500 | xargs ln -st .");
    let quiet = Quiet::mount(two);
    quiet.run("ls -U");
    let line = "for n in $(seq 10); do : > $other/new$n; stat -c %s $(seq 500) || exit; done";
    let (all, sent) = cost(two, &quiet, line);
    assert!(all < 200 && !sent.contains_key("ReadDir"), "{sent:?}");
    assert_eq!(quiet.run("ls -U | wc -l"), "510");
    two.b.shell("seq 501 700 | xargs touch");
    let (all, sent) = cost(two, &quiet, "ls -s");
    assert!(all < 50, "many new files come with their attributes: {sent:?}");
}

/// Who stands in it never looks it up, and after ten seconds the mount does not know its name.
/// Without the lease the kernel asks for its attributes with each name.
fn an_own_directory_is_leased_again_though_no_name_is_missed(two: &Two<'_>) {
    two.at_home().shell("seq 50 | xargs touch");
    let quiet = Quiet::mount_at(two.home().0, two);
    let line = format!(
        "ls -l && : > {}/new && sleep 11 && stat -c %s $(for n in $(seq 100); do seq 50; done)",
        two.through("/mfs").display()
    );
    let [requests] = quiet.raised_by(&line, ["mfs_mount_requests_total"]);
    assert!(requests < 1_000, "{requests} for 5,000 names");
}

/// From another mount namespace it can be renamed, which changes nothing of what is mounted there (mount_namespaces(7)). The kernel
/// may believe the name for some seconds more.
fn the_name_of_a_mount_point_goes_with_the_lease_of_its_directory(two: &Two<'_>) {
    let home = two.at_home();
    home.shell("mkdir shown old && mount --bind shown old");
    let quiet = Quiet::mount(two);
    quiet.run("stat old && stat old");
    home.shell("unshare -m sh -c 'umount old && mv old new'");
    let left = quiet.run("timeout 30 sh -c 'while [ -e old ]; do sleep 0.1; done'; echo $?");
    home.shell("umount -l new");
    assert_eq!(left, "0");
}

fn a_file_is_made_beside_others_by_three_messages(two: &Two<'_>) {
    let line = "for n in $(seq 200); do : > $other/theirs$n; echo $n > ours$n; done";
    let (_, sent) = cost(two, &Quiet::mount(two), line);
    assert!(sent["GetAttr"] < 250 && sent["Lookup"] < 220, "{sent:?}");
}

fn a_file_is_rewritten_and_read_by_three_messages(two: &Two<'_>) {
    let line = "for n in $(seq 100); do echo $n > f; read m < f; [ $m = $n ] || exit; done";
    let (all, sent) = cost(two, &Quiet::mount(two), line);
    assert!(all < 350, "{sent:?}");
}

fn a_small_file_is_copied_with_its_mode_by_three_messages(two: &Two<'_>) {
    let home = two.at_home();
    home.shell("mkdir old; cd old; for n in $(seq 100); do seq $n > $n; done; chmod 640 1*; chmod 755 2*; touch -d @7 *");
    let (all, sent) = cost(two, &Quiet::mount(two), "cp -a old new");
    assert!(all < 350, "{sent:?}");
    let [old, new] = ["old", "new"]
        .map(|at| home.shell(&format!("cd {at}; (stat -c '%n %a %Y' *; cat *) | cksum")));
    assert_eq!(new, old);
}

fn a_mode_that_is_set_by_a_list_replaces_the_list_and_keeps_other_bits(two: &Two<'_>) {
    let work = |name| {
        format!(
            "for first in true 'chmod +t' 'setfacl -m u:7:r'; do exec 3> {name}; $first {name}; echo x >&3; \
             setfattr -n system.posix_acl_access -v 0x0200000001000600ffffffff04000400ffffffff20000100ffffffff {name}; \
             exec 3>&-; stat -c %a {name}; getfacl -cn {name}; rm {name}; done"
        )
    };
    let local = two.at_home().shell(&work("local"));
    assert!(local.contains("1641"), "{local}");
    assert_eq!(two.a.shell(&work("remote")), local);
}

fn a_directory_is_copied_without_removing_the_list_that_it_lacks(two: &Two<'_>) {
    let home = two.at_home();
    home.shell("mkdir old lists; setfacl -d -m u:7:r lists; cd old; seq 50 | xargs mkdir; chmod 750 1*; chmod +t 2*; chmod g+s 3*");
    let quiet = Quiet::mount(two);
    let (_, sent) = cost(two, &quiet, "cp -a old new");
    assert!(sent.get("RemoveXattr").is_none_or(|count| *count < 25), "{sent:?}");
    // There each is born with both lists.
    quiet.run("cp -a old lists/new");
    let [old, new, below] =
        ["old", "new", "lists/new"].map(|at| home.shell(&format!("cd {at}; getfacl -n . *")));
    assert_eq!((&new, &below), (&old, &old));
}

/// As rsync does with each that it has received. Too few for any to be fetched ahead.
fn a_file_that_is_opened_to_be_given_its_mode_is_opened_once(two: &Two<'_>) {
    let program = "import os
for n in map(str, range(50)):
    f = os.open(n, os.O_WRONLY | os.O_CREAT, 0o600); os.write(f, b'x'); os.close(f); os.utime(n, (7, 7))
    f = os.open(n, os.O_RDONLY); os.fchmod(f, 0o644); os.close(f)";
    let (_, sent) = cost(two, &Quiet::mount(two), &format!("python3 -c \"{program}\""));
    assert!(sent["Open"] < 75, "{sent:?}");
    assert_eq!(two.at_home().shell("stat -c '%a %Y' * | uniq"), "644 7");
}

/// Its home does not know of the opening when the mode is set.
fn and_stays_open_whatever_becomes_of_it(two: &Two<'_>) {
    let quiet = Quiet::mount(two);
    let changes = ["rm", "chmod 0", "mv $f.new"];
    let ways = changes.into_iter().flat_map(|change| [(change, "."), (change, "$other")]);
    for (f, (change, through)) in ways.enumerate() {
        two.at_home().shell(&format!(
            "chmod 777 .; echo old >{f}; echo new >{f}.new; chmod 600 {f}; chown 1000 {f} {f}.new"
        ));
        let line = format!(
            "f={f} other={} setpriv --reuid 1000 --regid 100 --clear-groups \
             sh -ec 'cat $f; exec 3<$f; chmod 644 $f; {change} {through}/$f; cat <&3'",
            two.through("/mfs").display()
        );
        assert_eq!(quiet.run(&line), "old\nold", "{change} through {through}");
    }
}

/// As assemblers and linkers do through stdio.
fn holes_of_a_new_file_are_read_without_a_message(two: &Two<'_>) {
    let program = "import os; f = os.open('f', os.O_RDWR | os.O_CREAT)\n\
        for at in range(99, 9999, 99): os.pwrite(f, b'x', at); assert os.pread(f, 99, at - 9) == bytes(9) + b'x'";
    let (all, sent) = cost(two, &Quiet::mount(two), &format!("python3 -I -c \"{program}\""));
    assert!(all < 40, "{sent:?}");
}

fn a_hole_is_asked_for_once_while_nobody_writes(two: &Two<'_>) {
    let home = two.at_home();
    home.shell("head -c 256K /dev/urandom > f; truncate -s 1M f; echo end >> f");
    let line = |offsets| {
        format!(
            "python3 -I -c \"import os; print([os.lseek(os.open('f', 0), at, whence) \
             for at in {offsets} for whence in (os.SEEK_HOLE, os.SEEK_DATA)])\""
        )
    };
    let quiet = Quiet::mount(two);
    let (_, sent) = cost(two, &quiet, &line("range(20)"));
    assert!(sent["Seek"] < 10, "{sent:?}");
    let edges = line("[0, 9, 2**18 - 1, 2**18, 2**20, 2**20 + 3, 0]");
    assert_eq!(quiet.run(&edges), home.shell(&edges));
    two.b.shell("fallocate --punch-hole -o 64K -l 64K f");
    assert_eq!(quiet.run(&edges), home.shell(&edges));
}

/// As bsdtar(1) and mke2fs(8) look for them in each file.
fn holes_of_small_files_are_asked_for_only_where_there_are_zeros(two: &Two<'_>) {
    let home = two.at_home();
    home.shell(
        "for n in $(seq 20); do seq ${n}00 > $n; done; : > empty; echo x > hole; truncate -s 20K hole; echo x >> hole",
    );
    let line = "python3 -I -c \"import os
def seek(*where):
    try: return os.lseek(*where)
    except OSError as error: return -error.errno
for name in sorted(os.listdir()):
    f, size = os.open(name, 0), os.stat(name).st_size
    print([seek(f, at, whence) for at in (0, size // 2, size) for whence in (os.SEEK_DATA, os.SEEK_HOLE)])\"";
    let quiet = Quiet::mount(two);
    let sent = quiet.sent_by(|| assert_eq!(quiet.run(line), home.shell(line)));
    assert!(sent["Seek"] < 20, "{sent:?}");
}

/// The kernel believes the name of a new file for longer than the mount remembers it, and takes that along.
fn a_name_that_is_renamed_beside_others_is_taken_back_all_the_same(two: &Two<'_>) {
    let line = "ls -l; echo old > a; stat a; : > $other/x; sleep 1.2; python3 -I -c \"import os; os.rename('a', 'b')\"; sleep 0.1
        mv $other/b $other/c; echo new > $other/b; read said < b; [ $said = new ]";
    cost(two, &Quiet::mount(two), line);
}

/// So many do not come with the attributes of their file.
fn root_is_shown_the_attributes_that_a_user_was_not(two: &Two<'_>) {
    two.at_home().shell(
        ": > f; for n in $(seq 8); do setfattr -n user.$(printf %040d $n) f; done; setfattr -n trusted.own f",
    );
    let line = "setpriv --reuid 1000 --regid 1000 --clear-groups getfattr -m - f; getfattr -m - f | grep trusted.own";
    cost(two, &Quiet::mount(two), line);
}

fn a_directory_that_is_worked_off_is_listed_once(two: &Two<'_>) {
    let home = two.at_home();
    home.shell("seq 100 199 | xargs touch; mkdir out");
    let quiet = Quiet::mount(two);
    let line =
        "for n in $(seq 100 2 158); do set -- *; [ $1 = $n ] && rm $1 && mv $2 out || exit; done";
    let (_, sent) = cost(two, &quiet, line);
    assert!(sent["ReadDir"] < 10, "{sent:?}");
    for change in [":", "rm 160; : > 160", "rm 161; mv 162 new", "rm 163; : > $other/theirs"] {
        cost(two, &quiet, change);
        assert_eq!(quiet.run("ls -U"), home.shell("ls -U"), "{change}");
    }
}
