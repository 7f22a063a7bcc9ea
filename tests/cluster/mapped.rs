//! Stores through mappings beside other changes of the same file, all at once.

use mfs_tests::{Node, Setup};

/// Counts up eight bytes of its own through a mapping, beside a child that does what is in the third argument with `n`; says how
/// often either did not find what it had left.
const STORER: &str = "import mmap, os, struct, sys, time
fd, own, end = os.open(sys.argv[1], os.O_RDWR), int(sys.argv[2]), time.time() + 2
numbers = memoryview(mmap.mmap(fd, 6000)).cast('Q')
n = lost = numbers[own]
child = os.fork()
if not child:
    while time.time() < end:
        n += 1; bytes = struct.pack('Q', n); exec(sys.argv[3])
    os._exit(min(lost, 100))
while time.time() < end:
    lost += numbers[own] != n; n += 1; numbers[own] = n
print(lost, os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))";

fn lost(node: Node<'_>, file: &str, own: &str, beside: &str) -> String {
    let ran = node.command("python3").args(["-c", STORER, file, own, beside]).output();
    let ran = ran.expect("mfs lab exec starts");
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    String::from_utf8_lossy(&ran.stdout).trim_end().to_owned()
}

#[test]
fn stores_and_other_changes_of_their_page_undo_nothing() {
    let cluster = Setup::nodes(3).up();
    let [n1, n2, n3] = [1, 2, 3].map(|number| cluster.node(number));
    n1.run("cd /data && truncate -s 6000 copied written grown");
    let copy = "os.pwrite(fd, bytes, 9000); os.copy_file_range(fd, fd, 8, 9000, 64)";
    assert_eq!(lost(n2, "/mfs/n1/data/copied", "0", copy), "0 0");
    let write = "os.pwrite(fd, bytes, 64); lost += os.pread(fd, 8, 64) != bytes";
    assert_eq!(lost(n2, "/mfs/n1/data/written", "0", write), "0 0");

    // One makes the file longer, for which the other's kernel must look, whose reading waits for the first one's stores.
    let grow = "os.ftruncate(fd, 6000 + n % 2 * 5000)";
    let both = std::thread::scope(|scope| {
        let other = scope.spawn(|| lost(n3, "/mfs/n1/data/grown", "8", "time.sleep(1)"));
        [lost(n2, "/mfs/n1/data/grown", "0", grow), other.join().expect("it has not failed")]
    });
    assert_eq!(both, ["0 0", "0 0"]);
    assert_eq!(n1.run("ls /data"), "copied\ngrown\nwritten");
    let log = n1.run("cat /run/mfs/mfsd.log");
    assert!(!log.contains("did not give back leases"), "{log}");
}
