"""The table `load`: full load and large messages, within one of three nodes and across them."""

import argparse
import contextlib
import json
import pathlib
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator

from .. import mqtt
from ..brokers import Dunlin, cluster, unlimited
from ..report import Report, Table, number

# Maximum time in seconds for which the clients with large messages wait.
CLIENT_TIMEOUT = 60
# Time in seconds between the start of the load generator and the start of the measurement.
SETTLE_SECONDS = 1
# Worker threads per node, unless --workers is given.
WORKERS = 2

SETTINGS = unlimited("connections_per_address", "handshakes_per_second", "queued_messages", "queued_bytes")
SETTINGS |= {"limits.packet_size": "64MiB", "logging.level": "warn"}

ROWS = {
    "QoS 0, 100 pairs, full load": "--publishers=100",
    "QoS 1, 100 pairs, full load": "--publishers=100 --qos=1",
    "QoS 1, 10 pairs, and large": "--publishers=10 --qos=1 --rate=500",
}
LARGE_BYTES = 50_000_000
FIGURES = ("CPU us", "switches", "p50 us", "p99 us", "max us", "messages/s")


@contextlib.contextmanager
def running(binary: str, workers: int) -> Iterator[list[Dunlin]]:
    """Runs three nodes, and yields them when all are ready."""
    with tempfile.TemporaryDirectory(prefix="dunlin-cluster-") as root, contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(it) for it in cluster(binary, pathlib.Path(root), SETTINGS | {"workers": workers})]
        for node in nodes:
            node.wait_until_ready()
        yield nodes


def usage(nodes: list[Dunlin]) -> tuple[float, float, int]:
    """Returns the time, and the CPU microseconds and context switches of all threads."""
    cpu_ns, switches = 0, 0
    for node in nodes:
        for path in pathlib.Path(f"/proc/{node.child.pid}/task").glob("*/schedstat"):
            with contextlib.suppress(OSError):
                running, _, slices = path.read_text().split()
                cpu_ns += int(running)
                switches += int(slices)
    return time.monotonic(), cpu_ns / 1000, switches


def delivered(node: Dunlin) -> float:
    """Returns the number of messages that a node has sent to its clients."""
    return sum(node.metric("publishes_sent_total"))


def send_large(first: Dunlin, second: Dunlin, seconds: float) -> None:
    """Sends a large QoS 1 message from one node to another about once per second."""
    end = time.monotonic() + seconds
    message = mqtt.publish("large", bytes(LARGE_BYTES), 1, version=4)
    publisher, subscriber = (mqtt.Client(it.port, "", version=4, timeout=CLIENT_TIMEOUT) for it in (first, second))
    with publisher, subscriber:
        subscriber.subscribe("large")
        while time.monotonic() < end:
            publisher.send(message)
            subscriber.skip_message(1 << 20)
            publisher.expect_accepted()
            time.sleep(max(0, min(1, end - time.monotonic())))


def measure(load: str, first: Dunlin, second: Dunlin, nodes: list[Dunlin], row: str, seconds: float) -> list[float]:
    """Runs the load generator once, and returns the FIGURES."""
    arguments = ["traffic", *ROWS[row].split(), f"--subscribe-at=127.0.0.1:{second.port}"]
    arguments.append(f"--seconds={seconds + SETTLE_SECONDS}")
    idle = delivered(second)
    with subprocess.Popen(first.load_command(load, arguments), stdout=subprocess.PIPE) as generator:
        while delivered(second) == idle and generator.poll() is None:
            time.sleep(0.1)
        time.sleep(SETTLE_SECONDS)
        count, before = delivered(second), usage(nodes)
        if "large" in row:
            send_large(first, second, seconds)
        else:
            time.sleep(seconds)
        after, count = usage(nodes), delivered(second) - count
        output = generator.communicate()[0]
    if generator.returncode != 0:
        raise first.failure(f"the load generator failed: {output.decode()}")
    elapsed, cpu_us, switches = (end - start for start, end in zip(before, after))
    latency = json.loads(output)["latency"]
    latencies = [latency[key] for key in ("p50_us", "p99_us", "max_us")]
    return [cpu_us / count, switches / count, *latencies, count / elapsed]


def run(rows: list[str], options: argparse.Namespace) -> Iterator[Report]:
    """Prints the table, and yields the results of each line."""
    table = Table("<28", "<13", *[">10"] * len(FIGURES), "")
    table.print("", "", *FIGURES, " binary")
    for row in rows:
        results: dict[tuple[str, str], list[list[float]]] = {}
        for binary in options.binaries * options.runs:
            with running(binary, options.workers or WORKERS) as nodes:
                for path, second in (("same node", nodes[0]), ("across nodes", nodes[1])):
                    figures = measure(options.load, nodes[0], second, nodes, row, options.seconds)
                    results.setdefault((path, binary), []).append(figures)
        for (path, binary), runs in sorted(results.items(), key=lambda it: it[0][0], reverse=True):
            table.print(row, path, *(number(statistics.median(values)) for values in zip(*runs)), f" {binary}")
            yield {"row": row, "path": path, "binary": binary, "runs": [dict(zip(FIGURES, run)) for run in runs]}
