"""Configuration and start of the brokers that are measured."""

import json
import os
import pathlib
import secrets
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from typing import Any

from .processes import HOST, ROOT, Process, free_port, http, output

PLUGINS = ROOT / "plugins" / "dist"
MOSQUITTO = shutil.which("mosquitto", path=f"{os.environ['PATH']}:/usr/sbin")
PASSWORD = "a password"
# The nodes of a cluster need the same one.
ADMIN_TOKEN = secrets.token_hex(16)

# Keys of Dunlin's configuration, such as `limits.memory`, and their values.
Settings = Mapping[str, object]


class Broker(Process):
    """A broker whose files are in `directory`, optionally confined to a list of CPUs such as `0,1`."""

    def __init__(
        self, command: list[str], directory: pathlib.Path, port: int, cpus: str = "", has_session: bool = False
    ) -> None:
        self.name, self.directory, self.port = directory.name, directory, port
        # The system's configuration of OpenSSL may prefer a slower key exchange than X25519, which would only add to
        # the CPU time of Mosquitto.
        self.prefix = ["env", "OPENSSL_CONF=/dev/null", "taskset", "-c", cpus] if cpus else []
        super().__init__([*self.prefix, *command], directory / "log", has_session=has_session)

    def wait_until_listening(self) -> None:
        def is_listening() -> bool:
            with socket.create_connection((HOST, self.port), 1):
                return True

        self.wait_until("the broker listens", is_listening, 0.005)

    def load_command(self, dunlin: str, arguments: list[str], host: str = HOST) -> list[str]:
        """Returns a command that runs the load generator against this broker, and prints its report as JSON."""
        return [dunlin, "bench", *arguments, "--json", f"--broker={host}:{self.port}", f"--broker-pid={self.child.pid}"]


class Dunlin(Broker):
    """By default, has one listener, to which `listener` adds keys, and allows anonymous clients.

    `tables` is TOML that follows the settings. `placement` is passed to `Broker`.
    """

    http_timeout: float | None = 10

    def __init__(
        self,
        binary: str,
        directory: pathlib.Path,
        settings: Settings,
        listener: Settings | None = None,
        tables: str = "",
        port: int | None = None,
        **placement: Any,
    ) -> None:
        port, config = port or free_port(), directory / "dunlin.toml"
        keys = {
            "data_dir": directory / "data",
            "access.allow_anonymous": True,
            "admin.token": ADMIN_TOKEN,
            "listeners": [{"address": f"{HOST}:{port}", **(listener or {})}],
            **settings,
        }
        if "admin.address" not in keys:
            self.admin_port = free_port()
            keys["admin.address"] = f"{HOST}:{self.admin_port}"
        self.settings = keys
        directory.mkdir(parents=True, exist_ok=True)
        config.write_text(toml_lines(keys) + tables)
        super().__init__([binary, "serve", "--config", str(config)], directory, port, **placement)

    def use_binary(self, binary: str) -> None:
        """Changes the program for the next start."""
        self.command[len(self.prefix)] = binary

    def get(self, path: str) -> bytes:
        return http(self.admin_port, path, timeout=self.http_timeout, token=str(self.settings["admin.token"]))

    def wait_until_ready(self) -> None:
        self.wait_until(f"{self.name} is ready", lambda: self.get("/readyz") is not None, 0.1)

    def metric(self, name: str) -> list[float]:
        """Returns the values of a metric, one for each set of labels."""
        lines = self.get("/metrics").decode().splitlines()
        return [float(it.split()[-1]) for it in lines if it.startswith((f"dunlin_{name} ", f"dunlin_{name}{{"))]

    def has_all_replicas(self) -> bool:
        """Returns whether this node of a cluster has as many current copies as its `cluster.copies` says."""
        own = next(it for it in json.loads(self.get("/api/v1/cluster"))["nodes"] if it["this"])
        return bool(1 + len(own["replicas"]) == own["wanted_copies"])


class Mosquitto(Broker):
    """Has one listener, which `lines` can configure further."""

    def __init__(
        self, program: str, directory: pathlib.Path, lines: list[str], port: int = 0, host: str = HOST, **placement: Any
    ) -> None:
        port, config = port or free_port(), directory / "mosquitto.conf"
        directory.mkdir(exist_ok=True)
        config.write_text("\n".join(["user root", f"listener {port} {host}", *lines, ""]))
        super().__init__([program, "-c", str(config)], directory, port, **placement)


class Nats(Broker):
    """Has JetStream, to whose configuration `jetstream` adds. `lines` must include a listener on `port`."""

    def __init__(
        self,
        program: str,
        directory: pathlib.Path,
        port: int,
        lines: Sequence[str],
        jetstream: Sequence[str] = (),
        name: str = "bench",
        **placement: Any,
    ) -> None:
        config, store = directory / "nats.conf", f'store_dir: "{directory / "data"}"'
        config.write_text("\n".join([f"server_name: {name}", *lines, "jetstream {", store, *jetstream, "}", ""]))
        super().__init__([program, "-c", str(config)], directory, port, **placement)


