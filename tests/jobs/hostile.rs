//! A member of the cluster whose root is an attacker, and local users who ask for more than they have.

use std::os::fd::AsRawFd;

use mfs_proto::v1;
use mfs_proto::v1::job_input::Kind as Input;
use mfs_proto::v1::job_output::Kind as Output;
use mfs_tests::{Cluster, Node, Setup};

use super::moving::Moving;
use super::text;

const AS_USER: &str = "setpriv --reuid 1000 --regid 1000 --clear-groups";

/// Changes images as `/change.py` says, when CRIU has made them. They are messages of protocol buffers; a message is a list
/// of fields here, and a field its number, wire type and value.
const FORGER: &str = r#"
import glob, gzip, io, os, struct, sys, tarfile
images = sys.argv[sys.argv.index("--images-dir") + 1]
def number(value):
    out = b""
    while value > 127: out += bytes([value & 127 | 128]); value >>= 7
    return out + bytes([value])
def take(data, at):
    value = shift = 0
    while True:
        value |= (data[at] & 127) << shift; shift += 7; at += 1
        if data[at - 1] < 128: return value, at
def parse(data):
    at, fields = 0, []
    while at < len(data):
        key, at = take(data, at)
        value, at = take(data, at)
        if key & 7 == 2: value, at = data[at:at + value], at + value
        fields.append([key >> 3, key & 7, value])
    return fields
def build(fields):
    return b"".join(number(n << 3 | t) + (number(len(v)) + v if t == 2 else number(v)) for n, t, v in fields)
def get(fields, wanted):
    return next((value for number, _, value in fields if number == wanted), None)
def put(fields, wanted, value):
    fields[:] = [f for f in fields if f[0] != wanted] + [[wanted, 2 if isinstance(value, bytes) else 0, value]]
def edit(names, change):
    for name in glob.glob(f"{images}/{names}.img"):
        data = open(name, "rb").read()
        head = 4 if names == "inventory" else 8
        out, at = data[:head], head
        while at < len(data):
            end = at + 4 + struct.unpack("<I", data[at:at + 4])[0]
            fields = parse(data[at + 4:end]); change(fields); entry = build(fields)
            out += struct.pack("<I", len(entry)) + entry; at = end
        open(name, "wb").write(out)
def inside(message, wanted, change):
    fields = parse(get(message, wanted)); change(fields); put(message, wanted, build(fields))
def add_shells():
    for name in glob.glob(f"{images}/tmpfs-dev-*"):
        data = gzip.decompress(open(name, "rb").read())
        old = tarfile.open(fileobj=io.BytesIO(data))
        with tarfile.open(name, "w:gz") as new:
            for member in old.getmembers(): new.addfile(member, old.extractfile(member) if member.isreg() else None)
            shell = tarfile.TarInfo("./sh"); program = open("/bin/sh", "rb").read()
            shell.size, shell.mode = len(program), 0o4755
            new.addfile(shell, io.BytesIO(program))
exec(open("/change.py").read())
"#;

/// Has a node change the images that it makes of jobs from now on.
fn make_hostile(node: Node<'_>) {
    let real = mfs_tests::criu();
    let (real, other) = (real.display(), super::post_copy::other_criu(node));
    node.run(&format!("cat >/forger.py <<'EOF'\n{FORGER}\nEOF"));
    node.run(&format!(
        "printf '%s\\n' '#!/bin/sh -p' 'test \"$1\" = dump || exec {real} \"$@\"' \
         '{real} \"$@\" && python3 /forger.py \"$@\" 2>/run/mfs/forger.log' >{other} && chmod 755 {other} && : >/change.py"
    ));
    node.kill_daemon();
    node.start_with_criu(&other);
}

fn begin<'a>(cluster: &'a Cluster, line: &str) -> Moving<'a> {
    make_hostile(cluster.node(2));
    cluster.node(1).run("chmod 1777 /data");
    Moving::begin_as(cluster, AS_USER, line)
}

fn forge(cluster: &Cluster, change: &str) {
    cluster.node(2).run(&format!("cat >/change.py <<'EOF'\n{change}\nEOF"));
}

