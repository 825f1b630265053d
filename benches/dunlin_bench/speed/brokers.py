"""The brokers that can be columns of a table."""

import base64
import contextlib
import functools
import hashlib
import hmac
import http.server
import json
import pathlib
import threading
import time
from dataclasses import dataclass, field

from .. import brokers
from ..brokers import PASSWORD, Broker, Certificate, Dunlin, Mosquitto, Settings
from ..processes import HOST, free_port

# Disables limits that would affect many clients on one machine.
SETTINGS = brokers.unlimited("connections_per_address", "handshakes_per_second", "queued_messages", "queued_bytes")
SETTINGS |= {"workers": 1, "durability": "fsync", "logging.level": "warn"}
# Allows only the topics of the load generator.
ACL = "topic readwrite load/#\n"
SECRET = "only for tests, and 32 bytes long"

FILTER_RULE = {"topics": ["load/#"], "not_json": "pass", "drop": [{"at": "/x", "is": ">", "value": 3}]}
JWT = {"grants.crypto": True, "config.key_set": "main", "key_sets": [{"name": "main", "secret": SECRET}]}


@dataclass(frozen=True)
class Variant:
    """A broker and its configuration."""

    program: str = "dunlin"
    settings: Settings = field(default_factory=dict)
    # Lines of Mosquitto's configuration.
    lines: tuple[str, ...] = ("persistence false", "log_type error")
    cpus: str = "0"
    has_tls: bool = False
    # The authentication method: "passwords", "auth-jwt" or "auth-http".
    login: str = ""

    def configure(self, program: str, dunlin: str, directory: pathlib.Path) -> tuple[Broker, list[str]]:
        """Returns the broker, and the options that the load generator needs for it. `dunlin` hashes the password."""
        certificate = Certificate(directory) if self.has_tls else None
        options = [f"--cafile={certificate.authority}"] if certificate else []
        if self.program == "bare":
            port = free_port()
            return Broker([program, str(port)], directory, port, self.cpus), options
        if self.program == "mosquitto":
            # Without ACL rules. The queues are unlimited, because fan-in scenarios exceed the default of 1,000 messages.
            lines = ["allow_anonymous true", "max_queued_messages 0", f"persistence_location {directory}/", *self.lines]
            lines += certificate.mosquitto if certificate else []
            return Mosquitto(program, directory, lines, cpus=self.cpus), options
        settings = {**SETTINGS, **self.settings}
        if self.login:
            settings["access.allow_anonymous"] = False
            options += ["--username=user", f"--password={token() if self.login == 'auth-jwt' else PASSWORD}"]
        if self.login == "passwords":
            users = f"user:{brokers.argon2_hash(dunlin)}\n"
            settings["access.password_file"] = brokers.private_file(directory / "users", users)
        if self.login == "auth-http":
            keys = brokers.auth_http(accepting_service()) | {"config.cache": {"granted": 0, "refused": 0}}
            settings |= plugin("auth-http", keys, "5s")
        # An ACL file would apply in addition to a plugin.
        if "plugins" not in settings:
            settings["access.acl_file"] = brokers.private_file(directory / "acl", ACL)
        listener = certificate.dunlin if certificate else None
        return Dunlin(program, directory, settings, listener, cpus=self.cpus), options


def plugin(name: str, keys: Settings, deadline: str = "50ms") -> Settings:
    # The default deadline of inline plugins, 1 ms, is too short for a busy machine.
    return brokers.plugin(name, {"limits.deadline": deadline, **keys})


def acl_plugin(ttl: int) -> Settings:
    """With a TTL of 0, the plugin is called for each message."""
    return plugin("acl-pattern", {"config": {"ttl": ttl, "rules": [{"topic": "load/#"}]}})


class AllowAll(http.server.BaseHTTPRequestHandler):
    """HTTP service that accepts all clients."""

    protocol_version = "HTTP/1.1"

    def handle(self) -> None:
        # Brokers are killed in the middle of requests.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        pass


@functools.cache
def accepting_service() -> int:
    """Starts the HTTP service, and returns its port."""
    service = http.server.ThreadingHTTPServer((HOST, 0), AllowAll)
    threading.Thread(target=service.serve_forever, daemon=True).start()
    return service.server_port


def token() -> str:
    """Creates an HS256 token that is valid for one hour."""

    def part(data: bytes) -> bytes:
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    claims = {"sub": "user", "exp": int(time.time()) + 3600}
    head, body = (part(json.dumps(it).encode()) for it in ({"alg": "HS256"}, claims))
    signed = b".".join((head, body))
    return b".".join((signed, part(hmac.digest(SECRET.encode(), signed, hashlib.sha256)))).decode()


VARIANTS = {
    "dunlin": Variant(),
    "dunlin-2": Variant(settings={"workers": 2}, cpus="0,1"),
    "dunlin-os": Variant(settings={"durability": "os"}),
    "bare": Variant("bare"),
    "mosquitto": Variant("mosquitto"),
    # With persistence, Mosquitto writes its complete state to a file every 30 minutes (by
    # default) and on exit. A crash loses all messages acknowledged since the last write.
    "mosquitto-disk": Variant("mosquitto", lines=("persistence true", "log_type error")),
    "dunlin-log": Variant(settings={"logging.level": "info"}),
    "mosquitto-log": Variant("mosquitto", lines=("persistence false",)),
    "dunlin-tls": Variant(has_tls=True),
    "mosquitto-tls": Variant("mosquitto", has_tls=True),
    "acl": Variant(settings=acl_plugin(60)),
    "acl-ttl-0": Variant(settings=acl_plugin(0)),
    "filter": Variant(settings=plugin("filter-json", {"config.rules": [FILTER_RULE]})),
    "passwords": Variant(login="passwords"),
    "auth-jwt": Variant(settings=plugin("auth-jwt", JWT, "5s"), login="auth-jwt"),
    "auth-http": Variant(login="auth-http"),
}
