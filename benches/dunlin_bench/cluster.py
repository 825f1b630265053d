#!/usr/bin/env python3
"""Measures the cost of messages within one node and across the nodes of a cluster.

Each run starts three nodes on this machine. Publishers connect to the first node, and
subscribers to the first or the second. CPU time and context switches are summed over all
nodes, and divided by the number of delivered messages. The binaries are measured in turn.
The table shows the median of all runs.

    benches/cluster                          target/release/dunlin
    benches/cluster before/dunlin after/dunlin
    benches/cluster --rows 2000/s --runs 5
    benches/cluster --rows large             small messages next to messages of 50 MB
"""

import argparse
import contextlib
import json
import pathlib
import resource
import secrets
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass

ROOT = pathlib.Path(__file__).resolve().parent.parent

# Maximum time in seconds for a cluster to start, and for a node to stop.
CLUSTER_TIMEOUT = 60

# Time in seconds between the start of the load generator and the start of the measurement.
SETTLE_SECONDS = 1

CONFIG = """\
workers = {workers}
data_dir = "{directory}/data"

[[listeners]]
address = "127.0.0.1:{port}"

[access]
allow_anonymous = true

[limits]
connections_per_address = "unlimited"
handshakes_per_second = "unlimited"
queued_messages = "unlimited"
queued_bytes = "unlimited"
packet_size = "64MiB"

[logging]
level = "warn"

[admin]
address = "127.0.0.1:{admin}"

[cluster]
name = "node-{number}"
address = "{address}"
advertise = ["{address}"]
secret = "{secret}"
join = {seeds}
"""

ROWS = {
    "QoS 0, 100 pairs, full load": "--publishers=100",
    "QoS 1, 100 pairs, full load": "--publishers=100 --qos=1",
    "QoS 1, 1000 pairs, 2000/s": "--publishers=1000 --qos=1 --rate=2000",
    "QoS 1, 10 pairs, and large": "--publishers=10 --qos=1 --rate=500",
}
LARGE_BYTES = 50_000_000
FIGURES = ("CPU us", "switches", "p50 us", "p99 us", "max us", "messages/s")


@dataclass
class Node:
    process: subprocess.Popen[bytes]
    port: int
    admin: int
    log: pathlib.Path


def free_ports(count: int, kind: socket.SocketKind) -> list[int]:
    with contextlib.ExitStack() as stack:
        probes = [stack.enter_context(socket.socket(type=kind)) for _ in range(count)]
        for probe in probes:
            probe.bind(("127.0.0.1", 0))
        return [probe.getsockname()[1] for probe in probes]


@contextlib.contextmanager
def cluster(binary: str, workers: int) -> Iterator[list[Node]]:
    """Runs three nodes, and yields them when all are ready."""
    seeds = [f"127.0.0.1:{port}" for port in free_ports(3, socket.SOCK_DGRAM)]
    ports = free_ports(6, socket.SOCK_STREAM)
    common = {"workers": workers, "secret": secrets.token_hex(32), "seeds": json.dumps(seeds)}
    nodes: list[Node] = []
    with tempfile.TemporaryDirectory(prefix="dunlin-cluster-") as root:
        try:
            for number, address in enumerate(seeds):
                directory = pathlib.Path(root, str(number))
                directory.mkdir()
                port, admin = ports[number], ports[3 + number]
                own = {"number": number, "address": address, "port": port, "admin": admin}
                config = directory / "dunlin.toml"
                config.write_text(CONFIG.format(directory=directory, **own, **common))
                with open(directory / "log", "wb") as log:
                    command = [binary, "serve", "--config", str(config)]
                    process = subprocess.Popen(command, stdout=log, stderr=log)
                nodes.append(Node(process, port, admin, directory / "log"))
            for node in nodes:
                wait_until_ready(node)
            yield nodes
        finally:
            for node in nodes:
                node.process.kill()
                node.process.wait(CLUSTER_TIMEOUT)


def wait_until_ready(node: Node) -> None:
    deadline = time.monotonic() + CLUSTER_TIMEOUT
    while time.monotonic() < deadline and node.process.poll() is None:
        url = f"http://127.0.0.1:{node.admin}/readyz"
        with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=1):
            return
        time.sleep(0.1)
    sys.exit(f"a node did not become ready:\n{node.log.read_text(errors='replace')}")


