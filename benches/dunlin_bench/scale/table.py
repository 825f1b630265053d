"""Tables of medians."""

import statistics
from collections.abc import Mapping, Sequence
from typing import Any

Report = Mapping[str, Any]


class Table:
    """Prints a line for each row, and keeps the reports of all runs."""

    def __init__(self, columns: Mapping[str, str]) -> None:
        """`columns` maps each heading to the path of its value in a report, such as `latency.p99_us`."""
        self.columns = columns
        self.rows: list[object] = []
        print(" " * 36, *(f"{heading:>15}" for heading in columns), flush=True)

    def add(self, name: str, runs: Sequence[Report]) -> None:
        self.rows.append({"row": name, "runs": runs})
        medians = (statistics.median(figure(run, path) for run in runs) for path in self.columns.values())
        cells = (f"{it:>15.2f}" if it % 1 and it < 100 else f"{it:>15.0f}" for it in medians)
        print(f"{name:<36}", *cells, flush=True)


def figure(report: Report, path: str) -> float:
    key, _, rest = path.partition(".")
    return figure(report[key], rest) if rest else float(report[key])
