"""The configuration and the state of connectors."""

import argparse
import json
from typing import Any

from ..brokers import Dunlin, toml_lines, unlimited
from .targets import Target

# Only for subscribers. Connectors keep their default limits.
SETTINGS = unlimited("queued_messages", "queued_bytes")
DEAD_LETTER_TOPIC = "dead-letters"


def connector_table(options: argparse.Namespace, target: Target, name: str, topics: str, config: object) -> str:
    keys = {
        "name": name,
        "path": str(options.plugins.resolve() / f"{target.plugin}.wasm"),
        "topics": [topics],
        "dead_letter_topic": DEAD_LETTER_TOPIC,
        "grants": target.grants(),
        "config": config,
    }
    return "\n".join(["[[connectors]]", toml_lines(keys), *options.set, ""])


def connectors(broker: Dunlin) -> list[dict[str, Any]]:
    """Returns the state of the connectors on all reachable nodes."""
    return list(json.loads(broker.get("/api/v1/bridges"))["bridges"])


def wait_for_connectors(broker: Dunlin, count: int = 1) -> None:
    broker.wait_until("the connectors work", lambda: [it["state"] for it in connectors(broker)] == ["working"] * count)


def wait_until_drained(broker: Dunlin, interval: float = 0.5) -> None:
    def is_drained() -> bool:
        return {it["queued_messages"] for it in connectors(broker)} == {0}

    broker.wait_until("the queues are empty", is_drained, interval)
