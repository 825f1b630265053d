"""HTTP requests of auth plugins, to the origins that the operator grants. Needs "http" in the `grants` of plugin.json."""

from json import dumps

from . import _host
from ._host import HttpRequest as Request
from ._host import HttpResponse as Response
from ._values import Pairs, check_seconds, check_text, check_type, to_list

__all__ = ["Request", "Response", "get", "post", "request"]


def request(
    method: str, url: str, *, headers: Pairs = (), body: bytes = b"", json: object = None, timeout: float = 2
) -> Response:
    """Sends a request and waits up to `timeout` seconds. Raises HttpError if there is no response.

    `json` is sent as the body, by default with the content type `application/json`. Bodies can have 1 MiB.
    """
    check_text("method", method)
    check_text("url", url)
    check_type("body", body, bytes)
    check_seconds("timeout", timeout)
    fields = to_list("headers", headers)
    if json is not None:
        if body:
            raise ValueError("set either `body` or `json`")
        body = dumps(json, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode()
        if all(name.lower() != "content-type" for name, _ in fields):
            fields.append(("content-type", "application/json"))
    return _host.current().send(Request(method, url, fields, body, timeout))


def get(url: str, *, headers: Pairs = (), timeout: float = 2) -> Response:
    """Calls `request` with the method GET."""
    return request("GET", url, headers=headers, timeout=timeout)


def post(url: str, *, headers: Pairs = (), body: bytes = b"", json: object = None, timeout: float = 2) -> Response:
    """Calls `request` with the method POST."""
    return request("POST", url, headers=headers, body=body, json=json, timeout=timeout)
