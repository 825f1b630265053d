"""Clients with persistent sessions that reconnect, and count what they lose."""

import collections
import random
import select
import socket
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from .. import mqtt
from ..mqtt import CONNACK, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBACK, packet, variable_integer
from ..processes import HOST, Failure

# Maximum time in seconds for all clients to subscribe.
TIMEOUT = 120
# Time in seconds without a delivery after which missing messages count as lost.
DELIVERY_TIMEOUT = 30
# Pause in seconds before a refused client tries again.
REFUSAL_PAUSE = 1.0
# Maximum number of clients that create their session at the same time.
SETUP_WINDOW = 200
# Maximum number of unacknowledged messages of a publisher.
PUBLISH_WINDOW = 16
# Number of publishers for each QoS.
PUBLISHERS = {1: 30, 2: 6}


@dataclass
class Message:
    publisher: int
    target: int
    qos: int
    created: float
    is_acknowledged: bool = False
    is_delivered: bool = False


@dataclass(eq=False)
class Client:
    """An MQTT 5 client with a persistent session."""

    number: int
    node: int
    sock: socket.socket | None = None
    unread: bytes = b""
    unsent: bytes = b""
    is_connected: bool = False
    has_session: bool = False
    is_subscribed: bool = False
    lost_at: float | None = None
    outages: list[float] = field(default_factory=list)
    # Packet IDs of received QoS 2 messages whose PUBREL has not arrived.
    unreleased: set[bytes] = field(default_factory=set)
    # Number of the newest message that this client has received from each publisher.
    newest: dict[int, int] = field(default_factory=dict)
    # Messages that this client will publish, and its packets to repeat after a reconnect, by packet ID.
    backlog: collections.deque[int] = field(default_factory=collections.deque)
    in_flight: dict[bytes, tuple[int, bytes]] = field(default_factory=dict)
    last_packet_id: int = 0


