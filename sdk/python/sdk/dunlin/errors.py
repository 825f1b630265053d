"""Exceptions of the SDK."""

from typing import Literal


class ConfigError(Exception):
    """Rejects a configuration. If a plugin's constructor raises it, the operator sees its message."""


class HttpError(Exception):
    """Reason why there is no HTTP response. A response is never an error, whatever its status."""

    def __init__(self, kind: Literal["not-granted", "timed-out", "failed"], detail: str = "") -> None:
        super().__init__(f"{kind}: {detail}" if detail else kind)
        self.kind = kind


class TokenError(Exception):
    """Reason why a token was rejected. The kind `unavailable` means that the broker lacks the key set or the key."""

    def __init__(self, kind: Literal["invalid", "expired", "claims", "unavailable"], detail: str = "") -> None:
        super().__init__(f"{kind}: {detail}" if detail else kind)
        self.kind = kind


class HashError(Exception):
    """A password hash is malformed, or too slow for an ACL plugin."""