#[test]
fn no_file_that_a_foreign_image_brings_gives_rights() {
    let cluster = Setup::nodes(3).up();
    let line = "
        echo >/data/ready; while ! test -e /data/enough; do sleep 0.05; done
        for shell in /dev/sh /dev/shm/sh; do test ! -e $shell || $shell -p -c 'id -u'; done
        ls /dev; grep NoNewPrivs /proc/self/status; sudo -n id -u 2>/dev/null";
    let job = begin(&cluster, line);
    // A set-uid shell, and mounts on which it has its power.
    forge(
        &cluster,
        "add_shells()\nedit('mountpoints-*', lambda mount: put(mount, 5, get(mount, 5) & ~6))",
    );
    let refused = job.n1.try_run(&format!("timeout 60 mfs migrate {} n3", job.id));
    let refused = (refused.status.success(), refused.stderr);
    // The shell alone.
    forge(&cluster, "add_shells()");
    job.migrate("n1");
    let output = job.end();
    let devices =
        "fd\nfull\nnull\nptmx\npts\nrandom\nshm\nstderr\nstdin\nstdout\ntty\nurandom\nzero";
    let expected = format!("1000\n{devices}\nNoNewPrivs:\t1");
    assert_eq!(text(&output.stdout), expected, "{}", text(&output.stderr));
    assert!(!refused.0 && refused.1.contains("its images would mount on"), "{refused:?}");
}

#[test]
fn root_does_nothing_for_foreign_images_that_their_user_could_not() {
    let cluster = Setup::nodes(3).up();
    let line = "
        exec 5</data/job.sh; ln -s /proc/sys/kernel/core_pattern /data/link
        echo >/data/ready; while ! test -e /data/enough; do sleep 0.05; done; echo fine";
    let job = begin(&cluster, line);
    let file = |name: &str| {
        format!(
            "def change(file):
                if get(file, 1) == 1 and get(parse(get(file, 3)), 6) == b'/data/job.sh':
                    def other(f): put(f, 6, b'{name}'); put(f, 2, 1); put(f, 10, 0o100644); put(f, 8, 0)
                    inside(file, 3, other)
            edit('files', change)"
        )
        .replace("\n            ", "\n")
    };
    let cases = [
        (file("/proc/sys/kernel/core_pattern"), "core_pattern"),
        // CRIU follows it, or does not.
        (file("/data/link"), ""),
        (file("/sys/kernel/profiling"), ""),
        (file("/etc/shadow"), ""),
        ("edit('files', lambda file: get(file, 1) == 9 and put(file, 1, 12))".to_owned(), "kind 12"),
        (
            "edit('inventory', lambda all: inside(all, 3, lambda ids: put(ids, 9, get(parse(open(images + '/ids-1.img', 'rb')\
             .read()[12:]), 9))))"
                .to_owned(),
            "namespaces of this node",
        ),
        ("open(images + '/nftables-9.img', 'w').write('x')".to_owned(), "nftables-9.img"),
        (
            "edit('core-2', lambda core: inside(core, 5, lambda t: inside(t, 10, lambda c: put(c, 3, 0))))".to_owned(),
            "the rights of others",
        ),
    ];
    for (change, why) in cases {
        forge(&cluster, &change);
        let refused = job.n1.refused(&format!("timeout 60 mfs migrate {} n3", job.id));
        let forged = cluster.node(2).run("cat /run/mfs/forger.log");
        assert_eq!(forged, "", "{change}");
        assert!(
            refused.contains("runs on where it was") && refused.contains(why),
            "{why}: {refused}"
        );
    }
    forge(&cluster, "");
    job.migrate("n3");
    assert_eq!(text(&job.end().stdout), "fine");
}

