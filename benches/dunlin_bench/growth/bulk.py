"""Cases with many filters or large payloads."""

import time

from .. import mqtt
from .case import Context

CLIENTS, FILTERS_PER_PACKET = 1000, 100
# Seconds that the broker gets to return unused memory.
RELEASE_SECONDS = 10


def measure_filters(context: Context, client_count: int, filter_count: int, template: str, what: str) -> None:
    """Lets all clients subscribe at once, and then unsubscribe at once."""
    clients = [mqtt.Client(context.broker.port, f"filters-{it}") for it in range(client_count)]
    starts = range(0, filter_count, FILTERS_PER_PACKET)
    subscribes, unsubscribes = [], []
    for client_number in range(client_count):
        filters = [template.format(client_number, it) for it in range(filter_count)]
        chunks = list(enumerate((filters[start : start + FILTERS_PER_PACKET] for start in starts), 1))
        subscribes.append(b"".join(mqtt.subscribe(chunk, packet_id=number) for number, chunk in chunks))
        unsubscribes.append(b"".join(mqtt.unsubscribe(chunk, number) for number, chunk in chunks))
    steps = [("subscribe", subscribes, mqtt.SUBACK), ("unsubscribe", unsubscribes, mqtt.UNSUBACK)]
    for _ in context.runs():
        for name, packets, answer in steps:
            with context.measure(f"{name} {client_count} x {filter_count} {what}"):
                for client, data in zip(clients, packets):
                    client.send(data)
                for client in clients:
                    for _ in starts:
                        client.expect_granted(answer)
    for client in clients:
        client.close()


def filters_of_many_clients(context: Context) -> None:
    measure_filters(context, CLIENTS, context.size // CLIENTS, "s/{}/{}", "topics")
    measure_filters(context, CLIENTS, context.size // CLIENTS, "s/{}/+/{}/#", "wildcard filters")


def filters_of_one_client(context: Context) -> None:
    measure_filters(context, 1, context.size // 10, "s/{}/{}", "topics")


def large_payloads(context: Context) -> None:
    publisher = mqtt.Client(context.broker.port, "publisher")
    for factor, subscriber_count in [(10, 1), (250, 1), (50, 10)]:
        size, topic = min(context.size, 1_000_000) * factor, f"large/{factor}"
        subscribers = [mqtt.Client(context.broker.port, f"large-{factor}-{it}") for it in range(subscriber_count)]
        for subscriber in subscribers:
            subscriber.subscribe(topic)
        message = mqtt.publish(topic, bytes(size))
        for _ in context.runs():
            with context.measure(f"{size / 1e6:g} MB to {subscriber_count}") as figures:
                publisher.send(message)
                for subscriber in subscribers:
                    subscriber.skip_message(1 << 16)
                figures["rss_mib"] = context.broker.resident_mib()
    with context.measure("idle afterwards, still connected") as figures:
        time.sleep(min(RELEASE_SECONDS, context.cap / 2, context.size / 20_000))
        figures["rss_mib"] = context.broker.resident_mib()
