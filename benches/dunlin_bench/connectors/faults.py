"""Counts lost, duplicated and reordered messages at the target after repeated faults.

    server    kill -9 of all processes of the target, which is started again at once
    node      kill -9 of the node that runs the connector, in a cluster of three. The node is
              started again after the failover. The publisher uses it in every second round
    network   all packets from and to the target are dropped. Needs root, for a network namespace

The publisher sends each ID once at QoS 1, and doesn't repeat unacknowledged messages. Each
fault starts after the connector has caught up with the previous one.

The exit code is 1 if an acknowledged message was lost, messages of one connection were
reordered, or a fault caused duplicates. A failover may duplicate one batch.
"""

import argparse
import bisect
import contextlib
import ctypes
import os
import pathlib
import random
import time
import tomllib
from collections.abc import Iterator

from ..brokers import Dunlin, cluster
from ..processes import Failure, output, wait_until
from ..report import print_table
from .broker import SETTINGS, connector_table, connectors, wait_for_connectors, wait_until_drained
from .clients import SteadyPublisher
from .targets import Target

FAULTS = ["server", "node", "network"]
DEFAULT_BATCH_MESSAGES = 1000
CLONE_NEWNET = 0x4000_0000
TABLE = "readings"

FIREWALL = """table ip outage {{
    chain input {{ type filter hook input priority 0; tcp dport {port} drop; tcp sport {port} drop; }}
}}"""


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--fault", action="append", choices=FAULTS, help="default: all, one after another")
    parser.add_argument("--times", type=int, default=10)
    parser.add_argument("--rate", type=int, default=2000, help="messages per second")
    parser.add_argument("--outage", type=float, default=60, help="seconds of a network outage")
    parser.add_argument("--takeover", type=int, default=8, help="cluster.takeover in seconds")


