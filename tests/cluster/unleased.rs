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

#[test]
fn each_name_of_a_path_takes_one_message() {
    const CALLS: u64 = 50;
    let cluster = filled();
    let n2 = cluster.node(2);
    let asked = || ["Lookup", "GetAttr", "GetXattr"].map(|operation| n2.sent(operation));
    for top in ["ram", "stacked"] {
        for call in ["os.stat(path)", "os.close(os.open(path, os.O_RDONLY))"] {
            let before = asked();
            n2.run(&format!(
                "{AS_USER} python3 -I -c \"import os; path = '/mfs/n1/data/{top}/a/b/f'\nfor _ in range({CALLS}): {call}\""
            ));
            let after = asked();
            let more = after.iter().sum::<u64>() - before.iter().sum::<u64>();
            assert!(more < 5 * CALLS, "{top}, {call}: from {before:?} to {after:?}");
        }
    }
}

/// Each call has the arguments of the one before it. The changes are made beside the mount, which hears nothing of them.
#[test]
fn the_next_call_sees_what_was_changed_since_the_last() {
    let program = r#"import ctypes, os, struct
libc, path, said = ctypes.CDLL(None), ctypes.create_string_buffer(99), ctypes.create_string_buffer(999)
def look(name):
    path.value = name
    return libc.stat(path, said) == 0 and struct.unpack_from('q', said, 48)[0]
def may_read():
    path.value = b'a/b/f'
    os.setresuid(1000, 1000, 0); may = libc.access(path, os.R_OK) == 0; os.setresuid(0, 0, 0)
    return may
def acl(bits):
    entries = [(1, 6, -1), (2, bits, 1000), (4, 4, -1), (16, 4, -1), (32, 4, -1)]
    return struct.pack('I', 2) + b''.join(struct.pack('HHi', *entry) for entry in entries)
os.chdir('/other/n1/data/stacked')
for n in range(1, 40):
    for name, at_home in [(b'a/b/f', '/data/stacked/a/b/f'), (b'secret', '/data/stacked/secret')] * 2:
        os.truncate(at_home, n + 1); assert look(name) == n + 1
        os.truncate(at_home, n); assert look(name) == n
    for mode in [0o755, 0o700, 0o755]:
        os.chmod('/data/stacked/a', mode); assert may_read() == (mode == 0o755), n
    for time, name in enumerate([b'../stacked', b'.', b'.'], 3 * n):
        os.utime('/data/stacked', (0, time)); look(name)
        assert struct.unpack_from('q', said, 88)[0] == time
    for bits in [0, 4]:
        os.setxattr('/data/stacked/a/b/f', 'system.posix_acl_access', acl(bits)); assert may_read() == (bits == 4), n"#;
    let cluster = filled();
    let n1 = cluster.node(1);
    n1.run("mkdir /other && mount -t mfs -o dfsa=0 mfs /other");
    let status = n1.command("python3").args(["-I", "-c", program]).status();
    assert!(status.expect("mfs lab exec starts").success());
}
