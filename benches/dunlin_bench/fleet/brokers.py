"""The brokers that are compared, and their configurations."""

import base64
import hashlib
import json
import pathlib
import re
import secrets
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from ..brokers import Broker, Certificate, Dunlin, Mosquitto, Nats, RabbitMq, cluster, private_file, unlimited
from ..processes import HOST, free_port, output
from .scenarios import Row

# Unacknowledged deliveries per consumer. This is the default of Dunlin and NATS, and the others are raised to it.
INFLIGHT = 1024


class Setup:
    """What a run provides to a broker."""

    def __init__(self, program: str, directory: pathlib.Path, row: Row) -> None:
        self.program, self.directory, self.row = program, directory, row
        self.certificate = Certificate(directory) if row.devices else None
        self.cpus = "0" if row.nodes == 1 else "0,1"

    def node_directory(self, number: int) -> pathlib.Path:
        path = self.directory / f"node-{number}"
        path.mkdir()
        return path

    def access_files(self) -> dict[str, pathlib.Path]:
        """Writes the passwords and the ACL in the formats that Dunlin and Mosquitto share."""
        users, rules = [], []
        for user in self.row.users():
            salt = secrets.token_bytes(12)
            digest = hashlib.sha512(user.password.encode() + salt).digest()
            users.append(f"{user.name}:$6${encoded(salt)}${encoded(digest)}\n")
            rules.append(f"user {user.name}\ntopic {'write' if user.is_device else 'read'} {user.topic}\n")
        files = {"password_file": users, "acl_file": rules}
        return {key: private_file(self.directory / key, "".join(lines)) for key, lines in files.items()}


def encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


def dunlin(setup: Setup, copies: int | None = None) -> list[Broker]:
    settings = unlimited("connections_per_address", "handshakes_per_second", "queued_messages", "queued_bytes")
    settings |= {"workers": 1, "durability": "fsync", "logging.level": "warn"}
    listener = None
    if setup.certificate:
        listener = setup.certificate.dunlin
        settings |= {"access.allow_anonymous": False}
        settings |= {f"access.{key}": path for key, path in setup.access_files().items()}
    if setup.row.nodes == 1:
        return [Dunlin(setup.program, setup.directory, settings, listener, cpus=setup.cpus)]
    if copies:
        settings["cluster.copies"] = copies
    return [*cluster(setup.program, setup.directory, settings, listener=listener, cpus=setup.cpus)]


def bare(setup: Setup) -> list[Broker]:
    port = free_port()
    return [Broker([setup.program, str(port)], setup.directory, port, setup.cpus)]


def mosquitto(setup: Setup) -> list[Broker]:
    lines = ["log_type error", "set_tcp_nodelay true", "max_queued_messages 0", f"max_inflight_messages {INFLIGHT}"]
    if setup.row.is_persistent:
        lines += ["persistence true", f"persistence_location {setup.directory}/"]
    if setup.certificate:
        lines += [*setup.certificate.mosquitto, *(f"{key} {path}" for key, path in setup.access_files().items())]
    else:
        lines.append("allow_anonymous true")
    return [Mosquitto(setup.program, setup.directory, lines, cpus=setup.cpus)]


def nats_users(row: Row) -> str:
    users = []
    for user in row.users():
        subject, nothing = user.topic.replace("/", ".").replace("+", "*"), {"deny": ">"}
        # NATS delivers QoS 1 messages through subjects of its own.
        publish, subscribe = ([subject], nothing) if user.is_device else (nothing, [subject, "$MQTT.sub.>"])
        permissions = {"publish": publish, "subscribe": subscribe}
        users.append({"user": user.name, "password": user.password, "permissions": permissions})
    return f"authorization: {json.dumps({'users': users, 'timeout': 10}, indent=1)}"


def nats(setup: Setup, jetstream: tuple[str, ...] = ()) -> list[Broker]:
    mqtt, common = [f"stream_replicas: {setup.row.nodes}"], []
    # With the default timeout, NATS disconnects publishers when it falls behind. Debian 12's NATS lacks the setting.
    if b"v2.9." not in output(setup.program, "--version"):
        mqtt.append('js_api_timeout: "60s"')
    if tls := setup.certificate:
        mqtt.append(f'tls {{ cert_file: "{tls.file}", key_file: "{tls.key}", timeout: 10 }}')
        common.append(nats_users(setup.row))
    addresses = [f"{HOST}:{free_port()}" for _ in range(setup.row.nodes)]
    routes = json.dumps([f"nats://{it}" for it in addresses])
    nodes: list[Broker] = []
    for number, address in enumerate(addresses):
        port, directory = free_port(), setup.node_directory(number)
        lines = [f"listen: {HOST}:{free_port()}", "mqtt {", f"listen: {HOST}:{port}", *mqtt, "}", *common]
        if setup.row.nodes > 1:
            lines.append(f'cluster {{ name: bench, listen: "{address}", routes: {routes} }}')
        nodes.append(Nats(setup.program, directory, port, lines, jetstream, directory.name, cpus=setup.cpus))
    return nodes


