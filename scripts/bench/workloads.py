"""The workloads by group. Each function finds an empty directory `place.work`."""
import os
import re
import shutil
import sqlite3
import time

from inputs import GIT
from place import BRIEF_TIMES, Failed, run


def io(place):
    file, size = f"{place.work}/file", "128m" if place.quick else "1g"
    place.fio("write", file, "write", size, 20, "--bs=1m", "--end_fsync=1")
    if place.cool_all():
        place.fio("read-cold", file, "read", size, 12, "--bs=1m")
    # Also after a cold reading, which takes long enough for a kernel to reclaim its beginning.
    run(f"cat {file} >/dev/null")
    place.fio("read-warm", file, "read", size, 8, "--bs=1m")
    if place.cool_client():
        place.fio("read-fresh", file, "read", size, 10, "--bs=1m")


def rand(place):
    file, seconds = f"{place.work}/file", 1 if place.quick else 2
    one = ["--bs=4k"]
    # Each thread has 16 MiB of its own.
    many = ["--bs=4k", "--numjobs=16", "--offset_increment=16m"]
    run([f"{place.inputs}/loops", "fill", file, "256"])
    for key, size, threads in [("random", "256m", one), ("random16", "16m", many)]:
        if place.cool_all():
            place.fio(f"{key}-cold", file, "randread", size, seconds, *threads)
        if place.cool_client():
            place.fio(f"{key}-fresh", file, "randread", size, seconds, *threads)
    run(f"cat {file} >/dev/null")
    place.fio("random-warm", file, "randread", "256m", seconds, *one)
    place.fio("random16-warm", file, "randread", "16m", seconds, *many)
    place.fio("overwrite", file, "randwrite", "256m", seconds + 1, "--io_size=32m", "--end_fsync=1", *one)
    place.fio("overwrite16", file, "randwrite", "16m", seconds + 1, "--io_size=2m", "--end_fsync=1", *many)
    place.fio("overwrite-synced", file, "randwrite", "256m", 1.5, "--io_size=16m", "--fsync=1", *one)


def meta(place):
    directory, files = f"{place.work}/files", 500 if place.quick else 5000
    list_all = f"ls -l {directory} >/dev/null"
    os.mkdir(directory)
    # All of them, however slow a place is: a listing is timed as a whole, and caches hold a smaller directory better.
    if (made := place.loop("create", "create", directory, files, 60)) < files:
        raise Failed(f"only {made} of {files} files were made within a minute")
    # Warm is what was looked at before, not what was just made. The kernel asks for the time of access once after each
    # first reading, which ls(1) does not want to know.
    run(f"cat {directory}/* >/dev/null; stat {directory}/* >/dev/null")
    place.loop("stat-warm", "stat", directory, files, 2, times=BRIEF_TIMES)
    place.loop("open-warm", "read", directory, files, 3)
    if place.cool_all():
        place.loop("stat-cold", "stat", directory, files, 4)
    if place.cool_all():
        place.loop("open-cold", "read", directory, files, 4)
    if place.cool_all():
        place.timed("ls-cold", list_all, 20)
    if place.cool_client():
        place.timed("ls-fresh", list_all, 20)
    else:
        run(list_all)
    place.timed("ls-warm", list_all, 20)
    if place.cool_client():
        place.loop("stat-fresh", "stat", directory, files, 3)
    if place.cool_client():
        place.loop("open-fresh", "read", directory, files, 3)
    files = place.loop("rename", "rename", directory, files, 4)
    place.loop("unlink", "unlink", directory, files, 5)
    for key, operation, threads, most in [("create8", "create", 8, 2000), ("create-synced", "create-synced", 1, 1000)]:
        os.mkdir(f"{place.work}/{key}")
        place.loop(key, operation, f"{place.work}/{key}", most // 5 if place.quick else most, 3, threads)


def tree(place):
    top = f"{place.work}/tree"
    cat = f"find {top} -type f -print0 | xargs -0 cat >/dev/null"
    os.mkdir(top)
    place.timed("untar", ["tar", "xf", f"{place.inputs}/tree{'-small' if place.quick else ''}.tar", "-C", top], 180)
    if place.cool_all():
        place.timed("cat-cold", cat, 120)
    else:
        run(cat)
    place.timed("cat-warm", cat, 120)
    if place.cool_all():
        place.timed("du-cold", ["du", "-s", top], 30)
    else:
        run(["du", "-s", top])
    place.timed("du-warm", ["du", "-s", top], 30)
    place.timed("rm", ["rm", "-rf", top], 120)


def git(place):
    clone = f"{place.work}/clone"
    status = ["git", "-C", clone, "status", "--porcelain"]
    source = f"file://{place.inputs}/repository{'-small' if place.quick else ''}.git"
    place.timed("clone", ["git", "clone", "-q", source, clone], 60, env=GIT)
    # git takes files as young as its index for possibly changed and reads them all again.
    time.sleep(1.1)
    run(status, env=GIT)
    if place.timed("status-warm", status, 30, env=GIT):
        raise Failed("git finds changes in a fresh clone")
    if place.cool_all():
        place.timed("status-cold", status, 30, env=GIT)


def sqlite(place):
    for key, journal, seconds in [("sqlite", "delete", 4), ("sqlite-wal", "wal", 3)]:
        base = sqlite3.connect(f"{place.work}/{key}.db", isolation_level=None, timeout=5)
        try:
            if base.execute(f"PRAGMA journal_mode = {journal}").fetchone()[0] != journal:
                raise Failed(f"sqlite refuses the journal mode {journal}")
            base.execute("PRAGMA synchronous = FULL")
            base.execute("CREATE TABLE rows(id INTEGER PRIMARY KEY, text TEXT)")
            began, rows = time.monotonic(), 0
            with place.measured(key) as sample:
                while rows < (200 if place.quick else 1000) and time.monotonic() < began + seconds:
                    base.execute("INSERT INTO rows(text) VALUES(?)", ("x" * 80,))
                    rows += 1
                sample["done"] = rows
            if base.execute("SELECT count(*) FROM rows").fetchone()[0] != rows:
                raise Failed("sqlite has lost rows")
        except sqlite3.Error as error:
            raise Failed(f"sqlite: {error}") from error
        finally:
            base.close()


def build(place):
    project = f"{place.work}/project"
    shutil.copytree(f"{place.inputs}/project", project)
    make = ["make", "-s", "-j2", "-C", project]
    place.timed("make", make, 60)
    place.timed("make-again", make, 20)
    run([f"{project}/program"])


def execute(place):
    program = f"{place.work}/large"
    shutil.copy(f"{place.inputs}/large", program)
    if place.cool_all():
        place.timed("exec-cold", [program], 15)
    run([program])
    place.brief("exec-warm", [program])
    place.map("map-warm", program, "sequential", times=BRIEF_TIMES)
    if place.cool_client():
        place.map("map-fresh", program, "sequential")
    if place.cool_client():
        place.map("map-random-fresh", program, "random", 3)


def dbench(place):
    seconds = 2 if place.quick else 4
    with place.measured("dbench") as sample:
        said = run(["dbench", "-D", place.work, "-t", str(seconds), "4"], 60)
        sample["done"], sample["seconds"] = float(re.search(r"Throughput ([\d.]+) MB/sec", said)[1]) * seconds, seconds


GROUPS = {"io": io, "rand": rand, "meta": meta, "tree": tree, "git": git, "sqlite": sqlite, "build": build, "exec": execute, "dbench": dbench}
