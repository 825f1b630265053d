"""Tables and result files."""

import datetime
import json
import os
import pathlib
import platform
import re
import statistics
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from .processes import ROOT

RESULTS = ROOT / "benches" / "results"

# The figures of one run, as they are saved.
Report = dict[str, Any]


class Table:
    """Prints each line as soon as it is known. A column is a format specification, such as `>10`."""

    def __init__(self, *columns: str, gap: str = " ") -> None:
        self.columns, self.gap = columns, gap

    def print(self, *cells: object) -> None:
        line = self.gap.join(format(str(cell), column) for cell, column in zip(cells, self.columns, strict=True))
        print(line.rstrip(), flush=True)


def print_table(rows: Sequence[Sequence[object]], gap: str = "  ") -> None:
    """Prints complete rows in columns that are as wide as their contents."""
    table = Table(*(f"<{max(len(str(it)) for it in column)}" for column in zip(*rows)), gap=gap)
    for row in rows:
        table.print(*row)


def number(value: float | None) -> str:
    if value is None:
        return "-"
    return f"{value:.2f}" if value < 100 else f"{value:.0f}"


def figure(report: Any, path: str) -> float | None:
    """Returns the value at a path such as `latency.p99_us`, or None if the report has none."""
    for key in path.split("."):
        report = (report or {}).get(key)
    return None if report is None else float(report)


def median(reports: Iterable[Report], path: str) -> float | None:
    """Returns the median of a figure, or None if a run has no such value."""
    figures = [figure(report, path) for report in reports]
    return None if None in figures else statistics.median(it for it in figures if it is not None)


def save(benchmark: str, content: Mapping[str, object], directory: pathlib.Path = RESULTS, **host: str) -> None:
    """Writes a new file with the time, a description of the machine to which `host` adds, and the content."""
    now = datetime.datetime.now(datetime.UTC)
    cpu = re.search(r"^model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    machine = {"cpu": cpu[1] if cpu else platform.machine(), "cpus": os.cpu_count(), "kernel": platform.release()}
    document = {"at": now.isoformat(timespec="seconds"), "host": machine | host, **content}
    directory.mkdir(exist_ok=True)
    path = directory / f"{benchmark}-{now:%Y%m%d-%H%M%S}.json"
    path.write_text(json.dumps(document, indent=1) + "\n")
    print(f"results: {path.relative_to(ROOT) if path.is_relative_to(ROOT) else path}")
