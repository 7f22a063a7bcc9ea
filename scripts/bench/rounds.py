"""One short round of scripts/bench-pairs, inside a node. A group gives its rows with their microseconds; what it leaves in its directory, the next round finds."""
import contextlib
import fcntl
import itertools
import json
import mmap
import os
import random
import resource
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import growth
from place import run
from stage import MOUNT_AGAIN

# Empty files that a group finds in its directory. The home makes them beside /mfs, which is faster.
FILES_BEFORE = {"huge": 400_000, "listed": 80_000, "busy": 1000}
# File systems that it finds mounted there.
MOUNTS_BEFORE = {"mounts": 1000}
# Groups whose directory is an overlay without file handles.
STACKED = {"unleased"}
# Groups for which the home keeps times of access as most do (relatime), and before each round no file was read for long.
UNREAD = {"unread", "afterwards"}
# Programs that a group runs and a machine may lack; the packages of Debian have the same names.
PROGRAMS = {"trees": ["rsync", "unzip"], "searches": ["g++"], "renames": ["rsync"], "office": ["dbench"]}


def each(command):
    """Of what a loop has done."""
    said = json.loads(run(command))
    return said["seconds"] / said["done"] * 1e6


def timed(command):
    began = time.monotonic()
    run(command)
    return (time.monotonic() - began) * 1e6


def cool(directory):
    """Empties the client's caches; what comes next does not pay for the connection."""
    run(MOUNT_AGAIN)
    os.stat(directory)


def small(directory, inputs, as_who=""):
    loop = lambda operation, threads=1: each(f"{as_who} {inputs}/loops {operation} {directory} 150 4096 {threads} 20")
    for row, operation in [("create a file of 4 KiB", "create"), ("read it", "read"), ("read it again", "read"), ("rename it", "rename"), ("remove it", "unlink")]:
        yield row, loop(operation)
    yield "create by 8 threads", loop("create", 8)
    run(f"rm {directory}/*")


def user(directory, inputs):
    """The same for who is not root: his groups are looked up, and the home takes on his identity."""
    os.chown(directory, 1000, 1000)
    for row, time_taken in small(directory, inputs, "setpriv --reuid 1000 --regid 1000 --groups 50,51"):
        yield f"{row}, as a user", time_taken


def calls(directory, inputs):
    """Many small calls for each file or row."""
    top = f"{directory}/top"
    os.mkdir(top)
    yield "tar x of a small source tree", timed(f"tar xf {inputs}/tree-small.tar -C {top}")
    with contextlib.closing(sqlite3.connect(f"{top}/rows.db", isolation_level=None)) as base:
        base.executescript("PRAGMA journal_mode = wal; PRAGMA synchronous = FULL; CREATE TABLE t(i)")
        yield "sqlite, a transaction of one row, write-ahead log", growth.each(base.execute, ["INSERT INTO t VALUES(1)"] * 200)
    yield "rm -r of both", timed(["rm", "-r", top])


def starts(directory, _inputs):
    """Programs that do next to nothing. In the tree of its home a job finds the dynamic linker there, too."""
    if not os.listdir(directory):
        run(f"cp --parents -L /bin/true $(ldd /bin/true | grep -o '/[^ ]*') {directory}")
    os.chdir(directory)
    yield "start a program", repeated(200, "bin/true")
    os.chroot(".")
    yield "the same in the tree of its home", growth.each(lambda _: os.waitpid(os.posix_spawn("/bin/true", ["true"], {}), 0), range(200))


def copies(directory, inputs):
    """Programs that come back by its name to each file that they have made."""
    top = f"{directory}/top"
    with tempfile.TemporaryDirectory(dir="/dev/shm") as source:
        run(f"tar xf {inputs}/tree-small.tar -C {source}")
        yield "shutil.copytree of a small source tree", growth.each(lambda to: shutil.copytree(source, to), [top])
    yield "git add and commit of it", timed(f"cd {top} && git init -q && git add -A && git -c user.name=a -c user.email=a@b commit -qm all")
    run(["rm", "-rf", top])


def trees(directory, inputs):
    """Programs that give each file and directory of a copy its times and mode."""
    archive = f"{inputs}/tree-small.tar"
    with tempfile.TemporaryDirectory(dir="/dev/shm") as source:
        run(f"tar xf {archive} -C {source}")
        yield "cp -a of a small source tree", timed(f"cp -a {source} {directory}/cp")
        yield "rsync -a of it", timed(f"rsync -a {source}/ {directory}/rsync")
        yield "shutil.copytree of it", growth.each(lambda to: shutil.copytree(source, to), [f"{directory}/shutil"])
        yield "unzip of it", timed(["unzip", "-q", shutil.make_archive(f"{source}/all", "zip", source, "src"), "-d", f"{directory}/unzip"])
    yield "Python's tarfile unpacks it", timed([sys.executable, "-m", "tarfile", "-e", archive, f"{directory}/tarfile"])
    run(f"cd {directory} && rm -rf cp rsync shutil unzip tarfile")


def paced(directory, _inputs):
    """Files with pauses between them, which are not counted."""
    top, taken = f"{directory}/top", 0
    os.mkdir(top)
    for number in range(200):
        time.sleep(0.01 * (number % 2))
        taken += growth.each(lambda name: os.close(os.open(name, os.O_CREAT | os.O_WRONLY)), [f"{top}/{number}"])
    yield "create a file, two every 10 ms", taken / 200
    run(["rm", "-r", top])


def office(directory, _inputs):
    """What dbench does as a file server: it opens all for reading and writing, and lists a directory for each name that is missing."""
    top = f"{directory}/top"
    os.mkdir(top)
    names = [f"{top}/{number}" for number in range(20)]
    for name in names:
        Path(name).write_bytes(bytes(100_000))

    def change(name):
        with open(name, "r+b", buffering=0) as file:
            os.pwrite(file.fileno(), file.read(512), 0)

    def add(_):
        os.close(os.open(f"{top}/new", os.O_CREAT | os.O_WRONLY, 0o644))
        os.listdir(top)
        os.unlink(f"{top}/new")

    yield "open, read a header, write it, close", growth.each(change, names * 10)
    yield "make a file beside 20, list all, remove it", growth.each(add, range(200))
    with contextlib.ExitStack() as stack:
        files = [stack.enter_context(open(name, "r+b", buffering=0)).fileno() for name in names[:4]]
        yield "the same, and write to 4 that are open", growth.each(lambda _: add([os.pwrite(file, b"x", 0) for file in files]), range(200))
        yield "fstat and write", growth.each(lambda _: (os.fstat(files[0]), os.pwrite(files[0], b"x", 0)), range(500))
    yield "make a file that may be run", growth.each(lambda number: os.close(os.open(f"{top}/program{number}", os.O_CREAT | os.O_WRONLY, 0o755)), range(200))
    yield "statfs", growth.each(os.statvfs, [top] * 500)
    for clients in ["1", "4"]:
        said = run(["dbench", "-D", top, "-t", "3", clients])
        yield f"a megabyte of dbench, clients: {clients}", 1e6 / float(said.split("Throughput")[1].split()[0])
    run(["rm", "-r", top])


def mixed(directory, inputs):
    yield "write 4 KiB and sync", timed(f"dd if=/dev/zero of={directory}/f bs=4k count=200 oflag=dsync") / 200
    yield "sync a directory", timed(["sync", *[directory] * 200]) / 200
    yield "copy 60 C files", timed(f"cp -a {inputs}/project {directory}/copy")
    yield "rm -r of them", timed(f"rm -r {directory}/copy")


def changes(directory, inputs):
    """The top directory is synced or removed within the time: its home may make changes later."""
    top, files = f"{directory}/top", 3000
    loop = lambda operation: timed(f"{inputs}/loops {operation} {top} {files} 4096 1 600 && sync {top}") / files
    os.mkdir(top)
    yield "create one of 3,000 files", loop("create")
    loop("read")
    yield "rm -r of them, after they were read", timed(["rm", "-r", top])
    os.mkdir(top)
    yield "tar x of 10,000 files", timed(f"tar xf {inputs}/tree.tar -C {top} && sync {top}")
    cool(directory)
    run(["du", "-s", top])
    yield "rm -r of those", timed(["rm", "-r", top])


