//! Stores through mappings beside other changes of the same file, all at once.

use std::time::Duration;

use mfs_tests::{Node, Setup, eventually};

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
#[ignore = "make test-long"]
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

/// Beside a writer at the home only the bytes go there that have changed.
#[test]
fn many_small_changes_of_a_page_go_home_together() {
    let cluster = Setup::nodes(2).up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    n1.run("truncate -s 16k /data/f");
    let at_home = "import mmap, os, sys
pages = mmap.mmap(os.open('/data/f', os.O_RDWR), 0); pages[1::2] = b'h' * 8192
print('begun', flush=True); sys.stdin.readline(); assert pages[:] == b'rh' * 8192";
    n1.run_paused(at_home, &[], || {
        n2.run("python3 -c \"import mmap, os; pages = mmap.mmap(os.open('/mfs/n1/data/f', os.O_RDWR), 0)\n\
            pages[::2] = b'r' * 8192; pages.flush()\"");
    });
    let writes = &n2.mount_figures()["mfs_client_requests_sent_total"]["Write"];
    assert!(writes.as_u64().expect("a number") < 800, "{writes} for 8,192 bytes");
}

#[test]
fn scattered_pages_that_have_waited_for_their_home_go_there_together() {
    let cluster = Setup::nodes(2).mounted("timeo=3").up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    n1.run("truncate -s 8M /data/f");
    let program = "import mmap, os, sys
pages = mmap.mmap(os.open('/mfs/n1/data/f', os.O_RDWR), 0); pages[::8192] = b'x' * 1024
print('begun', flush=True); sys.stdin.readline()";
    n2.run_paused(program, &[], || n2.partition());
    // Its kernel may have written some before the cut.
    let writes = || n1.daemon_figures()["mfs_server_requests_received_total"]["Write"].as_u64();
    let early = writes().unwrap_or(0);
    n2.heal();
    eventually("all is written", Duration::from_secs(90), || {
        n2.try_run("sync /mfs/n1/data/f").status.success()
    });
    assert_eq!(n1.run("tr -cd x </data/f | wc -c"), "1024");
    let writes = writes().expect("a number") - early;
    assert!(writes < 200, "{writes} for 1,024 pages");
}
