"""A minimal MQTT 5 client, which sends prepared packets in bulk."""

import socket
from collections.abc import Iterable

HOST = "127.0.0.1"
CONNACK, PUBLISH, PUBACK, SUBACK, UNSUBACK = 2, 3, 4, 9, 11
DISCONNECT = b"\xe0\0"
NO_PROPERTIES = b"\0"


class Failure(Exception):
    """A case cannot continue."""


def string(text: str) -> bytes:
    encoded = text.encode()
    return len(encoded).to_bytes(2) + encoded


def packet(first_byte: int, body: bytes) -> bytes:
    header, length = bytearray([first_byte]), len(body)
    while length > 127:
        header.append(length & 127 | 128)
        length >>= 7
    return bytes(header) + bytes([length]) + body


def connect(client_id: str, user: str | None = None, is_persistent: bool = False) -> bytes:
    flags = (0 if is_persistent else 0x02) | (0x80 if user else 0)
    properties = b"\x05\x11\xff\xff\xff\xff" if is_persistent else NO_PROPERTIES
    names = string(client_id) + (string(user) if user else b"")
    return packet(0x10, string("MQTT") + bytes([5, flags, 0, 0]) + properties + names)


def publish(topic: str, payload: bytes, packet_id: int | None = None, retain: bool = False) -> bytes:
    """Returns a PUBLISH, which has QoS 1 if it has a packet ID."""
    identifier = packet_id.to_bytes(2) if packet_id else b""
    first_byte = 0x30 | (2 if packet_id else 0) | retain
    return packet(first_byte, string(topic) + identifier + NO_PROPERTIES + payload)


def subscribe(filters: Iterable[str], qos: int = 0, packet_id: int = 1) -> bytes:
    entries = b"".join(string(it) + bytes([qos]) for it in filters)
    return packet(0x82, packet_id.to_bytes(2) + NO_PROPERTIES + entries)


def unsubscribe(filters: Iterable[str], packet_id: int = 1) -> bytes:
    return packet(0xA2, packet_id.to_bytes(2) + NO_PROPERTIES + b"".join(map(string, filters)))


class Client:
    """A connected client with blocking calls."""

    def __init__(self, port: int, client_id: str, user: str | None = None) -> None:
        self.socket = socket.create_connection((HOST, port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb")
        self.send(connect(client_id, user))
        if reason := self.expect(CONNACK)[1]:
            raise Failure(f"{client_id} was refused with reason {reason:#x}")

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

    def expect_puback(self) -> int:
        """Returns the reason code of the next packet, which must be a PUBACK."""
        body = self.expect(PUBACK)
        return body[2] if len(body) > 2 else 0

    def expect_accepted(self) -> None:
        if (reason := self.expect_puback()) >= 0x80:
            raise Failure(f"a message was refused with reason {reason:#x}")

    def expect_granted(self, kind: int = SUBACK) -> None:
        """Reads a SUBACK or UNSUBACK without an error."""
        if (reason := max(self.expect(kind)[3:])) >= 0x80:
            raise Failure(f"a filter was refused with reason {reason:#x}")

    def subscribe(self, topic_filter: str) -> None:
        self.send(subscribe([topic_filter]))
        self.expect_granted()

    def read(self, count: int) -> bytes:
        data = self.reader.read(count)
        if len(data) < count:
            raise Failure("the broker closed the connection")
        return data

    def close(self) -> None:
        self.reader.close()
        self.socket.close()
