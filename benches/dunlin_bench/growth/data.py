"""Data directories with many sessions or retained messages. Each one is created once and copied for each broker."""

import os
import pathlib
import shutil
import socket
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass

from .. import mqtt
from ..observers import PROCESSES
from ..processes import Failure
from .broker import Broker

CREATING_PROCESSES = 3
# Number of connections or messages that wait for the same write to the disk.
BATCH = 250
OPEN_ACL = "pattern readwrite #\n"


def retained_topic(number: int) -> str:
    return f"a/{number:08}/c"


def create_sessions(broker: Broker, count: int) -> None:
    """Creates offline sessions with three filters each. The Unix socket is faster than TCP, and needs no ports."""
    path = str(broker.directory / "socket")

    def create(numbers: range) -> None:
        for first in range(0, len(numbers), BATCH):
            sockets = []
            for number in numbers[first : first + BATCH]:
                filters = [f"device/{number}/command", f"group/{number % 1000}/+", "all/#"]
                connect = mqtt.connect(f"s{number:08}", expiry=mqtt.FOREVER)
                sockets.append(connection := socket.socket(socket.AF_UNIX))
                connection.connect(path)
                connection.sendall(connect + mqtt.subscribe(filters, qos=1) + mqtt.DISCONNECT)
            for connection in sockets:
                while connection.recv(256):
                    pass
                connection.close()

    shares = [range(first, count, CREATING_PROCESSES) for first in range(CREATING_PROCESSES)]
    processes = [PROCESSES.Process(target=create, args=(it,), daemon=True) for it in shares]
    for process in processes:
        process.start()
    for process in processes:
        process.join()
    if (created := int(broker.metric("subscriptions")[0])) != 3 * count:
        raise Failure(f"{count} sessions have {created} subscriptions")


def create_retained(broker: Broker, count: int) -> None:
    client, step = mqtt.Client(broker.port, "writer", ["writer"]), 4 * BATCH
    for first in range(0, count, step):
        numbers = range(first, min(first + step, count))
        client.send(b"".join(mqtt.publish(retained_topic(it), bytes(20), it - first + 1, True) for it in numbers))
        for _ in numbers:
            client.expect_accepted()
    client.close()


@dataclass(frozen=True)
class DataSet:
    name: str
    create: Callable[[Broker, int], None]
    # The number of entries is the size of the benchmark divided by this number.
    divisor: int = 1


SESSIONS = DataSet("sessions", create_sessions)
FEW_SESSIONS = DataSet("sessions", create_sessions, divisor=100)
RETAINED = DataSet("retained", create_retained)


@dataclass(frozen=True)
class DataSets:
    """The prepared data directories in `directory`, which `binary` creates when they are first needed."""

    directory: pathlib.Path
    binary: str
    scratch: pathlib.Path

    def copy(self, data: DataSet, size: int, target: pathlib.Path) -> None:
        count = size // data.divisor
        source = self.directory / f"{data.name}-{count}"
        if not source.exists():
            self.create(data, count, source)
        shutil.copytree(source, target)
        # Otherwise, the broker's first commit would wait until the copy is written.
        for path in target.rglob("*"):
            descriptor = os.open(path, os.O_RDONLY)
            os.fsync(descriptor)
            os.close(descriptor)

    def create(self, data: DataSet, count: int, target: pathlib.Path) -> None:
        start = time.monotonic()
        with tempfile.TemporaryDirectory(dir=self.scratch) as directory:
            # A retained message names its publisher only if access rules have checked it.
            files = {"access.acl_file": OPEN_ACL} if data == RETAINED else {}
            broker = Broker(self.binary, pathlib.Path(directory), {}, files)
            try:
                if not broker.starts_within(60):
                    raise Failure("the broker does not start")
                data.create(broker, count)
                broker.stop()
            finally:
                broker.kill()
            self.directory.mkdir(parents=True, exist_ok=True)
            partial = target.with_suffix(f".{os.getpid()}")
            shutil.move(broker.directory / "data", partial)
            partial.rename(target)
        print(f"(created {count} {data.name} in {time.monotonic() - start:.1f} s)", file=sys.stderr, flush=True)
