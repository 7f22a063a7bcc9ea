"""SEED STEPS MODEL WAY...: random calls in an empty directory, to which all ways lead, must end as they do in the local directory MODEL."""
import ctypes
import errno
import os
import random
import stat
import sys

seed, steps, model, *ways = sys.argv[1:]
dice = random.Random(int(seed))
libc = ctypes.CDLL(None, use_errno=True)
AT_FDCWD, RENAME_EXCHANGE = -100, 2


def told(seen):
    """Links and lengths of directories differ between file systems."""
    return (seen.st_mode,) if stat.S_ISDIR(seen.st_mode) else (seen.st_mode, seen.st_nlink, seen.st_size)


def put(path, number):
    with open(path, "wa"[number % 2]) as file:
        file.write(str(number))


def get(path):
    with open(path, "rb") as file:
        return hash(file.read())


def exchange(one, other):
    if libc.renameat2(AT_FDCWD, one.encode(), AT_FDCWD, other.encode(), RENAME_EXCHANGE):
        raise OSError(ctypes.get_errno(), "")


def hold(path, number, slot):
    """In place of what was open there."""
    new = os.open(path, [os.O_RDONLY, os.O_RDWR, os.O_RDWR | os.O_CREAT][number % 3], 0o644)
    os.close(slot[0])
    slot[0] = new


# Each takes two paths, a number and a slot with a descriptor.
CHANGES = {
    "put": lambda p, q, n, s: put(p, n),
    "mkdir": lambda p, q, n, s: os.mkdir(p),
    "unlink": lambda p, q, n, s: os.unlink(p),
    "rmdir": lambda p, q, n, s: os.rmdir(p),
    "rename": lambda p, q, n, s: os.rename(p, q),
    "exchange": lambda p, q, n, s: exchange(p, q),
    "link": lambda p, q, n, s: os.link(p, q, follow_symlinks=False),
    "symlink": lambda p, q, n, s: os.symlink(q[-1], p),
    "chmod": lambda p, q, n, s: os.chmod(p, 0o600 + n % 64),
    "open": lambda p, q, n, s: hold(p, n, s),
    "pwrite": lambda p, q, n, s: os.pwrite(s[0], str(n).encode(), n),
    "ftruncate": lambda p, q, n, s: os.ftruncate(s[0], n),
}
LOOKS = {
    "lstat": lambda p, q, n, s: told(os.lstat(p)),
    "stat": lambda p, q, n, s: told(os.stat(p)),
    "get": lambda p, q, n, s: get(p),
    "list": lambda p, q, n, s: sorted((entry.name, told(os.lstat(entry))) for entry in list(os.scandir(p[:-2]))),
    "pread": lambda p, q, n, s: hash(os.pread(s[0], 5000, n)),
    "fstat": lambda p, q, n, s: told(os.fstat(s[0])),
    "fstatat": lambda p, q, n, s: told(os.lstat(q[-1], dir_fd=s[0])),
}


def outcome(call, top, paths, number, slot):
    try:
        return call(*(f"{top}/{path}" for path in paths), number, slot)
    except OSError as error:
        return errno.errorcode[error.errno]


way, changes = ways[0], []
slots = [[[os.open(os.devnull, os.O_RDONLY)] for _ in range(2)] for _ in range(3)]
for step in range(int(steps)):
    if dice.random() < 0.15:
        way = dice.choice(ways)
    name, call = dice.choice(list(dice.choice([CHANGES, LOOKS]).items()))
    # Few names, so that most calls meet what others have left.
    paths = ["/".join(dice.choices("xyz", k=dice.choice([1, 1, 2, 2, 3]))) for _ in range(2)]
    number, slot = dice.randrange(20_000), dice.randrange(len(slots))
    # A move into itself or onto its ancestor fails, but not always with the same error (docs/SEMANTICS.md).
    one, other = sorted(os.path.realpath(f"{model}/{path[:-1]}") + "/" + path[-1] for path in paths)
    if name in ("rename", "exchange") and other.startswith(one + "/"):
        continue
    got, expected = (outcome(call, top, paths, number, held) for top, held in zip([way, model], slots[slot]))
    said = f"{step}: {name} {paths} {number}, slot {slot}, in {way}"
    if got != expected:
        sys.exit("\n".join([*changes[-20:], f"{said}: {got} instead of {expected}, with seed {seed}"]))
    if name in CHANGES and not isinstance(got, str):
        changes.append(said)
