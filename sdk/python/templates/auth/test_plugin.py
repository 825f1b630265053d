"""Unit tests for pytest. `dunlin plugin test` runs cases.jsonl with the compiled component."""

import json
from collections.abc import Iterator

import pytest
from dunlin import Denied, Grant, HttpError, Next, Request, Rule, Unavailable, http
from dunlin.testing import FakeHost
from plugin import Plugin

PLUGIN = Plugin(url="http://127.0.0.1:8080/login")
ALICE = Request("pump", username="alice", password=b"secret")


@pytest.fixture
def host() -> Iterator[FakeHost]:
    with FakeHost() as fake:
        yield fake


def test_an_accepted_user_gets_own_topics(host: FakeHost) -> None:
    host.responses.append(http.Response(200, b'{"authenticated": true}'))
    rules = [Rule("read-write", "devices/%u/#"), Rule("read", "news")]
    assert PLUGIN.authenticate(ALICE) == Grant("alice", rules=rules)
    [request] = host.requests
    assert (request.method, request.url) == ("POST", PLUGIN.url)
    assert json.loads(request.body) == {"username": "alice", "password": "secret"}


@pytest.mark.parametrize("status", [200, 401, 403])
def test_a_wrong_password_is_refused(host: FakeHost, status: int) -> None:
    host.responses.append(http.Response(status, b'{"authenticated": false}'))
    assert PLUGIN.authenticate(ALICE) == Denied("bad-credentials")


@pytest.mark.parametrize("result", [http.Response(200), http.Response(500), HttpError("timed-out")])
def test_an_outage_is_not_a_wrong_password(host: FakeHost, result: http.Response | HttpError) -> None:
    host.responses.append(result)
    assert isinstance(PLUGIN.authenticate(ALICE), Unavailable)


def test_a_binary_password_is_refused_without_a_request(host: FakeHost) -> None:
    assert PLUGIN.authenticate(Request("pump", username="alice", password=b"\xff")) == Denied("bad-credentials")
    assert host.requests == []


def test_without_a_password_the_next_plugin_decides() -> None:
    assert PLUGIN.authenticate(Request("pump", username="alice")) == Next()
