"""One run: starts a broker and the load generator, and takes samples."""

import argparse
import contextlib
import pathlib
import re
import subprocess
import tempfile
from collections.abc import Iterator

from ..brokers import Broker, Dunlin, Nats, RabbitMq
from ..command import RELEASE
from ..processes import HOST, Failure, Process, cpu_nanoseconds, process_tree, proportional_bytes
from ..report import Report
from ..samples import Reports
from . import tsung
from .brokers import Setup, Variant
from .scenarios import CONNECTIONS, PASSWORD_PREFIX, USER_PREFIX, Row

# Time in seconds that a broker gets to deliver its backlog after the last sample.
DRAIN_LIMIT = 5
# Time in seconds by which any other report of the load generator may be late.
REPORT_LIMIT = 15


def measure(variant: Variant, row: Row, options: argparse.Namespace) -> Report:
    """Returns the samples of a new broker. If the run fails, returns the samples until then, and the error."""
    run: Report = {"samples": []}
    # The data must be on a disk, and /tmp may be in memory.
    RELEASE.parent.mkdir(exist_ok=True)
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="dunlin-fleet-", dir=RELEASE.parent))
        setup = Setup(getattr(options, variant.option), pathlib.Path(directory), row)
        nodes = variant.configure(setup)
        try:
            for node in nodes:
                stack.enter_context(node)
                # Each node joins those that are already running.
                if isinstance(node, RabbitMq):
                    node.wait_until_ready()
            for node in nodes:
                wait_until_ready(node, setup, options.load)
            if row.tsung_pairs:
                run["samples"].append(tsung.measure(nodes[0], setup.directory, row.tsung_pairs, options))
                return run
            command = load_command(options.load, nodes[0], setup, arguments(row, nodes, options))
            load = Process(command, setup.directory / "load.log", stdout=subprocess.PIPE, has_session=False)
            stack.enter_context(load)
            record(run, Reports(load), nodes, row, options)
        except (Failure, OSError) as failure:
            run["error"] = str(failure)
    return run


def load_command(load: str, node: Broker, setup: Setup, scenario: list[str]) -> list[str]:
    tls = [f"--cafile={setup.certificate.authority}"] if setup.certificate else []
    return [load, "bench", *scenario, *tls, "--json", f"--broker={HOST}:{node.port}"]


def arguments(row: Row, nodes: list[Broker], options: argparse.Namespace) -> list[str]:
    option, others = ("--subscribe-at", nodes[1:2]) if row.is_one_way else ("--other-nodes", nodes[1:])
    result = [*row.arguments.split(), *(f"{option}={HOST}:{it.port}" for it in others)]
    if row.has_traffic:
        # At a fixed rate, each publisher sends at least one message first. The fraction keeps the bursts of a fan-out
        # away from the borders of the samples.
        warm_up = 1.75 if row.rate else 0.25
        result += [f"--warm-up={warm_up}", f"--seconds={options.seconds}", f"--samples={options.samples}"]
    return result


def wait_until_ready(node: Broker, setup: Setup, load: str) -> None:
    if isinstance(node, Dunlin):
        node.wait_until_ready()
    if isinstance(node, Nats) and setup.row.nodes > 1:
        # An earlier client would block all others until js_api_timeout.
        elected = re.compile(rb"new (JetStream cluster )?metadata leader")
        node.wait_until("it knows the leader", lambda: elected.search(node.log.read_bytes()), 0.1)
    node.wait_until("it has all replicas", lambda: has_replicas(node), 0.1)
    node.wait_until_listening()
    login = [f"--username={USER_PREFIX}0", f"--password={PASSWORD_PREFIX}0"] if setup.certificate else []
    visit = load_command(load, node, setup, ["visits", "--count=1", *login])
    node.wait_until("a client connects", lambda: not subprocess.run(visit, capture_output=True, check=False).returncode)


def has_replicas(node: Broker) -> bool:
    """A node of Dunlin doesn't wait for a replica that is not current, which would be cheaper."""
    if isinstance(node, Dunlin) and "cluster.join" in node.settings:
        return node.has_all_replicas()
    return True


def record(run: Report, reports: Reports, nodes: list[Broker], row: Row, options: argparse.Namespace) -> None:
    """Adds the results to `run` as soon as they are known."""
    if not row.has_traffic:
        run["samples"].append(reports.next(CONNECTIONS / row.rate + options.connect_limit, "connecting"))
        return
    pids = [pid for node in nodes for pid in process_tree(node.child.pid)]
    reports.next(options.connect_limit, "connecting")
    for sample in samples(reports, pids, options):
        run["samples"].append(sample)
    run["memory_mib"] = sum(map(proportional_bytes, pids)) / 2**20
    if not all(map(has_replicas, nodes)):
        raise Failure("a node has lost a replica")
    last = reports.next(DRAIN_LIMIT, "delivering the backlog")
    run |= {key: last[key] for key in ("sent", "delivered", "lost", "repeated")}


def samples(reports: Reports, pids: list[int], options: argparse.Namespace) -> Iterator[Report]:
    """Yields the reports of the load generator, with the CPU time of all processes of the broker."""
    before = sum(map(cpu_nanoseconds, pids))
    for _ in range(options.samples):
        sample = reports.next(options.seconds + REPORT_LIMIT, "a sample")
        after = sum(map(cpu_nanoseconds, pids))
        messages = max(sample["deliveries"], sample["acknowledged"])
        yield sample | {
            "broker_cpu_us": (after - before) / 1000 / messages if messages else None,
            "deliveries_per_second": sample["deliveries"] / sample["seconds"],
            "acknowledged_per_second": sample["acknowledged"] / sample["seconds"],
        }
        before = after
