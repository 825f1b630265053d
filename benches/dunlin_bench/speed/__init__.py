"""Compares the performance of Dunlin, a minimal MQTT router and Debian's Mosquitto.

Builds the release binaries unless their paths are given, prints tables and writes
all results to benches/results/. The machine needs two idle CPUs.

Each measurement starts a new broker on CPU 0 and the load generator on CPU 1.
The brokers are measured in turn. The table shows the median of all runs.

    benches/speed                           all scenarios, about 5 minutes
    benches/speed --runs 1 --seconds 0.3    a quick look
    benches/speed --before old/dunlin       an earlier version as one more column
    benches/speed --before OLD --noise      and once more, to show the noise of the machine
    benches/speed --count --rows pairs      instructions and system calls per message; needs Valgrind
    benches/speed --table speed,visits,tls  several tables
    benches/speed --only bare,mosquitto --rows pairs
    benches/speed --only dunlin,dunlin-2    one and two workers, using both CPUs
    benches/speed --table durable           persistent subscribers, stored on disk
    benches/speed --table plugins           cost of an ACL plugin with cached decisions
    benches/speed --table asked             cost of plugins that are called for each message
    benches/speed --table logins            cost of authentication methods per CONNECT
    benches/speed --table visits            short connections, with connection logging
    benches/speed --table tls               messages and full handshakes over TLS
"""

import argparse
import json
import os
import pathlib
import subprocess
import tempfile
from collections.abc import Iterator

from .. import command
from ..brokers import MOSQUITTO, Dunlin
from ..command import RELEASE, program
from ..report import Report, Table, median, number, save
from . import counts
from .brokers import VARIANTS, Variant
from .scenarios import FIGURES, TABLES, Rows

LOAD_CPU = "1"
# Time in seconds for which messages are sent before the measurement starts.
WARM_UP = 0.25
# Maximum time of a run in seconds. If a broker stops responding, the load generator exits earlier.
RUN_LIMIT = 300


def parse_options() -> argparse.Namespace:
    parser = command.parser(__doc__)
    parser.add_argument("--table", default="speed", help=f"any of {', '.join(TABLES)}, separated by commas")
    parser.add_argument("--only", help="brokers to measure, separated by commas")
    parser.add_argument("--rows", default="", help="only scenarios whose name contains this text")
    parser.add_argument("--seconds", type=float, default=1, help="duration of each measurement")
    runs = os.environ.get("DUNLIN_SPEED_RUNS", "5")
    parser.add_argument("--runs", type=int, default=runs, help="number of runs per scenario and broker")
    parser.add_argument("--count", action="store_true", help="count instructions and system calls instead of time")
    parser.add_argument("--no-build", action="store_true", help="use the existing binaries")
    parser.add_argument("--no-save", action="store_true", help="write no file to benches/results")
    parser.add_argument("--binary", metavar="PATH", type=program, help="Dunlin, as broker and load generator")
    parser.add_argument("--before", metavar="PATH", type=program, help="earlier Dunlin, for one more column")
    parser.add_argument("--noise", action="store_true", help="measure --before twice, for the column before-again")
    parser.add_argument("--bare", metavar="PATH", type=program, help="the minimal router, dunlin-bare")
    parser.add_argument("--mosquitto", metavar="PATH", type=program, help="Mosquitto")
    options = parser.parse_args()
    if options.noise and not options.before:
        parser.error("--noise requires --before")
    options.tables = {}
    for table in options.table.split(","):
        if table not in TABLES:
            parser.error(f"unknown table: {table}")
        default, rows = TABLES[table]
        brokers = (options.only or default).split(",")
        if unknown := set(brokers) - set(VARIANTS):
            parser.error(f"unknown broker: {', '.join(sorted(unknown))}")
        if options.before and VARIANTS[brokers[0]].program != "dunlin":
            parser.error("--before requires that the first broker is Dunlin")
        if options.count:
            rows = {name: (row[0], tuple(counts.FIGURES)) for name, row in rows.items() if row[0][0] == "traffic"}
        if matching := {name: row for name, row in rows.items() if options.rows in name}:
            options.tables[table] = brokers, matching
    if not options.tables:
        available = (name for table in options.table.split(",") for name in TABLES[table][1])
        parser.error(f"no matching scenario; available: {'; '.join(available)}")
    return options


