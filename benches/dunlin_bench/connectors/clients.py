"""MQTT clients that use little CPU."""

import random
import socket
import struct
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass

from .processes import HOST, TIMEOUT, Failure

PAYLOAD_BYTES = 200
# Maximum number of unacknowledged messages of a publisher.
WINDOW = 1000
PUBACK_BYTES = 4
# Time in seconds between the writes of a publisher with a fixed rate.
TICK = 0.02


def text(value: str) -> bytes:
    return struct.pack("!H", len(value.encode())) + value.encode()


def packet(first: int, body: bytes) -> bytes:
    header, rest = [first], len(body)
    while rest > 127:
        header.append(rest & 127 | 128)
        rest >>= 7
    return bytes([*header, rest]) + body


def publish_packet(topic: str, number: int, payload: bytes) -> bytes:
    return packet(0x32, text(topic) + struct.pack("!H", number % 65_535 + 1) + payload)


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


class Connection:
    """An MQTT 3.1.1 connection with a clean session, which counts the PUBACKs that it receives."""

    def __init__(self, port: int) -> None:
        self.sock = socket.create_connection((HOST, port), TIMEOUT)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.sock.sendall(packet(0x10, text("MQTT") + b"\4\2\0\0" + text("publisher")))
        if self.sock.recv(4) != b"\x20\2\0\0":
            self.sock.close()
            raise ConnectionRefusedError("the broker refused the publisher")
        self.received_bytes = 0

    def acknowledged(self) -> int:
        """Returns the number of acknowledged messages. MQTT requires PUBACKs in the order of the messages."""
        return self.received_bytes // PUBACK_BYTES

    def receive(self) -> None:
        data = self.sock.recv(1 << 16)
        if not data:
            raise ConnectionResetError("the broker closed the publisher's connection")
        self.received_bytes += len(data)


def publish_all(port: int, chunks: list[tuple[int, bytes]]) -> None:
    """Sends chunks, each a number of messages and their packets, and waits until all are acknowledged."""
    try:
        connection, sent = Connection(port), 0
        with connection.sock:
            for count, packets in chunks:
                while sent + count - connection.acknowledged() > WINDOW:
                    connection.receive()
                connection.sock.sendall(packets)
                sent += count
            while connection.acknowledged() < sent:
                connection.receive()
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
            except OSError:
                self.wanted_port = self.ports[(self.ports.index(port) + 1) % len(self.ports)]
                time.sleep(0.1)
        self.seconds = time.monotonic() - self.begin

    def publish(self, port: int) -> None:
        connection, first = Connection(port), self.sent
        self.connected_port = port
        try:
            while port == self.wanted_port and not self.is_stopping:
                due = int((time.monotonic() - self.begin) * self.rate)
                ids = range(self.sent, min(due, first + connection.acknowledged() + WINDOW))
                self.sent += len(ids)
                connection.sock.sendall(self.readings.packets(ids))
                time.sleep(TICK)
                if self.sent - first - connection.acknowledged() > WINDOW // 2:
                    connection.receive()
            while first + connection.acknowledged() < self.sent:
                connection.receive()
        finally:
            self.connected_port = None
            # PUBACKs that arrived before the connection broke still count.
            connection.sock.setblocking(False)
            try:
                connection.receive()
            except OSError:
                pass
            connection.sock.close()
            self.acknowledged.append(range(first, first + connection.acknowledged()))


@dataclass
class DeadLetter:
    connector: str
    topic: str
    reason: str
    payload: bytes


class DeadLetters:
    """An MQTT 5 subscriber for dead letters, at QoS 0."""

    def __init__(self, port: int, topic: str) -> None:
        self.sock = socket.create_connection((HOST, port), TIMEOUT)
        self.stream = self.sock.makefile("rb")
        self.sock.sendall(packet(0x10, text("MQTT") + b"\5\2\0\0\0" + text("")))
        self.sock.sendall(packet(0x82, b"\0\1\0" + text(topic) + b"\0"))
        for _ in ("CONNACK", "SUBACK"):
            self.stream.read(1)
            self.stream.read(self.variable_integer())

    def variable_integer(self) -> int:
        byte = self.stream.read(1)[0]
        return byte if byte < 128 else byte & 127 | self.variable_integer() << 7

    def read(self, count: int) -> Iterator[DeadLetter]:
        for _ in range(count):
            self.stream.read(1)
            body = self.stream.read(self.variable_integer())
            at, length, shift = 2 + int.from_bytes(body[:2]), 0, 0
            while shift == 0 or body[at - 1] > 127:
                at, length, shift = at + 1, length | (body[at] & 127) << shift, shift + 7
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
