//! `HeldUp`: a node at which the memory of a job stops following, so that a test need not be faster than the drain.

use std::io::read_to_string;
use std::process::{Child, Stdio};

use mfs_tests::{Node, eventually};

use super::jobs;
use super::moving::{LONG, Moving};
use super::post_copy::start_with_failing_criu;

/// Begins CRIU's `lazy-pages` with a relay between it and the daemon; requests are as `pages/frame.rs` of mfsd has them.
const RELAY: &str = r#"
import collections, mmap, os, signal, socket, struct, subprocess, sys, threading, time
if sys.argv[1] == "begin":
    bytes_each, criu = sys.argv[2], sys.argv[3:]
    daemon = int(criu[criu.index("--ps-socket") + 1])
    near, far = (end.detach() for end in socket.socketpair())
    subprocess.Popen(["python3", sys.argv[0], bytes_each, str(far), str(daemon)], pass_fds=[far, daemon])
    os.dup2(near, daemon)
    os.execv(criu[0], criu)
criu, daemon = (socket.socket(fileno=int(word)) for word in sys.argv[2:])
def answer():
    try:
        while piece := daemon.recv(1 << 20): criu.sendall(piece)
    finally: os._exit(0)
threading.Thread(target=answer, daemon=True).start()
asked, parent = collections.Counter(), os.getppid()
while request := criu.recv(32, socket.MSG_WAITALL):
    _, pages, _, process = struct.unpack("IQQQ", request)
    asked[process] += pages * mmap.PAGESIZE
    while asked[process] > int(sys.argv[1]) and not os.path.exists("/data/rest") and os.getppid() == parent:
        open("/data/held-up", "w").close()
        # CRIU polls without a pause while it waits, and would take a processor from the tests beside this one.
        try: os.kill(parent, signal.SIGSTOP); time.sleep(0.1); os.kill(parent, signal.SIGCONT); time.sleep(0.002)
        except ProcessLookupError: pass
    daemon.sendall(request)
"#;

/// The node. Requests are answered in their order: while one is held up, no process gets any memory.
pub(super) struct HeldUp<'a>(Node<'a>);

// === impl HeldUp ===

impl<'a> HeldUp<'a> {
    /// Starts its daemon anew. No process of a job that moves there gets more than so many mebibytes.
    pub(super) fn after(node: Node<'a>, mebibytes: u64) -> Self {
        node.run(&format!(
            "rm -f /data/rest /data/held-up; cat >/data/relay.py <<'EOF'\n{RELAY}\nEOF"
        ));
        let (bytes, criu) = (mebibytes << 20, mfs_tests::criu());
        let begin = format!("python3 /data/relay.py begin {bytes} {}", criu.display());
        start_with_failing_criu(node, &format!("lazy-pages) exec {begin} \"$@\""));
        Self(node)
    }

    /// Has the job move there, and waits until it runs there and its memory is held up. The child is `mfs migrate`.
    pub(super) fn takes(&self, job: &Moving<'_>) -> Child {
        let name = self.0.name();
        let mut migrate = job.n1.command("sh");
        migrate.args(["-c", &format!("timeout 120 mfs migrate {} {name} 2>&1", job.id)]);
        let mut migrate = migrate.stdout(Stdio::piped()).spawn().expect("it starts");
        eventually("it runs there", LONG, || {
            if migrate.try_wait().expect("it was started").is_some() {
                panic!("the move is over: {:?}", migrate.stdout.take().map(read_to_string));
            }
            let job = &jobs(job.n1)[0];
            job["node"] == *name && job["state"] == "moving"
        });
        eventually("its memory is held up", LONG, || self.0.path("/data/held-up").exists());
        migrate
    }

    /// Lets the rest be asked for.
    pub(super) fn goes_on(self) {
        self.0.run("touch /data/rest");
    }
}
