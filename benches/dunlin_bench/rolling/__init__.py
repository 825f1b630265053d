"""Measures what clients with persistent sessions notice of a rolling restart or upgrade.

Starts three nodes on this machine. Each client subscribes to a topic of its own, and
publishers send to these topics at QoS 1 and 2. Then each node in turn gets SIGTERM, is
started again, and becomes ready.

A client that loses its connection tries a random node at once, and the next one if that
node doesn't listen. After a refusal, it waits a second. An outage lasts from the first
attempt to the CONNACK that accepts the client. The delay of a message lasts from its
creation to its first delivery, so it also contains pauses in which clients stay connected.

    benches/rolling                            restart target/release/dunlin
    benches/rolling --upgrade-from old/dunlin  upgrade from another binary
    benches/rolling --clients 100 --rate 50 target/debug/dunlin

The exit code is 1 if a session or an acknowledged message was lost, a QoS 2 message was
duplicated, or messages were reordered.
"""

import collections
import contextlib
import pathlib
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

from .. import command
from ..brokers import Dunlin, cluster, unlimited
from ..report import print_table
from .load import Load

SETTINGS = unlimited("connections_per_address", "queued_messages", "queued_bytes") | {"logging.connections": False}


def roll(nodes: list[Dunlin], binary: str, pause: float) -> None:
    """Restarts the nodes one at a time with this binary."""
    time.sleep(pause)
    for node in nodes:
        begin = time.monotonic()
        node.stop()
        stopped = time.monotonic()
        node.use_binary(binary)
        node.start()
        node.wait_until_ready()
        ready = time.monotonic()
        print(f"{node.name}: stopped in {stopped - begin:.1f} s, ready in {ready - stopped:.1f} s", flush=True)
        time.sleep(pause)


def distribution(seconds: list[float]) -> str:
    if not seconds:
        return "none"
    ordered = sorted(seconds)
    p50, p99 = (ordered[(len(ordered) - 1) * percent // 100] for percent in (50, 99))
    within = 100 * sum(it <= 1 for it in ordered) / len(ordered)
    return f"p50 {p50:.2f} s, p99 {p99:.2f} s, maximum {ordered[-1]:.2f} s; {within:.1f} % of {len(ordered)} within 1 s"


def report(load: Load) -> bool:
    """Prints the results, and returns whether all guarantees were kept."""
    counts, clients = load.counts, load.clients
    acknowledged = collections.Counter(it.qos for it in load.messages if it.is_acknowledged)
    violations = {
        "clients still offline": sum(not it.is_connected for it in clients),
        "sessions lost": counts["sessions lost"],
        "messages lost": sum(it.is_acknowledged and not it.is_delivered for it in load.messages),
        "duplicated at QoS 2": counts["duplicated at QoS 2"],
        "reordered": counts["reordered"],
    }
    rows = {
        "outages": distribution([outage for it in clients for outage in it.outages]),
        "longest outage per client": distribution([max(it.outages) for it in clients if it.outages]),
        "delay of messages": distribution(load.delays),
        "CONNECTs refused": counts["refused"],
        "attempts without CONNACK": f"{counts['closed before CONNACK']} (node not listening, or stopping)",
        "acknowledged": f"{acknowledged[1]} at QoS 1, {acknowledged[2]} at QoS 2, of {len(load.messages)}",
        "duplicated at QoS 1": f"{counts['duplicated at QoS 1']} (allowed)",
        **violations,
    }
    print_table(list(rows.items()))
    return not any(violations.values())


def main() -> bool:
    parser = command.parser(__doc__)
    parser.add_argument("binary", nargs="?", default=str(command.RELEASE / "dunlin"))
    parser.add_argument("--upgrade-from", metavar="BINARY", help="binary that the nodes run before their restart")
    parser.add_argument("--clients", type=int, default=10_000)
    parser.add_argument("--rate", type=int, default=1_000, help="QoS 1 messages per second; QoS 2 adds a tenth")
    parser.add_argument("--pause", type=float, default=10, help="seconds between a node's start and the next stop")
    parser.add_argument("--workers", type=int, default=1)
    parser.add_argument("--keep", metavar="DIRECTORY", type=pathlib.Path, help="new directory for data and logs")
    options = parser.parse_args()
    first_binary, settings = options.upgrade_from or options.binary, SETTINGS | {"workers": options.workers}
    with tempfile.TemporaryDirectory(prefix="dunlin-rolling-") as temporary, contextlib.ExitStack() as stack:
        directory = pathlib.Path(options.keep or temporary).resolve()
        nodes = [stack.enter_context(it) for it in cluster(first_binary, directory, settings)]
        for node in nodes:
            node.wait_until_ready()
        load = Load([it.port for it in nodes], options.clients)
        load.subscribe_all()
        with ThreadPoolExecutor() as executor:
            rolled = executor.submit(roll, nodes, options.binary, options.pause)
            load.publish_until(rolled.done, {1: options.rate, 2: options.rate // 10})
            rolled.result()
        load.wait_for_deliveries()
    return report(load)
