"""Minimal MQTT 3.1.1 clients, which need little time and memory even in large numbers."""

import socket
import ssl
import struct

from connector_bench.processes import HOST, Failure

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


def packet(first_byte: int, body: bytes) -> bytes:
    assert len(body) < 120, "one length byte must suffice, also for a WebSocket frame"
    return bytes([first_byte, len(body)]) + body


def string(text: str) -> bytes:
    return struct.pack("!H", len(text)) + text.encode()


def connect(client_id: str, login: tuple[str, str] | None = None) -> bytes:
    header = string("MQTT") + struct.pack("!BBH", 4, 0xC2 if login else 0x02, KEEP_ALIVE_SECONDS)
    return packet(0x10, header + b"".join(map(string, (client_id, *(login or ())))))


def subscribe(client_id: str) -> bytes:
    return packet(0x82, b"\x00\x01" + string(f"devices/{client_id}") + b"\x01")


def publish(client_id: str, payload: bytes) -> bytes:
    return packet(0x30, string(f"devices/{client_id}") + payload)


def new_socket(number: int) -> socket.socket:
    """Returns a socket on one of the source addresses. Closing it resets the connection, which leaves no state."""
    tcp = socket.socket()
    tcp.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    tcp.bind((f"127.0.1.{number % SOURCE_ADDRESSES + 1}", 0))
    return tcp


class Client:
    """Blocking client that is connected and subscribed to its own topic."""

    def __init__(self, port: int, transport: str, number: int, login: tuple[str, str] | None = None) -> None:
        self.id, self.is_websocket = f"device-{number}", transport == "ws"
        self.socket = new_socket(number)
        self.socket.settimeout(TIMEOUT)
        self.socket.connect((HOST, port))
        if transport == "tls":
            self.socket = TLS.wrap_socket(self.socket)
        if self.is_websocket:
            self.socket.sendall(UPGRADE)
            head = b""
            while not head.endswith(b"\r\n\r\n"):
                head += self.read(1024)
            if not head.startswith(b"HTTP/1.1 101"):
                raise Failure(f"the broker refused the WebSocket upgrade: {head!r}")
        self.request(connect(self.id, login), CONNACK)
        self.request(subscribe(self.id), SUBACK)

    def request(self, request: bytes, expected: bytes) -> None:
        if self.is_websocket:
            # Binary frames. A mask of zeros leaves the payload unchanged.
            request = bytes([0x82, 0x80 | len(request), 0, 0, 0, 0]) + request
            expected = bytes([0x82, len(expected)]) + expected
        self.socket.sendall(request)
        response = b""
        while len(response) < len(expected):
            response += self.read(len(expected) - len(response))
        if response != expected:
            raise Failure(f"{self.id} received {response!r} instead of {expected!r}")

    def read(self, limit: int) -> bytes:
        if received := self.socket.recv(limit):
            return received
        raise Failure(f"the broker closed the connection of {self.id}")
