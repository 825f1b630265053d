"""The load of each node, from MQTT 3.1.1 clients, and the CPU time that it costs."""

import asyncio
import json
import random
from collections.abc import Coroutine, Iterator, Sequence
from dataclasses import dataclass

from .. import mqtt
from ..brokers import Broker
from ..processes import HOST, Failure

PUBLISHERS, BURSTS, BURST_MESSAGES = 10, 100, 50
MESSAGES = PUBLISHERS * BURSTS * BURST_MESSAGES
SESSIONS, PARALLEL_SESSIONS = 2000, 20
TIMEOUT = 240


def reading(rng: random.Random) -> bytes:
    values = {
        "time": 1767225600 + rng.randrange(86400),
        "temperature": round(rng.gauss(21, 3), 1),
        "humidity": rng.randrange(30, 70),
        "battery": rng.randrange(100),
        "linkquality": rng.randrange(255),
        "voltage": rng.randrange(2800, 3100),
    }
    return json.dumps({**values, "firmware": "2.4.1", "state": "ON"}).encode()


READINGS = [reading(random.Random(seed)) for seed in range(MESSAGES)]


@dataclass
class Received:
    """Number of messages that have reached their consumers."""

    count: int = 0

    async def wait_for_all(self, nodes: int) -> None:
        while self.count < nodes * MESSAGES:
            await asyncio.sleep(0.05)


def busiest(nodes: Sequence[Broker], load: Coroutine[None, None, None]) -> float:
    """Runs a load, and returns the CPU seconds of the busiest node."""
    before = [node.cpu_seconds() for node in nodes]
    try:
        asyncio.run(asyncio.wait_for(load, TIMEOUT))
    except (OSError, EOFError) as error:
        raise nodes[0].failure(f"the load did not finish: {error!r}") from error
    return max(node.cpu_seconds() - seconds for node, seconds in zip(nodes, before, strict=True))


def bursts(publisher: str, has_new_topics: bool = False) -> Iterator[list[tuple[str, bytes]]]:
    """Yields the devices and payloads that a publisher sends at once."""
    for burst in range(BURSTS):
        first = burst * BURST_MESSAGES if has_new_topics else 0
        yield [(f"{publisher}-{first + number}", random.choice(READINGS)) for number in range(BURST_MESSAGES)]


async def connect(
    port: int, client_id: str, topic_filter: str = ""
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """A client with a filter has a persistent session."""
    reader, writer = await asyncio.open_connection(HOST, port)
    writer.write(mqtt.connect(client_id, version=4, expiry=mqtt.FOREVER if topic_filter else 0))
    if (await reader.readexactly(4))[3] != 0:
        raise Failure(f"the broker has refused {client_id}")
    if topic_filter:
        writer.write(mqtt.subscribe([topic_filter], 1, version=4))
        if (await reader.readexactly(5))[4] != 1:
            raise Failure(f"the broker has refused {topic_filter}")
    return reader, writer


async def publish(ports: Sequence[int], retain: bool = False) -> None:
    async def run(port: int, name: str) -> None:
        reader, writer = await connect(port, name)
        for burst in bursts(name, retain):
            packets = (
                mqtt.publish(f"data/{device}", payload, packet_id, retain, version=4)
                for packet_id, (device, payload) in enumerate(burst, 1)
            )
            writer.write(b"".join(packets))
            await reader.readexactly(4 * len(burst))
        writer.close()

    publishers = (run(port, f"{node}-{number}") for node, port in enumerate(ports) for number in range(PUBLISHERS))
    await asyncio.gather(*publishers)


async def consume(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, received: Received) -> None:
    """Acknowledges messages, all of which have two bytes for their length."""
    data = b""
    while more := await reader.read(1 << 18):
        data += more
        at = 0
        acks = []
        while at + 3 <= len(data) and (end := at + 3 + (data[at + 1] & 127 | data[at + 2] << 7)) <= len(data):
            packet_id_at = at + 5 + data[at + 4]
            acks.append(b"\x40\2" + data[packet_id_at : packet_id_at + 2])
            at = end
        data = data[at:]
        received.count += len(acks)
        writer.write(b"".join(acks))


async def exchange(ports: Sequence[int], topic_filter: str) -> None:
    """Publishes to one consumer on each node."""
    received = Received()
    consumers = [await connect(port, f"consumer-{port}", topic_filter) for port in ports]
    tasks = [asyncio.create_task(consume(*consumer, received)) for consumer in consumers]
    await publish(ports)
    await received.wait_for_all(len(tasks))


async def create_sessions(ports: Sequence[int]) -> None:
    async def run(port: int, first: int) -> None:
        for number in range(first, SESSIONS, PARALLEL_SESSIONS):
            _, writer = await connect(port, f"{port}-{number}", f"commands/{port}-{number}/#")
            writer.write(mqtt.DISCONNECT)
            writer.close()

    await asyncio.gather(*(run(port, first) for port in ports for first in range(PARALLEL_SESSIONS)))
