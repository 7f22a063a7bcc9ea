"""Where it all happens: stores in memory, and laboratories whose nodes have their files there.

A store is mounted in this process's own mount namespace and has no name elsewhere, and a laboratory goes with the process that made it. So nothing is
left behind, however this process ends."""
import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import NamedTuple

from apart import STORE

HERE = Path(__file__).resolve().parent
GIGABYTES = 10
# mfs frees what is removed at once; the servers of other file systems take their time.
OWN_GIGABYTES = 2
# For the caches of clients and servers.
SPARE_GIGABYTES = 6
# The laboratory of the local file system and of other network file systems, whose /mfs nobody uses.
WITHOUT_MFS = "others"
# After so long a file system answers nothing any more.
GROUP_SECONDS = 900
MOUNT_AGAIN = "umount /mfs && mount /mfs"
LINK = "megabits a second / milliseconds of a round trip / percent of packets lost"


class Column(NamedTuple):
    """A file system under test."""
    label: str
    title: str
    lab: "Lab"
    node: str
    path: str
    # Shell that empties the client's caches by mounting anew.
    remount: str = ""

    @property
    def is_mfs(self):
        return self.remount == MOUNT_AGAIN


def link(word):
    """As an argument names it."""
    try:
        megabits, milliseconds, lost = map(float, word.split("/"))
        if 0.1 <= megabits <= 1e5 and 0 <= milliseconds <= 1000 and 0 <= lost <= 50:
            return megabits, milliseconds, lost
    except ValueError:
        pass
    raise argparse.ArgumentTypeError("a link has 0.1 to 100000 megabits, up to 1000 milliseconds and up to 50 percent, as in 100/20/0")


def make_store(place, touched=False, gigabytes=GIGABYTES, files=None):
    """An ext4 in memory: journal and all, but no disk whose moods would hide what software costs. `touched` writes to all of it once: memory that
    a virtual machine has never used is slow, and who writes first would pay for it."""
    place.mkdir(parents=True, exist_ok=True)
    image = f"/dev/shm/mfs-bench-{os.getpid()}"
    try:
        with open(image, "wb") as file:
            for _ in range(gigabytes << 10 if touched else 0):
                file.write(bytes(1 << 20))
            file.truncate(gigabytes << 30)
        # Discarding would give the memory back.
        subprocess.run(["mkfs.ext4", "-q", "-F", *(["-N", str(files)] if files else []), "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0", image], check=True)
        subprocess.run(["mount", "-o", "loop,noatime", image, place], check=True)
    finally:
        os.unlink(image)


def make_labs(programs, wanted, touched, files=None):
    """Laboratories by name, from their options. Each has a store of its own: mfsd hears of every change of a file system whose files a mount remembers
    (fanotify(7)), which takes time from whoever else works there."""
    sizes = {name: GIGABYTES if name == WITHOUT_MFS else OWN_GIGABYTES for name in wanted}
    available = int(re.search(r"MemAvailable:\s*(\d+)", Path("/proc/meminfo").read_text())[1]) << 10
    # /dev/shm usually takes half of the memory at most.
    room = min(available - (SPARE_GIGABYTES << 30), shutil.disk_usage("/dev/shm").free)
    touched = touched and room > sum(sizes.values()) << 30
    for name, gigabytes in sizes.items():
        make_store(STORE / name, touched, gigabytes, files)
    return {name: Lab(programs, STORE / name, name, *options) for name, options in wanted.items()}


