"""Many clients that connect at the same moment, and retry like MQTT client libraries."""

import collections
import dataclasses
import heapq
import random
import select
import socket
import time
from collections.abc import Callable

from .. import mqtt
from ..processes import HOST
from ..report import Report
from . import clients

# Time in seconds after which a client gives up an attempt.
ATTEMPT_TIMEOUT = 10
# A client waits 1 second after its first failure, and twice as long after each further one, up to this time in
# seconds. Each delay is shortened by a random part of up to a half.
MAX_RETRY_DELAY = 8
# Maximum number of attempts that are started or given up before sockets are served again.
MAX_BATCH = 500


@dataclasses.dataclass
class Attempt:
    number: int
    socket: socket.socket
    # The response that the client waits for; empty until the TCP connection is established.
    expected: bytes = b""
    received: bytes = b""


class Storm:
    """Connects and subscribes clients. They stay connected until the storm is closed."""

    def __init__(self, port: int, count: int, login: Callable[[int], tuple[str, str]]) -> None:
        self.port, self.count, self.login = port, count, login
        self.poller = select.epoll()
        self.attempts: dict[int, Attempt] = {}
        self.deadlines: collections.deque[tuple[float, int, Attempt]] = collections.deque()
        self.starts = [(0.0, number) for number in range(count)]
        self.delays = [1.0] * count
        self.connected: list[socket.socket] = []
        self.failures = {"refused": 0, "closed": 0, "timed_out": 0}

    def run(self, limit: float) -> Report:
        """Runs until all clients have their SUBACK, or for `limit` seconds."""
        started = time.monotonic()
        while len(self.connected) < self.count and (now := time.monotonic()) < started + limit:
            for _ in range(MAX_BATCH):
                if self.deadlines and self.deadlines[0][0] <= now:
                    _, descriptor, attempt = self.deadlines.popleft()
                    if self.attempts.get(descriptor) is attempt:
                        self.fail(attempt, "timed_out")
                elif self.starts and self.starts[0][0] <= now:
                    self.start(heapq.heappop(self.starts)[1], now)
                else:
                    break
            is_due = self.starts and self.starts[0][0] <= now
            for descriptor, _ in self.poller.poll(0 if is_due else 0.01):
                attempt = self.attempts[descriptor]
                try:
                    self.advance(attempt)
                except OSError:
                    self.fail(attempt, "closed")
        return {"seconds": time.monotonic() - started, "missing": self.count - len(self.connected), **self.failures}

    def close(self) -> None:
        for it in (*self.connected, *(attempt.socket for attempt in self.attempts.values())):
            it.close()
        self.poller.close()

    def start(self, number: int, now: float) -> None:
        attempt = Attempt(number, clients.new_socket(number))
        attempt.socket.setblocking(False)
        # The first write reports errors.
        attempt.socket.connect_ex((HOST, self.port))
        self.attempts[attempt.socket.fileno()] = attempt
        self.deadlines.append((now + ATTEMPT_TIMEOUT, attempt.socket.fileno(), attempt))
        self.poller.register(attempt.socket, select.EPOLLOUT)

    def advance(self, attempt: Attempt) -> None:
        if not attempt.expected:
            attempt.socket.sendall(clients.connect(attempt.number, self.login(attempt.number)))
            attempt.expected = clients.CONNACK
            self.poller.modify(attempt.socket, select.EPOLLIN)
            return
        received = attempt.socket.recv(64)
        attempt.received += received
        if not received:
            self.fail(attempt, "closed")
        elif not attempt.expected.startswith(attempt.received):
            self.fail(attempt, "refused")
        elif attempt.received == clients.CONNACK:
            attempt.socket.sendall(mqtt.subscribe([clients.topic(attempt.number)], qos=1, version=4))
            attempt.expected, attempt.received = clients.SUBACK, b""
        elif attempt.received == clients.SUBACK:
            self.remove(attempt)
            self.connected.append(attempt.socket)

    def fail(self, attempt: Attempt, cause: str) -> None:
        self.failures[cause] += 1
        self.remove(attempt)
        attempt.socket.close()
        delay = self.delays[attempt.number]
        self.delays[attempt.number] = min(2 * delay, MAX_RETRY_DELAY)
        heapq.heappush(self.starts, (time.monotonic() + delay * random.uniform(0.5, 1), attempt.number))

    def remove(self, attempt: Attempt) -> None:
        self.poller.unregister(attempt.socket)
        del self.attempts[attempt.socket.fileno()]
