"""The features, each with the configuration of a broker that uses it."""

import json
import pathlib
from dataclasses import dataclass, field

from ..brokers import PASSWORD, Certificate, Dunlin, Settings, private_file
from ..processes import HOST
from ..scale.devices import password_hash
from ..speed.brokers import ACL, accepting_service

TOPICS = ["load/#"]
# The load generator needs `id` as the first field, and the original length, which the asterisks restore.
REDACTION = {
    "drop": [{"at": "/voltage", "is": ">", "value": 400}],
    "keep": ["/id", "/time", "/voltage", "/status", "/rssi"],
    "redact": [{"at": "/rssi", "with": "*" * 46}, {"at": "/status", "hash": "a key of 16 bytes or more"}],
}
METER = {
    "type": "object",
    "required": ["id", "time", "voltage", "current", "status"],
    "properties": {
        "id": {"type": "string", "maxLength": 64},
        "time": {"type": "integer"},
        "voltage": {"type": "number", "minimum": 0, "maximum": 400},
        "current": {"type": "number", "minimum": 0},
        "status": {"enum": ["ok", "fault"]},
        "firmware": {"type": "string", "pattern": r"^[0-9]+\.[0-9]+\.[0-9]+$"},
    },
}
CONVERSION = {
    "when": [{"at": "{payload.voltage}", "is": ">", "value": 200}, {"at": "{payload.status}", "is": "present"}],
    "payload": '{"meter": "{topic.-1}", "kwh": {payload.energy_wh|multiply:0.001|round:1}, "at": {payload.time}}',
}


@dataclass(frozen=True)
class Row:
    settings: Settings = field(default_factory=dict)
    listener: Settings = field(default_factory=dict)
    # Arguments of the load generator.
    arguments: tuple[str, ...] = ()
    plugins: tuple[Settings, ...] = ()
    needs_json: bool = False


def check_plugins(broker: Dunlin) -> None:
    """Fails if a plugin has not done its work, which the load generator cannot see for a rule."""
    lines = broker.get("/metrics").decode().splitlines()
    failed = sum(float(line.split()[-1]) for line in lines if 'name="failed"' in line)
    if failed or any(broker.metric("plugin_faults_total")) or not all(broker.metric("plugin_calls_total")):
        raise broker.failure("a plugin has failed, or was not called")


def builtin(name: str, config: Settings, needs_json: bool = False) -> Row:
    """Returns a row with a plugin in the binary. The files in plugins/dist may be of another version."""
    # The deadline must also hold under Valgrind.
    keys = {"name": name, "path": f"builtin:{name}", "limits.deadline": "10s", "config": config}
    grants = {"grants.broker": True} if name == "rules" else {}
    return Row(plugins=(keys | grants,), needs_json=needs_json)


def json_filter(keys: Settings) -> Row:
    return builtin("filter-json", {"rules": [{"topics": TOPICS, **keys}]}, needs_json=True)


def schema(document: Settings) -> Row:
    entry = {"topics": TOPICS, "schema": json.dumps(document)}
    return builtin("filter-schema", {"schemas": [entry]}, needs_json=True)


def rule(keys: Settings) -> Row:
    entry = {"filter": "load/#", "topic": "derived/{topic}", "qos": 0, **keys}
    return builtin("rules", {"rules": [entry]}, needs_json="payload" in keys)


def all_rows(directory: pathlib.Path) -> dict[str, Row]:
    """Returns the rows by name, and writes their files to `directory`."""
    certificate = Certificate(directory)
    trust = (f"--cafile={certificate.authority}", "--server-name=localhost")
    other_rules = "".join(f"topic readwrite site/{number}/#\n" for number in range(50))
    access = {
        "access.password_file": private_file(directory / "users", f"user:{password_hash(PASSWORD)}\n"),
        "access.acl_file": private_file(directory / "acl", f"user user\n{other_rules}{ACL}"),
    }
    consumer = {"name": "all", "topics": TOPICS}
    websockets = {"protocol": "websockets"}
    return {
        "plain": Row(),
        "mqtt5": Row(arguments=("--mqtt=5",)),
        "tls": Row({}, certificate.dunlin, trust),
        "websocket": Row({}, websockets, ("--websocket",)),
        "wss": Row({}, {**websockets, **certificate.dunlin}, ("--websocket", *trust)),
        "quic": Row({}, {"protocol": "quic", **certificate.dunlin}, ("--quic", *trust)),
        "acl-file": Row(access, {}, ("--username=user", f"--password={PASSWORD}")),
        "acl-plugin": builtin("acl-pattern", {"rules": [{"topic": "load/#"}]}),
        "tenant": Row({"tenants": [{"name": "acme"}]}, {"tenant": "acme"}),
        "rate-limit": Row({"limits.messages_per_second": 10_000_000}),
        "filter-json": json_filter({"drop": [{"at": "/absent", "is": "present"}]}),
        "filter-redact": json_filter(REDACTION),
        "schema": schema({"type": "object"}),
        "schema-fields": schema(METER),
        "rules": rule({}),
        "rules-template": rule(CONVERSION),
        "persistent": Row(arguments=("--persistent",)),
        "stream": Row({"streams": [consumer]}),
        "queue": Row({"queues": [consumer]}),
        "webhook": Row({"webhooks": [{**consumer, "url": f"http://{HOST}:{accepting_service()}/"}]}),
    }
