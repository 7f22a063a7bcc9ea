"""A directory under test, as the workloads see it: its caches, and what is measured in it."""
import json
import mmap
import os
import signal
import subprocess
import time
from contextlib import contextmanager, suppress

BRIEF_TIMES = 10
# Bytes that the largest workload takes, at its client and at its server.
NEEDED = 5 << 29
# madvise(2), since Linux 5.14.
MADV_POPULATE_WRITE = 23


class Failed(Exception):
    """A workload that does not work there, or takes too long."""


def run(command, patience=60, **more):
    """Runs a list of words or a line of shell; what it said. All that it started ends after `patience` seconds."""
    child = subprocess.Popen(command, shell=isinstance(command, str), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
        stderr=subprocess.PIPE, text=True, errors="replace", start_new_session=True, **more)
    try:
        said, complained = child.communicate(timeout=patience)
    except subprocess.TimeoutExpired:
        os.killpg(child.pid, signal.SIGKILL)
        child.communicate()
        raise Failed(f"not done after {patience:g} s") from None
    if child.returncode:
        raise Failed(f"{command if isinstance(command, str) else ' '.join(command)}: {complained.strip()[-200:] or child.returncode}")
    return said


def processor_seconds(meter):
    """That a node has used; `meter` is the descriptor of its cpu.stat."""
    return int(os.pread(meter, 100, 0).split()[1]) / 1e6


def reclaimed_bytes():
    """Of files, that the kernel has taken out of memory of its own accord since it started; drop_caches does not count."""
    with open("/proc/vmstat") as counters:
        return sum(int(line.split()[1]) for line in counters if line.startswith("pgsteal_file ")) * os.sysconf("SC_PAGE_SIZE")


def processor_ticks():
    """Of all processors: those that the host of a virtual machine has stolen from it, and those that it has used (proc_stat(5))."""
    with open("/proc/stat") as counters:
        user, nice, system, _idle, _waiting, interrupts, soft_interrupts, stolen = map(int, counters.readline().split()[1:9])
    return stolen, user + nice + system + interrupts + soft_interrupts


def messages_of(stats):
    """From what `mfs stats --json` says: messages of the mount by operation, and under "kernel" what the kernel asked of it."""
    found = next(mount["metrics"] for mount in json.loads(stats)["mounts"] if mount["mountpoint"] == "/mfs")
    return {**found.get("mfs_client_requests_sent_total", {}), "kernel": found["mfs_mount_requests_total"]}


class Place:
    """Where the workloads run, and what they cost there."""

    def __init__(self, path, store, remount, counts, quick, inputs, meters, tell):
        # `meters` tell the processor time of client and server, with the workload itself.
        self.path, self.store, self.remount, self.counts = path, store, remount, counts
        self.quick, self.inputs, self.meters, self.tell = quick, inputs, meters, tell
        self.work = f"{path}/work"
        self.reclaimed = reclaimed_bytes()

    # --- caches ---

    def touch_memory(self):
        """A virtual machine may give its host what was free for two seconds (free page reporting), and who uses that next waits for each
        page: the first after a pause wrote at a third of the speed of the second. Not in a quick run, whose files are small."""
        if not self.quick:
            free = os.sysconf("SC_AVPHYS_PAGES") * mmap.PAGESIZE
            # The first time may take so long that the next report is due when it ends.
            for _ in range(2):
                with mmap.mmap(-1, min(NEEDED, free // 2), flags=mmap.MAP_PRIVATE) as memory:
                    # It is whole huge pages that are given away, and that large files get. A kernel may have none.
                    with suppress(OSError):
                        memory.madvise(mmap.MADV_HUGEPAGE)
                    memory.madvise(MADV_POPULATE_WRITE)

    def cool_client(self):
        """Empties the client's caches; the server keeps its own. False where there is no client."""
        if not self.remount:
            return False
        run(self.remount)
        self.touch_memory()
        # What comes next must not pay for the connection.
        os.stat(self.path)
        return True

    def cool_all(self):
        """Empties all caches. Not in a quick run, which is False: the whole machine loses its own, and others may need them."""
        if self.quick:
            return False
        if self.remount:
            run(self.remount)
        run(["sync", "-f", self.store], 180)
        with open("/proc/sys/vm/drop_caches", "w") as caches:
            caches.write("3")
        self.touch_memory()
        if self.remount:
            os.stat(self.path)
        return True

    # --- measuring ---

    @contextmanager
    def measured(self, key):
        """Takes the time and the costs of what is done meanwhile. `sample["done"]`, the operations, may be set, and with
        it `seconds`, if something in it took them better."""
        sample = {"key": key, "done": 1}
        counters, ticks = self._counters(), processor_ticks()
        meters, began = [processor_seconds(meter) for meter in self.meters], time.monotonic()
        yield sample
        sample.setdefault("seconds", time.monotonic() - began)
        sample["processor"] = [processor_seconds(meter) - before for meter, before in zip(self.meters, meters)]
        sample["stolen"], sample["used"] = (now - before for now, before in zip(processor_ticks(), ticks))
        after = self._counters()
        sample["messages"] = {name: after[name] - counters.get(name, 0) for name in after} if self.counts else None
        # Since the end of the measurement before: what was read then may have gone in between.
        before, self.reclaimed = self.reclaimed, reclaimed_bytes()
        sample["reclaimed"] = self.reclaimed - before
        self.tell(sample)

    def timed(self, key, command, patience, **more):
        with self.measured(key):
            return run(command, patience, **more)

    def brief(self, key, command):
        """What is warm and over within milliseconds, several times: one time says more of the machine than of the file system."""
        with self.measured(key) as sample:
            for _ in range(BRIEF_TIMES):
                run(command, 20)
            sample["done"] = BRIEF_TIMES

    def loop(self, key, operation, directory, files, seconds, threads=1, times=1):
        """One operation on each of so many files of 4 KiB; how many it managed."""
        with self.measured(key) as sample:
            command = [f"{self.inputs}/loops", operation, directory, str(files), "4096", str(threads), str(seconds)]
            said = [json.loads(run(command, seconds + 20)) for _ in range(times)]
            sample.update({name: sum(one[name] for one in said) for name in ["done", "seconds"]})
        return sample["done"]

    def map(self, key, file, order, seconds=4, times=1):
        with self.measured(key) as sample:
            said = [json.loads(run([f"{self.inputs}/loops", "map", file, order, str(seconds)], seconds + 20)) for _ in range(times)]
            sample.update(done=sum(one["done"] for one in said) / 1e6, seconds=sum(one["seconds"] for one in said))

    def fio(self, key, file, order, size, seconds, *more):
        with self.measured(key) as sample:
            said = run(["fio", "--name=bench", f"--filename={file}", f"--rw={order}", f"--size={size}", "--ioengine=psync", "--thread", "--group_reporting",
                "--invalidate=0", "--fallocate=none", "--random_generator=tausworthe64", f"--runtime={int(seconds * 1000)}ms", "--output-format=json", *more], seconds + 40)
            job = json.loads(said[said.index("{"):])["jobs"][0]
            if job["error"]:
                raise Failed(f"fio: {os.strerror(job['error'])}")
            side = job["write" if "write" in order else "read"]
            # fio's own time has neither its start nor its end, but the last fsync.
            sample["seconds"] = max(side["runtime"], 1) / 1000
            sample["done"] = side["total_ios"] if "rand" in order else side["io_bytes"] / 1e6

    def _counters(self):
        return messages_of(run(["mfs", "stats", "--json"])) if self.counts else {}