def clears(directory, inputs):
    """The directory above is synced within the time: its home may remove things later."""
    top = f"{directory}/top"
    for row, command, is_cold in [("rm -r of a small source tree, client cold", "rm -r", True), ("the same, remembered", "rm -r", False),
                                  ("shutil.rmtree of it, client cold", f"{sys.executable} -c 'import shutil, sys; shutil.rmtree(sys.argv[1])'", True)]:
        run(f"mkdir {top} && tar xf {inputs}/tree-small.tar -C {top}")
        cool(directory)
        if not is_cold:
            run(f"du -s {top} && sleep 3")
        yield row, timed(f"{command} {top} && sync {directory}")


def unpacks(directory, inputs):
    """Root sets owner and mode of each directory, others its times alone."""
    top = f"{directory}/top"
    for row, options in [("tar x of a small source tree", ""), ("the same as a user does", "--no-same-owner --no-same-permissions")]:
        os.mkdir(top)
        yield row, timed(f"tar xf {inputs}/tree-small.tar {options} -C {top} && sync {top}/src")
        run(["rm", "-r", top])


def saves(directory, _inputs):
    """Programs that look at each file while they write it, or come back to it by its name."""
    os.chdir(tempfile.mkdtemp(dir=directory))
    def save(number):
        with open(f"{number}.npy", "wb", buffering=0) as file:
            file.write(bytes(128))
            os.fstat(file.fileno())
            file.write(bytes(77_824))
            file.write(bytes(2176))
    yield "write a file of 80 KB as numpy.save does", growth.each(save, range(300))
    def unzip(number):
        file = growth.create(name := f"{number // 2}/{number}")
        os.write(file, bytes(4096))
        os.fchmod(file, 0o644)
        os.close(file)
        os.utime(name, (number, number))
    run("mkdir $(seq 0 149)")
    yield "write one of 4 KiB as unzip does", growth.each(unzip, range(300))
    def replace(number):
        Path("new").write_bytes(bytes(4096))
        os.rename("new", name := f"{number}.pyc")
        return looks and os.stat(name)
    for row, looks in [("write one and rename it", False), ("the same with a stat after it, as pip does", True)]:
        yield row, growth.each(replace, range(300 * looks, 300 * looks + 300))
    run("rm -r ./*")


def walk(directory, inputs):
    if not os.listdir(directory):
        run(f"tar xf {inputs}/tree-small.tar -C {directory}")
    cool(directory)
    for row in ["du, client cold", "du again", "du a third time"]:
        yield row, timed(["du", "-s", directory])


def wide(directory, _inputs):
    """Many small directories side by side, as of packages, mail or samples."""
    if not os.listdir(directory):
        run(f"cd {directory} && for d in $(seq 600); do mkdir $d && for f in 1 2 3 4; do echo $d >$d/$f; done; done", 180)
    for row, command in [("du", "du -s"), ("grep -r", "grep -rc ."), ("stat by names", "seq 600 | sed 's,.*,&/1 &/2 &/3 &/4,' | xargs stat -c %s")]:
        cool(directory)
        yield f"{row}, 600 directories of 4 files, client cold", timed(f"cd {directory} && {command} >/dev/null")


def checkout(directory, inputs):
    status = ["git", "-C", directory, "status", "--porcelain"]
    if not os.listdir(directory):
        run(["git", "clone", "-q", f"file://{inputs}/repository.git", directory], 180)
        # git reads files again that are as young as its index.
        time.sleep(1.1)
        run(status)
    cool(directory)
    yield "git status, client cold", timed(status)


def many(directory, inputs):
    files = 5000
    loop = lambda operation: each(f"{inputs}/loops {operation} {directory} {files} 4096 1 600")
    if not os.listdir(directory):
        loop("create")
    for row, operation in [("stat one of 5,000 files, client cold", "stat"), ("read one of them, client cold", "read")]:
        cool(directory)
        yield row, loop(operation)
    yield "read one of them again", loop("read")
    cool(directory)
    yield "stat one of them by 16 threads, client cold", each(f"{inputs}/loops stat {directory} {files} 4096 16 600")
    for row, command in [("du", "du -s"), ("ls -l", "ls -l")]:
        cool(directory)
        yield f"{row} of them, client cold", timed(f"{command} {directory} >/dev/null")


