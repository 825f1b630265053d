"""One run of the benchmark: a broker, and `dunlin bench` against it."""

import dataclasses
import json
import os
import pathlib
import shutil
import subprocess
from typing import Any

from connector_bench.processes import Failure, Process, output

from .network import LISTEN_ADDRESS

COLUMNS = {"quic": "Dunlin QUIC", "tls": "Dunlin TLS", "mosquitto": "Mosquitto TLS"}
MESSAGES_PER_SECOND = 10

DUNLIN_CONFIG = """\
data_dir = "{directory}/data"
access.allow_anonymous = true
admin.address = "off"
[[listeners]]
address = "{address}:{port}"
protocol = "{protocol}"
tls = {{ certificate = "{certificates}/server.pem", key = "{certificates}/server.key" }}
"""

MOSQUITTO_CONFIG = """\
user root
allow_anonymous true
set_tcp_nodelay true
listener {port} {address}
certfile {certificates}/server.pem
keyfile {certificates}/server.key
"""


def find_mosquitto() -> str | None:
    return shutil.which("mosquitto", path=f"{os.environ['PATH']}:/usr/sbin")


def create_certificate(directory: pathlib.Path) -> None:
    """Creates a self-signed P-256 certificate for localhost."""
    output(
        *("openssl", "req", "-x509", "-nodes", "-days", "1", "-subj", "/CN=localhost"),
        *("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"),
        *("-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=critical,CA:FALSE"),
        *("-keyout", str(directory / "server.key"), "-out", str(directory / "server.pem")),
    )


@dataclasses.dataclass
class Run:
    """Each run has its own broker, because all runs use the same client IDs and topics."""

    binary: str
    column: str
    loss_percent: float
    port: int
    certificates: pathlib.Path

    def __post_init__(self) -> None:
        directory = self.certificates / str(self.port)
        directory.mkdir()
        values = {"address": LISTEN_ADDRESS, "port": self.port, "certificates": self.certificates}
        if self.column == "mosquitto":
            config = directory / "mosquitto.conf"
            config.write_text(MOSQUITTO_CONFIG.format(**values))
            command = [str(find_mosquitto()), "-c", str(config)]
        else:
            config, protocol = directory / "dunlin.toml", "quic" if self.column == "quic" else "mqtt"
            config.write_text(DUNLIN_CONFIG.format(**values, directory=directory, protocol=protocol))
            command = [self.binary, "serve", "--config", str(config)]
        self.broker = Process(command, directory / "log")

    def wait_for_broker(self) -> None:
        line = " running" if self.column == "mosquitto" else "listening address="
        self.broker.wait_until("the broker listens", lambda: line in self.broker.log.read_text(), 0.05)

    def measure(self, address: str, connects: int, pairs: int, seconds: float) -> dict[str, Any]:
        """Returns the reports of `dunlin bench`, or an error."""
        visits = ["visits", f"--count={connects}", "--concurrent=1"]
        traffic = ["traffic", "--qos=1", f"--publishers={pairs}", f"--rate={pairs * MESSAGES_PER_SECOND}"]
        reports: dict[str, Any] = {}
        for arguments in (visits, [*traffic, f"--seconds={seconds}"]):
            try:
                reports[arguments[0]] = self.bench(address, arguments)
            except Failure as failure:
                reports.setdefault("errors", []).append(f"{arguments[0]}: {failure}")
        return reports

    def bench(self, address: str, arguments: list[str]) -> Any:
        command = [self.binary, "bench", *arguments, "--json", f"--broker={address}:{self.port}"]
        command += [f"--broker-pid={self.broker.child.pid}", f"--cafile={self.certificates}/server.pem"]
        command += ["--server-name=localhost", "--quic" if self.column == "quic" else "--tls"]
        result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
        if result.returncode != 0:
            raise Failure(result.stderr.strip() or result.stdout.strip())
        return json.loads(result.stdout)
