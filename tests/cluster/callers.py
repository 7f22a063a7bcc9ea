"""Programs that come to files in unusual ways. The first argument names one, the second is its directory."""
import ctypes
import errno
import fcntl
import mmap
import os
import signal
import struct
import sys
import threading
import time
from pathlib import Path

libc = ctypes.CDLL(None, use_errno=True)
AT_FDCWD, FLOCK, IO_URING_SETUP, IO_URING_ENTER, OP_STATX = -100, 73, 425, 426, 21
PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207


def mtime_by_ring(path):
    """By the one entry of a new ring; the numbers are places in the structures of linux/io_uring.h and linux/stat.h."""
    layout, path, found = map(ctypes.create_string_buffer, [120, path.encode(), 256])
    ring = libc.syscall(IO_URING_SETUP, 1, layout)
    assert ring >= 0, f"io_uring_setup: {os.strerror(ctypes.get_errno())}"
    queues, entry = mmap.mmap(ring, 4096), mmap.mmap(ring, 64, offset=0x1000_0000)
    entry[:] = struct.pack("B3xiQQI36x", OP_STATX, AT_FDCWD, ctypes.addressof(found), ctypes.addressof(path), 0x7FF)
    tail, = struct.unpack_from("I", layout, 44)
    struct.pack_into("I", queues, tail, 1)
    assert libc.syscall(IO_URING_ENTER, ring, 1, 1, 1, None, None) == 1
    seconds, nanoseconds = struct.unpack_from("qI", found, 112)
    return seconds * 10**9 + nanoseconds


def looks_by_ring():
    for directory in "abcdef":
        os.mkdir(directory)
        # Longer than a tick of the clock of files.
        time.sleep(0.02)
        os.open(f"{directory}/new", os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        assert mtime_by_ring(directory) == os.stat(directory).st_mtime_ns, directory


def stops_a_waiter():
    held, wanted = open("lock", "w"), open("lock")
    fcntl.flock(held, fcntl.LOCK_EX)
    if (child := os.fork()) == 0:
        # Not by the module, which would try again after EINTR.
        threading.Thread(target=lambda: os._exit(libc.flock(wanted.fileno(), fcntl.LOCK_EX))).start()
        return
    while not any(call.read_text().startswith(f"{FLOCK} ") for call in Path(f"/proc/{child}/task").glob("*/syscall")):
        time.sleep(0.01)
    os.kill(child, signal.SIGSTOP)
    assert os.WIFSTOPPED(os.waitpid(child, os.WUNTRACED)[1])
    os.kill(child, signal.SIGCONT)
    fcntl.flock(held, fcntl.LOCK_UN)
    assert os.waitpid(child, 0)[1] == 0


def is_in(process, call):
    return Path(f"/proc/{process}/syscall").read_text().startswith(f"{call} ")


def waiter(wait):
    """A child that waits for a lock which is held; it ends with what `wait` says. And the file that holds the lock."""
    held, wanted = open("lock", "w"), open("lock")
    fcntl.flock(held, fcntl.LOCK_EX)
    if (child := os.fork()) == 0:
        os._exit(wait(wanted.fileno()))
    while not is_in(child, FLOCK):
        time.sleep(0.01)
    return child, held


def traces_a_waiter():
    """As debuggers and CRIU do, without a signal."""
    child, held = waiter(lambda file: libc.flock(file, fcntl.LOCK_EX))
    for _ in range(3):
        assert libc.ptrace(PTRACE_SEIZE, child, 0, 0) == libc.ptrace(PTRACE_INTERRUPT, child, 0, 0) == 0
        assert os.WIFSTOPPED(os.waitpid(child, 0)[1])
        assert libc.ptrace(PTRACE_DETACH, child, 0, 0) == 0
        time.sleep(0.05)
    assert os.waitpid(child, os.WNOHANG) == (0, 0), "it has gone on without the lock"
    fcntl.flock(held, fcntl.LOCK_UN)
    assert os.waitpid(child, 0)[1] == 0


def lock_own(file, kind):
    fcntl.fcntl(file, fcntl.F_OFD_SETLK, struct.pack("hhqqq", kind, 0, 0, 0, 0))


def locks_unseen():
    """To be run outside of the mount's pid namespace."""
    def wait(file):
        signal.signal(signal.SIGUSR1, lambda *_: None)
        return libc.flock(file, fcntl.LOCK_EX) and ctypes.get_errno()
    child, held = waiter(wait)
    ranges = open("lock", "r+")
    fcntl.lockf(ranges, fcntl.LOCK_EX | fcntl.LOCK_NB)
    fcntl.lockf(ranges, fcntl.LOCK_UN)
    own, other = open("ranges", "w"), open("ranges", "w")
    lock_own(own, fcntl.F_WRLCK)
    fcntl.flock(own, fcntl.LOCK_EX)
    lock_own(own, fcntl.F_UNLCK)
    lock_own(other, fcntl.F_WRLCK)
    os.kill(child, signal.SIGUSR1)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == errno.EINTR


os.chdir(sys.argv[2])
globals()[sys.argv[1]]()
