"""Measures how much load more nodes can carry.

Every node gets the same load, whatever the size of the cluster: 50,000 JSON messages with QoS 1 from 10 publishers
that each send 50 at once, or 2,000 new persistent sessions with their own filter. The figure is the CPU time of the
busiest node. The capacity is the number of nodes, times the figure of the smallest cluster per node, divided by that
of the largest. Each node has one worker. A single node has no replica, and all nodes share this machine.

NATS gets the same MQTT clients for retained messages and sessions. For the queue and the stream, it gets its own
protocol, and one JetStream stream with three copies per partition. It doesn't sync before it acknowledges, and its
queue keeps no order per key.
"""

import argparse
import pathlib
import statistics
import tempfile

from .. import command, report
from ..processes import Failure
from . import dunlin, nats


def main() -> bool:
    options = parse_options()
    if options.binary is None:
        command.build("dunlin")
        options.binary = str(command.RELEASE / "dunlin")
    table = report.Table("<10", "<7", *[">9"] * (len(options.nodes) + 1))
    table.print("load", "broker", *(f"{size} nodes" for size in options.nodes), "capacity")
    results = []
    for load in options.only:
        for broker in ["Dunlin", "NATS"] if options.nats and load in nats.LOADS else ["Dunlin"]:
            runs = measure_row(options, broker, load)
            medians = [statistics.median(seconds) for seconds in runs.values()]
            cells = [f"{seconds:.2f} s" for seconds in medians]
            if len(runs) == len(options.nodes):
                cells.append(f"{options.nodes[-1] / options.nodes[0] * medians[0] / medians[-1]:.1f}")
            table.print(load, broker, *cells, *["-"] * (len(options.nodes) + 1 - len(cells)))
            results.append({"load": load, "broker": broker, "cpu_seconds": runs})
    if not options.no_save:
        report.save("capacity", {"nodes": options.nodes, "partitions": options.partitions, "results": results})
    return True


def measure_row(options: argparse.Namespace, broker: str, load: str) -> dict[int, list[float]]:
    """Returns the CPU seconds of all runs by cluster size. A row of NATS ends before the first size that fails."""
    runs: dict[int, list[float]] = {size: [] for size in options.nodes}
    for _ in range(options.nats_runs if broker == "NATS" and options.nats_runs else options.runs):
        for size, column in runs.items():
            try:
                column.append(measure(options, broker, load, size))
            except Failure as failure:
                if broker != "NATS":
                    raise
                print(f"  NATS with {size} nodes: {failure}")
                runs = {smaller: seconds for smaller, seconds in runs.items() if smaller < size}
                break
    return runs


def measure(options: argparse.Namespace, broker: str, load: str, size: int) -> float:
    with tempfile.TemporaryDirectory(prefix="dunlin-capacity-") as directory:
        if broker == "NATS":
            return nats.measure(options.nats, pathlib.Path(directory), load, size, options.partitions)
        return dunlin.measure(options.binary, pathlib.Path(directory), load, size, options.partitions)


def parse_options() -> argparse.Namespace:
    parser = command.parser(__doc__)
    add = parser.add_argument
    add("--binary", type=command.program, help="Dunlin's program (default: a new release build)")
    add("--nats", type=command.program, help="nats-server, to measure it too")
    add("--nats-runs", type=int, help="runs for each median of NATS, which takes longer (default: as --runs)")
    add("--only", nargs="+", choices=dunlin.LOADS, default=dunlin.LOADS, help="loads to measure")
    add("--nodes", nargs="+", type=int, default=[1, 3, 9], help="sizes of the clusters (default: 1 3 9)")
    add("--partitions", type=int, default=18, help="of the queue, the stream and the connector (default: 18)")
    add("--runs", type=int, default=5, help="runs for each median (default: 5)")
    add("--no-save", action="store_true", help="write nothing to benches/results")
    options = parser.parse_args()
    options.nodes = sorted(set(options.nodes))
    return options
