"""Unit tests for pytest. `dunlin plugin test` runs cases.jsonl with the compiled component."""

from dunlin import Answer, Client, Question
from plugin import Plugin

PLUGIN = Plugin(prefix="devices")
PUMP = Client("pump")


def test_only_own_topics_are_allowed() -> None:
    assert PLUGIN.authorize(PUMP, Question("publish", "devices/pump/state")) == Answer("allow", ttl=60)
    assert PLUGIN.authorize(PUMP, Question("publish", "devices/lamp/state")).effect == "next"


def test_news_can_be_read_but_not_published() -> None:
    assert PLUGIN.authorize(PUMP, Question("receive", "news")).effect == "allow"
    assert PLUGIN.authorize(PUMP, Question("publish", "news")).effect == "next"


def test_a_client_id_with_wildcards_gets_no_access() -> None:
    assert PLUGIN.authorize(Client("+"), Question("publish", "devices/pump/state")).effect == "next"
