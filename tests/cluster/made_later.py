"""Makes, writes, moves, removes and looks at files by chance, and says all that it is told.

usage: made_later.py DIRECTORY SEED STEPS
"""
import errno, hashlib, os, random, shutil, sys

os.mkdir(sys.argv[1])
os.chdir(sys.argv[1])
random.seed(int(sys.argv[2]))
directories, opens, numbers = [], [], iter(range(sys.maxsize))


def name():
    return f"{random.choice(directories[-2:])}/{random.choice('abcdefghijkl')}"


def described(found):
    return found.st_size, oct(found.st_mode), found.st_nlink, found.st_uid, found.st_mtime < 10 and found.st_mtime


def directory():
    directories.append(os.path.join(random.choice(["", *directories[-2:]]), str(next(numbers))))
    os.mkdir(directories[-1])


def clear():
    """Of the last directories but never the first, with all that is in it or only if it is empty."""
    place = random.choice(directories[1:][-3:])
    random.choice([shutil.rmtree, shutil.rmtree, os.rmdir])(place)
    directories[:] = [other for other in directories if not f"{other}/".startswith(f"{place}/")]
    return os.path.lexists(place), os.stat(os.path.dirname(place) or ".").st_nlink


def settle():
    place = random.choice(directories[-3:])
    for _ in range(random.randrange(1, 4)):
        random.choice([lambda: os.chmod(place, random.choice([0o700, 0o755, 0o775, 0o2775])), lambda: os.chown(place, 0, 0), lambda: os.utime(place, (1, 2))])()


def survey():
    return described(os.stat(random.choice(directories[-3:])))[1:]


def create():
    flags = random.choice([os.O_EXCL, os.O_EXCL, os.O_TRUNC, 0]) | random.choice([os.O_WRONLY, os.O_RDWR])
    opens.append(os.open(name(), os.O_CREAT | flags, random.choice([0o600, 0o644, 0o755])))
    write()
    if random.random() < 0.7:
        close()


def write():
    return os.write(opens[-1], random.randbytes(random.choice([0, 10, 4000, 40000])))


def change():
    f = opens[-1]
    random.choice([lambda: os.fchmod(f, 0o640), lambda: os.fchown(f, 7, 7), lambda: os.utime(f, (1, 2)), lambda: os.ftruncate(f, 5)])()


def close():
    os.close(opens.pop())


def look():
    return described(os.fstat(random.choice(opens)))


def stat():
    return described(os.stat(name()))


def content(path):
    with open(path, "rb") as file:
        return hashlib.sha1(file.read()).hexdigest()


def read():
    return content(name())


def remove():
    os.unlink(name())


def move():
    os.rename(name(), name())


def link():
    os.link(name(), name())


def listing():
    return sorted((entry.name, entry.inode() == entry.stat().st_ino) for entry in os.scandir(directories[-1]))


directory()
steps = {create: 30, write: 6, change: 6, close: 12, remove: 12, stat: 5, read: 4, directory: 5, clear: 2, settle: 6, survey: 2, look: 2, move: 2, link: 1, listing: 1}
for step in random.choices(list(steps), list(steps.values()), k=int(sys.argv[3])):
    try:
        print(step.__name__, step())
    except OSError as error:
        print(step.__name__, errno.errorcode[error.errno])
    except IndexError:
        pass  # nothing is open, or there is one directory
for place in directories:
    for path in sorted(f"{place}/{entry}" for entry in os.listdir(place)):
        print(path, described(os.stat(path))[path in directories:], path in directories or content(path))
