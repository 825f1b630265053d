"""Tests the queue `jobs` and the stream `log` with paho-mqtt 2. Argument: port."""

import sys
from queue import SimpleQueue

from paho.mqtt import client as mqtt
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties


def connect(protocol, callback_filter="#"):
    """Returns a client, and a function that waits for its next message. Paho matches topics against `callback_filter`."""
    messages = SimpleQueue()
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, protocol=protocol, manual_ack=True)
    client.message_callback_add(callback_filter, lambda _client, _data, message: messages.put(message))
    client.connect("127.0.0.1", int(sys.argv[1]))
    client.loop_start()
    return client, lambda: messages.get(timeout=20)


def close(client):
    client.disconnect()
    client.loop_stop()


def publish(topic, *payloads):
    client, _ = connect(mqtt.MQTTv311)
    for payload in payloads:
        client.publish(topic, payload, qos=1).wait_for_publish(20)
    close(client)


def unacknowledged_jobs_go_to_the_next_worker():
    publish("jobs/a", "first", "second")
    failing, receive = connect(mqtt.MQTTv311, "jobs/#")
    failing.subscribe("$share/jobs/jobs/#", qos=1)
    assert receive().payload == b"first"
    close(failing)

    worker, receive = connect(mqtt.MQTTv5, "jobs/+")
    worker.subscribe("$queue/jobs", qos=1)
    for payload, count in [(b"first", "2"), (b"second", "1")]:
        message = receive()
        assert (message.payload, message.properties.UserProperty) == (payload, [("delivery-count", count)])
        worker.ack(message.mid, message.qos)
    close(worker)


def a_replay_continues_with_live_messages():
    publish("log/a", "0", "1")
    reader, receive = connect(mqtt.MQTTv5, "log/#")
    properties = Properties(PacketTypes.SUBSCRIBE)
    properties.UserProperty = ("stream-offset", "earliest")
    properties.SubscriptionIdentifier = 7
    reader.subscribe("$stream/log/log/a", qos=1, properties=properties)
    publish("log/a", "2")
    for offset in "012":
        message = receive()
        assert message.payload.decode() == dict(message.properties.UserProperty)["offset"] == offset
        assert message.properties.SubscriptionIdentifier == [7]
    close(reader)


unacknowledged_jobs_go_to_the_next_worker()
a_replay_continues_with_live_messages()
print("ok")
