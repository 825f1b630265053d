#!/usr/bin/env python3
"""Measures what clients with persistent sessions notice of a rolling restart or upgrade.

Starts three nodes on this machine. Each client subscribes to a topic of its own, and
publishers send to these topics at QoS 1 and 2. Then each node in turn gets SIGTERM, is
started again, and becomes ready.

A client that loses its connection tries a random node at once, and the next one if that
node doesn't listen. After a refusal, it waits a second. An outage lasts from the first
attempt to the CONNACK that accepts the client. The delay of a message lasts from its
creation to its first delivery, so it also contains pauses in which clients stay connected.

    benches/rolling                            restart target/release/dunlin
    benches/rolling --upgrade-from old/dunlin  upgrade from another binary
    benches/rolling --clients 100 --rate 50 target/debug/dunlin

The exit code is 1 if a session or an acknowledged message was lost, a QoS 2 message was
duplicated, or messages were reordered.
"""

import argparse
import collections
import contextlib
import json
import pathlib
import random
import resource
import secrets
import select
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

ROOT = pathlib.Path(__file__).resolve().parent.parent

# Maximum time in seconds for a node to start or stop, and for all clients to subscribe.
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

CONFIG = """\
workers = {workers}
data_dir = "{directory}/data"

[[listeners]]
address = "{host}:21883"

[access]
allow_anonymous = true

[limits]
connections_per_address = "unlimited"
queued_messages = "unlimited"
queued_bytes = "unlimited"

[logging]
connections = false

[admin]
address = "{host}:29883"

[cluster]
name = "node-{number}"
address = "{host}:27883"
advertise = ["{host}:27883"]
secret = "{secret}"
join = {seeds}
"""

CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP, SUBACK = 2, 3, 4, 5, 6, 7, 9


class Node:
    def __init__(self, host: str, directory: pathlib.Path, binary: str) -> None:
        self.host, self.directory = host, directory
        self.process = self.spawn(binary)

    def spawn(self, binary: str) -> "subprocess.Popen[bytes]":
        with open(self.directory / "log", "ab") as log:
            command = [binary, "serve", "--config", str(self.directory / "dunlin.toml")]
            return subprocess.Popen(command, stdout=log, stderr=log)

    def wait_until_ready(self) -> None:
        deadline = time.monotonic() + TIMEOUT
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        while time.monotonic() < deadline and self.process.poll() is None:
            url = f"http://{self.host}:29883/readyz"
            with contextlib.suppress(OSError), opener.open(url, timeout=1):
                return
            time.sleep(0.1)
        log = (self.directory / "log").read_text(errors="replace")
        sys.exit(f"a node did not become ready:\n{log[-4000:]}")


def roll(nodes: list[Node], binary: str, pause: float) -> None:
    """Restarts the nodes one at a time with this binary."""
    time.sleep(pause)
    for number, node in enumerate(nodes):
        begin = time.monotonic()
        node.process.send_signal(signal.SIGTERM)
        if node.process.wait(TIMEOUT) != 0:
            sys.exit(f"node-{number} exited with code {node.process.returncode}")
        stopped = time.monotonic()
        node.process = node.spawn(binary)
        node.wait_until_ready()
        ready = time.monotonic()
        print(f"node-{number}: stopped in {stopped - begin:.1f} s, ready in {ready - stopped:.1f} s", flush=True)
        time.sleep(pause)


def packet(first: int, body: bytes) -> bytes:
    assert len(body) < 128
    return bytes([first, len(body)]) + body


def text(value: str) -> bytes:
    return struct.pack("!H", len(value)) + value.encode()


def variable_integer(data: bytes, at: int) -> tuple[int, int]:
    """Returns the number at an offset, and the offset after it. Raises IndexError if it is incomplete."""
    value = shift = 0
    while True:
        value |= (data[at] & 127) << shift
        at, shift = at + 1, shift + 7
        if data[at - 1] < 128:
            return value, at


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
    def __init__(self, hosts: list[str], subscribers: int) -> None:
        self.hosts, self.subscribers = hosts, subscribers
        count = subscribers + sum(PUBLISHERS.values())
        self.clients = [Client(number, number % len(hosts)) for number in range(count)]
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
        client.sock.connect_ex((self.hosts[client.node], 21883))
        self.by_descriptor[client.sock.fileno()] = client
        self.poller.register(client.sock, select.EPOLLIN)
        client.unread = client.unsent = b""
        # No keep alive, and a session expiry interval of an hour.
        header = text("MQTT") + b"\5\0\0\0" + b"\5\x11" + struct.pack("!I", 3600)
        self.send(client, packet(0x10, header + text(f"client-{client.number}")))

    def reconnect(self, client: Client, pause: float) -> None:
        assert client.sock
        del self.by_descriptor[client.sock.fileno()]
        client.sock.close()
        client.sock = None
        client.node = (client.node + 1) % len(self.hosts)
        if client.is_connected:
            client.is_connected, client.lost_at = False, time.monotonic()
            client.node = self.random.randrange(len(self.hosts))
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
            self.send(client, packet(PUBCOMP << 4, packet_id))
        elif kind in (PUBACK, PUBREC, PUBCOMP) and packet_id in client.in_flight:
            number, _ = client.in_flight.pop(packet_id)
            if kind != PUBCOMP and body[2:3] >= b"\x80":
                self.counts["rejected"] += 1
            elif kind != PUBCOMP:
                self.messages[number].is_acknowledged = True
                if kind == PUBREC:
                    client.in_flight[packet_id] = (number, packet(PUBREL << 4 | 2, packet_id))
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
            self.send(client, packet(0x82, b"\xff\xff\0" + text(f"rolling/{client.number}") + b"\2"))
        for _, repeated in client.in_flight.values():
            duplicate = 8 if repeated[0] >> 4 == PUBLISH else 0
            self.send(client, bytes([repeated[0] | duplicate]) + repeated[1:])
        self.publish(client)

    def receive(self, client: Client, qos: int, body: bytes) -> None:
        at = 2 + int.from_bytes(body[:2], "big")
        packet_id, number = body[at : at + 2], int.from_bytes(body[-8:], "big")
        self.send(client, packet((PUBACK if qos == 1 else PUBREC) << 4, packet_id))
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
            packet_id = struct.pack("!H", client.last_packet_id)
            body = text(f"rolling/{message.target}") + packet_id + b"\0" + struct.pack("!Q", number)
            client.in_flight[packet_id] = (number, packet(PUBLISH << 4 | message.qos << 1, body))
            self.send(client, client.in_flight[packet_id][1])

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
                sys.exit(f"only {self.counts['subscribed']} clients have subscribed")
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


