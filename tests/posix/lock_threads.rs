//! fcntl(2) locks of processes with several threads, and of descriptions that come and go.

use super::place::{Case, Place};

pub(super) const CASES: &[(&str, Case)] = &[
    ("a_description_inherits_nothing_of_one_before", a_description_inherits_nothing_of_one_before),
    (
        "a_lock_granted_after_a_close_goes_with_the_next",
        a_lock_granted_after_a_close_goes_with_the_next,
    ),
    ("a_signal_interrupts_one_thread", a_signal_interrupts_one_thread),
    ("so_does_one_that_the_first_thread_blocks", so_does_one_that_the_first_thread_blocks),
    ("an_append_only_file_is_locked", an_append_only_file_is_locked),
];

/// `lock` says the errno of fcntl(2); `is_free` asks from another process; `holder` is one that holds all until it is called.
const TOOLS: &str = "import ctypes, fcntl, os, signal, struct, threading, time
libc = ctypes.CDLL(None, use_errno=True)
open('f', 'w').close()
def lock(fd, command, start=0, length=0):
    wanted = ctypes.create_string_buffer(struct.pack('hhqqi4x', fcntl.F_WRLCK, 0, start, length, 0))
    return ctypes.get_errno() if libc.fcntl(fd, command, wanted) else 0
def is_free(start=0, length=0):
    child = os.fork()
    if not child: os._exit(lock(os.open('f', os.O_RDWR), fcntl.F_SETLK, start, length))
    return os.waitpid(child, 0)[1] == 0
def holder():
    fd = os.open('f', os.O_RDWR)
    assert lock(fd, fcntl.F_OFD_SETLK) == 0
    return lambda: os.close(fd)
def begin(work, *words):
    thread = threading.Thread(target=work, args=words)
    thread.start()
    return thread
";

/// The kernel names a description by its address, which the next one has.
fn a_description_inherits_nothing_of_one_before(place: &Place<'_>) {
    place.python(&format!(
        "{TOOLS}
os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
for _ in range(8):
    first, other = os.open('f', os.O_RDWR), os.open('f', os.O_RDONLY)
    assert lock(first, fcntl.F_OFD_SETLKW, 0, 10) == 0
    os.close(first)
    second = os.open('f', os.O_RDWR)
    os.close(other)
    time.sleep(0.02)
    assert lock(second, fcntl.F_OFD_SETLKW, 20, 1) == lock(second, fcntl.F_OFD_SETLKW, 0, 10) == 0
    assert not is_free(0, 10), 'two hold it'
    os.close(second)
def again():
    for _ in range(60):
        fd = os.open('f', os.O_RDWR); lock(fd, fcntl.F_OFD_SETLK); os.close(fd)
for thread in [begin(again) for _ in range(3)]: thread.join()
assert any(is_free() or time.sleep(0.1) for _ in range(200)), 'nobody has it open, and it is locked'"
    ));
}

fn a_lock_granted_after_a_close_goes_with_the_next(place: &Place<'_>) {
    place.python(&format!(
        "{TOOLS}
release, fd = holder(), os.open('f', os.O_RDWR)
waiter = begin(lock, fd, fcntl.F_SETLKW)
time.sleep(0.2)
release()
waiter.join()
assert not is_free()
os.close(os.dup(fd))
assert is_free()"
    ));
}

/// Any other would be told ERESTARTSYS.
fn a_signal_interrupts_one_thread(place: &Place<'_>) {
    let said = place.python(&format!(
        "{TOOLS}
RESTART, NODEFER, nothing = 0x10000000, 0x40000000, ctypes.cast(libc.getpid, ctypes.c_void_p).value
assert libc.sigaction(signal.SIGUSR1, struct.pack('P128xiP', nothing, RESTART | NODEFER, 0), None) == 0
release, fd, told = holder(), os.open('f', os.O_RDWR), []
def wait(byte): told.append(lock(fd, fcntl.F_SETLKW, byte, 1))
def disturb():
    for _ in range(8): time.sleep(0.07); os.kill(os.getpid(), signal.SIGUSR1)
    release()
threads = [begin(wait, byte) for byte in range(1, 4)] + [begin(disturb)]
wait(0)
for thread in threads: thread.join()
print(told)"
    ));
    assert_eq!(said, "[0, 0, 0, 0]");
}

/// Which thread the kernel has chosen for it nothing in `/proc` tells.
fn so_does_one_that_the_first_thread_blocks(place: &Place<'_>) {
    let said = place.python(&format!(
        "{TOOLS}
RESTART, nothing = 0x10000000, ctypes.cast(libc.getpid, ctypes.c_void_p).value
assert libc.sigaction(signal.SIGUSR1, struct.pack('P128xiP', nothing, RESTART, 0), None) == 0
release, fd, told = holder(), os.open('f', os.O_RDWR), []
threads = [begin(lambda byte: told.append(lock(fd, fcntl.F_SETLKW, byte, 1)), byte) for byte in range(6)]
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
for _ in range(12): time.sleep(0.07); os.kill(os.getpid(), signal.SIGUSR1)
release()
for thread in threads: thread.join()
print(told)"
    ));
    assert_eq!(said, "[0, 0, 0, 0, 0, 0]");
}

fn an_append_only_file_is_locked(place: &Place<'_>) {
    place.run_at_home("touch f && chattr +a f");
    let ran =
        place.try_run("python3 -c 'import fcntl; fcntl.lockf(open(\"f\", \"a\"), fcntl.LOCK_EX)'");
    // It opens with O_NONBLOCK, and the mount may have a lease.
    place.run_at_home("for _ in $(seq 100); do chattr -a f && exit; sleep 0.1; done; false");
    assert!(ran.status.success(), "{}", ran.stderr);
}
