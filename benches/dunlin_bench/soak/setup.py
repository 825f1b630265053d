"""Configuration and start of the cluster, the remote broker of its bridge, and the server of its webhook."""

import contextlib
import http.server
import pathlib
import random
import threading

from ..brokers import Dunlin, cluster, plugin
from ..processes import HOST, TIMEOUT
from .progress import Progress

# Lifetime in seconds of most messages and states.
LIFETIME = 120
# Lifetime in seconds of an abandoned session, in which it gets more messages than `limits.disk` allows.
ABANDONED_LIFETIME = 480
# Share of the webhook's requests that fail.
WEBHOOK_FAILURES = 0.03

RETRIES = {"max_deliveries": 3, "retry_delay": "200ms", "max_retry_delay": "1s", "ack_timeout": "10s"}
RULES = [{"filter": "readings/+", "topic": "derived/{1}", "payload": '{"celsius":{payload.value}}'}]
COMMON = {"workers": 1, "logging.connections": False}
SETTINGS = {
    **COMMON,
    "limits.memory": "256 MiB",
    "limits.disk": "64 MiB",
    "limits.when_full": "drop_new",
    "sessions.session_expiry_max": f"{ABANDONED_LIFETIME}s",
    "presence.enabled": True,
    "presence.lifetime": f"{LIFETIME}s",
    "tenants": [
        {"name": "acme", "max_connections": 50, "max_sessions": 50, "max_stored_bytes": "16 MiB"},
        {"name": "greedy", "max_sessions": 10, "max_stored_bytes": "256 KiB", "messages_per_second": 20},
    ],
    "queues": [
        {"name": "keyed", "topics": ["keyed/#"], "key": "level:2", "max_bytes": "8 MiB", **RETRIES},
        {"name": "plain", "topics": ["plain/#"], "max_age": f"{LIFETIME}s", **RETRIES},
        {"name": "unserved", "topics": ["plain/#"], "max_bytes": "1 MiB", "when_full": "drop_oldest"},
        {"name": "tenants", "topics": ["$tenant/+/jobs/#"], "key": "topic", "max_age": f"{LIFETIME}s", **RETRIES},
    ],
    "streams": [
        {"name": "history", "topics": ["sensors/#"], "max_bytes": "4 MiB"},
        {"name": "events", "topics": ["$SYS/brokers/+/clients/+/+"], "max_age": f"{LIFETIME}s"},
    ],
    **plugin("rules", {"grants.broker": True, "limits.deadline": "10ms", "config.rules": RULES}),
}


def start_webhook_server(stack: contextlib.ExitStack, progress: Progress) -> int:
    """Returns the port of a server that accepts most requests."""

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        timeout = TIMEOUT

        def handle(self) -> None:
            # A killed node resets its connection.
            with contextlib.suppress(OSError):
                super().handle()

        def do_POST(self) -> None:
            self.rfile.read(int(self.headers.get("content-length", 0)))
            is_failing = random.random() < WEBHOOK_FAILURES
            progress.count("webhook: failed on purpose" if is_failing else "webhook: requests")
            self.send_response(503 if is_failing else 200)
            self.send_header("content-length", "0")
            self.end_headers()

        def log_message(self, format: str, *arguments: object) -> None:
            pass

    server = stack.enter_context(http.server.ThreadingHTTPServer((HOST, 0), Handler))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stack.callback(server.shutdown)
    progress.expect("webhook: requests")
    return server.server_port


def start(
    stack: contextlib.ExitStack, binary: str, directory: pathlib.Path, progress: Progress
) -> tuple[list[Dunlin], Dunlin]:
    """Returns the nodes and the remote broker when all are ready."""
    remote = Dunlin(binary, directory / "remote", COMMON | {"store": "memory"})
    url = f"http://{HOST}:{start_webhook_server(stack, progress)}/"
    bridge = {
        "name": "uplink",
        "addresses": [f"{HOST}:{remote.port}"],
        "remote_clientid": "uplink",
        "topics": [{"filter": "up/#", "direction": "out", "qos": 1}, {"filter": "down/#", "direction": "in", "qos": 1}],
    }
    own = {
        "bridges": [bridge],
        "webhooks": [{"name": "mock", "url": url, "topics": ["readings/#"], "batch_delay": "1s"}],
    }
    nodes = cluster(binary, directory, SETTINGS | own)
    for broker in (remote, *nodes):
        stack.enter_context(broker)
    for broker in (remote, *nodes):
        broker.wait_until_ready()
    return nodes, remote
