"""Public modules of the SDK, with the fake host."""

import logging
from collections.abc import Callable
from typing import Any

import dunlin
import pytest
from dunlin import crypto, http, metrics, topic
from dunlin.testing import FakeHost

URL = "http://127.0.0.1:8080/login"


@pytest.mark.parametrize(
    ("pattern", "name", "expected"),
    [
        ("a/b", "a/b", True),
        ("a/b", "a/b/c/d", False),
        ("a/b", "a", False),
        ("a/+", "a/", True),
        ("a/+", "a", False),
        ("+", "/a", False),
        ("a/#", "a", True),
        ("a/#", "a/b/c/d", True),
        ("a/#", "ab", False),
        ("#", "$SYS/a", False),
        ("+/a", "$SYS/a", False),
        ("$SYS/#", "$SYS/a", True),
        ("a/#", "a/#", True),
        ("a/+", "a/+", True),
        ("a/+", "a/#", False),
        ("a/b", "a/+", False),
    ],
)
def test_filters_match(pattern: str, name: str, expected: bool) -> None:
    assert topic.matches(pattern, name) is expected


def test_names_with_separators_or_wildcards_are_no_level() -> None:
    assert [name for name in ("pump 7", "a/b", "+", "a#", "\0", "$SYS") if topic.is_level(name)] == ["pump 7", "$SYS"]
    assert [name for name in ("pump", "+", "$SYS") if topic.is_first_level(name)] == ["pump"]


@pytest.mark.parametrize(
    ("create", "arguments", "message"),
    [
        (dunlin.Grant, {"username": b"a"}, "`username` must be str, not bytes"),
        (dunlin.Grant, {"username": "a", "rules": ["#"]}, "must be Rule, not str"),
        (dunlin.Grant, {"username": "a", "attributes": ["ab"]}, "`attributes` must be a dict"),
        (dunlin.Grant, {"username": "a", "attributes": {"level": 1}}, "level` must be str, not int"),
        (dunlin.Grant, {"username": "a", "rules": None}, "`rules` must be"),
        (dunlin.Grant, {"username": "a", "expires_in": None}, "`expires_in` must be"),
        (dunlin.Grant, {"username": "a", "expires_in": 0}, "`expires_in` must be a positive"),
        (dunlin.Grant, {"username": "a", "recheck_every": float("nan")}, "`recheck_every` must be a positive"),
        (dunlin.Rule, {"permission": "readwrite", "filter": "#"}, "one of deny, read, write, read-write"),
        (dunlin.Denied, {"reason": "no"}, "one of bad-credentials"),
        (dunlin.Continue, {"data": "text"}, "`data` must be bytes"),
        (dunlin.Answer, {"effect": True}, "`effect` must be str, not bool"),
        (dunlin.Answer, {"effect": "allow", "ttl": -1}, "`ttl` must be a positive"),
        (http.post, {"url": URL, "body": b"a", "json": {}}, "either `body` or `json`"),
        (metrics.add, {"name": "a", "amount": -1}, "`amount` must be between"),
    ],
)
def test_wrong_values_are_named(create: Callable[..., object], arguments: dict[str, Any], message: str) -> None:
    with pytest.raises((TypeError, ValueError), match=message):
        create(**arguments)


def test_a_printed_request_contains_no_secrets() -> None:
    shown = repr(dunlin.Request("pump", username="alice", password=b"hunter2", data=b"hunter3"))
    assert "alice" in shown
    assert "hunter" not in shown


def test_json_gets_a_content_type_unless_it_has_one() -> None:
    with FakeHost() as host:
        host.responses.append(http.Response(200, b"[1]", [("etag", "a")]))
        response = http.post(URL, json={"name": "é"})
        with pytest.raises(dunlin.HttpError, match="no response"):
            http.post(URL, json=[], headers={"Content-Type": "text/plain"})
    assert (response.json(), response.header("ETag"), response.header("date")) == ([1], "a", None)
    assert host.requests == [
        http.Request("POST", URL, [("content-type", "application/json")], '{"name":"é"}'.encode(), 2),
        http.Request("POST", URL, [("Content-Type", "text/plain")], b"[]", 2),
    ]


def test_the_fake_host_verifies_credentials() -> None:
    with FakeHost() as host:
        host.passwords["hash"] = b"secret"
        host.tokens["main", "token"] = {"sub": "pump"}
        assert crypto.verify_password("hash", b"secret")
        assert not crypto.verify_password("hash", b"wrong")
        assert crypto.verify_token("main", "token") == {"sub": "pump"}
        with pytest.raises(dunlin.TokenError, match="invalid"):
            crypto.verify_token("other", "token")


def test_the_fake_host_records_until_its_block_ends() -> None:
    with FakeHost() as host:
        logger = logging.getLogger("plugin")
        logger.debug("hidden")
        logger.info("hello %s", "\udc80")
        logger.warning("late")
        metrics.add("logins")
        metrics.add("logins", 2)
        metrics.set("load", 0.5)
    assert host.logs == [("info", "hello \\udc80"), ("warn", "late")]
    assert host.metrics == {"logins": 3, "load": 0.5}
    with pytest.raises(RuntimeError, match="FakeHost"):
        metrics.add("logins")
