//! A home that has mounted a file system and its clone, as for a backup from a snapshot of LVM.

use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, eventually};

use crate::remembered::requests_of;

const LONG: Duration = Duration::from_secs(60);

/// Runs a line of shell in `/data`, with the machine's loop devices. `$image` is a name that no other laboratory has: mount(8)
/// looks by it for a device that has the file already.
pub(super) fn with_devices(node: Node<'_>, line: &str) {
    node.run(&format!(
        "set -e; cd /data; image=$(mktemp -p /data); mkdir /run/devices
         mount -t devtmpfs none /run/devices; mount --bind /run/devices /dev
         {line}; umount -l /dev /run/devices"
    ));
}

/// Two nodes, of which the second has `/data/live`, and at `/data/clone` what that was before `f` was changed.
fn cloned() -> Cluster {
    let cluster = Setup::nodes(2).up();
    with_devices(
        cluster.node(2),
        "mkdir live clone again; mkfs.ext4 -q -I 256 $image 32M; mount $image live; echo old >live/f; mkdir live/secret
         mount -o remount,ro live; cp $image $image.2; mount -o remount,rw live; echo newer >live/f
         mount $image.2 clone; mount --bind live again",
    );
    cluster
}

#[test]
fn a_clone_and_its_original_each_have_their_own_files() {
    let cluster = cloned();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    for node in [n1, n2, n1] {
        assert_eq!(node.run("cd /mfs/n2/data && cat clone/f live/f clone/f"), "old\nnewer\nold");
        node.run("cd /mfs/n2/data && test live/f -ef again/f && ! test live/f -ef clone/f");
    }
    eventually("the original is remembered", LONG, || {
        requests_of(n1, "/mfs/n2/data/live", "cat f", "cat f") == 0
    });
    // Whichever the next mfsd meets first.
    let both = "import os; os.chdir('/mfs/n2/data'); files = [open(d + '/f', 'a') for d in ('clone', 'live')]
print('begun', flush=True); input()
for file in files: print(file.name, file=file); file.close()";
    n1.run_paused(both, &[], || {
        n2.kill_daemon();
        n2.start();
    });
    assert_eq!(n2.run("cat /data/live/f /data/clone/f"), "newer\nlive/f\nold\nclone/f");
}

#[test]
fn what_is_hidden_is_so_in_a_clone() {
    let cluster = cloned();
    cluster.node(2).configure("[export]\nhidden = [\"/data/live/secret\"]");
    let listed = |path| cluster.node(1).try_run(&format!("ls /mfs/n2/data/{path} | xargs")).stdout;
    eventually("the original is hidden", LONG, || listed("live").trim() == "f lost+found");
    assert_eq!(listed("clone").trim(), "f lost+found");
    cluster.node(2).run("cd /data && mkdir bound && mount --bind clone/secret bound");
    for path in ["clone/secret", "bound"] {
        assert!(
            cluster.node(1).refused(&format!("ls /mfs/n2/data/{path}")).contains("No such file")
        );
    }
}

#[test]
fn a_clone_does_not_become_an_original_that_is_unmounted_and_still_open() {
    let cluster = cloned();
    let both = "live = open('/mfs/n2/data/live/f'); print('begun', flush=True); input()
print(open('/mfs/n2/data/clone/f').read() + live.read())";
    let unmount = || drop(cluster.node(2).run("umount -l /data/live /data/again"));
    assert_eq!(cluster.node(1).run_paused(both, &[], unmount), "old\nnewer");
}

/// As those of two containers of one image were before Linux 6.6.
#[test]
fn overlays_of_one_layer_each_have_their_own_files() {
    let cluster = Setup::nodes(2).up();
    cluster.node(2).run(
        "set -e; cd /data; mkdir layer; touch layer/f; for n in 1 2; do mkdir $n upper$n work$n
         mount -t overlay -o lowerdir=layer,upperdir=upper$n,workdir=work$n,index=on,nfs_export=on,uuid=off none $n
         echo $n >>$n/f; done",
    );
    assert_eq!(cluster.node(1).run("cd /mfs/n2/data && ! test 1/f -ef 2/f && cat 1/f 2/f"), "1\n2");
}
