"""Tests a QUIC listener with aioquic, which shares no code with the broker. Uses MQTT 3.1.1.

Arguments: port, CA certificate, and the name of a test in TESTS. Prints "ok" on success.
"""

import contextlib
import socket
import sys
import time

from aioquic.quic import events
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection
from aioquic.quic.packet import QuicErrorCode

BROKER = ("127.0.0.1", int(sys.argv[1]))
TIMEOUT = 60
CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP = 0x10, 0x20, 0x30, 0x40, 0x50, 0x62, 0x70
SUBSCRIBE, SUBACK, PINGREQ, PINGRESP = 0x82, 0x90, 0xC0, 0xD0
PACKET_ID = b"\0\1"


def string(text):
    return len(text).to_bytes(2, "big") + text.encode()


def packet(first_byte, body=b""):
    assert len(body) < 128, "the length must fit into one byte"
    return bytes([first_byte, len(body)]) + body


class Client:
    """An MQTT client on the first stream of a QUIC connection. Queues its CONNECT before the handshake starts."""

    def __init__(self, name, ticket=None):
        configuration = QuicConfiguration(alpn_protocols=["mqtt"], server_name="localhost", session_ticket=ticket)
        configuration.load_verify_locations(sys.argv[2])
        self.tickets, self.input, self.handshake, self.closed = [], b"", None, None
        self.quic = QuicConnection(configuration=configuration, session_ticket_handler=self.tickets.append)
        self.bind("127.0.0.1")
        self.quic.connect(BROKER, time.monotonic())
        self.send(CONNECT, string("MQTT") + b"\4\2\0\0" + string(name))
        assert self.receive() == (CONNACK, b"\0\0")

    def bind(self, address):
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind((address, 0))

    def transmit(self):
        for datagram, address in self.quic.datagrams_to_send(time.monotonic()):
            self.socket.sendto(datagram, address)

    def wait_until(self, condition):
        deadline = time.monotonic() + TIMEOUT
        self.transmit()
        while not condition():
            assert not self.closed, self.closed
            assert time.monotonic() < deadline, "timed out"
            timer = self.quic.get_timer()
            self.socket.settimeout(min(max(timer - time.monotonic(), 0.001), 1))
            with contextlib.suppress(TimeoutError):
                self.quic.receive_datagram(*self.socket.recvfrom(65536), time.monotonic())
            if (timer := self.quic.get_timer()) is not None and timer <= time.monotonic():
                self.quic.handle_timer(time.monotonic())
            self.handle_events()
            self.transmit()

    def handle_events(self):
        while event := self.quic.next_event():
            if isinstance(event, events.StreamDataReceived):
                assert event.stream_id == 0, event
                self.input += event.data
            elif isinstance(event, events.HandshakeCompleted):
                self.handshake = event
            elif isinstance(event, events.ConnectionTerminated):
                self.closed = event

    def send(self, first_byte, body=b""):
        self.quic.send_stream_data(0, packet(first_byte, body))

    def receive(self):
        self.wait_until(lambda: len(self.input) >= 2 and len(self.input) >= 2 + self.input[1])
        end = 2 + self.input[1]
        received, self.input = (self.input[0], self.input[2:end]), self.input[end:]
        return received

    def ping(self):
        self.send(PINGREQ)
        assert self.receive() == (PINGRESP, b"")

    def subscribe(self, topic):
        self.send(SUBSCRIBE, PACKET_ID + string(topic) + b"\2")
        assert self.receive() == (SUBACK, PACKET_ID + b"\2")

    def publish(self, topic, payload, qos):
        self.send(PUBLISH | qos << 1, string(topic) + (PACKET_ID if qos else b"") + payload)
        if qos == 0:
            self.ping()
        elif qos == 1:
            assert self.receive() == (PUBACK, PACKET_ID)
        else:
            assert self.receive() == (PUBREC, PACKET_ID)
            self.send(PUBREL, PACKET_ID)
            assert self.receive() == (PUBCOMP, PACKET_ID)

    def expect_message(self, topic, payload, qos):
        first_byte, body = self.receive()
        packet_id = body[len(string(topic)) :][:2] if qos else b""
        assert (first_byte, body) == (PUBLISH | qos << 1, string(topic) + packet_id + payload)
        if qos == 1:
            self.send(PUBACK, packet_id)
        elif qos == 2:
            self.send(PUBREC, packet_id)
            assert self.receive() == (PUBREL, packet_id)
            self.send(PUBCOMP, packet_id)


def messages():
    subscriber, publisher = Client("subscriber"), Client("publisher")
    subscriber.subscribe("t")
    for qos in range(3):
        publisher.publish("t", b"message %d" % qos, qos)
        subscriber.expect_message("t", b"message %d" % qos, qos)


def second_stream():
    # A client that respects the broker's limit cannot open a second stream, and keeps using the first one.
    client = Client("respects the limit")
    client.quic.send_stream_data(4, packet(PINGREQ))
    client.ping()
    assert (client.quic._remote_max_streams_bidi, client.quic._remote_max_streams_uni) == (1, 0)

    client = Client("ignores the limit")
    client.quic._remote_max_streams_bidi = 2
    client.quic.send_stream_data(4, packet(PINGREQ))
    client.wait_until(lambda: client.closed)
    assert client.closed.error_code == QuicErrorCode.STREAM_LIMIT_ERROR, client.closed


def no_early_data():
    first = Client("first")
    first.wait_until(lambda: first.tickets)
    assert not any(ticket.max_early_data_size for ticket in first.tickets), first.tickets
    resumed = Client("resumed", first.tickets[-1])
    assert resumed.handshake.session_resumed and not resumed.handshake.early_data_accepted, resumed.handshake


def address_change():
    subscriber, publisher = Client("moves"), Client("stays")
    subscriber.subscribe("t")
    # First only the port changes, as behind a NAT router. Then the client moves to another network.
    for address in ["127.0.0.1", "127.0.0.2"]:
        old_socket = subscriber.socket
        subscriber.bind(address)
        # The broker still sends this message to the old address.
        publisher.publish("t", b"during the change", 1)
        if address != "127.0.0.1":
            subscriber.quic.change_connection_id()
        subscriber.quic.send_ping(0)
        subscriber.expect_message("t", b"during the change", 1)
        subscriber.ping()
        old_socket.close()


TESTS = {test.__name__: test for test in [messages, second_stream, no_early_data, address_change]}
TESTS[sys.argv[3]]()
print("ok")
