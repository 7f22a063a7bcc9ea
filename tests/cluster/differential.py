"""THEME SEED STEPS MODEL WAY...: random calls in an empty directory, to which all ways lead, must end as they do in the local directory MODEL."""
import ctypes
import errno
import fcntl
import mmap
import os
import random
import stat
import sys

theme, seed, steps, model, *ways = sys.argv[1:]
dice = random.Random(int(seed))
libc = ctypes.CDLL(None, use_errno=True)
AT_FDCWD, RENAME_EXCHANGE = -100, 2
KEEP_SIZE, PUNCH_HOLE = 1, 2
WRITING = [os.O_CREAT | access | flag for access in (os.O_WRONLY, os.O_RDWR) for flag in (0, os.O_TRUNC, os.O_DSYNC)]
NOISE = random.Random(0).randbytes(1 << 20)


def told(seen):
    """Links and lengths of directories differ between file systems."""
    return (seen.st_mode,) if stat.S_ISDIR(seen.st_mode) else (seen.st_mode, seen.st_nlink, seen.st_size)


def put(path, number):
    with open(path, "wa"[number % 2]) as file:
        file.write(str(number))


def get(path):
    with open(path, "rb") as file:
        return file.read()


def check(status):
    if status:
        raise OSError(ctypes.get_errno(), "")


def exchange(one, other):
    check(libc.renameat2(AT_FDCWD, one.encode(), AT_FDCWD, other.encode(), RENAME_EXCHANGE))


def hold(path, number, slot, flags=(os.O_RDONLY, os.O_RDWR, os.O_RDWR | os.O_CREAT)):
    """In place of what was open there."""
    new = os.open(path, flags[number % len(flags)], 0o644)
    os.close(slot[0])
    slot[0] = new