class Lab:
    """Node n1 serves, n2 and more are clients."""

    def __init__(self, programs, store, name, *options, nodes=2):
        self.programs, self.store, self.name = programs, store, f"bench-{os.getpid()}-{name}"
        self.run("up", "--nodes", str(nodes), "--with-pid", str(os.getpid()), *options)
        # As a server's disks are. Of one that may be unmounted at any time mfs remembers contents for ten seconds only.
        self.on("n1", "sh", "-c", "echo 'none /data none noauto,x-mfs.hold 0 0' >>/etc/fstab")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.run("down")

    def command(self, verb, *words):
        return [f"{self.programs}/mfs", "lab", "--state", str(self.store), verb, "--name", self.name, *words]

    def run(self, verb, *words, **more):
        done = subprocess.run(self.command(verb, *words), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, **more)
        if done.returncode:
            raise RuntimeError(f"{' '.join(words)}: {done.stderr.strip()[-500:]}")
        return done.stdout

    def on(self, node, *words, **more):
        return self.run("exec", node, "--", *words, **more)

    def requests(self, node):
        """How many its mount has sent."""
        return sum(json.loads(self.on(node, "mfs", "stats", "--json"))["mounts"][0]["metrics"].get("mfs_client_requests_sent_total", {}).values())

    def timed(self, node, directory, line):
        """The milliseconds and requests that a line of shell takes."""
        before = self.requests(node)
        began, ended = self.on(node, "sh", "-ec", f"cd {directory}; date +%s%N; {line} >/dev/null; date +%s%N", timeout=300).split()
        return (int(ended) - int(began)) / 1e6, self.requests(node) - before

    def with_devices(self, node, line):
        """Runs a line of shell in a node, which meanwhile has the machine's loop devices."""
        self.on(node, "sh", "-ec", f"""mkdir -p /run/devices; mount -t devtmpfs none /run/devices; mount --bind /run/devices /dev
            {line}; umount /dev /run/devices""")

    def set_link(self, figures):
        """Of n2, once."""
        self.on("n2", sys.executable, str(HERE / "link.py"), *map(str, figures))

    def meters(self, *nodes):
        """Files that tell the processor time of nodes, where the machine has control groups of version 2."""
        mounts = [line.split() for line in Path("/proc/self/mounts").read_text().splitlines()]
        roots = [Path(words[1]) for words in mounts if words[2] == "cgroup2"]
        return [file for root in roots for node in nodes for file in root.glob(f"mfs-lab-*-{self.name}/{node}/cpu.stat")]


class Worker:
    """Runs the workloads of a column, in its node."""

    def __init__(self, column, inputs, quick):
        # Opened here: a node sees no group but its own. Client first, then server.
        meters = [os.open(file, os.O_RDONLY) for file in column.lab.meters(*dict.fromkeys([column.node, "n1"]))]
        for meter in meters:
            os.set_inheritable(meter, True)
        settings = {"path": column.path, "store": "/data", "remount": column.remount, "counts": column.is_mfs, "quick": quick,
            "inputs": str(inputs), "meters": meters}
        words = column.lab.command("exec", column.node, "--", sys.executable, str(HERE / "worker.py"), json.dumps(settings))
        self.child = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, pass_fds=meters)
        for meter in meters:
            os.close(meter)
        if "ready" not in self.hear():
            raise RuntimeError(f"no workload can run on {column.label}")

    def hear(self):
        line = self.child.stdout.readline()
        if not line:
            raise RuntimeError("a worker has ended")
        return json.loads(line)

    def play(self, group):
        """Runs a group once: its samples, what failed, and how long it took in all."""
        samples, failures = [], []
        watch = threading.Timer(GROUP_SECONDS, self.child.kill)
        watch.start()
        try:
            self.child.stdin.write(f"{group}\n")
            self.child.stdin.flush()
            while "seconds" not in (heard := self.hear()):
                samples += [heard["sample"]] if "sample" in heard else []
                failures += [heard["failure"]] if "failure" in heard else []
            return samples, failures, heard["seconds"]
        finally:
            watch.cancel()


# Remote mounts in clusters of other settings: what they are, and how such a laboratory is made.
OTHER_LABS = {
    "remote-later": ["mfs, another node's files, which are used through /mfs alone (`local = \"mfs-only\"`), TLS", "--mfs-only"],
    "remote-plain": ["mfs, another node's files, not encrypted", "--transport", "plaintext"],
}


def own_columns(labs):
    """The local file system, and mfs."""
    return [Column("native", "the local file system (ext4)", labs[WITHOUT_MFS], "n1", "/data/native"), *mfs_columns(labs)]


def mfs_columns(labs):
    """mfs in all the ways for which there is a laboratory."""
    lab = labs["tls"]
    columns = [
        Column("dfsa", "mfs, the node's own files", lab, "n1", "/mfs/n1/data/dfsa", MOUNT_AGAIN),
        Column("remote", "mfs, another node's files, TLS", lab, "n2", "/mfs/n1/data/remote", MOUNT_AGAIN),
    ]
    return columns + [Column(label, title, labs[label], "n2", "/mfs/n1/data/remote", MOUNT_AGAIN) for label, (title, *_) in OTHER_LABS.items() if label in labs]


def patience(test, seconds=20):
    """Waits until `test` is true; whether it came to be."""
    end = time.monotonic() + seconds
    while not test():
        if time.monotonic() > end:
            return False
        time.sleep(0.1)
    return True
