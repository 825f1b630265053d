"""Cryptographic functions of the broker. Needs "crypto" in the `grants` of plugin.json."""

import json
from typing import Any

from . import _host
from ._values import check_text, check_type


def verify_password(hash: str, password: bytes) -> bool:
    """Verifies a password against a hash from `dunlin passwd` or `mosquitto_passwd`. Raises HashError for a bad hash."""
    check_text("hash", hash)
    check_type("password", password, bytes)
    return _host.current().verify_password(hash, password)


def verify_token(key_set: str, token: str) -> dict[str, Any]:
    """Verifies a JSON Web Token with one of the plugin's `key_sets`. Returns its claims, or raises TokenError."""
    check_text("key_set", key_set)
    check_text("token", token)
    claims: dict[str, Any] = json.loads(_host.current().verify_token(key_set, token))
    return claims


def hmac_sha256(key: bytes, data: bytes) -> bytes:
    """Computes an HMAC (RFC 2104) with SHA-256. Compare the result with `hmac.compare_digest`."""
    check_type("key", key, bytes)
    check_type("data", data, bytes)
    return _host.current().hmac_sha256(key, data)
