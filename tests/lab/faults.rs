//! Power cuts and pulled cables.

use std::io::Read;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;

use mfs_tests::Setup;

#[test]
fn a_power_cut_ends_every_process_and_keeps_the_disk() {
    let lab = Setup::nodes(2).bare().up();
    let node = lab.node(2);
    node.run("echo kept >/root/kept; echo kept >/data/kept; echo lost >/run/lost");
    let mut command = node.command("sh");
    command.args(["-c", "echo; exec sleep 4713"]).stdout(Stdio::piped());
    let mut sleeper = command.spawn().unwrap();
    // Whoever is still on the way into a node without power is refused, not killed.
    let mut begun = [0];
    sleeper.stdout.take().unwrap().read_exact(&mut begun).unwrap();
    node.kill();
    assert_eq!(sleeper.wait().unwrap().signal(), Some(9));
    assert_eq!(lab.describe()["nodes"][1]["state"], "off");
    let refused = node.refused("true");
    assert!(refused.contains("n2 is off: mfs lab start"), "{refused}");
    node.start();
    assert_eq!(node.run("cat /root/kept /data/kept; ls /run/lost 2>&1 | wc -l"), "kept\nkept\n1");
    let refusal = lab.node(1).refused("bash -c 'exec 3<>/dev/tcp/n2/7'");
    assert!(refusal.contains("refused"), "the link works again: {refusal}");
}

#[test]
fn a_partition_drops_packets_in_silence_until_it_is_healed() {
    let lab = Setup::nodes(2).bare().up();
    lab.node(2).partition();
    assert_eq!(lab.describe()["nodes"][1]["state"], "partitioned");
    let answer = lab.node(1).refused("timeout 1 bash -c 'exec 3<>/dev/tcp/n2/7'");
    assert!(!answer.contains("refused"), "an answer came through: {answer}");
    lab.node(2).run("hostname");
    lab.node(2).heal();
    assert_eq!(lab.describe()["nodes"][1]["state"], "up");
    mfs_tests::eventually("the link works again", std::time::Duration::from_secs(20), || {
        lab.node(1).refused("timeout 5 bash -c 'exec 3<>/dev/tcp/n2/7'").contains("refused")
    });
}

#[test]
fn a_node_that_is_off_cannot_be_killed_again() {
    let lab = Setup::nodes(1).bare().up();
    lab.node(1).kill();
    lab.node(1).start();
    lab.node(1).start();
    assert_eq!(lab.node(1).run("hostname"), "n1");
}

/// A signal is given to the first thread, which here takes none while its child lives (clone3(2), `CLONE_VFORK`).
#[test]
fn a_node_stands_still_when_it_has_been_stopped() {
    let lab = Setup::nodes(1).bare().up();
    let node = lab.node(1);
    let program = "import ctypes, os, signal, struct, time
def call(name):
    with open('/proc/self/comm', 'w') as file: file.write(name)
call('mfsd')
if not ctypes.CDLL(None).syscall(435, struct.pack('8Q', 0x4000, 0, 0, 0, signal.SIGCHLD, 0, 0, 0), 64):
    call('child'); print('begun', flush=True); time.sleep(2); os._exit(0)
input()";
    node.run_paused(program, &[], || {
        node.stop();
        let state = node.run("ps -C mfsd -o state=; kill -CONT $(pgrep -x mfsd)");
        assert_eq!(state, "T");
    });
}