def measure(variant: Variant, binary: str, arguments: list[str], options: argparse.Namespace) -> Report:
    """Runs the load generator once against a new broker. Returns its report, or its error message."""
    if arguments[0] == "traffic" and not options.count:
        # The kernel counts CPU time in steps of 10 ms, and at a fixed rate the broker is mostly idle.
        has_rate = any(argument.startswith("--rate") for argument in arguments)
        arguments = [*arguments, f"--warm-up={WARM_UP}", f"--seconds={options.seconds * (2 if has_rate else 1)}"]
    # The data must be on a disk, and /tmp may be in memory.
    RELEASE.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="dunlin-speed-", dir=RELEASE.parent) as directory:
        broker, access = variant.configure(binary, options.binary, pathlib.Path(directory))
        if options.count:
            return counts.count(broker, options.binary, [*arguments, *access, "--warm-up=0"], options.seconds)
        with broker:
            broker.wait_until_listening()
            load = ["taskset", "-c", LOAD_CPU, *broker.load_command(options.binary, arguments + access)]
            try:
                done = subprocess.run(load, capture_output=True, text=True, timeout=RUN_LIMIT, check=False)
            except subprocess.TimeoutExpired:
                return {"error": f"timed out after {RUN_LIMIT} s"}
            if done.returncode != 0:
                return {"error": done.stderr.strip(), "report": done.stdout.strip()}
            # If clients must log in, the metrics require a login too.
            syncs = broker.metric("store_syncs_total") if isinstance(broker, Dunlin) and not variant.login else []
            return with_derived_values(json.loads(done.stdout), syncs)


def with_derived_values(report: Report, syncs: list[float]) -> Report:
    """Adds values that are computed from others."""
    if "deliveries" in report:
        report["deliveries_per_second"] = report["deliveries"] / report["seconds"]
    if syncs and report.get("acknowledged"):
        # The metric covers the whole run. Assumes a constant rate of syncs per message.
        share = report["acknowledged"] / report["sent"]
        report["syncs_per_second"] = syncs[0] * share / report["seconds"]
    return report


def measure_table(name: str, brokers: list[str], rows: Rows, options: argparse.Namespace) -> Iterator[Report]:
    """Prints a table, with the ratio of the first broker to its references. Yields the results of each row."""
    programs = {"dunlin": options.binary, "bare": options.bare, "mosquitto": options.mosquitto}
    given = {it: (VARIANTS[it], programs[VARIANTS[it].program]) for it in brokers}
    # The earlier binary runs with the configuration of the first broker.
    earlier = ["before", "before-again"] if options.noise else ["before"] if options.before else []
    columns = {brokers[0]: given[brokers[0]]} | dict.fromkeys(earlier, (VARIANTS[brokers[0]], options.before)) | given
    references = [it for it in list(columns)[1:] if it.startswith(("before", "bare", "mosquitto"))]
    table = Table("<28", "<17", *[">14"] * len(columns), *[">16"] * len(references))
    table.print(name, f"median of {options.runs}", *columns, *(f"/ {it}" for it in references))
    for row, (arguments, paths) in rows.items():
        reports: dict[str, list[Report]] = {column: [] for column in columns}
        for _ in range(options.runs):
            for column, (variant, binary) in columns.items():
                reports[column].append(measure(variant, binary, arguments, options))
        for path in paths:
            medians = {column: median(reports[column], path) for column in columns}
            first = medians[brokers[0]]
            ratios = (f"{first / other:.2f}" if first and other else "-" for other in map(medians.get, references))
            table.print(row, (FIGURES | counts.FIGURES)[path], *map(number, medians.values()), *ratios)
        for column, report in ((c, r) for c in reports for r in reports[c] if "error" in r):
            print(f"  {column}: {report['error']}")
        for column in (it for it in reports if "skipped" in reports[it][0]):
            print(f"  {column}: skipped, because {reports[column][0]['skipped']}")
        yield {"table": name, "row": row, "arguments": arguments, "runs": reports}


def main() -> bool:
    options = parse_options()
    # Builds the programs that are needed and whose paths are not given.
    packages = [] if options.binary else ["dunlin"]
    if not options.bare and any("bare" in brokers for brokers, _ in options.tables.values()):
        packages.append("dunlin-bare")
    if packages and not options.no_build:
        command.build(*packages)
    options.binary = options.binary or str(RELEASE / "dunlin")
    options.bare = options.bare or str(RELEASE / "dunlin-bare")
    options.mosquitto = options.mosquitto or MOSQUITTO or "mosquitto"
    results: list[Report] = []
    for name, (brokers, rows) in options.tables.items():
        results += measure_table(name, brokers, rows, options)
    if not options.no_save:
        save("speed", {"results": results})
    return not any("error" in report for row in results for runs in row["runs"].values() for report in runs)
