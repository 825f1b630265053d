"""Moves a client with a persistent session between the nodes of a cluster, with paho-mqtt.

Arguments: ports of the nodes. After a first visit to subscribe, the client visits each node twice. While it is offline,
messages for it are published on another node.
"""

import sys
import threading

import paho.mqtt.client as mqtt

HOST = "127.0.0.1"
PORTS = [int(port) for port in sys.argv[1:]]


def client(name, clean):
    return mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, name, clean_session=clean)


def publish(port, payloads):
    publisher = client("", True)
    publisher.connect(HOST, port)
    publisher.loop_start()
    for qos, payload in enumerate(payloads, 1):
        publisher.publish("news", payload, qos).wait_for_publish(30)
    publisher.disconnect()
    publisher.loop_stop()


def visit(port, expected, first):
    """Connects, and waits for the expected messages or, on the first visit, for the SUBACK."""
    received, done, present = [], threading.Event(), []

    def on_connect(it, _, flags, reason, __):
        assert reason == 0, reason
        present.append(flags.session_present)
        if first:
            it.subscribe("news", 2)

    def on_subscribe(*_):
        done.set()

    def on_message(_, __, message):
        received.append(message.payload.decode())
        if len(received) == len(expected):
            done.set()

    roaming = client("roams", False)
    roaming.on_connect, roaming.on_message = on_connect, on_message
    roaming.on_subscribe = on_subscribe
    roaming.connect(HOST, port)
    roaming.loop_start()
    assert done.wait(30), f"{received} instead of {expected}"
    roaming.disconnect()
    roaming.loop_stop()
    assert present == [not first], present
    assert sorted(received) == sorted(expected), f"{received} instead of {expected}"


visit(PORTS[0], [], True)
for turn in range(2 * len(PORTS)):
    messages = [f"{turn} at least once", f"{turn} exactly once"]
    publish(PORTS[(turn + 1) % len(PORTS)], messages)
    visit(PORTS[turn % len(PORTS)], messages, False)
print("ok")
