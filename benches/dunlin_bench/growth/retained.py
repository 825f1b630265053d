"""Cases with retained messages."""

import socket
import time

from .. import mqtt
from .case import Context
from .data import retained_topic

SLOW_SECONDS, SLOW_BYTES_PER_SECOND, SLOW_READS_PER_SECOND = 2, 300_000, 20
LIMIT = 10


def receive_all(context: Context, operation: str) -> None:
    last = retained_topic(context.size - 1).encode()
    client = mqtt.Client(context.broker.port, "fast")
    with context.measure(operation):
        client.send(mqtt.subscribe(["#"]))
        data = b""
        while last not in data:
            data = data[-len(last) :] + client.receive(1 << 18)
    client.close()


def fast_subscriber(context: Context) -> None:
    for _ in context.runs():
        receive_all(context, f"subscriber gets {context.size} retained")


def slow_subscriber(context: Context) -> None:
    for run in context.runs():
        client = mqtt.Client(context.broker.port, f"slow-{run}")
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
        with context.measure(f"subscriber reads # at 300 kB/s for {SLOW_SECONDS} s"):
            client.send(mqtt.subscribe(["#"]))
            deadline = time.monotonic() + SLOW_SECONDS
            while time.monotonic() < deadline:
                client.socket.recv(SLOW_BYTES_PER_SECOND // SLOW_READS_PER_SECOND)
                time.sleep(1 / SLOW_READS_PER_SECOND)
        client.close()


def beyond_limit(context: Context) -> None:
    client = mqtt.Client(context.broker.port, "publisher")
    for number in range(LIMIT):
        client.send(mqtt.publish(retained_topic(number), b"x", 1, retain=True))
        client.expect_accepted()
    for run in context.runs():
        with context.measure("retained message beyond the limit") as figures:
            client.send(mqtt.publish(retained_topic(LIMIT + run), b"x", 1, retain=True))
            figures["reason"] = f"{client.expect_puback():#04x}"
