"""Runs `dunlin`, and starts brokers that have all metrics."""

import http.client
import os
import secrets
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

PLUGIN = Path(__file__).resolve().parents[3] / "plugins/dist/bridge-map.wasm"
# Variables such as DUNLIN_CONFIG or COLUMNS must not change the output.
ENVIRONMENT = {"PATH": os.environ["PATH"]}
TIMEOUT_SECONDS = 45
TOKEN = secrets.token_hex(16)

# Metrics that appear only after an event, such as the first heartbeat of another node.
LATE_CLUSTER_METRICS = ["clock_ahead_seconds", "copies", "lag_entries", "link_packet_bytes", "round_trip_seconds"]
LATE_PLUGIN_METRIC = "dunlin_plugin_value"
ALARM_METRIC = 'dunlin_alarm{kind="bridge_disconnected"'


def run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, env=ENVIRONMENT, timeout=TIMEOUT_SECONDS, check=False)
    if done.returncode != 0:
        sys.exit(f"{' '.join(map(str, command))} failed:\n{done.stderr}")
    return done.stdout


def config_errors(binary: Path, text: str) -> str:
    """Returns the errors of `dunlin check` for a configuration."""
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "dunlin.toml").write_text(text)
        command = [str(binary), "check", "--config", "dunlin.toml"]
        done = subprocess.run(command, cwd=directory, capture_output=True, text=True, env=ENVIRONMENT, timeout=TIMEOUT_SECONDS, check=False)
    return done.stderr


def free_ports(kind: socket.SocketKind, count: int) -> list[int]:
    with ExitStack() as stack:
        probes = [stack.enter_context(socket.socket(type=kind)) for _ in range(count)]
        for probe in probes:
            probe.bind(("127.0.0.1", 0))
        return [probe.getsockname()[1] for probe in probes]


class Broker:
    def __init__(self, process: subprocess.Popen[bytes], log: Path, admin_port: int) -> None:
        self.process, self.log, self.admin_port = process, log, admin_port

    def get(self, path: str) -> str:
        """Returns the body of a response, or nothing while the broker is starting."""
        connection = http.client.HTTPConnection("127.0.0.1", self.admin_port, timeout=TIMEOUT_SECONDS)
        try:
            connection.request("GET", path, headers={"Authorization": f"Bearer {TOKEN}"})
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else ""
        except ConnectionError:
            return ""
        finally:
            connection.close()

    def wait_for(self, path: str, parts: list[str], retry: Callable[[], object] = lambda: None) -> str:
        """Repeats a request until its response contains all `parts`."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            text = self.get(path)
            missing = [part for part in parts if part not in text]
            if not missing:
                return text
            if self.process.poll() is not None or time.monotonic() > deadline:
                sys.exit(f"{self.log.read_text()}\n{path} lacks {missing}; the log of the broker is above")
            retry()
            time.sleep(0.1)


@contextmanager
def broker(binary: Path, directory: Path, admin_port: int, settings: str) -> Iterator[Broker]:
    directory.mkdir()
    config, log = directory / "dunlin.toml", directory / "log"
    config.write_text(f'workers = 1\nadmin.address = "127.0.0.1:{admin_port}"\nadmin.token = "{TOKEN}"\n{settings}')
    with log.open("w") as output:
        command = [str(binary), "serve", "--config", str(config)]
        process = subprocess.Popen(command, cwd=directory, env=ENVIRONMENT, stdout=output, stderr=output)
    try:
        yield Broker(process, log, admin_port)
    finally:
        # The data is discarded, and an orderly stop would hand it over to the other node first.
        process.kill()
        process.wait()


def node_settings(number: int, ports: list[int], mqtt_port: int) -> str:
    addresses = [f"127.0.0.1:{port}" for port in ports]
    return f"""
        listeners = [{{ address = "127.0.0.1:{mqtt_port}" }}]
        [cluster]
        name = "node-{number}"
        address = "{addresses[number]}"
        advertise = ["{addresses[number]}"]
        join = {addresses}
        secret = "only for a few seconds on the loopback interface"
    """


def single_settings(directory: Path, mqtt_port: int, remote_port: int, closed_port: int) -> str:
    certificate, key = directory / "certificate.pem", directory / "key.pem"
    run("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=localhost", "-keyout", key, "-out", certificate)
    return f"""
        [[listeners]]
        address = "127.0.0.1:{mqtt_port}"
        [[listeners]]
        address = "127.0.0.1:0"
        tls = {{ certificate = "{certificate}", key = "{key}" }}
        [[bridges]]
        name = "bridge"
        addresses = ["127.0.0.1:{remote_port}"]
        topics = [{{ filter = "out" }}]
        map = "map"
        # Raises an alarm.
        [[bridges]]
        name = "unreachable"
        addresses = ["127.0.0.1:{closed_port}"]
        topics = [{{ filter = "unused" }}]
        [[queues]]
        name = "queue"
        topics = ["unused"]
        [[tenants]]
        name = "tenant"
        max_connections = 1
        max_sessions = 1
        max_stored_bytes = 1024
        [[streams]]
        name = "stream"
        topics = ["unused"]
        [[plugins]]
        name = "map"
        path = "{PLUGIN}"
        config = {{ egress = [{{ filter = "out", topic = "{{payload.missing}}" }}] }}
    """


def observe(binary: Path) -> tuple[str, list[str]]:
    """Returns the OpenAPI document, and the metrics of a broker with all optional parts and of a cluster node."""
    *admin_ports, single_port, first_port, second_port, closed_port = free_ports(socket.SOCK_STREAM, 7)
    cluster_ports = free_ports(socket.SOCK_DGRAM, 2)
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        settings = [
            single_settings(directory, single_port, first_port, closed_port),
            node_settings(0, cluster_ports, first_port),
            node_settings(1, cluster_ports, second_port),
        ]
        single, node, _ = [
            stack.enter_context(broker(binary, directory / str(port), port, text))
            for port, text in zip(admin_ports, settings, strict=True)
        ]
        cluster = node.wait_for("/metrics", [f"# HELP dunlin_cluster_{name} " for name in LATE_CLUSTER_METRICS])
        single.wait_for("/metrics", ['dunlin_bridge_connected{bridge="bridge"} 1'])
        # The plugin cannot map this message, and counts it in a metric of its own.
        publish = ["pub", "-h", "127.0.0.1", "-p", str(single_port), "-q", "1", "-t", "out", "-m", "{}"]
        others = single.wait_for("/metrics", [LATE_PLUGIN_METRIC, ALARM_METRIC], lambda: run(binary, *publish))
        return single.wait_for("/api/v1/openapi.json", ['"paths"']), [others, cluster]
