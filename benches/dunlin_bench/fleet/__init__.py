"""Measures brokers under the load of many devices that send one message at a time.

    benches/fleet --nats ~/go/bin/nats-server --rabbitmq /opt/rabbitmq/bin/rabbitmq-server
    benches/fleet --only dunlin --runs 1 --samples 5      connects the fleet only once
    benches/fleet --table open --connect-rate 2000
    benches/fleet --table enterprise --runs 1 --seconds 5 --connect-limit 20
    benches/fleet --table tsung --rows 5000 --runs 1 --seconds 20
    benches/fleet --table pairs --before old/dunlin --noise

Tables, all with QoS 1, and with MQTT 3.1.1 unless they name another version:

    fleet   8,000 devices with TLS and their own passwords send one JSON message per second each. An ACL
            confines each to its topic. 8 persistent consumers with one wildcard each get an eighth of the
            messages. Logins are not measured, so the password hashes are cheap.
    open    The basic scenarios of the Open MQTT Benchmark Suite: clean sessions and 16 bytes.
    enterprise
            The enterprise scenarios of that suite. Each row starts with its scale factor, which applies to the
            number of connections, the message rate of the fan-out, or the clients of the other two. Subscribers of
            the fan-out use one wildcard for the five topics. The shared group uses MQTT 5.
    tsung   The pairs of both sets, with Debian's Tsung as load generator, which uses MQTT 3.1. A run has one sample,
            with Tsung's own counts. Its CPU time includes some idle seconds, so measure for at least 20 s.
    pairs   Clean and persistent subscribers, 64 bytes, no TLS and no ACL. `bare` is a minimal router.

The machine needs two idle CPUs. Each run starts a new broker on CPU 0 and the load generator on CPU 1. Three
nodes use both CPUs, and the clients connect to them in turn. In a row with `one way`, publishers use the first
node and subscribers the second. Only Dunlin encrypts the traffic between nodes.
The brokers take turns. After a warm-up, a run takes consecutive samples, and the table has the medians of all
samples. The scenario with connections has one sample per run.

The CPU time per message is that of all nodes and their processes, from the kernel's nanosecond counters. It is
divided by the deliveries, or by the acknowledgements if there are more, which favours a broker that falls
behind. Latencies start at the time for which a message was scheduled. Memory is the sum of the proportional set
sizes after the last sample. `lost` and `repeated` are sums, and count messages that arrive out of order. They
are unknown if a broker does not deliver its backlog in time.

An overloaded broker may deliver nothing during a sample. Lower --devices to compare at a rate that all sustain.

Writes all samples to benches/results/. Fails if a run of Dunlin fails, or loses or repeats a message.
"""

import argparse
import os
import pathlib
import re
import shutil
import subprocess

from .. import command
from ..brokers import MOSQUITTO
from ..command import RELEASE, program
from ..report import Report, print_table, save
from .brokers import VARIANTS
from .runs import measure
from .scenarios import BROKERS, Row, tables
from .table import print_row

LOAD_CPU = 1


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def parse_options() -> argparse.Namespace:
    parser = command.parser(__doc__)
    add = parser.add_argument
    add("--table", default="fleet", help=f"any of {', '.join(BROKERS)}, separated by commas")
    add("--only", help=f"any of {', '.join(VARIANTS)}, separated by commas")
    add("--rows", default="", help="only scenarios whose name contains this text")
    add("--runs", type=positive, default=5, help="number of runs per scenario and broker")
    add("--samples", type=positive, default=1, help="number of samples per run")
    add("--seconds", type=positive, default=2, help="duration of each sample, in whole seconds")
    add("--devices", type=positive, default=8000, help="size of the fleet")
    add("--connect-rate", type=positive, default=100, help="connections per second in the table open")
    add("--connect-limit", type=positive, default=120, help="seconds that a broker gets to accept all clients")
    add("--no-save", action="store_true", help="write no file to benches/results")
    add("--binary", metavar="PATH", type=program, help="Dunlin; default: a new release build")
    add("--load", metavar="PATH", type=program, help="the load generator; default: --binary")
    add("--before", metavar="PATH", type=program, help="earlier Dunlin, as one more broker")
    add("--noise", action="store_true", help="measure --before twice, to show the noise of the machine")
    add("--bare", metavar="PATH", type=program, help="dunlin-bare; default: a new release build")
    add("--mosquitto", metavar="PATH", type=program, default=MOSQUITTO, help="Mosquitto 2")
    add("--nats", metavar="PATH", type=program, default=shutil.which("nats-server"), help="NATS; nats-sync needs 2.10")
    add("--rabbitmq", metavar="PATH", type=program, default=shutil.which("rabbitmq-server"), help="RabbitMQ 4")
    add("--tsung", metavar="PATH", type=program, default=shutil.which("tsung"), help="Tsung 1.7, for the table tsung")
    options = parser.parse_args()
    if options.noise and not options.before:
        parser.error("--noise requires --before")
    earlier = ["before", "before-again"] if options.noise else ["before"] if options.before else []
    rows, options.tables = tables(options.devices, options.connect_rate), {}
    for table in options.table.split(","):
        if table not in rows:
            parser.error(f"unknown table: {table}")
        first, *others = (options.only or BROKERS[table]).split(",")
        if unknown := {first, *others} - set(VARIANTS):
            parser.error(f"unknown broker: {', '.join(sorted(unknown))}")
        if table == "tsung" and not options.tsung:
            parser.error("Tsung was not found: install the package tsung, or set --tsung")
        if matching := [row for row in rows[table] if options.rows in row.name]:
            options.tables[table] = [first, *earlier, *others], matching
    if not options.tables:
        available = (row.name for table in options.table.split(",") for row in rows[table])
        parser.error(f"no matching scenario; available: {'; '.join(available)}")
    return options


