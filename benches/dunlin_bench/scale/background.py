"""Processes that run next to the reconnecting clients: a pair that measures latency, and an HTTP service."""

import asyncio
import contextlib
import multiprocessing
import multiprocessing.connection
import re
import select
import socket
import struct
import time
from collections.abc import Callable, Iterator

from connector_bench.processes import HOST, Failure

from . import clients
from .table import Report

# Time in seconds between two messages of the pair.
MESSAGE_INTERVAL = 0.002
FORK = multiprocessing.get_context("fork")


@contextlib.contextmanager
def forked(work: Callable[[], None]) -> Iterator[None]:
    process = FORK.Process(target=work)
    process.start()
    try:
        yield
    finally:
        process.kill()
        process.join()


@contextlib.contextmanager
def pair_latency(sender: clients.Client, receiver: clients.Client) -> Iterator[Callable[[], Report]]:
    """Sends QoS 0 messages at a fixed rate. Yields a function that stops them and returns their latency.

    Enter this context before other sockets are opened, because the new process keeps copies of them.
    """
    near, far = FORK.Pipe()

    def finish() -> Report:
        near.send(None)
        if not near.poll(clients.TIMEOUT):
            raise Failure("the pair of clients has lost a message or its connection")
        latencies = sorted(near.recv())
        shares = {"p50_us": 0.5, "p99_us": 0.99, "max_us": 1}
        return {key: latencies[round(share * (len(latencies) - 1))] * 1e6 for key, share in shares.items()}

    with near, far, forked(lambda: exchange(sender, receiver, far)):
        yield finish


def exchange(sender: clients.Client, receiver: clients.Client, parent: multiprocessing.connection.Connection) -> None:
    length = len(clients.publish(receiver.id, bytes(8)))
    due, sent, received = time.monotonic(), 0, b""
    latencies: list[float] = []
    while not (is_stopping := sent > 0 and parent.poll()) or len(latencies) < sent:
        if not is_stopping and (now := time.monotonic()) >= due:
            sender.socket.sendall(clients.publish(receiver.id, struct.pack("d", now)))
            due, sent = due + MESSAGE_INTERVAL, sent + 1
        if select.select([receiver.socket], [], [], None if is_stopping else max(0, due - time.monotonic()))[0]:
            received += receiver.read(65536)
            while len(received) >= length:
                latencies.append(time.monotonic() - struct.unpack("d", received[length - 8 : length])[0])
                received = received[length:]
    parent.send(latencies)


@contextlib.contextmanager
def accepting_service() -> Iterator[int]:
    """Runs an HTTP service that accepts every login at once. Yields its port."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(asyncio.IncompleteReadError, OSError), contextlib.closing(writer):
            while True:
                length = re.search(rb"(?i)content-length: *(\d+)", await reader.readuntil(b"\r\n\r\n"))
                await reader.readexactly(int(length[1]) if length else 0)
                writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")

    async def serve() -> None:
        await (await asyncio.start_server(answer, sock=listener, backlog=1024)).serve_forever()

    with socket.create_server((HOST, 0)) as listener, forked(lambda: asyncio.run(serve())):
        yield listener.getsockname()[1]
