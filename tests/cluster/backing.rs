//! What the kernel does by itself with a node's own files (passthrough) is no more and no less than the same user may do at home;
//! and what mfsd has open for leases does not outlast the removal of a file.

use std::time::Duration;

use mfs_tests::{Setup, eventually};

const USER: &str = "setpriv --reuid 1000 --regid 1000 --clear-groups";

/// Its bit among the capabilities of a thread (capabilities(7)).
const FSETID: u64 = 1 << 4;

#[test]
fn rights_are_those_that_the_writer_has_at_home() {
    let cluster = Setup::nodes(2).up();
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    n1.run("cd /data && echo x >set-id && chmod 4755 set-id && echo y >>/mfs/n1/data/set-id");
    assert_eq!(n1.run("stat -c %a /data/set-id"), "4755", "root leaves the bit");
    for node in [n1, n2] {
        n1.run("chmod 4777 /mfs/n1/data/set-id");
        node.run(&format!("{USER} sh -c 'echo z >>/mfs/n1/data/set-id'"));
        assert_eq!(n1.run("stat -c %a /data/set-id"), "777", "a user takes it away");
    }
    n1.run("chown 1000:1000 /data/set-id && chmod 2664 /mfs/n1/data/set-id");
    n1.run(&format!("{USER} sh -c 'echo z >>/mfs/n1/data/set-id'"));
    assert_eq!(n1.run("stat -c %a /data/set-id"), "2664", "one of its group leaves this one");
    for (node, change) in
        [(n1, "echo y >>f"), (n1, "chgrp 1000 f"), (n2, "truncate -s 1 f"), (n2, "echo y >>f")]
    {
        n1.run(
            "cd /data && rm -f f && echo x >f && chown 1000:0 f &&
            setfattr -n security.capability -v 0x0100000200200000000000000000000000000000 f",
        );
        node.run(&format!(
            "umount /mfs && mount /mfs && cd /mfs/n1/data && {USER} sh -c '{change}'"
        ));
        assert_eq!(n1.run("getfattr -m security.capability /data/f"), "", "{change}");
    }
}

/// ext4 gives its reserved blocks to who has the file-system user 0, whatever his capabilities.
#[test]
fn a_backing_file_is_given_to_the_kernel_as_its_opener() {
    let identity = || {
        let status = std::fs::read_to_string("/proc/thread-self/status").expect("a thread has one");
        let last =
            |name| status.lines().find(|line| line.starts_with(name))?.split('\t').next_back();
        let capabilities = last("CapEff:").and_then(|mask| u64::from_str_radix(mask, 16).ok());
        (last("Uid:").map(str::to_owned), capabilities.map(|mask| mask & FSETID))
    };
    let own = identity();
    assert_eq!(mfs::export::as_backer(1000, identity), Ok((Some("1000".to_owned()), Some(0))));
    assert_eq!(identity(), own);
}

#[test]
fn the_blocks_of_a_removed_file_are_freed_whoever_has_read_it() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    let open =
        || n1.run("ls -l /proc/[0-9]*/fd 2>/dev/null | grep -c /var/tmp/large-and-gone; true");
    let file = "/mfs/n1/var/tmp/large-and-gone";
    let ways = [
        (n3, format!("rm {file}")),
        (n2, format!("exec 3<{file} && rm {file} && cat <&3 >/dev/null")),
    ];
    for (node, removal) in ways {
        n1.run("head -c 20M /dev/zero >/var/tmp/large-and-gone");
        eventually("it is leased", Duration::from_secs(60), || {
            n2.try_run(&format!("cat {file} >/dev/null && sleep 0.1"));
            open() != "0"
        });
        node.run(&removal);
        eventually("mfsd has closed it", Duration::from_secs(30), || open() == "0");
    }
}
