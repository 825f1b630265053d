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
import base64
import contextlib
import hashlib
import os
import pathlib
import subprocess
import tempfile
from collections.abc import Iterator

from bench_common import ROOT

from . import brokers
from .background import accepting_service, pair_latency
from .clients import Client
from .storm import Storm
from .table import Report, Table

LOGINS = ["pbkdf2", "argon2", "http"]
PASSWORD = "a password"
PBKDF2_ROUNDS = 101

PLUGIN = """
[[plugins]]
name = "auth-http"
path = "{root}/plugins/dist/auth-http.wasm"
grants.http = ["private:http://127.0.0.1:{port}"]
config.url = "http://127.0.0.1:{port}/"
config.body.json = {{ user = "%{{username}}", password = "%{{password}}" }}
"""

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
    table = Table(COLUMNS)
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
            yield brokers.Setup(plugin=PLUGIN.format(root=ROOT, port=port))
    else:
        # All users have the same hash, which saves time here. Brokers still verify each user separately.
        password_hash = argon2_hash(dunlin) if login == "argon2" else pbkdf2_hash()
        names = ["pair", *(f"user-{number}" for number in range(users))]
        yield brokers.Setup(users="".join(f"{name}:{password_hash}\n" for name in names))


def pbkdf2_hash() -> str:
    salt = os.urandom(12)
    digest = hashlib.pbkdf2_hmac("sha512", PASSWORD.encode(), salt, PBKDF2_ROUNDS)
    return f"$7${PBKDF2_ROUNDS}${base64.b64encode(salt).decode()}${base64.b64encode(digest).decode()}"


def argon2_hash(dunlin: str) -> str:
    with tempfile.TemporaryDirectory(prefix="dunlin-scale-") as directory:
        file = pathlib.Path(directory, "users")
        command = [dunlin, "passwd", "--password-stdin", str(file), "user"]
        subprocess.run(command, input=f"{PASSWORD}\n", text=True, check=True, stdout=subprocess.DEVNULL)
        return file.read_text().strip().removeprefix("user:")


def measure(broker: brokers.Broker, setup: brokers.Setup, users: int, options: argparse.Namespace) -> dict[str, Report]:
    reports: dict[str, Report] = {}
    with broker.running(setup) as (_, port):
        sender, receiver = (Client(port, "tcp", options.clients + it, ("pair", PASSWORD)) for it in range(2))
        with sender.socket, receiver.socket:
            for state in ("cold", "warm"):
                with pair_latency(sender, receiver) as finish:
                    storm = Storm(port, options.clients, lambda number: (f"user-{number % users}", PASSWORD))
                    with contextlib.closing(storm):
                        report = storm.run(options.limit)
                        reports[state] = {"clients": options.clients, "users": users, **report, "pair_latency": finish()}
    return reports
