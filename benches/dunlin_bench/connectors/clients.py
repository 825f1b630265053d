"""MQTT clients that use little CPU."""

import contextlib
import random
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass

from .. import mqtt
from ..processes import TIMEOUT, Failure

PAYLOAD_BYTES = 200
# Maximum number of unacknowledged messages of a publisher.
WINDOW = 1000
PUBACK_BYTES = 4
# Time in seconds between the writes of a publisher with a fixed rate.
TICK = 0.02


def publish_packet(topic: str, number: int, payload: bytes) -> bytes:
    return mqtt.publish(topic, payload, number % 65_535 + 1, version=4)


class Readings:
    """Encodes JSON messages of 200 bytes that start with their ID. Random digits limit their compression."""

    def __init__(self, topics: int) -> None:
        generator = random.Random(1)
        self.heads = [publish_packet(f"sensors/{it}", 0, bytes(PAYLOAD_BYTES)) for it in range(topics)]
        self.heads = [it[: -PAYLOAD_BYTES - 2] for it in self.heads]
        self.tails = []
        for _ in range(10_007):
            values = (generator.uniform(10, 30), generator.uniform(20, 80), generator.randbytes(16).hex().encode())
            tail = b',"celsius":%.2f,"humidity":%.1f,"note":"%s' % values + b" all values are in the normal range" * 4
            self.tails.append(tail[: PAYLOAD_BYTES - len('{"id":123456789"}')] + b'"}')

    def packets(self, ids: range) -> bytes:
        heads, tails = self.heads, self.tails
        return b"".join(
            b'%s%s{"id":%9d%s' % (heads[it % len(heads)], (it % 65_535 + 1).to_bytes(2), it, tails[it % len(tails)])
            for it in ids
        )


class Publisher(mqtt.Client):
    """An MQTT 3.1.1 connection with a clean session, which counts the PUBACKs that it receives."""

    def __init__(self, port: int) -> None:
        super().__init__(port, "publisher", version=4, timeout=TIMEOUT)
        self.received_bytes = 0

    def acknowledged(self) -> int:
        """Returns the number of acknowledged messages. MQTT requires PUBACKs in the order of the messages."""
        return self.received_bytes // PUBACK_BYTES

    def read_pubacks(self) -> None:
        self.received_bytes += len(self.receive())


def publish_all(port: int, chunks: list[tuple[int, bytes]]) -> None:
    """Sends chunks, each a number of messages and their packets, and waits until all are acknowledged."""
    try:
        connection, sent = Publisher(port), 0
        with connection:
            for count, packets in chunks:
                while sent + count - connection.acknowledged() > WINDOW:
                    connection.read_pubacks()
                connection.send(packets)
                sent += count
            while connection.acknowledged() < sent:
                connection.read_pubacks()
    except OSError as error:
        raise Failure(f"cannot publish: {error}") from None


class SteadyPublisher(threading.Thread):
    """Publishes consecutive IDs at a fixed rate, and tries the next node when it loses its connection.

    It never sends an ID twice, so every duplicate at the target comes from the broker.
    """

    def __init__(self, ports: list[int], rate: int) -> None:
        super().__init__(daemon=True)
        self.ports, self.rate, self.readings = ports, rate, Readings(topics=1)
        # The publisher moves to this port after its messages have been acknowledged.
        self.wanted_port = ports[0]
        self.connected_port: int | None = None
        self.is_stopping = False
        self.sent = 0
        # The acknowledged IDs of each connection that has ended.
        self.acknowledged: list[range] = []

    def run(self) -> None:
        self.begin = time.monotonic()
        while not self.is_stopping:
            port = self.wanted_port
            try:
                self.publish(port)
            except (OSError, Failure):
                self.wanted_port = self.ports[(self.ports.index(port) + 1) % len(self.ports)]
                time.sleep(0.1)
        self.seconds = time.monotonic() - self.begin

    def publish(self, port: int) -> None:
        connection, first = Publisher(port), self.sent
        self.connected_port = port
        try:
            while port == self.wanted_port and not self.is_stopping:
                due = int((time.monotonic() - self.begin) * self.rate)
                ids = range(self.sent, min(due, first + connection.acknowledged() + WINDOW))
                self.sent += len(ids)
                connection.send(self.readings.packets(ids))
                time.sleep(TICK)
                if self.sent - first - connection.acknowledged() > WINDOW // 2:
                    connection.read_pubacks()
            while first + connection.acknowledged() < self.sent:
                connection.read_pubacks()
        finally:
            self.connected_port = None
            # PUBACKs that arrived before the connection broke still count.
            connection.socket.setblocking(False)
            with connection, contextlib.suppress(OSError, Failure):
                connection.read_pubacks()
            self.acknowledged.append(range(first, first + connection.acknowledged()))


@dataclass
class DeadLetter:
    connector: str
    topic: str
    reason: str
    payload: bytes


def read_dead_letters(subscriber: mqtt.Client, count: int) -> Iterator[DeadLetter]:
    """Reads from an MQTT 5 subscription with QoS 0."""
    for _ in range(count):
        body = subscriber.expect(mqtt.PUBLISH)
        length, at = mqtt.variable_integer(body, 2 + int.from_bytes(body[:2]))
        # The publisher sets no properties, so all are user properties of the dead letter.
        end, strings = at + length, list[str]()
        while at < end:
            at += len(strings) % 2 == 0
            size = int.from_bytes(body[at : at + 2])
            strings.append(body[at + 2 : at + 2 + size].decode())
            at += 2 + size
        properties = dict(zip(strings[::2], strings[1::2]))
        connector, topic, reason = (properties[f"dunlin-dead-letter-{it}"] for it in ("bridge", "topic", "reason"))
        yield DeadLetter(connector, topic, reason, body[end:])