def distribution(seconds: list[float]) -> str:
    if not seconds:
        return "none"
    ordered = sorted(seconds)
    p50, p99 = (ordered[(len(ordered) - 1) * percent // 100] for percent in (50, 99))
    within = 100 * sum(it <= 1 for it in ordered) / len(ordered)
    return f"p50 {p50:.2f} s, p99 {p99:.2f} s, maximum {ordered[-1]:.2f} s; {within:.1f} % of {len(ordered)} within 1 s"


def report(load: Load) -> bool:
    """Prints the results, and returns whether all guarantees were kept."""
    counts, clients = load.counts, load.clients
    acknowledged = collections.Counter(it.qos for it in load.messages if it.is_acknowledged)
    violations = {
        "clients still offline": sum(not it.is_connected for it in clients),
        "sessions lost": counts["sessions lost"],
        "messages lost": sum(it.is_acknowledged and not it.is_delivered for it in load.messages),
        "duplicated at QoS 2": counts["duplicated at QoS 2"],
        "reordered": counts["reordered"],
    }
    rows = {
        "outages": distribution([outage for it in clients for outage in it.outages]),
        "longest outage per client": distribution([max(it.outages) for it in clients if it.outages]),
        "delay of messages": distribution(load.delays),
        "CONNECTs refused": counts["refused"],
        "attempts without CONNACK": f"{counts['closed before CONNACK']} (node not listening, or stopping)",
        "acknowledged": f"{acknowledged[1]} at QoS 1, {acknowledged[2]} at QoS 2, of {len(load.messages)}",
        "duplicated at QoS 1": f"{counts['duplicated at QoS 1']} (allowed)",
        **violations,
    }
    for name, value in rows.items():
        print(f"{name:<27}{value}")
    return not any(violations.values())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", nargs="?", default=str(ROOT / "target" / "release" / "dunlin"))
    parser.add_argument("--upgrade-from", metavar="BINARY", help="binary that the nodes run before their restart")
    parser.add_argument("--clients", type=int, default=10_000)
    parser.add_argument("--rate", type=int, default=1_000, help="QoS 1 messages per second; QoS 2 adds a tenth")
    parser.add_argument("--pause", type=float, default=10, help="seconds between a node's start and the next stop")
    parser.add_argument("--workers", type=int, default=1)
    parser.add_argument("--keep", metavar="DIRECTORY", type=pathlib.Path, help="new directory for data and logs")
    options = parser.parse_args()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    # Each node has its own loopback address, so that all can use the same ports.
    network = f"127.{random.randrange(1, 255)}.{random.randrange(255)}"
    hosts = [f"{network}.{number}" for number in (1, 2, 3)]
    seeds = json.dumps([f"{host}:27883" for host in hosts])
    common = {"workers": options.workers, "secret": secrets.token_hex(32), "seeds": seeds}
    nodes: list[Node] = []
    with tempfile.TemporaryDirectory(prefix="dunlin-rolling-") as temporary:
        try:
            for number, host in enumerate(hosts):
                directory = pathlib.Path(options.keep or temporary, str(number)).resolve()
                directory.mkdir(parents=True)
                config = CONFIG.format(directory=directory, host=host, number=number, **common)
                (directory / "dunlin.toml").write_text(config)
                nodes.append(Node(host, directory, options.upgrade_from or options.binary))
            for node in nodes:
                node.wait_until_ready()
            load = Load(hosts, options.clients)
            load.subscribe_all()
            with ThreadPoolExecutor() as executor:
                rolled = executor.submit(roll, nodes, options.binary, options.pause)
                load.publish_until(rolled.done, {1: options.rate, 2: options.rate // 10})
                rolled.result()
            load.wait_for_deliveries()
        finally:
            for node in nodes:
                node.process.kill()
                node.process.wait(TIMEOUT)
    sys.exit(0 if report(load) else 1)


if __name__ == "__main__":
    main()
