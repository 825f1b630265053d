"""The table `counts`: the work per delivery at a fixed rate, on a single broker and in a cluster."""

import argparse
import collections
import contextlib
import itertools
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass

from ..brokers import Broker, Dunlin, cluster
from ..command import RELEASE
from ..processes import HOST, TIMEOUT, Process, free_port
from ..report import Report, Table, number
from ..samples import Reports
from . import meters

# Arguments of the load generator. The rows share their brokers, so the one that leaves sessions behind is the last.
ROWS = {
    "no load": "",
    "1000 clean pairs, 2000/s": "--publishers=1000 --rate=2000",
    "50 persistent pairs, 1000/s": "--publishers=50 --rate=1000 --persistent",
}
# Fields of a run, and their names in the table. The system calls by name follow.
FIGURES = {
    "cpu_us": "CPU us",
    "wake_ups": "wake-ups",
    "datagrams": "datagrams",
    "latency_p50_us": "delivery p50 us",
    "latency_p99_us": "delivery p99 us",
    "acknowledgement_p50_us": "PUBACK p50 us",
    "acknowledgement_p99_us": "PUBACK p99 us",
    "traced_p50_us": "traced p50 us",
    "syncs": "syncs",
    "system_calls": "system calls",
}
LAYOUTS = ("single", "cluster")
# Time in seconds before each measurement. Every publisher sends a message in it.
WARM_UP = 0.75
# Time in seconds after which a new broker counts as idle.
SETTLING_TIME = 6
# Calls that are rarer in all columns get no line.
MIN_CALLS = 0.005


@dataclass(frozen=True)
class Contender:
    # Position among the columns. A binary that is given twice shows the noise of the machine.
    position: int
    program: str
    is_bare: bool = False

    def configure(self, layout: str, directory: pathlib.Path, workers: int | None) -> list[Broker]:
        """Returns nodes that are not started yet."""
        if self.is_bare:
            return bare_nodes(self.program, layout, directory)
        settings = {"workers": workers} if workers else {}
        if layout == "single":
            return [Dunlin(self.program, directory, settings)]
        return [*cluster(self.program, directory, settings)]


def run(rows: list[str], options: argparse.Namespace) -> Iterator[Report]:
    """Prints the table, and yields the runs of each row, contender and layout."""
    contenders = [Contender(position, binary) for position, binary in enumerate(options.binaries, 1)]
    if options.bare:
        contenders.append(Contender(len(contenders) + 1, options.bare, is_bare=True))
    results: dict[tuple[str, Contender, str], list[Report]] = collections.defaultdict(list)
    for attempt, layout, contender in itertools.product(range(1, options.runs + 1), LAYOUTS, contenders):
        print(f"run {attempt} of {options.runs}: {layout}, {contender.program}", file=sys.stderr)
        timed = measure(contender, layout, rows, options, is_traced=False)
        traced = {} if options.no_calls else measure(contender, layout, rows, options, is_traced=True)
        for row in rows:
            results[row, contender, layout].append(timed[row] | traced.get(row, {}))
    for contender in contenders:
        print(f"{contender.position}: {contender.program}")
    for row in rows:
        print_row(row, {it.position: [results[row, it, layout] for layout in LAYOUTS] for it in contenders})
    for (row, contender, layout), runs in results.items():
        yield {"row": row, "position": contender.position, "binary": contender.program, "layout": layout, "runs": runs}


def bare_nodes(program: str, layout: str, directory: pathlib.Path) -> list[Broker]:
    links: list[list[str]] = [[]]
    if layout == "cluster":
        ports = [str(free_port()), str(free_port())]
        links = [["--peer-port", own, "--peer", other] for own, other in itertools.permutations(ports)]
    nodes = []
    for index, link in enumerate(links):
        port = free_port()
        home = directory / f"node-{index}"
        (home / "data").mkdir(parents=True)
        nodes.append(Broker([program, str(port), *link, "--log", str(home / "data")], home, port))
    return nodes