def rabbitmq_definitions(row: Row) -> str:
    users, permissions, topics = [], [], []
    for user in row.users():
        salt = secrets.token_bytes(4)
        digest = encoded(salt + hashlib.sha256(salt + user.password.encode()).digest())
        hashed = {"password_hash": digest, "hashing_algorithm": "rabbit_password_hashing_sha256"}
        users.append({"name": user.name, "tags": [], **hashed})
        owner = {"user": user.name, "vhost": "/"}
        permissions.append(owner | dict.fromkeys(("configure", "write", "read"), ".*"))
        key = f"^{re.escape(user.topic.replace('/', '.').replace('+', '*'))}$"
        write, read = (key, "^$") if user.is_device else ("^$", key)
        topics.append(owner | {"exchange": "amq.topic", "write": write, "read": read})
    access = {"users": users, "permissions": permissions, "topic_permissions": topics}
    return json.dumps({"vhosts": [{"name": "/"}], **access})


def rabbitmq(setup: Setup) -> list[Broker]:
    common = ["listeners.tcp = none", "log.connection.level = error", "mqtt.durable_queue_type = quorum"]
    common += [f"mqtt.prefetch = {INFLIGHT}", "mqtt.tcp_listen_options.nodelay = true"]
    if tls := setup.certificate:
        common += ["mqtt.listeners.tcp = none", "mqtt.allow_anonymous = false", "ssl_options.verify = verify_none"]
        common += [f"ssl_options.certfile = {tls.file}", f"ssl_options.keyfile = {tls.key}"]
    # The nodes share the port mapper of the first one, and the cookie in HOME.
    overrides: dict[str, object] = {"HOME": setup.directory, "ERL_EPMD_PORT": free_port()}
    # Idle schedulers would otherwise spin, which counts as CPU time.
    overrides["RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS"] = "+sbwt none +sbwtdcpu none +sbwtdio none"
    nodes: list[Broker] = []
    for number in range(setup.row.nodes):
        port, directory, name = free_port(), setup.node_directory(number), f"node-{number}@localhost"
        common.append(f"cluster_formation.classic_config.nodes.{number + 1} = {name}")
        lines = [*common, f"mqtt.listeners.{'ssl' if tls else 'tcp'}.1 = {HOST}:{port}"]
        if tls and number == 0:
            definitions = private_file(directory / "users.json", rabbitmq_definitions(setup.row))
            lines.append(f"load_definitions = {definitions}")
        variables = overrides | {"RABBITMQ_NODENAME": name}
        nodes.append(RabbitMq(setup.program, directory, port, lines, "rabbitmq_mqtt", variables, cpus=setup.cpus))
    return nodes


@dataclass(frozen=True)
class Variant:
    # The option that has the path of the program.
    option: str
    # Returns the nodes, which are not started yet.
    configure: Callable[[Setup], list[Broker]]
    # Where a message for a persistent session is when its publisher gets the PUBACK.
    durability: str

    def lacks(self, row: Row) -> str | None:
        """Returns the feature that the row needs and the broker does not have."""
        if self.option == "bare" and row.is_persistent:
            return "persistent sessions"
        if self.option == "mosquitto" and row.nodes > 1:
            return "cluster"
        if self.option in ("nats", "rabbitmq") and "--pattern=shared" in row.arguments:
            return "shared subscriptions in MQTT"
        return None


DUNLIN = "synced to disk; in a cluster on 2 nodes (3 copies; up to release 0.5.0, 2 copies)"
MAJORITY = "in a cluster on 2 nodes (3 copies)"
VARIANTS = {
    "dunlin": Variant("binary", dunlin, DUNLIN),
    "dunlin-2": Variant("binary", partial(dunlin, copies=2), "synced to disk; in a cluster on 2 nodes (2 copies)"),
    "before": Variant("before", dunlin, DUNLIN),
    "before-again": Variant("before", dunlin, DUNLIN),
    "bare": Variant("bare", bare, "not stored"),
    "mosquitto": Variant("mosquitto", mosquitto, "in memory, which is saved every 30 minutes"),
    "nats": Variant("nats", nats, f"in the page cache, which is synced every 2 minutes; {MAJORITY}"),
    "nats-sync": Variant(
        "nats", partial(nats, jetstream=("sync_interval: always",)), f"synced to disk (sync_interval: always); {MAJORITY}"
    ),
    "rabbitmq": Variant("rabbitmq", rabbitmq, f"synced to disk (quorum queues); {MAJORITY}"),
}