def samples(directory, inputs):
    """Who reads some or all files of a directory at random."""
    files = 4000
    if not os.listdir(directory):
        run(f"{inputs}/loops create {directory} {files} 4096 16 600", 600)
    for percent in [100, 50, 25, 12, 5]:
        cool(directory)
        chosen = random.sample([Path(entry) for entry in os.scandir(directory)], files * percent // 100)
        yield f"read {percent}% of 4,000 files at random, client cold", growth.each(Path.read_bytes, chosen)


def streams(directory, inputs):
    """Who opens each file as readdir(3) gives it."""
    files = 8000
    if not os.listdir(directory):
        each(f"{inputs}/loops create {directory} {files} 4096 1 600")
    for row, step in [("read each of 8,000 files as os.scandir gives it", 1), ("every tenth of them", 10)]:
        cool(directory)
        began, read = time.monotonic(), 0
        for entry in itertools.islice(os.scandir(directory), 0, None, step):
            with open(entry, "rb", buffering=0) as file:
                read += bool(file.read())
        yield f"{row}, client cold", (time.monotonic() - began) * 1e6 / read


def quiet(directory, inputs):
    """Threads in a directory whose missing names the kernel may remember."""
    for threads in [8, 32]:
        loop = lambda operation: each(f"{inputs}/loops {operation} {directory} 1000 0 {threads} 600")
        loop("create")
        cool(directory)
        time.sleep(2.1)
        yield f"rename one of 1,000 files in a quiet directory by {threads} threads", loop("rename")
        loop("unlink")


def sweep(directory, inputs):
    if not os.listdir(directory):
        run(f"tar xf {inputs}/tree.tar -C {directory}", 180)
    cool(directory)
    for row in ["cat 10,000 files, client cold", "cat them again"]:
        yield row, timed(f"find {directory} -type f -print0 | xargs -0 cat >/dev/null")


def orders(directory, inputs):
    """Programs that do not take files as they are listed: cp sorts them by number."""
    if not os.listdir(directory):
        run(f"cd {directory} && mkdir tree flat && tar xf {inputs}/tree-small.tar -C tree && {inputs}/loops create flat 2000 4096 1 600", 180)
    with tempfile.TemporaryDirectory(dir="/dev/shm") as copies:
        for top, title in [("tree", "a small source tree"), ("flat", "2,000 files in one directory")]:
            for row, command in [("cp -r", f"cp -r . {copies}/{top}"), ("cat by names", "find . -type f | sort | xargs cat"), ("cat as listed", "find . -type f | xargs cat")]:
                cool(directory)
                yield f"{row}, {title}, client cold", timed(f"cd {directory}/{top} && {command} >/dev/null")


def written(directory, inputs):
    """Reading in directories that have got new names, and so have no listing."""
    at = lambda line: timed(f"cd {directory} && {line}")
    names = lambda suffix: f"$(seq -f f%06g{suffix} 0 999)"
    at(f"mkdir flat tree turns && {inputs}/loops create flat 1000 4096 1 600")
    yield "cat one of 1,000 files that were just written", at(f"cd flat && cat {names('')} >/dev/null") / 1000
    cool(directory)
    yield "cat * >all, client cold", at("cd flat && cat * >all") / 1000
    cool(directory)
    copy = "import os; [open(name + '.out', 'wb').write(open(name, 'rb').read()) for name in sorted(os.listdir()) if name != 'all']"
    yield "copy each beside itself, client cold", at(f'cd flat && python3 -c "{copy}"') / 1000
    cool(directory)
    yield "cat *.out >all.out, which are half of them, client cold", at("cd flat && cat *.out >all.out") / 1000
    yield "write a file and read it at once", at("cd turns && for n in $(seq 500); do echo $n >$n; echo >$n.log; read line <$n; done") / 500
    at(f"tar xf {inputs}/tree-small.tar -C tree")
    yield "cat a small source tree that was just unpacked, by names", at(f"cd tree && tar tf {inputs}/tree-small.tar | grep -v /$ | sort | xargs cat >/dev/null")
    at("rm -r flat tree turns")


def replaced(directory, _inputs):
    """New files that are put into their places by their names."""
    at = lambda line: timed(f"cd {directory} && {line}")
    at("mkdir d && for n in $(seq 300); do seq $n >d/$n; done && sync d")
    yield "sed -i, one of 300 files", at("cd d && sed -i 1ix *") / 300
    yield "git add, one of them", at("cd d && git init -q && git add .") / 300
    yield "cp -r of all that", at("cp -r d e")
    yield "cp of one of the files over its copy", at("cp d/* e") / 300
    yield "install, one of them", at("install -m 644 d/* e") / 300
    at("rm -rf d e")


def renames(directory, inputs):
    """The directories are synced within the time: their home may make changes later."""
    at = lambda line: timed(f"cd {directory} && {line} && sync d e") / 500
    program = "import os\nfor n in range(500):\n  with open('e/.new', 'w') as file: file.write('x' * 900)\n  os.rename('e/.new', f'e/{%s}')"
    save = lambda name: at(f'ls e && {sys.executable} -c "{program % name}"')
    at(f"mkdir d e && {inputs}/loops create d 500 4096 1 600")
    yield "rename one of 500 files", at(f"{inputs}/loops rename d 500 4096 1 600")
    yield "mv them into another directory", at("ls e && mv d/* e")
    yield "rsync them back", at("ls d && rsync -a e/ d")
    yield "Python saves a new file by way of another name", save("n")
    yield "the same file each time", save("0")
    run(f"cd {directory} && rm -r d e")


def unread(directory, inputs):
    """Times of access are due. A reading ends that, so each row has a tree of its own."""
    for tree, command in enumerate(["grep -rc . .", "tar c .", "tar c --atime-preserve=system .", "tar c --atime-preserve=replace ."]):
        if not os.path.isdir(top := f"{directory}/{tree}"):
            run(f"for d in $(seq 50); do mkdir -p {top}/$d && {inputs}/loops create {top}/$d 40 4096 1 600; done", 180)
        cool(directory)
        yield f"{command.rstrip(' .')}, one of 2,000 unread files, client cold", timed(["bash", "-o", "pipefail", "-c", f"cd {top} && {command} | cksum"]) / 2000
        if tree == 0:
            yield "ls -lR of it after that", timed(["ls", "-lR", top]) / 2000


def crowd(directory, inputs):
    """More files in one directory than a home leases that may have 20,000 descriptors."""
    top, files = f"{directory}/top", 6000
    loop = lambda operation: each(f"{inputs}/loops {operation} {top} {files} 4096 1 600")
    os.mkdir(top)
    loop("create")
    cool(directory)
    yield "read one of 6,000 files as they are listed, client cold", timed(f"find {top} -type f -exec cat {{}} + >/dev/null") / files
    cool(directory)
    yield "read one of them at random, client cold", loop("read")
    yield "read one of them at random again", loop("read")
    yield "remove one of them", timed(["rm", "-r", top]) / files


def epochs(directory, inputs):
    """The same, read again and again, as by who trains a model."""
    for files in [5000, 10_000]:
        if not os.path.isdir(top := f"{directory}/{files}"):
            run(f"mkdir {top} && {inputs}/loops create {top} {files} 4096 1 600", 600)
        names = sorted(Path(top).iterdir())
        for order, draw in [("by name", lambda: names), ("shuffled", lambda: random.sample(names, files)), ("drawn by lot", lambda: random.choices(names, k=files))]:
            cool(directory)
            for row in ["client cold", "again"]:
                yield f"read one of {files:,} files, {order}, {row}", growth.each(Path.read_bytes, draw())


def large(directory, inputs):
    file, mebibytes = f"{directory}/file", 128
    yield "write 1 MiB in sequence", timed(f"{inputs}/loops fill {file} {mebibytes}") / mebibytes
    cool(directory)
    yield "read 1 MiB in sequence, client cold", timed(f"dd if={file} of=/dev/null bs=1M") / mebibytes
    cool(directory)
    yield "read a page of a mapping at random, client cold", each(f"{inputs}/loops map {file} random 3") * 4096
    os.unlink(file)


def tight(directory, inputs):
    """A node whose programs have taken most of its memory: the mount is told that 2 GiB are left."""
    file, meminfo = f"{directory}/file", "/run/meminfo"
    run(f"{inputs}/loops fill {file} 256 && echo 'MemAvailable: {2 << 20} kB' >{meminfo} && mount --bind {meminfo} /proc/meminfo")
    for title, seconds in [("read a page of a mapping of 256 MiB at random, client cold", 30), ("the same, in its first second", 1)]:
        cool(directory)
        yield title, each(f"{inputs}/loops map {file} random {seconds}") * 4096
    run("umount /proc/meminfo")
    os.unlink(file)


def huge(directory, _inputs):
    """More files in one directory than a home watches, so that each that is asked for evicts another."""
    if not os.path.exists(f"{directory}/listed"):
        os.mkdir(f"{directory}/listed")
        os.listdir(directory)
    taken = []
    for number in random.sample(range(FILES_BEFORE["huge"]), 2000):
        began = time.monotonic()
        os.stat(f"{directory}/f{number:06}")
        taken.append((time.monotonic() - began) * 1e6)
    yield "stat one of 400,000 files", sum(taken) / len(taken)
    yield "the tenth slowest of 2,000 of them", sorted(taken)[-10]


def listed(directory, _inputs):
    cool(directory)
    os.listdir(directory)
    # The kernel lists by itself for one open at a time.
    with os.scandir(directory):
        yield "list 80,000 remembered files", timed(f"ls -f {directory} >/dev/null")


def things(directory, _inputs):
    growth.allow_descriptors()
    for group, count in [(growth.opens, 4000), (growth.locks, 800), (growth.waiters, 500), (growth.waiters, 4000)]:
        os.chdir(tempfile.mkdtemp(dir=directory))
        yield from ((f"{row} ({count:,})", taken) for row, taken in group(count))


def repeated(count, line):
    return timed(f"for n in $(seq {count}); do {line} || exit; done") / count


@contextlib.contextmanager
def other_mount(directory):
    """The directory in another mount of this node."""
    mount = tempfile.mkdtemp()
    run(f"mount -t mfs -o dfsa=0 mfs {mount}")
    try:
        yield mount + directory.removeprefix("/mfs")
    finally:
        run(f"umount {mount} && rmdir {mount}")


@contextlib.contextmanager
def beside(directory, line):
    """That runs a line there again and again."""
    with other_mount(directory) as there, subprocess.Popen(f"trap 'exit 0' TERM; while :; do {line}; done", shell=True, cwd=there) as other:
        try:
            time.sleep(0.3)
            yield
        finally:
            other.terminate()


def busy(directory, _inputs):
    """A directory of 1,000 files that another mount uses at the same time."""
    os.chdir(directory)
    with beside(directory, ": > .other; rm .other; sleep 0.02"):
        yield "ls -l, another makes and removes a file every 20 ms", repeated(3, "ls -l >/dev/null")
        yield "ls -U, the same", repeated(10, "ls -U >/dev/null")
        yield "open a file, the same", repeated(1000, ": < f000001")
    with beside(directory, ": > .other; rm .other"):
        yield "ls -l, another does so without a pause", repeated(1, "ls -l >/dev/null")
        yield "create a file, the same", repeated(200, "echo > .own$n")
        yield "remove it, the same", timed("rm .own*") / 200
    with beside(directory, "ls -l >/dev/null"):
        changes = []
        for _ in range(50):
            time.sleep(0.02)
            changes.append(growth.each(lambda change: change(".own"), [os.mknod, os.unlink]))
        yield "make or remove a file every 20 ms, another runs ls -l", sum(changes) / len(changes)


def together(directory, _inputs):
    """Small files in a directory in which another mount makes a name before each. Its time is not counted."""
    top = tempfile.mkdtemp(dir=directory)
    make = lambda path: Path(path).write_bytes(bytes(4096))
    steps = {"write a file": make, "write one, after a pause": make, "write one and rename it": lambda path: (make(path), os.rename(path, f"{path}.done")),
        "write, read and remove one": lambda path: (make(path), Path(path).read_bytes(), os.unlink(path)),
        "write one unless it is there": lambda path: os.path.exists(path) or make(path), "mkdir and rmdir": lambda path: (os.mkdir(path), os.rmdir(path))}
    with other_mount(top) as there:
        for kind, (row, step) in enumerate(steps.items()):
            taken = []
            for number in range(60):
                os.mknod(f"{there}/other-{kind}-{number}")
                time.sleep(0.02 if "pause" in row else 0)
                taken.append(growth.each(step, [f"{top}/{kind}-{number}"]))
            yield row, sum(taken) / len(taken)
    run(["rm", "-r", top])


def unleased(directory, inputs):
    """A file system of which nothing is remembered, as ZFS, and a user who does not own what is there."""
    top = f"{directory}/group/user/project"
    if not os.path.exists(top):
        os.makedirs(top)
        run(f"{inputs}/loops create {top} 100 4096 1 60")
    loop = lambda operation: each(f"setpriv --reuid 1000 --regid 1000 --clear-groups {inputs}/loops {operation} {top} 100 4096 1 60")
    yield "stat a file, five names deep", loop("stat")
    yield "read it", loop("read")
    yield "the same stat by the owner", each(f"{inputs}/loops stat {top} 100 4096 1 60")
    yield "ls -l of 100 files, by the owner", timed(f"cd {top} && ls -l >/dev/null")


def chores(directory, inputs):
    os.chdir(tempfile.mkdtemp(dir=directory))
    yield "overwrite a small file", repeated(200, "echo $n > state")
    yield "overwrite and read it", repeated(200, "echo $n > state; read n < state")
    yield "append a line to it", repeated(200, "echo $n >> state")
    yield "cp -a of 60 C files into the mount", timed(f"cp -a {inputs}/project first")
    yield "cp -a of those", timed("cp -a first second")
    yield "sed -i of them", timed("sed -i s/a/b/ second/*.c")
    yield "make -j2 of them", timed("make -s -j2 -C first")


def spool(directory, inputs):
    os.chdir(tempfile.mkdtemp(dir=directory))
    run(f"{inputs}/loops create . 2000 0 1 600")
    yield "list 2,000 files and remove the first", growth.each(lambda _: os.unlink(min(os.listdir())), range(50))


def inbox(directory, inputs):
    """Who looks for what is new in a large directory."""
    if not os.listdir(directory):
        run(f"{inputs}/loops create {directory} 12000 0 16 600", 600)

    def add_and_list(_):
        os.close(tempfile.mkstemp(dir=directory)[0])
        os.listdir(directory)

    for command in ["ls -U", "ls -l"]:
        cool(directory)
        yield f"{command} of 12,000 files, client cold", timed(f"{command} {directory} >/dev/null")
    yield "add a file and list all", growth.each(add_and_list, range(20))


def ranks(directory, _inputs, processes=96, libraries=60):
    """The processes of a parallel program each map the same libraries, and keep them."""
    names = [f"{directory}/{name}" for name in growth.names(libraries)]
    def rank(ready, going):
        kept = []
        for name in names:
            with open(name, "rb", buffering=0) as file:
                file.read(832)
                kept.append(mmap.mmap(file.fileno(), 0, mmap.MAP_PRIVATE, mmap.PROT_READ))
            kept[-1][::50_000]
        os.close(ready)
        os.read(going, 1)

    def start():
        ready, going, children = os.pipe(), os.pipe(), []
        for _ in range(processes):
            if not (child := os.fork()):
                os.close(going[1])
                rank(ready[1], going[0])
                os._exit(0)
            children.append(child)
        os.close(ready[1])
        os.read(ready[0], 1)
        return children, [going[1], going[0], ready[0]]

    def end(children, pipes):
        growth.each(os.close, pipes)
        assert not any([os.waitpid(child, 0)[1] for child in children])

    for name in names:
        Path(name).write_bytes(bytes(300_000))
    cool(directory)
    yield f"{processes} processes map {libraries} libraries and end, client cold", growth.each(lambda _: end(*start()), [0])
    yield "the same again", growth.each(lambda _: end(*start()), [0])
    running = start()
    yield "remove one of the libraries under them", growth.each(os.unlink, names)
    end(*running)


def database(directory, _inputs):
    """sqlite opens its file for writing whatever it is asked. Each row has a connection of its own."""
    def asked(statements, name="large.db"):
        with contextlib.closing(sqlite3.connect(f"{directory}/{name}", isolation_level=None)) as base:
            return growth.each(lambda statement: base.execute(statement).fetchall(), statements)

    rows = 100_000
    if not os.listdir(directory):
        asked([f"CREATE TABLE t AS WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows}) SELECT i, randomblob(190) AS b FROM n"])
        asked(["CREATE TABLE t(i)"], "small.db")
    yield "sqlite, search a table of 20 MB", asked(["SELECT sum(i) FROM t"])
    yield "fetch one of its rows", asked([f"SELECT b FROM t WHERE rowid = {row}" for row in random.sample(range(rows), 300)])
    yield "change each hundredth", asked(["UPDATE t SET b = randomblob(190) WHERE i % 100 = 0"])
    yield "a transaction of one row", asked(["INSERT INTO t VALUES(1)"] * 100, "small.db")


def in_place(directory, _inputs):
    """Files that are open for writing, and larger than what sqlite keeps of them. A connection or an open for each row."""
    def asked(statements):
        with contextlib.closing(sqlite3.connect(f"{directory}/db", isolation_level=None)) as base:
            return growth.each(lambda statement: base.execute(statement).fetchall(), statements)

    rows, block = 400_000, 64 << 10
    if not os.listdir(directory):
        asked([f"CREATE TABLE t AS WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows}) SELECT random() AS a, randomblob(100) AS b FROM n", "CREATE INDEX i ON t(a)"])
        Path(f"{directory}/blocks").write_bytes(random.randbytes(1000 * block))
    some = lambda count: f"rowid IN ({', '.join(map(str, random.sample(range(rows), count)))})"
    yield "sqlite, 50 MB: one of 300 queries for a row", asked([f"SELECT b FROM t WHERE {some(1)}" for _ in range(300)])
    yield "one of 1,500 for ten rows", asked([f"SELECT b FROM t WHERE {some(10)}" for _ in range(1500)])
    yield "a twentieth of the rows, by an index", asked([f"SELECT sum(length(b)) FROM t INDEXED BY i WHERE a > {2 ** 63 * 9 // 10}"])
    yield "a third of them so", asked([f"SELECT sum(length(b)) FROM t INDEXED BY i WHERE a > {2 ** 63 // 3}"])
    yield "one of 60 changes of 50 rows", asked([f"UPDATE t SET a = random() WHERE {some(50)}" for _ in range(60)])
    with open(f"{directory}/blocks", "r+b", 0) as file:
        rewrite = lambda offset: os.pwrite(file.fileno(), os.pread(file.fileno(), block, offset), offset)
        yield "read a block of 64 KiB and write it back, in sequence", growth.each(rewrite, range(0, 1000 * block, block))
        time.sleep(2)
        yield "after a pause, read it in blocks of 4 KiB", growth.each(lambda offset: os.pread(file.fileno(), 4096, offset), range(0, 1000 * block, 4096))


def queries(directory, _inputs):
    """A database that is open for reading alone, as one that its users may not write."""
    def asked(count, mode="ro", statement="SELECT b FROM t WHERE rowid = ?"):
        with contextlib.closing(sqlite3.connect(f"file:{directory}/db?mode={mode}", uri=True, isolation_level=None)) as base:
            return growth.each(lambda row: base.execute(statement, [row]).fetchall(), random.choices(range(rows), k=count))

    rows = 10_000
    if not os.listdir(directory):
        asked(1, "rwc", f"CREATE TABLE t AS WITH n(i) AS (SELECT min(?, 1) UNION ALL SELECT i + 1 FROM n WHERE i < {rows}) SELECT randomblob(90) AS b FROM n")
    yield "sqlite, read-only: one of 1,000 queries for a row", asked(1000)
    yield "connect, two such queries, close", growth.each(asked, [2] * 30)
    yield "connect, 20 of them, close", growth.each(asked, [20] * 10)
    yield "the same, then another connection changes a row", growth.each(lambda _: (asked(20), asked(1, "rw", "UPDATE t SET b = randomblob(90) WHERE rowid = ?")), range(10))


def repeats(directory, _inputs):
    """One file is used again and again. Each row has its own."""
    def ask(name, statement):
        with contextlib.closing(sqlite3.connect(name, isolation_level=None)) as base:
            base.execute(statement).fetchall()

    def save(name, pieces=1, sync=lambda _: None):
        with open(name, "wb", buffering=0) as file:
            file.writelines([bytes(100)] * pieces)
            sync(file)

    often = lambda act, count=60: growth.each(lambda _: act(), range(count))
    os.chdir(directory)
    for name, statement in [("query", "SELECT sum(i) FROM t"), ("insert", "INSERT INTO t VALUES(1)")]:
        ask(name, "CREATE TABLE t AS WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 9000) SELECT i FROM n")
        yield f"sqlite: connect, {name}, close", often(lambda: ask(name, statement))
    yield "overwrite a file by 20 writes and sync it", often(lambda: save("synced", 20, os.fsync))
    yield "overwrite a file and read it", often(lambda: (save("read"), Path("read").read_bytes()))
    yield "replace a file and read it", often(lambda: (save("new"), Path("new").replace("old").read_bytes()))
    yield "open a log as Python does, and close it", often(lambda: open("log", "ab").close())
    save("mapped")
    with open("mapped", "r+b") as file, mmap.mmap(file.fileno(), 0) as pages:
        pages[0] = 1
    yield "write 100 bytes to a file that was once mapped", often(lambda: save("mapped", 500), 1) / 500
    run("rm *")


def ends(directory, _inputs):
    """PostgreSQL seeks the end of each table for each query, and has them all open for writing."""
    file = os.open(f"{directory}/table", os.O_CREAT | os.O_RDWR, 0o600)
    os.write(file, bytes(1 << 20))
    seek = lambda: os.lseek(file, 0, os.SEEK_END)
    yield "seek the end of a file that is open for writing", growth.each(lambda _: seek(), range(3000))
    yield "append to it and seek its end", growth.each(lambda _: os.pwrite(file, bytes(8192), seek()), range(1000))
    os.close(file)


def backends(directory, _inputs, pages=8192, processes=4, readings=5000):
    """And its processes read pages all over them, each through an open of its own."""
    table = f"{directory}/table"
    Path(table).write_bytes(os.urandom(pages * 8192))
    def read(_):
        for _ in range(processes):
            if not os.fork():
                file = os.open(table, os.O_RDWR)
                growth.each(lambda page: os.pread(file, 8192, page * 8192), random.choices(range(pages), k=readings))
                os._exit(0)
        assert not any([os.wait()[1] for _ in range(processes)])

    held_open = os.open(table, os.O_RDWR)
    time.sleep(2)
    yield f"{processes} processes read pages of 64 MiB that they have open for writing; each", growth.each(read, [0]) / (processes * readings)
    os.close(held_open)


def held(directory, _inputs):
    """A program has thousands of files open, or one as often."""
    count = 8000
    resource.setrlimit(resource.RLIMIT_NOFILE, (2 * count, 2 * count))
    os.chdir(directory)
    hold = lambda names: [os.open(name, os.O_CREAT | os.O_RDWR | os.O_APPEND, 0o644) for name in names]
    often = lambda act: growth.each(lambda _: act(), range(300))
    files = hold(["one"] * count)
    yield "lock and unlock a file that is open 8,000 times", often(lambda: [fcntl.lockf(files[0], how) for how in (fcntl.LOCK_EX, fcntl.LOCK_UN)])
    growth.each(os.close, files)
    files = hold(growth.names(count))
    yield "chmod +x beside 8,000 open files", often(lambda: os.chmod(".", 0o755))
    growth.each(lambda file: fcntl.lockf(file, fcntl.LOCK_SH), files)
    yield "open and close beside 8,000 locked files", often(lambda: os.close(*hold(["one"])))
    growth.each(os.close, files)


def spread(directory, _inputs, cases=((250, "in turn"), (2000, "in turn"), (2000, "at random"))):
    """A program sorts records into many files, without O_APPEND."""
    growth.allow_descriptors()
    for count, order in cases:
        os.chdir(tempfile.mkdtemp(dir=directory))
        files = [growth.create(name) for name in growth.names(count)]
        chosen = files * 6 if order == "in turn" else random.choices(files, k=6 * count)
        writing, closing = growth.each(lambda file: os.write(file, bytes(200)), chosen), growth.each(os.close, files)
        yield f"a record to one of {count:,} open files {order}, with its part of closing them", writing + closing / 6
        run("ls | xargs -P 8 -n 500 rm")


def widespread(directory, inputs):
    """Into so many that a round takes a second on the laboratory's own wire."""
    return spread(directory, inputs, [(4500, "in turn")])


def updates(directory, _inputs, counts=(250, 1500, 4000)):
    """A program keeps many files open, and changes the head and one record of each in turn, as one that keeps time series does."""
    def update(file):
        for at in 0, 50_000:
            os.pwrite(file, os.pread(file, 100, at), at)

    growth.allow_descriptors()
    for count in counts:
        os.chdir(tempfile.mkdtemp(dir=directory))
        for name in growth.names(count):
            file = growth.create(name)
            os.write(file, bytes(60_000))
            os.close(file)
        files = [os.open(name, os.O_RDWR) for name in growth.names(count)]
        updating, closing = growth.each(update, files * 6), growth.each(os.close, files)
        yield f"read and write two records in one of {count:,} open files, with its part of closing them", updating + closing / 6
        run("ls | xargs -P 8 -n 500 rm")


def few_updates(directory, inputs):
    """So few that it ends in time over a slow link."""
    return updates(directory, inputs, [1500])


def buckets(directory, _inputs, counts=(250, 1000)):
    """A program makes small files in many directories in turn, as a store by hashes does. Its last directory is synced within the time."""
    def put(path):
        file = growth.create(path)
        os.write(file, bytes(200))
        os.close(file)

    for count in counts:
        top = tempfile.mkdtemp(dir=directory)
        places = [f"{top}/{name}" for name in growth.names(count)]
        growth.each(os.mkdir, places)
        cool(directory)
        paths = [f"{place}/{number}" for number in range(5) for place in places]
        yield f"make a file in one of {count:,} directories in turn", growth.each(put, paths) + timed(["sync", places[-1]]) / len(paths)


def many_buckets(directory, inputs):
    """In so many that a round takes two seconds on the laboratory's own wire."""
    return buckets(directory, inputs, [3000])


def shared(directory, inputs):
    """Files of a project as a member finds them: they are another's, and have an access control list and a label."""
    member, files = "setpriv --reuid 1000 --regid 1000 --groups 50", f"{directory}/a/b"
    loop = lambda operation: each(f"{member} {inputs}/loops {operation} {files} 1000 4096 1 600")
    if not os.listdir(directory):
        os.makedirs(files)
        run(f"{inputs}/loops create {files} 1000 4096 1 600 && cd {files} && chmod 600 * && chmod 711 ..")
        run(f"cd {files} && setfacl -m g:50:r * && setfattr -n security.selinux -v system_u:object_r:tmp_t:s0 *")
    cool(directory)
    yield "ls -l of 1,000 files of a project, client cold", timed(f"{member} ls -l {files} >/dev/null")
    loop("stat")
    for row, operation in [("stat one of them, warm", "stat"), ("read one of them", "read"), ("read that again", "read")]:
        yield row, loop(operation)


def medium(directory, inputs):
    files = 500
    if not os.listdir(directory):
        run(f"{inputs}/loops create {directory} {files} {110 << 10} 1 600")
    for row, command in [("cat a file of 110 KiB", "cat *"), ("tar c of it", "tar c . | cat"), ("head of it", "head -c 9 *"), ("cat at random", "ls | shuf | xargs cat")]:
        cool(directory)
        yield f"{row}, client cold", timed(f"cd {directory} && {command} >/dev/null") / files


def pictures(directory, _inputs):
    """Files that take several messages each, and are over before the kernel reads far ahead."""
    for kibibytes, files in [(300, 300), (900, 200), (3000, 150)]:
        if not os.path.isdir(top := f"{directory}/{kibibytes}"):
            run(f"mkdir {top} && head -c {kibibytes * files}k /dev/zero | split -b {kibibytes}k - {top}/", 180)
        for row, command in [("cat", "cat *"), ("cat at random", "ls | shuf | xargs cat")]:
            cool(directory)
            yield f"{row}, one of {files} files of {kibibytes:,} KiB, client cold", timed(f"cd {top} && {command} >/dev/null") / files


def links(directory, _inputs):
    """A job starts each program through several, as /bin and /lib are."""
    if not os.listdir(directory):
        run(f"cd {directory} && touch f && mkdir farm && for n in $(seq 500); do ln -s ../f farm/$n; done")
    cool(directory)
    yield "ls -l of 500 symbolic links, client cold", timed(f"ls -l {directory}/farm >/dev/null")
    yield "the same again", timed(f"ls -l {directory}/farm >/dev/null")
    yield "stat through one of them", growth.each(lambda _: os.stat(f"{directory}/farm/1"), range(2000))
    os.chroot("/mfs/n1")
    yield "start /bin/true in the tree of the home", growth.each(lambda _: os.waitpid(os.posix_spawn("/bin/true", ["true"], {}), 0), range(100))


def searches(directory, _inputs):
    """Names that are looked for along a path of directories, which nobody has changed for a while."""
    places = [f"{directory}/{number}" for number in range(12)]
    if not os.listdir(directory):
        run(["mkdir", *places])
        run(f"cd {directory}/0 && git init -q && mkdir $(seq 300) && for n in $(seq 300); do touch -d yesterday $n/f; done && git add .")
    time.sleep(1.5)
    compiler = f"echo '#include <bits/stdc++.h>' | g++ -E -x c++ - {' '.join(f'-I{place}' for place in places)} >/dev/null"
    for row in ["g++ -E with 12 directories of headers", "the same again"]:
        yield row, timed(compiler)
    yield "start env true with them in both search paths", timed(
        f"export PATH={':'.join(places)}:$PATH LD_LIBRARY_PATH={':'.join(places)}; for n in $(seq 50); do env true; done") / 50
    status = f"git -C {places[0]} status -s >/dev/null"
    run(status)
    yield "git status of 300 directories, warm", timed(status)
    yield "make and remove a file in each of them", growth.each(lambda n: (os.close(growth.create(f"{places[0]}/{n}/g")), os.unlink(f"{places[0]}/{n}/g")), range(1, 301))


def overlay(directory, inputs):
    """Files that the kernel does not take for passthrough: the root of a laboratory's node is an overlay."""
    directory = directory.replace("/data/", "/var/tmp/")
    os.makedirs(directory, exist_ok=True)
    yield from small(directory, inputs)
    yield "write 1 MiB in blocks of 4 KiB", timed(f"dd if=/dev/zero of={directory}/f bs=4k count=2048") / 8
    for row in ["read it so", "read that again"]:
        yield row, timed(f"dd if={directory}/f of=/dev/null bs=4k") / 8
    os.unlink(f"{directory}/f")


def tools(directory, _inputs):
    """Calls that are made between the writes to a file, or for each file that is read."""
    os.chdir(tempfile.mkdtemp(dir=directory))
    for row, call in [("seek its end", lambda file, _: os.lseek(file, 0, os.SEEK_END)), ("make it longer by ftruncate", os.ftruncate),
            ("allocate more of it", lambda file, end: os.posix_fallocate(file, end, 1000))]:
        file = os.open(row, os.O_RDWR | os.O_CREAT)
        yield f"write 1,000 bytes to a file and {row}", growth.each(lambda n: (os.write(file, bytes(1000)), call(file, n * 1000)), range(2, 302))
        os.close(file)
    run("head -c 8M /dev/urandom > member")
    yield "ar of a file of 8 MiB", timed("ar rc archive member")
    run("mkdir small copies && cd small && for n in $(seq 300); do seq 999 > $n; done && sleep 1.2 && cat * >/dev/null")
    yield "find the holes of a small file that was read", growth.each(holes, [f"small/{n}" for n in range(1, 301)])
    yield "cp one of them", timed("cp small/* copies") / 300
    run("rm -r ./*")


def restores(directory, _inputs):
    """Files that are cut at their end when they are written."""
    os.chdir(tempfile.mkdtemp(dir=directory))

    def restore(name, with_attributes):
        file = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        os.ftruncate(file, os.write(file, bytes(4096)))
        if with_attributes:
            os.fchmod(file, 0o644)
            os.utime(file, (7, 7))
        os.close(file)

    yield "write a new file of 4 KiB and cut it at its end", growth.each(lambda n: restore(f"a{n}", False), range(500))
    yield "the same, and set its mode and times, as borg", growth.each(lambda n: restore(f"b{n}", True), range(500))
    run("mkdir from && for n in $(seq 500); do seq 999 > from/$n; done && sleep 1.2 && cat from/* >/dev/null")
    yield "rsync --inplace of a new small file", timed("rsync -a --inplace from/ to") / 500
    run("rm -r ./*")


def holes(path):
    with open(path, "rb", buffering=0) as file:
        file.seek(file.seek(0, os.SEEK_DATA), os.SEEK_HOLE)


def rivals(directory, _inputs):
    """Two mounts change one directory."""
    os.chdir(directory)
    with other_mount(directory) as there:
        run(f"bash -c 'touch {{a,b}}{{1..100}}' && sleep 1.2 && ls -l . {there}")
        yield "remove a file while another does, both have seen all", timed(f"rm {there}/a* & rm b* && wait $!") / 100
        yield "make a directory that the other removes", growth.each(lambda _: (os.mkdir("d"), os.rmdir(f"{there}/d")), range(50))


def stores(directory, _inputs):
    """One mount reads what another has stored through a mapping."""
    os.chdir(directory)
    with other_mount(directory) as there:
        for pages, step in [(4, 1), (16, 1), (2048, 1), (1024, 2)]:
            with tempfile.NamedTemporaryFile(dir=".") as file:
                file.truncate(pages * step * mmap.PAGESIZE)
                with mmap.mmap(file.fileno(), 0) as mapped:
                    mapped[::step * mmap.PAGESIZE] = b"x" * pages
                    # Not by a new process, whose end of the mapping would write it back.
                    began = time.monotonic()
                    with open(f"{there}/{Path(file.name).name}", "rb", buffering=0) as other:
                        assert other.read(1) == b"x"
                    yield f"read a byte after stores into {pages:,} pages{' apart' * (step > 1)}", (time.monotonic() - began) * 1e6


def scattered(directory, _inputs):
    """Stores all over a mapped file of 64 MiB, as into a hash table."""
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        file.write(bytes(64 << 20))
        os.fsync(file.fileno())
        with mmap.mmap(file.fileno(), 0) as mapped:
            assert not any(mapped[::mmap.PAGESIZE])

            def store(pages, seed):
                for page in random.Random(seed).sample(range(len(mapped) // mmap.PAGESIZE), pages):
                    mapped[page * mmap.PAGESIZE] = seed % 256
                mapped.flush()

            for pages, times in [(1, 200), (20, 100), (500, 10), (4000, 3)]:
                yield f"store into {pages:,} scattered page{'s' * (pages > 1)} and msync", growth.each(lambda seed: store(pages, seed), range(times))


def watched(directory, _inputs):
    """A large file that is mapped, changed, and looked at by fstat(2)."""
    path, dice = Path(directory, "f"), random.Random(1)
    path.write_bytes(bytes(64 << 20))
    with open(path, "r+b", buffering=0) as file, mmap.mmap(file.fileno(), 0) as mapped:
        def change(at):
            os.pwrite(file.fileno(), bytes(mmap.PAGESIZE), at * mmap.PAGESIZE)
            os.fstat(file.fileno())
            return [mapped[at] for at in dice.sample(range(len(mapped)), 30)]
        assert not any(mapped[::mmap.PAGESIZE])
        yield "write a page of a mapped file of 64 MiB, fstat, load 30 others", growth.each(change, range(30))
        yield "fstat of that file", growth.each(os.fstat, [file.fileno()] * 2000)
    path.unlink()
    with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as base:
        def update(_turn):
            keys = dice.sample(range(400_000), 31)
            base.execute("update t set value = randomblob(100) where key = ?", [keys.pop()])
            base.execute(f"select value from t where key in {tuple(keys)}").fetchall()
        base.executescript("""pragma mmap_size = 268435456; create table t (key integer primary key, value);
            with recursive n (key) as (select 0 union all select key + 1 from n limit 400000) insert into t select key, randomblob(100) from n;
            select sum(length(value)) from t""")
        yield "sqlite of 44 MB with mmap_size: change a row, read 30", growth.each(update, range(30))
    path.unlink()


def steps(directory, _inputs):
    """A mapped file that grows by small steps while it is stored into all over; the calls of gdbm, and those of Tokyo Cabinet."""
    path, dice, step = Path(directory, "f"), random.Random(1), 3 * mmap.PAGESIZE
    ways = {"write(2)": lambda file, size: os.pwrite(file, bytes(step), size), "ftruncate(2)": lambda file, size: os.ftruncate(file, size + step)}
    for mebibytes in (2, 16):
        for name, lengthen in ways.items():
            path.write_bytes(bytes(mebibytes << 20))
            with open(path, "r+b", buffering=0) as file:
                def grow(turn):
                    lengthen(file.fileno(), (mebibytes << 20) + turn * step)
                    with mmap.mmap(file.fileno(), 0) as mapped:
                        for at in dice.sample(range(len(mapped)), 30):
                            mapped[at] = 1
                yield f"lengthen {mebibytes} MiB by {name}, map, store into 30 pages", growth.each(grow, range(40))
            path.unlink()


def around(directory, _inputs):
    """A file of 128 MiB that is mapped through an open for writing, which makes the kernel drop all its pages; and opens of both kinds."""
    path, dice, pages = Path(directory, "f"), random.Random(1), range(0, 128 << 20, mmap.PAGESIZE)
    def load(offsets):
        with open(path, "r+b", buffering=0) as file, mmap.mmap(file.fileno(), 0) as mapped:
            assert not any(mapped[at] for at in offsets)
    path.write_bytes(bytes(128 << 20))
    for count, times in ((5, 20), (50, 3), (len(pages), 1)):
        yield f"open, map, load {count:,} pages in no order", growth.each(load, [dice.sample(pages, count) for _ in range(times)])
    yield "open, map, load all in order", growth.each(load, [pages])
    path.write_bytes(b"small")
    yield "open a small file to write, then to read", growth.each(lambda _: [os.close(os.open(path, way)) for way in (os.O_RDWR, os.O_RDONLY)], range(500))
    path.unlink()


def afterwards(directory, inputs):
    """What a reading, a listing or a change leaves for the next program."""
    if not os.listdir(directory):
        run(f"for d in $(seq 50); do mkdir {directory}/$d && {inputs}/loops create {directory}/$d 20 4096 1 600; done", 180)
    os.chdir(directory)
    run("grep -rc . .")
    yield "grep -r again, one of 1,000 files", timed("grep -rc . .") / 1000
    run("chmod -R u+w .")
    yield "du after chmod -R, one of them", timed("du -s") / 1000
    use = lambda top: [os.stat(f"{top}/f000001") for _ in range(10)]
    yield "make a file, list, ten stats, remove it", growth.each(lambda _: (Path("1/new").touch(), os.listdir("1"), use(1), os.unlink("1/new")), range(100))
    yield "make a directory, stat and remove it", growth.each(lambda _: (os.mkdir("2/new"), os.stat("2/new"), os.rmdir("2/new")), range(100))
    run("ls -l . 3")
    with other_mount(directory) as there:
        run(f"mkdir {there}/beside && rmdir {there}/beside")
    run("touch 3/new && rm 3/new")
    yield "stat in a changed directory whose parent another has changed", growth.each(use, [3] * 100) / 10


def scratch(directory, inputs):
    """Each job works in a directory of its own, while others come and go beside it."""
    os.mkdir(own := f"{directory}/own")
    with beside(directory, "mkdir other; rmdir other"):
        for row, operation in [("create a file of 4 KiB below a busy directory", "create"), ("rename it", "rename"), ("remove it", "unlink")]:
            yield row, timed(f"{inputs}/loops {operation} {own} 300 4096 1 600 && sync {own}") / 300
    os.rmdir(own)


def records(directory, _inputs):
    """Fortran opens a file for writing unless it is told otherwise."""
    size, path = 8192, Path(directory, "f")
    offsets = range(0, 2000 * size, size)
    path.write_bytes(bytes(offsets.stop))
    for row, pause, order in [("in order", 0, offsets), ("backwards", 0, offsets[::-1]), ("in order, after a pause", 1.5, offsets)]:
        with open(path, "r+b", buffering=0) as file:
            time.sleep(pause)
            yield f"read 8 KiB of a file that is open for writing, {row}", growth.each(lambda at: os.pread(file.fileno(), size, at), order)
        time.sleep(0.1)


def mapped(directory, _inputs):
    """Databases that read through a mapping and write by write(2)."""
    page, path, dice = mmap.PAGESIZE, Path(directory, "f"), random.Random(1)
    for row, second in [("as bbolt", os.devnull), ("open in two ways, as LMDB", path)]:
        path.write_bytes(bytes(4000 * page))
        with open(path, "r+b", buffering=0) as file, open(os.open(second, os.O_WRONLY | os.O_DSYNC), "wb"), mmap.mmap(file.fileno(), 0) as mapping:
            def commit(_number):
                places = dice.sample(range(0, len(mapping), page), 50)
                for at in places:
                    os.pwrite(file.fileno(), bytes(page), at)
                os.fdatasync(file.fileno())
                return [mapping[at] for at in places]
            mapping.read()
            yield f"write 50 pages of a mapped file, sync, load them; {row}", growth.each(commit, range(20))
        path.unlink()
    with contextlib.closing(sqlite3.connect(path)) as base:
        def insert(rows):
            with base:
                base.executemany("insert into t values (?, ?)", [(dice.randbytes(16), bytes(100)) for _ in range(rows)])
        base.executescript("pragma mmap_size = 268435456; create table t (key primary key, value)")
        insert(30_000)
        base.execute("select count(value) from t").fetchall()
        yield "sqlite with mmap_size, a transaction of 100 rows", growth.each(insert, [100] * 10)
    path.write_bytes(bytes(1 << 20))
    with open(path, "r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
        def grow(length):
            mapping.write(bytes(length))
            mapping.resize(len(mapping) + length)
        yield "fill 1 MiB of a mapping and lengthen it", growth.each(grow, [1 << 20] * 10)
    path.unlink()


def twice(directory, _inputs):
    """A file that is held open by who has made it, and written by its name."""
    for count in (1, 1000):
        def save(_number):
            with tempfile.NamedTemporaryFile(dir=directory) as held, open(held.name, "wb", buffering=0) as file:
                for _ in range(count):
                    file.write(bytes(4096))
        yield f"write {4 * count:,} KiB to a NamedTemporaryFile by its name", growth.each(save, range(3 + 200 // count))


def history(place):
    """A repository of 2,000 commits, each of which adds a line to one of 50 files."""
    dice, stream = random.Random(0), []
    texts = [dice.randbytes(2000).hex("\n", 20) for _ in range(50)]
    for n in range(2000):
        texts[n % 50] += f"\n{n}"
        stream.append(f"commit refs/heads/main\ncommitter a <a@b> {n} +0000\ndata 0\nM 644 inline {n % 50}\ndata {len(texts[n % 50])}\n{texts[n % 50]}\n")
    run(["git", "init", "-q", "--bare", "-b", "main", place])
    subprocess.run(["git", "-C", place, "fast-import", "--quiet"], input="".join(stream), text=True, check=True)
    run(["git", "-C", place, "repack", "-adfq"])


def fetches(directory, _inputs):
    """A file that is read by its name while who has written it holds it open."""
    origin, place = f"{tempfile.gettempdir()}/history.git", tempfile.mkdtemp(dir=directory)
    if not os.path.exists(origin):
        history(origin)
    yield "git clone --bare of 2,000 commits, as from a server", timed(["git", "clone", "-q", "--bare", f"file://{origin}", place])
    shutil.rmtree(place)
    for count in (1, 1000):
        def load(_number):
            with tempfile.NamedTemporaryFile(dir=directory, buffering=0) as held:
                held.write(bytes(4096 * count))
                with open(held.name, "rb", buffering=0) as file:
                    while file.read(4096):
                        pass
        yield f"write {4 * count:,} KiB to a NamedTemporaryFile, read it by its name", growth.each(load, range(3 + 200 // count))


def pools(directory, _inputs):
    """Connections of one process to one sqlite database, which are used in turns."""
    for journal in ("delete", "wal"):
        place = tempfile.mkdtemp(dir=directory)
        pool = [sqlite3.connect(f"{place}/db", isolation_level=None)]
        pool[0].execute(f"pragma journal_mode = {journal}")
        pool[0].execute("create table t as with recursive n(n) as (select 1 union all select n + 1 from n limit 5000) select n, zeroblob(500) from n")
        pool += [sqlite3.connect(f"{place}/db", isolation_level=None) for _ in range(3)]
        for row, statement, count in [("a query", "select * from t where rowid = ?", 600), ("an update", "update t set n = -n where rowid = ?", 100)]:
            yield f"sqlite, 4 connections, journal {journal}: {row}", growth.each(lambda n: pool[n % 4].execute(statement, [n * 7919 % 5000 + 1]).fetchall(), range(count))
        for connection in pool:
            connection.close()
        shutil.rmtree(place)


def flocks(directory, _inputs):
    """Files that are locked as soon as they are open, as those of HDF5 and lock files are."""
    def use(name, mode, how, act):
        with open(name, mode, buffering=0) as file:
            fcntl.flock(file, how | fcntl.LOCK_NB)
            act(file)

    os.chdir(tempfile.mkdtemp(dir=directory))
    yield "create a file of 14 KiB under flock", growth.each(lambda name: use(name, "w+b", fcntl.LOCK_EX, lambda file: file.write(bytes(14 << 10))), growth.names(300))
    place = os.getcwd()
    os.chdir("/")
    cool(place)
    os.chdir(place)
    for row in ("read it under a shared one, client cold", "the same again"):
        yield row, growth.each(lambda name: use(name, "rb", fcntl.LOCK_SH, lambda file: file.read()), os.listdir())
    yield "open a lock file, lock, unlock, close", growth.each(lambda name: use(name, "w+b", fcntl.LOCK_EX, lambda file: fcntl.flock(file, fcntl.LOCK_UN)), ["lock"] * 300)
    yield "the same for writing alone", growth.each(lambda name: use(name, "wb", fcntl.LOCK_EX, lambda file: fcntl.flock(file, fcntl.LOCK_UN)), ["lock"] * 300)
    yield "a shell takes it around a command", timed(["sh", "-c", "for n in $(seq 100); do (flock 9; true) 9>lock; done"]) / 100
    shutil.rmtree(place)


def rewrites(directory, _inputs):
    """Small files that get new contents in place, and are cut to those."""
    def rewrite(name, lock, is_emptied):
        with open(name, "r+b", buffering=0) as file:
            if lock:
                lock(file, fcntl.LOCK_EX)
            if is_emptied:
                file.truncate(0)
            file.write(bytes(900))
            if not is_emptied:
                file.truncate()

    os.chdir(tempfile.mkdtemp(dir=directory))
    names = growth.names(200)
    for name in names:
        with open(name, "wb") as file:
            file.write(bytes(1000))
    for row, lock, is_emptied in [("write a file anew and cut it", None, False), ("the same under flock", fcntl.flock, False), ("the same under fcntl", fcntl.lockf, False),
                                  ("empty it under flock, and write it", fcntl.flock, True)]:
        yield row, growth.each(lambda name, lock=lock, is_emptied=is_emptied: rewrite(name, lock, is_emptied), names)
    database = sqlite3.connect("db", isolation_level=None)
    database.executescript("pragma journal_mode = truncate; pragma synchronous = off; create table t (a)")
    yield "sqlite, a transaction with a journal that is cut, without syncs", growth.each(lambda name: database.execute("insert into t values (?)", [name]), names)
    database.close()
    place = os.getcwd()
    os.chdir("/")
    shutil.rmtree(place)


def directories(directory, _inputs):
    """Many directories beside each other, as mdtest(1) makes them, and caches for their buckets."""
    def fill(name):
        for number in range(4):
            os.close(os.open(f"{name}/{number}", os.O_CREAT | os.O_WRONLY, 0o644))

    os.chdir(place := tempfile.mkdtemp(dir=directory))
    names = growth.names(500)
    yield "make one of 500 directories", growth.each(os.mkdir, names)
    for row in ("stat it", "the same again"):
        yield row, growth.each(os.stat, names)
    yield "remove it", growth.each(os.rmdir, names)
    yield "make one as a lock, and remove it", growth.each(lambda name: (os.mkdir(name), os.rmdir(name)), ["lock"] * 500)
    yield "make 500, then four files in each", growth.each(os.mkdir, names) + growth.each(fill, names)
    yield "rsync -a of those", timed(["rsync", "-a", "--exclude=copy", ".", "copy"]) / len(names)
    os.chdir("/")
    shutil.rmtree(place)


def finds(directory, _inputs):
    """Files of a large directory are used by their names, without a stat or an open."""
    names = [f"{directory}/{name}" for name in growth.names(5000)]
    for name in names if not os.listdir(directory) else []:
        Path(name).touch()
    for row, act in [("access", lambda name: os.access(name, os.R_OK)), ("listxattr", os.listxattr)]:
        cool(directory)
        yield f"{row} of one of 5,000 files, client cold", growth.each(act, names)
    cool(directory)
    yield "realpath(1) of it, client cold", timed(["realpath", *names]) / len(names)


def mounts(directory, _inputs):
    """A file system for each user, as /home has with ZFS."""
    cool(directory)
    yield "ls -l of 1,000 mount points, client cold", timed(["ls", "-l", directory])


GROUPS = {"small": small, "mixed": mixed, "changes": changes, "walk": walk, "many": many, "sweep": sweep, "crowd": crowd, "epochs": epochs, "large": large, "huge": huge,
    "listed": listed, "things": things, "busy": busy, "chores": chores, "spool": spool, "ranks": ranks, "inbox": inbox, "database": database, "shared": shared, "medium": medium, "rivals": rivals,
    "links": links, "searches": searches, "overlay": overlay, "tools": tools, "mounts": mounts, "wide": wide, "checkout": checkout, "unread": unread, "tight": tight, "restores": restores, "scattered": scattered, "watched": watched,
    "steps": steps, "around": around, "repeats": repeats, "queries": queries, "ends": ends, "backends": backends, "held": held, "stores": stores, "afterwards": afterwards, "scratch": scratch, "records": records, "mapped": mapped, "twice": twice, "fetches": fetches, "pools": pools,
    "user": user, "calls": calls, "orders": orders, "pictures": pictures, "copies": copies, "trees": trees, "paced": paced, "starts": starts, "written": written,
    "replaced": replaced, "renames": renames, "in-place": in_place, "clears": clears, "unpacks": unpacks, "streams": streams, "quiet": quiet, "saves": saves,
    "samples": samples, "spread": spread, "widespread": widespread, "updates": updates, "few-updates": few_updates,
    "buckets": buckets, "many-buckets": many_buckets, "office": office, "flocks": flocks, "rewrites": rewrites, "directories": directories, "finds": finds, "together": together, "unleased": unleased}

if __name__ == "__main__":
    group, place, where = sys.argv[1:]
    os.makedirs(place, exist_ok=True)
    print(json.dumps(dict(GROUPS[group](place, where))))
