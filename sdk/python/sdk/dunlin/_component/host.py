"""Functions of the real broker."""

import math

from componentize_py_types import Err
from wit.imports.dunlin.plugin_v0_1 import log, metrics

from .._host import HttpRequest, HttpResponse, Level
from .._values import U32_MAX
from ..errors import HashError, HttpError, TokenError
from .manifest import GRANTS

# These bindings only exist with their grants. Without them, `snapshot.load` refuses the modules that would call them.
if "crypto" in GRANTS:
    from wit.imports.dunlin.plugin_v0_1 import crypto
if "http" in GRANTS:
    from wit.imports.dunlin.plugin_v0_1 import http


class Broker:
    """Implementation of `Host` with the imports of the component."""

    def log(self, level: Level, line: str) -> None:
        log.write(log.Level[level.upper()], line)

    def add_metric(self, name: str, amount: int) -> None:
        metrics.add(name, amount)

    def set_metric(self, name: str, value: float) -> None:
        metrics.set(name, value)

    def send(self, request: HttpRequest) -> HttpResponse:
        timeout_ms = math.ceil(min(request.timeout * 1000, U32_MAX))
        try:
            response = http.send(http.Request(request.method, request.url, list(request.headers), request.body, timeout_ms))
        except Err as error:
            match error.value:
                case http.Error_NotGranted(detail):
                    raise HttpError("not-granted", detail) from None
                case http.Error_TimedOut():
                    raise HttpError("timed-out") from None
                case failed:
                    raise HttpError("failed", failed.value) from None
        return HttpResponse(response.status, response.body, response.headers)

    def verify_password(self, hash: str, password: bytes) -> bool:
        try:
            return crypto.verify_password(hash, password)
        except Err as error:
            raise HashError(error.value) from None

    def verify_token(self, key_set: str, token: str) -> str:
        try:
            return crypto.verify_token(key_set, token)
        except Err as error:
            match error.value:
                case crypto.TokenError_Invalid():
                    raise TokenError("invalid") from None
                case crypto.TokenError_Expired():
                    raise TokenError("expired") from None
                case crypto.TokenError_Claims():
                    raise TokenError("claims") from None
                case unavailable:
                    raise TokenError("unavailable", unavailable.value) from None

    def hmac_sha256(self, key: bytes, data: bytes) -> bytes:
        return crypto.hmac_sha256(key, data)
