"""The table of the results."""

import statistics

from ..report import Report, Table, figure
from .runs import COLUMNS

# Label of each line of the table, and the path of its value in the reports of a run.
FIGURES = {
    "time to CONNACK, p50": "visits.connack.p50_us",
    "time to CONNACK, p99": "visits.connack.p99_us",
    "message latency, p50": "traffic.latency.p50_us",
    "message latency, p99": "traffic.latency.p99_us",
}


def medians_ms(runs: list[Report]) -> dict[str, float]:
    """Returns the median of each figure over the runs that have measured it."""
    medians = {}
    for label, path in FIGURES.items():
        if values := [it for run in runs if (it := figure(run, path)) is not None]:
            medians[label] = statistics.median(values) / 1000
    return medians


def print_table(results: list[Report]) -> None:
    table = Table("<12", "<22", *[">15"] * len(results[0]["runs"]), gap="")
    table.print("milliseconds", "", *(COLUMNS[column] for column in results[0]["runs"]))
    for result in results:
        for label in FIGURES:
            cells = (f"{it[label]:.0f}" if label in it else "failed" for it in result["medians_ms"].values())
            table.print(result["row"], label, *cells)


def errors(results: list[Report]) -> list[str]:
    return [
        f"{result['row']}, {COLUMNS[column]}: {error}"
        for result in results
        for column, runs in result["runs"].items()
        for run in runs
        for error in run.get("errors", [])
    ]
