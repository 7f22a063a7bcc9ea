//! Files that their home shows at two places (`mount --bind`).

use mfs_tests::{Cluster, Setup};

/// /srv/a of n2 is /srv/b, too; f and g there are one file.
fn with_two_places() -> Cluster {
    let cluster = Setup::nodes(2).up();
    cluster.node(2).run(
        "mkdir -p /srv/a /srv/b && echo text >/srv/a/f && ln /srv/a/f /srv/a/g && mount --bind /srv/a /srv/b",
    );
    cluster
}

/// cp(1) empties a file before it copies to it, and mv(1) between file systems removes what it has copied, unless the numbers
/// say that both are the same.
#[test]
fn a_file_at_two_places_is_not_copied_over_itself() {
    let cluster = with_two_places();
    for node in cluster.nodes() {
        let there = |line: &str| format!("cd /mfs/n2/srv && {line}");
        for change in ["cp a/f b/g", "cp b/f a/f", "mv a/f b/f", "cat a/f >>b/g"] {
            let refused = node.refused(&there(change));
            assert!(refused.contains("same file") || refused.contains("is output"), "{refused}");
        }
        let numbers = there("stat -c %i a/f b/g b/f a/g | sort -u | wc -l");
        assert_eq!(node.run(&numbers), "1", "{}", node.name());
        assert_eq!(node.run(&there("stat -c %i a b | sort -u | wc -l")), "1", "{}", node.name());
        assert_eq!(node.run(&there("cat a/f b/g")), "text\ntext");
    }
}

/// The kernel changes its own names at the one place alone.
#[test]
fn a_name_that_is_changed_at_one_place_is_changed_at_the_other() {
    for setup in [Setup::nodes(2), Setup::nodes(2).mfs_only()] {
        let cluster = setup.up();
        cluster.node(2).run(
            "for n in n1 n2; do mkdir -p /data/$n/a/d /data/$n/b && cd /data/$n/a && mount --bind . ../b && \
             for f in moved linked removed replaced; do echo $f >$f; done && ln linked link; done; sleep 1.2",
        );
        for node in cluster.nodes() {
            let said = node.run(&format!(
                "cd /mfs/n2/data/{} && for at in b a; do ls -l . $at && stat $at/* && cat $at/r* && ! test -e $at/e; done >/dev/null
                 cd a && rm removed linked && mv moved replaced && mv d e && cd ../b
                 stat removed moved linked d 2>&1 | grep -c 'No such file'; cat replaced; stat -c %n e; echo *",
                node.name()
            ));
            assert_eq!(said, "4\nmoved\ne\ne link replaced", "{}", node.name());
        }
    }
}

/// What may be written at one place may not be at the other, whichever was used first.
#[test]
fn a_place_that_may_only_be_read_is_not_written_since_the_other_may_be() {
    writes_at_one_place(&Setup::nodes(2).up());
}

/// There what is removed is removed at home later.
#[test]
fn nothing_is_removed_later_at_a_place_that_may_only_be_read() {
    writes_at_one_place(&Setup::nodes(2).mfs_only().up());
}

fn writes_at_one_place(cluster: &Cluster) {
    cluster.node(2).run(
        "mkdir -p /srv/rw/d /srv/ro && echo text >/srv/rw/f && echo text >/srv/rw/d/f && \
         mount --bind /srv/rw /srv/ro && mount -o remount,bind,ro /srv/ro",
    );
    for node in cluster.nodes() {
        let there = |line: &str| format!("cd /mfs/n2/srv && {line}");
        for _ in 0..3 {
            assert_eq!(node.run(&there("ls -l rw rw/d >/dev/null; cat rw/f rw/d/f")), "text\ntext");
            for change in [
                "echo x >ro/f",
                "echo x >ro/d/f",
                "touch ro/new",
                "rm ro/f",
                "ls -l ro ro/d && rm ro/d/f",
                "chmod 0 ro/f",
            ] {
                let refused = node.refused(&there(change));
                assert!(refused.contains("Read-only"), "{}: {change}: {refused}", node.name());
            }
            assert_eq!(node.run(&there("cat ro/f && echo text >rw/f && cat ro/f")), "text\ntext");
        }
    }
}

/// What is mounted below a directory is seen at the one place, and at the other what it covers there.
#[test]
fn a_tree_that_is_shown_within_itself_can_be_walked() {
    let cluster = Setup::nodes(2).up();
    cluster
        .node(2)
        .run("mkdir -p /srv/in/top/under /srv/in/t && echo 1 >/srv/in/t/f && mount --bind /srv/in /srv/in/top");
    for node in cluster.nodes() {
        let there = |line: &str| format!("cd /mfs/n2/srv/in && {line}");
        for _ in 0..3 {
            assert_eq!(node.run(&there("ls; ls top; ls top/top; cat t/f top/t/f")), {
                "t\ntop\nt\ntop\nunder\n1\n1"
            });
            node.run(&there(
                "mkdir top/t/new && ls t | grep -q new && rmdir t/new && ! ls top/t | grep new",
            ));
        }
    }
}