def usage(nodes: list[Node]) -> tuple[float, float, int]:
    """Returns the time, and the CPU microseconds and context switches of all threads."""
    cpu_ns, switches = 0, 0
    for node in nodes:
        for path in pathlib.Path(f"/proc/{node.process.pid}/task").glob("*/schedstat"):
            with contextlib.suppress(OSError):
                running, _, slices = path.read_text().split()
                cpu_ns += int(running)
                switches += int(slices)
    return time.monotonic(), cpu_ns / 1000, switches


def delivered(node: Node) -> float:
    """Returns the number of messages that a node has sent to its clients."""
    with urllib.request.urlopen(f"http://127.0.0.1:{node.admin}/metrics", timeout=10) as page:
        lines = page.read().decode().splitlines()
    return sum(float(it.split()[-1]) for it in lines if it.startswith("dunlin_publishes_sent_total"))


def packet(first: int, body: bytes) -> bytes:
    length, encoded = len(body), bytearray([first])
    while length > 127:
        encoded.append(length & 127 | 128)
        length >>= 7
    return bytes(encoded) + bytes([length]) + body


def connect(node: Node) -> socket.socket:
    client = socket.create_connection(("127.0.0.1", node.port), CLUSTER_TIMEOUT)
    client.sendall(packet(0x10, b"\0\4MQTT\4\2\0\0\0\0"))
    receive(client, 4)
    return client


def receive(client: socket.socket, count: int) -> None:
    while count > 0:
        received = len(client.recv(min(count, 1 << 20)))
        if received == 0:
            sys.exit("a node closed the connection of the client with large messages")
        count -= received


def send_large(first: Node, second: Node, seconds: float) -> None:
    """Sends a large QoS 1 message from one node to another about once per second."""
    end = time.monotonic() + seconds
    message = packet(0x32, b"\0\5large\0\1" + bytes(LARGE_BYTES))
    with connect(first) as publisher, connect(second) as subscriber:
        subscriber.sendall(packet(0x82, b"\0\1\0\5large\0"))
        receive(subscriber, 5)
        while time.monotonic() < end:
            publisher.sendall(message)
            # The subscriber gets the message with QoS 0, and so without a packet ID.
            receive(subscriber, len(message) - 2)
            receive(publisher, 4)
            time.sleep(max(0, min(1, end - time.monotonic())))


def measure(load: str, first: Node, second: Node, nodes: list[Node], row: str, seconds: int) -> list[float]:
    """Runs the load generator once, and returns the FIGURES."""
    command = [load, "bench", "traffic", "--json", *ROWS[row].split()]
    command += [f"--broker=127.0.0.1:{first.port}", f"--subscribe-at=127.0.0.1:{second.port}"]
    command += [f"--broker-pid={first.process.pid}", f"--seconds={seconds + SETTLE_SECONDS}"]
    idle = delivered(second)
    with subprocess.Popen(command, stdout=subprocess.PIPE) as generator:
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
        sys.exit(f"the load generator failed: {output.decode()}\n{first.log.read_text()}")
    elapsed, cpu_us, switches = (end - start for start, end in zip(before, after))
    latency = json.loads(output)["latency"]
    latencies = [latency[key] for key in ("p50_us", "p99_us", "max_us")]
    return [cpu_us / count, switches / count, *latencies, count / elapsed]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("binaries", nargs="*", default=[str(ROOT / "target/release/dunlin")])
    parser.add_argument("--rows", default="", help="only scenarios whose name contains this text")
    parser.add_argument("--runs", type=int, default=3, help="runs per scenario and binary")
    parser.add_argument("--seconds", type=int, default=3, help="duration of each measurement")
    parser.add_argument("--workers", type=int, default=2, help="worker threads per node")
    options = parser.parse_args()
    # Exit through the context managers, so that the nodes are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    print(f"{'':<42}", *(f"{name:>10}" for name in FIGURES), " binary")
    for row in (row for row in ROWS if options.rows in row):
        results: dict[tuple[str, str], list[list[float]]] = {}
        for binary in options.binaries * options.runs:
            with cluster(binary, options.workers) as nodes:
                for path, second in (("same node", nodes[0]), ("across nodes", nodes[1])):
                    figures = measure(options.binaries[0], nodes[0], second, nodes, row, options.seconds)
                    results.setdefault((path, binary), []).append(figures)
        for (path, binary), runs in sorted(results.items(), key=lambda it: it[0][0], reverse=True):
            medians = (statistics.median(values) for values in zip(*runs))
            cells = (f"{value:>10.2f}" if value < 100 else f"{value:>10.0f}" for value in medians)
            print(f"{row:<29}{path:<13}", *cells, f" {binary}", flush=True)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
