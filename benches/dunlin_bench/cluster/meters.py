"""Counters of the work that running brokers do. None of them needs privileges."""

import collections
import contextlib
import pathlib
import re
from typing import Protocol

from ..brokers import Broker
from ..processes import cpu_nanoseconds, process_tree

SYNCS = ("fsync", "fdatasync")


class Meter(Protocol):
    def start(self) -> None:
        """Starts a measurement."""

    def stop(self) -> dict[str, float]:
        """Returns the counts since the start."""


class Usage:
    """CPU time and wake-ups of brokers and their child processes, and the datagrams of the network namespace."""

    def __init__(self, nodes: list[Broker]) -> None:
        self.pids = [pid for node in nodes for pid in process_tree(node.child.pid)]

    def start(self) -> None:
        self.cpu_before = sum(map(cpu_nanoseconds, self.pids))
        self.datagrams_before = datagrams()
        self.wake_ups_before = self.wake_ups()

    def stop(self) -> dict[str, float]:
        cpu_ns = sum(map(cpu_nanoseconds, self.pids)) - self.cpu_before
        received = datagrams() - self.datagrams_before
        # A thread that ends takes its count with it, so a difference of sums could be negative.
        wake_ups = self.wake_ups() - self.wake_ups_before
        return {"cpu_us": cpu_ns / 1000, "wake_ups": wake_ups.total(), "datagrams": received}

    def wake_ups(self) -> collections.Counter[str]:
        """Returns the voluntary context switches of each thread."""
        switches = collections.Counter[str]()
        for pid in self.pids:
            for thread in pathlib.Path(f"/proc/{pid}/task").iterdir():
                with contextlib.suppress(OSError):
                    fields = (thread / "status").read_bytes().split()
                    switches[thread.name] = int(fields[fields.index(b"voluntary_ctxt_switches:") + 1])
        return switches


def datagrams() -> int:
    """Returns the number of received UDP datagrams. The count of sent ones has a segmented batch only once."""
    lines = pathlib.Path("/proc/net/snmp").read_text().splitlines()
    names, values = (line.split() for line in lines if line.startswith("Udp:"))
    return int(values[names.index("InDatagrams")])


class Calls:
    """System calls of brokers that were passed to `trace` before their start."""

    def __init__(self, nodes: list[Broker]) -> None:
        self.files = [trace_file(node) for node in nodes]

    def start(self) -> None:
        self.offsets = [file.stat().st_size for file in self.files]

    def stop(self) -> dict[str, float]:
        ends = [file.stat().st_size for file in self.files]
        calls = collections.Counter[str]()
        for file, start, end in zip(self.files, self.offsets, ends, strict=True):
            with file.open("rb") as trace:
                trace.seek(start)
                calls.update(re.findall(r"^\d+ +(\w+)\(", trace.read(end - start).decode(), re.MULTILINE))
        totals = {"system_calls": calls.total(), "syncs": sum(calls[name] for name in SYNCS)}
        return {**totals, **{f"call:{name}": count for name, count in calls.items()}}


def trace(node: Broker) -> None:
    """Makes strace the parent of a broker. Its own summary would include the start and the connects."""
    # Raw arguments need no reads of the broker's memory. With a status filter, each call is a single line.
    filters = ["--raw=all", "--signal=none", "--status=successful,failed"]
    node.command = ["strace", "--follow-forks", *filters, f"--output={trace_file(node)}", *node.command]


def trace_file(node: Broker) -> pathlib.Path:
    return node.directory / "strace"
