"""The table and the JSON file with the results."""

import datetime
import json
import os
import pathlib
import platform
import re
import statistics
from typing import Any

from .runs import COLUMNS

# Label of each line of the table, and the path of its value in the reports of a run.
FIGURES = {
    "time to CONNACK, p50": ("visits", "connack", "p50_us"),
    "time to CONNACK, p99": ("visits", "connack", "p99_us"),
    "message latency, p50": ("traffic", "latency", "p50_us"),
    "message latency, p99": ("traffic", "latency", "p99_us"),
}


def medians_ms(runs: list[dict[str, Any]]) -> dict[str, float]:
    """Returns the median of each figure over the runs that have measured it."""
    medians = {}
    for label, (scenario, group, key) in FIGURES.items():
        if values := [run[scenario][group][key] for run in runs if run.get(scenario, {}).get(group)]:
            medians[label] = statistics.median(values) / 1000
    return medians


def print_table(results: list[dict[str, Any]]) -> None:
    print(f"{'milliseconds':<34}" + "".join(f"{COLUMNS[column]:>15}" for column in results[0]["runs"]))
    for result in results:
        for label in FIGURES:
            cells = (f"{it[label]:.0f}" if label in it else "failed" for it in result["medians_ms"].values())
            print(f"{result['row']:<12}{label:<22}" + "".join(f"{cell:>15}" for cell in cells))


def errors(results: list[dict[str, Any]]) -> list[str]:
    return [
        f"{result['row']}, {COLUMNS[column]}: {error}"
        for result in results
        for column, runs in result["runs"].items()
        for run in runs
        for error in run.get("errors", [])
    ]


def save(directory: pathlib.Path, content: dict[str, Any]) -> pathlib.Path:
    """Writes the results together with the time and a description of the machine. Returns the path of the file."""
    now = datetime.datetime.now(datetime.UTC)
    cpu = re.search(r"^model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    host = {
        "cpu": cpu[1] if cpu else platform.machine(),
        "cpus": os.cpu_count(),
        "kernel": platform.release(),
        "tcp_congestion_control": pathlib.Path("/proc/sys/net/ipv4/tcp_congestion_control").read_text().strip(),
    }
    path = directory / f"quic-{now:%Y%m%d-%H%M%S}.json"
    path.write_text(json.dumps({"at": now.isoformat(timespec="seconds"), "host": host, **content}, indent=1) + "\n")
    return path
