"""Tables of what was measured, and docs/BENCHMARKS.md."""
import os
import platform
import subprocess
from pathlib import Path
from statistics import median

import bounds
from catalogue import BOUND_GOAL, GOALS, NATIVE_GOAL, NATIVE_ROWS, OPERATION_GOALS, STREAM_GOAL, STREAMS, WORKLOADS
from ratios import REFERENCE, Figures

# Of these a fsync reaches no disk, so that what they take for one says nothing.
SYNCS_NOTHING, SYNCED = ["moosefs"], ["write", "overwrite", "overwrite16", "overwrite-synced", "create-synced", "sqlite", "sqlite-wal"]
OWN = ["dfsa", "remote", "remote-later", "remote-plain"]
# Shown beside the others, but no network file system.
WITHOUT_NETWORK = "fuse"
# Bytes taken out of memory from which on a warm figure is in doubt: a quarter of the smallest large file.
COOLED = 16 << 20


def factor(value):
    return "-" if value is None else f"{value:.2f}" if value < 10 else f"{value:.0f}"


def amount(workload, seconds):
    """A time for one operation as people read it."""
    if not seconds:
        return "-"
    return f"{1 / seconds:,.0f} MB/s" if workload.unit == "MB/s" else f"{seconds * 1e6:,.1f} µs" if workload.unit == "op/s" else f"{seconds:.3f} s"


def table(head, rows):
    yield f"| {' | '.join(head)} |"
    yield f"|---|{'--:|' * (len(head) - 1)}"
    yield from (f"| {' | '.join(row)} |" for row in rows)
    yield ""


def ratio_table(figures, by):
    others = [label for label in figures.samples if label != REFERENCE]
    rows = []
    for key in figures.keys:
        workload = WORKLOADS[key]
        native = amount(workload, figures.seconds(REFERENCE, workload.reference, by))
        rows.append([workload.title, native, *(factor(figures.slower(label, key, by)) for label in others)])
    for group in [*figures.groups(), None]:
        rows.append([f"**mean, {group or 'all'}**", "", *(f"**{factor(figures.mean(label, group, by))}**" for label in others)])
    return table(["workload", REFERENCE, *others], rows)


def processor_table(figures):
    """Microseconds of client and server; milliseconds where there is but one operation."""
    def cell(label, key):
        spent = figures.processor(label, key)
        return "-" if not spent else " + ".join(f"{part * (1e6 if WORKLOADS[key].is_rate else 1e3):,.0f}" for part in spent)
    rows = [[WORKLOADS[key].title, "µs" if WORKLOADS[key].is_rate else "ms", *(cell(label, key) for label in figures.samples)] for key in figures.keys]
    return table(["workload", "", *figures.samples], rows)


def message_table(figures):
    own = [label for label in OWN if label in figures.samples and (label != "remote-plain" or "remote" not in figures.samples)]
    def count(number):
        return f"{number:,.0f}" if number >= 10 or number == round(number) else f"{number:.2f}"
    def cells(label, key):
        sent = figures.messages(label, key)
        if sent is None:
            return ["-", "-"]
        asked = sent.pop("kernel", 0)
        kinds = sorted((kind for kind in sent if sent[kind] >= 0.05), key=lambda kind: -sent[kind])
        most = f" ({', '.join(kinds)})" if kinds else ""
        return [f"{count(sum(sent.values()))}{most}", count(asked)]
    rows = [[WORKLOADS[key].title, *(cell for label in own for cell in cells(label, key))] for key in figures.keys]
    return table(["workload", *(title for label in own for title in [f"{label}: messages", "requests of the kernel"])], rows)


def tables(found):
    """What a developer looks at after a change."""
    figures = Figures(found)
    lines = [*ratio_table(figures, min), "Processor time of one operation, client + server:", "", *processor_table(figures),
        "Messages and requests of one operation:", "", *message_table(figures)]
    return "\n".join(lines + [f"{label}: {failure}" for label, failures in found["failures"].items() for failure in failures])


