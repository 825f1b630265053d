"""Prints the results of a row, with a line for each broker."""

from ..report import Report, figure, median, number, print_table
from .scenarios import Row

# Headings and paths in a sample. The first figure is the CPU time, and the second what was achieved.
TRAFFIC = {
    "CPU us/message": "broker_cpu_us",
    "deliveries/s": "deliveries_per_second",
    "acks/s": "acknowledged_per_second",
    "p50 us": "latency.p50_us",
    "p99 us": "latency.p99_us",
    "ack p99 us": "acknowledgement.p99_us",
}
CONNECTIONS = {
    "CPU us/connect": "connect_cpu_us",
    "connects/s": "connects_per_second",
    "p50 us": "connack.p50_us",
    "p99 us": "connack.p99_us",
    "bytes/connection": "connection_bytes",
}
TSUNG = {
    "CPU us/delivery": "broker_cpu_us",
    "published": "published",
    "acknowledged": "acknowledged",
    "received": "received",
}
# A broker that achieves less than this share of the rate does not keep up.
MIN_SHARE = 0.95


def known_median(reports: list[Report], path: str) -> float | None:
    """Leaves out reports without the figure, such as samples in which an overloaded broker delivers nothing."""
    known = [it for it in reports if figure(it, path) is not None]
    return median(known, path) if known else None


def total(runs: list[Report], key: str) -> str:
    return str(sum(it[key] for it in runs)) if all(key in it for it in runs) else "-"


def print_row(row: Row, results: dict[str, list[Report]]) -> None:
    figures = TSUNG if row.tsung_pairs else TRAFFIC if row.has_traffic else CONNECTIONS
    totals = ["MiB", "lost", "repeated"] if row.has_traffic else []
    first = next(iter(results))
    lines = [["", "samples", *figures, *totals, f"CPU of {first} / this"]]
    notes, cpu = [], {}
    for name, runs in results.items():
        samples = [sample for run in runs for sample in run["samples"]]
        medians = [known_median(samples, path) for path in figures.values()]
        cpu[name], rate = medians[:2]
        cells = [name, str(len(samples)), *map(number, medians)]
        if totals:
            cells += [number(known_median(runs, "memory_mib")), total(runs, "lost"), total(runs, "repeated")]
        reference, own = cpu[first], cpu[name]
        lines.append([*cells, f"{reference / own:.2f}" if reference and own else "-"])
        if rate is not None and rate < MIN_SHARE * row.rate:
            notes.append(f"{name}: does not keep up with {row.rate}/s, and reaches {rate:.0f}/s")
        notes += [f"{name}: {run['error']}" for run in runs if "error" in run]
    print_table(lines)
    for note in dict.fromkeys(notes):
        print(f"  {note}", flush=True)
