//! Stores into many pages of a mapping that do not lie side by side: they share messages, and none is lost with another.

use mfs_tests::{Node, Setup};

/// Stores its number into every other page of a file. Then says what msync(2) does.
const PROGRAM: &str = "import errno, mmap, os
m = mmap.mmap(os.open('/mfs/n2/data/f', os.O_RDWR), 0)
for page in range(0, len(m) // 4096, 2): m[page * 4096:page * 4096 + 4] = b'%4d' % page
print('begun', flush=True); input()
try: m.flush(); print('synced')
except OSError as error: print(errno.errorcode[error.errno])";

/// How many pages of a file have their number.
fn numbered(node: Node<'_>, file: &str) -> String {
    node.run(&format!(
        "python3 -I -c \"all = open('{file}', 'rb').read()
print(sum(all[page * 4096:page * 4096 + 4] == b'%4d' % page for page in range(4000)))\""
    ))
}

/// How many fewer depends on how the threads take turns.
#[test]
fn they_take_fewer_messages_than_pages() {
    let cluster = Setup::nodes(2).up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    n2.run("truncate -s 16000k /data/f");
    assert_eq!(n1.run_paused(PROGRAM, &[], || {}), "synced");
    let writes = n1.sent("Write");
    assert!(writes < 2_000, "{writes}");
    assert_eq!(numbered(n2, "/data/f"), "2000");
}

/// One page in the middle has no block.
#[test]
fn a_full_disk_is_told_and_gets_all_that_it_has_room_for() {
    let cluster = Setup::nodes(2).up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    n2.run("mount -t tmpfs -o size=16000k small /data && head -c 16000k /dev/zero >/data/f");
    n2.run("fallocate -p -o 8000k -l 4k /data/f && head -c 4k /dev/zero >/data/rest");
    assert_eq!(n1.run_paused(PROGRAM, &[], || {}), "ENOSPC");
    assert_eq!(numbered(n2, "/data/f"), "1999");
}

#[test]
fn all_are_in_one_conflict_copy_if_another_has_written_meanwhile() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    // So few that the kernel does not begin to write them back by itself.
    n2.run("truncate -s 400k /data/f");
    let meanwhile = || {
        n1.stop();
        n3.run("printf theirs 1<>/mfs/n2/data/f");
        n1.start();
    };
    assert_eq!(n1.run_paused(PROGRAM, &[], meanwhile), "EIO");
    let found = ["/data/f", "/data/f.mfs-conflict-n1-1"].map(|file| numbered(n2, file));
    assert_eq!(found, ["0", "50"]);
}
