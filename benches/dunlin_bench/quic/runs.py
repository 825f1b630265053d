"""One run of the benchmark: a broker, and `dunlin bench` against it."""

import json
import pathlib
import subprocess

from ..brokers import MOSQUITTO, Broker, Certificate, Dunlin, Mosquitto
from ..report import Report
from .network import LISTEN_ADDRESS

COLUMNS = {"quic": "Dunlin QUIC", "tls": "Dunlin TLS", "mosquitto": "Mosquitto TLS"}
MESSAGES_PER_SECOND = 10


class Run:
    """Each run has its own broker, because all runs use the same client IDs and topics."""

    def __init__(
        self, binary: str, column: str, loss_percent: float, port: int, root: pathlib.Path, certificate: Certificate
    ) -> None:
        self.binary, self.column, self.loss_percent, self.certificate = binary, column, loss_percent, certificate
        self.broker: Broker
        directory = root / str(port)
        if column == "mosquitto":
            lines = ["allow_anonymous true", "set_tcp_nodelay true", *certificate.mosquitto]
            self.broker = Mosquitto(str(MOSQUITTO), directory, lines, port, LISTEN_ADDRESS, has_session=True)
        else:
            protocol = "quic" if column == "quic" else "mqtt"
            listener = {"address": f"{LISTEN_ADDRESS}:{port}", "protocol": protocol, **certificate.dunlin}
            self.broker = Dunlin(binary, directory, {"admin.address": "off"}, listener, port=port, has_session=True)

    def wait_for_broker(self) -> None:
        line = " running" if self.column == "mosquitto" else "listening address="
        self.broker.wait_until("the broker listens", lambda: line in self.broker.log.read_text(), 0.05)

    def measure(self, address: str, connects: int, pairs: int, seconds: float) -> Report:
        """Returns the reports of `dunlin bench`, or an error."""
        visits = ["visits", f"--count={connects}", "--concurrent=1"]
        traffic = ["traffic", "--qos=1", f"--publishers={pairs}", f"--rate={pairs * MESSAGES_PER_SECOND}"]
        reports: Report = {}
        tls = [f"--cafile={self.certificate.authority}", "--server-name=localhost"]
        tls.append("--quic" if self.column == "quic" else "--tls")
        for arguments in (visits, [*traffic, f"--seconds={seconds}"]):
            command = self.broker.load_command(self.binary, arguments + tls, address)
            done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
            if done.returncode == 0:
                reports[arguments[0]] = json.loads(done.stdout)
            else:
                reports.setdefault("errors", []).append(f"{arguments[0]}: {done.stderr.strip() or done.stdout.strip()}")
        return reports
