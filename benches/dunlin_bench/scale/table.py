"""Tables of medians."""

from collections.abc import Mapping, Sequence

from ..report import Report, Table, median, number


class Medians:
    """Prints a line for each row, and keeps the reports of all runs."""

    def __init__(self, columns: Mapping[str, str]) -> None:
        """`columns` maps each heading to the path of its value in a report, such as `latency.p99_us`."""
        self.columns, self.table = columns, Table("<36", *[">15"] * len(columns))
        self.rows: list[object] = []
        self.table.print("", *columns)

    def add(self, name: str, runs: Sequence[Report]) -> None:
        self.rows.append({"row": name, "runs": runs})
        self.table.print(name, *(number(median(runs, path)).removesuffix(".00") for path in self.columns.values()))
