"""Fills and drains the queues of many offline sessions, with `limits.memory = "512 MiB"`.

    different   100,000 sessions with 200 messages of 200 bytes each, published in turns
    same        1,000 sessions with the same 20,000 messages of 1 kB
"""

import argparse
import pathlib
import time
from concurrent.futures import ThreadPoolExecutor

from ..brokers import Dunlin
from ..report import print_table
from .clients import drain, fill, subscribe
from .usage import disk_mb, memory_mb

# Sessions, messages per session, and their size.
CASES = {"different": (100_000, 200, 200), "same": (1000, 20_000, 1000)}
# Number of clients that are connected at once.
CLIENTS = 16


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--case", action="append", choices=CASES, help="default: both")


def run_case(binary: str, directory: pathlib.Path, case: str) -> None:
    sessions, messages, size = CASES[case]
    topics = {f"device-{it}": f"to/{it:06}" if case == "different" else "to/all" for it in range(sessions)}
    settings = {"limits.memory": "512 MiB", "logging.connections": False}
    with Dunlin(binary, directory / case, settings) as broker, ThreadPoolExecutor(CLIENTS) as pool:

        def show(step: str, start: float) -> None:
            seconds = time.monotonic() - start
            time.sleep(10)
            memory = f"{memory_mb(broker):,.0f} MB memory (peak {memory_mb(broker, 'VmHWM'):,.0f})"
            print_table([(f"{case}, {step}", f"{seconds:.0f} s", memory, f"{disk_mb(broker):,.0f} MB disk")])

        broker.wait_until_ready()
        list(pool.map(lambda it: subscribe(broker.port, it, topics[it]), topics))
        start = time.monotonic()
        fill(broker.port, sorted(set(topics.values())), range(messages), size)
        show("fill", start)
        start = time.monotonic()
        list(pool.map(lambda it: drain(broker.port, it, topics[it], range(messages), size), topics))
        show("drain", start)


def run(options: argparse.Namespace, directory: pathlib.Path) -> None:
    for case in options.case or CASES:
        run_case(options.binary, directory, case)
