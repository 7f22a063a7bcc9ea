"""Workloads of scripts/bench-scale that pile up one kind of thing, inside a node. Each runs in an empty directory, and gives its rows with their microseconds for one of `count`."""
import fcntl
import json
import os
import random
import resource
import sys
import threading
import time


def allow_descriptors():
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)


def each(act, things):
    began = time.monotonic()
    for thing in things:
        act(thing)
    return (time.monotonic() - began) * 1e6 / len(things)


def names(count):
    return [f"f{number}" for number in range(count)]


def create(name):
    return os.open(name, os.O_CREAT | os.O_RDWR, 0o644)


def open_files(count):
    held = []
    yield "create files and keep them open", each(lambda name: held.append(create(name)), names(count))
    yield "write to each", each(lambda file: os.write(file, b"x"), held)
    yield "lock each", each(lambda file: fcntl.lockf(file, fcntl.LOCK_EX), held)
    yield "close each", each(os.close, held)


def opens(count):
    os.close(create("f"))
    for purpose, flags in [("reading", os.O_RDONLY), ("writing", os.O_RDWR)]:
        held = []
        yield f"open one file for {purpose} again and again", each(lambda _: held.append(os.open("f", flags)), range(count))
        yield f"close these opens for {purpose}", each(os.close, held)


def locks(count):
    file = create("f")
    for row, command in [("lock ranges of one file", fcntl.LOCK_EX), ("unlock them", fcntl.LOCK_UN)]:
        yield row, each(lambda at: fcntl.lockf(file, command, 1, 2 * at), range(count))


def waiters(count):
    def wait(file):
        fcntl.flock(file, fcntl.LOCK_EX)
        fcntl.flock(file, fcntl.LOCK_UN)

    first = create("f")
    fcntl.flock(first, fcntl.LOCK_EX)
    threads = [threading.Thread(target=wait, args=[create("f")]) for _ in range(count // 10)]
    each(threading.Thread.start, threads)
    time.sleep(1)
    handed_on = each(lambda act: act(), [lambda: fcntl.flock(first, fcntl.LOCK_UN), *(thread.join for thread in threads)])
    yield "hand a lock on among a tenth as many threads", handed_on


def links(count):
    os.close(create("f"))
    yield "give one file more names", each(lambda name: os.link("f", name), names(count))
    yield "stat it by each", each(os.stat, names(count))
    yield "remove these names", each(os.unlink, names(count))


def ranges(count):
    file, offsets = create("f"), random.sample(range(0, count * 8192, 8192), count)
    yield "write ranges apart from each other", each(lambda at: os.pwrite(file, b"x" * 100, at), offsets)
    yield "read them", each(lambda at: os.pread(file, 100, at), offsets)
    yield "sync them", each(os.fsync, [file]) / count


def directories(count):
    yield "make directories", each(os.mkdir, names(count))
    yield "list each", each(os.listdir, names(count))
    yield "rename each", each(lambda name: os.rename(name, f"{name}~"), names(count))
    yield "remove each", each(lambda name: os.rmdir(f"{name}~"), names(count))


def entries(count):
    yield "look for missing names", each(os.path.exists, names(count))
    each(lambda name: os.close(create(name)), names(count))
    os.listdir()
    yield "rename in a directory that was listed", each(lambda name: os.rename(name, f"{name}~"), names(count))
    os.listdir()
    yield "remove from it", each(lambda name: os.unlink(f"{name}~"), names(count))


GROUPS = {group.__name__: group for group in [open_files, opens, locks, waiters, links, ranges, directories, entries]}

if __name__ == "__main__":
    group, place, many = sys.argv[1:]
    allow_descriptors()
    os.makedirs(place)
    os.chdir(place)
    print(json.dumps(dict(GROUPS[group](int(many)))))