def version(option: str, path: str) -> str:
    if option == "bare":
        return "-"
    if option == "rabbitmq":
        # `rabbitmqctl version` would leave a daemon behind.
        root = pathlib.Path(path).resolve().parent.parent
        places = ("", "lib/rabbitmq/", "lib/rabbitmq/lib/*/")
        text = " ".join(it.name for place in places for it in root.glob(f"{place}plugins/rabbitmq_mqtt-*"))
    else:
        arguments = [path, "-h" if option == "mosquitto" else "--version"]
        text = subprocess.run(arguments, capture_output=True, text=True, check=False).stdout
    found = re.search(r"\d+\.\d+\.\d+\S*", text)
    return found[0] if found else "unknown"


def describe(names: list[str], options: argparse.Namespace) -> Report:
    """Prints and returns the version and the durability of the brokers that are installed."""
    brokers = {}
    for name in names:
        variant = VARIANTS[name]
        if path := getattr(options, variant.option):
            brokers[name] = {"version": version(variant.option, path), "durability": variant.durability}
    heading = ["", "version", "an acknowledged message for a persistent session is"]
    print_table([heading, *([name, *it.values()] for name, it in brokers.items())])
    return brokers


def measure_row(row: Row, names: list[str], options: argparse.Namespace) -> Report:
    runs: dict[str, list[Report]] = {}
    skipped = {}
    for name in names:
        variant = VARIANTS[name]
        if feature := variant.lacks(row):
            skipped[name] = f"has no {feature}"
        elif not getattr(options, variant.option):
            skipped[name] = f"not found; set --{variant.option}"
        else:
            runs[name] = []
    for name in list(runs) * options.runs:
        runs[name].append(measure(VARIANTS[name], row, options))
    if runs:
        print_row(row, runs)
    for name, reason in skipped.items():
        print(f"  {name}: {reason}")
    return {"row": row.name, "arguments": row.arguments, "runs": runs, "skipped": skipped}


def main() -> bool:
    options = parse_options()
    names = list(dict.fromkeys(name for brokers, _ in options.tables.values() for name in brokers))
    if not options.binary:
        command.build("dunlin")
        options.binary = str(RELEASE / "dunlin")
    if not options.bare and "bare" in names:
        command.build("dunlin-bare")
        options.bare = str(RELEASE / "dunlin-bare")
    options.load = options.load or options.binary
    # The load generator inherits this CPU.
    os.sched_setaffinity(0, {LOAD_CPU})
    described = describe(names, options)
    method = f"Medians. Runs per broker: {options.runs}. Samples per run: {options.samples} of {options.seconds} s."
    if {"open", "enterprise"} & set(options.tables):
        method += " The Open MQTT Benchmark Suite itself measures for 30 minutes."
    if "open" in options.tables:
        method += " Its basic set connects 100 clients per second."
    print(f"\n{method}")
    results = []
    for table, (brokers, rows) in options.tables.items():
        for row in rows:
            print(f"\n{table}: {row.name}", flush=True)
            results.append({"table": table, **measure_row(row, brokers, options)})
    if not options.no_save:
        save("fleet", {"method": method, "brokers": described, "results": results})
    own = (run for it in results for name, runs in it["runs"].items() if name.startswith("dunlin") for run in runs)
    return not any(run.get(key) for run in own for key in ("error", "lost", "repeated"))
