"""Minimal MQTT 3.1.1 clients, which need little time and memory even in large numbers."""

import socket
import ssl
import struct
from collections.abc import Sequence

from .. import mqtt
from ..processes import HOST, Failure

CONNACK = b"\x20\x02\x00\x00"
SUBACK = b"\x90\x03\x00\x01\x01"
KEEP_ALIVE_SECONDS = 600
# Number of loopback addresses from which clients connect. Dunlin queues password checks per address.
SOURCE_ADDRESSES = 250
# Maximum time in seconds for a response to a blocking client.
TIMEOUT = 60

UPGRADE = (
    b"GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n"
)

# The certificate is not verified, which saves time and makes no difference to the broker.
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname = False
TLS.verify_mode = ssl.CERT_NONE
TLS.set_ecdh_curve("X25519")


def connect(number: int, login: Sequence[str]) -> bytes:
    return mqtt.connect(f"device-{number}", login, 4, KEEP_ALIVE_SECONDS)


def topic(number: int) -> str:
    return f"devices/device-{number}"


def new_socket(number: int) -> socket.socket:
    """Returns a socket on one of the source addresses. Closing it resets the connection, which leaves no state."""
    tcp = socket.socket()
    tcp.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    tcp.bind((f"127.0.1.{number % SOURCE_ADDRESSES + 1}", 0))
    return tcp


class Device(mqtt.Client):
    """Blocking client that is connected and subscribed to its own topic."""

    keep_alive = KEEP_ALIVE_SECONDS

    def __init__(self, port: int, transport: str, number: int, login: Sequence[str] = ()) -> None:
        self.transport, self.number = transport, number
        super().__init__(port, f"device-{number}", login, 4, TIMEOUT)
        self.subscribe(topic(number), qos=1)

    def open(self, port: int, timeout: float | None) -> socket.socket:
        self.socket = new_socket(self.number)
        self.socket.settimeout(timeout)
        self.socket.connect((HOST, port))
        if self.transport == "ws":
            self.socket.sendall(UPGRADE)
            head = b""
            while not head.endswith(b"\r\n\r\n"):
                head += self.receive(1024)
            if not head.startswith(b"HTTP/1.1 101"):
                raise Failure(f"the broker refused the WebSocket upgrade: {head!r}")
        return TLS.wrap_socket(self.socket) if self.transport == "tls" else self.socket

    def send(self, packets: bytes) -> None:
        if self.transport == "ws":
            assert len(packets) < 126, "one length byte must suffice"
            # A binary frame. A mask of zeros leaves the payload unchanged.
            packets = bytes([0x82, 0x80 | len(packets), 0, 0, 0, 0]) + packets
        super().send(packets)

    def expect_header(self, kind: int) -> int:
        # Each response is short and has its own frame.
        if self.transport == "ws" and self.read(2)[0] != 0x82:
            raise Failure("expected a binary WebSocket frame")
        return super().expect_header(kind)
