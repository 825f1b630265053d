"""One broker with a million in-memory connections, measured by dunlin-million.

All clients connect and subscribe at once, while a pair of other clients exchanges 1,000 messages/s.
Then changing clients send each other 1,000 messages/s with QoS 1. Both steps are repeated while the
old connections still look alive. Each client sends a ping every 60 seconds.

The broker has one worker thread and the clients another thread. There are no sockets, store and log
lines. Needs about 3 GiB of memory.
"""

import argparse
import json

from ..processes import output
from .table import Medians

COLUMNS = {
    "seconds": "seconds",
    "bytes/client": "connection_bytes",
    "pair p99 us": "pair_latency.p99_us",
    "pair max us": "pair_latency.max_us",
    "then p99 us": "latency.p99_us",
    "then max us": "latency.max_us",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--clients", type=int, default=1_000_000)
    parser.add_argument("--messages", type=int, default=10_000, help="number of messages per latency measurement")


def run(options: argparse.Namespace) -> list[object]:
    table = Medians(COLUMNS)
    arguments = [f"--clients={options.clients}", f"--messages={options.messages}"]
    for name, program in {"dunlin": options.binary, "before": options.before}.items():
        if program:
            runs = [json.loads(output(program, *arguments)) for _ in range(options.runs)]
            for step in ("connect", "reconnect"):
                table.add(f"{step} {options.clients}, {name}", [it[step] for it in runs])
    return table.rows