def goal_table(figures):
    """The goals beside what is reached, and by whom else."""
    peers = [label for label in figures.samples if label not in [REFERENCE, *OWN]]
    rows = []
    for group in [*(group for group in figures.groups() if group in GOALS["remote"]), None]:
        cells = []
        for label in ["remote", "dfsa"]:
            mean, goal = figures.mean(label, group), GOALS[label][group]
            cells += [factor(mean), f"{goal:g}", "-" if mean is None else "yes" if mean <= goal else "no"]
        rows.append([group or "all", *cells, *(factor(figures.mean(label, group)) for label in peers)])
    return table(["group", "remote", "goal", "reached", "dfsa", "goal", "reached", *peers], rows)


def runs_lines(figures):
    """Whether the machine was the same all the time."""
    def cell(run, label):
        return f"{factor(run.mean(label))} ({run.stolen(label):.0%})" if label in run.samples else "-"
    rows = [[str(number), *(cell(run, label) for label in figures.samples)] for number, run in enumerate(figures.apart(), 1)]
    return ["## Run by run", "", "The mean of all workloads, where a file system had the time for all. The programs are the same in each run: where runs differ much, "
        "medians below that rest on different runs do not compare. In brackets is steal time: how much of the processor time that a virtual machine wanted its host did not give.", "",
        *table(["run", *figures.samples], rows)]


def operation_table(figures):
    rows = []
    for key, goal in OPERATION_GOALS.items():
        seconds = figures.seconds("remote", key)
        if seconds:
            rows.append([WORKLOADS[key].title, f"{seconds * 1e6:,.0f} µs", f"{goal} µs", "yes" if seconds * 1e6 <= goal else "no"])
    return table(["one operation, remote", "median", "goal", "reached"], rows)


def unlike_native(figures):
    """Workloads in which a node's own files should be as fast as without mfs, and are not."""
    for key in NATIVE_ROWS:
        if (own := figures.slower("dfsa", key)) and own > NATIVE_GOAL:
            yield f"* {WORKLOADS[key].title}: {factor(own)}"


def ahead(figures):
    """Workloads in which another network file system is faster than a remote mount, and how fast."""
    peers = [label for label in figures.samples if label not in [REFERENCE, WITHOUT_NETWORK, *OWN]]
    for key in figures.keys:
        own = figures.slower("remote", key)
        others = {label: figures.slower(label, key) for label in peers if not (label in SYNCS_NOTHING and key in SYNCED)}
        def mark(label):
            is_repeated = min(len(figures.of(one, key)) for one in [label, "remote"]) > 1
            return "**" if is_repeated and figures.seconds(label, key, max) < figures.seconds("remote", key, min) else ""
        faster = [f"{mark(label)}{label} {factor(other)}{mark(label)}" for label, other in others.items() if own and other and other < own]
        if faster:
            yield f"* {WORKLOADS[key].title}: {factor(own)}; {', '.join(faster)}"


def cooled(found, keys):
    """Warm workloads around which the kernel emptied caches by itself. They count like all others."""
    lines = []
    for key in (key for key in keys if key.endswith("-warm")):
        # The measurement before it is what has warmed them.
        lost_around = lambda samples: [before["reclaimed"] + sample["reclaimed"] for before, sample in zip(samples, samples[1:]) if sample["key"] == key]
        most = {label: max(lost_around(samples), default=0) for label, samples in found["samples"].items()}
        if lost := [f"{label} {size >> 20:,} MiB" for label, size in most.items() if size >= COOLED]:
            lines.append(f"* {WORKLOADS[key].title}: {', '.join(lost)}")
    return lines and ["## What may not have been warm", "", "During these measurements and those before them, which fill the caches, the kernel took so much of any files out of memory (`pgsteal_file` in /proc/vmstat):", "", *lines, ""]


def machine():
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 1e9
    models = [line.partition(":")[2].strip() for line in Path("/proc/cpuinfo").read_text().splitlines() if line.startswith("model name")]
    return f"{os.cpu_count()} processors ({models[0] if models else platform.machine()}), {memory:.0f} GB of memory, Linux {platform.release().split('-')[0]}"


def stream_table(figures):
    def cells(label, wire, key):
        seconds = figures.seconds(label, key)
        share = seconds and 1 / seconds / figures.prices[wire]
        return [f"{share:.0%}", "yes" if share >= STREAM_GOAL else "no"] if share else ["-", "-"]
    rows = [[WORKLOADS[key].title, *cells("remote", "tls", key), *cells("remote-plain", "tcp", key)] for key in STREAMS]
    return table(["stream", "remote, of TLS", f"{STREAM_GOAL:.0%} reached", "remote-plain, of TCP", f"{STREAM_GOAL:.0%} reached"], rows)


