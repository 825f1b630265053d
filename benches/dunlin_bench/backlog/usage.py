"""Memory and disk space of a broker."""

import contextlib
import pathlib

from ..brokers import Broker
from ..processes import process_tree


def memory_mb(broker: Broker, field: str = "VmRSS") -> float:
    """Returns the resident memory of all processes, or with `VmHWM` its peak."""
    statuses = (pathlib.Path(f"/proc/{pid}/status").read_text() for pid in process_tree(broker.child.pid))
    lines = (line for status in statuses for line in status.splitlines())
    return sum(int(it.split()[1]) for it in lines if it.startswith(field)) * 1024 / 1e6


def disk_mb(broker: Broker) -> float:
    total = 0
    for path in (broker.directory / "data").rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            total += path.stat().st_blocks * 512
    return total / 1e6
