"""Slow clients, each in a thread that runs until the scenario's process ends."""

import abc
import contextlib
import itertools
import threading
import time
from collections.abc import Sequence

from .. import mqtt
from ..processes import Failure

# Time in seconds after which a client gives up on a node that doesn't answer.
CLIENT_TIMEOUT = 10
RECONNECT_SECONDS = 1


class PersistentClient(mqtt.Client):
    expiry = mqtt.FOREVER


def abandon_session(port: int, client_id: str, topic_filter: str) -> None:
    with PersistentClient(port, client_id, timeout=CLIENT_TIMEOUT) as client:
        client.subscribe(topic_filter, qos=1)
        client.send(mqtt.DISCONNECT)


class Actor(abc.ABC):
    """Starts at once with the first port, and moves to the next one after each error."""

    def __init__(self, ports: Sequence[int]) -> None:
        self.successes = 0
        threading.Thread(target=self.run, args=[ports], daemon=True).start()

    def run(self, ports: Sequence[int]) -> None:
        for port in itertools.cycle(ports):
            with contextlib.suppress(OSError, Failure):
                self.use(port)
            time.sleep(RECONNECT_SECONDS)

    @abc.abstractmethod
    def use(self, port: int) -> None: ...


class Publisher(Actor):
    """Publishes the Unix time at QoS 1, `rate` times per second."""

    def __init__(self, ports: Sequence[int], client_id: str, topic: str, rate: float) -> None:
        self.client_id, self.topic, self.rate = client_id, topic, rate
        super().__init__(ports)

    def use(self, port: int) -> None:
        with mqtt.Client(port, self.client_id, timeout=CLIENT_TIMEOUT) as client:
            while True:
                client.send(mqtt.publish(self.topic, str(time.time()).encode(), packet_id=1))
                client.expect_accepted()
                self.successes += 1
                time.sleep(1 / self.rate)


class Consumer(Actor):
    """Has a persistent session, and acknowledges each message of a `Publisher` after `work_seconds`."""

    def __init__(self, ports: Sequence[int], client_id: str, topic_filter: str) -> None:
        self.client_id, self.topic_filter = client_id, topic_filter
        self.work_seconds = 0.0
        # Unix time at which the latest received message was published.
        self.published_at = time.time()
        super().__init__(ports)

    def use(self, port: int) -> None:
        with PersistentClient(port, self.client_id, timeout=CLIENT_TIMEOUT) as client:
            if not client.is_session_present:
                client.subscribe(self.topic_filter, qos=1)
            while True:
                body = client.expect(mqtt.PUBLISH)
                topic_end = 2 + int.from_bytes(body[:2])
                length, properties = mqtt.variable_integer(body, topic_end + 2)
                self.published_at = float(body[properties + length :])
                time.sleep(self.work_seconds)
                client.send(mqtt.packet(mqtt.PUBACK, body[topic_end : topic_end + 2]))
                self.successes += 1


class Visitors(Actor):
    """Different users who log in, publish one message and leave, `rate` times per second."""

    def __init__(self, port: int, rate: float) -> None:
        self.rate = rate
        self.topic = "visits"
        self.numbers = itertools.count()
        super().__init__([port])

    def use(self, port: int) -> None:
        while True:
            name = f"visitor-{port}-{next(self.numbers)}"
            with mqtt.Client(port, name, [name, "a password"], timeout=CLIENT_TIMEOUT) as client:
                client.send(mqtt.publish(self.topic, b"hello", packet_id=1))
                client.expect_accepted()
                client.send(mqtt.DISCONNECT)
            self.successes += 1
            time.sleep(1 / self.rate)
