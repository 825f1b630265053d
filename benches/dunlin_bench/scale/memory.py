"""Memory per idle connection, as the slope between two numbers of clients.

Each client has one subscription. The slope leaves out everything that a broker needs only once.

broker:  growth of the resident memory of the broker's process.
kernel:  growth of the slab memory of the whole machine (Slab in /proc/meminfo) and of its TCP
         buffers (/proc/net/sockstat). It includes BOTH sockets of each loopback connection with
         their files and the client's bound port, and the broker's epoll entry. A machine with only
         the broker needs about half. Other activity on the machine distorts this value.
"""

import argparse
import contextlib
import pathlib
import re
import resource
import time

from ..processes import Failure
from ..report import Report
from . import brokers
from .clients import Device
from .table import Medians

# Time in seconds for the broker and the kernel to release temporary memory.
SETTLE_TIME = 1


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--transports", nargs="+", choices=brokers.TRANSPORTS, default=brokers.TRANSPORTS)
    parser.add_argument("--clients", nargs=2, type=int, default=[5_000, 18_000], metavar=("FEW", "MANY"))


def run(options: argparse.Namespace) -> list[object]:
    few, many = options.clients
    if not 0 < few < many:
        raise Failure("--clients needs a positive number and a larger one")
    brokers.use_client_cpu()
    table = Medians({"broker bytes": "broker_bytes", "kernel bytes": "kernel_bytes"})
    for transport in options.transports:
        for broker in brokers.selected(options):
            runs = [measure(broker, transport, few, many) for _ in range(options.runs)]
            table.add(f"{transport}, {broker.name}", runs)
    return table.rows


def measure(broker: brokers.Candidate, transport: str, few: int, many: int) -> Report:
    with broker.running(brokers.Setup(transport)) as process, contextlib.ExitStack() as sockets:
        samples = []
        for numbers in (range(few), range(few, many)):
            for number in numbers:
                sockets.enter_context(Device(process.port, transport, number))
            time.sleep(SETTLE_TIME)
            samples.append(sample(process.child.pid))
    slopes = {key: (samples[1][key] - samples[0][key]) / (many - few) for key in samples[0]}
    kernel_bytes = slopes["slab_bytes"] + slopes["tcp_buffer_bytes"]
    return {"clients": [few, many], "samples": samples, **slopes, "kernel_bytes": kernel_bytes}


def sample(pid: int) -> dict[str, int]:
    return {
        "broker_bytes": read_number(f"/proc/{pid}/smaps_rollup", r"^Rss: +(\d+) kB") * 1024,
        "slab_bytes": read_number("/proc/meminfo", r"^Slab: +(\d+) kB") * 1024,
        "tcp_buffer_bytes": read_number("/proc/net/sockstat", r"^TCP:.* mem (\d+)") * resource.getpagesize(),
    }


def read_number(path: str, pattern: str) -> int:
    match = re.search(pattern, pathlib.Path(path).read_text(), re.MULTILINE)
    if match is None:
        raise Failure(f"{path} has no line that matches {pattern}")
    return int(match[1])
