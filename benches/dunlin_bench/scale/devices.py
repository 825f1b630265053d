"""A large fleet of offline devices: its cost, and the time to recover from crashes.

Each device has a persistent session, its own filter and a retained message of 78 bytes. The devices
use the nodes in turn, 1,000 at a time. Nodes and clients share all CPUs. A run has these steps:

1. All devices register. Then 50,000 clean sessions subscribe to a filter each, as many devices
   reconnect through another node, and as many offline devices get a command. Meanwhile, a bystander
   sends a QoS 1 message from the first node to the second every 20 ms.
2. The last node gets SIGKILL. One of its devices connects to the first node until it is served.
3. The node starts again, while that device gets a command every 20 ms. The cluster is healthy when
   all nodes are ready and have all replicas, and the failover instance is gone.
4. All nodes get SIGKILL, and start again. Each must serve one of its own devices. A single broker
   instead gets a command for the last device from its first client, and must deliver it.
5. All nodes get SIGKILL, and all but the last start again. Each must serve one of its own devices.

A single broker skips 2, 3 and 5. Memory is the resident memory of a node and its child processes,
once the nodes are idle or after 10 seconds. Sessions don't move between nodes.

Fails if a session, a command or a retained message is lost, or if a request is refused in step 1.
"""

import argparse
import base64
import contextlib
import hashlib
import heapq
import json
import os
import pathlib
import resource
import secrets
import signal
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator

from .. import mqtt
from ..brokers import Dunlin, cluster, private_file
from ..command import program
from ..observers import Observer, Samples
from ..processes import HOST, Failure, output, process_tree, proportional_bytes
from ..report import Report, median, number, print_table
from . import probes

SETTINGS = {"limits.memory": "6 GiB", "logging.level": "warn"}
CONCURRENT = 1000
# Maximum number of devices in the steps after the registration.
STORM = 50_000
MIN_DEVICES = 10
# Time in seconds to wait for idle nodes. It is shorter than the wait after which replicas are rebuilt elsewhere.
MAX_SETTLE_SECONDS = 10
# CPU seconds per second below which the nodes together count as idle.
IDLE_LOAD = 0.2
# Number of the bystander's longest waits that are printed for each step.
SHOWN_WAITS = 5


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--load", metavar="PATH", type=program, help="dunlin for the load; default: --binary")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=3)
    parser.add_argument("--devices", type=int, default=1_000_000)
    parser.add_argument("--presence", action="store_true", help="publish and retain the events of all clients")
    parser.add_argument("--passwords", action="store_true", help="give each device a managed user and a password")


def run(options: argparse.Namespace) -> list[object]:
    if options.devices < MIN_DEVICES or options.runs < 1:
        raise Failure(f"--devices must be at least {MIN_DEVICES}, and --runs at least 1")
    binaries = {name: it for name, it in {"dunlin": options.binary, "before": options.before}.items() if it}
    runs: dict[str, list[Report]] = {name: [] for name in binaries}
    for turn in range(options.runs):
        for name, binary in binaries.items():
            print(f"{name}, run {turn + 1}", flush=True)
            with running(binary, options) as nodes:
                runs[name].append(Fleet(nodes, options).measure(binary))
    rows = [(key, *(number(median(it, key)) for it in runs.values())) for key in runs["dunlin"][0]]
    print_table([("median", *runs), *rows])
    setup = {key: getattr(options, key) for key in ("nodes", "devices", "presence", "passwords")}
    return [{"row": name, **setup, "runs": reports} for name, reports in runs.items()]


@contextlib.contextmanager
def running(binary: str, options: argparse.Namespace) -> Iterator[list[Dunlin]]:
    """Starts the nodes. Adds the ends of their logs to a failure."""
    settings = SETTINGS | {"presence.enabled": options.presence}
    with tempfile.TemporaryDirectory(prefix="dunlin-scale-") as root, contextlib.ExitStack() as stack:
        if options.nodes == 1:
            nodes = [Dunlin(binary, pathlib.Path(root, "node-0"), settings, has_session=True)]
        else:
            # The session that observes a slow failback would otherwise move to the node of its client.
            nodes = cluster(binary, pathlib.Path(root), settings | {"cluster.move_after": "0s"}, has_session=True)
        try:
            yield [stack.enter_context(it) for it in nodes]
        except (Failure, OSError) as error:
            logs = (str(it.failure("")) for it in nodes if it.log.exists() and str(it.log) not in str(error))
            raise Failure("".join([str(error), *logs])) from None


def megabytes(node: Dunlin) -> float:
    pages = sum(int(fields[21]) for fields in process_tree(node.child.pid).values())
    return pages * resource.getpagesize() / 1e6


