"""Work that leaves no files behind: python3 churn.py DIRECTORY TIMES STEP...

Each step is done for so many names that were never used before, or in the case of `consume` and `look` for all that are there.
"""
import fcntl
import mmap
import os
import shutil
import sys
import uuid
from pathlib import Path


def produce(name):
    Path(name).write_text("text")


def tree(name):
    os.mkdir(name)
    produce(f"{name}/f")
    produce(f"{name}/g")
    os.symlink("f", f"{name}/l")


def look(name):
    for path in [Path(name), *Path(name).glob("*")]:
        if path.is_file():
            path.read_text()


def consume(name):
    (shutil.rmtree if os.path.isdir(name) else os.unlink)(name)


def remove(name):
    produce(name)
    os.unlink(name)


def replace(name):
    produce(name)
    os.rename(name, "last")
    look("last")


def scratch(name):
    with open(name, "w+b", buffering=0) as file:
        os.unlink(name)
        file.write(b"text")
        os.fsync(file)
        os.fstat(file.fileno())


def store(name):
    with open(name, "w+b") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        file.truncate(4096)
        with mmap.mmap(file.fileno(), 0) as pages:
            pages[0] = 1
    os.unlink(name)


def link(name):
    produce(name)
    os.link(name, f"{name}.second")
    os.unlink(name)
    os.unlink(f"{name}.second")


def remove_tree(name):
    tree(name)
    look(name)
    consume(name)


def replace_directory(name):
    os.mkdir(name)
    os.rename(name, "last.d")


def miss(name):
    os.path.exists(name)


directory, times, *steps = sys.argv[1:]
os.chdir(directory)
for step in map(globals().get, steps):
    for each in os.listdir() if step in [consume, look] else [uuid.uuid4().hex for _ in range(int(times))]:
        step(each)
