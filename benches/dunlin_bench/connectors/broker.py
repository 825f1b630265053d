"""Dunlin processes and their configuration."""

import argparse
import json
import pathlib
import secrets
from typing import Any

from .processes import HOST, Process, free_port, http
from .targets import Target

CONFIG = """\
data_dir = "{directory}/data"
access.allow_anonymous = true
admin.address = "{host}:{admin_port}"
listeners = [{{ address = "{host}:{port}" }}]
# Only for subscribers. Connectors keep their default limits.
limits = {{ queued_messages = "unlimited", queued_bytes = "unlimited" }}
"""

DEAD_LETTER_TOPIC = "dead-letters"


def toml(value: object) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{key} = {toml(it)}" for key, it in value.items()) + " }"
    return json.dumps(value)


def connector_table(options: argparse.Namespace, target: Target, name: str, topics: str, config: object) -> str:
    keys = {
        "name": name,
        "path": str(options.plugins.resolve() / f"{target.plugin}.wasm"),
        "topics": [topics],
        "dead_letter_topic": DEAD_LETTER_TOPIC,
        "grants": target.grants(),
        "config": config,
    }
    return "\n".join(["[[connectors]]", *(f"{key} = {toml(it)}" for key, it in keys.items()), *options.set, ""])


def cluster_tables(names: list[str], takeover: int) -> list[str]:
    addresses, secret = [f"{HOST}:{free_port()}" for _ in names], secrets.token_hex(32)
    common = {"secret": secret, "join": addresses, "takeover": f"{takeover}s"}
    tables = [{"name": name, "address": it, "advertise": [it], **common} for name, it in zip(names, addresses)]
    return [f"cluster = {toml(it)}\n" for it in tables]


class Broker(Process):
    def __init__(self, binary: str, directory: pathlib.Path, tables: str) -> None:
        self.name, self.port, self.admin_port = directory.name, free_port(), free_port()
        directory.mkdir(parents=True)
        config = CONFIG.format(directory=directory, host=HOST, port=self.port, admin_port=self.admin_port)
        (directory / "dunlin.toml").write_text(config + tables)
        super().__init__([binary, "serve", "--config", str(directory / "dunlin.toml")], directory / "log")

    def get(self, path: str) -> bytes:
        return http(self.admin_port, path, timeout=10)

    def wait_until_ready(self) -> None:
        self.wait_until(f"{self.name} is ready", lambda: self.get("/readyz") is not None)

    def connectors(self) -> list[dict[str, Any]]:
        """Returns the state of the connectors on all reachable nodes."""
        return list(json.loads(self.get("/api/v1/bridges"))["bridges"])

    def wait_for_connectors(self, count: int = 1) -> None:
        def are_working() -> bool:
            return [it["state"] for it in self.connectors()] == ["working"] * count

        self.wait_until("the connectors work", are_working)

    def is_drained(self) -> bool:
        return {it["queued_messages"] for it in self.connectors()} == {0}

    def has_replica(self) -> bool:
        lines = self.get("/metrics").splitlines()
        return any(it.startswith(b"dunlin_cluster_copies") and float(it.split()[-1]) >= 2 for it in lines)
