"""Many clients that log in at once, and the latency of two other clients meanwhile.

Each broker is measured twice. "cold" is a broker that has just started. For "warm", all clients then
reset their connections and connect again, so that the broker may have cached their logins. A client
is back when it has its SUBACK. It gives up an attempt after 10 seconds, and retries after 1 to 8.

pbkdf2:  Each client has its own user, with PBKDF2 of 101 rounds as written by Mosquitto 2.0.
argon2:  Clients share --argon2-users users with argon2id, as written by `dunlin passwd`. A cold broker
         verifies each user once, in about 40 ms of CPU time. With 15,000 different users, it would
         need ten minutes. Only for Dunlin.
http:    Each client has its own user. The plugin auth-http, with default limits and without a cache,
         asks a service that accepts everyone. Only for Dunlin with plugins.

The broker has one CPU, also for hashing. The clients, the pair with 500 messages/s and the HTTP service
share another one, so the results include some of their own delays.
"""

import argparse
import asyncio
import base64
import contextlib
import hashlib
import math
import os
import re
import socket
from collections.abc import Iterator
from multiprocessing.connection import Connection

from ..brokers import PASSWORD, argon2_hash, auth_http, plugin
from ..observers import PROCESSES, Observer, Samples, exchange_messages
from ..processes import HOST
from ..report import Report
from . import brokers
from .clients import Device, topic
from .storm import Storm
from .table import Medians

LOGINS = ["pbkdf2", "argon2", "http"]
PBKDF2_ROUNDS = 101
# Time in seconds between two messages of the pair.
MESSAGE_INTERVAL = 0.002

COLUMNS = {
    "seconds": "seconds",
    "not back": "missing",
    "refused": "refused",
    "closed": "closed",
    "timed out": "timed_out",
    "pair p99 us": "pair_latency.p99_us",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--logins", nargs="+", choices=LOGINS, default=LOGINS)
    parser.add_argument("--clients", type=int, default=15_000)
    parser.add_argument("--argon2-users", type=int, default=500)
    parser.add_argument("--limit", type=float, default=60, help="seconds after which clients count as not back")


def run(options: argparse.Namespace) -> list[object]:
    brokers.use_client_cpu()
    table = Medians(COLUMNS)
    for login in options.logins:
        users = min(options.argon2_users, options.clients) if login == "argon2" else options.clients
        with prepared(login, users, options.binary) as setup:
            for broker in brokers.selected(options):
                if broker.is_dunlin or login == "pbkdf2":
                    runs = [measure(broker, setup, users, options) for _ in range(options.runs)]
                    for state in runs[0]:
                        table.add(f"{login}, {state}, {broker.name}", [it[state] for it in runs])
    return table.rows


@contextlib.contextmanager
def prepared(login: str, users: int, dunlin: str) -> Iterator[brokers.Setup]:
    if login == "http":
        with accepting_service() as port:
            yield brokers.Setup(plugin=plugin("auth-http", auth_http(port)))
    else:
        # All users have the same hash, which saves time here. Brokers still verify each user separately.
        password_hash = argon2_hash(dunlin) if login == "argon2" else pbkdf2_hash()
        names = ["pair", *(f"user-{number}" for number in range(users))]
        yield brokers.Setup(users="".join(f"{name}:{password_hash}\n" for name in names))


def pbkdf2_hash() -> str:
    salt = os.urandom(12)
    digest = hashlib.pbkdf2_hmac("sha512", PASSWORD.encode(), salt, PBKDF2_ROUNDS)
    return f"$7${PBKDF2_ROUNDS}${base64.b64encode(salt).decode()}${base64.b64encode(digest).decode()}"


@contextlib.contextmanager
def accepting_service() -> Iterator[int]:
    """Runs an HTTP service that accepts every login at once. Yields its port."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(asyncio.IncompleteReadError, OSError), contextlib.closing(writer):
            while True:
                length = re.search(rb"(?i)content-length: *(\d+)", await reader.readuntil(b"\r\n\r\n"))
                await reader.readexactly(int(length[1]) if length else 0)
                writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")

    async def serve() -> None:
        await (await asyncio.start_server(answer, sock=listener, backlog=1024)).serve_forever()

    with socket.create_server((HOST, 0)) as listener:
        process = PROCESSES.Process(target=lambda: asyncio.run(serve()))
        process.start()
        try:
            yield listener.getsockname()[1]
        finally:
            process.kill()
            process.join()


def percentiles(samples: Samples) -> Report:
    latencies, shares = sorted(took for _, took in samples), {"p50_us": 0.5, "p99_us": 0.99, "max_us": 1}
    return {key: latencies[round(share * (len(latencies) - 1))] * 1e6 for key, share in shares.items()}


def measure(
    broker: brokers.Candidate, setup: brokers.Setup, users: int, options: argparse.Namespace
) -> dict[str, Report]:
    def exchange(control: Connection) -> Samples:
        # A lost message fails the run, because the observer then never finishes.
        return exchange_messages(control, sender, receiver, topic(receiver.number), MESSAGE_INTERVAL, 8, math.inf)

    reports: dict[str, Report] = {}
    with (
        broker.running(setup) as process,
        Device(process.port, "tcp", options.clients, ("pair", PASSWORD)) as sender,
        Device(process.port, "tcp", options.clients + 1, ("pair", PASSWORD)) as receiver,
    ):
        for state in ("cold", "warm"):
            # The observer starts first, so that it has no copies of the sockets of the storm.
            pair = Observer(exchange)
            storm = Storm(process.port, options.clients, lambda number: (f"user-{number % users}", PASSWORD))
            with contextlib.closing(storm):
                report = {"clients": options.clients, "users": users, **storm.run(options.limit)}
                reports[state] = report | {"pair_latency": percentiles(pair.finish())}
    return reports
