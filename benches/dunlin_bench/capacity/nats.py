"""Runs a load on a new cluster of NATS."""

import asyncio
import contextlib
import json
import pathlib
import zlib

from ..brokers import Nats
from ..processes import HOST, Failure, free_port
from . import loads

LOADS = ["queue", "stream", "retained", "sessions"]


class Client:
    """A client of the NATS protocol with one subscription."""

    async def open(self, port: int, subject: str, group: str = "") -> Client:
        self.subject = subject
        self.reader, self.writer = await asyncio.open_connection(HOST, port)
        self.writer.write(f'CONNECT {{"verbose":false}}\r\nSUB {subject} {group} 1\r\n'.encode())
        return self

    def request(self, subject: str, payload: bytes) -> bytes:
        return f"PUB {subject} {self.subject} {len(payload)}\r\n".encode() + payload + b"\r\n"

    async def receive(self) -> tuple[bytes, bytes]:
        """Returns the subject for a reply, and the payload."""
        while not (line := await self.reader.readuntil(b"\n")).startswith(b"MSG"):
            if line.startswith(b"PING"):
                self.writer.write(b"PONG\r\n")
        *_, reply, length = line.split()
        return reply, await self.reader.readexactly(int(length) + 2)

    async def call(self, api: str, body: object) -> None:
        """Repeats a request until JetStream, which may still be electing its leaders, accepts it."""
        while True:
            self.writer.write(self.request(f"$JS.API.{api}", json.dumps(body).encode()))
            with contextlib.suppress(TimeoutError):
                if b'"error"' not in (await asyncio.wait_for(self.receive(), 2))[1]:
                    return
                await asyncio.sleep(0.5)


def measure(program: str, directory: pathlib.Path, load: str, size: int, partitions: int) -> float:
    addresses = [f"{HOST}:{free_port()}" for _ in range(size)]
    mqtt_ports = [free_port() for _ in range(size)]
    routes = json.dumps([f"nats://{address}" for address in addresses])
    copies = min(size, 3)
    with contextlib.ExitStack() as running:
        nodes = []
        for address, mqtt_port in zip(addresses, mqtt_ports, strict=True):
            port = free_port()
            lines = [f"listen: {HOST}:{port}", f'mqtt {{ listen: "{HOST}:{mqtt_port}", stream_replicas: {copies} }}']
            if size > 1:
                lines.append(f'cluster {{ name: bench, listen: "{address}", routes: {routes} }}')
            (directory / str(port)).mkdir()
            nodes.append(running.enter_context(Nats(program, directory / str(port), port, lines, name=f"n{port}")))
        for node in nodes:
            node.wait_until_listening()
        ports = [node.port for node in nodes]
        if load in ("queue", "stream"):
            loads.busiest(nodes, declare(ports[0], load == "queue", partitions, copies))
            return loads.busiest(nodes, exchange(ports, load == "queue", partitions))
        loads.busiest(nodes, wait_for_mqtt(mqtt_ports))
        if load == "sessions":
            return loads.busiest(nodes, loads.create_sessions(mqtt_ports))
        return loads.busiest(nodes, loads.publish(mqtt_ports, retain=True))


async def wait_for_mqtt(ports: list[int]) -> None:
    for port in ports:
        while True:
            with contextlib.suppress(OSError, EOFError, Failure):
                await loads.connect(port, f"probe-{port}")
                break
            await asyncio.sleep(0.5)


async def declare(port: int, is_queue: bool, partitions: int, copies: int) -> None:
    client = await Client().open(port, "replies")
    for name in (f"p{index}" for index in range(partitions)):
        retention = "workqueue" if is_queue else "limits"
        stream = {"name": name, "subjects": [f"{name}.>"], "num_replicas": copies, "retention": retention}
        await client.call(f"STREAM.CREATE.{name}", stream)
        if is_queue:
            config = {"durable_name": "w", "deliver_subject": "jobs", "deliver_group": "w", "ack_policy": "explicit"}
            await client.call(f"CONSUMER.DURABLE.CREATE.{name}.w", {"stream_name": name, "config": config})


async def exchange(ports: list[int], is_queue: bool, partitions: int) -> None:
    received = loads.Received()

    async def consume(port: int) -> None:
        client = await Client().open(port, "jobs", "w")
        while True:
            reply, _ = await client.receive()
            client.writer.write(b"PUB " + reply + b" 0\r\n\r\n")
            received.count += 1

    def subject(device: str) -> str:
        return f"p{zlib.crc32(device.encode()) % partitions}.{device}"

    async def publish(port: int, name: str) -> None:
        client = await Client().open(port, f"replies.{name}")
        for burst in loads.bursts(name):
            client.writer.write(b"".join(client.request(subject(device), payload) for device, payload in burst))
            for _ in burst:
                if b'"error"' in (answer := (await client.receive())[1]):
                    raise Failure(f"NATS has refused a message: {answer!r}")

    consumers = [asyncio.create_task(consume(port)) for port in ports if is_queue]
    await asyncio.gather(*(publish(port, f"{port}-{number}") for port in ports for number in range(loads.PUBLISHERS)))
    await received.wait_for_all(len(consumers))
