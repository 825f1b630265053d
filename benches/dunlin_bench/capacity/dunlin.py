"""Runs a load on a new cluster of Dunlin."""

import asyncio
import contextlib
import pathlib
import re
import time

from ..brokers import Dunlin, Settings, cluster
from ..processes import HOST, free_port, wait_until
from . import loads

LOADS = ["shared", "local", "queue", "stream", "connector", "retained", "sessions"]
FILTERS = {"shared": "$share/g/data/#", "local": "$share/g/data/#", "queue": "$queue/load"}
# Metrics that a node has once for each of its partitions.
PARTITION_METRICS = {"queue": "queue_messages", "stream": "stream_messages", "connector": "bridge_connected"}
# Time in which a new cluster places its replicas.
SETTLE_SECONDS = 3


def measure(binary: str, directory: pathlib.Path, load: str, size: int, partitions: int) -> float:
    database_port = free_port()
    settings = {"workers": 1, "limits.memory": "2 GiB", **settings_for(load, partitions, database_port)}
    nodes = cluster(binary, directory, settings, size) if size > 1 else [Dunlin(binary, directory, settings)]
    ports = [node.port for node in nodes]

    def is_spread() -> bool:
        counts = [len(node.metric(PARTITION_METRICS[load])) for node in nodes]
        return sum(counts) == partitions and max(counts) - min(counts) <= 1

    with contextlib.ExitStack() as running:
        for node in nodes:
            running.enter_context(node)
        for node in nodes:
            node.wait_until_ready()
        if size > 1:
            time.sleep(SETTLE_SECONDS)
        if load in PARTITION_METRICS:
            wait_until("the partitions are spread", is_spread)
        if load in FILTERS:
            return loads.busiest(nodes, loads.exchange(ports, FILTERS[load]))
        if load == "connector":
            return loads.busiest(nodes, publish_to_database(ports, database_port))
        if load == "sessions":
            return loads.busiest(nodes, loads.create_sessions(ports))
        return loads.busiest(nodes, loads.publish(ports, retain=load == "retained"))


def settings_for(load: str, partitions: int, database_port: int) -> Settings:
    owner: dict[str, object] = {"name": "load", "topics": ["data/#"]}
    if partitions > 1:
        owner["partitions"] = partitions
    url = f"http://{HOST}:{database_port}"
    influx = {"path": "builtin:influx", "grants.http": [url], "config": {"url": url, "database": "load"}}
    by_load: dict[str, Settings] = {
        "local": {"sessions.shared_strategy": "local"},
        "queue": {"queues": [{**owner, "key": "topic"}]},
        "stream": {"streams": [owner]},
        "connector": {"connectors": [{**owner, **influx, "restart_pause_max": "250ms"}]},
    }
    return by_load.get(load, {})


async def publish_to_database(ports: list[int], database_port: int) -> None:
    """Stands in for InfluxDB, and only counts the points."""
    received = loads.Received()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(EOFError, asyncio.CancelledError):
            while head := await reader.readuntil(b"\r\n\r\n"):
                length = re.search(rb"(?i)content-length: *(\d+)", head)
                body = await reader.readexactly(int(length[1]) if length else 0)
                received.count += body.count(b"temperature=")
                writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")

    with contextlib.closing(await asyncio.start_server(serve, HOST, database_port)):
        await loads.publish(ports)
        await received.wait_for_all(len(ports))
