"""Configuration and start of the brokers that are compared."""

import argparse
import contextlib
import dataclasses
import os
import pathlib
import socket
import tempfile
from collections.abc import Iterator

from bench_common import WITH_OPENSSL_DEFAULTS, create_certificate
from connector_bench.processes import HOST, Process, free_port

BROKER_CPU, CLIENT_CPU = 0, 1

DUNLIN_TOML = """\
workers = 1
data_dir = "{directory}/data"
admin.address = "{host}:{admin_port}"
logging.level = "warn"
limits.connections = 19000
limits.handshakes_per_second = "unlimited"
access.allow_anonymous = {anonymous}
{password_file}
[[listeners]]
address = "{host}:{port}"
"""
DUNLIN_TRANSPORTS = {
    "tcp": "",
    "tls": 'tls = {{ certificate = "{directory}/server.pem", key = "{directory}/server.key" }}\n',
    "ws": 'protocol = "websockets"\n',
}

MOSQUITTO_CONF = """\
user root
log_type error
set_tcp_nodelay true
allow_anonymous {anonymous}
{password_file}
listener {port} {host}
"""
MOSQUITTO_TRANSPORTS = {
    "tcp": "",
    "tls": "certfile {directory}/server.pem\nkeyfile {directory}/server.key\n",
    "ws": "protocol websockets\n",
}


@dataclasses.dataclass(frozen=True)
class Setup:
    """Transport and authentication of the listener. Clients are anonymous unless there are users or a plugin."""

    transport: str = "tcp"
    # Contents of the password file.
    users: str = ""
    # TOML table of an authentication plugin, only for Dunlin.
    plugin: str = ""


@dataclasses.dataclass(frozen=True)
class Broker:
    name: str
    program: str

    @property
    def is_dunlin(self) -> bool:
        return self.name != "mosquitto"

    @contextlib.contextmanager
    def running(self, setup: Setup) -> Iterator[tuple[Process, int]]:
        """Runs the broker on its CPU. Yields the process and the port."""
        with tempfile.TemporaryDirectory(prefix="dunlin-scale-") as name:
            directory, port = pathlib.Path(name), free_port()
            command = [*WITH_OPENSSL_DEFAULTS, "taskset", "-c", str(BROKER_CPU), *self.configure(directory, port, setup)]
            with Process(command, directory / "log") as process:
                process.wait_until(f"{self.name} listens", lambda: is_listening(port), interval=0.02)
                yield process, port

    def configure(self, directory: pathlib.Path, port: int, setup: Setup) -> list[str]:
        """Writes the files of the broker, and returns its command line."""
        users = directory / "users"
        users.touch(0o600)
        users.write_text(setup.users)
        if setup.transport == "tls":
            create_certificate(directory)
        if self.is_dunlin:
            config, arguments = directory / "dunlin.toml", ["serve", "--config"]
            template = DUNLIN_TOML + DUNLIN_TRANSPORTS[setup.transport]
            password_file = f'access.password_file = "{users}"'
        else:
            config, arguments = directory / "mosquitto.conf", ["-c"]
            template = MOSQUITTO_CONF + MOSQUITTO_TRANSPORTS[setup.transport]
            password_file = f"password_file {users}"
        text = template.format(
            directory=directory,
            host=HOST,
            port=port,
            admin_port=free_port(),
            anonymous="false" if setup.users or setup.plugin else "true",
            password_file=password_file if setup.users else "",
        )
        config.write_text(text + setup.plugin)
        return [self.program, *arguments, str(config)]


def selected(options: argparse.Namespace) -> list[Broker]:
    programs = {"dunlin": options.binary, "before": options.before, "mosquitto": options.mosquitto}
    return [Broker(name, program) for name, program in programs.items() if program]


def use_client_cpu() -> None:
    """Moves this process and its future children to the CPU of the clients."""
    os.sched_setaffinity(0, {CLIENT_CPU})


def is_listening(port: int) -> bool:
    with socket.create_connection((HOST, port), 1):
        return True