def password_hash(password: str) -> str:
    """Returns a salted SHA-512 hash, as Dunlin stores it for a generated password."""
    salt = os.urandom(12)
    digest = hashlib.sha512(password.encode() + salt).digest()
    return f"$6${base64.b64encode(salt).decode()}${base64.b64encode(digest).decode()}"


def describe_waits(samples: Samples, start: float) -> str:
    """Lists the longest waits with the second after `start` in which each began, and the usual waits for comparison."""
    longest = heapq.nlargest(SHOWN_WAITS, samples, key=lambda sample: sample[1])
    listed = ", ".join(f"{took * 1000:.0f} ms at {max(at - start, 0):.1f} s" for at, took in longest)
    waits = sorted(took * 1000 for _, took in samples)
    p99 = waits[len(waits) * 99 // 100]
    return f"{listed}; median {statistics.median(waits):.0f} ms and p99 {p99:.0f} ms of {len(waits)} messages"


class Fleet:
    """One run. Device N has its session on node N modulo the number of nodes."""

    def __init__(self, nodes: list[Dunlin], options: argparse.Namespace) -> None:
        self.nodes = nodes
        self.devices: int = options.devices
        self.load: str = options.load or options.binary
        # The load generator appends the number of a device to both parts.
        self.login = ("device-", secrets.token_hex(16)) if options.passwords else ()
        self.storm = range(min(STORM, self.devices // 3))
        # The last device of each node is left out, because it consumes its commands as a probe.
        self.commanded = range(self.devices - len(nodes))[-len(self.storm) :]
        self.report: Report = {}

    def measure(self, binary: str) -> Report:
        self.wait_until_healthy()
        if self.login:
            self.import_users(binary)
        self.fill()
        self.wait_until_healthy()
        self.settle()
        memory = [megabytes(it) for it in self.nodes]
        for node, used in zip(self.nodes, memory):
            self.record(f"memory of {node.name}, MB", used)
        if len(self.nodes) == 1:
            self.restart_single_broker()
        else:
            self.fail_over(memory)
            self.fail_back()
            self.restart_cluster()
            self.restart_without_last_node()
        for node in self.nodes:
            probes.check_retained(node, self.devices)
        self.visit("receive", self.commanded)
        return self.report

    def import_users(self, binary: str) -> None:
        node = self.nodes[0]
        logins = map(self.login_of, range(self.devices))
        lines = "".join(f"{name},{password_hash(password)}\n" for name, password in logins)
        file = private_file(node.directory / "users.csv", f"name,password_hash\n{lines}")
        start = time.monotonic()
        output(binary, "users", "import", str(file), "--config", str(node.directory / "dunlin.toml"))
        self.record_time("import of the users", start)

    def fill(self) -> None:
        first, second = self.nodes[0], self.nodes[1 % len(self.nodes)]
        waits = []

        def observe(name: str, count: int, step: Callable[[], None]) -> None:
            def connect_receiver() -> mqtt.Client:
                return probes.anonymous(second, "bystander", "bystander")

            bystander = Observer(lambda control: probes.exchange(control, first, "bystander", connect_receiver))
            before, start = [it.cpu_seconds() for it in self.nodes], time.monotonic()
            step()
            self.record(f"{name}, per second", count / (time.monotonic() - start))
            busiest = max(node.cpu_seconds() - used for node, used in zip(self.nodes, before))
            self.record(f"{name}, CPU us on the busiest node", busiest / count * 1e6)
            samples = bystander.finish()
            waits.append(max(took for _, took in samples))
            self.record(f"{name}, longest wait of the bystander, s", waits[-1])
            print(f"  {name}, waits of the bystander: {describe_waits(samples, start)}", flush=True)

        observe("new devices", self.devices, lambda: self.visit("register", range(self.devices)))
        observe("clean sessions", len(self.storm), lambda: self.visit("clean", self.storm))
        observe("reconnects", len(self.storm), lambda: self.visit("resume", self.storm, shift=1))
        observe("commands", len(self.commanded), lambda: probes.send_commands(first, self.commanded))
        self.record("longest wait of the bystander, s", max(waits))

    def fail_over(self, memory_before: list[float]) -> None:
        *survivors, victim = self.nodes
        start = time.monotonic()
        # The child process that reports the exit survives, as in a crash.
        victim.child.kill()
        victim.child.wait()
        self.resume(victim, through=self.nodes[0]).close()
        self.record_time("failover: a session of the killed node is served", start)
        self.settle()
        host, before = max(zip(survivors, memory_before), key=lambda it: megabytes(it[0]) - it[1])
        after = megabytes(host)
        self.record("failover: memory of the node that takes over, MB", after)
        self.record("failover: that memory, relative to before", after / before)
        proportional = sum(map(proportional_bytes, process_tree(host.child.pid)))
        self.record("failover: that memory, with shared pages divided, MB", proportional / 1e6)

    def fail_back(self) -> None:
        first, victim = self.nodes[0], self.nodes[-1]
        device = self.last_device(victim)
        topic = probes.command_topic(device)

        def connect_device() -> mqtt.Client:
            return probes.Device(first.port, device, self.login_of(device))

        observer = Observer(lambda control: probes.exchange(control, first, topic, connect_device))
        start = time.monotonic()
        victim.start()
        self.wait_until_healthy()
        self.record_time("failback: the node is back and healthy", start)
        self.record("failback: longest pause of a session, s", max(took for _, took in observer.finish()))

    def restart_single_broker(self) -> None:
        node, payload = self.nodes[0], b"after the start"
        start = self.crash_and_start(self.nodes)
        with probes.when_served(node, lambda: probes.anonymous(node, "backend")) as backend:
            self.record_time("restart: the first client is served", start)
            probes.publish(backend, probes.command_topic(self.last_device(node)), payload)
        with self.resume(node, through=node) as device:
            probes.receive(device, payload)
        self.record_time("restart: the last device has a new command", start)

    def restart_cluster(self) -> None:
        start = self.crash_and_start(self.nodes)
        for node in self.nodes:
            self.resume(node, through=node).close()
        self.record_time("restart: all nodes serve", start)
        # A node that serves clients must already have the messages of all stores.
        probes.check_retained(self.nodes[0], self.devices)
        self.wait_until_healthy()

    def restart_without_last_node(self) -> None:
        *present, missing = self.nodes
        start = self.crash_and_start(present)
        for node in present:
            self.resume(node, through=node).close()
        self.record_time("restart without a node: sessions of the others are served", start)
        self.resume(missing, through=present[0]).close()
        self.record_time("restart without a node: its session is served", start)
        missing.start()
        self.wait_until_healthy()

    def crash_and_start(self, starting: list[Dunlin]) -> float:
        """Kills all nodes, and starts some. Returns the time of the start."""
        # A node that still runs would begin a failover.
        for node in self.nodes:
            node.child.send_signal(signal.SIGSTOP)
        for node in self.nodes:
            node.kill()
        start = time.monotonic()
        for node in starting:
            node.start()
        return start

    def visit(self, step: str, numbers: range, shift: int = 0) -> None:
        """Runs the load generator. Each device connects to the node that comes `shift` after its own."""
        first, *others = self.nodes[shift:] + self.nodes[:shift]
        arguments = ["devices", f"--step={step}", f"--first={numbers.start}", f"--count={len(numbers)}"]
        arguments += [f"--concurrent={CONCURRENT}", *(f"--other-nodes={HOST}:{it.port}" for it in others)]
        if self.login:
            arguments += [f"--username={self.login[0]}", f"--password={self.login[1]}", "--numbered-users"]
        # The generator has its own timeout for responses, and may run for longer than `output` allows.
        result = subprocess.run(first.load_command(self.load, arguments), capture_output=True, text=True, check=False)
        if result.returncode != 0:
            problem = "commands may be lost" if step == "receive" else f"the step {step} failed"
            raise Failure(f"{problem}: {result.stderr}")

    def resume(self, owner: Dunlin, through: Dunlin) -> mqtt.Client:
        """Waits until the last device of `owner` is served."""
        device = self.last_device(owner)
        client = probes.when_served(through, lambda: probes.Device(through.port, device, self.login_of(device)))
        if not client.is_session_present:
            raise Failure(f"the session of device {device} is lost")
        return client

    def last_device(self, node: Dunlin) -> int:
        return range(self.nodes.index(node), self.devices, len(self.nodes))[-1]

    def login_of(self, device: int) -> list[str]:
        return [f"{it}{device}" for it in self.login]

    def wait_until_healthy(self) -> None:
        def is_healthy() -> bool:
            # A failover instance is listed as a further member.
            members = json.loads(self.nodes[0].get("/api/v1/cluster"))["nodes"]
            are_well = (it["status"] == "ready" and 1 + len(it["replicas"]) == it["wanted_copies"] for it in members)
            return len(members) == len(self.nodes) and all(are_well)

        # The status counts all sessions, so it is not requested while a node still starts.
        for node in self.nodes:
            node.wait_until_ready()
        if len(self.nodes) > 1:
            self.nodes[0].wait_until("the cluster is healthy", is_healthy)

    def settle(self) -> None:
        for _ in range(MAX_SETTLE_SECONDS):
            before = sum(it.cpu_seconds() for it in self.nodes)
            time.sleep(1)
            if sum(it.cpu_seconds() for it in self.nodes) - before < IDLE_LOAD:
                return

    def record(self, name: str, value: float) -> None:
        self.report[name] = value
        print(f"  {name}: {number(value)}", flush=True)

    def record_time(self, name: str, start: float) -> None:
        self.record(f"{name}, s", time.monotonic() - start)