def enter_network_namespace() -> None:
    """Moves this process into a new network namespace, so that firewall rules affect only its children."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        raise Failure(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}")
    output("ip", "link", "set", "lo", "up")


class Scenario:
    def __init__(self, options: argparse.Namespace, target: Target, nodes: list[Dunlin]) -> None:
        self.options, self.target, self.nodes = options, target, nodes
        self.publisher = SteadyPublisher([it.port for it in nodes], options.rate)

    def inject(self, fault: str, number: int) -> None:
        if fault == "server":
            self.target.kill()
            self.target.start()
            self.target.wait_until_ready()
        elif fault == "network":
            output("nft", FIREWALL.format(port=self.target.port))
            time.sleep(self.options.outage)
            output("nft", "delete table ip outage")
        else:
            self.kill_node(has_publisher=number % 2 == 0)

    def connector_node(self) -> Dunlin | None:
        """Returns the node on which the connector works, unless that is a failover instance."""
        working = [it["node"] for it in connectors(self.nodes[0]) if it["state"] == "working"]
        return next((it for it in self.nodes if working == [it.name]), None)

    def wait_for_cluster(self) -> Dunlin:
        """Waits until all nodes have their replicas, and returns the node that runs the connector."""
        for node in self.nodes:
            node.wait_until_ready()
        for node in self.nodes:
            node.wait_until(f"{node.name} has all replicas", node.has_all_replicas)
        found: list[Dunlin] = []

        def find() -> list[Dunlin]:
            found.extend(filter(None, [self.connector_node()]))
            return found

        self.nodes[0].wait_until("the connector works on a node", find)
        return found[0]

    def kill_node(self, has_publisher: bool) -> None:
        victim = self.wait_for_cluster()
        other = random.choice([it for it in self.nodes if it is not victim])

        def has_moved() -> bool:
            self.publisher.wanted_port = victim.port if has_publisher else other.port
            return self.publisher.connected_port == self.publisher.wanted_port

        wait_until("the publisher has moved", has_moved)
        time.sleep(random.uniform(1, 2))
        victim.kill()

        def has_failed_over() -> bool:
            return any(it["node"] != victim.name and it["out"]["messages"] for it in connectors(other))

        other.wait_until("the connector delivers after the failover", has_failed_over)
        victim.start()
        self.wait_for_cluster()

    def catch_up(self) -> int:
        """Waits until the connector has delivered the messages that were sent so far, and returns their number."""
        mark = self.publisher.sent

        def has_caught_up() -> bool:
            later = self.publisher.sent - mark
            return [it["state"] == "working" and it["queued_messages"] < later for it in connectors(self.nodes[0])] == [
                True
            ]

        self.nodes[0].wait_until("the connector has caught up", has_caught_up)
        return mark

    def run(self, fault: str) -> Iterator[int]:
        """Injects the faults, and yields the first ID after each recovery."""
        if len(self.nodes) > 1:
            self.wait_for_cluster()
        wait_for_connectors(self.nodes[0])
        self.publisher.start()
        try:
            self.catch_up()
            for number in range(self.options.times):
                time.sleep(random.uniform(1, 2))
                begin = time.monotonic()
                self.inject(fault, number)
                yield self.catch_up()
                seconds = time.monotonic() - begin
                print(f"{self.target.name}, {fault} {number + 1}: caught up after {seconds:.1f} s", flush=True)
        finally:
            self.publisher.is_stopping = True
        self.publisher.join()
        wait_until_drained(self.nodes[0])


def report(scenario: Scenario, fault: str, marks: list[int]) -> bool:
    """Prints the results, and returns whether all guarantees were kept."""
    publisher, target = scenario.publisher, scenario.target
    ids, starts = target.ids(TABLE), [it.start for it in publisher.acknowledged]
    seen, newest = bytearray(publisher.sent), [-1] * len(starts)
    duplicates, lost = [0] * len(marks), [0] * len(marks)
    reordered = overtaken = 0
    newest_of_all = -1

    def fault_of(message: int) -> int:
        return min(bisect.bisect_right(marks, message), len(marks) - 1)

    for message in ids:
        if seen[message]:
            duplicates[fault_of(message)] += 1
            continue
        seen[message], connection = 1, bisect.bisect_right(starts, message) - 1
        if message < newest[connection]:
            reordered += 1
        else:
            newest[connection] = message
        if message < newest_of_all:
            overtaken += 1
        else:
            newest_of_all = message
    for message in (it for acknowledged in publisher.acknowledged for it in acknowledged if not seen[it]):
        lost[fault_of(message)] += 1

    batch = tomllib.loads("\n".join(scenario.options.set)).get("batch_messages", DEFAULT_BATCH_MESSAGES)
    allowed = batch if fault == "node" else 0
    has_passed = not any(lost) and not reordered and max(duplicates) <= allowed
    rows = {
        "sent": f"{publisher.sent:,} in {publisher.seconds:.0f} s ({publisher.sent / publisher.seconds:,.0f}/s), none twice",
        "acknowledged": f"{sum(map(len, publisher.acknowledged)):,} (connections: {len(starts)})",
        "at the target": f"{len(ids):,} with {sum(seen):,} IDs",
        "lost": f"{sum(lost):,}, per fault {lost}",
        "duplicates": f"{sum(duplicates):,}, per fault {duplicates} (allowed: {allowed} each)",
        "reordered": f"{reordered:,} within a connection, {overtaken:,} in all ({target.order})",
    }
    print(f"{target.name}, {fault}, {len(marks)} times: {'passed' if has_passed else 'FAILED'}")
    print_table([("", name, value) for name, value in rows.items()])
    if target.caveat and not has_passed:
        print(f"  {target.caveat}", flush=True)
    return has_passed


def run_fault(options: argparse.Namespace, system: type[Target], directory: pathlib.Path, fault: str) -> bool:
    if fault == "network":
        enter_network_namespace()
    directory.mkdir()
    with contextlib.ExitStack() as stack:
        target = stack.enter_context(system(directory))
        target.wait_until_ready()
        connector = connector_table(options, target, "bench", "sensors/#", target.create_for_readings(TABLE))
        if fault == "node":
            settings = SETTINGS | {"cluster.takeover": f"{options.takeover}s"}
            nodes = cluster(options.binary, directory, settings, tables=connector, has_session=True)
        else:
            nodes = [Dunlin(options.binary, directory / "broker", SETTINGS, tables=connector, has_session=True)]
        for node in nodes:
            stack.enter_context(node)
        scenario = Scenario(options, target, nodes)
        return report(scenario, fault, list(scenario.run(fault)))


def run(options: argparse.Namespace, system: type[Target], directory: pathlib.Path) -> bool:
    results = [run_fault(options, system, directory / it, it) for it in options.fault or FAULTS]
    return all(results)
