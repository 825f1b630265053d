"""Replacement of the broker for unit tests."""

import hmac
import json
import logging
from typing import Any, Self

from . import _host, _log
from ._host import HttpRequest, HttpResponse, Level
from .errors import HashError, HttpError, TokenError


class FakeHost:
    """Answers a plugin's calls to the broker within a `with` block, and records them."""

    def __init__(self) -> None:
        self.responses: list[HttpResponse | HttpError] = []
        """Results of the next HTTP requests. Further requests fail."""
        self.passwords: dict[str, bytes] = {}
        """Correct password for each hash. Other hashes are malformed."""
        self.tokens: dict[tuple[str, str], dict[str, Any] | TokenError] = {}
        """Claims or error for each key set and token. Other tokens are invalid."""
        self.requests: list[HttpRequest] = []
        """HTTP requests that the plugin has sent."""
        self.logs: list[tuple[Level, str]] = []
        """Lines that the plugin has written with `logging`."""
        self.metrics: dict[str, float] = {}
        """Current values of counters and gauges."""
        self._handler = _log.Handler()

    def __enter__(self) -> Self:
        root = logging.getLogger()
        self._previous_host = _host.installed
        self._previous_level = root.level
        _host.installed = self
        root.addHandler(self._handler)
        root.setLevel(min(root.level, logging.INFO))
        return self

    def __exit__(self, *exception: object) -> None:
        root = logging.getLogger()
        root.setLevel(self._previous_level)
        root.removeHandler(self._handler)
        _host.installed = self._previous_host

    def log(self, level: Level, line: str) -> None:
        self.logs.append((level, line))

    def add_metric(self, name: str, amount: int) -> None:
        self.metrics[name] = self.metrics.get(name, 0) + amount

    def set_metric(self, name: str, value: float) -> None:
        self.metrics[name] = value

    def send(self, request: HttpRequest) -> HttpResponse:
        self.requests.append(request)
        if not self.responses:
            raise HttpError("failed", f"FakeHost.responses has no response for {request.url}")
        response = self.responses.pop(0)
        if isinstance(response, HttpError):
            raise response
        return response

    def verify_password(self, hash: str, password: bytes) -> bool:
        if hash not in self.passwords:
            raise HashError("the hash is not in FakeHost.passwords")
        return self.passwords[hash] == password

    def verify_token(self, key_set: str, token: str) -> str:
        claims = self.tokens.get((key_set, token), TokenError("invalid"))
        if isinstance(claims, TokenError):
            raise claims
        return json.dumps(claims)

    def hmac_sha256(self, key: bytes, data: bytes) -> bytes:
        return hmac.digest(key, data, "sha256")