class RabbitMq(Broker):
    """`lines` must include a listener on `port`. `overrides` are environment variables."""

    def __init__(
        self,
        program: str,
        directory: pathlib.Path,
        port: int,
        lines: Sequence[str],
        plugins: str = "",
        overrides: Settings | None = None,
        **placement: Any,
    ) -> None:
        (directory / "plugins").write_text(f"[{plugins}].\n")
        (directory / "rabbitmq.conf").write_text("\n".join([*lines, f"distribution.listener.interface = {HOST}", ""]))
        variables = {
            "HOME": directory,
            "PATH": f"{pathlib.Path(program).parent}:{os.environ['PATH']}",
            "ERL_EPMD_ADDRESS": HOST,
            "ERL_EPMD_PORT": free_port(),
            "RABBITMQ_NODENAME": f"bench{port}@localhost",
            "RABBITMQ_DIST_PORT": free_port(),
            "RABBITMQ_CONFIG_FILE": directory / "rabbitmq.conf",
            "RABBITMQ_ENABLED_PLUGINS_FILE": directory / "plugins",
            "RABBITMQ_MNESIA_BASE": directory / "data",
            "RABBITMQ_LOG_BASE": directory,
            **(overrides or {}),
        }
        environment = ["env", *(f"{key}={it}" for key, it in variables.items())]
        # Erlang would otherwise start its port mapper as a daemon, which outlives the benchmark.
        self.port_mapper = Process([*environment, "epmd"], directory / "epmd.log")
        super().__init__([*environment, program], directory, port, **placement)

    def start(self) -> None:
        self.port_mapper.start()
        super().start()

    def wait_until_ready(self) -> None:
        """The listeners of plugins already accept clients while users and permissions are imported."""
        self.wait_until(f"{self.name} is ready", lambda: b"completed with" in self.log.read_bytes(), 0.1)

    def kill(self) -> None:
        super().kill()
        self.port_mapper.kill()


def toml(value: object) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{key} = {toml(it)}" for key, it in value.items()) + " }"
    if isinstance(value, list):
        return f"[{', '.join(map(toml, value))}]"
    return json.dumps(value, default=os.fspath, ensure_ascii=False)


def toml_lines(keys: Settings) -> str:
    return "".join(f"{key} = {toml(it)}\n" for key, it in keys.items())


def unlimited(*limits: str) -> dict[str, object]:
    return {f"limits.{it}": "unlimited" for it in limits}


def cluster(binary: str, directory: pathlib.Path, settings: Settings, size: int = 3, **options: Any) -> list[Dunlin]:
    """Returns nodes that are not started yet. `options` are passed to `Dunlin`."""
    addresses = {f"node-{number}": f"{HOST}:{free_port()}" for number in range(size)}
    common = {"cluster.secret": secrets.token_hex(32), "cluster.join": list(addresses.values())[:3], **settings}
    nodes = []
    for name, address in addresses.items():
        own = {"cluster.name": name, "cluster.address": address, "cluster.advertise": [address]}
        # Fails for a directory with the data of an earlier cluster.
        (directory / name).mkdir(parents=True)
        nodes.append(Dunlin(binary, directory / name, common | own, **options))
    return nodes


def plugin(name: str, keys: Settings) -> dict[str, object]:
    """Returns the settings for a plugin that is included with Dunlin."""
    return {"plugins": [{"name": name, "path": PLUGINS / f"{name}.wasm", **keys}]}


def auth_http(port: int) -> dict[str, object]:
    """Returns the keys with which the plugin auth-http asks a local service."""
    url, login = f"http://{HOST}:{port}", {"user": "%{username}", "password": "%{password}"}
    return {"grants.http": [f"private:{url}"], "config.url": f"{url}/", "config.body.json": login}


def argon2_hash(dunlin: str) -> str:
    """Returns the hash of PASSWORD that `dunlin passwd` writes."""
    with tempfile.TemporaryDirectory() as directory:
        file = pathlib.Path(directory, "users")
        command = [dunlin, "passwd", "--password-stdin", str(file), "user"]
        subprocess.run(command, input=f"{PASSWORD}\n", text=True, check=True, stdout=subprocess.DEVNULL)
        return file.read_text().strip().removeprefix("user:")


def private_file(path: pathlib.Path, text: str) -> pathlib.Path:
    path.touch(0o600)
    path.write_text(text)
    return path


class Certificate:
    """A new certificate for 127.0.0.1 and localhost, and the authority that signs it. All keys are ECDSA P-256."""

    def __init__(self, directory: pathlib.Path) -> None:
        def create(name: str, *options: str) -> tuple[str, str]:
            certificate, key = f"{directory}/{name}.pem", f"{directory}/{name}.key"
            request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
            output(*request, "-subj", f"/CN={name}", "-days", "1", "-keyout", key, "-out", certificate, *options)
            return certificate, key

        self.authority, authority_key = create("ca")
        extensions = ["-addext", "subjectAltName=IP:127.0.0.1,DNS:localhost", "-addext", "basicConstraints=CA:FALSE"]
        certificate, key = create("server", "-CA", self.authority, "-CAkey", authority_key, *extensions)
        self.file, self.key = certificate, key
        # The configuration of a listener for each broker.
        self.dunlin: Settings = {"tls": {"certificate": certificate, "key": key}}
        self.mosquitto = [f"certfile {certificate}", f"keyfile {key}"]
