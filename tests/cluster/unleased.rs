//! File systems of which nothing is remembered, as ZFS: ramfs, which has no access control lists, and an overlay, which has them.

use mfs_tests::{Cluster, Setup};

const AS_USER: &str = "setpriv --reuid 1000 --regid 1000 --clear-groups";

/// With `a/b/f` and `secret` in `/data/ram` and `/data/stacked` of n1.
fn filled() -> Cluster {
    let cluster = Setup::nodes(2).up();
    cluster.node(1).run(
        "cd /data && mkdir ram stacked lower upper work && mount -t ramfs none ram && \
         mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work none stacked && \
         for top in ram stacked; do (cd $top && mkdir -p a/b && chmod 777 a/b && echo text >a/b/f && install -m 640 a/b/f secret); done",
    );
    cluster
}

#[test]
fn who_does_not_own_a_file_may_use_it_where_there_are_no_access_control_lists() {
    let cluster = filled();
    for node in cluster.nodes() {
        let line = |line| format!("{AS_USER} sh -c 'cd /mfs/n1/data/ram && {line}'");
        assert_eq!(node.run(&line("cp a/b/f a/b/copy && cat a/b/copy && rm a/b/copy")), "text");
        let refused = node.refused(&line("cat secret"));
        assert!(refused.contains("Permission denied"), "{refused}");
    }
}
