"""Samples of memory, disk space and open files, and the check that they level off."""

import contextlib
import http.client
import os
import statistics
import threading
import time
from collections.abc import Sequence
from typing import NamedTuple

from ..backlog.usage import disk_mb, memory_mb
from ..brokers import Dunlin
from ..processes import process_tree
from ..report import Table, print_table
from .progress import Progress

PERIODS = 15
MIN_PERIOD_SECONDS = 20
SAMPLE_SECONDS = 5
SCRAPE_SECONDS = 15
MIB_PER_MB = 1e6 / 2**20


class Tolerance(NamedTuple):
    """Allowed growth: a share of the earlier level, plus an amount in the unit of the figure."""

    share: float
    amount: float


# The figures of a sample, with the tolerance of the node that is never restarted, and of the others.
FIGURES = {
    "memory, MiB": (Tolerance(0.05, 4), Tolerance(0.25, 16)),
    "disk, MiB": (Tolerance(0.1, 16), Tolerance(0.1, 16)),
    "open files": (Tolerance(0.1, 8), Tolerance(0.1, 8)),
}


class Sample(NamedTuple):
    """Seconds since the start of the run, and the FIGURES of one node."""

    at: float
    figures: Sequence[float]


class Monitor:
    """Samples the nodes, of which the first is never restarted."""

    def __init__(self, nodes: list[Dunlin], remote: Dunlin, progress: Progress, seconds: float) -> None:
        self.nodes = nodes
        self.remote = remote
        self.progress = progress
        self.seconds = seconds
        self.start = time.monotonic()
        self.samples: dict[str, list[Sample]] = {it.name: [] for it in nodes}
        # Percentage of `limits.disk` that each node used at its latest scrape.
        self.budget_used = {it.name: "-" for it in nodes}

    def scrape_until(self, is_stopped: threading.Event) -> None:
        self.progress.expect(*(f"scrapes: {it.name}" for it in self.nodes))
        while True:
            for node in self.nodes:
                with contextlib.suppress(OSError, http.client.HTTPException):
                    used = sum(node.metric("backlog_bytes"))
                    limit = sum(node.metric("backlog_limit_bytes"))
                    self.budget_used[node.name] = f"{100 * used / limit:.0f}" if limit else "-"
                    self.progress.count(f"scrapes: {node.name}")
            if is_stopped.wait(SCRAPE_SECONDS):
                return

    def sample_until(self, is_stopped: threading.Event) -> None:
        """Takes samples, and prints a row for each period."""
        table = Table(">6", *[">16"] * (len(FIGURES) + 1), ">6", ">9", gap="  ")
        table.print("minute", *FIGURES, "limits.disk, %", "CPU, %", "events/s")
        period = max(self.seconds / PERIODS, MIN_PERIOD_SECONDS)
        begin = 0.0
        cpu_before = self.cpu_seconds()
        events_before = 0
        is_last = False
        while not is_last:
            is_last = is_stopped.wait(SAMPLE_SECONDS)
            self.sample()
            now = time.monotonic() - self.start
            is_due = now // period > begin // period
            if not is_due and not (is_last and now - begin > period / 2):
                continue
            cpu = self.cpu_seconds()
            events = self.progress.counts().total()
            cells = [self.cell(figure, begin, now) for figure in range(len(FIGURES))]
            cells.append(" ".join(f"{it:>4}" for it in self.budget_used.values()))
            rates = (100 * (cpu - cpu_before), events - events_before)
            table.print(f"{now / 60:.1f}", *cells, *(f"{it / (now - begin):.0f}" for it in rates))
            begin = now
            cpu_before = cpu
            events_before = events

    def sample(self) -> None:
        for node in self.nodes:
            # A process or a directory can vanish during a sample.
            with contextlib.suppress(OSError):
                files = sum(len(os.listdir(f"/proc/{pid}/fd")) for pid in process_tree(node.child.pid))
                memory = memory_mb(node, "RssAnon") + memory_mb(node, "RssShmem")
                figures = (memory * MIB_PER_MB, disk_mb(node) * MIB_PER_MB, files)
                if all(figures):
                    self.samples[node.name].append(Sample(time.monotonic() - self.start, figures))

    def cpu_seconds(self) -> float:
        """Returns the CPU time of this script, its finished children, and the running brokers."""
        return sum(os.times()[:4]) + sum(it.cpu_seconds() for it in (*self.nodes, self.remote))

    def median(self, node: Dunlin, figure: int, begin: float, end: float) -> float | None:
        values = [it.figures[figure] for it in self.samples[node.name] if begin < it.at <= end]
        return statistics.median(values) if values else None

    def cell(self, figure: int, begin: float, end: float) -> str:
        medians = (self.median(node, figure, begin, end) for node in self.nodes)
        return " ".join(f"{whole(it):>4}" for it in medians)

    def judge(self) -> list[str]:
        """Prints the medians of each third, and returns the figures that have not levelled off."""
        rows = [("figure", "node", "first third", "middle third", "last third", "allowed", "maximum")]
        problems = []
        third = self.seconds / 3
        for figure, (name, (steady, restarted)) in enumerate(FIGURES.items()):
            for node in self.nodes:
                first, middle, last = (self.median(node, figure, it * third, (it + 1) * third) for it in range(3))
                if middle is None or last is None:
                    problems.append(f"{name} of {node.name}: too few samples")
                    continue
                tolerance = steady if node is self.nodes[0] else restarted
                allowed = middle * (1 + tolerance.share) + tolerance.amount
                peak = max(it.figures[figure] for it in self.samples[node.name])
                rows.append((name, node.name, whole(first), whole(middle), whole(last), whole(allowed), whole(peak)))
                if last > allowed:
                    problems.append(f"{name} of {node.name} rose from {middle:.1f} to {last:.1f}, above {allowed:.1f}")
        print_table(rows)
        return problems


def whole(value: float | None) -> str:
    return "-" if value is None else f"{value:.0f}"
