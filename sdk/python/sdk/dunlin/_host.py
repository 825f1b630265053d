"""Functions of the broker, which the component or a unit test provides."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from json import loads
from typing import Any, Literal, Protocol

type Level = Literal["error", "warn", "info", "debug"]


@dataclass(frozen=True)
class HttpRequest:
    """HTTP request."""

    method: str
    url: str
    headers: Sequence[tuple[str, str]] = field(repr=False)
    body: bytes = field(repr=False)
    timeout: float


@dataclass(frozen=True)
class HttpResponse:
    """HTTP response."""

    status: int
    body: bytes = b""
    headers: Sequence[tuple[str, str]] = ()
    """Header fields with lower-case names."""

    def header(self, name: str) -> str | None:
        """Returns the first value of a header field."""
        return next((value for key, value in self.headers if key == name.lower()), None)

    def json(self) -> Any:
        """Parses the body as JSON. Raises ValueError if it is malformed."""
        return loads(self.body)


class Host(Protocol):
    """Functions of the broker. The public modules describe them."""

    def log(self, level: Level, line: str) -> None: ...
    def add_metric(self, name: str, amount: int) -> None: ...
    def set_metric(self, name: str, value: float) -> None: ...
    def send(self, request: HttpRequest) -> HttpResponse: ...
    def verify_password(self, hash: str, password: bytes) -> bool: ...
    def verify_token(self, key_set: str, token: str) -> str: ...
    def hmac_sha256(self, key: bytes, data: bytes) -> bytes: ...


installed: Host | None = None


def current() -> Host:
    """Returns the installed host."""
    if installed is None:
        raise RuntimeError(
            "the broker is not available; call it in a method of the plugin instead of the top level of a module, "
            "and in unit tests within `with FakeHost():`"
        )
    return installed