def measure(
    contender: Contender, layout: str, rows: list[str], options: argparse.Namespace, is_traced: bool
) -> dict[str, Report]:
    """Starts new brokers, and returns the figures of each row."""
    # The data must be on a disk, and /tmp may be in memory.
    RELEASE.parent.mkdir(exist_ok=True)
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="dunlin-cluster-", dir=RELEASE.parent))
        nodes = contender.configure(layout, pathlib.Path(directory), options.workers)
        for node in nodes:
            if is_traced:
                meters.trace(node)
            stack.enter_context(node)
        for node in nodes:
            wait_until_ready(node, layout)
        figures = {}
        for row in rows:
            meter = meters.Calls(nodes) if is_traced else meters.Usage(nodes)
            if ROWS[row]:
                counts, sample = measure_traffic(nodes, meter, ROWS[row], options)
                figures[row] = counts | latencies(sample, is_traced)
            else:
                figures[row] = measure_idle(nodes, meter, options.seconds)
        return figures


def wait_until_ready(node: Broker, layout: str) -> None:
    node.wait_until_listening()
    if isinstance(node, Dunlin):
        node.wait_until_ready()
        if layout == "cluster":
            # A node doesn't wait for a replica that is not current, which would be cheaper.
            node.wait_until("it has all replicas", node.has_all_replicas, 0.1)


def measure_idle(nodes: list[Broker], meter: meters.Meter, seconds: float) -> Report:
    """Returns the counts per second and node."""
    time.sleep(SETTLING_TIME)
    meter.start()
    started = time.monotonic()
    time.sleep(seconds)
    node_seconds = (time.monotonic() - started) * len(nodes)
    return {name: count / node_seconds for name, count in meter.stop().items()}


def measure_traffic(
    nodes: list[Broker], meter: meters.Meter, scenario: str, options: argparse.Namespace
) -> tuple[Report, Report]:
    """Returns the counts per delivery, and the report of the load generator."""
    arguments = ["traffic", "--qos=1", *scenario.split(), f"--warm-up={WARM_UP}", f"--seconds={options.seconds}"]
    arguments += [f"--subscribe-at={HOST}:{node.port}" for node in nodes[1:2]]
    # The second sample is never finished. It keeps the clients from disconnecting before the meter stops.
    command = nodes[0].load_command(options.load, [*arguments, "--samples=2"])
    with Process(command, nodes[0].directory / "load.log", stdout=subprocess.PIPE, has_session=False) as load:
        reports = Reports(load)
        reports.next(TIMEOUT, "connecting")
        meter.start()
        sample = reports.next(options.seconds + TIMEOUT, "the measurement")
        counts = meter.stop()
    if sample["lost"] or not sample["deliveries"]:
        raise nodes[0].failure(f"messages were not delivered: {sample}")
    return {name: count / sample["deliveries"] for name, count in counts.items()}, sample


def latencies(sample: Report, is_traced: bool) -> Report:
    if is_traced:
        return {"traced_p50_us": sample["latency"]["p50_us"]}
    pairs = itertools.product(("latency", "acknowledgement"), ("p50_us", "p99_us"))
    return {f"{kind}_{percentile}": sample[kind][percentile] for kind, percentile in pairs}


def print_row(row: str, columns: dict[int, list[list[Report]]]) -> None:
    """Prints a line for each figure. `columns` has the runs of each contender and layout."""
    groups = [runs for layouts in columns.values() for runs in layouts]
    fields = {field for runs in groups for report in runs for field in report}
    peaks = {field: max(median(runs, field) for runs in groups) for field in fields if field.startswith("call:")}
    calls = sorted((field for field, peak in peaks.items() if peak >= MIN_CALLS), key=lambda it: (-peaks[it], it))
    labels = {field: label for field, label in FIGURES.items() if field in fields}
    labels |= {field: field.replace("call:", "  ") for field in calls}
    table = Table("<20", *[">12", ">10", ">6"] * len(columns))
    print(f"\n{row}: {'per delivery' if ROWS[row] else 'per second and node'}")
    table.print("", *(title for position in columns for title in (f"{position}: single", "cluster", "ratio")))
    for field, label in labels.items():
        cells = []
        for layouts in columns.values():
            single, clustered = (median(runs, field) for runs in layouts)
            cells += [number(single), number(clustered), number(clustered / single if single else None)]
        table.print(label, *cells)


def median(runs: list[Report], field: str) -> float:
    """Returns the median of a figure. A run has no field for a system call that didn't occur."""
    return float(statistics.median(report.get(field, 0) for report in runs))
