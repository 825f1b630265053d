"""The tables and their rows."""

from dataclasses import dataclass

CONSUMERS = 8
CONNECTIONS = 10_000
# The load generator appends the number of each client.
USER_PREFIX, PASSWORD_PREFIX = "client-", "password-"

# The brokers of each table, unless --only selects others.
BROKERS = {
    "fleet": "dunlin,mosquitto,nats,nats-sync,rabbitmq",
    "open": "dunlin,mosquitto,nats,rabbitmq",
    "enterprise": "dunlin,mosquitto,nats",
    "tsung": "dunlin,mosquitto",
    "pairs": "dunlin,bare",
}


@dataclass(frozen=True)
class User:
    """A device that may only publish to `topic`, or a consumer that may only subscribe to it."""

    name: str
    password: str
    topic: str
    is_device: bool


@dataclass(frozen=True)
class Row:
    name: str
    # Arguments of the load generator.
    arguments: str
    # Deliveries or connections per second that are asked for. 0 stands for full load.
    rate: int = 0
    nodes: int = 1
    # With devices, the broker requires TLS and passwords, and has an ACL.
    devices: int = 0
    # Whether all publishers use the first node, and all subscribers the second.
    is_one_way: bool = False
    # If Tsung generates the load, its number of pairs. Each sends one message per second.
    tsung_pairs: int = 0

    @property
    def has_traffic(self) -> bool:
        return self.arguments.startswith("traffic")

    @property
    def is_persistent(self) -> bool:
        return "--persistent" in self.arguments

    def users(self) -> list[User]:
        topics = [f"load/fleet/{it % CONSUMERS}/{it}" for it in range(self.devices)]
        topics += [f"load/fleet/{it}/+" for it in range(CONSUMERS)]
        return [User(f"{USER_PREFIX}{n}", f"{PASSWORD_PREFIX}{n}", it, n < self.devices) for n, it in enumerate(topics)]


def traffic(pattern: str, publishers: int, subscribers: int, more: str) -> str:
    return f"traffic --qos=1 --pattern={pattern} --publishers={publishers} --subscribers={subscribers} {more}"


def enterprise() -> list[Row]:
    """The scale factors keep the rates within one CPU, and the clients within 20,000 open files."""
    shared = traffic("shared", 5000, 50, "--payload=16 --rate=5000 --mqtt=5")
    return [
        Row("1/100: 10000 connections, 5000/s", f"idle --connections={CONNECTIONS} --no-subscribe --rate=5000", 5000),
        Row("1/5: fan-out, 5 to 1000, 50/s", traffic("wildcard", 5, 1000, "--payload=16 --rate=50"), 50_000),
        Row("1/10: 5000 pairs, 5000/s", traffic("pairs", 5000, 5000, "--payload=16 --rate=5000"), 5000),
        Row("1/10: shared group, 5000 to 50, 5000/s", shared, 5000),
    ]


def tables(devices: int, connect_rate: int) -> dict[str, list[Row]]:
    login = f"--numbered-users --username={USER_PREFIX} --password={PASSWORD_PREFIX}"
    fleet = traffic("fleet", devices, CONSUMERS, f"--rate={devices} --persistent --json-payload {login}")
    connections = f"idle --connections={CONNECTIONS} --no-subscribe --rate={connect_rate}"
    paced = traffic("pairs", 50, 50, "--persistent --rate=1000")
    return {
        "fleet": [
            Row(f"{devices} devices, one node", fleet, devices, devices=devices),
            Row(f"{devices} devices, three nodes", fleet, devices, nodes=3, devices=devices),
        ],
        "open": [
            Row(f"{CONNECTIONS} connections, {connect_rate}/s", connections, connect_rate),
            Row("fan-out, 1 to 1000, 1/s", traffic("fan", 1, 1000, "--payload=16 --rate=1"), 1000),
            Row("1000 pairs, 1000/s", traffic("pairs", 1000, 1000, "--payload=16 --rate=1000"), 1000),
            Row("shared group, 1000 to 5, 1000/s", traffic("shared", 1000, 5, "--payload=16 --rate=1000"), 1000),
        ],
        "enterprise": enterprise(),
        "tsung": [Row(f"{it} pairs, {it}/s", "", tsung_pairs=it) for it in (1000, 5000)],
        "pairs": [
            Row("1000 clean pairs, 5000/s", traffic("pairs", 1000, 1000, "--rate=5000"), 5000),
            Row("100 clean pairs, full load", traffic("pairs", 100, 100, "--window=15")),
            Row("50 persistent pairs, 1000/s, one node", paced, 1000),
            Row("50 persistent pairs, 1000/s, three nodes", paced, 1000, nodes=3),
            Row("50 persistent pairs, 1000/s, three nodes, one way", paced, 1000, nodes=3, is_one_way=True),
            Row("500 to 1, persistent, full load", traffic("fan", 500, 1, "--persistent --window=4")),
            Row("50 persistent pairs, full load", traffic("pairs", 50, 50, "--persistent --window=16")),
            Row("1 persistent pair, window of 1", traffic("pairs", 1, 1, "--persistent --window=1")),
        ],
    }
