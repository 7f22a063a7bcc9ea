//! Descriptors that outlast what held when they were opened: the opener's rights, their flags, the name of their directory.

use mfs_tests::Setup;

/// Runs a Python program in /data of n1, on that node and on another.
fn on_both(program: &str) {
    let cluster = Setup::nodes(2).up();
    for node in cluster.nodes() {
        node.run(&format!("cd /mfs/n1/data && python3 -I -c \"import fcntl, os\n{program}\""));
    }
}

#[test]
fn a_user_who_writes_through_one_of_root_takes_set_id_bits_away() {
    on_both(
        "
from itertools import product
changes = ['os.write(f, data)', 'os.ftruncate(f, 1)', 'os.posix_fallocate(f, 0, 9999)', 'os.copy_file_range(f, f, 2, 0, 9)']
for change, is_same in product(changes, (False, True)):
    os.mknod('f'); os.chmod('f', 0o4755); data = b'data'
    own = os.open('f', os.O_RDWR); f = os.dup(own) if is_same else os.open('f', os.O_RDWR)
    os.write(own, data); assert os.fstat(f).st_mode & 0o4000
    os.write(own, data); os.seteuid(1000); eval(change); os.seteuid(0)
    assert os.fstat(f).st_mode & 0o7777 == 0o755, (change, is_same)
    os.close(own); os.close(f); os.unlink('f')",
    );
}

#[test]
fn one_that_appends_no_more_is_copied_to() {
    on_both(
        "
f = os.open('f', os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_APPEND); os.write(f, b'abc')
fcntl.fcntl(f, fcntl.F_SETFL, 0)
assert os.copy_file_range(f, f, 3, 0, 3) == 3 and os.pread(f, 9, 0) == b'abcabc'",
    );
}

#[test]
fn a_removed_directory_takes_a_mode_through_one() {
    on_both(
        "
os.mkdir('d'); d = os.open('d', os.O_RDONLY); os.rmdir('d')
os.chmod(d, 0o700); assert os.fstat(d).st_mode & 0o777 == 0o700",
    );
}
