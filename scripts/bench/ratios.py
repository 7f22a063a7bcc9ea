"""Figures from samples: what one column took against another."""
import copy
import statistics

from bounds import medians
from catalogue import GROUPS, WORKLOADS

REFERENCE = "native"


def stolen_share(samples):
    """Of the processor time that the machine wanted during these samples, what its host did not give it: 0 to 1."""
    stolen, used = (sum(sample[kind] for sample in samples) for kind in ["stolen", "used"])
    return stolen / max(stolen + used, 1)


class Figures:
    """The samples of one run of the harness, by column and workload."""

    def __init__(self, found):
        self.prices = medians(found["bounds"])
        self.samples = {label: {} for label in found["columns"]}
        for label, samples in found["samples"].items():
            for sample in samples:
                self.samples[label].setdefault(sample["key"], []).append(sample)
        self.keys = [key for key in WORKLOADS if any(key in own for own in self.samples.values())]

    def of(self, label, key):
        return self.samples.get(label, {}).get(key, [])

    def seconds(self, label, key, by=statistics.median):
        """For one operation (or megabyte, or all of it where there is but one), median or best."""
        taken = [sample["seconds"] / sample["done"] for sample in self.of(label, key) if sample["done"]]
        return by(taken) if taken else None

    def slower(self, label, key, by=statistics.median):
        """Times slower than the local file system."""
        own, native = self.seconds(label, key, by), self.seconds(REFERENCE, WORKLOADS[key].reference, by)
        return own / native if own and native else None

    def mean(self, label, group=None, by=statistics.median):
        """Geometric mean of a group, or of all."""
        keys = [key for key in self.keys if group in (None, WORKLOADS[key].group)]
        ratios = [ratio for key in keys if (ratio := self.slower(label, key, by))]
        return statistics.geometric_mean(ratios) if ratios else None

    def processor(self, label, key):
        """Seconds of client and server for one operation, in the run that took least."""
        spent = [[part / sample["done"] for part in sample["processor"]] for sample in self.of(label, key) if sample["done"] and sample["processor"]]
        return min(spent, key=sum) if spent else None

    def messages(self, label, key):
        """Messages to nodes for one operation by their kind, and under "kernel" what the kernel asked of the mount; in the run with fewest."""
        sent = [{kind: count / sample["done"] for kind, count in sample["messages"].items() if count} for sample in self.of(label, key) if sample["done"] and sample["messages"]]
        return min(sent, key=lambda counts: sum(counts.values())) if sent else None

    def bound(self, label, key):
        """Seconds that the messages and requests of one operation take one after the other, if each is answered at once."""
        sent = self.messages(label, key) or {}
        asked = sent.pop("kernel", 0)
        return (sum(sent.values()) * self.prices["round trip"] + asked * self.prices["crossing"]) / 1e6

    def stolen(self, label):
        """The stolen share of processor time in all workloads of a column."""
        return stolen_share([sample for samples in self.samples[label].values() for sample in samples])

    def runs(self):
        """On how many a figure rests."""
        counts = {len(samples) for own in self.samples.values() for samples in own.values()} or {0}
        return " to ".join(str(count) for count in sorted({min(counts), max(counts)}))

    def apart(self):
        """The figures of each run alone. A column that has left out workloads in a run has none there: its mean would be of other rows."""
        most = max((len(samples) for own in self.samples.values() for samples in own.values()), default=0)
        for number in range(most):
            run = copy.copy(self)
            is_whole = lambda own: all(len(samples) > number for samples in own.values())
            run.samples = {label: {key: [samples[number]] for key, samples in own.items()} for label, own in self.samples.items() if is_whole(own)}
            yield run

    def groups(self):
        return [group for group in GROUPS if any(WORKLOADS[key].group == group for key in self.keys)]
