"""Measures what a message costs in a cluster, with all nodes on this machine.

The binaries are measured in turn. Tables show the median of all runs.

The table `counts` compares a single broker with three nodes, all with default settings. Publishers
connect to the first node, and subscribers to the second. Figures are sums over all nodes and their
child processes, divided by the deliveries. Without load, they are per second and node.

    wake-ups       voluntary context switches of all threads
    datagrams      received UDP datagrams; other programs add to them unless `unshare` and `ip` work
    system calls   from a second pass under strace, with new brokers
    syncs          fsync and fdatasync in that pass

strace slows a broker down, so more messages share a call. If `traced p50 us` reaches the time
between two messages, the counts of calls are too low.

The table `load` always starts three nodes, and puts the subscribers on the first or the second.

    benches/cluster                                  target/release/dunlin
    benches/cluster old/dunlin new/dunlin --bare target/release/dunlin-bare
    benches/cluster --runs 1 --seconds 1             a quick look
    benches/cluster --rows persistent --no-calls     one row, without the second pass
    benches/cluster --table load --rows large        small messages next to messages of 50 MB
"""

import argparse
import os
import shutil
import subprocess
import sys

from .. import command
from ..command import program
from ..report import save
from . import counts, load

TABLES = {"counts": (list(counts.ROWS), counts.run), "load": (list(load.ROWS), load.run)}
# Environment variable that marks the second start of this command.
IN_NAMESPACE = "DUNLIN_CLUSTER_NAMESPACE"


def parse_options() -> argparse.Namespace:
    parser = command.parser(__doc__)
    parser.add_argument("binaries", nargs="*", type=program, help="versions of Dunlin")
    parser.add_argument("--bare", metavar="PATH", type=program, help="dunlin-bare, whose cluster has two nodes")
    parser.add_argument("--load", metavar="PATH", type=program, help="load generator (default: the last binary)")
    parser.add_argument("--table", choices=TABLES, default="counts")
    parser.add_argument("--rows", default="", help="only scenarios whose name contains this text")
    parser.add_argument("--runs", type=int, default=3, help="runs per scenario and binary")
    parser.add_argument("--seconds", type=float, default=3, help="duration of each measurement")
    parser.add_argument("--workers", type=int, help="worker threads per node")
    parser.add_argument("--no-calls", action="store_true", help="don't count system calls")
    parser.add_argument("--save", action="store_true", help="write all runs to benches/results")
    options = parser.parse_args()
    options.binaries = options.binaries or [str(command.RELEASE / "dunlin")]
    options.load = options.load or options.binaries[-1]
    if options.runs < 1 or options.seconds <= 0:
        parser.error("--runs and --seconds must be positive")
    if options.bare and options.table != "counts":
        parser.error("--bare requires the table counts")
    if options.table == "counts" and not options.no_calls and not shutil.which("strace"):
        parser.error("cannot count system calls: install strace, or pass --no-calls")
    available, _ = TABLES[options.table]
    options.rows = [row for row in available if options.rows in row]
    if not options.rows:
        parser.error(f"no matching scenario; available: {'; '.join(available)}")
    return options


def enter_namespace() -> None:
    """Runs this command again in a new network namespace, because Linux counts datagrams only per namespace."""
    if IN_NAMESPACE in os.environ:
        return
    isolate = ["unshare", "--net", "--map-root-user", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    if shutil.which("unshare") and subprocess.run([*isolate, "true"], check=False).returncode == 0:
        os.execvpe("unshare", [*isolate, sys.executable, "-B", *sys.argv], os.environ | {IN_NAMESPACE: "1"})
    print("cannot create a network namespace, counting the datagrams of all programs", file=sys.stderr)


def main() -> bool:
    options = parse_options()
    if options.table == "counts":
        enter_namespace()
    _, run = TABLES[options.table]
    results = list(run(options.rows, options))
    if options.save:
        save("cluster", {"table": options.table, "results": results})
    return True
