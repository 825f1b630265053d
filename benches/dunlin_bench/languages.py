"""Measures plugins that were built from the auth and ACL templates of `dunlin plugin new`.

Each plugin gets a new broker with default limits, an empty cache and one worker. CPU times are those of the whole
broker, as medians of 5 rounds. A login includes its connection, and a request to a service on this machine.
An ACL question includes its message. The messages have QoS 1 and different topics, and are sent 50 at a time.

    benches/languages --auth login/login.wasm --acl topics/topics.wasm
"""

import pathlib
import statistics
import tempfile
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from . import command, mqtt
from .brokers import Dunlin, Settings
from .processes import HOST, Failure, cpu_nanoseconds
from .report import number, print_table

ROUNDS, LOGINS, BURSTS, BURST = 5, 400, 100, 50

# Runs a numbered round, and returns the number of calls that the plugin gets in it.
Load = Callable[[Dunlin, int], int]


class LoginService(BaseHTTPRequestHandler):
    """Accepts all logins."""

    protocol_version = "HTTP/1.1"
    # Sends the head and the body together, so that the body doesn't wait for a delayed ACK.
    wbufsize = -1

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response_only(200)
        body = b'{"authenticated": true}'
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def log_in(broker: Dunlin, turn: int) -> int:
    for device in range(LOGINS):
        name = f"device-{turn}-{device}"
        mqtt.Client(broker.port, name, [name, "secret"]).close()
    return LOGINS


def publish(broker: Dunlin, turn: int) -> int:
    with mqtt.Client(broker.port, "pump") as client:
        for burst in range(BURSTS):
            topics = (f"devices/pump/{turn}-{burst}-{it}" for it in range(BURST))
            client.send(b"".join(mqtt.publish(topic, b"on", at) for at, topic in enumerate(topics, 1)))
            for _ in range(BURST):
                client.expect_accepted()
    return BURSTS * BURST


def measure(binary: str, file: pathlib.Path, keys: Settings, load: Load) -> list[str]:
    """Returns the row of a plugin."""
    plugin = {"name": "measured", "path": str(file.resolve()), **keys}
    settings = {"workers": 1, "plugins": [plugin]}
    start = time.monotonic()
    with tempfile.TemporaryDirectory() as directory, Dunlin(binary, pathlib.Path(directory), settings) as broker:
        broker.wait_until_ready()
        first_load = time.monotonic() - start
        micros = []
        expected_calls = 0
        for turn in range(ROUNDS):
            before = cpu_nanoseconds(broker.child.pid)
            calls = load(broker, turn)
            micros.append((cpu_nanoseconds(broker.child.pid) - before) / calls / 1000)
            expected_calls += calls
        if sum(broker.metric("plugin_calls_total")) < expected_calls:
            raise Failure(f"the broker has answered for {file} from a cache")
        memory = sum(broker.metric("plugin_memory_bytes")) / sum(broker.metric("plugin_instances"))
    figures = (file.stat().st_size / 1e6, first_load, memory / 2**20, statistics.median(micros))
    return [file.name, *map(number, figures)]


def main() -> bool:
    parser = command.parser(__doc__)
    parser.add_argument("--binary", type=command.program, default=str(command.RELEASE / "dunlin"), metavar="PATH")
    parser.add_argument("--auth", type=pathlib.Path, nargs="+", default=[], metavar="FILE", help="auth plugins")
    parser.add_argument("--acl", type=pathlib.Path, nargs="+", default=[], metavar="FILE", help="ACL plugins")
    options = parser.parse_args()

    service = ThreadingHTTPServer((HOST, 0), LoginService)
    threading.Thread(target=service.serve_forever, daemon=True).start()
    origin = f"http://{HOST}:{service.server_port}"
    auth = {"config": {"url": f"{origin}/login"}, "grants": {"http": [origin]}}
    acl = {"config": {"prefix": "devices"}}
    rows = [["", "MB", "first load, s", "MiB per instance", "CPU us per login or question"]]
    rows += [measure(options.binary, file, auth, log_in) for file in options.auth]
    rows += [measure(options.binary, file, acl, publish) for file in options.acl]
    print_table(rows)
    return True
