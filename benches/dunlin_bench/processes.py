"""Child processes, their ports and their CPU time."""

import contextlib
import os
import pathlib
import random
import signal
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable
from typing import Self

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
HOST = "127.0.0.1"

# Maximum time in seconds for a start, a failover or a query, also on an overloaded machine.
TIMEOUT = 300

# Abstract sockets that keep other runs of this script from choosing the same ports.
RESERVATIONS: list[socket.socket] = []
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Failure(Exception):
    """A run cannot continue."""


def free_port() -> int:
    """Returns a port below the ephemeral range, so that no connection takes it while its server is down."""
    while True:
        port, reservation = random.randrange(10_000, 32_000), socket.socket(socket.AF_UNIX)
        with contextlib.suppress(OSError), socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            reservation.bind(f"\0dunlin-connectors-{port}")
            tcp.bind((HOST, port))
            udp.bind((HOST, port))
            RESERVATIONS.append(reservation)
            return port
        reservation.close()


def http(port: int, path: str, body: bytes | None = None, timeout: float = TIMEOUT) -> bytes:
    with OPENER.open(f"http://{HOST}:{port}{path}", body, timeout) as response:
        return bytes(response.read())


def output(*command: str) -> bytes:
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=TIMEOUT, check=False)
    if result.returncode != 0:
        raise Failure(f"{command[0]} failed: {result.stderr.decode(errors='replace')}")
    return result.stdout


def wait_until(event: str, condition: Callable[[], object], interval: float = 0.5) -> None:
    """Waits until the condition holds. An OSError counts as false, because servers may still be starting."""
    deadline = time.monotonic() + TIMEOUT
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(interval)
    raise Failure(f"timed out after {TIMEOUT} s waiting until {event}")


def process_tree(root: int) -> dict[int, list[str]]:
    """Returns a process and its descendants, each with the fields of /proc/PID/stat that follow the name."""
    processes = {}
    for path in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            processes[int(path.name)] = (path / "stat").read_text(errors="replace").rpartition(")")[2].split()
    tree = [root] if root in processes else []
    for parent in tree:
        tree.extend(pid for pid, fields in processes.items() if int(fields[1]) == parent)
    return {pid: processes[pid] for pid in tree}


class Process:
    """A program that runs, with its descendants, until the end of a `with` block."""

    def __init__(self, command: list[str], log: pathlib.Path, stdin: int | None = None, stdout: int | None = None):
        self.command, self.log, self.stdin, self.stdout = command, log, stdin, stdout

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def start(self) -> None:
        with open(self.log, "ab") as log:
            stdin, stdout = self.stdin or subprocess.DEVNULL, self.stdout or log
            self.child = subprocess.Popen(self.command, stdin=stdin, stdout=stdout, stderr=log, start_new_session=True)

    def kill(self) -> None:
        """Sends SIGKILL to the process and its descendants."""
        if self.child.poll() is not None:
            return
        # A stopped process cannot start further children.
        self.child.send_signal(signal.SIGSTOP)
        for pid in process_tree(self.child.pid):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.child.wait()

    def exit_status(self) -> int | None:
        """Returns the exit code or signal without reaping the process, so that its CPU time stays readable."""
        if self.child.returncode is not None:
            return self.child.returncode
        result = os.waitid(os.P_PID, self.child.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        return result.si_status if result else None

    def failure(self, problem: str) -> Failure:
        return Failure(f"{problem}\nend of {self.log}:\n{self.log.read_text(errors='replace')[-3000:]}")

    def wait_until(self, event: str, condition: Callable[[], object], interval: float = 0.5) -> None:
        """Waits until the condition holds, and fails with the log if the process exits or the time is up."""

        def holds() -> object:
            if (status := self.exit_status()) is not None:
                raise Failure(f"{self.command[0]} exited with status {status}")
            return condition()

        try:
            wait_until(event, holds, interval)
        except Failure as failure:
            raise self.failure(str(failure)) from None

    def cpu_seconds(self) -> float:
        """Returns the user and system time of all threads and descendants, including those that have ended."""
        ticks = sum(int(it) for fields in process_tree(self.child.pid).values() for it in fields[11:15])
        return ticks / os.sysconf("SC_CLK_TCK")