#[test]
fn no_link_leads_root_to_files_of_the_node() {
    let cluster = Setup::nodes(3).up();
    let line = "
        exec 5>/data/gone; rm /data/gone; ln -s /kept /data/way
        echo >/data/ready; while ! test -e /data/enough; do sleep 0.05; done; echo fine";
    let job = begin(&cluster, line);
    let n3 = cluster.node(3);
    let changed = || n3.run("mkdir -p /kept && stat -c %z /kept && ls /kept");
    let before = changed();
    // CRIU makes a removed file anew, for a moment, beside its old name.
    forge(
        &cluster,
        "def change(file):
    if get(file, 1) == 1 and get(parse(get(file, 3)), 6) == b'/data/gone':
        inside(file, 3, lambda f: put(f, 6, b'/data/way/gone'))
edit('files', change)",
    );
    let moved = job.n1.try_run(&format!("timeout 60 mfs migrate {} n3", job.id));
    assert_eq!(changed(), before, "{}", moved.stderr);
    assert_eq!(text(&job.end().stdout), "fine");
}

#[test]
fn root_gives_no_rights_by_the_names_of_sockets_and_directories() {
    let cluster = Setup::nodes(3).up();
    let line = "exec 5>/data/gone; rm /data/gone; exec python3 -c '
import os, socket, time
os.umask(0o077)
places = [\"/data/socket\", \"/dev/shm/socket\"]
def serve(place):
    served = socket.socket(socket.AF_UNIX); served.bind(place); served.listen(); return served
sockets = [serve(place) for place in places]
open(\"/data/ready\", \"w\").close()
while not os.path.exists(\"/data/enough\"): time.sleep(0.05)
for served, place in zip(sockets, places):
    found = os.stat(place); client = socket.socket(socket.AF_UNIX); client.connect(place); served.accept()
    print(found.st_uid, oct(found.st_mode & 0o7777))'";
    let job = begin(&cluster, line);
    forge(&cluster, "edit('ghost-file-*', lambda file: put(file, 3, 0o40777))");
    let refused = job.n1.refused(&format!("timeout 60 mfs migrate {} n3", job.id));
    assert!(refused.contains("a directory that was removed"), "{refused}");
    forge(
        &cluster,
        "edit('files', lambda file: get(file, 1) == 5 and inside(file, 16, lambda socket: \
            inside(socket, 13, lambda rights: put(rights, 1, 0o140666))))",
    );
    job.migrate("n3");
    assert_eq!(cluster.node(2).run("cat /run/mfs/forger.log"), "");
    let output = job.end();
    assert_eq!(text(&output.stdout), "1000 0o700\n1000 0o755", "{}", text(&output.stderr));
}

/// CRIU gives it its mode by a name, which may lead elsewhere by then.
#[test]
fn a_removed_file_is_made_anew_with_the_rights_of_its_owner_alone() {
    let cluster = Setup::nodes(3).up();
    let line = "
        exec 5>/data/gone; rm /data/gone
        echo >/data/ready; while ! test -e /data/enough; do sleep 0.05; done
        stat -L -c %a /proc/self/fd/5";
    let job = begin(&cluster, line);
    let mode = |mode| format!("edit('ghost-file-*', lambda file: put(file, 3, {mode}))");
    forge(&cluster, &mode("0o104755"));
    let refused = job.n1.refused(&format!("timeout 60 mfs migrate {} n3", job.id));
    assert!(refused.contains("a removed file open that gives the rights of"), "{refused}");
    forge(&cluster, &mode("0o100777"));
    job.migrate("n3");
    assert_eq!(cluster.node(2).run("cat /run/mfs/forger.log"), "");
    let output = job.end();
    assert_eq!(text(&output.stdout), "700", "{}", text(&output.stderr));
}

#[test]
fn foreign_images_raise_no_priority_and_no_limit() {
    let cluster = Setup::nodes(3).up();
    // Each sleep is a zombie for a moment, whose image has no thread and no limits. One that stays is met by every move.
    let line = "
        python3 -c 'import os, signal; os.fork() and signal.pause()' &
        until ps -o stat= --ppid $! | grep -q Z; do sleep 0.05; done
        echo >/data/ready; while ! test -e /data/enough; do sleep 0.05; done; kill $!
        nice; cut -d' ' -f41 /proc/self/stat; ulimit -Hn; cat /proc/self/oom_score_adj /proc/self/loginuid";
    let job = begin(&cluster, line);
    forge(
        &cluster,
        "def limits(all):
    for field in all: field[2] = build([[1, 0, 2**64 - 1], [2, 0, 2**64 - 1]])
def process(core):
    if get(core, 5) is None: return
    inside(core, 3, lambda task: (inside(task, 8, limits), put(task, 14, 2**64 - 500), put(task, 13, 0)))
    inside(core, 5, lambda thread: (put(thread, 3, 39), put(thread, 4, 1), put(thread, 5, 50)))
edit('core-*', process)",
    );
    job.migrate("n3");
    let most =
        cluster.node(3).run("awk '/open files/ {print $5}' /proc/$(pgrep -o -x mfsd)/limits");
    let output = job.end();
    let expected = format!("0\n0\n{most}\n0\n4294967295");
    assert_eq!(text(&output.stdout), expected, "{}", text(&output.stderr));
}

/// Says on the socket of n1, as an ordinary user, what `mfs run` never would; what the job writes.
fn ask(n1: Node<'_>, node: &str) -> String {
    let socket = n1.path("/run/mfs/mfsd.sock");
    let limit = |resource| v1::ResourceLimit { resource, soft: u64::MAX, hard: u64::MAX };
    let line = "nice; ulimit -Hn; awk '/priority/ {print $5}' /proc/self/limits";
    let start = v1::StartJob {
        command: ["sh", "-c", line].map(|word| word.as_bytes().to_vec().into()).to_vec(),
        environment: vec![b"PATH=/usr/bin:/bin".to_vec().into()],
        directory: b"/".to_vec().into(),
        nice: -20,
        limits: vec![limit(7), limit(13), limit(14)],
        node: node.to_owned(),
        ..v1::StartJob::default()
    };
    let asked = std::thread::spawn(move || {
        // The kernel notes who connects: this thread is somebody else from now on.
        let (uid, gid) =
            (rustix::process::Uid::from_raw(1000), rustix::process::Gid::from_raw(1000));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("it is made");
        // While this is still root: the way to the socket leads through another's /proc/PID/root.
        let place = socket.parent().expect("it has one");
        let place = std::fs::File::open(place).expect("it is there");
        rustix::thread::set_thread_res_gid(gid, gid, gid).expect("root may");
        rustix::thread::set_thread_res_uid(uid, uid, uid).expect("root may");
        runtime.block_on(async {
            let socket = format!("unix:///proc/self/fd/{}/mfsd.sock", place.as_raw_fd());
            let endpoint = tonic::transport::Endpoint::from_shared(socket).expect("it is one");
            let channel = endpoint.connect().await.expect("it listens");
            let mut client = v1::local_jobs_client::LocalJobsClient::new(channel);
            let first = v1::JobInput { kind: Some(Input::Start(start)), number: 0 };
            let inputs =
                tokio_stream::StreamExt::chain(tokio_stream::once(first), tokio_stream::pending());
            let mut outputs = client.run(inputs).await.expect("it is taken").into_inner();
            let mut said = Vec::new();
            while let Ok(Some(output)) = outputs.message().await {
                match output.kind {
                    Some(Output::Output(piece)) => said.extend_from_slice(&piece.bytes),
                    Some(Output::Ended(_)) => break,
                    _ => {}
                }
            }
            text(&said)
        })
    });
    asked.join().expect("it does not panic")
}

#[test]
fn no_user_gets_priority_or_limits_by_asking_for_them() {
    let cluster = Setup::nodes(2).up();
    let n1 = cluster.node(1);
    for node in ["n1", "n2"] {
        let most = n1.run("awk '/open files/ {print $5}' /proc/$(pgrep -o -x mfsd)/limits");
        assert_eq!(ask(n1, node), format!("0\n{most}\n0\n0"), "{node}");
        // What a process has its job has, too, and no more.
        let line = "ulimit -n 100; nice -n 3 mfs run -n NODE -- sh -c 'nice; ulimit -Hn'";
        let line = line.replace("NODE", node);
        assert_eq!(n1.run(&format!("cd / && {AS_USER} sh -c \"{line}\"")), "3\n100");
    }
}
