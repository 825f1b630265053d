"""Measures the time that the plugin `rules` needs for the messages of one client, with the settings of its guide.

A subscriber receives all results. The CPU time is that of the whole broker. The command fails if the messages take more
than twice their CPU time, or if ten times as many elements cost more than twelve times as much.

    benches/rules --binary target/release/dunlin
"""

import json
import pathlib
import statistics
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

from . import command, mqtt
from .brokers import Dunlin, plugin
from .processes import cpu_nanoseconds
from .report import Table, number

RULES = [
    {"filter": "uplinks", "topic": "results", "payload": '{"at":{payload.at},"value":{payload.value}}'},
    {"filter": "arrays", "split": "{payload.values}", "topic": "results", "payload": '{"at":{payload.at},"value":{item}}'},
]
RESULT = mqtt.publish("results", b'{"at":1,"value":21.5}')
TIMEOUT = 60


def message(topic: str, **fields: object) -> bytes:
    return mqtt.publish(topic, json.dumps({**fields, "at": 1}).encode())


def measure(broker: Dunlin, packets: bytes, results: int, runs: int) -> tuple[float, float]:
    """Returns the medians of the elapsed time and the CPU time, in milliseconds."""
    elapsed: list[float] = []
    cpu: list[float] = []
    with (
        mqtt.Client(broker.port, "gateway", timeout=TIMEOUT) as gateway,
        mqtt.Client(broker.port, "subscriber", timeout=TIMEOUT) as subscriber,
        ThreadPoolExecutor(1) as sender,
    ):
        subscriber.subscribe("results")
        for _ in range(runs):
            cpu_before = cpu_nanoseconds(broker.child.pid)
            start = time.monotonic_ns()
            sent = sender.submit(gateway.send, packets)
            received = subscriber.read(len(RESULT) * results)
            elapsed.append((time.monotonic_ns() - start) / 1e6)
            sent.result()
            # The kernel adds the latest CPU time of another process only when its threads pause.
            time.sleep(0.01)
            cpu.append((cpu_nanoseconds(broker.child.pid) - cpu_before) / 1e6)
            if received != RESULT * results:
                raise broker.failure("the subscriber got wrong results")
    return statistics.median(elapsed), statistics.median(cpu)


def main() -> bool:
    parser = command.parser(__doc__)
    parser.add_argument("--binary", metavar="PATH", type=command.program, required=True, help="Dunlin")
    parser.add_argument("--runs", type=int, default=9, help="number of runs, of which the median is shown")
    options = parser.parse_args()
    settings = plugin("rules", {"grants.broker": True, "limits.deadline": "10ms", "config.rules": RULES})
    table = Table("<28", ">12", ">12")
    table.print("load", "elapsed, ms", "CPU, ms")
    with (
        tempfile.TemporaryDirectory(prefix="dunlin-rules-") as directory,
        Dunlin(options.binary, pathlib.Path(directory), settings) as broker,
    ):
        broker.wait_until_ready()

        def row(name: str, packets: bytes, results: int) -> tuple[float, float]:
            times = measure(broker, packets, results, options.runs)
            table.print(name, *map(number, times))
            return times

        elapsed, cpu = row("5,000 messages of 1 kB", message("uplinks", data="x" * 964, value=21.5) * 5000, 5000)
        _, short = row("split 1,000 elements", message("arrays", values=[21.5] * 1000), 1000)
        _, long = row("split 10,000 elements", message("arrays", values=[21.5] * 10_000), 10_000)
    print(f"elapsed / CPU time of the messages: {elapsed / cpu:.2f} (at most 2)")
    print(f"CPU time of 10,000 / 1,000 elements: {long / short:.2f} (at most 12)")
    return elapsed <= 2 * cpu and long <= 12 * short
