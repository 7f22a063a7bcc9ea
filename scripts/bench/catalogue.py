"""What is measured: every workload by its key, in the order of the tables, and the goals."""
from typing import NamedTuple


class Workload(NamedTuple):
    group: str
    title: str
    unit: str
    # Whose native figure it is compared with: where only the client's caches are empty, a local file system is at its best.
    reference: str

    @property
    def is_rate(self):
        """More is better."""
        return self.unit != "s"


def _list(text):
    found = {}
    for line in text.strip().splitlines():
        key, group, unit, reference, title = line.split(None, 4)
        found[key] = Workload(group, title, unit, key if reference == "-" else reference)
    return found


# key, group, unit, reference, title
WORKLOADS = _list("""
write            io     MB/s -         sequential write in blocks of 1 MiB, then fsync
read-cold        io     MB/s -         sequential read, cold
read-fresh       io     MB/s read-warm sequential read, client cold
read-warm        io     MB/s -         sequential read, warm
random-cold      rand   op/s -         random read of 4 KiB, cold
random-fresh     rand   op/s random-warm random read of 4 KiB, client cold
random-warm      rand   op/s -         random read of 4 KiB, warm
random16-cold    rand   op/s -         random read of 4 KiB by 16 threads, cold
random16-fresh   rand   op/s random16-warm random read of 4 KiB by 16 threads, client cold
random16-warm    rand   op/s -         random read of 4 KiB by 16 threads, warm
overwrite        rand   op/s -         random write of 4 KiB, one fsync at the end
overwrite16      rand   op/s -         random write of 4 KiB by 16 threads, one fsync at the end
overwrite-synced rand   op/s -         random write of 4 KiB, fsync after each
create           meta   op/s -         create files of 4 KiB
create8          meta   op/s -         create files of 4 KiB by 8 threads
create-synced    meta   op/s -         create files of 4 KiB, fsync each
stat-cold        meta   op/s -         stat, cold
stat-fresh       meta   op/s stat-warm stat, client cold
stat-warm        meta   op/s -         stat, warm
ls-cold          meta   s    -         ls -l of the directory, cold
ls-fresh         meta   s    ls-warm   ls -l of the directory, client cold
ls-warm          meta   s    -         ls -l of the directory, warm
open-cold        meta   op/s -         open, read, close files of 4 KiB, cold
open-fresh       meta   op/s open-warm open, read, close files of 4 KiB, client cold
open-warm        meta   op/s -         open, read, close files of 4 KiB, warm
rename           meta   op/s -         rename files
unlink           meta   op/s -         delete files
untar            tree   s    -         tar x of a source tree
cat-cold         tree   s    -         find and cat all its files, cold
cat-warm         tree   s    -         find and cat all its files, warm
du-cold          tree   s    -         du, cold
du-warm          tree   s    -         du, warm
rm               tree   s    -         rm -rf
clone            git    s    -         git clone
status-cold      git    s    -         git status, cold
status-warm      git    s    -         git status, warm
sqlite           sqlite op/s -         sqlite, transactions of one row, rollback journal
sqlite-wal       sqlite op/s -         sqlite, transactions of one row, write-ahead log
make             build  s    -         make -j2 of 60 C files
make-again       build  s    -         make with nothing to do
exec-cold        exec   s    -         run a program of 64 MiB that reads all its pages, cold
exec-warm        exec   s    -         run it again, warm
map-fresh        exec   MB/s map-warm  read a mapping of 64 MiB in order, client cold
map-random-fresh exec   MB/s map-warm  read a mapping of 64 MiB at random, client cold
map-warm         exec   MB/s -         read a mapping of 64 MiB in order, warm
dbench           dbench MB/s -         dbench with 4 clients
""")

GROUPS = list(dict.fromkeys(workload.group for workload in WORKLOADS.values()))

# Times slower than native at most, geometric mean; None is the mean of all workloads.
GOALS = {
    "remote": {"io": 2.5, "rand": 5, "meta": 5, "tree": 3, "git": 2.5, "sqlite": 2, "build": 1.1, "exec": 8, None: 4.0},
    "dfsa": {"io": 1.1, "rand": 1.2, "meta": 2.5, "tree": 2.5, "git": 2, "sqlite": 1.3, "build": 1.05, "exec": 1.2, None: 1.8},
}

# Workloads whose every megabyte crosses the wire in sequence, and the share of the bare wire's speed that they are to reach.
STREAMS, STREAM_GOAL = ["write", "read-cold", "read-fresh"], 0.75

# Workloads of data, and a warm stat; and how many times slower than native each may be on a node's own files.
NATIVE_ROWS, NATIVE_GOAL = [key for key, workload in WORKLOADS.items() if workload.group in ["io", "rand", "exec"] or key == "stat-warm"], 1.2

# How many times its bound a workload may take.
BOUND_GOAL = 1.5

# Microseconds for one operation of a remote mount at most.
OPERATION_GOALS = {"stat-fresh": 40, "random-fresh": 80, "open-fresh": 110, "create": 150}
