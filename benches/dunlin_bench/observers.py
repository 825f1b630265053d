"""Clients that have nothing to do with an operation, and measure how much it delays them."""

import multiprocessing
import select
import signal
import threading
import time
from collections.abc import Callable
from multiprocessing.connection import Connection

from . import mqtt
from .processes import Failure

PROCESSES = multiprocessing.get_context("fork")
CONNECT_INTERVAL = 0.05
# Seconds for which outstanding answers are awaited at the end.
GRACE = 1.5

# Start and duration in seconds of each exchange. One without an answer lasts until the end of the observation.
Samples = list[tuple[float, float]]


def exchange_messages(
    control: Connection,
    publisher: mqtt.Client,
    subscriber: mqtt.Client,
    topic: str,
    interval: float,
    payload_bytes: int = 4,
    grace: float = GRACE,
) -> Samples:
    """Sends QoS 0 messages from one client to another at a fixed rate, whether or not earlier ones have arrived."""

    def message(number: int) -> bytes:
        return mqtt.publish(topic, number.to_bytes(payload_bytes), version=publisher.version)

    size = len(message(0))
    sent: list[float] = []
    received: dict[int, float] = {}
    pending = b""

    def receive_until(deadline: float) -> None:
        nonlocal pending
        while select.select([subscriber.socket], [], [], max(deadline - time.monotonic(), 0))[0]:
            pending, now = pending + subscriber.receive(), time.monotonic()
            while len(pending) >= size:
                received[int.from_bytes(pending[size - payload_bytes : size])], pending = now, pending[size:]

    control.send(None)
    start = time.monotonic()
    while not sent or not control.poll():
        sent.append(time.monotonic())
        publisher.send(message(len(sent) - 1))
        receive_until(start + len(sent) * interval)
    deadline = time.monotonic() + grace
    while len(received) < len(sent) and time.monotonic() < deadline:
        receive_until(time.monotonic() + interval)
    return [(at, received.get(number, deadline) - at) for number, at in enumerate(sent)]


def connect_clients(control: Connection, port: int) -> Samples:
    """Connects one new client after the other, and measures the time until its CONNACK."""
    starts: list[float] = []
    ends: list[float] = []
    is_stopped = threading.Event()

    def connect() -> None:
        while not is_stopped.wait(CONNECT_INTERVAL):
            starts.append(time.monotonic())
            client = mqtt.Client(port, f"probe-{len(starts)}")
            ends.append(time.monotonic())
            client.send(mqtt.DISCONNECT)
            client.close()

    thread = threading.Thread(target=connect, daemon=True)
    thread.start()
    control.send(None)
    control.recv()
    is_stopped.set()
    thread.join(GRACE)
    return [(start, end - start) for start, end in zip(starts, [*ends, time.monotonic()])]


class Observer:
    """Runs `observe` in a process of its own, until `finish` is called. It keeps copies of open sockets."""

    def __init__(self, observe: Callable[[Connection], Samples]) -> None:
        self.control, remote = PROCESSES.Pipe()

        def run() -> None:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            remote.send(observe(remote))

        self.process = PROCESSES.Process(target=run, daemon=True)
        self.process.start()
        remote.close()
        self.receive()

    def finish(self) -> Samples:
        self.control.send(None)
        samples = self.receive()
        self.process.join()
        assert isinstance(samples, list)
        return samples

    def receive(self) -> object:
        try:
            if self.control.poll(60):
                return self.control.recv()
        except EOFError:
            pass
        self.process.kill()
        raise Failure("an unrelated client has lost its connection or got no answer")