def piece(number):
    """Bytes and their offset; every other time whole pages."""
    own, unit = random.Random(number), [1, mmap.PAGESIZE][number % 2]
    length, offset = (own.randrange(own.choice([10_000, 300_000])) // unit * unit for _ in range(2))
    return NOISE[number:number + length + unit], offset


def allocate(number, slot):
    data, offset = piece(number)
    mode = [0, KEEP_SIZE, KEEP_SIZE | PUNCH_HOLE][number % 3]
    arguments = slot[0], mode, ctypes.c_long(offset), ctypes.c_long(len(data))
    status = libc.fallocate(*arguments)
    # Nobody knows whether a hole was made while mfsd was killed (docs/SEMANTICS.md).
    if status and mode & PUNCH_HOLE and ctypes.get_errno() == errno.EIO and os.path.exists("/run/home-is-killed"):
        status = libc.fallocate(*arguments)
    check(status)


def map_anew(slot):
    """The mapping outlives the descriptor of its slot."""
    if os.fstat(slot[0]).st_size:
        slot[1:] = [mmap.mmap(slot[0], 0)]


def load(slot):
    return b"".join(mapping[:mapping.size()] for mapping in slot[1:])


def store(number, slot):
    data, offset = piece(number)
    for mapping in slot[1:]:
        data = data[:max(0, min(len(mapping), mapping.size()) - offset)]
        mapping[offset:offset + len(data)] = data


def become(user):
    os.seteuid(0)
    os.setegid(user)
    os.seteuid(user)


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
    "pread": lambda p, q, n, s: os.pread(s[0], 5000, n),
    "fstat": lambda p, q, n, s: told(os.fstat(s[0])),
    "fstatat": lambda p, q, n, s: told(os.lstat(q[-1], dir_fd=s[0])),
}
# Of each theme: which of the calls above it makes, further changes and looks, and how deep paths are.
THEMES = {
    "names": ([*CHANGES, *LOOKS], {}, {}, [1, 1, 2, 2, 3]),
    "data": (["put", "rename", "open", "lstat", "get", "list", "fstat"], {
        **{f"write {weight}": lambda p, q, n, s: os.pwrite(s[0], *piece(n)) for weight in range(5)},
        "resize": lambda p, q, n, s: os.ftruncate(s[0], piece(n)[1]),
        "truncate": lambda p, q, n, s: os.truncate(p, piece(n)[1]),
        "fallocate": lambda p, q, n, s: allocate(n, s),
        "fsync": lambda p, q, n, s: os.fsync(s[0]),
        "map": lambda p, q, n, s: map_anew(s),
        "store": lambda p, q, n, s: store(n, s),
    }, {
        **{f"load {weight}": lambda p, q, n, s: load(s) for weight in range(4)},
        "read": lambda p, q, n, s: os.pread(s[0], len(NOISE), 0),
    }, [1]),
    "users": (["put", "mkdir", "unlink", "rmdir", "rename", "link", "lstat", "get", "list"], {
        "become": lambda p, q, n, s: become([0, 1001, 1002][n % 3]),
        "chmod": lambda p, q, n, s: os.chmod(p, [0o777, 0o755, 0o666, 0o700, 0o770, 0o1777][n % 6]),
        "chown": lambda p, q, n, s: os.chown(p, 1001 + n % 2, 1001 + n // 2 % 2),
        "setxattr": lambda p, q, n, s: os.setxattr(p, f"user.{q[-1]}", str(n).encode(), n % 3),
        "removexattr": lambda p, q, n, s: os.removexattr(p, f"user.{q[-1]}"),
    }, {
        "getxattr": lambda p, q, n, s: os.getxattr(p, f"user.{q[-1]}"),
        "listxattr": lambda p, q, n, s: sorted(os.listxattr(p)),
        "access": lambda p, q, n, s: os.access(p, n % 8, effective_ids=True),
    }, [1, 1, 2]),
}
# Those of "data" on one name, which is opened in many ways.
THEMES["opens"] = (["unlink", "lstat", "fstat", "pread"], THEMES["data"][1] | {
    **{f"open {weight}": lambda p, q, n, s: hold(p[:-1] + "x", n, s, WRITING) for weight in range(3)},
    "open to read": lambda p, q, n, s: hold(p[:-1] + "x", n, s, [os.O_RDONLY, os.O_RDWR]),
    "lock": lambda p, q, n, s: [fcntl.lockf(s[0], kind) for kind in (fcntl.LOCK_EX, fcntl.LOCK_UN) if n % 4 == 0],
}, THEMES["data"][2] | {"end": lambda p, q, n, s: os.lseek(s[0], 0, os.SEEK_END)}, [1])


def outcome(call, top, paths, number, slot):
    try:
        return call(*(f"{top}/{path}" for path in paths), number, slot)
    except OSError as error:
        return errno.errorcode[error.errno]


def difference(got, expected):
    if not (isinstance(got, bytes) and isinstance(expected, bytes)):
        return f"{got!r:.999} instead of {expected!r:.999}"
    wrong = [at for at, (one, other) in enumerate(zip(got, expected)) if one != other]
    return f"{len(got)} bytes for {len(expected)}, of which {len(wrong)} differ, between {wrong[:1] + wrong[-1:]}"


common, *further, depths = THEMES[theme]
calls = [{name: call for name, call in table.items() if name in common} | more for table, more in zip([CHANGES, LOOKS], further)]
way, changes = ways[0], []
slots = [[[os.open(os.devnull, os.O_RDONLY)] for _ in range(2)] for _ in range(3)]
for step in range(int(steps)):
    if dice.random() < 0.15:
        way = dice.choice(ways)
    name, call = dice.choice(list(dice.choice(calls).items()))
    # Few names, so that most calls meet what others have left.
    paths = ["/".join(dice.choices("xyz", k=dice.choice(depths))) for _ in range(2)]
    number, slot = dice.randrange(20_000), dice.randrange(len(slots))
    # A move into itself or onto its ancestor fails, but not always with the same error (docs/SEMANTICS.md).
    one, other = sorted(os.path.realpath(f"{model}/{path[:-1]}") + "/" + path[-1] for path in paths)
    if name in ("rename", "exchange") and other.startswith(one + "/"):
        continue
    got, expected = (outcome(call, top, paths, number, held) for top, held in zip([way, model], slots[slot]))
    said = f"{step}: {name} {paths} {number}, slot {slot}, in {way}"
    if got != expected:
        sys.exit("\n".join([*changes[-20:], f"{said}: {difference(got, expected)}, with seed {seed}"]))
    if name in calls[0] and not isinstance(got, str):
        changes.append(said)