def bound_table(figures):
    """Workloads whose messages and requests alone take longer than the local file system does."""
    def cells(label, key):
        bound, native = figures.bound(label, key), figures.seconds(REFERENCE, WORKLOADS[key].reference)
        if not native or bound <= native:
            return ["-"] * 3
        times = figures.seconds(label, key) / bound
        return [factor(bound / native), factor(times), "yes" if times <= BOUND_GOAL else "no"]
    own = ["remote", "dfsa"]
    # Megabytes are bounded by the wire.
    rows = [[WORKLOADS[key].title, *(cell for label in own for cell in cells(label, key))] for key in figures.keys if WORKLOADS[key].unit != "MB/s"]
    head = [title for label in own for title in [f"{label}: bound, times native", "times the bound", f"within {BOUND_GOAL:g}"]]
    return table(["workload", *head], [row for row in rows if set(row[1:]) != {"-"}])


def bounds_lines(figures, samples):
    if not samples:
        return []
    return ["## What the machine takes for it", "", bounds.sentence(samples), "", *stream_table(figures),
        "The bound of a workload is its messages and requests (see Messages) at those prices, one after the other: it leaves out the work on the files, and where they overlap it is too high. "
        "These are the workloads in which it is more than the local file system takes:", "", *bound_table(figures)]


def write(found):
    figures = Figures(found)
    once = figures.runs() == "1"
    behind = list(ahead(figures)) or ["None."]
    missing = [f"* {label}: {reason}" for label, reason in found["missing"].items()]
    failed = [f"* {label}, {failure}" for label, failures in found["failures"].items() for failure in dict.fromkeys(failures)]
    lines = ["# How fast files are", "",
        f"Written by `scripts/bench-files` (part of `make bench`), as it came out: {found['origin']}, on {found['date']}; {found['machine']}; "
        f"load {found['loads'][0]:.1f} at the beginning, {found['loads'][1]:.1f} at the end; each figure rests on {'one run' if once else f'{figures.runs()} runs'}, in which all file systems take turns.", "",
        "All have their files in ext4 in memory (`noatime`), which for the local and the other file systems is one that mfsd does not watch; server and client are two nodes of a laboratory on this machine. "
        "Times are relative to the local file system in the same run: 1 is as fast, "
        "2 takes twice as long. *Cold* is without any caches, *client cold* with a client that was just mounted and a server that remembers; what it is compared with is the local file system at its warmest.", "",
        *(f"* **{label}**: {title}" for label, title in found["columns"].items()), "",
        *(["Not measured:", "", *missing, ""] if missing else []),
        *([] if once else runs_lines(figures)),
        "## Goals", "", *goal_table(figures), *operation_table(figures),
        "Rows in which another network file system is faster than a remote mount; in bold if even the slowest of its runs is faster than the mount's best:", "", *behind, "",
        *([f"Of the {len(NATIVE_ROWS)} rows of data and of a warm stat, those in which dfsa is above its goal of {NATIVE_GOAL:g}:", "", *(list(unlike_native(figures)) or ["None."]), ""]
            if figures.mean("dfsa") else []),
        *bounds_lines(figures, found["bounds"]),
        "## Times slower than the local file system, median", "", *ratio_table(figures, median),
        *([] if once else ["## The same, best run against best run", "", "What else runs on the machine matters less here.", "", *ratio_table(figures, min)]),
        *cooled(found, figures.keys),
        "## Processor time of one operation", "", "Client + server, with the program that does the work; the run that took least.", "", *processor_table(figures),
        "## Messages", "", "What a mount sends to nodes, and what the kernel asks of it, for one operation (a megabyte; all of it where the unit is seconds).", "", *message_table(figures),
        *(["## What failed", "", *failed, ""] if failed else [])]
    Path("docs/BENCHMARKS.md").write_text("\n".join(lines))


def origin(programs):
    """How the programs were built and from what, as far as that is known."""
    if programs:
        written = programs / "origin"
        return written.read_text().strip() if written.exists() else "programs of unknown origin"
    said = subprocess.run(["git", "-c", "safe.directory=*", "describe", "--always", "--dirty"], cwd=Path(__file__).parent, stdout=subprocess.PIPE, text=True).stdout.strip()
    return f"a release build of commit {said or 'unknown'}"
