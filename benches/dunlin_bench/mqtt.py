"""MQTT packets, and a minimal client that sends prepared packets in bulk.

A `version` is the protocol level: 4 for MQTT 3.1.1, or 5.
"""

import socket
from collections.abc import Iterable, Sequence
from typing import Self

from .processes import HOST, Failure

CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP, SUBSCRIBE, SUBACK, UNSUBSCRIBE, UNSUBACK = range(1, 12)
DISCONNECT = b"\xe0\0"
NO_PROPERTIES = {4: b"", 5: b"\0"}
# Session expiry interval of a session that never expires.
FOREVER = 0xFFFF_FFFF


def string(text: str) -> bytes:
    encoded = text.encode()
    return len(encoded).to_bytes(2) + encoded


def variable_integer(data: bytes, at: int) -> tuple[int, int]:
    """Returns the number at an offset, and the offset after it. Raises IndexError if it is incomplete."""
    value = shift = 0
    while True:
        value |= (data[at] & 127) << shift
        at, shift = at + 1, shift + 7
        if data[at - 1] < 128:
            return value, at


def packet(kind: int, body: bytes, flags: int = 0) -> bytes:
    header, length = [kind << 4 | flags], len(body)
    while length > 127:
        header.append(length & 127 | 128)
        length >>= 7
    return bytes([*header, length]) + body


def connect(
    client_id: str,
    login: Sequence[str] = (),
    version: int = 5,
    keep_alive: int = 0,
    expiry: int = 0,
    receive_maximum: int = 0,
    will_topic: str = "",
) -> bytes:
    """`login` is a user name, optionally with a password. The session is persistent if it has an `expiry`.

    A will has QoS 1, and the client ID as its payload.
    """
    flags = (0, 0x80, 0xC0)[len(login)] | (0 if expiry else 0x02) | (0x0C if will_topic else 0)
    properties = b"\x11" + expiry.to_bytes(4) if expiry else b""
    properties += b"\x21" + receive_maximum.to_bytes(2) if receive_maximum else b""
    if version == 4:
        properties = b""
    header = string("MQTT") + bytes([version, flags]) + keep_alive.to_bytes(2) + property_list(properties, version)
    will = NO_PROPERTIES[version] + string(will_topic) + string(client_id) if will_topic else b""
    return packet(CONNECT, header + string(client_id) + will + b"".join(map(string, login)))


def publish(
    topic: str,
    payload: bytes,
    packet_id: int = 0,
    retain: bool = False,
    qos: int = 1,
    version: int = 5,
    expiry: int = 0,
) -> bytes:
    """Returns a PUBLISH, which has QoS 0 unless it has a packet ID. `expiry` is in seconds (MQTT 5)."""
    identifier, flags = (packet_id.to_bytes(2), qos << 1) if packet_id else (b"", 0)
    properties = property_list(b"\x02" + expiry.to_bytes(4), version) if expiry else NO_PROPERTIES[version]
    return packet(PUBLISH, string(topic) + identifier + properties + payload, flags | retain)


def property_list(properties: bytes, version: int) -> bytes:
    """Puts the length in front of encoded properties, which must be shorter than 128 bytes."""
    return bytes([len(properties)]) + properties if properties else NO_PROPERTIES[version]


def subscribe(filters: Iterable[str], qos: int = 0, packet_id: int = 1, version: int = 5) -> bytes:
    entries = b"".join(string(it) + bytes([qos]) for it in filters)
    return packet(SUBSCRIBE, packet_id.to_bytes(2) + NO_PROPERTIES[version] + entries, 2)


def unsubscribe(filters: Iterable[str], packet_id: int = 1) -> bytes:
    return packet(UNSUBSCRIBE, packet_id.to_bytes(2) + NO_PROPERTIES[5] + b"".join(map(string, filters)), 2)


class Client:
    """A connected client with blocking calls. Its session is clean, unless a subclass sets `expiry`."""

    keep_alive = 0
    expiry = 0

    def __init__(
        self, port: int, client_id: str, login: Sequence[str] = (), version: int = 5, timeout: float | None = None
    ) -> None:
        self.version, self.socket = version, self.open(port, timeout)
        self.reader = self.socket.makefile("rb")
        self.send(connect(client_id, login, version, self.keep_alive, self.expiry))
        flags, reason = self.expect(CONNACK)[:2]
        if reason:
            raise Failure(f"{client_id} was refused with reason {reason:#x}")
        self.is_session_present = bool(flags & 1)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def open(self, port: int, timeout: float | None) -> socket.socket:
        tcp = socket.create_connection((HOST, port), timeout)
        tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return tcp

    def send(self, packets: bytes) -> None:
        self.socket.sendall(packets)

    def expect(self, kind: int) -> bytes:
        """Returns the body of the next packet, which must have this type."""
        return self.read(self.expect_header(kind))

    def expect_header(self, kind: int) -> int:
        """Returns the length of the next packet's body. The packet must have this type."""
        received, length, shift = self.read(1)[0] >> 4, 0, 0
        while (byte := self.read(1)[0]) > 127:
            length, shift = length | (byte & 127) << shift, shift + 7
        length |= byte << shift
        if received != kind:
            raise Failure(f"expected packet type {kind}, got {received}: {self.read(min(length, 200))!r}")
        return length

    def skip_message(self, read_bytes: int) -> None:
        """Discards the next packet, which must be a PUBLISH, in parts of `read_bytes`."""
        left = self.expect_header(PUBLISH)
        while left:
            left -= len(self.read(min(left, read_bytes)))

    def expect_puback(self) -> int:
        """Returns the reason code of the next packet, which must be a PUBACK."""
        body = self.expect(PUBACK)
        return body[2] if len(body) > 2 else 0

    def expect_accepted(self) -> None:
        if (reason := self.expect_puback()) >= 0x80:
            raise Failure(f"a message was refused with reason {reason:#x}")

    def expect_granted(self, kind: int = SUBACK) -> None:
        """Reads a SUBACK or UNSUBACK without an error."""
        if (reason := max(self.expect(kind)[2 + len(NO_PROPERTIES[self.version]) :])) >= 0x80:
            raise Failure(f"a filter was refused with reason {reason:#x}")

    def subscribe(self, topic_filter: str, qos: int = 0) -> None:
        self.send(subscribe([topic_filter], qos, version=self.version))
        self.expect_granted()

    def read(self, count: int) -> bytes:
        data = self.reader.read(count)
        if len(data) < count:
            raise Failure("the broker closed the connection")
        return data

    def receive(self, limit: int = 1 << 16) -> bytes:
        """Returns the bytes that have arrived. Bypasses the buffer of `read`, which must be empty."""
        if data := self.socket.recv(limit):
            return data
        raise Failure("the broker closed the connection")

    def close(self) -> None:
        self.reader.close()
        self.socket.close()
