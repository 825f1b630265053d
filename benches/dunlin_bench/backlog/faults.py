"""Injects faults into three nodes while their connector has a backlog of ten times `limits.memory`.

PostgreSQL is down during the faults: kill -9 of the connector's node, the loss of its disk, a full disk, and a rolling
restart. Messages are published after each one. In the end, the table must have every acknowledged message, in order.

Needs root, because each node gets a file system in memory, and the servers that .ci/setup installs.
"""

import argparse
import contextlib
import pathlib
import shutil
import time

from .. import mqtt
from ..brokers import PLUGINS, Dunlin, cluster
from ..connectors.broker import connector_table, connectors, wait_until_drained
from ..connectors.targets import Postgres
from ..processes import TIMEOUT, Failure, output
from ..report import print_table

MEMORY_BYTES, PAYLOAD_BYTES, DISK_BYTES = 256 << 20, 16_000, 14 << 30
TABLE = "readings"
BATCH = 50


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--plugins", metavar="DIRECTORY", type=pathlib.Path, default=PLUGINS)
    parser.set_defaults(set=[])


class Scenario:
    def __init__(self, nodes: list[Dunlin]) -> None:
        self.nodes, self.sent = nodes, 0
        self.acknowledged: list[int] = []

    def publish(self, node: Dunlin, count: int) -> int:
        """Returns the number of refused messages."""
        before = len(self.acknowledged)
        with mqtt.Client(node.port, "publisher", timeout=TIMEOUT) as client:
            for _ in range(count // BATCH):
                ids, self.sent = range(self.sent, self.sent + BATCH), self.sent + BATCH
                payloads = ((b'{"id":%9d}' % it).ljust(PAYLOAD_BYTES) for it in ids)
                client.send(b"".join(mqtt.publish("sensors/1", it, at + 1) for at, it in enumerate(payloads)))
                self.acknowledged += [it for it in ids if client.expect_puback() < 0x80]
        return count // BATCH * BATCH - (len(self.acknowledged) - before)

    def owner(self) -> Dunlin:
        """Waits until all nodes have their replicas and none has failed over. Returns the node with the connector."""
        for node in self.nodes:
            node.wait_until_ready()

        def find() -> Dunlin | None:
            names = [it["node"] for it in connectors(self.nodes[0])]
            return next((it for it in self.nodes if names == [it.name]), None)

        self.nodes[0].wait_until("the connector runs on a node", find)
        for node in self.nodes:
            node.wait_until(f"{node.name} has all replicas", node.has_all_replicas)
        found = find()
        return found or self.owner()

    def kill(self, loses_disk: bool) -> str:
        victim = self.owner()
        other = next(it for it in self.nodes if it is not victim)
        victim.kill()
        start = time.monotonic()
        other.wait_until("the failover", lambda: any(it["node"] != victim.name for it in connectors(other)), 0.05)
        seconds = time.monotonic() - start
        if loses_disk:
            for path in (victim.directory / "data").iterdir():
                shutil.rmtree(path) if path.is_dir() else path.unlink()
        refused = self.publish(other, 100)
        victim.start()
        self.owner()
        return f"failover after {seconds:.1f} s, {refused} refused, all replicas after {time.monotonic() - start:.0f} s"

    def fill_disk(self) -> str:
        victim = self.owner()
        data = victim.directory / "data"
        # The broker keeps half of its reserve.
        output("mount", "-o", f"remount,size={shutil.disk_usage(data).used + (32 << 20)}", str(data))
        time.sleep(2)
        refused = [self.publish(it, 100) for it in self.nodes]
        output("mount", "-o", f"remount,size={DISK_BYTES}", str(data))
        self.owner()
        return f"{sum(refused)} of 300 refused"

    def restart_all(self) -> str:
        refused = 0
        for node in self.nodes:
            node.stop()
            node.start()
            refused += self.publish(self.owner(), 100)
        return f"{refused} refused"


def run(options: argparse.Namespace, directory: pathlib.Path) -> None:
    def show(name: str, value: str) -> None:
        print_table([(f"{name:<24}", value)])

    with contextlib.ExitStack() as stack:
        target = stack.enter_context(Postgres(directory))
        target.wait_until_ready()
        table = connector_table(options, target, "bench", "sensors/#", target.create_for_readings(TABLE))
        nodes = cluster(options.binary, directory, {"limits.memory": MEMORY_BYTES}, tables=table, has_session=True)
        for node in nodes:
            data = node.directory / "data"
            data.mkdir()
            output("mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES},mode=700", "tmpfs", str(data))
            stack.callback(output, "umount", "--lazy", str(data))
            stack.enter_context(node)
        scenario = Scenario(nodes)
        scenario.owner()
        target.__exit__()
        show("kill -9, empty store", scenario.kill(loses_disk=False))
        refused = scenario.publish(scenario.owner(), 10 * MEMORY_BYTES // PAYLOAD_BYTES + BATCH)
        show("fill", f"{len(scenario.acknowledged):,} acknowledged, {refused} refused")
        show("kill -9", scenario.kill(loses_disk=False))
        show("lost disk", scenario.kill(loses_disk=True))
        show("full disk", scenario.fill_disk())
        show("rolling restart", scenario.restart_all())
        target.start()
        target.wait_until_ready()
        wait_until_drained(nodes[0])
        stored = target.ids(TABLE)
        show("at the target", f"{len(stored):,} rows for {len(scenario.acknowledged):,} acknowledged messages")
        if list(dict.fromkeys(stored)) != scenario.acknowledged:
            raise Failure(f"{len(set(scenario.acknowledged) - set(stored)):,} messages are lost, or some are reordered")
