"""Configuration and start of the brokers that are compared."""

import argparse
import contextlib
import dataclasses
import os
import pathlib
import tempfile
from collections.abc import Iterator

from ..brokers import Broker, Certificate, Dunlin, Mosquitto, Settings, private_file, unlimited

BROKER_CPU, CLIENT_CPU = "0", 1
TRANSPORTS = ["tcp", "tls", "ws"]
SETTINGS = {"workers": 1, "logging.level": "warn", "limits.connections": 19_000, **unlimited("handshakes_per_second")}


@dataclasses.dataclass(frozen=True)
class Setup:
    """Transport and authentication of the listener. Clients are anonymous unless there are users or a plugin."""

    transport: str = "tcp"
    # Contents of the password file.
    users: str = ""
    # Settings of an authentication plugin, only for Dunlin.
    plugin: Settings = dataclasses.field(default_factory=dict)


@dataclasses.dataclass(frozen=True)
class Candidate:
    name: str
    program: str

    @property
    def is_dunlin(self) -> bool:
        return self.name != "mosquitto"

    @contextlib.contextmanager
    def running(self, setup: Setup) -> Iterator[Broker]:
        """Runs the broker on its CPU."""
        with (
            tempfile.TemporaryDirectory(prefix="dunlin-scale-") as directory,
            self.configure(pathlib.Path(directory), setup) as broker,
        ):
            broker.wait_until_listening()
            yield broker

    def configure(self, directory: pathlib.Path, setup: Setup) -> Broker:
        users, is_open = private_file(directory / "users", setup.users), not (setup.users or setup.plugin)
        if self.is_dunlin:
            settings = {**SETTINGS, "access.allow_anonymous": is_open, **setup.plugin}
            settings |= {"access.password_file": users} if setup.users else {}
            listener: Settings = {"protocol": "websockets"} if setup.transport == "ws" else {}
            if setup.transport == "tls":
                listener = Certificate(directory).dunlin
            return Dunlin(self.program, directory, settings, listener, cpus=BROKER_CPU, has_session=True)
        lines = ["log_type error", "set_tcp_nodelay true", f"allow_anonymous {str(is_open).lower()}"]
        lines += [f"password_file {users}"] if setup.users else []
        lines += ["protocol websockets"] if setup.transport == "ws" else []
        lines += Certificate(directory).mosquitto if setup.transport == "tls" else []
        return Mosquitto(self.program, directory, lines, cpus=BROKER_CPU, has_session=True)


def selected(options: argparse.Namespace) -> list[Candidate]:
    programs = {"dunlin": options.binary, "before": options.before, "mosquitto": options.mosquitto}
    return [Candidate(name, program) for name, program in programs.items() if program]


def use_client_cpu() -> None:
    """Moves this process and its future children to the CPU of the clients."""
    os.sched_setaffinity(0, {CLIENT_CPU})
