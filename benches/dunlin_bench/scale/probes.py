"""Single MQTT 3.1.1 clients that find out when a fleet of `dunlin bench devices` is served, and what it has kept."""

import contextlib
import re
import secrets
import time
from collections.abc import Callable, Sequence
from multiprocessing.connection import Connection

from .. import mqtt
from ..brokers import Dunlin
from ..observers import Samples
from ..processes import Failure

VERSION = 4
# Maximum time in seconds for a response.
TIMEOUT = 30
# Time in seconds between two attempts to connect, and between two messages of an exchange.
INTERVAL = 0.02
COMMANDS_PER_WRITE = 100
STATE = re.compile(rb'devices/(\d+)/state\{"firmware":"2\.4\.1","battery":\d+,[^}]*"uptime":86400\}')


class Device(mqtt.Client):
    """A device that resumes its persistent session."""

    expiry = mqtt.FOREVER

    def __init__(self, port: int, number: int, login: Sequence[str]) -> None:
        super().__init__(port, f"device-{number}", login, VERSION, TIMEOUT)


def command_topic(number: int) -> str:
    return f"devices/{number}/command"


def anonymous(node: Dunlin, client_id: str, topic_filter: str = "") -> mqtt.Client:
    """Returns a client with a clean session, which has subscribed with QoS 1 if there is a filter."""
    client = mqtt.Client(node.port, client_id, version=VERSION, timeout=TIMEOUT)
    if topic_filter:
        client.subscribe(topic_filter, qos=1)
    return client


def when_served(node: Dunlin, connect: Callable[[], mqtt.Client]) -> mqtt.Client:
    """Connects again and again, until the node accepts the client."""
    accepted: list[mqtt.Client] = []

    def is_served() -> bool:
        with contextlib.suppress(Failure):
            accepted.append(connect())
        return bool(accepted)

    node.wait_until(f"{node.name} serves a client", is_served, INTERVAL)
    return accepted[0]


def publish(client: mqtt.Client, topic: str, payload: bytes) -> None:
    client.send(mqtt.publish(topic, payload, 1, version=VERSION))
    client.expect_accepted()


def receive(client: mqtt.Client, payload: bytes) -> None:
    """Acknowledges QoS 1 messages, up to the first one with this payload."""
    while True:
        body = client.expect(mqtt.PUBLISH)
        topic_end = 2 + int.from_bytes(body[:2])
        client.send(mqtt.packet(mqtt.PUBACK, body[topic_end : topic_end + 2]))
        if body[topic_end + 2 :] == payload:
            return


def send_commands(node: Dunlin, numbers: range) -> None:
    with anonymous(node, "backend") as client:
        for first in range(0, len(numbers), COMMANDS_PER_WRITE):
            topics = [command_topic(it) for it in numbers[first : first + COMMANDS_PER_WRITE]]
            client.send(b"".join(mqtt.publish(it, b"on", at, version=VERSION) for at, it in enumerate(topics, 1)))
            for _ in topics:
                client.expect_accepted()


def exchange(control: Connection, node: Dunlin, topic: str, connect_receiver: Callable[[], mqtt.Client]) -> Samples:
    """Sends one QoS 1 message after the other through `node`. A sample includes the reconnects that it needs."""
    clients: list[mqtt.Client] = []

    def round_trip() -> tuple[float, float]:
        start, payload, is_queued = time.monotonic(), secrets.token_bytes(8), False
        while True:
            try:
                if not clients:
                    clients.extend([anonymous(node, "sender"), connect_receiver()])
                sender, receiver = clients
                if not is_queued:
                    publish(sender, topic, payload)
                    # Publishing again would hide that a persistent session has lost the message.
                    is_queued = bool(receiver.expiry)
                receive(receiver, payload)
                return start, time.monotonic() - start
            except (Failure, OSError):
                while clients:
                    clients.pop().close()
                time.sleep(INTERVAL)

    round_trip()
    control.send(None)
    samples = [round_trip()]
    while not control.poll(INTERVAL):
        samples.append(round_trip())
    return samples


def check_retained(node: Dunlin, devices: int) -> None:
    """Fails unless the node has the retained message of each device."""
    missing, data = set(range(devices)), b""
    with anonymous(node, "reader") as client, contextlib.suppress(TimeoutError):
        client.send(mqtt.subscribe(["devices/+/state"], version=VERSION))
        while missing:
            data += client.receive(1 << 18)
            missing.difference_update(map(int, STATE.findall(data)))
            # The end may be the beginning of a message, and no message is longer than this.
            data = data[-256:]
    if missing:
        raise Failure(f"{node.name} lacks {len(missing):,} retained messages, such as that of device {min(missing)}")