class Load:
    def __init__(self, ports: list[int], subscribers: int) -> None:
        self.ports, self.subscribers = ports, subscribers
        count = subscribers + sum(PUBLISHERS.values())
        self.clients = [Client(number, number % len(ports)) for number in range(count)]
        first = subscribers + PUBLISHERS[1]
        self.publishers = {1: self.clients[subscribers:first], 2: self.clients[first:]}
        self.poller = select.epoll()
        self.by_descriptor: dict[int, Client] = {}
        self.paused: collections.deque[tuple[float, Client]] = collections.deque()
        self.messages: list[Message] = []
        self.delays: list[float] = []
        self.counts: collections.Counter[str] = collections.Counter()
        self.random = random.Random(1)

    def connect(self, client: Client) -> None:
        client.sock = socket.socket()
        client.sock.setblocking(False)
        client.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        client.sock.connect_ex((HOST, self.ports[client.node]))
        self.by_descriptor[client.sock.fileno()] = client
        self.poller.register(client.sock, select.EPOLLIN)
        client.unread = client.unsent = b""
        self.send(client, mqtt.connect(f"client-{client.number}", expiry=3600))

    def reconnect(self, client: Client, pause: float) -> None:
        assert client.sock
        del self.by_descriptor[client.sock.fileno()]
        client.sock.close()
        client.sock = None
        client.node = (client.node + 1) % len(self.ports)
        if client.is_connected:
            client.is_connected, client.lost_at = False, time.monotonic()
            client.node = self.random.randrange(len(self.ports))
        if pause:
            self.paused.append((time.monotonic() + pause, client))
        else:
            self.connect(client)

    def send(self, client: Client, data: bytes) -> None:
        assert client.sock
        was_blocked, data = bool(client.unsent), client.unsent + data
        try:
            data = data[client.sock.send(data) :]
        except BlockingIOError:
            pass
        except OSError:
            # The next read ends the connection.
            data = b""
        client.unsent = data
        if bool(data) != was_blocked:
            self.poller.modify(client.sock, select.EPOLLIN | (select.EPOLLOUT if data else 0))

    def read(self, client: Client) -> None:
        assert client.sock
        try:
            received = client.sock.recv(1 << 16)
        except BlockingIOError:
            return
        except OSError:
            received = b""
        if not received:
            self.counts["closed before CONNACK"] += not client.is_connected
            return self.reconnect(client, 0)
        data, at = client.unread + received, 0
        while True:
            try:
                length, start = variable_integer(data, at + 1)
            except IndexError:
                break
            if start + length > len(data):
                break
            first, body, at = data[at], data[start : start + length], start + length
            if first >> 4 == CONNACK and body[1] != 0:
                self.counts["refused"] += 1
                return self.reconnect(client, REFUSAL_PAUSE)
            self.handle(client, first, body)
        client.unread = data[at:]

    def handle(self, client: Client, first: int, body: bytes) -> None:
        kind, packet_id = first >> 4, body[:2]
        if kind == CONNACK:
            self.accepted(client, is_present=bool(body[0] & 1))
        elif kind == SUBACK:
            client.is_subscribed = True
            self.counts["subscribed"] += 1
        elif kind == PUBLISH:
            self.receive(client, first >> 1 & 3, body)
        elif kind == PUBREL:
            client.unreleased.discard(packet_id)
            self.send(client, packet(PUBCOMP, packet_id))
        elif kind in (PUBACK, PUBREC, PUBCOMP) and packet_id in client.in_flight:
            number, _ = client.in_flight.pop(packet_id)
            if kind != PUBCOMP and body[2:3] >= b"\x80":
                self.counts["rejected"] += 1
            elif kind != PUBCOMP:
                self.messages[number].is_acknowledged = True
                if kind == PUBREC:
                    client.in_flight[packet_id] = (number, packet(PUBREL, packet_id, 2))
                    self.send(client, client.in_flight[packet_id][1])
            self.publish(client)

    def accepted(self, client: Client, is_present: bool) -> None:
        if client.has_session and not is_present:
            self.counts["sessions lost"] += 1
        client.is_connected = client.has_session = True
        if client.lost_at is not None:
            client.outages.append(time.monotonic() - client.lost_at)
            client.lost_at = None
        if not client.is_subscribed:
            self.send(client, mqtt.subscribe([f"rolling/{client.number}"], qos=2, packet_id=0xFFFF))
        for _, repeated in client.in_flight.values():
            duplicate = 8 if repeated[0] >> 4 == PUBLISH else 0
            self.send(client, bytes([repeated[0] | duplicate]) + repeated[1:])
        self.publish(client)

    def receive(self, client: Client, qos: int, body: bytes) -> None:
        at = 2 + int.from_bytes(body[:2], "big")
        packet_id, number = body[at : at + 2], int.from_bytes(body[-8:], "big")
        self.send(client, packet(PUBACK if qos == 1 else PUBREC, packet_id))
        if qos == 2:
            if packet_id in client.unreleased:
                return
            client.unreleased.add(packet_id)
        message = self.messages[number]
        if message.is_delivered:
            self.counts[f"duplicated at QoS {qos}"] += 1
            return
        message.is_delivered = True
        self.delays.append(time.monotonic() - message.created)
        newest = client.newest.get(message.publisher, -1)
        self.counts["reordered"] += number < newest
        client.newest[message.publisher] = max(number, newest)

    def create_message(self, qos: int) -> None:
        """Half of the messages of a publisher go to the same client, so that their order is tested."""
        client = self.random.choice(self.publishers[qos])
        is_regular = self.random.random() < 0.5
        target = client.number * 7 // 2 if is_regular else self.random.randrange(self.subscribers)
        client.backlog.append(len(self.messages))
        self.messages.append(Message(client.number, target % self.subscribers, qos, time.monotonic()))
        self.publish(client)

    def publish(self, client: Client) -> None:
        while client.is_connected and client.backlog and len(client.in_flight) < PUBLISH_WINDOW:
            number = client.backlog.popleft()
            message = self.messages[number]
            client.last_packet_id = client.last_packet_id % 65_000 + 1
            data = mqtt.publish(f"rolling/{message.target}", number.to_bytes(8), client.last_packet_id, qos=message.qos)
            client.in_flight[client.last_packet_id.to_bytes(2)] = (number, data)
            self.send(client, data)

    def poll(self) -> None:
        while self.paused and self.paused[0][0] <= time.monotonic():
            self.connect(self.paused.popleft()[1])
        for descriptor, events in self.poller.poll(0.005, 256):
            client = self.by_descriptor.get(descriptor)
            if client and events & select.EPOLLOUT:
                self.send(client, b"")
            if client and events & ~select.EPOLLOUT:
                self.read(client)

    def subscribe_all(self) -> None:
        deadline, started = time.monotonic() + TIMEOUT, 0
        while self.counts["subscribed"] < len(self.clients):
            if time.monotonic() > deadline:
                raise Failure(f"only {self.counts['subscribed']} clients have subscribed")
            for client in self.clients[started : self.counts["subscribed"] + SETUP_WINDOW]:
                self.connect(client)
                started += 1
            self.poll()
        self.counts.clear()

    def publish_until(self, is_done: Callable[[], bool], rates: dict[int, int]) -> None:
        begin, created = time.monotonic(), dict.fromkeys(rates, 0)
        while not is_done():
            for qos, rate in rates.items():
                while created[qos] < (time.monotonic() - begin) * rate:
                    self.create_message(qos)
                    created[qos] += 1
            self.poll()

    def wait_for_deliveries(self) -> None:
        delivered, progress_at = len(self.delays), time.monotonic()
        while time.monotonic() - progress_at < DELIVERY_TIMEOUT:
            self.poll()
            if len(self.delays) > delivered:
                delivered, progress_at = len(self.delays), time.monotonic()
            is_complete = delivered + self.counts["rejected"] >= len(self.messages)
            # Late duplicates get a second to arrive.
            if is_complete and time.monotonic() - progress_at > 1:
                return
